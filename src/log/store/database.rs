//! The SQLite database of the log: tables, statements and checks at opening.
//!
//! It uses WAL with `synchronous=FULL`: a commit is on disk when it returns.
//! The writer does not run checkpoints; see [`super::writer`].

use std::collections::BTreeMap;
use std::path::Path;
use std::time::Duration;

use pyql_vfs::{gather, wal_index};
use rusqlite::{Connection, OpenFlags, OptionalExtension, params};

use crate::codec;

/// `PRAGMA application_id`, which identifies the file as a log of pyql.
const APPLICATION_ID: i32 = 0x7079_716c;

/// `PRAGMA user_version`: the version of the table layout.
const LAYOUT_VERSION: i32 = 1;

/// The time limit for waiting for other connections of this process (the
/// checkpointer).
const BUSY_TIMEOUT: Duration = Duration::from_secs(60);

/// The number of times that a transaction is tried while another program
/// truncates the index of the WAL.
const WRITES_MAX: u32 = 8;

/// A WAL larger than this is truncated when it starts from the beginning again.
const WAL_BYTES_KEPT: u64 = 32 << 20;

/// SQLite's page cache per connection in KiB (negative, since positive values
/// count pages).
const CACHE_KIB: i32 = -8192;

/// One change of the database. All changes of a job are in one transaction.
#[derive(Debug)]
pub(super) enum StoreChange {
    Put {
        index: u64,
        bytes: Vec<u8>,
    },
    Meta {
        key: MetaKey,
        bytes: Vec<u8>,
    },
    /// Removes the entries from this index on.
    Truncate {
        since: u64,
    },
    Snapshot {
        meta: Vec<u8>,
        state: Vec<u8>,
    },
}

/// Single values that are stored beside the entries.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum MetaKey {
    Identity,
    Vote,
    Committed,
    Purged,
    /// The index of the first entry that replication senders may still need.
    First,
    /// The last known progress of the other nodes.
    Witness,
}

impl MetaKey {
    fn name(self) -> &'static str {
        match self {
            MetaKey::Identity => "identity",
            MetaKey::Vote => "vote",
            MetaKey::Committed => "committed",
            MetaKey::Purged => "purged",
            MetaKey::First => "first",
            MetaKey::Witness => "witness",
        }
    }
}

/// Opens the log for writing, and creates the tables of a new log. Errors
/// describe the problem with the file for the operator.
pub(super) fn open(path: &Path) -> Result<Connection, String> {
    let connection = connect(path, OpenFlags::SQLITE_OPEN_CREATE)?;
    let failed = |error: rusqlite::Error| format!("the log cannot be opened: {error}");
    let number = |pragma: &str| {
        let get = |row: &rusqlite::Row<'_>| row.get::<_, i32>(0);
        connection.query_row(&format!("PRAGMA {pragma}"), [], get)
    };
    let application = number("application_id").map_err(failed)?;
    let version = number("user_version").map_err(failed)?;
    let objects: i64 = connection
        .query_row("SELECT count(*) FROM sqlite_schema", [], |row| row.get(0))
        .map_err(failed)?;
    match (application, version, objects) {
        (0, 0, 0) => create(&connection).map_err(failed)?,
        (APPLICATION_ID, LAYOUT_VERSION, _) => {}
        (APPLICATION_ID, other, _) => {
            return Err(format!(
                "the log has layout version {other}: this program supports version {LAYOUT_VERSION}"
            ));
        }
        _ => return Err("the file is not a log of pyql".to_owned()),
    }
    Ok(connection)
}

/// Opens another connection, for readers and the checkpointer.
pub(super) fn connect_existing(path: &Path) -> Result<Connection, String> {
    connect(path, OpenFlags::empty())
}

fn connect(path: &Path, extra: OpenFlags) -> Result<Connection, String> {
    let flags = OpenFlags::SQLITE_OPEN_READ_WRITE | OpenFlags::SQLITE_OPEN_NO_MUTEX | extra;
    gather::register().map_err(|error| format!("the log cannot be opened: {error}"))?;
    let open = || -> rusqlite::Result<Connection> {
        let connection = Connection::open_with_flags_and_vfs(path, flags, gather::NAME)?;
        connection.busy_timeout(BUSY_TIMEOUT)?;
        connection.pragma_update(None, "journal_mode", "WAL")?;
        connection.pragma_update(None, "synchronous", "FULL")?;
        // Makes SQLite sync at each commit; see `gather`.
        connection.pragma_update(None, "fullfsync", true)?;
        connection.pragma_update(None, "wal_autocheckpoint", 0)?;
        connection.pragma_update(None, "journal_size_limit", WAL_BYTES_KEPT as i64)?;
        connection.pragma_update(None, "cache_size", CACHE_KIB)?;
        connection.set_prepared_statement_cache_capacity(32);
        Ok(connection)
    };
    open().map_err(|error| format!("the log cannot be opened: {error}"))
}

