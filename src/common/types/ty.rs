//! The types, independent of any engine: PostgreSQL's, with their names, oids and
//! modifiers.

use std::fmt;
use std::sync::Arc;

use pyql_macros::Msgpack;
use serde::{Deserialize, Serialize};

use super::interval::IntervalModifier;
use super::opaque::Opaque;
use super::packed::{Kind, Subtype};

/// A data type with its modifier.
///
/// Some appear only in expressions and in the system catalogs; see [`Type::is_storable`].
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize, Msgpack)]
pub enum Type {
    /// `boolean`.
    Bool,
    /// `smallint`.
    Int2,
    /// `integer`.
    Int4,
    /// `bigint`.
    Int8,
    /// `real`.
    Float4,
    /// `double precision`.
    Float8,
    /// Precision (1 to 1000) and scale (-1000 to 1000), if limited.
    Numeric(Option<(u16, i16)>),
    /// A string without a declared length.
    Text,
    /// The maximum number of characters, if limited.
    Varchar(Option<u32>),
    /// The exact number of characters, padded with blanks; with `None` the
    /// trailing blanks are part of the value.
    Char(Option<u32>),
    /// A string of bytes.
    Bytea,
    /// A calendar day without a time.
    Date,
    /// Digits after the decimal point of the seconds, 0 to 6, if limited. The
    /// same applies to the next two types.
    Time(Option<u8>),
    /// `timestamp(p) without time zone`.
    Timestamp(Option<u8>),
    /// `timestamp(p) with time zone`.
    Timestamptz(Option<u8>),
    /// `interval`, with its fields and precision if they are limited.
    Interval(Option<IntervalModifier>),
    /// A 128-bit identifier.
    Uuid,
    /// JSON that keeps its text as it was entered.
    Json,
    /// JSON in canonical form.
    Jsonb,

    /// An unsigned 32-bit object identifier.
    Oid,
    /// An identifier of at most 63 bytes, as in the system catalogs.
    Name,
    /// The one-byte type that PostgreSQL writes as `"char"`.
    InternalChar,
    /// The oid of a relation, printed as its name.
    Regclass,
    /// The oid of a type, printed as its name.
    Regtype,
    /// The oid of a function, printed as its name.
    Regproc,
    /// The oid of a schema, printed as its name.
    Regnamespace,
    /// A function with its argument types.
    Regprocedure,
    /// The oid of a role, printed as its name.
    Regrole,
    /// A list of `int2`, as in `pg_index.indkey`.
    Int2Vector,
    /// A list of oids, as in `pg_proc.proargtypes`.
    OidVector,
    /// An array of this element type, with any number of dimensions.
    Array(Box<Type>),
    /// A row value such as `(1, 'a')`.
    Record,
    /// A row value whose fields' names and types are known.
    Row(Arc<[(String, Type)]>),
    /// A string literal or parameter whose type the context has not fixed.
    Unknown,
    /// The result of a function that returns nothing.
    Void,
    /// A type that the data cluster defines.
    Defined(Arc<Defined>),
    /// `time with time zone`, with the same modifier as `Time`.
    Timetz(Option<u8>),
    /// One of the types of [`super::packed`], with the n of `bit(n)` or `vector(n)`.
    Packed(Kind, Option<u32>),
    /// An operator with its operand types.
    Regoperator,
    /// A dictionary of text search.
    Regdictionary,
}

/// A type of CREATE TYPE, CREATE DOMAIN or CREATE EXTENSION, with all that is needed to read
/// and print its values.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize, Msgpack)]
pub struct Defined {
    /// The type's oid. Its array type has `oid + 1`, and its relation `oid + 2`.
    pub oid: u32,
    /// The name, without schema or quotes.
    pub name: String,
    /// The type's name in stored expressions, quoted and qualified as necessary.
    pub stored_name: String,
    /// The kind of type, with its labels, fields or base type.
    pub shape: Shape,
}

