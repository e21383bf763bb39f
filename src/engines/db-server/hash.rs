//! Hashes rows of a table. The result is that of an embedded replica with the
//! same rows.
//!
//! Not handled: damaged indexes, which the server itself must find.

use futures::TryStreamExt;
use futures::stream::BoxStream;
use pyql_catalog::schema::Table;
use pyql_engine::StorageError;
use pyql_engine::hash::{HashSum, RowHasher, TableChunk, key_of, outcomes};
use pyql_executor::layout::has_side_table;
use pyql_types::id::Index;
use pyql_types::{Row, Value};

use super::pages::FIRST_ROWS;
use super::snapshot::ServerSnapshot;

impl ServerSnapshot {
    /// Hashes a chunk. `None` if there is no such table.
    pub async fn sum(&mut self, chunk: &TableChunk) -> Result<Option<HashSum>, StorageError> {
        let Some(table) = self.schema.table(chunk.table) else {
            return Ok(None);
        };
        let mut adder = RowHasher::new(table, chunk.limit, self.log_position.applied);
        let mut after = chunk.after.clone();
        let mut limit = FIRST_ROWS as u64;
        loop {
            let pages = self.session.scan(table, after, limit).await?;
            after = add(pages, limit, table, &mut adder).await?;
            if after.is_none() {
                break;
            }
            limit = adder.rows_left();
        }
        let mut entries = None;
        if adder.needs_entries() {
            let found = entries.insert(Vec::new());
            for index in table.indexes.iter().filter(|index| has_side_table(index)) {
                let rows = self.session.count_entries(index.id).await?;
                found.push(rows as i64);
            }
        }
        let sum = adder.finish(entries);
        self.session
            .check_shown(table, chunk.after.as_ref(), sum.rows, sum.last.is_none())
            .await?;
        Ok(Some(sum))
    }

    /// Hashes the stored outcomes of entries, as an embedded replica does.
    pub async fn outcomes_sum(
        &mut self,
        at: Index,
        after: Option<&[Value]>,
        limit: u64,
    ) -> Result<HashSum, StorageError> {
        let (after, limit) = outcomes::range(at, after, limit);
        let stored = self.session.outcomes(after, limit).await?;
        let stored = stored
            .into_iter()
            .map(|(index, outcomes)| Ok((index.0 as i64, outcomes)));
        outcomes::add_up(self.log_position.applied, limit, stored)
    }
}

/// Adds the rows of a query with this limit. Returns the last key if the chunk needs more
/// rows and the table may have some.
async fn add(
    mut pages: BoxStream<'_, Result<Vec<Row>, StorageError>>,
    limit: u64,
    table: &Table,
    adder: &mut RowHasher<'_>,
) -> Result<Option<Row>, StorageError> {
    let mut count = 0;
    while let Some(rows) = pages.try_next().await? {
        if rows.iter().any(|row| adder.add(row)) {
            break;
        }
        count += rows.len() as u64;
        if count == limit {
            return Ok(rows.last().map(|row| key_of(table, row)));
        }
    }
    Ok(None)
}
