//! Calls to joined databases that go through another node: the leader chooses the routes, and
//! that node passes the calls on.

use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use pyql_catalog::Place;
pub use pyql_endpoint::line::DETOUR;
use pyql_endpoint::line::Detoured;
use pyql_endpoint::{Endpoint, message};

use super::Dispatch;

/// The interval at which the routes are checked.
const CHOOSE_EVERY: Duration = Duration::from_millis(500);

impl Dispatch {
    pub(super) fn start_choosing_routes(self: &Arc<Self>) {
        self.repeat("choose routes", CHOOSE_EVERY, |dispatch| async move {
            let mut nodes: Vec<_> = dispatch.catalog().nodes.keys().copied().collect();
            nodes.retain(|it| *it != dispatch.node && !dispatch.log.is_quiet(*it));
            let mut members = Vec::new();
            for cluster in dispatch.catalog().clusters.values() {
                if cluster.replicas.values().any(|it| it.place.is_remote())
                    && let Some(open) = dispatch.clusters.get(&cluster.id)
                {
                    members.extend(open.replicas.members());
                }
            }
            let choosing = join_all(members.iter().map(|it| it.endpoint.choose_route(&nodes)));
            dispatch.tasks.token().run_until_cancelled(choosing).await;
        });
    }

    /// Passes a call of the leader on to a program. `None` if there is no answer.
    pub async fn pass_to_program(&self, bytes: &[u8]) -> Option<Vec<u8>> {
        let Detoured { replica: id, call } = message::decode(bytes).ok()?;
        let catalog = self.catalog();
        let find = |(cluster, replica)| catalog.cluster(cluster)?.replicas.get(&replica);
        let Place::Remote(program) = &find(id)?.place else {
            return None;
        };
        self.detoured.retain(|id, _| find(*id).is_some());
        let open = || self.to_program(program.clone(), None, id).map(Arc::new);
        let remote = self
            .detoured
            .entry(id)
            .or_try_insert_with(open)
            .ok()?
            .clone();
        remote.moved_to(program);
        remote.pass_on(call).await.ok()
    }
}
