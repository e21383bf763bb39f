//! Moves comparisons with known values into grouped subqueries and unions in FROM.
//!
//! SQLite would move them too, but the joins inside could then not be planned.

use pyql_expression::expression::{Expression, ExpressionKind};
use pyql_expression::query::{Body, Distinct, From, Query, RelationId};
use pyql_expression::visit;

use super::disjunctions::tested_relation;
use crate::join::{leaves, null_extended};
use crate::planning::has_part;
use crate::terms::{all_of, conjuncts};
use crate::unions::{operands, select_of};
use crate::values::KnownValues;

/// The maximum number of expression nodes that moving one term may copy.
const COPIED_PARTS_MAX: usize = 256;

/// Rewrites a query at all depths.
pub(crate) fn push(query: &mut Query, values: &KnownValues<'_>) {
    if let Body::Select(select) = &mut query.body {
        let extended = null_extended(&select.from);
        for item in &mut select.from {
            visit::each_item_mut(item, &mut |item| {
                if let From::Subquery {
                    relation, query, ..
                } = item
                    && !extended.contains(relation)
                    && has_join(query)
                {
                    let terms = select.filter.iter().flat_map(conjuncts).cloned();
                    let (moved, kept): (Vec<_>, Vec<_>) = terms.partition(|term| {
                        let all = operands(query);
                        tested_relation(term, values) == Some(*relation)
                            && all.len() * visit::size(term) <= COPIED_PARTS_MAX
                            && all.iter().all(|operand| accepts(operand, term))
                    });
                    select.filter = (!kept.is_empty()).then(|| all_of(kept));
                    moved
                        .iter()
                        .for_each(|term| add_term(query, *relation, term));
                }
            });
        }
    }
    visit::subqueries_mut(query, &mut |subquery| push(subquery, values));
}

fn has_join(query: &Query) -> bool {
    operands(query)
        .into_iter()
        .filter_map(select_of)
        .any(|select| match leaves(&select.from)[..] {
            [From::Subquery { query, .. }] => has_join(query),
            ref items => items.len() > 1,
        })
}

/// Whether a term on one column of a subquery means the same in its WHERE. OFFSET also marks a
/// security barrier.
fn accepts(query: &Query, term: &Expression) -> bool {
    let Some(select) = select_of(query) else {
        return false;
    };
    let mut is_late = |part: &Expression| {
        let ExpressionKind::Column { column, .. } = part.kind else {
            return false;
        };
        let value = &select.projection[column];
        value.ty != part.ty
            || match value.kind {
                ExpressionKind::Column { .. } => select.grouped && !select.group_by.contains(value),
                ExpressionKind::Constant(_) => select.grouped && select.group_by.is_empty(),
                _ => true,
            }
    };
    query.limit.is_none()
        && query.offset.is_none()
        && !matches!(select.distinct, Distinct::On(_))
        && !has_part(query, Expression::is_window)
        && !visit::any(term, &mut is_late)
}

/// Adds a term on the columns of a subquery to its WHERE, or to that of each operand.
pub fn add_term(query: &mut Query, subquery: RelationId, term: &Expression) {
    match &mut query.body {
        Body::SetOperation { left, right, .. } => {
            add_term(left, subquery, term);
            add_term(right, subquery, term);
        }
        Body::Select(select) => {
            let mut term = term.clone();
            visit::each_part_mut(&mut term, &mut |part| match part.kind {
                ExpressionKind::Column { relation, column } if relation == subquery => {
                    *part = select.projection[column].clone();
                }
                _ => {}
            });
            select.filter = Some(all_of(select.filter.take().into_iter().chain([term])));
        }
        Body::Values(_) => {}
    }
}
