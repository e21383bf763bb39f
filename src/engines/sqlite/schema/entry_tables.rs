//! Creates and drops entry tables after a list of schema changes.
//!
//! They hold values and keys, so they outlast changes that only copy or rename their table.

use std::collections::BTreeSet;
use std::sync::Arc;

use pyql_catalog::change::SchemaChange;
use pyql_catalog::schema::{Schema, Table};
use pyql_engine::StorageError;
use pyql_types::id::{ObjectId, TableId};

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
        let outdated = match change {
            SchemaChange::DropIndex { index, .. } => Some(TableId(index.0)),
            _ => change.rewritten_table(before),
        };
        self.outdated.extend(outdated);
        let is_useless = |(table, index): &mut (TableId, ObjectId)| {
            outdated.is_some_and(|id| id == *table || id.0 == index.0)
        };
        let mut useless = self.built.extract_if(.., is_useless);
        useless.try_for_each(|(_, index)| drop_entries(database, index))
    }

    /// Makes room for the entry table that a build has, if the index has one.
    pub(super) fn replace_by_built(
        &mut self,
        database: &ApplyConnection,
        table: TableId,
        index: ObjectId,
    ) -> rusqlite::Result<()> {
        self.built.push((table, index));
        drop_entries(database, index)
    }

    /// Whether the entry table of an index must be made anew, if it had one.
    fn replaces(&self, table: TableId, index: ObjectId) -> bool {
        self.outdated.contains(&table) || self.outdated.contains(&TableId(index.0))
    }
}

pub(super) fn follow(
    database: &ApplyConnection,
    [before, after]: [&Arc<Schema>; 2],
    changes: &[SchemaChange],
    done: &EntryChanges,
) -> Result<(), StorageError> {
    for id in changes
        .iter()
        .filter_map(SchemaChange::table)
        .collect::<BTreeSet<_>>()
    {
        let [old, new] = [before, after].map(|schema| {
            let table = schema.table(id);
            table.map_or(Ok(Vec::new()), |table| {
                StoredEntries::all(table, schema).map_err(StorageError::of)
            })
        });
        let old = old?;
        let new = new?;
        let stays = |entries: &StoredEntries, others: &[StoredEntries]| {
            let own = entries.definition.table.id;
            !done.replaces(id, ObjectId(own.0))
                && others.iter().any(|other| other.definition.table.id == own)
        };
        let index_of = |entries: &StoredEntries| ObjectId(entries.definition.table.id.0);
        let is_built = |entries: &StoredEntries| done.built.contains(&(id, index_of(entries)));
        for entries in old
            .iter()
            .filter(|entries| !stays(entries, &new) && !is_built(entries))
        {
            drop_entries(database, index_of(entries))?;
        }
        if let Some(table) = after.table(id) {
            let mut added = new
                .iter()
                .filter(|entries| !stays(entries, &old) && !is_built(entries));
            added.try_for_each(|entries| entries.create(database, table))?;
        }
    }
    Ok(())
}

fn drop_entries(database: &ApplyConnection, index: ObjectId) -> rusqlite::Result<()> {
    let name = Table::storage_name_by_id(TableId(index.0));
    database.run(&format!("DROP TABLE IF EXISTS {name}"))
}
