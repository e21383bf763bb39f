//! Converts values to and from the form in which SQLite stores them.
//!
//! | type | storage class |
//! |---|---|
//! | bool, integers, oid, regclass and similar | INTEGER |
//! | float4, float8 | REAL; NaN is TEXT `NaN`, which SQLite sorts after all numbers |
//! | numeric | TEXT as PostgreSQL prints it, collation `pyql_numeric` |
//! | text, varchar, char, name, uuid, json | TEXT, byte order |
//! | bytea | BLOB |
//! | the types of pgvector and ltree | BLOB: the only part |
//! | date | INTEGER, days since 2000-01-01 |
//! | time, timestamp, timestamptz | INTEGER, microseconds since midnight or 2000-01-01 UTC |
//! | timetz | INTEGER, see [`Timetz`] |
//! | interval | TEXT in PostgreSQL's form, collation `pyql_interval` |
//! | jsonb | TEXT, canonical, collation `pyql_jsonb` |
//! | enums | TEXT: rank and label, byte order |
//! | citext | TEXT, collation `pyql_citext`, or `NOCASE` if only ASCII has case |
//! | arrays, records, packed types | TEXT: the canonical encoding in hex, collation `pyql_value` |
//!
//! Not handled: a value with the wrong storage class, which another program
//! must have written, leads to an error.

use std::sync::Arc;

use pyql_base::error::{Error, Result, SqlState};
use pyql_base::limits;
use pyql_catalog::schema::Table;
use pyql_types::datetime::timetz::Timetz;
use pyql_types::settings::Io;
use pyql_types::value::estimated_bytes;
use pyql_types::{Numeric, Row, Type, Value, encode, text};
use rusqlite::types::{Assign, ToSql, ValueRef};

/// The text for the float NaN, which SQLite would convert to NULL.
const NAN: &str = "NaN";

/// The memory for passing an array or a record to SQLite, as a multiple of its
/// size: its hexadecimal text, and SQLite's copy of that.
const ENCODED_PART: usize = 4;

/// The memory for reading a numeric, an array or similar, as a multiple of the
/// stored text.
const DECODED_PART: usize = 4;

/// Checks whether the statement may pass a copy of this value to SQLite.
pub(super) fn check_copy(value: &Value) -> Result<()> {
    let bytes = match value {
        Value::Text(text) | Value::Json(text) | Value::Jsonb(text) => text.len(),
        Value::Citext(text) | Value::AsciiCitext(text) => text.len(),
        Value::Bytes(bytes) => bytes.len(),
        Value::Numeric(number) => ENCODED_PART * number.heap_bytes(),
        Value::Array(_) | Value::Record(_) | Value::Packed(..) => {
            estimated_bytes(std::slice::from_ref(value)).saturating_mul(ENCODED_PART)
        }
        _ => return Ok(()),
    };
    limits::check_allocation(bytes)
}

/// Checks whether the statement may convert a stored value.
pub(super) fn check_decoded(stored: &ValueRef<'_>, ty: &Type) -> Result<()> {
    let (ValueRef::Text(bytes) | ValueRef::Blob(bytes)) = stored else {
        return Ok(());
    };
    limits::check_allocation(match ty {
        Type::Text | Type::Varchar(_) | Type::Char(_) | Type::Bytea => bytes.len(),
        Type::Json | Type::Jsonb => bytes.len(),
        _ => bytes.len().saturating_mul(DECODED_PART),
    })
}

/// The stored form of a value.
#[derive(Debug, PartialEq)]
pub enum Encoded<'a> {
    /// NULL, a number, or the value's own bytes.
    Borrowed(ValueRef<'a>),
    /// A text that was printed for the value.
    Printed(String),
}

impl Encoded<'_> {
    /// The stored form of an integer.
    pub fn integer(number: i64) -> Self {
        Encoded::Borrowed(ValueRef::Integer(number))
    }

    /// The value as SQLite would return it.
    pub fn as_stored(&self) -> ValueRef<'_> {
        match self {
            Encoded::Borrowed(stored) => *stored,
            Encoded::Printed(text) => ValueRef::Text(text.as_bytes()),
        }
    }
}

impl ToSql for Encoded<'_> {
    fn to_sql(&self, target: Assign) -> rusqlite::Result<()> {
        self.as_stored().to_sql(target)
    }
}

