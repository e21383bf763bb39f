//! Stores the replication state of a replica in its own database: the position
//! in the log, the running checksum, the schema and the latest outcomes.
//!
//! All of it is changed in the transaction that changes the rows.

use std::path::Path;

use pyql_catalog::schema::Schema;
use pyql_engine::StorageError;
use pyql_engine::position::{LAYOUT, LogPosition, check_layout, oldest_outcomes, pack, unpack};
use pyql_types::id::{Index, SchemaVersion, Term};
use pyql_types::write::Outcome;
use rusqlite::config::DbConfig;
use rusqlite::{Connection, OpenFlags, OptionalExtension, params};

use super::apply::ApplyConnection;
use super::file::BUSY_TIMEOUT;

const CREATE: &str = "
CREATE TABLE IF NOT EXISTS _pyql_position (
    id INTEGER PRIMARY KEY CHECK (id = 0),
    layout INTEGER NOT NULL,
    applied INTEGER NOT NULL,
    term INTEGER NOT NULL,
    chain BLOB NOT NULL,
    schema_version INTEGER NOT NULL
);
CREATE TABLE IF NOT EXISTS _pyql_schema (
    id INTEGER PRIMARY KEY CHECK (id = 0),
    content BLOB NOT NULL
);
CREATE TABLE IF NOT EXISTS _pyql_schema_changes (
    place INTEGER PRIMARY KEY,
    steps BLOB NOT NULL
);
CREATE TABLE IF NOT EXISTS _pyql_outcomes (
    log_index INTEGER PRIMARY KEY,
    outcomes BLOB NOT NULL
);";

/// Creates the tables in a new file, and checks those of an existing one. Only a
/// user's file may have other tables.
pub(super) fn prepare(
    connection: &Connection,
    born: Index,
    is_users: bool,
) -> Result<(), StorageError> {
    connection.execute_batch("BEGIN IMMEDIATE")?;
    let done = create(connection, born, is_users);
    match done {
        Ok(()) => Ok(connection.execute_batch("COMMIT")?),
        Err(error) => {
            // This error is ignored, because a connection that cannot roll back
            // is closed.
            let _ = connection.execute_batch("ROLLBACK");
            Err(error)
        }
    }
}

fn create(connection: &Connection, born: Index, is_users: bool) -> Result<(), StorageError> {
    let (tables, ours): (i64, i64) = connection.query_row(
        "SELECT count(*), count(*) FILTER (WHERE name = '_pyql_position') FROM sqlite_schema",
        [],
        |row| Ok((row.get(0)?, row.get(1)?)),
    )?;
    if tables > 0 && ours == 0 && !is_users {
        let what = "it holds someone else's tables";
        return Err(StorageError::Unreadable(what.to_owned()));
    }
    connection.execute_batch(CREATE)?;
    if is_users {
        connection.execute_batch(super::user_file::sequences::CREATE)?;
    }
    connection.execute(
        "INSERT OR IGNORE INTO _pyql_position VALUES (0, ?1, ?2, 0, ?3, 0)",
        params![LAYOUT, signed(born.0), 0u128.to_be_bytes()],
    )?;
    connection.execute(
        "INSERT OR IGNORE INTO _pyql_schema VALUES (0, ?1)",
        [pack(&Schema::empty())?],
    )?;
    check_stored_layout(connection)
}

pub(super) fn check_stored_layout(connection: &Connection) -> Result<(), StorageError> {
    check_layout(connection.query_row("SELECT layout FROM _pyql_position", [], |row| row.get(0))?)
}

/// The applied index in the connection's current snapshot.
pub fn applied(connection: &Connection) -> rusqlite::Result<Index> {
    connection
        .prepare_cached("SELECT applied FROM _pyql_position WHERE id = 0")?
        .query_row([], |row| row.get::<_, i64>(0))
        .map(|applied| Index(applied as u64))
}

/// The applied index of the file at a path, which is not changed.
pub fn applied_in(path: &Path) -> rusqlite::Result<Index> {
    let flags = OpenFlags::SQLITE_OPEN_READ_WRITE | OpenFlags::SQLITE_OPEN_NO_MUTEX;
    let connection = Connection::open_with_flags(path, flags)?;
    connection.set_db_config(DbConfig::SQLITE_DBCONFIG_NO_CKPT_ON_CLOSE, true)?;
    connection.busy_timeout(BUSY_TIMEOUT)?;
    applied(&connection)
}

/// Reads the position in the connection's current snapshot.
pub fn load(connection: &Connection) -> Result<LogPosition, StorageError> {
    let log_position = connection.query_row(
        "SELECT applied, term, chain, schema_version FROM _pyql_position WHERE id = 0",
        [],
        |row| {
            let checksum: [u8; 16] = row.get(2)?;
            Ok(LogPosition {
                applied: Index(row.get::<_, i64>(0)? as u64),
                term: Term(row.get::<_, i64>(1)? as u64),
                checksum: u128::from_be_bytes(checksum),
                schema: SchemaVersion(row.get::<_, i64>(3)? as u64),
            })
        },
    )?;
    Ok(log_position)
}

pub(super) fn store(
    database: &ApplyConnection,
    log_position: &LogPosition,
) -> rusqlite::Result<()> {
    database.execute(
        "UPDATE _pyql_position SET applied = ?1, term = ?2, chain = ?3, schema_version = ?4 \
         WHERE id = 0",
        params![
            signed(log_position.applied.0),
            signed(log_position.term.0),
            log_position.checksum.to_be_bytes(),
            signed(log_position.schema.0),
        ],
    )?;
    Ok(())
}

/// Stores the outcomes of one entry.
pub(super) fn store_outcomes(
    database: &ApplyConnection,
    index: Index,
    outcomes: &[Outcome],
) -> Result<(), StorageError> {
    database.execute(
        "INSERT OR REPLACE INTO _pyql_outcomes VALUES (?1, ?2)",
        params![signed(index.0), pack(&outcomes)?],
    )?;
    Ok(())
}

/// Deletes outcomes that are no longer needed, at intervals.
pub(super) fn forget_outcomes(
    database: &ApplyConnection,
    before: Index,
    upto: Index,
) -> Result<(), StorageError> {
    if let Some(oldest) = oldest_outcomes(before, upto) {
        database.execute(
            "DELETE FROM _pyql_outcomes WHERE log_index < ?1",
            [signed(oldest.0)],
        )?;
    }
    Ok(())
}

/// The outcomes of one entry, if they are still stored.
pub(super) fn load_outcomes(
    connection: &Connection,
    index: Index,
) -> Result<Option<Vec<Outcome>>, StorageError> {
    let content: Option<Vec<u8>> = connection
        .prepare_cached("SELECT outcomes FROM _pyql_outcomes WHERE log_index = ?1")?
        .query_row([signed(index.0)], |row| row.get(0))
        .optional()?;
    content.map(|content| unpack(&content)).transpose()
}

/// Converts to a signed integer with the same bits, because SQLite has no
/// unsigned ones.
fn signed(number: u64) -> i64 {
    number as i64
}
