//! Constant folding: replaces calls with constant arguments by constants.
//!
//! A call that fails is kept, so that its error is reported only if it is
//! evaluated. A call that takes long is also kept, so that planning stays fast.

use std::sync::atomic::Ordering;

use pyql_base::limits::scope;
use pyql_types::Value;

use super::{NoScope, evaluate, is_evaluable, volatility, walk};
use crate::context::Context;
use crate::expression::{Expression, ExpressionKind};
use crate::function::Volatility;

/// Folds the subexpressions whose volatility is at most `max_volatility`: `Immutable` for a cached
/// plan, `Stable` for one execution with this context.
pub fn fold(
    mut expression: Expression,
    max_volatility: Volatility,
    context: &Context,
) -> Expression {
    fold_in_place(&mut expression, max_volatility, context);
    expression
}

fn fold_in_place(expression: &mut Expression, max_volatility: Volatility, context: &Context) {
    use ExpressionKind as Kind;
    fold_children(expression, max_volatility, context);
    let ready = match &expression.kind {
        Kind::Constant(_) | Kind::Parameter(_) | Kind::Column { .. } => return,
        Kind::CaseOperand => return,
        Kind::Aggregate(_) | Kind::Window(_) | Kind::Exists { .. } => return,
        Kind::Scalar(_) | Kind::ArrayQuery(_) | Kind::AnyQuery { .. } => return,
        Kind::And(conditions) => decided(conditions, false),
        Kind::Or(conditions) => decided(conditions, true),
        Kind::Case { operand: None, .. } => {
            simplify_case(expression);
            return;
        }
        Kind::Case { .. } => stands_alone(expression),
        // The result depends on the authors of the statement, who are known only after planning.
        Kind::Call { function, .. } if function.is_outward => return,
        // The result is NULL whatever the other arguments are.
        Kind::Call {
            function,
            arguments,
        } if function.strict
            && !function.is_set()
            && arguments.iter().any(Expression::is_null_constant) =>
        {
            expression.kind = Kind::Constant(Value::Null);
            return;
        }
        _ => walk::children(expression).into_iter().all(is_constant),
    };
    if !ready || expression.is_set_call() || volatility(expression) > max_volatility {
        return;
    }
    if let Some(value) = computed(expression, context) {
        expression.kind = Kind::Constant(value);
    }
}

/// Whether the expression can be evaluated without a row, parameters or a replica.
fn stands_alone(expression: &Expression) -> bool {
    use ExpressionKind as Kind;
    let is_given =
        |part: &Expression| matches!(part.kind, Kind::Column { .. } | Kind::Parameter(_));
    is_evaluable(expression) && walk::all(expression, &mut |part| !is_given(part))
}

/// Evaluates a constant expression. Returns `None` if that fails or exceeds the budget for
/// constant folding.
fn computed(expression: &Expression, context: &Context) -> Option<Value> {
    let units = context.folding_units.load(Ordering::Relaxed);
    let entered = scope::enter_brief(units);
    let value = evaluate(expression, &NoScope, context);
    context
        .folding_units
        .store(entered.units_left(), Ordering::Relaxed);
    value.ok().filter(|_| entered.ended().is_none())
}

fn is_constant(expression: &Expression) -> bool {
    matches!(expression.kind, ExpressionKind::Constant(_))
}

/// Whether the result is known: all conditions are constants, or a constant
/// before the first other condition determines it.
fn decided(conditions: &[Expression], decides: bool) -> bool {
    let mut constants = conditions.iter().take_while(|c| is_constant(c));
    constants.any(|c| c.kind == ExpressionKind::Constant(Value::Bool(decides)))
        || conditions.iter().all(is_constant)
}

/// Removes branches whose condition is false or null. A branch whose condition
/// is always true ends the CASE.
fn simplify_case(expression: &mut Expression) {
    let ExpressionKind::Case {
        branches,
        otherwise,
        ..
    } = &mut expression.kind
    else {
        return;
    };
    branches.retain(|(condition, _)| {
        !is_constant(condition) || condition.kind == ExpressionKind::Constant(Value::Bool(true))
    });
    if let Some(position) = branches
        .iter()
        .position(|(condition, _)| is_constant(condition))
    {
        let taken = branches.swap_remove(position).1;
        branches.truncate(position);
        *otherwise = Some(Box::new(taken));
    }
    if branches.is_empty() {
        let ty = expression.ty.clone();
        *expression = match otherwise.take() {
            Some(only) => *only,
            None => Expression::constant(Value::Null, ty),
        };
    }
}

fn fold_children(expression: &mut Expression, max_volatility: Volatility, context: &Context) {
    if let ExpressionKind::Case {
        operand: Some(operand),
        branches,
        otherwise,
    } = &mut expression.kind
    {
        fold_in_place(operand, max_volatility, context);
        for (condition, result) in branches {
            // The comparison is kept, since the CASE is printed from it.
            fold_children(condition, max_volatility, context);
            fold_in_place(result, max_volatility, context);
        }
        let otherwise = otherwise.iter_mut();
        return otherwise.for_each(|other| fold_in_place(other, max_volatility, context));
    }
    walk::each_child(expression, &mut |child| {
        fold_in_place(child, max_volatility, context);
    });
}
