//! Finds the transaction that a server refuses, and confirms that it may fail alone.
//!
//! A delivery writes only the net changes of its transactions, so an error names none of them. After
//! an error the delivery is repeated with one transaction at a time. That may also succeed.
//!
//! The class of an error does not tell whether the transaction or the server is at fault, since a
//! function in a check can raise any. So the server is at fault only if it also fails a trivial write.

use pyql_base::error::{Error, SqlState};
use pyql_catalog::change::SchemaChange;
use pyql_engine::StorageError;
use pyql_engine::apply::{ApplyBatch, ApplyContent, ApplyEntry};
use pyql_types::write::{Failure, Outcome, REFUSED_BY_SOURCE};

use super::{Announce, State, Writer};

/// A refusal whose rollback is not confirmed yet.
pub(super) struct Refusal {
    /// A [`StorageError::Refused`], or a [`StorageError::Locked`] for rows.
    pub(super) error: StorageError,
    /// Whether the same error could come from a server that accepts no write at all.
    pub(super) needs_probe: bool,
}

impl Writer {
    /// Repeats a failed delivery with one transaction at a time, if one of them may be the cause.
    pub(super) async fn seek_refusal(
        &mut self,
        error: StorageError,
        batch: &ApplyBatch<'_>,
        announce: Announce<'_>,
    ) -> Result<Vec<Outcome>, StorageError> {
        let may_be_refusal = match &error {
            StorageError::Failed(_) => error.is_rejection(),
            // A mirror that has been changed is copied instead.
            StorageError::Tampered(_) => self.may_refuse(&error),
            _ => false,
        };
        if self.refusal.is_some() || !may_be_refusal || !self.confirm_rollback().await {
            return Err(error);
        }
        self.state = State::SeekingRefusal;
        self.apply_batch(batch, announce).await
    }

    /// Whether an error can be a refusal, also if it says that the replica differs.
    fn may_refuse(&self, error: &StorageError) -> bool {
        self.session.may_refuse() || self.decides && error.data_error().is_some()
    }

    /// Notes that the only transaction of an entry has failed, if the server has rejected it.
    pub(super) fn suspect(&mut self, error: &StorageError, entry: &ApplyEntry<'_>) {
        self.suspect_blocked(error, entry);
        let may_refuse = self.may_refuse(error);
        let (transaction, is_refusal, blames_transaction) = match entry.content {
            ApplyContent::Schema { id, .. } => (id, may_refuse, error.schema_error().is_some()),
            ApplyContent::Transactions {
                transactions: [only],
                ..
            } => {
                let is_refusal = matches!(error, StorageError::Failed(_))
                    || may_refuse && matches!(error, StorageError::Tampered(_));
                (only.id, is_refusal, error.data_error().is_some())
            }
            ApplyContent::Transactions { .. } => return,
        };
        if is_refusal && error.is_rejection() && !entry.skip.contains(&transaction) {
            self.refusal = Some(Refusal {
                error: StorageError::Refused {
                    index: entry.index,
                    transaction,
                    message: error.to_string(),
                    failure: Box::new(for_client(error, entry)),
                },
                needs_probe: !blames_transaction,
            });
        }
    }

    /// Ends a failed delivery. Returns the error for the suspected transaction, if the server has
    /// kept nothing of it and accepts other writes.
    pub(super) async fn confirm_refusal(&mut self) -> Option<StorageError> {
        let refusal = self.refusal.take();
        if !self.confirm_rollback().await {
            return None;
        }
        let refusal = refusal?;
        (!refusal.needs_probe || self.probe().await).then_some(refusal.error)
    }

    /// Rolls back, and returns whether the same session shows the position from before the failed
    /// transaction. A server may still be working for a connection that was lost.
    pub(super) async fn confirm_rollback(&mut self) -> bool {
        let before = self.log_position;
        if let Err(error) = self.recover_position().await {
            tracing::warn!(%error, "the position after a failed delivery");
            return false;
        }
        !self.is_damaged && self.log_position == before
    }

    /// Whether the server commits a delivery that only stores the present position again.
    async fn probe(&mut self) -> bool {
        let position = (self.log_position.term, self.log_position.applied);
        self.state = State::InDoubt;
        let is_committed = self.deliver(position, &[], &mut |_| {}).await.is_ok();
        if is_committed {
            self.state = State::Ready;
        } else {
            self.confirm_rollback().await;
        }
        is_committed
    }
}

/// Like [`crate::groups::groups`], with a group for each transaction.
pub(super) fn single_groups<'a>(entries: &[ApplyEntry<'a>]) -> Vec<Vec<ApplyEntry<'a>>> {
    let mut groups = Vec::new();
    for entry in entries {
        let ApplyContent::Transactions {
            schema,
            transactions,
            chunks,
        } = entry.content
        else {
            groups.push(vec![*entry]);
            continue;
        };
        for transactions in transactions.chunks(1) {
            let content = ApplyContent::Transactions {
                schema,
                transactions,
                chunks,
            };
            groups.push(vec![ApplyEntry { content, ..*entry }]);
        }
    }
    groups
}

/// The error that the client of a refused transaction gets.
fn for_client(error: &StorageError, entry: &ApplyEntry<'_>) -> Failure {
    let mut failure = error.failure().cloned().unwrap_or_else(|| {
        let state = match error {
            StorageError::Tampered(_) => SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE,
            _ => SqlState::SYSTEM_ERROR,
        };
        Error::new(state, error.to_string()).into()
    });
    // These would tell the client that its own connection is lost, or that the outcome is unknown.
    if failure.state.starts_with(b"08") || failure.state.starts_with(b"57P") {
        failure.state = SqlState::SYSTEM_ERROR.0;
    }
    // Only a restore changes its source's entry and has chunks. Its owner cannot know the refused row.
    if let ApplyContent::Schema {
        changes: [SchemaChange::Source(_), ..],
        chunks: Some(_),
        ..
    } = entry.content
        && failure.message != error.to_string()
    {
        failure.detail = Some(error.to_string());
    }
    // The errors that name their table, as PostgreSQL's do for constraints, have no values in their
    // messages.
    if failure.table.is_none() && !entry.is_schema() {
        let said = std::mem::replace(&mut failure.message, REFUSED_BY_SOURCE.to_owned());
        failure.detail = Some(said);
    }
    failure
}