/// Converts a value to its stored form.
pub fn encode(value: &Value) -> Encoded<'_> {
    Encoded::Borrowed(match value {
        Value::Null => ValueRef::Null,
        Value::Bool(b) => ValueRef::Integer(i64::from(*b)),
        Value::Int(i) | Value::Time(i) | Value::Timestamp(i) | Value::Timestamptz(i) => {
            ValueRef::Integer(*i)
        }
        Value::Timetz(time) => ValueRef::Integer(time.bits()),
        Value::Date(days) => ValueRef::Integer(i64::from(*days)),
        Value::Float(f) if f.is_nan() => ValueRef::Text(NAN.as_bytes()),
        Value::Float(f) => ValueRef::Real(*f),
        Value::Text(t)
        | Value::Json(t)
        | Value::Jsonb(t)
        | Value::Enum(t)
        | Value::Citext(t)
        | Value::AsciiCitext(t) => ValueRef::Text(t.as_bytes()),
        Value::Bytes(b) => ValueRef::Blob(b),
        Value::Packed(kind, _) if kind.is_blob() => ValueRef::Blob(value.bytes_at(0)),
        Value::Numeric(number) => {
            let mut text = String::with_capacity(24);
            number.write(&mut text);
            return Encoded::Printed(text);
        }
        Value::Interval(_) => return Encoded::Printed(printed(value, &Type::INTERVAL)),
        Value::Uuid(bytes) => return Encoded::Printed(uuid::Uuid::from_bytes(*bytes).to_string()),
        Value::Array(_) | Value::Record(_) | Value::Packed(..) => {
            return Encoded::Printed(to_hex(value));
        }
    })
}

/// The text as which a value is stored. `None` if it is not stored as text, or
/// if the text contains a zero byte, which is not possible in a literal.
pub(super) fn as_text(value: &Value) -> Option<String> {
    match encode(value) {
        Encoded::Borrowed(ValueRef::Text(bytes)) => String::from_utf8(bytes.to_vec()).ok(),
        Encoded::Borrowed(_) => None,
        Encoded::Printed(text) => Some(text),
    }
    .filter(|text| !text.contains('\0'))
}

fn printed(value: &Value, ty: &Type) -> String {
    let mut out = String::new();
    text::output(value, ty, Io::stored(), &mut out);
    out
}

/// Converts a stored value to a value of type `ty`.
#[inline]
pub fn decode(stored: ValueRef<'_>, ty: &Type) -> Result<Value> {
    match stored {
        ValueRef::Null => Ok(Value::Null),
        ValueRef::Integer(i) => from_integer(i, ty),
        ValueRef::Real(f) => match ty {
            Type::Float4 | Type::Float8 => Ok(Value::Float(f)),
            _ => Err(misplaced("a real", ty)),
        },
        ValueRef::Text(bytes) => from_text(bytes, ty),
        ValueRef::Blob(bytes) => match ty {
            Type::Bytea => Ok(Value::Bytes(Arc::from(bytes))),
            Type::Packed(kind, _) if kind.is_blob() => Ok(Value::of_bytes(*kind, bytes)),
            _ => Err(misplaced("a blob", ty)),
        },
    }
}

/// Reads a table's row from a query that selects all of its columns in order.
pub fn stored_row(row: &rusqlite::Row<'_>, table: &Table) -> Result<Row> {
    let mut found = Row::with_capacity(table.columns.len());
    for (position, column) in table.columns.iter().enumerate() {
        let stored = row
            .get_ref(position)
            .map_err(|error| Error::internal(error.to_string()))?;
        found.push(decode(stored, &column.ty)?);
    }
    Ok(found)
}

/// Appends the hash key of a value: bytes that are equal exactly if GROUP BY treats the values as
/// equal.
#[inline]
pub(super) fn put_key(stored: ValueRef<'_>, ty: &Type, key: &mut Vec<u8>) -> Result<()> {
    let mut put = |tag: u8, number: u64, bytes: &[u8]| {
        key.push(tag);
        key.extend_from_slice(&number.to_le_bytes());
        key.extend_from_slice(bytes);
    };
    match (stored, ty) {
        (ValueRef::Null, _) => put(0, 0, &[]),
        (ValueRef::Integer(number), _)
            if !matches!(ty, Type::Float4 | Type::Float8 | Type::Numeric(_)) =>
        {
            put(1, number as u64, &[]);
        }
        (ValueRef::Text(mut text), Type::Char(_)) => {
            while let [rest @ .., b' '] = text {
                text = rest;
            }
            put(2, text.len() as u64, text);
        }
        (ValueRef::Text(text), Type::Text | Type::Varchar(_) | Type::Uuid) => {
            put(2, text.len() as u64, text);
        }
        _ => {
            let encoded = encode::encode_key(&[decode(stored, ty)?]);
            put(3, encoded.len() as u64, &encoded);
        }
    }
    Ok(())
}

