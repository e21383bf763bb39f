//! What the leader has found out about the rows of one replica. The log gets the result as the
//! replica's [`Soundness`](pyql_catalog::Soundness).

use pyql_types::id::{Incarnation, Index};

/// How far the leader trusts the rows of a replica.
#[derive(Clone, Debug, Default)]
pub struct RowTrust {
    verdict: Verdict,
    history: History,
    check: RowCheck,
    is_rebuilt: bool,
    is_lost: bool,
    synced_incarnation: Option<Incarnation>,
    compared_incarnation: Option<Incarnation>,
}

/// What the next repair does with the rows.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Verdict {
    /// They stay, and the replica replays the log.
    #[default]
    Trusted,
    /// They may be wrong, so a copy replaces them.
    Doubted,
    /// They have diverged. Those that differ are saved, and then a copy replaces them.
    Divergent,
    /// They have diverged, but cannot be replaced now. A later copy still saves those that differ.
    Tolerated,
}

/// Whether the log has all entries that the replica has applied.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum History {
    /// It has, as far as this leader knows.
    #[default]
    Logged,
    /// It lacks some, so the replica is copied.
    Foreign,
    /// It has gone back to this index. The replica is neither written nor read until an operator acts.
    Ahead(Index),
    /// An operator has asked for the repair of such a replica, and so gives its later entries up.
    GivenUp,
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

impl RowTrust {
    /// Whether this leader has a reason to doubt the rows.
    pub(crate) fn is_suspect(&self) -> bool {
        self.must_copy()
            || self.has_foreign_entries()
            || matches!(self.check, RowCheck::Different(_))
    }

    /// Whether the replica must be copied, because its rows may be wrong.
    pub(crate) fn must_copy(&self) -> bool {
        matches!(self.verdict, Verdict::Doubted | Verdict::Divergent)
    }

    /// Whether the rows that differ are saved before a copy.
    pub(crate) fn has_diverged(&self) -> bool {
        matches!(self.verdict, Verdict::Divergent | Verdict::Tolerated)
    }

    /// Makes the next repair a copy.
    pub fn demand_copy(&mut self) {
        self.verdict = match self.verdict {
            Verdict::Trusted | Verdict::Doubted => Verdict::Doubted,
            Verdict::Divergent | Verdict::Tolerated => Verdict::Divergent,
        };
    }

    /// Makes the next repair a copy that first saves the rows which differ.
    pub fn note_divergence(&mut self) {
        self.verdict = Verdict::Divergent;
    }

    /// Lets the replica go on without a copy, since there is nothing to copy from.
    pub(crate) fn waive_copy(&mut self) {
        self.verdict = match self.verdict {
            Verdict::Trusted | Verdict::Doubted => Verdict::Trusted,
            Verdict::Divergent | Verdict::Tolerated => Verdict::Tolerated,
        };
    }

    /// Has the rows compared in place of a copy that was demanded, since they must not be overwritten.
    pub(crate) fn compare_instead_of_copy(&mut self) {
        if self.must_copy() {
            self.waive_copy();
            self.demand_comparison();
        }
    }

    /// Records that a copy has replaced the rows, and when they are to be compared.
    pub(crate) fn note_copied(&mut self, check: RowCheck) {
        self.verdict = Verdict::Trusted;
        self.check = check;
    }

    /// Whether it is an embedded replica that a repair has just made anew, from the pages of another
    /// or from the whole log.
    pub(crate) fn is_rebuilt(&self) -> bool {
        self.is_rebuilt
    }

    /// See [`Self::is_rebuilt`].
    pub(crate) fn set_rebuilt(&mut self, is_rebuilt: bool) {
        self.is_rebuilt = is_rebuilt;
    }

    /// Whether the replica has applied entries that the log does not contain.
    pub(crate) fn has_foreign_entries(&self) -> bool {
        self.history != History::Logged
    }

    /// Records that it has, and that it is to be copied.
    pub(crate) fn note_foreign_entries(&mut self) {
        if self.history == History::Logged {
            self.history = History::Foreign;
        }
        self.note_divergence();
    }

    /// The last index that the replica shares with a log that has gone back in time.
    pub(crate) fn ahead_of(&self) -> Option<Index> {
        match self.history {
            History::Ahead(index) => Some(index),
            History::Logged | History::Foreign | History::GivenUp => None,
        }
    }

