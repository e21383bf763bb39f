//! Reads the [originals](pyql_catalog::original) of tables, and creates tables from them.

use std::collections::BTreeMap;
use std::sync::Arc;

use pyql_catalog::EngineKind;
use pyql_catalog::change::SchemaChange;
use pyql_catalog::original::Original;
use pyql_catalog::schema::{Schema, Table};
use pyql_engine::StorageError;
use pyql_source::engine::SchemaStep;
use pyql_sqlite::existing::programs;
use pyql_types::id::TableId;
use rusqlite::Connection;

use super::Result;
use super::rebuild::stored_sql;
use crate::connection::storage_error;

/// How SQLite begins the statements that it stores for a table.
const BEGINNINGS: [&str; 4] = [
    "CREATE TABLE ",
    "CREATE INDEX ",
    "CREATE UNIQUE INDEX ",
    "CREATE TRIGGER ",
];

const STATEMENTS: &str = "SELECT name, sql FROM sqlite_schema WHERE tbl_name = ?1 COLLATE NOCASE \
    AND sql IS NOT NULL AND instr(name, '_pyql_') <> 1 ORDER BY type <> 'table', rowid";

/// Reads the tables that the file has. It leaves out the triggers that fill virtual tables, since
/// they would add the restored rows to those a second time.
pub(crate) fn read(
    connection: &Connection,
    tables: &[Arc<Table>],
) -> std::result::Result<BTreeMap<TableId, Original>, StorageError> {
    let mut active = programs::triggers(connection)?;
    active.retain(|trigger| trigger.stays_active());
    let mut originals = BTreeMap::new();
    let mut query = connection.prepare(STATEMENTS).map_err(storage_error)?;
    for table in tables {
        let rows = query.query_map([&table.name], |row| Ok((row.get(0)?, row.get(1)?)));
        let rows: rusqlite::Result<Vec<(String, String)>> = rows.and_then(Iterator::collect);
        let (lacking, kept): (Vec<_>, Vec<_>) = (rows.map_err(storage_error)?.into_iter())
            .partition(|(name, _)| active.iter().any(|trigger| trigger.name == *name));
        if !kept.is_empty() {
            let original = Original {
                engine: EngineKind::Sqlite,
                statements: kept.into_iter().map(|(_, sql)| sql).collect(),
                lacking_triggers: lacking.into_iter().map(|(name, _)| name).collect(),
            };
            originals.insert(table.id, original);
        }
    }
    Ok(originals)
}

/// Runs the statements of an original. They come from a backup, which anybody may have written.
pub(super) fn create(connection: &Connection, table: &Table, original: &Original) -> Result<()> {
    let unusable = || format!("the saved definition of table {}", table.name);
    for sql in &original.statements {
        if !BEGINNINGS.iter().any(|start| sql.starts_with(start)) {
            return Err(unusable().into());
        }
        // This refuses a text with several statements.
        connection.execute(sql, [])?;
    }
    stored_sql(connection, &table.name).map_err(|_| unusable())?;
    Ok(())
}

/// Whether a restore drops a foreign key only to add it again, as when it creates the parent anew.
/// The file names the parent, and so keeps its clause.
pub(super) fn restates_key(step: SchemaStep<'_>) -> bool {
    let (table, key) = match step.change {
        SchemaChange::AddForeignKey { table, key } => (*table, Some(key)),
        SchemaChange::DropConstraint { table, constraint } => {
            let old = step.before.table(*table).into_iter();
            let mut keys = old.flat_map(|old| &old.foreign_keys);
            (*table, keys.find(|key| key.id == *constraint))
        }
        _ => return false,
    };
    let Some(key) = key else {
        return false;
    };
    let clause = |schema: &Arc<Schema>| {
        let own = schema.table(table)?;
        let key = own.foreign_keys.iter().find(|own| own.name == key.name)?;
        super::Definitions::new(schema, own).foreign_key(key).ok()
    };
    step.before.is_restoring()
        && clause(step.first).is_some_and(|old| clause(step.last) == Some(old))
}
