//! Gives each data cluster its replicas on every node, and removes those that are not wanted.

use std::sync::{Arc, Weak};
use std::time::Duration;

use parking_lot::Mutex;
use pyql_base::error::Result;
use pyql_catalog::{Catalog, Cluster, Node, Place, Replica};
use pyql_log::command::Command;
use pyql_types::id::{ClusterId, NodeId, ReplicaId};

use super::clusters::OpenClusters;

/// The interval at which the catalog is compared with what there is.
const LOOK_EVERY: Duration = Duration::from_millis(250);

/// Adds and removes replicas as the catalog changes. Never returns.
pub(super) async fn run(clusters: Arc<OpenClusters>) {
    let tended = Mutex::default();
    let work = || tend(&clusters, &tended);
    clusters
        .group
        .keep_trying("change replicas", LOOK_EVERY, work)
        .await;
}

/// `tended` is the last catalog for which all replicas were added, removed and opened.
async fn tend(clusters: &OpenClusters, tended: &Mutex<Weak<Catalog>>) -> Result<()> {
    let group = &clusters.group;
    let catalog = group.catalog();
    if tended.lock().as_ptr() == Arc::as_ptr(&catalog) {
        return Ok(());
    }
    for (cluster, node) in missing(&catalog) {
        let endpoint = group.runtime.random_uuid();
        let place = Place::Embedded(node.id);
        group
            .agree(Command::AddReplica {
                cluster,
                endpoint,
                place,
            })
            .await?;
    }
    for (cluster, replica) in surplus(&catalog, group.node) {
        group
            .agree(Command::RemoveReplica { cluster, replica })
            .await?;
    }
    clusters.refresh().await?;
    *tended.lock() = Arc::downgrade(&catalog);
    Ok(())
}

/// The data clusters and nodes between which a replica is missing, once for each
/// missing replica.
fn missing(catalog: &Catalog) -> Vec<(ClusterId, &Node)> {
    let lacks = |cluster: &Cluster, node: &Node| {
        if cluster.no_embedded || node.is_leaving {
            return 0;
        }
        let here = Place::Embedded(node.id);
        let placed = cluster.replicas.values().filter(|it| it.place == here);
        (node.replicas as usize).saturating_sub(placed.count())
    };
    let clusters = catalog.clusters.values();
    let pairs =
        clusters.flat_map(|cluster| catalog.nodes.values().map(move |node| (cluster, node)));
    let missing = pairs
        .flat_map(|(cluster, node)| std::iter::repeat_n((cluster.id, node), lacks(cluster, node)));
    missing.collect()
}

/// The embedded replicas that their data cluster or their node does not want, once a wanted
/// one is in sync on which the leader can read.
fn surplus(catalog: &Catalog, leader: NodeId) -> Vec<(ClusterId, ReplicaId)> {
    let mut surplus = Vec::new();
    for cluster in catalog.clusters.values() {
        let is_wanted = |replica: &Replica| match replica.place {
            Place::Embedded(node) => !cluster.no_embedded && keeps_replicas(catalog, node),
            Place::Remote(_) => true,
        };
        let is_readable =
            |it: &Replica| it.place.is_remote() || it.place == Place::Embedded(leader);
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
