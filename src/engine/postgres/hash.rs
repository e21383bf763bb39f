//! Hashes rows of a table. The result is that of an embedded replica with the
//! same rows.
//!
//! Not handled: damaged indexes, which the server itself must find.

use std::pin::pin;

use futures::StreamExt;
use tokio_postgres::RowStream;

use super::fetch::count;
use super::rows::{FIRST_ROWS, key_of, select};
use super::schema::side_table;
use super::snapshot::Snapshot;
use super::values::{Parameter, receive_row};
use crate::catalog::schema::Table;
use crate::engine::sqlite::StorageError;
use crate::engine::sqlite::hash::{Adder, Piece, Sum, outcomes};
use crate::engine::sqlite::schema::has_side_table;
use crate::types::id::Index;
use crate::types::{Row, Value};

impl Snapshot {
    /// Hashes a piece. `None` if there is no such table.
    pub async fn sum(&mut self, piece: &Piece) -> Result<Option<Sum>, StorageError> {
        let Some(table) = self.schema.table(piece.table) else {
            return Ok(None);
        };
        let mut adder = Adder::new(table, piece.limit, self.standing.applied);
        let (mut after, mut limit) = (piece.after.clone(), FIRST_ROWS as u64);
        loop {
            let (sql, parameters) = select(table, after.as_ref(), limit);
            let rows = self.session.stream(&sql, parameters).await?;
            after = self
                .session
                .wait(add(rows, limit, table, &mut adder))
                .await??;
            if after.is_none() {
                break;
            }
            limit = adder.rows_left();
        }
        let mut entries = None;
        if adder.needs_entries() {
            let found = entries.insert(Vec::new());
            for index in table.indexes.iter().filter(|index| has_side_table(index)) {
                let rows = count(&mut self.session, &side_table(index.id)).await?;
                found.push(rows as i64);
            }
        }
        Ok(Some(adder.finish(entries)))
    }

    /// Hashes the stored outcomes of entries, as [`outcomes::sum`] does.
    pub async fn outcomes_sum(
        &mut self,
        at: Index,
        after: Option<&[Value]>,
        limit: u64,
    ) -> Result<Sum, StorageError> {
        let (after, limit) = outcomes::range(at, after, limit);
        let sql = "SELECT log_index, outcomes FROM pyql.outcomes \
                   WHERE log_index > $1 ORDER BY log_index LIMIT $2::int8";
        let range = [after as u64, limit].map(Parameter::integer);
        let rows = self.session.fetch(sql, range.into()).await?;
        let stored = rows
            .iter()
            .map(|row| Ok((row.try_get(0)?, row.try_get(1)?)));
        outcomes::add_up(self.standing.applied, limit, stored)
    }
}

/// Adds the rows of a query with this limit. Returns the last key if the piece needs more
/// rows and the table may have some.
async fn add(
    rows: RowStream,
    limit: u64,
    table: &Table,
    adder: &mut Adder<'_>,
) -> Result<Option<Row>, StorageError> {
    let (mut rows, mut count) = (pin!(rows), 0);
    while let Some(row) = rows.next().await {
        let row = receive_row(&row?, table)?;
        count += 1;
        if adder.add(&row) {
            break;
        }
        if count == limit {
            return Ok(Some(key_of(table, &row)));
        }
    }
    Ok(None)
}
