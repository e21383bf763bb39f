//! Indirect routes to external replicas: the leader chooses a node, which forwards its calls to the
//! agent.

use std::sync::Arc;
use std::time::Duration;

use dashmap::DashMap;
use futures::future::join_all;
use pyql_catalog::{ClusterState, ReplicaLocation};
use pyql_endpoint::{AgentEndpoint, message};
use pyql_remote_endpoint::{IndirectCall, Remote};
use pyql_replication::replica::Replicas;
use pyql_types::id::{ClusterId, ReplicaId};

use super::endpoints::to_agent;
use super::group::{GroupHandle, NodeParts};
use super::ticker::Ticker;

/// The interval at which the routes are checked.
const CHOOSE_EVERY: Duration = Duration::from_millis(500);

/// Lets each endpoint of an external replica choose the node through which it calls. Never returns.
pub(super) async fn choose_routes(group: Arc<GroupHandle>, replicas: Arc<Replicas>) {
    let mut ticker = Ticker::new(&group, Some(replicas.clone()), CHOOSE_EVERY);
    let has_joined = |cluster: &Arc<ClusterState>| {
        cluster
            .replicas
            .values()
            .any(|replica| replica.location.is_remote())
    };
    loop {
        if group.log.with_cluster(has_joined) != Some(true) {
            ticker.next().await;
            continue;
        }
        ticker.soon().await;
        // Only members know the agents.
        let mut nodes: Vec<_> = group
            .log
            .members()
            .keys()
            .map(|member| member.node)
            .collect();
        nodes.retain(|node| *node != group.node && !group.log.node.neighbours.is_quiet(*node));
        let members = replicas.handles();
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
    pub async fn pass_on(&self, parts: &Arc<NodeParts>, bytes: &[u8]) -> Option<Vec<u8>> {
        let call: IndirectCall = message::decode(bytes).ok()?;
        let id = call.replica;
        let find = |(cluster, replica)| {
            parts
                .logs
                .get(cluster)?
                .cluster()?
                .replicas
                .get(&replica)
                .cloned()
        };
        let ReplicaLocation::Remote(agent) = &find(id)?.location else {
            return None;
        };
        self.agents.retain(|id, _| find(*id).is_some());
        let log = parts.logs.get(id.0)?;
        let open =
            || to_agent(&GroupHandle::follow(parts, &log), agent.clone(), None, id).map(Arc::new);
        let remote = self.agents.entry(id).or_try_insert_with(open).ok()?.clone();
        remote.moved_to(agent);
        remote.pass_on(call).await.ok()
    }
}
