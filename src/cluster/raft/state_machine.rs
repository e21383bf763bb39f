//! The state machine, which applies entries and publishes its state to the rest of the node.
//!
//! The state is in memory. The log and its last
//! snapshot are durable. At start the snapshot is loaded, and the entries
//! after it are replayed.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use arc_swap::ArcSwap;
use openraft::EntryPayload;
use parking_lot::Mutex;
use pyql_base::invariant;
use pyql_base::invariant::Violation;
use pyql_base::runtime::Runtime;
use pyql_catalog::group::Format;
use pyql_types::id::{Index, Term, TransactionId};
use tokio::sync::watch;

use super::apply::{CommandMachine, IdempotencyTable, ReplicatedState};
use super::codec;
use super::command::Answer;
use super::raft::{Entry, LogId, Membership, SnapshotMeta, command};
use super::store::{Step, Store};

/// The size of the entries that are read at once when the log is replayed.
const REPLAY_BYTES: usize = 4 << 20;

/// The number of entries after which a snapshot is taken even without a compaction, so that a start
/// does not replay all that is kept for external replicas.
pub(super) const SNAPSHOT_EVERY: u64 = 16_384;

/// A handle to the replicated state. Cheap to clone.
#[derive(Clone)]
pub(super) struct StateMachine(Arc<Inner>);

struct Inner {
    runtime: Runtime,
    store: Store,
    contents: Mutex<MachineContents>,
    published: ArcSwap<ReplicatedState>,
    applied: watch::Sender<Index>,
    /// Signals each applied entry while entries below the truncation index remain to be deleted,
    /// and when a snapshot is due.
    deletable: watch::Sender<()>,
    /// Set when openraft has started. Before that it needs only the metadata of
    /// the snapshot.
    running: AtomicBool,
    /// See [`StateMachine::check_roles_in`].
    #[cfg(debug_assertions)]
    system: std::sync::OnceLock<StateMachine>,
}

/// The state machine with the position and membership that openraft needs,
/// after one entry.
#[derive(Clone, Default)]
pub(super) struct MachineContents {
    pub(super) machine: CommandMachine,
    pub(super) applied: Option<LogId>,
    pub(super) membership: Membership,
}

impl StateMachine {
    /// Loads the stored snapshot.
    pub(super) async fn load(runtime: &Runtime, store: &Store) -> Result<StateMachine, String> {
        let contents = match store.snapshot().await? {
            Some((meta, state)) => MachineContents::decode(&meta, &state)?,
            None => MachineContents::default(),
        };
        let state = contents.machine.state();
        let applied = watch::Sender::new(state.applied);
        Ok(StateMachine(Arc::new(Inner {
            runtime: runtime.clone(),
            store: store.clone(),
            contents: Mutex::new(contents),
            published: ArcSwap::from_pointee(state),
            applied,
            deletable: watch::Sender::new(()),
            running: AtomicBool::new(false),
            #[cfg(debug_assertions)]
            system: std::sync::OnceLock::new(),
        })))
    }

    /// Applies the stored entries that are known to be committed. openraft would read 64 entries at
    /// once whatever their size, which can take more memory than the node has.
    pub(super) async fn replay(&self) -> Result<(), String> {
        let store = self.store();
        let end = store.committed().map_or(0, |committed| committed.index + 1);
        let mut next = self.last_applied().map_or(0, |applied| applied.index + 1);
        while next < end {
            let entries = store.entries(next, end - 1, REPLAY_BYTES).await?;
            next += entries.len() as u64;
            self.apply_entries(entries)?;
        }
        Ok(())
    }

    pub(super) fn set_running(&self) {
        self.0.running.store(true, Ordering::Release);
    }

    pub(super) fn is_running(&self) -> bool {
        self.0.running.load(Ordering::Acquire)
    }

    pub(super) fn runtime(&self) -> &Runtime {
        &self.0.runtime
    }

    pub(super) fn store(&self) -> &Store {
        &self.0.store
    }

    pub(super) fn state(&self) -> Arc<ReplicatedState> {
        self.0.published.load_full()
    }

    pub(super) fn with_state<T>(&self, read: impl FnOnce(&ReplicatedState) -> T) -> T {
        read(&self.0.published.load())
    }

    pub(super) fn applied(&self) -> watch::Receiver<Index> {
        self.0.applied.subscribe()
    }

    pub(super) fn deletable(&self) -> watch::Receiver<()> {
        self.0.deletable.subscribe()
    }

    pub(super) fn with_idempotency_table<T>(&self, read: impl FnOnce(&IdempotencyTable) -> T) -> T {
        read(&self.0.contents.lock().machine.idempotency_records)
    }

    /// Evicts idempotency records until they take at most this much memory.
    pub(super) fn shrink_records(&self, bytes: usize) {
        let mut contents = self.0.contents.lock();
        contents.machine.idempotency_records.shrink_to(bytes);
    }

