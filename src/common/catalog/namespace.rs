//! The schemas of SQL, in which tables and other objects have their names. They are called
//! namespaces here, since a `Schema` is all definitions of a data cluster.

use std::borrow::Cow;
use std::fmt;

use pyql_base::limits::MAX_IDENTIFIER_BYTES;
use pyql_macros::Msgpack;
use pyql_types::name::quote;
use serde::{Deserialize, Serialize};

/// A SQL schema. It includes its name, so that an engine can locate a table from its definition
/// alone.
#[derive(
    Clone,
    Copy,
    Debug,
    Default,
    PartialEq,
    Eq,
    PartialOrd,
    Ord,
    Hash,
    Serialize,
    Deserialize,
    Msgpack,
)]
pub enum Namespace {
    /// `public`, which every new data cluster has.
    #[default]
    Public,
    /// The system's own relations, such as `pyql.nodes`.
    Pyql,
    /// `pg_catalog`, with the system catalogs and the built-in types and functions.
    PgCatalog,
    /// `information_schema`, with the views of the SQL standard.
    InformationSchema,
    /// A namespace other than `public` that CREATE SCHEMA has created.
    Created {
        /// The oid in `pg_namespace`.
        oid: u32,
        /// The name, without quotes.
        name: ShortName,
    },
    /// The temporary objects of the session.
    Temporary,
}

impl Namespace {
    /// The namespaces that hold system relations.
    pub const SYSTEM: [Namespace; 3] = [
        Namespace::PgCatalog,
        Namespace::InformationSchema,
        Namespace::Pyql,
    ];

    /// A namespace for users' objects. `public` always has the same oid.
    pub fn new(oid: u32, name: &str) -> Namespace {
        match name {
            "public" => Namespace::Public,
            name => Namespace::Created {
                oid,
                name: name.to_owned().into(),
            },
        }
    }

    /// The oid in `pg_namespace`.
    pub const fn oid(&self) -> u32 {
        match self {
            Namespace::PgCatalog => 11,
            Namespace::Public => 2200,
            Namespace::InformationSchema => 13_000,
            Namespace::Pyql => 13_001,
            Namespace::Temporary => 13_002,
            Namespace::Created { oid, .. } => *oid,
        }
    }

    /// The name, without quotes.
    pub fn name(&self) -> &str {
        match self {
            Namespace::PgCatalog => "pg_catalog",
            Namespace::Public => "public",
            Namespace::InformationSchema => "information_schema",
            Namespace::Pyql => "pyql",
            Namespace::Temporary => "pg_temp_1",
            Namespace::Created { name, .. } => name.as_str(),
        }
    }

    /// Whether this is the namespace's name or its alias.
    pub fn is_named(&self, name: &str) -> bool {
        self.name() == name || (matches!(self, Namespace::Temporary) && name == "pg_temp")
    }

    /// Whether the namespace's relations are computed by the node, and cannot be changed.
    pub fn is_system(&self) -> bool {
        Namespace::SYSTEM.contains(self)
    }

    /// Returns the name of an object of this namespace for databases without namespaces, such as a
    /// SQLite file: `sales.orders`, or only `orders` in `public`.
    pub fn flatten<'a>(&self, name: &'a str) -> Cow<'a, str> {
        match self {
            Namespace::Public => Cow::Borrowed(name),
            other => Cow::Owned(format!("{}.{name}", other.name())),
        }
    }

    /// Returns the quoted, schema-qualified name of an object of this namespace.
    pub fn qualify(&self, name: &str) -> String {
        match self {
            Namespace::Public => format!("public.{}", quote(name)),
            other => format!("{}.{}", quote(other.name()), quote(name)),
        }
    }
}

/// A name that is copied without allocating. Longer texts are cut off.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, Msgpack)]
#[serde(from = "String", into = "String")]
pub struct ShortName {
    bytes: [u8; MAX_IDENTIFIER_BYTES],
    length: u8,
}

impl ShortName {
    fn as_str(&self) -> &str {
        str::from_utf8(&self.bytes[..self.length.into()]).expect("it was cut between characters")
    }
}

impl From<String> for ShortName {
    fn from(text: String) -> ShortName {
        let mut bytes = [0; MAX_IDENTIFIER_BYTES];
        let length = text.floor_char_boundary(MAX_IDENTIFIER_BYTES);
        bytes[..length].copy_from_slice(&text.as_bytes()[..length]);
        ShortName {
            bytes,
            length: length as u8,
        }
    }
}

impl From<ShortName> for String {
    fn from(name: ShortName) -> String {
        name.as_str().to_owned()
    }
}

impl fmt::Debug for ShortName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.as_str().fmt(f)
    }
}
