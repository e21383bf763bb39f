//! Values, independent of any engine.

use std::borrow::Cow;
use std::sync::Arc;

use pyql_macros::Msgpack;
use serde::{Deserialize, Serialize};

use super::interval::Interval;
use super::numeric::Numeric;
use super::packed::Kind;
use super::ty::Type;
use crate::datetime::timetz::Timetz;

/// The maximum size of a value in bytes; the same as in PostgreSQL.
pub const MAXIMUM_BYTES: usize = 1 << 30;

/// One value. Its exact [`Type`] comes from the column or expression; the
/// variant determines only the family (an `Int` may be an int2, int4, int8 or
/// an oid).
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Msgpack)]
pub enum Value {
    /// SQL's NULL, of any type.
    Null,
    /// `boolean`.
    Bool(bool),
    /// int2, int4, int8, oid and the reg types.
    Int(i64),
    /// float4 (already rounded to that precision) and float8. Negative zero
    /// occurs only in expressions.
    Float(f64),
    /// An exact decimal number, NaN or an infinity.
    Numeric(Numeric),
    /// text, varchar, char (without its padding), name, "char", unknown.
    Text(Arc<str>),
    /// `bytea`.
    Bytes(Arc<[u8]>),
    /// Days since 2000-01-01; `i32::MIN`/`MAX` are -infinity/infinity.
    Date(i32),
    /// Microseconds since midnight, 24:00:00 included.
    Time(i64),
    /// Microseconds since 2000-01-01 00:00; `i64::MIN`/`MAX` are -infinity/infinity.
    Timestamp(i64),
    /// Microseconds since 2000-01-01 00:00 UTC; infinities as in `Timestamp`.
    Timestamptz(i64),
    /// Months, days and microseconds.
    Interval(Interval),
    /// The bytes in the order in which they are printed.
    Uuid([u8; 16]),
    /// The text exactly as it was entered.
    Json(Arc<str>),
    /// The text as PostgreSQL prints a jsonb: keys sorted, whitespace
    /// normalised.
    Jsonb(Arc<str>),
    /// An array with its dimensions.
    Array(Arc<Array>),
    /// A row value, or a value of a composite type.
    Record(Arc<[Value]>),
    /// The rank and text of a label; see [`super::label`].
    Enum(Arc<str>),
    /// Text that keeps its case, but is compared without regard to case.
    Citext(Arc<str>),
    /// A time of day with an offset from UTC.
    Timetz(Timetz),
    /// The parts of a value of a type of [`super::packed`].
    Packed(Kind, Arc<[Value]>),
    /// Like `Citext`, but only the letters of ASCII have a case.
    AsciiCitext(Arc<str>),
}

/// An array value: PostgreSQL's dimensions, lower bounds and elements in row-major order.
#[derive(Clone, Debug, Serialize, Deserialize, Msgpack)]
pub struct Array {
    /// The element type. After encoding it is only approximate; see [`Array::element_in`].
    #[serde(serialize_with = "serialize_element")]
    pub element: Type,
    /// (length, lower bound) of each dimension; empty for the empty array.
    pub dimensions: Vec<(i32, i32)>,
    /// The elements of all dimensions, in row-major order.
    pub values: Vec<Value>,
}

/// The values of a table's row in column order, or of a result row.
pub type Row = Vec<Value>;

impl Value {
    /// Builds a [`Value::Text`] from any kind of string.
    pub fn text(text: impl Into<Arc<str>>) -> Value {
        Value::Text(text.into())
    }

    /// Whether this is NULL itself. A row of NULLs is not.
    pub fn is_null(&self) -> bool {
        matches!(self, Value::Null)
    }

    /// Like [`Value::has_form_of`], but also for the fields of records where these are known.
    pub fn is_of(&self, ty: &Type) -> bool {
        self.has_form_of(ty)
            && match (self, ty.fields(), ty) {
                (Value::Record(values), Some(fields), _) => {
                    let mut pairs = values.iter().zip(fields.iter());
                    values.len() == fields.len()
                        && pairs.all(|(value, field)| value.is_of(&field.1))
                }
                (Value::Array(array), _, Type::Array(element)) => {
                    let element = element.by_itself();
                    array.values.iter().all(|value| value.is_of(element))
                }
                _ => true,
            }
    }

