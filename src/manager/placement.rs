//! Gives each data cluster its replicas on every node, and removes those that are not wanted.

use std::sync::{Arc, Weak};
use std::time::Duration;

use parking_lot::Mutex;
use pyql_base::error::Result;
use pyql_catalog::{Catalog, Cluster, Node, Replica, ReplicaLocation};
use pyql_log::command::Command;
use pyql_types::id::{ClusterId, NodeId, ReplicaId};

use super::clusters::OpenClusters;

/// The interval at which the replicas are reconciled with the catalog.
const LOOK_EVERY: Duration = Duration::from_millis(250);

/// Adds and removes replicas as the catalog changes. Never returns.
pub(super) async fn run(clusters: Arc<OpenClusters>) {
    let reconciled = Mutex::default();
    let work = || reconcile(&clusters, &reconciled);
    clusters
        .group
        .keep_trying("change replicas", LOOK_EVERY, work)
        .await;
}

/// Adds, removes and opens replicas to match the catalog. `reconciled` is the last catalog for
/// which this succeeded.
async fn reconcile(clusters: &OpenClusters, reconciled: &Mutex<Weak<Catalog>>) -> Result<()> {
    let group = &clusters.group;
    let catalog = group.catalog();
    if reconciled.lock().as_ptr() == Arc::as_ptr(&catalog) {
        return Ok(());
    }
    for (cluster, node) in missing(&catalog) {
        let endpoint = group.runtime.random_uuid();
        let location = ReplicaLocation::Embedded(node.id);
        group
            .agree(Command::AddReplica {
                cluster,
                endpoint,
                location,
                is_imported: false,
            })
            .await?;
    }
    for (cluster, replica) in surplus(&catalog, group.node) {
        clusters.remove_replica(cluster, replica).await?;
    }
    clusters.refresh().await?;
    *reconciled.lock() = Arc::downgrade(&catalog);
    Ok(())
}

/// Returns the data cluster and node of each replica that has to be added.
fn missing(catalog: &Catalog) -> Vec<(ClusterId, &Node)> {
    let lacks = |cluster: &Cluster, node: &Node| {
        if cluster.no_embedded || node.is_leaving {
            return 0;
        }
        let here = ReplicaLocation::Embedded(node.id);
        let placed = cluster.replicas.values().filter(|it| it.location == here);
        (node.replicas as usize).saturating_sub(placed.count())
    };
    let clusters = catalog.clusters.values();
    let pairs =
        clusters.flat_map(|cluster| catalog.nodes.values().map(move |node| (cluster, node)));
    let missing = pairs
        .flat_map(|(cluster, node)| std::iter::repeat_n((cluster.id, node), lacks(cluster, node)));
    missing.collect()
}

/// The embedded replicas that their data cluster or node no longer wants. They are listed only
/// once the leader can read from another in-sync replica.
fn surplus(catalog: &Catalog, leader: NodeId) -> Vec<(ClusterId, ReplicaId)> {
    let mut surplus = Vec::new();
    for cluster in catalog.clusters.values() {
        let is_wanted = |replica: &Replica| match replica.location {
            ReplicaLocation::Embedded(node) => {
                !cluster.no_embedded && keeps_replicas(catalog, node)
            }
            ReplicaLocation::Remote(_) => true,
        };
        let is_readable = |it: &Replica| {
            it.location.is_remote() || it.location == ReplicaLocation::Embedded(leader)
        };
        if cluster.in_sync().any(|it| is_wanted(it) && is_readable(it)) {
            let unwanted = cluster.replicas.values().filter(|it| !is_wanted(it));
            surplus.extend(unwanted.map(|replica| (cluster.id, replica.id)));
        }
    }
    surplus
}

/// Whether a node was started without `--no-embedded`.
pub(super) fn keeps_replicas(catalog: &Catalog, node: NodeId) -> bool {
    catalog.nodes.get(&node).is_none_or(|it| it.replicas > 0)
}
