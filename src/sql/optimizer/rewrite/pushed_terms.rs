//! Moves terms into the subqueries in FROM that they filter, and from HAVING into WHERE.
//!
//! SQLite moves plain comparisons too, but the joins inside could then not be planned. It moves no
//! computed term past GROUP BY, DISTINCT, a window or a UNION, unless the term is on texts. PostgreSQL
//! does, and queries rely on that: the other columns are not computed for the rows that the term excludes.

use pyql_expression::expression::{Expression, ExpressionKind};
use pyql_expression::query::{Body, Distinct, From, Query, RelationId, Select};
use pyql_expression::visit;
use pyql_parser::keywords::{JoinKind, SetOperator};

use super::disjunctions::tested_relation;
use crate::join::{leaves, null_extended};
use crate::native::has_collation;
use crate::terms::{Comparison, all_of, conjuncts, mentioned, relations};
use crate::unions::{operands, select_of};
use crate::values::KnownValues;

/// The maximum number of expression nodes that moving one term may copy.
const COPIED_PARTS_MAX: usize = 256;

/// The maximum number of relations in a subquery of a moved term.
const COPIED_RELATIONS_MAX: usize = 4;

/// Whether a term on a subquery is a reason to move all terms that the subquery accepts.
type Reason<'a> = &'a dyn Fn(&Query, &Expression) -> bool;

/// Moves the terms that the plans of subqueries need, and the computed terms, at all depths.
pub(crate) fn push(query: &mut Query, values: &KnownValues<'_>) {
    push_for(query, &|subquery, term| {
        tested_relation(term, values).is_some() && has_join(subquery)
            || is_left_outside(subquery, term)
    });
}

/// Moves the computed terms at all depths.
pub(crate) fn push_computed(query: &mut Query) {
    push_for(query, &is_left_outside);
}

/// Whether HAVING has a computed term that belongs into WHERE.
pub fn filters_groups(query: &Query) -> bool {
    select_of(query).is_some_and(|select| {
        let mut terms = select.having.iter().flat_map(conjuncts);
        terms.any(|term| is_on_keys(select, term) && needs_moving(term))
    })
}

fn push_for(query: &mut Query, reason: Reason<'_>) {
    let moves_having = filters_groups(query);
    if let Body::Select(select) = &mut query.body {
        if moves_having {
            let terms = select.having.iter().flat_map(conjuncts).cloned();
            let (moved, kept): (Vec<_>, Vec<_>) = terms.partition(|term| is_on_keys(select, term));
            select.having = (!kept.is_empty()).then(|| all_of(kept));
            select.filter = Some(all_of(select.filter.take().into_iter().chain(moved)));
        }
        for item in &mut select.from {
            visit::each_item_mut(item, &mut |item| match item {
                From::Join {
                    kind: JoinKind::Inner,
                    left,
                    right,
                    on: Some(on),
                    ..
                } => {
                    offer(on, left, reason);
                    offer(on, right, reason);
                }
                From::Join {
                    kind: JoinKind::Left,
                    right,
                    on: Some(on),
                    ..
                } => offer(on, right, reason),
                _ => {}
            });
            if let Some(filter) = &mut select.filter {
                offer(filter, item, reason);
            }
        }
        select.filter.take_if(|filter| conjuncts(filter).is_empty());
    }
    visit::subqueries_mut(query, &mut |subquery| push_for(subquery, reason));
}

/// Moves terms of a condition into the subqueries of an item that no outer join extends with NULLs.
fn offer(condition: &mut Expression, item: &mut From, reason: Reason<'_>) {
    let extended = null_extended([&*item]);
    visit::each_item_mut(item, &mut |item| {
        if let From::Subquery {
            relation, query, ..
        } = item
            && !extended.contains(relation)
        {
            move_terms(condition, (*relation, query), reason);
        }
    });
}

fn move_terms(
    condition: &mut Expression,
    (relation, query): (RelationId, &mut Query),
    reason: Reason<'_>,
) {
    let (moved, mut kept): (Vec<_>, Vec<_>) = conjuncts(condition).into_iter().partition(|term| {
        filtered_relation(term) == Some(relation)
            && copied_parts(query, term).is_some_and(|parts| parts <= COPIED_PARTS_MAX)
    });
    if !moved.iter().any(|term| reason(query, term)) || visit::is_volatile_query(query) {
        return;
    }
    if !has_join(query) {
        // Comparisons also stay, since they imply others for the items that are joined to this one.
        kept.extend(moved.iter().filter(|term| !is_computed(term)));
    }
    for term in moved {
        add_term(query, relation, term);
    }
    *condition = all_of(kept.into_iter().cloned());
}

