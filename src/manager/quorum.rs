//! Checks whether this node is part of a majority, and ready for clients.

use std::time::Duration;

use pyql_catalog::ReplicaLocation;
use pyql_types::id::NodeId;

use super::clusters::OpenClusters;
use super::group::GroupHandle;

/// The time limit for a check of the quorum, and the pause between its attempts.
const QUORUM_MAX: Duration = Duration::from_secs(1);
const PROOF_RETRY: Duration = Duration::from_millis(50);

/// This node's view of the group of voters, as `/cluster/pyql/ready` returns
/// it.
#[derive(Clone, Debug)]
pub struct Quorum {
    pub node: String,
    pub voters: Vec<String>,
    /// The voters that do not answer, each with the Unix time since which it is silent.
    pub missing: Vec<(String, f64)>,
    pub in_quorum: bool,
    pub ready: bool,
    /// The time of this check in Unix seconds.
    pub checked: f64,
}

impl Quorum {
    /// Checks with a majority of voters whether this node is part of the
    /// quorum. Takes at most a second.
    pub async fn check(clusters: &OpenClusters) -> Quorum {
        let group = &clusters.group;
        let in_quorum = match group.log.fencing_index() {
            Some(_) => has_majority(group).await,
            None => group.log.follows_leader(),
        };
        let catalog = group.catalog();
        let name = |id: &NodeId| catalog.nodes.get(id).map(|node| node.name.clone());
        let voters: Vec<String> = group.log.voters().keys().filter_map(name).collect();
        let checked = group.runtime.unix_micros() as f64 / 1e6;
        let node = name(&group.node).unwrap_or_default();
        let missing = group.log.missing().into_iter();
        let missing = missing
            .filter_map(|(id, silence)| Some((name(&id)?, checked - silence.as_secs_f64())))
            .collect();
        let is_started =
            voters.len() == 1 && group.log.is_leader() || group.parts.host.has_caught_up();
        Quorum {
            node,
            voters,
            missing,
            in_quorum,
            // Before the first administrator exists, nobody can log in.
            ready: in_quorum
                && is_started
                && !catalog.is_leaving(&ReplicaLocation::Embedded(group.node))
                && !group.parts.shutdown.is_cancelled()
                && clusters.serves_data()
                && !catalog.users.is_empty(),
            checked,
        }
    }
}

/// Whether a majority confirms this leader. Slow disks can fail a proof, so it is retried until
/// the node is known to be cut off.
async fn has_majority(group: &GroupHandle) -> bool {
    let proving = async {
        while group.log.check_leading().is_ok() {
            if group.log.prove_leadership().await.is_ok() {
                return true;
            }
            group.runtime.sleep(PROOF_RETRY).await;
        }
        false
    };
    group
        .runtime
        .timeout(QUORUM_MAX, proving)
        .await
        .unwrap_or(false)
}
