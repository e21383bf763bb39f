//! Chooses how a bound query is run, for one execution with known parameters.
//!
//! `rewrite` brings the query into a form in which more indexes and join orders are possible, `unions`
//! moves conditions and limits to partitions and to the parts of written tables, and
//! `entries` adds searches in the indexes that SQLite does not know.
//! `planning` then visits each SELECT, and `cost` finds the cheapest order, join methods and indexes
//! for it, from [`statistics`]. The result is a [`plan`], which the executor renders as SQL that
//! leaves SQLite no other choice, and which [`explain()`] prints. `alternatives` repeats these steps
//! for other forms of the joins, and [`unplanned`] helps SQLite with the SELECTs that get no plan.
//!
//! It never opens a file or writes SQLite's SQL. Statistics change how fast an answer comes, and the
//! order of its rows where the query leaves that open.

mod alternatives;
mod cost;
mod early;
pub mod endless;
mod entries;
mod explain;
pub mod join;
mod merging;
pub mod native;
pub mod plan;
mod planning;
mod rewrite;
pub mod statistics;
pub mod subquery_order;
pub mod terms;
mod unions;
pub mod unplanned;
mod values;

use pyql_expression::context::Context;
use pyql_expression::expression::{Expression, ExpressionKind};
use pyql_expression::function::Intrinsic;
use pyql_expression::query::{Query, copied_queries};
use pyql_expression::visit;
use pyql_types::Value;

pub use early::{is_plain_full_join, reads_first};
pub use entries::matching::is_implied;
pub use explain::explain;
use plan::{Methods, Optimized, TableParts};
pub use rewrite::outer_joins::reduce_outer_joins;
pub use rewrite::pushed_terms::{add_term, filtered_relation, filters_groups, needs_moving};
pub use rewrite::subqueries::only_filters;
use statistics::Statistics;
use values::KnownValues;

/// The maximum numbers of expression nodes, of subqueries and of items in FROM, in a query that is
/// optimized or explained.
const PARTS_MAX: usize = 20_000;
const QUERIES_MAX: usize = 512;
const RELATIONS_MAX: usize = 512;

/// Optimizes a query. Returns `None` if it is too large, or changes a setting on which its values
/// may depend.
pub fn optimize(
    query: &Query,
    parameters: &[Value],
    context: &Context,
    methods: Methods,
    statistics: &dyn Statistics,
) -> Option<Optimized> {
    let mut query =
        copy_if_small(query).filter(|copy| !visit::any_within(copy, &mut changes_setting))?;
    let mut values = KnownValues::new(parameters, context);
    // Another plan would call functions with effects more or less often, and a recursive query
    // must keep a form that SQLite accepts.
    let may_reorder = !has_effects(&query) && !has_recursion(&query);
    rewrite::mixed_types::unify(&mut query);
    let plan = |mut query: Query, values: &mut KnownValues<'_>| {
        let mut parts = TableParts::new();
        if may_reorder {
            parts = unions::distribute(&mut query, values, statistics);
        }
        rewrite::conditions(&mut query, values);
        let added = entries::add_searches(&mut query, parts, values, statistics);
        let plans =
            may_reorder.then(|| planning::plan(&query, values, methods, statistics, &added));
        Optimized {
            query,
            parameters: Vec::new(),
            parts: added.parts,
            plans,
            fallback: None,
        }
    };
    if may_reorder {
        rewrite::structure(&mut query);
        rewrite::pushed_terms::push(&mut query, &values);
        rewrite::extremes::separate(&mut query, &mut 0);
    }
    let cheapest = alternatives::cheapest(query, &mut values, plan);
    Some(Optimized {
        parameters: values.into_parameters(),
        ..cheapest
    })
}

/// Returns a query without a plan, with its computed terms in the subqueries that they filter. `None`
/// if it is too large.
pub fn with_terms_in_subqueries(query: &Query) -> Option<Query> {
    let mut query = copy_if_small(query)?;
    if !has_effects(&query) && !has_recursion(&query) {
        rewrite::structure(&mut query);
    }
    rewrite::pushed_terms::push_computed(&mut query);
    Some(query)
}

fn copy_if_small(query: &Query) -> Option<Query> {
    let mut parts = 0;
    visit::expressions(query, &mut |expression| parts += visit::size(expression));
    let is_small = parts <= PARTS_MAX && visit::relations_within(query).len() <= RELATIONS_MAX;
    if !is_small {
        return None;
    }
    let before = copied_queries();
    let copy = query.clone();
    (copied_queries().wrapping_sub(before) <= QUERIES_MAX).then_some(copy)
}

/// Returns a query unchanged and without plans, unless it is too large to be explained.
pub fn as_written(query: &Query, parameters: &[Value]) -> Option<Optimized> {
    Some(Optimized {
        query: copy_if_small(query)?,
        parameters: parameters.to_vec(),
        parts: TableParts::new(),
        plans: None,
        fallback: None,
    })
}

/// Whether an expression is a call of `set_config`.
pub fn changes_setting(part: &Expression) -> bool {
    matches!(&part.kind, ExpressionKind::Call { function, .. } if function.is(Intrinsic::SetConfig))
}

/// Whether the query calls a function that is volatile or needs the session.
pub fn has_effects(query: &Query) -> bool {
    visit::any_within(query, &mut |part| {
        visit::is_volatile_call(part) || part.is_session_call()
    })
}

fn has_recursion(query: &Query) -> bool {
    visit::has_recursion(query)
        || visit::any_within(query, &mut |part| {
            visit::subquery(part).is_some_and(visit::has_recursion)
        })
}
