//! Waits until a source has accepted or refused the last writes, before a restore replays them.
//!
//! The log has a write before the source sees it. Only the leader knows when the write is stable,
//! and by then any refusal is in the log too.

use pyql_base::error::{Error, Result};
use pyql_base::runtime::Scaled;
use pyql_manager::GroupServices;
use pyql_raft::Log;
use pyql_replication::stable::wait_at_leader;
use pyql_types::id::ClusterId;

/// How often the leader is asked, and the pause in between. Together they outlast a failover.
const TRIES_MAX: usize = 100;
const RETRY: Scaled = Scaled::from_millis(100);

/// Returns when `log` has all refusals of the writes that it has now. Fails with 57P03 if no leader answers.
pub(super) async fn wait_for_refusals(
    services: &GroupServices,
    log: &Log,
    id: ClusterId,
) -> Result<()> {
    for _ in 0..TRIES_MAX {
        if log.with_cluster(|cluster| cluster.schema.source.is_some()) != Some(true) {
            return Ok(());
        }
        let leading = services.node_services.leading(Some(id));
        if let Some(cluster) = leading.and_then(|leading| leading.cluster.get().ok()) {
            return cluster.replicas.confirm_evaluation().await;
        }
        if let Some(peers) = services.peers()
            && wait_at_leader(log, peers, services.runtime())
                .await
                .is_some()
        {
            return log.catch_up().await;
        }
        services.runtime().sleep(RETRY.get()).await;
        log.catch_up().await?;
    }
    let message = "the leader of the backup's database has not confirmed its last writes";
    Err(Error::unavailable(message).hint("Run the restore again."))
}
