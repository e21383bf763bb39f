//! Keeps a node's list of peers up to date, and the peers' records of the node.
//!
//! The catalog is not enough for that: a node that was away may know neither the address nor the
//! certificate of the leader, and a removed one receives no more entries. So nodes also ask each
//! other.

use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use pyql_base::runtime::Scaled;
use pyql_catalog::Catalog;
use pyql_catalog::group::Format;
use pyql_catalog::placement::majority_of;
use pyql_manager::{Groups, NodeParts};
use pyql_raft::{Log, Logs};
use pyql_rpc::{Peers, Roster, Service, says_removed};
use pyql_types::id::NodeId;

use super::directory::raise_format;
use super::group::GroupMembership;
use super::group_file::GroupFile;

/// The interval at which the catalog is read, and at which a node asks for its removal.
const POLL_PERIOD: Duration = Duration::from_millis(250);

/// The pause between two exchanges with the other nodes, and the longer one while the catalog is
/// enough. Each answer has the certificates of all nodes.
const EXCHANGE_EVERY: Duration = Duration::from_secs(1);
const SETTLED_EXCHANGE_EVERY: Duration = Duration::from_secs(30);

/// The timeout for another node to answer.
const ANSWER_MAX: Scaled = Scaled::from_secs(2);

/// The timeout for a node that stops to be removed. It is extended while its data clusters
/// move or the system group needs its vote, until Kubernetes ends the process.
const LEAVE_MAX: Duration = Duration::from_secs(30);

impl GroupMembership {
    /// Learns the nodes of a catalog, which were removed, and whether any may be too old.
    pub(super) fn learn(&self, catalog: &Catalog) {
        if let Some(peers) = &self.peers {
            peers.refuse(catalog.removed.iter().map(|removed| removed.id));
            peers.learn(&catalog.removed);
            peers.learn(&catalog.reachable());
            if let Some(format) = catalog.oldest_published_format() {
                peers.set_release_check(format < Format::OLDEST);
            }
        }
    }

    /// Runs until this node is removed.
    pub(super) async fn keep_known(&self, parts: &NodeParts) {
        let Some(peers) = &self.peers else { return };
        let exchanging = async {
            loop {
                let mut others = peers.roster().nodes;
                others.retain(|node| node.id != self.node && !peers.is_removed(node.id));
                join_all(
                    others
                        .into_iter()
                        .map(|node| self.exchange(parts, peers, node.id)),
                )
                .await;
                let due = parts.runtime.now() + SETTLED_EXCHANGE_EVERY;
                parts.runtime.tick(EXCHANGE_EVERY).await;
                while self.is_settled(parts) && parts.runtime.now() < due {
                    parts.runtime.tick(EXCHANGE_EVERY).await;
                }
            }
        };
        tokio::select! {
            () = self.follow_catalog(parts, peers) => {}
            () = exchanging => {}
        }
        tracing::error!(node = %self.node, "this node was removed from its cluster, and refuses clients");
        parts.logs.node.note_removal();
    }

    /// Whether this node receives the catalog, is described correctly in it, and reaches all others.
    fn is_settled(&self, parts: &NodeParts) -> bool {
        let local = &parts.logs.node;
        local.lease.is_valid()
            && local.catalog().nodes.values().all(|node| {
                if node.id == self.node {
                    self.record.is_current(node)
                } else {
                    local.neighbours.answers(node.id)
                }
            })
    }

    async fn follow_catalog(&self, parts: &NodeParts, peers: &Peers) {
        let mut written = None;
        let mut format = Format::OLDEST;
        loop {
            let catalog = parts.logs.node.catalog();
            peers.learn(&catalog.reachable());
            let Roster { nodes, removed } = peers.roster();
            let group_file = GroupFile {
                id: self.node,
                group: parts.logs.node.group(),
                nodes,
                removed,
            };
            let is_removed = group_file.is_removed();
            if written.as_ref() != Some(&group_file) {
                match group_file.write(&parts.runtime, &self.data) {
                    Ok(()) => written = Some(group_file),
                    Err(error) => tracing::warn!(%error, "the nodes' addresses are not kept"),
                }
            }
            if is_removed {
                return;
            }
            let own = catalog.nodes.get(&self.node);
            if let Some(Err(error)) = own.map(|own| self.keep_name(&parts.runtime, own)) {
                tracing::warn!(%error, "the node's name is not kept");
            }
            if catalog.common_format() > format {
                match raise_format(&self.data, &parts.runtime, catalog.common_format()) {
                    Ok(()) => format = catalog.common_format(),
                    Err(error) => tracing::warn!(%error, "the format of the data is not kept"),
                }
            }
            // The client that has removed a node may get its answer through that node.
            parts.runtime.sleep(POLL_PERIOD).await;
            self.learn(&catalog);
        }
    }

    /// Tells a node about this one, and learns its roster.
    async fn exchange(&self, parts: &NodeParts, peers: &Peers, node: NodeId) {
        let Ok(record) = serde_json::to_vec(&self.record) else {
            return;
        };
        let call = peers.call(node, Service::Roster, record);
        match parts.runtime.timeout(ANSWER_MAX.get(), call).await {
            Ok(Ok(answer)) => {
                let roster: Roster = serde_json::from_slice(&answer).unwrap_or_default();
                peers.refuse(roster.removed);
                peers.learn(&roster.nodes);
            }
            Ok(Err(error)) if says_removed(&error) => peers.refuse([self.node]),
            Ok(Err(error)) => tracing::debug!(%node, %error, "no roster"),
            Err(_) => {}
        }
    }

    /// Asks for the removal of this node. It votes until it is removed, since the others may be no
    /// majority without it.
    pub(super) async fn leave(&self, groups: &Groups) {
        let NodeParts { runtime, logs, .. } = &**groups.parts();
        let mut deadline = runtime.now() + LEAVE_MAX;
        let mut reason = "its databases have not moved yet".to_owned();
        while !logs.node.removed().is_cancelled() {
            if runtime.now() >= deadline {
                let Some(why) = self.reason_to_stay(logs) else {
                    return tracing::error!(reason, "this node stops before it was removed");
                };
                tracing::warn!(reason, "this node does not stop yet: {why}");
                deadline = runtime.now() + LEAVE_MAX;
            }
            logs.system.transfer_leadership(None).await;
            let admin = groups.system.following().admin();
            if let Ok(Err(error)) = runtime
                .timeout(ANSWER_MAX.get(), admin.dismiss_node(self.node))
                .await
            {
                error.message().clone_into(&mut reason);
            }
            runtime.sleep(POLL_PERIOD).await;
        }
    }

    /// Why a node that is not removed yet should keep running.
    fn reason_to_stay(&self, logs: &Logs) -> Option<&'static str> {
        let catalog = logs.node.catalog();
        let is_in_quorum = |log: &Arc<Log>| log.connectivity().borrow().check().is_ok();
        let can_move = |log: &Arc<Log>| log.cluster().is_some() && is_in_quorum(log);
        if logs.node.lease.is_valid()
            && catalog.is_leaving(self.node)
            && logs.all().iter().any(can_move)
        {
            return Some("its databases are moving");
        }
        // Other nodes that leave may give up at the same moment.
        let voters = logs.system.voters();
        let remaining = voters.iter().filter(|voter| {
            **voter != self.node
                && !catalog.is_leaving(**voter)
                && !logs.node.neighbours.is_quiet(**voter)
        });
        let is_needed =
            voters.contains(&self.node) && remaining.count() < majority_of(voters.len());
        (is_needed && is_in_quorum(&logs.system)).then_some("the others would be no majority")
    }
}
