//! The leader's knowledge of a replica, which is not in the log.

use std::sync::Arc;

use pyql_base::runtime::Instant;
use pyql_endpoint::{CopyProgress, ReaderUsage, ReplicaPosition, Stamp};
use pyql_types::id::{Incarnation, Index, ReplicaId, TransactionId};

use super::lag::Lag;
use super::progress::RepairProgress;

/// What this node knows of a replica.
#[derive(Clone, Debug, Default)]
pub struct ReplicaStatus {
    /// The replica's position; `None` until it has reported one.
    pub position: Option<ReplicaPosition>,
    /// When the replica's applied index last changed.
    pub progressed_at: Option<Instant>,
    /// The replica's latest request for a lease.
    pub lease_request: Option<Stamp>,
    /// The time at which the last lease was granted.
    pub lease_granted_at: Option<Instant>,
    /// The number of removals of the replica that are under way. It gets no lease meanwhile.
    pub leases_withheld: u32,
    /// Set while the replica is being taken out of sync. Until that is done, it may still answer
    /// reads.
    pub leaving: Option<Leaving>,
    /// Whether the replica must be copied, because its data may be wrong.
    pub must_copy: bool,
    /// Whether the owner of a source has allowed that the rows which differ are overwritten.
    pub may_overwrite: bool,
    /// Whether to store the replica's differing rows before it is copied, because its results
    /// diverged.
    pub save_differences: bool,
    /// The progress of a repair, for status displays.
    pub progress: Option<RepairProgress>,
    /// The number of rows in its last copy, as the estimate for its comparison; 0 if that is not known.
    pub copied_rows: u64,
    /// The last applied index that the replica reported.
    pub last_reported: Option<Index>,
    /// When the replica last reported that a strong read had needed its lease.
    pub read_at: Option<Instant>,
    /// What the agent has last reported of its readers.
    pub readers: Option<ReaderUsage>,
    /// The stable index of the last delivery.
    pub told_stable: Index,
    /// How far this node had applied the log when it granted the last lease that the
    /// replica has received.
    pub log_at_grant: Index,
    /// The incarnation and the applied index up to which the replica has reported outcomes.
    pub heard: Option<(Incarnation, Index)>,
    /// The incarnation in which the replica was last in sync while this node led.
    pub last_synced_incarnation: Option<Incarnation>,
    /// The index of a copy in progress, which needs the log entries after it.
    pub copying_after: Option<Index>,
    /// The same for a conversion of the replica's file, with its progress.
    pub conversion: Option<(Index, Arc<CopyProgress>)>,
    /// The applied index at which another program's lock has last stopped a delivery.
    pub locked_at: Option<Index>,
    /// A transaction that the replica cannot apply.
    pub poisoned: Option<(Index, TransactionId)>,
    /// The position to which this leader's last delivery brought it while it was out of sync.
    pub replayed_to: Option<(Incarnation, Index)>,
    /// The end of the log before that delivery, which has left out all that was skipped by then.
    pub skips_known: Index,
    /// The index since which the source was in sync when this replica last answered a delivery
    /// that was held behind it. No earlier delivery can take effect after that.
    pub held_since: Option<Index>,
    /// How many of its last deliveries of entries, in succession, could have
    /// [overlapped](pyql_endpoint::ApplyResult::overlaps) the next.
    pub overlap_streak: u32,
    /// The applied index at which the replica last refused a delivery, and how often.
    pub refusals: (Index, u32),
    /// Whether the replica has applied entries that the log does not contain.
    pub ahead: bool,
    /// The last index that it shares with a log that has gone back in time.
    pub ahead_of: Option<Index>,
    /// Whether an operator has asked for its repair, and so gives such later entries up.
    pub is_given_up: bool,
    /// Whether it is an embedded replica that a repair has just made anew, from the pages of another
    /// or from the whole log.
    pub is_rebuilt: bool,
    /// Since when a source without its unlogged rows waits for a replica that has them.
    pub awaits_unlogged_since: Option<Instant>,
    /// The incarnation of that source for which the loss of these rows was logged.
    pub truncated_for: Option<Incarnation>,
    /// Whether its database is not told of its removal, so that the tables stay a replica's.
    pub keeps_tables: bool,
    /// After its removal, whether its database has confirmed the release of its tables.
    pub released: Option<bool>,
    /// Whether this is the last replica in sync and it lacks entries that were deleted from the
    /// log.
    pub lost: bool,
    /// The source of the replica's last copy.
    pub copied_from: Option<ReplicaId>,
    /// The comparison of the replica's rows before it becomes in sync.
    pub row_check: RowCheck,
    /// The incarnation that has passed the last complete comparison.
    pub compared_incarnation: Option<Incarnation>,
    /// The number of successive copies that failed or had wrong rows.
    pub failed_copies: u32,
    /// The last failure of a statement that its server has caused, with the time.
    pub trouble: Option<(Instant, String)>,
    /// Whether its deliveries are always slow.
    pub lag: Lag,
    /// The number of [builds](crate::builds) under way that it has left until their schema change.
    pub declined_builds: u32,
    /// Why a source is out of sync. It may name rows, so the log does not have it.
    pub private_reason: Option<String>,
}

/// The comparison of a replica's rows with those of the replicas in sync.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum RowCheck {
    /// No comparison is needed: the replica was in sync under this leader and has replayed the
    /// log.
    #[default]
    Unneeded,
    /// A comparison is needed: the replica was copied, or was not in sync under this leader.
    Due,
    /// The comparison may follow in the background, since the pages come from a compared replica and
    /// have checksums.
    Deferred,
    /// A task is comparing the rows.
    UnderWay,
    /// The rows agree, so the replica may become in sync.
    Equal,
    /// The rows are wrong or cannot be compared, with the reason.
    Different(String),
}

/// The lease of a replica that is being taken out of sync.
#[derive(Clone, Copy, Debug)]
pub enum Leaving {
    /// The lease may still be valid, for an unknown time.
    Held,
    /// The lease has expired from this time on.
    Until(Instant),
}

impl Leaving {
    pub(super) fn holds(self, now: Instant) -> bool {
        match self {
            Leaving::Held => true,
            Leaving::Until(expiry) => expiry > now,
        }
    }
}
