//! COMMIT: logs the changes of a transaction.

use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use pyql_base::error::{Error, Result, SqlState};
use pyql_catalog::ClusterState;
use pyql_parser::command::Isolation;
use pyql_raft::command::SchemaEntry;
use pyql_transaction::commit::{ChunkedCommit, CommitContent, CommitRequest};
use pyql_transaction::error::StatementError;
use pyql_transaction::lock::{HeldLocks, LockKey, Mode};
use pyql_transaction::read_set::ReadSet;
use pyql_transaction::write_set::{SpilledWrites, WriteSet};
use pyql_types::id::{Index, TableId};
use pyql_types::idempotency::IdempotencyRecord;
use pyql_types::write::Write;
use tokio_util::sync::CancellationToken;

use super::OpenTransaction;
use crate::builds::Build;
use crate::submit::submit;

/// What COMMIT must do besides logging the changes. No savepoint undoes it.
#[derive(Default)]
pub(super) struct AtCommit {
    used_sequence: bool,
    /// Whether a write to a table that is not temporary was evaluated.
    has_evaluated: bool,
    idempotency_record: Option<Arc<IdempotencyRecord>>,
    lock_timeout: Option<Duration>,
}

impl OpenTransaction {
    /// Makes COMMIT log an entry even without changes, so that a later leader does not hand out the
    /// same sequence values again.
    pub fn log_sequences_at_commit(&mut self) {
        self.at_commit.used_sequence = true;
    }

    /// Whether [`OpenTransaction::log_sequences_at_commit`] was called.
    pub fn has_used_sequence(&self) -> bool {
        self.at_commit.used_sequence
    }

    /// Sets the record that is logged with the changes, by which a retry finds their result.
    pub fn set_idempotency_record(&mut self, record: Option<Arc<IdempotencyRecord>>) {
        self.at_commit.idempotency_record = record;
    }

    /// Limits the time for which COMMIT waits for other programs' locks in external replicas.
    pub fn set_lock_timeout(&mut self, timeout: Option<Duration>) {
        self.at_commit.lock_timeout = timeout;
    }

    /// Records that a writing statement reads these tables, which it does without a lease.
    pub fn note_evaluation(&mut self, tables: &[TableId]) {
        self.at_commit.has_evaluated |= tables.iter().any(|table| !table.is_temporary());
    }

    /// Whether a commit that logs nothing must be followed by
    /// [`confirm_evaluation`](crate::replica::Replicas::confirm_evaluation).
    pub fn has_unconfirmed_reads(&self) -> bool {
        // The snapshots of the other isolation levels are strong reads.
        self.at_commit.has_evaluated && !self.isolation().keeps_snapshot()
    }

    /// Whether the storage limit allows for a [build](crate::builds). Its pages count once when the
    /// file is measured, and once more at COMMIT.
    pub fn has_room_to_build(&self) -> bool {
        let room = self.cluster.sequencer.storage.room();
        room.is_none_or(|room| room / 2 >= self.rows.growth())
    }

