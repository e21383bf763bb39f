//! Estimates the disk space of a row, for the limit on storage.
//!
//! Source: "Database File Format" of SQLite, section 1.6.

use std::slice;

use pyql_base::error::Result;
use pyql_catalog::schema::{IndexKey, Table};
use pyql_types::value::estimated_bytes;
use pyql_types::{Row, Value};

use super::{KeyPart, Rules};

/// The size of a replica's page, and the part of it that is left for records.
const PAGE_BYTES: usize = 4096;
const USABLE_BYTES: usize = 4084;

/// The longest row and the longest key that need no overflow page.
const ROW_INLINE_MAX: usize = 4053;
const KEY_INLINE_MAX: usize = 1000;

/// The part of a longer record that always stays in its page.
const INLINE_MIN: usize = 488;

impl Rules {
    /// The bytes that values take in the column at a position and in its indexes.
    pub fn footprint_at(&self, position: usize, values: &[Value]) -> u64 {
        let bytes = estimated_bytes(values);
        let copies = self.indexed.iter().flatten().filter(|at| **at == position);
        in_pages(bytes, ROW_INLINE_MAX) + in_index(bytes) * copies.count() as u64
    }

    /// The bytes that a row takes in the table and its indexes.
    pub fn footprint(&self, row: &Row) -> Result<u64> {
        let length = |positions: &[usize]| -> usize {
            let values = positions.iter().filter_map(|at| row.get(*at));
            values.map(slice::from_ref).map(estimated_bytes).sum()
        };
        let mut bytes = in_pages(estimated_bytes(row), ROW_INLINE_MAX);
        // One integer needs no index.
        let key = length(&self.table.key_positions());
        if key > estimated_bytes(&[Value::Int(0)]) {
            bytes += in_index(key);
        }
        for positions in &self.indexed {
            bytes += in_index(length(positions));
        }
        let is_computed = |part: &KeyPart| matches!(part, KeyPart::Expression(..));
        for unique in &self.uniques {
            if unique.parts.iter().any(is_computed)
                && let Some(values) = self.unique_values(unique, row)?
            {
                bytes += in_index(estimated_bytes(&values) + key);
            }
        }
        for table in &self.entry_tables {
            // Beyond the limits, replicas store only a marker.
            let entries = self
                .context
                .limits
                .run(|| table.entries(row, &self.context));
            let stored = entries
                .iter()
                .flatten()
                .map(|entry| in_index(estimated_bytes(entry)))
                .sum::<u64>();
            bytes += stored * (1 + table.table.indexes.len() as u64);
        }
        Ok(bytes)
    }
}

/// For each index, the positions of its plain columns and of the primary key.
pub(super) fn indexed_positions(table: &Table) -> Vec<Vec<usize>> {
    table
        .indexes
        .iter()
        .map(|index| {
            let columns = index.columns.iter().filter_map(|part| match part.key {
                IndexKey::Column(id) => table.position(id),
                IndexKey::Expression(..) => None,
            });
            columns.chain(table.key_positions()).collect::<Vec<_>>()
        })
        .collect()
}

fn in_index(bytes: usize) -> u64 {
    in_pages(bytes, KEY_INLINE_MAX)
}

/// A record's share of a page of equal records, and its overflow pages, which it does not share.
fn in_pages(bytes: usize, inline_max: usize) -> u64 {
    let inline = match bytes.checked_sub(INLINE_MIN) {
        None => return bytes as u64,
        Some(rest) if INLINE_MIN + rest % USABLE_BYTES > inline_max => INLINE_MIN,
        Some(rest) => INLINE_MIN + rest % USABLE_BYTES,
    };
    let overflow_pages = (bytes - inline).div_ceil(USABLE_BYTES);
    (PAGE_BYTES / (USABLE_BYTES / inline) + overflow_pages * PAGE_BYTES) as u64
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unused_parts_of_pages_count() {
        assert_eq!(
            [100, 1000, 1001, 5000].map(in_index),
            [100, 1024, 4608, 5120]
        );
        let rows = [1001, 2040, 2050, 4060].map(|bytes| in_pages(bytes, ROW_INLINE_MAX));
        assert_eq!(rows, [1024, 2048, 4096, 4608]);
    }
}
