//! Evaluates stored expressions on a row while entries are applied: CHECK
//! constraints of point writes, computed assignments and keys of side tables.
//!
//! Such an expression may depend only on the row and the parameters. All others
//! are evaluated before the entry is logged, which then contains the resulting
//! rows.

use std::sync::Arc;

use pyql_base::error::Result;
use pyql_binder::constant_context;
use pyql_catalog::schema::{Schema, Table};
use pyql_expression::binding::{Binding, canonical_expression};
use pyql_expression::context::Context;
use pyql_expression::evaluate::{Scope, evaluate, is_immutable};
use pyql_expression::expression::Expression;
use pyql_expression::query::RelationId;
use pyql_types::settings::Io;
use pyql_types::{Type, Value, cast};

/// A parsed expression over the columns of one table.
pub struct TableExpression {
    expression: Expression,
    relation: RelationId,
    context: Context,
}

impl TableExpression {
    /// Binds canonical SQL text, such as `price > 0`, to the columns of `table`.
    pub fn parse(text: &str, table: &Arc<Table>, schema: &Arc<Schema>) -> Result<TableExpression> {
        let context = constant_context(schema);
        let binding = Binding {
            schema: &context.schema,
            system: &context.system,
            context: &context,
        };
        let (expression, relation) = canonical_expression(text, table, &binding)?;
        Ok(TableExpression {
            expression,
            relation,
            context,
        })
    }

    /// The type of the result.
    pub fn ty(&self) -> &Type {
        &self.expression.ty
    }

    /// Whether the result depends only on the row and the parameters, and so is equal on all
    /// replicas.
    pub fn is_immutable(&self) -> bool {
        is_immutable(&self.expression)
    }

    /// Computes the value for a row of the table. Fails as SQL would, as on a division by zero.
    pub fn evaluate(&self, row: &[Value], parameters: &[Value]) -> Result<Value> {
        let scope = RowScope {
            relation: self.relation,
            row,
            parameters,
        };
        evaluate(&self.expression, &scope, &self.context)
    }

    /// Like [`Self::evaluate`], but converts the result to the type of the
    /// column that it is assigned to.
    pub fn assign(&self, row: &[Value], parameters: &[Value], ty: &Type) -> Result<Value> {
        let value = self.evaluate(row, parameters)?;
        let value = if self.ty() == ty || value.is_null() {
            value
        } else {
            let io = Io {
                settings: &self.context.settings,
                transaction_time: 0,
            };
            cast::cast(&value, self.ty(), ty, false, io)?
        };
        Ok(match value {
            Value::Float(0.0) => Value::Float(0.0), // -0 is equal and is stored as 0
            other => other,
        })
    }
}

struct RowScope<'a> {
    relation: RelationId,
    row: &'a [Value],
    parameters: &'a [Value],
}

impl Scope for RowScope<'_> {
    fn column(&self, relation: RelationId, column: usize) -> Option<&Value> {
        (relation == self.relation).then(|| self.row.get(column))?
    }

    fn parameter(&self, index: usize) -> Option<&Value> {
        self.parameters.get(index)
    }
}

/// An expression that computes a column's new value from the old row, for a
/// change of the column's type.
pub struct TypeConversion {
    expression: TableExpression,
    ty: Type,
}

impl TypeConversion {
    /// Binds the USING expression of `ALTER COLUMN … TYPE ty`. `table` is the table before the
    /// change.
    pub fn parse(
        text: &str,
        table: &Arc<Table>,
        schema: &Arc<Schema>,
        ty: &Type,
    ) -> Result<TypeConversion> {
        Ok(TypeConversion {
            expression: TableExpression::parse(text, table, schema)?,
            ty: ty.clone(),
        })
    }

    /// Computes the column's new value from an old row.
    pub fn of(&self, row: &[Value]) -> Result<Value> {
        self.expression.assign(row, &[], &self.ty)
    }
}
