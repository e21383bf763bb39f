//! Open transactions. The leader keeps their locks and the rows that they have
//! written.
//!
//! No engine holds a transaction open for a client. `evaluate` runs the
//! statements and collects their rows in [`WriteSet`], and COMMIT logs all of
//! them at once.

mod commit;
pub(crate) mod exported;
mod rows;
mod savepoint;
mod yielding;

use std::sync::Arc;
use std::time::Duration;

use pyql_base::error::{Error, Result, SqlState};
use pyql_catalog::schema::Schema;
use pyql_endpoint::{FollowerSnapshot, SnapshotId};
use pyql_parser::command::Isolation;
use pyql_transaction::conversion::TableConversion;
use pyql_transaction::error::{StatementError, cancelled, lock_timed_out};
use pyql_transaction::lock::{Acquired, ChangeWatch, Contended, LockKey, Mode, Owner};
use pyql_transaction::prefetched::Prefetched;
use pyql_transaction::read_set::ReadSet;
use pyql_transaction::sequence::OwnSequences;
use pyql_transaction::state::{
    DeferredConstraints, SchemaDraft, SerializableReads, TransactionLocks, WrittenRows,
};
use pyql_transaction::temporary::{Temporary, Uncommitted};
use pyql_transaction::write_set::WriteSet;
use pyql_types::id::{Incarnation, Index, SchemaVersion, TableId, UserId};
use tokio_util::sync::CancellationToken;

use super::builds::Build;
use super::cluster::DataCluster;
use super::replica::ReplicaHandle;
use super::replica_choice::ChosenReplica;
use commit::AtCommit;
pub use commit::cannot_prepare;
use savepoint::Savepoint;
pub use savepoint::UndoPoint;

/// A transaction that has not ended yet. Dropping it rolls it back.
pub struct OpenTransaction {
    /// The data cluster in which the transaction runs.
    pub cluster: Arc<DataCluster>,
    options: Options,
    locks: TransactionLocks,
    prefetched: Option<Box<Prefetched>>,
    draft: SchemaDraft,
    builds: Vec<Build>,
    rows: WrittenRows,
    temporary: Option<Uncommitted>,
    constraints: DeferredConstraints,
    reads: SerializableReads,
    sequences: Arc<OwnSequences>,
    at_commit: AtCommit,
    snapshot: Option<Snapshot>,
    exported: Vec<Arc<Snapshot>>,
    savepoints: Vec<Savepoint>,
}

/// What the session has chosen for a transaction.
struct Options {
    user: Option<UserId>,
    replica: Option<ChosenReplica>,
    isolation: Isolation,
    read_only: bool,
}

/// A snapshot that a transaction holds open on a replica.
#[derive(Clone)]
pub struct HeldSnapshot {
    /// The replica that holds the snapshot.
    pub handle: Arc<ReplicaHandle>,
    /// The name of the snapshot on that replica.
    pub id: SnapshotId,
    /// The last log entry that the snapshot contains.
    pub index: Index,
    /// The replica's incarnation. The snapshot is lost if that changes.
    pub incarnation: Incarnation,
    /// Whether only one statement reads it, which can begin again with another.
    pub is_of_statement: bool,
}

struct Snapshot {
    held: HeldSnapshot,
    /// The schema at the time of the snapshot.
    schema: Arc<Schema>,
    /// Keeps recording changed keys while the snapshot is open. Without it, conflicts cannot be
    /// found, and the transaction must not write.
    watch: Option<ChangeWatch>,
    closer: Arc<SnapshotCloser>,
}

/// Closes a snapshot on its replica when the transaction ends.
pub struct SnapshotCloser {
    cluster: Arc<DataCluster>,
    held: HeldSnapshot,
}

impl SnapshotCloser {
    /// Takes over the duty to close a snapshot.
    pub fn new(cluster: &Arc<DataCluster>, held: &HeldSnapshot) -> SnapshotCloser {
        SnapshotCloser {
            cluster: cluster.clone(),
            held: held.clone(),
        }
    }
}

