//! The sequencer of a data cluster, which determines the order of all writes.
//!
//! It collects waiting transactions into one log entry, proposes it, and
//! prepares the next while replicas apply it. It adds changed sequence values
//! to the entry. It also makes the checks that depend on the order: of the
//! schema version and of the rows that a serializable transaction has read.
//!
//! An entry costs an fsync on each node and two calls to each follower, whatever its size. So the
//! next entry joins the [`Pipeline`] before the last is committed only if it is well filled. A
//! transaction waits for its own fsync, and at most for the one that was running when it came.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use pyql_base::error::{Error, Result, SqlState};
use pyql_base::runtime::{Instant, TaskSet};
use pyql_catalog::ReplicaLocation;
use pyql_catalog::change::SchemaChange;
use pyql_raft::Log;
use pyql_raft::command::{Batch, ChunkList, Command, SchemaEntry};
use pyql_transaction::chunks::{self, ENTRY_BYTES_MAX, abandon, log_chunk};
use pyql_transaction::commit::{CommitContent, CommitRequest};
use pyql_transaction::error::{StatementError, cancelled, dropped, no_access};
use pyql_transaction::lock::LockManager;
use pyql_transaction::recent_writes::{RecentWrites, Watchers};
use pyql_transaction::sequence::SequenceAllocator;
use pyql_transaction::storage::Storage;
use pyql_types::id::{ClusterId, Index, TableId};
use pyql_types::idempotency::IdempotencyRecord;
use pyql_types::write::{Transaction, Write};
use tokio::sync::{mpsc, oneshot};
use tokio_util::sync::CancellationToken;

use super::group_commit::GroupCommitDelay;
use super::pipeline::{Pipeline, Refusal};
use crate::replica::deciding_source::{has_several_sources, source_of};
use crate::replica::overlap::OVERLAPPING_MAX;
use crate::replica::{Decided, Replicas, lock_in_the_way};

/// The maximum number of transactions in the queue. If it is full, submitting
/// waits.
const QUEUE_MAX: usize = 4096;

/// The maximum number of transactions in an entry.
const BATCH_TRANSACTIONS_MAX: usize = 512;

/// The maximum number of entries that some in-sync replica has not applied yet, unless its deliveries overlap.
/// It is low so that waiting transactions are combined into larger entries.
const UNAPPLIED_MAX: u64 = 1;

/// The number of waiting transactions, or their size, from which an entry overlaps those in flight.
const OVERLAP_TRANSACTIONS_MIN: usize = 64;
const OVERLAP_BYTES_MIN: usize = 64 << 10;

/// The number of overlapping entries after which the pipeline is drained, for which the storage
/// quota and [`Sequencer::pause`] wait.
const OVERLAPS_MAX: usize = 64;

/// A transaction that waits for the sequencer.
struct Submission {
    order: CommitRequest,
    /// The size that the transaction adds to a batch; 0 if it gets an entry of its own.
    bytes: usize,
    refused: Refusal,
    submitted: Instant,
    /// Set by the sequencer when it accepts the transaction, or by the client
    /// when it cancels it, whichever comes first.
    taken: Arc<AtomicBool>,
}

/// A handle for submitting transactions to a data cluster's sequencer.
#[derive(Clone)]
pub struct Sequencer {
    queue: mpsc::Sender<Submission>,
    replicas: Arc<Replicas>,
    /// The storage quota to which admitted transactions are charged.
    pub storage: Arc<Storage>,
    pub(super) watchers: Watchers,
    ordering: Arc<tokio::sync::Mutex<()>>,
}