    /// Logs the changes and waits until every in-sync replica has applied them.
    /// The caller has already checked deferred constraints. `cancel` has an
    /// effect only until the transaction is proposed to the log.
    pub fn commit(self, cancel: &CancellationToken) -> BoxFuture<'_, Result<Option<Index>>> {
        Box::pin(self.log_and_wait(cancel))
    }

    /// Returns the idempotency record, if the log needs it. `logged` tells whether there are changes.
    fn take_idempotency_record(&mut self, logged: bool) -> Option<Arc<IdempotencyRecord>> {
        let record = self.at_commit.idempotency_record.take()?;
        // A write that found no rows uses up its request id, since a repetition might find some.
        let has_answer = record.client.is_some() && !record.results.is_empty();
        (logged || record.signal.is_some() || has_answer).then_some(record)
    }

    /// The net changes, unless a table is published, whose subscribers must get each change.
    fn writes_to_log(&self, write_set: WriteSet) -> Result<Vec<Write>> {
        let needs_order = |definition: Arc<ClusterState>| {
            let schema = &definition.schema;
            let is_published = |table: &TableId| schema.is_published(*table);
            schema.has_published() && write_set.tables().iter().any(is_published)
        };
        let has_only_rows = self.draft.changes().is_empty() && !write_set.is_empty();
        if has_only_rows && self.cluster.definition().is_ok_and(needs_order) {
            write_set.into_ordered_writes()
        } else {
            Ok(write_set.into_writes())
        }
    }

    async fn log_and_wait(mut self, cancel: &CancellationToken) -> Result<Option<Index>> {
        // A large transaction has spilled its rows, which are logged in chunks before its last
        // entry.
        let mut write_set = std::mem::take(self.write_set_mut());
        let (_load, bulk) = match write_set.take_bulk() {
            Some(bulk) => Box::pin(self.complete_chunks(bulk, cancel)).await?,
            None => (None, None),
        };
        let writes = self.writes_to_log(write_set)?;
        let logged = !writes.is_empty() || !self.draft.changes().is_empty() || bulk.is_some();

        let idempotency_record = self.take_idempotency_record(logged);

        // There is nothing to make durable, so releasing the locks is the whole commit.
        if !logged
            && idempotency_record.is_none()
            && !self.at_commit.used_sequence
            && self.sequences.is_empty()
        {
            self.rollback();
            return Ok(None);
        }

        // A transaction without writes is serializable at its snapshot, and needs no validation.
        let read = if logged { self.read_set()? } else { None };
        self.mark_reads(read.as_ref().map(|read| &read.1));

        // The sequencer compares the schema that the rows were made for with the schema at their
        // place in the log.
        let schema = match self.draft.take_planned_schema() {
            Some(schema) => schema,
            None => self.cluster.definition()?.schema.clone(),
        };

        // Schema changes need an entry of their own, in which changes and rows keep their order.
        let id = self.cluster.ids.next();
        let tables_in_chunks = bulk.iter().flat_map(|bulk| &bulk.tables).copied().collect();
        let content = match (self.draft.changes().is_empty(), bulk) {
            (true, None) => CommitContent::Writes(writes),
            (true, Some(completed)) => CommitContent::Chunked(completed),
            (false, bulk) => {
                let (mut steps, chunks) =
                    self.rows
                        .take_steps(self.draft.take_changes(), writes, bulk);
                let then = steps.split_off(1);
                let first = steps.pop().unwrap_or_default();
                let entry = Box::new(SchemaEntry {
                    cluster: self.cluster.id,
                    id,
                    before: schema.version,
                    changes: first.changes,
                    writes: first.writes,
                    then,
                    chunks,
                    sequence_values: Vec::new(),
                    settled: None,
                    idempotency_records: Vec::new(),
                });
                CommitContent::Schema {
                    entry,
                    tables_in_chunks,
                }
            }
        };

        // The locks must last until the replicas have applied the write, even if this future is
        // dropped.
        let held = HeldLocks::Of(self.locks.transfer());
        let order = CommitRequest {
            id,
            content,
            growth: self.rows.growth(),
            user: self.user(),
            schema,
            read,
            sequence_values: self.sequences.moved(),
            idempotency_record,
        };
        let lock_timeout = self.at_commit.lock_timeout;
        let decided = submit(&self.cluster, held, order, cancel, lock_timeout).await;
        self.snapshot = None;
        let (index, _) = decided.map_err(StatementError::into_error)?;
        Ok(Some(index))
    }

    /// Returns the last entry of a large transaction, and the build that must last until it is applied.
    async fn complete_chunks(
        &mut self,
        mut bulk: SpilledWrites,
        cancel: &CancellationToken,
    ) -> Result<(Option<Build>, Option<ChunkedCommit>)> {
        // The last entry has less room than a chunk.
        if bulk.is_due() {
            bulk.send().await?;
        }
        let mut load = None;
        if self.draft.changes().is_empty() && self.has_room_to_build() {
            load = Build::load(&self.cluster, &mut bulk, cancel).await?;
        }
        Ok((load, Some(bulk.complete().await?)))
    }

    /// Logs changes that the caller has put together under the locks of this transaction.
    pub fn commit_order(
        mut self,
        order: CommitRequest,
        cancel: &CancellationToken,
    ) -> BoxFuture<'_, Result<()>> {
        Box::pin(async move {
            let held = HeldLocks::Of(self.locks.transfer());
            let decided = submit(&self.cluster, held, order, cancel, None).await;
            decided.map(drop).map_err(StatementError::into_error)
        })
    }

    /// Takes the rows for PREPARE TRANSACTION; `None` if they are not all in memory. Fails with
    /// 0A000 if the locks alone would not ensure that they can be committed later.
    pub(crate) fn take_writes_to_prepare(&mut self) -> Result<Option<Vec<Write>>> {
        let refused = if !self.draft.changes().is_empty() || !self.sequences.is_empty() {
            "has changed the schema or restarted a sequence"
        } else if self.isolation() == Isolation::Serializable && !self.write_set().is_empty() {
            // Its reads are validated only when its rows are logged, and COMMIT PREPARED must not
            // fail.
            "is SERIALIZABLE"
        } else if self.write_set_mut().bulk().is_some() {
            return Ok(None);
        } else {
            let write_set = std::mem::take(self.write_set_mut());
            return self.writes_to_log(write_set).map(Some);
        };
        Err(cannot_prepare(refused))
    }

    /// Lets concurrent transactions see which tables this one has read; see
    /// [`OpenTransaction::duplicate`].
    fn mark_reads(&self, read: Option<&ReadSet>) {
        let locks = &self.cluster.locks;
        for table in read.iter().flat_map(|read| read.tables()) {
            // These keys are only locked in this mode, so that never fails.
            locks.try_acquire(self.owner(), LockKey::readers(table), Mode::Point);
        }
    }

    /// Takes the rows that must not have changed since they were read, if
    /// the transaction is SERIALIZABLE. Fails with 40001 if the changes since its snapshot were not
    /// recorded.
    fn read_set(&mut self) -> Result<Option<(Index, ReadSet)>> {
        let snapshot = match &self.snapshot {
            None => return Ok(None),
            Some(snapshot) if snapshot.watch.is_none() => return Err(super::concurrent_update()),
            Some(snapshot) => snapshot.held.index,
        };
        let has_changed_schema = !self.draft.changes().is_empty();
        let serializable = self.isolation() == Isolation::Serializable;
        Ok(serializable.then(|| (snapshot, self.reads.take(has_changed_schema))))
    }
}

/// The error 0A000 for PREPARE TRANSACTION. `reason` continues "a transaction that".
pub fn cannot_prepare(reason: &str) -> Error {
    let message = format!("cannot PREPARE a transaction that {reason}");
    Error::new(SqlState::FEATURE_NOT_SUPPORTED, message)
}
