//! Applies type modifiers, such as the 20 of `varchar(20)`, to values.

use pyql_base::error::{Error, Result, SqlState};
use pyql_base::limits::checkpoint;

use super::datetime::is_infinite;
use super::datetime::timetz::Timetz;
use super::{Array, Type, Value, datetime, packed};

/// Applies the modifier of a type to a value: length, precision or scale.
pub fn fit(value: Value, to: &Type, explicit: bool) -> Result<Value> {
    match (&value, to) {
        (Value::Text(text), Type::Varchar(Some(_)) | Type::Char(_)) => fit_text(text, to, explicit),
        (Value::Numeric(number), Type::Numeric(Some((precision, scale)))) => {
            number.fit(*precision, *scale).map(Value::Numeric)
        }
        (Value::Timetz(time), Type::Timetz(Some(digits))) => {
            Timetz::new(round_to_digits(time.time(), *digits), time.offset()).map(Value::Timetz)
        }
        (Value::Time(time), Type::Time(Some(digits))) => {
            Ok(Value::Time(round_to_digits(*time, *digits)))
        }
        (Value::Timestamp(time), Type::Timestamp(Some(digits))) => {
            round_timestamp(*time, *digits).map(Value::Timestamp)
        }
        (Value::Timestamptz(time), Type::Timestamptz(Some(digits))) => {
            round_timestamp(*time, *digits).map(Value::Timestamptz)
        }
        (Value::Interval(interval), Type::Interval(Some(modifier))) => {
            let mut interval = modifier.truncate(*interval);
            if let Some(digits) = modifier.precision() {
                interval.microseconds = round_to_digits(interval.microseconds, digits);
            }
            Ok(Value::Interval(interval))
        }
        (Value::Packed(..), Type::Packed(kind, Some(length))) if kind.is_vector() => {
            packed::vector::Vector::of(&value).expect_dimensions(*length as usize)?;
            Ok(value)
        }
        (Value::Packed(..), Type::Packed(kind, Some(length))) => {
            packed::bits::fit(value, *kind, *length as usize, explicit)
        }
        (Value::Array(array), Type::Array(element)) if element.modifier() >= 0 => {
            let values = array.values.iter().cloned();
            let values =
                values.map(|value| checkpoint(0).and_then(|()| fit(value, element, explicit)));
            let fitted = Array {
                element: (**element).clone(),
                dimensions: array.dimensions.clone(),
                values: values.collect::<Result<_>>()?,
            };
            super::nested::checked(Value::Array(fitted.into()), to)
        }
        _ => Ok(value),
    }
}

/// Fits a string to varchar(n) or char(n); `char` values lose their padding.
/// Excess blanks are always cut off, other characters only by an explicit cast.
pub(crate) fn fit_text(text: &str, to: &Type, explicit: bool) -> Result<Value> {
    let (limit, name, kept) = match to {
        Type::Varchar(Some(limit)) => (*limit as usize, "character varying", text),
        Type::Char(Some(limit)) => (*limit as usize, "character", text.trim_end_matches(' ')),
        Type::Char(None) if !explicit => return Ok(Value::text(text.trim_end_matches(' '))),
        _ => return Ok(Value::text(text)),
    };
    // No text has more characters than bytes.
    if kept.len() <= limit {
        return Ok(Value::text(kept));
    }
    let Some((end, _)) = kept.char_indices().nth(limit) else {
        return Ok(Value::text(kept));
    };
    let (head, tail) = kept.split_at(end);
    if !explicit && tail.bytes().any(|b| b != b' ') {
        return Err(Error::new(
            SqlState::STRING_DATA_RIGHT_TRUNCATION,
            format!("value too long for type {name}({limit})"),
        ));
    }
    Ok(Value::text(match to {
        Type::Char(_) => head.trim_end_matches(' '),
        _ => head,
    }))
}

/// Rounds a timestamp to a precision. Fails with 22008 if the result is out of range.
fn round_timestamp(time: i64, digits: u8) -> Result<i64> {
    if is_infinite(time) {
        Ok(time)
    } else {
        datetime::check_timestamp(round_to_digits(time, digits))
    }
}

/// Rounds microseconds to this many decimal places of a second, half away from
/// zero. Infinities do not change.
fn round_to_digits(microseconds: i64, digits: u8) -> i64 {
    if digits >= 6 || microseconds == i64::MIN || microseconds == i64::MAX {
        return microseconds;
    }
    let unit = 10_i64.pow(6 - u32::from(digits));
    let half = unit / 2;
    if microseconds >= 0 {
        microseconds.saturating_add(half) / unit * unit
    } else {
        -(half.saturating_sub(microseconds) / unit * unit)
    }
}
