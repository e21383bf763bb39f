//! Limits the memory of a large transaction while it writes.

use pyql_base::error::{Error, Result, SqlState};
use pyql_base::limits::Kept;
use pyql_leader::claim::{Contended, Mode};
use pyql_leader::written::bulk::Bulk;
use pyql_planner::constraints::Rules;
use pyql_types::id::TableId;

use super::evaluator::{Attempt, Evaluator};

/// While another transaction writes to its tables, a large transaction may use so
/// many times the memory of others.
const CONTENDED_FACTOR: usize = 8;

/// The maximum number of keys that a large transaction claims individually. If
/// there are more, it claims the referenced tables as a whole.
const CLAIMS_MAX: usize = 1 << 16;

/// The minimum number of foreign-key checks from which on the satisfied ones
/// are removed before the statement ends. This happens again whenever their
/// number has doubled.
const PENDING_MIN: usize = 8192;

/// The maximum number of key checks that a transaction may defer until its end.
const DEFERRED_MAX: usize = 1 << 20;

impl Evaluator<'_> {
    /// Called between rows. Moves the rows of a large transaction out of memory
    /// and sends collected rows to the log.
    pub(super) async fn spill_if_large(&mut self) -> Attempt<()> {
        // Computing rows may never wait for anything, so let other tasks run.
        tokio::task::consume_budget().await;
        if self.pending.is_due(PENDING_MIN) {
            self.drop_satisfied_checks().await?;
        }
        let transaction = &mut *self.transaction;
        if transaction.deferred.len() > DEFERRED_MAX {
            return Err(Error::new(
                SqlState::PROGRAM_LIMIT_EXCEEDED,
                "the transaction has put off more keys than may be kept for it",
            )
            .into());
        }
        if transaction.written.bulk().is_none() {
            self.spill().await?;
        }
        if let Some(bulk) = self.transaction.written.bulk() {
            bulk.count_file(&self.context.limits)?;
        }
        let bulk = self.transaction.written.bulk();
        if !bulk.is_some_and(|bulk| bulk.is_due()) {
            return Ok(());
        }
        self.claim_written().await?;
        match self.transaction.written.bulk() {
            Some(bulk) => Ok(bulk.send().await?),
            None => Ok(()),
        }
    }

    /// Moves the rows out of memory if there are many. This claims their tables as
    /// a whole. If another transaction has written to them, the rows stay in memory
    /// for some time, since both would otherwise wait for each other.
    async fn spill(&mut self) -> Attempt<()> {
        let transaction = &mut *self.transaction;
        let limit = transaction.cluster.space.transaction_bytes;
        let bytes = transaction.written.bytes();
        let limits = &self.context.limits;
        let kept = transaction.kept.get_or_insert_with(|| Kept::new(limits));
        let fits = kept.resize(bytes);
        if bytes <= limit {
            return Ok(fits?);
        }
        let must = bytes > limit * CONTENDED_FACTOR || fits.is_err();
        if !must && bytes < transaction.spill_again {
            return Ok(());
        }
        for table in self.transaction.written.tables() {
            if !must && !self.claim_unused(table).await? {
                self.transaction.spill_again = bytes + limit;
                return Ok(());
            }
        }
        self.claim_written().await?;
        let transaction = &mut *self.transaction;
        let bulk = Bulk::new(&transaction.cluster, transaction.changes.len())?;
        transaction.written.spill(bulk)?;
        transaction.kept = None;
        Ok(())
    }

    /// Claims the tables written so far as a whole. If too many keys are
    /// claimed, also claims the referenced tables.
    async fn claim_written(&mut self) -> Result<()> {
        for table in self.transaction.written.tables() {
            self.claim_whole(table).await?;
        }
        let transaction = &*self.transaction;
        if transaction.cluster.claims.mark(transaction.owner) <= CLAIMS_MAX {
            return Ok(());
        }
        for parent in self.transaction.written.parents() {
            for table in self.schema.partition_tree(parent) {
                self.claim_shared(table).await?;
            }
        }
        Ok(())
    }

    /// Claims a whole table for writing any of its rows.
    pub(super) async fn claim_whole(&mut self, table: TableId) -> Result<()> {
        if !self.transaction.whole.written.contains(&table) {
            self.claim_table(table, Mode::Update).await?;
            self.transaction.whole.written.insert(table);
        }
        Ok(())
    }

    /// Like [`Evaluator::claim_whole`], but returns `false` instead of waiting if
    /// another transaction uses the table.
    pub(super) async fn claim_unused(&mut self, table: TableId) -> Result<bool> {
        if self.transaction.whole.written.contains(&table) {
            return Ok(true);
        }
        let claimed = self.claim_table_or(table, Mode::Update, Contended::Fail);
        match claimed.await {
            Ok(()) => {
                self.transaction.whole.written.insert(table);
                Ok(true)
            }
            Err(error) if error.state() == SqlState::LOCK_NOT_AVAILABLE => Ok(false),
            Err(error) => Err(error),
        }
    }

    /// Claims a table so that no other transaction can write to it.
    pub(super) async fn claim_shared(&mut self, table: TableId) -> Result<()> {
        let whole = &self.transaction.whole;
        if !whole.shared.contains(&table) && !whole.written.contains(&table) {
            self.claim_table(table, Mode::Share).await?;
            self.transaction.whole.shared.insert(table);
        }
        Ok(())
    }

    /// Called before rows of a table that is claimed as a whole lose their
    /// keys. Prevents other transactions from adding references to them.
    pub(super) async fn guard_children(&mut self, rules: &Rules) -> Result<()> {
        if self.transaction.whole.written.contains(&rules.table.id) {
            for reference in &rules.children {
                self.claim_shared(reference.child.id).await?;
            }
        }
        Ok(())
    }

    /// Removes the checks that are satisfied now. They stay satisfied, because
    /// any change that violates one adds a new check.
    async fn drop_satisfied_checks(&mut self) -> Attempt<()> {
        for check in self.pending.take() {
            if !self.holds(&check).await? {
                self.pending.push(check);
            }
        }
        self.pending.looked_at();
        Ok(())
    }
}
