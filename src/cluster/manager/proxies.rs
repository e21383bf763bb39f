//! Keeps the leadership on a proxy that reaches the database servers.
//!
//! Among several proxies, only the leader connects to the servers. If it cannot reach a server, it
//! asks the other voters which servers they reach. A voter takes over if it reaches all that the leader
//! reaches and more, so the leadership cannot go back and forth while the network stays as it is. On a
//! slow machine the leader's own attempts may time out, so the wait grows with each transfer. A node
//! without the URLs reaches nothing.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures::future::{join, join_all};
use pyql_base::runtime::{Runtime, Scaled};
use pyql_catalog::{ClusterState, Replica, ReplicaState};
use pyql_remote_endpoint::reaches_in_process;
use pyql_replication::replica::Replicas;
use pyql_rpc::Service;
use pyql_types::id::{ClusterId, NodeId};
use uuid::Uuid;

use super::group::{GroupHandle, NodeParts};
use super::ticker::Ticker;

/// The timeout for opening a session in a server.
const CONNECT_MAX: Scaled = Scaled::from_secs(1);

/// The timeout for another node to tell which servers it reaches.
const ANSWER_MAX: Scaled = Scaled::from_millis(1300);

/// The interval at which the proxies are compared while a replica is out of sync.
const COMPARE_EVERY: Duration = Duration::from_secs(3);

/// How often a voter must fail to reach a database before that is reported. One attempt may time out.
const LINK_ATTEMPTS: u32 = 2;

/// The endpoint ids of the databases that a node reaches.
type Reach = BTreeSet<Uuid>;

/// What a proxy tells a new proxy that wants to join it.
#[derive(Clone, Debug, PartialEq, serde::Serialize, serde::Deserialize, pyql_macros::Msgpack)]
pub struct ProxyIdentity {
    /// The data cluster of the first source.
    pub database: Uuid,
    /// A hash of the locations of the sources and the mirrors, in hexadecimal.
    pub servers: String,
}

/// Lets the senders of a leader compare the proxies before they take a replica out of sync.
pub(super) fn permit_transfers(group: &Arc<GroupHandle>, replicas: &Replicas) {
    let group = group.clone();
    replicas.transfer.get_or_init(|| {
        Box::new(move || {
            let group = group.clone();
            Box::pin(async move { transfer_if_better(&group).await })
        })
    });
}

/// Compares the proxies while a replica is out of sync, since its server may return for only some of
/// them. Never returns.
pub(super) async fn keep_comparing(group: Arc<GroupHandle>, replicas: Arc<Replicas>) {
    let mut ticker = Ticker::new(&group, Some(replicas), COMPARE_EVERY);
    let is_out =
        |replica: &Replica| replica.follows_leader() && replica.state == ReplicaState::OutOfSync;
    loop {
        let lacks_one = group
            .log
            .with_cluster(|cluster| cluster.replicas.values().any(is_out));
        if lacks_one != Some(true) {
            ticker.next().await;
            continue;
        }
        ticker.soon().await;
        if !group.is_leadership_pinned() {
            transfer_if_better(&group).await;
        }
    }
}

/// Returns whether a leadership transfer has begun.
async fn transfer_if_better(group: &GroupHandle) -> bool {
    if group.leaving(false).is_cancelled() {
        return true;
    }
    let Some(cluster) = group.log.cluster() else {
        return false;
    };
    let staying = cluster.assignment.voters();
    let mut voters = group.log.voters();
    voters.retain(|node| {
        *node != group.node && staying.contains(node) && group.log.node.neighbours.answers(*node)
    });
    if voters.is_empty() {
        return false;
    }
    let asked = voters
        .iter()
        .map(|node| ask_reach(group, *node, cluster.id));
    let (own, others) = join(reach(&cluster, &group.runtime), join_all(asked)).await;
    let better = voters
        .into_iter()
        .zip(others.into_iter().map(Option::unwrap_or_default))
        .filter(|(node, _)| !group.log.holds_back(*node))
        .filter(|(_, theirs)| theirs.len() > own.len() && theirs.is_superset(&own));
    let Some((successor, _)) = better.max_by_key(|(_, theirs)| theirs.len()) else {
        return false;
    };
    tracing::warn!(database = group.log.database(), node = %successor, "another proxy reaches a database server that this node does not reach");
    group.log.note_transfer();
    group.leave_to(Some(successor));
    true
}

async fn reach(cluster: &ClusterState, runtime: &Runtime) -> Reach {
    let replicas = cluster.replicas.values();
    let tried = replicas
        .filter(|replica| replica.follows_leader())
        .map(|replica| async move {
            let reached = runtime.timeout(CONNECT_MAX.get(), reaches_in_process(replica));
            matches!(reached.await, Ok(true)).then_some(replica.endpoint)
        });
    join_all(tried).await.into_iter().flatten().collect()
}

/// Returns the voters that could not take over, since they do not reach a database that another voter
/// reaches. Each comes with the endpoint id of that database. Voters that do not answer are left out.
pub async fn missing_links(group: &GroupHandle, cluster: &ClusterState) -> Vec<(NodeId, Uuid)> {
    let mut missing = Vec::new();
    if !cluster.replicas.values().any(Replica::follows_leader) {
        return missing;
    }
    let voters = cluster.assignment.voters();
    let mut reached: BTreeMap<NodeId, Reach> = BTreeMap::new();
    for _ in 0..LINK_ATTEMPTS {
        let asked = voters.iter().map(|node| async move {
            if *node == group.node {
                Some((*node, reach(cluster, &group.runtime).await))
            } else {
                Some((*node, ask_reach(group, *node, cluster.id).await?))
            }
        });
        for (node, found) in join_all(asked).await.into_iter().flatten() {
            reached.entry(node).or_default().extend(found);
        }
        let by_any: Reach = reached.values().flatten().copied().collect();
        missing.clear();
        for (node, own) in &reached {
            missing.extend(by_any.difference(own).map(|endpoint| (*node, *endpoint)));
        }
        if missing.is_empty() {
            break;
        }
    }
    missing
}

/// Returns `None` if the node does not answer.
async fn ask_reach(group: &GroupHandle, node: NodeId, cluster: ClusterId) -> Option<Reach> {
    let peers = group.parts.peers.as_ref()?;
    let asked = peers.call(node, Service::Reach, cluster.0.as_bytes().to_vec());
    let answer = group.runtime.timeout(ANSWER_MAX.get(), asked).await;
    let answer = answer.ok()?.ok()?;
    let (ids, _) = answer.as_chunks();
    Some(ids.iter().copied().map(Uuid::from_bytes).collect())
}

/// Answers a call of [`Service::Reach`], which has the 16 bytes of a data cluster's id. The answer has
/// 16 bytes for each endpoint id.
#[pyql_macros::boxed_async]
pub async fn answer_reach(parts: &NodeParts, call: &[u8]) -> Option<Vec<u8>> {
    let id = ClusterId(Uuid::from_slice(call).ok()?);
    let cluster = parts.logs.get(id)?.cluster()?;
    let reached = reach(&cluster, &parts.runtime).await;
    Some(reached.into_iter().flat_map(Uuid::into_bytes).collect())
}
