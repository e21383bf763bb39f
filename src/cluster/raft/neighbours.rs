//! What a node knows of the other nodes, for all its groups.
//!
//! Liveness is between nodes, so a group that is idle sends nothing. Silence is counted in rounds
//! of [polls](super::liveness), not in time, so that a node that was paused does not suspect the
//! others. Safety does not depend on any of this.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use parking_lot::Mutex;
use pyql_base::runtime::{Instant, Scaled};
use pyql_types::id::{Boot, NodeId};
use serde::{Deserialize, Serialize};
use tokio::sync::watch;

use super::health::NodeHealth;
use super::probes::LinkProbe;

/// The interval at which each node polls the others.
pub(super) const ROUND: Scaled = Scaled::from_millis(100);

/// The number of rounds without an answer after which the groups that a node leads elect another.
const QUIET_ROUNDS: u32 = 4;

/// The number of rounds without an answer after which a node is missing.
const MISSING_ROUNDS: u32 = 7;

/// Changes whenever a node may have stopped leading a group without a successor. As long as it
/// stays the same, the followers of that node need not ask it about their groups.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct NodeMark {
    pub(super) boot: Boot,
    pub(super) resignations: u64,
}

/// What a node tells the node that polls it.
#[derive(Serialize, Deserialize)]
pub(super) struct HealthReport {
    pub(super) node: NodeHealth,
    /// Whether its own calls to the polling node fail, so that the link works in one direction only.
    pub(super) misses_caller: bool,
}

/// The other nodes.
#[derive(Default)]
pub struct Neighbours {
    nodes: Mutex<BTreeMap<NodeId, Neighbour>>,
    /// The nodes that were removed. After a recovery, groups may still have members on them.
    removed: Mutex<BTreeSet<NodeId>>,
    changes: watch::Sender<()>,
}

#[derive(Default)]
struct Neighbour {
    /// The number of rounds that have begun since its last answer.
    silent_rounds: u32,
    mark: Option<NodeMark>,
    answered: Option<Instant>,
    /// When it last called this node.
    called: Option<Instant>,
    /// Whether the last call to it has failed.
    is_unreachable: bool,
    is_polled: bool,
    has_full_disk: bool,
    probe: LinkProbe,
    health: Option<HealthReport>,
}

impl Neighbour {
    fn loses_calls(&self) -> bool {
        self.silent_rounds >= MISSING_ROUNDS || self.probe.is_broken()
    }
}

impl Neighbours {
    /// The nodes that do not answer this one, each with the approximate duration of its silence.
    pub fn missing(&self) -> BTreeMap<NodeId, Duration> {
        let nodes = self.nodes.lock();
        let missing = nodes
            .iter()
            .filter(|node| node.1.silent_rounds >= MISSING_ROUNDS);
        missing
            .map(|(id, neighbour)| (*id, ROUND.get() * neighbour.silent_rounds))
            .collect()
    }

    /// Whether a node was removed, or has been silent for so long that it counts for no majority.
    pub fn is_missing(&self, node: NodeId) -> bool {
        self.read(node, |neighbour| neighbour.silent_rounds >= MISSING_ROUNDS)
    }

    /// Whether a node has not answered for about as long as it takes to replace a leader.
    pub fn is_quiet(&self, node: NodeId) -> bool {
        self.read(node, |neighbour| neighbour.silent_rounds >= QUIET_ROUNDS)
    }

    /// Whether a node's disk was full at its last answer.
    pub fn has_full_disk(&self, node: NodeId) -> bool {
        self.read(node, |neighbour| neighbour.has_full_disk)
    }

    pub(super) fn is_any_disk_full(&self) -> bool {
        self.nodes
            .lock()
            .values()
            .any(|neighbour| neighbour.has_full_disk)
    }

    /// Whether a node has answered the last call, and is not quiet.
    pub fn answers(&self, node: NodeId) -> bool {
        self.read(node, |neighbour| {
            !neighbour.is_unreachable && neighbour.mark.is_some()
        }) && !self.is_quiet(node)
    }

    /// Signals when a node becomes quiet or missing, answers again, or changes its mark.
    pub fn changes(&self) -> watch::Receiver<()> {
        self.changes.subscribe()
    }

    pub(super) fn signal_change(&self) {
        self.changes.send_replace(());
    }

    /// The mark of a node; `None` if it is quiet or has never answered.
    pub(super) fn mark(&self, node: NodeId) -> Option<NodeMark> {
        self.read(node, |neighbour| {
            if neighbour.silent_rounds < QUIET_ROUNDS {
                neighbour.mark
            } else {
                None
            }
        })
    }

    /// Identifies the process of a node that has answered last.
    pub fn boot(&self, node: NodeId) -> Option<Boot> {
        self.read(node, |neighbour| neighbour.mark.map(|mark| mark.boot))
    }

