//! The file with the logs of all groups of a node. It has one writer, so groups that write at the
//! same time share an fsync.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use pyql_base::runtime::{DirectoryLock, Disk, Runtime, Worker};
use pyql_types::id::ClusterId;
use pyql_vfs::wal_index::reading;
use rusqlite::Connection;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use tokio::sync::oneshot;

use super::database::{self, FileChanges, MetaKey, Slot, StoreChange};
use super::tail::Tail;
use super::writer::{self, JobCompletion, WriteJob, WriterState};
use crate::codec;
use crate::disk_space::DiskSpace;
use crate::raft::{Entry, Vote};

/// The name of the database in the log's directory.
pub(super) const FILE: &str = "log.db";

/// The disk space that a copy of a log must leave free.
const COPY_RESERVE_BYTES: u64 = 256 << 20;

/// Whether a directory contains a log; an empty file does not count. The
/// database is not opened for this, since that would delete the files beside
/// it.
pub(crate) fn exists(disk: &Disk, directory: &Path) -> bool {
    disk.length(&directory.join(FILE))
        .is_ok_and(|length| length > 0)
}

/// The identity of a file: its group of nodes and its node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Identity {
    pub(crate) group: uuid::Uuid,
    pub(crate) node: u64,
}

/// The number of transactions that are durable in a file. It never decreases, even after a crash.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct LogProgress(pub(crate) u64);

/// A member of a data cluster's group whose log is in the file.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct StoredMember {
    pub(crate) cluster: ClusterId,
    pub(crate) number: u64,
}

/// A handle to the file. Cheap to clone.
#[derive(Clone)]
pub(crate) struct LogFile(Arc<FileInner>);

struct FileInner {
    path: PathBuf,
    runtime: Runtime,
    writer: Worker<WriteJob>,
    state: Arc<WriterState>,
    reader: Mutex<Connection>,
    members: Mutex<Members>,
    tail_bytes: Arc<AtomicUsize>,
}

#[derive(Default)]
struct Members {
    by_number: BTreeMap<u64, (Slot, ClusterId)>,
    /// The highest number that was ever created here.
    last: u64,
}

/// What is found in a file when it is opened.
#[derive(Default)]
struct Inventory {
    members: Members,
    progress: u64,
    /// The entries that are left of deleted members.
    removals: BTreeMap<Slot, Range<u64>>,
    damaged_slots: BTreeSet<Slot>,
}

struct OpenedDatabase {
    path: PathBuf,
    connection: Connection,
    reader: Connection,
    identity: Identity,
    inventory: Inventory,
    lock: DirectoryLock,
}

impl LogFile {
    /// Opens the file in a directory, or creates one. `identity` receives the
    /// stored identity, if there is one, and returns the identity to use.
    pub(crate) async fn open(
        runtime: &Runtime,
        directory: &Path,
        identity: impl FnOnce(Option<Identity>) -> Result<Identity, String> + Send + 'static,
    ) -> Result<(LogFile, Identity), String> {
        let disk = runtime.disk();
        let location = directory.to_owned();
        let opened = runtime.blocking(move || open(&disk, &location, identity));
        let opened = opened.await?;
        let files = [opened.path.clone(), opened.path.with_extension("db-wal")];
        let state = Arc::new(WriterState {
            removals: Mutex::new(opened.inventory.removals),
            progress: opened.inventory.progress.into(),
            writes_since: Mutex::default(),
            unhurried: Mutex::default(),
            damaged_slots: Mutex::new(opened.inventory.damaged_slots),
            broken: Default::default(),
            room: DiskSpace::new(runtime.disk(), directory.to_owned(), files),
        });
        let path = opened.path;
        let connection = opened.connection;
        let file = LogFile(Arc::new(FileInner {
            path: path.clone(),
            writer: writer::start(runtime, path, connection, state.clone(), opened.lock)?,
            runtime: runtime.clone(),
            state,
            reader: Mutex::new(opened.reader),
            members: Mutex::new(opened.inventory.members),
            tail_bytes: Arc::default(),
        }));
        Ok((file, opened.identity))
    }

