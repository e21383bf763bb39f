//! Orders the items of a join, by dynamic programming over their sets.
//!
//! Plans are left-deep, since SQLite runs nested loops. For large joins only the most promising
//! sets of each size are kept.

use std::collections::BTreeMap;

use super::access::{self, AccessPath, NEXT_ROW, OuterLoops, penalty};
use super::item::{ItemModel, ItemSet};
use crate::plan::{Access, Estimate, Methods, Step};
use crate::terms::ColumnRef;

/// The number of partial plans of each size that are extended.
const KEPT_PLANS: usize = 48;

/// The costs of adding a row to a hash table, of looking a key up, and of each stored value.
const HASH_INSERT: f64 = 200.0;
pub(crate) const HASH_PROBE: f64 = 110.0;
const HASH_VALUE: f64 = 25.0;

/// The memory of a hash table for each row, and for each of its values.
const HASH_ROW_BYTES: f64 = 32.0;
const HASH_VALUE_BYTES: f64 = 24.0;

/// The costs for each row of a sort, and of a sort that keeps few rows.
const SORT: f64 = 400.0;
const SORT_FEW: f64 = 60.0;

/// The highest cost for which the same rows are read for each outer row, although a key could find them.
const REPEATED_COST_MAX: f64 = 5000.0;

/// The largest Cartesian product that is considered although a join is possible.
const PRODUCT_ROWS_MAX: f64 = 10_000.0;

/// How much later than expected the rows of a LIMIT are assumed to come.
const LIMIT_CAUTION: f64 = 2.0;

/// What the rest of the query wants of its join.
#[derive(Default)]
pub(crate) struct Demand {
    /// The leading sort keys that are columns. With each is the part of the rows that tie in it and
    /// in those before it, and still have to be sorted.
    pub(crate) order: Vec<(ColumnRef, f64)>,
    /// The number of rows after which the query ends, if they come in that order.
    pub(crate) rows: Option<f64>,
    /// Whether the first item must be the outermost loop, because its order is to be kept.
    pub(crate) keeps_first: bool,
}

/// The outer loops of a plan, or all of them.
#[derive(Clone, Default)]
pub(crate) struct PartialPlan {
    pub(crate) steps: Vec<Step>,
    /// The number of demanded sort keys in whose order the rows come.
    pub(crate) presorted: usize,
    /// Whether a step compares each row with each, although it has an equality. SQLite would
    /// build an index, but cannot be made to.
    pub(crate) is_quadratic: bool,
    /// The part of the rows that are produced before a LIMIT ends the query.
    pub(crate) read: f64,
    outer: OuterLoops,
}

impl PartialPlan {
    pub(crate) fn estimate(&self) -> Estimate {
        self.steps
            .last()
            .map(|step| step.joined)
            .unwrap_or_default()
    }
}

/// Returns the cheapest plan; `None` if there are no items.
pub(crate) fn cheapest(
    items: &[ItemModel],
    demand: &Demand,
    methods: Methods,
) -> Option<PartialPlan> {
    let alone = items
        .iter()
        .map(|item| access::paths(item, OuterLoops::default(), methods));
    let mut search = OrderSearch {
        items,
        alone: alone.collect(),
        demand,
        methods,
        needed: 1.0,
    };
    let for_all_rows = search.run()?;
    match demand
        .rows
        .map(|rows| LIMIT_CAUTION * rows.max(1.0) / for_all_rows.estimate().rows)
    {
        Some(needed) if needed < 1.0 => {
            search.needed = needed;
            search.run()
        }
        _ => Some(for_all_rows),
    }
}

/// The cost of filling a hash table; `None` if it would be too large.
pub(crate) fn hashing(rows: f64, values: usize, methods: Methods) -> Option<f64> {
    let bytes = rows * (HASH_ROW_BYTES + values as f64 * HASH_VALUE_BYTES);
    (bytes < methods.hash_bytes as f64).then_some(rows * (HASH_INSERT + values as f64 * HASH_VALUE))
}

/// A way to join one more item.
struct JoinMethod {
    access: Access,
    is_hashed: bool,
    /// The cost before the first row, and that for each row of the outer loops.
    once: f64,
    each: f64,
}

impl JoinMethod {
    fn nested_loop(path: &AccessPath) -> JoinMethod {
        JoinMethod {
            access: path.access.clone(),
            is_hashed: false,
            once: 0.0,
            each: path.cost,
        }
    }
}

