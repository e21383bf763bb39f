//! The replicated log, based on openraft, which only this crate uses.
//!
//! [`Log::propose`] adds a [`Command`] to the log and returns when this node
//! has applied it. [`Log::state`] is the replicated state on this node.
//! Replication senders watch [`Log::applied`] and read entries with [`Log::entries`].
//! Each proposal is one entry; the sequencer combines transactions into
//! batches. Several proposals may be in progress at the same time.
//!
//! Entries remain readable until [`Log::compact`] raises the truncation index, which
//! is itself set by a log entry, so that all nodes delete the same entries.
//!
//! The state machine uses no endpoint, clock or random numbers, and never plans or runs a
//! statement.

pub mod command;
#[cfg(feature = "testing")]
pub mod fuzz;

mod apply;
mod budget;
mod chunks;
mod codec;
mod contact;
mod disk_space;
mod election;
mod fenced_term;
mod isolation;
mod leadership;
mod liveness;
mod membership;
mod network;
mod open;
mod openraft_machine;
mod raft;
mod recovery;
mod rollback;
mod sender;
mod snapshot;
mod start;
mod state_machine;
mod store;
mod witness;

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt;
use futures::future::BoxFuture;
use openraft::error::{ClientWriteError, RaftError};
use openraft::{BasicNode, Raft};
use pyql_base::error::{Error, Result, SqlState};
use pyql_base::runtime::{Instant, Runtime, TaskSet};
use pyql_catalog::budget::Limit;
use pyql_catalog::group::Format;
use pyql_types::chunk::ChunkReader;
use pyql_types::id::{Boot, ClusterId, Index, NodeId, Term, TransactionId, UserId};
use pyql_types::idempotency::Relayed;
use tokio::sync::watch;

use self::budget::SchemaSizes;
use self::chunks::LogChunks;
use self::command::{Answer, ChunkList, Command};
use self::contact::Contacts;
use self::disk_space::CHECK_INTERVAL;
use self::election::ElectionState;
use self::isolation::Liveness;
use self::leadership::FencedTerm;
use self::network::Network;
use self::raft::{Group, Proposal};
use self::state_machine::StateMachine;
use self::store::Identity;
use self::witness::Witness;

pub use apply::{FencingEntry, LoggedRecord, ReplicatedState, Signals, preview};
pub use budget::encoded_size;
pub use isolation::Isolation;
pub use leadership::Leadership;
pub use network::{Call, PendingAnswer, Transport, no_transport};
pub use recovery::StoppedLog;
pub use start::LogConfig;

/// The maximum size of a command: far more than a sequencer puts into one
/// entry, but small enough for the memory of all nodes.
const MAX_COMMAND_BYTES: usize = 8 << 20;

/// The time limit for a single voter to become leader after its start.
const FIRST_LEAD_LIMIT: Duration = Duration::from_secs(10);

/// The time limit for the log's tasks to end at shutdown.
const SHUTDOWN_LIMIT: Duration = Duration::from_secs(5);

/// The replicated log on this node. Clones share everything except the fencing entry under which
/// they propose.
#[derive(Clone)]
pub struct Log {
    runtime: Runtime,
    identity: Identity,
    boot: Boot,
    raft: Raft<Group>,
    machine: StateMachine,
    found_end: Index,
    leadership: watch::Receiver<Leadership>,
    hearing: Arc<ElectionState>,
    contacts: Arc<Contacts>,
    witness: Arc<Witness>,
    liveness: Arc<Liveness>,
    /// Held from the check of a command until it is applied, so that the next check counts it.
    budget: Arc<tokio::sync::Mutex<SchemaSizes>>,
    /// The fenced term under which this handle proposes.
    fenced_term: Option<Arc<FencedTerm>>,
    tasks: TaskSet,
}

/// Another node, as the leader sees it.
#[derive(Clone, Copy, Debug)]
pub struct Follower {
    /// The number of log entries that the follower lacks, if it has reported its position.
    pub behind: Option<u64>,
    pub answered: Option<Instant>,
}

/// The result of a proposal that is committed and applied on this node.
#[derive(Clone, Debug, PartialEq)]
pub struct Proposed {
    pub index: Index,
    pub term: Term,
    pub answer: Answer,
}

