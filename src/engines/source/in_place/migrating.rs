//! Applies a schema entry as [migrations](crate::migration), one for each of its steps.
//!
//! The DDL of a step commits the rows of the steps before it. Those only fill new tables and columns,
//! which an undo drops: a transaction that has written other rows cannot change the schema.

use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use pyql_base::runtime::Instant;
use pyql_catalog::change::SchemaChange;
use pyql_catalog::schema::{Schema, Table};
use pyql_db_server::connection::Result;
use pyql_engine::apply::DdlBatch;
use pyql_engine::source::message::{KeylessChange, SourceError};
use pyql_types::id::TableId;

use super::alter::number_rows;
use super::writer::Writer;
use crate::engine::{Connection, untranslatable};
use crate::keyless;
use crate::layout::is_keyless;
use crate::migration::{self, Migration, changes_rows, migrator_of};

/// The pause after a failed attempt to complete a migration or its undo.
const COMPLETION_PAUSE: Duration = Duration::from_secs(30);

const AFTER_WRITES: &str = "a schema change after writes of the same transaction";

#[derive(Default)]
pub(super) struct Migrating {
    /// For each change that is left of the open entry, the migration that begins with it.
    due: VecDeque<Option<Migration>>,
    /// The tables whose copies of rows have a backup.
    saved: BTreeSet<TableId>,
    /// Whether the entry has written what no undo covers, so that DDL must not commit it.
    pub(super) has_written: bool,
    /// When the last migration or its undo is completed, if that has not succeeded yet.
    completion_due: Option<Instant>,
}

/// Like [`super::accept`], for the changes of a whole transaction.
pub(super) async fn accept(
    connection: &mut dyn Connection,
    migration: &Migration,
    has_written: bool,
) -> std::result::Result<(), SourceError> {
    let needs_ddl = migrator_of(connection)?.needs_ddl(migration).await?;
    if needs_ddl.map_err(SourceError::Refused)? && has_written {
        return Err(SourceError::Refused(AFTER_WRITES.to_owned()));
    }
    Ok(())
}

impl Writer {
    pub(super) async fn begin_migrations(
        &mut self,
        before: &Schema,
        steps: &[DdlBatch<'_>],
    ) -> Result<()> {
        if self.connection().migrator().is_none() {
            return Ok(());
        }
        // There is only one journal. The open transaction has not written anything yet.
        if self.migrating.completion_due.is_some() {
            migration::settle(self.connection()).await?;
            let begin = self.connection().syntax().begin_write;
            self.connection().run(begin).await?;
        }
        self.migrating = Migrating::default();
        let mut schema = Arc::new(before.clone());
        for step in steps.iter().filter(|step| !step.changes.is_empty()) {
            let migration = Migration::new(self.tables.database, &schema, step.changes)?;
            schema = migration.after.clone();
            let due = &mut self.migrating.due;
            due.push_back((!self.altering.is_reimport).then_some(migration));
            due.extend(step.changes[1..].iter().map(|_| None));
        }
        Ok(())
    }

    /// Makes all changes of a step in the adopted tables, if the next change is the step's first.
    pub(super) async fn migrate(&mut self) -> Result<()> {
        let Some(migration) = &self.migrating.due.pop_front().flatten() else {
            return Ok(());
        };
        if !self.migrating.has_written {
            self.undo.forget_writes();
        } else if migrator_of(self.connection())?.needs_ddl(migration).await? == Ok(true) {
            return Err(untranslatable(AFTER_WRITES.to_owned()));
        }

        // Rows are numbered while the table still has its old columns. Nobody reads these copies yet.
        let mut others = Vec::new();
        for id in migration.tables() {
            let [old, new] = [&migration.before, &migration.after].map(|own| own.table(id));
            let has_copies = new.is_some_and(|new| is_keyless(new));
            match old {
                Some(_) if !migration.steps_of(id).any(changes_rows) => {}
                Some(old) if has_copies && !is_keyless(old) => {
                    self.expect_same_order(migration, old).await?;
                    number_rows(&mut self.tables, old, &mut migration.conversions(id)?).await?;
                }
                Some(old) if has_copies => {
                    self.expect_same_order(migration, old).await?;
                    others.push((id, Some(migration.conversions(id)?)));
                }
                _ => others.push((id, None)),
            }
        }

        migrator_of(self.connection())?.migrate(migration).await?;
        for (id, conversions) in others {
            let Some(conversions) = conversions else {
                self.clear_copies(id).await?;
                continue;
            };
            self.save_copies(id).await?;
            for mut conversion in conversions {
                keyless::rewrite(self.connection(), id, &mut conversion).await?;
            }
        }
        Ok(())
    }

    /// Fails if rows are numbered in the order of a key that the table does not have yet.
    async fn expect_same_order(&mut self, migration: &Migration, table: &Table) -> Result<()> {
        let key = table.primary_key().unwrap_or_default();
        let keeps_key = |change: &&SchemaChange| match change {
            SchemaChange::SetType { column, .. } => !key.contains(column),
            other => !matches!(other, SchemaChange::AddPrimaryKey { .. }),
        };
        let is_reordered = migration
            .steps_of(table.id)
            .map(|step| step.change)
            .skip_while(keeps_key)
            .any(|change| matches!(change, SchemaChange::DropPrimaryKey { .. }));
        if is_reordered && !crate::ownership::is_empty(self.connection(), table).await? {
            let what = "changing a primary key and dropping it in one transaction";
            return Err(untranslatable(what.to_owned()));
        }
        Ok(())
    }

    async fn clear_copies(&mut self, table: TableId) -> Result<()> {
        self.save_copies(table).await?;
        keyless::change(self.connection(), &[KeylessChange::Clear(table)]).await
    }

    /// Lets an undo restore the copies of a table's rows, if a later step can commit their change.
    async fn save_copies(&mut self, table: TableId) -> Result<()> {
        let Migrating { due, saved, .. } = &mut self.migrating;
        if due.iter().any(Option::is_some) && saved.insert(table) {
            let sql = keyless::backup(self.connection().syntax(), table);
            self.connection().run(&sql).await?;
        }
        Ok(())
    }

    /// Makes the commit of the open transaction that of its migrations.
    pub(super) async fn end_migrations(&mut self) -> Result<()> {
        if self.connection().migrator().is_some() {
            let sql = migration::commitment(self.connection().syntax());
            self.connection().run(&sql).await?;
            self.migrating.completion_due = Some(self.runtime.now());
        }
        Ok(())
    }

    /// Undoes a migration that has failed or was interrupted.
    pub(super) async fn recover_migration(&mut self) -> Result<()> {
        if !migration::has_journal(self.connection()).await? {
            return Ok(());
        }
        match migration::is_committed(self.connection()).await? {
            Some(false) => {
                let is_undone = migration::try_settle(self.connection()).await?;
                self.migrating.completion_due =
                    (!is_undone).then(|| self.runtime.now() + COMPLETION_PAUSE);
            }
            Some(true) => {
                let now = self.runtime.now();
                self.migrating.completion_due.get_or_insert(now);
            }
            None => {}
        }
        Ok(())
    }

    /// Drops what a migration has hidden. Writes go on if that fails, as for another program's lock.
    pub(super) async fn complete_migration(&mut self) {
        let is_due = |due: &mut Instant| *due <= self.runtime.now();
        if self.migrating.completion_due.take_if(is_due).is_some()
            && let Err(error) = migration::settle(self.connection()).await
        {
            tracing::warn!(%error, "the source keeps the remains of a migration for now");
            self.migrating.completion_due = Some(self.runtime.now() + COMPLETION_PAUSE);
        }
    }
}
