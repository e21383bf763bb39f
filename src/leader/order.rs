//! Requests to the sequencer. This file only has data types.

use std::collections::BTreeSet;
use std::sync::Arc;

use pyql_catalog::Counter;
use pyql_catalog::schema::Schema;
use pyql_log::command::{PieceList, SchemaEntry};
use pyql_types::id::{Index, ObjectId, TableId, TransactionId, UserId};
use pyql_types::receipt::Receipt;
use pyql_types::two_phase::Step;
use pyql_types::write::Write;

/// A request to the sequencer to log a transaction.
pub struct Order {
    pub id: TransactionId,
    pub content: Content,
    /// The estimated bytes that it adds to a replica.
    pub growth: u64,
    /// The user whose access rights are checked; `None` for the system itself.
    pub user: Option<UserId>,
    /// The schema that the transaction was planned against.
    pub schema: Arc<Schema>,
    /// The tables that a serializable transaction has read, and its snapshot.
    pub read: Option<ReadSet>,
    /// The new positions of sequences that the transaction has created or
    /// restarted.
    pub counters: Vec<(ObjectId, Counter)>,
    pub receipt: Option<Arc<Receipt>>,
}

impl Order {
    /// Whether it is a COMMIT PREPARED or ROLLBACK PREPARED.
    pub fn finishes_prepared(&self) -> bool {
        let phase = self.receipt.as_ref().and_then(|it| it.phase.as_ref());
        phase.is_some_and(|phase| matches!(phase.step, Step::Finish(_)))
    }
}

/// The changes of a transaction.
pub enum Content {
    Writes(Vec<Write>),
    /// The end of a large transaction whose pieces are already in the log.
    Pieced(Completed),
    /// Schema changes and the rows written between them. `tables_in_pieces` are
    /// the tables whose rows are in pieces.
    Schema {
        entry: Box<SchemaEntry>,
        tables_in_pieces: BTreeSet<TableId>,
    },
}

impl Content {
    /// Returns the id that the transaction's pieces have in common, if it has
    /// any.
    pub fn pieces(&self) -> Option<TransactionId> {
        match self {
            Content::Writes(_) => None,
            Content::Pieced(completed) => Some(completed.pieced.of),
            Content::Schema { entry, .. } => entry.pieces.as_ref().map(|pieced| pieced.of),
        }
    }
}

/// Tables that must not have changed since a snapshot when the transaction is
/// logged.
#[derive(Clone, Debug)]
pub struct ReadSet {
    pub snapshot: Index,
    pub tables: Vec<TableId>,
}

/// The content of the last entry of a large transaction.
pub struct Completed {
    pub pieced: PieceList,
    pub last: Vec<Write>,
    pub tables: BTreeSet<TableId>,
    /// For each group of rows between schema changes: the number of schema
    /// changes and the number of pieces before it.
    pub steps: Vec<(usize, usize)>,
}
