//! Notices, between two transactions, that another program has changed a table.

use std::time::Duration;

use pyql_catalog::schema::Schema;
use pyql_db_server::connection::Result;
use pyql_engine::StorageError;

use super::referenced;
use super::tables::shapes;
use super::writer::Writer;
use crate::engine::Connection;
use crate::fingerprint::stored_shapes;
use crate::ownership;
use crate::suspend::unaltered;

/// The least time between two checks of the source's definitions, and the factor by which the time
/// is longer than the last check.
const SHAPE_PERIOD: Duration = Duration::from_secs(1);
const SHAPE_PAUSE_FACTOR: u32 = 50;

/// Fails if another program has changed the columns of a table, or removed its write fence. Returns the
/// schema with the tables that were checked.
pub(crate) async fn check_tables(
    connection: &mut dyn Connection,
    schema: &Schema,
    adopted: &Schema,
) -> Result<Schema> {
    let schema = unaltered(connection, schema).await?;
    let is_fenced = connection.missing_triggers(&schema).await?.is_empty();
    if !is_fenced {
        // A table that was replaced needs other advice than a fence that was damaged.
        ownership::check_tables(connection, &schema).await?;
    }

    // Changed columns are reported before a damaged fence, since that error can name the table.
    let stored = stored_shapes(connection).await?;
    let found = shapes(&schema, &connection.layouts(&schema).await?)?;
    let mut changed: Vec<_> = schema.tables.values().collect();
    changed.retain(|table| stored.get(&table.id) != found.get(&table.id));
    if !changed.is_empty() {
        let grown = crate::drift::grown(connection, adopted, &stored).await?;
        changed.retain(|table| !grown.contains(&table.id));
    }
    if let Some(table) = changed.first() {
        return Err(StorageError::tampered(format!(
            "the columns of table {} were changed",
            table.flat_name()
        )));
    }
    if !is_fenced {
        return Err(StorageError::tampered("a table has lost its guard"));
    }

    Ok(schema)
}

impl Writer {
    /// Runs [`check_tables`] if that is due.
    pub(super) async fn check_shapes(&mut self) -> Result<()> {
        // The check is too slow to precede every transaction.
        let began = self.runtime.now();
        if began < self.shapes_due {
            return Ok(());
        }

        let tables = &mut self.tables;
        let schema =
            check_tables(&mut *tables.connection, &tables.present, &tables.adopted).await?;

        // The owner may also have added foreign keys or changed readable tables, which is no
        // failure. A mirror takes its rows despite such keys.
        if !self.tables.is_mirror {
            self.outside_keys = referenced::outside_keys(self.connection(), &schema).await?;
        }
        self.readable
            .check(&mut *self.tables.connection, &self.tables.store)
            .await?;
        self.is_unfinished |= self.readable.is_due();

        let logged = &self.tables.logged;
        self.tables.connection.exclude_other_roles(logged).await?;

        // The pause grows with the duration of the check, so that a large schema does not slow
        // writes.
        let now = self.runtime.now();
        self.shapes_due = now + SHAPE_PERIOD.max(now.since(began) * SHAPE_PAUSE_FACTOR);
        Ok(())
    }
}
