//! Evens out how many data clusters each node leads.
//!
//! A leadership can only pass to a voter. So a node that leads too much may reach a node that leads
//! too little only through a chain of transfers.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet, VecDeque};

use pyql_catalog::Cluster;
use pyql_types::id::NodeId;

use super::load::Loads;

/// Returns the position of a data cluster, its leader and its next leader. This is the last transfer
/// of the shortest chain that lowers the sum of squares, so the next call finds a shorter chain.
pub(super) fn best_transfer(
    loads: &Loads,
    clusters: &[&Cluster],
) -> Option<(usize, NodeId, NodeId)> {
    let mut transfers = BTreeMap::<NodeId, BTreeMap<NodeId, usize>>::new();
    for (at, cluster) in clusters.iter().enumerate() {
        let Some(leader) = cluster.group.report.leader else {
            continue;
        };
        let voters = cluster.group.assignment.voters().into_iter();
        let able = voters.filter(|voter| loads.keeps_rows(*voter) >= loads.keeps_rows(leader));
        transfers
            .entry(leader)
            .or_default()
            .extend(able.map(|voter| (voter, at)));
    }
    let mut best = None;
    for &start in transfers.keys() {
        let mut seen = BTreeSet::from([start]);
        let mut queue = VecDeque::from([(start, 1_usize)]);
        while let Some((from, length)) = queue.pop_front() {
            for (&to, &at) in transfers.get(&from).into_iter().flatten() {
                let excess = loads.leaders(start).saturating_sub(loads.leaders(to));
                if excess >= 2 {
                    best = best.max(Some((Reverse(length), excess, from, to, at)));
                } else if excess == 1 && seen.insert(to) {
                    queue.push_back((to, length + 1));
                }
            }
        }
    }
    best.map(|(_, _, from, to, at)| (at, from, to))
}
