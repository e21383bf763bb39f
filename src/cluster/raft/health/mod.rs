//! Decides whether another node would be a better leader than this node.
//!
//! An election replaces a leader that most voters do not hear. A leader can also fail while it
//! answers polls: its disk is slow, some of its links are cut or lose large packets, or it gets no
//! catalog lease. So each node reports its [`NodeHealth`] in the answers to polls.
//!
//! Nodes are compared with each other, and all nodes compare the same reports. So a fault that
//! affects every node moves no leader, and two nodes never both consider the other one better.
//!
//! This module does no I/O, reads no clock and knows nothing of openraft. Time is counted in rounds
//! of polls, so a pause of this process does not count. Safety does not depend on any of this.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::time::Duration;

use pyql_base::runtime::Scaled;
use pyql_catalog::placement::has_majority;
use pyql_macros::Msgpack;
use pyql_types::id::NodeId;
use serde::{Deserialize, Serialize};

/// A disk is slower than another disk if a write takes at least this long, and [`SLOWER_FACTOR`]
/// times as long as there. Equal disks differ by a factor of two, since a write may wait for the
/// previous write.
pub(super) const SLOW_DISK: Scaled = Scaled::from_millis(500);
const SLOWER_FACTOR: u32 = 4;

/// A disk hangs if a write takes this long.
pub(super) const HANGING_DISK: Scaled = Scaled::from_secs(5);

/// A voter with a slower disk may not store its vote before the candidate stops waiting.
const VOTE_MAX: Scaled = Scaled::from_secs(2);

/// The rounds for which another node must have better links. Together with the time to notice a
/// cut link, this is shorter than a catalog lease.
const LINK_PATIENCE: u32 = 12;

/// The rounds for which any other weakness must last. Busy machines cause shorter ones.
const PATIENCE: u32 = 25;

/// A node that has given up a leadership is on probation until it has been healthy for this many
/// rounds. The balancer moves nothing to it.
const PROBATION: u32 = 600;

/// The most rounds that a leader waits after a transfer before it passes the leadership on.
const BACKOFF_MAX: u32 = 16 * PATIENCE;

/// Transfers form a series while fewer rounds than these lie between them.
const SERIES_GAP: u32 = 2 * BACKOFF_MAX;

/// Each round without a weakness cancels this many rounds with it. So an intermittent fault counts
/// if it is present for more than two thirds of the time.
const FORGIVEN_PER_ROUND: u32 = 2;

/// What a node reports about its ability to lead.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct NodeHealth {
    /// The node itself, and the nodes with which it exchanges large messages in both directions.
    pub(super) links: BTreeSet<NodeId>,
    /// The time that a write to its log takes. It is only measured while some node is slow.
    pub(super) disk_latency: Duration,
    pub(super) has_lease: bool,
    /// Whether the node wants no leadership, because it is stopping or its disk is full.
    pub(super) declines: bool,
    /// Why the node has been worse than some other node for a while.
    pub(super) weakness: Option<Weakness>,
    pub(super) is_on_probation: bool,
    /// The place of the node's last transfer in a series, counted over all nodes from 1. It is 0 if the
    /// node has not given up a leadership in the present series.
    pub(super) transfer_number: u32,
}

/// The reason why a node is a worse leader than another node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, Msgpack)]
pub enum Weakness {
    /// Writes to its log take several times as long.
    SlowDisk,
    /// It exchanges large messages with fewer nodes.
    BrokenLinks,
    /// It has no [catalog lease](crate::CatalogLease), and so cannot check privileges.
    NoLease,
}

impl fmt::Display for Weakness {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Weakness::SlowDisk => "its disk is much slower than the disks of other nodes",
            Weakness::BrokenLinks => "its links to some nodes are cut, slow or lose large packets",
            Weakness::NoLease => "it does not receive the catalog from the cluster's leader",
        })
    }
}

/// The kind of group for which nodes are compared.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum GroupKind {
    /// Its leader grants the catalog leases, so having a lease says nothing in its favour.
    System,
    Data,
}

/// Whether a disk with the first latency is clearly slower than a disk with the second.
pub(super) fn is_slower(latency: Duration, other: Duration) -> bool {
    latency >= SLOW_DISK.get() && latency / SLOWER_FACTOR >= other
}

