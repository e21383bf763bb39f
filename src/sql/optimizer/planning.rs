//! Visits the SELECTs of a query from the inside out, and decides which of them get a plan.
//!
//! SQLite merges some subqueries into the query around them, or moves conditions into them. A plan
//! for such a subquery alone would forbid the indexes that these conditions need, so it gets none.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use pyql_base::limits;
use pyql_expression::expression::{Expression, ExpressionKind};
use pyql_expression::function::Intrinsic;
use pyql_expression::query::{
    Body, CommonTableId, Distinct, From, Query, RelationId, Select, SortBy,
};
use pyql_expression::query_builder::{of_select, plain};
use pyql_expression::visit;
use pyql_parser::keywords::SetOperator;
use pyql_types::Value;

use crate::cost::item::{self, ItemSet};
use crate::cost::order::{self, Demand, PartialPlan};
use crate::cost::selectivity::{Estimator, Source};
use crate::early;
use crate::entries::AddedRelations;
use crate::join::{Join, leaves, relation_of, stored_column};
use crate::merging::{is_merged, is_streamed};
use crate::plan::{Estimate, JoinPlan, Methods, Plans, TablePart};
use crate::statistics::Statistics;
use crate::subquery_order::sorted_items;
use crate::terms::{
    all_of, as_column, conjuncts, hash_key, is_correlated, mentioned, repeats_subquery, uses_only,
};
use crate::unions::select_of;
use crate::unplanned::exists::tested_select;
use crate::values::KnownValues;

/// The guess for the part of the groups that HAVING keeps.
const HAVING: f64 = 0.1;

/// A correlated subquery may read an item at this cost, and this much more for each row of the item.
/// No scan of a large table is so cheap.
const REPEATED_COST_MAX: f64 = 10_000.0;
const REPEATED_ROW_COST_MAX: f64 = 25.0;

/// The work units charged for planning a join, for each pair of its items.
const PAIR_UNITS: usize = 10_000;

/// The costs of grouping, for each row and for each group, and of starting a correlated subquery.
const GROUPED_ROW: f64 = 100.0;
const GROUP: f64 = 600.0;
const SUBQUERY_START: f64 = 200.0;

/// How much longer a join or a correlated subquery is assumed to take with SQLite's own plan.
const UNPLANNED_FACTOR: f64 = 3.0;

/// The largest estimate for a result that is [held back](Plans::holds_rows).
const HELD_ROWS_MAX: f64 = 100_000.0;

/// A correlated subquery, and the cost of one run.
type RepeatedSubquery = (Expression, f64);

/// When a SELECT runs. The SELECTs in it never come earlier in this list.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Timing {
    /// Before the first row of the result. Only then can it have hash tables, since the query
    /// starts again if one grows too large.
    First,
    Once,
    PerRow,
    /// As a part of the SELECT around it.
    Merged,
}

pub(crate) fn plan(
    query: &Query,
    values: &KnownValues<'_>,
    methods: Methods,
    statistics: &dyn Statistics,
    added: &AddedRelations,
) -> Plans {
    let plan = |holds_rows| {
        let mut planning = Planning {
            values,
            methods,
            statistics,
            added,
            common_rows: HashMap::new(),
            sorted: sorted_items(query),
            has_late_work: false,
            plans: Plans {
                holds_rows,
                ..Plans::default()
            },
        };
        let rows = planning
            .query(query, Timing::First, None)
            .map(|estimate| estimate.rows);
        let rows = rows.or_else(|| Some(values.rows_needed(query)? as f64));
        (
            planning.plans,
            planning.has_late_work && rows.is_some_and(|rows| rows <= HELD_ROWS_MAX),
        )
    };
    match plan(false) {
        (_, true) => plan(true).0,
        (plans, false) => plans,
    }
}

struct Planning<'a> {
    values: &'a KnownValues<'a>,
    methods: Methods,
    statistics: &'a dyn Statistics,
    added: &'a AddedRelations,
    /// The rows of the materialized CTEs.
    common_rows: HashMap<CommonTableId, f64>,
    /// See [`sorted_items`].
    sorted: BTreeSet<RelationId>,
    /// Whether a join or a grouping could have hash tables if it ran before the first row.
    has_late_work: bool,
    plans: Plans,
}

