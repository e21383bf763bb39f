//! Creates and drops entry tables after a list of schema changes.
//!
//! They hold values and keys, so they outlast changes that only copy or rename their table.

use std::collections::BTreeSet;
use std::sync::Arc;

use pyql_catalog::change::SchemaChange;
use pyql_catalog::schema::{Schema, Table};
use pyql_types::id::{ObjectId, TableId};

use crate::StorageError;
use crate::apply::{ApplyConnection, StoredEntries};

/// What the changes of a list have done to entry tables so far.
#[derive(Default)]
pub(super) struct EntryChanges {
    /// The tables whose values or keys have changed, and the indexes that were dropped.
    outdated: BTreeSet<TableId>,
    /// The indexes that came from a [build](crate::build), each with its table.
    built: Vec<(TableId, ObjectId)>,
}

impl EntryChanges {
    /// Must precede each change. Drops the entry tables from builds that it makes useless.
    pub(super) fn note(
        &mut self,
        database: &ApplyConnection,
        change: &SchemaChange,
        before: &Schema,
    ) -> rusqlite::Result<()> {
        self.outdated.extend(match change {
            SchemaChange::DropIndex { index, .. } => Some(TableId(index.0)),
            _ => change.rewritten_table(before),
        });
        for (table, index) in std::mem::take(&mut self.built) {
            if self.replaces(table, index) {
                let name = Table::storage_name_by_id(TableId(index.0));
                database.run(&format!("DROP TABLE IF EXISTS {name}"))?;
            } else {
                self.note_built(table, index);
            }
        }
        Ok(())
    }

    pub(super) fn note_built(&mut self, table: TableId, index: ObjectId) {
        self.built.push((table, index));
    }

    /// Whether the entry table of an index must be made anew, if it had one.
    pub(super) fn replaces(&self, table: TableId, index: ObjectId) -> bool {
        self.outdated.contains(&table) || self.outdated.contains(&TableId(index.0))
    }
}

pub(super) fn follow(
    database: &ApplyConnection,
    [before, after]: [&Arc<Schema>; 2],
    changes: &[SchemaChange],
    done: &EntryChanges,
) -> Result<(), StorageError> {
    for id in BTreeSet::from_iter(changes.iter().filter_map(SchemaChange::table)) {
        let [old, new] = [before, after].map(|schema| {
            let table = schema.table(id);
            table.map_or(Ok(Vec::new()), |it| {
                StoredEntries::all(it, schema).map_err(StorageError::of)
            })
        });
        let (old, new) = (old?, new?);
        let stays = |entries: &StoredEntries, others: &[StoredEntries]| {
            let own = entries.definition.table.id;
            !done.replaces(id, ObjectId(own.0))
                && others.iter().any(|it| it.definition.table.id == own)
        };
        for entries in old.iter().filter(|it| !stays(it, &new)) {
            entries.drop_table(database)?;
        }
        if let Some(table) = after.table(id) {
            let is_built = |it: &StoredEntries| {
                let own = ObjectId(it.definition.table.id.0);
                done.built.contains(&(id, own))
            };
            let mut added = new.iter().filter(|it| !stays(it, &old) && !is_built(it));
            added.try_for_each(|it| it.create(database, table))?;
        }
    }
    Ok(())
}
