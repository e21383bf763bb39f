//! Which other nodes this one reaches, and whether that is enough to serve clients.
//!
//! Each node asks all others for their [`Pulse`] in rounds. Silence is counted in rounds, not
//! in time, so that a node that was paused does not blame the others. No promise depends on
//! this: it only lets clients know early that waiting is useless.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures::StreamExt;
use futures::stream::FuturesUnordered;
use parking_lot::Mutex;
use pyql_base::error::{Error, Result};
use pyql_types::id::NodeId;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use super::Log;
use super::election::Pulse;
use super::network::Network;

const ROUND: Duration = Duration::from_millis(100);

/// The number of rounds without an answer after which a node is missing.
const MISSING_ROUNDS: u32 = 7;

/// The number of rounds without an answer after which an election does not wait for a node.
const QUIET_ROUNDS: u32 = 4;

/// The number of rounds for which others must hear a leader that this node misses. For a
/// moment they also do during an election.
const BYPASSED_ROUNDS: u32 = 2;

/// Whether this node is cut off.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Isolation {
    /// How often it was cut off since its start.
    pub count: u64,
    /// Why it cannot serve clients; `None` if it is not cut off.
    reason: Option<String>,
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
pub(super) struct Presence {
    others: Mutex<Others>,
    isolation: watch::Sender<Isolation>,
    removed: CancellationToken,
}

#[derive(Default)]
struct Others {
    /// The last answer of each node, and the number of rounds that have begun since.
    answers: BTreeMap<u64, (Option<Pulse>, u32)>,
    bypassed_rounds: u32,
}

impl Others {
    fn is_missing(&self, node: u64) -> bool {
        self.answers
            .get(&node)
            .is_some_and(|(_, rounds)| *rounds >= MISSING_ROUNDS)
    }

    fn says(&self, node: u64, pulse: Pulse) -> bool {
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
    fn judge(&mut self, own: u64, leader: Option<u64>, voters: &[BTreeSet<u64>]) -> Option<String> {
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

impl Log {
    /// Whether this node is cut off, as it changes.
    pub fn isolation(&self) -> watch::Receiver<Isolation> {
        self.presence.isolation.subscribe()
    }

    /// The token that is cancelled when this node learns of its removal. It is then cut off for good.
    pub fn removed(&self) -> &CancellationToken {
        &self.presence.removed
    }

    /// Waits until this node is cut off, and returns the error for its clients.
    pub async fn cut_off(&self) -> Error {
        let mut isolation = self.isolation();
        loop {
            if let Err(error) = isolation.borrow_and_update().check() {
                return error;
            }
            // This object has the sender.
            let _ = isolation.changed().await;
        }
    }

    /// The nodes that do not answer this one, each with the approximate time since when.
    pub fn missing(&self) -> BTreeMap<NodeId, Duration> {
        let others = self.presence.others.lock();
        let missing = others
            .answers
            .iter()
            .filter(|(node, _)| others.is_missing(**node));
        missing
            .map(|(node, (_, rounds))| (NodeId(*node), ROUND * *rounds))
            .collect()
    }

    /// Whether a node has not answered for about as long as it takes to replace a leader.
    pub fn is_quiet(&self, node: NodeId) -> bool {
        self.presence
            .others
            .lock()
            .answers
            .get(&node.0)
            .is_some_and(|(_, rounds)| *rounds >= QUIET_ROUNDS)
    }

    /// Whether another node leads, reaches this one, and says that it has a majority.
    pub fn follows_leader(&self) -> bool {
        self.leader()
            .filter(|_| self.hearing.is_reached())
            .is_some_and(|leader| self.presence.others.lock().says(leader.0, Pulse::Leads))
    }

    /// Starts the task that asks the other nodes.
    pub(super) fn watch_presence(&self, network: Network) {
        let log = self.clone();
        self.tasks.spawn("log-presence", async move {
            // The time limit of calls limits their number.
            let mut asked = FuturesUnordered::new();
            let mut round = Box::pin(log.runtime.sleep(Duration::ZERO));
            loop {
                tokio::select! {
                    biased;
                    () = log.tasks.token().cancelled() => return,
                    Some((node, pulse)) = asked.next() => log.note_pulse(node, pulse),
                    () = &mut round => {
                        for (node, address) in log.begin_round() {
                            let connection = network.connection(node, address);
                            asked.push(async move { (node, connection.pulse().await) });
                        }
                        round.set(log.runtime.sleep(ROUND));
                    }
                }
            }
        });
    }

    fn note_pulse(&self, node: u64, pulse: Option<Pulse>) {
        if pulse.is_some() {
            self.presence.others.lock().answers.insert(node, (pulse, 0));
        }
    }

    /// Decides whether this node is cut off, and returns the other nodes.
    fn begin_round(&self) -> BTreeMap<u64, String> {
        let own = self.node().0;
        let stored = self.raft.metrics().borrow().membership_config.clone();
        let is_removed = self.removed().is_cancelled();
        let nodes = stored.nodes().filter(|(id, _)| **id != own && !is_removed);
        let nodes: BTreeMap<_, _> = nodes.map(|(id, node)| (*id, node.addr.clone())).collect();
        let mut others = self.presence.others.lock();
        others.answers.retain(|id, _| nodes.contains_key(id));
        for id in nodes.keys() {
            let (_, rounds) = others.answers.entry(*id).or_default();
            *rounds = rounds.saturating_add(1);
        }
        let reason = others.judge(
            own,
            self.leader().map(|it| it.0),
            stored.membership().get_joint_config(),
        );
        drop(others);
        let reason = is_removed
            .then(|| format!("node {own} was removed from its group"))
            .or_else(|| {
                self.is_rolled_back().then(|| format!("node {own} is not in quorum: it was started from an older copy of its directory"))
            })
            .or(reason);
        self.hearing.set_cut_off(reason.is_some());
        // Heartbeats of a leader without a majority would keep others from electing one.
        self.raft
            .runtime_config()
            .heartbeat(self.hearing.wants_to_lead());
        self.presence.isolation.send_if_modified(|isolation| {
            match (&isolation.reason, &reason) {
                (None, Some(reason)) => {
                    tracing::warn!("{reason}");
                    isolation.count += 1;
                }
                (Some(_), None) => tracing::warn!("node {own} reaches the others again"),
                _ => {}
            }
            std::mem::replace(&mut isolation.reason, reason) != isolation.reason
        });
        nodes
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
