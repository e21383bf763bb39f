//! How far a log has come on disk.

use serde::{Deserialize, Serialize};

use crate::raft::{LogId, Vote};

/// The latest leader or candidate that a node has accepted, and the last entry of that leader.
///
/// It never decreases, not even by a crash: entries are only replaced after a later vote was stored.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct Progress {
    term: u64,
    leader: u64,
    index: u64,
}

impl Progress {
    pub(super) fn of_vote(vote: Vote) -> Progress {
        Progress {
            term: vote.leader_id.term,
            leader: vote.leader_id.node_id,
            index: 0,
        }
    }

    pub(super) fn of_entry(id: LogId) -> Progress {
        Progress {
            term: id.leader_id.term,
            leader: id.leader_id.node_id,
            index: id.index,
        }
    }

    pub(super) fn advance(&mut self, reached: Progress) {
        *self = reached.max(*self);
    }
}