/// The structure of a [`Defined`] type.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize, Msgpack)]
pub enum Shape {
    /// The labels in their order.
    Enum(Vec<Label>),
    /// `CREATE TYPE … AS (…)`, or the row type of a relation.
    Composite {
        /// The name and type of each field, in order.
        fields: Arc<[(String, Type)]>,
        /// The attribute of each field.
        attributes: Vec<Attribute>,
    },
    /// A domain over this type. It occurs only in declarations: values and expressions have
    /// the [`Type::base`].
    Domain(Type),
    /// Text that is compared without regard to case.
    Citext,
    /// Keys with values; see [`super::hstore`].
    Hstore,
    /// `CREATE TYPE … AS RANGE`.
    Range(Subtype),
    /// The multirange of this range type.
    Multirange(Type),
    /// A packed type of an extension. It occurs only in the schema's list of types: columns and
    /// expressions have a [`Type::Packed`].
    Packed(Kind),
    /// The `citext` of a source with `LC_CTYPE` C, in which only the letters of ASCII have a case.
    AsciiCitext,
    /// A type that only a PostgreSQL source knows; see [`super::opaque`].
    Opaque(Opaque),
}

/// A label of an enum.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize, Msgpack)]
pub struct Label {
    /// The oid in `pg_enum`.
    pub oid: u32,
    /// The bits of the float `pg_enum.enumsortorder`, which is only shown.
    pub sort_order: u32,
    /// The label's rank and text; see [`super::label`].
    pub value: Arc<str>,
}

/// What a field of a composite type has besides its name and type.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize, Msgpack)]
pub struct Attribute {
    /// `pg_attribute.attnum`.
    pub number: u16,
    /// The domain, or array of a domain, with which it was declared.
    pub domain: Option<Type>,
}

impl Type {
    /// `numeric` without precision and scale.
    pub const NUMERIC: Type = Type::Numeric(None);
    /// `varchar` without a length limit.
    pub const VARCHAR: Type = Type::Varchar(None);
    /// `time` without a declared precision.
    pub const TIME: Type = Type::Time(None);
    /// `timestamp` without a declared precision.
    pub const TIMESTAMP: Type = Type::Timestamp(None);
    /// `timestamptz` without a declared precision.
    pub const TIMESTAMPTZ: Type = Type::Timestamptz(None);
    /// `interval` with all fields.
    pub const INTERVAL: Type = Type::Interval(None);

    /// A type by its catalog name, without a modifier.
    pub fn named(name: &str) -> Option<Type> {
        Some(match name {
            "bool" => Type::Bool,
            "int2" => Type::Int2,
            "int4" => Type::Int4,
            "int8" => Type::Int8,
            "float4" => Type::Float4,
            "float8" => Type::Float8,
            "numeric" => Type::NUMERIC,
            "text" => Type::Text,
            "varchar" => Type::VARCHAR,
            "bpchar" => Type::Char(None),
            "char" => Type::InternalChar,
            "bytea" => Type::Bytea,
            "date" => Type::Date,
            "time" => Type::TIME,
            "timetz" => Type::Timetz(None),
            "timestamp" => Type::TIMESTAMP,
            "timestamptz" => Type::TIMESTAMPTZ,
            "interval" => Type::INTERVAL,
            "uuid" => Type::Uuid,
            "json" => Type::Json,
            "jsonb" => Type::Jsonb,
            "oid" => Type::Oid,
            "name" => Type::Name,
            "regclass" => Type::Regclass,
            "regtype" => Type::Regtype,
            "regproc" => Type::Regproc,
            "regnamespace" => Type::Regnamespace,
            "regprocedure" => Type::Regprocedure,
            "regrole" => Type::Regrole,
            "regoperator" => Type::Regoperator,
            "regdictionary" => Type::Regdictionary,
            "int2vector" => Type::Int2Vector,
            "oidvector" => Type::OidVector,
            "record" => Type::Record,
            "unknown" => Type::Unknown,
            "void" => Type::Void,
            _ => Type::Packed(Kind::named(name)?, None),
        })
    }

