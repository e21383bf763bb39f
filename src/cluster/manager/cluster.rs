//! The work of the node that leads a data cluster, beside its transactions.

use std::sync::Arc;

use futures::future::BoxFuture;
use pyql_base::error::{Error, Result};
use pyql_raft::command::Command;
use pyql_replication::cluster::DataCluster;
use pyql_transaction::error::dropped;

use super::archive::ArchiveProgress;
use super::clones::RunningClones;
use super::compact::Compactor;
use super::group::GroupHandle;
use super::joining::JoinManager;
use super::membership::Membership;
use super::open_cluster::OpenCluster;
use super::restoring::drop_if_abandoned;
use super::source::SourceLink;
use super::{budget, hibernation, indirect_route, leadership_transfer};

/// The parts with which a node manages a data cluster, for one term.
pub struct ClusterManager {
    pub(super) group: Arc<GroupHandle>,
    /// The locks, the sequencer and the replicas of this term.
    pub cluster: Arc<DataCluster>,
    /// Adds and removes external replicas.
    pub joins: JoinManager,
    /// Takes the commands of a move, such as a cutover.
    pub source: SourceLink,
    /// Removes the log entries that are no longer needed.
    pub compactor: Arc<Compactor>,
    /// The clones that are being made of this data cluster.
    pub clones: RunningClones,
}

impl ClusterManager {
    /// `None` unless the node has an archive.
    pub fn archive(&self) -> Option<&Arc<ArchiveProgress>> {
        self.compactor.archive.as_ref()
    }

    /// Opens the data cluster, and starts the background tasks of the term. The first leader
    /// founds it.
    pub fn start(open: &Arc<OpenCluster>) -> BoxFuture<'_, Result<Arc<ClusterManager>>> {
        Box::pin(async move {
            let group = &open.group;
            let is_first = group.log.cluster().is_none();
            if is_first {
                found(group).await?;
            }
            let cluster = open.lead().await?;
            budget::admit(&group.parts, &cluster);
            let replicas = &cluster.replicas;
            let manager = Arc::new(ClusterManager {
                group: group.clone(),
                joins: JoinManager::new(open),
                source: SourceLink::default(),
                compactor: Arc::new(Compactor::new(group, Some(replicas.clone()))),
                clones: RunningClones::default(),
                cluster: cluster.clone(),
            });
            group.keep_proving(replicas.clone());
            group.spawn("compact", manager.compactor.clone().run());
            group.spawn("change members", Membership::new(open, &cluster).run());
            group.spawn(
                "choose routes",
                indirect_route::choose_routes(group.clone(), replicas.clone()),
            );
            group.spawn(
                "compare proxies",
                crate::proxies::keep_comparing(group.clone(), replicas.clone()),
            );
            group.spawn(
                "transfer leadership",
                leadership_transfer::run(group.clone(), Some(replicas.clone())),
            );
            group.spawn(
                "watch use",
                hibernation::watch_use(group.clone(), cluster.clone()),
            );
            let compactor = manager.compactor.clone();
            group.spawn(
                "close",
                hibernation::run(group.clone(), cluster.clone(), compactor),
            );
            drop_if_abandoned(group, &*cluster.entry()?, is_first);
            Ok(manager)
        })
    }
}

/// Logs the first state of a data cluster, with the replicas of its founders.
async fn found(group: &GroupHandle) -> Result<()> {
    let id = group
        .log
        .cluster_id()
        .ok_or_else(|| Error::internal("the system group has no rows"))?;
    let entry = group.catalog().cluster(id).cloned().ok_or_else(dropped)?;
    let founders = entry.group.founders.iter();
    let placed =
        founders.flat_map(|founder| founder.replicas.iter().map(|id| (*id, founder.member.node)));
    let command = Command::Found {
        cluster: id,
        replicas: placed
            .map(|(id, node)| (id, group.runtime.random_uuid(), node))
            .collect(),
        assignment: entry.group.assignment.clone(),
    };
    group.agree(command).await
}
