//! Decides from the answers of the other nodes whether this one is cut off.

use std::collections::{BTreeMap, BTreeSet};

use parking_lot::Mutex;
use pyql_base::error::{Error, Result};
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use super::election::Pulse;

/// The number of rounds without an answer after which a node is missing.
const MISSING_ROUNDS: u32 = 7;

/// The number of rounds for which other nodes must hear a leader that this node cannot reach
/// before it counts as cut off. This also happens briefly during an election.
const BYPASSED_ROUNDS: u32 = 2;

/// Whether this node is cut off.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Isolation {
    /// How often this node was cut off since its start.
    pub count: u64,
    /// Why this node cannot serve clients; `None` if it is not cut off.
    pub(super) reason: Option<String>,
}

impl Isolation {
    /// Fails with 57P03 if the node is cut off.
    pub fn check(&self) -> Result<()> {
        let Some(reason) = &self.reason else {
            return Ok(());
        };
        Err(Error::unavailable(reason.clone()).hint("Try another node."))
    }
}

#[derive(Default)]
pub(super) struct Liveness {
    pub(super) others: Mutex<Others>,
    pub(super) isolation: watch::Sender<Isolation>,
    pub(super) removed: CancellationToken,
}

#[derive(Default)]
pub(super) struct Others {
    /// The last answer of each node, and the number of rounds that have begun since.
    pub(super) answers: BTreeMap<u64, (Option<Pulse>, u32)>,
    bypassed_rounds: u32,
}

impl Others {
    pub(super) fn is_missing(&self, node: u64) -> bool {
        self.answers
            .get(&node)
            .is_some_and(|(_, rounds)| *rounds >= MISSING_ROUNDS)
    }

    pub(super) fn says(&self, node: u64, pulse: Pulse) -> bool {
        self.answers
            .get(&node)
            .is_some_and(|(said, _)| *said == Some(pulse))
            && !self.is_missing(node)
    }

    fn anybody_says(&self, pulse: Pulse) -> bool {
        self.answers.keys().any(|node| self.says(*node, pulse))
    }

    /// Ends a round, and returns why node `own` is cut off. While the voters change there are
    /// two sets of them, and a majority of each is needed.
    pub(super) fn judge(
        &mut self,
        own: u64,
        leader: Option<u64>,
        voters: &[BTreeSet<u64>],
    ) -> Option<String> {
        let lost = leader.filter(|it| self.is_missing(*it));
        let lost = lost
            .filter(|_| self.anybody_says(Pulse::HearsLeader) || self.anybody_says(Pulse::Leads));
        self.bypassed_rounds = lost.map_or(0, |_| self.bypassed_rounds.saturating_add(1));
        if leader.is_some_and(|it| self.says(it, Pulse::Leads)) {
            return None;
        }
        for set in voters.iter().filter(|it| !it.is_empty()) {
            let reached = set.iter().filter(|it| !self.is_missing(**it)).count();
            let all = set.len();
            if reached <= all / 2 {
                return Some(format!(
                    "node {own} is not in quorum: it reaches {reached} of {all} voters, which is no majority"
                ));
            }
        }
        let lost = lost.filter(|_| self.bypassed_rounds >= BYPASSED_ROUNDS);
        lost.map(|leader| {
            format!("node {own} is not in quorum: it cannot reach the leader, node {leader}")
        })
    }
}

#[cfg(test)]
mod tests {
    use super::Pulse::{HearsLeader, HearsNone, Leads};
    use super::*;

    #[test]
    fn a_node_needs_a_leader_or_a_majority_that_can_elect_one() {
        // What the nodes 2 to 5 say to node 1. Node 2 was the leader.
        for (said, expected) in [
            ([Some(Leads), None, None, None], None),
            ([Some(HearsNone), None, None, None], Some("2 of 5 voters")),
            ([None, Some(HearsNone), Some(HearsNone), None], None),
            (
                [None, Some(HearsLeader), Some(HearsLeader), None],
                Some("cannot reach the leader"),
            ),
        ] {
            let answers = (2..)
                .zip(said.map(|it| (it, it.map_or(MISSING_ROUNDS, |_| 1))))
                .collect();
            let mut others = Others {
                answers,
                bypassed_rounds: BYPASSED_ROUNDS,
            };
            match (others.judge(1, Some(2), &[(1..=5).collect()]), expected) {
                (Some(reason), Some(expected)) => assert!(reason.contains(expected), "{reason}"),
                (reason, expected) => assert_eq!(reason.as_deref(), expected),
            }
        }
    }
}
