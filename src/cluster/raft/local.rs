//! The state that all groups of a node share.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use parking_lot::{Mutex, RwLock};
use pyql_base::error::{Error, Result};
use pyql_base::runtime::{Instant, Runtime};
use pyql_catalog::budget::Limit;
use pyql_catalog::{Catalog, Cluster};
use pyql_types::id::{Boot, ClusterId, Index, NodeId, UserId};
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use super::budget::SchemaSizes;
use super::catalog_lease::CatalogLease;
use super::clock::ClusterClock;
use super::damaged_members::DamagedMembers;
use super::health::{HealthComparison, NodeHealth, Weakness, is_slower};
use super::neighbours::{HealthReport, Neighbours, NodeMark};
use super::probes::DiskProbe;
use super::state_machine::StateMachine;
use super::store::{Identity, LogFile};
use super::witness::Witness;

/// This node, as its groups see it: its disk, the other nodes, and its copy of the catalog.
pub struct LocalNode {
    /// Which other nodes answer.
    pub neighbours: Neighbours,
    /// Must be valid before a client's privileges are checked against the catalog.
    pub lease: CatalogLease,
    /// The members of this node that are out of service.
    pub damaged: DamagedMembers,
    /// The source of timestamps for log entries and backups.
    pub clock: ClusterClock,
    pub(super) runtime: Runtime,
    pub(super) identity: Identity,
    pub(super) boot: Boot,
    /// The last time at which a member that is closed now may have supported a leader.
    pub(super) closed_support: Mutex<Instant>,
    pub(super) file: LogFile,
    pub(super) witness: Arc<Witness>,
    /// The state of the system group, and those of the open data clusters.
    pub(super) system: StateMachine,
    pub(super) clusters: RwLock<BTreeMap<ClusterId, StateMachine>>,
    pub(super) schema_sizes: Mutex<SchemaSizes>,
    pub(super) condition: Condition,
}

/// What keeps a node from leading.
#[derive(Default)]
pub(super) struct Condition {
    /// See [`NodeMark`].
    resignations: AtomicU64,
    /// Whether the node is about to stop, and so starts no election.
    pub(super) is_retired: AtomicBool,
    /// The same for the system group alone.
    pub(super) is_retired_from_system: AtomicBool,
    /// Whether the log has waited for its disk for so long that another node should lead.
    pub(super) is_stuck: AtomicBool,
    pub(super) health: Mutex<HealthComparison>,
    pub(super) disk_probe: Mutex<DiskProbe>,
    removed: CancellationToken,
    /// The first failure of a log.
    pub(super) failure: watch::Sender<Option<Error>>,
}

impl LocalNode {
    /// The node's id, which is stored with its log and never changes.
    pub fn id(&self) -> NodeId {
        NodeId(self.identity.node)
    }

    /// The random number that identifies this start of the node.
    pub fn boot(&self) -> Boot {
        self.boot
    }

    /// The id that all nodes have in common.
    pub fn group(&self) -> uuid::Uuid {
        self.identity.group
    }

    /// The catalog as this node has applied it.
    pub fn catalog(&self) -> Arc<Catalog> {
        self.with_catalog(Arc::clone)
    }

    /// Passes the catalog to `read`. Unlike [`LocalNode::catalog`], this changes no counter that
    /// all threads share.
    pub fn with_catalog<T>(&self, read: impl FnOnce(&Arc<Catalog>) -> T) -> T {
        self.system.with_state(|state| read(&state.catalog))
    }

    /// The index up to which this node has applied the system log, as it changes.
    pub fn catalog_applied(&self) -> watch::Receiver<Index> {
        self.system.applied()
    }

    /// The value of a limit for the data clusters of an owner. The default for storage depends
    /// on this node's disk.
    pub fn limit(&self, limit: Limit, owner: UserId) -> Option<u64> {
        let disk = self.disk_bytes().map(|[_, total]| total);
        self.with_catalog(|catalog| catalog.limit(limit, owner, disk))
    }

    /// The size of a data cluster's schema: exact if it has a member here, and otherwise as
    /// its leader has reported it.
    pub fn definition_bytes(&self, cluster: &Cluster) -> u64 {
        let machine = self.clusters.read().get(&cluster.id).cloned();
        match machine.and_then(|machine| machine.with_state(|state| state.cluster.clone())) {
            Some(state) => self.schema_sizes.lock().size(&state, true),
            None => cluster.group.report.definition_bytes,
        }
    }

    /// The bytes of a data cluster's prepared transactions; 0 if it has no member here.
    pub fn prepared_bytes(&self, cluster: ClusterId) -> usize {
        let machine = self.clusters.read().get(&cluster).cloned();
        let all = machine
            .map(|machine| machine.with_idempotency_table(|table| table.signals.prepared.all()));
        all.iter().flatten().map(|prepared| prepared.bytes).sum()
    }

