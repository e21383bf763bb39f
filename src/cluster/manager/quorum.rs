//! Checks whether this node is part of a majority of the system group, and ready for clients.

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use pyql_base::runtime::{Runtime, Scaled};
use pyql_catalog::Cluster;
use pyql_raft::Log;
use pyql_replication::replica::{ReplicaHandle, Replicas};
use pyql_types::id::NodeId;

use super::group::{GroupHandle, NodeParts};

/// The timeout for a check of the quorum, and the pause between its attempts.
const QUORUM_MAX: Scaled = Scaled::from_secs(1);
const PROOF_RETRY: Duration = Duration::from_millis(50);

/// This node's view of the group of voters, as `/cluster/pyql/ready` returns
/// it.
#[derive(Clone, Debug)]
pub struct Quorum {
    /// The name of this node in the REST API.
    pub node: String,
    /// The names of the voters of the system group.
    pub voters: Vec<String>,
    /// The voters that do not answer, each with the Unix time since which it is silent.
    pub missing: Vec<(String, f64)>,
    /// Whether the node leads the system group with a majority, or follows its leader.
    pub in_quorum: bool,
    /// Whether a load balancer should send clients to the node.
    pub ready: bool,
    /// The time of this check in Unix seconds.
    pub checked: f64,
}

impl Quorum {
    /// Checks with a majority of voters whether this node is part of the
    /// quorum. Takes at most a second.
    pub async fn check(group: &GroupHandle) -> Quorum {
        let log = &group.parts.logs.system;
        let in_quorum = if log.is_leader() {
            has_majority(log, &group.runtime).await
        } else {
            log.follows_leader()
        };
        let serves_clients = in_quorum && !is_worse_for_clients(&group.parts);
        let catalog = group.catalog();
        let name = |id: &NodeId| catalog.nodes.get(id).map(|node| node.name.clone());
        let voters: Vec<String> = log.voters().iter().filter_map(name).collect();
        let checked = group.runtime.unix_micros() as f64 / 1e6;
        let node = name(&group.node).unwrap_or_default();
        let missing = log.node.neighbours.missing().into_iter();
        let missing = missing
            .filter_map(|(id, silence)| Some((name(&id)?, checked - silence.as_secs_f64())))
            .collect();
        let is_started = voters.len() == 1 && log.is_leader() || group.parts.host.has_caught_up();
        Quorum {
            node,
            voters,
            missing,
            in_quorum,
            // Before the first administrator exists, nobody can log in.
            ready: serves_clients
                && is_started
                && !catalog.is_leaving(group.node)
                && !group.parts.shutdown.is_cancelled()
                && group.parts.check_taken_over().is_ok()
                && serves_data(&group.parts)
                && !is_empty_second_cluster(&group.parts)
                && !catalog.users.is_empty(),
            checked,
        }
    }
}

impl NodeParts {
    /// The address of a node of another cluster that expects one of its members in this node's place.
    pub fn foreign_caller(&self) -> Option<IpAddr> {
        self.peers
            .as_ref()?
            .foreign_calls
            .recent_caller(self.runtime.now())
    }
}

/// Whether this node seems to have founded a second cluster that is not in use yet. Anybody could
/// imitate the calls that show it, so a cluster with a database or with another node stays ready.
fn is_empty_second_cluster(parts: &NodeParts) -> bool {
    parts.foreign_caller().is_some()
        && parts
            .logs
            .node
            .with_catalog(|catalog| catalog.nodes.len() == 1 && catalog.clusters.is_empty())
}

/// Whether this node would fail requests that another node can serve.
fn is_worse_for_clients(parts: &NodeParts) -> bool {
    let logs = &parts.logs;
    let node = &parts.logs.node;
    let lacks_lease = !node.lease.is_valid() && node.weakness_of(node.id()).is_some();
    lacks_lease || logs.system.is_stuck() || logs.misses_leaders()
}

/// Whether the node has a data cluster that can serve, or has none. Only a proxy depends on external
/// replicas. Among other nodes, a data cluster that fails on every node makes no node unready.
fn serves_data(parts: &NodeParts) -> bool {
    let led = parts.all_led();
    if parts.is_proxy {
        let catalog = parts.logs.node.catalog();
        let can_serve = |entry: &Cluster| match led.iter().find(|own| own.id == entry.id) {
            Some(own) => !own.replicas.health.is_stalled(),
            None => !entry.group.report.is_stalled,
        };
        let mut all = catalog.clusters.values();
        return catalog.clusters.is_empty() || all.any(|entry| can_serve(entry));
    }
    let fails_here = |replicas: &Replicas| {
        let is_embedded = |handle: &Arc<ReplicaHandle>| handle.endpoint.agent().is_none();
        replicas.health.is_stalled() && replicas.handles_in_sync().iter().all(is_embedded)
    };
    parts.peers.is_some()
        || led.is_empty()
        || parts.logs.stored().len() > parts.logs.open_count()
        || !led.iter().all(|cluster| fails_here(&cluster.replicas))
}

/// Whether a majority confirms this leader. Slow disks can fail a proof, so it is retried until
/// the node is known to be cut off.
async fn has_majority(log: &Log, runtime: &Runtime) -> bool {
    let proving = async {
        while log.is_leader() && log.check_leading().is_ok() {
            if log.prove_leadership().await.is_ok() {
                return true;
            }
            runtime.sleep(PROOF_RETRY).await;
        }
        false
    };
    runtime
        .timeout(QUORUM_MAX.get(), proving)
        .await
        .unwrap_or(false)
}
