//! Gives up the lead if this node cannot answer reads and another one can.
//!
//! Queries run on the leader's own replicas. While one of them is repaired, or
//! cannot be opened, a node with all replicas in sync leads better. It also leads
//! better than a node that is to keep no replicas. A node whose disk is full gives up the lead at
//! once, if the others can write without it.

use std::sync::Arc;
use std::time::Duration;

use pyql_catalog::{Catalog, Cluster, Place};
use pyql_types::id::NodeId;

use super::nodes::NodeManager;
use super::placement::keeps_replicas;

/// The interval at which the replicas are looked at.
const LOOK_EVERY: Duration = Duration::from_millis(250);

/// The time that a replica has to return before another node takes over. Clients
/// notice that, so short repairs are waited for.
const PATIENCE: Duration = Duration::from_secs(2);

/// Compares this node with the others at intervals, and asks the sessions to leave if another
/// one should lead. Never returns.
pub(super) async fn run(nodes: Arc<NodeManager>) {
    let group = &nodes.group;
    let mut worse_since = None;
    loop {
        group.runtime.sleep(LOOK_EVERY).await;
        let now = group.runtime.now();
        if group.log.is_kept_from_writing() && !group.leaving.is_cancelled() {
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

/// Whether a node has a replica of each data cluster that is in sync. Every node
/// serves those equally well that live on joined databases alone.
fn serves_all(catalog: &Catalog, node: NodeId) -> bool {
    let here = Place::Embedded(node);
    let fetches = !keeps_replicas(catalog, node);
    let serves = |cluster: &Arc<Cluster>| {
        cluster.no_embedded
            || cluster
                .in_sync()
                .any(|it| it.place == here || (fetches && it.place.is_remote()))
    };
    let system = catalog.system_cluster;
    let mut clusters = catalog.clusters.values();
    clusters.all(|cluster| Some(cluster.id) == system || serves(cluster))
}
