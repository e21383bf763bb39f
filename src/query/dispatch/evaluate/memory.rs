//! Limits the memory of a large transaction while it writes.

use pyql_base::error::{Error, Result, SqlState};
use pyql_plan::constraints::Rules;
use pyql_transaction::lock::{Contended, Mode};
use pyql_types::id::TableId;

use super::executor::{EvaluationResult, WriteExecutor};
use super::upcoming::batch_at;

/// While another transaction writes to its tables, a large transaction may exceed the usual memory
/// limit by this factor.
const CONTENDED_FACTOR: usize = 8;

/// The maximum number of keys that a large transaction locks individually. If
/// there are more, it locks the referenced tables as a whole.
const LOCKS_MAX: usize = 1 << 16;

/// The number of pending foreign-key checks at which the satisfied ones are first removed, before
/// the statement ends. This happens again whenever their number has doubled.
const PENDING_MIN: usize = 8192;

/// The maximum number of key checks that a transaction may defer until its end.
const DEFERRED_MAX: usize = 1 << 20;

impl WriteExecutor<'_> {
    /// Called between rows. Moves the rows of a large transaction out of memory
    /// and sends collected rows to the log.
    pub(super) async fn spill_if_large(&mut self) -> EvaluationResult<()> {
        // Computing rows may never wait for anything, so let other tasks run.
        tokio::task::consume_budget().await;
        if self.pending.is_due(PENDING_MIN) {
            self.drop_satisfied_checks().await?;
        }
        let transaction = &mut *self.transaction;
        if transaction.constraints().checks().len() > DEFERRED_MAX {
            return Err(Error::new(
                SqlState::PROGRAM_LIMIT_EXCEEDED,
                "the transaction has put off more keys than may be kept for it",
            )
            .into());
        }
        if transaction.write_set_mut().bulk().is_none() {
            self.spill().await?;
        }
        if let Some(bulk) = self.transaction.write_set_mut().bulk() {
            bulk.count_file(&self.context.limits)?;
        }
        let bulk = self.transaction.write_set_mut().bulk();
        if !bulk.is_some_and(|bulk| bulk.is_due()) {
            return Ok(());
        }
        self.lock_written_tables().await?;
        match self.transaction.write_set_mut().bulk() {
            Some(bulk) => Ok(bulk.send().await?),
            None => Ok(()),
        }
    }

    /// Moves the rows out of memory if there are many. This locks their tables as
    /// a whole. If another transaction has written to them, the rows stay in memory
    /// for some time, since both would otherwise wait for each other.
    async fn spill(&mut self) -> EvaluationResult<()> {
        let transaction = &mut *self.transaction;
        let limit = transaction.cluster.space.transaction_bytes;
        let bytes = transaction.write_set().bytes();
        let fits = transaction.rows_mut().reserve_memory(&self.context.limits);
        if bytes <= limit {
            return Ok(fits?);
        }
        let must = bytes > limit * CONTENDED_FACTOR || fits.is_err();
        if !must && transaction.rows().is_spill_postponed() {
            return Ok(());
        }
        for table in self.transaction.write_set().tables() {
            if !must && !self.try_lock_whole_table(table).await? {
                self.transaction.rows_mut().postpone_spill(bytes + limit);
                return Ok(());
            }
        }
        self.lock_written_tables().await?;
        self.transaction.spill()?;
        Ok(())
    }

    /// Locks the tables written so far as a whole. If too many keys are
    /// locked, also locks the referenced tables.
    async fn lock_written_tables(&mut self) -> Result<()> {
        for table in self.transaction.write_set().tables() {
            self.lock_whole_table(table).await?;
        }
        let transaction = &*self.transaction;
        if transaction.cluster.locks.mark(transaction.owner()) <= LOCKS_MAX {
            return Ok(());
        }
        for parent in self.transaction.write_set().parents() {
            for table in self.schema.partition_tree(parent) {
                self.lock_shared(table).await?;
            }
        }
        Ok(())
    }

    /// Locks a whole table for writing any of its rows.
    pub(super) async fn lock_whole_table(&mut self, table: TableId) -> Result<()> {
        if !self.transaction.locks().has_exclusive(table) {
            self.lock_table(table, Mode::Update).await?;
            self.transaction.locks_mut().note_exclusive(table);
        }
        Ok(())
    }

    /// Like [`WriteExecutor::lock_whole_table`], but returns `false` instead of waiting if
    /// another transaction uses the table.
    pub(super) async fn try_lock_whole_table(&mut self, table: TableId) -> Result<bool> {
        if self.transaction.locks().has_exclusive(table) {
            return Ok(true);
        }
        let locked = self.lock_table_or(table, Mode::Update, Contended::Fail);
        match locked.await {
            Ok(()) => {
                self.transaction.locks_mut().note_exclusive(table);
                Ok(true)
            }
            Err(error) if error.state() == SqlState::LOCK_NOT_AVAILABLE => Ok(false),
            Err(error) => Err(error),
        }
    }

    /// Locks a table so that no other transaction can write to it.
    pub(super) async fn lock_shared(&mut self, table: TableId) -> Result<()> {
        if !self.transaction.locks().blocks_writers(table) {
            self.lock_table(table, Mode::Share).await?;
            self.transaction.locks_mut().note_shared(table);
        }
        Ok(())
    }

    /// Called before rows of a table that is locked as a whole lose their
    /// keys. Prevents other transactions from adding references to them.
    pub(super) async fn guard_children(&mut self, rules: &Rules) -> Result<()> {
        if self.transaction.locks().has_exclusive(rules.table.id) {
            for reference in &rules.children {
                self.lock_shared(reference.child.id).await?;
            }
        }
        Ok(())
    }

    /// Removes the checks that are satisfied now. They stay satisfied, because
    /// any change that violates one adds a new check.
    async fn drop_satisfied_checks(&mut self) -> EvaluationResult<()> {
        let checks = self.pending.take();
        for (at, check) in checks.iter().enumerate() {
            self.prefetch_for_checks(batch_at(&checks, at)).await;
            if !self.holds(check).await? {
                self.pending.push(check.clone());
            }
        }
        self.pending.note_pruned();
        Ok(())
    }
}
