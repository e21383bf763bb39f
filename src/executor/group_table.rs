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

use super::dialect::{Grouping, Source};
use super::execution::{Execution, HashMemory};
use super::folds::{Folding, fold};
use super::functions::{self, missing, stored_argument};
use super::values;

/// Up to this many groups are sorted. More would take longer than finding them.
const SORTED_MAX: usize = 50_000;

/// The work that merging a group or one of its aggregates counts as.
const MERGE_UNITS: usize = 16;

pub(super) struct Groups {
    execution: Arc<Execution>,
    number: usize,
    /// The number of each group, for keys of one integer and for all others.
    by_integer: HashMap<i64, usize, RandomState>,
    by_bytes: HashMap<Box<[u8]>, usize, RandomState>,
    /// The keys of the current row.
    key: Vec<u8>,
    /// For each group its carried values.
    rows: Vec<Row>,
    /// For one group after the other its aggregates; `None` before their first row.
    foldings: Vec<Option<Folding>>,
    memory: HashMemory,
}

#[derive(Clone)]
enum Key {
    /// Of the only group of a query without GROUP BY.
    None,
    Integer(i64),
    Bytes(Box<[u8]>),
}

fn grouping(execution: &Execution, number: usize) -> Result<&Grouping> {
    match execution.rendered.sources.get(number) {
        Some(Source::Groups(grouping)) => Ok(grouping),
        _ => Err(missing()),
    }
}

impl Groups {
    /// `number` is that of their source in the query.
    pub(crate) fn new(execution: &Arc<Execution>, number: usize) -> Groups {
        Groups {
            execution: execution.clone(),
            number,
            by_integer: HashMap::default(),
            by_bytes: HashMap::default(),
            key: Vec::new(),
            rows: Vec::new(),
            foldings: Vec::new(),
            memory: execution.hash_memory(),
        }
    }

    /// Adds the row in the arguments of a `pyql_group` call.
    pub(crate) fn step(&mut self, call: &Context<'_>) -> Result<()> {
        self.memory.check()?;
        let execution = &*self.execution;
        let grouping = grouping(execution, self.number)?;
        let width = grouping.folds.len();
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
                for (ty, place) in types.iter().zip(1..) {
                    values::put_key(stored_argument(call, place)?, ty, &mut self.key)?;
                }
                let known = self.by_bytes.get(&self.key[..]).copied();
                known.unwrap_or_else(|| *self.by_bytes.entry(self.key[..].into()).or_insert(new))
            }
        };
        if group == new {
            self.rows
                .push(functions::arguments(call, grouping.carried.iter())?);
            self.foldings.extend((0..width).map(|_| None));
        }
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

    /// Adds the groups that another thread has found in other rows.
    pub(super) fn merge(&mut self, mut other: Groups) -> Result<()> {
        let width = grouping(&self.execution, self.number)?.folds.len();
        // In the order of their numbers, the rows and aggregates are read front to back.
        let mut keys = vec![Key::None; other.rows.len()];
        for (key, number) in other.by_integer.drain() {
            keys[number] = Key::Integer(key);
        }
        for (key, number) in other.by_bytes.drain() {
            keys[number] = Key::Bytes(key);
        }
        let mut foldings = other.foldings.into_iter();
        for (key, row) in keys.into_iter().zip(other.rows) {
            spend(MERGE_UNITS * (1 + width))?;
            let foldings = foldings.by_ref().take(width);
            let new = self.rows.len();
            let group = match key {
                Key::None => 0,
                Key::Integer(key) => *self.by_integer.entry(key).or_insert(new),
                Key::Bytes(key) => *self.by_bytes.entry(key).or_insert(new),
            };
            if group == new {
                self.rows.push(row);
                self.foldings.extend(foldings);
                continue;
            }
            for (other, own) in foldings.zip(&mut self.foldings[group * width..]) {
                match (own, other) {
                    (Some(own), Some(other)) => own.merge(other)?,
                    (own @ None, other) => *own = other,
                    (Some(_), None) => {}
                }
            }
        }
        Ok(())
    }

    /// The rows. Few are in the order of their keys, as in the form of the query that sorts.
    pub(crate) fn finish(mut self) -> Result<Vec<Row>> {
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
