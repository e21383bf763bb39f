//! The SQLite database of the log: tables, statements and checks at opening.
//!
//! It uses WAL with `synchronous=FULL`: a commit is on disk when it returns.
//! SQLite does not run checkpoints by itself; see [`super::checkpoint`].
//!
//! It holds the logs of all groups of which the node is a member. Each has a [`Slot`].

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::path::Path;
use std::time::Duration;

use pyql_vfs::{checksum, gather, wal_index};
use rusqlite::{Connection, OpenFlags, OptionalExtension, params};

use super::sizes::EntrySizes;
use crate::codec;

/// `PRAGMA application_id`, which identifies the file as a log of pyql.
const APPLICATION_ID: i32 = 0x7079_716c;

/// `PRAGMA user_version`: the version of the table layout.
const LAYOUT_VERSION: i32 = 2;

/// The timeout for waiting for other connections of this process (the
/// checkpointer).
const BUSY_TIMEOUT: Duration = Duration::from_secs(60);

/// The number of times that a transaction is tried while another program
/// truncates the index of the WAL.
const WRITES_MAX: u32 = 8;

/// A WAL larger than this is truncated when it starts from the beginning again.
const WAL_BYTES_KEPT: u64 = 16 << 20;

/// SQLite's page cache per connection in KiB (negative, since positive values
/// count pages).
const CACHE_KIB: i32 = -8192;

/// The number of bits for the index in the key of an entry. The other bits are its slot.
const INDEX_BITS: u32 = 44;
const INDEX_MAX: u64 = (1 << INDEX_BITS) - 1;

/// The number under which this node stores the log of one group. Keys of entries begin with it, so
/// that one tree without an index holds all logs.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Slot(pub(super) u32);

impl Slot {
    /// The slot of the system group, which also has the values of the whole file.
    pub(super) const SYSTEM: Slot = Slot(0);
    pub(super) const LAST: Slot = Slot((i64::MAX >> INDEX_BITS) as u32);

    fn key(self, index: u64) -> i64 {
        i64::from(self.0) << INDEX_BITS | index.min(INDEX_MAX) as i64
    }
}

fn index_of(key: i64) -> u64 {
    key as u64 & INDEX_MAX
}

/// The changes of one transaction.
pub(super) struct FileChanges<C> {
    pub(super) changes: C,
    /// Entries to delete.
    pub(super) removed: Option<(Slot, Range<u64>)>,
    /// The number of free pages to return to the file system.
    pub(super) released_pages: u64,
    /// The [progress](super::LogProgress) of the file after the transaction.
    pub(super) progress: u64,
}

/// One change of a slot. All changes of a job are in one transaction.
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
    /// Stores [`MetaKey::LastMember`] of the whole file, whatever the slot of the job is.
    LastMember(Vec<u8>),
    /// Removes the entries from this index on.
    Truncate {
        since: u64,
    },
    Snapshot {
        meta: Vec<u8>,
        state: Vec<u8>,
    },
    /// Removes all but the entries, which are deleted in steps.
    Forget,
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
    /// The progress of the file, unless an entry has a later one.
    Progress,
    /// The member to which the slot belongs.
    Member,
    /// The highest number of a member that this node has ever created.
    LastMember,
    /// See [`Logs::advance_generation`](crate::Logs::advance_generation).
    Generation,
    /// An entry that the member is known to have lost. It must never take part again.
    LostEntry,
    /// A value that is only written to measure the disk.
    Probe,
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
            MetaKey::Progress => "progress",
            MetaKey::Member => "member",
            MetaKey::LastMember => "last member",
            MetaKey::Generation => "generation",
            MetaKey::LostEntry => "lost entry",
            MetaKey::Probe => "probe",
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
    pyql_vfs::register().map_err(|error| format!("the log cannot be opened: {error}"))?;
    let open = || -> rusqlite::Result<Connection> {
        let connection = Connection::open_with_flags_and_vfs(path, flags, gather::NAME)?;
        checksum::correct_flipped_bits(path);
        connection.busy_timeout(BUSY_TIMEOUT)?;
        if connection.pragma_query_value(None, "page_count", |row| row.get::<_, i64>(0))? == 0 {
            // These can only be chosen before the first page is written.
            checksum::reserve(&connection)?;
            connection.pragma_update(None, "auto_vacuum", "INCREMENTAL")?;
        }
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
         CREATE TABLE entries (
             idx INTEGER PRIMARY KEY, progress INTEGER NOT NULL, data BLOB NOT NULL);
         CREATE TABLE meta (
             slot INTEGER, name TEXT, data BLOB NOT NULL, PRIMARY KEY (slot, name)) WITHOUT ROWID;
         CREATE TABLE snapshot (slot INTEGER PRIMARY KEY, meta BLOB NOT NULL, state BLOB NOT NULL);
         PRAGMA application_id = {APPLICATION_ID};
         PRAGMA user_version = {LAYOUT_VERSION};
         COMMIT;"
    ))
}

