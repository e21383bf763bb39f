//! The names and oids of the packed types.

use pyql_macros::Msgpack;
use serde::{Deserialize, Serialize};

/// A packed type without its modifier.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize, Msgpack)]
pub enum Kind {
    /// A document, prepared for text search.
    Tsvector,
    /// A text search query.
    Tsquery,
    /// A text search configuration.
    Regconfig,
    /// An IP address with a prefix length.
    Inet,
    /// An IP network.
    Cidr,
    /// A MAC address of six bytes.
    Macaddr,
    /// A MAC address of eight bytes.
    Macaddr8,
    /// A range, such as `int4range`.
    Range(Subtype),
    /// A set of disjoint ranges, such as `int4multirange`.
    Multirange(Subtype),
    /// A bit string of fixed length.
    Bit,
    /// A bit string of variable length.
    Varbit,
    /// An amount in cents.
    Money,
    /// An XML document or fragment.
    Xml,
    /// A point in the plane.
    Point,
    /// The name of a cursor.
    Refcursor,
    /// An SQL/JSON path.
    Jsonpath,
    /// A row address, the type of `ctid`.
    Tid,
    /// pgvector's list of numbers in single precision.
    Vector,
    /// pgvector's list of numbers in half precision.
    Halfvec,
    /// A path of labels.
    Ltree,
    /// A pattern for the labels of a path in their order.
    Lquery,
    /// A condition on which labels a path has.
    Ltxtquery,
}

/// The type of the bounds of a range.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize, Msgpack)]
pub enum Subtype {
    /// The bounds of `int4range`.
    Int4,
    /// The bounds of `int8range`.
    Int8,
    /// The bounds of `numrange`.
    Numeric,
    /// The bounds of `tsrange`.
    Timestamp,
    /// The bounds of `tstzrange`.
    Timestamptz,
    /// The bounds of `daterange`.
    Date,
    /// The built-in type with this oid, in a range type that a user has created. Such ranges are
    /// never discrete.
    Own(u16),
}

/// The first of the numbers that encoded values have for the kinds with [`Subtype::Own`]. They are
/// not the oids of any type.
const FIRST_OWN: u32 = 1 << 27;

impl Subtype {
    /// The subtypes of the built-in range types.
    pub const ALL: [Subtype; 6] = [
        Subtype::Int4,
        Subtype::Numeric,
        Subtype::Timestamp,
        Subtype::Timestamptz,
        Subtype::Date,
        Subtype::Int8,
    ];
}

impl Kind {
    /// The types that exist only after `CREATE EXTENSION`. Their oids are the same in all data
    /// clusters, so that signatures can name them.
    pub const OF_EXTENSIONS: [Kind; 5] = [
        Kind::Vector,
        Kind::Halfvec,
        Kind::Ltree,
        Kind::Lquery,
        Kind::Ltxtquery,
    ];