    /// Fails with 53100 while writes are refused because the disk is full.
    pub fn check_disk_space(&self) -> Result<()> {
        self.file.room().check()
    }

    /// Has writes refused too while a database in this directory is near the limit of file sizes.
    pub fn watch_replica_files(&self, directory: &Path) {
        self.file
            .room()
            .replicas
            .get_or_init(|| directory.to_owned());
    }

    /// The free and the total bytes of the log's disk, if they are known.
    pub fn disk_bytes(&self) -> Option<[u64; 2]> {
        self.file.room().bytes()
    }

    /// The estimated memory of the recent entries that all logs keep there.
    pub fn tail_bytes(&self) -> usize {
        self.file.tail_bytes()
    }

    /// Whether this node was started from an older copy of its directory, and is not readmitted
    /// yet.
    pub fn is_rolled_back(&self) -> bool {
        self.witness.is_rolled_back()
    }

    /// The token that is cancelled when this node has learnt of its removal.
    pub fn removed(&self) -> &CancellationToken {
        &self.condition.removed
    }

    /// Cuts this node off for good, because it was removed.
    pub fn note_removal(&self) {
        self.retire();
        self.condition.removed.cancel();
        self.neighbours.signal_change();
    }

    /// Makes the node stop, because the system log or the file of all logs cannot continue. The
    /// first reason counts.
    pub(super) fn fail(&self, error: Error) {
        self.condition
            .failure
            .send_modify(|first| *first = first.take().or(Some(error)));
    }

    /// Waits until the system log or the file of all logs cannot continue, and returns the reason.
    /// The node must then stop.
    pub async fn failed(&self) -> Error {
        let mut failure = self.condition.failure.subscribe();
        loop {
            if let Some(error) = &*failure.borrow_and_update() {
                return error.clone();
            }
            // The node has the sender.
            let _ = failure.changed().await;
        }
    }

    /// Lets other nodes win the elections, because this one is about to stop. It campaigns only in
    /// a group that stays without a leader, whose longest log it may have.
    pub fn retire(&self) {
        self.condition.is_retired.store(true, Ordering::Relaxed);
    }

    /// Like [`Self::retire`] for the system group alone, because this node is about to be removed.
    /// It still leads data clusters, which need a leader to move.
    pub fn retire_from_system(&self) {
        self.condition
            .is_retired_from_system
            .store(true, Ordering::Relaxed);
    }

    /// Whether a node's disk is too full for writes. It may be this one.
    pub fn has_full_disk(&self, node: NodeId) -> bool {
        if node == self.id() {
            self.check_disk_space().is_err()
        } else {
            self.neighbours.has_full_disk(node)
        }
    }

    /// Why a node is a worse leader than some other node, if it is. It may be this node.
    pub fn weakness_of(&self, node: NodeId) -> Option<Weakness> {
        self.with_health(node, |health| health.weakness)?
    }

    /// Whether a node should get no more leaderships: it has a weakness, or has recently given up
    /// a leadership because of a weakness.
    pub fn is_impaired(&self, node: NodeId) -> bool {
        self.with_health(node, |health| {
            health.weakness.is_some() || health.is_on_probation
        }) == Some(true)
    }

    /// The nodes whose disks have been slow for a while, and are much slower than this node's disk.
    pub fn slower_nodes(&self) -> Vec<NodeId> {
        let health = self.condition.health.lock();
        let slower = health.others.iter().filter(|(_, other)| {
            other.weakness == Some(Weakness::SlowDisk)
                && is_slower(other.disk_latency, health.own.disk_latency)
        });
        slower.map(|(id, _)| *id).collect()
    }

    /// Reads the health of a node; `None` if that node is quiet or does not report it.
    pub(super) fn with_health<T>(
        &self,
        node: NodeId,
        read: impl FnOnce(&NodeHealth) -> T,
    ) -> Option<T> {
        let health = self.condition.health.lock();
        if node == self.id() {
            Some(read(&health.own))
        } else {
            health.others.get(&node).map(read)
        }
    }

    pub(super) fn health_report(&self, caller: NodeId) -> HealthReport {
        let misses_caller = self.neighbours.loses_calls(caller);
        let node = self.condition.health.lock().own.clone();
        HealthReport {
            node,
            misses_caller,
        }
    }

    pub(super) fn disk_latency(&self) -> Duration {
        self.condition.disk_probe.lock().latency(self.runtime.now())
    }

    pub(super) fn mark(&self) -> NodeMark {
        NodeMark {
            boot: self.boot,
            resignations: self.condition.resignations.load(Ordering::Acquire),
        }
    }

    /// Makes the followers of this node ask whether it still leads their groups.
    pub(super) fn note_resignation(&self) {
        self.condition.resignations.fetch_add(1, Ordering::Release);
    }
}
