//! Requests to the sequencer. This file only has data types.

use std::collections::BTreeSet;
use std::sync::Arc;

use pyql_catalog::SequenceValue;
use pyql_catalog::schema::Schema;
use pyql_raft::command::{ChunkList, SchemaEntry};
use pyql_types::id::{Index, ObjectId, TableId, TransactionId, UserId};
use pyql_types::idempotency::IdempotencyRecord;
use pyql_types::two_phase::TwoPhaseStep;
use pyql_types::write::Write;

use crate::read_set::ReadSet;

/// A request to the sequencer to log a transaction.
#[derive(Clone)]
pub struct CommitRequest {
    /// The id under which the replicas store the outcome.
    pub id: TransactionId,
    /// The rows and schema changes to log.
    pub content: CommitContent,
    /// The estimated number of bytes that the transaction adds to a replica.
    pub growth: u64,
    /// The user whose privileges are checked; `None` for the system itself.
    pub user: Option<UserId>,
    /// The schema that the transaction was planned against.
    pub schema: Arc<Schema>,
    /// The snapshot of a serializable transaction, and the rows that must not have changed since.
    pub read: Option<(Index, ReadSet)>,
    /// The new positions of sequences that the transaction has created or
    /// restarted.
    pub sequence_values: Vec<(ObjectId, SequenceValue)>,
    /// Lets a retry after a failover find the result instead of writing again.
    pub idempotency_record: Option<Arc<IdempotencyRecord>>,
}

impl CommitRequest {
    /// Whether this is a COMMIT PREPARED or ROLLBACK PREPARED.
    pub fn finishes_prepared(&self) -> bool {
        let phase = self
            .idempotency_record
            .as_ref()
            .and_then(|record| record.phase.as_ref());
        phase.is_some_and(|phase| matches!(phase.step, TwoPhaseStep::Finish(_)))
    }
}

/// The changes of a transaction.
#[derive(Clone)]
pub enum CommitContent {
    /// Rows that are all in memory.
    Writes(Vec<Write>),
    /// The end of a large transaction whose chunks are already in the log.
    Chunked(ChunkedCommit),
    /// Schema changes and the rows written between them. `tables_in_chunks` are
    /// the tables whose rows are in chunks.
    Schema {
        /// The log entry, to which the sequencer adds the sequence values.
        entry: Box<SchemaEntry>,
        /// The written tables that `entry` itself may not name.
        tables_in_chunks: BTreeSet<TableId>,
    },
}

impl CommitContent {
    /// Returns the id that the transaction's chunks have in common, if it has
    /// any.
    pub fn chunks(&self) -> Option<TransactionId> {
        match self {
            CommitContent::Writes(_) => None,
            CommitContent::Chunked(completed) => Some(completed.chunked.of),
            CommitContent::Schema { entry, .. } => entry.chunks.as_ref().map(|chunked| chunked.of),
        }
    }
}

/// The content of the last entry of a large transaction.
#[derive(Clone)]
pub struct ChunkedCommit {
    /// The chunks in the log, and how many changes of each take effect.
    pub chunked: ChunkList,
    /// The writes after the last chunk.
    pub last: Vec<Write>,
    /// All tables with written or loaded rows.
    pub tables: BTreeSet<TableId>,
    /// For each group of rows between schema changes: the number of schema
    /// changes and the number of chunks before it.
    pub steps: Vec<(usize, usize)>,
}
