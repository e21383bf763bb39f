//! The optimizer's decisions, as data.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use pyql_expression::evaluate::walk::children;
use pyql_expression::expression::Expression;
use pyql_expression::query::{Query, RelationId, Select};
use pyql_types::Value;

use crate::early;
use crate::join::{Join, JoinItem};
use crate::statistics::StoredIndex;
use crate::terms::{as_column, hash_key, mentioned, repeats_subquery, uses_only};

/// The maximum number of values in the key of a hash table. Additional equalities are conditions.
pub const KEYS_MAX: usize = 8;

/// An estimate of at most so many rows may stand for none. Testing that may add this part to a scan.
const DOUBTFUL_ROWS_MAX: f64 = 50.0;
const TESTED_COST_PART: f64 = 0.2;

/// The methods that a session allows. One that is turned off is still used if there is no other.
#[derive(Clone, Copy, Debug)]
pub struct Methods {
    /// The setting `enable_seqscan`.
    pub scans: bool,
    /// The setting `enable_nestloop`.
    pub nested_loops: bool,
    /// The setting `enable_hashjoin`.
    pub hash_joins: bool,
    /// The memory for hash tables.
    pub hash_bytes: usize,
}

/// A query as it is to be run.
pub struct Optimized {
    /// The rewritten query.
    pub query: Query,
    /// The given parameters, followed by those that the optimizer has added.
    pub parameters: Vec<Value>,
    /// The relations of `query` that read only a part of their table.
    pub parts: TableParts,
    /// `None` if all choices are left to SQLite.
    pub plans: Option<Plans>,
    /// The form to run if hash tables grow too large, where `query` was rewritten to rely on them. It
    /// uses the same `parameters`.
    pub fallback: Option<Box<Optimized>>,
}

/// The tables in FROM that stand for only a part of a table that the transaction has written.
pub type TableParts = BTreeMap<RelationId, TablePart>;

/// One of the two parts of a table that the transaction has written to.
#[derive(Clone, Copy, PartialEq)]
pub enum TablePart {
    /// The rows that it has inserted or updated.
    Written,
    /// The stored rows that it has neither updated nor deleted.
    Unchanged,
}

/// The plans of the SELECTs in a query. SQLite plans those that have none.
#[derive(Default)]
pub struct Plans {
    /// By the first relation of the [`Join`].
    pub(crate) joins: BTreeMap<RelationId, JoinPlan>,
    /// The subqueries in FROM into which SQLite may move conditions or a limit.
    pub(crate) merged: BTreeSet<RelationId>,
    /// The subqueries in expressions and the set operations that begin before the first row of the
    /// result, with all their operands.
    pub(crate) early: BTreeSet<RelationId>,
    /// Whether the result must be held back until it is complete. Any part of the query may then have
    /// hash tables, since the query can always start again without them.
    pub holds_rows: bool,
    /// Whether the rows of each step are to be counted.
    pub is_measured: bool,
    pub(crate) work: Work,
}

/// The estimate for a whole query, by which its forms are compared.
#[derive(Clone, Copy, Default, PartialEq, PartialOrd)]
pub(crate) struct Work {
    /// The number of SELECTs without an estimate.
    pub(crate) unknown: usize,
    /// The cost of all other SELECTs.
    pub(crate) cost: f64,
}

/// What a run of a query has done.
#[derive(Default)]
pub struct Measures {
    /// The rows that the query has returned.
    pub result: Measure,
    /// The rows that have passed each step. Those without rows are missing.
    pub joined: BTreeMap<RelationId, Measure>,
    /// The same for the rows that went into the hash table of a step.
    pub hashed: BTreeMap<RelationId, Measure>,
}

/// A number of rows, and the times of the first and the last since the query began.
#[derive(Clone, Copy, Default)]
pub struct Measure {
    /// The number of rows so far.
    pub rows: u64,
    /// The time until the first row.
    pub first: Duration,
    /// The time until the latest row.
    pub last: Duration,
}

impl Measure {
    /// Counts a row that was produced `time` after the query began.
    pub fn add_row(&mut self, time: Duration) {
        if self.rows == 0 {
            self.first = time;
        }
        (self.rows, self.last) = (self.rows + 1, time);
    }
}

/// Nested loops, from the outermost to the innermost.
#[derive(Debug)]
pub struct JoinPlan {
    /// One loop for each joined relation.
    pub steps: Vec<Step>,
    /// The number of leading sort keys in whose order the rows come.
    pub presorted: usize,
    /// The estimated number of rows after GROUP BY and DISTINCT.
    pub groups: f64,
}

/// One loop.
#[derive(Clone, Debug)]
pub struct Step {
    /// The FROM item that the loop reads.
    pub relation: RelationId,
    /// How the loop finds its rows.
    pub access: Access,
    /// Whether the item is read once into a hash table, in which the loop finds its rows.
    pub is_hashed: bool,
    /// The estimate for one reading of the item.
    pub read: Estimate,
    /// The estimate for this loop and those around it.
    pub joined: Estimate,
}

/// How the rows of an item are found.
#[derive(Clone, Debug)]
pub enum Access {
    /// All rows of a table, which are in this B-tree.
    Scan(Arc<StoredIndex>),
    /// A search or an ordered scan in this index.
    Index(Arc<StoredIndex>),
    /// An index for each arm of an OR.
    SeveralIndexes,
    /// All rows of a subquery or a CTE, or those that the transaction has written to a table.
    Derived,
}

