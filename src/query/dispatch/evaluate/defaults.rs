//! Evaluates the default of a new column once if it is the same for all rows, as `now()` is.
//!
//! The log then has one value instead of every row, and PostgreSQL adds the column without touching
//! the rows. The planner cannot do this, because a statement may run long after it was planned.

use std::borrow::Cow;

use pyql_base::error::Result;
use pyql_catalog::change::SchemaChange;
use pyql_expression::evaluate::{NoScope, evaluate, volatility};
use pyql_expression::function::Volatility;
use pyql_plan::statement::{CONVERTED_COLUMN, SchemaCheck, SchemaStatement};

use super::executor::WriteExecutor;

impl WriteExecutor<'_> {
    /// Returns the statement with a constant for each new column whose default is not volatile.
    pub(super) async fn with_stable_defaults<'a>(
        &mut self,
        planned: &'a SchemaStatement,
    ) -> Result<Cow<'a, SchemaStatement>> {
        if planned.column_fills.is_empty() {
            return Ok(Cow::Borrowed(planned));
        }

        let mut statement = planned.clone();
        for change in &mut statement.changes {
            let SchemaChange::AddColumn {
                table,
                column,
                fill,
            } = change
            else {
                continue;
            };
            let is_default = column.generated.is_none() && column.name != CONVERTED_COLUMN;
            let Some(position) = statement.column_fills.iter().position(|own| {
                (own.table, own.column) == (*table, column.id)
                    && is_default
                    && volatility(&own.value) != Volatility::Volatile
            }) else {
                continue;
            };

            let default = statement.column_fills.remove(position).value;
            *fill = self
                .computed(|context, _| evaluate(&default, &NoScope, context))
                .await?;
            if column.not_null && fill.is_null() {
                statement.checks.push(SchemaCheck::NoRows {
                    table: *table,
                    column: column.name.clone(),
                });
            }
        }
        Ok(Cow::Owned(statement))
    }
}
