//! Adds up the memory of values that are computed one after the other.

use super::{Scope, evaluate};
use crate::error::Result;
use crate::limits::STATEMENT_BYTES_MIN;
use crate::plan::context::Context;
use crate::plan::expression::Expression;
use crate::types::Value;

/// The size of the values so far. Each fits into the memory of a statement, but a row of them may not.
#[derive(Default)]
pub struct Total(usize);

impl Total {
    /// Like [`evaluate`], and counts the result.
    pub fn evaluate(
        &mut self,
        expression: &Expression,
        scope: &(impl Scope + ?Sized),
        context: &Context,
    ) -> Result<Value> {
        let value = evaluate(expression, scope, context)?;
        self.add(value.heap_bytes(), context).map(|()| value)
    }

    /// Fails with 53200 if the sum is too large.
    pub fn add(&mut self, bytes: usize, context: &Context) -> Result<()> {
        self.0 += bytes;
        match self.0 > STATEMENT_BYTES_MIN {
            true => context.limits.check_gathered(self.0),
            false => Ok(()),
        }
    }
}

/// Evaluates a list of expressions, whose values must together fit into the memory of a statement.
pub fn evaluate_all(
    expressions: &[Expression],
    scope: &(impl Scope + ?Sized),
    context: &Context,
) -> Result<Vec<Value>> {
    let (mut total, all) = (Total::default(), expressions.iter());
    all.map(|it| total.evaluate(it, scope, context)).collect()
}