impl Sequencer {
    /// Starts the sequencer's task, which ends with `tasks`.
    pub fn start(
        replicas: Arc<Replicas>,
        allocator: Arc<SequenceAllocator>,
        locks: &LockManager,
        cluster: ClusterId,
        tasks: &TaskSet,
    ) -> Sequencer {
        let (sender, receiver) = mpsc::channel(QUEUE_MAX);
        let stop = tasks.token().clone();
        let storage = Arc::<Storage>::default();
        let watchers = Watchers::default();
        let ordering = Arc::<tokio::sync::Mutex<()>>::default();
        let recent = RecentWrites::new(watchers.clone());
        let worker = SequencerTask {
            pipeline: Pipeline::new(replicas.clone(), allocator.clone(), recent),
            ordering: ordering.clone(),
            storage: storage.clone(),
            log: replicas.log.clone(),
            replicas: replicas.clone(),
            allocator,
            cluster,
        };
        let running = worker.run(receiver, GroupCommitDelay::new(locks.blocked()), stop);
        tasks.spawn("sequence", Box::pin(running));
        Sequencer {
            queue: sender,
            ordering,
            storage,
            watchers,
            replicas,
        }
    }

    /// Keeps transactions out of the log until the result is dropped.
    pub async fn pause(&self) -> tokio::sync::MutexGuard<'_, ()> {
        self.ordering.lock().await
    }

    fn not_logged(&self) -> Error {
        let reason = self.replicas.log.check_leading().err();
        reason.unwrap_or_else(|| {
            self.replicas
                .health
                .unavailable("the database takes no writes now")
        })
    }

    /// Submits a transaction and waits until every in-sync replica has applied
    /// it. `cancel` has an effect only until the sequencer accepts the
    /// transaction. With `tables_to_retry`, it fails with 55P03 instead of waiting for another
    /// program's lock on these tables.
    pub async fn submit(
        &self,
        order: CommitRequest,
        tables_to_retry: Option<Vec<TableId>>,
        cancel: &CancellationToken,
    ) -> Result<Decided, StatementError> {
        let id = order.id;
        self.replicas.idle.note_use();
        let submitted = self.replicas.runtime.now();

        // Register first: the outcome may arrive before this task runs again.
        let mut decided = self.replicas.acks.register(id, submitted);
        if let Some(tables) = tables_to_retry {
            self.replicas.acks.allow_retry(id, tables);
        }
        let (refused, mut refusal) = oneshot::channel();
        let taken = Arc::new(AtomicBool::new(false));

        // The size is computed here, in the client's task, and not by the sequencer that all writes
        // share.
        let record = order.idempotency_record.as_deref();
        let bytes = match &order.content {
            CommitContent::Writes(writes) => {
                chunks::size_of(writes) + record.map_or(0, IdempotencyRecord::bytes)
            }
            CommitContent::Chunked(_) | CommitContent::Schema { .. } => 0,
        };
        let submission = Submission {
            bytes,
            order,
            refused,
            submitted,
            taken: taken.clone(),
        };

        // The queue is closed only when the sequencer has stopped, so the transaction is certainly
        // not logged.
        if self.queue.send(submission).await.is_err() {
            self.replicas.acks.forget(id);
            return Err(self.not_logged().into());
        }

        let mut is_proposed = false;
        loop {
            tokio::select! {
                biased;
                decided = &mut decided => {
                    let took = self.replicas.runtime.now().since(submitted);
                    self.replicas.metrics.answer.record(took);
                    return match decided {
                        Ok(decided) => Ok(decided),
                        // The wait was given up after the sequencer took the transaction, so it may
                        // be in the log.
                        Err(_) if taken.swap(true, Ordering::AcqRel) => Err(outcome_unknown().into()),
                        // We set `taken` first, so the sequencer will never log the transaction.
                        Err(_) => Err(self.not_logged().into()),
                    };
                }
                // The sequencer drops this sender when it has logged the transaction. A finished
                // receiver must not be polled again.
                Ok(refused) = &mut refusal, if !refusal.is_terminated() => {
                    self.replicas.acks.forget(id);
                    return Err(refused);
                }
                () = cancel.cancelled(), if !is_proposed => {
                    // Once the sequencer has the transaction it may commit, so the client must get
                    // the real outcome.
                    is_proposed = taken.swap(true, Ordering::AcqRel);
                    if !is_proposed {
                        self.replicas.acks.forget(id);
                        return Err(cancelled().into());
                    }
                }
            }
        }
    }
}

pub(super) fn outcome_unknown() -> Error {
    Error::new(
        SqlState::OUTCOME_UNKNOWN,
        "the outcome of the transaction is unknown",
    )
}

