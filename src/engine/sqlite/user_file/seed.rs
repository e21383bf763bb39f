//! The tables and rows that a user's file brings to a data cluster.
//!
//! They are read in one transaction that keeps other programs from writing. At its
//! end the tables are renamed, and the file receives them back as a replica.
//! Programs that still use the file directly get errors in between; none of their
//! writes is lost.

use std::path::Path;
use std::time::Duration;

use rusqlite::Connection;
use tokio::sync::{mpsc, oneshot};

use super::room::make_room;
use super::{load_cluster, open};
use crate::engine::existing::{Existing, Table};
use crate::engine::sqlite::database::of_type;
use crate::engine::sqlite::{StorageError, existing};
use crate::runtime::{Runtime, Task};
use crate::types::name::quote;
use crate::types::{Row, Value, row_bytes};

/// The maximum number of rows, and about the number of bytes, that are read at a
/// time.
const PAGE_ROWS: usize = 1000;
const PAGE_BYTES: usize = 1 << 20;

/// The time limit for programs that write to the file to finish.
const LOCK_MAX: Duration = Duration::from_secs(10);

/// An open transaction that reads tables, on a thread of its own.
pub struct Seed {
    /// The rows with the name of their table; `None` after the last ones.
    pages: mpsc::Receiver<Result<Option<Page>, StorageError>>,
    /// Tells the thread to move the tables out of the way.
    finish: oneshot::Sender<()>,
    reading: Task<Result<(), StorageError>>,
}

type Page = (String, Vec<Row>);

impl Seed {
    /// Locks the file, and describes the tables with these names, or all if there
    /// are no names.
    pub async fn open(
        path: &Path,
        names: &[String],
        runtime: &Runtime,
    ) -> Result<(Seed, Existing), StorageError> {
        let (path, names) = (path.to_owned(), names.to_vec());
        let (describe, described) = oneshot::channel();
        let (sender, pages) = mpsc::channel(1);
        let (finish, finished) = oneshot::channel();
        let read = move || {
            let (connection, found) = match lock(&path, &names) {
                Ok(locked) => locked,
                Err(error) => {
                    let _ = describe.send(Err(error));
                    return Ok(());
                }
            };
            let tables = found.tables.clone();
            if describe.send(Ok(found)).is_err() {
                return Ok(());
            }
            let sent = send_rows(&connection, &tables, &sender);
            let last = sent.map(|()| None);
            // If nobody reads any more, the transaction is rolled back.
            if sender.blocking_send(last).is_err() || finished.blocking_recv().is_err() {
                return Ok(());
            }
            // A replica makes room itself when it receives the tables.
            if load_cluster(&connection)?.is_some() {
                return Ok(());
            }
            for table in &tables {
                make_room(&connection, &table.name)?;
            }
            Ok(connection.execute_batch("COMMIT")?)
        };
        let blocking = runtime.clone();
        let reading = runtime.spawn("read tables", async move { blocking.blocking(read).await });
        let gone = |_| StorageError::failed("the tables cannot be read");
        let found = described.await.map_err(gone)??;
        let seed = Seed {
            pages,
            finish,
            reading,
        };
        Ok((seed, found))
    }

    /// Reads the next rows, with the name of their table. `None` at the end.
    pub async fn next(&mut self) -> Result<Option<Page>, StorageError> {
        let page = self.pages.recv().await;
        page.unwrap_or_else(|| Err(StorageError::failed("the tables are not open")))
    }

    /// Moves the tables out of the way and ends the transaction.
    pub async fn finish(self) -> Result<(), StorageError> {
        let ended = || StorageError::failed("the tables are not open");
        self.finish.send(()).map_err(|()| ended())?;
        self.reading.await.map_err(|_| ended())?
    }
}

fn lock(path: &Path, names: &[String]) -> Result<(Connection, Existing), StorageError> {
    let connection = open(path)?;
    connection.busy_timeout(LOCK_MAX)?;
    // Views that cannot be read must not prevent that a table is renamed.
    connection.execute_batch("PRAGMA writable_schema = ON")?;
    // Only pyql writes to a replica, and it must be able to go on.
    connection.execute_batch(match load_cluster(&connection)? {
        Some(_) => "BEGIN",
        None => "BEGIN IMMEDIATE",
    })?;
    let mut found = existing::read(&connection, "main")?;
    if !names.is_empty() {
        let is_known = |name: &&String| found.tables.iter().any(|table| table.name == **name);
        if let Some(missing) = names.iter().find(|name| !is_known(name)) {
            let message = format!("the database has no table {missing}");
            return Err(StorageError::failed(message));
        }
        found.choose(names);
    }
    Ok((connection, found))
}

/// Sends all rows. Stops if nobody receives them.
fn send_rows(
    connection: &Connection,
    tables: &[Table],
    sender: &mpsc::Sender<Result<Option<Page>, StorageError>>,
) -> Result<(), StorageError> {
    for table in tables {
        let columns: Vec<String> = table.columns.iter().map(|it| quote(&it.name)).collect();
        let (columns, from) = (columns.join(", "), quote(&table.name));
        let mut statement = connection.prepare(&format!("SELECT {columns} FROM {from}"))?;
        let mut rows = statement.query([])?;
        let (mut page, mut bytes) = (Vec::new(), 0);
        while let Some(row) = rows.next()? {
            let row = received(row, table)?;
            bytes += row_bytes(&row);
            page.push(row);
            if page.len() >= PAGE_ROWS || bytes >= PAGE_BYTES {
                let full = (table.name.clone(), std::mem::take(&mut page));
                if sender.blocking_send(Ok(Some(full))).is_err() {
                    return Ok(());
                }
                bytes = 0;
            }
        }
        if !page.is_empty()
            && sender
                .blocking_send(Ok(Some((table.name.clone(), page))))
                .is_err()
        {
            return Ok(());
        }
    }
    Ok(())
}

/// Reads a row. Fails if SQLite has stored a value that is not of its column's
/// type.
fn received(row: &rusqlite::Row<'_>, table: &Table) -> Result<Row, StorageError> {
    let columns = table.columns.iter().enumerate();
    let values = columns.map(|(place, column)| {
        let stored = row.get_ref(place)?;
        let value = column.ty.as_ref().and_then(|ty| of_type(stored, ty));
        let value = value.filter(|value| match value {
            Value::Text(text) => !text.contains('\0'),
            _ => true,
        });
        value.ok_or_else(|| {
            let declared = match column.declared.as_str() {
                "" => "no type",
                declared => declared,
            };
            StorageError::failed(format!(
                "column {} of table {} has the type {declared}, but one of its values is {}. \
                 Correct the value first.",
                column.name,
                table.name,
                shown(stored)
            ))
        })
    });
    values.collect()
}

/// The beginning of a value, for a message.
fn shown(stored: rusqlite::types::ValueRef<'_>) -> String {
    use rusqlite::types::ValueRef;
    const SHOWN_MAX: usize = 40;
    match stored {
        ValueRef::Null => "NULL".to_owned(),
        ValueRef::Integer(number) => number.to_string(),
        ValueRef::Real(number) => number.to_string(),
        ValueRef::Text(text) => {
            let text = String::from_utf8_lossy(text);
            let text: String = text.chars().take(SHOWN_MAX).collect();
            format!("{text:?}")
        }
        ValueRef::Blob(bytes) => format!("a BLOB of {} bytes", bytes.len()),
    }
}