    /// PostgreSQL's oid of this type.
    pub fn oid(&self) -> u32 {
        match self {
            Type::Bool => 16,
            Type::Bytea => 17,
            Type::InternalChar => 18,
            Type::Name => 19,
            Type::Int8 => 20,
            Type::Int2 => 21,
            Type::Int2Vector => 22,
            Type::Int4 => 23,
            Type::Regproc => 24,
            Type::Text => 25,
            Type::Oid => 26,
            Type::OidVector => 30,
            Type::Json => 114,
            Type::Float4 => 700,
            Type::Float8 => 701,
            Type::Unknown => 705,
            Type::Char(_) => 1042,
            Type::Varchar(_) => 1043,
            Type::Date => 1082,
            Type::Time(_) => 1083,
            Type::Timetz(_) => 1266,
            Type::Timestamp(_) => 1114,
            Type::Timestamptz(_) => 1184,
            Type::Interval(_) => 1186,
            Type::Numeric(_) => 1700,
            Type::Regclass => 2205,
            Type::Regtype => 2206,
            Type::Record | Type::Row(_) => 2249,
            Type::Void => 2278,
            Type::Uuid => 2950,
            Type::Jsonb => 3802,
            Type::Regnamespace => 4089,
            Type::Regprocedure => 2202,
            Type::Regrole => 4096,
            Type::Regoperator => 2204,
            Type::Regdictionary => 3769,
            Type::Array(element) => element.array_oid(),
            Type::Defined(defined) => defined.oid,
            Type::Packed(kind, _) => kind.oid(),
        }
    }

    /// PostgreSQL's oid of the array type over this type; 0 where there is none.
    pub fn array_oid(&self) -> u32 {
        match self {
            Type::Bool => 1000,
            Type::Bytea => 1001,
            Type::InternalChar => 1002,
            Type::Name => 1003,
            Type::Int2 => 1005,
            Type::Int2Vector => 1006,
            Type::Int4 => 1007,
            Type::Regproc => 1008,
            Type::Text => 1009,
            Type::OidVector => 1013,
            Type::Char(_) => 1014,
            Type::Varchar(_) => 1015,
            Type::Int8 => 1016,
            Type::Float4 => 1021,
            Type::Float8 => 1022,
            Type::Oid => 1028,
            Type::Timestamp(_) => 1115,
            Type::Date => 1182,
            Type::Time(_) => 1183,
            Type::Timetz(_) => 1270,
            Type::Timestamptz(_) => 1185,
            Type::Interval(_) => 1187,
            Type::Json => 199,
            Type::Numeric(_) => 1231,
            Type::Regclass => 2210,
            Type::Regtype => 2211,
            Type::Record | Type::Row(_) => 2287,
            Type::Uuid => 2951,
            Type::Jsonb => 3807,
            Type::Regnamespace => 4090,
            Type::Regprocedure => 2207,
            Type::Regrole => 4097,
            Type::Regoperator => 2209,
            Type::Regdictionary => 3770,
            Type::Array(_) | Type::Unknown | Type::Void => 0,
            Type::Defined(defined) => defined.oid + 1,
            Type::Packed(kind, _) => kind.array_oid(),
        }
    }

    /// The type with this oid, without a modifier; `None` if it is not
    /// supported.
    pub fn from_oid(oid: u32) -> Option<Type> {
        Type::built_in().find(|ty| ty.oid() == oid).or_else(|| {
            let element = Type::built_in().find(|ty| ty.array_oid() == oid && oid != 0);
            element.map(|ty| Type::Array(Box::new(ty)))
        })
    }

    /// All built-in types except arrays, without modifiers.
    pub fn built_in() -> impl Iterator<Item = Type> {
        static ALL: [Type; 36] = [
            Type::Bool,
            Type::Bytea,
            Type::InternalChar,
            Type::Name,
            Type::Int8,
            Type::Int2,
            Type::Int2Vector,
            Type::Int4,
            Type::Regproc,
            Type::Text,
            Type::Oid,
            Type::OidVector,
            Type::Json,
            Type::Float4,
            Type::Float8,
            Type::Unknown,
            Type::Char(None),
            Type::Varchar(None),
            Type::Date,
            Type::TIME,
            Type::Timetz(None),
            Type::TIMESTAMP,
            Type::TIMESTAMPTZ,
            Type::INTERVAL,
            Type::NUMERIC,
            Type::Regclass,
            Type::Regtype,
            Type::Record,
            Type::Void,
            Type::Uuid,
            Type::Jsonb,
            Type::Regnamespace,
            Type::Regprocedure,
            Type::Regrole,
            Type::Regoperator,
            Type::Regdictionary,
        ];
        let packed = Kind::all().map(|kind| Type::Packed(kind, None));
        ALL.iter().cloned().chain(packed)
    }

