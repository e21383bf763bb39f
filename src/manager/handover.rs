//! Hands over leadership if this node cannot answer reads and another one can.
//!
//! Queries run on the leader's own replicas. While one of them is being repaired or cannot be
//! opened, a node with all replicas in sync is preferred. Such a node is also preferred to one
//! that keeps no replicas. A node whose disk is full hands over at once if the others can write
//! without it.

use std::sync::Arc;
use std::time::Duration;

use pyql_catalog::{Catalog, Cluster, ReplicaLocation};
use pyql_types::id::NodeId;

use super::nodes::NodeManager;
use super::placement::keeps_replicas;

/// The interval at which the replicas are checked.
const LOOK_EVERY: Duration = Duration::from_millis(250);

/// The time that a replica has to return before another node takes over. Clients notice a
/// handover, so short repairs are awaited.
const PATIENCE: Duration = Duration::from_secs(2);

/// Compares this node with the others at intervals, and asks the sessions to leave if another
/// one should lead. Never returns.
pub(super) async fn run(nodes: Arc<NodeManager>) {
    let group = &nodes.group;
    let mut worse_since = None;
    loop {
        group.runtime.sleep(LOOK_EVERY).await;
        let now = group.runtime.now();
        if group.log.is_unable_to_write() && !group.leaving.is_cancelled() {
            tracing::warn!(node = %group.node, "other nodes have free disk space");
            group.leaving.cancel();
        } else if !is_worse_than_another(&nodes) {
            worse_since = None;
        } else if now.since(*worse_since.get_or_insert(now)) >= PATIENCE {
            tracing::warn!(node = %group.node, "another node has all replicas in sync");
            worse_since = None;
            group.leaving.cancel();
        }
    }
}

fn is_worse_than_another(nodes: &NodeManager) -> bool {
    let group = &nodes.group;
    let voters = group.log.voters();
    let catalog = group.catalog();
    let fitness = |node| serves_all(&catalog, node).then(|| keeps_replicas(&catalog, node));
    let own = fitness(group.node);
    let mut better = voters.keys().filter(|node| fitness(**node) > own);
    better.any(|node| nodes.missing_nodes().iter().all(|(it, _)| it != node))
}

/// Whether a node has an in-sync replica of each data cluster. Data clusters that use only joined
/// databases are ignored, since every node serves them equally well.
fn serves_all(catalog: &Catalog, node: NodeId) -> bool {
    let here = ReplicaLocation::Embedded(node);
    let fetches = !keeps_replicas(catalog, node);
    let serves = |cluster: &Arc<Cluster>| {
        cluster.no_embedded
            || cluster
                .in_sync()
                .any(|it| it.location == here || (fetches && it.location.is_remote()))
    };
    let system = catalog.system_cluster;
    let mut clusters = catalog.clusters.values();
    clusters.all(|cluster| Some(cluster.id) == system || serves(cluster))
}
