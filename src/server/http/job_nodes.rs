//! Finds the node that has a backup or a restore, since its client may call any node.

use futures::StreamExt;
use futures::stream::FuturesUnordered;
use pyql_base::runtime::Scaled;
use pyql_manager::NodeParts;
use pyql_rpc::Service;
use pyql_types::id::NodeId;
use uuid::Uuid;

/// The answer of a node that has it.
pub(super) const FOUND: &[u8] = b"found";

/// The timeout for the other nodes to answer.
const ANSWER_MAX: Scaled = Scaled::from_secs(5);

/// Returns the id of the job that a path names.
pub(super) fn job_of(path: &str) -> Option<Uuid> {
    Uuid::parse_str(path.strip_prefix("/pyql/backups/")?.split('/').next()?).ok()
}

/// Returns the other node that has a job, if one says so.
pub(super) async fn ask_others(parts: &NodeParts, job: Uuid) -> Option<NodeId> {
    let peers = parts.peers.as_ref()?;
    let node = &parts.logs.node;
    let catalog = node.catalog();
    let others = catalog.nodes.keys().copied();
    let others = others.filter(|id| *id != node.id() && !node.neighbours.is_missing(*id));
    let ask = async |other| {
        (
            other,
            peers
                .call(other, Service::Jobs, job.as_bytes().to_vec())
                .await,
        )
    };
    let mut answers: FuturesUnordered<_> = others.map(ask).collect();
    let found = async {
        while let Some((other, answer)) = answers.next().await {
            if answer.is_ok_and(|answer| answer == FOUND) {
                return Some(other);
            }
        }
        None
    };
    parts.runtime.timeout(ANSWER_MAX.get(), found).await.ok()?
}