    /// The extension that defines the type; `None` if it is built in.
    pub fn extension(self) -> Option<&'static str> {
        match self {
            Kind::Vector | Kind::Halfvec => Some("vector"),
            Kind::Ltree | Kind::Lquery | Kind::Ltxtquery => Some("ltree"),
            _ => None,
        }
    }

    /// Whether this is `vector` or `halfvec`.
    pub fn is_vector(self) -> bool {
        matches!(self, Kind::Vector | Kind::Halfvec)
    }

    /// Whether SQLite stores just the bytes of the only part, which need no collation.
    pub fn is_blob(self) -> bool {
        self.extension().is_some()
    }

    /// Every built-in packed type.
    pub fn all() -> impl Iterator<Item = Kind> {
        use Kind::{Bit, Cidr, Inet, Macaddr, Macaddr8, Money, Point, Varbit, Xml};
        [
            Kind::Tsvector,
            Kind::Tsquery,
            Kind::Regconfig,
            Kind::Refcursor,
            Kind::Jsonpath,
            Kind::Tid,
        ]
        .into_iter()
        .chain([
            Inet, Cidr, Macaddr, Macaddr8, Bit, Varbit, Money, Xml, Point,
        ])
        .chain(Subtype::ALL.map(Kind::Range))
        .chain(Subtype::ALL.map(Kind::Multirange))
    }

    /// Finds a built-in packed type by name.
    pub fn named(name: &str) -> Option<Kind> {
        Kind::all().find(|kind| kind.name() == name)
    }

    /// The inverse of [`Kind::oid`]; `None` if no packed type has the oid.
    pub fn from_oid(oid: u32) -> Option<Kind> {
        let Some(number) = oid.checked_sub(FIRST_OWN) else {
            let mut all = Kind::all().chain(Kind::OF_EXTENSIONS);
            return all.find(|kind| kind.oid() == oid);
        };
        let subtype = Subtype::Own((number / 2).try_into().ok()?);
        Some(if number % 2 == 0 {
            Kind::Range(subtype)
        } else {
            Kind::Multirange(subtype)
        })
    }

    /// `pg_type.typname`.
    pub fn name(self) -> &'static str {
        self.described().0
    }

    /// The oid in `pg_type`.
    pub fn oid(self) -> u32 {
        self.described().1
    }

    /// The oid of the array type: `pg_type.typarray`.
    pub fn array_oid(self) -> u32 {
        self.described().2
    }

    /// `pg_type.typlen`.
    pub fn length(self) -> i16 {
        self.described().3
    }

    /// `pg_type.typcategory`.
    pub fn category(self) -> char {
        self.described().4
    }

    /// Whether its values have equality and an order.
    pub fn has_order(self) -> bool {
        !matches!(
            self,
            Kind::Xml
                | Kind::Point
                | Kind::Refcursor
                | Kind::Jsonpath
                | Kind::Lquery
                | Kind::Ltxtquery
        )
    }

    /// The type of the bounds, if this is a range or multirange.
    pub fn subtype(self) -> Option<Subtype> {
        match self {
            Kind::Range(subtype) | Kind::Multirange(subtype) => Some(subtype),
            _ => None,
        }
    }

    /// The parts of a value that decide its equality and order.
    pub fn compared<T>(self, parts: &[T]) -> &[T] {
        match self {
            Kind::Tsquery => parts.get(..1).unwrap_or_default(),
            _ => parts,
        }
    }

    fn described(self) -> (&'static str, u32, u32, i16, char) {
        use Subtype::{Date, Int4, Int8, Numeric, Own, Timestamp, Timestamptz};
        match self {
            Kind::Tsvector => ("tsvector", 3614, 3643, -1, 'U'),
            Kind::Tsquery => ("tsquery", 3615, 3645, -1, 'U'),
            Kind::Regconfig => ("regconfig", 3734, 3735, 4, 'N'),
            Kind::Inet => ("inet", 869, 1041, -1, 'I'),
            Kind::Cidr => ("cidr", 650, 651, -1, 'I'),
            Kind::Macaddr => ("macaddr", 829, 1040, 6, 'U'),
            Kind::Macaddr8 => ("macaddr8", 774, 775, 8, 'U'),
            Kind::Range(Int4) => ("int4range", 3904, 3905, -1, 'R'),
            Kind::Range(Numeric) => ("numrange", 3906, 3907, -1, 'R'),
            Kind::Range(Timestamp) => ("tsrange", 3908, 3909, -1, 'R'),
            Kind::Range(Timestamptz) => ("tstzrange", 3910, 3911, -1, 'R'),
            Kind::Range(Date) => ("daterange", 3912, 3913, -1, 'R'),
            Kind::Range(Int8) => ("int8range", 3926, 3927, -1, 'R'),
            Kind::Multirange(Int4) => ("int4multirange", 4451, 6150, -1, 'R'),
            Kind::Multirange(Numeric) => ("nummultirange", 4532, 6151, -1, 'R'),
            Kind::Multirange(Timestamp) => ("tsmultirange", 4533, 6152, -1, 'R'),
            Kind::Multirange(Timestamptz) => ("tstzmultirange", 4534, 6153, -1, 'R'),
            Kind::Multirange(Date) => ("datemultirange", 4535, 6155, -1, 'R'),
            Kind::Multirange(Int8) => ("int8multirange", 4536, 6157, -1, 'R'),
            Kind::Range(Own(bound)) => ("anyrange", FIRST_OWN + 2 * u32::from(bound), 0, -1, 'R'),
            Kind::Multirange(Own(bound)) => (
                "anymultirange",
                FIRST_OWN + 2 * u32::from(bound) + 1,
                0,
                -1,
                'R',
            ),
            Kind::Bit => ("bit", 1560, 1561, -1, 'V'),
            Kind::Varbit => ("varbit", 1562, 1563, -1, 'V'),
            Kind::Money => ("money", 790, 791, 8, 'N'),
            Kind::Xml => ("xml", 142, 143, -1, 'U'),
            Kind::Refcursor => ("refcursor", 1790, 2201, -1, 'U'),
            Kind::Jsonpath => ("jsonpath", 4072, 4073, -1, 'U'),
            Kind::Tid => ("tid", 27, 1010, 6, 'U'),
            Kind::Point => ("point", 600, 1017, 16, 'G'),
            Kind::Vector => ("vector", 16_360, 16_361, -1, 'U'),
            Kind::Halfvec => ("halfvec", 16_363, 16_364, -1, 'U'),
            Kind::Ltree => ("ltree", 16_366, 16_367, -1, 'U'),
            Kind::Lquery => ("lquery", 16_369, 16_370, -1, 'U'),
            Kind::Ltxtquery => ("ltxtquery", 16_372, 16_373, -1, 'U'),
        }
    }
}
