//! Admits nodes to the group, and records what changes about them.

use pyql_base::error::{Error, Result, SqlState};
use pyql_base::runtime::timeout_scale;
use pyql_catalog::group::{Format, Version};
use pyql_catalog::placement::{Labels, check_labels};
use pyql_catalog::{Catalog, KnownNode, Node, PeerAddress};
use pyql_macros::Msgpack;
use pyql_raft::command::CatalogCommand;
use pyql_types::id::NodeId;
use serde::{Deserialize, Serialize};

use super::nodes::NodeManager;

/// The description of itself that a node sends when it joins, and whenever it changes.
#[derive(Clone, Debug, Serialize, Deserialize, Msgpack)]
pub struct NodeRecord {
    /// The node's name in the REST API: a uuid as text.
    pub name: String,
    /// The host and port at which REST clients reach the node.
    pub address: String,
    /// How other nodes reach the node; `None` if it works alone.
    pub peer: Option<PeerAddress>,
    /// The number of embedded replicas that the node keeps of each data cluster.
    pub replicas: u32,
    /// The memory limit of the node's process, in bytes. The default lets the record of any version
    /// be decoded, so that its refusal can name the reason.
    #[serde(default)]
    pub memory: u64,
    /// The release that the node runs, and the formats that it supports.
    pub version: Version,
    /// The failure domain of the node, if it is known.
    #[serde(default)]
    pub zone: Option<String>,
    /// The labels by which the placement of a data cluster selects nodes.
    #[serde(default)]
    pub labels: Labels,
    /// The node's `--timeout-scale`.
    #[serde(default)]
    pub timeout_scale: u32,
}

/// The answer to a node that was admitted.
#[derive(Clone, Debug, Serialize, Deserialize, Msgpack)]
pub struct Admission {
    /// The id that the new node must use from now on.
    pub id: NodeId,
    /// The id of the cluster that has admitted the node.
    pub group: uuid::Uuid,
    /// The nodes of the group.
    pub nodes: Vec<KnownNode>,
    /// The newest format that all nodes support.
    pub format: Format,
}

impl NodeRecord {
    /// Whether the catalog's entry for the node matches this record. The name is ignored, since a
    /// node keeps the one in the log.
    pub fn is_current(&self, node: &Node) -> bool {
        self.address == node.address
            && self.peer == node.peer
            && self.replicas == node.replicas
            && self.memory == node.memory
            && self.version == node.version
            && self.zone_and_labels(Some(node)) == (node.zone.clone(), node.labels.clone())
    }

    /// A node keeps the zone and the labels that it does not name again. Without a label it would
    /// lose its data clusters.
    fn zone_and_labels(&self, known: Option<&Node>) -> (Option<String>, Labels) {
        let mut labels = known.map(|node| node.labels.clone()).unwrap_or_default();
        labels.extend(self.labels.clone());
        (self.zone.clone().or_else(|| known?.zone.clone()), labels)
    }
}

impl NodeManager {
    /// Registers a node, or what has changed about it.
    pub async fn register(&self, id: NodeId, record: &NodeRecord) -> Result<()> {
        let catalog = self.group.catalog();
        let known = catalog.nodes.get(&id);
        if known.is_some_and(|known| record.is_current(known)) {
            return Ok(());
        }
        let (zone, labels) = record.zone_and_labels(known);
        check_labels(&labels)?;
        check_labels(
            &zone
                .iter()
                .map(|zone| ("zone".to_owned(), zone.clone()))
                .collect(),
        )?;
        if known.is_some_and(|node| (&node.zone, &node.labels) != (&zone, &labels)) {
            tracing::warn!(node = %id, ?zone, ?labels, "a node has another zone or other labels");
        }
        let name = known.map_or_else(|| record.name.clone(), |known| known.name.clone());
        self.group
            .agree(CatalogCommand::AddNode {
                id,
                name,
                address: record.address.clone(),
                peer: record.peer.clone(),
                replicas: record.replicas,
                memory: record.memory,
                version: record.version.clone(),
                zone,
                labels,
            })
            .await
    }

    /// Admits a node to the group. A node that asks again, as its certificate shows, keeps its id.
    pub async fn admit(&self, record: &NodeRecord) -> Result<Admission> {
        self.admit_from(None, record).await
    }

    /// Like [`NodeManager::admit`]. `sender` has proven that it has the key of its certificate, so
    /// it may change its own record.
    pub async fn admit_from(
        &self,
        sender: Option<NodeId>,
        record: &NodeRecord,
    ) -> Result<Admission> {
        let refused = |message: &str| Error::new(SqlState::INVALID_PARAMETER_VALUE, message);
        if self.group.parts.peers.is_none() {
            let error = refused("this node works alone");
            return Err(error.hint("Create a cluster with pyql node --init."));
        }
        let Some(peer) = &record.peer else {
            return Err(refused("the address for other nodes is missing"));
        };
        if record.replicas > 1 {
            return Err(refused(
                "a node of a cluster keeps at most one replica of each database",
            ));
        }
        let _alone = self.admitting.lock().await;
        let catalog = self.group.catalog();
        let mut nodes = catalog.nodes.values();
        let certificate = |node: &&Node| {
            let known = node.peer.as_ref();
            known.is_some_and(|known| known.certificate == peer.certificate)
        };
        if let Some(old) = catalog
            .removed
            .iter()
            .find(|removed| removed.peer.certificate == peer.certificate)
        {
            return Err(refused(&format!(
                "node {} was removed: it can join with an empty data directory",
                old.id
            )));
        }
        check_version(&record.version, &catalog)?;
        let scale = timeout_scale();
        if record.timeout_scale != scale {
            return Err(refused(&format!("all nodes need --timeout-scale {scale}")));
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
            group: self.group.log.node.group(),
            nodes: self.group.catalog().reachable(),
            format: catalog.common_format(),
        })
    }
}

/// Fails if a node with this version could not read what the group may have logged.
fn check_version(version: &Version, catalog: &Catalog) -> Result<()> {
    let Version { release, format } = version;
    let needed = catalog.common_format();
    if *format >= needed {
        return Ok(());
    }
    let message = format!(
        "pyql {release} is too old for this cluster: it knows format {format}, but the log has format {needed}. \
         Start the node with the version of the other nodes"
    );
    Err(Error::new(SqlState::INVALID_PARAMETER_VALUE, message))
}
