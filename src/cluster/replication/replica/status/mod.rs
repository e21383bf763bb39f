//! The leader's knowledge of a replica, which is not in the log.
//!
//! Each part has private fields, and changes only through its methods. The parts share one lock, so
//! that a lease is granted on the position that was checked.

mod deliveries;
mod lease;
mod obstacles;
mod repairs;
mod rows;

use pyql_base::runtime::Instant;
use pyql_types::id::{Incarnation, Index};

pub use deliveries::Deliveries;
pub(super) use deliveries::Replay;
pub use lease::GrantedLease;
use obstacles::Obstacles;
pub use repairs::Repairs;
pub use rows::{RowCheck, RowTrust};

use super::lag::Lag;
use super::unlogged::UnloggedLoss;

/// What this node knows of a replica.
#[derive(Clone, Debug, Default)]
pub struct ReplicaStatus {
    /// Its position, and what it was told.
    pub deliveries: Deliveries,
    /// Its permission to answer strong reads.
    pub lease: GrantedLease,
    /// Whether its rows are right.
    pub rows: RowTrust,
    /// Its copies, and their progress.
    pub repairs: Repairs,
    /// What keeps it from applying the next entry.
    pub(crate) obstacles: Obstacles,
    /// Whether its deliveries are always slow.
    pub(super) lag: Lag,
    /// What is done about the unlogged rows that a source has lost.
    pub(super) unlogged: UnloggedLoss,
}

impl ReplicaStatus {
    /// Begins anew for a source that becomes a replica at an applied index.
    pub(super) fn adopt(&mut self, applied: Index) {
        *self = ReplicaStatus {
            deliveries: Deliveries::adopted_at(applied),
            lease: self.lease.anew(),
            ..ReplicaStatus::default()
        };
    }

    /// Records that the log has the replica in sync in this incarnation.
    pub(super) fn admit(&mut self, incarnation: Incarnation, now: Instant) {
        self.rows.admit(incarnation);
        self.unlogged.stop_waiting();
        self.deliveries.note_progress(now);
    }

    /// Forgets what an earlier attempt at a repair has found.
    pub(super) fn begin_repair(&mut self) {
        self.deliveries.forget_position();
        self.rows.set_rebuilt(false);
    }

    /// Records a failed repair. Returns the number of successive copies that have failed.
    pub(super) fn fail_repair(&mut self, needs_copy: bool) -> u32 {
        self.deliveries.forget_position();
        self.rows.end_deferral();
        let was_copying = self.repairs.end_copy();
        if needs_copy {
            self.rows.demand_copy();
            if was_copying {
                self.repairs.count_failed_copy();
            }
        }
        self.repairs.failed_copies()
    }

    /// Records that a repair is over: the replica is in sync.
    pub(super) fn end_repair(&mut self) {
        self.repairs.end();
        self.rows.end_comparison(RowCheck::Unneeded);
    }

    /// Records that a repair is over: the replica waits for its owner.
    pub(super) fn abandon_repair(&mut self) {
        self.deliveries.forget_position();
        self.repairs.end_copy();
        self.repairs.end();
    }
}
