//! The connection on which log entries are applied.
//!
//! All statements of an apply go through it. No other connection writes to the
//! file, and nothing may interrupt this one.

#![allow(unsafe_code, reason = "rusqlite lacks `sqlite3_db_status`")]

use std::cell::{Cell, RefCell, RefMut};

use pyql_catalog::schema::Schema;
use pyql_catalog::schema::Table;
use pyql_executor::layout::Layout;
use pyql_vfs::work;
use rusqlite::{CachedStatement, Connection, Params, Row, Statement, ffi};

use crate::format::FileFormat;
use crate::row_log::RowLogs;

/// The connection on which log entries are applied. Tests can make its
/// statements fail.
pub(crate) struct ApplyConnection {
    connection: Connection,
    kind: DatabaseKind,
    /// Set if the file is a backup to which the log is applied.
    pub(crate) replay: Option<ReplayedFile>,
    pub(crate) format: FileFormat,
    row_logs: RefCell<RowLogs>,
    /// Whether the file may have [loose trees](crate::loose) that nothing uses, or tombstones.
    pub(crate) has_garbage: Cell<bool>,
    /// The size of the tombstones that were added to entry tables since the file was last found clean.
    pub(crate) tombstone_bytes: Cell<usize>,
    #[cfg(test)]
    pub(crate) injection: RefCell<Option<Injection>>,
}

#[derive(Clone, Copy, PartialEq)]
pub(crate) enum DatabaseKind {
    /// The file of an embedded replica.
    Embedded,
    /// The file of a user, who may have added objects to it.
    Users,
    /// A copy of some or all rows, which has no writer.
    Copy,
}

/// A backup to which the log is applied.
#[derive(Clone, Copy)]
pub(crate) struct ReplayedFile {
    /// Whether the data cluster has a source, although the file's schema does not say so.
    pub(crate) had_source: bool,
}

/// An injected failure for tests: after `after` statements, the next one fails with `code`.
#[cfg(test)]
pub(crate) struct Injection {
    pub(crate) after: usize,
    pub(crate) code: std::ffi::c_int,
    pub(crate) manner: InjectionMode,
}

#[cfg(test)]
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum InjectionMode {
    /// The statement is not executed.
    Statement,
    /// The whole transaction is rolled back, as SQLite does for some errors.
    RollsBack,
    /// The statement is executed and then returns the error.
    Afterwards,
}

impl ApplyConnection {
    pub(crate) fn new(connection: Connection) -> ApplyConnection {
        ApplyConnection::of_kind(connection, DatabaseKind::Copy, FileFormat::Portable)
    }

    pub(crate) fn of_kind(
        connection: Connection,
        kind: DatabaseKind,
        format: FileFormat,
    ) -> ApplyConnection {
        ApplyConnection {
            connection,
            kind,
            replay: None,
            format,
            row_logs: RefCell::default(),
            tombstone_bytes: Cell::new(0),
            has_garbage: Cell::new(kind == DatabaseKind::Embedded),
            #[cfg(test)]
            injection: RefCell::new(None),
        }
    }

    /// Whether rows may share the entry of a side table. A source has no such tables, so the leader has
    /// decided that its rows differ, perhaps by the source's own idea of `lower`.
    pub(crate) fn accepts_shared_entries(&self, schema: &Schema) -> bool {
        let has_source = schema.source.is_some();
        match self.replay {
            Some(file) => file.had_source || has_source || schema.native.is_on(),
            None => self.kind == DatabaseKind::Copy && has_source,
        }
    }

    pub(crate) fn is_users(&self) -> bool {
        self.kind == DatabaseKind::Users
    }

    pub(crate) fn is_embedded(&self) -> bool {
        self.kind == DatabaseKind::Embedded
    }

    /// Whether a table is clustered, although ALTER TABLE has made it wide enough for a heap.
    pub(crate) fn has_outgrown_layout(&self, table: &Table) -> rusqlite::Result<bool> {
        Ok(self.format.layout_for(table) == Layout::Heap
            && Layout::stored(&self.connection, table)? == Layout::Clustered)
    }

