//! The durable log: entries, vote, committed and purged positions, and the
//! snapshot.
//!
//! Entries that openraft has purged remain readable for replication senders until the
//! log's own truncation index passes them. Then they are deleted, a few at a time. The
//! committed position is written together with entries, but not with each one.
//! After a crash it may be too low, and the next leader commits the missing
//! entries again.
//!
//! Not handled: a disk that ignores fsync, and manual changes to the database
//! file.

mod database;
mod openraft_storage;
mod progress;
mod tail;
mod writer;

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use parking_lot::Mutex;
use pyql_base::runtime::{DirectoryLock, Disk, Runtime, Worker};
use pyql_vfs::wal_index::reading;
use rusqlite::Connection;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use tokio::sync::{oneshot, watch};

use self::database::{MetaKey, StoreChange};
pub(super) use self::progress::LogProgress;
use self::tail::Tail;
use self::writer::{JobCompletion, Removal, WriteJob};
use super::codec;
use super::disk_space::DiskSpace;
use super::raft::{Entry, LogId, SnapshotMeta, Vote};

/// The name of the database in the log's directory.
const FILE: &str = "log.db";

/// The stored committed position is at most this many entries, and one append,
/// behind.
const COMMITTED_LAG: u64 = 64;

/// Whether a directory contains a log; an empty file does not count. The
/// database is not opened for this, since that would delete the files beside
/// it.
pub(super) fn exists(disk: &Disk, directory: &Path) -> bool {
    disk.length(&directory.join(FILE)).is_ok_and(|it| it > 0)
}

/// The identity of a log: its group and its node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Identity {
    pub(super) group: uuid::Uuid,
    pub(super) node: u64,
}

/// A handle to the log on disk. Cheap to clone.
#[derive(Clone)]
pub(super) struct Store(Arc<StoreInner>);

struct StoreInner {
    runtime: Runtime,
    writer: Worker<WriteJob>,
    reader: Arc<Mutex<Connection>>,
    tail: Arc<Mutex<Tail>>,
    marks: Mutex<LogPositions>,
    progress: Arc<Mutex<LogProgress>>,
    /// The index of the last appended entry, on disk or not.
    appended: watch::Sender<u64>,
    removal: Arc<Removal>,
    room: Arc<DiskSpace>,
}

/// The positions of the log.
#[derive(Clone, Debug)]
struct LogPositions {
    vote: Option<Vote>,
    committed: Option<LogId>,
    /// The committed index that is stored on disk.
    committed_stored: u64,
    /// openraft has purged all entries up to here.
    purged: Option<LogId>,
    /// The last entry, or `purged` if there is none after it.
    last: Option<LogId>,
    /// The index of the first entry that openraft appended after `purged`, if
    /// any.
    begin: u64,
    /// The index of the first entry that replication senders may still need.
    first: u64,
    /// The index after the last entry, purged or not. All entries from `first`
    /// on exist.
    end: u64,
}

impl LogPositions {
    /// The committed position, if the stored one is far behind.
    fn committed_to_save(&self) -> Option<LogId> {
        self.committed
            .filter(|id| id.index >= self.committed_stored + COMMITTED_LAG)
    }
}

impl Store {
    /// Opens the log in a directory, or creates one. `identity` receives the
    /// stored identity, if there is one, and returns the identity to use.
    pub(super) async fn open(
        runtime: &Runtime,
        directory: &Path,
        identity: impl FnOnce(Option<Identity>) -> Result<Identity, String> + Send + 'static,
    ) -> Result<(Store, Identity), String> {
        let directory = directory.to_owned();
        let inner = runtime.clone();
        let disk = runtime.disk();
        let location = directory.clone();
        let opened = runtime.blocking(move || open(&inner, &directory, identity));
        let opened = opened.await?;
        let removal = Arc::new(Removal {
            next: AtomicU64::new(opened.stored_first),
            end: AtomicU64::new(0),
        });
        let files = [opened.path.clone(), opened.path.with_extension("db-wal")];
        let room = Arc::new(DiskSpace::new(disk, location, files));
        let writer = writer::start(
            runtime,
            opened.path,
            opened.connection,
            (removal.clone(), room.clone()),
            opened.lock,
        )?;
        let last = opened.marks.last.map_or(0, |id| id.index);
        let voted = opened.marks.vote.map(LogProgress::of_vote);
        let progress = voted.max(opened.marks.last.map(LogProgress::of_entry));
        let store = Store(Arc::new(StoreInner {
            progress: Arc::new(Mutex::new(progress.unwrap_or_default())),
            runtime: runtime.clone(),
            writer,
            reader: Arc::new(Mutex::new(opened.reader)),
            tail: Arc::new(Mutex::new(Tail::new(last))),
            marks: Mutex::new(opened.marks),
            appended: watch::Sender::new(last),
            removal,
            room,
        }));
        store.0.update_removal();
        Ok((store, opened.identity))
    }

