//! Lets a follower wait until all in-sync replicas have applied the last writes.

use std::time::Duration;

use pyql_base::msgpack;
use pyql_base::runtime::Runtime;
use pyql_raft::Log;
use pyql_rpc::{Peers, Service};

/// The interval at which the follower checks that the node that it has called still leads.
const CHECK_EVERY: Duration = Duration::from_secs(1);

/// Has the leader run [`confirm_evaluation`](crate::replica::Replicas::confirm_evaluation).
/// `None` if no other node leads, or if the leader is lost before it answers.
pub async fn wait_at_leader(log: &Log, peers: &Peers, runtime: &Runtime) -> Option<()> {
    let leader = log.leader().filter(|leader| *leader != log.node.id())?;
    let request = msgpack::encode(&log.cluster_id()?).ok()?;
    // A write can take any time, so there is no timeout.
    let lost = async {
        while log.leader() == Some(leader) && log.catch_up().await.is_ok() {
            runtime.sleep(CHECK_EVERY).await;
        }
    };
    tokio::select! {
        biased;
        answer = peers.call(leader, Service::Stable, request) => answer.ok().map(drop),
        () = lost => None,
    }
}