    pub(crate) fn row_logs(&self) -> RefMut<'_, RowLogs> {
        self.row_logs.borrow_mut()
    }

    pub(crate) fn connection(&self) -> &Connection {
        &self.connection
    }

    pub(crate) fn connection_mut(&mut self) -> &mut Connection {
        &mut self.connection
    }

    /// Runs a statement and keeps it prepared for later calls.
    pub(crate) fn execute(&self, sql: &str, values: impl Params) -> rusqlite::Result<usize> {
        work::note();
        let injected = self.before(sql)?;
        let changed = self.connection.prepare_cached(sql)?.execute(values)?;
        injected.map_or(Ok(changed), Err)
    }

    /// Prepares a statement that is run many times in a row.
    pub(crate) fn prepare(&self, sql: &str) -> rusqlite::Result<CachedStatement<'_>> {
        self.connection.prepare_cached(sql)
    }

    pub(crate) fn execute_by(
        &self,
        statement: &mut Statement<'_>,
        values: impl Params,
    ) -> rusqlite::Result<usize> {
        let injected = self.before("")?;
        let changed = statement.execute(values)?;
        injected.map_or(Ok(changed), Err)
    }

    /// Returns the first row of a query, if there is one.
    pub(crate) fn first<T>(
        &self,
        sql: &str,
        values: impl Params,
        read: impl FnOnce(&Row<'_>) -> rusqlite::Result<T>,
    ) -> rusqlite::Result<Option<T>> {
        self.first_by(&mut *self.connection.prepare_cached(sql)?, values, read)
    }

    pub(crate) fn first_by<T>(
        &self,
        statement: &mut Statement<'_>,
        values: impl Params,
        read: impl FnOnce(&Row<'_>) -> rusqlite::Result<T>,
    ) -> rusqlite::Result<Option<T>> {
        work::note();
        let injected = self.before("")?;
        let first = first_of(statement, values, read)?;
        injected.map_or(Ok(first), Err)
    }

    /// Runs statements without keeping them prepared, such as `BEGIN` and DDL.
    pub(crate) fn run(&self, sql: &str) -> rusqlite::Result<()> {
        work::note();
        let injected = self.before(sql)?;
        self.connection.execute_batch(sql)?;
        injected.map_or(Ok(()), Err)
    }

    /// Whether the transaction is still open. Some errors end it.
    pub(crate) fn in_transaction(&self) -> bool {
        !self.connection.is_autocommit()
    }

    pub(crate) fn rows_changed(&self) -> u64 {
        self.connection.total_changes()
    }

    /// Whether there are violations of deferred foreign keys now.
    pub(crate) fn has_unresolved_keys(&self) -> bool {
        let mut current = 0;
        let mut highest = 0;
        // SAFETY: the handle lives as long as the connection, both integers
        // outlive the call, and no other thread uses the connection during it.
        let result = unsafe {
            ffi::sqlite3_db_status(
                self.connection.handle(),
                ffi::SQLITE_DBSTATUS_DEFERRED_FKS,
                &mut current,
                &mut highest,
                0,
            )
        };
        // If the status cannot be read, assume a violation, so that the keys
        // are checked.
        result != ffi::SQLITE_OK || current != 0
    }

    #[cfg(not(test))]
    fn before(&self, _sql: &str) -> rusqlite::Result<Option<rusqlite::Error>> {
        Ok(None)
    }

    /// Fails with an injected error that replaces the statement, or returns one that follows it.
    #[cfg(test)]
    fn before(&self, sql: &str) -> rusqlite::Result<Option<rusqlite::Error>> {
        let mut injection = self.injection.borrow_mut();
        if sql == "ROLLBACK" {
            return Ok(None);
        }
        let Some(pending) = injection.as_mut() else {
            return Ok(None);
        };
        if pending.after > 0 {
            pending.after -= 1;
            return Ok(None);
        }
        let manner = pending.manner;
        let code = ffi::Error::new(pending.code);
        let error = rusqlite::Error::SqliteFailure(code, Some("injected".to_owned()));
        *injection = None;
        match manner {
            InjectionMode::Afterwards => return Ok(Some(error)),
            InjectionMode::RollsBack if self.in_transaction() => {
                self.connection.execute_batch("ROLLBACK")?;
            }
            _ => {}
        }
        Err(error)
    }
}

fn first_of<T>(
    statement: &mut Statement<'_>,
    values: impl Params,
    read: impl FnOnce(&Row<'_>) -> rusqlite::Result<T>,
) -> rusqlite::Result<Option<T>> {
    let mut rows = statement.query(values)?;
    match rows.next()? {
        Some(row) => Ok(Some(read(row)?)),
        None => Ok(None),
    }
}

/// Whether the error is a constraint violation. SQLite has then undone the
/// statement.
pub(super) fn is_constraint(error: &rusqlite::Error) -> bool {
    error.sqlite_error_code() == Some(rusqlite::ErrorCode::ConstraintViolation)
}
