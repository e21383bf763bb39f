//! Writes the tables of a [mirror](crate::mirror), and those that a PostgreSQL source has not adopted.
//!
//! They differ from adopted tables in what follows a refusal: it does not fail the transaction, but
//! drops whatever has refused the row.

use std::sync::Arc;

use pyql_catalog::change::SchemaChange;
use pyql_catalog::schema::{Column, Schema, Table};
use pyql_db_server::connection::{Result, Schemas};
use pyql_engine::hash::key_of;
use pyql_engine::partial::TableChanges;
use pyql_engine::transfer::CopyReader;

use super::batch::Batch;
use super::writer::Writer;
use crate::mirror::{Mirror, mirror_of};

/// The number of inserted rows from which the statistics of a table may be outdated.
const MANY_ROWS: usize = 1000;

#[derive(Default)]
pub(super) struct Mirroring {
    /// Whether a delivery is repeated after a refusal, with a savepoint for each table.
    pub(super) is_careful: bool,
    /// Whether the open transaction has changed definitions, and [`Mirror::finish`] has yet to follow.
    pub(super) is_unfinished: bool,
    /// See [`pyql_db_server::connection::WriteConnection::set_deciding`].
    pub(super) decides: bool,
}

impl Writer {
    pub(super) fn mirror(&mut self) -> Result<&mut dyn Mirror> {
        mirror_of(self.connection())
    }

    pub(super) fn forget_transaction(&mut self) {
        self.mirroring.is_unfinished = false;
        if let Some(mirror) = self.connection().mirror() {
            mirror.forget_transaction();
        }
    }

    pub(super) async fn change_mirrored(
        &mut self,
        change: &SchemaChange,
        schemas: Schemas<'_>,
    ) -> Result<()> {
        self.mirroring.is_unfinished = true;
        self.altering
            .change_mirrored(&mut self.tables, change, schemas)
            .await
    }

    /// Returns whether the transaction has changed definitions since the last call.
    pub(super) async fn finish_mirrored(&mut self, schema: &Arc<Schema>) -> Result<bool> {
        let is_due = std::mem::take(&mut self.mirroring.is_unfinished);
        if is_due {
            self.flush().await?;
            self.mirror()?.finish(schema).await?;
        }
        Ok(is_due)
    }

    /// Like [`Writer::write_table`], also for a mirrored table.
    pub(super) async fn write_any(&mut self, changes: &TableChanges, at_once: bool) -> Result<()> {
        let table = &changes.table;
        if !self.tables.is_mirrored(table.id) {
            return self.write_table(changes, at_once).await;
        }
        if changes.emptied && self.tables.is_mirror && !self.tables.schema.is_partitioned(table.id)
        {
            self.flush().await?;
            self.mirror()?.truncate(table).await?;
        }
        self.write_mirrored(changes, at_once || self.mirroring.is_careful)
            .await?;
        if changes.added.len() >= MANY_ROWS {
            self.flush().await?;
            self.mirror()?.analyze(table).await?;
        }
        Ok(())
    }

    /// If it `is_careful`, the server gets the rows at once, and again after each refusal.
    async fn write_mirrored(&mut self, changes: &TableChanges, is_careful: bool) -> Result<()> {
        if !is_careful {
            return self.write_table(changes, false).await;
        }
        self.flush().await?;
        // Each round drops at least one object.
        loop {
            self.connection().run("SAVEPOINT careful").await?;
            let mut written = self.write_table(changes, true).await;
            if written.is_ok() {
                written = self.flush().await;
            }
            let refusal = match written {
                Ok(()) => return self.connection().run("RELEASE careful").await.map(drop),
                Err(error) if error.is_rejection() => error,
                Err(error) => return Err(error),
            };
            self.batch = Batch::default();
            self.connection()
                .run("ROLLBACK TO careful; RELEASE careful")
                .await?;
            let schema = self.tables.logged.clone();
            if !self
                .mirror()?
                .give_way(&changes.table, &schema, &refusal)
                .await?
            {
                return Err(refusal);
            }
            self.mirroring.is_unfinished = true;
            // A column may be stored in another way now.
            self.tables.use_schema(&schema);
        }
    }

    /// Loads the rows of a copy. A source may still have rows in the table.
    pub(super) async fn copy_mirrored(
        &mut self,
        table: &Arc<Table>,
        copy: &mut dyn CopyReader,
    ) -> Result<()> {
        let is_new = self.tables.is_mirror;
        // In a new table, indexes and constraints follow the rows, so only a column can refuse one.
        let may_refuse = |column: &Column| {
            column.generated.is_some() || column.declared().element().is_defined()
        };
        let is_careful = !is_new || table.columns.iter().any(may_refuse);
        let mut changes = TableChanges {
            table: table.clone(),
            emptied: !is_new,
            removed: Vec::new(),
            updated: Vec::new(),
            added: copy.rows(table, None)?,
            entries: Vec::new(),
        };
        while changes.emptied || !changes.added.is_empty() {
            self.write_mirrored(&changes, is_careful).await?;
            changes.emptied = false;
            if let Some(last) = changes.added.last() {
                changes.added = copy.rows(table, Some(key_of(table, last)))?;
            }
        }
        self.flush().await?;
        self.mirror()?.analyze(table).await
    }
}
