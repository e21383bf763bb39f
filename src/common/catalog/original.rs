//! The definitions of tables in the dialect of their source.
//!
//! A data cluster has only translations of the tables of MySQL and SQLite, which lose types,
//! collations and indexes. A restore that creates such a table again needs the source's own text.

use std::collections::BTreeMap;

use pyql_macros::Msgpack;
use pyql_types::id::{SchemaVersion, TableId};
use serde::{Deserialize, Serialize};

use super::EngineKind;
use super::change::SchemaChange;
use super::schema::Schema;

/// A table as its source has defined it.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Msgpack)]
pub struct Original {
    /// The engine whose dialect the statements have.
    pub engine: EngineKind,
    /// The statement that creates the table, and then those for its indexes and triggers.
    pub statements: Vec<String>,
    /// The names of the table's triggers that the statements leave out.
    pub lacking_triggers: Vec<String>,
    /// How a SQLite file stores the table's rows.
    #[serde(default)]
    pub storage: Storage,
}

/// What the values of a data cluster do not say about the rows in a SQLite file.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, Msgpack)]
pub struct Storage {
    /// For the columns of booleans, times and bytes, a sample of how their values are spelled.
    pub forms: BTreeMap<String, String>,
    /// The columns that may have values which pyql would store in another class or spelling.
    pub mixed_columns: Vec<String>,
    /// Whether the rows have rowids besides their primary key.
    pub has_separate_rowids: bool,
}

/// What a refill runs in an emptied source. Unlike an [`Original`], it covers views and all triggers,
/// and is run unchecked. So it is no part of a [`Schema`], and never comes from a backup.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Msgpack)]
pub struct SourceDefinitions {
    /// The schema for which the statements were read.
    pub version: SchemaVersion,
    /// The statements for each table and view. The first statement creates the relation itself.
    pub statements: BTreeMap<TableId, Vec<String>>,
}

impl Schema {
    /// Whether the changes of this schema are those of a restore in place.
    pub fn is_restoring(&self) -> bool {
        let source = self.source.as_ref();
        source.is_some_and(|source| source.is_restoring)
    }

    /// Forgets the originals that a change makes untrue.
    pub(super) fn outdate_originals(&mut self, change: &SchemaChange) {
        if self.originals.is_empty() {
            return;
        }
        match change {
            // While the tables are hidden, other programs may write to them or alter them.
            SchemaChange::Source(source) if source.as_ref().is_none_or(|own| own.hides_all()) => {
                self.originals = Default::default();
            }
            // Foreign keys name their parents.
            SchemaChange::RenameTable { table, .. } | SchemaChange::RenameColumn { table, .. } => {
                let children = self.tables.values().filter(|child| {
                    let mut keys = child.foreign_keys.iter();
                    keys.any(|key| key.parent == *table)
                });
                let children: Vec<TableId> = children.map(|child| child.id).collect();
                for id in children.iter().chain([table]) {
                    self.originals.remove(id);
                }
            }
            other => {
                if let Some(table) = other.table() {
                    self.originals.remove(&table);
                }
            }
        }
    }
}
