//! Notices, between two transactions, that another program has changed a table.

use std::time::Duration;

use pyql_db_server::connection::Result;
use pyql_engine::StorageError;

use super::referenced;
use super::tables::shapes;
use super::writer::Writer;
use crate::fingerprint::stored_shapes;
use crate::ownership;
use crate::suspend::unaltered;

/// The least time between two checks of the source's definitions, and the factor by which the time
/// is longer than the last check.
const SHAPE_PERIOD: Duration = Duration::from_secs(1);
const SHAPE_PAUSE_FACTOR: u32 = 50;

impl Writer {
    /// Fails if another program has changed the columns of a table, or removed its write fence.
    pub(super) async fn check_shapes(&mut self) -> Result<()> {
        // The check is too slow to precede every transaction.
        let began = self.runtime.now();
        if began < self.shapes_due {
            return Ok(());
        }

        let schema = unaltered(&mut *self.tables.connection, &self.tables.present).await?;
        let is_fenced = self
            .connection()
            .missing_triggers(&schema)
            .await?
            .is_empty();
        if !is_fenced {
            // A table that was replaced needs other advice than a fence that was damaged.
            ownership::check_tables(self.connection(), &schema).await?;
        }

        // Changed columns are reported before a damaged fence, since that error can name the table.
        let stored = stored_shapes(self.connection()).await?;
        let found = shapes(&schema, &self.connection().layouts(&schema).await?)?;
        if let Some(table) = schema
            .tables
            .values()
            .find(|table| stored.get(&table.id) != found.get(&table.id))
        {
            return Err(StorageError::tampered(format!(
                "the columns of table {} were changed",
                table.flat_name()
            )));
        }
        if !is_fenced {
            return Err(StorageError::tampered("a table has lost its guard"));
        }

        // The owner may also have added foreign keys or changed readable tables, which is no
        // failure. A mirror takes its rows despite such keys.
        if !self.tables.is_mirror {
            self.outside_keys = referenced::outside_keys(self.connection(), &schema).await?;
        }
        self.readable
            .check(&mut *self.tables.connection, &self.tables.store)
            .await?;
        self.is_unfinished |= self.readable.is_due();

        // The pause grows with the duration of the check, so that a large schema does not slow
        // writes.
        let now = self.runtime.now();
        self.shapes_due = now + SHAPE_PERIOD.max(now.since(began) * SHAPE_PAUSE_FACTOR);
        Ok(())
    }
}
