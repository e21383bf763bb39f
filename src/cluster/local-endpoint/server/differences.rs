//! Compares the rows in a server with those of a copy that is to replace them, without using the disk.
//!
//! Both sides are read in any order, and summed up in buckets by their keys. Only a table whose sums
//! differ is read again, for the rows of these buckets.

use std::collections::{BTreeMap, HashMap, HashSet};
use std::sync::Arc;

use futures::TryStreamExt;
use pyql_catalog::schema::Table;
use pyql_db_server::connection::{QueryConnection, Result};
use pyql_db_server::snapshot::ServerSnapshot;
use pyql_engine::difference::DifferingRows;
use pyql_engine::hash::key_of;
use pyql_engine::transfer::CopyReader;
use pyql_sqlite::difference::{SAVED_BYTES_MAX, SAVED_ROWS_MAX, keep};
use pyql_types::difference::ChangedKeys;
use pyql_types::encode::{encode_key, encoded_row_hash, row_hash};
use pyql_types::{Row, row_bytes};

/// The number of buckets of a table.
const BUCKETS: u32 = 1 << 18;

/// An encoded key.
type Key = Vec<u8>;

/// One table on both sides.
struct TablePair<'a> {
    table: &'a Arc<Table>,
    own: &'a mut dyn QueryConnection,
    copy: &'a mut dyn CopyReader,
    written: &'a ChangedKeys,
}

/// The first rows that differ, by their keys: the replica's row, and the copy's.
#[derive(Default)]
struct RowPairs {
    pairs: BTreeMap<Key, [Option<Row>; 2]>,
    bytes: usize,
    /// The number of further rows that differ, at least.
    more: u64,
}

/// Like [`pyql_sqlite::difference::find`]. The number of differences that are not stored is a lower bound.
pub(super) async fn find(
    snapshot: &mut ServerSnapshot,
    copy: &mut dyn CopyReader,
    written: &ChangedKeys,
    noticed: i64,
) -> Result<DifferingRows> {
    let mut found = DifferingRows::default();
    let schema = copy.schema().clone();
    for table in schema.tables.values() {
        let own = snapshot.schema.table(table.id).cloned();
        let is_written =
            written.everything || written.tables.get(&table.id).is_some_and(Option::is_none);
        let Some(table) = &own.filter(|own| !is_written && is_alike(own, table)) else {
            continue;
        };
        let own = snapshot.connection();
        own.unlock_tables().await?;
        let mut pair = TablePair {
            table,
            own,
            copy,
            written,
        };
        let differing = pair.differing_rows().await?;
        found.more += differing.more;
        for [held, agreed] in differing.pairs.values() {
            keep(&mut found, table, [held.as_ref(), agreed.as_ref()], noticed);
        }
    }
    Ok(found)
}

fn is_alike(one: &Table, other: &Table) -> bool {
    one.columns == other.columns && one.key_positions() == other.key_positions()
}

fn bucket(key: &[u8]) -> u32 {
    encoded_row_hash(key).0 as u32 % BUCKETS
}

impl TablePair<'_> {
    async fn differing_rows(&mut self) -> Result<RowPairs> {
        let mut sums: HashMap<u32, u128> = HashMap::new();
        let mut add =
            |key: Key, row: Row| *sums.entry(bucket(&key)).or_default() ^= row_hash(&row).0;
        self.read_own(&mut add).await?;
        self.read_copy(&mut add)?;
        sums.retain(|_, sum| *sum != 0);
        let mut found = RowPairs::default();
        if sums.is_empty() {
            return Ok(found);
        }

        // Each bucket has a row that differs, so these are enough.
        let mut buckets: Vec<u32> = sums.into_keys().collect();
        buckets.sort_unstable();
        found.more = buckets.len().saturating_sub(SAVED_ROWS_MAX) as u64;
        let buckets: HashSet<u32> = buckets.into_iter().take(SAVED_ROWS_MAX).collect();

        // Most rows of a bucket are right, so only the hashes are kept until the wrong rows are known.
        let mut hashes = HashMap::new();
        self.read_own(&mut |key, row| {
            if buckets.contains(&bucket(&key)) {
                hashes.insert(key, row_hash(&row));
            }
        })
        .await?;
        let mut changed = HashSet::new();
        self.read_copy(&mut |key, row| {
            if buckets.contains(&bucket(&key)) {
                let held = hashes.remove(&key);
                if held != Some(row_hash(&row)) && found.add(&key, [None, Some(row)]) {
                    changed.extend(held.map(|_| key));
                }
            }
        })?;

        // The keys that are left are only in the replica.
        self.read_own(&mut |key, row| {
            if hashes.contains_key(&key) {
                found.add(&key, [Some(row), None]);
            } else if changed.contains(&key)
                && let Some([_, agreed]) = found.pairs.remove(&key)
            {
                found.bytes -= agreed.as_deref().map_or(0, row_bytes);
                found.add(&key, [Some(row), agreed]);
            }
        })
        .await?;
        Ok(found)
    }

    /// Visits the replica's rows, except for those that the log has written.
    async fn read_own(&mut self, visit: &mut (dyn FnMut(Key, Row) + Send)) -> Result<()> {
        let mut pages = self.own.scan_all(self.table).await?;
        while let Some(rows) = pages.try_next().await? {
            visit_unwritten(self.table, self.written, rows, visit);
        }
        Ok(())
    }

    /// Like [`TablePair::read_own`], for the rows of the copy.
    fn read_copy(&mut self, visit: &mut dyn FnMut(Key, Row)) -> Result<()> {
        let mut after = None;
        while let rows = self.copy.rows(self.table, after.take())?
            && let Some(last) = rows.last()
        {
            after = Some(key_of(self.table, last));
            visit_unwritten(self.table, self.written, rows, visit);
        }
        Ok(())
    }
}

fn visit_unwritten(
    table: &Table,
    written: &ChangedKeys,
    rows: Vec<Row>,
    visit: &mut dyn FnMut(Key, Row),
) {
    for row in rows {
        let key = encode_key(&key_of(table, &row));
        if !written.has(table.id, &key) {
            visit(key, row);
        }
    }
}

impl RowPairs {
    /// Returns `false` if there is no room, and the rows are only counted.
    fn add(&mut self, key: &Key, rows: [Option<Row>; 2]) -> bool {
        let bytes: usize = rows.iter().flatten().map(|row| row_bytes(row)).sum();
        let has_room = self.pairs.len() < SAVED_ROWS_MAX && self.bytes + bytes <= SAVED_BYTES_MAX;
        if has_room {
            self.bytes += bytes;
            self.pairs.insert(key.clone(), rows);
        } else {
            self.more += 1;
        }
        has_room
    }
}