    pub(crate) fn progress(&self) -> LogProgress {
        LogProgress(self.0.state.progress.load(Ordering::Acquire))
    }

    /// Whether a write has failed in a way that ends all logs of the file.
    pub(crate) fn is_broken(&self) -> bool {
        self.0.state.broken.get().is_some()
    }

    /// Whether a part of the file was unreadable, so that it may have members that are not listed.
    pub(crate) fn has_damaged_slots(&self) -> bool {
        !self.0.state.damaged_slots.lock().is_empty()
    }

    /// See [`Logs::advance_generation`](crate::Logs::advance_generation).
    pub(crate) async fn generation(&self) -> Result<u64, String> {
        let read =
            |connection: &Connection| database::meta(connection, Slot::SYSTEM, MetaKey::Generation);
        Ok(self.read_checked(read).await?.unwrap_or(0))
    }

    pub(crate) async fn save_generation(&self, generation: u64) -> Result<(), String> {
        let change = meta(MetaKey::Generation, &generation)?;
        self.write_unhurried(change).await
    }

    /// Records that a member has lost an entry, so that its log never opens again.
    pub(crate) async fn save_lost_entry(&self, number: u64, index: u64) -> Result<(), String> {
        let change = meta(MetaKey::LostEntry, &index)?;
        self.write(self.slot_of(number)?, vec![change]).await
    }

    /// Copies the log of a closed member into a file of its own, if the disk has room for that.
    pub(crate) async fn export(&self, number: u64, target: PathBuf) -> Result<(), String> {
        let slot = self.slot_of(number)?;
        let file = self.clone();
        let copy = move || {
            // The other logs must not wait for the common reader meanwhile.
            let connection = database::connect_existing(&file.0.path)?;
            let needed = database::size(&connection, slot, 0, u64::MAX).unwrap_or(0);
            let space = file.room().bytes();
            if space.is_some_and(|[free, _]| free < needed + COPY_RESERVE_BYTES) {
                return Err("the disk is too full".to_owned());
            }
            database::export(&connection, slot, &target).map_err(|error| error.to_string())
        };
        self.0.runtime.blocking(copy).await
    }

    /// For how long the running transaction has been waiting for the disk.
    pub(crate) fn write_time(&self) -> Duration {
        let since = *self.0.state.writes_since.lock();
        since.map_or(Duration::ZERO, |since| self.0.runtime.now().since(since))
    }

    /// Makes a small write, and waits until it is on disk.
    pub(crate) async fn probe(&self) -> Result<(), String> {
        // SQLite would skip the sync if the value were the same as before.
        let change = meta(MetaKey::Probe, &self.0.runtime.random_u64())?;
        self.write(Slot::SYSTEM, vec![change]).await
    }

    /// The free space on the file's disk.
    pub(crate) fn room(&self) -> &DiskSpace {
        &self.0.state.room
    }

