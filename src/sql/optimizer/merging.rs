//! Predicts which subqueries SQLite merges into the query around them, or moves conditions into.

use pyql_expression::expression::Expression;
use pyql_expression::query::{Body, Distinct, Query, RelationId};
use pyql_expression::visit;
use pyql_parser::keywords::SetOperator;

use crate::join::Join;
use crate::planning::has_part;
use crate::terms::{as_column, mentioned};

/// Whether a subquery passes the rows of its tables on one by one, so that SQLite may merge it.
pub(crate) fn is_streamed(query: &Query) -> bool {
    query.limit.is_none()
        && query.offset.is_none()
        && match &query.body {
            Body::Select(select) => {
                !select.from.is_empty()
                    && !select.grouped
                    && select.distinct == Distinct::No
                    && !has_part(query, Expression::is_window)
            }
            Body::SetOperation {
                operator,
                all,
                left,
                right,
            } => {
                *operator == SetOperator::Union && *all && (is_streamed(left) || is_streamed(right))
            }
            Body::Values(_) => false,
        }
}

/// Whether a query or all operands of its set operation have a LIMIT.
pub(crate) fn is_limited(query: &Query) -> bool {
    query.limit.is_some()
        || matches!(&query.body, Body::SetOperation { left, right, .. } if is_limited(left) && is_limited(right))
}

/// Whether the SELECT around a subquery may spare it some of its work.
pub(crate) fn is_merged(
    query: &Query,
    relation: RelationId,
    around: Option<&Join<'_>>,
    wanted: Option<f64>,
) -> bool {
    let is_alone = around.is_some_and(|join| join.items.len() == 1);
    if query.limit.is_some() || query.offset.is_some() {
        return query.limit.is_none() && wanted.is_some();
    }
    if is_streamed(query) && (wanted.is_some() || !is_alone) {
        return true;
    }
    let Some(around) = around else {
        return true;
    };
    let is_computed_last = |part: &Expression| match (&query.body, as_column(part)) {
        (Body::Select(select), Some((of, position))) if of == relation => {
            let column = &select.projection[position];
            visit::contains_aggregate(column) || visit::contains_window(column)
        }
        _ => false,
    };
    let mut terms = around.filter.iter().chain(
        around
            .items
            .iter()
            .flat_map(|item| item.on.iter().flatten()),
    );
    terms.any(|term| {
        let used = mentioned(term);
        let items = around.items.iter().map(|item| item.relation);
        items
            .filter(|relation| used.contains(relation))
            .eq([relation])
            && !visit::any(term, &mut |part| is_computed_last(part))
    })
}
