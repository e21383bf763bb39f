//! Checks values against the constraints of domains.

use super::{RowScope, evaluate};
use crate::error::{Error, Result, SqlState};
use crate::plan::context::Context;
use crate::plan::expression::{Guard, GuardPart};
use crate::plan::function::type_names;
use crate::plan::query::RelationId;
use crate::types::Value;

impl Guard {
    /// Fails with 23502 or 23514 if the value, or a part of it, violates a constraint.
    pub fn check(&self, value: &Value, context: &Context) -> Result<()> {
        self.check_parts(value, context).map_err(|error| {
            let Some((table, column)) = &self.existing else {
                return error;
            };
            let what = match error.state() {
                SqlState::NOT_NULL_VIOLATION => "null values",
                SqlState::CHECK_VIOLATION => "values that violate the new constraint",
                _ => return error,
            };
            let message = format!("column \"{column}\" of table \"{table}\" contains {what}");
            Error::new(error.state(), message)
                .table(table)
                .column(column)
        })
    }

    fn check_parts(&self, value: &Value, context: &Context) -> Result<()> {
        let domain = || type_names::shown(&self.declared, context);
        for part in &self.parts {
            match (part, value) {
                (GuardPart::NotNull, Value::Null) => {
                    let message = format!("domain {} does not allow null values", domain());
                    return Err(Error::new(SqlState::NOT_NULL_VIOLATION, message)
                        .data_type(self.declared.catalog_name()));
                }
                (GuardPart::Check(name, condition), _) => {
                    let scope = RowScope {
                        relation: RelationId(0),
                        row: std::slice::from_ref(value),
                        parameters: &[],
                    };
                    if evaluate(condition, &scope, context)? == Value::Bool(false) {
                        let message = format!(
                            "value for domain {} violates check constraint \"{name}\"",
                            domain()
                        );
                        return Err(Error::new(SqlState::CHECK_VIOLATION, message)
                            .constraint(name)
                            .data_type(self.declared.catalog_name()));
                    }
                }
                (GuardPart::Elements(guard), Value::Array(array)) => {
                    array
                        .values
                        .iter()
                        .try_for_each(|it| guard.check_parts(it, context))?;
                }
                (GuardPart::Field(place, guard), Value::Record(fields)) => {
                    guard.check_parts(fields.get(*place).unwrap_or(&Value::Null), context)?;
                }
                _ => {}
            }
        }
        Ok(())
    }
}
