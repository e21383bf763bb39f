//! Decides which expressions the agent can evaluate itself.
//!
//! It has the settings and the times of the client's statement, but not its session or privileges.

use pyql_expression::evaluate::walk;
use pyql_expression::expression::{Expression, ExpressionKind};
use pyql_expression::function::{Function, Intrinsic, Volatility};
use pyql_types::Type;

use super::exact::Class;

/// The stable functions that depend only on the time and the time zone.
const OF_TIME: [Intrinsic; 6] = [
    Intrinsic::Now,
    Intrinsic::CurrentDate,
    Intrinsic::LocalTime,
    Intrinsic::AtTimeZone,
    Intrinsic::DateTrunc,
    Intrinsic::Extract,
];

/// Whether the expression has one value for all rows, which the agent can compute.
pub(super) fn is_fixed(expression: &Expression) -> bool {
    !walk::names_outside(expression) && walk::all(expression, &mut is_local)
}

/// Whether the agent can compute the expression from the values of its direct parts.
pub(super) fn is_local(expression: &Expression) -> bool {
    use ExpressionKind as Kind;
    let casts = |from: &Expression| is_plain(&from.ty) && is_plain(&expression.ty);
    match &expression.kind {
        Kind::Call {
            function,
            arguments,
        } if function.is(Intrinsic::Conversion) => arguments.iter().all(casts),
        Kind::Cast { operand, .. } => casts(operand),
        Kind::Call { function, .. }
        | Kind::InList {
            equal: function, ..
        }
        | Kind::NullIf {
            equal: function, ..
        }
        | Kind::AnyArray {
            operator: function, ..
        } => calls_locally(function, expression),
        Kind::Aggregate(_) | Kind::Grouping(_) | Kind::Window(_) | Kind::Checked { .. } => false,
        Kind::AnyQuery { .. } | Kind::Exists { .. } | Kind::Scalar(_) | Kind::ArrayQuery(_) => {
            false
        }
        _ => true,
    }
}

fn calls_locally(function: &Function, call: &Expression) -> bool {
    let is_temporal = |operand: &Expression| {
        use Type::{Date, Interval, Time, Timestamp, Timestamptz};
        matches!(
            operand.ty,
            Date | Time(_) | Timestamp(_) | Timestamptz(_) | Interval(_)
        )
    };
    let is_repeatable = match function.volatility {
        Volatility::Immutable => true,
        Volatility::Stable if function.operator.is_some() => {
            walk::children(call).into_iter().all(is_temporal)
        }
        Volatility::Stable => OF_TIME.iter().any(|intrinsic| function.is(*intrinsic)),
        Volatility::Volatile => false,
    };
    is_repeatable && function.is_scalar() && !function.calls_routine()
}

/// Whether casts from and to this type need no catalog.
fn is_plain(ty: &Type) -> bool {
    use Type::{Char, Interval, Json, Jsonb, Unknown};
    let element = ty.element();
    Class::of(element) != Class::Other
        || matches!(element, Char(_) | Interval(_) | Json | Jsonb | Unknown)
}
