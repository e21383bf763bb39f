//! Shows the node of a session to the code that runs its plans.

use std::sync::Arc;

use pyql_dispatch::{NodeState, PlanCall};
use pyql_manager::GroupServices;
use pyql_replication::cluster::DataCluster;
use pyql_system_views::{LiveState, System};

pub(super) struct SessionNode<'a>(pub(super) &'a GroupServices);

impl NodeState for SessionNode<'_> {
    fn is_leader(&self) -> bool {
        self.0.group.leads()
    }

    fn refresh_replicas(&self, cluster: &DataCluster) {
        // The leader opens an endpoint when it adds the replica.
        if !self.is_leader() {
            self.0.cluster.follow_replicas(cluster);
        }
    }

    fn system(&self) -> &System {
        self.0.system()
    }

    fn live_state(&self, cluster: &Arc<DataCluster>, call: &PlanCall<'_>) -> Arc<dyn LiveState> {
        self.0.live_state(cluster, &call.user, &call.context)
    }
}
