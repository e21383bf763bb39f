//! The counters from which the balancer computes the load of a node.

use std::collections::BTreeMap;
use std::sync::atomic::Ordering;
use std::time::Duration;

use pyql_base::platform;
use pyql_catalog::ReplicaState;
use pyql_types::id::{ClusterId, ReplicaId};
use serde::{Deserialize, Serialize};

use crate::NodeServices;
use crate::membership::replicas_on;

/// The work of a node since its start, and its capacity.
#[derive(Default, Serialize, Deserialize)]
pub(crate) struct NodeCounters {
    pub(crate) uptime: Duration,
    pub(crate) cpu_time: Duration,
    pub(crate) cores: f64,
    pub(crate) free_disk_bytes: Option<u64>,
    /// The data clusters with an open member on the node.
    pub(crate) clusters: BTreeMap<ClusterId, ClusterCounters>,
}

/// The work of a node for the clients of one data cluster. Copies and comparisons are not in it.
#[derive(Default, Serialize, Deserialize)]
pub(crate) struct ClusterCounters {
    /// Whether the node has a replica that is in sync and has a weight.
    pub(crate) serves_reads: bool,
    pub(crate) reads: u64,
    pub(crate) read_time: Duration,
    /// The reads that are still running, and so are not in `read_time` yet.
    pub(crate) running: u64,
    /// The write transactions, which only the leader counts.
    pub(crate) writes: u64,
}

impl NodeCounters {
    pub(super) fn read(services: &NodeServices) -> NodeCounters {
        let parts = &services.parts;
        let node = &parts.logs.node;
        let mut clusters = BTreeMap::new();
        for state in parts.logs.all().iter().filter_map(|log| log.cluster()) {
            let mut counters = ClusterCounters::default();
            for replica in replicas_on(&state, node.id()) {
                let work = parts.metrics.reads.counter(replica.id.0).work();
                counters.serves_reads |=
                    replica.state == ReplicaState::InSync && replica.weight > 0;
                counters.reads += work.reads;
                counters.read_time += work.time;
                counters.running += running_reads(services, state.id, replica.id);
            }
            if let Some(led) = parts.led(state.id) {
                counters.writes = led.replicas.logged_writes.load(Ordering::Relaxed);
            }
            clusters.insert(state.id, counters);
        }
        NodeCounters {
            uptime: parts.runtime.now().elapsed_since_start(),
            cpu_time: platform::process_cpu_time(),
            cores: platform::cores(),
            free_disk_bytes: node.disk_bytes().map(|[free, _]| free),
            clusters,
        }
    }
}

fn running_reads(services: &NodeServices, cluster: ClusterId, replica: ReplicaId) -> u64 {
    let following = services.following.lock().get(&Some(cluster)).cloned();
    let roles = [
        services.leading(Some(cluster)),
        following.and_then(|following| following.upgrade()),
    ];
    let handles = roles
        .iter()
        .flatten()
        .filter_map(|services| services.cluster.opened()?.replicas.handle(replica));
    let queries: usize = handles
        .map(|handle| handle.in_flight.load(Ordering::Relaxed))
        .sum();
    // The queries include those that evaluate writes.
    queries.min(services.parts.metrics.read_load.running()) as u64
}
