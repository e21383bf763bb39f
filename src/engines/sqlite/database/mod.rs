//! Runs the statements of the REST API on an SQLite database.
//!
//! The file keeps its journal mode. Without a write-ahead log, a client that
//! reads a large result slowly makes writers wait.

mod define;
mod failure;
mod value;

use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use pyql_base::error::{Error, Result, SqlState};
use pyql_base::runtime::Runtime;
use pyql_catalog::schema::Schema;
use pyql_engine::database::{
    BATCHES, Database, RowBatch, STATEMENT_LIMIT, Selected, StatementSlots, between_names,
    stored_uuid, too_slow, unreadable,
};
use pyql_introspection::{Existing, unknown_type};
use pyql_json::Translation;
use pyql_macros::boxed_async;
use pyql_types::{Row, Type};
use rusqlite::config::DbConfig;
use rusqlite::{Connection, OpenFlags, Statement, params_from_iter};
use tokio::sync::mpsc;
use uuid::Uuid;

use super::existing::{self, column_type};
use failure::reported;
use value::{bound, received};

pub(super) use define::create_table;
pub(super) use value::{numeric as exact_number, ordinary};

/// The time that a statement waits for the locks of other programs.
const BUSY_TIMEOUT: Duration = Duration::from_secs(3);

/// The number of instructions of SQLite's virtual machine between two checks of
/// the timeout.
const STEPS_PER_TICK: i32 = 10_000;

const FIND_IDENTITY: &str = "SELECT uuid FROM _pyql_identity";

const CREATE_IDENTITY: &str = "CREATE TABLE IF NOT EXISTS _pyql_identity (id INTEGER PRIMARY KEY CHECK (id = 0), uuid TEXT NOT NULL)";

/// An SQLite file with a limited number of connections.
pub struct SqliteDatabase {
    runtime: Runtime,
    slots: StatementSlots,
    file: Arc<FilePool>,
}

struct FilePool {
    path: PathBuf,
    idle: Mutex<Vec<FileConnection>>,
}

/// A connection, and the device and inode of the file that it has opened.
struct FileConnection {
    connection: Connection,
    file: (u64, u64),
}

impl SqliteDatabase {
    /// Returns the database with the name of its file without the ending. The file
    /// is created when it is first used.
    pub fn at(path: &Path, runtime: &Runtime) -> Result<(SqliteDatabase, String)> {
        let name = path.file_stem().and_then(|name| name.to_str());
        let name = name.ok_or_else(|| {
            let message = format!("\"{}\" does not name a file", path.display());
            Error::new(SqlState::INVALID_PARAMETER_VALUE, message)
        })?;
        let name = name.to_owned();
        let database = SqliteDatabase {
            runtime: runtime.clone(),
            slots: StatementSlots::new(runtime),
            file: Arc::new(FilePool {
                path: path.to_owned(),
                idle: Mutex::default(),
            }),
        };
        Ok((database, name))
    }

    /// Calls a function with a connection, on a thread for blocking calls.
    async fn run<T: Send + 'static>(
        &self,
        call: impl FnOnce(&Connection) -> Result<T> + Send + 'static,
    ) -> Result<T> {
        let slot = self.slots.take().await?;
        let file = self.file.clone();
        let call = move || {
            let _slot = slot;
            file.with_connection(|| false, call)
        };
        self.runtime.blocking(call).await
    }
}

impl FilePool {
    /// Calls a function with a connection, which ends its statements after the
    /// timeout or when `is_cancelled`.
    fn with_connection<T>(
        &self,
        is_cancelled: impl Fn() -> bool + Send + 'static,
        call: impl FnOnce(&Connection) -> Result<T>,
    ) -> Result<T> {
        let mut opened = self.open().map_err(|error| reported(&error))?;
        let deadline = Instant::now() + STATEMENT_LIMIT;
        let watch = move || Instant::now() > deadline || is_cancelled();
        let watched = opened
            .connection
            .progress_handler(STEPS_PER_TICK, Some(watch));
        watched.map_err(|error| reported(&error))?;
        let result = call(&opened.connection);
        // What the handler holds belongs to this call.
        let cleared = opened.connection.progress_handler(0, None::<fn() -> bool>);
        if cleared.is_ok() {
            self.idle.lock().push(opened);
        }
        result
    }

