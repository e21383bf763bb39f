//! Tracks which other nodes this one reaches, and whether they suffice to serve clients.
//!
//! Each node polls all others for their [`Pulse`] in rounds. Silence is counted in rounds, not in
//! time, so that a node that was paused does not suspect the others. Safety does not depend on
//! this: it only lets clients fail early.

use std::collections::BTreeMap;
use std::time::Duration;

use futures::StreamExt;
use futures::stream::FuturesUnordered;
use pyql_base::error::Error;
use pyql_types::id::NodeId;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use super::Log;
use super::election::Pulse;
use super::isolation::Isolation;
use super::network::Network;

const ROUND: Duration = Duration::from_millis(100);

/// The number of rounds without an answer after which an election does not wait for a node.
const QUIET_ROUNDS: u32 = 4;

impl Log {
    /// Whether this node is cut off, as it changes.
    pub fn isolation(&self) -> watch::Receiver<Isolation> {
        self.liveness.isolation.subscribe()
    }

    /// The token that is cancelled when this node learns of its removal. It is then cut off for
    /// good.
    pub fn removed(&self) -> &CancellationToken {
        &self.liveness.removed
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

    /// The nodes that do not answer this one, each with the approximate duration of its silence.
    pub fn missing(&self) -> BTreeMap<NodeId, Duration> {
        let others = self.liveness.others.lock();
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
        self.liveness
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
            .is_some_and(|leader| self.liveness.others.lock().says(leader.0, Pulse::Leads))
    }

    /// Starts the task that polls the other nodes.
    pub(super) fn watch_liveness(&self, network: Network) {
        let log = self.clone();
        self.tasks.spawn("log-liveness", async move {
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
            self.liveness.others.lock().answers.insert(node, (pulse, 0));
        }
    }

    /// Decides whether this node is cut off, and returns the other nodes.
    fn begin_round(&self) -> BTreeMap<u64, String> {
        let own = self.node().0;
        let stored = self.raft.metrics().borrow().membership_config.clone();
        let is_removed = self.removed().is_cancelled();
        let nodes = stored.nodes().filter(|(id, _)| **id != own && !is_removed);
        let nodes: BTreeMap<_, _> = nodes.map(|(id, node)| (*id, node.addr.clone())).collect();
        let mut others = self.liveness.others.lock();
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
        self.liveness.isolation.send_if_modified(|isolation| {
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
