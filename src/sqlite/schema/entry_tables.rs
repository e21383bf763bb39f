//! Creates and drops entry tables after a list of schema changes.
//!
//! They hold values and keys, so they outlast changes that only copy or rename their table.

use std::collections::BTreeSet;
use std::sync::Arc;

use pyql_catalog::change::SchemaChange;
use pyql_catalog::schema::Schema;
use pyql_types::id::TableId;

use crate::StorageError;
use crate::apply::{ApplyConnection, StoredEntries};

pub(super) fn follow(
    database: &ApplyConnection,
    [before, after]: [&Arc<Schema>; 2],
    changes: &[SchemaChange],
) -> Result<(), StorageError> {
    // The tables whose values or keys change, and the indexes that are dropped.
    let mut outdated = BTreeSet::new();
    for change in changes {
        match change {
            SchemaChange::DropTable(table)
            | SchemaChange::SetType { table, .. }
            | SchemaChange::AddPrimaryKey { table, .. }
            | SchemaChange::DropPrimaryKey { table, .. } => outdated.insert(*table),
            SchemaChange::DropIndex { index, .. } => outdated.insert(TableId(index.0)),
            _ => false,
        };
    }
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
            !outdated.contains(&id)
                && !outdated.contains(&own)
                && others.iter().any(|it| it.definition.table.id == own)
        };
        for entries in old.iter().filter(|it| !stays(it, &new)) {
            entries.drop_table(database)?;
        }
        if let Some(table) = after.table(id) {
            let mut added = new.iter().filter(|it| !stays(it, &old));
            added.try_for_each(|it| it.create(database, table))?;
        }
    }
    Ok(())
}
