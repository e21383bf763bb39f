//! Reads values in the forms in which programs store them, and writes them in the same.
//!
//! The form of a column is one of its values, as text. New truth values and times look like it; see
//! [`super::spelling`].

use pyql_source::layout::{NUL_SUBSTITUTE, StoredColumn};
use pyql_types::datetime::{MICROSECONDS_PER_SECOND, UNIX_EPOCH};
use pyql_types::encode::{decode_value, encode_value};
use pyql_types::settings::Io;
use pyql_types::{Numeric, Type, Value, modifier};
use rusqlite::types::ValueRef;

/// The function that makes a float of its bits, since SQLite may round the digits of a literal.
pub(super) const REAL: &str = "pyql_real";

/// The form of a column whose numbers are stored as texts, so that they keep all digits.
pub(super) const DIGITS: &str = "digits";

/// The form of a column of bytes that its programs store as texts, which SQLite tells apart.
pub(super) const AS_TEXT: &str = "text";

/// The form of a value that a query has computed; see [`encoded`].
pub(super) const ENCODED: &str = "\0encoded";

/// The length of a date such as 2024-01-31.
pub(super) const DATE_BYTES: usize = 10;

/// The pairs of texts that stand for false and true.
const TRUTH_TEXTS: [[&str; 2]; 3] = [["f", "t"], ["false", "true"], ["0", "1"]];

pub(super) fn text(text: &str) -> String {
    if text.contains('\0') {
        return format!("CAST({} AS TEXT)", bytes(text.as_bytes()));
    }
    format!("'{}'", text.replace('\'', "''"))
}

fn bytes(bytes: &[u8]) -> String {
    let digits = bytes.iter().flat_map(|byte| [byte >> 4, byte & 15]);
    format!(
        "x'{}'",
        digits
            .map(|digit| char::from(b"0123456789abcdef"[usize::from(digit)]))
            .collect::<String>()
    )
}

fn real(number: f64) -> Option<String> {
    // SQLite stores a NaN as NULL.
    (!number.is_nan()).then(|| format!("{REAL}({})", number.to_bits() as i64))
}

/// A stored value as text; `None` for NULL, and for bytes that are no UTF-8.
pub(super) fn printed(stored: ValueRef<'_>) -> Option<String> {
    match stored {
        ValueRef::Null => None,
        ValueRef::Integer(number) => Some(number.to_string()),
        ValueRef::Real(number) => Some(format!("{number:?}")),
        ValueRef::Text(bytes) | ValueRef::Blob(bytes) => {
            std::str::from_utf8(bytes).ok().map(str::to_owned)
        }
    }
}

/// The microseconds in the unit of a time that is stored as a number. The type has as many digits.
fn unit(digits: Option<u8>) -> i64 {
    MICROSECONDS_PER_SECOND / 10_i64.pow(digits.unwrap_or(6).min(6).into())
}

/// Appends a value to a sort key, which may be empty, so that [`decode`] can read it.
pub(super) fn encoded(mut key: Vec<u8>, value: &Value) -> Vec<u8> {
    let start = key.len();
    encode_value(value, &mut key);
    key.extend(start.to_le_bytes());
    key
}

