//! The side tables of unique indexes with conditions or expressions.
//!
//! All are in one table, so that they are created and dropped in a transaction. An entry may be
//! too long for an index, so it is found by its SHA-256.

use std::sync::Arc;

use pyql_catalog::schema::{Index, Schema, Table};
use pyql_db_server::connection::{Result, failed};
use pyql_db_server::pages::Pages;
use pyql_engine::partial::EntryChanges;
use pyql_engine::unique::SideEntries;
use pyql_executor::layout::has_side_table;
use pyql_types::id::ObjectId;
use pyql_types::name::joined;
use pyql_types::{Row, Value};
use sha2::{Digest, Sha256};

use super::column_types::Literal;
use super::fetch::{ALL, VALUES_MAX};
use super::layout::Layout;
use super::rows::Inserts;
use super::session::{Record, Session};

/// The indexes of a table that have side tables.
pub(super) fn indexes(table: &Table) -> impl Iterator<Item = &Index> {
    table.indexes.iter().filter(|index| has_side_table(index))
}

/// The query for these entries, whose result [`read`] reads.
pub(super) fn query(index: ObjectId, entries: &[Row]) -> String {
    format!("SELECT entry, owner {}", among(index, entries))
}

pub(super) fn read(record: &Record) -> Row {
    [0, 1]
        .map(|position| Value::Bytes(record.bytes(position).unwrap_or_default().into()))
        .into()
}

pub(super) async fn count(session: &mut Session, index: ObjectId) -> Result<u64> {
    Ok(session
        .value(&format!("SELECT count(*) {}", all(index)))
        .await?
        .unwrap_or(0))
}

pub(super) async fn write(session: &mut Session, changes: &EntryChanges) -> Result<()> {
    for removed in changes.removed.chunks(VALUES_MAX) {
        session
            .queue(&format!("DELETE {}", among(changes.index, removed)))
            .await?;
    }
    inserts(changes.index, &changes.added).queue(session).await
}

pub(super) async fn clear(session: &mut Session, index: ObjectId) -> Result<()> {
    session.queue(&format!("DELETE {}", all(index))).await
}

/// Adds the entries for all rows of a table, which are stored in `rows`.
pub(super) async fn fill(
    session: &mut Session,
    rows: &Layout,
    index: &Index,
    (table, schema): (&Arc<Table>, &Arc<Schema>),
) -> Result<()> {
    let entries = SideEntries::new(index, table, schema).map_err(failed)?;
    let mut pages = Pages::after(None);
    while let Some(page) = rows.next_page(session, ALL, &mut pages).await? {
        inserts(index.id, &entries.of_all(&page).map_err(failed)?)
            .queue(session)
            .await?;
    }
    Ok(())
}

fn inserts(index: ObjectId, entries: &[Row]) -> Inserts {
    let mut inserts = Inserts::new("INSERT INTO _pyql_entries (index_id, hash, entry, owner)");
    for row in entries {
        let [entry, owner] = [0, 1].map(|position| Literal::Bytes(bytes(row, position).into()));
        inserts.add(&[Literal::Integer(index.0.into()), hash(row), entry, owner]);
    }
    inserts
}

fn all(index: ObjectId) -> String {
    format!("FROM _pyql_entries WHERE index_id = {index}")
}

fn among(index: ObjectId, entries: &[Row]) -> String {
    format!(
        "{} AND hash IN ({})",
        all(index),
        joined(entries.iter().map(|entry| hash(entry).to_string()))
    )
}

fn hash(entry: &Row) -> Literal<'static> {
    Literal::Bytes(Sha256::digest(bytes(entry, 0)).to_vec().into())
}

fn bytes(row: &Row, position: usize) -> &[u8] {
    match row.get(position) {
        Some(Value::Bytes(bytes)) => bytes,
        _ => &[],
    }
}
