//! The state with which a transaction block moves from a follower to the leader.
//!
//! Such a block has only read, so it has no locks or rows. If it has a snapshot, it is READ ONLY,
//! and the snapshot stays on the follower's replica.

use std::sync::Arc;

use pyql_endpoint::FollowerSnapshot;
use pyql_macros::Msgpack;
use pyql_parser::command::TransactionModes;
use pyql_replication::transaction::SnapshotCloser;
use serde::{Deserialize, Serialize};

/// A block with so many steps moves to the leader before it gets another.
const STEPS_MAX: usize = 64;

/// An explicit transaction block that a follower has run so far.
#[derive(Serialize, Deserialize, Msgpack)]
pub struct CarriedBlock {
    /// The value of `now()`.
    pub(crate) time: i64,
    pub(crate) steps: BlockSteps,
    pub(crate) has_queried: bool,
    pub(crate) is_failed: bool,
    pub(crate) snapshot: Option<FollowerSnapshot>,
    /// Keeps the follower's snapshot open until the leader has adopted it. It is not sent.
    #[serde(skip)]
    pub guard: SnapshotGuard,
}

impl CarriedBlock {
    /// Whether the leader needs a snapshot of the follower to continue the block.
    pub fn has_snapshot(&self) -> bool {
        self.snapshot.is_some()
    }
}

/// Keeps the snapshot of a follower's block open, if it has one, so that a leader can adopt it.
#[derive(Clone, Default)]
pub struct SnapshotGuard {
    pub(crate) _closer: Option<Arc<SnapshotCloser>>,
}

/// The changes of a block's modes, settings and savepoints, in order.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct BlockSteps(Vec<BlockStep>);

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) enum BlockStep {
    /// All modes after a statement that has set some.
    Modes(TransactionModes),
    /// A `value` of `None` stands for DEFAULT.
    Set {
        name: String,
        value: Option<String>,
        is_local: bool,
    },
    Savepoint(String),
    Release(String),
    RollbackTo(String),
}

impl BlockSteps {
    pub(crate) fn all(&self) -> &[BlockStep] {
        &self.0
    }

    pub(crate) fn has_room(&self) -> bool {
        self.0.len() < STEPS_MAX
    }

    /// Whether a commit may change the settings of the session.
    pub(crate) fn outlast_commit(&self) -> bool {
        let outlasts =
            |step: &BlockStep| matches!(step, BlockStep::Set { is_local, .. } if !is_local);
        self.0.iter().any(outlasts)
    }

    /// Adds a step. A savepoint around queries leaves none, since some drivers set one for each.
    pub(crate) fn add(&mut self, step: BlockStep) {
        match (self.0.last(), &step) {
            (Some(BlockStep::Savepoint(last)), BlockStep::Release(name)) if last == name => {
                self.0.pop();
            }
            (Some(BlockStep::Savepoint(last)), BlockStep::RollbackTo(name)) if last == name => {}
            _ => self.0.push(step),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::BlockStep::{Release, RollbackTo, Savepoint};
    use super::*;

    #[test]
    fn only_savepoints_without_changes_are_left_out() {
        let mut steps = BlockSteps::default();
        let [a, b] = ["a", "b"].map(|name| move || name.to_owned());
        for step in [
            Savepoint(a()),
            Savepoint(b()),
            RollbackTo(b()),
            Release(b()),
        ] {
            steps.add(step);
        }
        assert_eq!(steps.all(), [Savepoint(a())]);
        steps.add(Savepoint(b()));
        steps.add(Release(a()));
        assert_eq!(steps.all(), [Savepoint(a()), Savepoint(b()), Release(a())]);
    }
}
