//! Keeps the replicas of one data cluster in sync and compares their results.
//!
//! A write is answered once every in-sync replica has applied it and they agree. A failure of a
//! replica leads to a command in the log, not to an error for the client.
//!
//! | where | type | job |
//! |---|---|---|
//! | any node | [`Replicas`], [`Readers`] | the reachable replicas, and which of them answer reads |
//! | leader, a task per replica | `Sender`, `Repair` | deliver entries in log order; replay or copy |
//! | leader | [`Acknowledgements`] | compare outcomes, answer writes |
//! | leader | [`Leases`] | let replicas answer strong reads |
//! | leader | [`InSyncSet`], [`Health`] | take failed replicas out; refuse writes if the last fails |
//! | leader, one task | [`Verifier`] | compare all rows in the background |

mod acks;
mod adoption;
mod agreed;
mod blocked;
mod compare;
mod conversion;
pub(crate) mod deciding_source;
mod deliver;
mod differences;
mod distance;
mod foreign_locks;
mod grant;
mod health;
mod idle;
mod in_sync;
mod incarnation;
mod lag;
pub mod lease;
mod names;
mod outcome;
pub(crate) mod overlap;
mod position;
mod progress;
mod readers;
mod renewal;
mod repair;
mod request;
mod results;
mod rollback;
mod skip;
mod soundness;
mod source_first;
mod speculative;
mod status;
mod trouble;
pub mod truncation;
mod unlogged;
mod verify;
mod warnings;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};

use arc_swap::ArcSwap;
use futures::future::join_all;
use parking_lot::Mutex;
use pyql_base::error::{Error, Result};
use pyql_base::metrics::{Metrics, ReadCounter};
use pyql_base::runtime::{Instant, Runtime, TaskSet};
use pyql_catalog::{ClusterState, Replica, ReplicaState, SequenceValues};
use pyql_endpoint::Endpoint;
use pyql_executor::sizes::SizeEstimate;
use pyql_expression::monitor::Stored;
use pyql_raft::Log;
use pyql_types::id::{ClusterId, Incarnation, Index, ReplicaId};
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

pub use acks::{Acknowledgements, Decided};
pub(crate) use blocked::lock_in_the_way;
use deliver::Sender;
pub use distance::Distance;
pub use foreign_locks::{ForeignLocks, Probe};
pub use grant::{Leases, WithheldLease};
pub use health::Health;
pub use idle::IdleState;
pub use in_sync::InSyncSet;
use lease::LeadershipProof;
pub use names::NameCheck;
pub use outcome::{OutcomeLookup, StoredOutcome, TransactionEffect};
pub use progress::{RepairPace, RepairPhase, RepairProgress};
pub use readers::Readers;
use results::Reporter;
pub use status::{Leaving, ReplicaStatus, RowCheck};
use truncation::LogRetention;
pub use verify::{Verification, Verifier};

/// The replicas of one data cluster that this node can reach, and the state that their tasks share.
pub struct Replicas {
    /// The clock for leases and timeouts.
    pub runtime: Runtime,
    /// The time at which this object was created.
    opened: Instant,
    /// The data cluster's Raft log, which also records which replicas are in sync.
    pub log: Arc<Log>,
    /// The data cluster whose rows the replicas hold.
    pub cluster: ClusterId,
    role: Role,
    /// The node's counters and histograms for `/metrics`.
    pub metrics: Arc<Metrics>,
    /// The number of write transactions that this node has logged in its term.
    pub logged_writes: AtomicU64,
    /// The replicas by id. The map is replaced as a whole when one is added, since every read uses
    /// it.
    handles: ArcSwap<BTreeMap<ReplicaId, Arc<ReplicaHandle>>>,
    /// The writes that wait for the replicas.
    pub acks: Acknowledgements,
    /// Whether any replica can take writes.
    pub health: Health,
    /// The comparison of the replicas' rows in the background.
    pub verification: Verification,
    /// Whether clients use the data cluster.
    pub idle: IdleState,
    /// Held from the decision to skip a transaction, to put a replica back in sync, or to leave a
    /// source to its owner, until the log has it. Other decisions depend on the result.
    deciding: tokio::sync::Mutex<()>,
    adoption: adoption::Adoption,
    source_progress: source_first::SourceProgress,
    pub(crate) deciding_source: deciding_source::DecidingSource,
    /// The index that idle replicas must reach, so that the log before it can be removed.
    to_pass: AtomicU64,
    /// The data cluster that uses these replicas, and has its sequences.
    pub(crate) data_cluster: std::sync::OnceLock<std::sync::Weak<crate::cluster::DataCluster>>,
    /// Asked before a replica that [follows the leader](Replica::follows_leader) is given up.
    pub transfer: std::sync::OnceLock<TransferIfBetter>,
    /// Shared with those who [hold](Replicas::hold) the term.
    holders: Arc<()>,
    tasks: TaskSet,
}

