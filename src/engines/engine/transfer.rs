//! Copies a replica row by row, from one engine to another.

use std::sync::Arc;

use pyql_base::limits::Limits;
use pyql_catalog::schema::{Schema, Table};
use pyql_types::Row;
use pyql_types::id::Index;

use crate::StorageError;
use crate::position::LogPosition;

/// Rows are read in pages of about this size, which stay in the CPU's cache.
pub const READ_BYTES: usize = 256 << 10;

/// The resource limits for building a copy from rows that no node has validated.
pub struct CopyBounds {
    /// The maximum size of the new file with its indexes.
    pub bytes_max: u64,
    /// The limits for computing the keys of unique indexes.
    pub limits: Limits,
}

/// A snapshot of a replica, from which another replica is filled.
pub trait CopyReader: Send {
    /// The position in the log that the rows correspond to.
    fn log_position(&self) -> LogPosition;

    /// The schema at that position.
    fn schema(&self) -> &Arc<Schema>;

    /// Reads the next rows of a table, in any order. `after` is the key of the last row that was read,
    /// and `None` begins the table again. There are none at the end.
    fn rows(&mut self, table: &Table, after: Option<Row>) -> Result<Vec<Row>, StorageError>;

    /// The stored outcomes of entries after an index: a page of them, with their
    /// indexes. There are none at the end.
    fn outcomes(&mut self, after: Index) -> Result<Vec<(Index, Vec<u8>)>, StorageError>;
}

/// A new copy that is being filled with the rows of a replica.
pub trait CopyWriter: Send + 'static {
    /// Inserts rows, which should come in the order of their keys.
    fn add(&mut self, table: &Table, rows: &[Row]) -> Result<(), StorageError>;

    /// Adds the stored outcomes of an entry.
    fn add_outcomes(&mut self, index: i64, outcomes: &[u8]) -> Result<(), StorageError>;

    /// Creates the indexes. The file is only sent on, so it need not be synced.
    fn finish(self) -> Result<(), StorageError>;
}
