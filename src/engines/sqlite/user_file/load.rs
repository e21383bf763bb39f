//! Fills a user's file with a copy of another replica.

use std::collections::BTreeSet;
use std::path::Path;

use pyql_engine::StorageError;
use pyql_engine::ownership::ObjectName;
use pyql_executor::collations;
use pyql_types::id::{ClusterId, Index};
use pyql_types::name::quote;
use rusqlite::Connection;

use super::inventory::{MIRROR, inventory};
use super::name_conflicts::make_room;
use super::{OWN, fence, names, open, set_aside, stays, store_cluster};
use crate::writer::Writer;
use crate::{position, stored_schema};

/// The name under which the copy is attached.
const COPY: &str = "_pyql_copy";

/// Replaces the replica's tables and position by those of a copy, in one
/// transaction. After each table, `on_progress` is called with
/// the number of rows so far.
pub fn load(
    path: &Path,
    copy: &Path,
    cluster: ClusterId,
    on_progress: &dyn Fn(u64),
) -> Result<(), StorageError> {
    if path.exists() && is_damaged(path) {
        set_aside(path)?;
    }
    let writer = Writer::open_user_file(path, Index(0))?;
    let copy = copy.to_str();
    let copy = copy.ok_or_else(|| StorageError::failed("the path of a copy is not UTF-8"))?;
    writer.change_all(|connection| {
        connection.execute(&format!("ATTACH ?1 AS {COPY}"), [copy])?;
        connection.execute_batch("BEGIN IMMEDIATE")?;
        clear(connection)?;
        copy_tables(connection, on_progress)?;
        fence::install(connection, &*stored_schema::load(connection)?)?;
        store_cluster(connection, cluster)?;
        Ok(connection.execute_batch("COMMIT")?)
    })
}

/// Whether the pages of the file are damaged. If only the replica's state cannot be read, it is
/// dropped, so that its tables are moved aside.
fn is_damaged(path: &Path) -> bool {
    let check = || {
        let connection = open(path)?;
        collations::register(&connection)?;
        let sql = "PRAGMA quick_check(1)";
        let found: String = connection.query_row(sql, [], |row| row.get(0))?;
        if found.starts_with("***") {
            return Err(StorageError::Unreadable(found));
        }
        let state = position::load(&connection).and(stored_schema::load(&connection));
        if state.is_err() {
            let drop = "DROP TABLE IF EXISTS _pyql_position; DROP TABLE IF EXISTS _pyql_schema; \
                        DROP TABLE IF EXISTS _pyql_schema_changes";
            connection.execute_batch(drop)?;
        }
        Ok(())
    };
    match check() {
        Ok(()) => false,
        Err(StorageError::Unreadable(error)) => {
            tracing::warn!(error, "a damaged file");
            true
        }
        // Such as a function of another program, which an index uses.
        Err(error) => {
            tracing::debug!(%error, "a file that cannot be checked");
            false
        }
    }
}

/// Frees the names that the copy needs. Fails if that would touch an object of the user without
/// permission.
fn clear(connection: &Connection) -> Result<(), StorageError> {
    let sql = format!(
        "SELECT name FROM {COPY}.sqlite_schema WHERE type IN ('table', 'index') \
         AND instr(name, '{OWN}') <> 1 AND instr(name, 'sqlite_') <> 1"
    );
    let mut statement = connection.prepare(&sql)?;
    let new = statement.query_map([], |row| Ok(ObjectName::flat(&row.get::<_, String>(0)?)))?;
    let new = new.collect::<rusqlite::Result<Vec<_>>>()?;
    let mut old = MIRROR.names_of_tables(&*stored_schema::load(connection)?);
    let found = inventory(connection, &[&old[..], &new].concat())?;
    let in_the_way = found.check_copy(&old, &new)?;
    old.retain(|name| found.owns(name));
    fence::remove(connection, None)?;
    drop_tables(connection, &old)?;
    in_the_way
        .iter()
        .try_for_each(|object| make_room(connection, &object.name))
}

/// Drops the replica's tables. Those to which tables of other programs refer are
/// renamed with them instead.
fn drop_tables(connection: &Connection, own: &[ObjectName]) -> Result<(), StorageError> {
    let is_own = |name: &str| own.iter().any(|own| own.name.eq_ignore_ascii_case(name));
    for name in names(connection, &["index"])? {
        if name.starts_with(OWN) && !stays(&name) {
            connection.execute_batch(&format!("DROP INDEX {}", quote(&name)))?;
        }
    }
    let referred = referred_to(connection, &is_own)?;
    for name in names(connection, &["table"])? {
        if referred.contains(&name.to_ascii_lowercase()) {
            make_room(connection, &name)?;
        } else if is_own(&name) || name.starts_with(OWN) && !stays(&name) {
            connection.execute_batch(&format!("DROP TABLE {}", quote(&name)))?;
        }
    }
    Ok(())
}

/// The replica's tables to which foreign keys of other programs' tables lead, also
/// through other tables of the replica. The names are in lower case.
pub(super) fn referred_to(
    connection: &Connection,
    is_own: &impl Fn(&str) -> bool,
) -> Result<BTreeSet<String>, StorageError> {
    let sql = "SELECT DISTINCT lower(t.name), lower(k.\"table\") \
               FROM sqlite_schema AS t, pragma_foreign_key_list(t.name) AS k WHERE t.type = 'table'";
    let mut statement = connection.prepare(sql)?;
    let keys = statement.query_map([], |row| Ok((row.get(0)?, row.get(1)?)))?;
    let keys: Vec<(String, String)> = keys.collect::<rusqlite::Result<_>>()?;
    let mut referred = BTreeSet::new();
    loop {
        let stays = |name: &String| !is_own(name) || referred.contains(name);
        let more = keys
            .iter()
            .find(|(child, parent)| stays(child) && !stays(parent));
        let Some((_, parent)) = more else {
            return Ok(referred);
        };
        referred.insert(parent.clone());
    }
}

/// Creates the tables of the copy with their rows and indexes.
fn copy_tables(connection: &Connection, on_progress: &dyn Fn(u64)) -> Result<(), StorageError> {
    let mut rows = 0;
    for kind in ["table", "index"] {
        let sql = format!(
            "SELECT name, sql FROM {COPY}.sqlite_schema WHERE type = '{kind}' AND sql IS NOT NULL \
             AND name NOT LIKE 'sqlite\\_%' ESCAPE '\\' ORDER BY rowid"
        );
        let mut statement = connection.prepare(&sql)?;
        let found = statement.query_map([], |row| Ok((row.get(0)?, row.get(1)?)))?;
        let found: Vec<(String, String)> = found.collect::<rusqlite::Result<_>>()?;
        let is_copied = |name: &str| !stays(name) && !name.starts_with(crate::loose::PREFIX);
        for (name, create) in found.iter().filter(|(name, _)| is_copied(name)) {
            connection.execute_batch(create)?;
            if kind == "table" {
                // SQLite copies the rows as they are, since both tables are equal.
                let is_own = name.starts_with(OWN);
                let name = quote(name);
                let insert = format!("INSERT INTO main.{name} SELECT * FROM {COPY}.{name}");
                let inserted = connection.execute(&insert, [])?;
                if !is_own {
                    rows += inserted as u64;
                    on_progress(rows);
                }
            }
        }
    }
    Ok(())
}
