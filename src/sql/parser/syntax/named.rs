//! CREATE and ALTER for the [named objects](pyql_catalog::named) of a schema.

use pyql_catalog::named::ObjectKind;

use super::{ColumnConstraintKind, ColumnDefinition, Expr, Name, Path};

/// `CREATE` or `ALTER` for a collation, a statistics object or a text search object.
#[derive(Clone, Debug, PartialEq)]
pub struct ObjectStatement {
    /// The kind of object.
    pub kind: ObjectKind,
    /// The name of the object, with its schema if one was written.
    pub path: Path,
    /// What happens to the object.
    pub action: ObjectAction,
}

/// What an [`ObjectStatement`] does.
#[derive(Clone, Debug, PartialEq)]
pub enum ObjectAction {
    /// Creates the object.
    Create {
        /// `IF NOT EXISTS`: an existing object is kept, without an error.
        if_not_exists: bool,
        /// What the object is made from.
        model: ObjectModel,
    },
    /// `RENAME TO name`.
    Rename(Name),
    /// `SET SCHEMA name`.
    SetSchema(String),
    /// `ALTER COLLATION … REFRESH VERSION`.
    RefreshVersion,
    /// `ALTER STATISTICS … SET STATISTICS target`.
    SetStatistics(i64),
    /// Changes options of a dictionary. One without a value is removed.
    SetOptions(Vec<(Name, Option<String>)>),
    /// Changes the dictionaries for these types of tokens.
    Map(Vec<Name>, MappingChange),
}

/// An action of `ALTER TEXT SEARCH CONFIGURATION`.
#[derive(Clone, Debug, PartialEq)]
pub enum MappingChange {
    /// `ADD MAPPING FOR … WITH dictionaries`.
    Add(Vec<Path>),
    /// `ALTER MAPPING FOR … WITH dictionaries`.
    Set(Vec<Path>),
    /// Without types of tokens, it concerns all.
    Replace {
        /// The dictionary after `REPLACE`.
        old: Path,
        /// The dictionary after `WITH`.
        new: Path,
    },
    /// `DROP MAPPING FOR …`.
    Drop {
        /// `IF EXISTS`: a missing object is no error.
        if_exists: bool,
    },
}

/// What a new object is made from.
#[derive(Clone, Debug, PartialEq)]
pub enum ObjectModel {
    /// The names and values of its options.
    Options(Vec<(Name, String)>),
    /// The object that it is a copy of.
    From(Path),
    /// A configuration of text search without a mapping.
    Parser(Path),
    /// `CREATE STATISTICS name (kinds) ON keys FROM table`.
    Statistics {
        /// The kinds, such as `ndistinct`; empty for all.
        kinds: Vec<Name>,
        /// The columns and expressions after `ON`.
        keys: Vec<Expr>,
        /// The table after `FROM`.
        table: Path,
    },
}

impl ColumnDefinition {
    /// The collation that its COLLATE clause names.
    pub fn collation(&self) -> Option<&Path> {
        self.constraints
            .iter()
            .find_map(|constraint| match &constraint.kind {
                ColumnConstraintKind::Collate(path) => Some(path),
                _ => None,
            })
    }
}
