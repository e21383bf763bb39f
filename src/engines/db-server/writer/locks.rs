//! Keeps the writer from waiting long for other programs' locks, and names the blocked transaction.
//!
//! The leader can then take that transaction out of the log, so that all others go on.

use pyql_engine::StorageError;
use pyql_engine::apply::{ApplyBatch, ApplyContent, ApplyEntry};
use pyql_types::id::TransactionId;
use pyql_types::write::Outcome;

use super::refusal::{Refusal, single_groups};
use super::{Announce, State, Writer};
use crate::connection::LockWait;

#[derive(Default)]
pub(super) struct LockWaits {
    /// The session's timeout; `None` if it is unknown.
    setting: Option<LockWait>,
    /// Whether the rows of the present delivery have already waited for a lock.
    pub(super) has_waited: bool,
}

impl LockWaits {
    /// The recovery after a failure may reset the session's settings.
    pub(super) fn forget_setting(&mut self) {
        self.setting = None;
    }
}

impl Writer {
    /// Sets the timeout for a transaction that applies these entries.
    pub(super) async fn limit_lock_waits(
        &mut self,
        entries: &[ApplyEntry<'_>],
    ) -> Result<(), StorageError> {
        let has_transactions = |entry: &ApplyEntry<'_>| match entry.content {
            ApplyContent::Transactions { transactions, .. } => transactions
                .iter()
                .any(|transaction| !entry.skip.contains(&transaction.id)),
            ApplyContent::Schema { .. } => false,
        };
        let wait = if !entries.iter().any(has_transactions) {
            LockWait::Usual
        } else if self.lock_waits.has_waited {
            LockWait::Minimal
        } else {
            LockWait::Brief
        };
        if self.lock_waits.setting.take() != Some(wait) {
            self.session.set_lock_wait(wait).await?;
        }
        self.lock_waits.setting = Some(wait);
        Ok(())
    }

    /// Applies a delivery. If a lock is in the way of its rows, suspects the blocked transaction.
    pub(super) async fn apply_or_find_blocked(
        &mut self,
        batch: &ApplyBatch<'_>,
        announce: Announce<'_>,
    ) -> Result<Vec<Outcome>, StorageError> {
        let mut done = self.apply_batch(batch, announce).await;
        let mut candidates = self.blocked_candidates(&done, batch).await;
        // Only a replica that decides can make a transaction wait, and seeking takes many round trips.
        if candidates.len() > 1 && !self.session.may_refuse() && !self.decides {
            candidates.clear();
        }
        if candidates.len() > 1 {
            self.lock_waits.has_waited = true;
            self.state = State::SeekingRefusal;
            done = Box::pin(self.apply_batch(batch, announce)).await;
            // Any other error takes the usual way, on which a mirror may still accept the row.
            self.refusal
                .take_if(|refusal| !matches!(refusal.error, StorageError::Locked { .. }));
            candidates = self.blocked_candidates(&done, batch).await;
        }
        self.lock_waits.has_waited = false;

        // The transaction is the only one, or the lock is in the way of all.
        if let (Some(first), Err(error)) = (candidates.first(), &done) {
            self.suspect_blocked(error, first);
        }
        done
    }

    /// Rolls back a delivery that a lock has stopped, and returns an entry for each transaction that
    /// may have needed the lock. There are none after any other result.
    async fn blocked_candidates<'a>(
        &mut self,
        done: &Result<Vec<Outcome>, StorageError>,
        batch: &ApplyBatch<'a>,
    ) -> Vec<ApplyEntry<'a>> {
        let Err(error @ StorageError::Locked { change: None, .. }) = done else {
            return Vec::new();
        };
        if self.refusal.is_some()
            || !error.is_rejection()
            || !Box::pin(self.confirm_rollback()).await
        {
            return Vec::new();
        }
        let applied = self.log_position.applied;
        let pending = batch.entries.iter().filter(|entry| entry.index > applied);
        let rows: Vec<_> = pending
            .take_while(|entry| !entry.is_schema())
            .copied()
            .collect();
        let each = single_groups(&rows).into_iter().flatten();
        each.filter(|entry| only_writer(entry).is_some()).collect()
    }

    /// Notes that a lock is in the way of the rows of an entry's only transaction, if that is the error.
    pub(super) fn suspect_blocked(&mut self, error: &StorageError, entry: &ApplyEntry<'_>) {
        if let StorageError::Locked { reason, .. } = error
            && let Some(transaction) = only_writer(entry)
        {
            self.refusal = Some(Refusal {
                error: StorageError::Locked {
                    reason: reason.clone(),
                    change: Some((entry.index, transaction)),
                },
                needs_probe: false,
            });
        }
    }
}

/// The only transaction of an entry, if it writes rows and is not skipped.
fn only_writer(entry: &ApplyEntry<'_>) -> Option<TransactionId> {
    let ApplyContent::Transactions {
        transactions: [only],
        chunks,
        ..
    } = entry.content
    else {
        return None;
    };
    let writes = chunks.is_some() || !only.writes.is_empty();
    (writes && !entry.skip.contains(&only.id)).then_some(only.id)
}
