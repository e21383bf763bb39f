//! Hashes the rows of a table, so that replicas can be compared.
//!
//! The hash is the wrapping sum of the hashes of the rows' canonical encodings, so it depends on
//! neither the engine nor the order.

pub mod outcomes;

use pyql_catalog::schema::Table;
use pyql_types::encode::{encode_row, encoded_row_hash};
use pyql_types::id::{Index, TableId};
use pyql_types::{Row, Value};

/// A chunk ends when the canonical encodings of its rows have this many bytes.
const CHUNK_BYTES: usize = 4 << 20;

/// Rows of a table to hash.
#[derive(Clone, Debug)]
pub struct TableChunk {
    /// The table whose rows are read in key order.
    pub table: TableId,
    /// Starts after the row with this key; `None` starts with the first row.
    pub after: Option<Vec<Value>>,
    /// The maximum number of rows.
    pub limit: u64,
}

/// The number of rows and their hash, at one index of the log.
#[derive(Clone, Debug, PartialEq)]
pub struct HashSum {
    /// The applied index of the snapshot that was read.
    pub index: Index,
    /// The number of rows that were hashed.
    pub rows: u64,
    /// The wrapping sum of their hashes.
    pub hash: u128,
    /// The key of the last row, if there may be more rows.
    pub last: Option<Vec<Value>>,
}

/// Adds up the hashes of a table's rows, for all engines.
pub struct RowHasher<'a> {
    table: &'a Table,
    limit: u64,
    sum: HashSum,
    bytes: usize,
    encoded: Vec<u8>,
}

impl<'a> RowHasher<'a> {
    /// Starts a chunk of at most `limit` rows, in a snapshot at an index.
    pub fn new(table: &'a Table, limit: u64, index: Index) -> RowHasher<'a> {
        RowHasher {
            table,
            limit,
            sum: HashSum {
                index,
                rows: 0,
                hash: 0,
                last: None,
            },
            bytes: 0,
            encoded: Vec::new(),
        }
    }

    /// Adds the next row. Returns whether the chunk has all of its rows.
    pub fn add(&mut self, row: &Row) -> bool {
        let sum = &mut self.sum;
        sum.rows += 1;
        self.encoded.clear();
        encode_row(row, &mut self.encoded);
        sum.hash = sum.hash.wrapping_add(encoded_row_hash(&self.encoded).0);
        self.bytes += self.encoded.len();
        let is_full = sum.rows >= self.limit || self.bytes >= CHUNK_BYTES;
        if is_full {
            sum.last = Some(key_of(self.table, row));
        }
        is_full
    }

    /// The number of rows that would complete the chunk if they were as large as those
    /// so far.
    pub fn rows_left(&self) -> u64 {
        let fitting = CHUNK_BYTES as u64 * self.sum.rows / self.bytes.max(1) as u64;
        fitting.min(self.limit).saturating_sub(self.sum.rows).max(1)
    }

    /// Whether the rows that were added are the last ones of the table. Then the
    /// numbers of entries in its side tables are part of the hash.
    pub fn needs_entries(&self) -> bool {
        self.sum.last.is_none()
    }

    /// Ends the chunk. `entries` are the sizes of the side tables, if [`Self::needs_entries`].
    pub fn finish(self, entries: Option<Vec<i64>>) -> HashSum {
        let mut sum = self.sum;
        if let Some(entries) = entries {
            let entries: Vec<u8> = entries
                .iter()
                .flat_map(|entry| entry.to_le_bytes())
                .collect();
            sum.hash = sum.hash.wrapping_add(encoded_row_hash(&entries).0);
        }
        sum
    }
}

/// The values of a row's primary key.
pub fn key_of(table: &Table, row: &Row) -> Row {
    let positions = table.key_positions().into_iter();
    positions
        .filter_map(|position| row.get(position).cloned())
        .collect()
}
