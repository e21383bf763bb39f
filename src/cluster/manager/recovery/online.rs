//! Recovers one data cluster that has lost most of its voters for good, while the others go on.
//!
//! The leader of the system group asks the members that are left for the ends of their logs, and
//! makes the best one the only member in the directory. That member then appends the same to its
//! own log, without a majority. The lost members have tombstones, so they never serve again.

use std::collections::BTreeMap;

use pyql_base::error::{Error, Result, SqlState};
use pyql_base::runtime::Scaled;
use pyql_catalog::placement::{MemberId, PendingRecovery, has_majority};
use pyql_catalog::{Cluster, ClusterState};
use pyql_macros::Msgpack;
use pyql_raft::command::CatalogCommand;
use pyql_types::id::{ClusterId, NodeId};
use serde::{Deserialize, Serialize};

use crate::admin::CatalogAdmin;
use crate::monitoring::report::MemberReport;
use crate::recovery::{RecoverySource, Remains};
use crate::{GroupServices, NodeParts};

/// The silence after which a member counts as lost. Its lease on the catalog has ended by then.
const LOST_AFTER: Scaled = Scaled::from_secs(5);

/// The effects of a recovery.
#[derive(Serialize, Deserialize, Msgpack)]
pub struct ClusterRecovery {
    /// The node from which the data cluster continues.
    pub survivor: NodeId,
    /// Where the rows come from with which the data cluster continues.
    pub source: RecoverySource,
    /// The nodes whose members are given up.
    pub removed: Vec<NodeId>,
    /// The REST addresses of all these nodes.
    #[serde(default)]
    pub addresses: BTreeMap<NodeId, String>,
}

impl GroupServices {
    /// Recovers a data cluster, or with `is_dry_run` only tells what that would do. Fails with
    /// 55000 if it has a majority, or if no member that is left could continue it.
    pub async fn recover_cluster(
        &self,
        admin: &CatalogAdmin,
        cluster: &Cluster,
        is_dry_run: bool,
    ) -> Result<ClusterRecovery> {
        self.system_manager()?;
        let left = self.remaining_members(cluster).await?;
        let latest = left.iter().max_by_key(|report| report.end);
        let latest =
            latest.ok_or_else(|| no_source("none of its nodes answers with an intact log"))?;
        let is_left = |voter: MemberId| left.iter().any(|report| report.member == voter);
        let mut sets = latest.quorum_sets.iter();
        if !latest.quorum_sets.is_empty() && sets.all(|set| has_majority(set, is_left)) {
            return Err(refused("the majority is not lost: most voters answer"));
        }
        let complete = left
            .iter()
            .filter(|report| report.source != RecoverySource::Nothing);
        let voters = cluster.group.assignment.voters();
        let best = complete.max_by_key(|report| {
            let is_voter = voters.contains(&report.member.node);
            (
                report.end,
                report.source == RecoverySource::InSync,
                is_voter,
            )
        });
        let best = best.ok_or_else(|| no_source("the nodes that answer lack rows"))?;
        if !is_dry_run {
            let command = CatalogCommand::RecoverCluster {
                cluster: cluster.id,
                replaces: cluster.group.assignment.version,
                survivor: best.member,
            };
            admin.change(command).await?;
            tracing::warn!(database = cluster.name, node = %best.member.node, "a database is recovered");
        }
        let others = cluster
            .group
            .members()
            .filter(|member| *member != best.member);
        let catalog = self.catalog();
        let nodes = cluster
            .group
            .members()
            .filter_map(|member| catalog.nodes.get(&member.node));
        Ok(ClusterRecovery {
            addresses: nodes.map(|node| (node.id, node.address.clone())).collect(),
            survivor: best.member.node,
            source: best.source,
            removed: others.map(|member| member.node).collect(),
        })
    }

    /// Asks the members that are not lost. Fails with 57P03 if one of them does not answer.
    async fn remaining_members(&self, cluster: &Cluster) -> Result<Vec<MemberReport>> {
        let catalog = self.catalog();
        let missing = self.group.log.node.neighbours.missing();
        let is_lost = |member: &MemberId| {
            let silence = missing.get(&member.node);
            !catalog.is_usable(*member)
                || cluster.group.damaged.contains(member)
                || silence.is_some_and(|silence| *silence >= LOST_AFTER.get())
        };
        let reports = self.node_services.gather_members(cluster.id).await;
        let report_of = |member: MemberId| {
            let found = reports
                .iter()
                .find(|report| report.member == member)
                .cloned();
            found.ok_or_else(|| {
                let node = self.catalog().node_label(member.node);
                Error::unavailable(format!("{node} does not answer, but is not lost yet"))
            })
        };
        let left = cluster.group.members().filter(|member| !is_lost(member));
        left.map(report_of).collect()
    }
}

/// Makes a member the only one in its own log, unless it has been since the recovery. The member
/// must be closed.
pub(crate) async fn continue_alone(
    parts: &NodeParts,
    (cluster, number): (ClusterId, u64),
    recovery: PendingRecovery,
) -> Result<()> {
    if !parts.logs.stored().contains(&(cluster, number)) {
        return Ok(());
    }
    let log = parts.logs.stopped().load(number).await?;
    let state = log.state().cluster.clone();
    // After a restart the node's directory may be older than the member's log.
    let is_past = |state: &ClusterState| state.assignment.version > recovery.version;
    if log.is_alone() || state.as_deref().is_some_and(is_past) {
        return Ok(());
    }
    let remains = Remains {
        member: log.member(),
        state: state.as_deref(),
        first_index: log.first_index(),
        directory: parts.host.directory(),
    };
    log.recover(remains.command(recovery, &parts.runtime)).await
}

fn no_source(reason: &str) -> Error {
    refused(&format!("the database cannot be recovered: {reason}"))
        .hint("Start one of its nodes, or drop it and restore it from a backup.")
}

fn refused(message: &str) -> Error {
    Error::new(SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE, message)
}
