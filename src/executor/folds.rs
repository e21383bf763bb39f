//! `pyql_fold`: evaluates any aggregate of the registry, with DISTINCT and ORDER BY if requested.

use std::cmp::Ordering;
use std::collections::HashSet;
use std::panic::AssertUnwindSafe;
use std::sync::Arc;

use foldhash::fast::RandomState;
use pyql_base::error::{Error, Result, SqlState};
use pyql_base::limits;
use pyql_base::limits::sorted;
use pyql_expression::function::{Accumulator, ArgumentTypes, Call, FunctionBody, Intrinsic};
use pyql_types::compare::{compare, is_equal};
use pyql_types::numeric::ShortDecimal;
use pyql_types::{Array, Type, Value};
use rusqlite::Connection;
use rusqlite::functions::{Aggregate, Context};
use rusqlite::types::ValueRef;

use super::dialect::{Fold, FoldKind};
use super::execution::{self, Execution};
use super::functions::{STEADY, Stored, VARIADIC, argument, missing, number, stored_argument};
use super::values;

/// The maximum number of rows that one aggregate may store to sort or collect
/// them.
const MAX_FOLDED_ROWS: usize = 10_000_000;

pub(crate) fn register(connection: &Connection) -> rusqlite::Result<()> {
    connection.create_aggregate_function("pyql_fold", VARIADIC, STEADY, Folds)
}

struct Folds;

/// The query, the number of the aggregate in it, and its state.
type State = AssertUnwindSafe<(Arc<Execution>, usize, Folding)>;

impl Aggregate<State, Option<Stored>> for Folds {
    fn init(&self, call: &mut Context<'_>) -> rusqlite::Result<State> {
        execution::with(|execution| {
            let number = number(call)?;
            let folding = Folding::start(execution, fold(execution, number)?)?;
            Ok(AssertUnwindSafe((execution.clone(), number, folding)))
        })
    }

    fn step(&self, call: &mut Context<'_>, state: &mut State) -> rusqlite::Result<()> {
        let (execution, number, folding) = &mut state.0;
        let stepped = fold(execution, *number).and_then(|fold| folding.step(fold, call, 1));
        stepped.map_err(execution::fail)
    }

    fn finalize(
        &self,
        _: &mut Context<'_>,
        state: Option<State>,
    ) -> rusqlite::Result<Option<Stored>> {
        // The result for no rows is NULL, as for all aggregates that SQLite
        // does not provide itself.
        let Some(AssertUnwindSafe((execution, number, folding))) = state else {
            return Ok(None);
        };
        // SQLite also calls this to clean up after a query has failed. The
        // result would need even more memory and time.
        limits::scope::check().map_err(execution::fail)?;
        let value = fold(&execution, number).and_then(|fold| folding.finish(fold));
        value.map(|it| Some(Stored(it))).map_err(execution::fail)
    }
}

pub(super) fn fold(execution: &Execution, number: usize) -> Result<&Fold> {
    execution.rendered.folds.get(number).ok_or_else(missing)
}

/// Creates an accumulator. `None` if the rows are only collected.
pub(crate) fn start(execution: &Execution, fold: &Fold) -> Result<Option<Box<dyn Accumulator>>> {
    let FoldKind::Aggregate(function) = &fold.kind else {
        return Ok(None);
    };
    let (FunctionBody::Aggregate(start) | FunctionBody::Ordered(start)) = function.body else {
        return Err(Error::unsupported(format_args!(
            "{} as an aggregate",
            function.name
        )));
    };
    Ok(Some(start(&Call {
        context: &execution.context,
        arguments: ArgumentTypes::Types(&fold.arguments),
        result_type: &fold.result,
    })))
}

/// Whether a row is ignored: strict aggregates ignore rows with a NULL
/// argument.
pub(super) fn is_skipped(fold: &Fold, row: &[Value]) -> bool {
    match &fold.kind {
        FoldKind::Aggregate(function) => function.strict && row.iter().any(Value::is_null),
        FoldKind::Array | FoldKind::Records => false,
    }
}

/// The state of one aggregate for one group.
pub(super) struct Folding {
    accumulator: Option<Box<dyn Accumulator>>,
    kept: Kept,
}

/// What an aggregate remembers of its rows.
enum Kept {
    Nothing,
    /// The sort keys and arguments, since all must be known before they are aggregated.
    Rows(Vec<Held>),
    /// The values that `count(DISTINCT …)` has counted, and room for the next one.
    Values(Box<(KeySet, Vec<u8>)>),
}

type KeySet = HashSet<Box<[u8]>, RandomState>;

impl Folding {
    pub(crate) fn start(execution: &Execution, fold: &Fold) -> Result<Folding> {
        let kept = match &fold.kind {
            FoldKind::Aggregate(_) if !fold.order.is_empty() => Kept::Rows(Vec::new()),
            FoldKind::Aggregate(_) if !fold.distinct => Kept::Nothing,
            FoldKind::Aggregate(it) if it.is(Intrinsic::Count) => Kept::Values(Box::default()),
            _ => Kept::Rows(Vec::new()),
        };
        let accumulator = start(execution, fold)?;
        Ok(Folding { accumulator, kept })
    }