    /// Reads what [`LogFile::save_witness`] has stored.
    pub(crate) async fn witness<T: DeserializeOwned + Send + 'static>(
        &self,
    ) -> Result<Option<T>, String> {
        let read =
            |connection: &Connection| database::meta(connection, Slot::SYSTEM, MetaKey::Witness);
        self.read_checked(read).await
    }

    /// Stores what this node remembers of the progress of others.
    pub(crate) async fn save_witness<T: Serialize + Sync>(&self, record: &T) -> Result<(), String> {
        let change = meta(MetaKey::Witness, record)?;
        self.write_unhurried(change).await
    }

    /// The data cluster of the member with this number, if its log is here.
    pub(crate) fn cluster_of(&self, number: u64) -> Option<ClusterId> {
        Some(self.0.members.lock().by_number.get(&number)?.1)
    }

    pub(crate) fn members(&self) -> Vec<StoredMember> {
        let members = self.0.members.lock();
        let member = |(number, (_, cluster)): (&u64, &(Slot, ClusterId))| StoredMember {
            cluster: *cluster,
            number: *number,
        };
        members.by_number.iter().map(member).collect()
    }

    /// For each data cluster, the index after the last entry that any of its members has stored, in
    /// its log or in its snapshot. It is `u64::MAX` if that cannot be read: opening the member
    /// then reports the damage.
    pub(crate) async fn ends(&self) -> Result<BTreeMap<ClusterId, u64>, String> {
        let members = self.0.members.lock().by_number.clone();
        let read = move |connection: &Connection| {
            let mut ends = BTreeMap::new();
            for (slot, cluster) in members.into_values() {
                let end = end_of(connection, slot).unwrap_or(u64::MAX);
                let highest = ends.entry(cluster).or_default();
                *highest = end.max(*highest);
            }
            Ok(ends)
        };
        self.read_checked(read).await
    }

    /// Whether a member may still be created. Members are created in the order of their numbers,
    /// and so each at most once: one that was deleted would have forgotten its votes.
    pub(crate) fn is_new(&self, number: u64) -> bool {
        #[cfg(debug_assertions)]
        if pyql_base::runtime::Rule::MemberOnce.is_off() {
            return self.cluster_of(number).is_none();
        }
        number > self.0.members.lock().last
    }

    /// Creates the log of a [new](LogFile::is_new) member, empty or with its first entry. Members
    /// are created and deleted one at a time.
    pub(crate) async fn create(
        &self,
        member: StoredMember,
        first: Option<&Entry>,
    ) -> Result<(), String> {
        assert!(self.is_new(member.number), "a member is created once");
        let slot = self.free_slot().ok_or("the log has too many groups")?;
        // A damaged page may have hidden the entries of a deleted member from the inventory.
        if self.has_damaged_slots()
            && self
                .read_checked(move |connection| database::range(connection, slot))
                .await
                != Ok(None)
        {
            self.0.state.damaged_slots.lock().insert(slot);
            return Err(
                "the log cannot be created, because its file has a damaged page".to_owned(),
            );
        }
        // With the number in a second place, the member is not created again if its row is lost.
        let last = StoreChange::LastMember(encode(&member.number)?);
        let mut changes = vec![meta(MetaKey::Member, &member)?, last];
        if let Some(entry) = first {
            let bytes = encode(entry)?;
            changes.push(StoreChange::Put { index: 0, bytes });
        }
        self.write(slot, changes).await?;
        let mut members = self.0.members.lock();
        members.last = member.number;
        members
            .by_number
            .insert(member.number, (slot, member.cluster));
        Ok(())
    }

    /// Deletes the log of a member, if there is one. Its group must be shut down.
    pub(crate) async fn delete(&self, number: u64) -> Result<(), String> {
        // A member that was never created here will not be created either.
        let last = self.0.members.lock().last.max(number);
        self.write(Slot::SYSTEM, vec![meta(MetaKey::LastMember, &last)?])
            .await?;
        self.0.members.lock().last = last;
        let Ok(slot) = self.slot_of(number) else {
            return Ok(());
        };
        let stored = match self.write(slot, vec![StoreChange::Forget]).await {
            Ok(()) => {
                self.read_checked(move |connection| database::range(connection, slot))
                    .await
            }
            Err(error) => Err(error),
        };
        self.0.state.removals.lock().remove(&slot);
        match stored {
            Ok(Some((first, last))) => self.remove_entries(slot, first..last + 1),
            Ok(None) => {}
            Err(error) if self.is_broken() => return Err(error),
            Err(_) => drop(self.0.state.damaged_slots.lock().insert(slot)),
        }
        self.0.members.lock().by_number.remove(&number);
        Ok(())
    }

    fn free_slot(&self) -> Option<Slot> {
        let members = self.0.members.lock();
        let mut used: Vec<_> = members.by_number.values().map(|(slot, _)| *slot).collect();
        used.extend(self.0.state.removals.lock().keys());
        used.extend(self.0.state.damaged_slots.lock().iter());
        used.sort_unstable();
        (1..=Slot::LAST.0)
            .map(Slot)
            .find(|slot| used.binary_search(slot).is_err())
    }

    /// Finishes queued writes and closes the writer. Later writes fail.
    pub(crate) async fn close(&self) {
        self.0.writer.close(&self.0.runtime).await;
    }

    pub(super) fn slot_of(&self, number: u64) -> Result<Slot, String> {
        let members = self.0.members.lock();
        match members.by_number.get(&number) {
            Some((slot, _)) => Ok(*slot),
            None if number == 0 => Ok(Slot::SYSTEM),
            None => Err(format!("there is no log of member {number}")),
        }
    }

    /// The estimated memory of the tails of all logs.
    pub(crate) fn tail_bytes(&self) -> usize {
        self.0.tail_bytes.load(Ordering::Relaxed)
    }

    pub(super) fn new_tail(&self, last: u64) -> Tail {
        Tail::new(last, self.0.tail_bytes.clone())
    }

    /// Deletes entries in the background. They follow those that were given before.
    pub(super) fn remove_entries(&self, slot: Slot, entries: Range<u64>) {
        let mut removals = self.0.state.removals.lock();
        removals.entry(slot).or_insert(entries.clone()).end = entries.end;
        drop(removals);
        let changes = Vec::new();
        let done = JobCompletion::Nobody;
        // This only wakes the writer, which may have ended.
        let _ = self.send(WriteJob {
            slot,
            changes,
            done,
        });
    }

    pub(super) fn send(&self, job: WriteJob) -> Result<(), String> {
        self.0
            .state
            .writes_since
            .lock()
            .get_or_insert_with(|| self.0.runtime.now());
        self.0.writer.send(job).map_err(|_| {
            *self.0.state.writes_since.lock() = None;
            closed()
        })
    }

    /// Queues changes at once. The result completes when they are on disk.
    pub(super) fn write(
        &self,
        slot: Slot,
        changes: Vec<StoreChange>,
    ) -> impl Future<Output = Result<(), String>> + use<> {
        let (reply, written) = oneshot::channel();
        let done = JobCompletion::Reply(reply);
        let sent = self.send(WriteJob {
            slot,
            changes,
            done,
        });
        async move {
            sent?;
            written.await.map_err(|_| closed())?
        }
    }

    /// Writes a periodic record of the node together with the next entries, which would otherwise
    /// wait for its fsync. It gets its own if the disk stays idle.
    async fn write_unhurried(&self, change: StoreChange) -> Result<(), String> {
        /// Longer than the pause between two commits of a client.
        const IDLE_MIN: Duration = Duration::from_millis(20);
        let state = &self.0.state;
        let (reply, mut written) = oneshot::channel();
        state.unhurried.lock().push(WriteJob {
            slot: Slot::SYSTEM,
            changes: vec![change],
            done: JobCompletion::Reply(reply),
        });
        let is_idle = || state.writes_since.lock().is_none();
        loop {
            let was_idle = is_idle();
            if let Ok(result) = self.0.runtime.timeout(IDLE_MIN, &mut written).await {
                return result.map_err(|_| closed())?;
            }
            if was_idle && is_idle() {
                self.write(Slot::SYSTEM, Vec::new()).await?;
            }
        }
    }

    /// Runs a query on the calling thread.
    pub(super) fn read_now<T>(
        &self,
        read: impl Fn(&Connection) -> rusqlite::Result<T>,
    ) -> Result<T, String> {
        let found = reading(|| read(&self.0.reader.lock()));
        found.map_err(|error| format!("the log cannot be read: {error}"))
    }

    pub(super) async fn read<T: Send + 'static>(
        &self,
        read: impl Fn(&Connection) -> rusqlite::Result<T> + Send + 'static,
    ) -> Result<T, String> {
        let file = self.clone();
        self.0.runtime.blocking(move || file.read_now(read)).await
    }

    /// Runs queries that describe their own errors.
    pub(super) async fn read_checked<T: Send + 'static>(
        &self,
        read: impl FnOnce(&Connection) -> Result<T, String> + Send + 'static,
    ) -> Result<T, String> {
        let file = self.clone();
        let read = move || read(&file.0.reader.lock());
        self.0.runtime.blocking(read).await
    }
}

