//! Recovers a group that has permanently lost its majority, from the data of one stopped node.
//!
//! The nodes that answer keep their ids and their data clusters. None of them may have a later
//! system log than the survivor. So they continue as its followers, and have no member that its
//! directory does not know.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::Arc;

use pyql_base::error::{Error, Result, SqlState};
use pyql_base::runtime::{Runtime, set_timeout_scale};
use pyql_catalog::placement::{Assignment, PendingRecovery, majority_of};
use pyql_catalog::{Catalog, Cluster, ClusterState};
use pyql_executor::memory;
use pyql_manager::monitoring::ask_system_end;
use pyql_manager::recovery::{RecoverySource, Remains};
use pyql_raft::command::{CatalogCommand, Command};
use pyql_raft::{StoppedLog, StoppedLogs};
use pyql_rpc::Peers;
use pyql_types::id::{ClusterId, Index, NodeId, ReplicaId, Term};

use super::config::refused_certificate;
use super::directory::{check_format, last_timeout_scale, open_directory, prepare_log};
use super::group_file::GroupFile;

/// The effects of a recovery, for its report.
pub struct Recovery {
    /// The node from whose data directory the cluster continues.
    pub survivor: NodeId,
    /// The number of recoveries of the cluster, including this recovery.
    pub epoch: u64,
    /// The last entry of the survivor's log. The term decides first which log is newer.
    pub end: (Term, Index),
    /// The other nodes that remain, with their REST addresses.
    pub kept: BTreeMap<NodeId, String>,
    /// The nodes that are removed, with their REST addresses.
    pub removed: Vec<(NodeId, String)>,
    /// The data clusters by name.
    pub clusters: Vec<(String, RecoverySource)>,
}

/// Makes the node in a directory the only voter of the system group, or only tells what that would
/// do. Fails if the node runs, if it would have a majority with the nodes that answer, or if one of
/// these has a later log. `show` gets the report before anything is changed.
pub async fn recover(
    data: &Path,
    is_dry_run: bool,
    show: fn(&Recovery),
    runtime: &Runtime,
) -> Result<Recovery> {
    memory::install();
    let group_file = GroupFile::read(runtime, data)?;
    let group_file = group_file.ok_or_else(|| {
        refused(format!(
            "there is no node of a cluster in {}",
            data.display()
        ))
    })?;
    let _lock = open_directory(data, runtime)?;
    set_timeout_scale(last_timeout_scale(data, runtime)?);
    if let Some(obstacle) = group_file.obstacle(runtime, data) {
        return Err(refused(obstacle));
    }
    prepare_log(data, runtime).await?;
    let logs = StoppedLogs::open(runtime, &data.join("log")).await?;
    let survivor = Survivor {
        data,
        group_file,
        logs,
        runtime,
    };
    let recovered = survivor.recover(is_dry_run, show).await;
    survivor.logs.close().await;
    recovered
}

/// What the logs of a stopped node say.
pub struct StoppedState {
    /// The users and the directory of data clusters.
    pub catalog: Arc<Catalog>,
    /// The state of the data cluster that was asked for; `None` if the node has no such log.
    pub cluster: Option<Arc<ClusterState>>,
    /// The names of its prepared transactions, which no replica has.
    pub prepared: Vec<String>,
}

/// Reads the logs of a stopped node; `None` if the directory has no node. The caller must have
/// locked the directory.
pub async fn stopped_state(
    data: &Path,
    cluster: Option<ClusterId>,
    runtime: &Runtime,
) -> Result<Option<StoppedState>> {
    let Some(group_file) = GroupFile::read(runtime, data)? else {
        return Ok(None);
    };
    check_format(data, runtime)?;
    prepare_log(data, runtime).await?;
    let logs = StoppedLogs::open(runtime, &data.join("log")).await?;
    let found: Result<StoppedState> = async {
        let catalog = logs.load(0).await?.catalog();
        let member = cluster
            .and_then(|id| catalog.clusters.get(&id))
            .and_then(|cluster| catalog.member_on(cluster, group_file.id));
        let log = match member.filter(|member| logs.has(member.number)) {
            Some(member) => Some(logs.load(member.number).await?),
            None => None,
        };
        Ok(StoppedState {
            catalog,
            cluster: log.as_ref().and_then(|log| log.state().cluster.clone()),
            prepared: log.map_or_else(Vec::new, |log| log.prepared_transactions()),
        })
    }
    .await;
    logs.close().await;
    found.map(Some)
}

/// Returns the REST addresses of the other nodes that answer the stopped node in a directory.
pub async fn running_nodes(
    data: &Path,
    catalog: &Catalog,
    runtime: &Runtime,
) -> Result<Vec<String>> {
    let Some(group_file) = GroupFile::read(runtime, data)? else {
        return Ok(Vec::new());
    };
    let peers = Peers::open(data, runtime).map_err(refused_certificate)?;
    peers.learn(&group_file.nodes);
    peers.learn(&catalog.reachable());
    let mut running = Vec::new();
    for node in catalog.nodes.values() {
        if node.id != group_file.id && peers.connect(node.id).await.is_ok() {
            running.push(node.address.clone());
        }
    }
    Ok(running)
}

struct Survivor<'a> {
    data: &'a Path,
    group_file: GroupFile,
    logs: StoppedLogs,
    runtime: &'a Runtime,
}

