//! The objects that consist of a name in a namespace, an owner, a comment and a definition, and that
//! replicas need not create.

use std::sync::Arc;

use pyql_types::id::ObjectId;
use serde::{Deserialize, Serialize};

use super::collation::Definition;
use super::group::Format;
use super::namespace::Namespace;

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct NamedObject {
    pub id: ObjectId,
    pub namespace: Namespace,
    pub name: String,
    pub definition: ObjectDefinition,
    pub comment: Option<String>,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum ObjectDefinition {
    /// Format 14 has only collations, and so no tag.
    #[serde(untagged)]
    Collation(Definition),
}

/// Each kind has names of its own.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ObjectKind {
    Collation,
}

/// The part of a schema change that concerns these objects.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum ObjectChange {
    /// Creates an object, or replaces the one with the same id.
    Put(Box<NamedObject>),
    /// Drops an object that nothing uses any more.
    Drop(ObjectId),
    /// Defines the collation `default` of a data cluster that has no tables; `None` stands for `C`.
    Locale(Option<Arc<Definition>>),
}

impl NamedObject {
    pub fn kind(&self) -> ObjectKind {
        match self.definition {
            ObjectDefinition::Collation(_) => ObjectKind::Collation,
        }
    }
}

impl ObjectKind {
    /// All kinds. Those that may depend on others come first.
    pub const ALL: [ObjectKind; 1] = [ObjectKind::Collation];

    /// The name of the kind in messages.
    pub fn word(self) -> &'static str {
        self.described().0
    }

    /// The name and the oid of the catalog that lists such objects.
    pub fn catalog(self) -> (&'static str, u32) {
        self.described().1
    }

    /// The command tags of CREATE, ALTER and DROP.
    pub fn tags(self) -> [&'static str; 3] {
        self.described().2
    }

    fn described(self) -> (&'static str, (&'static str, u32), [&'static str; 3]) {
        macro_rules! tags {
            ($name:literal) => {
                [
                    concat!("CREATE ", $name),
                    concat!("ALTER ", $name),
                    concat!("DROP ", $name),
                ]
            };
        }
        match self {
            ObjectKind::Collation => ("collation", ("pg_collation", 3456), tags!("COLLATION")),
        }
    }
}

impl ObjectChange {
    /// The oldest format that can read and apply the change.
    pub fn format(&self) -> Format {
        match self {
            ObjectChange::Put(it) if it.kind() != ObjectKind::Collation => Format::MORE_DEFINITIONS,
            _ => Format::COLLATIONS,
        }
    }
}
