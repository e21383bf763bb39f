//! The hash table of GROUP BY: the groups with the states of their aggregates.

use std::cmp::Ordering;
use std::collections::HashMap;
use std::sync::Arc;

use foldhash::fast::RandomState;
use pyql_base::error::Result;
use pyql_base::limits::{sorted, spend};
use pyql_types::compare::compare;
use pyql_types::{Row, Value};
use rusqlite::functions::Context;
use rusqlite::types::ValueRef;

use super::aggregates::{AggregateState, lookup};
use super::dialect::{FunctionSource, HashGrouping};
use super::execution::{Execution, HashMemory};
use super::functions::{self, missing, stored_argument};
use super::values;

/// The maximum number of groups that are sorted. Sorting more would take longer than grouping.
const SORTED_MAX: usize = 50_000;

/// The work units charged for merging a group or one of its aggregates.
const MERGE_UNITS: usize = 16;

pub(super) struct Groups {
    execution: Arc<Execution>,
    number: usize,
    /// The index of each group whose key is a single integer. `by_bytes` has the others.
    /// next map.
    by_integer: HashMap<i64, usize, RandomState>,
    by_bytes: HashMap<Box<[u8]>, usize, RandomState>,
    /// The keys of the current row.
    key: Vec<u8>,
    /// The carried values of each group.
    rows: Vec<Row>,
    /// The states of the aggregates, group by group; `None` before an aggregate's first row.
    states: Vec<Option<AggregateState>>,
    memory: HashMemory,
}

#[derive(Clone)]
enum GroupKey {
    /// The key of the only group of a query without GROUP BY.
    None,
    Integer(i64),
    Bytes(Box<[u8]>),
}

fn grouping(execution: &Execution, number: usize) -> Result<&HashGrouping> {
    match execution.rendered.sources.get(number) {
        Some(FunctionSource::Groups(grouping)) => Ok(grouping),
        _ => Err(missing()),
    }
}

impl Groups {
    /// Creates an empty table. `number` is the index of its source in the query.
    pub(crate) fn new(execution: &Arc<Execution>, number: usize) -> Groups {
        Groups {
            execution: execution.clone(),
            number,
            by_integer: HashMap::default(),
            by_bytes: HashMap::default(),
            key: Vec::new(),
            rows: Vec::new(),
            states: Vec::new(),
            memory: execution.hash_memory(),
        }
    }

    /// Adds the row in the arguments of a `pyql_group` call.
    pub(crate) fn step(&mut self, call: &Context<'_>) -> Result<()> {
        self.memory.check()?;
        let execution = &*self.execution;
        let grouping = grouping(execution, self.number)?;
        let width = grouping.aggregates.len();
        let new = self.rows.len();
        let group = match &grouping.carried[..grouping.keys] {
            [] => 0,
            [ty] if ty.is_integer()
                && let ValueRef::Integer(key) = stored_argument(call, 1)? =>
            {
                *self.by_integer.entry(key).or_insert(new)
            }
            types => {
                self.key.clear();
                for (ty, position) in types.iter().zip(1..) {
                    values::put_key(stored_argument(call, position)?, ty, &mut self.key)?;
                }
                let known = self.by_bytes.get(&self.key[..]).copied();
                known.unwrap_or_else(|| *self.by_bytes.entry(self.key[..].into()).or_insert(new))
            }
        };
        if group == new {
            self.rows
                .push(functions::arguments(call, grouping.carried.iter())?);
            self.states.extend((0..width).map(|_| None));
        }
        for (aggregation, running) in grouping
            .aggregates
            .iter()
            .zip(&mut self.states[group * width..])
        {
            let first = aggregation.first_argument;
            if aggregation.has_filter && stored_argument(call, first - 1)? != ValueRef::Integer(1) {
                continue;
            }
            let aggregate = lookup(execution, aggregation.aggregate)?;
            let running = match running {
                Some(running) => running,
                None => running.insert(AggregateState::start(execution, aggregate)?),
            };
            running.step(aggregate, call, first)?;
        }
        Ok(())
    }

    /// Adds the groups that another thread has found in other rows.
    pub(super) fn merge(&mut self, mut other: Groups) -> Result<()> {
        let width = grouping(&self.execution, self.number)?.aggregates.len();
        // In the order of their numbers, the rows and aggregates are read front to back.
        let mut keys = vec![GroupKey::None; other.rows.len()];
        for (key, number) in other.by_integer.drain() {
            keys[number] = GroupKey::Integer(key);
        }
        for (key, number) in other.by_bytes.drain() {
            keys[number] = GroupKey::Bytes(key);
        }
        let mut states = other.states.into_iter();
        for (key, row) in keys.into_iter().zip(other.rows) {
            spend(MERGE_UNITS * (1 + width))?;
            let states = states.by_ref().take(width);
            let new = self.rows.len();
            let group = match key {
                GroupKey::None => 0,
                GroupKey::Integer(key) => *self.by_integer.entry(key).or_insert(new),
                GroupKey::Bytes(key) => *self.by_bytes.entry(key).or_insert(new),
            };
            if group == new {
                self.rows.push(row);
                self.states.extend(states);
                continue;
            }
            for (other, own) in states.zip(&mut self.states[group * width..]) {
                match (own, other) {
                    (Some(own), Some(other)) => own.merge(other)?,
                    (own @ None, other) => *own = other,
                    (Some(_), None) => {}
                }
            }
        }
        Ok(())
    }

    /// Returns one row per group. Up to [`SORTED_MAX`] groups are sorted by key, as without
    /// hashing.
    pub(crate) fn finish(mut self) -> Result<Vec<Row>> {
        let grouping = grouping(&self.execution, self.number)?;
        let mut states = self.states.into_iter();
        for row in &mut self.rows {
            row.reserve_exact(grouping.aggregates.len());
            for (aggregate, running) in grouping.aggregates.iter().zip(&mut states) {
                row.push(match running {
                    Some(running) => {
                        running.finish(lookup(&self.execution, aggregate.aggregate)?)?
                    }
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
            orders
                .find(|ordering| ordering.is_ne())
                .unwrap_or(Ordering::Equal)
        })
    }
}
