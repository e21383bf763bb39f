//! The comparisons and casts that SQLite evaluates itself. Only these can search an index.

use pyql_expression::expression::{Expression, ExpressionKind};
use pyql_expression::function::FunctionRef;
use pyql_types::{Type, Value};

/// Whether values of the type are stored as TEXT and ordered by bytes, so that
/// no other collation may apply to them.
pub fn is_text_ordered(ty: &Type) -> bool {
    matches!(
        class(ty),
        Some(
            StorageClass::Text
                | StorageClass::Enum
                | StorageClass::Uuid
                | StorageClass::Float
                | StorageClass::Json
        )
    )
}

/// A group of types that are stored alike, so that SQLite compares their values as PostgreSQL
/// does.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StorageClass {
    /// `boolean`.
    Bool,
    /// Integers of any width.
    Integer,
    /// Floating-point numbers.
    Float,
    /// Exact decimal numbers.
    Numeric,
    /// Strings that compare by their bytes.
    Text,
    /// Binary strings, such as `bytea`.
    Bytes,
    /// Calendar days.
    Date,
    /// `time without time zone`.
    Time,
    /// `time with time zone`.
    Timetz,
    /// `timestamp without time zone`.
    Timestamp,
    /// `timestamp with time zone`.
    Timestamptz,
    /// Spans of time.
    Interval,
    /// 128-bit identifiers.
    Uuid,
    /// JSON as it was written.
    Json,
    /// Normalized JSON.
    Jsonb,
    /// Arrays, such as `integer[]`.
    Array,
    /// The values of enum types.
    Enum,
    /// Strings that compare without regard to case.
    Citext,
}

/// The storage class of a type; `None` if SQLite cannot compare its values.
pub fn class(ty: &Type) -> Option<StorageClass> {
    Some(match ty {
        Type::Bool => StorageClass::Bool,
        Type::Int2 | Type::Int4 | Type::Int8 | Type::Oid => StorageClass::Integer,
        Type::Regclass
        | Type::Regtype
        | Type::Regproc
        | Type::Regnamespace
        | Type::Regprocedure
        | Type::Regrole
        | Type::Regoperator
        | Type::Regdictionary => StorageClass::Integer,
        Type::Float4 | Type::Float8 => StorageClass::Float,
        Type::Numeric(_) => StorageClass::Numeric,
        Type::Text | Type::Varchar(_) | Type::Char(_) => StorageClass::Text,
        Type::Name | Type::InternalChar | Type::Unknown => StorageClass::Text,
        Type::Bytea => StorageClass::Bytes,
        Type::Date => StorageClass::Date,
        Type::Time(_) => StorageClass::Time,
        Type::Timetz(_) => StorageClass::Timetz,
        Type::Timestamp(_) => StorageClass::Timestamp,
        Type::Timestamptz(_) => StorageClass::Timestamptz,
        Type::Interval(_) => StorageClass::Interval,
        Type::Uuid => StorageClass::Uuid,
        Type::Json => StorageClass::Json,
        Type::Jsonb => StorageClass::Jsonb,
        Type::Array(_) | Type::Int2Vector | Type::OidVector => StorageClass::Array,
        Type::Defined(_) if ty.is_enum() => StorageClass::Enum,
        Type::Defined(_) if ty.is_citext() => StorageClass::Citext,
        Type::Defined(_) if ty.is_hstore() || ty.is_opaque() => StorageClass::Text,
        Type::Defined(_) => StorageClass::Array,
        Type::Packed(kind, _) if kind.has_order() && kind.is_blob() => StorageClass::Bytes,
        Type::Packed(kind, _) if kind.has_order() => StorageClass::Array,
        Type::Record | Type::Row(_) | Type::Void | Type::Packed(..) => return None,
    })
}

/// The SQLite operator that is equivalent to a comparison function for these
/// types.
pub fn comparison(function: FunctionRef, left: &Type, right: &Type) -> Option<&'static str> {
    let symbol = match function.operator? {
        "=" => "=",
        "<>" => "<>",
        "<" => "<",
        "<=" => "<=",
        ">" => ">",
        ">=" => ">=",
        _ => return None,
    };
    let kind = class(left)?;
    (Some(kind) == class(right)).then_some(symbol)
}

/// Whether SQLite can compare values of the type, with the type's collation.
pub fn aggregate_class(ty: &Type) -> bool {
    class(ty).is_some()
}

/// How SQLite does a cast.
pub enum NativeCast {
    /// Both types are stored in the same way, so no conversion is needed.
    Same,
    /// By `CAST(… AS REAL)`.
    Real,
    /// By `CAST(… AS TEXT)`.
    Text,
}

/// Whether this is a cast of an integer to the same or a larger type.
pub fn is_same_integer(from: &Type, to: &Type) -> bool {
    let integer = matches!(to, Type::Int2 | Type::Int4 | Type::Int8);
    integer && matches!(native_cast(from, to), Some(NativeCast::Same))
}

/// The equivalent of a cast in SQLite. `None` if the cast can fail or if SQLite
/// gives another result.
pub fn native_cast(from: &Type, to: &Type) -> Option<NativeCast> {
    use Type as T;
    Some(match (from, to) {
        (T::Int2, T::Int2 | T::Int4 | T::Int8) => NativeCast::Same,
        (T::Int4, T::Int4 | T::Int8) | (T::Int8, T::Int8) => NativeCast::Same,
        (T::Oid, T::Oid | T::Int8) => NativeCast::Same,
        (_, T::Oid | T::Int8) if from.is_reg() => NativeCast::Same,
        (T::Float4, T::Float4 | T::Float8) | (T::Float8, T::Float8) => NativeCast::Same,
        (T::Text | T::Varchar(_) | T::Char(Some(_)) | T::Name, T::Text | T::Varchar(None)) => {
            NativeCast::Same
        }
        (T::Numeric(_), T::Numeric(None)) | (T::Interval(_), T::Interval(None)) => NativeCast::Same,
        (T::Timestamp(_), T::Timestamp(None)) => NativeCast::Same,
        (T::Timestamptz(_), T::Timestamptz(None)) => NativeCast::Same,
        (T::Int2 | T::Int4 | T::Int8, T::Float8) => NativeCast::Real,
        (T::Int2 | T::Int4 | T::Int8, T::Numeric(None) | T::Text | T::Varchar(None)) => {
            NativeCast::Text
        }
        _ => return None,
    })
}

/// Whether the expression is a bpchar that may end with blanks. The values of
/// char(n) columns, parameters and most constants are stored without them.
pub fn keeps_blanks(expression: &Expression) -> bool {
    let is_kept_without = match &expression.kind {
        ExpressionKind::Constant(Value::Text(text)) => !text.ends_with(' '),
        kind => matches!(
            kind,
            ExpressionKind::Constant(_) | ExpressionKind::Parameter(_)
        ),
    };
    expression.ty == Type::Char(None) && !is_kept_without
}

/// Whether SQLite compares values of the type through a collation. It does so only for columns and
/// values that are the same for all rows; computed ones are compared where they are computed.
pub(crate) fn has_collation(ty: &Type) -> bool {
    use StorageClass::{Array, Citext, Interval, Jsonb, Numeric};
    matches!(class(ty), Some(Array | Citext | Interval | Jsonb | Numeric))
}
