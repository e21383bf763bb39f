//! Works out how many nodes each database can lose. A database has its own voters, so that may be
//! fewer than the system group can lose.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use pyql_catalog::placement::{MemberId, MemberRole, majority_of};
use pyql_catalog::{Catalog, Cluster, ClusterState, Replica, ReplicaLocation, ReplicaState};
use pyql_manager::monitoring::Gathered;
use pyql_raft::LocalNode;
use pyql_types::id::{ClusterId, NodeId};
use serde::{Deserialize, Serialize};

/// The maximum number of databases that are described.
const WEAKEST_MAX: usize = 10;

/// The fault tolerance of the databases.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct Tolerance {
    /// The databases that can lose the fewest nodes, the weakest first.
    pub weakest: Vec<DatabaseTolerance>,
    /// The number of databases for each number of nodes that they can lose.
    pub counts: BTreeMap<usize, usize>,
}

/// The voters and replicas that decide how many nodes one database can lose.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct DatabaseTolerance {
    /// The name by which any admin reaches the database.
    pub name: String,
    /// The number of members that vote now.
    pub voters: usize,
    /// The number of voters that the placement asks for.
    pub wanted_voters: usize,
    /// The nodes that answer and have an intact voter.
    pub working: Vec<NodeId>,
    /// The number of nodes with a replica in sync; `None` if an external replica is in sync, or if
    /// the replicas are not known.
    pub copies: Option<usize>,
    /// The number of nodes that have the labels of the placement; `None` if it names none.
    pub labelled_nodes: Option<usize>,
}

impl DatabaseTolerance {
    /// The number of nodes that may fail, whichever they are.
    pub fn losses(&self) -> usize {
        let spare_copies = self
            .copies
            .map_or(usize::MAX, |copies| copies.saturating_sub(1));
        self.spare_voters().min(spare_copies)
    }

    pub(crate) fn spare_voters(&self) -> usize {
        self.working.len().saturating_sub(majority_of(self.voters))
    }
}

impl Tolerance {
    pub(super) fn of(
        node: &LocalNode,
        gathered: &Gathered,
        states: &BTreeMap<ClusterId, Arc<ClusterState>>,
    ) -> Tolerance {
        let catalog = node.catalog();
        let mut tolerance = Tolerance::default();
        let mut all = Vec::new();
        for cluster in catalog.clusters.values() {
            // During a move, only the leader knows who votes.
            let members = match gathered.clusters.get(&cluster.id) {
                Some(report) => report.summary.members.clone(),
                None => cluster
                    .group
                    .assignment
                    .members
                    .clone()
                    .into_iter()
                    .collect::<Vec<_>>(),
            };
            let mut database = by_voters(node, &catalog, cluster, &members);
            database.copies = match (cluster.group.closure(), states.get(&cluster.id)) {
                (Some(closure), _) => copies(node, closure.replicas.iter()),
                (None, Some(state)) => copies(node, state.replicas.values()),
                (None, None) => None,
            };
            *tolerance.counts.entry(database.losses()).or_default() += 1;
            all.push((cluster, database));
        }
        all.sort_by_key(|(cluster, database)| (database.losses(), cluster.created_at));
        for (cluster, mut database) in all.into_iter().take(WEAKEST_MAX) {
            database.name = catalog.unambiguous_name(cluster);
            tolerance.weakest.push(database);
        }
        tolerance
    }
}

fn by_voters(
    node: &LocalNode,
    catalog: &Catalog,
    cluster: &Cluster,
    members: &[(MemberId, MemberRole)],
) -> DatabaseTolerance {
    let voters = members
        .iter()
        .filter(|member| member.1 == MemberRole::Voter)
        .map(|member| member.0);
    let damaged = node.damaged_members(cluster);
    let works = |member: &MemberId| {
        catalog.is_usable(*member)
            && !damaged.contains(member)
            && !node.neighbours.is_missing(member.node)
    };
    let placement = &cluster.placement;
    let admitted = catalog.nodes.values().filter(|node| placement.admits(node));
    DatabaseTolerance {
        voters: voters.clone().count(),
        wanted_voters: placement.voters as usize,
        working: voters.filter(works).map(|member| member.node).collect(),
        labelled_nodes: (!placement.labels.is_empty()).then(|| admitted.count()),
        ..DatabaseTolerance::default()
    }
}

/// See [`DatabaseTolerance::copies`].
fn copies<'a>(node: &LocalNode, replicas: impl Iterator<Item = &'a Replica>) -> Option<usize> {
    let mut nodes = BTreeSet::new();
    for replica in replicas.filter(|replica| replica.state == ReplicaState::InSync) {
        match replica.location {
            ReplicaLocation::Embedded(id) => nodes.insert(id),
            ReplicaLocation::Remote(_) => return None,
        };
    }
    nodes.retain(|id| !node.neighbours.is_missing(*id));
    Some(nodes.len())
}
