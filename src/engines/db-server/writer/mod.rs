//! The only connection that writes to a replica's database.
//!
//! The entries of a delivery are applied in one transaction, which also updates the
//! position; a schema entry or a large one has its own. If the connection fails, the caller opens
//! another writer and reads the position: each entry was applied as a whole or not at all.
//!
//! Applying entries uses the CPU on the thread that polls the future, for
//! some microseconds for each row.

mod assumption;
mod locks;
mod overlap;
mod pace;
mod pieces;
mod published;
mod refusal;
mod speculation;
mod term;
mod unlogged;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use pyql_base::runtime::Runtime;
use pyql_catalog::SequenceValues;
use pyql_catalog::change::SchemaChange;
use pyql_catalog::schema::{PrimaryKey, Schema};
use pyql_engine::apply::{
    ApplyBatch, ApplyContent, ApplyEntry, PendingChange, SchemaWork, StepRows, checksum_after,
};
use pyql_engine::partial::{NewPartialReplica, PartialReplica, TableChanges};
use pyql_engine::position::{
    LogPosition, OUTCOME_WINDOW, check_meaning, oldest_outcomes, pack, unpack,
};
use pyql_engine::recent::{ChangeHistory, RecentKeys};
use pyql_engine::release::{Losses, ReleaseMode};
use pyql_engine::transfer::CopyReader;
use pyql_engine::{Reason, StorageError};
use pyql_types::id::{ClusterId, Index, SchemaVersion, TableId, Term};
use pyql_types::write::{Applied, Outcome, Write};

use self::assumption::Assumptions;
use self::locks::LockWaits;
use self::overlap::Overlap;
pub use self::overlap::SentDelivery;
use self::pace::Pace;
use self::pieces::is_large;
use self::published::{changes_source, may_publish};
use self::refusal::Refusal;
use super::connection::{Commit, Schemas, Server, WriteConnection, failed, unless_damaged};
use super::findings::Finding;

