//! Collects the changes for a chunk in the order in which they were made.
//!
//! Successive changes of one kind to one table are combined into one write,
//! which a replica can apply at once. A write never contains a row twice,
//! because a replica compares each row with its state before the write.

use std::collections::HashSet;

use pyql_types::id::TableId;
use pyql_types::value::estimated_bytes;
use pyql_types::write::{RowChange, RowHash, Write};
use pyql_types::{Row, Value, encode};

/// The approximate size of a change in addition to its values.
const CHANGE_OVERHEAD: usize = 24;

/// The log has only the hash of a replaced row, but a replica in a server loads the row. So the
/// row counts towards the size of its chunk or transaction, divided by this.
const REPLACED_DIVISOR: usize = 4;

/// What the rows of a change count towards the size of a chunk or of a transaction.
pub(super) fn weight(before: Option<&Row>, after: Option<&Row>) -> usize {
    let bytes = |row: Option<&Row>| row.map_or(0, |row| estimated_bytes(row));
    bytes(after).max(bytes(before) / REPLACED_DIVISOR)
}

#[derive(Default)]
pub(super) struct ChunkChanges {
    writes: Vec<Write>,
    /// The keys of the rows that the last write changes in place.
    keys: HashSet<Vec<u8>>,
    count: u64,
    bytes: usize,
    /// The [`weight`] of each change in a [`Write::Rows`], with its key.
    sizes: Vec<usize>,
}

impl ChunkChanges {
    pub(super) fn count(&self) -> u64 {
        self.count
    }

    pub(super) fn is_empty(&self) -> bool {
        self.count == 0
    }

    /// Returns the approximate size of the changes in the log.
    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    pub(super) fn take(&mut self) -> Vec<Write> {
        std::mem::take(self).writes
    }

    /// Removes and returns all changes, split into parts of about `limit`
    /// bytes, because a single statement may have added many.
    pub(super) fn take_cut(&mut self, limit: usize) -> Vec<Vec<Write>> {
        let mut chunks = vec![Vec::new()];
        let mut bytes = 0;
        let mut put = |write: Write, size: usize| {
            if bytes > limit {
                chunks.push(Vec::new());
                bytes = 0;
            }
            bytes += size;
            if let Some(chunk) = chunks.last_mut() {
                match (chunk.last_mut(), write) {
                    (
                        Some(Write::Insert { table, rows }),
                        Write::Insert {
                            table: same,
                            rows: mut more,
                        },
                    ) if *table == same => rows.append(&mut more),
                    (_, write) => chunk.push(write),
                }
            }
        };
        let mut sizes = std::mem::take(&mut self.sizes).into_iter();
        for write in self.take() {
            match write {
                Write::Insert { table, rows } => {
                    for row in rows {
                        let size = CHANGE_OVERHEAD + estimated_bytes(&row);
                        let rows = vec![row];
                        put(Write::Insert { table, rows }, size);
                    }
                }
                Write::Rows { table, changes } => {
                    for (changes, size) in runs(changes, limit, &mut sizes) {
                        put(Write::Rows { table, changes }, size);
                    }
                }
                other => put(other, CHANGE_OVERHEAD),
            }
        }
        chunks
    }

    /// Adds the change of a row. `before` is `None` for an insertion, `after`
    /// for a deletion. `weight` is their [`weight`].
    pub(super) fn push(
        &mut self,
        table: TableId,
        key: Vec<Value>,
        before: Option<RowHash>,
        after: Option<Row>,
        weight: usize,
    ) {
        let after = match (before, after) {
            (None, Some(row)) => return self.add(table, row),
            (_, after) => after,
        };
        self.count += 1;
        let size = CHANGE_OVERHEAD + estimated_bytes(&key) + weight;
        self.bytes += size;
        if before.is_none() {
            return self.nothing();
        }
        self.sizes.push(size);
        self.change(table, RowChange { key, before, after });
    }

    /// Adds the insertion of a row.
    pub(super) fn add(&mut self, table: TableId, row: Row) {
        self.count += 1;
        self.bytes += CHANGE_OVERHEAD + estimated_bytes(&row);
        self.insert(table, row);
    }

    pub(super) fn truncate(&mut self, table: TableId) {
        self.count += 1;
        self.bytes += CHANGE_OVERHEAD;
        self.writes.push(Write::Truncate {
            tables: vec![table],
        });
    }

    /// Adds an empty change, so that the number of changes stays correct.
    fn nothing(&mut self) {
        self.writes.push(Write::Truncate { tables: Vec::new() });
    }

