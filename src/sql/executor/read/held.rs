//! Snapshots that stay open for several queries.

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::time::Duration;

use parking_lot::{Mutex, MutexGuard};
use pyql_base::runtime::{Share, Shares};
use pyql_types::id::UserId;
use tokio::sync::Notify;

use crate::connections::{Borrowed, SnapshotPosition};
use crate::slow::ComputePermit;

/// The maximum number of snapshots that are held open for all users; see
/// [`Shares`].
const MAX_SNAPSHOTS: usize = 128;

/// The interval at which a query that waits for a snapshot checks whether its
/// result is still needed.
const SNAPSHOT_CHECK_PERIOD: Duration = Duration::from_millis(100);

/// Identifies a held snapshot.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct HeldId(pub u64);

/// The held snapshots of one file.
pub(super) struct HeldSnapshots {
    by_id: Mutex<HashMap<HeldId, Arc<HeldSnapshot>>>,
    next_id: AtomicU64,
    pub(super) shares: Arc<Shares<Option<UserId>>>,
}

impl HeldSnapshots {
    pub(super) fn new() -> HeldSnapshots {
        HeldSnapshots {
            by_id: Mutex::default(),
            next_id: AtomicU64::new(1),
            shares: Shares::new(MAX_SNAPSHOTS),
        }
    }

    pub(super) fn insert(&self, held: Arc<HeldSnapshot>) -> HeldId {
        let id = HeldId(self.next_id.fetch_add(1, Ordering::Relaxed));
        self.by_id.lock().insert(id, held);
        id
    }

    pub(super) fn get(&self, id: HeldId) -> Option<Arc<HeldSnapshot>> {
        self.by_id.lock().get(&id).cloned()
    }

    pub(super) fn remove(&self, id: HeldId) {
        let _ended_after_unlocking = self.by_id.lock().remove(&id);
    }

    pub(super) fn clear(&self) {
        self.by_id.lock().clear();
    }
}

/// A held snapshot, which one query at a time can read. If another query needs
/// it while a stream waits for its client, the stream buffers its remaining
/// rows and releases the snapshot. Otherwise both could wait for each other.
pub(super) struct HeldSnapshot {
    held: Arc<Mutex<SnapshotConnection>>,
    /// The number of queries that wait for the snapshot.
    waiting: AtomicUsize,
    wanted: Notify,
    share: Arc<Share<Option<UserId>>>,
}

impl HeldSnapshot {
    pub(super) fn new(
        connection: Borrowed,
        snapshot: SnapshotPosition,
        share: Share<Option<UserId>>,
    ) -> HeldSnapshot {
        HeldSnapshot {
            held: Arc::new(Mutex::new(SnapshotConnection {
                connection,
                snapshot,
            })),
            waiting: AtomicUsize::new(0),
            wanted: Notify::new(),
            share: Arc::new(share),
        }
    }

    /// The same snapshot for another transaction, whose queries wait for the streams of this one.
    pub(super) fn shared(&self) -> Arc<HeldSnapshot> {
        Arc::new(HeldSnapshot {
            held: self.held.clone(),
            waiting: AtomicUsize::new(0),
            wanted: Notify::new(),
            share: self.share.clone(),
        })
    }

    pub(super) fn try_lock(&self) -> Option<MutexGuard<'_, SnapshotConnection>> {
        self.held.try_lock()
    }

    /// Waits until the snapshot is free. `None` if the result is no longer needed.
    pub(super) fn lock(
        &self,
        turn: &Arc<ComputePermit>,
    ) -> Option<MutexGuard<'_, SnapshotConnection>> {
        self.try_lock()
            .or_else(|| turn.yield_while(|| self.lock_unless(|| turn.is_unwanted())))
    }

    /// Waits until the snapshot is free. `None` if `gives_up` holds before that.
    pub(super) fn lock_unless(
        &self,
        gives_up: impl Fn() -> bool,
    ) -> Option<MutexGuard<'_, SnapshotConnection>> {
        self.waiting.fetch_add(1, Ordering::SeqCst);
        self.wanted.notify_waiters();
        let held = loop {
            let held = self.held.try_lock_for(SNAPSHOT_CHECK_PERIOD);
            if held.is_some() || gives_up() {
                break held;
            }
        };
        self.waiting.fetch_sub(1, Ordering::SeqCst);
        held
    }

    /// Completes when another query waits for the snapshot.
    pub(super) async fn is_wanted(&self) {
        let wanted = self.wanted.notified();
        if self.waiting.load(Ordering::SeqCst) == 0 {
            wanted.await;
        }
    }
}

/// A connection whose open transaction keeps a snapshot.
pub(super) struct SnapshotConnection {
    pub(super) connection: Borrowed,
    pub(super) snapshot: SnapshotPosition,
}

impl SnapshotConnection {
    /// Whether SQLite has ended the transaction, as it does when a query runs out of memory.
    pub(super) fn is_lost(&self) -> bool {
        self.connection.connection().is_autocommit()
    }
}

impl Drop for SnapshotConnection {
    fn drop(&mut self) {
        // If this fails, the connection is closed instead of being used again.
        let _ = self.connection.end_snapshot();
    }
}
