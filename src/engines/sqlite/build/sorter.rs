//! An external merge sort of byte strings, in bounded memory.
//!
//! Sorted runs are stored as blocks in a temporary database, each with a checksum. An item is its
//! length in four bytes, followed by its bytes.

use std::cmp::Reverse;
use std::collections::binary_heap::PeekMut;
use std::collections::{BinaryHeap, VecDeque};
use std::ops::Range;

use pyql_engine::StorageError;
use rusqlite::Connection;
use xxhash_rust::xxh3::xxh3_64;

use super::record::damaged;

/// The number of blocks that fit in the memory, and so the number of runs that one pass merges.
const BLOCKS_IN_MEMORY: usize = 256;

type Sink<'a> = &'a mut dyn FnMut(&[u8]) -> Result<(), StorageError>;

/// The first bytes of an item, which decide most comparisons.
type Prefix = [u64; 2];

pub(super) struct Sorter {
    scratch: Connection,
    memory_bytes: usize,
    /// The items of the next run, and where each is.
    bytes: Vec<u8>,
    items: Vec<(Prefix, Range<u32>)>,
    runs: VecDeque<Run>,
}

struct Run {
    blocks: Range<i64>,
    largest_block: usize,
}

/// The position in a run. The smallest current item sorts first.
#[derive(Default, PartialEq, Eq, PartialOrd, Ord)]
struct RunCursor {
    prefix: Prefix,
    item: Vec<u8>,
    next_block: i64,
    end_block: i64,
    offset: usize,
    block: Vec<u8>,
}

impl Sorter {
    /// `scratch` is an empty database.
    pub(super) fn new(scratch: Connection, memory_bytes: usize) -> rusqlite::Result<Sorter> {
        scratch.execute_batch(
            "PRAGMA page_size = 32768; PRAGMA journal_mode = OFF; BEGIN; CREATE TABLE blocks (hash, items)",
        )?;
        Ok(Sorter {
            scratch,
            memory_bytes,
            bytes: Vec::new(),
            items: Vec::new(),
            runs: VecDeque::new(),
        })
    }

    pub(super) fn push(&mut self, item: &[u8]) -> Result<(), StorageError> {
        let start = self.bytes.len() as u32;
        self.bytes.extend_from_slice(item);
        self.items
            .push((prefix(item), start..self.bytes.len() as u32));
        if self.bytes.len() + size_of_val(&self.items[..]) >= self.memory_bytes {
            self.spill()?;
        }
        Ok(())
    }

    /// Passes all items to `sink` in their order.
    pub(super) fn finish(mut self, sink: Sink<'_>) -> Result<(), StorageError> {
        self.spill()?;
        (self.bytes, self.items) = Default::default();
        loop {
            let mut bytes = 0;
            let fitting = self.runs.iter().take_while(|run| {
                bytes += run.largest_block;
                bytes <= self.memory_bytes
            });
            let count = fitting.count().max(2).min(self.runs.len());
            let runs: Vec<_> = self.runs.drain(..count).collect();
            if self.runs.is_empty() {
                return self.merge(&runs, sink);
            }
            let merged = self.write_run(|sink| self.merge(&runs, sink))?;
            let delete = "DELETE FROM blocks WHERE rowid < ?";
            self.scratch.execute(delete, [self.runs[0].blocks.start])?;
            self.runs.push_back(merged);
        }
    }

    fn spill(&mut self) -> Result<(), StorageError> {
        let bytes = &self.bytes;
        let item = |at: &Range<u32>| &bytes[at.start as usize..at.end as usize];
        self.items.sort_unstable_by_key(|(prefix, _)| {
            u128::from(prefix[0]) << 64 | u128::from(prefix[1])
        });
        for tied in self.items.chunk_by_mut(|a, b| a.0 == b.0) {
            tied.sort_unstable_by_key(|entry| item(&entry.1));
        }
        let run =
            self.write_run(|sink| self.items.iter().try_for_each(|entry| sink(item(&entry.1))))?;
        self.runs.push_back(run);
        self.bytes.clear();
        self.items.clear();
        Ok(())
    }

