//! CREATE and ALTER for the [named objects](pyql_catalog::named) of a schema.

use pyql_catalog::named::ObjectKind;

use super::{ColumnConstraintKind, ColumnDefinition, Expr, Name, Path};

#[derive(Clone, Debug, PartialEq)]
pub struct ObjectStatement {
    pub kind: ObjectKind,
    pub path: Path,
    pub action: ObjectAction,
}

#[derive(Clone, Debug, PartialEq)]
pub enum ObjectAction {
    Create {
        if_not_exists: bool,
        model: ObjectModel,
    },
    Rename(Name),
    SetSchema(String),
    RefreshVersion,
    SetStatistics(i64),
}

/// What a new object is made from.
#[derive(Clone, Debug, PartialEq)]
pub enum ObjectModel {
    /// The names and values of its options.
    Options(Vec<(Name, String)>),
    From(Path),
    Statistics {
        kinds: Vec<Name>,
        keys: Vec<Expr>,
        table: Path,
    },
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
