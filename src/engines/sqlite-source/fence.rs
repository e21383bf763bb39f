//! The write fence of a source file: three triggers on each table. A file has one writer at a time, so closing
//! the write fence waits for it.

use std::collections::BTreeSet;

use pyql_catalog::schema::{Schema, Table};
use pyql_db_server::connection::Result;
use pyql_engine::ownership::ObjectName;
use pyql_macros::boxed_async;
use pyql_source::engine::{Catalog, Queries, WriteFence};
use pyql_source::layout::stores_rows;
use pyql_source::{shard_tables, state};
use pyql_sqlite::existing::programs;
use pyql_types::name::quote;
use pyql_types::{Row, Type, Value};
use rusqlite::Connection;
use xxhash_rust::xxh3::xxh3_64;

use super::alter::Migration;
use super::connection::{FileConnection, storage_error};
use super::probes::texts;
use super::values::text;

/// The beginning of the names of the write fence's triggers, after the prefix of the shard's tables.
pub(super) const PREFIX: &str = "guard_";

/// The entry that says that the file had no write-ahead log.
const HAD_JOURNAL: &str = "journal mode";

/// Copies the triggers that [stay active](programs::Trigger::stays_active). Temporary triggers fire
/// although those of the file are switched off.
pub(super) fn copy_active_triggers(connection: &Connection) -> Result<()> {
    drop_trigger_copies(connection).map_err(storage_error)?;
    for trigger in programs::triggers(connection)? {
        if trigger.stays_active() {
            connection
                .execute_batch(&trigger.as_temporary())
                .map_err(storage_error)?;
        }
    }
    Ok(())
}

/// Undoes [`copy_active_triggers`].
pub(super) fn drop_trigger_copies(connection: &Connection) -> rusqlite::Result<()> {
    for name in texts(
        connection,
        "SELECT name FROM sqlite_temp_schema WHERE type = 'trigger'",
        [],
    )? {
        connection.execute_batch(&format!("DROP TRIGGER IF EXISTS temp.{}", quote(&name)))?;
    }
    Ok(())
}

impl FileConnection {
    pub(super) async fn texts<const N: usize>(&mut self, sql: &str) -> Result<Vec<[String; N]>> {
        let rows = self
            .fetch(sql, &state::columns([const { Type::Text }; N]))
            .await?;
        let text = |row: &Row, at: usize| {
            if let Value::Text(text) = &row[at] {
                text.to_string()
            } else {
                String::new()
            }
        };
        Ok(rows
            .iter()
            .map(|row| std::array::from_fn(|at| text(row, at)))
            .collect())
    }

    /// The names of the write fence's triggers, each with its table.
    async fn triggers(&mut self) -> Result<Vec<[String; 2]>> {
        let prefix = self.syntax().own(PREFIX);
        self.texts(&format!("SELECT name, tbl_name FROM sqlite_schema WHERE type = 'trigger' AND instr(name, '{prefix}') = 1")).await
    }
}

#[boxed_async]
impl WriteFence for FileConnection {
    async fn enter(&mut self) -> Result<()> {
        Ok(())
    }

    async fn leave(&mut self) -> Result<()> {
        let had_journal = state::get::<()>(self, HAD_JOURNAL).await?.is_some();
        let other = shard_tables::others(self).await?.pop();
        if let Some(other) = &other {
            // The last shard to leave restores the journal mode.
            let own = self.syntax().own("source");
            let heir = self.syntax().own_of(other.shard, "source");
            self.run(&format!(
                "REPLACE INTO {heir} SELECT * FROM {own} WHERE name = '{HAD_JOURNAL}'"
            ))
            .await?;
        }
        state::drop_all(self).await?;
        self.remove_lock();
        if had_journal
            && other.is_none()
            && let Err(error) = self.run("PRAGMA journal_mode = DELETE").await
        {
            tracing::info!(%error, "the file keeps its write-ahead log, since it is open elsewhere");
        }
        Ok(())
    }

    async fn forget_identity(&mut self) -> Result<()> {
        shard_tables::leave(self).await
    }

    async fn missing_triggers(&mut self, schema: &Schema) -> Result<Vec<String>> {
        let [prefix, guard, edits] = [PREFIX, "guard", "edits"].map(|name| self.syntax().own(name));
        let mut statements = Vec::new();
        if self.texts("PRAGMA journal_mode").await? != [["wal"]] {
            state::put(self, HAD_JOURNAL, &()).await?;
            statements.push("PRAGMA journal_mode = WAL".to_owned());
        }
        let found = self.triggers().await?;
        let [write_to] = self
            .texts(&format!("SELECT write_to FROM {guard}"))
            .await?
            .pop()
            .unwrap_or_default();
        let message = text(&format!(
            "this table is a replica: write to {write_to}; pyql release frees it"
        ));
        for table in schema
            .tables
            .values()
            .filter(|table| stores_rows(schema, table.id))
        {
            for event in ["insert", "update", "delete"] {
                if found
                    .iter()
                    .any(|[name, of]| name.ends_with(event) && *of == table.name)
                {
                    continue;
                }
                let number = xxh3_64(format!("{} {}", table.id, table.name).as_bytes());
                statements.push(format!(
                    "CREATE TRIGGER {prefix}{number:016x}_{event} BEFORE {event} ON {} WHEN (SELECT is_closed FROM {guard}) BEGIN \
                     SELECT RAISE(ABORT, {message}) FROM {guard} WHERE refuses; \
                     INSERT INTO {edits} SELECT 0 WHERE NOT EXISTS (SELECT 1 FROM {edits}); END",
                    quote(&table.name)
                ));
            }
        }
        Ok(statements)
    }

    async fn stray_triggers(&mut self, schema: &Schema) -> Result<Vec<String>> {
        let mut found = self.triggers().await?;
        found.retain(|[_, of]| schema.tables.values().all(|table| table.name != *of));
        Ok(found
            .iter()
            .map(|[name, _]| format!("DROP TRIGGER {}", quote(name)))
            .collect())
    }

    async fn prove_ownership(&mut self, table: &Table, _: bool) -> Result<()> {
        // SQLite counts the changes of a file's schema, so an earlier proof holds until the next one.
        let version = state::number(self, "PRAGMA schema_version").await?;
        if self.proven.0 != version {
            self.proven = (version, BTreeSet::new());
        }
        let name = ObjectName::flat(&table.name);
        if !self.proven.1.contains(&name) {
            self.inventory(std::slice::from_ref(&name))
                .await?
                .check_table(&name)?;
            self.proven.1.insert(name);
        }
        Ok(())
    }

    async fn removal(&mut self) -> Result<Vec<String>> {
        self.stray_triggers(&Schema::empty()).await
    }

    async fn become_writer(&mut self, _: &Schema) -> Result<()> {
        if self.writer_lock.is_none() {
            self.writer_lock = self.lock()?;
        }
        self.migration = Migration::default();
        if !self.is_writer {
            self.with(copy_active_triggers).await?;
            self.watch_log();
            self.is_writer = true;
        }
        Ok(())
    }

    async fn has_writer(&mut self) -> Result<bool> {
        Ok(self.lock()?.is_none())
    }

    async fn set_aside(&mut self, _: &Schema) -> Result<Vec<String>> {
        Ok(Vec::new())
    }

    async fn restoration(&mut self) -> Result<Vec<String>> {
        Ok(Vec::new())
    }
}