/// Returns a stored value as one of a type; `None` if something of it would be lost.
pub(super) fn decode(stored: ValueRef<'_>, ty: &Type, form: &str) -> Option<Value> {
    let input = |text: &str| pyql_types::text::input(text, ty, Io::stored()).ok();
    match (stored, ty) {
        (ValueRef::Null, _) => Some(Value::Null),
        (ValueRef::Blob(bytes), _) if form == ENCODED => {
            let (rest, start) = bytes.split_last_chunk()?;
            decode_value(&mut rest.get(usize::from_le_bytes(*start)..)?).ok()
        }
        (ValueRef::Integer(number), Type::Int2 | Type::Int4 | Type::Int8) => {
            Some(Value::Int(number))
        }
        (_, Type::Int2 | Type::Int4 | Type::Int8) => None,
        (ValueRef::Real(number), Type::Float4 | Type::Float8) => Some(Value::Float(number)),
        (ValueRef::Integer(number), Type::Float4 | Type::Float8) => {
            (number as f64 as i64 == number).then_some(Value::Float(number as f64))
        }
        (_, Type::Float4 | Type::Float8) => None,
        (ValueRef::Text(bytes) | ValueRef::Blob(bytes), Type::Bytea) => {
            Some(Value::Bytes(bytes.into()))
        }
        (_, Type::Bytea) => Some(Value::Bytes(printed(stored)?.into_bytes().into())),
        (ValueRef::Blob(_), _) => None,
        (_, Type::Bool) => {
            let text = printed(stored)?;
            TRUTH_TEXTS
                .iter()
                .find_map(|pair| pair.iter().position(|spelling| *spelling == text))
                .map(|position| Value::Bool(position == 1))
        }
        (ValueRef::Text(_), Type::Numeric(_)) if form != DIGITS => None,
        (_, Type::Numeric(_)) => {
            let digits = if let ValueRef::Real(number) = stored {
                number.to_string()
            } else {
                printed(stored)?
            };
            let exact = Value::Numeric(Numeric::parse(&digits).ok()?);
            modifier::fit(exact.clone(), ty, false)
                .ok()
                .filter(|fitted| pyql_types::compare::is_equal(fitted, &exact))
        }
        (ValueRef::Integer(number), Type::Timestamptz(digits)) => {
            let time = number.checked_mul(unit(*digits))?.checked_add(UNIX_EPOCH)?;
            pyql_types::datetime::check_timestamp(time)
                .ok()
                .map(Value::Timestamptz)
        }
        (
            ValueRef::Text(_),
            Type::Date | Type::Time(_) | Type::Timestamp(_) | Type::Timestamptz(_),
        ) => time(&printed(stored)?, ty),
        (_, Type::Date | Type::Time(_) | Type::Timestamp(_) | Type::Timestamptz(_)) => None,
        _ => input(&printed(stored)?.replace('\0', NUL_SUBSTITUTE)),
    }
}

/// Reads a date or time in the form of ISO 8601, if the type has all its parts.
fn time(text: &str, ty: &Type) -> Option<Value> {
    let is_plain = |text: &str| {
        text.chars().all(|character| {
            character.is_ascii_digit() || matches!(character, ':' | '.' | ' ' | 'T')
        })
    };
    let clock = if matches!(ty, Type::Time(_)) {
        Some(text)
    } else if text.as_bytes().get(4) == Some(&b'-') {
        text.get(DATE_BYTES..)
    } else {
        None
    };
    let is_whole = match ty {
        _ if text.ends_with("infinity") || text.ends_with(" BC") => true,
        Type::Date => clock?.is_empty(),
        Type::Timestamptz(_) => is_plain(clock?.trim_end_matches('Z').split(['+', '-']).next()?),
        _ => is_plain(clock?),
    };
    if !is_whole {
        return None;
    }
    let exact = pyql_types::text::input(text, &ty.without_modifier(), Io::stored()).ok()?;
    modifier::fit(exact.clone(), ty, false)
        .ok()
        .filter(|fitted| *fitted == exact)
}

/// The number of digits with which a time or timestamp shows parts of a second.
pub(super) fn fraction_digits(text: &str) -> usize {
    let fraction = text.split_once('.').unwrap_or_default().1;
    fraction.bytes().take_while(u8::is_ascii_digit).count()
}

/// Prints a time of day with as many parts and digits as the `sample`, or with more if it needs them.
fn clock_text(plain: &str, sample: &str) -> String {
    let (whole, fraction) = plain.split_once('.').unwrap_or((plain, ""));
    let digits = match fraction_digits(sample) {
        shown if fraction.len() <= shown => shown,
        _ => 6,
    };
    if digits > 0 {
        return format!("{whole}.{fraction:0<digits$}");
    }
    let before_zone = sample.split(['+', '-']).next().unwrap_or_default();
    match whole.strip_suffix(":00") {
        Some(minutes) if before_zone.matches(':').count() == 1 => minutes.to_owned(),
        _ => whole.to_owned(),
    }
}

/// Prints a timestamp like the `sample`: with its separator, its digits and its zone. Without a
/// sample, it has the digits of its type.
pub(super) fn timestamp_text(time: i64, ty: &Type, sample: &str) -> String {
    let plain = pyql_types::text::to_text(&Value::Timestamp(time), &Type::TIMESTAMP, Io::stored());
    let (date, clock) = match plain.split_once(' ') {
        Some((date, clock)) if date.len() == DATE_BYTES && !clock.ends_with(" BC") => (date, clock),
        _ => return plain,
    };
    if sample.len() == DATE_BYTES && clock == "00:00:00" {
        return date.to_owned();
    }
    let shown = match ty {
        Type::Timestamp(Some(digits)) | Type::Timestamptz(Some(digits)) if sample.is_empty() => {
            format!(".{}", "0".repeat(usize::from(*digits)))
        }
        _ => sample.get(DATE_BYTES..).unwrap_or_default().to_owned(),
    };
    let separator = if shown.starts_with('T') { 'T' } else { ' ' };
    let zone = match shown.as_str() {
        _ if shown.ends_with('Z') => "Z",
        _ if shown.ends_with("+00") => "+00",
        _ if shown.contains(['+', '-']) => "+00:00",
        _ => "",
    };
    format!("{date}{separator}{}{zone}", clock_text(clock, &shown))
}