impl Drop for SnapshotCloser {
    fn drop(&mut self) {
        let held = self.held.clone();
        self.cluster.tasks.spawn("close snapshot", async move {
            held.handle.endpoint.close_snapshot(held.id).await;
        });
    }
}

/// Limits on waiting for a lock.
#[derive(Clone)]
pub struct WaitLimits {
    /// Ends the wait with `query_canceled` (57014).
    pub cancel: CancellationToken,
    /// `lock_timeout`; `None` if only the statement's own timeout applies.
    pub lock_timeout: Option<Duration>,
    /// The owner of the session's advisory locks, which can be part of a deadlock.
    pub session: Owner,
}

impl WaitLimits {
    /// Waits for a lock until the statement is cancelled or `lock_timeout` is over.
    pub async fn wait<T>(
        &self,
        cluster: &DataCluster,
        lock: impl Future<Output = Result<T>>,
    ) -> Result<T> {
        tokio::select! {
            biased;
            locked = lock => locked,
            () = self.cancel.cancelled() => Err(cancelled()),
            // The locks of aborted tasks are never released.
            () = cluster.replicas.stopped().cancelled() => {
                Err(Error::unavailable("this node no longer leads"))
            }
            () = lock_timeout(cluster, self.lock_timeout) => Err(lock_timed_out()),
        }
    }
}

impl OpenTransaction {
    /// Begins a transaction of the system itself, without locks or a snapshot.
    pub fn new(
        cluster: Arc<DataCluster>,
        isolation: Isolation,
        read_only: bool,
    ) -> OpenTransaction {
        OpenTransaction {
            locks: TransactionLocks::new(&cluster.locks),
            prefetched: None,
            cluster,
            options: Options {
                user: None,
                replica: None,
                isolation,
                read_only,
            },
            draft: SchemaDraft::default(),
            builds: Vec::new(),
            rows: WrittenRows::default(),
            temporary: None,
            constraints: DeferredConstraints::default(),
            reads: SerializableReads::default(),
            sequences: Arc::default(),
            at_commit: AtCommit::default(),
            snapshot: None,
            exported: Vec::new(),
            savepoints: Vec::new(),
        }
    }

    /// The transaction's identity in the lock manager.
    pub fn owner(&self) -> Owner {
        self.locks.owner()
    }

    /// Whether the transaction has locked any key or table.
    pub fn holds_locks(&self) -> bool {
        self.cluster.locks.mark(self.owner()) > 0
    }

    /// The user whose access is checked again at COMMIT; `None` for the system itself.
    pub fn user(&self) -> Option<UserId> {
        self.options.user
    }

    /// The replica that must hold the snapshot; `None` if any may.
    pub fn chosen_replica(&self) -> Option<ChosenReplica> {
        self.options.replica
    }

    /// The isolation level, which decides whether the statements share a snapshot.
    pub fn isolation(&self) -> Isolation {
        self.options.isolation
    }

    /// Whether only temporary tables may be written.
    pub fn is_read_only(&self) -> bool {
        self.options.read_only
    }

    /// The uncommitted schema changes.
    pub fn draft(&self) -> &SchemaDraft {
        &self.draft
    }

    /// The work that replicas do in advance for the schema changes.
    pub fn builds(&self) -> &[Build] {
        &self.builds
    }

    /// The sequences that the transaction has created or restarted.
    pub fn sequences(&self) -> &Arc<OwnSequences> {
        &self.sequences
    }

    /// Whether any rows were written, before or after the last schema change.
    pub fn has_written_rows(&self) -> bool {
        !self.rows.is_empty()
    }

    /// The uncommitted rows, with their memory and storage.
    pub fn rows(&self) -> &WrittenRows {
        &self.rows
    }

    /// Like [`Self::rows`], for accounting, freezing and protecting.
    pub fn rows_mut(&mut self) -> &mut WrittenRows {
        &mut self.rows
    }

    /// The uncommitted rows by table and key.
    pub fn write_set(&self) -> &WriteSet {
        self.rows.write_set()
    }