impl NodeHealth {
    /// Why this node is a worse leader than `other` at the moment, if it is.
    fn weakness_against(&self, other: &NodeHealth, kind: GroupKind) -> Option<Weakness> {
        let lease_differs = kind == GroupKind::Data && self.has_lease != other.has_lease;
        // A node without a lease serves no client, however good its disk and links are.
        if lease_differs && self.has_lease {
            None
        } else if is_slower(self.disk_latency, other.disk_latency) {
            Some(Weakness::SlowDisk)
        } else if lease_differs {
            Some(Weakness::NoLease)
        } else {
            // The margin keeps the other node from transferring back because of its disk.
            let may_be_slower = is_slower(other.disk_latency, self.disk_latency / 2);
            (other.links.len() > self.links.len() && !may_be_slower)
                .then_some(Weakness::BrokenLinks)
        }
    }

    /// Whether the node could serve any client as the leader of these voters.
    pub(super) fn can_serve(&self, voters: &BTreeSet<NodeId>, kind: GroupKind) -> bool {
        (self.has_lease || kind == GroupKind::System)
            && self.disk_latency < HANGING_DISK.get()
            && has_majority(voters, |voter| self.links.contains(&voter))
    }
}

/// Compares this node with the other nodes, round by round.
#[derive(Default)]
pub(super) struct HealthComparison {
    pub(super) own: NodeHealth,
    /// The reports of the nodes that answer.
    pub(super) others: BTreeMap<NodeId, NodeHealth>,
    /// For how many rounds each other node has been better than this node.
    better_rounds: BTreeMap<NodeId, u32>,
    /// For how many rounds each node has had a link to another node, but not to this node.
    unlinked_rounds: BTreeMap<NodeId, u32>,
    probation_rounds: u32,
    transfers: TransferSeries,
}

/// The recent transfers by which nodes have tried to escape a fault. A transfer that is soon followed
/// by another has not helped, as when a load slows down whichever node leads.
#[derive(Default)]
struct TransferSeries {
    /// The last [`NodeHealth::transfer_number`] of each other node, which outlasts its silence.
    numbers: BTreeMap<NodeId, u32>,
    rounds_since_other: u32,
    own_number: u32,
    rounds_since_own: u32,
}

impl TransferSeries {
    fn advance(&mut self, others: &BTreeMap<NodeId, NodeHealth>) {
        self.rounds_since_other = self.rounds_since_other.saturating_add(1);
        for (node, health) in others {
            let earlier = self.numbers.insert(*node, health.transfer_number);
            if health.transfer_number > 0 && earlier != Some(health.transfer_number) {
                self.rounds_since_other = 0;
            }
        }
        self.rounds_since_own = self.rounds_since_own.saturating_add(1);
        if self.rounds_since_own.min(self.rounds_since_other) >= SERIES_GAP {
            self.own_number = 0;
        }
    }

    /// The number of the last transfer by another node, or 0 if the series has ended.
    fn length(&self) -> u32 {
        if self.rounds_since_other >= SERIES_GAP {
            return 0;
        }
        self.numbers.values().max().copied().unwrap_or(0)
    }

    /// All groups that leave this node before another node transfers one count as one transfer.
    fn add_own(&mut self) {
        self.own_number = self.length().saturating_add(1);
        self.rounds_since_own = 0;
    }

    /// Whether it is too early to try a node again. Each transfer of the series doubles the wait.
    fn holds_back(&self, node: NodeId) -> bool {
        let factor = 2_u32.saturating_pow(self.length().saturating_sub(1));
        self.numbers.get(&node).is_some_and(|number| *number > 0)
            && self.rounds_since_other < PATIENCE.saturating_mul(factor).min(BACKOFF_MAX)
    }
}

impl HealthComparison {
    /// Takes the measurements of the next round, and derives this node's weakness and probation.
    pub(super) fn advance(&mut self, own: NodeHealth, others: BTreeMap<NodeId, NodeHealth>) {
        const KINDS: [GroupKind; 2] = [GroupKind::System, GroupKind::Data];
        let better = others.iter().filter(|(_, other)| {
            let mut kinds = KINDS.into_iter();
            kinds.any(|kind| own.weakness_against(other, kind).is_some())
        });
        count_round(
            &mut self.better_rounds,
            better.map(|entry| *entry.0).collect(),
        );
        let unlinked = others.values().flat_map(|other| &other.links - &own.links);
        count_round(&mut self.unlinked_rounds, unlinked.collect());
        (self.own, self.others) = (own, others);
        let nodes = self.others.keys();
        let weaknesses =
            nodes.flat_map(|node| KINDS.map(|kind| self.lasting_weakness(*node, kind)));
        self.own.weakness = weaknesses.flatten().min();
        self.probation_rounds = match self.probation_rounds {
            0 => 0,
            _ if self.own.weakness.is_some() => PROBATION,
            left => left - 1,
        };
        self.own.is_on_probation = self.probation_rounds > 0;
        self.transfers.advance(&self.others);
        self.own.transfer_number = self.transfers.own_number;
    }