    /// The position up to which the log is durable.
    pub(super) fn progress(&self) -> LogProgress {
        *self.0.progress.lock()
    }

    /// Reads what [`Store::save_witness`] has stored.
    pub(super) async fn witness<T: DeserializeOwned + Send + 'static>(
        &self,
    ) -> Result<Option<T>, String> {
        let reader = self.0.reader.clone();
        let read = move || database::meta(&reader.lock(), MetaKey::Witness);
        self.0.runtime.blocking(read).await
    }

    /// Stores what this node remembers of the progress of others.
    pub(super) async fn save_witness<T: Serialize + Sync>(&self, record: &T) -> Result<(), String> {
        self.write(vec![meta(MetaKey::Witness, record)?]).await
    }

    /// The free space on the log's disk.
    pub(super) fn room(&self) -> &Arc<DiskSpace> {
        &self.0.room
    }

    /// The index of the first entry that is kept for replication senders.
    pub(super) fn first(&self) -> u64 {
        self.0.marks.lock().first
    }

    /// The index after the last entry, purged by openraft or not.
    pub(super) fn end(&self) -> u64 {
        self.0.marks.lock().end
    }

    /// The last entry that is known to be committed.
    pub(super) fn committed(&self) -> Option<LogId> {
        self.0.marks.lock().committed
    }

    /// Allows the deletion of all entries before `first`, which replication senders no
    /// longer need.
    pub(super) async fn forget_before(&self, first: u64) -> Result<(), String> {
        {
            let mut marks = self.0.marks.lock();
            if first <= marks.first {
                return Ok(());
            }
            marks.first = first;
        }
        self.0.update_removal();
        self.write(vec![meta(MetaKey::First, &first)?]).await
    }

    /// Reads entries `from..=to` in order, up to `limit` bytes but at least
    /// one. The entries must exist: a missing one is reported as damage.
    pub(super) async fn entries(
        &self,
        mut from: u64,
        to: u64,
        limit: usize,
    ) -> Result<Vec<Entry>, String> {
        let mut found: Vec<Entry> = Vec::new();
        while from <= to && found.is_empty() {
            let in_memory = {
                let tail = self.0.tail.lock();
                (tail.range(from, to, limit), tail.first())
            };
            match in_memory {
                (Some(entries), _) if !entries.is_empty() => found = entries,
                (_, first) => {
                    let to = first.map_or(to, |first| to.min(first.saturating_sub(1)).max(from));
                    found = self.stored(from, to, limit).await?;
                }
            }
            debug_assert!(
                (found.iter().zip(from..)).all(|(entry, index)| entry.log_id.index == index),
                "entries are read without gaps"
            );
            from = found.last().map_or(from, |entry| entry.log_id.index + 1);
        }
        Ok(found)
    }

    async fn stored(&self, from: u64, to: u64, limit: usize) -> Result<Vec<Entry>, String> {
        let reader = self.0.reader.clone();
        let read = move || -> Result<Vec<Entry>, String> {
            let rows = reading(|| database::entries(&reader.lock(), from, to, limit))
                .map_err(|error| format!("the log cannot be read: {error}"))?;
            let mut entries = Vec::with_capacity(rows.len());
            for (expected, (index, bytes)) in (from..).zip(rows) {
                if index != expected {
                    return Err(format!("the log has lost entry {expected}"));
                }
                entries.push(decode_entry(index, &bytes)?);
            }
            if entries.is_empty() {
                return Err(format!("the log has lost entry {from}"));
            }
            Ok(entries)
        };
        self.0.runtime.blocking(read).await
    }

    /// The last index after which the entries take at most this many bytes.
    pub(super) async fn bytes_after(&self, bytes: u64, entries: u64) -> Result<u64, String> {
        let reader = self.0.reader.clone();
        let read = move || reading(|| database::bytes_after(&reader.lock(), bytes, entries));
        let found = self.0.runtime.blocking(read).await;
        found.map_err(|error| format!("the log cannot be read: {error}"))
    }

    /// The size in bytes of the entries up to `to`.
    pub(super) async fn size_up_to(&self, to: u64) -> Result<u64, String> {
        let reader = self.0.reader.clone();
        let from = self.first();
        let read = move || reading(|| database::size(&reader.lock(), from, to));
        let found = self.0.runtime.blocking(read).await;
        found.map_err(|error| format!("the log cannot be read: {error}"))
    }

    /// The index of the last appended entry, as it changes. The entry may still
    /// be replaced.
    pub(super) fn appended(&self) -> watch::Receiver<u64> {
        self.0.appended.subscribe()
    }

    /// The entries from `from` on that are in memory, committed or not.
    pub(super) fn recent(&self, from: u64, limit: usize) -> Vec<Entry> {
        let tail = self.0.tail.lock();
        tail.range(from, u64::MAX, limit).unwrap_or_default()
    }

    /// Reads one existing entry on the calling thread.
    pub(super) fn entry_now(&self, index: u64) -> Result<Entry, String> {
        let recent = self.0.tail.lock().range(index, index, 0);
        if let Some(entry) = recent.and_then(|entries| entries.into_iter().next()) {
            return Ok(entry);
        }
        let stored = reading(|| database::entries(&self.0.reader.lock(), index, index, 0))
            .map_err(|error| format!("the log cannot be read: {error}"))?;
        match stored.get(&index) {
            Some(bytes) => decode_entry(index, bytes),
            None => Err(format!("the log has lost entry {index}")),
        }
    }

    /// Appends committed entries and sets the vote, all or nothing. The store must then be closed.
    pub(super) async fn force(&self, vote: Vote, entries: &[Entry]) -> Result<(), String> {
        let mut changes = vec![meta(MetaKey::Vote, &vote)?];
        for entry in entries {
            changes.push(StoreChange::Put {
                index: entry.log_id.index,
                bytes: encode(entry)?,
            });
            changes.push(meta(MetaKey::Committed, &entry.log_id)?);
        }
        self.write(changes).await
    }

    /// Stores a snapshot of the state machine.
    pub(super) async fn save_snapshot(
        &self,
        meta: &SnapshotMeta,
        state: Vec<u8>,
    ) -> Result<(), String> {
        let meta = encode(meta)?;
        self.write(vec![StoreChange::Snapshot { meta, state }])
            .await
    }

    /// Installs another node's snapshot and the entries above its truncation index, which
    /// replication senders on this node may need. Afterwards openraft purges the log up
    /// to the snapshot.
    pub(super) async fn install(
        &self,
        snapshot: &SnapshotMeta,
        state: Vec<u8>,
        first: u64,
        entries: &[Entry],
    ) -> Result<(), String> {
        let mut changes = vec![
            StoreChange::Snapshot {
                meta: encode(snapshot)?,
                state,
            },
            meta(MetaKey::First, &first)?,
        ];
        for entry in entries {
            changes.push(StoreChange::Put {
                index: entry.log_id.index,
                bytes: encode(entry)?,
            });
        }
        // Entries that were here may conflict with the committed ones.
        self.0.tail.lock().clear();
        self.write(changes).await?;
        let mut marks = self.0.marks.lock();
        marks.first = first;
        let end = snapshot.last_log_id.map_or(0, |id| id.index + 1);
        marks.end = marks.end.max(end);
        Ok(())
    }

    /// The metadata and the encoded state of the stored snapshot.
    pub(super) async fn snapshot(&self) -> Result<Option<(SnapshotMeta, Vec<u8>)>, String> {
        let reader = self.0.reader.clone();
        let read = move || reading(|| database::snapshot(&reader.lock()));
        let found = self.0.runtime.blocking(read).await;
        match found.map_err(|error| format!("the snapshot cannot be read: {error}"))? {
            Some((meta, state)) => {
                let meta = codec::decode(&meta)
                    .map_err(|error| format!("the snapshot cannot be read: {error}"))?;
                Ok(Some((meta, state)))
            }
            None => Ok(None),
        }
    }

    /// Finishes queued writes and closes the writer. Later writes fail.
    pub(super) async fn close(&self) {
        let moved = {
            let marks = self.0.marks.lock();
            let stored = marks.committed_stored;
            marks.committed.filter(|id| id.index > stored)
        };
        if let Some(committed) = moved
            && let Ok(change) = meta(MetaKey::Committed, &committed)
        {
            let changes = vec![change];
            let done = JobCompletion::Nobody;
            let _ = self.0.writer.send(WriteJob { changes, done });
        }
        self.0.writer.close(&self.0.runtime).await;
    }

    /// Writes changes and waits until they are on disk.
    async fn write(&self, changes: Vec<StoreChange>) -> Result<(), String> {
        let (reply, written) = oneshot::channel();
        let done = JobCompletion::Reply(reply);
        let closed = || "the log is closed".to_owned();
        self.0
            .writer
            .send(WriteJob { changes, done })
            .map_err(|_| closed())?;
        written.await.map_err(|_| closed())?
    }
}

