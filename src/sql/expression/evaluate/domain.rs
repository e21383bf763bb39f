//! Checks values against the constraints of domains.

use pyql_base::error::{Error, Result, SqlState};
use pyql_types::Value;
use pyql_types::json::navigate;
use pyql_types::json::navigate::JsonKind;

use super::{RowScope, evaluate};
use crate::context::Context;
use crate::expression::{TypeConstraint, TypeConstraints};
use crate::function::{records, type_names};
use crate::query::RelationId;

impl TypeConstraints {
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
        let domain = || type_names::display(&self.declared, context);
        for part in &self.parts {
            match (part, value) {
                (TypeConstraint::NotNull, Value::Null) => {
                    let message = format!("domain {} does not allow null values", domain());
                    return Err(Error::new(SqlState::NOT_NULL_VIOLATION, message)
                        .data_type(self.declared.catalog_name()));
                }
                (TypeConstraint::Check(name, condition), _) => {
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
                (TypeConstraint::Elements(guard), Value::Array(array)) => {
                    array
                        .values
                        .iter()
                        .try_for_each(|element| guard.check_parts(element, context))?;
                }
                (TypeConstraint::Field(position, guard), Value::Record(fields)) => {
                    guard.check_parts(fields.get(*position).unwrap_or(&Value::Null), context)?;
                }
                (
                    TypeConstraint::JsonRows { row, has_defaults },
                    Value::Json(json) | Value::Jsonb(json),
                ) => {
                    row.check_objects(json, *has_defaults, context)?;
                }
                _ => {}
            }
        }
        Ok(())
    }

    /// Checks the rows for a JSON object or an array of them. Other JSON is left to the function.
    fn check_objects(&self, json: &str, has_defaults: bool, context: &Context) -> Result<()> {
        let ty = self.declared.base();
        let objects: Vec<&str> = match navigate::kind(json) {
            JsonKind::Array => navigate::elements(json).collect(),
            _ => vec![json],
        };
        for object in objects {
            if navigate::kind(object) != JsonKind::Object {
                continue;
            }
            let is_given = |position: usize| {
                !has_defaults
                    || ty
                        .field(position)
                        .is_some_and(|(name, _)| navigate::field(object, name).is_some())
            };
            let row = records::from_object(object, &ty, context)?;
            let Value::Record(fields) = &row else {
                continue;
            };
            if (0..fields.len()).all(is_given) {
                self.check_parts(&row, context)?;
                continue;
            }
            for part in &self.parts {
                if let TypeConstraint::Field(position, guard) = part
                    && is_given(*position)
                {
                    guard.check_parts(&fields[*position], context)?;
                }
            }
        }
        Ok(())
    }
}