    /// When a node last answered a call, even with a refusal; `None` if it never has.
    pub fn last_answer(&self, node: NodeId) -> Option<Instant> {
        self.read(node, |neighbour| neighbour.answered)
    }

    pub(super) fn last_call(&self, node: NodeId) -> Option<Instant> {
        self.read(node, |neighbour| neighbour.called)
    }

    /// Whether all calls to a node fail, or the large ones.
    pub(super) fn loses_calls(&self, node: NodeId) -> bool {
        self.read(node, Neighbour::loses_calls)
    }

    /// Whether the link to some node delivers large calls, but too late.
    pub fn has_slow_link(&self) -> bool {
        self.nodes
            .lock()
            .values()
            .any(|neighbour| neighbour.probe.is_merely_slow())
    }

    /// The nodes to which the link works in both directions.
    pub(super) fn linked(&self) -> BTreeSet<NodeId> {
        let nodes = self.nodes.lock();
        let linked = nodes.iter().filter(|(_, node)| {
            let is_one_way = node
                .health
                .as_ref()
                .is_some_and(|health| health.misses_caller);
            node.mark.is_some() && !node.loses_calls() && !is_one_way
        });
        linked.map(|(id, _)| *id).collect()
    }

    /// The last reports of the nodes that are not quiet.
    pub(super) fn health(&self) -> BTreeMap<NodeId, NodeHealth> {
        let nodes = self.nodes.lock();
        let answering = nodes
            .iter()
            .filter(|node| node.1.silent_rounds < QUIET_ROUNDS);
        answering
            .filter_map(|(id, neighbour)| Some((*id, neighbour.health.as_ref()?.node.clone())))
            .collect()
    }

    pub(super) fn note_health(&self, node: NodeId, report: Option<HealthReport>) {
        self.nodes.lock().entry(node).or_default().health = report;
    }

    pub(super) fn with_probe<T>(&self, node: NodeId, act: impl FnOnce(&mut LinkProbe) -> T) -> T {
        act(&mut self.nodes.lock().entry(node).or_default().probe)
    }

    fn read<T: Default>(&self, node: NodeId, read: impl FnOnce(&Neighbour) -> T) -> T {
        match self.nodes.lock().get(&node) {
            Some(known) => read(known),
            None if self.removed.lock().contains(&node) => read(&Neighbour {
                silent_rounds: u32::MAX,
                ..Neighbour::default()
            }),
            None => T::default(),
        }
    }

    /// Lets these nodes count as missing once they are no longer polled.
    pub(super) fn note_removed(&self, nodes: impl Iterator<Item = NodeId>) {
        self.removed.lock().extend(nodes);
    }

    /// Begins a round in which these nodes are polled, and forgets all others.
    pub(super) fn begin_round(&self, polled: &[NodeId]) {
        let mut nodes = self.nodes.lock();
        nodes.retain(|id, _| polled.contains(id));
        let mut has_changed = false;
        for id in polled {
            let node = nodes.entry(*id).or_default();
            node.is_polled = true;
            node.probe.begin_round();
            let rounds = &mut node.silent_rounds;
            *rounds = rounds.saturating_add(1);
            has_changed |= [QUIET_ROUNDS, MISSING_ROUNDS].contains(rounds);
        }
        drop(nodes);
        if has_changed {
            self.signal_change();
        }
    }

    pub(super) fn note_call(&self, node: NodeId) {
        self.nodes.lock().entry(node).or_default().called = Some(Instant::current());
    }

    /// Records an answer. Unless it `is_accepted`, the node stays silent for its groups.
    pub(super) fn note_answer(&self, id: NodeId, mark: NodeMark, is_full: bool, is_accepted: bool) {
        let mut nodes = self.nodes.lock();
        let node = nodes.entry(id).or_default();
        if std::mem::take(&mut node.is_unreachable) {
            tracing::warn!(node = id.0, "the node can be reached again");
        }
        // Answers may overtake each other.
        let is_old =
            |known: NodeMark| known.boot == mark.boot && known.resignations >= mark.resignations;
        let mut has_changed = !node.mark.is_some_and(is_old);
        if has_changed {
            node.mark = Some(mark);
        }
        node.answered = Some(Instant::current());
        node.has_full_disk = is_full;
        if is_accepted {
            if node.silent_rounds >= MISSING_ROUNDS {
                node.probe.note_return();
            }
            has_changed |= std::mem::take(&mut node.silent_rounds) >= QUIET_ROUNDS;
        }
        drop(nodes);
        if has_changed {
            self.signal_change();
        }
    }

    pub(super) fn note_failure(&self, id: NodeId, error: &std::io::Error) {
        let mut nodes = self.nodes.lock();
        // A node that is not polled is forgotten in each round, and would be reported again.
        if let Some(node) = nodes.get_mut(&id).filter(|neighbour| neighbour.is_polled)
            && !std::mem::replace(&mut node.is_unreachable, true)
        {
            tracing::warn!(node = id.0, %error, "a node cannot be reached");
        }
    }
}
