//! `pyql_group`: an aggregate that keeps all groups of a SELECT in a hash table.
//!
//! It returns NULL, and leaves its rows for the `_pyql_rows` call whose argument it is.

use std::cmp::Ordering;
use std::collections::HashMap;
use std::panic::AssertUnwindSafe;
use std::sync::Arc;

use foldhash::fast::RandomState;
use rusqlite::Connection;
use rusqlite::functions::{Aggregate, Context};
use rusqlite::types::{Null, ValueRef};

use super::dialect::{Grouping, Source};
use super::execution::{self, Execution, HashMemory};
use super::folds::{Folding, fold};
use super::functions::{self, STEADY, VARIADIC, missing, stored_argument};
use super::values;
use crate::error::Result;
use crate::limits::{scope, sorted};
use crate::types::compare::compare;
use crate::types::{Row, Value};

/// Up to this many groups are sorted. More would take longer than finding them.
const SORTED_MAX: usize = 50_000;

pub(super) fn register(connection: &Connection) -> rusqlite::Result<()> {
    connection.create_aggregate_function("pyql_group", VARIADIC, STEADY, Hashing)
}

struct Hashing;

struct Groups {
    execution: Arc<Execution>,
    number: usize,
    /// The number of each group, by the bytes of its keys.
    numbers: HashMap<Box<[u8]>, usize, RandomState>,
    /// The keys of the current row.
    key: Vec<u8>,
    /// For each group its carried values.
    rows: Vec<Row>,
    /// For one group after the other its aggregates; `None` before their first row.
    foldings: Vec<Option<Folding>>,
    memory: HashMemory,
}

type State = AssertUnwindSafe<Groups>;

impl Aggregate<State, Null> for Hashing {
    fn init(&self, call: &mut Context<'_>) -> rusqlite::Result<State> {
        execution::with(|execution| {
            Ok(AssertUnwindSafe(Groups {
                execution: execution.clone(),
                number: functions::number(call)?,
                numbers: HashMap::default(),
                key: Vec::new(),
                rows: Vec::new(),
                foldings: Vec::new(),
                memory: execution.hash_memory(),
            }))
        })
    }

    fn step(&self, call: &mut Context<'_>, groups: &mut State) -> rusqlite::Result<()> {
        groups.0.step(call).map_err(execution::fail)
    }

    fn finalize(&self, _: &mut Context<'_>, groups: Option<State>) -> rusqlite::Result<Null> {
        // SQLite also calls this to clean up after a query has failed.
        scope::check().map_err(execution::fail)?;
        if !execution::has_failed() {
            let rows = groups.map_or(Ok(Vec::new()), |it| it.0.finish());
            execution::leave_groups(rows.map_err(execution::fail)?);
        }
        Ok(Null)
    }
}

fn grouping(execution: &Execution, number: usize) -> Result<&Grouping> {
    match execution.rendered.sources.get(number) {
        Some(Source::Groups(grouping)) => Ok(grouping),
        _ => Err(missing()),
    }
}

impl Groups {
    fn step(&mut self, call: &Context<'_>) -> Result<()> {
        self.memory.check()?;
        let execution = &*self.execution;
        let grouping = grouping(execution, self.number)?;
        let width = grouping.folds.len();
        self.key.clear();
        for (ty, place) in grouping.carried.iter().zip(1..=grouping.keys) {
            values::put_key(stored_argument(call, place)?, ty, &mut self.key)?;
        }
        let group = match self.numbers.get(&self.key[..]) {
            Some(group) => *group,
            None => {
                let group = self.rows.len();
                self.numbers.insert(self.key[..].into(), group);
                let carried = functions::arguments(call, grouping.carried.iter())?;
                self.rows.push(carried);
                self.foldings.extend((0..width).map(|_| None));
                group
            }
        };
        for (it, folding) in grouping
            .folds
            .iter()
            .zip(&mut self.foldings[group * width..])
        {
            let first = it.first_argument;
            if it.has_filter && stored_argument(call, first - 1)? != ValueRef::Integer(1) {
                continue;
            }
            let fold = fold(execution, it.fold)?;
            let folding = match folding {
                Some(folding) => folding,
                None => folding.insert(Folding::start(execution, fold)?),
            };
            folding.step(fold, call, first)?;
        }
        Ok(())
    }

    /// The rows. Few are in the order of their keys, as in the form of the query that sorts.
    fn finish(mut self) -> Result<Vec<Row>> {
        let grouping = grouping(&self.execution, self.number)?;
        let mut foldings = self.foldings.into_iter();
        for row in &mut self.rows {
            row.reserve_exact(grouping.folds.len());
            for (it, folding) in grouping.folds.iter().zip(&mut foldings) {
                row.push(match folding {
                    Some(folding) => folding.finish(fold(&self.execution, it.fold)?)?,
                    None => Value::Null,
                });
            }
        }
        if self.rows.len() > SORTED_MAX {
            return Ok(self.rows);
        }
        sorted(self.rows, |a, b| {
            let keys = a.iter().zip(b).take(grouping.keys);
            let mut orders = keys.map(|(a, b)| match (a.is_null(), b.is_null()) {
                (false, false) => compare(a, b),
                (a, b) => b.cmp(&a),
            });
            orders.find(|it| it.is_ne()).unwrap_or(Ordering::Equal)
        })
    }
}
