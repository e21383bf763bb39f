//! The leases on the catalog that the leader of the system group has granted; see
//! [`pyql_raft::CatalogLease`].

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use parking_lot::Mutex;
use pyql_base::error::Result;
use pyql_base::runtime::Instant;
use pyql_raft::PROOF_AGE_MAX;
use pyql_types::id::{Index, NodeId};

use super::call::CatalogCall;
use super::group::GroupHandle;
use super::system_link::CATALOG_LEASE;

/// The pause before a node is asked again whether it has applied a change.
const RETRY: Duration = Duration::from_millis(50);

/// Grants leases, and makes changes known to their holders.
pub(crate) struct CatalogLeases {
    group: Arc<GroupHandle>,
    /// When each node last got a lease.
    granted: Mutex<BTreeMap<NodeId, Instant>>,
}

impl CatalogLeases {
    pub(crate) fn new(group: &Arc<GroupHandle>) -> CatalogLeases {
        CatalogLeases {
            group: group.clone(),
            granted: Mutex::default(),
        }
    }

    /// Grants a lease. Returns the index that the node must apply first.
    pub(crate) async fn grant(&self, node: NodeId) -> Result<Index> {
        // A deposed leader must grant nothing, because its successor would not wait for that lease.
        self.group.confirm_term().await?;
        // In this order, a change either finds the lease or is named by it.
        self.granted.lock().insert(node, self.group.runtime.now());
        Ok(self.group.catalog().defined_at)
    }

    /// Waits until every node has applied this node's catalog, or has no lease.
    pub(crate) async fn spread(&self) {
        #[cfg(debug_assertions)]
        if pyql_base::runtime::Rule::CatalogLease.is_off() {
            return;
        }
        let catalog = self.group.catalog();
        let now = self.group.runtime.now();
        let granted = {
            let mut granted = self.granted.lock();
            // A node whose lease has expired must apply the newest catalog before it gets another.
            granted.retain(|_, at| end_of_lease(*at) > now);
            granted.clone()
        };
        // An earlier leader may have granted a lease to any node, as long as its proof was valid.
        let earlier = self
            .group
            .log
            .earlier_proofs_end()
            .map(|end| end + PROOF_AGE_MAX.get());
        #[cfg(debug_assertions)]
        let earlier = if pyql_base::runtime::Rule::EarlierCatalogLeases.is_off() {
            None
        } else {
            earlier
        };
        // A node that was just removed from the catalog may still hold a lease.
        let nodes: BTreeSet<_> = catalog.nodes.keys().chain(granted.keys()).collect();
        let informed = nodes.into_iter().filter_map(|node| {
            // Without a lease from this leader or an earlier leader, the node answers no client.
            let end = end_of_lease(granted.get(node).copied().max(earlier)?);
            let informed = self.inform(*node, catalog.defined_at);
            // A node that does not answer delays the change only until its lease expires.
            (end > now).then(|| self.group.runtime.timeout_at(end, informed))
        });
        join_all(informed).await;
    }

    async fn inform(&self, node: NodeId, index: Index) {
        let link = &self.group.parts.link;
        while link.call(node, CatalogCall::Apply(index)).await.is_err() {
            self.group.runtime.sleep(RETRY).await;
        }
    }
}

/// When a lease has ended by everybody's clock. Their rates may differ by a tenth.
fn end_of_lease(granted: Instant) -> Instant {
    granted + CATALOG_LEASE.with_drift().get()
}
