//! Recovers a group that has permanently lost its majority, from the data of one stopped node.

use std::collections::BTreeSet;
use std::path::Path;

use pyql_base::error::{Error, Result, SqlState};
use pyql_base::runtime::Runtime;
use pyql_catalog::placement::PendingRecovery;
use pyql_catalog::{Catalog, Cluster};
use pyql_executor::memory;
use pyql_log::command::CatalogCommand;
use pyql_log::{StoppedLog, StoppedLogs};
use pyql_manager::recovery::{RecoverySource, Remains};
use pyql_peer::Peers;
use pyql_types::id::{Index, NodeId, ReplicaId, Term};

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
    let logs = StoppedLogs::open(runtime, &data.join("log")).await?;
    let survivor = Survivor {
        data,
        group_file,
        logs,
        runtime,
    };
    let recovered = survivor.recover(is_dry_run).await;
    survivor.logs.close().await;
    recovered
}

struct Survivor<'a> {
    data: &'a Path,
    group_file: GroupFile,
    logs: StoppedLogs,
    runtime: &'a Runtime,
}

impl Survivor<'_> {
    async fn recover(&self, is_dry_run: bool) -> Result<Recovery> {
        let system = self.logs.load(0).await?;
        let (state, catalog) = (system.state(), system.catalog());
        let survivor = self.group_file.id;
        if !catalog.nodes.contains_key(&survivor) {
            return Err(refused(format!(
                "node {survivor} is not a member according to its own log"
            )));
        }
        self.check_is_lost(&system).await?;
        let mut clusters = Vec::new();
        let mut next_replica = catalog.next_replica;
        let mut groups = Vec::new();
        for cluster in catalog.clusters.values() {
            let member = catalog
                .member_on(cluster, survivor)
                .filter(|it| self.logs.has(it.number));
            let Some(member) = member else {
                clusters.push((cluster.name.clone(), RecoverySource::Elsewhere));
                continue;
            };
            let log = self.logs.load(member.number).await?;
            let own = log.state().cluster.clone();
            next_replica = next_replica.max(own.as_ref().map_or(0, |it| it.next_replica));
            let remains = Remains {
                member,
                state: own.as_deref(),
                first_index: log.first_index(),
                directory: &self.data.join("replicas"),
            };
            clusters.push((cluster.name.clone(), remains.source()));
            let recovery = PendingRecovery {
                version: Index(state.applied.0 + 1),
                spare_replica: ReplicaId(next_replica),
            };
            next_replica += 1;
            groups.push((remains.command(recovery, self.runtime), log));
        }
        if !is_dry_run {
            // The file may name nodes that the log does not know.
            GroupFile {
                nodes: catalog.reachable(),
                ..self.group_file.clone()
            }
            .write(self.runtime, self.data)?;
            // The system group is last, so that an interrupted recovery can be repeated.
            for (command, log) in groups {
                log.recover(command).await?;
            }
            self.logs.forget_others().await?;
            system
                .recover(
                    CatalogCommand::Recover {
                        survivor,
                        next_replica,
                    }
                    .into(),
                )
                .await?;
        }
        let others = catalog.nodes.values().filter(|it| it.id != survivor);
        Ok(Recovery {
            survivor,
            epoch: catalog.recoveries + 1,
            end: (state.term, state.applied),
            removed: others.map(|it| (it.id, it.address.clone())).collect(),
            clusters,
        })
    }

    /// Fails if the system group has a majority, or if a node that answers has a data cluster that
    /// the survivor lacks, which would be lost with it.
    async fn check_is_lost(&self, system: &StoppedLog) -> Result<()> {
        let catalog = system.catalog();
        let reached = self.reached(&catalog).await?;
        let voters = system.voters();
        let count = voters.iter().filter(|it| reached.contains(it)).count();
        if count > voters.len() / 2 {
            let message = format!(
                "the majority is not lost: {count} of {} voters are there",
                voters.len()
            );
            return Err(refused(message)
                .hint("Start this node, and remove lost ones with CALL pyql.remove_node(ID)."));
        }
        let is_on = |cluster: &Cluster, node| catalog.member_on(cluster, node).is_some();
        for cluster in catalog
            .clusters
            .values()
            .filter(|it| !is_on(it, self.group_file.id))
        {
            if let Some(node) = reached.iter().find(|it| is_on(cluster, **it)) {
                let message = format!(
                    "database \"{}\" is on node {node}, which would be removed",
                    cluster.name
                );
                return Err(refused(message)
                    .hint("Stop that node, recover it too, and back the database up from there."));
            }
        }
        Ok(())
    }

    /// The survivor, and the nodes that answer.
    async fn reached(&self, catalog: &Catalog) -> Result<BTreeSet<NodeId>> {
        let peers = Peers::open(self.data, self.runtime).map_err(refused_certificate)?;
        peers.learn(&self.group_file.nodes);
        peers.learn(&catalog.reachable());
        let mut reached = BTreeSet::new();
        for node in catalog.nodes.keys() {
            if *node == self.group_file.id || peers.connect(*node).await.is_ok() {
                reached.insert(*node);
            }
        }
        Ok(reached)
    }
}

fn refused(message: String) -> Error {
    Error::new(SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE, message)
}
