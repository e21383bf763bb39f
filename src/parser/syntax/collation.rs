//! CREATE and ALTER COLLATION.

use super::{ColumnConstraintKind, ColumnDefinition, Name, Path};

#[derive(Clone, Debug, PartialEq)]
pub struct CollationStatement {
    pub path: Path,
    pub action: CollationAction,
}

#[derive(Clone, Debug, PartialEq)]
pub enum CollationAction {
    Create {
        if_not_exists: bool,
        model: CollationModel,
    },
    Rename(Name),
    SetSchema(String),
    RefreshVersion,
}

/// What a new collation is made from.
#[derive(Clone, Debug, PartialEq)]
pub enum CollationModel {
    /// The names and values of its options.
    Options(Vec<(Name, String)>),
    From(Path),
}

impl ColumnDefinition {
    /// The collation that its COLLATE clause names.
    pub fn collation(&self) -> Option<&Path> {
        self.constraints.iter().find_map(|it| match &it.kind {
            ColumnConstraintKind::Collate(path) => Some(path),
            _ => None,
        })
    }
}
