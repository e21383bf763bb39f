//! Decides which expressions the agent can evaluate itself.
//!
//! It has the settings and the times of the client's statement, but not its session or privileges.

use pyql_expression::evaluate::walk;
use pyql_expression::expression::{Expression, ExpressionKind as Kind};
use pyql_expression::function::portable::is_portable;
use pyql_expression::visit;

/// Whether the expression has one value for all rows, which the agent can compute.
pub(super) fn is_fixed(expression: &Expression) -> bool {
    !walk::names_outside(expression) && walk::all(expression, &mut is_local)
}

/// Whether the agent can compute the expression from the values of its direct parts.
pub(super) fn is_local(expression: &Expression) -> bool {
    match &expression.kind {
        Kind::Call { function, .. }
        | Kind::InList {
            equal: function, ..
        }
        | Kind::NullIf {
            equal: function, ..
        }
        | Kind::AnyArray {
            operator: function, ..
        } => function.is_scalar() && is_portable(function),
        Kind::Aggregate(_) | Kind::Grouping(_) | Kind::Window(_) | Kind::Checked { .. } => false,
        _ => visit::subquery(expression).is_none(),
    }
}
