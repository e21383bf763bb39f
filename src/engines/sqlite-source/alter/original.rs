//! Reads the [originals](pyql_catalog::original) of tables, and creates tables from them.

use std::collections::BTreeMap;
use std::sync::Arc;

use pyql_catalog::EngineKind;
use pyql_catalog::change::SchemaChange;
use pyql_catalog::original::Original;
use pyql_catalog::schema::{Schema, Table};
use pyql_engine::StorageError;
use pyql_source::engine::{SchemaStep, Translation};
use pyql_sqlite::existing::programs;
use pyql_types::id::TableId;
use rusqlite::Connection;
use rusqlite::hooks::{AuthAction, AuthContext, Authorization};

use super::{Refusal, Result};
use crate::connection::storage_error;
use crate::storage::StorageReader;
use crate::{layouts, spelling};

/// How SQLite begins the statements that it stores for a table.
const BEGINNINGS: [&str; 4] = [
    "CREATE TABLE ",
    "CREATE INDEX ",
    "CREATE UNIQUE INDEX ",
    "CREATE TRIGGER ",
];

/// The length of the longest sample of a spelling that a restore uses.
const FORM_BYTES_MAX: usize = 64;

const STATEMENTS: &str = "SELECT name, sql FROM sqlite_schema WHERE tbl_name = ?1 COLLATE NOCASE \
    AND sql IS NOT NULL AND instr(name, '_pyql_') <> 1 ORDER BY type <> 'table', rowid";

/// The names and the statements of a table, and of the owner's indexes and triggers on it.
pub(super) fn statements(
    connection: &Connection,
    table: &str,
) -> rusqlite::Result<Vec<(String, String)>> {
    let mut query = connection.prepare_cached(STATEMENTS)?;
    let rows = query.query_map([table], |row| Ok((row.get(0)?, row.get(1)?)))?;
    rows.collect()
}

/// Reads the tables that the file has. It leaves out the triggers that fill virtual tables, since
/// they would add the restored rows to those a second time.
pub(crate) fn read(
    connection: &Connection,
    entries: &str,
    schema: &Schema,
) -> std::result::Result<BTreeMap<TableId, Original>, StorageError> {
    let mut active = programs::triggers(connection)?;
    active.retain(|trigger| trigger.stays_active());
    let mut originals = BTreeMap::new();
    let mut storage = StorageReader::new(connection);
    for (id, layout) in layouts::read(connection, entries, schema).map_err(storage_error)? {
        let rows = statements(connection, &layout.table.name).map_err(storage_error)?;
        let (lacking, kept): (Vec<_>, Vec<_>) = rows
            .into_iter()
            .partition(|(name, _)| active.iter().any(|trigger| trigger.name == *name));
        if !kept.is_empty() {
            let original = Original {
                engine: EngineKind::Sqlite,
                statements: kept.into_iter().map(|(_, sql)| sql).collect(),
                lacking_triggers: lacking.into_iter().map(|(name, _)| name).collect(),
                storage: storage.read(&layout).map_err(storage_error)?,
            };
            originals.insert(id, original);
        }
    }
    Ok(originals)
}

fn unusable(table: &str) -> String {
    format!("the saved definition of table {table}")
}

/// Fails unless an original only creates its own empty table, with indexes and triggers on it. It comes
/// from a backup, which anybody may have written.
pub(super) fn check(table: &str, original: &Original) -> Translation<()> {
    let is_plain = |form: &String| form.len() <= FORM_BYTES_MAX && !form.contains('\0');
    let is_usable = original.storage.forms.values().all(is_plain)
        && only_defines(table, &original.statements).unwrap_or(false);
    is_usable.then_some(()).ok_or_else(|| unusable(table))
}

/// Tries statements in an empty database, where they can reach no other table.
fn only_defines(table: &str, all: &[String]) -> rusqlite::Result<bool> {
    let mut connection = Connection::open_in_memory()?;
    connection.authorizer(Some(|context: AuthContext<'_>| match context.action {
        AuthAction::Select => Authorization::Deny,
        _ => Authorization::Allow,
    }))?;
    for sql in all {
        if !BEGINNINGS.iter().any(|start| sql.starts_with(start)) {
            return Ok(false);
        }
        // This refuses a text with several statements.
        connection.execute(sql, [])?;
    }
    connection.authorizer(None::<fn(AuthContext<'_>) -> Authorization>)?;
    Ok(!all.is_empty() && statements(&connection, table)?.len() == all.len())
}

/// Runs the statements of an original that has passed [`check`], and gives the columns their forms.
pub(super) fn create(
    connection: &Connection,
    entries: &str,
    table: &Table,
    original: &Original,
) -> Result<()> {
    for sql in &original.statements {
        connection.execute(sql, [])?;
    }
    // Such a trigger would run in pyql's own connection, and no true original has one.
    let triggers = programs::triggers(connection).map_err(Refusal)?;
    let mut active = triggers.iter().filter(|trigger| trigger.stays_active());
    if active.any(|trigger| trigger.table.eq_ignore_ascii_case(&table.name)) {
        return Err(unusable(&table.name).into());
    }
    for (name, form) in &original.storage.forms {
        if let Some((_, column)) = table.column_named(name) {
            spelling::set_form(connection, entries, table, column, form)?;
        }
    }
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

#[test]
fn forged_definitions_create_only_their_own_table() {
    let accepts = |all: &[&str]| {
        let all: Vec<_> = all.iter().map(|sql| (*sql).to_owned()).collect();
        only_defines("t", &all).unwrap_or(false)
    };
    let table = "CREATE TABLE \"T\" (id integer PRIMARY KEY AUTOINCREMENT, a UNIQUE CHECK (a > 0))";
    assert!(accepts(&[
        table,
        "CREATE INDEX i ON t (abs(a)) WHERE a IN (1, 2)",
        "CREATE TRIGGER g AFTER INSERT ON t BEGIN INSERT INTO log SELECT new.a FROM other; END",
    ]));
    let forged: [&[&str]; 9] = [
        &[],
        &["CREATE TABLE t AS SELECT * FROM sqlite_dbpage"],
        &["CREATE TABLE t (a); ATTACH 'other.db' AS other"],
        &["CREATE TABLE temp.t (a)"],
        &[table, "VACUUM INTO 'other.db'"],
        &[table, "CREATE TABLE other (a)"],
        &[table, "CREATE UNIQUE INDEX i ON other (a)"],
        &[
            table,
            "CREATE TRIGGER temp.g AFTER INSERT ON t BEGIN SELECT 1; END",
        ],
        &[
            table,
            "CREATE TRIGGER _pyql_guard_0_insert AFTER INSERT ON t BEGIN SELECT 1; END",
        ],
    ];
    for all in forged {
        assert!(!accepts(all), "{all:?}");
    }
}
