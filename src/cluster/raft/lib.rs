//! The replicated logs, based on openraft, which only this crate uses.
//!
//! A node is a member of the *system group*, whose state is the catalog, and of the group of each
//! data cluster that is assigned to it. [`Logs`] has a [`Log`] for each of them. They share one file
//! and one view of the other nodes ([`LocalNode`]).
//!
//! [`Log::propose`] adds a [`Command`] to the log and returns when this node
//! has applied it. [`Log::state`] is the replicated state on this node.
//! Replication senders watch [`Log::applied`] and read entries with [`Log::entries`].
//! Each proposal is one entry; the sequencer combines transactions into
//! batches. [`Log::submit`] starts several proposals in a fixed order.
//!
//! The leader sends an entry while it syncs it, so a majority may have the entry first. But no node
//! applies an entry before it is on its own disk, and no follower before the leader has applied it.
//!
//! Entries remain readable until [`Log::compact`] raises the truncation index, which
//! is itself set by a log entry, so that all nodes delete the same entries.
//!
//! Where to look:
//! - `campaign` starts elections, `election` keeps a voter's promises, and `fenced_term` proves
//!   leadership; `health` and `transfer` move the leadership to a better node;
//! - `sender`, `append_stream`, `network` and `receive` carry messages, and `liveness` polls nodes;
//! - `store` keeps entries on disk and checks Raft's invariants, and `apply` is the state machine;
//! - `damage`, `witness` and `recovery` handle damaged logs, rolled-back nodes and lost majorities.
//!
//! The state machine uses no endpoint, clock or random numbers, and never plans or runs a
//! statement.

pub mod clock;
pub mod command;
#[cfg(debug_assertions)]
pub mod fuzz;
#[cfg(debug_assertions)]
pub mod testing;

mod append_stream;
mod apply;
mod bounds;
mod budget;
mod campaign;
mod catalog_budget;
mod catalog_command;
mod catalog_lease;
mod checked_command;
mod chunks;
mod codec;
mod commit_notice;
mod condition;
mod connectivity;
mod damage;
mod damaged_members;
mod demand;
mod disk_space;
mod election;
mod fair_lock;
mod fenced_term;
mod health;
mod leadership;
mod liveness;
mod local;
mod logs;
mod membership;
mod message;
mod neighbours;
mod network;
mod open;
mod openraft_machine;
mod openraft_runtime;
mod probes;
mod propose;
mod raft;
mod receive;
mod recovery;
mod rollback;
mod sender;
mod snapshot;
mod snapshot_chunks;
mod start;
mod state_machine;
mod store;
mod transfer;
mod witness;

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use openraft::async_runtime::WatchReceiver;
use openraft::{Raft, RaftMetrics};
use parking_lot::Mutex;
use pyql_base::error::{Error, Result, SqlState};
use pyql_base::runtime::{Runtime, Scaled, TaskSet};
use pyql_catalog::ClusterState;
use pyql_catalog::placement::MemberId;
use pyql_types::chunk::ChunkReader;
use pyql_types::id::{ClusterId, Index, NodeId, Term, TransactionId};
use tokio::sync::watch::{Receiver, Sender};

use self::chunks::LogChunks;
use self::command::{ChunkList, Command};
use self::election::ElectionState;
use self::leadership::FencedTerm;
use self::network::Network;
use self::raft::Group;
use self::snapshot_chunks::PartialSnapshot;
use self::state_machine::StateMachine;

pub use apply::{FencingEntry, LoggedRecord, ReplicatedState, Signals, preview, preview_checked};
pub use bounds::{MAX_COMMAND_BYTES, check_bounds, encoded_size};
pub use catalog_budget::check_quota;
pub use catalog_lease::CatalogLease;
pub use connectivity::Connectivity;
pub use damage::DamageSummary;
pub use damaged_members::{Damage, DamagedMembers};
pub use demand::{DEMAND_FOR, Demand};
pub use election::PROOF_AGE_MAX;
pub use health::Weakness;
pub use leadership::Leadership;
pub use local::LocalNode;
pub use logs::Logs;
pub use membership::Follower;
pub use message::LogPosition;
pub use neighbours::Neighbours;
pub use network::{Call, PendingAnswer, Transport, no_transport};
pub use propose::{PendingProposal, Proposed};
pub use recovery::{StoppedLog, StoppedLogs};
pub use start::LogConfig;
pub use store::{log_file_is_outdated, prepare_log_file};

/// The number of entries that a closed member may have to replay when it is opened.
const REPLAYED_MAX: u64 = 32;