/// Begins a leadership transfer if another proxy reaches more database servers than this one, and
/// returns whether it has.
pub type TransferIfBetter =
    Box<dyn Fn() -> futures::future::BoxFuture<'static, bool> + Send + Sync>;

/// What this node does for the data cluster. A new role gets a new [`Replicas`].
enum Role {
    /// Runs a [`Sender`] for each replica.
    Leader(Arc<LeadershipProof>),
    /// Only reads.
    Follower {
        /// The `defined_at` of the catalog that the handles reflect.
        followed_at: Mutex<Option<Index>>,
    },
}

/// One replica with its endpoint and its state.
pub struct ReplicaHandle {
    /// The id in `pyql.replicas`.
    pub id: ReplicaId,
    /// The connection to the replica's database.
    pub endpoint: Arc<dyn Endpoint>,
    /// The number of reads in progress, used to find the least busy replica.
    pub in_flight: AtomicUsize,
    /// Until when reads avoid the replica, in microseconds of the runtime's clock.
    rests_until: AtomicU64,
    /// The round trips to an external replica.
    pub distance: Distance,
    /// Counts the replica's reads for `/metrics`.
    pub reads: Arc<ReadCounter>,
    /// Whether the replica's rows are damaged. It will be taken out of sync, and reads use other
    /// replicas.
    pub damaged: AtomicBool,
    status: Mutex<ReplicaStatus>,
    warnings: warnings::Warnings,
    probes: foreign_locks::Probes,
    /// The incarnation in `status`, which every read needs; 0 while it is
    /// unknown.
    incarnation: AtomicU64,
    /// Whether the leader is on another node, so that this node does not know the replica's
    /// status.
    is_followed: bool,
}

impl ReplicaHandle {
    /// Returns a copy of what this node knows of the replica.
    pub fn status(&self) -> ReplicaStatus {
        self.status.lock().clone()
    }

    /// Changes the status under its lock. `change` must not read the status through this handle.
    pub fn update<T>(&self, change: impl FnOnce(&mut ReplicaStatus) -> T) -> T {
        let mut status = self.status.lock();
        let changed = change(&mut status);
        let incarnation = status
            .position
            .as_ref()
            .map_or(0, |position| position.incarnation.0);
        self.incarnation.store(incarnation, Ordering::Release);
        changed
    }

    /// The applied index that the replica last reported; 0 while its position is unknown.
    pub fn applied(&self) -> Index {
        self.status
            .lock()
            .position
            .as_ref()
            .map_or(Index(0), |position| position.applied)
    }

    /// The incarnation that reads must name; `None` while it is unknown.
    pub fn incarnation(&self) -> Option<Incarnation> {
        // Only the leader's sender fills in the status.
        if self.is_followed {
            return self.endpoint.incarnation();
        }
        match self.incarnation.load(Ordering::Acquire) {
            0 => None,
            known => Some(Incarnation(known)),
        }
    }
}

