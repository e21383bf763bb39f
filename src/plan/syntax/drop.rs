//! The syntax of DROP.

use super::{Name, Path, TypeName};

/// DROP … IF EXISTS of a kind of object that cannot be created.
#[derive(Clone, Debug, PartialEq)]
pub enum DropMissing {
    /// The names, each with the types of its input arguments.
    Functions(Vec<(Path, Vec<TypeName>)>),
    Trigger {
        name: Name,
        table: Path,
    },
}

#[derive(Clone, Debug, PartialEq)]
pub struct Drop {
    pub kind: DropKind,
    pub paths: Vec<Path>,
    pub if_exists: bool,
    pub cascade: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DropKind {
    Extension,
    Schema,
    View,
    MaterializedView,
    Table,
    Index,
    Type,
    Domain,
    Sequence,
}
