//! `pyql_aggregate_rows`: evaluates any aggregate of the registry, with DISTINCT and ORDER BY if
//! requested.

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

use super::dialect::{AggregateCall, AggregateKind};
use super::execution::{self, Execution};
use super::functions::{
    DETERMINISTIC, SqliteValue, VARIADIC, argument, missing, number, stored_argument,
};
use super::values;

/// The maximum number of rows that one aggregate may store to sort or collect
/// them.
const MAX_BUFFERED_ROWS: usize = 10_000_000;

pub(crate) fn register(connection: &Connection) -> rusqlite::Result<()> {
    connection.create_aggregate_function(
        "pyql_aggregate_rows",
        VARIADIC,
        DETERMINISTIC,
        SqliteAggregate,
    )
}

struct SqliteAggregate;

/// The execution, the index of the aggregate in its query, and the aggregate's state.
type CallState = AssertUnwindSafe<(Arc<Execution>, usize, AggregateState)>;

impl Aggregate<CallState, Option<SqliteValue>> for SqliteAggregate {
    fn init(&self, call: &mut Context<'_>) -> rusqlite::Result<CallState> {
        execution::with(|execution| {
            let number = number(call)?;
            let running = AggregateState::start(execution, lookup(execution, number)?)?;
            Ok(AssertUnwindSafe((execution.clone(), number, running)))
        })
    }

    fn step(&self, call: &mut Context<'_>, state: &mut CallState) -> rusqlite::Result<()> {
        let (execution, number, running) = &mut state.0;
        let stepped =
            lookup(execution, *number).and_then(|aggregate| running.step(aggregate, call, 1));
        stepped.map_err(execution::fail)
    }

    fn finalize(
        &self,
        _: &mut Context<'_>,
        state: Option<CallState>,
    ) -> rusqlite::Result<Option<SqliteValue>> {
        // The result for no rows is NULL, as for all aggregates that SQLite
        // does not provide itself.
        let Some(AssertUnwindSafe((execution, number, running))) = state else {
            return Ok(None);
        };
        // SQLite also calls this to clean up after a query has failed. The
        // result would need even more memory and time.
        limits::scope::check().map_err(execution::fail)?;
        let value = lookup(&execution, number).and_then(|aggregate| running.finish(aggregate));
        value
            .map(|value| Some(SqliteValue(value)))
            .map_err(execution::fail)
    }
}

pub(super) fn lookup(execution: &Execution, number: usize) -> Result<&AggregateCall> {
    execution
        .rendered
        .aggregates
        .get(number)
        .ok_or_else(missing)
}

/// Creates an accumulator. `None` if the rows are only collected.
pub(crate) fn start(
    execution: &Execution,
    aggregate: &AggregateCall,
) -> Result<Option<Box<dyn Accumulator>>> {
    let AggregateKind::Aggregate(function) = &aggregate.kind else {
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
        arguments: ArgumentTypes::Types(&aggregate.arguments),
        result_type: &aggregate.result,
    })))
}

/// Whether a row is ignored: strict aggregates ignore rows with a NULL
/// argument.
pub(super) fn is_skipped(aggregate: &AggregateCall, row: &[Value]) -> bool {
    match &aggregate.kind {
        AggregateKind::Aggregate(function) => function.strict && row.iter().any(Value::is_null),
        AggregateKind::Array | AggregateKind::Records => false,
    }
}

/// The state of one aggregate for one group.
pub(super) struct AggregateState {
    accumulator: Option<Box<dyn Accumulator>>,
    saved: SavedInput,
}

/// The input that an aggregate buffers for DISTINCT or ORDER BY.
enum SavedInput {
    Nothing,
    /// The sort keys and arguments, since all must be known before they are aggregated.
    Rows(Vec<SortableRow>),
    /// The values that `count(DISTINCT …)` has counted, and a buffer for the next one.
    Values(Box<(KeySet, Vec<u8>)>),
}

type KeySet = HashSet<Box<[u8]>, RandomState>;

impl AggregateState {
    pub(crate) fn start(
        execution: &Execution,
        aggregate: &AggregateCall,
    ) -> Result<AggregateState> {
        let saved = match &aggregate.kind {
            AggregateKind::Aggregate(_) if !aggregate.order.is_empty() => {
                SavedInput::Rows(Vec::new())
            }
            AggregateKind::Aggregate(_) if !aggregate.distinct => SavedInput::Nothing,
            AggregateKind::Aggregate(function) if function.is(Intrinsic::Count) => {
                SavedInput::Values(Box::default())
            }
            _ => SavedInput::Rows(Vec::new()),
        };
        let accumulator = start(execution, aggregate)?;
        Ok(AggregateState { accumulator, saved })
    }

