//! The first rows of a table in a scratch file, as long as nobody reads them.
//!
//! A row is no duplicate if its key is the highest so far, or if the hash of its key is new. Such
//! rows are stored in blocks and not one by one. A load usually ends before they are needed.

use std::collections::HashSet;

use pyql_base::error::{Error, Result};
use pyql_types::{Row, Value, encode};
use rusqlite::{Connection, params};

use super::layout::{ScratchLayout, broken};

/// The size from which rows are written as a block, in bytes. Each table has one in memory.
const BLOCK_BYTES: usize = 64 << 10;

/// Keys are hashed only for this many changes of a transaction, which take up to 18 MiB.
const HASHED_MAX: u64 = 1_800_000;

/// After this many ascending keys, the others are expected to ascend too.
const ASCENDING_HASHED_MAX: usize = 200_000;

pub(super) const CREATE_BLOCKS: &str =
    "CREATE TABLE blocks (table_number INTEGER, first INTEGER, rows BLOB);
    CREATE INDEX blocks_in_order ON blocks (table_number, first);";

/// The rows of one table that are not among its latest versions yet.
#[derive(Default)]
pub(super) struct AppendedRows {
    /// The highest key, if keys consist of integers.
    highest_key: Vec<i64>,
    is_unordered: bool,
    /// The hashes of all keys, unless `lacks_hashes`.
    hashes: HashSet<u64>,
    lacks_hashes: bool,
    /// The numbers of the changes that added the first row of `block`, and the last one.
    first: u64,
    pub(super) last: u64,
    /// Each row follows the number of its change.
    block: Vec<u8>,
    /// The size of the blocks in the file.
    pub(super) stored_bytes: usize,
}

impl AppendedRows {
    /// Whether it is certain that no row has this key.
    pub(super) fn lacks(&self, key: &[Value]) -> bool {
        self.as_highest(key).is_some() || !self.lacks_hashes && !self.hashes.contains(&hash(key))
    }

    fn as_highest(&self, key: &[Value]) -> Option<Vec<i64>> {
        let parts = key.iter().map(|part| match part {
            Value::Int(part) => Some(*part),
            _ => None,
        });
        parts
            .collect::<Option<Vec<_>>>()
            .filter(|parts| *parts > self.highest_key)
    }

    /// Adds a row if its key is certainly new. Returns whether it is.
    pub(super) fn append(
        &mut self,
        writer: &Connection,
        layout: &ScratchLayout,
        row: &Row,
        number: u64,
    ) -> Result<bool> {
        if number > HASHED_MAX || !self.is_unordered && self.hashes.len() > ASCENDING_HASHED_MAX {
            (self.hashes, self.lacks_hashes) = (HashSet::new(), true);
        }
        let key: Vec<_> = layout.key.iter().map(|at| row[*at].clone()).collect();
        let has_new_hash = !self.lacks_hashes && self.hashes.insert(hash(&key));
        match self.as_highest(&key) {
            Some(key) => self.highest_key = key,
            None if has_new_hash => self.is_unordered = true,
            None => return Ok(false),
        }
        if self.block.is_empty() {
            self.first = number;
        }
        self.last = number;
        self.block.extend_from_slice(&number.to_le_bytes());
        encode::encode_row(row, &mut self.block);
        if self.block.len() >= BLOCK_BYTES {
            self.store_block(writer, layout)?;
        }
        Ok(true)
    }

    fn store_block(&mut self, writer: &Connection, layout: &ScratchLayout) -> Result<()> {
        let block = std::mem::take(&mut self.block);
        self.stored_bytes += block.len();
        let values = params![layout.number, self.first.cast_signed(), block];
        let insert = writer.prepare_cached("INSERT INTO blocks VALUES (?, ?, ?)");
        insert
            .and_then(|mut statement| statement.execute(values))
            .map(drop)
            .map_err(broken)
    }

    /// Makes the rows up to the change `upto` latest versions, and drops the others.
    pub(super) fn unpack(
        self,
        writer: &Connection,
        layout: &ScratchLayout,
        upto: u64,
    ) -> Result<()> {
        let mut insert = writer.prepare_cached(&layout.insert).map_err(broken)?;
        let mut unpack = |mut block: &[u8]| {
            while let Some((number, rest)) = block.split_first_chunk() {
                block = rest;
                let number = u64::from_le_bytes(*number);
                let row = encode::take_row(&mut block)?;
                if number <= upto {
                    layout.bind(&mut insert, &row, number)?;
                    insert.raw_execute().map_err(broken)?;
                }
            }
            Ok::<_, Error>(())
        };
        let sql = "SELECT rows FROM blocks WHERE table_number = ? AND first <= ? ORDER BY first";
        let mut select = writer.prepare_cached(sql).map_err(broken)?;
        let wanted = [layout.number, upto.min(self.last).cast_signed()];
        let mut blocks = select.query(wanted).map_err(broken)?;
        while let Some(block) = blocks.next().map_err(broken)? {
            unpack(&block.get::<_, Vec<u8>>(0).map_err(broken)?)?;
        }
        unpack(&self.block)?;
        let delete = "DELETE FROM blocks WHERE table_number = ?";
        writer
            .execute(delete, [layout.number])
            .map(drop)
            .map_err(broken)
    }
}

fn hash(key: &[Value]) -> u64 {
    encode::encoded_row_hash(&encode::encode_key(key)).0 as u64
}
