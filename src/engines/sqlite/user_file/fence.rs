//! Triggers that refuse the writes of other programs to the replica's tables, unless the owner
//! has switched that off in `_pyql_guard`. pyql's own connection runs no triggers.

use std::collections::BTreeSet;

use pyql_catalog::schema::Schema;
use pyql_engine::StorageError;
use pyql_types::name::quote;
use rusqlite::Connection;

use super::inventory::{MIRROR, inventory};
use super::load::referred_to;

/// The table with the switch. The names of the triggers begin with its name.
pub(super) const FENCE: &str = "_pyql_guard";

/// Creates the triggers that the tables lack.
pub(crate) fn install(connection: &Connection, schema: &Schema) -> Result<(), StorageError> {
    for table in schema.tables.values() {
        let name = table.storage_name();
        for event in ["insert", "update", "delete"] {
            connection.execute_batch(&format!(
                "CREATE TABLE IF NOT EXISTS {FENCE} AS SELECT true AS refuses; \
                 CREATE TRIGGER IF NOT EXISTS {FENCE}_{}_{event} BEFORE {event} ON {} \
                 WHEN NOT EXISTS (SELECT 1 FROM {FENCE} WHERE NOT refuses) BEGIN \
                 SELECT RAISE(ABORT, 'this table is a replica: write to the nodes of its pyql data cluster; pyql release frees it'); END",
                table.id.0,
                quote(&name)
            ))?;
        }
    }
    Ok(())
}

/// Creates the triggers that another program has dropped, on the tables that still have one.
/// Returns the error for all writes if a table has none, since it may be the user's own.
pub(crate) fn restore(
    connection: &Connection,
    schema: &Schema,
) -> Result<Option<StorageError>, StorageError> {
    let names = MIRROR.names_of_tables(schema);
    let found = inventory(connection, &names)?;
    if let Err(conflict) = names.iter().try_for_each(|name| found.check_table(name)) {
        return Ok(Some(conflict.into()));
    }
    // A file that lacks a table must open, to be repaired.
    if let Err(error) = install(connection, schema) {
        tracing::warn!(%error, "writes of other programs are not refused until the next repair");
    }
    outside_reference(connection, schema)
}

/// Returns the error for all writes if a foreign key of the user's tables refers to the replica's,
/// since SQLite would run its actions. A repair then moves the referenced table aside.
pub(crate) fn outside_reference(
    connection: &Connection,
    schema: &Schema,
) -> Result<Option<StorageError>, StorageError> {
    let own: BTreeSet<_> = schema
        .tables
        .values()
        .map(|table| table.storage_name().to_ascii_lowercase())
        .collect();
    let referred = referred_to(connection, &|name: &str| own.contains(name))?;
    Ok(referred.first().map(|name| {
        StorageError::tampered(format!(
            "a table which pyql did not create refers to table {name}"
        ))
    }))
}

/// Drops the triggers of one table, or of all tables.
pub(super) fn remove(connection: &Connection, table: Option<&str>) -> Result<(), StorageError> {
    let sql = "SELECT name FROM sqlite_schema WHERE type = 'trigger' AND instr(name, ?1) = 1 \
        AND (?2 IS NULL OR tbl_name = ?2 COLLATE NOCASE)";
    let mut statement = connection.prepare(sql)?;
    let names = statement.query_map((FENCE, table), |row| row.get(0))?;
    for name in names.collect::<rusqlite::Result<Vec<String>>>()? {
        connection.execute_batch(&format!("DROP TRIGGER {}", quote(&name)))?;
    }
    Ok(())
}