impl Planning<'_> {
    /// Plans a query of which at most `wanted` rows are read. Returns `None` if its size is unknown.
    fn query(&mut self, query: &Query, timing: Timing, wanted: Option<f64>) -> Option<Estimate> {
        for common in query
            .with
            .iter()
            .filter(|common| common.materialized == Some(true))
        {
            let earliest = if self.plans.holds_rows || early::reads_first(query, common.id) {
                Timing::First
            } else {
                Timing::Once
            };
            let estimate = self.query(&common.query, timing.max(earliest), None);
            self.common_rows
                .extend(estimate.map(|estimate| (common.id, estimate.rows)));
        }
        let count = |clause: &Option<Expression>| match self.values.compute(clause.as_ref()?)? {
            Value::Int(count) => Some(count.max(1) as f64),
            _ => None,
        };
        let limit = wanted.or(count(&query.limit));
        let wanted = limit.map(|limit| limit + count(&query.offset).unwrap_or(0.0));
        let mut estimate = match &query.body {
            Body::Select(select) => {
                let estimate = self.select(query, select, timing, wanted);
                self.has_late_work |= timing == Timing::Once
                    && (!select.group_by.is_empty() || leaves(&select.from).len() > 1);
                self.plans.work.unknown += usize::from(estimate.is_none());
                estimate?
            }
            Body::Values(rows) => of_rows(rows.len() as f64),
            Body::SetOperation {
                operator,
                all,
                left,
                right,
            } => {
                let needs_all_rows = wanted.is_none() && !(*all && *operator == SetOperator::Union);
                if timing == Timing::First && (needs_all_rows || self.plans.holds_rows) {
                    self.note_early(query);
                }
                let own = if self.plans.is_early(query) {
                    Timing::First
                } else {
                    Timing::Once
                };
                let [left, right] = [left, right].map(|side| {
                    let own = if wanted.is_some() && is_streamed(side) {
                        Timing::Merged
                    } else {
                        own
                    };
                    self.query(side, timing.max(own), None)
                });
                let (left, right) = left.zip(right)?;
                let added = if *operator == SetOperator::Union {
                    right.rows
                } else {
                    0.0
                };
                Estimate {
                    rows: left.rows + added,
                    cost: left.cost + right.cost,
                    ..left
                }
            }
        };
        estimate.rows = estimate.rows.min(limit.unwrap_or(f64::MAX)).max(1.0);
        Some(estimate)
    }

    fn note_early(&mut self, query: &Query) {
        self.plans.early.extend(early::first_relation(query));
        if let Body::SetOperation { left, right, .. } = &query.body {
            self.note_early(left);
            self.note_early(right);
        }
    }

    fn select(
        &mut self,
        query: &Query,
        select: &Select,
        timing: Timing,
        wanted: Option<f64>,
    ) -> Option<Estimate> {
        let join = Join::of(select).filter(|join| self.can_order(select, join));
        if timing == Timing::First {
            for inner in early::subqueries(query, select) {
                self.note_early(inner);
            }
        }
        let (subqueries, repeated) = self.subqueries(query, timing);
        let mut estimator = Estimator {
            values: self.values,
            statistics: self.statistics,
            sources: BTreeMap::new(),
            subqueries,
        };
        for item in leaves(&select.from) {
            let inner = self.timing_of(item, select, join.as_ref(), wanted);
            estimator
                .sources
                .extend(relation_of(item).zip(self.source(item, timing.max(inner))));
        }
        let join = join.filter(|join| join.items.len() == estimator.sources.len())?;
        let Some(first) = join.items.first() else {
            return (!has_part(query, Expression::is_set_call)).then(|| of_rows(1.0));
        };
        let mut methods = self.methods;
        if timing != Timing::First {
            methods.hash_bytes = 0;
        }
        limits::spend(PAIR_UNITS * join.items.len().pow(2)).ok()?;
        let mut items = item::describe(query, &join, &estimator);
        for (item, model) in join.items.iter().zip(&mut items) {
            if let Some(rows) = self.added.counted.get(&item.relation) {
                model.set_selected(*rows);
            }
        }
        let mut demand = demand(query, select, wanted, &estimator);
        demand.keeps_first = self.sorted.contains(&first.relation);
        let best = order::cheapest(&items, &demand, methods)?;
        let late = late_terms(&join);
        let estimate = best.estimate();
        let groups = groups(select, estimate.rows * estimator.all(&late), &estimator);
        // Where a correlated subquery has no index, the executor lets SQLite build one.
        let searches = reads_cheaply(&best, &estimator);
        let is_planned =
            !best.is_quadratic && (timing <= Timing::Once || timing == Timing::PerRow && searches);
        let mut cost = own_cost(&best, &estimator);
        if !is_planned && (items.len() > 1 || timing == Timing::PerRow) {
            cost *= UNPLANNED_FACTOR;
        }
        if select.grouped {
            cost += best.read * (estimate.rows * GROUPED_ROW + groups * GROUP);
        }
        self.plans.work.cost += cost + self.repeat(select, &repeated, &best, timing);
        if is_planned {
            self.plans.joins.insert(
                first.relation,
                JoinPlan {
                    steps: best.steps,
                    presorted: best.presorted,
                    groups,
                },
            );
        }
        Some(Estimate {
            rows: groups,
            ..estimate
        })
    }

    /// When an item of FROM runs, if its SELECT runs first.
    fn timing_of(
        &mut self,
        item: &From,
        select: &Select,
        join: Option<&Join<'_>>,
        wanted: Option<f64>,
    ) -> Timing {
        match item {
            From::Subquery { lateral: true, .. } => Timing::Merged,
            From::Subquery { query, .. }
                if early::is_plain_full_join(select) && !is_streamed(query) =>
            {
                Timing::First
            }
            // No LIMIT reaches a set operation whose rows are all needed first.
            From::Subquery {
                relation, query, ..
            } if is_merged(
                query,
                *relation,
                join,
                if select_of(query).is_some() || !self.plans.is_early(query) {
                    wanted
                } else {
                    None
                },
            ) =>
            {
                self.plans.merged.insert(*relation);
                Timing::Merged
            }
            _ if join.is_none() => Timing::Once,
            _ => Timing::First,
        }
    }

    /// Plans the subqueries in the expressions of a query. Returns their numbers of rows, and the
    /// correlated ones, whose cost has not been counted yet.
    fn subqueries(
        &mut self,
        query: &Query,
        timing: Timing,
    ) -> (HashMap<*const Query, f64>, Vec<RepeatedSubquery>) {
        let mut rows = HashMap::new();
        let mut repeated = Vec::new();
        visit::own_expressions(query, &mut |expression| {
            visit::any(expression, &mut |part| {
                if let Some(inner) = visit::subquery(part) {
                    let own = if is_correlated(inner) {
                        Timing::PerRow
                    } else if self.plans.is_early(inner) {
                        Timing::First
                    } else if self.plans.holds_rows && timing == Timing::First {
                        self.note_early(inner);
                        Timing::First
                    } else {
                        Timing::Once
                    };
                    let wanted = matches!(part.kind, ExpressionKind::Exists { .. }).then_some(1.0);
                    let before = self.plans.work.cost;
                    let estimate = self.query(inner, timing.max(own), wanted);
                    if own == Timing::PerRow {
                        let after = std::mem::replace(&mut self.plans.work.cost, before);
                        repeated.push((part.clone(), after - before));
                    }
                    rows.extend(
                        estimate.map(|estimate| (std::ptr::from_ref(inner), estimate.rows)),
                    );
                }
                false
            });
        });
        (rows, repeated)
    }

    /// Returns the cost of the correlated subqueries of a join, and hashes those for which that is cheaper.
    fn repeat(
        &mut self,
        select: &Select,
        repeated: &[RepeatedSubquery],
        plan: &PartialPlan,
        timing: Timing,
    ) -> f64 {
        let costs = repeated.iter().map(|(part, cost)| {
            let used = mentioned(part);
            let first = plan
                .steps
                .iter()
                .rposition(|step| used.contains(&step.relation));
            let rows = plan.steps[first.unwrap_or(0)..]
                .iter()
                .map(|step| step.joined.rows);
            let runs = plan.read * rows.fold(f64::MAX, f64::min);
            let hashed = match visit::subquery(part) {
                Some(subquery)
                    if timing == Timing::First && early::is_tested_first(select, part) =>
                {
                    self.hash_exists(subquery, runs, runs * cost)
                }
                _ => None,
            };
            runs * SUBQUERY_START + hashed.unwrap_or(runs * cost)
        });
        costs.sum()
    }

    /// Plans a correlated EXISTS as a hash semi-join: the rows of its only item are hashed once, and
    /// each run probes them until it finds a match. Returns the cost of all runs, which must be
    /// less than `saved` if the subquery has an index.
    fn hash_exists(&mut self, query: &Query, runs: f64, saved: f64) -> Option<f64> {
        if !self.methods.hash_joins {
            return None;
        }
        let select = tested_select(query)?;
        let [From::Table { relation, .. } | From::Common { relation, .. }] = select.from[..] else {
            return None;
        };
        let terms = conjuncts(select.filter.as_ref()?).into_iter();
        let (own, joining): (Vec<_>, Vec<_>) = terms.partition(|term| uses_only(term, relation));
        let keys: Vec<_> = joining
            .iter()
            .filter_map(|term| hash_key(term, relation))
            .collect();
        // A term over the outer row alone could put off the hash table until after the first result.
        if keys.is_empty()
            || !joining
                .iter()
                .all(|term| mentioned(term).contains(&relation))
        {
            return None;
        }
        let filter = (!own.is_empty()).then(|| all_of(own.into_iter().cloned()));
        let values = joining.len();
        let work = self.plans.work;
        let rows = of_select(plain(
            joining.into_iter().cloned().collect(),
            select.from.clone(),
            filter,
        ));
        let indexed = self.plans.joins.remove(&relation);
        let estimate = self.query(&rows, Timing::Once, None);
        self.plans.work = work;
        let hashed = self.plans.joins.remove(&relation);
        let distinct = keys.iter().filter_map(|[key, _]| {
            let (table, position) = stored_column(key, &select.from)?;
            Some(self.statistics.column(table, position)?.distinct)
        });
        let distinct = distinct.fold(1.0, f64::max);
        let cost = estimate.and_then(|estimate| {
            // Other terms may have to be tested for all rows with the key.
            let tested = if values > keys.len() {
                (estimate.rows / distinct).max(1.0)
            } else {
                1.0
            };
            Some(
                estimate.cost
                    + order::hashing(estimate.rows, values, self.methods)?
                    + runs * tested * order::HASH_PROBE,
            )
        });
        let Some((mut plan, cost)) = hashed
            .zip(cost)
            .filter(|candidate| indexed.is_none() || candidate.1 < saved)
        else {
            self.plans
                .joins
                .extend(indexed.map(|plan| (relation, plan)));
            return None;
        };
        plan.steps[0].is_hashed = true;
        self.plans.joins.insert(relation, plan);
        Some(cost)
    }

    fn source(&mut self, item: &From, timing: Timing) -> Option<Source> {
        let whole = match item {
            From::Table {
                relation, table, ..
            } => {
                let statistics = self.statistics.table(table)?;
                let written = self.statistics.written_rows(table);
                let (stored, written) = match self.added.parts.get(relation) {
                    None => (statistics.rows, written),
                    Some(TablePart::Written) => (0.0, written),
                    Some(TablePart::Unchanged) => (statistics.rows, None),
                };
                return Some(Source {
                    whole: of_rows((stored + written.unwrap_or(0) as f64).max(1.0)),
                    table: (stored > 0.0).then(|| (table.clone(), statistics)),
                    has_written_rows: written.is_some(),
                });
            }
            From::Subquery { query, .. } => self.query(query, timing, None)?,
            From::Common { common, .. } => of_rows(*self.common_rows.get(common)?),
            From::Function { .. } | From::Join { .. } => return None,
        };
        Some(Source {
            whole,
            table: None,
            has_written_rows: false,
        })
    }

    /// Whether the cost model knows all indexes by which SQLite could join the items. SQLite also
    /// searches the tables inside a UNION ALL, unless the SELECT is grouped.
    fn can_order(&self, select: &Select, join: &Join<'_>) -> bool {
        let hides_indexes = |item: &From| match item {
            From::Subquery {
                relation, query, ..
            } => {
                is_streamed(query)
                    && !self.sorted.contains(relation)
                    && !(select.grouped && matches!(query.body, Body::SetOperation { .. }))
            }
            _ => false,
        };
        join.items.len() <= ItemSet::BITS as usize
            && (join.items.len() == 1
                || !self.methods.nested_loops
                || !join.items.iter().any(|item| hides_indexes(item.from)))
    }
}