    /// PostgreSQL's `atttypmod`: -1 without a modifier.
    pub fn modifier(&self) -> i32 {
        match self {
            Type::Numeric(Some((precision, scale))) => {
                ((i32::from(*precision) << 16) | (i32::from(*scale) & 0x7ff)) + 4
            }
            Type::Varchar(Some(n)) | Type::Char(Some(n)) => *n as i32 + 4,
            Type::Time(Some(p))
            | Type::Timetz(Some(p))
            | Type::Timestamp(Some(p))
            | Type::Timestamptz(Some(p)) => i32::from(*p),
            Type::Interval(Some(modifier)) => modifier.number(),
            Type::Packed(_, Some(length)) => *length as i32,
            Type::Array(element) => element.modifier(),
            other => other.opaque().map_or(-1, Opaque::modifier_number),
        }
    }

    /// `pg_type.typlen`: the size in bytes, or a negative number if it varies.
    pub fn length(&self) -> i16 {
        match self {
            Type::Bool | Type::InternalChar => 1,
            Type::Int2 => 2,
            Type::Int4 | Type::Float4 | Type::Date | Type::Oid => 4,
            Type::Void => 4,
            ty if ty.is_reg() => 4,
            Type::Int8 | Type::Float8 | Type::Time(_) => 8,
            Type::Timestamp(_) | Type::Timestamptz(_) => 8,
            Type::Interval(_) | Type::Uuid => 16,
            Type::Name => 64,
            Type::Timetz(_) => 12,
            Type::Unknown => -2,
            Type::Packed(kind, _) => kind.length(),
            Type::Defined(defined) => match &defined.shape {
                Shape::Enum(_) => 4,
                Shape::Domain(over) => over.length(),
                _ => -1,
            },
            _ => -1,
        }
    }

    /// This type without its modifier, arrays included.
    pub fn without_modifier(&self) -> Type {
        match self {
            Type::Numeric(_) => Type::NUMERIC,
            Type::Varchar(_) => Type::VARCHAR,
            Type::Char(_) => Type::Char(None),
            Type::Time(_) => Type::TIME,
            Type::Timetz(_) => Type::Timetz(None),
            Type::Timestamp(_) => Type::TIMESTAMP,
            Type::Timestamptz(_) => Type::TIMESTAMPTZ,
            Type::Interval(_) => Type::INTERVAL,
            Type::Array(element) => Type::Array(Box::new(element.without_modifier())),
            Type::Row(_) => Type::Record,
            Type::Packed(kind, _) => Type::Packed(*kind, None),
            Type::Defined(_) => self.with_opaque_modifier(None),
            other => other.clone(),
        }
    }

    /// Whether each value of this type is also one of `wider`, with the same digits or characters.
    pub fn widens_to(&self, wider: &Type) -> bool {
        use Type::{Int2, Int4, Int8, Numeric, Text, Time, Timestamp, Timestamptz, Varchar};
        match (self, wider) {
            (Int2, Int2 | Int4 | Int8) | (Int4, Int4 | Int8) | (Int8, Int8) => true,
            (Text | Varchar(_), Text | Varchar(None)) | (Numeric(_), Numeric(None)) => true,
            (Varchar(Some(old)), Varchar(Some(new))) => old <= new,
            (Numeric(Some(old)), Numeric(Some(new))) => old.0 <= new.0 && old.1 == new.1,
            (Time(old), Time(new))
            | (Timestamp(old), Timestamp(new))
            | (Timestamptz(old), Timestamptz(new)) => old.unwrap_or(6) <= new.unwrap_or(6),
            _ => false,
        }
    }

    /// Whether the types are equal apart from their modifiers.
    pub fn same_base(&self, other: &Type) -> bool {
        self.oid() == other.oid()
    }

