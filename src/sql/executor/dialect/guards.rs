//! Recognizes the queries in which one term may guard another against an error or a side effect.

use pyql_expression::evaluate::walk::children;
use pyql_expression::expression::{Expression, ExpressionKind};
use pyql_expression::function::Intrinsic;
use pyql_expression::query::{Body, Distinct, From, Query, RelationId};
use pyql_expression::visit;
use pyql_optimizer::join::{all_terms, leaves};
use pyql_optimizer::native::native_cast;
use pyql_optimizer::terms::relations;
use pyql_optimizer::{filtered_relation, filters_groups, needs_moving};
use pyql_parser::keywords::SetOperator;
use pyql_types::{Type, Value};

use super::walk::{self, may_fail};

/// Whether the order of the terms of a query can be observed, so that all computed terms must be
/// postponed. The select lists of subqueries count, because SQLite copies them into conditions.
pub(super) fn depends_on_order(query: &Query) -> bool {
    let results = match &query.body {
        Body::Select(select) => select.projection.as_ptr_range(),
        _ => std::ptr::null()..std::ptr::null(),
    };
    let mut found = false;
    visit::expressions(query, &mut |expression| {
        found = found
            || has_guarded_part(
                expression,
                results.contains(&std::ptr::from_ref(expression)),
            );
    });
    found
}

/// Whether SQLite may have to copy a computed term into a subquery that it cannot merge. It copies
/// no postponed term, so the subquery would compute its columns for rows that the term excludes.
pub(super) fn needs_pushdown(query: &Query) -> bool {
    any_inner(query, accepts_only_copies)
        && (filters_subquery(query) || any_inner(query, filters_subquery))
}

/// Whether SQLite may leave a term above the groups or the subquery whose rows it filters.
pub(super) fn has_late_terms(query: &Query) -> bool {
    let anywhere = |test: fn(&Query) -> bool| test(query) || any_inner(query, test);
    anywhere(filters_groups) || any_inner(query, accepts_only_copies) && anywhere(has_term_to_move)
}

/// Whether a query has a term on one subquery or CTE of its FROM that SQLite may not move.
fn has_term_to_move(query: &Query) -> bool {
    has_term_on_subquery(query, |term| {
        needs_moving(term).then(|| filtered_relation(term))?
    })
}

/// Whether the terms around a subquery can reach its rows, but not by merging the two queries.
fn accepts_only_copies(query: &Query) -> bool {
    let has_guarded_column = |query: &Query| walk::columns_call(query, needs_guard);
    query.limit.is_none()
        && query.offset.is_none()
        && match &query.body {
            Body::Select(select) => {
                !select.group_by.is_empty()
                    || select.distinct != Distinct::No
                    || visit::has_window(query)
            }
            // Plain columns, such as those of partitions, cost little and cannot fail.
            Body::SetOperation {
                operator: SetOperator::Union,
                all: true,
                left,
                right,
            } => has_guarded_column(left) || has_guarded_column(right),
            Body::SetOperation { .. } => true,
            Body::Values(_) => false,
        }
}

/// Whether a query has a computed term that uses only one subquery or CTE of its FROM.
fn filters_subquery(query: &Query) -> bool {
    has_term_on_subquery(query, |term| {
        let used = may_fail(term).then(|| relations(term))??;
        match Vec::from_iter(used)[..] {
            [only] => Some(only),
            _ => None,
        }
    })
}

/// Whether `relation_of` returns a subquery or CTE of a query's FROM for one of its terms.
fn has_term_on_subquery(query: &Query, relation_of: fn(&Expression) -> Option<RelationId>) -> bool {
    let Body::Select(select) = &query.body else {
        return false;
    };
    let terms = all_terms(select);
    let filtered: Vec<_> = terms.iter().filter_map(|term| relation_of(term)).collect();
    leaves(&select.from).into_iter().any(|item| {
        matches!(item, From::Subquery { relation, .. } | From::Common { relation, .. }
            if filtered.contains(relation))
    })
}

/// Whether a query inside this one, at any depth, passes the test.
fn any_inner(query: &Query, test: fn(&Query) -> bool) -> bool {
    let passes = |inner: &Query| test(inner) || any_inner(inner, test);
    let mut found = query.with.iter().any(|common| passes(&common.query))
        || match &query.body {
            Body::Select(select) => leaves(&select.from)
                .into_iter()
                .any(|leaf| matches!(leaf, From::Subquery { query, .. } if passes(query))),
            Body::SetOperation { left, right, .. } => passes(left) || passes(right),
            Body::Values(_) => false,
        };
    visit::own_expressions(query, &mut |expression| {
        found = found
            || visit::any(expression, &mut |part| {
                visit::subquery(part).is_some_and(passes)
            });
    });
    found
}

/// With `is_after_where`, only the subqueries of the expression are searched.
fn has_guarded_part(part: &Expression, is_after_where: bool) -> bool {
    let is_after_where = is_after_where || walk::is_aggregate(part);
    !is_after_where && needs_guard(part)
        || visit::subquery(part).is_some_and(depends_on_order)
        || children(part)
            .into_iter()
            .any(|child| has_guarded_part(child, is_after_where))
}

/// Whether an operation is defined for only some values, so that queries guard it by another term.
/// Overflow does not count: postponed terms keep SQLite from filtering early, which ordinary
/// arithmetic, LIKE or `lower` should not pay for.
fn needs_guard(part: &Expression) -> bool {
    let is_partial = match &part.kind {
        ExpressionKind::Checked { .. } => true,
        ExpressionKind::Cast { operand, .. } => {
            !part.ty.is_string() && native_cast(&operand.ty, &part.ty).is_none()
        }
        ExpressionKind::Call {
            function,
            arguments,
        } => match (function.operator, &arguments[..]) {
            (Some("/" | "%"), [_, divisor]) => {
                !matches!(divisor.kind, ExpressionKind::Constant(Value::Int(1..)))
            }
            (Some("~" | "~*" | "!~" | "!~*"), [_, pattern]) => !walk::is_fixed(pattern),
            (Some(symbol), _) => matches!(symbol, "^" | "|/"),
            (None, [only]) if only.ty.is_string() && part.ty == Type::Text => false,
            (None, _) => !matches!(function.intrinsic, Some(Intrinsic::Collation(_))),
        },
        _ => false,
    };
    is_partial && !walk::is_fixed(part)
}
