//! Repairs a source from a copy of another replica, in one transaction.
//!
//! Managed tables are replaced. Adopted tables are only overwritten if their owner has asked for that,
//! or to refill [unlogged tables](super::unlogged). Otherwise they must have the rows of the copy already,
//! because a replica has only one position. A PostgreSQL source first gets the definitions that it has missed.

use std::sync::Arc;

use pyql_catalog::schema::{Schema, Table};
use pyql_db_server::connection::Result;
use pyql_engine::StorageError;
use pyql_engine::hash::key_of;
use pyql_engine::source::message::KeylessChange;
use pyql_engine::transfer::CopyReader;
use pyql_types::id::Index;

use super::managed::ReadableTables;
use super::repair;
use super::unlogged::Overwritable;
use super::writer::Writer;
use crate::engine::Connection;
use crate::fingerprint::stored_shapes;
use crate::keyless;
use crate::layout::stores_rows;
use crate::ownership;
use crate::state::{self, entry};

impl Writer {
    pub(super) async fn take_copy(
        &mut self,
        copy: &mut dyn CopyReader,
        allowed: &Overwritable,
    ) -> Result<()> {
        let schema = copy.schema().clone();
        let position = copy.log_position();
        let syntax = self.connection().syntax();
        self.forget_transaction();
        (self.altering, self.lost_shapes) = Default::default();
        self.begin_copy(&schema, allowed).await?;
        self.redefine(&schema).await?;
        self.tables.use_schema(&schema);
        self.survey(true).await?;

        // The adopted tables come first: if one differs, the repair fails before any managed table
        // is copied.
        let mut tables: Vec<_> = schema
            .tables
            .values()
            .filter(|table| !schema.is_progress_table(table.id.0))
            .collect();
        tables.sort_by_key(|table| schema.is_managed_in(self.tables.database, table.id));
        for table in tables {
            if self.tables.is_in_store(table.id) {
                self.copy_managed(table, copy).await?;
            } else if self.tables.is_mirrored(table.id) {
                self.copy_mirrored(table, copy).await?;
            } else {
                repair::table(&mut self.tables, table, copy, allowed.has(table.id)).await?;
            }
        }

        self.copy_outcomes(copy).await?;
        self.fill_marker().await?;

        // The position commits with the rows, so that a crash leaves either the old replica or the
        // new.
        self.finish_mirrored(&schema).await?;
        let stored = self.storing(&schema).await?;
        self.update_readable().await?;
        let statements = [
            stored,
            state::put_statements(syntax, entry::POSITION, position.applied.0, &position)?,
            state::put_statements(syntax, entry::ARRIVED, 0, &())?,
            "COMMIT".to_owned(),
        ];
        self.connection().run(&statements.join("; ")).await?;
        // The survey may have changed the layouts, although the schema is the same.
        *self.reader_layouts.lock() = None;
        self.finish_changes().await
    }

    /// Gives the database the definitions of a copy, if its engine can.
    async fn redefine(&mut self, schema: &Arc<Schema>) -> Result<()> {
        let (Some(planner), Some(_)) = (self.planner, self.connection().mirror()) else {
            return Ok(());
        };
        let stored = state::schema(self.connection()).await?.unwrap_or_default();
        self.tables.use_schema(&stored);
        let present = self.tables.present.clone();
        let mut shapes = stored_shapes(self.connection()).await?;
        let layouts = self.connection().layouts(&present).await?;
        shapes.retain(|id, shape| {
            self.tables.is_mirrored(*id) && layouts.get(id).is_none_or(|own| own.shape != *shape)
        });
        let damaged: Vec<_> = shapes.into_keys().collect();
        let dropped = stored
            .tables
            .keys()
            .filter(|id| schema.table(**id).is_none());
        let clearing: Vec<_> = dropped.map(|id| KeylessChange::Clear(*id)).collect();
        keyless::change(self.connection(), &clearing).await?;
        if stored.version != schema.version {
            // The objects that it replaces must not be taken for direct changes.
            let removal = state::removal(self.connection().syntax(), entry::VERSIONS);
            self.connection().run(&removal).await?;
        }
        self.connection().plan_for_scans().await?;
        self.mirroring.is_unfinished = true;
        self.mirror()?
            .begin_repair([&stored, schema], &damaged, planner)
            .await
    }

    /// A repeated delivery is answered from the stored outcomes, so they are a part of a copy.
    pub(super) async fn copy_outcomes(&mut self, copy: &mut dyn CopyReader) -> Result<()> {
        let mut after = Index(0);
        while let outcomes = copy.outcomes(after)?
            && let Some((last, _)) = outcomes.last()
        {
            after = *last;
            self.queue_outcomes(outcomes).await?;
            self.flush().await?;
        }
        Ok(())
    }

