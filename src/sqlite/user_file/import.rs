//! Reads the tables and rows of a user's file for an import into a data cluster.
//!
//! They are read in one transaction that keeps other programs from writing. At its
//! end the tables are renamed, and the file receives them back as a replica.
//! Programs that still use the file directly get errors in between; none of their
//! writes is lost.

use std::path::Path;
use std::time::Duration;

use pyql_base::runtime::{Runtime, Task};
use pyql_executor::sizes::estimate_named;
use pyql_existing::{Existing, Table};
use pyql_types::name::quote;
use pyql_types::{Row, Value, row_bytes};
use rusqlite::Connection;
use tokio::sync::{mpsc, oneshot};

use super::room::make_room;
use super::{load_cluster, open};
use crate::database::of_type;
use crate::{StorageError, existing};

/// The maximum number of rows, and about the number of bytes, that are read at a
/// time.
const PAGE_ROWS: usize = 1000;
const PAGE_BYTES: usize = 1 << 20;

/// The time limit for programs that write to the file to finish.
const LOCK_MAX: Duration = Duration::from_secs(10);

const CORRECT: &str = "Correct the value first.";

/// An open transaction that reads tables, on a thread of its own.
pub struct FileImport {
    /// An estimate of the rows of all tables.
    pub rows: Option<u64>,
    commands: mpsc::Sender<FileImportCommand>,
    /// The rows of the table that is being read.
    pages: Option<mpsc::Receiver<Page>>,
    reading: Task<Result<(), StorageError>>,
}

/// Rows of a table; there are none at its end.
type Page = Result<Vec<Row>, StorageError>;

enum FileImportCommand {
    /// Sends the rows of the table at this position, as long as they are received.
    Read(usize, mpsc::Sender<Page>),
    /// Moves the tables out of the way.
    Finish,
}

impl FileImport {
    /// Locks the file, and describes the tables with these names, or all if there
    /// are no names.
    pub async fn open(
        path: &Path,
        names: &[String],
        runtime: &Runtime,
    ) -> Result<(FileImport, Existing), StorageError> {
        let path = path.to_owned();
        let names = names.to_vec();
        let (describe, described) = oneshot::channel();
        let (commands, mut received) = mpsc::channel(1);
        let read = move || {
            let (connection, found) = match lock(&path, &names) {
                Ok(locked) => locked,
                Err(error) => {
                    let _ = describe.send(Err(error));
                    return Ok(());
                }
            };
            let tables = found.tables.clone();
            let sizes = tables
                .iter()
                .map(|it| estimate_named(&connection, &it.name));
            let rows: Option<u64> = sizes.map(|size| Some(size?.rows)).sum();
            if describe.send(Ok((found, rows))).is_err() {
                return Ok(());
            }
            loop {
                match received.blocking_recv() {
                    Some(FileImportCommand::Read(position, pages)) => {
                        let table = tables.get(position).ok_or_else(closed);
                        let sent = table.and_then(|table| send_rows(&connection, table, &pages));
                        let _ = pages.blocking_send(sent.map(|()| Vec::new()));
                    }
                    Some(FileImportCommand::Finish) => break,
                    // The transaction is rolled back.
                    None => return Ok(()),
                }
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
        let (found, rows) = described.await.map_err(gone)??;
        let import = FileImport {
            rows,
            commands,
            pages: None,
            reading,
        };
        Ok((import, found))
    }

    /// Starts at the first row of the table with this position in the description.
    pub async fn begin(&mut self, position: usize) -> Result<(), StorageError> {
        let (sender, pages) = mpsc::channel(1);
        self.pages = Some(pages);
        self.commands
            .send(FileImportCommand::Read(position, sender))
            .await
            .map_err(|_| closed())
    }

    /// Reads the next rows of that table. There are none at its end.
    pub async fn next(&mut self) -> Result<Vec<Row>, StorageError> {
        let pages = self.pages.as_mut().ok_or_else(closed)?;
        pages.recv().await.ok_or_else(closed)?
    }

    /// Moves the tables out of the way and ends the transaction.
    pub async fn finish(self) -> Result<(), StorageError> {
        drop(self.pages);
        self.commands
            .send(FileImportCommand::Finish)
            .await
            .map_err(|_| closed())?;
        self.reading.await.map_err(|_| closed())?
    }
}

fn closed() -> StorageError {
    StorageError::failed("the table is not open")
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

/// Describes all tables but the replica's `own`, and refuses those with rows at which a join
/// would fail. Changes nothing.
pub fn examine(path: &Path, own: &[String]) -> Result<Existing, StorageError> {
    let connection = open(path)?;
    let mut found = existing::read(&connection, "main")?;
    found.leave_out_tables(own);
    for table in found.tables.clone() {
        let object = format!("table {}", table.name);
        if let Some(reason) = wrong_value(&connection, &table)? {
            found.refuse(&object, reason, CORRECT);
        }
        // This fails for a foreign key without a unique parent, which is refused anyway. The data
        // cluster has the current rows of a kept table.
        let sql = "SELECT parent FROM pragma_foreign_key_check(?1) WHERE instr(parent, ?2) <> 1";
        if let Ok(parent) = connection.query_row(sql, [&table.name, existing::KEPT_PREFIX], |row| {
            row.get::<_, String>(0)
        }) {
            let advice = "Add the parents, or delete the rows that PRAGMA foreign_key_check lists.";
            found.refuse(
                object,
                format!("rows have no parent in table {parent}"),
                advice,
            );
        }
    }
    Ok(found)
}

/// Describes the first value that is not of its column's type, if all types are known.
fn wrong_value(connection: &Connection, table: &Table) -> Result<Option<String>, StorageError> {
    if table.columns.iter().any(|it| it.ty.is_none()) {
        return Ok(None);
    }
    let mut statement = connection.prepare(&select(table))?;
    let wrong = statement
        .query_map([], |row| Ok(received(row, table).err()))?
        .find_map(Result::transpose);
    Ok(wrong.transpose()?)
}

fn select(table: &Table) -> String {
    let columns: Vec<String> = table.columns.iter().map(|it| quote(&it.name)).collect();
    format!("SELECT {} FROM {}", columns.join(", "), quote(&table.name))
}

/// Sends all rows. Stops if nobody receives them.
fn send_rows(
    connection: &Connection,
    table: &Table,
    pages: &mpsc::Sender<Page>,
) -> Result<(), StorageError> {
    let mut statement = connection.prepare(&select(table))?;
    let mut rows = statement.query([])?;
    loop {
        let mut page = Vec::new();
        let mut bytes = 0;
        while page.len() < PAGE_ROWS
            && bytes < PAGE_BYTES
            && let Some(row) = rows.next()?
        {
            let row = received(row, table)
                .map_err(|reason| StorageError::failed(format!("{reason}. {CORRECT}")))?;
            bytes += row_bytes(&row);
            page.push(row);
        }
        if page.is_empty() || pages.blocking_send(Ok(page)).is_err() {
            return Ok(());
        }
    }
}

/// Reads a row. Fails if SQLite has stored a value that is not of its column's
/// type.
fn received(row: &rusqlite::Row<'_>, table: &Table) -> Result<Row, String> {
    let columns = table.columns.iter().enumerate();
    let values = columns.map(|(position, column)| {
        let stored = row.get_ref(position).map_err(|error| error.to_string())?;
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
            format!(
                "column {} of table {} has the type {declared}, but one of its values is {}",
                column.name,
                table.name,
                shown(stored)
            )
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
