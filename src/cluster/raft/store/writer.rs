//! The thread that writes the logs of all groups. It writes all queued jobs in one transaction
//! with one fsync, and in small steps deletes unneeded entries and shrinks the file.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::path::PathBuf;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use openraft::storage::IOFlushed;
use parking_lot::Mutex;
use pyql_base::runtime::{DirectoryLock, Instant, Next, Runtime, Worker};
use rusqlite::Connection;
use tokio::sync::{oneshot, watch};

use super::checkpoint::{Checkpointer, DISK_SHORT};
use super::database::{self, FileChanges, MetaKey, Slot, StoreChange};
use super::tail::Tail;
use crate::disk_space::DiskSpace;
use crate::raft::{Group, LogId};

/// The number of entries deleted in one transaction.
const REMOVE_AT_ONCE: u64 = 256;

/// The number of free pages that one transaction returns to the file system.
const RELEASE_AT_ONCE: u64 = 128;

/// SQLite may search all free pages for each one that it returns. One transaction searches at most
/// so many, which takes a few milliseconds.
const RELEASE_SEARCHED_MAX: u64 = 1 << 20;

/// The number of free pages that the file keeps for the next entries.
const FREE_PAGES_KEPT: u64 = 1024;

/// The pause between deletions while nothing else is written.
const REMOVE_PAUSE: Duration = Duration::from_millis(5);

/// The WAL is copied into the database file each time this many bytes have been
/// written.
const CHECKPOINT_BYTES: u64 = 4 << 20;

/// Each job adds at least one page to the WAL, however small it is.
const PAGE_BYTES: u64 = 4096;

/// Changes that are written in the same transaction.
pub(super) struct WriteJob {
    pub(super) slot: Slot,
    pub(super) changes: Vec<StoreChange>,
    pub(super) done: JobCompletion,
}

/// The recipient of the result of a job.
pub(super) enum JobCompletion {
    Nobody,
    /// Notifies openraft and the store, and lets the tail drop entries up to `last`.
    Appended {
        flushed: IOFlushed<Group>,
        tail: Arc<Mutex<Tail>>,
        durable: watch::Sender<Result<u64, String>>,
        last: LogId,
    },
    Reply(oneshot::Sender<Result<(), String>>),
}

impl JobCompletion {
    fn notify(self, result: &Result<(), String>) {
        match self {
            JobCompletion::Nobody => {}
            JobCompletion::Appended {
                flushed,
                tail,
                durable,
                last,
            } => {
                if result.is_ok() {
                    tail.lock().flushed(last.index);
                }
                // A later append may succeed after a failure, but leaves a gap.
                durable.send_modify(|durable| {
                    *durable = durable.clone().and(result.clone()).and(Ok(last.index))
                });
                flushed.io_completed(result.clone().map_err(std::io::Error::other));
            }
            // The receiver may have been dropped.
            JobCompletion::Reply(reply) => drop(reply.send(result.clone())),
        }
    }
}

/// What the writer shares with the rest of the node.
pub(super) struct WriterState {
    /// For each slot, the entries that are on disk and no longer needed.
    pub(super) removals: Mutex<BTreeMap<Slot, Range<u64>>>,
    /// The durable [progress](super::LogProgress) of the file.
    pub(super) progress: AtomicU64,
    /// When the running transaction began, or else when the next job was queued.
    pub(super) writes_since: Mutex<Option<Instant>>,
    /// Jobs that wait to share the fsync of the next queued job. Each has a caller that waits.
    pub(super) unhurried: Mutex<Vec<WriteJob>>,
    pub(super) room: DiskSpace,
    /// The slots that may have damaged rows or pages, and are not given to new members.
    pub(super) damaged_slots: Mutex<BTreeSet<Slot>>,
    /// The first failure of the whole file. After it nothing more is written: the operating
    /// system may have dropped pages, and a later fsync could succeed without them.
    pub(super) broken: OnceLock<String>,
}

pub(super) fn start(
    runtime: &Runtime,
    path: PathBuf,
    connection: Connection,
    state: Arc<WriterState>,
    lock: DirectoryLock,
) -> Result<Worker<WriteJob>, String> {
    let checkpointer = Checkpointer::start(runtime, path)?;
    let mut writer = LogWriter {
        surplus_pages: surplus_pages(&connection),
        connection,
        runtime: runtime.clone(),
        state,
        checkpointer,
        since_checkpoint: 0,
        _lock: lock,
    };
    let started = runtime.worker("pyql-log", move |jobs| writer.run(jobs));
    started.map_err(|error| format!("the log's writer cannot start: {error}"))
}

struct LogWriter {
    connection: Connection,
    runtime: Runtime,
    state: Arc<WriterState>,
    checkpointer: Checkpointer,
    /// The bytes written since the last checkpoint was requested.
    since_checkpoint: u64,
    /// The free pages that are to be released once all deletions are done, while no job waits.
    surplus_pages: u64,
    /// Keeps other processes from opening the log before the last write is
    /// done.
    _lock: DirectoryLock,
}

impl LogWriter {
    fn run(&mut self, mut jobs: Vec<WriteJob>) -> Next {
        jobs.append(&mut self.state.unhurried.lock());
        let removal = self.next_removal();
        if !jobs.is_empty() || removal.is_some() || self.next_release() > 0 {
            *self.state.writes_since.lock() = Some(self.runtime.now());
            let result = self.write(&jobs, removal.clone());
            *self.state.writes_since.lock() = None;
            if result.is_err() && self.state.broken.get().is_none() {
                self.write_separately(jobs, removal);
            } else {
                jobs.into_iter().for_each(|job| job.done.notify(&result));
            }
        }
        if self.state.broken.get().is_none()
            && (self.next_removal().is_some() || self.next_release() > 0)
        {
            Next::JobOrTimeout(REMOVE_PAUSE)
        } else {
            Next::Job
        }
    }

