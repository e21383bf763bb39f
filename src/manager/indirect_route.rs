//! Indirect routes to joined databases: the leader chooses a node, which forwards its calls to the
//! agent.

use std::sync::Arc;
use std::time::Duration;

use dashmap::DashMap;
use futures::future::join_all;
use pyql_catalog::ReplicaLocation;
use pyql_endpoint::remote::Remote;
pub use pyql_endpoint::transport::INDIRECT;
use pyql_endpoint::transport::IndirectCall;
use pyql_endpoint::{Endpoint, message};
use pyql_types::id::{ClusterId, ReplicaId};

use super::clusters::OpenClusters;
use super::endpoints::to_agent;
use super::group::GroupHandle;

/// The interval at which the routes are checked.
const CHOOSE_EVERY: Duration = Duration::from_millis(500);

/// Lets each endpoint of a joined database choose the node through which it calls. Never returns.
pub(super) async fn choose_routes(clusters: Arc<OpenClusters>) {
    let group = &clusters.group;
    loop {
        group.runtime.sleep(CHOOSE_EVERY).await;
        let catalog = group.catalog();
        let mut nodes: Vec<_> = catalog.nodes.keys().copied().collect();
        nodes.retain(|node| *node != group.node && !group.log.is_quiet(*node));
        let mut members = Vec::new();
        for cluster in catalog.clusters.values() {
            if cluster
                .replicas
                .values()
                .any(|replica| replica.location.is_remote())
                && let Some(open) = clusters.by_id.get(&cluster.id)
            {
                members.extend(open.replicas.members());
            }
        }
        join_all(
            members
                .iter()
                .map(|member| member.endpoint.choose_route(&nodes)),
        )
        .await;
    }
}

/// The connections on which this node calls agents for the leader.
#[derive(Default)]
pub struct IndirectRoutes {
    agents: DashMap<(ClusterId, ReplicaId), Arc<Remote>>,
}

impl IndirectRoutes {
    /// Forwards a call of the leader to an agent. `None` if there is no answer.
    pub async fn pass_on(&self, group: &GroupHandle, bytes: &[u8]) -> Option<Vec<u8>> {
        let IndirectCall { replica: id, call } = message::decode(bytes).ok()?;
        let catalog = group.catalog();
        let find = |(cluster, replica)| catalog.cluster(cluster)?.replicas.get(&replica);
        let ReplicaLocation::Remote(agent) = &find(id)?.location else {
            return None;
        };
        self.agents.retain(|id, _| find(*id).is_some());
        let open = || to_agent(group, agent.clone(), None, id).map(Arc::new);
        let remote = self.agents.entry(id).or_try_insert_with(open).ok()?.clone();
        remote.moved_to(agent);
        remote.pass_on(call).await.ok()
    }
}