impl Replicas {
    /// Begins without replicas. `leadership` is `None` on a follower.
    pub fn new(
        runtime: Runtime,
        log: Arc<Log>,
        cluster: ClusterId,
        leadership: Option<Arc<LeadershipProof>>,
        metrics: Arc<Metrics>,
        tasks: TaskSet,
    ) -> Arc<Replicas> {
        Arc::new(Replicas {
            opened: runtime.now(),
            runtime,
            log,
            cluster,
            role: leadership.map_or_else(
                || Role::Follower {
                    followed_at: Mutex::default(),
                },
                Role::Leader,
            ),
            metrics,
            logged_writes: AtomicU64::new(0),
            handles: ArcSwap::default(),
            acks: Acknowledgements::new(),
            health: Health::default(),
            deciding: tokio::sync::Mutex::default(),
            adoption: adoption::Adoption::default(),
            source_progress: source_first::SourceProgress::default(),
            deciding_source: deciding_source::DecidingSource::default(),
            verification: Verification::default(),
            idle: IdleState::default(),
            data_cluster: Default::default(),
            transfer: Default::default(),
            holders: Arc::default(),
            to_pass: 0.into(),
            tasks,
        })
    }

    /// Adds a replica's endpoint and starts its task.
    pub fn add(self: &Arc<Self>, id: ReplicaId, endpoint: Arc<dyn Endpoint>) {
        let replicas = self.clone();
        let handle = self.insert(id, endpoint, false);
        let sender = Sender {
            replicas: replicas.clone(),
            handle: handle.clone(),
        };
        let sending = Box::pin(async move {
            tokio::select! {
                biased;
                () = sender.run() => {}
                never = distance::probe(&replicas, &handle) => match never {},
            }
        });
        self.tasks.spawn("deliver", sending);
    }

    /// Whether this node leads. Otherwise it only reads.
    pub fn leads(&self) -> bool {
        matches!(self.role, Role::Leader(_))
    }

    fn leadership(&self) -> Option<&LeadershipProof> {
        match &self.role {
            Role::Leader(proof) => Some(proof),
            Role::Follower { .. } => None,
        }
    }

    fn insert(
        &self,
        id: ReplicaId,
        endpoint: Arc<dyn Endpoint>,
        is_followed: bool,
    ) -> Arc<ReplicaHandle> {
        let handle = Arc::new(ReplicaHandle {
            id,
            endpoint,
            in_flight: AtomicUsize::new(0),
            rests_until: AtomicU64::new(0),
            distance: Distance::default(),
            reads: self.metrics.reads.counter(id.0),
            damaged: AtomicBool::new(false),
            status: Mutex::default(),
            warnings: warnings::Warnings::default(),
            probes: foreign_locks::Probes::default(),
            incarnation: AtomicU64::new(0),
            is_followed,
        });
        self.handles.rcu(|handles| {
            let mut handles = BTreeMap::clone(handles);
            handles.insert(id, handle.clone());
            handles
        });
        handle
    }

    /// All replicas that this node has opened, in any state, ordered by id.
    pub fn handles(&self) -> Vec<Arc<ReplicaHandle>> {
        self.handles.load().values().cloned().collect()
    }

    /// The replicas that are in sync according to the log.
    pub fn handles_in_sync(&self) -> Vec<Arc<ReplicaHandle>> {
        let definition = self.definition();
        let in_sync = definition
            .iter()
            .flat_map(|definition| definition.in_sync());
        in_sync
            .filter_map(|replica| self.handle(replica.id))
            .collect()
    }

    /// Returns a replica if this node has opened it.
    pub fn handle(&self, id: ReplicaId) -> Option<Arc<ReplicaHandle>> {
        self.handles.load().get(&id).cloned()
    }

    /// The current definition of the data cluster in the log; `None` if it was
    /// dropped.
    pub fn definition(&self) -> Option<Arc<ClusterState>> {
        self.log.cluster()
    }

