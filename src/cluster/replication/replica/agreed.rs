//! The hashes on which all in-sync replicas last agreed, for each chunk of each table.
//!
//! Rows to which no log entry has written since must still have the same hash. This shows which
//! replica is damaged where a majority cannot: between two replicas, or if most replicas are
//! damaged.
//!
//! The hashes are kept in memory. After a start, only the majority decides until each chunk has
//! been compared once.

use std::collections::HashMap;

use pyql_endpoint::TableHash;
use pyql_types::Row;
use pyql_types::encode::encode_key;
use pyql_types::id::{Index, TableId};

/// The number of chunks that are kept, which is enough for 64 million rows.
const CHUNKS_MAX: usize = 16_384;

/// The last agreed hashes of the chunks of all tables, by the key after which each chunk begins.
#[derive(Debug, Default)]
pub(super) struct AgreedHashes {
    chunks: HashMap<(TableId, Option<Vec<u8>>), AgreedChunk>,
}

/// The hash that all in-sync replicas had at one index of the log.
#[derive(Clone, Debug)]
pub(super) struct AgreedChunk {
    pub(super) index: Index,
    pub(super) hash: TableHash,
}

impl AgreedHashes {
    pub(super) fn note(&mut self, table: TableId, after: Option<&Row>, chunk: AgreedChunk) {
        let key = (table, after.map(|row| encode_key(row)));
        if self.chunks.len() < CHUNKS_MAX || self.chunks.contains_key(&key) {
            self.chunks.insert(key, chunk);
        }
    }

    pub(super) fn chunk(&self, table: TableId, after: Option<&Row>) -> Option<AgreedChunk> {
        let key = (table, after.map(|row| encode_key(row)));
        self.chunks.get(&key).cloned()
    }

    /// The sum of all chunks of a table, with the earliest of their indexes; `None` if any is missing.
    pub(super) fn whole(&self, table: TableId) -> Option<AgreedChunk> {
        let mut sum = self.chunk(table, None)?;
        // Chunks of different times could form a cycle.
        for _ in 0..=self.chunks.len() {
            let Some(last) = &sum.hash.last else {
                return Some(sum);
            };
            let next = self.chunk(table, Some(last))?;
            sum.index = sum.index.min(next.index);
            sum.hash.extend(next.hash);
        }
        None
    }

    /// Removes a table's chunks that were last compared before this index, since their boundaries
    /// are outdated.
    pub(super) fn keep_since(&mut self, table: TableId, index: Index) {
        let is_current = |of: &TableId, chunk: &AgreedChunk| *of != table || chunk.index >= index;
        self.chunks.retain(|(of, _), chunk| is_current(of, chunk));
    }

    /// Removes the chunks of tables that no longer exist.
    pub(super) fn keep_tables(&mut self, exists: impl Fn(TableId) -> bool) {
        self.chunks.retain(|(table, _), _| exists(*table));
    }
}

#[cfg(test)]
mod tests {
    use pyql_types::Value;

    use super::*;

    #[test]
    fn chunks_add_up_to_a_table_if_none_is_missing() {
        let table = TableId(1);
        let key = vec![Value::Int(7)];
        let chunk = |index, rows, hash, last| AgreedChunk {
            index: Index(index),
            hash: TableHash { rows, hash, last },
        };
        let mut agreed = AgreedHashes::default();
        agreed.note(table, None, chunk(9, 2, 50, Some(key.clone())));
        assert!(agreed.whole(table).is_none());
        agreed.note(table, Some(&key), chunk(5, 1, 7, None));
        let whole = agreed.whole(table).unwrap();
        assert_eq!(
            (whole.index, whole.hash),
            (Index(5), chunk(5, 3, 57, None).hash)
        );
        agreed.note(table, Some(&key), chunk(5, 1, 7, Some(key.clone())));
        assert!(agreed.whole(table).is_none());
    }

    #[test]
    fn agreed_hashes_expire_with_their_chunk_boundaries() {
        let one = TableId(1);
        let other = TableId(2);
        let chunk = |index, hash| AgreedChunk {
            index: Index(index),
            hash: TableHash {
                rows: 1,
                hash,
                last: None,
            },
        };
        let key = vec![Value::Int(7)];
        let mut agreed = AgreedHashes::default();
        agreed.note(one, None, chunk(5, 50));
        agreed.note(one, Some(&key), chunk(5, 51));
        agreed.note(other, None, chunk(5, 52));
        agreed.note(one, None, chunk(9, 53));
        let hash = |agreed: &AgreedHashes, table, after| {
            agreed.chunk(table, after).map(|chunk| chunk.hash.hash)
        };
        assert_eq!(hash(&agreed, one, None), Some(53));
        assert_eq!(hash(&agreed, one, Some(&key)), Some(51));
        agreed.keep_since(one, Index(9));
        assert_eq!(hash(&agreed, one, None), Some(53));
        assert_eq!(hash(&agreed, one, Some(&key)), None);
        assert_eq!(hash(&agreed, other, None), Some(52));
        agreed.keep_tables(|table| table == one);
        assert_eq!(hash(&agreed, other, None), None);
    }
}