fn from_integer(i: i64, ty: &Type) -> Result<Value> {
    Ok(match ty {
        Type::Int2 | Type::Int4 | Type::Int8 | Type::Oid => Value::Int(i),
        Type::Regclass
        | Type::Regtype
        | Type::Regproc
        | Type::Regnamespace
        | Type::Regprocedure
        | Type::Regrole
        | Type::Regoperator
        | Type::Regdictionary => Value::Int(i),
        Type::Bool => Value::Bool(i != 0),
        Type::Float4 | Type::Float8 => Value::Float(i as f64),
        Type::Numeric(_) => Value::Numeric(Numeric::from_i64(i)),
        Type::Date => Value::Date(i32::try_from(i).map_err(|_| misplaced("a large integer", ty))?),
        Type::Timetz(_) => Value::Timetz(Timetz::from_bits(i)?),
        Type::Time(_) => Value::Time(i),
        Type::Timestamp(_) => Value::Timestamp(i),
        Type::Timestamptz(_) => Value::Timestamptz(i),
        _ => return Err(misplaced("an integer", ty)),
    })
}

fn from_text(bytes: &[u8], ty: &Type) -> Result<Value> {
    let read = std::str::from_utf8(bytes).map_err(|_| misplaced("text that is not UTF-8", ty))?;
    Ok(match ty {
        Type::Text | Type::Varchar(_) | Type::Char(_) | Type::Name => Value::text(read),
        Type::InternalChar | Type::Unknown | Type::Void => Value::text(read),
        Type::Numeric(_) => {
            Value::Numeric(Numeric::parse(read).map_err(|_| misplaced("other text", ty))?)
        }
        Type::Float4 | Type::Float8 if read == NAN => Value::Float(f64::NAN),
        Type::Interval(_) => text::input(read, &Type::INTERVAL, Io::stored())?,
        Type::Uuid => {
            let id = uuid::Uuid::try_parse(read).map_err(|_| misplaced("other text", ty))?;
            Value::Uuid(id.into_bytes())
        }
        Type::Json => Value::Json(Arc::from(read)),
        Type::Jsonb => Value::Jsonb(Arc::from(read)),
        Type::Defined(_) if ty.is_hstore() || ty.is_opaque() => Value::text(read),
        Type::Defined(_) if ty.is_enum() => Value::Enum(Arc::from(read)),
        Type::Defined(_) if ty.is_ascii_citext() => Value::AsciiCitext(Arc::from(read)),
        Type::Defined(_) if ty.is_citext() => Value::Citext(Arc::from(read)),
        Type::Array(_)
        | Type::Record
        | Type::Row(_)
        | Type::Int2Vector
        | Type::OidVector
        | Type::Packed(..)
        | Type::Defined(_) => {
            let mut value = from_hex(read).ok_or_else(|| misplaced("other text", ty))?;
            if let Value::Array(array) = &mut value {
                Arc::make_mut(array).element = array.element_in(ty).clone();
            }
            value
        }
        _ => return Err(misplaced("text", ty)),
    })
}

fn misplaced(found: &str, ty: &Type) -> Error {
    Error::new(
        SqlState::DATA_CORRUPTED,
        format!("the database holds {found} where {ty} belongs"),
    )
}

/// The canonical encoding as hexadecimal text. Text is needed because SQLite
/// does not use collations for blobs.
fn to_hex(value: &Value) -> String {
    const DIGITS: &[u8; 16] = b"0123456789abcdef";
    let mut bytes = Vec::new();
    encode::encode_value(value, &mut bytes);
    let mut out = String::with_capacity(bytes.len() * 2);
    for byte in bytes {
        out.push(char::from(DIGITS[usize::from(byte >> 4)]));
        out.push(char::from(DIGITS[usize::from(byte & 15)]));
    }
    out
}