/// The terms of a join that repeat a subquery, and so are tested last.
fn late_terms<'s>(join: &Join<'s>) -> Vec<&'s Expression> {
    let terms = join.filter.iter().copied();
    terms.filter(|term| repeats_subquery(term)).collect()
}

/// Whether each item of a plan is cheap enough to be read for every row of an outer query.
fn reads_cheaply(plan: &PartialPlan, estimator: &Estimator<'_>) -> bool {
    plan.steps.iter().all(|step| {
        let rows = estimator.sources[&step.relation].whole.rows;
        step.read.cost <= REPEATED_COST_MAX + rows * REPEATED_ROW_COST_MAX
    })
}

/// The cost of a join without that of its subqueries.
fn own_cost(plan: &PartialPlan, estimator: &Estimator<'_>) -> f64 {
    let all = plan.estimate();
    let of_items: f64 = estimator
        .sources
        .values()
        .map(|source| source.whole.cost)
        .sum();
    all.startup - of_items + (all.cost - all.startup) * plan.read
}

fn of_rows(rows: f64) -> Estimate {
    Estimate {
        rows,
        ..Estimate::default()
    }
}

pub(crate) fn has_part(query: &Query, mut test: impl FnMut(&Expression) -> bool) -> bool {
    let mut found = false;
    visit::own_expressions(query, &mut |expression| {
        found = found || visit::any(expression, &mut test)
    });
    found
}

