//! Recovers a group that has permanently lost its majority, from the data of one stopped node.

use std::path::Path;

use pyql_base::error::{Error, Result, SqlState};
use pyql_base::runtime::Runtime;
use pyql_catalog::{Cluster, ReplicaLocation, ReplicaState};
use pyql_endpoint::embedded::found;
use pyql_executor::memory;
use pyql_log::StoppedLog;
use pyql_peer::Peers;
use pyql_types::id::{Index, NodeId, Term};

use super::config::refused_certificate;
use super::directory::open_directory;
use super::group_file::GroupFile;

/// The effects of a recovery, for its report.
pub struct Recovery {
    pub survivor: NodeId,
    pub epoch: u64,
    /// The last entry of the survivor's log. The term decides first which log is newer.
    pub end: (Term, Index),
    /// The nodes that are removed, with their REST addresses.
    pub removed: Vec<(NodeId, String)>,
    /// The data clusters by name.
    pub clusters: Vec<(String, RecoverySource)>,
}

/// Where the rows of a data cluster come from.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum RecoverySource {
    /// The survivor's replica, which was in sync.
    InSync,
    /// The survivor's replica, which was not in sync or did not exist, and the log.
    Replayed,
    /// Joined databases that were in sync.
    Joined,
    /// Nothing is known to have the entries that were deleted from the log.
    Nothing,
}

/// Makes the node in a directory the only one of its group, or only tells what that would do.
/// Fails if the node runs, or if it would have a majority with the nodes that answer.
pub async fn recover(data: &Path, is_dry_run: bool, runtime: &Runtime) -> Result<Recovery> {
    memory::install();
    let group_file = GroupFile::read(runtime, data)?;
    let group_file = group_file
        .ok_or_else(|| refused(format!("there is no node of a group in {}", data.display())))?;
    let _lock = open_directory(data, runtime)?;
    if let Some(obstacle) = group_file.obstacle(runtime, data) {
        return Err(refused(obstacle));
    }
    let log = StoppedLog::open(runtime, &data.join("log")).await?;
    let survivor = Survivor {
        data,
        group_file,
        log,
        runtime,
    };
    let recovered = survivor.recover(is_dry_run).await;
    survivor.log.close().await;
    recovered
}

struct Survivor<'a> {
    data: &'a Path,
    group_file: GroupFile,
    log: StoppedLog,
    runtime: &'a Runtime,
}

impl Survivor<'_> {
    async fn recover(&self, is_dry_run: bool) -> Result<Recovery> {
        let state = self.log.state();
        let survivor = self.group_file.id;
        if !state.catalog.nodes.contains_key(&survivor) {
            return Err(refused(format!(
                "node {survivor} is not a member according to its own log"
            )));
        }
        self.check_majority_is_lost().await?;
        let mut clusters = Vec::new();
        let mut sources = Vec::new();
        for cluster in state.catalog.clusters.values() {
            let (source, endpoint) = self.source(cluster);
            clusters.push((cluster.name.clone(), source));
            sources.extend((source != RecoverySource::Joined).then_some((cluster.id, endpoint)));
        }
        if !is_dry_run {
            // The file may name nodes that the log does not know.
            GroupFile {
                nodes: state.catalog.reachable(),
                ..self.group_file.clone()
            }
            .write(self.runtime, self.data)?;
            self.log.recover(sources).await?;
        }
        let others = state.catalog.nodes.values().filter(|it| it.id != survivor);
        Ok(Recovery {
            survivor,
            epoch: state.catalog.epoch.map_or(1, |it| it.number + 1),
            end: (state.term, state.applied),
            removed: others.map(|it| (it.id, it.address.clone())).collect(),
            clusters,
        })
    }

    async fn check_majority_is_lost(&self) -> Result<()> {
        let peers = Peers::open(self.data, self.runtime).map_err(refused_certificate)?;
        peers.learn(&self.group_file.nodes);
        peers.learn(&self.log.state().catalog.reachable());
        let voters = self.log.voters();
        let mut reached = 0;
        for voter in &voters {
            reached +=
                usize::from(*voter == self.group_file.id || peers.connect(*voter).await.is_ok());
        }
        if reached <= voters.len() / 2 {
            return Ok(());
        }
        let message = format!(
            "the majority is not lost: {reached} of {} voters are there",
            voters.len()
        );
        Err(refused(message)
            .hint("Start this node, and remove lost ones with CALL pyql.remove_node(ID)."))
    }

    /// Returns the source of a data cluster, and the endpoint of its replica on the survivor.
    fn source(&self, cluster: &Cluster) -> (RecoverySource, uuid::Uuid) {
        let own = cluster
            .replicas
            .values()
            .find(|it| it.location == ReplicaLocation::Embedded(self.group_file.id));
        let path = own.map(|it| found::path(&self.data.join("replicas"), cluster.id, it.id));
        let applied = path
            .and_then(|it| found::applied(&it))
            .unwrap_or(cluster.created_at);
        let is_complete =
            applied >= cluster.last_write || applied.0 + 1 >= self.log.first_index().0;
        let has_joined = cluster.in_sync().any(|it| it.location.is_remote());
        let source = match own.map(|it| it.state) {
            Some(ReplicaState::InSync) if is_complete => RecoverySource::InSync,
            None | Some(ReplicaState::Quarantined) if has_joined => RecoverySource::Joined,
            _ if is_complete => RecoverySource::Replayed,
            _ if has_joined => RecoverySource::Joined,
            _ => RecoverySource::Nothing,
        };
        (
            source,
            own.map_or_else(|| self.runtime.random_uuid(), |it| it.endpoint),
        )
    }
}

fn refused(message: String) -> Error {
    Error::new(SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE, message)
}