fn open(
    disk: &Disk,
    directory: &Path,
    identity: impl FnOnce(Option<Identity>) -> Result<Identity, String>,
) -> Result<OpenedDatabase, String> {
    let failed = |error: std::io::Error| format!("the log cannot be opened: {error}");
    disk.create_directory(directory).map_err(failed)?;
    let lock = disk.lock(directory).map_err(failed)?;
    let path = directory.join(FILE);
    let connection = database::open(&path)?;
    let reader = database::connect_existing(&path)?;
    let stored: Option<Identity> = database::meta(&connection, Slot::SYSTEM, MetaKey::Identity)?;
    let identity = identity(stored)?;
    let inventory = take_inventory(&connection)?;
    if stored.is_none() {
        let changes = [
            meta(MetaKey::Identity, &identity)?,
            meta(MetaKey::LastMember, &inventory.members.last)?,
        ];
        let transaction = FileChanges {
            changes: changes.iter().map(|change| (Slot::SYSTEM, change)),
            removed: None,
            released_pages: 0,
            progress: inventory.progress,
        };
        database::write(&connection, &transaction)
            .map_err(|error| format!("the log cannot be written: {error}"))?;
        disk.sync_parent(&path).map_err(failed)?;
    }
    Ok(OpenedDatabase {
        path,
        connection,
        reader,
        identity,
        inventory,
        lock,
    })
}

