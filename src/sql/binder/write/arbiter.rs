//! Whether the WHERE of a conflict target implies the predicate of a partial index.
//!
//! Not handled: implications between different comparisons, such as `a > 1` and `a > 0`.

use pyql_expression::equivalence::mean_the_same;
use pyql_expression::evaluate::{is_evaluable, walk};
use pyql_expression::expression::{Expression, ExpressionKind};
use pyql_expression::visit;
use pyql_types::{Type, Value};

use crate::expression::node::boolean;

/// Returns the condition over the parameters under which `filter` implies `predicate`, or
/// `None` if it never does.
pub(crate) fn implication(filter: &Expression, predicate: &Expression) -> Option<Expression> {
    let any = |ways: Vec<Expression>| (!ways.is_empty()).then(|| boolean(ExpressionKind::Or(ways)));
    let all =
        |parts: Option<Vec<Expression>>| parts.map(|parts| boolean(ExpressionKind::And(parts)));
    if let Some(condition) = equality(filter, predicate) {
        return Some(condition);
    }
    match (&filter.kind, &predicate.kind) {
        (_, ExpressionKind::And(parts)) => {
            all(parts.iter().map(|part| implication(filter, part)).collect())
        }
        (ExpressionKind::And(parts), _) => any(parts
            .iter()
            .filter_map(|part| implication(part, predicate))
            .collect()),
        (ExpressionKind::Or(parts), _) => all(parts
            .iter()
            .map(|part| implication(part, predicate))
            .collect()),
        (_, ExpressionKind::Or(parts)) => any(parts
            .iter()
            .filter_map(|part| implication(filter, part))
            .collect()),
        _ => {
            let (one, given) = compared(filter);
            let (other, wanted) = compared(predicate);
            all([equality(one, other), equality(&given, &wanted)]
                .into_iter()
                .collect())
        }
    }
}

/// Reads a condition as `operand = value`: `NOT a` is `a = false`.
fn compared(condition: &Expression) -> (&Expression, Expression) {
    match (&condition.kind, condition.as_binary_call()) {
        (ExpressionKind::Not(operand), _) => (operand, truth(false)),
        (_, Some((function, left, right))) if function.operator == Some("=") => {
            if is_fixed(left) {
                (right, left.clone())
            } else {
                (left, right.clone())
            }
        }
        _ => (condition, truth(true)),
    }
}

/// The condition under which two expressions are the same once the parameters are known.
fn equality(given: &Expression, wanted: &Expression) -> Option<Expression> {
    if mean_the_same(given, wanted) {
        return Some(truth(true));
    }
    let is_alike =
        given.ty.same_base(&wanted.ty) || (given.ty.is_integer() && wanted.ty.is_integer());
    if !is_alike
        || !visit::any(given, &mut |part| {
            matches!(part.kind, ExpressionKind::Parameter(_))
        })
    {
        return None;
    }
    if is_fixed(given) && is_fixed(wanted) {
        let left = Box::new(given.clone());
        let right = Box::new(wanted.clone());
        return Some(boolean(ExpressionKind::IsDistinct {
            left,
            right,
            negated: true,
        }));
    }
    let (one, operands) = taken_apart(given);
    let (other, expected) = taken_apart(wanted);
    if !mean_the_same(&one, &other) {
        return None;
    }
    let each = operands.iter().zip(&expected).map(|(a, b)| equality(a, b));
    Some(boolean(ExpressionKind::And(each.collect::<Option<_>>()?)))
}

/// Returns an expression with constants instead of its operands, and the operands.
fn taken_apart(expression: &Expression) -> (Expression, Vec<Expression>) {
    let mut rest = expression.clone();
    let mut operands = Vec::new();
    walk::each_child(&mut rest, &mut |child| {
        operands.push(std::mem::replace(child, truth(true)))
    });
    (rest, operands)
}

/// Whether a value is the same for all rows.
fn is_fixed(value: &Expression) -> bool {
    let varies = visit::any(value, &mut |part| {
        matches!(
            part.kind,
            ExpressionKind::Column { .. } | ExpressionKind::CaseOperand
        )
    });
    !varies && is_evaluable(value) && !visit::is_volatile(value)
}

pub(crate) fn truth(value: bool) -> Expression {
    Expression::constant(Value::Bool(value), Type::Bool)
}