    /// Adds the row whose values are the arguments of `call` from position `first` on.
    pub(crate) fn step(
        &mut self,
        aggregate: &AggregateCall,
        call: &Context<'_>,
        first: usize,
    ) -> Result<()> {
        let row = || {
            let keys = aggregate.order.iter().map(|key| &key.ty);
            let types = aggregate.arguments.iter().chain(keys).zip(first..);
            let values = types.map(|(ty, position)| argument(call, position, ty));
            values.collect::<Result<Vec<Value>>>()
        };
        let accumulator = &mut self.accumulator;
        let step = |accumulator: &mut Option<Box<dyn Accumulator>>, row: &[Value]| match accumulator
        {
            Some(accumulator) if !is_skipped(aggregate, row) => accumulator.step(row),
            _ => Ok(()),
        };
        match (&mut self.saved, &aggregate.arguments[..]) {
            (SavedInput::Nothing, []) => step(accumulator, &[]),
            (SavedInput::Nothing, [ty]) => {
                let stored = stored_argument(call, first)?;
                if let (ValueRef::Text(text), Type::Numeric(_)) = (stored, ty)
                    && let Some(short) = ShortDecimal::parse(text)
                    && accumulator
                        .as_mut()
                        .is_some_and(|accumulator| accumulator.add(short))
                {
                    return Ok(());
                }
                step(accumulator, &[values::decode(stored, ty)?])
            }
            (SavedInput::Values(values), [ty]) => {
                let (seen, key) = &mut **values;
                key.clear();
                values::put_key(stored_argument(call, first)?, ty, key)?;
                if seen.contains(&key[..]) {
                    return Ok(());
                }
                seen.insert(key[..].into());
                step(accumulator, &row()?)
            }
            (SavedInput::Nothing | SavedInput::Values(_), _) => step(accumulator, &row()?),
            (SavedInput::Rows(rows), _) if rows.len() >= MAX_BUFFERED_ROWS => Err(Error::new(
                SqlState::PROGRAM_LIMIT_EXCEEDED,
                "an aggregate gathers too many rows",
            )),
            (SavedInput::Rows(rows), arguments) => {
                let mut row = row()?;
                let keys = row.split_off(arguments.len());
                if !is_skipped(aggregate, &row) {
                    rows.push((keys, row));
                }
                Ok(())
            }
        }
    }

    /// Merges in the partial state of other rows. The aggregate must not have DISTINCT or ORDER
    /// BY.
    pub(super) fn merge(&mut self, other: AggregateState) -> Result<()> {
        match (&mut self.accumulator, other.accumulator, other.saved) {
            (Some(own), Some(other), SavedInput::Nothing) => own.merge(other),
            _ => Err(missing()),
        }
    }

    pub(crate) fn finish(mut self, aggregate: &AggregateCall) -> Result<Value> {
        let mut rows = match self.saved {
            SavedInput::Rows(rows) => rows,
            SavedInput::Nothing | SavedInput::Values(_) => Vec::new(),
        };
        if aggregate.distinct || !aggregate.order.is_empty() {
            rows = sorted(rows, |a, b| in_order(aggregate, a, b))?;
        }
        if aggregate.distinct {
            rows.dedup_by(|a, b| all_same(&a.1, &b.1));
        }
        match &aggregate.kind {
            AggregateKind::Aggregate(_) => {}
            AggregateKind::Array => {
                let element = aggregate
                    .arguments
                    .first()
                    .cloned()
                    .unwrap_or(Type::Unknown);
                let values = rows
                    .into_iter()
                    .filter_map(|(_, row)| row.into_iter().next());
                let array = Array::one_dimensional(element, values.collect());
                return Ok(Value::Array(Arc::new(array)));
            }
            AggregateKind::Records => {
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

type SortableRow = (Vec<Value>, Vec<Value>);

/// Compares rows by the sort keys. With DISTINCT, also by the arguments, so
/// that equal rows are adjacent.
fn in_order(aggregate: &AggregateCall, a: &SortableRow, b: &SortableRow) -> Ordering {
    for (position, key) in aggregate.order.iter().enumerate() {
        let a = &a.0[position];
        let b = &b.0[position];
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
    if !aggregate.distinct {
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
