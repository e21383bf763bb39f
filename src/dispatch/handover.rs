//! Gives up the lead if this node cannot answer reads and another one can.
//!
//! Queries run on the leader's own replicas. While one of them is repaired, or
//! cannot be opened, a node with all replicas in sync leads better. It also leads
//! better than a node that is to keep no replicas. A node whose disk is full gives up the lead at
//! once, if the others can write without it.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use pyql_catalog::{Catalog, Cluster, Place};
use pyql_types::id::NodeId;

use super::Dispatch;
use super::members::keeps_replicas;

/// The interval at which the replicas are looked at.
const LOOK_EVERY: Duration = Duration::from_millis(250);

/// The time that a replica has to return before another node takes over. Clients
/// notice that, so short repairs are waited for.
const PATIENCE: Duration = Duration::from_secs(2);

/// The time that open transactions have before the lead is handed over, during which no new
/// ones begin, and the interval at which they are looked at.
const FINISH_MAX: Duration = Duration::from_secs(1);
const FINISH_LOOK: Duration = Duration::from_millis(10);

impl Dispatch {
    /// Lets open transactions finish, and another node be elected. Returns when the term has ended.
    pub async fn hand_over(&self) {
        self.leaving.cancel();
        self.ended.cancelled().await;
    }

    /// Does the work of [`Dispatch::hand_over`] after the sessions were asked to leave.
    pub(super) async fn resign(&self) {
        let deadline = self.runtime.now() + FINISH_MAX;
        while !self.presences.is_empty() && self.runtime.now() < deadline {
            self.runtime.sleep(FINISH_LOOK).await;
        }
        self.log.hand_over().await;
    }

    /// Starts the task that compares this node with the others.
    pub(super) fn start_comparing_nodes(self: &Arc<Self>) {
        let since = Arc::new(Mutex::new(None));
        self.repeat("hand over", LOOK_EVERY, move |dispatch| {
            let since = since.clone();
            async move {
                if dispatch.log.is_kept_from_writing() && !dispatch.leaving.is_cancelled() {
                    tracing::warn!(node = %dispatch.node, "other nodes have free disk space");
                    return dispatch.leaving.cancel();
                }
                let now = dispatch.runtime.now();
                let worse = dispatch.is_worse_than_another();
                let long = {
                    let mut since = since.lock();
                    *since = since.filter(|_| worse).or(worse.then_some(now));
                    since.is_some_and(|since| now.since(since) >= PATIENCE)
                };
                if long {
                    tracing::warn!(node = %dispatch.node, "another node has all replicas in sync");
                    *since.lock() = None;
                    dispatch.leaving.cancel();
                }
            }
        });
    }

    fn is_worse_than_another(&self) -> bool {
        let voters = self.log.voters();
        let catalog = self.catalog();
        let fitness = |node| serves_all(&catalog, node).then(|| keeps_replicas(&catalog, node));
        let own = fitness(self.node);
        let mut better = voters.keys().filter(|node| fitness(**node) > own);
        better.any(|node| self.missing_nodes().iter().all(|(it, _)| it != node))
    }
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
