//! Lets PostgreSQL check the rows that a writer has assumed instead of reading them.

use pyql_catalog::EngineKind;
use pyql_db_server::connection::{Result, TableSearch};
use pyql_engine::partial;
use pyql_types::Row;

use super::tables::Search;
use super::writer::Writer;
use crate::layout::is_keyless;

impl Writer {
    /// See [`pyql_db_server::connection::WriteConnection::assume`].
    pub(super) async fn assume_rows(
        &mut self,
        all: &[TableSearch<'_>],
        found: &[Vec<Row>],
    ) -> Result<bool> {
        // A careful repetition must tell the errors of single statements apart.
        if self.connection().syntax().engine != EngineKind::Postgres || self.mirroring.is_careful {
            return Ok(false);
        }

        let mut assumed = Vec::with_capacity(all.len());
        for (request, rows) in all.iter().zip(found) {
            let partial::Search::Rows {
                positions, nulls, ..
            } = request.search
            else {
                // There are no side tables, so a search for entries finds none.
                if rows.is_empty() {
                    continue;
                }
                return Ok(false);
            };
            let search = Search {
                positions,
                values: request.values,
                nulls,
                limit: request.limit,
            };
            // The search for rows without a key returns their encoded copies.
            let is_comparable = rows.is_empty() || !is_keyless(request.table);
            match self.searching(request.table, search).await? {
                Some(statement) if is_comparable => assumed.push((statement, request.table, rows)),
                _ => return Ok(false),
            }
        }

        for (statement, table, rows) in assumed {
            self.batch.assume(statement, rows);
            self.batch.remember(table, rows);
        }
        Ok(true)
    }
}
