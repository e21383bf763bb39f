//! Recognizes the queries in which one term may guard another against an error or a side effect.

use pyql_expression::evaluate::walk::children;
use pyql_expression::expression::{Expression, ExpressionKind};
use pyql_expression::function::Intrinsic;
use pyql_expression::query::{Body, Query};
use pyql_expression::visit;
use pyql_optimizer::native::native_cast;
use pyql_types::{Type, Value};

use super::walk;

/// Whether the order of the terms of a query can be observed, so that all computed terms must be
/// postponed. The select lists of subqueries count, because SQLite copies them into conditions.
pub(super) fn depends_on_order(query: &Query) -> bool {
    let results = match &query.body {
        Body::Select(select) => select.projection.as_ptr_range(),
        _ => std::ptr::null()..std::ptr::null(),
    };
    let mut found = false;
    visit::expressions(query, &mut |it| {
        found = found || has_guarded_part(it, results.contains(&std::ptr::from_ref(it)));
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
            .any(|it| has_guarded_part(it, is_after_where))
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
