//! Gives a table another definition, in the two ways that SQLite's documentation of ALTER TABLE has
//! under "Making Other Kinds Of Table Schema Changes".

use std::sync::Arc;

use pyql_catalog::schema::{Column, Schema, Table};
use pyql_source::layout::Layout;
use pyql_sqlite::existing::programs::{self, Trigger};
use pyql_sqlite::existing::table_sql::{ClauseKind, TableSql};
use pyql_types::id::ColumnId;
use pyql_types::name::{joined, quote};
use rusqlite::Connection;

use super::definitions::Definitions;
use super::{Refusal, Result};
use crate::connection::SYNTAX;
use crate::layouts;
use crate::probes::{texts, written_columns};
use crate::spelling::AS_READ;

/// The name of a table while its rows are copied.
pub(super) const OLD: &str = "_pyql_rebuilt";

/// One change of an existing table.
pub(super) struct TableEditor<'a> {
    pub(super) connection: &'a Connection,
    /// The table of pyql's entries.
    pub(super) entries: &'a str,
    pub(super) before: &'a Arc<Schema>,
    /// The table before the change.
    pub(super) old: &'a Arc<Table>,
    pub(super) layout: Layout,
    /// The table after the change.
    pub(super) new: Definitions<'a>,
    /// The definition in the file, with the edits that are not stored yet.
    pub(super) sql: TableSql,
}

pub(super) fn stored_sql(connection: &Connection, table: &str) -> rusqlite::Result<String> {
    let sql = "SELECT sql FROM sqlite_schema WHERE type = 'table' AND name = ?1 COLLATE NOCASE";
    connection.query_row(sql, [table], |row| row.get(0))
}

