//! Runs a writing statement in an open transaction.
//!
//! If a key changed after the statement read its row and before the key was
//! locked, the statement is rolled back and evaluated again. It keeps its
//! locks, so that it eventually succeeds.

use pyql_base::error::{Error, Result, SqlState};
use pyql_catalog::SequenceValue;
use pyql_catalog::trigger::Event;
use pyql_transaction::error::{StatementError, cancelled};
use pyql_transaction::lock::Mode;
use pyql_types::id::TableId;

use super::executor::{ATTEMPTS_MAX, EvaluationResult, Interrupted, WriteExecutor, WriteOutput};
use super::snapshot::StatementSnapshot;
use super::writing::WriteStatement;
use crate::{damage, snapshots};

/// The number of failed evaluations after which a statement locks its whole
/// table.
const ATTEMPTS_BEFORE_TABLE: usize = 20;

impl WriteExecutor<'_> {
    /// Runs the statement. On an error, everything that it wrote is rolled
    /// back.
    pub(crate) async fn run(
        &mut self,
        writing: &WriteStatement<'_>,
    ) -> Result<WriteOutput, StatementError> {
        let undo_point = self.transaction.undo_point();
        let restart = self.context.restart_point();
        let mark = self.caller.as_ref().map(|caller| caller.mark());
        for attempt in 0..ATTEMPTS_MAX {
            let outcome = self.attempt(writing, attempt).await;
            let snapshot = self.snapshot.take();
            if let Ok(done) = outcome {
                self.transaction.note_schema(&self.schema);
                return Ok(done);
            }
            self.transaction.return_to(&undo_point);
            self.pending.take();
            self.fired = Default::default();
            match outcome {
                // An error on an outdated snapshot may not occur on current rows, so it is retried.
                Err(Interrupted::Refused(refused))
                    if snapshot.is_none_or(|snapshot| !snapshot.outdated) =>
                {
                    let refused = damage::retry_in(self.transaction, refused);
                    self.rewind_caller(mark.as_ref(), matches!(refused, StatementError::Replan));
                    return Err(refused);
                }
                _ if self.wait_limits.cancel.is_cancelled() => return Err(cancelled().into()),
                _ => restart(),
            }
            self.rewind_caller(mark.as_ref(), true);
        }
        let message = "could not serialize access: the rows change too fast";
        Err(Error::new(SqlState::SERIALIZATION_FAILURE, message).into())
    }

    async fn attempt(
        &mut self,
        writing: &WriteStatement<'_>,
        attempt: usize,
    ) -> EvaluationResult<WriteOutput> {
        // The snapshot is taken before the statement waits for locks: it must
        // not show later changes.
        snapshots::snapshot_of(self.transaction, &self.schema, &self.wait_limits.cancel).await?;
        // Other writers keep changing the rows. Locking them out lets the statement finish.
        let locks_out = attempt >= ATTEMPTS_BEFORE_TABLE;
        for table in writing.tables()? {
            if locks_out {
                self.lock_table(table, Mode::ForUpdate).await?;
            }
            // Its release also tells other transactions that the table has been written.
            self.lock_table(table, Mode::Intent).await?;
            if self.transaction.draft().changes().is_empty() {
                let cluster = &self.transaction.cluster;
                // The table may have been altered while the statement waited for its lock.
                cluster.check_planned(self.schema.stored(), table)?;
            }
        }
        // From here on, changed keys are recorded until the statement has
        // locked its keys.
        let locks = self.transaction.cluster.locks.clone();
        let _watch = locks.watch_from(self.transaction.cluster.replicas.stable());
        if writing.needs_snapshot() {
            self.load_for_queries(&self.tables.clone()).await?;
            self.snapshot = Some(
                StatementSnapshot::take(
                    self.transaction,
                    &self.schema,
                    &self.tables,
                    &self.wait_limits.cancel,
                )
                .await?,
            );
        }
        let done = self.work(writing).await?;
        self.act_on_postponed().await?;
        self.check_references().await?;
        self.end_statement().await?;
        Ok(done)
    }

    pub(super) async fn work(
        &mut self,
        writing: &WriteStatement<'_>,
    ) -> EvaluationResult<WriteOutput> {
        match writing {
            WriteStatement::Insert(insert) => self.insert(insert).await,
            WriteStatement::Change(change) => self.change(change).await,
            WriteStatement::Compound(compound) => match &compound.merge {
                Some(merge) => Box::pin(self.merge(merge, &compound.steps)).await,
                None => self.compound(compound).await,
            },
            WriteStatement::Query(query) => {
                let returning = self.rows_locked(query.clone()).await?;
                Ok(WriteOutput::new(0, returning))
            }
        }
    }

    /// Runs TRUNCATE with its triggers.
    pub(crate) async fn truncate_statement(
        &mut self,
        tables: &[TableId],
        restarts: bool,
    ) -> Result<(), StatementError> {
        self.refuse_discarding("TRUNCATE", |_, table| tables.contains(&table))?;
        for id in tables {
            if let Some(table) = self.schema.table(*id)
                && self.schema.triggers.contains_key(id)
            {
                let rules = self.rules(table)?;
                self.lock_table(*id, Mode::Update).await?;
                self.begin_statement(&rules, &[Event::Truncate], &[])
                    .await?;
            }
        }
        self.truncate(tables).await?;
        if restarts {
            self.restart_sequences(tables);
        }
        Ok(self.end_statement().await?)
    }

    /// Truncates tables. The caller has checked that no other tables reference
    /// them.
    pub async fn truncate(&mut self, tables: &[TableId]) -> Result<(), StatementError> {
        for table in tables {
            self.transaction.rows().check_unprotected(*table)?;
            self.lock_table(*table, Mode::Update).await?;
        }
        for table in tables {
            self.transaction.write_set_mut().truncate(*table);
        }
        self.transaction.note_schema(&self.schema);
        Ok(())
    }

    /// TRUNCATE … RESTART IDENTITY: restarts the sequences that the tables own.
    /// Other transactions see this after the commit.
    fn restart_sequences(&mut self, tables: &[TableId]) {
        for sequence in tables
            .iter()
            .flat_map(|table| self.schema.sequences_of(*table))
        {
            let sequence_value = SequenceValue::before_first(sequence);
            self.transaction
                .sequences()
                .own(sequence.id, sequence_value);
        }
    }
}