struct SequencerTask {
    /// Held while entries are formed and in flight.
    ordering: Arc<tokio::sync::Mutex<()>>,
    storage: Arc<Storage>,
    log: Arc<Log>,
    replicas: Arc<Replicas>,
    allocator: Arc<SequenceAllocator>,
    cluster: ClusterId,
    pipeline: Pipeline,
}

impl SequencerTask {
    async fn run(
        mut self,
        mut queue: mpsc::Receiver<Submission>,
        mut delay: GroupCommitDelay,
        stop: CancellationToken,
    ) {
        let mut waiting = Vec::new();
        let runtime = self.replicas.runtime.clone();
        let ordering = self.ordering.clone();
        self.replicas.deciding_source.recall(&self.replicas).await;
        loop {
            let has_waiting = !waiting.is_empty();
            tokio::select! {
                biased;
                () = stop.cancelled() => return,
                () = std::future::ready(()), if has_waiting => {}
                count = queue.recv_many(&mut waiting, BATCH_TRANSACTIONS_MAX) => if count == 0 { return },
            }

            // Backpressure: the log must not run ahead of the replicas. Transactions that arrive
            // meanwhile share the next entry.
            self.wait_for_replicas(&stop).await;
            (delay.collect(&runtime, &mut queue, &mut waiting, BATCH_TRANSACTIONS_MAX)).await;

            // Well-filled entries may overlap, but only so many: the storage quota and `pause` wait
            // for a drained pipeline.
            let turn = ordering.lock().await;
            let mut overlaps = 0..OVERLAPS_MAX;
            let (count, began) = loop {
                let round = (waiting.len(), runtime.now());
                self.order_by_source(std::mem::take(&mut waiting)).await;
                if overlaps.next().is_none() || !self.fill_entry(&mut queue, &mut waiting).await {
                    break round;
                }
            };
            self.pipeline.drain().await;
            self.storage.note_logged(|| self.last_write());
            let queued = waiting.len() + queue.len();
            delay.logged(count, queued, began..runtime.now());
            drop(turn);

            // Where entries are costly, clients are served sooner if the next entry waits and takes
            // more of them.
            if self.has_costly_entries(count + queued) {
                let round_trip = self.farthest_round_trip();
                let applied = self.wait_until_applied(self.pipeline.last_entry);
                delay
                    .hold_until(
                        (applied, round_trip),
                        (&runtime, began),
                        &mut queue,
                        &mut waiting,
                    )
                    .await;
            }
        }
    }

    /// Collects submissions while entries are in flight. Returns whether they are worth an entry
    /// of their own before the others are committed.
    async fn fill_entry(
        &mut self,
        queue: &mut mpsc::Receiver<Submission>,
        waiting: &mut Vec<Submission>,
    ) -> bool {
        while !self.pipeline.is_empty() {
            let is_filled = waiting.len() >= OVERLAP_TRANSACTIONS_MIN
                || waiting
                    .iter()
                    .map(|submission| submission.bytes)
                    .sum::<usize>()
                    >= OVERLAP_BYTES_MIN;
            let room = BATCH_TRANSACTIONS_MAX.saturating_sub(waiting.len());
            let has_room = self.pipeline.has_room();
            tokio::select! {
                biased;
                () = self.pipeline.settle_oldest() => {}
                count = queue.recv_many(waiting, room), if room > 0 => if count == 0 { break },
                () = std::future::ready(()), if is_filled && has_room => return true,
            }
        }
        false
    }

    /// Whether so many clients are served sooner by one entry at a time; see [`GroupCommitDelay`].
    fn has_costly_entries(&self, clients: usize) -> bool {
        let here = ReplicaLocation::Embedded(self.log.node());
        self.replicas.definition().is_some_and(|definition| {
            let locations = || definition.in_sync().map(|replica| &replica.location);
            if locations().any(ReplicaLocation::is_remote) {
                locations().all(ReplicaLocation::is_remote)
                    && !self.replicas.has_overlapping_deliveries()
            } else {
                clients > 1 && locations().any(|location| *location != here)
            }
        })
    }

