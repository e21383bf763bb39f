//! Calls to joined databases that go through another node: the leader chooses the routes, and
//! that node passes the calls on.

use std::sync::Arc;
use std::time::Duration;

use dashmap::DashMap;
use futures::future::join_all;
use pyql_catalog::Place;
pub use pyql_endpoint::line::DETOUR;
use pyql_endpoint::line::Detoured;
use pyql_endpoint::remote::Remote;
use pyql_endpoint::{Endpoint, message};
use pyql_types::id::{ClusterId, ReplicaId};

use super::clusters::OpenClusters;
use super::endpoints::to_program;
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
                .any(|replica| replica.place.is_remote())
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

/// The connections on which this node calls programs for the leader.
#[derive(Default)]
pub struct Detours {
    programs: DashMap<(ClusterId, ReplicaId), Arc<Remote>>,
}

impl Detours {
    /// Passes a call of the leader on to a program. `None` if there is no answer.
    pub async fn pass_on(&self, group: &GroupHandle, bytes: &[u8]) -> Option<Vec<u8>> {
        let Detoured { replica: id, call } = message::decode(bytes).ok()?;
        let catalog = group.catalog();
        let find = |(cluster, replica)| catalog.cluster(cluster)?.replicas.get(&replica);
        let Place::Remote(program) = &find(id)?.place else {
            return None;
        };
        self.programs.retain(|id, _| find(*id).is_some());
        let open = || to_program(group, program.clone(), None, id).map(Arc::new);
        let remote = self
            .programs
            .entry(id)
            .or_try_insert_with(open)
            .ok()?
            .clone();
        remote.moved_to(program);
        remote.pass_on(call).await.ok()
    }
}
