//! The hashes on which all in-sync replicas last agreed, for each piece of each
//! table.
//!
//! Rows to which no log entry has written since must still have the same hash.
//! This shows which replica is damaged where a vote cannot: between two replicas,
//! or if most replicas are damaged.
//!
//! The hashes are kept in memory. After a start, only votes decide until each
//! piece has been compared once.

use std::collections::HashMap;

use pyql_endpoint::TableHash;
use pyql_types::Row;
use pyql_types::encode::encode_key;
use pyql_types::id::{Index, TableId};

/// The number of pieces that are kept, which is enough for 64 million rows.
const PIECES_MAX: usize = 16_384;

/// The pieces of all tables, by the key after which each begins.
#[derive(Debug, Default)]
pub(super) struct Agreed {
    pieces: HashMap<(TableId, Option<Vec<u8>>), Piece>,
}

/// The hash that all in-sync replicas had at one index of the log.
#[derive(Clone, Debug)]
pub(super) struct Piece {
    pub(super) index: Index,
    pub(super) hash: TableHash,
}

impl Agreed {
    pub(super) fn note(&mut self, table: TableId, after: Option<&Row>, piece: Piece) {
        let key = (table, after.map(|row| encode_key(row)));
        if self.pieces.len() < PIECES_MAX || self.pieces.contains_key(&key) {
            self.pieces.insert(key, piece);
        }
    }

    pub(super) fn piece(&self, table: TableId, after: Option<&Row>) -> Option<Piece> {
        let key = (table, after.map(|row| encode_key(row)));
        self.pieces.get(&key).cloned()
    }

    /// Removes the pieces of a table that a complete comparison since this index
    /// did not contain: the table is divided in another way now.
    pub(super) fn keep_since(&mut self, table: TableId, index: Index) {
        let is_current = |of: &TableId, piece: &Piece| *of != table || piece.index >= index;
        self.pieces.retain(|(of, _), piece| is_current(of, piece));
    }

    /// Removes the pieces of tables that no longer exist.
    pub(super) fn keep_tables(&mut self, exists: impl Fn(TableId) -> bool) {
        self.pieces.retain(|(table, _), _| exists(*table));
    }
}

#[cfg(test)]
mod tests {
    use pyql_types::Value;

    use super::*;

    #[test]
    fn pieces_are_found_until_their_table_is_cut_otherwise() {
        let one = TableId(1);
        let other = TableId(2);
        let piece = |index, hash| Piece {
            index: Index(index),
            hash: TableHash {
                rows: 1,
                hash,
                last: None,
            },
        };
        let key = vec![Value::Int(7)];
        let mut agreed = Agreed::default();
        agreed.note(one, None, piece(5, 50));
        agreed.note(one, Some(&key), piece(5, 51));
        agreed.note(other, None, piece(5, 52));
        agreed.note(one, None, piece(9, 53));
        let hash =
            |agreed: &Agreed, table, after| agreed.piece(table, after).map(|it| it.hash.hash);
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