    /// Begins the transaction, and deletes what the copy replaces.
    async fn begin_copy(&mut self, schema: &Schema, allowed: &Overwritable) -> Result<()> {
        let connection = &mut *self.tables.connection;
        let database = self.tables.database;
        let syntax = connection.syntax();
        let adopted = schema.adopted_by(database);
        let is_refill = matches!(allowed, Overwritable::Only(_));
        if matches!(allowed, Overwritable::All) {
            close_fence(connection, &adopted).await?;
        } else if is_refill && !self.lacks_unlogged {
            return Err(StorageError::failed("the unlogged tables need no refill"));
        } else if is_refill || schema.is_shared() && schema.is_source(database) {
            expect_unaltered(connection, &adopted).await?;
        } else {
            return Err(StorageError::tampered(
                "a source is only repaired if its owner says so",
            ));
        }
        connection.become_writer(schema).await?;
        let has_store = schema.is_shared() || state::shared_schema(connection).await?.is_some();
        if has_store {
            self.tables.store.create(connection).await?;
        }
        self.readable = ReadableTables::load(connection).await?;
        self.readable.outdate(None);
        // The marks go before the rows are read, so that later edits keep theirs. A refill must not
        // erase any edit, so it leaves the marks, and fails at them.
        let names = ["source_outcomes"]
            .into_iter()
            .chain((!is_refill).then_some("edits"));
        let deletions: Vec<_> = names
            .map(|name| format!("DELETE FROM {}", syntax.own(name)))
            .collect();
        connection
            .run(&format!("{}; {}", syntax.begin_write, deletions.join("; ")))
            .await?;
        state::expect_fenced(connection).await?;
        if has_store {
            self.tables.store.delete(connection, "1 = 1").await?;
        }
        Ok(())
    }

    async fn copy_managed(&mut self, table: &Table, copy: &mut dyn CopyReader) -> Result<()> {
        let mut after = None;
        while let rows = copy.rows(table, after.take())?
            && let Some(last) = rows.last()
        {
            after = Some(key_of(table, last));
            self.tables
                .store
                .insert(&mut *self.tables.connection, table, &rows)
                .await?;
        }
        Ok(())
    }
}

/// Fails unless the adopted tables have the definitions of a copy, and their write fence.
async fn expect_unaltered(connection: &mut dyn Connection, adopted: &Schema) -> Result<()> {
    let stored = ownership::stored_schema(connection).await?;
    let shapes = stored_shapes(connection).await?;
    let layouts = connection.layouts(&stored).await?;
    for table in stored.tables.values() {
        if adopted.table(table.id) != Some(table)
            || shapes.get(&table.id) != layouts.get(&table.id).map(|layout| &layout.shape)
        {
            return Err(StorageError::tampered(format!(
                "the definition of its own table {} differs",
                table.flat_name()
            )));
        }
    }
    if !connection.missing_triggers(adopted).await?.is_empty() {
        return Err(StorageError::tampered(
            "one of its own tables has lost its write fence",
        ));
    }
    Ok(())
}

/// Restores the write fence for a repair. Fails before any change if a table is not pyql's.
async fn close_fence(connection: &mut dyn Connection, copied: &Schema) -> Result<()> {
    if let Some(obstacle) = ownership::repair_obstacle(connection, copied).await? {
        return Err(StorageError::tampered(obstacle));
    }
    let syntax = connection.syntax();
    let begin = syntax.begin_write;
    let fence = syntax.own("guard");
    // PostgreSQL gets the names of the copy later, and then fences its new tables.
    let mut schema = copied.clone();
    if connection.mirror().is_some() {
        let stored = ownership::stored_schema(connection).await?;
        let found = connection.layouts(&stored).await?;
        schema.tables.retain(|id| {
            let names = [&stored, copied].map(|own| own.table(*id).map(|table| table.qualified()));
            names[0] == names[1] && (found.contains_key(id) || !stores_rows(&stored, *id))
        });
    }
    let schema = &schema;
    for statement in connection.missing_triggers(schema).await? {
        connection.run(&statement).await?;
    }
    connection
        .run(&format!(
            "{begin}; {}UPDATE {fence} SET is_closed = true, refuses = true; COMMIT",
            syntax.wait_for_writers
        ))
        .await?;
    for statement in connection.set_aside(schema).await? {
        connection.run(&statement).await?;
    }
    Ok(())
}
