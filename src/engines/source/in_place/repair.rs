//! Makes the source's rows those of another replica, row by row. Only its owner can ask for that.

use std::collections::{HashMap, HashSet};

use pyql_catalog::schema::Table;
use pyql_db_server::connection::Result;
use pyql_engine::StorageError;
use pyql_engine::hash::key_of;
use pyql_engine::source::message::KeylessChange;
use pyql_engine::transfer::CopyReader;
use pyql_types::encode::{encode_key, row_hash};
use pyql_types::write::RowHash;
use pyql_types::{Row, Value};

use super::rows::{self, RowChanges};
use super::tables::Tables;
use crate::engine::Connection;
use crate::keyless;
use crate::layout::{Layout, is_keyless};
use crate::{ownership, state};

/// The number of rows in a bucket, unless that would need more buckets than the second number.
const BUCKET_ROWS: usize = 16;
const BUCKETS_MAX: usize = 1 << 18;

/// The sums of the source's and of the copy's rows, divided by the hashes of the rows.
struct Buckets(Vec<[u128; 2]>);

impl Buckets {
    fn of(&mut self, hash: RowHash) -> &mut [u128; 2] {
        let at = hash.0 as usize % self.0.len();
        &mut self.0[at]
    }

    fn add(&mut self, side: usize, row: &[Value]) {
        let hash = row_hash(row);
        let sum = &mut self.of(hash)[side];
        *sum = sum.wrapping_add(hash.0);
    }

    fn may_differ(&mut self, row: &[Value]) -> bool {
        let [own, copied] = *self.of(row_hash(row));
        own != copied
    }
}

/// Reads the next rows of a copy. After the last rows, it begins again.
fn next_rows(
    copy: &mut dyn CopyReader,
    table: &Table,
    after: &mut Option<Row>,
) -> Result<Option<Vec<Row>>> {
    let rows = copy.rows(table, after.take())?;
    *after = rows.last().map(|row| key_of(table, row));
    Ok(after.is_some().then_some(rows))
}

/// Repairs a table in the open transaction, and returns its number of rows. Without `may_overwrite`,
/// it fails if any differ.
pub(super) async fn table(
    tables: &mut Tables,
    table: &Table,
    copy: &mut dyn CopyReader,
    may_overwrite: bool,
) -> Result<u64> {
    let layout = tables.layout(table).await?;
    let width = table.visible().count();
    let connection = &mut *tables.connection;

    // The table may not fit into memory, so both sides are compared by sums of hashes. Only the
    // rows in buckets that differ need a closer look.
    let mut present = 0;
    if let Some(layout) = &layout {
        let sql = format!("SELECT count(*) FROM {}", layout.name);
        present = state::number(connection, &sql).await?.unwrap_or(0) as usize;
    }
    let mut buckets = Buckets(vec![[0; 2]; (present / BUCKET_ROWS).clamp(1, BUCKETS_MAX)]);
    if is_keyless(table) {
        keyless::change(connection, &[KeylessChange::Clear(table.id)]).await?;
    }

    // The copies of rows without a key are pyql's own, so they are replaced even if no row differs.
    let mut after = None;
    let mut count = 0;
    while let Some(rows) = next_rows(copy, table, &mut after)? {
        count += rows.len() as u64;
        for row in &rows {
            buckets.add(1, &row[..width]);
        }
        if is_keyless(table) {
            let puts: Vec<_> = rows
                .into_iter()
                .map(|row| KeylessChange::Put(table.id, row))
                .collect();
            keyless::change(connection, &puts).await?;
        }
    }

    // The source stores no rows for this table, so there is nothing to compare.
    let Some(layout) = layout else {
        return Ok(count);
    };

    scan(connection, &layout, &mut |row| buckets.add(0, &row)).await?;
    ownership::prove_now(connection, table).await?;
    if buckets.0.iter().all(|bucket| bucket[0] == bucket[1]) {
        return Ok(count);
    }

    // The user's rows may be the right ones, so only their owner can give them up.
    if !may_overwrite {
        return Err(StorageError::tampered(format!(
            "its own table {} differs from that of the other replicas",
            table.flat_name()
        )));
    }
    let rows = overwrite(connection, &layout, copy, &mut buckets).await?;
    tracing::warn!(table = %table.flat_name(), rows, "rows of the source are overwritten, as its owner has asked");
    Ok(count)
}

