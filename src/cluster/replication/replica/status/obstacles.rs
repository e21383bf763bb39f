//! What has recently kept a replica from applying entries.

use pyql_base::runtime::Instant;
use pyql_types::id::{Index, TransactionId};

/// The locks, failures and builds that hold a replica up.
#[derive(Clone, Debug, Default)]
pub(crate) struct Obstacles {
    locked_at: Option<Index>,
    poisoned: Option<(Index, TransactionId)>,
    /// The applied index at which the replica last refused a delivery, and how often.
    refusals: (Index, u32),
    declined_builds: u32,
    trouble: Option<(Instant, String)>,
}

impl Obstacles {
    /// Records that another program's lock has stopped a delivery at an applied index.
    pub(crate) fn note_lock(&mut self, applied: Index) {
        self.locked_at = Some(applied);
    }

    /// Whether the last such lock was met at this applied index.
    pub(crate) fn is_locked_at(&self, applied: Index) -> bool {
        self.locked_at == Some(applied)
    }

    /// A transaction that the replica cannot apply.
    pub(crate) fn poisoned(&self) -> Option<(Index, TransactionId)> {
        self.poisoned
    }

    /// Records that a transaction keeps failing.
    pub(crate) fn note_poisoned(&mut self, index: Index, transaction: TransactionId) {
        self.poisoned = Some((index, transaction));
    }

    /// Forgets that transaction, since the next attempt may succeed.
    pub(crate) fn retry(&mut self) {
        self.poisoned = None;
    }

    /// Counts a refused delivery. Returns how many were refused at this applied index.
    pub(crate) fn count_refusal(&mut self, applied: Index) -> u32 {
        let (at, count) = self.refusals;
        self.refusals = (applied, if at == applied { count + 1 } else { 1 });
        self.refusals.1
    }

    /// Whether the replica has left a [build](crate::builds) under way until its schema change.
    pub(crate) fn has_declined_build(&self) -> bool {
        self.declined_builds > 0
    }

    /// Counts such a build, until [`Self::end_declined_build`].
    pub(crate) fn decline_build(&mut self) {
        self.declined_builds += 1;
    }

    /// The adoption of a source forgets the builds under way, so there may be none to end.
    pub(crate) fn end_declined_build(&mut self) {
        self.declined_builds = self.declined_builds.saturating_sub(1);
    }

    /// The last failure of a statement that its server has caused, with the time.
    pub(crate) fn trouble(&self) -> Option<(Instant, String)> {
        self.trouble.clone()
    }

    /// Records such a failure.
    pub(crate) fn note_trouble(&mut self, now: Instant, what: String) {
        self.trouble = Some((now, what));
    }
}