    /// The longest round trip to an external replica that is in sync.
    fn farthest_round_trip(&self) -> Duration {
        let definition = self.replicas.definition();
        let in_sync = definition.iter().flat_map(|cluster| cluster.in_sync());
        let round_trips =
            in_sync.filter_map(|replica| self.replicas.handle(replica.id)?.distance.round_trip());
        round_trips.max().unwrap_or_default()
    }

    async fn order_by_source(&mut self, waiting: Vec<Submission>) {
        for (source, submissions) in self.by_source(waiting) {
            if let Some(endpoint) = source {
                self.wait_until_applied(self.last_write()).await;
                self.replicas.deciding_source.pass_to(endpoint);
            }
            self.order(submissions).await;
        }
    }

    /// Groups submissions by the source that must get the turn before they are logged. They are
    /// concurrent and not validated yet, so their order is free.
    fn by_source(&self, waiting: Vec<Submission>) -> Vec<(Option<uuid::Uuid>, Vec<Submission>)> {
        let definition = self.replicas.definition();
        let Some(definition) = definition.filter(|definition| has_several_sources(definition))
        else {
            return vec![(None, waiting)];
        };
        let current = self.replicas.deciding_source.current(&definition.schema);
        let mut groups = BTreeMap::<_, Vec<_>>::new();
        for submission in waiting {
            let source = source_of(&definition, &submission.order.content);
            let next = source.filter(|source| Some(*source) != current);
            groups.entry(next).or_default().push(submission);
        }
        groups.into_iter().collect()
    }

    /// The last entry that has changed the data cluster since its creation; 0 if there is none.
    fn last_write(&self) -> Index {
        let written = self.replicas.definition();
        let written = written.filter(|definition| definition.last_write > definition.created_at);
        written.map_or(Index(0), |definition| definition.last_write)
    }

    /// Waits until the replicas have applied enough of the log.
    async fn wait_for_replicas(&mut self, stop: &CancellationToken) {
        // The source may still refuse an earlier leader's schema change, so nothing may build on it.
        let change = self
            .replicas
            .definition()
            .and_then(|definition| definition.undo.as_ref().map(|undo| undo.index));
        if let Some(index) = change.filter(|index| *index > self.replicas.stable())
            && self.replicas.source().is_some()
        {
            self.wait_until_applied(index).await;
        }
        let mut stable = self.replicas.stable_watch();
        let last = self.pipeline.last_entry;
        let unapplied = if self.replicas.has_overlapping_deliveries() {
            OVERLAPPING_MAX as u64 - 1
        } else {
            UNAPPLIED_MAX
        };
        let near = |stable: &Index| last.0 <= stable.0.saturating_add(unapplied);
        let mut stalled = self.replicas.health.stalled_watch();
        tokio::select! {
            biased;
            () = stop.cancelled() => {}
            _ = stable.wait_for(near) => {}
            // If the replicas are stalled, waiting transactions are refused
            // immediately.
            _ = stalled.wait_for(|stalled| *stalled) => {}
        }
    }