    /// Whether the value has the form that values of a type have; NULL always does. Lengths and
    /// ranges are not checked, nor the parts of records and packed values.
    pub fn has_form_of(&self, ty: &Type) -> bool {
        match self {
            Value::Null => true,
            Value::Bool(_) => *ty == Type::Bool,
            Value::Int(_) => ty.is_integer() || ty.is_reg() || *ty == Type::Oid,
            Value::Float(_) => matches!(ty, Type::Float4 | Type::Float8),
            Value::Numeric(_) => matches!(ty, Type::Numeric(_)),
            Value::Text(_) => ty.is_string() || ty.is_hstore() || ty.is_opaque(),
            Value::Bytes(_) => *ty == Type::Bytea,
            Value::Date(_) => *ty == Type::Date,
            Value::Time(_) => matches!(ty, Type::Time(_)),
            Value::Timetz(_) => matches!(ty, Type::Timetz(_)),
            Value::Timestamp(_) => matches!(ty, Type::Timestamp(_)),
            Value::Timestamptz(_) => matches!(ty, Type::Timestamptz(_)),
            Value::Interval(_) => matches!(ty, Type::Interval(_)),
            Value::Uuid(_) => *ty == Type::Uuid,
            Value::Json(_) => *ty == Type::Json,
            Value::Jsonb(_) => *ty == Type::Jsonb,
            Value::Enum(_) => ty.is_enum(),
            Value::Citext(_) => ty.is_citext() && !ty.is_ascii_citext(),
            Value::AsciiCitext(_) => ty.is_ascii_citext(),
            Value::Record(_) => ty.is_composite() || ty.is_record(),
            Value::Packed(kind, _) => ty.kind() == Some(*kind),
            Value::Array(array) => {
                let element = match ty {
                    Type::Array(element) => element.by_itself(),
                    Type::Int2Vector | Type::OidVector => &Type::Int8,
                    _ => return false,
                };
                array.is_complete() && array.values.iter().all(|value| value.has_form_of(element))
            }
        }
    }

    /// The approximate heap memory of the value in bytes, without the `Value`
    /// itself.
    pub fn heap_bytes(&self) -> usize {
        match self {
            Value::Text(text) | Value::Json(text) | Value::Jsonb(text) => text.len(),
            Value::Enum(text) | Value::Citext(text) | Value::AsciiCitext(text) => text.len(),
            Value::Bytes(bytes) => bytes.len(),
            Value::Numeric(number) => number.heap_bytes(),
            Value::Array(array) => row_bytes(&array.values),
            Value::Record(fields) | Value::Packed(_, fields) => row_bytes(fields),
            _ => 0,
        }
    }
}

/// The approximate memory that values take in bytes, heap memory included.
pub fn row_bytes(values: &[Value]) -> usize {
    let heap = values.iter().map(Value::heap_bytes).sum::<usize>();
    size_of_val(values) + heap
}

/// The approximate size of values in bytes when they are stored or sent.
pub fn estimated_bytes(values: &[Value]) -> usize {
    let value = |value: &Value| match value {
        Value::Text(text) | Value::Json(text) | Value::Jsonb(text) => text.len() + 5,
        Value::Enum(text) | Value::Citext(text) | Value::AsciiCitext(text) => text.len() + 5,
        Value::Bytes(bytes) => bytes.len() + 5,
        Value::Numeric(number) => number.text_bytes().max(24),
        Value::Uuid(_) => 24,
        Value::Array(array) => 32 + estimated_bytes(&array.values),
        Value::Record(values) | Value::Packed(_, values) => 32 + estimated_bytes(values),
        _ => 9,
    };
    values.iter().map(value).sum()
}

fn serialize_element<S: serde::Serializer>(element: &Type, to: S) -> Result<S::Ok, S::Error> {
    element.encoded_element().serialize(to)
}

impl PartialEq for Array {
    fn eq(&self, other: &Array) -> bool {
        self.dimensions == other.dimensions && self.values == other.values
    }
}

impl Array {
    /// Whether the array has as many elements as its dimensions say.
    fn is_complete(&self) -> bool {
        let multiply = |count: usize, (length, _): &(i32, i32)| {
            count.checked_mul(usize::try_from(*length).ok()?)
        };
        let first = usize::from(!self.dimensions.is_empty());
        self.dimensions.iter().try_fold(first, multiply) == Some(self.values.len())
    }

    /// The array as it is compared: elements of bpchar lose their trailing blanks.
    pub fn unpadded(&self) -> Cow<'_, Array> {
        let mut array = Cow::Borrowed(self);
        if matches!(self.element, Type::Char(_)) {
            for (position, value) in self.values.iter().enumerate() {
                if let Value::Text(text) = value
                    && text.ends_with(' ')
                {
                    array.to_mut().values[position] = Value::text(text.trim_end_matches(' '));
                }
            }
        }
        array
    }

    /// The exact type of the elements, if the array is a value of type `ty`.
    pub fn element_in<'a>(&'a self, ty: &'a Type) -> &'a Type {
        match ty.by_itself() {
            Type::Array(element) if !matches!(**element, Type::Record | Type::Char(None)) => {
                element
            }
            _ => &self.element,
        }
    }

    /// A one-dimensional array with lower bound 1; without values it has no
    /// dimensions.
    pub fn one_dimensional(element: Type, values: Vec<Value>) -> Array {
        let dimensions = if values.is_empty() {
            Vec::new()
        } else {
            vec![(values.len() as i32, 1)]
        };
        Array {
            element,
            dimensions,
            values,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_fields_of_records_are_checked() {
        let ty = Type::Row(Arc::from([("a".to_owned(), Type::Int4)]));
        let fits = |values: &[Value]| Value::Record(Arc::from(values)).is_of(&ty);
        assert!(fits(&[Value::Int(1)]));
        assert!(!fits(&[Value::text("1")]));
        assert!(!fits(&[]));
    }
}
