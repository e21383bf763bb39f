//! Tells the relays which node leads a data cluster.

use pyql_base::error::Result;
use pyql_dispatch::serving::Serving;
use pyql_types::id::{ClusterId, NodeId};

/// Returns the node that runs the transactions of a data cluster, which may be this one. The
/// leader of the group leads all data clusters. Fails with 57P03 if this node is cut off, or if
/// none is elected in time.
pub async fn leader_of(serving: &Serving, _cluster: ClusterId) -> Result<NodeId> {
    serving.known_leader().await
}