/// A number of rows and their cost, in about nanoseconds.
#[derive(Clone, Copy, Debug, Default)]
pub struct Estimate {
    /// The expected number of rows, which can be a fraction.
    pub rows: f64,
    /// The part of `cost` that comes before the first row.
    pub startup: f64,
    /// The total cost, up to the last row.
    pub cost: f64,
}

/// A step together with its item and the terms that it evaluates.
pub struct Loop<'p, 's> {
    /// The access path and its estimates.
    pub step: &'p Step,
    /// The FROM item that the loop reads.
    pub item: JoinItem<'s>,
    /// The terms that select rows of this item alone.
    pub own: Vec<&'s Expression>,
    /// The key of its hash table: pairs of its own value and that of the loops around it.
    pub keys: Vec<[&'s Expression; 2]>,
    /// The other terms that decide which of its rows match.
    pub joining: Vec<&'s Expression>,
    /// The terms of WHERE that follow the join, and see the NULLs of an outer one.
    pub after: Vec<&'s Expression>,
}

impl Plans {
    /// Whether a relation is an item of a planned join.
    pub(crate) fn has_step(&self, relation: RelationId) -> bool {
        let mut steps = self.joins.values().flat_map(|join| &join.steps);
        steps.any(|step| step.relation == relation)
    }

    /// Whether a subquery or set operation begins before the first row of the result.
    pub fn is_early(&self, query: &Query) -> bool {
        early::first_relation(query).is_some_and(|relation| self.early.contains(&relation))
    }

    /// Whether SQLite may move conditions or a limit into this subquery in FROM.
    pub fn is_merged(&self, subquery: RelationId) -> bool {
        self.merged.contains(&subquery)
    }

    /// The plan of a SELECT, with each of its terms in one loop. Copies of a SELECT share a plan, so
    /// this relies on nothing but the order of the steps, and returns `None` if that does not fit.
    pub fn of<'s>(&self, select: &'s Select) -> Option<(&JoinPlan, Vec<Loop<'_, 's>>)> {
        let Join { mut items, filter } = Join::of(select)?;
        let plan = self.joins.get(&items.first()?.relation)?;
        let mut loops = Vec::new();
        for (position, step) in plan.steps.iter().enumerate() {
            let item = items.remove(
                items
                    .iter()
                    .position(|item| item.relation == step.relation)?,
            );
            let on = item.on.clone();
            let mut next = Loop {
                step,
                item,
                own: Vec::new(),
                keys: Vec::new(),
                joining: Vec::new(),
                after: Vec::new(),
            };
            if on.is_some() && position == 0 {
                return None;
            }
            for term in on.into_iter().flatten() {
                let needed = plan.steps_of(term);
                if needed.last().is_some_and(|last| *last > position) {
                    return None;
                }
                next.add(term, needed == [position]);
            }
            loops.push(next);
        }
        for term in filter {
            let needed = plan.steps_of(term);
            let first = needed.last().copied().unwrap_or(0);
            if repeats_subquery(term) && !plan.steps[first].may_search_by(term) {
                loops[plan.narrowest_from(first)].after.push(term);
            } else if loops[first].item.on.is_some() {
                loops[first].after.push(term);
            } else if plan.is_semi_join() {
                loops[first].add(term, uses_only(term, plan.steps[first].relation));
            } else {
                loops[first].add(term, needed.len() <= 1);
            }
        }
        let has_keys = loops
            .iter()
            .all(|join_loop| join_loop.step.is_hashed != join_loop.keys.is_empty());
        (items.is_empty() && has_keys).then_some((plan, loops))
    }
}

impl JoinPlan {
    /// Whether this is the plan of an EXISTS that probes a hash table with values of the outer query.
    pub fn is_semi_join(&self) -> bool {
        matches!(&self.steps[..], [only] if only.is_hashed)
    }

    /// Whether a hashed item may well have no rows, and it is cheap to find that out before the scan.
    pub fn tests_first(&self, step: &Step) -> bool {
        let first = &self.steps[0];
        step.is_hashed
            && !self.is_semi_join()
            && self.presorted == 0
            && matches!(first.access, Access::Scan(_))
            && (step.read.rows <= DOUBTFUL_ROWS_MAX || matches!(step.access, Access::Derived))
            && step.read.cost <= TESTED_COST_PART * first.read.cost
    }

    /// The positions of the steps whose columns a term uses.
    pub fn steps_of(&self, term: &Expression) -> Vec<usize> {
        let used = mentioned(term);
        (0..self.steps.len())
            .filter(|position| used.contains(&self.steps[*position].relation))
            .collect()
    }

    /// The step for a costly term: `first`, unless a later one leaves much fewer rows.
    fn narrowest_from(&self, first: usize) -> usize {
        let rows = |position: usize| self.steps[position].joined.rows;
        (first..self.steps.len()).fold(first, |best, position| {
            if 1.5 * rows(position) < rows(best) {
                position
            } else {
                best
            }
        })
    }
}

impl Step {
    fn may_search_by(&self, term: &Expression) -> bool {
        let mut operands = children(term).into_iter().filter_map(as_column);
        match &self.access {
            Access::Index(index) => operands
                .any(|column| column.0 == self.relation && index.columns.contains(&column.1)),
            Access::SeveralIndexes => true,
            Access::Scan(_) | Access::Derived => false,
        }
    }
}

impl<'s> Loop<'_, 's> {
    fn add(&mut self, term: &'s Expression, is_own: bool) {
        if is_own {
            self.own.push(term);
        } else if self.step.is_hashed
            && self.keys.len() < KEYS_MAX
            && let Some(key) = hash_key(term, self.step.relation)
        {
            self.keys.push(key);
        } else {
            self.joining.push(term);
        }
    }
}
