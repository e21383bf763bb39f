//! Consistency checks, which find replicas whose rows differ from the log.

use pyql_macros::{Msgpack, boxed_async};
use pyql_types::Row;
use pyql_types::id::{Incarnation, Index, TableId};
use serde::{Deserialize, Serialize};

use crate::Fault;

/// Detects damage, and writes by other programs.
#[boxed_async]
pub trait VerifyEndpoint: Send + Sync {
    /// Checks whether other programs have changed the database since the last
    /// batch. This is also done before each batch.
    async fn check(&self) -> Result<(), Fault>;

    /// Hashes rows of a table at one index of the log; the hash is the same on
    /// every engine. Fails with [`Fault::WrongPosition`] when the replica has passed
    /// the index, and with [`Fault::Tampered`] when its rows cannot be read.
    async fn table_hash(&self, request: HashRequest) -> Result<TableHash, Fault>;
}

/// A request to hash rows of a table at one index of the log.
#[derive(Clone, Debug, Serialize, Deserialize, Msgpack)]
pub struct HashRequest {
    /// The incarnation that the caller expects. A replica with another incarnation refuses.
    pub incarnation: Incarnation,
    /// Whether to hash a table or the stored outcomes.
    pub subject: HashSubject,
    /// The order of a table's rows.
    pub order: HashOrder,
    /// Hashing starts after the row with this key. `None` starts at the first row.
    pub after: Option<Row>,
    /// The maximum number of rows. Fewer are hashed when they are large.
    pub limit: u64,
    /// The rows are hashed after all entries up to `at` have been applied. The
    /// applied index of the replica may be anywhere from `from` to `at`,
    /// because there are no entries of its data cluster in between.
    pub from: Index,
    /// The last index at which the rows may be hashed. A replica that has passed it refuses.
    pub at: Index,
    /// Whether a repair waits for the result, so that the work must not run at
    /// low priority.
    pub urgent: bool,
}

/// The order in which the rows of a table are divided into chunks.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, Msgpack)]
pub enum HashOrder {
    /// By the key, with texts in the order of their bytes. A server may sort the table for each chunk.
    #[default]
    Key,
    /// As in the replica's index of the key. Equal rows give different chunks under different collations.
    Index,
    /// Whichever order is cheapest, so only the sum of all chunks can be compared. The chunks come
    /// from one snapshot, which the replica keeps under this number.
    Any(u64),
}

/// The data to hash.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, Msgpack)]
pub enum HashSubject {
    /// The rows of a table, and the entries of its indexes for them.
    Table(TableId),
    /// The stored outcomes of transactions, which are returned when an entry is
    /// delivered again.
    Outcomes,
}

/// A hash that is the same on all replicas with the same rows.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Msgpack)]
pub struct TableHash {
    /// The number of rows that were hashed.
    pub rows: u64,
    /// The wrapping sum of all row hashes.
    pub hash: u128,
    /// The key of the last row, if there may be more rows.
    pub last: Option<Row>,
}

impl TableHash {
    /// Adds the rows that follow these.
    pub fn extend(&mut self, next: TableHash) {
        self.rows = self.rows.saturating_add(next.rows);
        self.hash = self.hash.wrapping_add(next.hash);
        self.last = next.last;
    }
}
