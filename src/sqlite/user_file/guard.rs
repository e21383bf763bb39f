//! Triggers that refuse the writes of other programs to the replica's tables, unless the owner
//! has switched that off in `_pyql_guard`. pyql's own connection runs no triggers.

use pyql_catalog::schema::Schema;
use pyql_types::name::quote;
use rusqlite::Connection;

use crate::StorageError;

/// The table with the switch. The names of the triggers begin with its name.
pub(super) const GUARD: &str = "_pyql_guard";

/// Creates the triggers that the tables lack.
pub(crate) fn install(connection: &Connection, schema: &Schema) -> Result<(), StorageError> {
    for table in schema.tables.values() {
        let name = table.storage_name();
        for event in ["insert", "update", "delete"] {
            connection.execute_batch(&format!(
                "CREATE TABLE IF NOT EXISTS {GUARD} AS SELECT true AS refuses; \
                 CREATE TRIGGER IF NOT EXISTS {GUARD}_{}_{event} BEFORE {event} ON {} \
                 WHEN NOT EXISTS (SELECT 1 FROM {GUARD} WHERE NOT refuses) BEGIN \
                 SELECT RAISE(ABORT, 'this table is a replica: write to the nodes of its pyql data cluster'); END",
                table.id.0,
                quote(&name)
            ))?;
        }
    }
    Ok(())
}

/// Drops all triggers.
pub(super) fn remove(connection: &Connection) -> Result<(), StorageError> {
    let sql = "SELECT name FROM sqlite_schema WHERE type = 'trigger' AND instr(name, ?1) = 1";
    let mut statement = connection.prepare(sql)?;
    let names = statement.query_map([GUARD], |row| row.get(0))?;
    for name in names.collect::<rusqlite::Result<Vec<String>>>()? {
        connection.execute_batch(&format!("DROP TRIGGER {}", quote(&name)))?;
    }
    Ok(())
}