    fn insert(&mut self, table: TableId, row: Row) {
        match self.writes.last_mut() {
            Some(Write::Insert { table: last, rows }) if *last == table => rows.push(row),
            _ => self.writes.push(Write::Insert {
                table,
                rows: vec![row],
            }),
        }
    }

    fn change(&mut self, table: TableId, change: RowChange) {
        let goes = change.after.is_none();
        let key = encode::encode_key(&change.key);
        if let Some(Write::Rows {
            table: last,
            changes,
        }) = self.writes.last_mut()
            && *last == table
            && changes
                .first()
                .is_some_and(|change| change.after.is_none() == goes)
            && self.keys.insert(key.clone())
        {
            changes.push(change);
            return;
        }
        self.keys = HashSet::from([key]);
        self.writes.push(Write::Rows {
            table,
            changes: vec![change],
        });
    }

    /// Removes all changes after the first `count`.
    pub(super) fn keep(&mut self, count: u64) {
        while self.count > count {
            let surplus = (self.count - count) as usize;
            let gone = match self.writes.last_mut() {
                Some(Write::Insert { rows, .. }) if rows.len() > surplus => {
                    rows.truncate(rows.len() - surplus);
                    surplus
                }
                Some(Write::Rows { changes, .. }) if changes.len() > surplus => {
                    changes.truncate(changes.len() - surplus);
                    surplus
                }
                Some(Write::Insert { rows, .. }) => {
                    let all = rows.len();
                    self.writes.pop();
                    all
                }
                Some(Write::Rows { changes, .. }) => {
                    let all = changes.len();
                    self.writes.pop();
                    all
                }
                Some(_) => {
                    self.writes.pop();
                    1
                }
                None => return,
            };
            self.count -= gone as u64;
        }
        let changed = self.writes.iter().map(|write| match write {
            Write::Rows { changes, .. } => changes.len(),
            _ => 0,
        });
        self.sizes.truncate(changed.sum());
        self.keys = match self.writes.last() {
            Some(Write::Rows { changes, .. }) => {
                let keys = changes.iter().map(|change| &change.key);
                keys.map(|key| encode::encode_key(key)).collect()
            }
            _ => HashSet::new(),
        };
    }
}

/// Splits changes into groups that end once they exceed `limit` bytes, each with its size.
fn runs(
    changes: Vec<RowChange>,
    limit: usize,
    sizes: &mut impl Iterator<Item = usize>,
) -> Vec<(Vec<RowChange>, usize)> {
    let mut runs: Vec<(Vec<RowChange>, usize)> = Vec::new();
    for change in changes {
        let size = sizes.next().unwrap_or_default();
        match runs.last_mut() {
            Some((run, bytes)) if *bytes <= limit => {
                run.push(change);
                *bytes += size;
            }
            _ => runs.push((vec![change], size)),
        }
    }
    runs
}

#[cfg(test)]
mod tests {
    use pyql_types::chunk;

    use super::*;

    const T: TableId = TableId(1);

    fn push(changes: &mut ChunkChanges, key: i64, before: Option<u128>, after: Option<i64>) {
        let row = after.map(|value| vec![Value::Int(key), Value::Int(value)]);
        changes.push(T, vec![Value::Int(key)], before.map(RowHash), row, 0);
    }

    #[test]
    fn changes_gather_by_kind_and_no_row_is_twice_in_a_write() {
        let mut changes = ChunkChanges::default();
        push(&mut changes, 1, None, Some(1));
        push(&mut changes, 2, None, Some(1));
        push(&mut changes, 1, Some(1), Some(2));
        push(&mut changes, 2, Some(1), Some(2));
        push(&mut changes, 1, Some(2), Some(3));
        push(&mut changes, 9, None, None);
        push(&mut changes, 1, Some(3), None);
        push(&mut changes, 2, Some(2), None);
        assert_eq!(changes.count(), 8);
        let lengths = |writes: &[Write]| -> Vec<u64> {
            let writes = writes.iter();
            writes
                .map(|write| chunk::changes(std::slice::from_ref(write)))
                .collect()
        };
        assert_eq!(lengths(&changes.writes), [2, 2, 1, 1, 2]);
        for count in (0..=8).rev() {
            changes.keep(count);
            assert_eq!(changes.count(), count);
            assert_eq!(chunk::changes(&changes.writes), count);
        }
        assert!(changes.is_empty());
        push(&mut changes, 1, Some(1), Some(2));
        push(&mut changes, 2, Some(1), Some(2));
        changes.keep(1);
        push(&mut changes, 2, Some(1), Some(3));
        push(&mut changes, 1, Some(2), Some(3));
        assert_eq!(
            lengths(&changes.writes),
            [2, 1],
            "1 is in the first already"
        );
    }
}
