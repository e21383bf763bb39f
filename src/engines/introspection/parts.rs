//! The parts of a source's catalog that pyql watches for direct changes.

use pyql_catalog::privilege::Privileges;
use pyql_macros::Msgpack;
use serde::{Deserialize, Serialize};

use crate::access::Target;

/// An object, or something of it that can change by itself, such as a trigger or one role's grant.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Msgpack)]
pub struct Part {
    /// The row of the catalog that has the part, then a blank and what tells it from the row's other parts.
    pub id: String,
    /// The server's oid of the subject.
    pub home: u32,
    /// The table or other object that the part is, or belongs to.
    pub subject: Target,
    /// The column of the subject that the part belongs to.
    pub column: Option<String>,
    /// The name in reports, which its [definition](crate::definitions::Definition::object) has too.
    pub object: String,
    /// The statement that removes the part, if there is one.
    pub drop: Option<String>,
    /// How a change is followed.
    pub kind: PartKind,
    /// A hash of the definition. It does not depend on the names of other objects.
    pub hash: i64,
    /// A hash of all of the above, of which millions can be added up.
    pub digest: i64,
}

/// The kinds of parts, each with what it takes to follow its change.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Msgpack)]
pub enum PartKind {
    /// A table, with the first table whose partition or child it is.
    Table(Option<Target>),
    /// A view, routine, type or sequence, with the quoted names of its schema and of itself.
    Object(String, String),
    /// What pyql must carry out, since its writes do not do so in the source: a default, a trigger or a foreign key.
    Rule,
    /// What the source carries out for pyql's writes too: a check, a unique index, or a trigger for replicas.
    Enforced,
    /// A row security policy.
    Policy,
    /// What this statement sets.
    Property(String),
    /// A label of an enum, an attribute of a type, or a column of a view.
    Member {
        /// The name as statements have it.
        name: String,
        /// The statement that renames it, up to its old name.
        renaming: String,
        /// The statement that adds it, unless its subject is replaced for that.
        adding: Option<String>,
    },
    /// A column of a table, unless it is generated or an identity.
    Column {
        /// The statement that adds it, up to its constraints. `None` if it comes with that of a parent.
        adding: Option<String>,
        /// The constant that all rows have if the column was just added, if the catalog tells that.
        fill: Option<String>,
        /// `NOT NULL`.
        is_not_null: bool,
    },
    /// The file of a table, which is another after all its rows were rewritten.
    File,
    /// The rows of a materialized view.
    Rows,
    /// The name of the subject's owner.
    Owner(String),
    /// What one role has granted to another.
    Grant(GrantPart),
    /// What PUBLIC would get on new objects, if default privileges had not revoked it.
    Withheld(GrantPart),
    /// A role of the server by its name, with its attributes and memberships.
    Role(String),
}

/// An item of an access control list.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Msgpack)]
pub struct GrantPart {
    /// The role that holds the privileges; `None` stands for PUBLIC.
    pub grantee: Option<String>,
    /// The role that has granted them; `None` stands for the owner. For default privileges, the role
    /// whose objects get them.
    pub grantor: Option<String>,
    /// What the grantee may do.
    pub privileges: Privileges,
    /// What the grantee may grant to others.
    pub options: Privileges,
}

/// How a part differs from the last state that pyql has seen.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Msgpack)]
pub enum PartChange {
    /// It is new.
    Added(Part),
    /// It was the first, and is now the second.
    Changed(Part, Box<Part>),
    /// It is gone.
    Removed(Part),
}

impl Part {
    /// The row of the catalog that has the part.
    pub fn row(&self) -> &str {
        self.id.split_once(' ').map_or(&self.id, |(row, _)| row)
    }

    /// Whether the part is its subject, with which all other parts of that come and go.
    pub fn is_subject(&self) -> bool {
        matches!(self.kind, PartKind::Table(_) | PartKind::Object(..))
    }
}

impl PartChange {
    /// The part as it was last seen.
    pub fn before(&self) -> Option<&Part> {
        match self {
            PartChange::Added(_) => None,
            PartChange::Changed(old, _) | PartChange::Removed(old) => Some(old),
        }
    }

    /// The part as it is now.
    pub fn after(&self) -> Option<&Part> {
        match self {
            PartChange::Added(new) => Some(new),
            PartChange::Changed(_, new) => Some(new),
            PartChange::Removed(_) => None,
        }
    }

    /// The part as it is now, or else as it was.
    pub fn part(&self) -> &Part {
        match self {
            PartChange::Added(part) | PartChange::Removed(part) => part,
            PartChange::Changed(_, new) => new,
        }
    }

    /// Whether only the names of other objects have changed.
    pub fn is_nominal(&self) -> bool {
        matches!(self, PartChange::Changed(old, new) if old.hash == new.hash)
    }
}
