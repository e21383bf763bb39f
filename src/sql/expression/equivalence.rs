//! Compares expressions without regard to how they were written.

use crate::expression::{Expression, ExpressionKind};
use crate::{collated, visit};

/// Removes what has no effect on the value of a part of an expression.
pub fn normalize(part: &mut Expression) {
    while let Some((operand, _)) =
        collated::as_clause(part).or_else(|| collated::as_server_letters(part))
    {
        *part = operand.clone();
    }
    match &mut part.kind {
        ExpressionKind::Cast { explicit, .. } => *explicit = true,
        ExpressionKind::Case { otherwise, .. } => {
            otherwise.take_if(|otherwise| otherwise.is_null_constant());
        }
        ExpressionKind::InList {
            operand,
            list,
            equal,
            negated: false,
        } if list.len() == 1 => {
            part.kind = ExpressionKind::Call {
                function: *equal,
                arguments: vec![(**operand).clone(), list.remove(0)],
            };
        }
        _ => {}
    }
}

/// Whether two expressions differ at most in how they were written.
pub fn mean_the_same(one: &Expression, other: &Expression) -> bool {
    let mut one = one.clone();
    let mut other = other.clone();
    visit::each_part_mut(&mut one, &mut normalize);
    visit::each_part_mut(&mut other, &mut normalize);
    one == other
}