impl Survivor<'_> {
    async fn recover(&self, is_dry_run: bool, show: fn(&Recovery)) -> Result<Recovery> {
        let system = self.logs.load(0).await?;
        let state = system.state();
        let catalog = system.catalog();
        let survivor = self.group_file.id;
        if !catalog.nodes.contains_key(&survivor) {
            let message = format!("node {survivor} is not a member according to its own log");
            return Err(refused(message));
        }
        let kept = self.kept_nodes(&system).await?;
        let epoch = catalog.recoveries + 1;
        let mut clusters = Vec::new();
        let mut groups = Vec::new();
        let mut next_replica = catalog.next_replica;
        for cluster in catalog.clusters.values() {
            if let Some(source) = source_among(&catalog, cluster, survivor, &kept) {
                clusters.push((cluster.name.clone(), source));
                continue;
            }
            let Ok(log) = self.member_log(&catalog, cluster).await else {
                clusters.push((cluster.name.clone(), RecoverySource::Damaged));
                continue;
            };
            // A new member may have received nothing yet.
            let Some(log) = log.filter(|log| !log.voters().is_empty()) else {
                clusters.push((cluster.name.clone(), RecoverySource::Elsewhere));
                continue;
            };
            let own = log.state().cluster.clone();
            next_replica = next_replica.max(own.as_ref().map_or(0, |state| state.next_replica));
            let remains = Remains {
                member: log.member(),
                state: own.as_deref(),
                first_index: log.first_index(),
                directory: &self.data.join("replicas"),
            };
            clusters.push((cluster.name.clone(), remains.source()));
            let recovery = PendingRecovery {
                version: Assignment::version_at(epoch, Index(state.applied.0 + 1)),
                spare_replica: ReplicaId(next_replica),
            };
            next_replica += 1;
            groups.push((remains.command(recovery, self.runtime), log));
        }
        let staying = kept.iter().filter_map(|id| catalog.nodes.get(id));
        let recovery = Recovery {
            survivor,
            epoch,
            end: (state.term, state.applied),
            removed: removed_nodes(&catalog, survivor, &kept),
            kept: staying
                .map(|node| (node.id, node.address.clone()))
                .collect(),
            clusters,
        };
        show(&recovery);
        if !is_dry_run {
            let command = CatalogCommand::Recover {
                survivor,
                kept,
                next_replica,
            };
            // The system group is last, so that an interrupted recovery can be repeated.
            groups.push((command.into(), system));
            self.write(&catalog, groups).await?;
        }
        Ok(recovery)
    }

    /// Loads the log of the survivor's member of a data cluster, if there is one.
    async fn member_log(&self, catalog: &Catalog, cluster: &Cluster) -> Result<Option<StoppedLog>> {
        let member = catalog.member_on(cluster, self.group_file.id);
        match member.filter(|member| self.logs.has(member.number)) {
            Some(member) => self.logs.load(member.number).await.map(Some),
            None => Ok(None),
        }
    }

    async fn write(&self, catalog: &Catalog, groups: Vec<(Command, StoppedLog)>) -> Result<()> {
        // The file may name nodes that the log does not know.
        let mut file = self.group_file.clone();
        file.nodes
            .retain(|node| catalog.nodes.contains_key(&node.id));
        file.write(self.runtime, self.data)?;
        self.logs.forget_others().await?;
        for (command, log) in groups {
            log.recover(command).await?;
        }
        Ok(())
    }

    /// Returns the other nodes that answer. Fails if the survivor is not the one to recover from.
    async fn kept_nodes(&self, system: &StoppedLog) -> Result<BTreeSet<NodeId>> {
        let survivor = self.group_file.id;
        let state = system.state();
        let catalog = system.catalog();
        let peers = Peers::open(self.data, self.runtime).map_err(refused_certificate)?;
        peers.learn(&self.group_file.nodes);
        peers.learn(&catalog.reachable());
        let mut kept = BTreeSet::new();
        for node in catalog.nodes.keys().filter(|id| **id != survivor) {
            if peers.connect(*node).await.is_ok() {
                kept.insert(*node);
            }
        }
        let voters = system.voters();
        let count = voters
            .iter()
            .filter(|voter| **voter == survivor || kept.contains(voter))
            .count();
        if count >= majority_of(voters.len()) {
            let message = format!(
                "the majority is not lost: {count} of {} voters are there",
                voters.len()
            );
            return Err(refused(message)
                .hint("Start this node, and remove lost ones with CALL pyql.remove_node(ID)."));
        }
        for node in &kept {
            let end = ask_system_end(self.runtime, &peers, *node).await;
            let node = catalog.node_label(*node);
            let end = end.ok_or_else(|| refused(format!("{node} runs, but does not answer")))?;
            if end > (state.term, state.applied) {
                let error = refused(format!("{node} has a later log than this one"));
                return Err(error.hint("Start this node, stop that one, and recover there."));
            }
        }
        Ok(kept)
    }
}

/// The nodes that a recovery removes, with their REST addresses.
fn removed_nodes(
    catalog: &Catalog,
    survivor: NodeId,
    kept: &BTreeSet<NodeId>,
) -> Vec<(NodeId, String)> {
    let mut others = catalog.nodes.clone();
    others.retain(|id, _| *id != survivor && !kept.contains(id));
    others
        .into_values()
        .map(|node| (node.id, node.address))
        .collect()
}

/// What remains of a data cluster; `None` if the `kept` nodes have nothing of it.
fn source_among(
    catalog: &Catalog,
    cluster: &Cluster,
    survivor: NodeId,
    kept: &BTreeSet<NodeId>,
) -> Option<RecoverySource> {
    kept.iter()
        .find_map(|node| catalog.member_on(cluster, *node))?;
    let remains = |node| node == survivor || kept.contains(&node);
    Some(if cluster.group.assignment.has_majority(remains) {
        RecoverySource::Majority
    } else {
        RecoverySource::Minority
    })
}

fn refused(message: String) -> Error {
    Error::new(SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE, message)
}