    /// Like [`Self::write_set`], for loading, scanning and truncating.
    pub fn write_set_mut(&mut self) -> &mut WriteSet {
        self.rows.write_set_mut()
    }

    /// The tables that are locked as a whole.
    pub fn locks(&self) -> &TransactionLocks {
        &self.locks
    }

    /// Like [`Self::locks`], for recording a table lock.
    pub fn locks_mut(&mut self) -> &mut TransactionLocks {
        &mut self.locks
    }

    /// The answers to lookups that were fetched in advance, if there may be any.
    pub fn prefetched(&self) -> Option<&Prefetched> {
        self.prefetched.as_deref()
    }

    /// Like [`Self::prefetched`], for adding answers and predicting keys.
    pub fn prefetched_mut(&mut self) -> &mut Prefetched {
        self.prefetched.get_or_insert_default()
    }

    /// Drops what was prefetched, unless a pipeline goes on. While answers are kept, the keys of all
    /// commits are recorded, so a transaction must not keep them when it waits for its client.
    pub fn end_prefetching(&mut self) {
        self.prefetched
            .take_if(|prefetched| !prefetched.predictor.expects_more());
    }

    /// The constraint checks that wait for COMMIT.
    pub fn constraints(&self) -> &DeferredConstraints {
        &self.constraints
    }

    /// Like [`Self::constraints`], for deferring a check.
    pub fn constraints_mut(&mut self) -> &mut DeferredConstraints {
        &mut self.constraints
    }

    /// Makes COMMIT fail if this user has lost access to the data cluster by then.
    pub fn run_as(&mut self, user: UserId) {
        self.options.user = Some(user);
    }

    /// Applies the setting `pyql.replica` to a snapshot that is not open yet.
    pub fn read_from(&mut self, replica: Option<ChosenReplica>) {
        self.options.replica = replica;
    }

    /// Applies SET TRANSACTION. `None` leaves a mode as it is.
    pub fn set_modes(&mut self, isolation: Option<Isolation>, read_only: Option<bool>) {
        let options = &mut self.options;
        options.isolation = isolation.unwrap_or(options.isolation);
        options.read_only = read_only.unwrap_or(options.read_only);
    }

    /// Shares the sequences of a statement that was set up before its transaction began.
    pub fn adopt_sequences(&mut self, sequences: Arc<OwnSequences>) {
        self.sequences = sequences;
    }

    /// Keeps a build alive until the transaction ends or is rolled back past this point.
    pub fn keep_build(&mut self, build: Build) {
        self.builds.push(build);
    }

    /// Takes the changes of temporary objects, which the caller commits once the log has the rest.
    pub fn take_temporary(&mut self) -> Option<Uncommitted> {
        self.temporary.take()
    }

    /// Lets the transaction change the temporary objects of its session.
    pub fn attach_temporary(&mut self, temporary: &Arc<Temporary>) {
        self.temporary = Some(Uncommitted::begin(temporary));
        self.write_set_mut().temporary = Some(temporary.clone());
    }

    /// Returns a stored schema with the temporary objects of the session.
    pub fn with_temporary(&self, stored: Arc<Schema>) -> Arc<Schema> {
        match &self.write_set().temporary {
            Some(temporary) => temporary.over(stored),
            None => stored,
        }
    }

    /// Records the schema with which a statement has written rows for the log, if any.
    pub fn note_schema(&mut self, schema: &Arc<Schema>) {
        // A statement that sees temporary tables may have written only to them.
        if schema.extends.is_none() || !self.write_set().is_empty() {
            self.draft.note_write(schema.stored());
        }
    }

    /// The snapshot that all statements of the transaction read, once it is open.
    pub fn snapshot(&self) -> Option<HeldSnapshot> {
        self.snapshot.as_ref().map(|snapshot| snapshot.held.clone())
    }