/// A committed entry, for replication senders.
#[derive(Clone, Debug)]
pub struct LogEntry {
    pub index: Index,
    pub term: Term,
    /// The command; `None` for entries of Raft itself.
    pub command: Option<Arc<Command>>,
    /// When the leader proposed the entry, by its clock, in microseconds since 1970. `None` if the
    /// proposal was not fenced.
    pub time: Option<i64>,
    /// The transactions of the entry that have no effect: duplicates, refused ones, and those
    /// named by a [`Command::Skip`] that was applied before the entry was read.
    pub skip: Vec<TransactionId>,
    /// Whether the entry is a schema change that was reverted.
    pub reverted: bool,
}

impl Log {
    /// Whether a directory has a log.
    pub fn exists(runtime: &Runtime, directory: &Path) -> bool {
        store::exists(&runtime.disk(), directory)
    }

    pub fn node(&self) -> NodeId {
        NodeId(self.identity.node)
    }

    /// The random number that identifies this start of the node.
    pub fn boot(&self) -> Boot {
        self.boot
    }

    pub fn group(&self) -> uuid::Uuid {
        self.identity.group
    }

    /// Adds a command to the log and waits until this node has applied it.
    ///
    /// After an error of kind `Unavailable` the command has no effect; after
    /// `OutcomeUnknown` (08007) it may still take effect. A command that is too
    /// large fails with 54000, and one for which the disk has no space with
    /// 53100, both without effect. A refusal is not an error here: see
    /// [`Answer`]. Dropping the future does not cancel the proposal.
    pub async fn propose(&self, command: Command) -> Result<Proposed> {
        self.propose_for(command, None).await
    }