    /// The type as which a value is read so that plain bpchar keeps its trailing blanks.
    pub fn keeping_blanks(&self) -> &Type {
        match self {
            Type::Char(None) => &Type::Text,
            other => other,
        }
    }

    /// Whether a stored column may have this type.
    pub fn is_storable(&self) -> bool {
        match self {
            Type::Defined(_) => return true,
            // The oids of configurations differ between the databases of replicas.
            Type::Packed(kind, _) => {
                return !matches!(
                    kind,
                    Kind::Regconfig | Kind::Refcursor | Kind::Jsonpath | Kind::Tid
                );
            }
            Type::Array(element) => return element.is_storable(),
            _ => {}
        }
        matches!(
            self,
            Type::Bool
                | Type::Int2
                | Type::Int4
                | Type::Int8
                | Type::Float4
                | Type::Float8
                | Type::Numeric(_)
                | Type::Text
                | Type::Varchar(_)
                | Type::Char(_)
                | Type::Bytea
                | Type::Date
                | Type::Time(_)
                | Type::Timetz(_)
                | Type::Timestamp(_)
                | Type::Timestamptz(_)
                | Type::Interval(_)
                | Type::Uuid
                | Type::Json
                | Type::Jsonb
                | Type::Oid
                | Type::Name
        )
    }

    /// Whether a column of a temporary table, which no replica stores, may have this type.
    pub fn is_storable_in_session(&self) -> bool {
        let element = self.element();
        self.is_storable()
            || element.is_reg()
            || matches!(element, Type::InternalChar | Type::Packed(Kind::Tid, _))
    }

    /// Whether this is a `reg` type: an oid that prints as the name of the
    /// object that it identifies.
    pub fn is_reg(&self) -> bool {
        matches!(
            self,
            Type::Regclass
                | Type::Regtype
                | Type::Regproc
                | Type::Regnamespace
                | Type::Regprocedure
                | Type::Regrole
                | Type::Regoperator
                | Type::Regdictionary
        )
    }

    /// Whether this is a row type, with or without known fields.
    pub fn is_record(&self) -> bool {
        matches!(self, Type::Record | Type::Row(_)) || self.is_composite()
    }

    /// The name and type of a row value's field, if known.
    pub fn field(&self, position: usize) -> Option<&(String, Type)> {
        self.fields()?.get(position)
    }

    /// Whether all values take the same few bytes.
    pub fn has_fixed_size(&self) -> bool {
        use Type::{Bool, Date, Float4, Float8, Interval, Time, Timestamp, Timestamptz, Uuid};
        matches!(
            self,
            Bool | Date | Float4 | Float8 | Interval(_) | Time(_) | Timestamp(_) | Timestamptz(_)
        ) || matches!(self, Uuid | Type::Oid | Type::Timetz(_))
            || self.is_integer()
    }

    /// Whether this is `int2`, `int4` or `int8`.
    pub fn is_integer(&self) -> bool {
        matches!(self, Type::Int2 | Type::Int4 | Type::Int8)
    }

    /// Whether this is an integer type, a floating-point type or `numeric`.
    pub fn is_number(&self) -> bool {
        self.is_integer() || matches!(self, Type::Float4 | Type::Float8 | Type::Numeric(_))
    }

    /// Whether this is `text`, `varchar`, `char`, `name` or `"char"`.
    pub fn is_string(&self) -> bool {
        matches!(
            self,
            Type::Text | Type::Varchar(_) | Type::Char(_) | Type::Name | Type::InternalChar
        )
    }

