//! Rewrites that pay off only for some data. Each is applied to a copy of the query, which is planned
//! and kept if it is cheaper. Source: Ahmed and others, "Cost-Based Query Transformation in Oracle"
//! (2006).

mod semi_joins;
mod union_joins;

use pyql_expression::expression::AddedBy;
use pyql_expression::query::{Query, RelationId};
use pyql_expression::visit;

use crate::plan::Optimized;
use crate::values::KnownValues;
use crate::{copy_if_small, rewrite};

/// The maximum number of times that each rule is tried for a query.
const ATTEMPTS_MAX: usize = 12;

/// The cost, in about nanoseconds, below which planning again would take longer than the query.
const COST_MIN: f64 = 200_000.0;

/// Rewrites one SELECT, and returns the relations whose joins must get a plan. Changes nothing if it
/// returns `None`.
type Rule = fn(&mut Query, &mut Attempt<'_>) -> Option<Vec<RelationId>>;

/// One application of a rule.
struct Attempt<'a> {
    values: &'a KnownValues<'a>,
    /// The number of places at which the rule has been tried in vain, and which are yet to be passed.
    rejected: usize,
    relations: &'a mut u32,
}

impl Attempt<'_> {
    /// Called for each place at which the rule applies. Returns whether to rewrite that place.
    fn is_due(&mut self) -> bool {
        let is_due = self.rejected == 0;
        self.rejected = self.rejected.saturating_sub(1);
        is_due
    }

    fn new_relation(&mut self) -> RelationId {
        *self.relations += 1;
        RelationId::added(AddedBy::Alternatives, *self.relations)
    }

    fn apply(&mut self, rule: Rule, query: &mut Query) -> Option<Vec<RelationId>> {
        let mut added = None;
        visit::subqueries_mut(query, &mut |inner| {
            if added.is_none() {
                added = self.apply(rule, inner);
            }
        });
        added.or_else(|| rule(query, self))
    }
}

/// Returns the cheapest form of a query that a greedy search finds.
pub(crate) fn cheapest(
    mut query: Query,
    values: &mut KnownValues<'_>,
    plan: impl Fn(Query, &mut KnownValues<'_>) -> Optimized,
) -> Optimized {
    let mut best = plan(query.clone(), values);
    let mut relations = 0;
    for rule in [semi_joins::rewrite as Rule, union_joins::rewrite] {
        let mut rejected = 0;
        for _ in 0..ATTEMPTS_MAX {
            let Some(work) = best
                .plans
                .as_ref()
                .map(|plans| plans.work)
                .filter(|work| work.unknown > 0 || work.cost >= COST_MIN)
            else {
                return best;
            };
            let mut changed = query.clone();
            let mut attempt = Attempt {
                values,
                rejected,
                relations: &mut relations,
            };
            let Some(added) = attempt.apply(rule, &mut changed) else {
                break;
            };
            rewrite::structure(&mut changed);
            let planned = copy_if_small(&changed).map(|copy| plan(copy, values));
            let is_better = |candidate: &Optimized| {
                candidate.plans.as_ref().is_some_and(|plans| {
                    plans.work < work && added.iter().all(|relation| plans.has_step(*relation))
                })
            };
            match planned.filter(is_better) {
                Some(mut better) => {
                    better.fallback = best.fallback.take().or_else(|| Some(Box::new(best)));
                    (best, query) = (better, changed);
                }
                None => rejected += 1,
            }
        }
    }
    best
}
