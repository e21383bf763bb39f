//! Collects the state of nodes, replicas, sessions and counters for the system relations.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use pyql_catalog::budget::Limit;
use pyql_catalog::{Cluster, User};
use pyql_expression::context::Context;
use pyql_expression::monitor::Stored;
use pyql_leader::cluster::DataCluster;
use pyql_manager::{GroupHandle, Manager, OpenClusters};
use pyql_system::statistics::{DatabaseCounts, StatementCounts};
use pyql_system::work::{JobView, QuorumView, TransactionView};
use pyql_system::{LiveState, LockView, NodeView, ReplicaView, SessionView};
use pyql_types::difference::Difference;
use pyql_types::id::{ClusterId, NodeId, ReplicaId, TableId, UserId};
use pyql_types::two_phase::PreparedTransaction;

use super::registry::SessionRegistry;
use super::transactions;

/// The live state of the node and its group, as one statement's system relations show it.
pub(super) struct NodeLiveState {
    pub(super) group: Arc<GroupHandle>,
    pub(super) clusters: Arc<OpenClusters>,
    /// `None` on a follower, which refuses the relations that need it.
    pub(super) manager: Option<Arc<Manager>>,
    pub(super) registry: Arc<SessionRegistry>,
    pub(super) own: Arc<DataCluster>,
    pub(super) user: Arc<User>,
    pub(super) context: Arc<Context>,
}

impl NodeLiveState {
    fn managed<T: Default>(&self, read: impl FnOnce(&Manager) -> T) -> T {
        self.manager.as_deref().map(read).unwrap_or_default()
    }

    /// The data clusters whose replicas the session sees: its own, or in
    /// the system cluster all that its user may access.
    fn shown(&self) -> Vec<Arc<DataCluster>> {
        if !self.own.is_system() {
            return vec![self.own.clone()];
        }
        let mut all = self.clusters.all();
        all.retain(|it| it.definition().is_ok_and(|it| it.is_visible_to(&self.user)));
        all
    }
}

impl LiveState for NodeLiveState {
    fn nodes(&self) -> BTreeMap<NodeId, NodeView> {
        self.managed(|manager| manager.nodes.views())
    }

    fn usage(&self, limit: Limit, owner: UserId) -> (Option<u64>, u64) {
        self.managed(|manager| manager.budgets.usage(limit, owner))
    }

    fn quorum(&self) -> QuorumView {
        self.group.quorum_view()
    }

    fn jobs(&self) -> Vec<JobView> {
        self.managed(|manager| manager.jobs(&self.shown()))
    }

    fn replicas(&self) -> Vec<ReplicaView> {
        let shown = self.shown().into_iter();
        self.managed(|manager| shown.flat_map(|it| manager.replicas_of(&it)).collect())
    }

    fn differences(&self) -> Vec<(ReplicaId, Difference)> {
        // They are rows of any table, whatever its privileges and policies are.
        let actor = &self.context.actor;
        let shown = self.shown();
        let is_open = |it: &Cluster| {
            let user = actor.user.as_ref();
            user.is_some_and(|user| it.is_shared_with(user.id))
                && (it.schema.privileges.is_empty() || actor.is_superuser)
        };
        let open = shown
            .iter()
            .filter(|it| it.definition().is_ok_and(|it| is_open(&it)));
        let differences = open
            .flat_map(|it| it.replicas.members())
            .flat_map(|member| {
                let saved_rows = member.endpoint.saved_rows().into_iter();
                saved_rows.map(move |row| (member.id, row))
            });
        differences.collect()
    }

    fn sessions(&self) -> Vec<SessionView> {
        self.registry.views_with_reads()
    }

    fn transactions(&self) -> Vec<TransactionView> {
        // Transactions that a follower runs have no locks, and its last report may be old.
        transactions::views(&self.shown(), &self.registry.views())
    }

    fn locks(&self) -> BTreeSet<LockView> {
        self.own.advisory.views()
    }

    fn prepared(&self) -> Vec<Arc<PreparedTransaction>> {
        self.own
            .log
            .with_signals(self.own.id, |it| it.prepared.all())
    }

    fn database(&self, id: ClusterId) -> Option<DatabaseCounts> {
        let cluster = if id == self.own.id {
            self.own.clone()
        } else {
            self.clusters.get(id).ok()?
        };
        let schema = cluster.definition().ok()?.schema.clone();
        Some(cluster.statistics.counts(|it| schema.table(it).is_some()))
    }

    fn statements(&self) -> Vec<StatementCounts> {
        self.own.statistics.statements.all()
    }

    fn rows(&self, table: TableId) -> Option<u64> {
        let own = &self.own;
        let stored = Stored::Table(table);
        let measure = || own.statistics.size(&own.replicas, stored);
        Some(self.context.limits.run(measure).ok()??.rows)
    }
}