impl<'a> TableEditor<'a> {
    pub(super) fn open(
        connection: &'a Connection,
        entries: &'a str,
        before: &'a Arc<Schema>,
        old: &'a Arc<Table>,
        mut new: Definitions<'a>,
    ) -> Result<TableEditor<'a>> {
        let layout = layouts::of_table(connection, entries, before, old)?;
        let layout = layout
            .ok_or_else(|| format!("a change of table {}, which has lost a column,", old.name))?;
        let sql = TableSql::parse(stored_sql(connection, &old.name)?);
        for (column, stored) in old.columns.iter().zip(layout.columns.iter()) {
            if !sql.has_column(&column.name) {
                return Err(format!(
                    "a change of table {}, in whose definition pyql cannot find column {},",
                    old.name, column.name
                )
                .into());
            }
            new.forms.insert(column.id, stored.form.clone());
            if stored.compared == Some(AS_READ) {
                new.untyped.insert(column.id);
            }
        }
        new.is_strict = sql.is_strict();
        Ok(TableEditor {
            connection,
            entries,
            before,
            old,
            layout,
            new,
            sql,
        })
    }

    pub(super) fn old_column(&self, id: ColumnId) -> Result<&'a Column> {
        Ok(self
            .old
            .column(id)
            .ok_or_else(|| "a change of a missing column".to_owned())?)
    }

    pub(super) fn run(&self, sql: &str) -> Result<()> {
        Ok(self.connection.execute_batch(sql)?)
    }

    pub(super) fn alter(&self, action: &str) -> Result<()> {
        self.run(&format!("ALTER TABLE {} {action}", self.layout.name))
    }

    pub(super) fn has_row(&self, condition: &str) -> Result<bool> {
        let sql = format!("SELECT 1 FROM {} WHERE {condition}", self.layout.name);
        Ok(self.connection.prepare(&sql)?.exists([])?)
    }

    /// The triggers of the table that fill virtual tables.
    pub(super) fn active_triggers(&self) -> Result<Vec<Trigger>> {
        let mut triggers = programs::triggers(self.connection).map_err(Refusal)?;
        triggers.retain(|trigger| {
            trigger.stays_active() && trigger.table.eq_ignore_ascii_case(&self.old.name)
        });
        Ok(triggers)
    }

    /// A name of the rowid that no column hides.
    pub(super) fn rowid(&self) -> Option<&'static str> {
        let is_free = |name: &&str| {
            let mut columns = self.new.table.columns.iter();
            columns.all(|column| !column.name.eq_ignore_ascii_case(name))
        };
        SYNTAX.row_addresses.iter().copied().find(is_free)
    }

    fn is_stored(&self, definition: &str) -> Result<bool> {
        Ok(stored_sql(self.connection, &self.old.name)? == definition)
    }

    /// Works while a pragma is on. A rollback would not switch it off.
    fn with_pragma(&self, pragma: &str, work: impl FnOnce() -> Result<()>) -> Result<()> {
        self.connection.pragma_update(None, pragma, true)?;
        let done = work();
        self.connection.pragma_update(None, pragma, false)?;
        done
    }

    /// Stores the edits without touching a row. That suffices for checks, foreign keys, NOT NULL and
    /// the names of constraints. It does not for a default, which is also the value of the rows that are
    /// older than their column.
    pub(super) fn redefine(&self) -> Result<()> {
        self.store(self.sql.text())
    }

    fn store(&self, definition: &str) -> Result<()> {
        if self.is_stored(definition)? {
            return Ok(());
        }
        // SQLite does not check the text, and could not open the file any more if it were wrong.
        Connection::open_in_memory()?.execute_batch(definition)?;
        let connection = self.connection;
        self.with_pragma("writable_schema", || {
            let version: i32 = connection.query_row("PRAGMA schema_version", [], |row| row.get(0))?;
            let sql = "UPDATE sqlite_schema SET sql = ?1 WHERE type = 'table' AND name = ?2 COLLATE NOCASE";
            connection.execute(sql, [definition, self.old.name.as_str()])?;
            Ok(connection.pragma_update(None, "schema_version", version.wrapping_add(1))?)
        })?;
        self.run("PRAGMA writable_schema = RESET")
    }

    /// Stores the edits by copying all rows into a new table.
    pub(super) fn rebuild(&self) -> Result<()> {
        if self.is_stored(self.sql.text())? {
            return Ok(());
        }
        self.rebuild_with(|columns| {
            let columns = joined(columns.iter().cloned());
            self.run(&format!(
                "INSERT OR ABORT INTO {} ({columns}) SELECT {columns} FROM {OLD}",
                self.layout.name
            ))
        })
    }

    /// Creates the table anew with its indexes, its triggers and its counter. `copy` gets the SQL names
    /// of the columns that it must copy from [`OLD`], which include the rowid.
    pub(super) fn rebuild_with(&self, copy: impl FnOnce(&[String]) -> Result<()>) -> Result<()> {
        let connection = self.connection;
        let name = &self.old.name;
        let old = TableSql::parse(stored_sql(connection, name)?);
        let had_rowid = old.has_rowid();
        // Triggers fire in the reverse order of their creation.
        let sql = "SELECT sql FROM sqlite_schema WHERE type IN ('index', 'trigger') \
            AND tbl_name = ?1 COLLATE NOCASE AND sql IS NOT NULL ORDER BY rowid";
        let attached = texts(connection, sql, [name])?;

        // DROP INDEX would delete what ANALYZE has found.
        self.rename_statistics(&format!("'{OLD}' || idx"))?;
        self.move_aside(old)?;
        self.rename_statistics(&format!("substr(idx, {})", OLD.len() + 1))?;
        self.run(self.sql.text())?;
        if self.sql.has_counter() {
            connection.execute(
                "UPDATE sqlite_sequence SET name = ?1 WHERE name = ?2",
                [name.as_str(), OLD],
            )?;
        }

        let mut columns: Vec<_> = written_columns(connection, name)?
            .iter()
            .map(|name| quote(name))
            .collect();
        if had_rowid && !self.is_key_rowid()? {
            columns.extend(self.rowid().map(str::to_owned));
        }
        // Old rows may violate a check that is NOT VALID.
        self.with_pragma("ignore_check_constraints", || copy(&columns))?;
        self.run(&format!("DROP TABLE {OLD}"))?;
        attached.iter().try_for_each(|sql| self.run(sql))
    }

    /// Files the statistics of each index under the name that an expression makes of its name, `idx`.
    fn rename_statistics(&self, new: &str) -> Result<()> {
        let sql = "SELECT 1 FROM sqlite_schema WHERE name = 'sqlite_stat1'";
        if self.connection.prepare(sql)?.exists([])? {
            let sql = format!("UPDATE sqlite_stat1 SET idx = {new} WHERE tbl = ?1 COLLATE NOCASE");
            self.connection.execute(&sql, [&self.old.name])?;
        }
        Ok(())
    }

    /// Renames the table to [`OLD`], while views, foreign keys and the bodies of triggers keep its name.
    fn move_aside(&self, mut old: TableSql) -> Result<()> {
        // So would its own checks and partial indexes, and then fail the rename.
        for index in self.created_indexes()? {
            self.run(&format!("DROP INDEX {}", quote(&index)))?;
        }
        while let Some(check) = old.clauses(ClauseKind::Check).last().cloned() {
            old.remove(&check);
        }
        self.store(old.text())?;
        self.with_pragma("legacy_alter_table", || {
            self.alter(&format!("RENAME TO {OLD}"))
        })
    }

    /// Whether the primary key in the file is another name of the rowid. Any other key has an index.
    pub(super) fn is_key_rowid(&self) -> Result<bool> {
        let sql = "SELECT 1 FROM pragma_table_info(?1, 'main') WHERE pk \
            AND NOT EXISTS (SELECT 1 FROM pragma_index_list(?1, 'main') WHERE origin = 'pk')";
        Ok(self.connection.prepare(sql)?.exists([&self.old.name])?)
    }
}
