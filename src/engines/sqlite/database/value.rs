//! Converts values to and from the forms in which other programs store them.

use std::sync::Arc;

use pyql_base::error::{Error, Result, SqlState};
use pyql_types::compare::compare;
use pyql_types::settings::{Io, Settings};
use pyql_types::{Numeric, Type, Value, text};
use rusqlite::types::{Value as Stored, ValueRef};

/// The length of a date such as 2024-01-31.
const DATE_BYTES: usize = 10;

/// Returns a stored value of a column with this type. SQLite accepts other values
/// than those of the type: they are returned as JSON, so that none is lost.
pub(super) fn received(stored: ValueRef<'_>, ty: &Type) -> Value {
    let known = of_type(stored, ty);
    known.unwrap_or_else(|| Value::Json(as_json(stored).into()))
}

/// Returns a stored value of a column with this type; `None` if it has another
/// type.
fn of_type(stored: ValueRef<'_>, ty: &Type) -> Option<Value> {
    match (stored, ty) {
        (ValueRef::Null, _) => Some(Value::Null),
        (ValueRef::Integer(number @ (0 | 1)), Type::Bool) => Some(Value::Bool(number == 1)),
        (ValueRef::Integer(number), Type::Int8) => Some(Value::Int(number)),
        (ValueRef::Integer(number), Type::Numeric(_)) => {
            Some(Value::Numeric(Numeric::from_i64(number)))
        }
        (ValueRef::Real(number), Type::Float8) => Some(Value::Float(number)),
        (ValueRef::Real(number), Type::Numeric(_)) => {
            Numeric::parse(&number.to_string()).ok().map(Value::Numeric)
        }
        (ValueRef::Integer(number), Type::Varchar(_)) => Some(Value::text(number.to_string())),
        (ValueRef::Real(number), Type::Varchar(_)) => Some(Value::text(number.to_string())),
        (ValueRef::Blob(bytes), Type::Bytea) => Some(Value::Bytes(bytes.into())),
        (ValueRef::Text(bytes), ty) => from_text(bytes, ty),
        _ => None,
    }
}

fn from_text(bytes: &[u8], ty: &Type) -> Option<Value> {
    let read = std::str::from_utf8(bytes).ok()?;
    match ty {
        Type::Text | Type::Varchar(_) => Some(Value::text(read)),
        Type::Json => {
            let valid = serde_json::from_str::<serde::de::IgnoredAny>(read).is_ok();
            valid.then(|| Value::Json(Arc::from(read)))
        }
        Type::Date | Type::Time(_) | Type::Timestamp(_) => {
            // A time of a date, a time zone or a word would be lost.
            let date_bytes = if matches!(ty, Type::Time(_)) {
                0
            } else {
                DATE_BYTES
            };
            let time = read.get(date_bytes..)?;
            let is_time = |c: char| c.is_ascii_digit() || matches!(c, ':' | '.' | ' ' | 'T');
            let complete = time.chars().all(is_time) && (time.is_empty() || *ty != Type::Date);
            complete.then(|| with_io(|io| text::input(read, ty, io)).ok())?
        }
        _ => None,
    }
}

fn as_json(stored: ValueRef<'_>) -> String {
    use base64::Engine;
    use base64::engine::general_purpose::STANDARD;
    let text = match stored {
        ValueRef::Null => return "null".to_owned(),
        ValueRef::Integer(number) => return number.to_string(),
        ValueRef::Real(number) if number.is_finite() => return number.to_string(),
        ValueRef::Real(number) if number > 0.0 => "Infinity".to_owned(),
        ValueRef::Real(_) => "-Infinity".to_owned(),
        ValueRef::Text(bytes) => String::from_utf8_lossy(bytes).into_owned(),
        ValueRef::Blob(bytes) => STANDARD.encode(bytes),
    };
    serde_json::Value::String(text).to_string()
}

/// Returns a value as other programs store it: dates as text, truth values as 0
/// and 1. Fails if SQLite would change it.
pub(super) fn bound(value: &Value, ty: &Type) -> Result<Stored> {
    Ok(match value {
        Value::Null => Stored::Null,
        Value::Bool(value) => Stored::Integer(i64::from(*value)),
        Value::Int(number) => Stored::Integer(*number),
        // SQLite stores a NaN as NULL.
        Value::Float(number) if number.is_nan() => return Err(not_storable("NaN")),
        Value::Float(number) => Stored::Real(*number),
        Value::Numeric(_) => numeric(&with_io(|io| text::to_text(value, ty, io)))?,
        Value::Text(text) if matches!(ty, Type::Varchar(_)) && becomes_other(text) => {
            return Err(not_storable(text));
        }
        Value::Json(text) if becomes_other(text) => return Err(not_storable(text)),
        Value::Text(text) => Stored::Text(text.to_string()),
        Value::Bytes(bytes) => Stored::Blob(bytes.to_vec()),
        other => {
            let text = with_io(|io| text::to_text(other, ty, io));
            Stored::Text(with_whole_offset(text, ty))
        }
    })
}

