//! Checks Raft's safety rules on each change that openraft asks of the store and the state machine.
//!
//! A violation becomes a storage error. openraft then stops, and the member counts as damaged.

use pyql_base::invariant;
use pyql_base::invariant::Violation;

use super::Store;
use crate::raft::{LogId, Vote};

/// A change that is about to be made.
pub(crate) enum Step {
    Vote(Vote),
    /// `after` is the previous entry of the same append, if there is one.
    Append {
        after: Option<LogId>,
        next: LogId,
    },
    /// Deletes this entry and all later entries.
    Truncate(u64),
    Commit(Option<LogId>),
    /// `after` is the last applied entry.
    Apply {
        after: Option<LogId>,
        next: LogId,
    },
}

impl Store {
    /// Turns the checks on, for a member that takes part in its group. A recovery applies
    /// uncommitted entries on purpose, and openraft's test suite builds logs with gaps.
    pub(crate) fn join_group(&self, raft_id: u64) {
        self.0.member.get_or_init(|| raft_id);
    }

    /// Fails if Raft does not allow the step in the current state.
    pub(crate) fn check(&self, step: Step) -> Result<(), Violation> {
        if self.0.member.get().is_none() {
            return Ok(());
        }
        let committed = || self.committed().map(|committed| committed.index);
        match step {
            Step::Vote(vote) => {
                let term = self.vote().map_or(0, |vote| vote.leader_id.term);
                invariant!(
                    term <= vote.leader_id.term,
                    "vote {vote} follows term {term}"
                )
            }
            Step::Append { after, next } => {
                let after = after.or_else(|| self.highest_entry());
                invariant!(
                    follows(after, next),
                    "entry {next} is appended after {after:?}"
                )
            }
            Step::Truncate(since) => {
                invariant!(
                    committed() < Some(since),
                    "committed entry {since} is deleted"
                )
            }
            Step::Commit(id) => {
                let index = id.map(|id| id.index);
                invariant!(
                    committed() <= index,
                    "the commit index goes back to {index:?}"
                )
            }
            Step::Apply { after, next } => {
                invariant!(
                    follows(after, next),
                    "entry {next} is applied after {after:?}"
                )?;
                // Raft does not require this, but no replica may be ahead of its node's log.
                invariant!(
                    next.index <= self.durable(),
                    "entry {next} is applied before it is on disk"
                )?;
                invariant!(
                    Some(next.index) <= committed(),
                    "entry {next} is applied before it is committed"
                )
            }
        }
    }

    /// Compares indexes, since a snapshot can replace a shorter log that ends in a higher term.
    fn highest_entry(&self) -> Option<LogId> {
        let marks = self.0.marks.lock();
        marks
            .last
            .into_iter()
            .chain(marks.purged)
            .max_by_key(|log_id| log_id.index)
    }
}

/// Whether `next` has the next index, and no earlier term.
fn follows(after: Option<LogId>, next: LogId) -> bool {
    after.is_none_or(|previous| {
        previous.index + 1 == next.index && previous.leader_id.term <= next.leader_id.term
    })
}