/// Applies the changes of several jobs, and deletes some entries that are no
/// longer needed, in one transaction.
pub(super) fn write<'a>(
    connection: &Connection,
    transaction: &FileChanges<impl Iterator<Item = (Slot, &'a StoreChange)> + Clone>,
) -> rusqlite::Result<()> {
    for _ in 0..WRITES_MAX {
        let losses = wal_index::losses();
        connection.prepare_cached("BEGIN IMMEDIATE")?.execute([])?;
        let made = apply_changes(connection, transaction);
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
    transaction: &FileChanges<impl Iterator<Item = (Slot, &'a StoreChange)> + Clone>,
) -> rusqlite::Result<()> {
    let progress = transaction.progress;
    let mut only_appends = transaction.removed.is_none();
    for (slot, change) in transaction.changes.clone() {
        only_appends &= matches!(change, StoreChange::Put { .. });
        apply_change(connection, slot, change, progress)?;
    }
    if let Some((slot, removed)) = &transaction.removed {
        connection
            .prepare_cached("DELETE FROM entries WHERE idx >= ?1 AND idx < ?2")?
            .execute([slot.key(removed.start), slot.key(removed.end)])?;
    }
    if transaction.released_pages > 0 {
        let pages = transaction.released_pages as i64;
        connection.pragma(None, "incremental_vacuum", pages, |_| Ok(()))?;
    }
    // Entries carry the progress, so that the usual transaction changes no further page.
    if !only_appends {
        let bytes = codec::encode(&progress)
            .map_err(|error| rusqlite::Error::ToSqlConversionFailure(error.to_string().into()))?;
        let key = MetaKey::Progress;
        apply_change(
            connection,
            Slot::SYSTEM,
            &StoreChange::Meta { key, bytes },
            progress,
        )?;
    }
    Ok(())
}

fn apply_change(
    connection: &Connection,
    slot: Slot,
    change: &StoreChange,
    progress: u64,
) -> rusqlite::Result<()> {
    match change {
        StoreChange::Put { index, bytes } => connection
            .prepare_cached("INSERT OR REPLACE INTO entries VALUES (?1, ?2, ?3)")?
            .execute(params![slot.key(*index), progress as i64, bytes])?,
        StoreChange::Meta { key, bytes } => connection
            .prepare_cached("INSERT OR REPLACE INTO meta VALUES (?1, ?2, ?3)")?
            .execute(params![slot.0, key.name(), bytes])?,
        StoreChange::LastMember(bytes) => connection
            .prepare_cached("INSERT OR REPLACE INTO meta VALUES (?1, ?2, ?3)")?
            .execute(params![Slot::SYSTEM.0, MetaKey::LastMember.name(), bytes])?,
        StoreChange::Truncate { since } => connection
            .prepare_cached("DELETE FROM entries WHERE idx BETWEEN ?1 AND ?2")?
            .execute([slot.key(*since), slot.key(INDEX_MAX)])?,
        StoreChange::Snapshot { meta, state } => connection
            .prepare_cached("INSERT OR REPLACE INTO snapshot VALUES (?1, ?2, ?3)")?
            .execute(params![slot.0, meta, state])?,
        StoreChange::Forget => {
            connection.execute("DELETE FROM meta WHERE slot = ?1", [slot.0])?;
            connection.execute("DELETE FROM snapshot WHERE slot = ?1", [slot.0])?
        }
    };
    Ok(())
}

/// Reads a single value. The codec verifies its checksum.
pub(super) fn meta<T: serde::de::DeserializeOwned>(
    connection: &Connection,
    slot: Slot,
    key: MetaKey,
) -> Result<Option<T>, String> {
    let bytes: Option<Vec<u8>> = connection
        .prepare_cached("SELECT data FROM meta WHERE slot = ?1 AND name = ?2")
        .and_then(|mut statement| {
            statement
                .query_row(params![slot.0, key.name()], |row| row.get(0))
                .optional()
        })
        .map_err(|error| format!("the log's {} cannot be read: {error}", key.name()))?;
    bytes
        .map(|bytes| codec::decode(&bytes))
        .transpose()
        .map_err(|error| format!("the log's {} cannot be read: {error}", key.name()))
}

/// The slots that have values or entries.
pub(super) fn slots(connection: &Connection) -> rusqlite::Result<BTreeSet<Slot>> {
    let mut described = connection.prepare("SELECT DISTINCT slot FROM meta")?;
    let described = described.query_map([], |row| row.get(0).map(Slot))?;
    let mut slots = described.collect::<rusqlite::Result<BTreeSet<Slot>>>()?;
    let mut first_after = connection.prepare("SELECT min(idx) FROM entries WHERE idx > ?1")?;
    let mut after = -1;
    while after < i64::MAX {
        let slot = match first_after.query_row([after], |row| row.get::<_, Option<i64>>(0)) {
            Ok(Some(key)) if key > after => Slot((key >> INDEX_BITS) as u32),
            Ok(None) => break,
            // A page is damaged, which reading the next slot will report.
            _ => match Slot(((after + 1) >> INDEX_BITS) as u32) {
                next if slots.last().is_some_and(|last| next <= *last) => next,
                _ => break,
            },
        };
        slots.insert(slot);
        after = slot.key(INDEX_MAX);
    }
    Ok(slots)
}

/// The first and last index stored, if any.
pub(super) fn range(connection: &Connection, slot: Slot) -> Result<Option<(u64, u64)>, String> {
    let ends = "SELECT (SELECT min(idx) FROM entries WHERE idx BETWEEN ?1 AND ?2),
                       (SELECT max(idx) FROM entries WHERE idx BETWEEN ?1 AND ?2)";
    let keys = [slot.key(0), slot.key(INDEX_MAX)];
    let (first, last): (Option<i64>, Option<i64>) = connection
        .prepare_cached(ends)
        .and_then(|mut ends| ends.query_row(keys, |row| Ok((row.get(0)?, row.get(1)?))))
        .map_err(|error| format!("the log cannot be read: {error}"))?;
    Ok(first.map(index_of).zip(last.map(index_of)))
}

/// The progress of the file when an entry was written.
pub(super) fn progress_at(
    connection: &Connection,
    slot: Slot,
    index: u64,
) -> rusqlite::Result<u64> {
    connection
        .prepare_cached("SELECT progress FROM entries WHERE idx = ?1")?
        .query_row([slot.key(index)], |row| row.get(0))
        .map(i64::unsigned_abs)
}

/// Reads the stored bytes of entries `from..=to`, up to `limit` bytes but at
/// least one entry.
pub(super) fn entries(
    connection: &Connection,
    slot: Slot,
    (from, to): (u64, u64),
    limit: usize,
) -> rusqlite::Result<BTreeMap<u64, Vec<u8>>> {
    let mut statement = connection
        .prepare_cached("SELECT idx, data FROM entries WHERE idx BETWEEN ?1 AND ?2 ORDER BY idx")?;
    let mut rows = statement.query([slot.key(from), slot.key(to)])?;
    let mut found = BTreeMap::new();
    let mut size = 0;
    while let Some(row) = rows.next()? {
        let bytes: Vec<u8> = row.get(1)?;
        size += bytes.len();
        if size > limit && !found.is_empty() {
            break;
        }
        found.insert(index_of(row.get(0)?), bytes);
    }
    Ok(found)
}

/// Reads only the lengths of the entries `from..=to`.
pub(super) fn sizes(
    connection: &Connection,
    slot: Slot,
    (from, to): (u64, u64),
) -> rusqlite::Result<EntrySizes> {
    let mut statement = connection.prepare_cached(
        "SELECT idx, length(data) FROM entries WHERE idx BETWEEN ?1 AND ?2 ORDER BY idx",
    )?;
    let mut rows = statement.query([slot.key(from), slot.key(to)])?;
    let mut sizes = EntrySizes::starting_at(from);
    while let Some(row) = rows.next()? {
        sizes.push(index_of(row.get(0)?), row.get::<_, i64>(1)?.unsigned_abs());
    }
    Ok(sizes)
}

/// The size of these entries in bytes.
pub(super) fn size(
    connection: &Connection,
    slot: Slot,
    from: u64,
    to: u64,
) -> rusqlite::Result<u64> {
    let sum = "SELECT coalesce(sum(length(data)), 0) FROM entries WHERE idx BETWEEN ?1 AND ?2";
    connection
        .prepare_cached(sum)?
        .query_row([slot.key(from), slot.key(to)], |row| row.get::<_, i64>(0))
        .map(i64::unsigned_abs)
}

/// The metadata and state of the stored snapshot.
pub(super) fn snapshot(
    connection: &Connection,
    slot: Slot,
) -> rusqlite::Result<Option<(Vec<u8>, Vec<u8>)>> {
    connection
        .prepare_cached("SELECT meta, state FROM snapshot WHERE slot = ?1")?
        .query_row([slot.0], |row| Ok((row.get(0)?, row.get(1)?)))
        .optional()
}

/// Copies the rows of a slot as they are into a new file. A table with a damaged page is copied up
/// to that page.
pub(super) fn export(connection: &Connection, slot: Slot, target: &Path) -> rusqlite::Result<()> {
    let mut target = Connection::open(target)?;
    target.pragma_update(None, "fullfsync", true)?;
    create(&target)?;
    let target = target.transaction()?;
    let own = [i64::from(slot.0); 2];
    for (table, key, range) in [
        ("meta", "slot", own),
        ("snapshot", "slot", own),
        ("entries", "idx", [slot.key(0), slot.key(INDEX_MAX)]),
    ] {
        let mut select = connection.prepare(&format!(
            "SELECT * FROM {table} WHERE {key} BETWEEN ?1 AND ?2"
        ))?;
        let mut insert = target.prepare(&format!(
            "INSERT OR IGNORE INTO {table} VALUES (?1, ?2, ?3)"
        ))?;
        let mut rows = select.query(range)?;
        while let Ok(Some(row)) = rows.next() {
            insert.execute([row.get_ref(0)?, row.get_ref(1)?, row.get_ref(2)?])?;
        }
    }
    target.commit()
}

/// The number of pages of the file that hold nothing and can be released.
pub(super) fn free_pages(connection: &Connection) -> rusqlite::Result<u64> {
    let number = |name| {
        connection
            .pragma_query_value(None, name, |row| row.get(0))
            .map(i64::unsigned_abs)
    };
    match number("auto_vacuum")? {
        0 => Ok(0),
        _ => number("freelist_count"),
    }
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
