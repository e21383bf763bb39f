//! Finds the sorted subqueries whose order a join must keep.
//!
//! SQL does not promise an order for `(SELECT … ORDER BY a) x JOIN t`. But PostgreSQL always sorts
//! the subquery and usually reads it in the outermost loop, and applications rely on that. SQLite
//! would drop the ORDER BY.
//!
//! Not handled: a sorted subquery that is not the first item of FROM.

use std::collections::BTreeSet;

use pyql_expression::expression::{Expression, ExpressionKind};
use pyql_expression::function::Intrinsic;
use pyql_expression::query::{Body, CommonTableId, From, Query, RelationId, Select};
use pyql_expression::visit;
use pyql_parser::keywords::JoinKind;

use crate::join::{all_terms, is_independent, leaves, relation_of};
use crate::terms::mentioned;

/// The sorted items that come first in their FROM, and whose order can affect the result.
pub fn sorted_items(query: &Query) -> BTreeSet<RelationId> {
    let mut search = SortedItems::default();
    search.query(query, true);
    search.items
}

/// The first item of FROM, unless an outer join may fill it with NULLs.
pub fn first_item(from: &[From]) -> Option<RelationId> {
    let mut item = from.first()?;
    while let From::Join {
        kind: JoinKind::Cross | JoinKind::Inner | JoinKind::Left,
        left,
        ..
    } = item
    {
        item = left;
    }
    relation_of(item)
}

#[derive(Default)]
struct SortedItems {
    items: BTreeSet<RelationId>,
    common_tables: BTreeSet<CommonTableId>,
}

impl SortedItems {
    /// Returns whether the rows of a query are sorted. `is_observed` says whether their order matters.
    fn query(&mut self, query: &Query, is_observed: bool) -> bool {
        for common in &query.with {
            if self.query(&common.query, !common.recursive) {
                self.common_tables.insert(common.id);
            }
        }
        let mut has_ordered_call = false;
        visit::own_expressions(query, &mut |expression| {
            visit::any(expression, &mut |part| {
                has_ordered_call |= depends_on_order(part);
                if let Some(inner) = visit::subquery(part) {
                    self.query(inner, matches!(part.kind, ExpressionKind::ArrayQuery(_)));
                }
                false
            });
        });
        let sorts = !query.order_by.is_empty();
        let is_observed =
            !sorts && (is_observed || query.limit.is_some() || query.offset.is_some());
        match &query.body {
            Body::Select(select) => {
                let is_observed = has_ordered_call || is_observed && !select.grouped;
                self.select(select, is_observed) && !select.grouped || sorts
            }
            Body::SetOperation {
                left, right, all, ..
            } => {
                self.query(left, is_observed && *all);
                self.query(right, is_observed && *all);
                sorts
            }
            Body::Values(_) => sorts,
        }
    }

    /// Returns whether the SELECT keeps the order of its first item.
    fn select(&mut self, select: &Select, is_observed: bool) -> bool {
        let first = if is_observed {
            first_item(&select.from)
        } else {
            None
        };
        let mut keeps_order = false;
        for item in leaves(&select.from) {
            let is_first = relation_of(item) == first;
            let is_sorted = match item {
                From::Subquery { query, lateral, .. } => {
                    self.query(query, is_first || is_observed && *lateral)
                }
                From::Common { common, .. } => self.common_tables.contains(common),
                From::Table { .. } | From::Function { .. } | From::Join { .. } => false,
            };
            keeps_order |= is_first && is_sorted && suits_written_order(select);
        }
        if keeps_order {
            self.items.extend(first);
        }
        keeps_order
    }
}

/// Whether this is an aggregate or a window function whose result depends on the order of its input.
fn depends_on_order(part: &Expression) -> bool {
    use Intrinsic::{Avg, BoolAnd, BoolOr, Count, Max, Min, Sum};
    match &part.kind {
        ExpressionKind::Aggregate(call) => {
            call.order_by.is_empty()
                && !matches!(
                    call.function.intrinsic,
                    Some(Avg | BoolAnd | BoolOr | Count | Max | Min | Sum)
                )
        }
        ExpressionKind::Window(call) => call.order_by.is_empty() && !call.function.is_aggregate(),
        _ => false,
    }
}

/// Whether the items can be joined as they are written, without a Cartesian product or a scan for
/// each row of an outer query that another order would avoid.
fn suits_written_order(select: &Select) -> bool {
    let items = leaves(&select.from);
    let own = visit::relations_of(&select.from);
    let is_plain =
        |term: &&Expression| !visit::any(term, &mut |part| visit::subquery(part).is_some());
    let terms: Vec<_> = all_terms(select)
        .into_iter()
        .filter(is_plain)
        .map(mentioned)
        .collect();
    let mut earlier = BTreeSet::new();
    for item in &items {
        let Some(relation) = relation_of(item) else {
            continue;
        };
        let mut joining = terms
            .iter()
            .filter(|term| term.len() > 1 && term.contains(&relation))
            .peekable();
        let is_free = earlier.is_empty() || !is_independent(item) || joining.peek().is_none();
        earlier.insert(relation);
        if !is_free && !joining.any(|used| used.is_subset(&earlier)) {
            return false;
        }
    }
    items.len() == 1 || terms.iter().all(|term| term.is_subset(&own))
}