    /// `pg_type.typname`, e.g. `int4`, `_text`.
    pub fn catalog_name(&self) -> String {
        let name = match self {
            Type::Bool => "bool",
            Type::Int2 => "int2",
            Type::Int4 => "int4",
            Type::Int8 => "int8",
            Type::Float4 => "float4",
            Type::Float8 => "float8",
            Type::Numeric(_) => "numeric",
            Type::Text => "text",
            Type::Varchar(_) => "varchar",
            Type::Char(_) => "bpchar",
            Type::Bytea => "bytea",
            Type::Date => "date",
            Type::Time(_) => "time",
            Type::Timetz(_) => "timetz",
            Type::Timestamp(_) => "timestamp",
            Type::Timestamptz(_) => "timestamptz",
            Type::Interval(_) => "interval",
            Type::Uuid => "uuid",
            Type::Json => "json",
            Type::Jsonb => "jsonb",
            Type::Oid => "oid",
            Type::Name => "name",
            Type::InternalChar => "char",
            Type::Regclass => "regclass",
            Type::Regtype => "regtype",
            Type::Regproc => "regproc",
            Type::Regnamespace => "regnamespace",
            Type::Regprocedure => "regprocedure",
            Type::Regrole => "regrole",
            Type::Regoperator => "regoperator",
            Type::Regdictionary => "regdictionary",
            Type::Int2Vector => "int2vector",
            Type::OidVector => "oidvector",
            Type::Record | Type::Row(_) => "record",
            Type::Unknown => "unknown",
            Type::Void => "void",
            Type::Defined(defined) => &defined.name,
            Type::Packed(kind, _) => kind.name(),
            Type::Array(element) => return format!("_{}", element.catalog_name()),
        };
        name.to_owned()
    }
}

/// As `format_type` prints it, e.g. `character varying(20)`, `integer[]`.
impl fmt::Display for Type {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fn digits(p: &Option<u8>) -> String {
            p.map(|p| format!("({p})")).unwrap_or_default()
        }
        match self {
            Type::Bool => f.write_str("boolean"),
            Type::Int2 => f.write_str("smallint"),
            Type::Int4 => f.write_str("integer"),
            Type::Int8 => f.write_str("bigint"),
            Type::Float4 => f.write_str("real"),
            Type::Float8 => f.write_str("double precision"),
            Type::Numeric(Some((precision, scale))) => write!(f, "numeric({precision},{scale})"),
            Type::Varchar(None) => f.write_str("character varying"),
            Type::Varchar(Some(n)) => write!(f, "character varying({n})"),
            Type::Char(None) => f.write_str("bpchar"),
            Type::Char(Some(n)) => write!(f, "character({n})"),
            Type::Time(p) => write!(f, "time{} without time zone", digits(p)),
            Type::Timetz(p) => write!(f, "time{} with time zone", digits(p)),
            Type::Timestamp(p) => write!(f, "timestamp{} without time zone", digits(p)),
            Type::Timestamptz(p) => write!(f, "timestamp{} with time zone", digits(p)),
            Type::Interval(Some(modifier)) => write!(f, "interval{modifier}"),
            Type::Packed(Kind::Bit, None) => f.write_str("\"bit\""),
            Type::Packed(Kind::Bit, Some(n)) => write!(f, "bit({n})"),
            Type::Packed(Kind::Varbit, None) => f.write_str("bit varying"),
            Type::Packed(Kind::Varbit, Some(n)) => write!(f, "bit varying({n})"),
            Type::Packed(kind, Some(n)) => write!(f, "{}({n})", kind.name()),
            Type::InternalChar => f.write_str("\"char\""),
            Type::Array(element) => write!(f, "{element}[]"),
            Type::Defined(defined) => match self.opaque_modifier() {
                Some(modifier) => write!(f, "{}({modifier})", defined.stored_name),
                None => f.write_str(&defined.stored_name),
            },
            other => f.write_str(&other.catalog_name()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn oids_round_trip() {
        for oid in [
            16, 17, 20, 23, 25, 1042, 1043, 1082, 1184, 1700, 2950, 3802, 1007, 1231, 705,
        ] {
            assert_eq!(Type::from_oid(oid).map(|ty| ty.oid()), Some(oid));
        }
        assert_eq!(Type::from_oid(0), None);
        assert_eq!(Type::from_oid(603), None);
    }

    #[test]
    fn modifiers_match_postgresql() {
        assert_eq!(Type::Numeric(Some((10, 2))).modifier(), 655_366);
        assert_eq!(Type::Varchar(Some(20)).modifier(), 24);
        assert_eq!(Type::Text.modifier(), -1);
        assert_eq!(
            Type::Timestamp(Some(3)).to_string(),
            "timestamp(3) without time zone"
        );
    }
}