/// Decodes the stored form of an array or record. `None` for other text.
pub(super) fn from_hex(text: &str) -> Option<Value> {
    let (pairs, []) = text.as_bytes().as_chunks::<2>() else {
        return None;
    };
    // Neither loop has a branch, so both can be vectorized.
    if text.bytes().filter(u8::is_ascii_hexdigit).count() != text.len() {
        return None;
    }
    let digit = |byte: u8| (byte & 15) + 9 * (byte >> 6);
    let bytes: Vec<_> = pairs
        .iter()
        .map(|[high, low]| (digit(*high) << 4) | digit(*low))
        .collect();
    let mut input = bytes.as_slice();
    let value = encode::decode_value(&mut input).ok()?;
    input.is_empty().then_some(value)
}

/// The collation that makes SQLite compare values of this type as PostgreSQL
/// does. `None` if none is needed.
pub fn collation(ty: &Type) -> Option<&'static str> {
    match ty {
        Type::Numeric(_) => Some("pyql_numeric"),
        Type::Interval(_) => Some("pyql_interval"),
        Type::Jsonb => Some("pyql_jsonb"),
        Type::Packed(kind, _) if !kind.is_blob() => Some("pyql_value"),
        Type::Defined(_) if ty.is_ascii_citext() => Some("NOCASE"),
        Type::Defined(_) if ty.is_citext() => Some("pyql_citext"),
        Type::Defined(_) if ty.is_composite() || ty.kind().is_some() => Some("pyql_value"),
        Type::Array(_) | Type::Record | Type::Row(_) | Type::Int2Vector | Type::OidVector => {
            Some("pyql_value")
        }
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use pyql_types::{Array, Interval};

    use rusqlite::types::Value as SqlValue;

    use super::*;

    fn stored(value: &Value) -> SqlValue {
        encode(value).as_stored().try_into().unwrap()
    }

    #[test]
    fn values_come_back() {
        let numeric = Value::Numeric(Numeric::parse("1.50").unwrap());
        let span = Value::Interval(Interval {
            months: 14,
            days: -3,
            microseconds: 4_500_000,
        });
        let list = Array::one_dimensional(Type::Int4, vec![Value::Int(1), Value::Null]);
        let cases = [
            (Value::Null, Type::Text, SqlValue::Null),
            (Value::Bool(true), Type::Bool, SqlValue::Integer(1)),
            (Value::Int(-7), Type::Int8, SqlValue::Integer(-7)),
            (Value::Float(0.5), Type::Float8, SqlValue::Real(0.5)),
            (numeric, Type::NUMERIC, SqlValue::Text("1.50".into())),
            (Value::text("é"), Type::Text, SqlValue::Text("é".into())),
            (
                Value::Bytes(Arc::from(&b"\0\xff"[..])),
                Type::Bytea,
                SqlValue::Blob(vec![0, 255]),
            ),
            (Value::Date(-1), Type::Date, SqlValue::Integer(-1)),
            (Value::Timestamp(5), Type::TIMESTAMP, SqlValue::Integer(5)),
            (
                span,
                Type::INTERVAL,
                SqlValue::Text("1 year 2 mons -3 days +00:00:04.5".into()),
            ),
            (
                Value::Uuid([0x11; 16]),
                Type::Uuid,
                SqlValue::Text("11111111-1111-1111-1111-111111111111".into()),
            ),
        ];
        for (value, ty, expected) in cases {
            let encoded = stored(&value);
            assert_eq!(encoded, expected, "{value:?}");
            assert_eq!(decode((&encoded).into(), &ty).unwrap(), value);
        }
        let list = Value::Array(Arc::new(list));
        let encoded = stored(&list);
        let ty = Type::Array(Box::new(Type::Int4));
        assert_eq!(decode((&encoded).into(), &ty).unwrap(), list);
        assert_eq!(
            stored(&Value::Float(f64::NAN)),
            SqlValue::Text("NaN".into())
        );
    }

    #[test]
    fn rubbish_is_an_error() {
        let cases = [
            (SqlValue::Text("x".into()), Type::Int4),
            (SqlValue::Text("x".into()), Type::Float8),
            (SqlValue::Text("x".into()), Type::Uuid),
            (SqlValue::Text("0".into()), Type::Record),
            (SqlValue::Text("zz".into()), Type::Record),
            (SqlValue::Blob(vec![1]), Type::Text),
            (SqlValue::Real(0.5), Type::Int4),
            (SqlValue::Integer(1 << 40), Type::Date),
        ];
        for (encoded, ty) in cases {
            assert!(
                decode((&encoded).into(), &ty).is_err(),
                "{encoded:?} as {ty}"
            );
        }
    }
}
