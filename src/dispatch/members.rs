//! Admits nodes, and gives each data cluster its replicas on every node.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use pyql_base::error::{Error, Result, SqlState};
use pyql_catalog::group::{FORMAT_REMOVAL, Version};
use pyql_catalog::{Catalog, Cluster, KnownNode, Node, PeerAddress, Place, Replica};
use pyql_log::command::Command;
use pyql_types::id::{ClusterId, NodeId, ReplicaId};
use serde::{Deserialize, Serialize};

use super::Dispatch;

/// The interval at which the catalog is compared with what there is.
const LOOK_EVERY: Duration = Duration::from_millis(250);

/// What a node tells about itself when it joins, and when that changes.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct NodeRecord {
    /// Its name in the REST API: a uuid as text.
    pub name: String,
    /// The host and port at which REST clients reach it.
    pub address: String,
    /// `None` if it works alone.
    pub peer: Option<PeerAddress>,
    /// The number of replicas of each data cluster that it keeps in its process.
    pub replicas: u32,
    /// The memory in bytes that its process may use.
    #[serde(default)]
    pub memory: u64,
    #[serde(default)]
    pub version: Option<Version>,
}

/// The answer to a node that was admitted.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Admission {
    pub id: NodeId,
    pub group: uuid::Uuid,
    /// The nodes of the group.
    pub nodes: Vec<KnownNode>,
}

impl NodeRecord {
    /// Whether the catalog has the same. A node keeps the name that the log knows
    /// it by.
    pub fn is_current(&self, node: &Node) -> bool {
        self.address == node.address
            && self.peer == node.peer
            && self.replicas == node.replicas
            // A leader of an earlier version does not record it.
            && (self.memory == node.memory || node.memory == 0)
            && self.version == node.version
    }
}

impl Dispatch {
    /// Registers a node, or what has changed about it.
    pub async fn register(&self, id: NodeId, record: &NodeRecord) -> Result<()> {
        let catalog = self.catalog();
        let known = catalog.nodes.get(&id);
        if known.is_some_and(|known| record.is_current(known)) {
            return Ok(());
        }
        let name = known.map_or_else(|| record.name.clone(), |known| known.name.clone());
        self.agree(Command::AddNode {
            id,
            name,
            address: record.address.clone(),
            peer: record.peer.clone(),
            replicas: record.replicas,
            memory: record.memory,
            version: record.version.clone(),
        })
        .await
    }

    /// Admits a node to the group. A node that asks again, as its certificate shows, keeps its id.
    pub async fn admit(&self, record: &NodeRecord) -> Result<Admission> {
        self.admit_from(None, record).await
    }

    /// Like [`Dispatch::admit`]. `sender` has proven that it has the key of its certificate, so
    /// it may change its own record.
    pub async fn admit_from(
        &self,
        sender: Option<NodeId>,
        record: &NodeRecord,
    ) -> Result<Admission> {
        let refused = |message: &str| Error::new(SqlState::INVALID_PARAMETER_VALUE, message);
        if self.peers.is_none() {
            let error = refused("this node works alone");
            return Err(error.hint("A group of nodes begins with pyql node --init."));
        }
        let Some(peer) = &record.peer else {
            return Err(refused("the address for other nodes is missing"));
        };
        if record.replicas > 1 {
            return Err(refused(
                "a node of a group keeps at most one replica of a data cluster",
            ));
        }
        let _alone = self.admitting.lock().await;
        let catalog = self.catalog();
        let mut nodes = catalog.nodes.values();
        let certificate = |node: &&Node| {
            let known = node.peer.as_ref();
            known.is_some_and(|known| known.certificate == peer.certificate)
        };
        if let Some(old) = catalog
            .removed
            .iter()
            .find(|it| it.peer.certificate == peer.certificate)
        {
            return Err(refused(&format!(
                "node {} was removed: it can join with an empty data directory",
                old.id
            )));
        }
        let has_removals = catalog.epoch.is_some()
            || !catalog.removed.is_empty()
            || catalog.nodes.values().any(|it| it.is_leaving);
        let needed = catalog
            .common_format()
            .max(if has_removals { FORMAT_REMOVAL } else { 0 });
        if needed > 0 && !Version::knows(record.version.as_ref(), needed) {
            return Err(refused("this version is too old for the log of the group"));
        }
        // A request to join does not prove that its sender has the key.
        let id = match nodes.find(certificate) {
            Some(known) if record.is_current(known) || sender == Some(known.id) => known.id,
            Some(known) => return Err(refused(&format!("node {} has this certificate", known.id))),
            None => NodeId(catalog.last_node().0 + 1),
        };
        self.register(id, record).await?;
        Ok(Admission {
            id,
            group: self.log.group(),
            nodes: self.catalog().reachable(),
        })
    }

    /// Starts the tasks that add and remove voters and replicas.
    pub(super) fn start_tending(self: &Arc<Self>) {
        self.keep_trying("change replicas", |it| async move { it.tend().await });
        self.keep_trying("change voters", |it| async move { it.tend_voters().await });
    }

    /// Repeats some work. An error that lasts is logged once.
    fn keep_trying<F>(self: &Arc<Self>, what: &'static str, work: fn(Arc<Dispatch>) -> F)
    where
        F: Future<Output = Result<()>> + Send + 'static,
    {
        let last = Arc::new(Mutex::new(None));
        self.repeat(what, LOOK_EVERY, move |it| {
            let last = last.clone();
            let stop = it.tasks.token().clone();
            async move {
                let done = stop.run_until_cancelled(work(it)).await;
                let error = done.and_then(Result::err).map(|it| it.to_string());
                let before = std::mem::replace(&mut *last.lock(), error.clone());
                if let Some(error) = error.filter(|it| before.as_ref() != Some(it)) {
                    tracing::warn!(error, "cannot {what}");
                }
            }
        });
    }

    async fn tend(&self) -> Result<()> {
        let catalog = self.catalog();
        if self.tended.lock().as_ptr() == Arc::as_ptr(&catalog) {
            return Ok(());
        }
        for (cluster, node) in missing(&catalog) {
            let endpoint = self.runtime.random_uuid();
            let place = Place::Embedded(node.id);
            self.agree(Command::AddReplica {
                cluster,
                endpoint,
                place,
            })
            .await?;
        }
        for (cluster, replica) in surplus(&catalog, self.node) {
            self.remove_replica(cluster, replica).await?;
        }
        self.open_clusters().await?;
        *self.tended.lock() = Arc::downgrade(&catalog);
        Ok(())
    }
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