    fn write_run(
        &self,
        items: impl FnOnce(Sink<'_>) -> Result<(), StorageError>,
    ) -> Result<Run, StorageError> {
        let first = self.scratch.last_insert_rowid() + 1;
        let mut run = Run {
            blocks: first..first,
            largest_block: 0,
        };
        let mut insert = self
            .scratch
            .prepare_cached("INSERT INTO blocks VALUES (?, ?)")?;
        let mut store = |block: &[u8]| {
            run.blocks.end += 1;
            run.largest_block = run.largest_block.max(block.len());
            insert.execute((xxh3_64(block).cast_signed(), block))
        };
        let mut block: Vec<u8> = Vec::new();
        items(&mut |item| {
            if block.len() >= self.memory_bytes / BLOCKS_IN_MEMORY {
                store(&block)?;
                block.clear();
            }
            block.extend_from_slice(&(item.len() as u32).to_le_bytes());
            block.extend_from_slice(item);
            Ok(())
        })?;
        store(&block)?;
        Ok(run)
    }

    fn merge(&self, runs: &[Run], sink: Sink<'_>) -> Result<(), StorageError> {
        let mut cursors = BinaryHeap::new();
        for run in runs {
            let mut cursor = Box::new(RunCursor {
                next_block: run.blocks.start,
                end_block: run.blocks.end,
                ..RunCursor::default()
            });
            if cursor.advance(&self.scratch)? {
                cursors.push(Reverse(cursor));
            }
        }
        while let Some(mut smallest) = cursors.peek_mut() {
            sink(&smallest.0.item)?;
            if !smallest.0.advance(&self.scratch)? {
                PeekMut::pop(smallest);
            }
        }
        Ok(())
    }
}

impl RunCursor {
    /// Moves to the next item. Returns `false` at the end of the run.
    fn advance(&mut self, scratch: &Connection) -> Result<bool, StorageError> {
        while self.offset == self.block.len() {
            if self.next_block == self.end_block {
                return Ok(false);
            }
            let mut select =
                scratch.prepare_cached("SELECT hash, items FROM blocks WHERE rowid = ?")?;
            let hash: i64;
            (hash, self.block) =
                select.query_row([self.next_block], |row| Ok((row.get(0)?, row.get(1)?)))?;
            if xxh3_64(&self.block).cast_signed() != hash {
                return Err(damaged());
            }
            (self.next_block, self.offset) = (self.next_block + 1, 0);
        }
        let framed = self.block[self.offset..].split_first_chunk::<4>();
        let item =
            framed.and_then(|(length, rest)| rest.get(..u32::from_le_bytes(*length) as usize));
        item.ok_or_else(damaged)?.clone_into(&mut self.item);
        self.prefix = prefix(&self.item);
        self.offset += 4 + self.item.len();
        Ok(true)
    }
}

fn prefix(item: &[u8]) -> Prefix {
    let padded = || std::array::from_fn(|at| item.get(at).copied().unwrap_or(0));
    let number = u128::from_be_bytes(item.first_chunk().copied().unwrap_or_else(padded));
    [(number >> 64) as u64, number as u64]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn items_are_sorted_in_any_number_of_passes() {
        let item = |n: usize| format!("{:01$}", n * 7919 % 1000, n % 11 * n % 300).into_bytes();
        for (count, memory_bytes) in [(0, 256), (3000, 256), (3000, 8192), (3000, 1 << 20)] {
            let mut items: Vec<_> = (0..count).map(item).collect();
            let mut sorter = Sorter::new(Connection::open("").unwrap(), memory_bytes).unwrap();
            items.iter().for_each(|item| sorter.push(item).unwrap());
            let mut sorted = Vec::new();
            let mut collect = |item: &[u8]| {
                sorted.push(item.to_vec());
                Ok(())
            };
            sorter.finish(&mut collect).unwrap();
            items.sort();
            assert!(sorted == items);
        }
    }
}
