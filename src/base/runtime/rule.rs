//! Switches with which the simulation shows that a rule is needed. They exist only in unit tests.

use std::cell::Cell;

/// A rule that guards against a flaw.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Rule {
    /// An entry has no effect once a later opening than its own is applied.
    Fence,
    /// A lease is valid only for the incarnation that it was granted to.
    Incarnation,
    /// A leader grants leases only with a recent proof of its leadership.
    FreshProof,
    /// A delivery whose outcomes nobody has reported is repeated.
    Repeat,
    /// That also holds if the replica has restarted since.
    RepeatAfterRestart,
    /// A request id that is in the log is not applied again.
    Receipt,
    /// A node applies a delivery with the voids that the leader knew.
    Voids,
    /// A replica refuses a delivery that a later one has overtaken.
    Attempt,
    /// A replica that catches up gets no entry before those in sync have applied it.
    CatchUpLimit,
    /// A replica that has stopped between a voided entry and its void is copied.
    VoidSpan,
    /// A replica that the others have passed ignores their stable index.
    Passed,
    /// A new leader waits for the leases of replicas that its predecessor took out.
    EarlierLease,
    /// It also waits for its predecessor's leases when it takes a replica out itself.
    EarlierProofs,
    /// Votes tell when the voter last supported a leader.
    SupportInVotes,
    /// Writes are evaluated on a replica that has the entries of earlier leaders.
    Unclaimed,
    /// A candidate that has met a longer log lets that node win.
    Yield,
}

thread_local! {
    static OFF: Cell<Option<Rule>> = const { Cell::new(None) };
}

impl Rule {
    /// Takes the rule out for this thread.
    pub fn switch_off(self) {
        OFF.set(Some(self));
    }

    pub fn is_off(self) -> bool {
        OFF.get() == Some(self)
    }
}
