//! Makes the source's rows those of another replica, row by row. Only its owner can ask for that.

use std::collections::HashMap;

use pyql_catalog::schema::Table;
use pyql_db_server::connection::Result;
use pyql_engine::StorageError;
use pyql_engine::hash::key_of;
use pyql_engine::source::message::KeylessChange;
use pyql_engine::transfer::CopyReader;
use pyql_types::Row;
use pyql_types::encode::{encode_key, row_hash};
use pyql_types::write::RowHash;

use super::rows::{self, RowChanges};
use super::tables::Tables;
use crate::keyless;
use crate::layout::{Layout, is_keyless};
use crate::ownership;

/// Repairs a table in the open transaction, and returns its number of rows. It needs memory for a
/// hash of each row, and for the rows that differ. Without `may_overwrite`, it fails if any do.
pub(super) async fn table(
    tables: &mut Tables,
    table: &Table,
    copy: &mut dyn CopyReader,
    may_overwrite: bool,
) -> Result<u64> {
    let width = table.visible().count();
    let has_copies = is_keyless(table);
    if has_copies {
        keyless::change(&mut *tables.connection, &[KeylessChange::Clear(table.id)]).await?;
    }
    let mut wanted: HashMap<RowHash, u64> = HashMap::new();
    let (mut after, mut count) = (None, 0);
    while let rows = copy.rows(table, after.take())?
        && let Some(last) = rows.last()
    {
        after = Some(key_of(table, last));
        count += rows.len() as u64;
        for row in &rows {
            *wanted.entry(row_hash(&row[..width])).or_default() += 1;
        }
        if has_copies {
            let puts = Vec::from_iter(
                rows.into_iter()
                    .map(|row| KeylessChange::Put(table.id, row)),
            );
            keyless::change(&mut *tables.connection, &puts).await?;
        }
    }
    let Some(layout) = tables.layout(table).await? else {
        return Ok(count);
    };
    let surplus = surplus(tables, &layout, &mut wanted).await?;
    if !(may_overwrite || surplus.is_empty() && wanted.is_empty()) {
        return Err(StorageError::tampered(format!(
            "its own table {} differs from that of the other replicas",
            table.flat_name()
        )));
    }
    let mut missing = Vec::new();
    while !wanted.is_empty()
        && let rows = copy.rows(table, after.take())?
        && let Some(last) = rows.last()
    {
        after = Some(key_of(table, last));
        missing.extend(
            rows.into_iter()
                .filter(|row| take(&mut wanted, &row[..width])),
        );
    }
    ownership::prove_now(&mut *tables.connection, table).await?;
    let changes = pair(table, surplus, missing);
    let differing = changes.deleted.len() + changes.updated.len() + changes.inserted.len();
    if differing > 0 {
        tracing::warn!(table = %table.flat_name(), rows = differing, "rows of the source are overwritten, as its owner has asked");
    }
    rows::write(&mut *tables.connection, &layout, &changes).await?;
    Ok(count)
}

/// Returns the source's rows that are not wanted, and takes the others out of `wanted`.
async fn surplus(
    tables: &mut Tables,
    layout: &Layout,
    wanted: &mut HashMap<RowHash, u64>,
) -> Result<Vec<Row>> {
    let mut surplus = Vec::new();
    tables
        .connection
        .open(&layout.select(), &layout.columns)
        .await?;
    while let rows = tables.connection.next().await?
        && !rows.is_empty()
    {
        surplus.extend(rows.into_iter().filter(|row| !take(wanted, row)));
    }
    Ok(surplus)
}

/// Takes one row out of a multiset, if it is there.
fn take(rows: &mut HashMap<RowHash, u64>, row: &[pyql_types::Value]) -> bool {
    let hash = row_hash(row);
    match rows.get_mut(&hash) {
        Some(1) => rows.remove(&hash).is_some(),
        count => count.map(|it| *it -= 1).is_some(),
    }
}

/// Makes an update of each row that goes and one that comes with the same key.
pub(super) fn pair(table: &Table, old: Vec<Row>, new: Vec<Row>) -> RowChanges {
    if old.iter().any(|it| it.len() < table.columns.len()) {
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