fn create(connection: &Connection) -> rusqlite::Result<()> {
    connection.execute_batch(&format!(
        "BEGIN IMMEDIATE;
         CREATE TABLE entries (idx INTEGER PRIMARY KEY, data BLOB NOT NULL);
         CREATE TABLE meta (name TEXT PRIMARY KEY, data BLOB NOT NULL) WITHOUT ROWID;
         CREATE TABLE snapshot (
             id INTEGER PRIMARY KEY CHECK (id = 1), meta BLOB NOT NULL, state BLOB NOT NULL);
         PRAGMA application_id = {APPLICATION_ID};
         PRAGMA user_version = {LAYOUT_VERSION};
         COMMIT;"
    ))
}

/// Applies the changes of several jobs, and deletes some entries that are no
/// longer needed, in one transaction.
pub(super) fn write<'a>(
    connection: &Connection,
    changes: impl Iterator<Item = &'a StoreChange> + Clone,
    removed: Option<(u64, u64)>,
) -> rusqlite::Result<()> {
    for _ in 0..WRITES_MAX {
        let losses = wal_index::losses();
        connection.prepare_cached("BEGIN IMMEDIATE")?.execute([])?;
        let made = apply_changes(connection, changes.clone(), removed);
        if wal_index::losses() != losses {
            // It relied on an incomplete index. An error may have ended it.
            let _ = connection.execute_batch("ROLLBACK");
            continue;
        }
        let done = made.and_then(|()| connection.prepare_cached("COMMIT")?.execute([]));
        if let Err(error) = done {
            // Only the first error matters: nothing is written after it.
            let _ = connection.execute_batch("ROLLBACK");
            return Err(error);
        }
        if wal_index::losses() != losses {
            wal_index::rebuild();
        }
        return Ok(());
    }
    let code = rusqlite::ffi::Error::new(rusqlite::ffi::SQLITE_IOERR_SHMMAP);
    let message = "the index of its write-ahead log is truncated again and again";
    Err(rusqlite::Error::SqliteFailure(
        code,
        Some(message.to_owned()),
    ))
}

fn apply_changes<'a>(
    connection: &Connection,
    changes: impl Iterator<Item = &'a StoreChange>,
    removed: Option<(u64, u64)>,
) -> rusqlite::Result<()> {
    for change in changes {
        apply_change(connection, change)?;
    }
    if let Some((from, end)) = removed {
        connection
            .prepare_cached("DELETE FROM entries WHERE idx >= ?1 AND idx < ?2")?
            .execute(params![from as i64, end as i64])?;
    }
    Ok(())
}

fn apply_change(connection: &Connection, change: &StoreChange) -> rusqlite::Result<()> {
    match change {
        StoreChange::Put { index, bytes } => connection
            .prepare_cached("INSERT OR REPLACE INTO entries (idx, data) VALUES (?1, ?2)")?
            .execute(params![*index as i64, bytes])?,
        StoreChange::Meta { key, bytes } => connection
            .prepare_cached("INSERT OR REPLACE INTO meta (name, data) VALUES (?1, ?2)")?
            .execute(params![key.name(), bytes])?,
        StoreChange::Truncate { since } => connection
            .prepare_cached("DELETE FROM entries WHERE idx >= ?1")?
            .execute(params![*since as i64])?,
        StoreChange::Snapshot { meta, state } => connection
            .prepare_cached("INSERT OR REPLACE INTO snapshot (id, meta, state) VALUES (1, ?1, ?2)")?
            .execute(params![meta, state])?,
    };
    Ok(())
}

/// Reads a single value. The codec verifies its checksum.
pub(super) fn meta<T: serde::de::DeserializeOwned>(
    connection: &Connection,
    key: MetaKey,
) -> Result<Option<T>, String> {
    let bytes: Option<Vec<u8>> = connection
        .prepare_cached("SELECT data FROM meta WHERE name = ?1")
        .and_then(|mut statement| {
            statement
                .query_row([key.name()], |row| row.get(0))
                .optional()
        })
        .map_err(|error| format!("the log's {} cannot be read: {error}", key.name()))?;
    bytes
        .map(|bytes| codec::decode(&bytes))
        .transpose()
        .map_err(|error| format!("the log's {} cannot be read: {error}", key.name()))
}

