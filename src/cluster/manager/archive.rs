//! How far the archive has come with a group that this node leads. The archiver reports here, and
//! the compaction of the log, the closing of data clusters and the status read it.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use parking_lot::Mutex;
use pyql_replication::recurring::RecurringJob;
use pyql_types::id::Index;

use super::group::GroupHandle;

/// The archiving of one group during one term.
pub struct ArchiveProgress {
    is_claimed: AtomicBool,
    /// What the archive still lacks. The archiver writes it, and log compaction reads it.
    pub state: Mutex<ArchiveState>,
    /// Writes the backups of a data cluster, or deletes what has expired in the system group.
    pub backups: RecurringJob,
    /// Writes the log of a data cluster, or the catalog of the system group.
    pub changes: RecurringJob,
}

/// Times are in microseconds since 1970.
#[derive(Clone, Default)]
pub struct ArchiveState {
    /// The index after which the archive still needs the log; `None` if it could not use any.
    pub needs_after: Option<Index>,
    /// Since when changes wait to be archived.
    pub behind_since: Option<i64>,
    /// The time of the last backup, if the data cluster has changed since.
    pub outdated_backup: Option<i64>,
    /// Since when a backup is due.
    pub due_since: Option<i64>,
    /// Whether the current rows cannot be restored until that backup is complete.
    pub lacks_backup: bool,
}

impl ArchiveProgress {
    /// Returns `None` unless the node has an archive. Until the archiver has read the store, all of
    /// the log is needed and a backup is due.
    pub(super) fn of(group: &GroupHandle) -> Option<Arc<ArchiveProgress>> {
        let state = ArchiveState {
            needs_after: Some(Index(0)),
            due_since: group.log.cluster_id().map(|_| group.log.node.clock.now()),
            ..ArchiveState::default()
        };
        group.parts.log_retention.is_archived.then(|| {
            Arc::new(ArchiveProgress {
                is_claimed: AtomicBool::new(false),
                state: Mutex::new(state),
                backups: RecurringJob::default(),
                changes: RecurringJob::default(),
            })
        })
    }

    /// Returns `true` for the first caller only, who is to be the archiver.
    pub fn claim(&self) -> bool {
        !self.is_claimed.swap(true, Ordering::Relaxed)
    }

    /// Whether the archive has all writes up to this one, and no backup is due.
    pub(super) fn is_complete(&self, last_write: Index) -> bool {
        let state = self.state.lock();
        state.due_since.is_none() && state.needs_after.is_some_and(|index| index >= last_write)
    }

    /// Whether all writes up to this one can be restored.
    pub fn has_writes(&self, last_write: Index) -> bool {
        let state = self.state.lock();
        !state.lacks_backup && state.needs_after.is_some_and(|index| index >= last_write)
    }

    /// Why the last attempt to use the store has failed.
    pub fn failure(&self) -> Option<String> {
        self.changes.failure().or_else(|| self.backups.failure())
    }
}