/// The expressions of ORDER BY.
pub(crate) fn sort_keys<'q>(
    query: &'q Query,
    select: &'q Select,
) -> impl Iterator<Item = &'q Expression> {
    query.order_by.iter().filter_map(|key| match &key.by {
        SortBy::Column(position) => select.projection.get(*position),
        SortBy::Expression(by) => Some(by),
    })
}

fn demand(
    query: &Query,
    select: &Select,
    wanted: Option<f64>,
    estimator: &Estimator<'_>,
) -> Demand {
    let mut keys: Vec<_> = sort_keys(query, select).collect();
    let mut rows = wanted;
    let is_group_key = |expression: &&Expression| {
        select.group_by.contains(expression) && is_never_null(expression, select)
    };
    match select.group_by.first() {
        _ if has_part(query, Expression::is_window)
            || matches!(select.distinct, Distinct::On(_)) =>
        {
            return Demand::default();
        }
        _ if !select.grouped => {}
        None => {
            keys = only_extreme(query)
                .map(|extreme| extreme.1)
                .into_iter()
                .collect::<Vec<_>>();
            rows = keys.first().map(|_| 1.0);
        }
        Some(first) if wanted.is_some() && keys.iter().all(is_group_key) => {
            keys = vec![keys.first().copied().unwrap_or(first)]
        }
        Some(_) => return Demand::default(),
    }
    let mut tied = 1.0;
    let order: Vec<_> = keys
        .iter()
        .zip(1..)
        .map_while(|(key, count)| {
            let column = as_column(key)?;
            tied = if count == keys.len() {
                0.0
            } else {
                tied / estimator.distinct(key)
            };
            Some((column, tied))
        })
        .collect();
    Demand {
        rows: if keys.is_empty() || !order.is_empty() {
            rows
        } else {
            None
        },
        order,
        keeps_first: false,
    }
}