    /// Returns what the log records of a replica; `None` if it was removed.
    pub fn replica(&self, id: ReplicaId) -> Option<Replica> {
        self.definition()?.replicas.get(&id).cloned()
    }

    /// Measures a size on a local replica, on the calling thread. `None` if no local replica is in
    /// sync.
    pub fn measure(&self, stored: Stored) -> Result<Option<SizeEstimate>> {
        let size = self.definition().and_then(|definition| {
            let mut handles = definition
                .in_sync()
                .filter_map(|replica| self.handle(replica.id));
            handles.find_map(|handle| handle.endpoint.measure(&definition.schema, stored))
        });
        size.transpose()
    }

    /// The index up to which all in-sync replicas have applied the log.
    pub fn stable(&self) -> Index {
        self.acks.stable()
    }

    /// The index that a replica must have applied for a write to be evaluated on it. Writes of
    /// earlier leaders have no locks here, and may not be stable yet.
    pub fn evaluation_index(&self) -> Index {
        #[cfg(debug_assertions)]
        if pyql_base::runtime::Rule::EvaluationIndex.is_off() {
            return self.stable();
        }
        self.stable()
            .max(self.log.fencing_index().unwrap_or_default())
    }

    /// Tells the replicas how far all of them have applied the log.
    pub fn learn_stable(&self, stable: Index) {
        let handles = self.handles.load();
        let endpoints = handles.values().map(|handle| &handle.endpoint);
        endpoints.for_each(|endpoint| endpoint.stable_at(stable));
    }

    /// Returns a receiver that follows [`Self::stable`].
    pub fn stable_watch(&self) -> watch::Receiver<Index> {
        self.acks.stable_watch()
    }

    /// Forgets a replica that is no longer in the catalog. If that is because the
    /// data cluster was dropped, all waiting requests end.
    async fn remove(self: &Arc<Self>, handle: &ReplicaHandle, sequence_values: SequenceValues) {
        let is_dropped = self.definition().is_none();
        if is_dropped {
            // No replica will report an outcome any more.
            self.acks.abandon();
            let is_released = handle.endpoint.release(sequence_values.clone()).await;
            handle.update(|status| status.released = Some(is_released));
        }
        self.handles.rcu(|handles| {
            let mut handles = BTreeMap::clone(handles);
            handles.remove(&handle.id);
            handles
        });
        if is_dropped {
            return;
        }
        self.acks.with_results(|results| results.forget(handle.id));
        // Writes no longer wait for it.
        self.compare_results();
        if !handle.status().keeps_tables {
            let is_released = handle.endpoint.release(sequence_values).await;
            handle.update(|status| status.released = Some(is_released));
        }
    }

    /// Lets the senders of a dropped data cluster release their replicas. Returns whether all have.
    pub fn release_all(&self) -> bool {
        self.idle.note_use();
        self.handles.load().is_empty()
    }

    /// Keeps the term going after its data cluster is dropped, for as long as the result lives.
    pub fn hold(&self) -> Arc<()> {
        self.holders.clone()
    }

    /// Whether a result of [`Replicas::hold`] lives.
    pub fn is_held(&self) -> bool {
        Arc::strong_count(&self.holders) > 1
    }

    pub(crate) fn stopped(&self) -> &CancellationToken {
        self.tasks.token()
    }

    /// Compares the replicas' results for all entries that can be decided: answers writes, raises
    /// the stable index, and starts to take out divergent replicas.
    pub(crate) fn compare_results(self: &Arc<Self>) {
        let Some(definition) = self.definition() else {
            return;
        };
        let (reporters, hold) = self.reporters(&definition);
        // No in-sync replica is open yet, so nothing may be acknowledged.
        if reporters.is_empty() {
            return;
        }
        let divergent = self
            .acks
            .decide(&reporters, hold, |stable| self.learn_stable(stable));
        for loser in divergent {
            self.in_sync_set()
                .start_taking_out(loser, "its answer differs from the others'", true);
        }
    }

