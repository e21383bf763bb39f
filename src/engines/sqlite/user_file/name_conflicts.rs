//! Renames a user's tables whose names the replica needs, if the user allows it.

use pyql_catalog::schema::Schema;
use pyql_engine::StorageError;
use pyql_engine::apply::SchemaWork;
use pyql_engine::ownership::Footprint;
use pyql_types::name::quote;
use rusqlite::{Connection, OptionalExtension};

use super::inventory::{MIRROR, inventory};
use super::{KEPT_PREFIX, fence};
use crate::existing::after_name;

/// Makes room for the tables that a schema change creates or renames. Fails if the change
/// would touch an object of the user without permission.
pub(crate) fn make_room_for(
    connection: &Connection,
    work: &SchemaWork<'_>,
    schema: &Schema,
) -> Result<(), StorageError> {
    let steps = work.steps();
    let footprint = Footprint::of(MIRROR, schema, steps.iter().flat_map(|step| step.changes))?;
    for name in inventory(connection, &footprint.names())?.check_changes(&footprint)? {
        make_room(connection, &name.name)?;
    }
    Ok(())
}

/// Renames the object with this name, if there is one. It must not be one of the replica's.
/// References to a renamed table follow it.
pub(super) fn make_room(connection: &Connection, name: &str) -> Result<(), StorageError> {
    let sql = "SELECT name, type, sql FROM sqlite_schema \
               WHERE name = ?1 COLLATE NOCASE AND type <> 'trigger'";
    let found = connection.query_row(sql, [name], |row| {
        let found: (String, String, String) = (row.get(0)?, row.get(1)?, row.get(2)?);
        Ok(found)
    });
    let Some((name, kind, definition)) = found.optional()? else {
        return Ok(());
    };
    let kept = free_name(connection, &format!("{KEPT_PREFIX}{name}"))?;
    tracing::info!(name, kept, "renamed to make room for a replica's table");
    let old = quote(&name);
    let new = quote(&kept);
    if kind == "table" {
        // A leftover table of pyql may have the triggers' names that the new table needs.
        fence::remove(connection, Some(&name))?;
        return Ok(connection.execute_batch(&format!("ALTER TABLE {old} RENAME TO {new}"))?);
    }
    // SQLite can rename neither views nor indexes.
    let word = kind.to_ascii_uppercase();
    let parts = definition.split_once(&format!("{word} "));
    let (before, rest) = parts.ok_or_else(|| StorageError::failed(format!("{kind} {name}")))?;
    let rest = after_name(rest);
    let create = format!("{before}{word} {new}{rest}");
    Ok(connection.execute_batch(&format!("DROP {word} {old}; {create}"))?)
}

/// Returns the name, or one with a number after it if it is taken.
pub(super) fn free_name(connection: &Connection, name: &str) -> Result<String, StorageError> {
    let sql = "SELECT 1 FROM sqlite_schema WHERE name = ?1 COLLATE NOCASE";
    let mut search = connection.prepare(sql)?;
    let mut free = name.to_owned();
    let mut number = 1;
    while search.exists([&free])? {
        number += 1;
        free = format!("{name}_{number}");
    }
    Ok(free)
}