    /// Returns an idle connection, or opens one. Connections to a file that is no
    /// longer at the path are closed.
    fn open(&self) -> rusqlite::Result<FileConnection> {
        let current = file_id(&self.path);
        loop {
            let idle = self.idle.lock().pop();
            match idle {
                Some(opened) if Some(opened.file) == current => return Ok(opened),
                // Otherwise it could remove the write-ahead log of the new file.
                Some(old) => {
                    let keep = DbConfig::SQLITE_DBCONFIG_NO_CKPT_ON_CLOSE;
                    old.connection.set_db_config(keep, true)?;
                }
                None => break,
            }
        }
        let flags = OpenFlags::SQLITE_OPEN_READ_WRITE
            | OpenFlags::SQLITE_OPEN_CREATE
            | OpenFlags::SQLITE_OPEN_NO_MUTEX;
        pyql_vfs::checksum::exempt(&self.path);
        let connection = Connection::open_with_flags(&self.path, flags)?;
        // A quoted name that is not a column must be an error, not a string.
        connection.set_db_config(DbConfig::SQLITE_DBCONFIG_DQS_DML, false)?;
        connection.busy_timeout(BUSY_TIMEOUT)?;
        connection.pragma_update(None, "foreign_keys", true)?;
        connection.pragma_update(None, "fullfsync", true)?;
        let file = file_id(&self.path).unwrap_or_default();
        Ok(FileConnection { connection, file })
    }
}

fn file_id(path: &Path) -> Option<(u64, u64)> {
    let found = std::fs::metadata(path).ok()?;
    Some((found.dev(), found.ino()))
}

#[boxed_async]
impl Database for SqliteDatabase {
    async fn identify(&self, new: Uuid) -> Result<Uuid> {
        let identify = move |connection: &Connection| {
            let found = || {
                let find =
                    || connection.query_row(FIND_IDENTITY, [], |row| row.get::<_, String>(0));
                // This needs no lock of a writer.
                if let Ok(found) = find() {
                    return Ok(found);
                }
                connection.execute_batch(CREATE_IDENTITY)?;
                let insert = "INSERT INTO _pyql_identity VALUES (0, ?1) ON CONFLICT DO NOTHING";
                connection.execute(insert, [new.to_string()])?;
                find()
            };
            found().map_err(|error| reported(&error))
        };
        let found = self.run(identify).await?;
        stored_uuid(&found, "_pyql_identity")
    }

    async fn existing(&self) -> Result<Existing> {
        let read = |connection: &Connection| existing::read(connection, "main").map_err(unreadable);
        self.run(read).await
    }

    async fn create(&self, table: &str, schema: &Schema, _: &str) -> Result<()> {
        let sql = create_table(table, schema)?;
        let create = move |connection: &Connection| {
            let created = connection.execute_batch(&sql);
            created.map_err(|error| reported(&error))
        };
        self.run(create).await
    }

    async fn select(&self, statement: Translation) -> Result<Selected> {
        let slot = self.slots.take().await?;
        let file = self.file.clone();
        let (types_sender, types) = tokio::sync::oneshot::channel();
        let (sender, rows) = mpsc::channel(BATCHES);
        let read = move || {
            let _slot = slot;
            let client = sender.clone();
            let sent = file.with_connection(
                move || client.is_closed(),
                |connection| send_rows(connection, &statement, types_sender, &sender),
            );
            if let Err(error) = &sent {
                // If the queue is full, the client learns of it after the last rows.
                let _ = sender.try_send(Err(error.clone()));
            }
            sent
        };
        let runtime = self.runtime.clone();
        let sending = self
            .runtime
            .spawn("rows", async move { runtime.blocking(read).await });
        // The sender is dropped if the statement fails before its first row. The
        // error is then the first batch.
        let types = types.await.unwrap_or_default();
        Ok(Selected {
            types,
            rows,
            sending,
        })
    }