    /// Forms entries from submissions, in their order.
    async fn order(&mut self, waiting: Vec<Submission>) {
        let mut entry: Vec<Admitted> = Vec::with_capacity(waiting.len());
        let mut bytes = 0;
        let now = self.replicas.runtime.now();
        for submission in waiting {
            self.replicas
                .metrics
                .queue
                .record(now.since(submission.submitted));

            // A refused submission has been answered already, and the others go on without it.
            let size = submission.bytes;
            let Some((order, refused)) = self.take(submission, &entry).await else {
                continue;
            };

            // The entry that logs this transaction must also carry the sequences that it has
            // created or restarted.
            self.allocator
                .adopt_undecided(order.id, &order.sequence_values);
            let id = order.id;
            let idempotency_record = order.idempotency_record;
            match order.content {
                CommitContent::Schema {
                    entry: mut schema,
                    tables_in_chunks,
                } => {
                    schema
                        .idempotency_records
                        .extend(idempotency_record.map(|record| (0, record)));
                    // The transactions so far were checked against the old schema, so they must
                    // precede the change.
                    self.propose_batch(std::mem::take(&mut entry)).await;
                    bytes = 0;
                    self.propose_schema(schema, tables_in_chunks, refused).await;
                }
                CommitContent::Chunked(completed) => {
                    // Transactions that were accepted earlier are logged first.
                    self.propose_batch(std::mem::take(&mut entry)).await;
                    bytes = 0;
                    let transaction = Transaction {
                        id,
                        writes: completed.last,
                    };
                    let admitted = Admitted {
                        transaction,
                        refused,
                        idempotency_record,
                    };
                    self.propose_chunked(admitted, completed.chunked, completed.tables)
                        .await;
                }
                CommitContent::Writes(writes) => {
                    // This also runs before an oversized transaction, which keeps the log in the
                    // order of validation.
                    let share = self.share_of_entry(&writes, size);
                    if bytes + share > ENTRY_BYTES_MAX && !entry.is_empty() {
                        self.propose_batch(std::mem::take(&mut entry)).await;
                        bytes = 0;
                    }
                    let transaction = Transaction { id, writes };
                    let admitted = Admitted {
                        transaction,
                        refused,
                        idempotency_record,
                    };
                    if size > ENTRY_BYTES_MAX {
                        self.propose_in_chunks(admitted).await;
                    } else {
                        bytes += share;
                        entry.push(admitted);
                    }
                }
            }
        }

        self.propose_batch(entry).await;
    }

    /// The bytes of an entry that a transaction takes. A source commits whole entries, so a
    /// transaction that its subscribers must get by itself takes all of them.
    fn share_of_entry(&self, writes: &[Write], size: usize) -> usize {
        let definition = self.replicas.definition();
        if definition.is_some_and(|definition| definition.schema.publishes(writes)) {
            size.max(ENTRY_BYTES_MAX)
        } else {
            size
        }
    }

    /// Accepts a submission, or tells its client why not.
    async fn take(
        &mut self,
        submission: Submission,
        before: &[Admitted],
    ) -> Option<(CommitRequest, Refusal)> {
        // Otherwise the user may have lost access without this node knowing.
        let lease = self.log.node.lease.confirm().await;
        // This is the point of no return: from here on, a cancellation has no effect.
        let given_up = submission.taken.swap(true, Ordering::AcqRel);
        let Submission { order, refused, .. } = submission;
        let admitted = lease
            .map_err(StatementError::from)
            .and_then(|()| self.admit(&order, before, given_up));
        let Err(refusal) = admitted else {
            return Some((order, refused));
        };
        let _ = refused.send(refusal);
        // Its chunks are already in the log, which keeps them until they are committed or
        // abandoned.
        if let Some(of) = order.content.chunks() {
            abandon(&self.log, of).await;
        }
        None
    }