/// Whether a column has its timestamps as numbers since 1970, in the unit of its type.
pub(super) fn is_epoch(column: &StoredColumn) -> bool {
    matches!(column.ty, Type::Timestamptz(_)) && column.form.parse::<i64>().is_ok()
}

/// Writes a date or timestamp; `None` if it would not be read as such, as after the year 9999.
fn readable(printed: &str, ty: &Type) -> Option<String> {
    time(printed, &ty.without_modifier()).map(|_| text(printed))
}

/// Writes a value; `None` if SQLite would change it.
pub(super) fn literal(column: &StoredColumn, value: &Value) -> Option<String> {
    let ty = &column.ty;
    let form = column.form.as_str();
    let printed = || pyql_types::text::to_text(value, ty, Io::stored());
    Some(match (value, ty) {
        (Value::Null, _) => "NULL".to_owned(),
        (Value::Int(number), _) => number.to_string(),
        (Value::Float(number), _) => real(*number)?,
        (Value::Bytes(content), _) if form == AS_TEXT => {
            format!("CAST({} AS TEXT)", bytes(content))
        }
        (Value::Bytes(content), _) => bytes(content),
        (Value::Bool(truth), _) => {
            match TRUTH_TEXTS[..2].iter().find(|pair| pair.contains(&form)) {
                Some(pair) => text(pair[usize::from(*truth)]),
                None => u8::from(*truth).to_string(),
            }
        }
        (Value::Numeric(number), _) if form != DIGITS => {
            let digits = number.trimmed().to_string();
            match (digits.parse::<i64>(), digits.parse::<f64>()) {
                (Ok(_), _) => digits,
                (_, Ok(near)) if near.to_string() == digits => real(near)?,
                _ => return None,
            }
        }
        (Value::Timestamptz(time), Type::Timestamptz(digits)) if is_epoch(column) => {
            (time.checked_sub(UNIX_EPOCH)? / unit(*digits)).to_string()
        }
        (Value::Timestamp(time) | Value::Timestamptz(time), _) => {
            readable(&timestamp_text(*time, ty, form), ty)?
        }
        (Value::Date(_), _) => readable(&printed(), ty)?,
        (Value::Time(_), _) => text(&clock_text(&printed(), form)),
        _ => text(&printed().replace(NUL_SUBSTITUTE, "\0")),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_are_written_as_the_program_has_written_them() {
        let cases = [
            (Type::Timestamptz(Some(3)), "2020-01-01T10:00:00.000Z"),
            (Type::TIMESTAMPTZ, "2020-01-01 10:00:00.120000+00:00"),
            (Type::TIMESTAMP, "2020-01-01 10:00:00"),
            (Type::TIMESTAMP, "2020-01-01 10:00:00.000000"),
            (Type::TIMESTAMP, "2020-01-01T10:00"),
            (Type::TIMESTAMP, "2020-01-01"),
            (Type::TIMESTAMP, "2020-01-01 10:00:00.1234560"),
            (Type::TIME, "10:00"),
            (Type::TIME, "10:00:00.000000"),
            (Type::Bool, "t"),
            (Type::Bool, "false"),
        ];
        for (ty, stored) in cases {
            let value = decode(ValueRef::Text(stored.as_bytes()), &ty, stored).unwrap();
            let column = StoredColumn {
                form: stored.to_owned(),
                ..StoredColumn::plain("c", ty)
            };
            assert_eq!(literal(&column, &value), Some(text(stored)));
        }
    }

    #[test]
    fn a_type_is_refused_if_it_would_lose_a_part_of_the_value() {
        let cases = [
            (Type::TIMESTAMP, "2020-01-01 10:00:00+02:00"),
            (Type::Date, "2020-01-01 10:00"),
            (Type::Timestamp(Some(3)), "2020-01-01 10:00:00.1234"),
            (Type::TIMESTAMP, "yesterday"),
            (Type::Int8, "12"),
        ];
        for (ty, stored) in cases {
            assert_eq!(
                decode(ValueRef::Text(stored.as_bytes()), &ty, ""),
                None,
                "{stored}"
            );
        }
    }
}