    /// Like [`Log::propose`], with an idempotency record for the request unless the command is
    /// refused.
    pub fn propose_for(
        &self,
        command: Command,
        request: Option<Relayed>,
    ) -> BoxFuture<'_, Result<Proposed>> {
        Box::pin(async move {
            self.check_leading()?;
            if command.format() > Format::OLDEST {
                self.state().catalog.require_format(command.format())?;
            }
            let time = Some(self.runtime.unix_micros());
            let proposal = Proposal::new(command, self.fencing_index(), request, time);
            let proposal = proposal.map_err(|error| Error::internal(error.to_string()))?;
            if proposal.size() > MAX_COMMAND_BYTES {
                return Err(Error::new(
                    SqlState::PROGRAM_LIMIT_EXCEEDED,
                    format!("one log entry holds at most {MAX_COMMAND_BYTES} bytes"),
                ));
            }
            let mut budget = None;
            if SchemaSizes::concerns(&proposal.command) {
                let budget = budget.insert(self.budget.lock().await);
                self.check_leading()?;
                budget.check(&self.state().catalog, &proposal.command, proposal.size())?;
            }
            if proposal.command.adds_data() {
                self.check_other_disks()?;
                self.machine.store().room().take(proposal.size())?;
            }
            let appended = proposal.appended.clone();
            let written = tokio::select! {
                biased;
                written = self.raft.client_write(proposal) => written,
                reason = self.cut_off() => return Err(outcome_unknown(reason.message())),
            };
            match written.inspect_err(|_| self.end_fenced_term()) {
                Ok(done) => Ok(Proposed {
                    index: Index(done.log_id.index),
                    term: Term(done.log_id.leader_id.term),
                    answer: done.data,
                }),
                // Other nodes may have received an entry that was appended here,
                // even if this node has removed it again.
                Err(error) if appended.get() => Err(outcome_unknown(&client_message(&error))),
                Err(error) => Err(Error::unavailable(client_message(&error))),
            }
        })
    }

    /// The replicated state of this node.
    pub fn state(&self) -> Arc<ReplicatedState> {
        self.machine.state()
    }

    /// Passes the replicated state of this node to `read`. Unlike
    /// [`Log::state`], this changes no counter that all threads share.
    pub fn with_state<T>(&self, read: impl FnOnce(&ReplicatedState) -> T) -> T {
        self.machine.with_state(read)
    }

    /// The idempotency record of the transaction with a client's request id, if it is remembered.
    pub fn record_of_client(&self, cluster: ClusterId, request: u128) -> Option<LoggedRecord> {
        #[cfg(any(test, feature = "testing"))]
        if pyql_base::runtime::Rule::Idempotency.is_off() {
            return None;
        }
        self.machine
            .with_idempotency_table(|it| it.of_client(cluster, request))
    }

    /// Passes the advisory locks and recent notifications of a data cluster to `read`.
    pub fn with_signals<T>(&self, cluster: ClusterId, read: impl FnOnce(&Signals) -> T) -> T {
        self.machine
            .with_idempotency_table(|it| it.with_signals(cluster, read))
    }

    /// The last idempotency record of a relayed session. Fails with 08007 if there may have been
    /// one after the entry `since` that is not remembered.
    pub fn record_of_session(&self, session: u64, since: Index) -> Result<Option<LoggedRecord>> {
        self.machine
            .with_idempotency_table(|it| it.of_session(session, since))
            .ok_or_else(|| outcome_unknown("the log does not remember the request"))
    }

    /// The index of the last entry applied here, as it changes. The state is
    /// published before the index.
    pub fn applied(&self) -> watch::Receiver<Index> {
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
        let found = self.machine.store().bytes_after(bytes, entries).await;
        found.map(Index).map_err(fatal)
    }

    /// The size in bytes of the readable entries up to `to`.
    pub async fn size_up_to(&self, to: Index) -> Result<u64> {
        let store = self.machine.store();
        store.size_up_to(to.0).await.map_err(fatal)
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
            Err(error) => return Err(fatal(error)),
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
    pub fn appended(&self) -> watch::Receiver<u64> {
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
    pub fn watch_leadership(&self) -> watch::Receiver<Leadership> {
        self.leadership.clone()
    }

    pub fn is_leader(&self) -> bool {
        self.leadership().leads
    }

    pub fn leader(&self) -> Option<NodeId> {
        self.leadership().leader
    }

    pub fn term(&self) -> Term {
        self.leadership().term
    }

    /// The voters and their addresses.
    pub fn voters(&self) -> BTreeMap<NodeId, String> {
        voters(&self.raft)
    }

    /// The nodes to which this one sends the log; none unless it leads.
    pub fn followers(&self) -> BTreeMap<NodeId, Follower> {
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow();
        let end = metrics.last_log_index.unwrap_or_default();
        let follower = |(id, reached): (&u64, &Option<openraft::LogId<u64>>)| {
            let follower = Follower {
                behind: reached.map(|reached| end.saturating_sub(reached.index)),
                answered: self.contacts.last_answer(*id),
            };
            (NodeId(*id), follower)
        };
        let replication = metrics.replication.iter().flatten().map(follower);
        let own = self.node();
        replication.filter(|(id, _)| *id != own).collect()
    }

    /// Handles a call from another node, received through its [`Transport`].
    pub fn receive<'a>(&'a self, body: &'a [u8]) -> BoxFuture<'a, Option<Vec<u8>>> {
        Box::pin(async move {
            let own = (self.identity, self.boot);
            network::receive(&self.raft, own, &self.hearing, &self.witness, body).await
        })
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

    /// Waits until the log cannot continue and returns the reason. The node
    /// must then stop. Never returns while the log works.
    pub async fn failed(&self) -> Error {
        // These close when openraft ends. Its other metrics change with every entry.
        let mut rare = self.raft.server_metrics();
        while rare.changed().await.is_ok() {}
        let reason = self.raft.metrics().borrow().running_state.clone().err();
        match reason {
            Some(reason) => fatal(format!("the log has failed: {reason}")),
            None => fatal("the log has ended"),
        }
    }

    /// Stops the log on this node. The outcome of unanswered proposals is
    /// unknown.
    pub async fn shutdown(&self) {
        self.tasks.shutdown(SHUTDOWN_LIMIT).await;
        if let Err(error) = self.raft.shutdown().await {
            tracing::error!(%error, "the log did not shut down properly");
        }
        self.machine.store().close().await;
    }

    /// Forms a new group of this node alone if there is none. Ensures that the
    /// only voter leads.
    async fn lead_alone(&self, config: &LogConfig) -> Result<()> {
        let initialized = self.raft.is_initialized().await.map_err(fatal)?;
        if !initialized {
            let alone = BTreeMap::from([(config.node, config.address.clone())]);
            self.form(&alone).await?;
        }
        if self.voters().keys().any(|it| *it != config.node) {
            return Ok(());
        }
        // No other node can lead, so there is no reason to wait for the
        // election time-out.
        self.raft.trigger().elect().await.map_err(fatal)?;
        let mut leadership = self.watch_leadership();
        let leads = leadership.wait_for(|leadership| leadership.leads);
        match self.runtime.timeout(FIRST_LEAD_LIMIT, leads).await {
            Ok(Ok(_)) => {}
            _ => {
                return Err(Error::unavailable(
                    "the only node did not become the leader",
                ));
            }
        }
        self.prove_leadership().await.map(|_| ())
    }

    fn watch_elections(&self, network: Network) {
        let log = self.clone();
        let others = move || {
            let mut voters = log.voters();
            voters
                .remove(&log.node())
                .filter(|_| !log.is_rolled_back())?;
            let others = voters.into_iter().map(|(id, address)| {
                let other = (!log.is_quiet(id)).then(|| network.connection(id.0, address));
                async move { other?.pulse().await }.boxed()
            });
            Some(others.collect())
        };
        election::watch(self.raft.clone(), self.hearing.clone(), others, &self.tasks);
    }

    /// Deletes entries on this node when the replicated truncation index has passed them.
    fn watch_truncation_index(self: &Arc<Log>) {
        let log = Arc::downgrade(self);
        let token = self.tasks.token().clone();
        let mut deletable = self.machine.deletable();
        self.tasks.spawn("log-truncation", async move {
            loop {
                let changed = async { deletable.changed().await.is_ok() };
                let goes_on = tokio::select! {
                    biased;
                    () = token.cancelled() => false,
                    changed = changed => changed,
                };
                let Some(log) = log.upgrade().filter(|_| goes_on) else {
                    return;
                };
                let truncation_index = log.state().truncation_index;
                if log.first_index() > truncation_index {
                    continue;
                }
                tokio::select! {
                    biased;
                    () = token.cancelled() => return,
                    forgotten = log.forget(truncation_index) => {
                        if let Err(error) = forgotten {
                            tracing::warn!(%error, "the log could not be compacted");
                        }
                    }
                }
            }
        });
    }

    /// Fails with 53100 while writes are refused because the disk is full.
    pub fn check_disk_space(&self) -> Result<()> {
        self.machine.store().room().check()
    }

    /// The free and the total bytes of the log's disk, if they are known.
    pub fn disk_bytes(&self) -> Option<[u64; 2]> {
        self.machine.store().room().bytes()
    }

    /// The value of a limit for the data clusters of an owner. The default for storage depends
    /// on this node's disk.
    pub fn limit(&self, limit: Limit, owner: UserId) -> Option<u64> {
        let disk = self.disk_bytes().map(|[_, total]| total);
        self.with_state(|state| state.catalog.limit(limit, owner, disk))
    }

    /// Checks the free disk space at intervals.
    fn watch_disk_space(&self) {
        let runtime = self.runtime.clone();
        let room = self.machine.store().room().clone();
        let token = self.tasks.token().clone();
        let hearing = self.hearing.clone();
        self.tasks.spawn("log-room", async move {
            loop {
                hearing.set_full_disk(room.check().is_err());
                tokio::select! {
                    biased;
                    () = token.cancelled() => return,
                    () = runtime.sleep(CHECK_INTERVAL) => room.check_disk(),
                }
            }
        });
    }

    async fn forget(&self, truncation_index: Index) -> Result<()> {
        let mut metrics = self.raft.metrics();
        let covered = |metrics: &openraft::RaftMetrics<u64, BasicNode>| {
            metrics
                .snapshot
                .is_some_and(|id| id.index >= truncation_index.0)
        };
        let snapshot_is_there = covered(&metrics.borrow());
        if !snapshot_is_there {
            self.raft.trigger().snapshot().await.map_err(fatal)?;
            let built = metrics.wait_for(covered).await;
            built.map_err(|_| Error::unavailable("the log is shut down"))?;
        }
        let purge = self.raft.trigger().purge_log(truncation_index.0).await;
        purge.map_err(fatal)?;
        let store = self.machine.store();
        store
            .forget_before(truncation_index.0 + 1)
            .await
            .map_err(fatal)
    }
}

fn voters(raft: &Raft<Group>) -> BTreeMap<NodeId, String> {
    let metrics = raft.metrics();
    let membership = metrics.borrow().membership_config.clone();
    let address = |id: u64| {
        let node = membership.membership().get_node(&id);
        node.map(|it| it.addr.clone())
    };
    let voters = membership.voter_ids();
    voters
        .map(|id| (NodeId(id), address(id).unwrap_or_default()))
        .collect()
}

/// The message for the client whose proposal failed.
fn client_message(error: &RaftError<u64, ClientWriteError<u64, BasicNode>>) -> String {
    match error {
        RaftError::APIError(ClientWriteError::ForwardToLeader(forward)) => {
            match forward.leader_id {
                Some(leader) => format!("this node is not the leader, node {leader} is"),
                None => "no leader is known".to_owned(),
            }
        }
        other => other.to_string(),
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
