//! The committed rows that a transaction has locked, so that it need not ask a replica again.

use std::collections::HashMap;
use std::sync::Arc;

use pyql_base::limits::{Limits, Reservation};
use pyql_types::id::SchemaVersion;
use pyql_types::{Row, row_bytes};

use crate::lock::LockKey;

/// The memory at which all kept rows are dropped, to make room for more recent rows.
const KEPT_BYTES_MAX: usize = 1 << 20;

/// The approximate size of a kept row in addition to its values.
const ENTRY_BYTES: usize = 96;

/// What a lock guarantees about a committed row. The transaction's own writes come on top of it.
pub enum KeptRow {
    /// The row. Its primary key is locked in a mode that excludes all other writers.
    Whole(Row),
    /// Only its primary key. KEY SHARE keeps the row from being removed, but not from being updated.
    Exists(Row),
}

/// Rows by the keys under which they are locked. They must be dropped when any lock is released.
#[derive(Default)]
pub struct KeptRows {
    schema: SchemaVersion,
    rows: HashMap<LockKey, KeptRow>,
    bytes: usize,
    reservation: Option<Reservation>,
}

impl KeptRows {
    /// Returns a row if it was kept under this version of the schema.
    pub fn get(&self, schema: SchemaVersion, key: LockKey) -> Option<&KeptRow> {
        if self.schema != schema {
            return None;
        }
        self.rows.get(&key)
    }

    /// Keeps a row if the user's memory allows it.
    pub fn keep(
        &mut self,
        schema: SchemaVersion,
        key: LockKey,
        row: KeptRow,
        limits: &Arc<Limits>,
    ) {
        let (KeptRow::Whole(values) | KeptRow::Exists(values)) = &row;
        let bytes = ENTRY_BYTES + row_bytes(values);
        if self.schema != schema || self.bytes + bytes > KEPT_BYTES_MAX {
            *self = KeptRows {
                schema,
                ..KeptRows::default()
            };
        }
        self.bytes += bytes;
        let reservation = self
            .reservation
            .get_or_insert_with(|| Reservation::new(limits));
        if bytes <= KEPT_BYTES_MAX && reservation.resize(self.bytes).is_ok() {
            self.rows.insert(key, row);
        } else {
            *self = KeptRows::default();
        }
    }
}

#[cfg(test)]
mod tests {
    use pyql_base::limits::NodeLimits;
    use pyql_types::Value;

    use super::*;

    #[test]
    fn kept_rows_are_bounded_and_count_as_memory() {
        let node = Arc::new(NodeLimits::new(Some(256 << 20), &std::env::temp_dir()));
        let limits = Arc::new(Limits::shared(&node));
        let mut kept = KeptRows::default();
        let mut keep = |key, bytes| {
            let row = KeptRow::Whole(vec![Value::Bytes(vec![0_u8; bytes].into())]);
            kept.keep(SchemaVersion(1), LockKey(key), row, &limits);
            kept.rows.len()
        };
        let large = KEPT_BYTES_MAX * 2 / 5;
        assert_eq!([1, 2, 3].map(|key| keep(key, large)), [1, 2, 1]);
        assert_eq!(keep(4, KEPT_BYTES_MAX), 0);
        let mut others = Reservation::new(&limits);
        assert!(others.resize(node.process_bytes).is_err());
        assert_eq!(keep(5, 2 * large), 0);
    }
}