    /// Adds the row whose values are the arguments of `call` from position `first` on.
    pub(crate) fn step(&mut self, fold: &Fold, call: &Context<'_>, first: usize) -> Result<()> {
        let row = || {
            let keys = fold.order.iter().map(|key| &key.ty);
            let types = fold.arguments.iter().chain(keys).zip(first..);
            let values = types.map(|(ty, place)| argument(call, place, ty));
            values.collect::<Result<Vec<Value>>>()
        };
        let accumulator = &mut self.accumulator;
        let step = |accumulator: &mut Option<Box<dyn Accumulator>>, row: &[Value]| match accumulator
        {
            Some(accumulator) if !is_skipped(fold, row) => accumulator.step(row),
            _ => Ok(()),
        };
        match (&mut self.kept, &fold.arguments[..]) {
            (Kept::Nothing, []) => step(accumulator, &[]),
            (Kept::Nothing, [ty]) => {
                let stored = stored_argument(call, first)?;
                if let (ValueRef::Text(text), Type::Numeric(_)) = (stored, ty)
                    && let Some(short) = ShortDecimal::parse(text)
                    && accumulator.as_mut().is_some_and(|it| it.add(short))
                {
                    return Ok(());
                }
                step(accumulator, &[values::decode(stored, ty)?])
            }
            (Kept::Values(values), [ty]) => {
                let (seen, key) = &mut **values;
                key.clear();
                values::put_key(stored_argument(call, first)?, ty, key)?;
                if seen.contains(&key[..]) {
                    return Ok(());
                }
                seen.insert(key[..].into());
                step(accumulator, &row()?)
            }
            (Kept::Nothing | Kept::Values(_), _) => step(accumulator, &row()?),
            (Kept::Rows(rows), _) if rows.len() >= MAX_FOLDED_ROWS => Err(Error::new(
                SqlState::PROGRAM_LIMIT_EXCEEDED,
                "an aggregate gathers too many rows",
            )),
            (Kept::Rows(rows), arguments) => {
                let mut row = row()?;
                let keys = row.split_off(arguments.len());
                if !is_skipped(fold, &row) {
                    rows.push((keys, row));
                }
                Ok(())
            }
        }
    }

    /// Adds the state for other rows. The aggregate has neither DISTINCT nor ORDER BY.
    pub(super) fn merge(&mut self, other: Folding) -> Result<()> {
        match (&mut self.accumulator, other.accumulator, other.kept) {
            (Some(own), Some(other), Kept::Nothing) => own.merge(other),
            _ => Err(missing()),
        }
    }

    pub(crate) fn finish(mut self, fold: &Fold) -> Result<Value> {
        let mut rows = match self.kept {
            Kept::Rows(rows) => rows,
            Kept::Nothing | Kept::Values(_) => Vec::new(),
        };
        if fold.distinct || !fold.order.is_empty() {
            rows = sorted(rows, |a, b| in_order(fold, a, b))?;
        }
        if fold.distinct {
            rows.dedup_by(|a, b| all_same(&a.1, &b.1));
        }
        match &fold.kind {
            FoldKind::Aggregate(_) => {}
            FoldKind::Array => {
                let element = fold.arguments.first().cloned().unwrap_or(Type::Unknown);
                let values = rows
                    .into_iter()
                    .filter_map(|(_, row)| row.into_iter().next());
                let array = Array::one_dimensional(element, values.collect());
                return Ok(Value::Array(Arc::new(array)));
            }
            FoldKind::Records => {
                let records = rows.into_iter().map(|(_, row)| Value::Record(row.into()));
                let array = Array::one_dimensional(Type::Record, records.collect());
                return Ok(Value::Array(Arc::new(array)));
            }
        }
        let mut accumulator = self.accumulator.take().ok_or_else(missing)?;
        for (_, row) in &rows {
            limits::spend(16)?;
            accumulator.step(row)?;
        }
        accumulator.finish()
    }
}

type Held = (Vec<Value>, Vec<Value>);

/// Compares rows by the sort keys. With DISTINCT, also by the arguments, so
/// that equal rows are adjacent.
fn in_order(fold: &Fold, a: &Held, b: &Held) -> Ordering {
    for (place, key) in fold.order.iter().enumerate() {
        let a = &a.0[place];
        let b = &b.0[place];
        let ordering = match (a.is_null(), b.is_null()) {
            (true, true) => Ordering::Equal,
            (true, false) if key.nulls_first => Ordering::Less,
            (true, false) => Ordering::Greater,
            (false, true) if key.nulls_first => Ordering::Greater,
            (false, true) => Ordering::Less,
            (false, false) if key.descending => compare(b, a),
            (false, false) => compare(a, b),
        };
        if ordering != Ordering::Equal {
            return ordering;
        }
    }
    if !fold.distinct {
        return Ordering::Equal;
    }
    let pairs = a.1.iter().zip(&b.1);
    let mut orderings = pairs.map(|(a, b)| match (a.is_null(), b.is_null()) {
        (false, false) => compare(a, b),
        (a, b) => a.cmp(&b),
    });
    orderings
        .find(|ordering| *ordering != Ordering::Equal)
        .unwrap_or(Ordering::Equal)
}

fn all_same(a: &[Value], b: &[Value]) -> bool {
    a.iter()
        .zip(b)
        .all(|(a, b)| match (a.is_null(), b.is_null()) {
            (false, false) => is_equal(a, b),
            (a, b) => a == b,
        })
}