/// Adds the minutes to the offset of a time zone, without which SQLite's date functions return NULL.
pub(super) fn with_whole_offset(text: String, ty: &Type) -> String {
    let has_zone = matches!(ty, Type::Timestamptz(_) | Type::Timetz(_));
    let lacks_minutes = matches!(text.as_bytes(), [.., b'+' | b'-', _, _]);
    if has_zone && lacks_minutes {
        text + ":00"
    } else {
        text
    }
}

/// Whether a text becomes a number that prints differently, in a column that SQLite
/// treats as a numeric one.
fn becomes_other(text: &str) -> bool {
    let digits = text.trim_ascii();
    let is_number = !digits.contains(|c: char| c.is_ascii_alphabetic() && !matches!(c, 'e' | 'E'));
    match (digits.parse::<i64>(), digits.parse::<f64>()) {
        (Ok(number), _) => number.to_string() != text,
        (_, Ok(number)) if is_number => number.to_string() != text,
        _ => false,
    }
}

/// Returns a replica's value as other programs store it. `as_text` says that
/// SQLite's numbers cannot represent all values of the column.
pub(crate) fn ordinary(value: &Value, ty: &Type, as_text: bool) -> Result<Stored> {
    match value {
        Value::Numeric(number) if as_text => Ok(Stored::Text(number.to_string())),
        Value::Float(number) if number.is_nan() => Ok(Stored::Text("NaN".to_owned())),
        // The double with the same digits, so that `r = 1.1` finds the row.
        Value::Float(number) if *ty == Type::Float4 => Ok(Stored::Real(
            (*number as f32).to_string().parse().unwrap_or(*number),
        )),
        Value::Text(text) | Value::Json(text) | Value::Jsonb(text) => {
            Ok(Stored::Text(text.to_string()))
        }
        value => bound(value, ty),
    }
}

/// Returns a number as an integer or a float, if that has the same digits.
pub(crate) fn numeric(digits: &str) -> Result<Stored> {
    if let Ok(number) = digits.parse() {
        return Ok(Stored::Integer(number));
    }
    let number: f64 = digits.parse().map_err(|_| not_storable(digits))?;
    let parse = |text: &str| Numeric::parse(text).map(Value::Numeric);
    let exact = compare(&parse(&number.to_string())?, &parse(digits)?).is_eq();
    if number.is_finite() && exact {
        Ok(Stored::Real(number))
    } else {
        Err(not_storable(digits))
    }
}

fn not_storable(digits: &str) -> Error {
    let message = format!("SQLite cannot store {digits} without changing it");
    Error::new(SqlState::NUMERIC_VALUE_OUT_OF_RANGE, message)
}

fn with_io<T>(run: impl FnOnce(Io<'_>) -> T) -> T {
    let settings = Settings::default();
    run(Io {
        settings: &settings,
        transaction_time: 0,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_of_other_types_are_returned_as_json() {
        let text = |text: &'static str| ValueRef::Text(text.as_bytes());
        let json = |text: &str| Value::Json(text.into());
        let cases = [
            (ValueRef::Integer(1), Type::Bool, Value::Bool(true)),
            (ValueRef::Integer(2), Type::Bool, json("2")),
            (text("a\"b"), Type::Int8, json("\"a\\\"b\"")),
            (ValueRef::Real(1.5), Type::Text, json("1.5")),
            (ValueRef::Blob(&[1, 2]), Type::Text, json("\"AQI=\"")),
            (text("2024-01-31"), Type::Date, Value::Date(8796)),
            (
                text("2024-01-31 10:00:00-02"),
                Type::TIMESTAMP,
                json("\"2024-01-31 10:00:00-02\""),
            ),
            (
                text("2024-01-31 10:00:00Z"),
                Type::TIMESTAMP,
                json("\"2024-01-31 10:00:00Z\""),
            ),
            (text("{"), Type::Json, json("\"{\"")),
        ];
        for (stored, ty, expected) in cases {
            assert_eq!(received(stored, &ty), expected, "{stored:?} as {ty}");
        }
    }

    #[test]
    fn texts_in_numeric_columns() {
        for text in ["7", "1.5", "a7", "e"] {
            assert!(bound(&Value::text(text), &Type::VARCHAR).is_ok(), "{text}");
        }
        for text in ["007", "1.50", " 7", "1e3", "+7"] {
            assert!(bound(&Value::text(text), &Type::VARCHAR).is_err(), "{text}");
            assert!(bound(&Value::text(text), &Type::Text).is_ok(), "{text}");
        }
    }

    #[test]
    fn numbers_are_stored_exactly_or_not_at_all() {
        assert_eq!(numeric("12").unwrap(), Stored::Integer(12));
        assert_eq!(numeric("1.10").unwrap(), Stored::Real(1.1));
        for refused in ["12345678901234567890.123", "NaN", "Infinity"] {
            assert!(numeric(refused).is_err(), "{refused}");
        }
    }
}
