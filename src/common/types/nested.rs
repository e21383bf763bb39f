//! Limits on arrays and records.
//!
//! Their parts may share memory or lack the padding of `char(n)`, and each level doubles the quotes
//! in the text of those below it. So a small value can be huge once it is stored or printed, where
//! nothing can fail any more.

use pyql_base::error::{Error, Result, SqlState};
use pyql_base::limits::{check_allocation, checkpoint};

use super::numeric::Numeric;
use super::packed::Kind;
use super::{MAXIMUM_BYTES, Type, Value};

/// The maximum nesting depth of arrays and records.
pub(super) const MAXIMUM_DEPTH: usize = 32;

/// Quotes up to this depth are not counted. They grow a text at most fourfold.
const UNCOUNTED_DEPTH: usize = 2;

/// The bytes that quotes and padding may add to the text of a value, besides a multiple of its
/// size. Work is estimated from the size of values, so more could block a shared thread.
const ADDED_BYTES_MAX: usize = 4 << 20;
const ADDED_FACTOR_MAX: usize = 8;

/// What each part counts as beside its own text.
const PART_BYTES: usize = 8;

/// The approximate size of a text in bytes.
#[derive(Default)]
struct TextSize {
    own: usize,
    /// What quotes and padding add.
    added: usize,
    /// See [`unpacked_bytes`].
    unpacked: usize,
}

/// Checks a new array or record. Fails with 54000 if it is too deep or too large for a
/// replica or a client, and with 53200 if the statement has no memory for its text.
#[inline]
pub fn checked(value: Value, ty: &Type) -> Result<Value> {
    if matches!(value, Value::Array(_) | Value::Record(_)) {
        let mut size = TextSize::default();
        size.add(&value, Some(ty), 0)?;
        if size.added > ADDED_BYTES_MAX + ADDED_FACTOR_MAX * size.own {
            return Err(too_large());
        }
        check_allocation(size.own + size.added)?;
        checkpoint(size.unpacked)?;
    }
    Ok(value)
}

/// The approximate memory for sending a row to a client, in bytes. Check it before encoding the row.
#[inline]
pub fn printed_bytes<'a>(row: impl Iterator<Item = (&'a Value, &'a Type)>) -> usize {
    row.map(|(value, ty)| match (value, ty) {
        (Value::Text(text), Type::Char(Some(length))) => text.len().max(*length as usize),
        (Value::Text(text), _) => text.len(),
        (Value::Int(_), _) => PART_BYTES,
        (Value::Numeric(number), _) => number.text_bytes(),
        (Value::Array(_) | Value::Record(_) | Value::Packed(..), _) => {
            let mut size = TextSize::default();
            let bytes = match size.add(value, Some(ty), 0) {
                Ok(()) => size.own + size.added + size.unpacked,
                Err(_) => MAXIMUM_BYTES,
            };
            bytes.max(value.heap_bytes())
        }
        _ => value.heap_bytes(),
    })
    .sum()
}

/// What a packed value grows by when it is printed: a byte for each bit, or the digits of its bounds.
fn unpacked_bytes(value: &Value) -> usize {
    let digits = |part: &Value| match part {
        Value::Numeric(number) => number.text_bytes(),
        _ => 0,
    };
    match value {
        Value::Packed(Kind::Bit | Kind::Varbit | Kind::Vector | Kind::Halfvec, parts) => {
            8 * parts.first().map_or(0, Value::heap_bytes)
        }
        Value::Packed(_, parts) => parts.iter().map(digits).sum(),
        _ => 0,
    }
}

impl TextSize {
    /// Adds a part at some depth.
    fn add(&mut self, value: &Value, ty: Option<&Type>, depth: usize) -> Result<()> {
        let quoted = |text: &str| 2 + text.bytes().filter(|byte| b"\"\\".contains(byte)).count();
        let (parts, own, quotes): (&[Value], _, _) = match value {
            Value::Array(array) => (&array.values, 0, 2),
            Value::Record(fields) => (fields, 0, 2),
            // The parts are a level of the encoding, and a text may consist of quotes.
            Value::Packed(..) if depth >= MAXIMUM_DEPTH => return Err(too_large()),
            Value::Packed(..) if depth > UNCOUNTED_DEPTH => {
                (&[], value.heap_bytes(), value.heap_bytes())
            }
            // The zeros after the point of a tiny number are not stored.
            Value::Numeric(Numeric::Finite { scale, .. }) => {
                (&[], value.heap_bytes().max(usize::from(*scale)), 0)
            }
            _ if depth <= UNCOUNTED_DEPTH => (&[], value.heap_bytes(), 0),
            Value::Text(text)
            | Value::Citext(text)
            | Value::AsciiCitext(text)
            | Value::Enum(text)
            | Value::Json(text)
            | Value::Jsonb(text) => (&[], text.len(), quoted(text)),
            _ => (&[], value.heap_bytes(), 2),
        };
        let padding = match ty {
            Some(Type::Char(Some(length))) if !value.is_null() => {
                (*length as usize).saturating_sub(own)
            }
            _ => 0,
        };
        self.own += PART_BYTES + own;
        self.unpacked += unpacked_bytes(value);
        self.added += padding + ((quotes << depth) >> 1);
        if depth > MAXIMUM_DEPTH || self.own + self.added >= MAXIMUM_BYTES {
            return Err(too_large());
        }
        parts.iter().enumerate().try_for_each(|(position, part)| {
            let ty = match value {
                Value::Array(array) => Some(ty.map_or(&array.element, |ty| array.element_in(ty))),
                _ => ty.and_then(|ty| ty.field(position)).map(|(_, ty)| ty),
            };
            self.add(part, ty, depth + 1)
        })
    }
}

fn too_large() -> Error {
    let message = "an array or composite value is too large or nested too deeply";
    Error::new(SqlState::PROGRAM_LIMIT_EXCEEDED, message)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn nested(mut value: Value, levels: usize, copies: usize) -> Result<Value> {
        for _ in 0..levels {
            value = checked(Value::Record(vec![value; copies].into()), &Type::Record)?;
        }
        Ok(value)
    }

    #[test]
    fn small_values_with_huge_texts_are_refused() {
        let quotes = Value::text("\"".repeat(1 << 16));
        assert!(nested(Value::Int(1), 16, 1).is_ok());
        assert!(nested(quotes.clone(), 4, 2).is_ok());
        for (value, levels, copies) in [
            (Value::Null, 40, 1),
            (quotes.clone(), 20, 1),
            (quotes, 1, 1 << 14),
        ] {
            let state = nested(value, levels, copies)
                .err()
                .map(|error| error.state());
            assert_eq!(
                state,
                Some(SqlState::PROGRAM_LIMIT_EXCEEDED),
                "{levels} of {copies}"
            );
        }
    }
}
