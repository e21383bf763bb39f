//! Decides when a data cluster is idle, and when it hibernates.
//!
//! The leader of an unused data cluster compacts its log, stops calling its replicas, and reports a
//! [hibernation](pyql_catalog::placement::Hibernation). Each node then closes its member, unless it is
//! in demand there. To Raft that is a restart, so safety does not depend on any of this.
//!
//! A data cluster with an external replica stays open, because other programs may change that.
//! So does one with a prepared transaction, which an operator must be able to see, and one with
//! writes that the archive lacks.

pub(crate) mod closed;

use std::sync::Arc;
use std::time::Duration;

use pyql_catalog::{ClusterState, Replica, ReplicaLocation};
use pyql_replication::cluster::DataCluster;

use super::compact::Compactor;
use super::group::GroupHandle;
use super::ticker::Ticker;

/// The default for the time without use after which a data cluster hibernates.
pub const CLOSE_AFTER: Duration = Duration::from_secs(300);

/// The interval between checks whether the data cluster is idle.
const IDLE_POLL: Duration = Duration::from_millis(100);

/// The interval between checks whether an idle data cluster may hibernate.
const CLOSE_POLL: Duration = Duration::from_secs(1);

/// Decides at intervals whether the data cluster is idle. Never returns.
pub(super) async fn watch_use(group: Arc<GroupHandle>, cluster: Arc<DataCluster>) {
    let replicas = &cluster.replicas;
    let mut ticker = Ticker::new(&group, Some(replicas.clone()), IDLE_POLL);
    loop {
        ticker.next().await;
        let state = replicas.definition();
        let state =
            state.filter(|state| !replicas.health.is_stalled() && !can_repair(&group, state));
        replicas.idle.consider(state, group.runtime.now());
    }
}

/// Lets the data cluster hibernate when it has been unused for long enough. Never returns.
pub(super) async fn run(
    group: Arc<GroupHandle>,
    cluster: Arc<DataCluster>,
    compactor: Arc<Compactor>,
) {
    let idle = &cluster.replicas.idle;
    let mut last_error = None;
    loop {
        group.runtime.sleep(CLOSE_POLL).await;
        if is_due(&group, &cluster, &compactor) {
            let compacted = compactor.compact_for_closing().await;
            group.warn_once("compact the log", &mut last_error, compacted);
            idle.begin_hibernation();
            // This wakes the task that reports.
            group.note_directory_change();
            idle.awake().await;
        }
    }
}

fn is_due(group: &GroupHandle, cluster: &DataCluster, compactor: &Compactor) -> bool {
    let replicas = &cluster.replicas;
    let Some(unused) = replicas.idle.unused_for(group.runtime.now()) else {
        return false;
    };
    let (Ok(entry), Ok(state)) = (cluster.entry(), cluster.definition()) else {
        return false;
    };
    let is_old = unused >= group.parts.close_after && !replicas.verification.job.is_running();
    (is_old || group.parts.host.is_crowded())
        && !group.parts.logs.demand.has(cluster.id)
        && !group.is_leadership_pinned()
        && !entry.group.has_orders()
        && group.parts.archive_mismatch().is_none()
        && compactor
            .archive
            .iter()
            .all(|archive| archive.is_complete(state.last_write))
        && group
            .log
            .with_signals(|signals| signals.prepared.all().is_empty())
        && state
            .replicas
            .values()
            .all(|replica| !replica.location.is_remote())
}

/// Whether a replica is not in sync, other than one whose node is missing.
fn can_repair(group: &GroupHandle, state: &ClusterState) -> bool {
    let neighbours = &group.log.node.neighbours;
    let is_away = |replica: &Replica| match replica.location {
        ReplicaLocation::Embedded(node) => neighbours.is_missing(node),
        ReplicaLocation::Remote(_) => false,
    };
    let mut replicas = state.replicas.values();
    replicas.any(|replica| replica.state.needs_repair() && !is_away(replica))
}
