//! Arithmetic of integers and short numerics, without the planner's evaluator.
//!
//! Analytical queries compute it for every row. NULL, long numbers and all errors are left to
//! the evaluator.

use std::cmp::Ordering;

use pyql_expression::expression::{Expression, ExpressionKind};
use pyql_types::numeric::ShortDecimal;
use pyql_types::{Type, Value};

/// The maximum depth of an expression. It keeps both the stack and the time small.
const DEPTH_MAX: usize = 8;

type Operator = fn(ShortDecimal, ShortDecimal) -> Option<ShortDecimal>;

/// An expression whose value is a number, or 1 and 0 for true and false.
#[derive(Debug)]
pub enum Arithmetic {
    /// The argument of the call with this zero-based index.
    Argument(usize),
    /// The statement's parameter with this zero-based index.
    Parameter(usize),
    /// A value that is the same in every execution.
    Constant(ShortDecimal),
    /// A binary operation, with the largest magnitude of its result if that is an integer.
    Operation(Operator, Box<[Arithmetic; 2]>, Option<i64>),
    /// Compares two operands. The function says for which orderings the result is true.
    Comparison(fn(Ordering) -> bool, Box<[Arithmetic; 2]>),
}

impl Arithmetic {
    /// Compiles an expression. Returns `None` if it is not plain arithmetic.
    pub(super) fn of(expression: &Expression) -> Option<Arithmetic> {
        if expression.ty != Type::Bool {
            return Arithmetic::number(expression, DEPTH_MAX);
        }
        let (function, left, right) = expression.as_binary_call()?;
        let holds = match function.operator? {
            "=" => Ordering::is_eq,
            "<>" => Ordering::is_ne,
            "<" => Ordering::is_lt,
            "<=" => Ordering::is_le,
            ">" => Ordering::is_gt,
            ">=" => Ordering::is_ge,
            _ => return None,
        };
        Some(Arithmetic::Comparison(
            holds,
            operands(left, right, DEPTH_MAX)?,
        ))
    }

    fn number(part: &Expression, depth: usize) -> Option<Arithmetic> {
        let depth = depth.checked_sub(1)?;
        let largest = largest(&part.ty)?;
        match &part.kind {
            ExpressionKind::Column { column, .. } => return Some(Arithmetic::Argument(*column)),
            ExpressionKind::Parameter(index) => return Some(Arithmetic::Parameter(*index)),
            ExpressionKind::Constant(value) => return short(value).map(Arithmetic::Constant),
            ExpressionKind::Cast { operand, .. } => {
                let is_wider = |own| {
                    self::largest(&operand.ty)
                        .flatten()
                        .is_some_and(|largest| largest <= own)
                };
                let keeps_value = part.ty == Type::Numeric(None) || largest.is_some_and(is_wider);
                if !keeps_value {
                    return None;
                }
                return Arithmetic::number(operand, depth);
            }
            _ => {}
        }
        let (function, left, right) = part.as_binary_call()?;
        let operator: Operator = match (function.operator?, largest) {
            ("+", _) => ShortDecimal::checked_add,
            ("-", _) => ShortDecimal::checked_sub,
            ("*", _) => ShortDecimal::checked_mul,
            ("/", Some(_)) => |a, b| Some(a.to_i64()?.checked_div(b.to_i64()?)?.into()),
            ("/", None) => ShortDecimal::checked_div,
            ("%", Some(_)) => |a, b| Some(a.to_i64()?.checked_rem(b.to_i64()?)?.into()),
            _ => return None,
        };
        Some(Arithmetic::Operation(
            operator,
            operands(left, right, depth)?,
            largest,
        ))
    }

    /// Computes the value. Returns `None` if the general evaluator must do so.
    pub fn value(
        &self,
        argument: &impl Fn(usize) -> Option<ShortDecimal>,
        parameters: &[Value],
    ) -> Option<ShortDecimal> {
        let both = |[left, right]: &[Arithmetic; 2]| {
            Some((
                left.value(argument, parameters)?,
                right.value(argument, parameters)?,
            ))
        };
        match self {
            Arithmetic::Argument(position) => argument(*position),
            Arithmetic::Parameter(index) => short(parameters.get(*index)?),
            Arithmetic::Constant(number) => Some(*number),
            Arithmetic::Operation(operator, operands, largest) => {
                let (left, right) = both(operands)?;
                let result = operator(left, right)?;
                let fits = |max: i64| {
                    result
                        .to_i64()
                        .is_some_and(|integer| (-max..=max).contains(&integer))
                };
                largest.is_none_or(fits).then_some(result)
            }
            Arithmetic::Comparison(holds, operands) => {
                let (left, right) = both(operands)?;
                Some(i64::from(holds(left.compare(right)?)).into())
            }
        }
    }
}

fn operands(left: &Expression, right: &Expression, depth: usize) -> Option<Box<[Arithmetic; 2]>> {
    let [left, right] = [left, right].map(|operand| Arithmetic::number(operand, depth));
    Some(Box::new([left?, right?]))
}

/// The largest value of an integer type; `Some(None)` for numeric.
fn largest(ty: &Type) -> Option<Option<i64>> {
    match ty {
        Type::Int2 => Some(Some(i16::MAX.into())),
        Type::Int4 => Some(Some(i32::MAX.into())),
        Type::Int8 => Some(Some(i64::MAX)),
        Type::Numeric(_) => Some(None),
        _ => None,
    }
}

fn short(value: &Value) -> Option<ShortDecimal> {
    match value {
        Value::Int(number) => Some((*number).into()),
        Value::Numeric(number) => ShortDecimal::of(number),
        _ => None,
    }
}
