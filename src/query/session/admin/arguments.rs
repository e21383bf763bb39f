//! Reads the arguments of built-in procedures.

use pyql_base::error::{Error, Result, SqlState};
use pyql_types::Value;

pub(super) fn text(value: &Value) -> Result<String> {
    match value {
        Value::Text(text) => Ok(text.to_string()),
        _ => Err(null_argument()),
    }
}

/// Returns the texts of an array, or `None` for NULL.
pub(super) fn names(value: &Value) -> Result<Option<Vec<String>>> {
    let Value::Array(array) = value else {
        return Ok(None);
    };
    let names: Result<Vec<String>> = array.values.iter().map(text).collect();
    names.map(Some)
}

pub(super) fn null_argument() -> Error {
    let message = "the arguments of this procedure must not be null";
    Error::new(SqlState::NULL_VALUE_NOT_ALLOWED, message)
}