/// SQLite sorts groups again if their key may be NULL, which its indexes have at the other end.
fn is_never_null(key: &Expression, select: &Select) -> bool {
    leaves(&select.from).into_iter().any(|item| {
        matches!((item, as_column(key)), (From::Table { relation, table, .. }, Some((of, position)))
            if of == *relation && table.columns[position].not_null)
    })
}

/// The function `min` or `max` and its argument, if the query has no other aggregate.
pub(crate) fn only_extreme(query: &Query) -> Option<(Intrinsic, &Expression)> {
    extremes(query)
        .filter(|extremes| extremes.len() == 1)?
        .pop()
}

/// The aggregates of a query with their arguments, if all are `min` or `max`.
pub(crate) fn extremes(query: &Query) -> Option<Vec<(Intrinsic, &Expression)>> {
    fn collect<'e>(part: &'e Expression, found: &mut Vec<Option<(Intrinsic, &'e Expression)>>) {
        match &part.kind {
            ExpressionKind::Aggregate(aggregate) => {
                let extreme = aggregate
                    .function
                    .intrinsic
                    .filter(|intrinsic| matches!(intrinsic, Intrinsic::Min | Intrinsic::Max));
                found.push(if aggregate.filter.is_none() {
                    extreme.zip(aggregate.arguments.first())
                } else {
                    None
                });
            }
            _ => visit::children(part, &mut |child| collect(child, found)),
        }
    }
    let mut found = Vec::new();
    visit::own_expressions(query, &mut |expression| collect(expression, &mut found));
    found.dedup();
    found.into_iter().collect()
}

/// The number of rows after GROUP BY, HAVING and DISTINCT.
fn groups(select: &Select, rows: f64, estimator: &Estimator<'_>) -> f64 {
    let keys = match &select.distinct {
        _ if select.grouped => &select.group_by,
        Distinct::No => return rows,
        Distinct::Rows => &select.projection,
        Distinct::On(keys) => keys,
    };
    // No further column is sampled once each row is a group.
    let groups = keys.iter().fold(1.0, |all, key| {
        if all < rows {
            all * estimator.distinct(key)
        } else {
            all
        }
    });
    groups.min(rows) * if select.having.is_some() { HAVING } else { 1.0 }
}