    /// Keeps a snapshot with this schema until the transaction ends. `watch` must have
    /// begun before it was opened; only a read-only transaction needs none.
    pub fn keep_snapshot(
        &mut self,
        mut held: HeldSnapshot,
        schema: Arc<Schema>,
        watch: Option<ChangeWatch>,
    ) {
        held.is_of_statement = false;
        self.snapshot = Some(Snapshot {
            closer: Arc::new(SnapshotCloser::new(&self.cluster, &held)),
            held,
            schema,
            watch,
        });
    }

    /// On a follower, describes the snapshot for the leader. It outlasts the transaction as long
    /// as the closer is kept.
    pub fn offer_snapshot(&self) -> Option<(FollowerSnapshot, Arc<SnapshotCloser>)> {
        let Snapshot {
            held,
            schema,
            closer,
            ..
        } = self.snapshot.as_ref()?;
        let offered = FollowerSnapshot {
            replica: held.handle.id,
            incarnation: held.incarnation,
            id: held.id,
            index: held.index,
            schema: schema.version,
        };
        Some((offered, closer.clone()))
    }

    /// What a serializable transaction has read; `None` at other levels. If any of it has changed
    /// since the snapshot, and the transaction writes, it fails at COMMIT.
    pub fn reads(&mut self) -> Option<&mut ReadSet> {
        (self.isolation() == Isolation::Serializable).then(|| {
            let watchers = &self.cluster.sequencer.watchers;
            self.reads.track(watchers)
        })
    }

    /// Records that keys of a table were looked up while they were locked.
    pub fn note_search(&mut self, table: TableId) {
        if self.isolation() == Isolation::Serializable && !table.is_temporary() {
            self.reads.note_search(table);
        }
    }

    /// Returns the schema of the replicas, which does not contain this
    /// transaction's own schema changes.
    pub fn stored_schema<'a>(&'a self, now: &'a Arc<Schema>) -> &'a Arc<Schema> {
        self.draft.base().unwrap_or(now.stored())
    }

    /// Returns the schema version for reading these tables. With a snapshot
    /// this is the snapshot's version. Fails with 40001 if one of the tables
    /// has changed since.
    pub fn read_version(&self, now: &Arc<Schema>, tables: &[TableId]) -> Result<SchemaVersion> {
        let now = self.stored_schema(now);
        let Some(snapshot) = &self.snapshot else {
            return Ok(now.version);
        };
        let then = &snapshot.schema;
        let same = |table: &TableId| then.table(*table) == now.table(*table);
        // The snapshot has the old schema, on which the plan can run only if its tables are
        // unchanged.
        if then.version == now.version || tables.iter().all(same) {
            Ok(then.version)
        } else {
            Err(StatementError::Replan.into_error())
        }
    }

    /// The last log entry that the snapshot contains; `None` without a snapshot.
    pub fn snapshot_index(&self) -> Option<Index> {
        self.snapshot
            .as_ref()
            .map(|snapshot| snapshot.closer.held.index)
    }

    /// Locks a key for this transaction. If the key has changed since the
    /// state given by `read_state`, returns [`LockOutcome::Stale`], and the caller must
    /// read it again. A transaction that reads one snapshot fails with 40001
    /// instead.
    pub async fn lock(
        &self,
        key: LockKey,
        mode: Mode,
        read_state: ReadState,
        contended: Contended,
        wait_limits: &WaitLimits,
    ) -> Result<LockOutcome> {
        // No other session can see a temporary table.
        if key.is_temporary() {
            return Ok(LockOutcome::Held);
        }
        let locks = &self.cluster.locks;
        let owners = (self.owner(), Some(wait_limits.session));
        let lock = locks.acquire_beside(owners, key, mode, contended);
        let locked = wait_limits.wait(&self.cluster, lock).await?;
        if locked == Acquired::Skipped {
            return Ok(LockOutcome::Skipped);
        }
        // Even a lock that was free may have been taken and released since the row was read.
        self.check_stale(key, mode, read_state)
    }