    /// Repeats the parts of a transaction that has met a damaged page, so that only the log with
    /// that page fails.
    fn write_separately(&mut self, jobs: Vec<WriteJob>, removal: Option<(Slot, Range<u64>)>) {
        self.surplus_pages = 0;
        for job in jobs {
            let result = self.write(std::slice::from_ref(&job), None);
            match &result {
                Ok(()) => {}
                Err(error) if job.slot == Slot::SYSTEM => {
                    drop(self.state.broken.set(error.clone()))
                }
                Err(_) => drop(self.state.damaged_slots.lock().insert(job.slot)),
            }
            job.done.notify(&result);
        }
        if let Some((slot, entries)) = removal
            && self.write(&[], Some((slot, entries))).is_err()
        {
            self.state.damaged_slots.lock().insert(slot);
            self.state.removals.lock().remove(&slot);
        }
    }

    fn next_removal(&self) -> Option<(Slot, Range<u64>)> {
        let removals = self.state.removals.lock();
        let (slot, all) = removals.first_key_value()?;
        Some((*slot, all.start..all.end.min(all.start + REMOVE_AT_ONCE)))
    }

    /// While the disk is nearly full, the file keeps its free pages, since releasing them moves
    /// others through the WAL.
    fn next_release(&self) -> u64 {
        let is_short = || {
            self.state
                .room
                .bytes()
                .is_some_and(|[free, _]| free < DISK_SHORT)
        };
        if self.surplus_pages > 0 && is_short() {
            return 0;
        }
        let affordable = RELEASE_SEARCHED_MAX / self.surplus_pages.max(1);
        self.surplus_pages.min(affordable.clamp(1, RELEASE_AT_ONCE))
    }

    fn note_removed(&mut self, slot: Slot, end: u64) {
        self.surplus_pages = surplus_pages(&self.connection);
        let mut removals = self.state.removals.lock();
        if let Some(left) = removals.get_mut(&slot) {
            left.start = left.start.max(end);
            if left.is_empty() {
                removals.remove(&slot);
            }
        }
    }

    fn write(
        &mut self,
        jobs: &[WriteJob],
        removed: Option<(Slot, Range<u64>)>,
    ) -> Result<(), String> {
        if let Some(broken) = self.state.broken.get() {
            return Err(broken.clone());
        }
        let changes = jobs
            .iter()
            .flat_map(|job| job.changes.iter().map(|change| (job.slot, change)));
        // Otherwise two nodes would for ever store that the other one has stored something.
        let is_bookkeeping = |change: &_| {
            matches!(
                change,
                StoreChange::Meta {
                    key: MetaKey::Witness | MetaKey::Generation | MetaKey::Probe,
                    ..
                }
            )
        };
        let advances = changes.clone().any(|(_, change)| !is_bookkeeping(change));
        let released_pages = if jobs.is_empty() && removed.is_none() {
            self.next_release()
        } else {
            0
        };
        let transaction = FileChanges {
            changes,
            removed,
            released_pages,
            progress: self.state.progress.load(Ordering::Acquire) + u64::from(advances),
        };
        let written = loop {
            match database::write(&self.connection, &transaction) {
                // The transaction was rolled back before any sync, so it can be
                // repeated.
                Err(error) if is_full(&error) && self.state.room.release() => {}
                written => break written,
            }
        };
        if let Err(error) = written {
            let message = format!("the log cannot be written: {error}");
            tracing::error!("{message}");
            // SQLite notices a damaged page before it commits, so no sync has failed then.
            if error.sqlite_error_code() != Some(rusqlite::ErrorCode::DatabaseCorrupt) {
                self.state.broken.get_or_init(|| message.clone());
            }
            return Err(message);
        }
        self.state
            .progress
            .store(transaction.progress, Ordering::Release);
        if let Some((slot, removed)) = transaction.removed {
            self.note_removed(slot, removed.end);
        }
        let changes = jobs.iter().flat_map(|job| &job.changes);
        let pages = jobs.len() as u64 + released_pages;
        self.since_checkpoint += changes.map(size).sum::<u64>() + PAGE_BYTES * pages;
        self.surplus_pages -= released_pages;
        // Only a checkpoint truncates the file.
        let has_shrunk = released_pages > 0 && self.surplus_pages == 0;
        if self.since_checkpoint >= CHECKPOINT_BYTES || has_shrunk {
            self.since_checkpoint = 0;
            self.checkpointer.request();
        }
        Ok(())
    }
}

fn surplus_pages(connection: &Connection) -> u64 {
    database::free_pages(connection).map_or(0, |pages| pages.saturating_sub(FREE_PAGES_KEPT))
}

fn is_full(error: &rusqlite::Error) -> bool {
    error.sqlite_error_code() == Some(rusqlite::ErrorCode::DiskFull)
}

fn size(change: &StoreChange) -> u64 {
    match change {
        StoreChange::Put { bytes, .. } | StoreChange::Meta { bytes, .. } => bytes.len() as u64,
        StoreChange::Snapshot { meta, state } => (meta.len() + state.len()) as u64,
        StoreChange::Truncate { .. } | StoreChange::Forget | StoreChange::LastMember(_) => 0,
    }
}
