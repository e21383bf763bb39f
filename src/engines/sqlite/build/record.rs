//! Encodes the records of a build as bytes, so that sorting and loading them needs no allocations.

use pyql_engine::StorageError;
use pyql_executor::values::{Encoded, encode};
use pyql_types::{Value, ordered};
use rusqlite::types::ValueRef;

const NULL: u8 = 0;
const INTEGER: u8 = 1;
const REAL: u8 = 2;
const TEXT: u8 = 3;
const BLOB: u8 = 4;

/// Appends bytes that sort as SQLite sorts a column. Equal values have equal bytes.
pub(super) fn put_key(value: &Value, descends: bool, key: &mut Vec<u8>) {
    let start = key.len();
    match value {
        Value::Null => key.push(0),
        // Most keys then fit in the prefix that the sorter compares first.
        Value::Int(number) => {
            let unused = ((number ^ (number >> 63)).leading_zeros() / 8) as u8;
            key.push(if *number < 0 { 1 + unused } else { 18 - unused });
            put_low_bytes(number.cast_unsigned(), unused, key);
        }
        other => {
            key.push(1);
            ordered::put(other, key);
        }
    }
    if descends {
        key[start..].iter_mut().for_each(|byte| *byte = !*byte);
    }
}

/// Appends the stored form of a value: its kind and the size of a number or a length, that number, and its bytes.
pub(super) fn put_value(value: &Value, record: &mut Vec<u8>) {
    let encoded = encode(value);
    let (kind, number, bytes): (u8, u64, &[u8]) = match encoded.as_stored() {
        ValueRef::Null => (NULL, 0, &[]),
        ValueRef::Integer(integer) => (INTEGER, integer.cast_unsigned(), &[]),
        ValueRef::Real(real) => (REAL, real.to_bits(), &[]),
        ValueRef::Text(text) => (TEXT, text.len() as u64, text),
        ValueRef::Blob(blob) => (BLOB, blob.len() as u64, blob),
    };
    let unused = (number.leading_zeros() / 8) as u8;
    record.push((kind << 4) | (8 - unused));
    put_low_bytes(number, unused, record);
    if !bytes.is_empty() {
        record.extend_from_slice(bytes);
    }
}

/// Appends a big-endian number without its first `unused` bytes. A copy of a fixed length needs no call.
fn put_low_bytes(number: u64, unused: u8, out: &mut Vec<u8>) {
    out.extend_from_slice(&number.wrapping_shl(8 * u32::from(unused)).to_be_bytes());
    out.truncate(out.len() - usize::from(unused));
}

/// Decodes all values that [`put_value`] has appended.
pub(super) fn values(mut bytes: &[u8]) -> Result<Vec<Encoded<'_>>, StorageError> {
    let mut values = Vec::new();
    while !bytes.is_empty() {
        values.push(Encoded::Borrowed(take(&mut bytes).ok_or_else(damaged)?));
    }
    Ok(values)
}

fn take<'a>(bytes: &mut &'a [u8]) -> Option<ValueRef<'a>> {
    let head = *bytes.split_off_first()?;
    let digits = bytes.split_off(..usize::from(head & 15))?.iter();
    let number = digits.fold(0_u64, |number, digit| (number << 8) | u64::from(*digit));
    Some(match head >> 4 {
        NULL => ValueRef::Null,
        INTEGER => ValueRef::Integer(number.cast_signed()),
        REAL => ValueRef::Real(f64::from_bits(number)),
        TEXT => ValueRef::Text(bytes.split_off(..number as usize)?),
        BLOB => ValueRef::Blob(bytes.split_off(..number as usize)?),
        _ => return None,
    })
}

pub(super) fn damaged() -> StorageError {
    StorageError::failed("the temporary file of a sort is damaged")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_are_decoded_as_they_were_stored() {
        let numbers = [i64::MIN, -1, 0, 255, 256, i64::MAX].map(Value::Int);
        let others = [Value::Null, Value::text(""), Value::text("x".repeat(300))];
        let connection = rusqlite::Connection::open_in_memory().unwrap();
        for value in numbers.iter().chain(&others) {
            let mut record = Vec::new();
            put_value(value, &mut record);
            let both = (encode(value), values(&record).unwrap().remove(0));
            assert_eq!(
                connection.query_row("SELECT ? IS ?", both, |row| row.get(0)),
                Ok(true)
            );
        }
    }

    #[test]
    fn keys_sort_null_first_and_integers_by_value() {
        let numbers = [i64::MIN, -257, -256, -2, -1, 0, 1, 255, 256, i64::MAX];
        for descends in [false, true] {
            let values = [Value::Null].into_iter().chain(numbers.map(Value::Int));
            let keys = values.map(|value| {
                let mut key = Vec::new();
                put_key(&value, descends, &mut key);
                key
            });
            assert!(keys.is_sorted_by(|a, b| if descends { a > b } else { a < b }));
        }
    }
}