impl StoreInner {
    /// Allows the deletion of entries that neither openraft nor replication senders
    /// need.
    fn update_removal(&self) {
        let marks = self.marks.lock();
        let end = marks
            .purged
            .map_or(0, |purged| marks.first.min(purged.index + 1));
        self.removal.end.store(end, Ordering::Release);
    }
}

/// The result of opening the database.
struct OpenedDatabase {
    path: PathBuf,
    connection: Connection,
    reader: Connection,
    identity: Identity,
    marks: LogPositions,
    /// The first entry on disk. Entries before the positions in `marks` are
    /// still to be deleted.
    stored_first: u64,
    lock: DirectoryLock,
}

fn open(
    runtime: &Runtime,
    directory: &Path,
    identity: impl FnOnce(Option<Identity>) -> Result<Identity, String>,
) -> Result<OpenedDatabase, String> {
    let disk = runtime.disk();
    let failed = |error: std::io::Error| format!("the log cannot be opened: {error}");
    disk.create_directory(directory).map_err(failed)?;
    let lock = disk.lock(directory).map_err(failed)?;
    let path = directory.join(FILE);
    let connection = database::open(&path)?;
    let reader = database::connect_existing(&path)?;
    let stored: Option<Identity> = database::meta(&connection, MetaKey::Identity)?;
    let identity = identity(stored)?;
    if stored.is_none() {
        let change = meta(MetaKey::Identity, &identity)?;
        database::write(&connection, [change].iter(), None)
            .map_err(|error| format!("the log cannot be written: {error}"))?;
        disk.sync_parent(&path).map_err(failed)?;
    }
    let (marks, stored_first) = load(&connection)?;
    Ok(OpenedDatabase {
        path,
        connection,
        reader,
        identity,
        marks,
        stored_first,
        lock,
    })
}