fn take_inventory(connection: &Connection) -> Result<Inventory, String> {
    let unreadable = |error| format!("the log cannot be read: {error}");
    let number = |key| database::meta(connection, Slot::SYSTEM, key).map(Option::unwrap_or_default);
    let mut found = Inventory {
        progress: number(MetaKey::Progress)?,
        ..Inventory::default()
    };
    found.members.last = number(MetaKey::LastMember)?;
    for slot in database::slots(connection).map_err(unreadable)? {
        match found.add(connection, slot) {
            Ok(()) => {}
            Err(error) if slot == Slot::SYSTEM => return Err(error),
            // The damage is reported when the directory asks for the member.
            Err(_) => drop(found.damaged_slots.insert(slot)),
        }
    }
    Ok(found)
}

impl Inventory {
    /// Adds as much of a slot as can be read.
    fn add(&mut self, connection: &Connection, slot: Slot) -> Result<(), String> {
        let member = database::meta(connection, slot, MetaKey::Member);
        if let Ok(Some(StoredMember { cluster, number })) = member {
            self.members.by_number.insert(number, (slot, cluster));
            self.members.last = self.members.last.max(number);
        }
        let stored = database::range(connection, slot)?;
        if let Some((_, last)) = stored {
            let progress = database::progress_at(connection, slot, last);
            let progress = progress.map_err(|error| format!("the log cannot be read: {error}"))?;
            self.progress = self.progress.max(progress);
        }
        if member?.is_some() || slot == Slot::SYSTEM {
            return Ok(());
        }
        // A member that is deleted loses all its values at once.
        if database::meta::<Vote>(connection, slot, MetaKey::Vote)?.is_some() {
            return Err("the log has lost its member".to_owned());
        }
        self.removals
            .extend(stored.map(|(first, last)| (slot, first..last + 1)));
        Ok(())
    }
}

/// The index after the last entry of a slot. A received snapshot may be ahead of all its entries.
fn end_of(connection: &Connection, slot: Slot) -> Result<u64, String> {
    let first: u64 = database::meta(connection, slot, MetaKey::First)?.unwrap_or(0);
    Ok(database::range(connection, slot)?.map_or(first, |(_, last)| first.max(last + 1)))
}

fn closed() -> String {
    "the log is closed".to_owned()
}

pub(super) fn encode<T: Serialize>(value: &T) -> Result<Vec<u8>, String> {
    codec::encode(value).map_err(|error| error.to_string())
}

pub(super) fn meta<T: Serialize>(key: MetaKey, value: &T) -> Result<StoreChange, String> {
    Ok(StoreChange::Meta {
        key,
        bytes: encode(value)?,
    })
}
