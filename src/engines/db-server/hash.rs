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
        self.sum_in_order(chunk, false).await
    }

    /// Like [`ServerSnapshot::sum`], for a chunk in the order of the server's own index.
    pub async fn sum_by_index(
        &mut self,
        chunk: &TableChunk,
    ) -> Result<Option<HashSum>, StorageError> {
        self.sum_in_order(chunk, true).await
    }

    /// Hashes the rows that follow the last chunk of this snapshot, in an order that needs no sort.
    /// They may be somewhat more than the limit.
    pub async fn sum_in_any_order(
        &mut self,
        chunk: &TableChunk,
    ) -> Result<Option<HashSum>, StorageError> {
        let Some(table) = self.schema.table(chunk.table).cloned() else {
            return Ok(None);
        };
        if !self.session.must_sort(&table).await? {
            return self.sum(chunk).await;
        }
        let mut adder = RowHasher::new(&table, chunk.limit, self.log_position.applied);
        let mut is_full = false;
        while !is_full && let Some(rows) = self.session.rows_where(&table, &[]).await? {
            for row in &rows {
                is_full = adder.add(row);
            }
        }
        self.finish(&table, adder).await.map(Some)
    }

    async fn sum_in_order(
        &mut self,
        chunk: &TableChunk,
        is_by_index: bool,
    ) -> Result<Option<HashSum>, StorageError> {
        let Some(table) = &self.schema.table(chunk.table).cloned() else {
            return Ok(None);
        };
        let mut adder = RowHasher::new(table, chunk.limit, self.log_position.applied);
        let mut after = chunk.after.clone();
        let mut limit = FIRST_ROWS as u64;
        // Hidden keys have only one order. Without statistics, the server would sort them for each page.
        let is_by_index = is_by_index || table.primary_key().is_none();
        loop {
            let pages = if is_by_index {
                self.session.scan_by_index(table, after, limit).await?
            } else {
                self.session.scan(table, after, limit).await?
            };
            after = add(pages, limit, table, &mut adder).await?;
            if after.is_none() {
                break;
            }
            limit = adder.rows_left();
        }
        let sum = self.finish(table, adder).await?;
        self.session
            .check_shown(table, chunk.after.as_ref(), sum.rows, sum.last.is_none())
            .await?;
        Ok(Some(sum))
    }

    /// Ends a chunk. The last chunk of a table also covers the sizes of its side tables.
    async fn finish(
        &mut self,
        table: &Table,
        adder: RowHasher<'_>,
    ) -> Result<HashSum, StorageError> {
        let mut entries = None;
        if adder.needs_entries() {
            let found = entries.insert(Vec::new());
            for index in table.indexes.iter().filter(|index| has_side_table(index)) {
                let rows = self.session.count_entries(index.id).await?;
                found.push(rows as i64);
            }
        }
        Ok(adder.finish(entries))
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