    /// Returns a copy of the current contents.
    pub(super) fn contents(&self) -> MachineContents {
        self.0.contents.lock().clone()
    }

    /// For each entry, the transactions that have no effect, and whether it is
    /// a schema change that was reverted.
    pub(super) fn skipped(&self, entries: &[Entry]) -> Vec<(Vec<TransactionId>, bool)> {
        let contents = self.0.contents.lock();
        let skipped = |entry: &Entry| {
            let index = Index(entry.log_id.index);
            let command = command(entry).map(Arc::as_ref);
            (
                contents.machine.skipped(index, command),
                contents.machine.is_skipped_change(index, command),
            )
        };
        entries.iter().map(skipped).collect()
    }

    /// Replaces everything by the state of another node.
    pub(super) fn replace(&self, contents: MachineContents) {
        *self.0.contents.lock() = contents;
        self.publish();
    }

    pub(super) fn last_applied(&self) -> Option<LogId> {
        self.0.contents.lock().applied
    }

    /// The last applied entry, and the membership after it.
    pub(super) fn position(&self) -> (Option<LogId>, Membership) {
        let contents = self.0.contents.lock();
        (contents.applied, contents.membership.clone())
    }

    /// Applies committed entries, and publishes the state after the last one. Stops before an entry
    /// that violates an invariant.
    pub(super) fn apply_entries(
        &self,
        entries: impl IntoIterator<Item = Entry>,
    ) -> Result<Vec<Answer>, Violation> {
        let answers = {
            let mut contents = self.0.contents.lock();
            let apply = |entry: Entry| -> Result<Answer, Violation> {
                let after = contents.applied;
                let next = entry.log_id;
                self.store().check(Step::Apply { after, next })?;
                invariant!(
                    command(&entry).is_none_or(|command| command.format() <= Format::own()),
                    "entry {next} was proposed before all nodes knew its format"
                )?;
                #[cfg(debug_assertions)]
                let entry = self.with_checked_roles(&contents, entry);
                Ok(contents.apply(&entry))
            };
            entries.into_iter().map(apply).collect()
        };
        self.publish();
        answers
    }

    fn publish(&self) {
        let state = self.0.contents.lock().machine.state();
        let applied = state.applied;
        let truncation_index = state.truncation_index;
        self.0.published.store(Arc::new(state));
        let before = self.0.applied.send_replace(applied);
        if truncation_index > Index(0) && self.0.store.first() <= truncation_index.0
            || before.0 / SNAPSHOT_EVERY != applied.0 / SNAPSHOT_EVERY
        {
            self.0.deletable.send_replace(());
        }
    }
}

/// The flaw that `Rule::EntrySuffices` rules out.
#[cfg(debug_assertions)]
impl StateMachine {
    /// Makes this state machine ignore schema changes that name a role which `system` lacks.
    pub(super) fn check_roles_in(&self, system: &StateMachine) {
        self.0.system.get_or_init(|| system.clone());
    }

    fn with_checked_roles(&self, contents: &MachineContents, mut entry: Entry) -> Entry {
        if let Some(system) = self.0.system.get()
            && let Some(super::command::Command::Schema(change)) = command(&entry).map(Arc::as_ref)
            && let Some(cluster) = contents.machine.state().cluster
            && let Ok(schema) = cluster.schema.apply(&change.all_changes())
            && schema.named_roles().any(|role| {
                let users = &system.state().catalog.users;
                matches!(role, pyql_catalog::privilege::Role::User(id) if !users.contains_key(&id))
            })
        {
            entry.payload = EntryPayload::Blank;
        }
        entry
    }
}

impl MachineContents {
    pub(super) fn decode(meta: &SnapshotMeta, state: &[u8]) -> Result<MachineContents, String> {
        let machine = codec::decode(state)
            .map_err(|error| format!("the snapshot cannot be read: {error}"))?;
        Ok(MachineContents {
            machine,
            applied: meta.last_log_id,
            membership: meta.last_membership.clone(),
        })
    }

    fn apply(&mut self, entry: &Entry) -> Answer {
        self.applied = Some(entry.log_id);
        if let EntryPayload::Membership(membership) = &entry.payload {
            self.membership = Membership::new(Some(entry.log_id), membership.clone());
        }
        let index = Index(entry.log_id.index);
        let term = Term(entry.log_id.leader_id.term);
        let (fencing_index, request) = match &entry.payload {
            EntryPayload::Normal(proposal) => (proposal.fencing_index, proposal.request),
            EntryPayload::Blank | EntryPayload::Membership(_) => (None, None),
        };
        let command = command(entry).map(Arc::as_ref);
        let answer = self.machine.apply(index, term, fencing_index, command);
        if let Some(request) = request
            && answer.refused.is_none()
        {
            self.machine
                .idempotency_records
                .note_catalog_change(index, request);
        }
        answer
    }
}