/// The only relation of a term, if the term can be copied.
pub fn filtered_relation(term: &Expression) -> Option<RelationId> {
    let mut found = None;
    let is_tied = visit::any(term, &mut |part| match part.kind {
        ExpressionKind::Column { relation, .. } => *found.get_or_insert(relation) != relation,
        _ => visit::subquery(part).is_some_and(|query| {
            visit::depends_on_outside(query)
                || visit::relations_within(query).len() > COPIED_RELATIONS_MAX
        }),
    });
    if is_tied || visit::is_volatile(term) {
        return None;
    }
    found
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

/// Whether SQLite may apply a term only to the result of a subquery.
fn is_left_outside(subquery: &Query, term: &Expression) -> bool {
    needs_moving(term) && combines_rows(subquery)
}

/// Whether a term is computed or uses a collation, so that SQLite may not move it.
pub fn needs_moving(term: &Expression) -> bool {
    is_computed(term) || visit::any(term, &mut |part| has_collation(&part.ty))
}

/// Whether a query, or a subquery in its FROM, treats equal rows as one or as a group.
fn combines_rows(query: &Query) -> bool {
    operands(query).into_iter().any(|operand| {
        select_of(operand).is_none_or(|select| {
            !keys_of(operand, select).is_empty()
                || select.distinct == Distinct::Rows
                || leaves(&select.from).into_iter().any(
                    |item| matches!(item, From::Subquery { query, .. } if combines_rows(query)),
                )
        })
    })
}

/// Whether a term does more with its columns than to compare them.
fn is_computed(term: &Expression) -> bool {
    visit::any(term, &mut |part| match part.kind {
        ExpressionKind::Column { .. }
        | ExpressionKind::And(_)
        | ExpressionKind::Or(_)
        | ExpressionKind::Not(_)
        | ExpressionKind::IsNull { .. }
        | ExpressionKind::InList { .. } => false,
        _ if visit::subquery(part).is_some() => true,
        _ => Comparison::native(part).next().is_none() && !mentioned(part).is_empty(),
    })
}

/// Whether a term of HAVING has the same value for all rows of a group.
fn is_on_keys(select: &Select, term: &Expression) -> bool {
    !select.group_by.is_empty() && is_of_one_row(term)
}

/// Whether an expression can be computed in WHERE.
fn is_of_one_row(value: &Expression) -> bool {
    relations(value).is_some()
        && !visit::contains_aggregate(value)
        && !visit::any(value, &mut |part| {
            part.is_window()
                || part.is_set_call()
                || matches!(part.kind, ExpressionKind::Grouping(_))
        })
}

/// The lists of GROUP BY, DISTINCT ON and each PARTITION BY. A term on values that are in all of them
/// keeps or drops whole groups.
fn keys_of<'q>(query: &'q Query, select: &'q Select) -> Vec<&'q [Expression]> {
    fn partitions<'q>(part: &'q Expression, keys: &mut Vec<&'q [Expression]>) {
        if let ExpressionKind::Window(window) = &part.kind {
            keys.push(&window.partition_by);
        }
        visit::children(part, &mut |child| partitions(child, keys));
    }
    let mut keys = Vec::new();
    if select.grouped {
        keys.push(&select.group_by[..]);
    }
    if let Distinct::On(on) = &select.distinct {
        keys.push(on);
    }
    visit::own_expressions(query, &mut |expression| partitions(expression, &mut keys));
    keys
}

/// The number of expression nodes that a term on the columns of a subquery takes in its WHERE. `None`
/// if the term would mean something else there. OFFSET also marks a security barrier.
fn copied_parts(query: &Query, term: &Expression) -> Option<usize> {
    let select = match &query.body {
        _ if query.limit.is_some() || query.offset.is_some() => return None,
        Body::SetOperation {
            operator: SetOperator::Union | SetOperator::Intersect,
            left,
            right,
            ..
        } => return Some(copied_parts(left, term)? + copied_parts(right, term)?),
        Body::SetOperation { .. } | Body::Values(_) => return None,
        Body::Select(select) => select,
    };
    // Without GROUP BY, aggregates return a row even if WHERE keeps none.
    if select.grouped && select.group_by.is_empty() {
        return None;
    }
    let keys = keys_of(query, select);
    let mut parts = visit::size(term);
    let is_late = visit::any(term, &mut |part| {
        let ExpressionKind::Column { column, .. } = part.kind else {
            return false;
        };
        let value = &select.projection[column];
        parts += visit::size(value) - 1;
        let is_key = matches!(value.kind, ExpressionKind::Constant(_))
            || keys.iter().all(|keys| keys.contains(value));
        value.ty != part.ty || !is_key || !is_of_one_row(value)
    });
    (!is_late).then_some(parts)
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