    /// Checks whether a locked key has changed since the state given by
    /// `read_state`.
    pub fn check_stale(
        &self,
        key: LockKey,
        mode: Mode,
        read_state: ReadState,
    ) -> Result<LockOutcome> {
        if key.is_temporary() {
            return Ok(LockOutcome::Held);
        }
        let locks = &self.cluster.locks;
        let fixed = self.snapshot_index();
        let index = match read_state {
            ReadState::Fresh => None,
            ReadState::Read(index) => fixed.or(Some(index)),
            ReadState::Snapshot => fixed,
        };
        let stale = index.is_some_and(|index| locks.changed_since(key, mode, index));
        match (stale, fixed) {
            // Reading again would show the same old row, and writing it would lose the other
            // update.
            (true, Some(_)) => Err(concurrent_update()),
            // READ COMMITTED goes on with the new version of the row.
            (true, None) => Ok(LockOutcome::Stale),
            _ => Ok(LockOutcome::Held),
        }
    }

    /// Whether the key has changed after the transaction's snapshot, if there
    /// is one.
    pub fn changed_since_snapshot(&self, key: LockKey) -> bool {
        let fixed = self.snapshot_index();
        fixed.is_some_and(|index| self.cluster.locks.changed_since(key, Mode::Update, index))
    }

    /// Returns the error for a constraint that a row of another transaction violates. If this one
    /// is SERIALIZABLE and has read the table without seeing that change, it is 40001: a repetition
    /// would see the row. `mode` tells which changes of the key count.
    pub fn violation(&self, table: TableId, key: LockKey, mode: Mode, error: Error) -> Error {
        if let Some(index) = self.snapshot_index()
            && self.reads.has(table)
            && self.cluster.locks.changed_since(key, mode, index)
        {
            let message =
                "could not serialize access due to read/write dependencies among transactions";
            return Error::new(SqlState::SERIALIZATION_FAILURE, message)
                .hint("The transaction might succeed if retried.");
        }
        error
    }

    /// Like [`OpenTransaction::violation`] for a unique or exclusion key. As in PostgreSQL, 40001
    /// also needs a concurrent SERIALIZABLE writer that has read the table.
    pub fn duplicate(&self, table: TableId, key: LockKey, error: Error) -> Error {
        if self.changed_since_snapshot(LockKey::readers(table)) {
            return self.violation(table, key, Mode::KeyShare, error);
        }
        error
    }

    /// Returns the conversions of a table's rows since the first schema change.
    pub fn conversions_of(&self, table: TableId) -> Vec<Arc<TableConversion>> {
        let conversions = self
            .draft
            .conversions()
            .iter()
            .filter(|conversion| conversion.table == table);
        conversions.cloned().collect()
    }

    /// Rolls the transaction back. Dropping it has the same effect.
    pub fn rollback(self) {
        drop(self);
    }

    /// Returns the owner of the locks, which the caller must release.
    pub fn keep_locks(mut self) -> Owner {
        self.locks.transfer()
    }
}

impl Drop for OpenTransaction {
    fn drop(&mut self) {
        self.locks.release(&self.cluster.locks);
    }
}

/// The state since which a locked key must not have changed.
#[derive(Clone, Copy, Debug)]
pub enum ReadState {
    /// No check is needed: the key is read only after it is locked.
    Fresh,
    /// The key was read at this index, or on the transaction's snapshot.
    Read(Index),
    /// The transaction's snapshot, if it has one.
    Snapshot,
}

/// The `serialization_failure` (40001) for a row that changed after the transaction's snapshot.
pub fn concurrent_update() -> Error {
    Error::new(
        SqlState::SERIALIZATION_FAILURE,
        "could not serialize access due to concurrent update",
    )
}

/// The result of locking a key in a transaction.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LockOutcome {
    /// The key is locked, and what was read of it is still current.
    Held,
    /// The key is locked, but it has changed since it was read.
    Stale,
    /// Another transaction holds the key, and the statement has SKIP LOCKED.
    Skipped,
}

async fn lock_timeout(cluster: &DataCluster, limit: Option<Duration>) {
    match limit {
        Some(limit) => cluster.runtime.sleep(limit).await,
        None => std::future::pending().await,
    }
}
