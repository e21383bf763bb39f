//! Keeps values that were made before an ALTER TYPE out of the log, since replicas could not
//! read them. They can come from a bound portal, or from a temporary table of another session
//! than the one that altered the type.

use pyql_base::error::{Error, Result, SqlState};
use pyql_types::encode::row_hash;
use pyql_types::settings::Io;
use pyql_types::{Type, Value, text};

/// Fails unless the value belongs to the current definition of its type.
#[inline]
pub fn check(value: &Value, ty: &Type) -> Result<()> {
    if ty.element().shape().is_none() || is_current(value, ty) {
        return Ok(());
    }
    let message = format!("type {ty} was altered after this value was made");
    Err(Error::new(
        SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE,
        message,
    ))
}

fn is_current(value: &Value, ty: &Type) -> bool {
    match (value, ty) {
        (Value::Array(array), _) => array
            .values
            .iter()
            .all(|value| is_current(value, ty.element().by_itself())),
        (Value::Enum(value), Type::Defined(defined)) => defined
            .labels()
            .binary_search_by(|label| label.value.cmp(value))
            .is_ok(),
        (Value::Record(values), _) => {
            let read = text::input(&text::to_text(value, ty, Io::stored()), ty, Io::stored());
            matches!(read, Ok(Value::Record(read)) if row_hash(&read) == row_hash(values))
        }
        _ => true,
    }
}
