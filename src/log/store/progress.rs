//! The durable position of a log.

use serde::{Deserialize, Serialize};

use crate::raft::{LogId, Vote};

/// The latest leader or candidate that a node has accepted, and the last entry of that leader.
///
/// It never decreases, even after a crash: entries are replaced only after a later vote was
/// stored.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct LogProgress {
    term: u64,
    leader: u64,
    index: u64,
}

impl LogProgress {
    pub(super) fn of_vote(vote: Vote) -> LogProgress {
        LogProgress {
            term: vote.leader_id.term,
            leader: vote.leader_id.node_id,
            index: 0,
        }
    }

    pub(super) fn of_entry(id: LogId) -> LogProgress {
        LogProgress {
            term: id.leader_id.term,
            leader: id.leader_id.node_id,
            index: id.index,
        }
    }

    pub(super) fn advance(&mut self, reached: LogProgress) {
        *self = reached.max(*self);
    }
}
