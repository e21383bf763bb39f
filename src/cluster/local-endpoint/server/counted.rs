//! Reports the progress of whatever reads a copy.

use std::collections::HashMap;
use std::sync::Arc;

use pyql_catalog::schema::{Schema, Table};
use pyql_db_server::connection::{Outcomes, Result};
use pyql_endpoint::CopyProgress;
use pyql_engine::position::LogPosition;
use pyql_engine::transfer::CopyReader;
use pyql_types::Row;
use pyql_types::id::{Index, TableId};

/// Counts the rows that are read. A table that is read again, as for a repair, adds to the total.
pub(super) struct CountedRows<'a> {
    reader: &'a mut dyn CopyReader,
    progress: &'a CopyProgress,
    /// The rows of each table since its last beginning.
    of_tables: HashMap<TableId, u64>,
}

impl<'a> CountedRows<'a> {
    pub(super) fn new(reader: &'a mut dyn CopyReader, progress: &'a CopyProgress) -> Self {
        CountedRows {
            reader,
            progress,
            of_tables: HashMap::new(),
        }
    }
}

impl CopyReader for CountedRows<'_> {
    fn log_position(&self) -> LogPosition {
        self.reader.log_position()
    }

    fn schema(&self) -> &Arc<Schema> {
        self.reader.schema()
    }

    fn rows(&mut self, table: &Table, after: Option<Row>) -> Result<Vec<Row>> {
        let of_table = self.of_tables.entry(table.id).or_default();
        let (done, mut total) = self.progress.get();
        if after.is_none() && *of_table > 0 {
            total = total.max(done) + std::mem::take(of_table);
        }
        let rows = self.reader.rows(table, after)?;
        *of_table += rows.len() as u64;
        self.progress.set(done + rows.len() as u64, total);
        Ok(rows)
    }

    fn outcomes(&mut self, after: Index) -> Result<Outcomes> {
        self.reader.outcomes(after)
    }
}
