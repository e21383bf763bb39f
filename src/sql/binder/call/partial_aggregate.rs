//! Computes an aggregate from its results for the parts of a group.
//!
//! Only aggregates whose result is then exactly the same are split. Sums of floats are not.

use pyql_expression::expression::{Aggregate, Expression, ExpressionKind};
use pyql_expression::function::{FunctionRef, Intrinsic, Parameter, Returns, registry};
use pyql_types::{Type, Value};

const NUMERIC: Type = Type::Numeric(None);

/// An aggregate that is split into a partial and a final stage.
pub(crate) struct Split {
    /// The aggregates over the rows of each part.
    pub(crate) partial: Vec<Expression>,
    /// The result, from aggregates whose arguments are those of `partial`.
    pub(crate) total: Expression,
}

/// Splits an aggregate. Returns `None` for other expressions, and for aggregates that need all
/// rows at once.
pub(crate) fn split(whole: &Expression) -> Option<Split> {
    let ExpressionKind::Aggregate(aggregate) = &whole.kind else {
        return None;
    };
    if aggregate.distinct || !aggregate.order_by.is_empty() {
        return None;
    }
    let is_exact = matches!(whole.ty, Type::Int8 | Type::Numeric(_));
    let total = match aggregate.function.intrinsic? {
        Intrinsic::Min | Intrinsic::Max | Intrinsic::BoolAnd | Intrinsic::BoolOr => {
            call(aggregate.function, whole, whole.ty.clone())
        }
        Intrinsic::Sum if is_exact => cast(sum(whole)?, &whole.ty),
        Intrinsic::Count => {
            let zero = Expression::constant(Value::Int(0), Type::Int8);
            Expression {
                kind: ExpressionKind::Coalesce(vec![cast(sum(whole)?, &Type::Int8), zero]),
                ty: Type::Int8,
            }
        }
        Intrinsic::Avg if is_exact => return average(aggregate),
        _ => return None,
    };
    let partial = vec![whole.clone()];
    Some(Split { partial, total })
}

fn average(aggregate: &Aggregate) -> Option<Split> {
    let parameters = &aggregate.function.arguments;
    let adds = registry::named("sum").find(|function| function.arguments == *parameters)?;
    let counts = registry::named("count").find(|function| function.arguments.len() == 1)?;
    let [added, counted] = [adds, counts].map(|function| {
        let Returns::Of(ty) = &function.0.result else {
            return None;
        };
        let kind = ExpressionKind::Aggregate(Box::new(Aggregate {
            function,
            ..aggregate.clone()
        }));
        let ty = ty.clone();
        Some(Expression { kind, ty })
    });
    let added = added?;
    let counted = counted?;
    // If the count is zero, the sum is NULL.
    let kind = ExpressionKind::Call {
        function: registry::operators("/").find(|operator| takes(*operator, &NUMERIC))?,
        arguments: vec![sum(&added)?, sum(&counted)?],
    };
    Some(Split {
        partial: vec![added, counted],
        total: Expression { kind, ty: NUMERIC },
    })
}

/// The sum of bigints or numerics.
fn sum(part: &Expression) -> Option<Expression> {
    let function = registry::named("sum").find(|function| takes(*function, &part.ty))?;
    Some(call(function, part, NUMERIC))
}

fn takes(function: FunctionRef, ty: &Type) -> bool {
    let mut parameters = function.arguments.iter();
    parameters.all(|parameter| matches!(parameter, Parameter::Of(own) if own.same_base(ty)))
}

fn call(function: FunctionRef, argument: &Expression, ty: Type) -> Expression {
    let kind = ExpressionKind::Aggregate(Box::new(Aggregate {
        function,
        arguments: vec![argument.clone()],
        direct: 0,
        distinct: false,
        filter: None,
        order_by: Vec::new(),
    }));
    Expression { kind, ty }
}

fn cast(operand: Expression, ty: &Type) -> Expression {
    if operand.ty == *ty {
        return operand;
    }
    let kind = ExpressionKind::Cast {
        operand: Box::new(operand),
        explicit: false,
    };
    let ty = ty.clone();
    Expression { kind, ty }
}