struct OrderSearch<'a> {
    items: &'a [ItemModel],
    /// For each item, the ways to read it without values of others.
    alone: Vec<Vec<AccessPath>>,
    demand: &'a Demand,
    methods: Methods,
    /// The part of the rows that an ordered plan has to produce.
    needed: f64,
}

impl OrderSearch<'_> {
    fn run(&self) -> Option<PartialPlan> {
        let positions = 0..self.items.len();
        let inner = positions
            .clone()
            .filter(|position| self.items[*position].follows.is_none())
            .filter(|position| *position == 0 || !self.demand.keeps_first);
        let mut plans = self.best(inner.flat_map(|position| {
            self.alone[position]
                .iter()
                .map(move |path| self.begin(position, path))
        }));
        for _ in positions.skip(1) {
            let extended = plans.iter().flat_map(|plan| {
                self.successors(plan)
                    .into_iter()
                    .map(move |position| self.extend(plan, position))
            });
            plans = self.best(extended);
        }
        let best = plans.into_iter().next()?;
        Some(PartialPlan {
            read: (self.needed + self.tied(best.presorted)).min(1.0),
            ..best
        })
    }

    /// Keeps the cheapest plan for each set of items and each order, the cheapest first.
    fn best(&self, plans: impl Iterator<Item = PartialPlan>) -> Vec<PartialPlan> {
        let price = |plan: &PartialPlan| self.price(plan.estimate(), plan.presorted);
        let mut by_set = BTreeMap::new();
        for plan in plans {
            let key = (plan.outer.items, plan.presorted);
            if by_set
                .get(&key)
                .is_none_or(|best| price(&plan) < price(best))
            {
                by_set.insert(key, plan);
            }
        }
        let mut kept: Vec<_> = by_set.into_values().collect();
        kept.sort_by(|a, b| price(a).total_cmp(&price(b)));
        kept.truncate(KEPT_PLANS);
        kept
    }

    /// The part of the rows that still have to be sorted.
    fn tied(&self, presorted: usize) -> f64 {
        let order = &self.demand.order;
        order[..presorted]
            .last()
            .map_or(f64::from(!order.is_empty()), |key| key.1)
    }

    /// The cost of what the query needs of these rows.
    fn price(&self, estimate: Estimate, presorted: usize) -> f64 {
        let tied = self.tied(presorted);
        let read = (self.needed + tied).min(1.0);
        let sort = if self.needed < 1.0 { SORT_FEW } else { SORT };
        estimate.startup + (estimate.cost - estimate.startup) * read + estimate.rows * tied * sort
    }

    fn begin(&self, position: usize, path: &AccessPath) -> PartialPlan {
        let item = &self.items[position];
        let read = Estimate {
            rows: item.selected,
            startup: item.whole.cost,
            cost: item.whole.cost + path.cost,
        };
        let items = 1 << position;
        let scanned = if matches!(path.access, Access::Scan(_)) {
            items
        } else {
            0
        };
        let keys = self
            .demand
            .order
            .iter()
            .map_while(|((of, column), _)| (*of == item.relation).then_some(*column));
        PartialPlan {
            steps: vec![Step {
                relation: item.relation,
                access: path.access.clone(),
                is_hashed: false,
                read,
                joined: read,
            }],
            presorted: path.presorted(keys),
            is_quadratic: false,
            read: 1.0,
            outer: OuterLoops { items, scanned },
        }
    }

    /// The items that may come next. A Cartesian product is the last resort, unless it adds no rows
    /// or lets an index be searched by two dimensions at once.
    fn successors(&self, plan: &PartialPlan) -> Vec<usize> {
        let has = |needs: ItemSet| needs & !plan.outer.items == 0;
        let possible = (0..self.items.len()).filter(|position| {
            !has(1 << position) && self.items[*position].follows.is_none_or(has)
        });
        let is_linked = |position: &usize| {
            self.items[*position]
                .links
                .iter()
                .any(|link| has(link.needs))
        };
        let must_link = possible.clone().any(|position| is_linked(&position));
        let completes_key = |position: usize| {
            let mut later = self
                .items
                .iter()
                .enumerate()
                .filter(|(at, _)| !has(1 << at));
            plan.estimate().rows * self.items[position].selected <= PRODUCT_ROWS_MAX
                && later.any(|(_, item)| {
                    item.has_index_for(plan.outer.items, 1 << position)
                        || item.has_index_for(1 << position, plan.outer.items)
                })
        };
        possible
            .filter(|position| {
                !must_link
                    || is_linked(position)
                    || self.items[*position].selected <= 1.0
                    || completes_key(*position)
            })
            .collect()
    }

    fn extend(&self, plan: &PartialPlan, position: usize) -> PartialPlan {
        let item = &self.items[position];
        let before = plan.estimate();
        let matches = self.matches(item, plan.outer.items);
        let unmatched = f64::from(item.follows.is_some());
        let rows = (before.rows * matches.max(unmatched)).max(1.0);
        let step = |method: JoinMethod| {
            let once = method.once + item.whole.cost;
            let (is_enabled, read_rows, cost) = if method.is_hashed {
                (self.methods.hash_joins, item.selected, once)
            } else {
                (self.methods.nested_loops, matches, method.each)
            };
            let startup = once + penalty(is_enabled);
            Step {
                relation: item.relation,
                access: method.access,
                is_hashed: method.is_hashed,
                read: Estimate {
                    rows: read_rows,
                    startup: 0.0,
                    cost,
                },
                joined: Estimate {
                    rows,
                    startup: before.startup + startup,
                    cost: before.cost + startup + before.rows * method.each + rows * NEXT_ROW,
                },
            }
        };
        let price = |step: &Step| self.price(step.joined, plan.presorted);
        let steps = self
            .join_methods(position, plan.outer)
            .into_iter()
            .map(step);
        let best = steps.min_by(|a, b| price(a).total_cmp(&price(b)));
        let mut extended = plan.clone();
        extended.outer.items |= 1 << position;
        extended.is_quadratic |= best.is_none();
        extended
            .steps
            .push(best.unwrap_or_else(|| step(JoinMethod::nested_loop(&self.alone[position][0]))));
        extended
    }

    fn join_methods(&self, position: usize, outer: OuterLoops) -> Vec<JoinMethod> {
        let item = &self.items[position];
        let has_key = item
            .links
            .iter()
            .any(|link| link.is_hash_key && link.needs & !outer.items == 0);
        let scan = &self.alone[position][0];
        let alone = self.alone[position]
            .iter()
            .min_by(|a, b| a.cost.total_cmp(&b.cost))
            .unwrap_or(scan);
        let mut paths = access::paths(item, outer, self.methods);
        // Reading many rows again would be a disaster if there were more outer rows than expected.
        paths.retain(|path| {
            !has_key
                || path.cost < alone.cost
                || item.table.is_some() && path.cost < REPEATED_COST_MAX
        });
        let mut methods: Vec<_> = paths.iter().map(JoinMethod::nested_loop).collect();
        if has_key && let Some(hashing) = hashing(item.selected, item.used.len(), self.methods) {
            let once = alone.cost + hashing;
            methods.push(JoinMethod {
                access: alone.access.clone(),
                is_hashed: true,
                once,
                each: HASH_PROBE,
            });
        }
        methods
    }

    /// The number of an item's rows that match one row of the items before it.
    fn matches(&self, item: &ItemModel, before: ItemSet) -> f64 {
        let mut matches = item.selected;
        // Several equalities of one column follow from each other.
        let mut by_column: BTreeMap<usize, (f64, ItemSet)> = BTreeMap::new();
        for link in item.links.iter().filter(|link| link.needs & !before == 0) {
            match link.column {
                Some(column) => {
                    let (weakest, partners) = by_column.entry(column).or_default();
                    *weakest = link.selectivity.max(*weakest);
                    *partners |= link.needs;
                }
                None => matches *= link.selectivity,
            }
        }
        // Columns that all equal those of one item are usually a foreign key, which has no more values
        // than the smaller of the two has rows.
        let is_partner = |at: &usize| by_column.values().all(|entry| entry.1 & 1 << at != 0);
        let partner = (0..self.items.len()).find(is_partner);
        let least = partner.map_or(0.0, |at| {
            1.0 / self.items[at].whole.rows.min(item.whole.rows)
        });
        let each = by_column.values().map(|entry| entry.0);
        matches
            * each
                .clone()
                .fold(each.product::<f64>().max(least), f64::min)
    }
}