/// The first and last index stored, if any.
pub(super) fn range(connection: &Connection) -> Result<Option<(u64, u64)>, String> {
    let ends: (Option<i64>, Option<i64>) = connection
        .query_row(
            "SELECT (SELECT min(idx) FROM entries), (SELECT max(idx) FROM entries)",
            [],
            |row| Ok((row.get(0)?, row.get(1)?)),
        )
        .map_err(|error| format!("the log cannot be read: {error}"))?;
    match ends {
        (Some(first), Some(last)) => match (u64::try_from(first), u64::try_from(last)) {
            (Ok(first), Ok(last)) => Ok(Some((first, last))),
            _ => Err("the log holds an entry with a negative index".to_owned()),
        },
        _ => Ok(None),
    }
}

/// Reads the stored bytes of entries `from..=to`, up to `limit` bytes but at
/// least one entry.
pub(super) fn entries(
    connection: &Connection,
    from: u64,
    to: u64,
    limit: usize,
) -> rusqlite::Result<BTreeMap<u64, Vec<u8>>> {
    let mut statement = connection
        .prepare_cached("SELECT idx, data FROM entries WHERE idx BETWEEN ?1 AND ?2 ORDER BY idx")?;
    let to = i64::try_from(to).unwrap_or(i64::MAX);
    let mut rows = statement.query(params![from as i64, to])?;
    let mut found = BTreeMap::new();
    let mut size = 0;
    while let Some(row) = rows.next()? {
        let bytes: Vec<u8> = row.get(1)?;
        size += bytes.len();
        if size > limit && !found.is_empty() {
            break;
        }
        found.insert(row.get::<_, i64>(0)? as u64, bytes);
    }
    Ok(found)
}

/// The last index after which the entries take at most this many bytes. Reads
/// only the lengths of the entries.
pub(super) fn bytes_after(
    connection: &Connection,
    bytes: u64,
    entries: u64,
) -> rusqlite::Result<u64> {
    let mut statement = connection
        .prepare_cached("SELECT idx, length(data) FROM entries ORDER BY idx DESC LIMIT ?1")?;
    let mut rows = statement.query([i64::try_from(entries).unwrap_or(i64::MAX)])?;
    let mut sum = 0_u64;
    while let Some(row) = rows.next()? {
        let length: i64 = row.get(1)?;
        sum = sum.saturating_add(length.unsigned_abs());
        if sum > bytes {
            return Ok(row.get::<_, i64>(0)? as u64);
        }
    }
    Ok(0)
}

/// The size of these entries in bytes.
pub(super) fn size(connection: &Connection, from: u64, to: u64) -> rusqlite::Result<u64> {
    let sum = "SELECT coalesce(sum(length(data)), 0) FROM entries WHERE idx BETWEEN ?1 AND ?2";
    let to = i64::try_from(to).unwrap_or(i64::MAX);
    connection
        .prepare_cached(sum)?
        .query_row(params![from as i64, to], |row| row.get::<_, i64>(0))
        .map(i64::unsigned_abs)
}

/// The metadata and state of the stored snapshot.
pub(super) fn snapshot(connection: &Connection) -> rusqlite::Result<Option<(Vec<u8>, Vec<u8>)>> {
    connection
        .prepare_cached("SELECT meta, state FROM snapshot WHERE id = 1")?
        .query_row([], |row| Ok((row.get(0)?, row.get(1)?)))
        .optional()
}

/// The kinds of checkpoint.
#[derive(Clone, Copy, Debug)]
pub(super) enum Checkpoint {
    /// Copies what it can without blocking.
    Passive,
    /// Makes the writer wait, so that the WAL starts from the beginning again.
    Restart,
    /// Restarts the WAL and truncates its file.
    Truncate,
}

/// Copies the WAL into the database file.
pub(super) fn checkpoint(connection: &Connection, how: Checkpoint) -> rusqlite::Result<()> {
    let mode = match how {
        Checkpoint::Passive => "PASSIVE",
        Checkpoint::Restart => "RESTART",
        Checkpoint::Truncate => "TRUNCATE",
    };
    connection.query_row(&format!("PRAGMA wal_checkpoint({mode})"), [], |_| Ok(()))
}