/// The timeout for the log's tasks to end at shutdown.
const SHUTDOWN_LIMIT: Duration = Duration::from_secs(5);

/// The time without a call from the leader after which the leader ends the sessions of this node's
/// clients.
const UNREACHED_MAX: Scaled = Scaled::from_secs(2);

/// The log of one group on this node. Clones share everything except the fencing entry under which
/// they propose.
#[derive(Clone)]
pub struct Log {
    /// The state that all groups of this node share.
    pub node: Arc<LocalNode>,
    runtime: Runtime,
    network: Arc<Network>,
    /// `None` in the system group.
    cluster_id: Option<ClusterId>,
    member: MemberId,
    raft: Raft<Group, StateMachine>,
    machine: StateMachine,
    found_end: Index,
    leadership: Receiver<Leadership>,
    election: Arc<ElectionState>,
    connectivity: Sender<Connectivity>,
    /// See [`Log::note_oldest_work`].
    oldest_work: Arc<Mutex<Duration>>,
    /// Held from the check of a command until it is applied, so that the next check counts it.
    budget: Arc<fair_lock::FairLock>,
    partial_snapshot: Arc<Mutex<PartialSnapshot>>,
    /// The fenced term under which this handle proposes.
    fenced_term: Option<Arc<FencedTerm>>,
    tasks: TaskSet,
}

/// A committed entry, for replication senders.
#[derive(Clone, Debug)]
pub struct LogEntry {
    /// The position of the entry in its group's log.
    pub index: Index,
    /// The term of the leader that appended the entry.
    pub term: Term,
    /// The command; `None` for entries of Raft itself.
    pub command: Option<Arc<Command>>,
    /// When the leader proposed the entry, in [cluster time](clock). `None` if the
    /// proposal was not fenced.
    pub time: Option<i64>,
    /// The transactions of the entry that have no effect: duplicates, refused ones, and those
    /// named by a [`Command::Skip`] that was applied before the entry was read.
    pub skip: Vec<TransactionId>,
    /// Whether the entry is a schema change that was reverted.
    pub reverted: bool,
}

impl Log {
    /// The node on which this member runs.
    pub fn node(&self) -> NodeId {
        self.member.node
    }

    /// The id of this member, whose number is 0 in the system group.
    pub fn member(&self) -> MemberId {
        self.member
    }

    /// The name of the group's database for messages, or its id if it was dropped.
    pub fn database(&self) -> String {
        let Some(id) = self.cluster_id else {
            return pyql_catalog::SYSTEM_CLUSTER.to_owned();
        };
        let name = self
            .node
            .with_catalog(|catalog| Some(catalog.cluster(id)?.name.clone()));
        name.unwrap_or_else(|| id.to_string())
    }

    /// The data cluster whose log this is; `None` for the system group.
    pub fn cluster_id(&self) -> Option<ClusterId> {
        self.cluster_id
    }

    /// The state of the data cluster; `None` in the system group, before the data cluster is
    /// founded, and after it was dropped.
    pub fn cluster(&self) -> Option<Arc<ClusterState>> {
        self.with_cluster(Arc::clone)
    }

    /// Passes [`Log::cluster`] to `read`, and changes no counter that all threads share.
    pub fn with_cluster<T>(&self, read: impl FnOnce(&Arc<ClusterState>) -> T) -> Option<T> {
        let id = self.cluster_id?;
        let exists = self
            .node
            .with_catalog(|catalog| catalog.clusters.contains_key(&id));
        if !exists {
            return None;
        }
        self.with_state(|state| state.cluster.as_ref().map(read))
    }

    /// How far this member has applied the log, and under which leader.
    pub fn position(&self) -> LogPosition {
        self.with_state(|state| LogPosition {
            applied: state.applied,
            fencing_entry: state.fencing_entry,
        })
    }

    /// The replicated state of this group.
    pub fn state(&self) -> Arc<ReplicatedState> {
        self.machine.state()
    }

    /// Passes the replicated state of this node to `read`. Unlike
    /// [`Log::state`], this changes no counter that all threads share.
    pub fn with_state<T>(&self, read: impl FnOnce(&ReplicatedState) -> T) -> T {
        self.machine.with_state(read)
    }

    /// The idempotency record of the transaction with a client's request id, if it is remembered.
    pub fn record_of_client(&self, request: u128) -> Option<LoggedRecord> {
        #[cfg(debug_assertions)]
        if pyql_base::runtime::Rule::Idempotency.is_off() {
            return None;
        }
        self.machine
            .with_idempotency_table(|table| table.of_client(request))
    }