/// Reads the positions and checks that the entries they refer to exist.
fn load(connection: &Connection) -> Result<(LogPositions, u64), String> {
    let purged: Option<LogId> = database::meta(connection, MetaKey::Purged)?;
    let committed: Option<LogId> = database::meta(connection, MetaKey::Committed)?;
    let first: u64 = database::meta(connection, MetaKey::First)?.unwrap_or(0);
    let range = database::range(connection)?;
    let needed = purged.map_or(0, |purged| purged.index + 1);
    let last = match range {
        Some((_, last)) if last >= needed => {
            let row = database::entries(connection, last, last, usize::MAX)
                .map_err(|error| format!("the log cannot be read: {error}"))?;
            let bytes = row
                .get(&last)
                .ok_or_else(|| format!("the log has lost entry {last}"))?;
            Some(decode_entry(last, bytes)?.log_id)
        }
        _ => purged,
    };
    let stored_first = range.map_or(needed, |(first, _)| first);
    let begins_late = |(first, last)| purged.is_some() && last >= needed && first > needed;
    if range.is_some_and(begins_late) || range.is_some_and(|(found, _)| found > first) {
        return Err(format!("the log has lost entry {needed}"));
    }
    let snapshot = database::snapshot(connection)
        .map_err(|error| format!("the snapshot cannot be read: {error}"))?;
    let covered = match &snapshot {
        Some((meta, _)) => {
            codec::decode::<SnapshotMeta>(meta)
                .map_err(|error| format!("the snapshot cannot be read: {error}"))?
                .last_log_id
        }
        None => None,
    };
    if covered < purged {
        return Err("the log has lost its snapshot".to_owned());
    }
    if committed > last.max(covered) {
        let index = committed.map_or(0, |id| id.index);
        return Err(format!(
            "the log has lost entries: entry {index} was committed and is not there"
        ));
    }
    let marks = LogPositions {
        vote: database::meta(connection, MetaKey::Vote)?,
        committed,
        committed_stored: committed.map_or(0, |id| id.index),
        purged,
        last,
        begin: stored_first.max(needed),
        first,
        end: range.map_or(first, |(_, last)| last + 1),
    };
    Ok((marks, stored_first))
}

fn encode<T: Serialize>(value: &T) -> Result<Vec<u8>, String> {
    codec::encode(value).map_err(|error| error.to_string())
}

fn decode_entry(index: u64, bytes: &[u8]) -> Result<Entry, String> {
    let entry: Entry = codec::decode(bytes)
        .map_err(|error| format!("the log's entry {index} cannot be read: {error}"))?;
    if entry.log_id.index != index {
        return Err(format!(
            "the log's entry {index} has the index {}",
            entry.log_id.index
        ));
    }
    Ok(entry)
}

fn meta<T: Serialize>(key: MetaKey, value: &T) -> Result<StoreChange, String> {
    Ok(StoreChange::Meta {
        key,
        bytes: encode(value)?,
    })
}

#[cfg(test)]
pub(super) mod tests;
