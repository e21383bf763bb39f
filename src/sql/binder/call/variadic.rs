//! VARIADIC before the last argument of `concat` and other functions that take any values.

use pyql_base::error::{Result, SqlState};
use pyql_expression::expression::Expression;
use pyql_expression::function::{FunctionRef, resolve};
use pyql_parser::syntax::{Call, Location};
use pyql_types::{Type, Value};

use crate::Binder;
use crate::names::output::start;

impl Binder<'_> {
    /// Builds a call that passes the elements of the last argument on to `function`.
    pub(crate) fn spread_call(
        &mut self,
        function: FunctionRef,
        call: &Call,
        mut arguments: Vec<Expression>,
        location: Location,
    ) -> Result<Expression> {
        self.only_plain(call, function.name, location)?;
        let clause = self.scopes.last().map(|scope| scope.clause);
        if self.as_written || clause.is_some_and(|clause| clause.forbids_subqueries().is_some()) {
            // A definition is stored as the text of its plan.
            return self.unsupported("VARIADIC at this place", location);
        }
        let Some(array) = arguments.pop_if(|argument| matches!(argument.ty, Type::Array(_))) else {
            let location = call.arguments.last().map_or(location, start);
            let message = "VARIADIC argument must be an array";
            return Err(self.error(SqlState::DATATYPE_MISMATCH, location, message));
        };
        let types = arguments
            .iter()
            .map(|argument| &argument.ty)
            .chain([array.ty.element()]);
        let resolved = resolve::function(function.name, &types.cloned().collect::<Vec<_>>())
            .map_err(|error| error.with_position(self.position(location)))?;
        let locations = vec![location; arguments.len()];
        let mut all = vec![Expression::constant(Value::text(function.name), Type::Text)];
        all.extend(self.call_arguments(&resolved.arguments, arguments, &locations)?);
        all.push(array);
        let mut spread = self.unnoted(|binder| binder.builtin("pyql_spread", all, location))?;
        spread.ty = resolved.result;
        Ok(spread)
    }
}
