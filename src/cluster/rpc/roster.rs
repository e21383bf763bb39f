//! Which nodes belong to the cluster, and which no longer do.
//!
//! The certificate of a removed node still passes the handshake, so that the node can be told of
//! its removal. Nothing else is done for it.

use std::collections::BTreeSet;
use std::net::IpAddr;

use pyql_catalog::KnownNode;
use pyql_macros::Msgpack;
use pyql_types::id::NodeId;
use serde::{Deserialize, Serialize};

use super::Peers;

/// What a node knows of the others. It may be ahead of its log.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, Msgpack)]
pub struct Roster {
    /// The addresses and certificates of the known nodes.
    pub nodes: Vec<KnownNode>,
    /// The nodes whose calls are refused.
    pub removed: BTreeSet<NodeId>,
}

impl Peers {
    /// Returns a copy of what this node knows of the other nodes.
    pub fn roster(&self) -> Roster {
        let nodes = self.connector.known.read().values().cloned().collect();
        Roster {
            nodes,
            removed: self.removed.borrow().clone(),
        }
    }

    /// Refuses these nodes from now on.
    pub fn refuse(&self, nodes: impl IntoIterator<Item = NodeId>) {
        self.removed.send_if_modified(|removed| {
            let before = removed.len();
            removed.extend(nodes);
            removed.len() > before
        });
    }

    /// Records a new address that a node has reported for itself. The log may need it to elect a
    /// leader.
    pub fn moved(&self, node: NodeId, address: &str) {
        if let Some(known) = self.connector.known.write().get_mut(&node) {
            address.clone_into(&mut known.peer.address);
        }
    }

    /// Records an IP address of a node, which is tried if its host name does not lead to it.
    pub fn seen_at(&self, node: NodeId, address: IpAddr) {
        self.connector.routes.note_seen(node, address);
    }

    /// The node that has a certificate.
    pub fn owner(&self, certificate: &[u8]) -> Option<NodeId> {
        self.connector
            .known
            .read()
            .values()
            .find(|node| node.peer.certificate == certificate)
            .map(|node| node.id)
    }

    /// Whether the node was passed to [`Peers::refuse`].
    pub fn is_removed(&self, node: NodeId) -> bool {
        self.removed.borrow().contains(&node)
    }

    /// Completes when a node is removed.
    pub async fn removal(&self, node: NodeId) {
        // This object has the sender.
        let _ = self
            .removed
            .subscribe()
            .wait_for(|removed| removed.contains(&node))
            .await;
    }
}