/// Called with a change before it becomes visible.
pub type Announce<'a> = &'a mut (dyn FnMut(&PendingChange<'_>) + Send);

/// A replica's database, opened for writing.
pub struct Writer {
    session: Box<dyn WriteConnection>,
    /// The position after the last transaction, whose answer may be [outstanding](overlap).
    log_position: LogPosition,
    schema: Arc<Schema>,
    partial: Box<dyn PartialReplica>,
    new_partial: NewPartialReplica,
    /// The last position whose durability is not known, and the end of the
    /// server's log after it.
    unflushed: Option<(Index, i64)>,
    durable: Index,
    state: State,
    /// Whether the stored position or schema is unusable. Only a copy repairs that.
    is_damaged: bool,
    speculation: Option<speculation::Speculation>,
    assumptions: Assumptions,
    overlap: Overlap,
    pace: Pace,
    /// The transaction at which the present delivery has failed.
    refusal: Option<Refusal>,
    cluster: Option<ClusterId>,
    recent: Arc<ChangeHistory>,
    moved_sequences: SequenceValues,
    /// Whether this is a mirror that decides first.
    decides: bool,
    lock_waits: LockWaits,
    /// See [`Server::term`].
    term: Option<Term>,
}

/// What the writer knows about its connection. A call leaves [`State::Ready`] before it sends
/// anything, so the state also holds if the call fails or its future is dropped.
#[derive(Clone, Copy, PartialEq)]
enum State {
    /// The position is that of the database, if the outstanding commits succeed. Only a speculation can
    /// have a transaction open.
    Ready,
    /// A transaction may be open, or may have committed. [`Writer::recover_position`] finds out.
    InDoubt,
    /// Like [`State::InDoubt`], while a delivery that the server has refused is repeated with one
    /// transaction at a time, to find the transaction that is to blame.
    SeekingRefusal,
    /// Like [`State::InDoubt`], during a delivery whose answer need not be [awaited](overlap).
    Sending,
}

/// The effects of a delivery in its open transaction so far.
struct OpenDelivery {
    schema: Arc<Schema>,
    outcomes: BTreeMap<Index, Vec<Outcome>>,
    /// For each changed table, the last entry that changes it.
    changed: BTreeMap<TableId, Index>,
    touched: BTreeMap<TableId, RecentKeys>,
    /// The tables whose rows a schema change has rewritten, perhaps to the same definition.
    rewritten: Vec<TableId>,
    /// What the searches have found, for other writers.
    findings: Vec<Finding>,
}

impl Writer {
    /// Opens the database. If it is no replica yet, makes it one with `born` as
    /// its applied index.
    pub async fn open(
        server: &dyn Server,
        runtime: &Runtime,
        born: Index,
        new_partial: NewPartialReplica,
    ) -> Result<Writer, StorageError> {
        let mut session = server.writing(runtime, born).await?;
        let found = session.recover().await?;
        let is_damaged = found.is_none();
        let (log_position, schema) = found.unwrap_or_default();
        check_meaning(&schema)?;
        let last = last_change(&mut *session, log_position.applied).await?;
        let mut writer = Writer {
            recent: Arc::new(ChangeHistory::new(&log_position, last)),
            cluster: session.load_cluster().await?,
            session,
            log_position,
            new_partial,
            partial: new_partial(Arc::clone(&schema))?,
            schema,
            unflushed: None,
            durable: born,
            state: State::Ready,
            speculation: None,
            assumptions: Assumptions::default(),
            overlap: Overlap::default(),
            pace: Pace::default(),
            refusal: None,
            moved_sequences: SequenceValues::default(),
            decides: false,
            lock_waits: LockWaits::default(),
            term: server.term(),
            is_damaged,
        };
        writer.store_term().await?;
        writer.durable().await?;
        Ok(writer)
    }

    /// The position after the last entry that is known to be committed.
    pub fn log_position(&self) -> LogPosition {
        self.overlap.confirmed().unwrap_or(self.log_position)
    }

    /// The schema after the last committed entry.
    pub fn schema(&self) -> &Arc<Schema> {
        &self.schema
    }

    /// The changes since the database was opened.
    pub fn recent(&self) -> &Arc<ChangeHistory> {
        &self.recent
    }

    /// The data cluster whose rows the database has; `None` in a new one.
    pub fn cluster(&self) -> Option<ClusterId> {
        self.cluster
    }

    /// Records the data cluster whose rows the database has.
    pub async fn set_cluster(&mut self, cluster: ClusterId) -> Result<(), StorageError> {
        self.session.store_cluster(cluster).await?;
        self.cluster = Some(cluster);
        Ok(())
    }

    /// Learns the positions of the sequences that the next delivery moves.
    pub fn note_sequences(&mut self, moved: SequenceValues) {
        self.moved_sequences = moved;
    }

    /// See [`WriteConnection::set_deciding`].
    pub fn set_deciding(&mut self, decides: bool) {
        self.decides = decides;
        self.session.set_deciding(decides);
    }

    /// Ends the replica. Its tables stay as ordinary tables.
    pub async fn release(
        &mut self,
        sequence_values: &SequenceValues,
        mode: ReleaseMode,
    ) -> Result<Losses, StorageError> {
        self.recover_position().await?;
        self.limit_lock_waits(&[]).await?;
        self.check_term()?;
        let schema = Arc::clone(&self.schema);
        let stored = self.session.load_sequences().await?;
        let sequence_values = pyql_engine::sequences::at_release(&schema, sequence_values, &stored);
        let mut done = self
            .session_to_replace()
            .release(&schema, &sequence_values, mode)
            .await;
        if let Err(error) = &mut done {
            self.recover_position().await?;
            self.name_holders(error).await;
        }
        done
    }

    /// Replaces all tables and the position by those of a copy.
    pub async fn copy_in(&mut self, source: &mut dyn CopyReader) -> Result<(), StorageError> {
        self.recover_position().await?;
        self.limit_lock_waits(&[]).await?;
        self.check_term()?;
        let old = (!self.is_damaged).then(|| Arc::clone(self.schema()));
        let mut done = self
            .session_to_replace()
            .replace(old.as_deref(), source)
            .await;
        self.recover_position().await?;
        if let Err(error) = &mut done {
            self.name_holders(error).await;
        }
        done
    }

    /// Whether the connection was lost. Then another writer must be opened.
    pub fn is_closed(&self) -> bool {
        self.session.is_closed()
    }

    /// Checks whether the position in the database is still that of this writer.
    /// It is not if a backup was restored. Also fails after an edit by another program.
    pub async fn check(&mut self) -> Result<(), StorageError> {
        self.await_answers().await;
        self.discard_speculation().await;
        if self.state != State::Ready {
            return self.recover_position().await.and(self.expect_intact());
        }
        self.expect_intact()?;
        let found = unless_damaged(self.session.check(self.log_position.applied).await)?;
        if found != Some(self.log_position) {
            let what = "the position in the database moved";
            return Err(StorageError::tampered(what));
        }
        Ok(())
    }

    fn expect_intact(&self) -> Result<(), StorageError> {
        if self.is_damaged {
            Err(StorageError::tampered(
                "the stored position or schema is damaged",
            ))
        } else {
            Ok(())
        }
    }

    /// Clears the marks of other programs' edits, and accepts the rows as they are.
    pub async fn forget_edits(&mut self) -> Result<(), StorageError> {
        self.session.forget_edits().await
    }

    /// The index up to which the data survive a power loss of the server. It
    /// reaches the applied index within a few calls.
    pub async fn durable(&mut self) -> Result<Index, StorageError> {
        self.discard_speculation().await;
        let applied = self.log_position().applied;
        if applied == self.durable || self.state != State::Ready {
            return Ok(self.durable);
        }
        let (written, flushed) = match self.session.log_ends().await {
            // The next delivery or check meets the same obstacle, and reports it.
            Err(StorageError::Tampered(_) | StorageError::Locked { .. }) => return Ok(self.durable),
            ends => ends?,
        };
        let (index, end) = *self.unflushed.get_or_insert((applied, written));
        if flushed >= end {
            self.durable = index;
            self.unflushed = None;
        }
        Ok(self.durable)
    }

    /// Applies the entries after the current position. For entries that were
    /// applied before, returns the stored outcomes. If the future is dropped,
    /// the next call first finds out what was applied.
    pub async fn apply(
        &mut self,
        batch: &ApplyBatch<'_>,
        announce: Announce<'_>,
    ) -> Result<Vec<Outcome>, StorageError> {
        // The recovery would roll back a speculation that this delivery can use.
        if !self.has_speculated(batch) {
            self.recover_position().await?;
        }
        self.expect_intact()?;
        self.state = State::InDoubt;
        self.refusal = None;
        let mut done = self.apply_or_find_blocked(batch, announce).await;

        // A mirror must take every row, so an index or a constraint that refuses a row has to go.
        while done.as_ref().is_err_and(is_refusal)
            && self.session.repeat_carefully()
            && self.recover_position().await.is_ok()
            && !self.is_damaged
        {
            self.state = State::InDoubt;
            done = self.apply_batch(batch, announce).await;
        }

        // A server may refuse a row, but its error does not say which transaction has written it.
        if let Err(error) = done {
            done = self.seek_refusal(error, batch, announce).await;
        }

        // A failed transaction must not keep its locks until the next call.
        match &mut done {
            Ok(_) => self.state = State::Ready,
            Err(failure) => {
                if let Some(refusal) = self.confirm_refusal().await {
                    *failure = refusal;
                }
                self.name_holders(failure).await;
            }
        }
        done
    }

    async fn apply_at_pace(
        &mut self,
        batch: &ApplyBatch<'_>,
        announce: Announce<'_>,
    ) -> Result<Vec<Outcome>, StorageError> {
        let applied = self.log_position.applied;
        if batch.after > applied {
            return Err(StorageError::WrongPosition);
        }
        batch.check_order()?;

        // The leader repeats entries whose answer it has missed, and needs the same outcomes again.
        let entries = &batch.entries;
        let known = entries.partition_point(|entry| entry.index <= applied);
        let (repeated, new) = entries.split_at(known);
        let mut outcomes = Vec::new();
        for entry in repeated {
            let stored = self.session.load_outcomes(entry.index).await?;
            let stored = stored.map(|packed| unpack(&packed)).transpose()?;
            outcomes.extend(entry.check_stored(stored)?);
        }

        // A schema entry gets its own transaction, because DDL commits at once on some servers. So
        // does an entry that subscribers get, also if that has only begun within this delivery. A large
        // entry is undone by a rollback if a later piece is refused.
        let schema = Arc::clone(&self.schema);
        let is_source = self.session.may_refuse();
        let may_begin = new.iter().any(changes_source);
        let is_alone = |entry: &ApplyEntry<'_>| {
            entry.is_schema()
                || is_large(entry)
                || is_source && (may_begin || may_publish(&schema, entry))
        };
        let mut parts = new.chunk_by(|one, next| !is_alone(one) && !is_alone(next));
        let last = parts.next_back().unwrap_or_default();
        for part in parts.collect::<Vec<_>>() {
            let upto = part.last().map_or(applied, |entry| entry.index);
            outcomes.extend(
                self.deliver_or_repeat((batch.term, upto), part, announce)
                    .await?,
            );
        }

        // The position also moves past the entries that have nothing for a replica.
        if batch.upto > applied {
            outcomes.extend(
                self.deliver_or_repeat((batch.term, batch.upto), last, announce)
                    .await?,
            );
        }
        Ok(outcomes)
    }

    /// Applies new entries in one transaction.
    async fn deliver(
        &mut self,
        (term, upto): (Term, Index),
        entries: &[ApplyEntry<'_>],
        announce: Announce<'_>,
    ) -> Result<Vec<Outcome>, StorageError> {
        self.note_order(entries);
        let (mut run, rest) = self.begin_or_resume(entries).await?;
        self.decide_entries(rest, &mut run).await?;
        for entry in entries {
            entry.note_tables(&mut run.changed);
        }

        // The position and the outcomes commit with the rows, so no crash can separate them.
        let mut after = LogPosition {
            applied: upto,
            term: term.max(self.log_position.term),
            checksum: self.log_position.checksum,
            schema: run.schema.version,
        };
        for outcomes in run.outcomes.values() {
            after.checksum = checksum_after(after.checksum, outcomes);
        }
        let alters = run.schema.version != self.schema.version;
        let packed = run
            .outcomes
            .iter()
            .map(|(index, outcomes)| pack(outcomes).map(|packed| (*index, packed)));
        let commit = Commit {
            position: after,
            schema: alters.then_some(&*run.schema),
            outcomes: packed.collect::<Result<_, _>>()?,
            oldest_outcomes: oldest_outcomes(self.log_position.applied, upto),
            sequences: &self.moved_sequences,
            may_overlap: self.state == State::Sending,
        };

        // Readers must know of a change before they can see it.
        let schema = alters.then_some(after.applied);
        announce(&PendingChange {
            tables: &run.changed,
            schema,
        });
        if alters {
            self.recent
                .announce(&self.schema, &run.schema, &run.rewritten);
            let altered = [altered(&self.schema, &run.schema), run.rewritten].concat();
            let tables = altered.iter().chain(run.touched.keys());
            run.changed
                .extend(tables.map(|table| (*table, after.applied)));
            self.recent.note(&run.changed, run.touched, &altered);
        } else {
            self.recent.note(&run.changed, run.touched, &[]);
        }

        // If the commit fails, the writer keeps its old position until it has read the stored one.
        match self.session.commit(commit).await? {
            Some(pending) => self.overlap.push(self.log_position..after, pending),
            None => self.recent.committed(&after),
        }
        self.log_position = after;
        self.schema = run.schema;
        self.assumptions.share(run.findings);
        Ok(run.outcomes.into_values().flatten().collect())
    }

    /// Applies groups of entries. The transactions of a group share their round trips.
    async fn decide_groups(
        &mut self,
        groups: Vec<Vec<ApplyEntry<'_>>>,
        run: &mut OpenDelivery,
    ) -> Result<(), StorageError> {
        for group in groups {
            match group[..] {
                [entry] if entry.is_schema() => self.change_schema(&entry, run).await?,
                [entry] if self.state == State::SeekingRefusal => {
                    let mut done = self.transactions(&group, run).await;
                    if done.is_ok() {
                        done = self.session.check_writes().await;
                    }
                    done.inspect_err(|error| self.suspect(error, &entry))?;
                }
                _ => self.transactions(&group, run).await?,
            }
        }
        Ok(())
    }

    /// Applies transactions of entries without schema changes.
    async fn transactions(
        &mut self,
        entries: &[ApplyEntry<'_>],
        run: &mut OpenDelivery,
    ) -> Result<(), StorageError> {
        let kept = self.without_lost_writes(entries).await?;
        let kept: Vec<_> = kept.iter().map(unlogged::KeptEntry::entry).collect();
        let entries = if kept.is_empty() { entries } else { &kept[..] };
        if let [entry] = entries
            && is_large(entry)
        {
            return Box::pin(self.large_transaction(entry, run)).await;
        }

        // The lookups of all transactions are collected first, so that they share a round trip.
        let mut tables = BTreeSet::new();
        for entry in entries {
            let ApplyContent::Transactions {
                schema,
                transactions,
                ..
            } = entry.content
            else {
                continue;
            };
            expect_version(schema, &run.schema)?;
            for transaction in transactions {
                if entry.skip.contains(&transaction.id) {
                    continue;
                }
                self.partial.expect(&transaction.writes)?;
                self.session.note_writes(&run.schema, &transaction.writes);
                tables.extend(transaction.writes.iter().flat_map(Write::tables));
            }
        }

        // The loaded rows can call for more rows, as in a cascade.
        let outcomes = loop {
            self.load_missing(&run.schema).await?;
            if let Some(outcomes) = self.partial.decide(entries, &mut run.changed)? {
                break outcomes;
            }
        };
        for (entry, outcomes) in entries.iter().zip(outcomes) {
            let all = run.outcomes.entry(entry.index).or_default();
            all.extend(outcomes);
        }

        // The server gets only the resulting rows, so it cannot decide differently.
        let is_published = tables.iter().any(|table| run.schema.is_published(*table));
        if is_published && self.session.may_refuse() && self.write_in_order(entries, run).await? {
            tables.retain(|table| !run.schema.is_published(*table));
        }
        self.write_changes(tables, run).await
    }

    async fn change_schema(
        &mut self,
        entry: &ApplyEntry<'_>,
        run: &mut OpenDelivery,
    ) -> Result<(), StorageError> {
        let ApplyContent::Schema {
            id,
            before,
            changes,
            writes,
            then,
            reverted,
            chunks,
        } = entry.content
        else {
            return Ok(());
        };

        // A skipped change has no effect. A reverted change and its undoing only use up versions.
        if !reverted && entry.skip.contains(&id) {
            return Ok(());
        }
        expect_version(before, &run.schema)?;
        if reverted {
            Arc::make_mut(&mut run.schema).version.0 += 2;
            return Ok(());
        }

        // An error names the transaction, so that the leader can give up this change alone.
        let work = SchemaWork {
            changes,
            writes,
            then,
            chunks,
        };
        let applied = self.steps(&work, run).await;
        if let Err(error) = &applied {
            self.suspect(error, entry);
        }
        let applied = applied.map_err(|error| match error {
            StorageError::Failed(Reason { message, code, .. }) => StorageError::Transaction {
                index: entry.index,
                transaction: id,
                message,
                code,
            },
            StorageError::Locked { reason, .. } => StorageError::Locked {
                reason,
                change: Some((entry.index, id)),
            },
            other => other,
        })?;
        let result = Ok(applied);
        run.outcomes
            .insert(entry.index, vec![Outcome { id, result }]);
        Ok(())
    }

    /// Applies the changes and rows of a schema entry step by step.
    async fn steps(
        &mut self,
        work: &SchemaWork<'_>,
        run: &mut OpenDelivery,
    ) -> Result<Applied, StorageError> {
        let version = SchemaVersion(run.schema.version.0 + 1);
        let mut written = StepRows::default();
        let steps = work.steps();
        self.session.begin_steps(&run.schema, &steps).await?;
        for step in steps {
            run.rewritten
                .extend(step.changes.iter().filter_map(SchemaChange::table_of_rows));
            run.schema = self.apply_changes(&run.schema, step.changes).await?;
            self.partial = (self.new_partial)(Arc::clone(&run.schema))?;

            // The step's rows have the new definitions, and the next step may depend on them.
            written = Box::pin(self.rows_of_step(step, written, run)).await?;
        }

        // All steps together increase the schema version by one.
        Arc::make_mut(&mut run.schema).version = version;
        self.session.end_steps(&run.schema).await?;
        if self.session.may_refuse() {
            self.session.check_writes().await?;
        }
        Ok(written.applied())
    }

    /// Applies a list of changes in order, and returns the new schema.
    async fn apply_changes(
        &mut self,
        first: &Arc<Schema>,
        changes: &[SchemaChange],
    ) -> Result<Arc<Schema>, StorageError> {
        if self.session.shows_changes_at_once() {
            let tables = changes.iter().filter_map(|own| misread_table(own, first));
            self.recent
                .announce(first, first, &tables.collect::<Vec<_>>());
        }
        let mut before = Arc::clone(first);
        for change in changes {
            let after = Arc::new(before.apply(std::slice::from_ref(change)).map_err(failed)?);
            self.session
                .change(
                    change,
                    Schemas {
                        first,
                        before: &before,
                        after: &after,
                    },
                )
                .await?;
            before = after;
        }
        // All changes together increase the schema version by one.
        first.apply(changes).map(Arc::new).map_err(failed)
    }

    /// Adds the holders of locks to an error that a lock has caused.
    async fn name_holders(&mut self, error: &mut StorageError) {
        if let StorageError::Locked { reason, .. } = error
            && let Ok(holders) = self.session.lock_holders().await
            && !holders.is_empty()
        {
            reason.message = format!("other sessions hold locks: {}", holders.join("; "));
        }
    }

    /// Writes the changes of these tables to the database, and empties the
    /// partial one.
    async fn write_changes(
        &mut self,
        tables: BTreeSet<TableId>,
        run: &mut OpenDelivery,
    ) -> Result<(), StorageError> {
        for table in tables {
            let changes = self.partial.changes(table)?;
            self.write_table(&changes, false, run).await?;
        }
        self.partial.clear()
    }

    /// Writes the changes of one table. They may be queued, unless they are needed `at_once`.
    async fn write_table(
        &mut self,
        changes: &TableChanges,
        at_once: bool,
        run: &mut OpenDelivery,
    ) -> Result<(), StorageError> {
        let touched = run.touched.entry(changes.table.id).or_default();
        touched.add(changes);
        let alters = run.schema.version != self.schema.version;
        if at_once || alters || self.state == State::SeekingRefusal {
            self.session.write_now(changes).await
        } else {
            self.session.write(changes).await
        }
    }

    /// The session, for replacing all data. Afterwards [`Self::recover_position`] must be
    /// called.
    fn session_to_replace(&mut self) -> &mut dyn WriteConnection {
        self.state = State::InDoubt;
        self.unflushed = None;
        self.durable = Index(0);
        &mut *self.session
    }

    /// Ends the transaction that a failed or abandoned call may have left, and reads
    /// the position, since a failed commit may have succeeded after all.
    async fn recover_position(&mut self) -> Result<(), StorageError> {
        self.await_answers().await;
        self.discard_speculation().await;
        if self.state == State::Ready {
            return Ok(());
        }

        // Only the database knows whether the last commit has succeeded.
        let mut found = self.session.recover().await;
        if let Err(error) = &mut found {
            self.name_holders(error).await;
        }
        let found = found?;

        // What is in memory may have the effects of a transaction that was rolled back.
        self.lock_waits.forget_setting();
        self.is_damaged = found.is_none();
        (self.log_position, self.schema) = found.unwrap_or_default();
        self.partial = (self.new_partial)(Arc::clone(&self.schema))?;
        let last = last_change(&mut *self.session, self.log_position.applied).await?;
        self.recent.reset(&self.log_position, last);
        self.state = State::Ready;
        Ok(())
    }
}

/// Whether the server has answered a statement with an error, other than for a lock.
fn is_refusal(error: &StorageError) -> bool {
    error.is_rejection() && !matches!(error, StorageError::Locked { .. })
}

/// The table that a reader with the schema `first` must not read once the server has made a change.
fn misread_table(change: &SchemaChange, first: &Schema) -> Option<TableId> {
    match change {
        // Another column or table may get the name.
        SchemaChange::RenameTable { table, .. }
        | SchemaChange::RenameColumn { table, .. }
        | SchemaChange::DropColumn { table, .. } => Some(*table),
        // The copies of its rows get longer.
        SchemaChange::AddColumn { table, .. } => {
            matches!(first.table(*table)?.key, PrimaryKey::Hidden { .. }).then_some(*table)
        }
        _ => change.rewritten_table(first),
    }
}

/// The tables whose definitions differ.
fn altered(before: &Schema, after: &Schema) -> Vec<TableId> {
    let all = before.tables.keys().chain(after.tables.keys());
    let differs = |id: &&TableId| before.tables.get(*id) != after.tables.get(*id);
    all.filter(differs).copied().collect()
}

/// The last entry that may have changed rows, in a database with this applied index.
async fn last_change(
    session: &mut dyn WriteConnection,
    applied: Index,
) -> Result<Index, StorageError> {
    // Without outcomes, the last change is so old that they were deleted.
    let old = Index(applied.0.saturating_sub(OUTCOME_WINDOW));
    Ok(session.last_outcomes().await?.unwrap_or(old))
}

fn expect_version(version: SchemaVersion, schema: &Schema) -> Result<(), StorageError> {
    if version == schema.version {
        return Ok(());
    }
    Err(StorageError::failed(format!(
        "an entry for schema {version}, the replica has {}",
        schema.version
    )))
}
