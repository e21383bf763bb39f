//! Reads the rows that entries need from managed tables, and writes their changes.
//!
//! Changed rows are updated, so that logical decoding shows what has happened to them.

use pyql_catalog::schema::Table;
use pyql_db_server::connection::TableSearch;
use pyql_db_server::pages::batches;
use pyql_engine::StorageError;
use pyql_engine::partial::{Search, TableChanges};
use pyql_types::Row;
use pyql_types::name::joined;

use super::bulk::BulkCopy;
use super::schema::side_table;
use super::server_table::ServerTable;
use super::session::Session;
use super::staged::StagedColumn;
use super::{ownership, statistics};

/// The number of rows from which COPY is used. It takes three more round trips than INSERT.
const BULK_ROWS: usize = 1000;

/// Returns the results of searches, which are sent together.
pub(super) async fn search(
    session: &mut Session,
    all: &[TableSearch<'_>],
) -> Result<Vec<Vec<Row>>, StorageError> {
    let mut tables = Vec::new();
    for request in all {
        let (table, positions, nulls): (_, &[usize], &[usize]) = match request.search {
            Search::Rows {
                positions, nulls, ..
            } => (
                ServerTable::managed(request.table),
                &positions[..],
                &nulls[..],
            ),
            Search::Entries { index, .. } => (ServerTable::side(*index), &[0][..], &[][..]),
        };
        let (sql, parameters) = table.search(positions, nulls, request.values, request.limit);
        session.queue(&sql, parameters).await?;
        tables.push(table);
    }
    let results = session.send_pipeline().await?;
    // Other statements may have been queued before the searches.
    let found = tables.iter().zip(&results[results.len() - all.len()..]);
    found.map(|(table, rows)| table.receive(rows)).collect()
}

/// Queues the statements that change a table and its side tables.
pub(super) async fn write(
    session: &mut Session,
    changes: &TableChanges,
) -> Result<(), StorageError> {
    let table = &changes.table;
    let name = table.qualified();

    // TRUNCATE and COPY cannot carry the condition by which other writes prove that the table is
    // pyql's.
    if changes.emptied || changes.added.len() >= BULK_ROWS {
        ownership::queue_proof(session, table).await?;
    }

    // An older snapshot would see the truncated table as empty.
    if changes.emptied {
        session.exclude_snapshots().await?;
        let sides = changes.entries.iter().map(|entry| side_table(entry.index));
        let tables = joined(std::iter::once(name.clone()).chain(sides));
        session.run(&format!("TRUNCATE {tables}")).await?;
    }

    // Deletions come first and insertions last, so that a unique value is free before another row
    // takes it.
    let stored = ServerTable::managed(table);
    let key = table.key_positions();
    stored.delete(session, &key, &changes.removed).await?;
    if let Some(staged) = StagedColumn::converted(table) {
        staged.add_own(session, &changes.updated).await?;
    } else {
        let set: Vec<_> = (0..table.columns.len())
            .filter(|position| !key.contains(position))
            .collect();
        stored.update(session, &key, &set, &changes.updated).await?;
    }
    if changes.added.len() < BULK_ROWS {
        stored.insert(session, &changes.added).await?;
    } else {
        copy(session, table, &name, &changes.added).await?;
    }

    for entries in &changes.entries {
        let side = ServerTable::side(entries.index);
        side.delete(session, &[0], &entries.removed).await?;
        side.insert(session, &entries.added).await?;
    }
    Ok(())
}

/// Copies rows into a table.
async fn copy(
    session: &mut Session,
    table: &Table,
    name: &str,
    rows: &[Row],
) -> Result<(), StorageError> {
    let mut bulk = BulkCopy::begin(session, table, name, false).await?;
    for rows in batches(rows) {
        bulk.add(rows).await?;
    }
    bulk.finish().await?;
    statistics::refresh(session, table).await
}