    /// Checks whether a transaction can be logged at this position, and whether
    /// its client has `given_up`.
    fn admit(
        &self,
        order: &CommitRequest,
        before: &[Admitted],
        given_up: bool,
    ) -> Result<(), StatementError> {
        // The client has cancelled first, and was told that nothing is logged.
        if given_up {
            return Err(cancelled().into());
        }

        // A refusal is a definite answer. In the log, the write would end with an unknown outcome.
        if self.replicas.health.is_stalled() {
            // If a full disk is the cause, this returns a more specific error.
            self.log.node.check_disk_space()?;
            let refused = "no replica of the database can take writes";
            return Err(self.replicas.health.unavailable(refused).into());
        }

        let Some(definition) = self.replicas.definition() else {
            return Err(dropped().into());
        };

        // Writes may have been closed since the transaction was evaluated, as during a cutover.
        if let Some(user) = order.user {
            if !matches!(&order.content, CommitContent::Writes(writes) if writes.is_empty()) {
                definition.schema.check_open()?;
            }
            self.log
                .node
                .with_catalog(|catalog| match catalog.cluster(self.cluster) {
                    // The user lost access after the transaction began.
                    Some(entry) if !entry.admits(user) => Err(no_access(&entry.name)),
                    _ => Ok(()),
                })?;
        }

        // The schema changed after the transaction was planned. Its rows are still valid if their
        // tables, their triggers and the order of text are the same.
        if definition.schema.version != order.schema.version {
            let is_same = |table: &TableId| {
                order.schema.has_same_table(&definition.schema, *table)
                    && order.schema.has_same_triggers(&definition.schema, *table)
                    && order.schema.native.is_on() == definition.schema.native.is_on()
            };
            let same = match &order.content {
                // Schema changes are planned against one exact version.
                CommitContent::Schema { .. } => false,
                CommitContent::Chunked(completed) => completed.tables.iter().all(is_same),
                CommitContent::Writes(writes) => writes.iter().flat_map(Write::tables).all(is_same),
            };
            if !same {
                return Err(StatementError::Replan);
            }
        }

        // The lock was found while the transaction was in the queue.
        if let CommitContent::Writes(writes) = &order.content
            && self.replicas.foreign_locks().is_watching()
            && let Some(tables) = self.replicas.acks.tables_to_retry(order.id)
            && (self.replicas.foreign_locks().write_lock(&tables, writes)).is_some()
        {
            return Err(lock_in_the_way().into());
        }

        // A prepared transaction was counted when it was prepared, and must be able to end.
        if !order.finishes_prepared() {
            self.storage.take(order.growth)?;
        }

        // Only a serializable transaction has reads to validate.
        let Some((snapshot, reads)) = &order.read else {
            return Ok(());
        };
        // Transactions earlier in the same entry are not proposed yet, but they commit first.
        let admitted = before
            .iter()
            .flat_map(|admitted| &admitted.transaction.writes);
        if self.pipeline.conflict(reads, *snapshot, admitted) {
            Err(Error::new(
                SqlState::SERIALIZATION_FAILURE,
                "could not serialize access due to read/write dependencies among transactions",
            )
            .hint("The transaction might succeed if retried.")
            .into())
        } else {
            Ok(())
        }
    }

    async fn propose_batch(&mut self, mut entry: Vec<Admitted>) {
        if entry.is_empty() {
            return;
        }
        let idempotency_records = entry
            .iter_mut()
            .enumerate()
            .filter_map(|(position, admitted)| {
                Some((position, admitted.idempotency_record.take()?))
            })
            .collect();
        let (transactions, refused): (Vec<_>, Vec<_>) = entry
            .into_iter()
            .map(|admitted| (admitted.transaction, admitted.refused))
            .unzip();
        self.count_logged(transactions.len());
        let batch = Batch {
            idempotency_records,
            ..self.batch(transactions)
        };
        self.pipeline.push(batch, refused).await;
    }

    fn batch(&self, transactions: Vec<Transaction>) -> Batch {
        let definition = self.replicas.definition();
        Batch {
            cluster: self.cluster,
            schema: definition
                .map(|cluster| cluster.schema.version)
                .unwrap_or_default(),
            transactions,
            sequence_values: Vec::new(),
            settled: self.replicas.acks.settled(),
            idempotency_records: Vec::new(),
            chunks: None,
        }
    }

    /// Logs a large transaction as chunks, followed by a last entry that names
    /// them.
    async fn propose_in_chunks(&mut self, admitted: Admitted) {
        self.pipeline.prevent_overlap().await;
        let Transaction { id, writes } = admitted.transaction;
        let mut chunks = Vec::new();
        let tables: BTreeSet<TableId> = writes.iter().flat_map(Write::tables).copied().collect();
        let mut rest = chunks::split(writes);
        let last = rest.pop_if(|writes| chunks::suits_last_entry(writes));
        let last = last.unwrap_or_default();
        for writes in rest {
            match log_chunk(&self.log, self.cluster, (id, chunks.len()), &writes).await {
                Ok(chunk) => chunks.push(chunk),
                Err(error) => {
                    let _ = admitted.refused.send(error.into());
                    abandon(&self.log, id).await;
                    return;
                }
            }
        }
        let admitted = Admitted {
            transaction: Transaction { id, writes: last },
            refused: admitted.refused,
            idempotency_record: admitted.idempotency_record,
        };
        let chunked = ChunkList { of: id, chunks };
        self.propose_chunked(admitted, chunked, tables).await;
    }