    /// Passes the advisory locks and recent notifications to `read`.
    pub fn with_signals<T>(&self, read: impl FnOnce(&Signals) -> T) -> T {
        self.machine
            .with_idempotency_table(|table| read(&table.signals))
    }

    /// The last idempotency record of a relayed session. Fails with 08007 if there may have been
    /// one after the entry `since` that is not remembered.
    pub fn record_of_session(&self, session: u64, since: Index) -> Result<Option<LoggedRecord>> {
        self.machine
            .with_idempotency_table(|table| table.of_session(session, since))
            .ok_or_else(|| outcome_unknown("the log does not remember the request"))
    }

    /// The index of the last entry applied here, as it changes. The state is
    /// published before the index.
    pub fn applied(&self) -> Receiver<Index> {
        self.machine.applied()
    }

    /// The index of the last entry when the log was opened or this node was elected. No replica
    /// can have applied a later entry by then.
    pub fn found_end(&self) -> Index {
        self.found_end
    }

    /// The index of the first entry that can be read.
    pub fn first_index(&self) -> Index {
        Index(self.machine.store().first())
    }

    /// Returns the lowest index after which the entries take at most `bytes` bytes. Only the last
    /// `entries` entries are examined; if they fit, the result is 0.
    pub async fn bytes_after(&self, bytes: u64, entries: u64) -> Result<Index> {
        let store = self.machine.store();
        let found = store
            .with_sizes(|sizes| sizes.bytes_after(bytes, entries))
            .await;
        found.map(Index).map_err(fatal)
    }

    /// The size in bytes of the readable entries up to `to`.
    pub async fn size_up_to(&self, to: Index) -> Result<u64> {
        let store = self.machine.store();
        let size = store.with_sizes(|sizes| sizes.size_up_to(to.0)).await;
        size.map_err(fatal)
    }

    /// Reads applied entries from `from` on, in order and without gaps: up to
    /// about `limit` bytes, but at least one if there is one. Fails with 55000
    /// if the log no longer contains `from`.
    pub async fn entries(&self, from: Index, limit: usize) -> Result<Vec<LogEntry>> {
        let applied = self.state().applied;
        if from > applied {
            return Ok(Vec::new());
        }
        let store = self.machine.store();
        if from.0 < store.first() {
            return Err(compacted(from));
        }
        let read = store.entries(from.0, applied.0, limit).await;
        let entries = match read {
            Ok(entries) => entries,
            // The truncation index may have passed `from` in the meantime.
            Err(_) if from.0 < store.first() => return Err(compacted(from)),
            Err(error) => {
                store.note_unreadable(from.0, &error);
                return Err(fatal(error));
            }
        };
        let skipped = self.machine.skipped(&entries);
        let delivered = entries.iter().zip(skipped);
        let delivered = delivered.map(|(entry, (skip, reverted))| LogEntry {
            index: Index(entry.log_id.index),
            term: Term(entry.log_id.leader_id.term),
            command: raft::command(entry).cloned(),
            time: raft::time(entry),
            skip,
            reverted,
        });
        Ok(delivered.collect())
    }

    /// The index of the last entry that this node has appended, committed or
    /// not.
    pub fn appended(&self) -> Receiver<u64> {
        self.machine.store().appended()
    }

    /// Entries after the applied ones that are in memory, up to about `limit`
    /// bytes. They will probably be committed, but may still be replaced, and
    /// some of their transactions may turn out to have no effect.
    pub fn unapplied_entries(&self, limit: usize) -> Vec<LogEntry> {
        let applied = self.state().applied;
        let recent = self.machine.store().recent(applied.0 + 1, limit);
        let expected = |entry: raft::Entry| LogEntry {
            index: Index(entry.log_id.index),
            term: Term(entry.log_id.leader_id.term),
            command: raft::command(&entry).cloned(),
            time: raft::time(&entry),
            skip: Vec::new(),
            reverted: false,
        };
        recent.into_iter().map(expected).collect()
    }

    /// The chunks that apply before the writes of an entry.
    pub fn chunks(&self, chunked: Option<&ChunkList>) -> Option<Arc<dyn ChunkReader>> {
        let chunked = chunked?;
        Some(LogChunks::of(self.machine.store(), chunked))
    }

    /// The leader, as far as this node knows.
    pub fn leadership(&self) -> Leadership {
        *self.leadership.borrow()
    }