    /// Holds a replica that is ahead of the log. Returns `false` if an operator has given its later
    /// entries up.
    pub(crate) fn hold_ahead_of(&mut self, end: Index) -> bool {
        let is_held = self.history != History::GivenUp;
        if is_held {
            self.history = History::Ahead(end);
        }
        is_held
    }

    /// Ends that hold, for an operator. The rows that differ are saved before the copy.
    pub(crate) fn give_up_later_entries(&mut self) {
        self.history = History::GivenUp;
        self.note_divergence();
    }

    /// Whether this is the last replica in sync, and the log cannot continue from its position.
    pub fn is_lost(&self) -> bool {
        self.is_lost
    }

    /// Records that it is lost. Returns `false` if that was known.
    pub(crate) fn note_lost(&mut self) -> bool {
        !std::mem::replace(&mut self.is_lost, true)
    }

    /// Whether the replica has been in sync while this node led.
    pub(crate) fn was_admitted(&self) -> bool {
        self.synced_incarnation.is_some()
    }

    /// Only an operator ends the hold of a replica that is ahead.
    pub(super) fn admit(&mut self, incarnation: Incarnation) {
        self.synced_incarnation = Some(incarnation);
        self.is_lost = false;
        if self.ahead_of().is_none() {
            self.history = History::Logged;
        }
    }

    /// The comparison of the rows before the replica becomes in sync.
    pub(crate) fn check(&self) -> &RowCheck {
        &self.check
    }

    /// Has the rows compared before the replica becomes in sync.
    pub(crate) fn demand_comparison(&mut self) {
        self.check = RowCheck::Due;
    }

    /// Records that the replica begins to replay the log. An earlier leader may have found wrong rows,
    /// and its verdict is not in the log.
    pub(crate) fn begin_replay(&mut self) {
        if !self.was_admitted() && self.check != RowCheck::Deferred {
            self.demand_comparison();
        }
    }

    pub(super) fn end_deferral(&mut self) {
        if self.check == RowCheck::Deferred {
            self.demand_comparison();
        }
    }

    /// Returns the state of the comparison. If it was due, the caller has to run it.
    pub(crate) fn claim_comparison(&mut self) -> RowCheck {
        let check = self.check.clone();
        if check == RowCheck::Due {
            self.check = RowCheck::UnderWay;
        }
        check
    }

    /// Records the result of the comparison.
    pub(crate) fn end_comparison(&mut self, result: RowCheck) {
        self.check = result;
    }

    /// Makes a comparison that was under way due again.
    pub(crate) fn break_off_comparison(&mut self) {
        if self.check == RowCheck::UnderWay {
            self.demand_comparison();
        }
    }

    /// The incarnation that has passed the last complete comparison in the background.
    pub(crate) fn compared_incarnation(&self) -> Option<Incarnation> {
        self.compared_incarnation
    }

    /// Records the incarnation that has passed such a comparison, if any has.
    pub(crate) fn note_compared(&mut self, incarnation: Option<Incarnation>) {
        self.compared_incarnation = incarnation;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn divergent_rows_are_saved_even_if_their_copy_was_waived_once() {
        let mut rows = RowTrust::default();
        rows.note_divergence();
        rows.waive_copy();
        assert!(!rows.must_copy() && !rows.is_suspect());
        rows.demand_copy();
        assert!(rows.must_copy() && rows.has_diverged());
        rows.note_copied(RowCheck::Due);
        assert!(!rows.must_copy() && !rows.has_diverged());
    }

    #[test]
    fn only_an_operator_ends_the_hold_of_a_replica_that_is_ahead() {
        let mut rows = RowTrust::default();
        assert!(rows.hold_ahead_of(Index(7)));
        rows.note_foreign_entries();
        rows.note_copied(RowCheck::Due);
        rows.admit(Incarnation(1));
        assert_eq!(rows.ahead_of(), Some(Index(7)));

        rows.give_up_later_entries();
        assert!(!rows.hold_ahead_of(Index(7)));
        assert!(rows.ahead_of().is_none() && rows.must_copy() && rows.has_diverged());
        rows.admit(Incarnation(2));
        assert!(rows.hold_ahead_of(Index(9)));
    }
}
