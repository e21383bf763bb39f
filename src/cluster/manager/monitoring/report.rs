//! What a node tells others about its sessions and about the groups that it leads.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use pyql_base::metrics::ReadCounts;
use pyql_catalog::ClusterState;
use pyql_catalog::placement::MemberId;
use pyql_expression::monitor::Interrupt;
use pyql_macros::Msgpack;
use pyql_system_views::statistics::{DatabaseCounts, StatementCounts};
use pyql_system_views::work::{Activity, JobView, TransactionView};
use pyql_system_views::{ClusterSummary, NodeView, ReplicaView};
use pyql_types::difference::Difference;
use pyql_types::id::{ClusterId, Index, NodeId, ReplicaId, Term, UserId};
use serde::{Deserialize, Serialize};

use super::counters::NodeCounters;
use super::registry::RemoteSession;
use crate::recovery::RecoverySource;

#[derive(Clone, Copy, Serialize, Deserialize)]
pub(crate) enum ReportRequest {
    /// Asks for what the system relations of a session in this group show.
    Activity(Option<ClusterId>),
    /// Asks for the replicated states of the data clusters that the node leads.
    States(ClusterScope),
    /// Asks which of these name a role in their definitions.
    Dependents(UserId),
    /// Asks about the node's member of a data cluster.
    Member(ClusterId),
    /// Asks where the node's system log ends.
    SystemEnd,
    /// Interrupts the session with this process id.
    Interrupt(i32, Interrupt),
    /// Asks for the counters from which the balancer computes the load.
    Load,
}

/// Which data clusters a request is about.
#[derive(Clone, Copy, PartialEq, Serialize, Deserialize, Msgpack)]
pub enum ClusterScope {
    /// Leaves out the hibernating data clusters.
    Open,
    /// Also the hibernating data clusters, whose states are read from disk.
    All,
}

/// A node's answer, with the parts that were asked for.
#[derive(Default, Serialize, Deserialize)]
pub(crate) struct NodeReport {
    pub(crate) reads: FollowerReads,
    /// The sessions that run on the node.
    pub(crate) sessions: Vec<RemoteSession>,
    pub(crate) clusters: Vec<(ClusterId, ClusterReport)>,
    pub(crate) system: Option<SystemReport>,
    pub(crate) states: Vec<Arc<ClusterState>>,
    pub(crate) dependents: Vec<(ClusterId, bool)>,
    pub(crate) member: Option<MemberReport>,
    pub(crate) system_end: (Term, Index),
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) load: Option<NodeCounters>,
}

/// What a member has of its data cluster, with or without a leader.
#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct MemberReport {
    pub(crate) member: MemberId,
    /// The last entry of its log. The term decides first which log is newer.
    pub(crate) end: (Term, Index),
    pub(crate) quorum_sets: Vec<BTreeSet<MemberId>>,
    pub(crate) source: RecoverySource,
}

/// The reads that a node has answered as a follower. It resets the counts that it reports, and the
/// leader adds them to its own.
#[derive(Default, Serialize, Deserialize)]
pub(crate) struct FollowerReads {
    /// The sessions whose running or last statement is a read on this node, by process id.
    pub(crate) sessions: Vec<(i32, Activity)>,
    /// The commits and the rollbacks in the data cluster of the node that asks.
    pub(crate) ends: [u64; 2],
    pub(crate) statements: Vec<StatementCounts>,
    /// The reads of each replica since the node's start, which are not reset.
    pub(crate) replicas: Vec<(u64, ReadCounts)>,
}

/// What the leader of a data cluster says of it.
#[derive(Serialize, Deserialize, Msgpack)]
pub struct ClusterReport {
    /// The index of the leader's fencing entry, since a former leader may answer too.
    pub(crate) fencing_index: Index,
    /// The leader, the members, and the number of replicas in sync.
    pub summary: ClusterSummary,
    pub(crate) counts: DatabaseCounts,
    /// The number of transactions that wait for COMMIT PREPARED or ROLLBACK PREPARED.
    pub prepared_transactions: usize,
    /// `None` for a session in another data cluster, which does not see them.
    pub details: Option<ClusterDetails>,
}

/// The part of a [`ClusterReport`] that only sessions in that data cluster or in the system cluster
/// see.
#[derive(Default, Serialize, Deserialize, Msgpack)]
pub struct ClusterDetails {
    pub(crate) replicas: Vec<ReplicaView>,
    /// The background work of the data cluster, such as repairs and log compaction.
    pub jobs: Vec<JobView>,
    pub(crate) transactions: Vec<TransactionView>,
    pub(crate) differences: Vec<(ReplicaId, Difference)>,
    /// Whether GRANT or REVOKE was used on any of its objects.
    pub(crate) has_privileges: bool,
}

/// What the leader of the system group says of it.
#[derive(Default, Serialize, Deserialize, Msgpack)]
pub struct SystemReport {
    pub(crate) fencing_index: Index,
    pub(crate) nodes: BTreeMap<NodeId, NodeView>,
    /// The background work of the system group, such as adding a node.
    pub jobs: Vec<JobView>,
}

/// The reports of the leaders that have answered.
#[derive(Default)]
pub struct Gathered {
    /// The report of the newest leader of each data cluster. If no leader has answered, an open
    /// data cluster is missing.
    pub clusters: BTreeMap<ClusterId, ClusterReport>,
    /// Empty if the leader of the system group has not answered.
    pub system: SystemReport,
}

impl Gathered {
    pub(crate) fn add(
        &mut self,
        clusters: Vec<(ClusterId, ClusterReport)>,
        system: Option<SystemReport>,
    ) {
        for (id, report) in clusters {
            if self
                .clusters
                .get(&id)
                .is_none_or(|known| known.fencing_index < report.fencing_index)
            {
                self.clusters.insert(id, report);
            }
        }
        if let Some(system) =
            system.filter(|system| system.fencing_index > self.system.fencing_index)
        {
            self.system = system;
        }
    }
}