    fn count_logged(&self, transactions: usize) {
        self.replicas.metrics.logged(transactions);
        let writes = &self.replicas.logged_writes;
        writes.fetch_add(transactions as u64, Ordering::Relaxed);
    }

    /// Logs the last entry of a large transaction.
    async fn propose_chunked(
        &mut self,
        admitted: Admitted,
        chunked: ChunkList,
        tables: BTreeSet<TableId>,
    ) {
        self.pipeline.prevent_overlap().await;
        let id = admitted.transaction.id;
        let of = chunked.of;
        self.count_logged(1);
        let mut batch = self.batch(vec![admitted.transaction]);
        batch.sequence_values = self.allocator.take_moved();
        batch.chunks = Some(chunked);
        batch
            .idempotency_records
            .extend(admitted.idempotency_record.map(|record| (0, record)));
        let sequence_values = batch.sequence_values.clone();
        let command = Command::Batch(Arc::new(batch));
        match self.pipeline.propose_alone(id, command).await {
            Ok(index) => {
                // The rows in chunks are not kept in memory, so every reader of these tables
                // conflicts.
                self.pipeline.recent.add_tables(index, tables);
                return;
            }
            Err(error) => {
                self.allocator.put_back(&sequence_values);
                let _ = admitted.refused.send(error.into());
            }
        }
        abandon(&self.log, of).await;
    }

    async fn propose_schema(
        &mut self,
        mut schema: Box<SchemaEntry>,
        tables_in_chunks: BTreeSet<TableId>,
        refused: Refusal,
    ) {
        // The entry changes the schema against which later batches are checked, so it must be
        // alone.
        self.pipeline.prevent_overlap().await;
        schema.sequence_values = self.allocator.take_moved();
        schema.settled = self.replicas.acks.settled();
        let sequence_values = schema.sequence_values.clone();
        let id = schema.id;
        let of = schema.chunks.as_ref().map(|chunked| chunked.of);

        // Read sets cannot be compared with this entry row by row, so all readers of these tables
        // conflict.
        let mut tables = tables_in_chunks;
        tables.extend(schema.all_writes().flat_map(Write::tables));
        let changes = schema.all_changes();
        tables.extend(changes.iter().filter_map(|change| match change {
            // Read sets cannot judge later writes by their keys.
            SchemaChange::AddPrimaryKey { table, .. }
            | SchemaChange::DropPrimaryKey { table, .. } => Some(*table),
            other => other.table_of_rows(),
        }));
        if let Some(definition) = self.replicas.definition() {
            tables.extend(
                changes
                    .iter()
                    .flat_map(|change| change.regrouped_tables(&definition.schema)),
            );
        }

        let command = Command::Schema(Arc::from(schema));
        match self.pipeline.propose_alone(id, command).await {
            Ok(index) => {
                self.pipeline.recent.add_tables(index, tables);
                // If no replica can apply the change, it is reverted. No later
                // entry may depend on it before that is decided.
                self.wait_until_applied(index).await;
                return;
            }
            Err(error) => {
                self.allocator.put_back(&sequence_values);
                let _ = refused.send(error.into());
            }
        }

        // The proposal has failed, and the log keeps the chunks until they are abandoned.
        if let Some(of) = of {
            abandon(&self.log, of).await;
        }
    }

    async fn wait_until_applied(&mut self, index: Index) {
        let mut stable = self.replicas.stable_watch();
        let mut stalled = self.replicas.health.stalled_watch();
        tokio::select! {
            biased;
            () = self.replicas.stopped().cancelled() => {}
            _ = stable.wait_for(|stable| *stable >= index) => {}
            _ = stalled.wait_for(|stalled| *stalled) => {}
        }
    }
}

struct Admitted {
    idempotency_record: Option<Arc<IdempotencyRecord>>,
    transaction: Transaction,
    refused: Refusal,
}
