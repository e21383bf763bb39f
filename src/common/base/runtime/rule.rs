//! Test-only switches that disable a rule of the protocol, so that the simulation can show that
//! the rule is needed.

use std::cell::Cell;

/// A rule of the replication protocol that a test can disable.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Rule {
    /// An entry has no effect once a later fencing entry than its own is applied.
    Fence,
    /// A lease is valid only for the incarnation that it was granted to.
    Incarnation,
    /// A leader grants leases only with a recent proof of its leadership.
    FreshProof,
    /// A delivery whose outcomes nobody has reported is repeated.
    Repeat,
    /// A delivery with unreported outcomes is repeated even after the replica has restarted.
    RepeatAfterRestart,
    /// A request id that is in the log is not applied again.
    Idempotency,
    /// A node applies a delivery with the skip commands that the leader knew.
    Skips,
    /// A replica refuses a delivery that a later one has overtaken.
    Attempt,
    /// A replica that catches up gets no entry before those in sync have applied it.
    CatchUpLimit,
    /// A replica that has stopped between a skipped entry and its skip command is copied.
    SkipSpan,
    /// A replica that the others have passed ignores their stable index.
    Passed,
    /// A new leader waits for the leases of replicas that its predecessor took out.
    EarlierLease,
    /// A new leader waits for its predecessor's leases before it takes a replica out of sync.
    EarlierProofs,
    /// A Raft vote says when the voter last acknowledged a leader.
    SupportInVotes,
    /// Writes are evaluated on a replica that has the entries of earlier leaders.
    EvaluationIndex,
    /// A SERIALIZABLE transaction is also validated against the entries that are not committed yet.
    InFlightWrites,
    /// Schema changes, transactions in chunks and the entries for a source overlap no other entry.
    DrainedPipeline,
    /// An entry on which the log records the replicas' agreement is never skipped.
    SettledEntries,
    /// A read by key waits until the last change of that key is stable.
    UnstableKeys,
    /// A candidate that learns of a node with a longer log lets that node win the election.
    Yield,
    /// A change of the catalog is refused if a right was taken away since it was checked.
    CheckedRights,
    /// A change of the catalog is acknowledged when every node has it or has lost its lease.
    CatalogLease,
    /// A new leader of the system group assumes that every node has a lease on the catalog.
    EarlierCatalogLeases,
    /// A voter refuses votes while a proof of leadership may rest on its support.
    Support,
    /// A leader transfers leadership only when its last proof of leadership has ended.
    ProofsEndBeforeTransfer,
    /// A new member replaces an old one only when its replica is in sync.
    RowsBeforeVote,
    /// Only a tombstone deletes a member.
    Tombstone,
    /// A node creates the member with a number at most once.
    MemberOnce,
    /// A forwarded change of the catalog is barred before it is said to have had no effect.
    BarredChanges,
    /// A recovery of the system group keeps the nodes that answer, with their data clusters.
    RecoveryKeepsNodes,
    /// Applying an entry of a data cluster reads nothing of the catalog.
    EntrySuffices,
}

thread_local! {
    static OFF: Cell<Option<Rule>> = const { Cell::new(None) };
}

impl Rule {
    /// Disables the rule on this thread.
    pub fn switch_off(self) {
        OFF.set(Some(self));
    }

    /// Whether a test has disabled the rule on this thread.
    pub fn is_off(self) -> bool {
        OFF.get() == Some(self)
    }
}