    async fn execute(&self, statement: Translation) -> Result<()> {
        if statement.names_default {
            let message = "on SQLite all rows of an insert need values for the same columns";
            return Err(Error::new(SqlState::FEATURE_NOT_SUPPORTED, message));
        }
        let execute = move |connection: &Connection| {
            let mut prepared = prepare(connection, &statement)?;
            let done = prepared.execute(params_from_iter(parameters(&statement)?));
            done.map(|_| ()).map_err(|error| reported(&error))
        };
        self.run(execute).await
    }
}

fn send_rows(
    connection: &Connection,
    statement: &Translation,
    types_sender: tokio::sync::oneshot::Sender<Vec<Type>>,
    sender: &mpsc::Sender<Result<Vec<Row>>>,
) -> Result<()> {
    let mut prepared = prepare(connection, statement)?;
    let columns = prepared.columns();
    let types = columns.map(|column| known_type(column.decl_type()));
    let types: Vec<Type> = types.collect();
    let rows = prepared.query(params_from_iter(parameters(statement)?));
    let mut rows = rows.map_err(|error| reported(&error))?;
    let _ = types_sender.send(types.clone());
    let deadline = tokio::time::Instant::now() + STATEMENT_LIMIT;
    let mut batch = RowBatch::default();
    while let Some(row) = rows.next().map_err(|error| reported(&error))? {
        let positions = types.iter().enumerate();
        let values = positions.map(|(position, ty)| Ok(received(row.get_ref(position)?, ty)));
        let values = values.collect::<rusqlite::Result<Row>>();
        let full = batch.add(values.map_err(|error| reported(&error))?);
        full.map_or(Ok(()), |rows| send(rows, sender, deadline))?;
    }
    send(batch.rest(), sender, deadline)
}

/// The type of a result column with this declared type, as in
/// [`Existing::schema`].
fn known_type(declared: Option<&str>) -> Type {
    let declared = declared.unwrap_or_default();
    column_type(declared).unwrap_or(unknown_type(declared))
}

/// Waits until a client takes some rows. Fails if it is gone or too slow.
fn send(
    rows: Vec<Row>,
    sender: &mpsc::Sender<Result<Vec<Row>>>,
    deadline: tokio::time::Instant,
) -> Result<()> {
    let sent = async { tokio::time::timeout_at(deadline, sender.send(Ok(rows))).await };
    match tokio::runtime::Handle::current().block_on(sent) {
        Ok(Ok(())) => Ok(()),
        _ => Err(too_slow()),
    }
}

fn prepare<'a>(connection: &'a Connection, statement: &Translation) -> Result<Statement<'a>> {
    let prepared = connection.prepare(&in_dialect(&statement.sql));
    prepared.map_err(|error| reported(&error))
}

fn parameters(statement: &Translation) -> Result<Vec<rusqlite::types::Value>> {
    let pairs = statement.parameters.iter().zip(&statement.types);
    pairs
        .map(|(value, ty)| bound(value, ty.as_ref().unwrap_or(&Type::Text)))
        .collect()
}

/// Adapts a statement to SQLite, which converts the operands of LIKE itself and has no default for
/// ESCAPE.
fn in_dialect(sql: &str) -> String {
    between_names(sql, |part| {
        let part = part.replace("public.", "main.").replace("::text", "");
        let Some((before, pattern)) = part.split_once("LIKE $") else {
            return part;
        };
        let end = pattern.find(|c: char| !c.is_ascii_digit());
        let (number, after) = pattern.split_at(end.unwrap_or(pattern.len()));
        format!("{before}LIKE ${number} ESCAPE '\\'{after}")
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_are_left_as_they_are() {
        let sql = r#"SELECT "a"."public.""LIKE $1" FROM public."a" WHERE "a"."b"::text NOT LIKE $1 AND "a"."c" = $2"#;
        let expected = r#"SELECT "a"."public.""LIKE $1" FROM main."a" WHERE "a"."b" NOT LIKE $1 ESCAPE '\' AND "a"."c" = $2"#;
        assert_eq!(in_dialect(sql), expected);
    }
}
