//! The values that are known before a query runs.

use pyql_expression::context::Context;
use pyql_expression::evaluate::{RowScope, evaluate, holds, is_known_early};
use pyql_expression::expression::{Expression, ExpressionKind};
use pyql_expression::query::{Query, RelationId};
use pyql_types::{Type, Value};

/// The memory of added values beyond which no more are computed.
const ADDED_BYTES_MAX: usize = 1 << 20;

/// The parameters of an execution, followed by the values that the optimizer has computed. As
/// parameters these leave the rendered SQL the same, so SQLite does not prepare it again.
pub(crate) struct KnownValues<'a> {
    parameters: Vec<Value>,
    added_bytes: usize,
    pub(crate) context: &'a Context,
}

impl<'a> KnownValues<'a> {
    pub(crate) fn new(parameters: &[Value], context: &'a Context) -> KnownValues<'a> {
        KnownValues {
            parameters: parameters.to_vec(),
            added_bytes: 0,
            context,
        }
    }

    pub(crate) fn into_parameters(self) -> Vec<Value> {
        self.parameters
    }

    /// The value of a constant or a parameter.
    pub(crate) fn get<'v>(&'v self, expression: &'v Expression) -> Option<&'v Value> {
        match &expression.kind {
            ExpressionKind::Constant(value) => Some(value),
            ExpressionKind::Parameter(index) => self.parameters.get(*index),
            _ => None,
        }
    }

    /// Returns a new parameter with this value.
    pub(crate) fn add(&mut self, value: Value, ty: Type) -> Expression {
        let kind = ExpressionKind::Parameter(self.parameters.len());
        self.added_bytes += value.heap_bytes();
        self.parameters.push(value);
        Expression { kind, ty }
    }

    /// Evaluates an expression that is the same for all rows and runs no code of a user. An error
    /// is left to the execution, which may never reach it.
    pub(crate) fn compute(&self, expression: &Expression) -> Option<Value> {
        (self.added_bytes < ADDED_BYTES_MAX && is_known_early(expression))
            .then(|| evaluate(expression, &self.parameters[..], self.context).ok())?
    }

    /// The sum of LIMIT and OFFSET, if a query has a limit and both are known.
    pub(crate) fn rows_needed(&self, query: &Query) -> Option<i64> {
        let count = |clause| match self.compute(clause)? {
            Value::Int(count @ 0..) => Some(count),
            _ => None,
        };
        count(query.limit.as_ref()?)?.checked_add(query.offset.as_ref().map_or(Some(0), count)?)
    }

    /// Whether a term is true for a row. An error counts as false.
    pub(crate) fn holds(&self, term: &Expression, relation: RelationId, row: &[Value]) -> bool {
        let scope = RowScope {
            relation,
            row,
            parameters: &self.parameters,
        };
        holds(term, &scope, self.context).unwrap_or(false)
    }
}