    /// The in-sync replicas, and the lowest applied index of replicas that are
    /// being taken out and may still have a lease.
    fn reporters(&self, definition: &ClusterState) -> (Vec<Reporter>, Option<Index>) {
        let now = self.runtime.now();
        let handles = self.handles.load();
        let mut reporters = Vec::with_capacity(handles.len());
        let mut hold: Option<Index> = None;
        let deciding = self.deciding_source.current(&definition.schema);
        for (id, replica) in &definition.replicas {
            let Some(handle) = handles.get(id) else {
                continue;
            };
            let status = handle.status.lock();
            // A replica whose position is unknown counts as having applied nothing. Writes then
            // wait until it answers or is taken out.
            let applied = status
                .position
                .as_ref()
                .map_or(Index(0), |position| position.applied);
            if replica.state == ReplicaState::InSync {
                // The undecided writes are to the tables of the source whose turn it is.
                reporters.push(Reporter {
                    is_source: deciding == Some(replica.endpoint),
                    ..Reporter::of(definition, replica, applied)
                });
            } else if status.leaving.map_or_else(
                // The earlier leader may have been lost while it waited for the end of the lease.
                || self.leases().may_have_earlier_lease(now),
                |leaving| leaving.holds(now),
            ) {
                // The replica may still answer strong reads, which must not miss an acknowledged
                // write.
                hold = Some(hold.map_or(applied, |hold| hold.min(applied)));
            }
        }
        (reporters, hold)
    }

    /// Logs a failure of a replica, unless the same was logged a short while ago.
    fn warn(&self, handle: &ReplicaHandle, message: &'static str, reason: &str) {
        if let Some(omitted) = handle.warnings.admit(message, reason, self.runtime.now()) {
            tracing::warn!(database = self.log.database(), replica = %handle.id, reason, omitted, "{message}");
        }
    }

    /// Fails with 57P03 unless it is certain that no other leader has acknowledged a write.
    /// Does nothing on a node that follows.
    pub async fn confirm_lead(&self) -> Result<()> {
        match self.leadership() {
            Some(leadership) => leadership.confirm(&self.log).await,
            None => Ok(()),
        }
    }

    /// Makes an evaluation that logs nothing as consistent as a strong read. Evaluations need no
    /// lease and see entries that other replicas still lack. This waits no longer than a write
    /// would.
    pub async fn confirm_evaluation(&self) -> Result<()> {
        if !self.leads() {
            return Ok(());
        }
        let written = self
            .definition()
            .map_or(Index(0), |definition| definition.last_write);
        let mut stable = self.stable_watch();
        let mut stalled = self.health.stalled_watch();
        tokio::select! {
            biased;
            _ = stable.wait_for(|stable| *stable >= written) => {}
            // There is no other replica in sync.
            _ = stalled.wait_for(|stalled| *stalled) => {}
            () = self.stopped().cancelled() => return Err(Error::unavailable("this node no longer leads")),
        }
        // A deposed leader's replicas lack the writes of its successor.
        self.confirm_lead().await
    }

    /// The replica in the first source.
    pub fn source(&self) -> Option<Arc<ReplicaHandle>> {
        self.source_in(self.definition()?.schema.source.as_ref()?.database)
    }

    /// The replica in the database with this uuid, if that is a source.
    pub fn source_in(&self, database: uuid::Uuid) -> Option<Arc<ReplicaHandle>> {
        let definition = self
            .definition()
            .filter(|definition| definition.schema.is_source(database))?;
        let mut replicas = definition.replicas.values();
        self.handle(replicas.find(|replica| replica.endpoint == database)?.id)
    }

    fn is_source(&self, replica: ReplicaId) -> bool {
        self.definition().is_some_and(|cluster| {
            let found = cluster.replicas.get(&replica);
            found.is_some_and(|replica| cluster.schema.is_source(replica.endpoint))
        })
    }

