//! The access methods and operator classes that indexes can name.
//!
//! `operator_classes.txt` has a line for each class: its oid, method, name and input type,
//! whether it is the default for that type, its extension or `-`, the oid and name of its
//! family, and the oid of the type of its keys or 0.

use std::sync::LazyLock;

use pyql_macros::Msgpack;
use pyql_types::Type;
use pyql_types::packed::Kind;
use serde::{Deserialize, Serialize};

/// The access method in `CREATE INDEX … USING method`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, Msgpack)]
pub enum IndexMethod {
    /// `btree`, the default.
    #[default]
    Btree,
    /// `hash`, for equality only.
    Hash,
    /// `gist`, the generalized search tree.
    Gist,
    /// `gin`, the inverted index.
    Gin,
    /// `spgist`, the space-partitioned search tree.
    Spgist,
    /// `brin`, the block range index.
    Brin,
    /// pgvector's graph of neighbours. Only PostgreSQL replicas build it.
    Hnsw,
    /// pgvector's lists of neighbours. Only PostgreSQL replicas build it.
    Ivfflat,
}

impl IndexMethod {
    /// All access methods.
    pub const ALL: [IndexMethod; 8] = [
        Self::Btree,
        Self::Hash,
        Self::Gist,
        Self::Gin,
        Self::Spgist,
        Self::Brin,
        Self::Hnsw,
        Self::Ivfflat,
    ];

    /// Finds a method by its name in `pg_am`.
    pub fn named(name: &str) -> Option<IndexMethod> {
        Self::ALL.into_iter().find(|method| method.name() == name)
    }

    /// The name in `pg_am`, such as `btree`.
    pub fn name(self) -> &'static str {
        self.described().0
    }

    /// The oid in `pg_am`.
    pub fn oid(self) -> u32 {
        self.described().1
    }

    fn described(self) -> (&'static str, u32) {
        match self {
            Self::Btree => ("btree", 403),
            Self::Hash => ("hash", 405),
            Self::Gist => ("gist", 783),
            Self::Gin => ("gin", 2742),
            Self::Spgist => ("spgist", 4000),
            Self::Brin => ("brin", 3580),
            Self::Hnsw => ("hnsw", 9090),
            Self::Ivfflat => ("ivfflat", 9091),
        }
    }

    /// Whether indexes of this method are built as B-trees. The other methods search for parts of
    /// values.
    pub fn is_built(self) -> bool {
        matches!(self, Self::Btree | Self::Hash | Self::Brin)
    }

    /// Whether an index of this method may miss some of the nearest vectors.
    pub fn is_approximate(self) -> bool {
        matches!(self, Self::Hnsw | Self::Ivfflat)
    }

    /// The extension that provides the method; `None` if it is always available.
    pub fn extension(self) -> Option<&'static str> {
        self.is_approximate().then_some("vector")
    }

    /// Finds an operator class of this method.
    pub fn class_named(self, name: &str) -> Option<&'static OperatorClass> {
        OperatorClass::all().find(|class| class.method == self && class.name == name)
    }

    /// Returns the default operator class of this method for a type.
    pub fn default_class(self, ty: &Type) -> Option<&'static OperatorClass> {
        let input = input_name(ty);
        let mut defaults =
            OperatorClass::all().filter(|class| class.method == self && class.is_default);
        defaults.find(|class| class.input == input || class.is_for_paths(ty))
    }
}

/// A row of `pg_opclass`.
pub struct OperatorClass {
    /// The oid in `pg_opclass`.
    pub oid: u32,
    /// The access method to which the class belongs.
    pub method: IndexMethod,
    /// The name, such as `text_pattern_ops`.
    pub name: &'static str,
    /// The catalog name of the type that the class indexes.
    pub input: &'static str,
    /// Whether an index on the input type uses this class if it names none.
    pub is_default: bool,
    /// The extension that provides the class; `None` if it is always available.
    pub extension: Option<&'static str>,
    /// The oid in `pg_opfamily`.
    pub family: u32,
    /// The name in `pg_opfamily`.
    pub family_name: &'static str,
    /// The oid of the type of the keys in PostgreSQL's index; 0 if that is the input type.
    pub key_type: u32,
}

/// The operator class that a column of an index names.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Msgpack)]
pub struct ChosenClass {
    /// The name, such as `text_pattern_ops`.
    pub name: String,
    /// The options after the name, as in `gist_trgm_ops (siglen = 32)`.
    pub parameters: Parameters,
}

/// Storage parameters by name, as in `WITH (fillfactor = 70)`. They have no effect.
pub type Parameters = Vec<(String, String)>;

static CLASSES: LazyLock<Vec<OperatorClass>> = LazyLock::new(|| {
    let lines = include_str!("operator_classes.txt").lines();
    lines
        .map(|line| OperatorClass::read(line).expect("the list is constant"))
        .collect()
});

impl OperatorClass {
    /// The classes of all methods, including the classes of extensions.
    pub fn all() -> impl Iterator<Item = &'static OperatorClass> {
        CLASSES.iter()
    }

    /// Whether the class can index values of this type.
    pub fn accepts(&self, ty: &Type) -> bool {
        let input = input_name(ty);
        // These types are converted without a function.
        self.input == input
            || self.is_for_paths(ty)
            || matches!(
                (input.as_str(), self.input),
                ("text", "bpchar") | ("citext", "text")
            )
    }

    /// Whether this is the class for `ltree[]`, the only array type that has its own class.
    fn is_for_paths(&self, ty: &Type) -> bool {
        self.input == "_ltree" && ty.oid() == Kind::Ltree.array_oid()
    }

    fn read(line: &'static str) -> Option<OperatorClass> {
        let mut words = line.split(' ');
        Some(OperatorClass {
            oid: words.next()?.parse().ok()?,
            method: IndexMethod::named(words.next()?)?,
            name: words.next()?,
            input: words.next()?,
            is_default: words.next()? == "t",
            extension: words.next().filter(|word| *word != "-"),
            family: words.next()?.parse().ok()?,
            family_name: words.next()?,
            key_type: words.next()?.parse().ok()?,
        })
    }
}

fn input_name(ty: &Type) -> String {
    match ty {
        Type::Varchar(_) => "text".to_owned(),
        Type::Packed(Kind::Cidr, _) => "inet".to_owned(),
        _ if matches!(ty.kind(), Some(Kind::Range(_))) => "anyrange".to_owned(),
        _ if matches!(ty.kind(), Some(Kind::Multirange(_))) => "anymultirange".to_owned(),
        Type::Array(_) => "anyarray".to_owned(),
        ty if ty.is_enum() => "anyenum".to_owned(),
        ty if ty.is_composite() => "record".to_owned(),
        other => other.catalog_name(),
    }
}
