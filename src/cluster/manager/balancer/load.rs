//! The load of the nodes, and the choice of a node for a member.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use pyql_catalog::placement::{MemberRole, Placement, ReadReplicas};
use pyql_catalog::{Catalog, Cluster, Node};
use pyql_types::id::NodeId;

/// The bytes that a data cluster counts for beside its rows, so that small ones spread too.
const CLUSTER_BYTES: u64 = 16 << 20;

/// The roles of the nodes in one data cluster.
pub(super) type Roles = BTreeMap<NodeId, MemberRole>;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Health {
    /// The node has been silent for so long that its members are replaced.
    Lost,
    /// It does not answer, or its disk is full. It keeps what it has, and gets nothing.
    Down,
    /// It has or recently had a slow disk or broken links. It gets only what no other node can take.
    Impaired,
    /// It gets members that are missing.
    Answers,
    /// It has answered for a while, and also takes load off others.
    Steady,
}

/// The load of each node, including the moves that are planned.
pub(super) struct Loads<'a> {
    pub(super) catalog: &'a Catalog,
    health: &'a BTreeMap<NodeId, Health>,
    bytes: BTreeMap<NodeId, u64>,
    leaders: BTreeMap<NodeId, u64>,
}

pub(super) fn weight(cluster: &Cluster) -> u64 {
    cluster
        .group
        .report
        .storage_bytes
        .saturating_add(CLUSTER_BYTES)
}

pub(super) fn nodes_with(roles: &Roles, role: MemberRole) -> impl Iterator<Item = NodeId> {
    roles
        .iter()
        .filter(move |entry| *entry.1 == role)
        .map(|entry| *entry.0)
}

/// The newest read replicas, beyond the minimum of a range.
pub(super) fn added_for_load(cluster: &Cluster, roles: &Roles) -> Vec<NodeId> {
    let ReadReplicas::Range { min, .. } = cluster.placement.read_replicas else {
        return Vec::new();
    };
    let assignment = &cluster.group.assignment;
    let mut nodes: Vec<_> = nodes_with(roles, MemberRole::ReadReplica).collect();
    nodes.sort_by_key(|node| {
        assignment
            .on(*node)
            .map_or(u64::MAX, |entry| entry.0.number)
    });
    nodes.into_iter().skip(min as usize).collect()
}

impl<'a> Loads<'a> {
    /// The nodes without their data clusters.
    pub(super) fn empty(catalog: &'a Catalog, health: &'a BTreeMap<NodeId, Health>) -> Loads<'a> {
        Loads {
            catalog,
            health,
            bytes: BTreeMap::new(),
            leaders: BTreeMap::new(),
        }
    }

    pub(super) fn of(catalog: &'a Catalog, health: &'a BTreeMap<NodeId, Health>) -> Loads<'a> {
        let mut loads = Loads::empty(catalog, health);
        for cluster in catalog.clusters.values() {
            loads.reassign(cluster, &Roles::new(), &cluster.group.assignment.roles());
            loads.move_leader(None, cluster.group.expected_leader());
        }
        loads
    }

    pub(super) fn reassign(&mut self, cluster: &Cluster, from: &Roles, to: &Roles) {
        // If temporary replicas counted, each peak would move other data clusters away and back.
        let stays = |roles: &Roles, node: NodeId| !added_for_load(cluster, roles).contains(&node);
        for node in to.keys().filter(|node| stays(to, **node)) {
            let bytes = self.bytes.entry(*node).or_default();
            *bytes = bytes.saturating_add(weight(cluster));
        }
        for node in from.keys().filter(|node| stays(from, **node)) {
            let bytes = self.bytes.entry(*node).or_default();
            *bytes = bytes.saturating_sub(weight(cluster));
        }
    }

    pub(super) fn move_leader(&mut self, from: Option<NodeId>, to: Option<NodeId>) {
        if let Some(count) = from.and_then(|node| self.leaders.get_mut(&node)) {
            *count -= 1;
        }
        if let Some(node) = to {
            *self.leaders.entry(node).or_default() += 1;
        }
    }

    pub(super) fn bytes(&self, node: NodeId) -> u64 {
        self.bytes.get(&node).copied().unwrap_or(0)
    }

    pub(super) fn leaders(&self, node: NodeId) -> u64 {
        self.leaders.get(&node).copied().unwrap_or(0)
    }

    pub(super) fn health(&self, node: NodeId) -> Health {
        self.health.get(&node).copied().unwrap_or(Health::Lost)
    }

    /// Whether a node keeps embedded replicas, and not only logs.
    pub(super) fn keeps_rows(&self, node: NodeId) -> bool {
        self.catalog
            .nodes
            .get(&node)
            .is_some_and(|node| node.replicas > 0)
    }

    /// The number of voters other than `node` in its zone. A node without a zone is alone.
    pub(super) fn crowd(&self, roles: &Roles, node: NodeId) -> usize {
        let zone = |id: NodeId| {
            self.catalog
                .nodes
                .get(&id)
                .and_then(|node| node.zone.as_ref())
        };
        let others = nodes_with(roles, MemberRole::Voter).filter(|voter| *voter != node);
        others
            .filter(|voter| zone(node).is_some() && zone(*voter) == zone(node))
            .count()
    }

    /// The nodes that may get a member by these rules.
    pub(super) fn open_nodes(&self, placement: &Placement) -> impl Iterator<Item = NodeId> {
        let is_open = |node: &&Node| placement.admits(node) && self.health(node.id) > Health::Down;
        self.catalog
            .nodes
            .values()
            .filter(is_open)
            .map(|node| node.id)
    }

    /// The best of these nodes for another member: one that keeps rows, in the emptiest zone,
    /// that has a replica already, or else the least load.
    pub(super) fn best(
        &self,
        roles: &Roles,
        role: MemberRole,
        nodes: impl Iterator<Item = NodeId>,
    ) -> Option<NodeId> {
        let lacks_role = |node: &NodeId| {
            roles
                .get(node)
                .is_none_or(|own| *own != role && role == MemberRole::Voter)
        };
        nodes.filter(lacks_role).min_by_key(|node| {
            let crowd = if role == MemberRole::Voter {
                self.crowd(roles, *node)
            } else {
                0
            };
            (
                !self.keeps_rows(*node),
                crowd,
                self.health(*node) == Health::Impaired,
                !roles.contains_key(node),
                self.bytes(*node),
            )
        })
    }

    /// The member in this role that is missed least. The leader is the last among equals.
    pub(super) fn most_dispensable(
        &self,
        cluster: &Cluster,
        roles: &Roles,
        role: MemberRole,
    ) -> Option<NodeId> {
        nodes_with(roles, role).min_by_key(|node| {
            let leads = cluster.group.expected_leader() == Some(*node);
            let is_up = self.health(*node) > Health::Down;
            (
                is_up,
                self.keeps_rows(*node),
                Reverse(self.crowd(roles, *node)),
                leads,
                Reverse(self.bytes(*node)),
            )
        })
    }
}