    /// Whether a replica must not be copied over.
    fn is_protected(&self, handle: &ReplicaHandle) -> bool {
        self.is_source(handle.id) && !handle.status().may_overwrite
    }

    /// The applied index and the running checksum of a replica that has all writes.
    pub fn end_of_writes(&self) -> Option<(Index, u128)> {
        let positions: Vec<_> = self
            .handles_in_sync()
            .iter()
            .filter_map(|handle| handle.status().position)
            .collect();
        // This must be read after the positions, so that it covers every write that they contain.
        let last = self.definition()?.last_write;
        let complete = positions
            .iter()
            .find(|position| position.applied >= last && self.stable() >= last)?;
        Some((complete.applied, complete.checksum))
    }

    /// Has the replicas in sync sample their tables again. One that does not answer does so a
    /// minute later by itself.
    pub async fn forget_samples(&self) {
        let handles = self.handles_in_sync();
        join_all(
            handles
                .iter()
                .map(|handle| handle.endpoint.forget_samples()),
        )
        .await;
    }

    /// Returns the number of log entries between a replica and the last write
    /// of its data cluster, or 0 if the replica is in sync.
    pub fn missing_entries(&self, replica: ReplicaId) -> u64 {
        let (Some(definition), Some(handle)) = (self.definition(), self.handle(replica)) else {
            return 0;
        };
        let state = definition
            .replicas
            .get(&replica)
            .map(|replica| replica.state);
        let applied = handle.applied().0.max(definition.created_at.0);
        match state {
            Some(ReplicaState::InSync) | None => 0,
            Some(_) => definition.last_write.0.saturating_sub(applied),
        }
    }

    /// The state that users see, who may use an external replica directly once it is in sync. The log
    /// puts a replica in sync a few writes early, and a new leader has yet to ask for its position.
    pub fn shown_state(&self, definition: &ClusterState, replica: &Replica) -> ReplicaState {
        // This must be read before the position, which it follows.
        let acknowledged = self.evaluation_index().min(definition.last_write);
        let handle = self.handle(replica.id);
        let reported = handle.and_then(|handle| handle.status().last_reported);
        let is_behind = replica.state == ReplicaState::InSync
            && replica.location.is_remote()
            && reported.unwrap_or_default().max(definition.created_at) < acknowledged;
        if is_behind && self.leads() && !self.health.is_stalled() {
            ReplicaState::CatchingUp
        } else {
            replica.state
        }
    }

    /// Compares all rows of the replicas, and takes damaged replicas out of sync.
    pub fn verifier(self: &Arc<Self>) -> Verifier<'_> {
        Verifier {
            replicas: self,
            state: &self.verification,
        }
    }

    /// Watches the locks that other programs hold in external replicas.
    pub fn foreign_locks(self: &Arc<Self>) -> ForeignLocks<'_> {
        ForeignLocks { replicas: self }
    }

    /// Grants and revokes read leases. Only a leader grants any.
    pub fn leases(&self) -> Leases<'_> {
        Leases { replicas: self }
    }

    /// Tells a node which replicas it can read, whether it leads or follows.
    pub fn readers(&self) -> Readers<'_> {
        Readers { replicas: self }
    }

    /// Changes which replicas are in sync, by commands in the log.
    pub fn in_sync_set(self: &Arc<Self>) -> InSyncSet<'_> {
        InSyncSet { replicas: self }
    }

    /// Looks up the outcomes that the replicas have stored for logged transactions.
    pub fn outcomes(&self) -> OutcomeLookup<'_> {
        OutcomeLookup { replicas: self }
    }

    /// Checks new names against the objects that exist in external replicas.
    pub fn names(&self) -> NameCheck<'_> {
        NameCheck { replicas: self }
    }

    /// Decides how much of the log the replicas still need.
    pub fn retention(&self) -> LogRetention<'_> {
        LogRetention { replicas: self }
    }
}

#[cfg(test)]
mod tests;
