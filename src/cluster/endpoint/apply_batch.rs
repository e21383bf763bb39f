//! Converts deliveries to the type that the engines use, and counts the failures
//! of a transaction.

use pyql_engine::StorageError;
use pyql_engine::apply::{ApplyBatch, ApplyContent, ApplyEntry};
use pyql_raft::command::{Batch, SchemaEntry};
use pyql_types::chunk::ChunkReader;
use pyql_types::id::{Index, TransactionId};

use super::{Apply, Delivery, DeliveryContent, Fault};

/// The number of consecutive failures of one transaction after which it is reported as
/// [`Fault::Poisoned`].
const POISONED_AFTER: u32 = 3;

/// The transaction that failed last in a replica's database, and how many times
/// in a row.
#[derive(Default)]
pub struct FailureStreak(Option<(Index, TransactionId, u32)>);

impl FailureStreak {
    /// Counts a failure, and returns the fault to report.
    pub fn failed(&mut self, index: Index, transaction: TransactionId, message: String) -> Fault {
        if !self.count(index, transaction) {
            return Fault::Failed(format!("transaction {transaction}: {message}"));
        }
        Fault::Poisoned {
            index,
            transaction,
            message,
            refusal: None,
        }
    }

    /// Counts a failure, and returns whether the transaction has failed too often to try it again.
    pub fn count(&mut self, index: Index, transaction: TransactionId) -> bool {
        let known = self
            .0
            .filter(|failure| (failure.0, failure.1) == (index, transaction));
        let times = known.map_or(0, |failure| failure.2) + 1;
        self.0 = Some((index, transaction, times));
        times >= POISONED_AFTER
    }
}

/// Converts the error of a database in another process.
pub fn failed(error: StorageError) -> Fault {
    match error {
        StorageError::Tampered(what) => Fault::Tampered(what.message),
        StorageError::Locked { reason, change } => Fault::Locked {
            message: reason.message,
            change,
        },
        StorageError::Refused {
            index,
            transaction,
            message,
            failure,
        } => Fault::Poisoned {
            index,
            transaction,
            message,
            refusal: Some(failure),
        },
        error => Fault::Failed(error.to_string()),
    }
}

/// The positions of the sequences that a delivery moves. Entries up to `applied` do not count, since
/// a repeated entry has older positions.
pub fn moved_sequences(request: &Apply, applied: Index) -> pyql_catalog::SequenceValues {
    let entries = request.entries.iter().filter(|entry| entry.index > applied);
    let moved = entries.flat_map(|entry| match &entry.content {
        DeliveryContent::Batch(batch) | DeliveryContent::Chunked(batch, _) => {
            &batch.sequence_values
        }
        DeliveryContent::Schema(change) | DeliveryContent::ChunkedSchema(change, _) => {
            &change.sequence_values
        }
    });
    moved.copied().collect()
}

/// Converts a request to the type that the engine uses.
pub fn batch_of(request: &Apply) -> ApplyBatch<'_> {
    ApplyBatch {
        term: request.term,
        after: request.after,
        upto: request.upto,
        entries: request.entries.iter().map(entry).collect(),
    }
}

/// Converts a delivery to the type that the engine uses.
pub fn entry(delivery: &Delivery) -> ApplyEntry<'_> {
    let content = match &delivery.content {
        DeliveryContent::Batch(batch) => transactions(batch, None),
        DeliveryContent::Chunked(batch, chunks) => transactions(batch, Some(&**chunks)),
        DeliveryContent::Schema(entry) => schema_change(entry, delivery.reverted, None),
        DeliveryContent::ChunkedSchema(entry, chunks) => {
            schema_change(entry, delivery.reverted, Some(&**chunks))
        }
    };
    ApplyEntry {
        index: delivery.index,
        content,
        skip: &delivery.skip,
    }
}

fn transactions<'a>(batch: &'a Batch, chunks: Option<&'a dyn ChunkReader>) -> ApplyContent<'a> {
    ApplyContent::Transactions {
        schema: batch.schema,
        transactions: &batch.transactions,
        chunks,
    }
}

fn schema_change<'a>(
    entry: &'a SchemaEntry,
    reverted: bool,
    chunks: Option<&'a dyn ChunkReader>,
) -> ApplyContent<'a> {
    ApplyContent::Schema {
        id: entry.id,
        before: entry.before,
        changes: &entry.changes,
        writes: &entry.writes,
        then: &entry.then,
        reverted,
        chunks,
    }
}

/// Fails at the first new transaction if the simulation lets the databases of this process fail.
#[cfg(debug_assertions)]
pub fn fail_in_simulation(request: &Apply, applied: Index) -> Result<(), StorageError> {
    let fails = pyql_base::runtime::scheduler::Pid::current().is_failing();
    for entry in request
        .entries
        .iter()
        .filter(|entry| fails && entry.index > applied)
    {
        if let DeliveryContent::Batch(batch) = &entry.content
            && let Some(first) = batch
                .transactions
                .iter()
                .find(|transaction| !entry.skip.contains(&transaction.id))
        {
            return Err(StorageError::Transaction {
                index: entry.index,
                transaction: first.id,
                message: "a simulated failure".to_owned(),
                code: None,
            });
        }
    }
    Ok(())
}
