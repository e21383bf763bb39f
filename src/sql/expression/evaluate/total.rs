//! Adds up the memory of values that are computed one after the other.

use pyql_base::error::Result;
use pyql_base::limits::STATEMENT_BYTES_MIN;
use pyql_types::Value;

use super::{Scope, evaluate};
use crate::context::Context;
use crate::expression::Expression;

/// The total size of the values computed so far. Each fits into the memory of a statement, but a
/// row of them may not.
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
        if self.0 > STATEMENT_BYTES_MIN {
            context.limits.check_collected(self.0)
        } else {
            Ok(())
        }
    }
}

/// Evaluates a list of expressions, whose values must together fit into the memory of a statement.
pub fn evaluate_all(
    expressions: &[Expression],
    scope: &(impl Scope + ?Sized),
    context: &Context,
) -> Result<Vec<Value>> {
    let mut total = Total::default();
    let all = expressions.iter();
    all.map(|expression| total.evaluate(expression, scope, context))
        .collect()
}