    /// Records that this node gives up a leadership to escape a fault.
    pub(super) fn note_transfer(&mut self) {
        self.transfers.add_own();
    }

    /// Whether a node has given up a leadership too recently to get one back.
    pub(super) fn holds_back(&self, node: NodeId) -> bool {
        self.transfers.holds_back(node)
    }

    pub(super) fn begin_probation(&mut self) {
        self.probation_rounds = PROBATION;
    }

    /// Why this node has been worse than another node for long enough to act, if it has.
    fn lasting_weakness(&self, node: NodeId, kind: GroupKind) -> Option<Weakness> {
        let other = self.others.get(&node)?;
        let weakness = self.own.weakness_against(other, kind)?;
        let patience = match weakness {
            Weakness::BrokenLinks => LINK_PATIENCE,
            Weakness::SlowDisk | Weakness::NoLease => PATIENCE,
        };
        (*self.better_rounds.get(&node)? >= patience).then_some(weakness)
    }

    /// Whether another node is a worse leader than this node at the moment.
    pub(super) fn is_worse(&self, node: NodeId, kind: GroupKind) -> bool {
        let other = self.others.get(&node);
        other.is_some_and(|other| other.weakness_against(&self.own, kind).is_some())
    }

    /// The voters that should lead instead of this node, the best first, each with the reason.
    /// Equally good voters keep their order.
    pub(super) fn better_voters(
        &self,
        own_id: NodeId,
        voters: &[NodeId],
        kind: GroupKind,
    ) -> Vec<(NodeId, Weakness)> {
        let latency = |node: NodeId| match self.others.get(&node) {
            Some(other) => other.disk_latency,
            None if node == own_id => self.own.disk_latency,
            // Only the candidate reaches this voter, so its disk is unknown here.
            None => Duration::ZERO,
        };
        let mut better: Vec<_> = voters
            .iter()
            .filter(|node| !self.holds_back(**node))
            .filter_map(|node| {
                let weakness = self.lasting_weakness(*node, kind)?;
                let candidate = self.others.get(node).filter(|health| !health.declines)?;
                // That candidate would pass the leadership on because of its disk, possibly in a circle.
                // Between two slow disks the links still decide. That cannot close a circle, because a disk
                // that is slower than a slow disk exceeds `VOTE_MAX`, and so is no candidate.
                let is_slow = |health: &NodeHealth| health.weakness == Some(Weakness::SlowDisk);
                if weakness == Weakness::BrokenLinks && is_slow(candidate) && !is_slow(&self.own) {
                    return None;
                }
                // Every write waits for a majority, so one fast disk among slow disks gains little.
                let is_fast = |voter: NodeId| {
                    let gains = is_slower(self.own.disk_latency, latency(voter));
                    latency(voter) < VOTE_MAX.get() && (gains || weakness != Weakness::SlowDisk)
                };
                let can_commit = has_majority(voters, |voter| {
                    candidate.links.contains(&voter) && is_fast(voter)
                });
                (can_commit && is_fast(*node)).then_some((*node, weakness))
            })
            .collect();
        better.sort_by_key(|(node, _)| {
            let health = self.others.get(node)?;
            Some((
                health.weakness.is_some(),
                Reverse(health.links.len()),
                health.is_on_probation,
            ))
        });
        better
    }

    /// Whether this node has lacked a link for a while that another node has.
    pub(super) fn lacks_links(&self) -> bool {
        self.unlinked_rounds
            .values()
            .any(|rounds| *rounds >= LINK_PATIENCE)
    }

    /// Whether clients should use another node, because that node reaches more of these leaders.
    /// This is never true on all nodes, so a load balancer always keeps one.
    pub(super) fn misses_leaders(&self, leaders: &BTreeSet<NodeId>) -> bool {
        let reached = |node: &NodeHealth| node.links.intersection(leaders).count();
        let mut missed = leaders.difference(&self.own.links);
        let mut others = self.others.values();
        missed.any(|leader| self.unlinked_rounds.get(leader) >= Some(&LINK_PATIENCE))
            && others.any(|other| other.has_lease && reached(other) > reached(&self.own))
    }
}

/// Adds a round for the `present` nodes, and takes rounds from all others.
fn count_round(counts: &mut BTreeMap<NodeId, u32>, present: BTreeSet<NodeId>) {
    counts.retain(|node, rounds| {
        if !present.contains(node) {
            *rounds = rounds.saturating_sub(FORGIVEN_PER_ROUND);
        }
        *rounds > 0
    });
    for node in present {
        let rounds = counts.entry(node).or_default();
        *rounds = (*rounds + 1).min(2 * PATIENCE);
    }
}

#[cfg(test)]
mod tests;
