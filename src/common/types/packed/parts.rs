//! Access to the parts of packed values.

use super::kind::Kind;
use crate::ty::Shape;
use crate::{Type, Value};

impl Type {
    /// A packed type without a modifier.
    pub const fn packed(kind: Kind) -> Type {
        Type::Packed(kind, None)
    }

    /// Whether this is `vector` or `halfvec`.
    pub fn is_vector(&self) -> bool {
        self.kind().is_some_and(Kind::is_vector)
    }

    /// The kind of its values, if they are packed.
    pub fn kind(&self) -> Option<Kind> {
        match (self, self.shape()) {
            (Type::Packed(kind, _), _) => Some(*kind),
            (_, Some(Shape::Range(subtype))) => Some(Kind::Range(*subtype)),
            (_, Some(Shape::Multirange(range))) => range.kind()?.subtype().map(Kind::Multirange),
            _ => None,
        }
    }
}

impl Value {
    /// A value of the type `refcursor`.
    pub fn cursor(name: &str) -> Value {
        Value::Packed(Kind::Refcursor, [Value::text(name)].into())
    }

    /// The name in a `refcursor` value; `None` for any other value.
    pub fn cursor_name(&self) -> Option<&str> {
        match (self.kind()?, self.parts()) {
            (Kind::Refcursor, [Value::Text(name)]) => Some(name),
            _ => None,
        }
    }

    /// A packed value whose only part is these bytes.
    pub fn of_bytes(kind: Kind, bytes: &[u8]) -> Value {
        Value::Packed(kind, [Value::Bytes(bytes.into())].into())
    }

    /// The type of a packed value; `None` for any other value.
    pub fn kind(&self) -> Option<Kind> {
        match self {
            Value::Packed(kind, _) => Some(*kind),
            _ => None,
        }
    }

    /// The parts of a packed value; none for other values.
    pub(super) fn parts(&self) -> &[Value] {
        match self {
            Value::Packed(_, parts) => parts,
            _ => &[],
        }
    }

    /// The part at a position, or nothing unless it consists of bytes.
    pub fn bytes_at(&self, position: usize) -> &[u8] {
        match self.parts().get(position) {
            Some(Value::Bytes(bytes)) => bytes,
            _ => &[],
        }
    }

    /// The part at a position, or 0 unless it is an integer.
    pub(super) fn integer_at(&self, position: usize) -> i64 {
        match self.parts().get(position) {
            Some(Value::Int(number)) => *number,
            _ => 0,
        }
    }
}
