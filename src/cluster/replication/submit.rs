//! Submits writes to the sequencer and waits for their outcome.

use std::sync::Arc;

use futures::future::{BoxFuture, FutureExt};
use pyql_base::error::{Error, ErrorCause, Result, SqlState};
use pyql_transaction::commit::{CommitContent, CommitRequest};
use pyql_transaction::error::StatementError;
use pyql_transaction::lock::HeldLocks;
use pyql_types::id::{Index, TransactionId};
use pyql_types::write::{Failure, Outcome, REFUSED_BY_SOURCE};
use tokio_util::sync::CancellationToken;

use super::cluster::DataCluster;
use super::replica::Decided;
use super::successor;

/// Submits writes and releases their locks, `held`, once the outcome is known.
/// The locks are also released if the caller stops waiting.
pub async fn submit(
    cluster: &Arc<DataCluster>,
    held: HeldLocks,
    order: CommitRequest,
    cancel: &CancellationToken,
) -> Result<(Index, Outcome), StatementError> {
    count_rows(cluster, &order.content);
    let own = cluster.clone();
    let cancel = cancel.clone();
    let submitted = async move {
        let id = order.id;
        let restarts = !order.sequence_values.is_empty();
        // The transaction can only be in a later entry, which bounds the search after a failover.
        let since = own.log.with_state(|state| state.applied);
        let mut decided = own.sequencer.submit(order, &cancel).await;

        // This node lost its leadership with the write in flight. The next leader knows whether it
        // committed.
        if let (Err(StatementError::Error(error)), Some(peers)) = (&decided, &own.peers)
            && error.state() == SqlState::OUTCOME_UNKNOWN
            && own.log.check_leading().is_err()
            && let Some(told) =
                Box::pin(successor::ask(&own.replicas, peers, (own.id, id), since)).await
        {
            decided = told.map_err(StatementError::from);
        }

        // A transaction that failed has changed no key. If it was skipped, the replicas have not
        // even reached its entry, so that statements would be evaluated again in vain.
        let applied = decided
            .as_ref()
            .ok()
            .filter(|(_, outcome)| outcome.result.is_ok());
        // The locks keep writers from drawing numbers before a failed restart is taken back.
        let has_taken_back = restarts && settle_restarts(&own, id, &decided);
        own.locks.release(&held, applied.map(|(index, _)| *index));
        if has_taken_back {
            Box::pin(own.log_moved_sequences()).await;
        }
        decided
    };

    // The future runs in the caller's task, and gets a task of its own only if the caller goes
    // away.
    let mut waiting = PendingSubmission {
        cluster,
        pending: None,
    };
    let decided = waiting.pending.insert(Box::pin(submitted)).await;
    waiting.pending = None;

    let decided = decided?;
    match &decided.1.result {
        Ok(_) => Ok(decided),
        Err(failure) => Err(error_of(failure).into()),
    }
}

/// Takes back the restarts of sequences if their transaction has failed. Returns whether it has.
fn settle_restarts(
    cluster: &DataCluster,
    id: TransactionId,
    decided: &Result<Decided, StatementError>,
) -> bool {
    let has_failed = match decided {
        Ok((_, outcome)) => outcome.result.is_err(),
        Err(StatementError::Error(error)) => error.state() != SqlState::OUTCOME_UNKNOWN,
        Err(StatementError::Replan) => true,
    };
    // Without a definition, the allocator is not used any more.
    let Ok(definition) = cluster.definition() else {
        return false;
    };
    cluster.allocator.settle(id, has_failed, &definition.schema);
    has_failed
}

/// Counts the written rows for the statistics, except those in chunks, which were counted when
/// they were logged.
fn count_rows(cluster: &DataCluster, content: &CommitContent) {
    let count = |writes: &Vec<_>| cluster.statistics.count_rows(writes);
    match content {
        CommitContent::Writes(writes) => count(writes),
        CommitContent::Chunked(completed) => count(&completed.last),
        CommitContent::Schema { entry, .. } => {
            count(&entry.writes);
            entry
                .then
                .iter()
                .for_each(|transaction| count(&transaction.writes));
        }
    }
}

/// A submission in progress. If it is dropped, a task of the data cluster
/// completes it.
struct PendingSubmission<'a> {
    cluster: &'a Arc<DataCluster>,
    pending: Option<BoxFuture<'static, Result<Decided, StatementError>>>,
}

impl Drop for PendingSubmission<'_> {
    fn drop(&mut self) {
        if let Some(pending) = self.pending.take() {
            self.cluster.tasks.spawn("submission", pending.map(drop));
        }
    }
}

/// Converts a failure on a replica into an error for the client.
fn error_of(failure: &Failure) -> Error {
    let mut error = Error::new(failure.sql_state(), failure.message.clone());
    if failure.message == REFUSED_BY_SOURCE {
        error = error.caused_by(ErrorCause::RefusedBySource);
    }
    if let Some(detail) = &failure.detail {
        error = error.detail(detail.clone());
    }
    if let Some(table) = &failure.table {
        error = error.table(table.clone());
    }
    if let Some(schema) = &failure.schema {
        error = error.schema(schema);
    }
    if let Some(column) = &failure.column {
        error = error.column(column.clone());
    }
    if let Some(constraint) = &failure.constraint {
        error = error.constraint(constraint.clone());
    }
    error
}