    /// The leader and term, as they change.
    pub fn watch_leadership(&self) -> Receiver<Leadership> {
        self.leadership.clone()
    }

    /// Whether this member believes that it leads. Only [`Log::prove_leadership`] is certain.
    pub fn is_leader(&self) -> bool {
        self.leadership().leads
    }

    /// The node that leads, as far as this member knows; `None` during an election.
    pub fn leader(&self) -> Option<NodeId> {
        self.leadership().leader
    }

    /// The latest Raft term that this member knows.
    pub fn term(&self) -> Term {
        self.leadership().term
    }

    /// Whether this member is cut off, as it changes.
    pub fn connectivity(&self) -> Receiver<Connectivity> {
        self.connectivity.subscribe()
    }

    /// Waits until this member is cut off, and returns the error for its clients.
    pub async fn cut_off(&self) -> Error {
        let mut connectivity = self.connectivity();
        loop {
            if let Err(error) = connectivity.borrow_and_update().check() {
                return error;
            }
            // This object has the sender.
            let _ = connectivity.changed().await;
        }
    }

    /// Whether another node leads, reaches this one, and has said that it has a majority.
    pub fn follows_leader(&self) -> bool {
        let called = self
            .leader()
            .and_then(|leader| self.node.neighbours.last_call(leader));
        called.is_some_and(|at| self.runtime.now().since(at) < UNREACHED_MAX.get())
            && self.election.follows.load(Ordering::Acquire)
    }

    /// Checks in the background whether the leader still leads, because a client waits for it.
    pub fn suspect_leader(&self) {
        let requests = &self.election.requests;
        requests.ask(&requests.suspects);
    }

    /// Frees the memory of recent entries, because the group is idle.
    pub fn release_memory(&self) {
        self.machine.store().release_memory();
    }

    /// Lets all nodes delete the entries up to `truncation_index`, or fewer if open
    /// transactions have chunks there. Returns when this node has deleted them.
    pub async fn compact(&self, truncation_index: Index) -> Result<()> {
        if truncation_index <= self.state().truncation_index {
            return Ok(());
        }
        self.propose(Command::TruncateLog(truncation_index))
            .await?
            .answer
            .check()?;
        self.forget(self.state().truncation_index).await
    }

    /// Waits until openraft's state meets a condition, and returns that state.
    async fn wait_for_metrics(
        &self,
        condition: impl Fn(&RaftMetrics<Group>) -> bool + Send,
    ) -> Result<RaftMetrics<Group>> {
        let met = self.raft.metrics().wait_until(condition).await;
        met.map_err(|_| Error::unavailable("the log is shut down"))
    }

    /// Stores a snapshot of the applied state, unless the stored one reaches an index.
    async fn snapshot_up_to(&self, index: Index) -> Result<()> {
        let covered =
            |metrics: &RaftMetrics<Group>| metrics.snapshot.is_some_and(|id| id.index >= index.0);
        if !covered(&self.raft.metrics().borrow_watched()) {
            self.raft.trigger().snapshot().await.map_err(fatal)?;
            self.wait_for_metrics(covered).await?;
        }
        Ok(())
    }

    /// Stores a snapshot if the next opening would have to replay many entries.
    pub async fn shorten_replay(&self) {
        if let Some(index) = self.position().applied.0.checked_sub(REPLAYED_MAX) {
            // Without the snapshot, the opening only takes longer.
            drop(
                self.runtime
                    .timeout(SHUTDOWN_LIMIT, self.snapshot_up_to(Index(index)))
                    .await,
            );
        }
    }

    async fn forget(&self, truncation_index: Index) -> Result<()> {
        // A restart replays the entries after the snapshot, so the snapshot must come first.
        self.snapshot_up_to(truncation_index).await?;
        let purge = self.raft.trigger().purge_log(truncation_index.0).await;
        purge.map_err(fatal)?;
        let store = self.machine.store();
        store
            .forget_before(truncation_index.0 + 1)
            .await
            .map_err(fatal)
    }
}

fn outcome_unknown(reason: &str) -> Error {
    Error::new(
        SqlState::OUTCOME_UNKNOWN,
        format!("the outcome is unknown: {reason}"),
    )
}

fn compacted(from: Index) -> Error {
    Error::new(
        SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE,
        format!("the log no longer contains entry {from}"),
    )
}

/// The error if the log cannot continue.
fn fatal(error: impl std::fmt::Display) -> Error {
    Error::new(SqlState::IO_ERROR, error.to_string())
}

#[cfg(test)]
mod tests;
