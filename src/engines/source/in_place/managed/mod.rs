//! The [managed](pyql_catalog::adoption) tables of a source: those that it has not brought.
//!
//! The limits of a source must not concern these tables. PostgreSQL has them as a [mirror](crate::mirror)
//! does. MySQL and SQLite keep their rows encoded in a [`store`], which holds every value and needs no
//! DDL. They change in the transaction of the adopted tables, and so have the same position. From the
//! store, each table gets a [`readable`] table of its name.
//!
//! On all engines, the store has the rows of the tables that the source is bringing.

mod definition;
mod readable;
mod store;

use pyql_catalog::change::SchemaChange;
use pyql_catalog::schema::{Schema, Table};
use pyql_db_server::connection::{Result, Schemas};
use pyql_db_server::pages::Pages;
use pyql_engine::StorageError;
use pyql_engine::source::message::KeylessChange;
use uuid::Uuid;

pub(crate) use self::readable::ReadableTables;
pub(super) use self::store::Store;
use crate::conversion::RowConversion;
use crate::engine::Connection;
use crate::keyless;
use crate::layout::{is_keyless, layout_of, stores_rows};
use crate::state::{self, entry};

/// Follows a schema change that is not one of adopted objects.
pub(super) struct ManagedChange<'a> {
    pub(super) connection: &'a mut dyn Connection,
    pub(super) store: &'a Store,
    pub(super) database: Uuid,
    /// Whether the store has had the rows of the change's table.
    pub(super) is_in_store: bool,
}

impl ManagedChange<'_> {
    /// Returns whether the rows of the change's table were written again.
    pub(super) async fn make(
        &mut self,
        change: &SchemaChange,
        schemas: Schemas<'_>,
    ) -> Result<bool> {
        let Schemas { before, after, .. } = schemas;
        if let SchemaChange::Source(_) = change {
            self.change_owners(before, after).await?;
        }

        // Only a managed table that existed before the change can have rows in the store.
        let old = change.table().and_then(|id| before.table(id));
        let (Some(old), true) = (old, self.is_in_store) else {
            return Ok(false);
        };

        // The table is dropped, and its rows go with it.
        let Some(new) = after.table(old.id) else {
            return self
                .store
                .clear(self.connection, old.id)
                .await
                .map(|()| true);
        };

        // Only a change of the columns or of the key affects the encoded rows. After any other
        // change, at most the index entries differ.
        let converts = match change {
            SchemaChange::SetType { .. } => !change.only_widens(before),
            SchemaChange::AddColumn { .. }
            | SchemaChange::DropColumn { .. }
            | SchemaChange::AddPrimaryKey { .. }
            | SchemaChange::DropPrimaryKey { .. } => true,
            _ => false,
        };
        let store = self.store;
        if converts {
            let mut conversion = RowConversion::new(change, before, old, new)?;
            store
                .rewrite(self.connection, old, new, &mut conversion)
                .await?;
        } else {
            store.reindex(self.connection, old, new).await?;
        }
        Ok(converts)
    }

    async fn change_owners(&mut self, before: &Schema, after: &Schema) -> Result<()> {
        let syntax = self.connection.syntax();
        if after.is_shared() && !before.is_shared() {
            // This change is alone in its entry, so it does no harm that MySQL commits here.
            self.store.create(self.connection).await?;
            if !syntax.has_transactional_ddl {
                self.connection.run(syntax.begin_write).await?;
            }
        }
        let Some(source) = before.source_in(self.database) else {
            return Ok(());
        };
        let own = Some(self.database);
        let arrived =
            after.with_relations(&|oid| source.share.is_arriving(oid) && after.adopter(oid) == own);
        if arrived.tables.is_empty() {
            return Ok(());
        }
        if !self.connection.missing_triggers(&arrived).await?.is_empty() {
            return Err(StorageError::tampered(
                "a table has lost its write fence during its import",
            ));
        }
        let layouts = self.connection.layouts(&arrived).await?;
        for table in arrived.tables.values().collect::<Vec<_>>() {
            if stores_rows(&arrived, table.id) {
                self.adopt(table, &layout_of(&layouts, table)?.name).await?;
            }
        }
        let due = state::put_statements(syntax, entry::ARRIVED, 0, &())?;
        self.connection.run(&due).await.map(drop)
    }

    /// Replaces the stored rows of a table by the user's table from which they were imported.
    async fn adopt(&mut self, table: &Table, name: &str) -> Result<()> {
        let count = |rows: &str| format!("SELECT count(*) FROM {rows}");
        let found = count(name);
        let stored = count(&self.store.rows_of(table.id));
        // MySQL's write fence cannot stop TRUNCATE.
        if state::number(self.connection, &found).await?
            != state::number(self.connection, &stored).await?
        {
            return Err(StorageError::tampered(format!(
                "table {name} was changed during its import"
            )));
        }
        let mut pages = Pages::after(None);
        while is_keyless(table)
            && let Some(rows) = self.store.page(self.connection, table, &mut pages).await?
        {
            let puts: Vec<_> = rows
                .into_iter()
                .map(|row| KeylessChange::Put(table.id, row))
                .collect();
            keyless::change(self.connection, &puts).await?;
        }
        self.store.clear(self.connection, table.id).await
    }
}