/// Returns the number of written rows. It needs memory for the source's wrong rows, and for the hashes
/// of its rows in the buckets that differ.
async fn overwrite(
    connection: &mut dyn Connection,
    layout: &Layout,
    copy: &mut dyn CopyReader,
    buckets: &mut Buckets,
) -> Result<usize> {
    let table = &*layout.table;
    let width = layout.columns.len();

    // Rows are counted by hash, because a table without a key may have duplicates.
    let mut present: HashMap<RowHash, u64> = HashMap::new();
    scan(connection, layout, &mut |row| {
        if buckets.may_differ(&row) {
            *present.entry(row_hash(&row)).or_default() += 1;
        }
    })
    .await?;

    // What the copy does not account for must go. Hashes cannot delete rows, so a second scan
    // fetches them.
    let mut unwanted = present.clone();
    let mut after = None;
    while let Some(rows) = next_rows(copy, table, &mut after)? {
        for row in &rows {
            take(&mut unwanted, &row[..width]);
        }
    }
    let mut surplus = Vec::new();
    scan(connection, layout, &mut |row| {
        surplus.extend(take(&mut unwanted, &row).then_some(row))
    })
    .await?;

    // A wrong row whose key is in the copy is updated, so that it keeps what pyql does not know of
    // it.
    let key = |row: &Row| encode_key(&key_of(table, row));
    let keys = if is_keyless(table) {
        HashSet::new()
    } else {
        surplus.iter().map(key).collect()
    };
    let mut updated = Vec::new();
    while !keys.is_empty()
        && let Some(rows) = next_rows(copy, table, &mut after)?
    {
        updated.extend(rows.into_iter().filter(|row| keys.contains(&key(row))));
    }
    let mut written = surplus.len();
    rows::write(connection, layout, &pair(table, surplus, updated)).await?;

    // The missing rows come last, when the wrong rows have freed their unique values.
    while let Some(mut inserted) = next_rows(copy, table, &mut after)? {
        inserted.retain(|row| {
            buckets.may_differ(&row[..width])
                && !take(&mut present, &row[..width])
                && !keys.contains(&key(row))
        });
        written += inserted.len();
        rows::write(connection, layout, &pair(table, Vec::new(), inserted)).await?;
    }
    Ok(written)
}

async fn scan(
    connection: &mut dyn Connection,
    layout: &Layout,
    visit: &mut (dyn FnMut(Row) + Send),
) -> Result<()> {
    connection.open(&layout.select(), &layout.columns).await?;
    while let rows = connection.next().await?
        && !rows.is_empty()
    {
        rows.into_iter().for_each(&mut *visit);
    }
    Ok(())
}

/// Takes one row out of a multiset, if it is there.
fn take(rows: &mut HashMap<RowHash, u64>, row: &[Value]) -> bool {
    let hash = row_hash(row);
    match rows.get_mut(&hash) {
        Some(1) => rows.remove(&hash).is_some(),
        count => count.map(|count| *count -= 1).is_some(),
    }
}

/// Makes an update of each row that goes and one that comes with the same key.
pub(super) fn pair(table: &Table, old: Vec<Row>, new: Vec<Row>) -> RowChanges {
    if old.iter().any(|row| row.len() < table.columns.len()) {
        // These rows lack their hidden keys.
        return RowChanges {
            deleted: old,
            updated: Vec::new(),
            inserted: new,
        };
    }
    let key = |row: &Row| encode_key(&key_of(table, row));
    let mut old: std::collections::BTreeMap<_, _> =
        old.into_iter().map(|row| (key(&row), row)).collect();
    let mut changes = RowChanges::default();
    for row in new {
        match old.remove(&key(&row)) {
            Some(before) => changes.updated.push((before, row)),
            None => changes.inserted.push(row),
        }
    }
    changes.deleted.extend(old.into_values());
    changes
}
