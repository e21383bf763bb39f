//! A connection to a source file. Its calls run on other threads.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::sync::{Arc, LazyLock};
use std::time::Duration;

use parking_lot::Mutex;
use pyql_base::error::{Error, SqlState};
use pyql_base::runtime::{FileLock, Runtime, Task};
use pyql_catalog::EngineKind;
use pyql_catalog::schema::Schema;
use pyql_db_server::connection::Result;
use pyql_engine::ownership::ObjectName;
use pyql_engine::source::message::Position;
use pyql_engine::{Reason, StorageError};
use pyql_macros::boxed_async;
use pyql_source::engine::{Capture, Queries};
use pyql_source::layout::{StoredColumn, Syntax};
use pyql_source::shard::Shard;
use pyql_types::{Row, row_bytes};
use rusqlite::config::DbConfig;
use rusqlite::fallible_iterator::FallibleIterator;
use rusqlite::functions::FunctionFlags;
use rusqlite::{Batch, Connection, ErrorCode, OpenFlags, ffi};
use tokio::sync::mpsc;

use super::alter::Migration;
use super::open_file::OpenFile;
use super::query::ReaderState;
use super::{spelling, values};

/// The time for which a statement waits for another program's transaction.
const BUSY_MAX: Duration = Duration::from_secs(1);

/// The number of rows, and about the number of bytes, that are read at a time.
const PAGE_ROWS: usize = 2000;
const PAGE_BYTES: usize = 1 << 20;

/// The table with the counters of AUTOINCREMENT, which exists only if there is one.
const COUNTERS: &str = "sqlite_sequence";

static SYNTAXES: LazyLock<[Syntax; Shard::COUNT]> =
    LazyLock::new(|| Shard::each(|shard| Syntax { shard, ..SYNTAX }));

/// What all shards have in common.
pub(super) static SYNTAX: Syntax = Syntax {
    engine: EngineKind::Sqlite,
    shard: Shard::FIRST,
    own_prefix: "_pyql_",
    bytes_type: "blob",
    table_options: "",
    // The snapshot is taken by the first read.
    begin_read: "BEGIN; SELECT 1 FROM sqlite_schema LIMIT 1",
    begin_write: "BEGIN IMMEDIATE",
    wait_for_writers: "",
    before_values: "",
    row_addresses: &["_rowid_", "rowid", "oid"],
    has_transactional_ddl: true,
    literal: values::literal,
    set_counter: |counter, change| {
        let value = change.wanted;
        let last = value.last_value.saturating_sub(i64::from(!value.is_called));
        let table = values::text(counter.table.as_deref().unwrap_or_default());
        // A table has no counter before its first row.
        format!(
            "INSERT INTO {COUNTERS} SELECT name, 0 FROM sqlite_schema WHERE type = 'table' AND name = {table} \
             AND sql LIKE '%AUTOINCREMENT%' AND name NOT IN (SELECT name FROM {COUNTERS}); \
             UPDATE {COUNTERS} SET seq = {last} WHERE name = {table}"
        )
    },
};

type Pages = mpsc::Receiver<Result<Vec<Row>>>;

pub(super) struct FileConnection {
    connection: Arc<Mutex<Connection>>,
    file: OpenFile,
    /// Whether the file was found to be replaced or removed.
    is_lost: bool,
    shard: Shard,
    runtime: Runtime,
    /// The pages of the open query. Its thread ends when they are not received any more.
    query: Option<(Pages, Task<()>)>,
    /// Whether the triggers of virtual tables were copied for this connection.
    pub(super) is_writer: bool,
    /// The file beside the database that a connection locks while it writes for a data cluster.
    lock_path: PathBuf,
    pub(super) writer_lock: Option<FileLock>,
    /// A version of the file's schema, and the tables that were found to be pyql's in it.
    pub(super) proven: (Option<i64>, BTreeSet<ObjectName>),
    pub(super) reader: ReaderState,
    pub(super) migration: Migration,
}

/// Whether a statement failed because the file has never had an AUTOINCREMENT column.
fn lacks_counters(error: &rusqlite::Error) -> bool {
    error
        .to_string()
        .contains(&format!("no such table: {COUNTERS}"))
}

/// Classifies an error of the driver. SQLite has no code for a missing table or column, so this
/// function and [`lacks_counters`] have to read its message.
pub(super) fn storage_error(error: rusqlite::Error) -> StorageError {
    let message = error.to_string();
    let refusal =
        |state| Reason::from(message.clone()).for_client(Error::new(state, message.clone()));
    match error.sqlite_error_code() {
        Some(ErrorCode::DatabaseBusy | ErrorCode::DatabaseLocked) => {
            StorageError::locked(refusal(SqlState::LOCK_NOT_AVAILABLE))
        }
        Some(ErrorCode::ConstraintViolation | ErrorCode::TypeMismatch) => {
            let state = match error
                .sqlite_error()
                .map(|failure| failure.extended_code.get())
            {
                Some(ffi::SQLITE_CONSTRAINT_UNIQUE | ffi::SQLITE_CONSTRAINT_PRIMARYKEY) => {
                    SqlState::UNIQUE_VIOLATION
                }
                Some(ffi::SQLITE_CONSTRAINT_NOTNULL) => SqlState::NOT_NULL_VIOLATION,
                Some(ffi::SQLITE_CONSTRAINT_CHECK) => SqlState::CHECK_VIOLATION,
                _ => SqlState::DATA_EXCEPTION,
            };
            StorageError::tampered(refusal(state))
        }
        _ if message.contains("no such ") || message.contains("has no column") => {
            StorageError::tampered(refusal(SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE))
        }
        // The first is the code of a function that fails in an index or a check.
        Some(ErrorCode::Unknown | ErrorCode::TooBig) => {
            StorageError::failed(refusal(SqlState::DATA_EXCEPTION))
        }
        Some(ErrorCode::DiskFull) => StorageError::failed(refusal(SqlState::DISK_FULL)),
        Some(ErrorCode::SystemIoFailure) => StorageError::failed(refusal(SqlState::IO_ERROR)),
        Some(ErrorCode::DatabaseCorrupt | ErrorCode::NotADatabase) => {
            StorageError::failed(refusal(SqlState::DATA_CORRUPTED))
        }
        _ => StorageError::failed(refusal(SqlState::SYSTEM_ERROR)),
    }
}

pub(super) fn no_stream() -> StorageError {
    StorageError::failed("a SQLite file has no change stream")
}

impl FileConnection {
    pub(super) async fn open(
        path: &Path,
        shard: Shard,
        runtime: &Runtime,
    ) -> Result<FileConnection> {
        let lock_path =
            pyql_sqlite::user_file::lock_path(path).with_extension(shard.name("pyql-lock"));
        pyql_vfs::checksum::exempt(path);
        let file = OpenFile::at(path)?;
        let path = path.to_owned();
        let open = move || -> rusqlite::Result<Connection> {
            let connection = Connection::open_with_flags(
                path,
                OpenFlags::SQLITE_OPEN_READ_WRITE | OpenFlags::SQLITE_OPEN_NO_MUTEX,
            )?;
            connection.busy_timeout(BUSY_MAX)?;
            connection.set_db_config(DbConfig::SQLITE_DBCONFIG_ENABLE_TRIGGER, false)?;
            connection.execute_batch(
                "PRAGMA foreign_keys = OFF; PRAGMA synchronous = FULL; PRAGMA fullfsync = ON",
            )?;
            let flags = FunctionFlags::SQLITE_DETERMINISTIC;
            connection.create_scalar_function(values::REAL, 1, flags, |call| {
                Ok(f64::from_bits(call.get::<i64>(0)? as u64))
            })?;
            spelling::register(&connection)?;
            Ok(connection)
        };
        let connection = runtime.blocking(open).await.map_err(storage_error)?;
        Ok(FileConnection {
            reader: ReaderState::of(&connection),
            connection: Arc::new(Mutex::new(connection)),
            file,
            is_lost: false,
            migration: Migration::default(),
            shard,
            runtime: runtime.clone(),
            query: None,
            is_writer: false,
            lock_path,
            writer_lock: None,
            proven: Default::default(),
        })
    }

    /// Takes the lock of the writer; `None` if another connection has it.
    pub(super) fn lock(&self) -> Result<Option<FileLock>> {
        match self.runtime.disk().lock_file(&self.lock_path) {
            Ok(lock) => Ok(Some(lock)),
            Err(error) if error.kind() == std::io::ErrorKind::WouldBlock => Ok(None),
            Err(error) => Err(StorageError::failed(format!(
                "{}: {error}",
                self.lock_path.display()
            ))),
        }
    }

    pub(super) fn remove_lock(&self) {
        let _ = self.runtime.disk().remove(&self.lock_path);
    }

    /// Interrupts all statements that run after this time.
    pub(super) async fn limit_time(&mut self, limit: Duration) -> Result<()> {
        const STEPS_PER_CHECK: i32 = 10_000;
        self.end_query().await;
        let runtime = self.runtime.clone();
        let began = self.runtime.now();
        let is_late = move || runtime.now().since(began) > limit;
        let set = self
            .connection
            .lock()
            .progress_handler(STEPS_PER_CHECK, Some(is_late));
        set.map_err(storage_error)
    }

    /// Ends the open query, and works with the connection.
    pub(super) async fn with<T: Send + 'static>(
        &mut self,
        work: impl FnOnce(&Connection) -> Result<T> + Send + 'static,
    ) -> Result<T> {
        self.begin_call().await?;
        let connection = self.connection.clone();
        self.runtime
            .blocking(move || work(&connection.lock()))
            .await
    }

    /// See [`OpenFile::watch_log`].
    pub(super) fn watch_log(&mut self) {
        self.file.watch_log();
    }

    /// Ends the open query, and fails unless the path still names the open file. The writer's COMMIT
    /// is a call of its own.
    async fn begin_call(&mut self) -> Result<()> {
        self.end_query().await;
        let checked = self.file.check();
        if checked.is_err() && !std::mem::replace(&mut self.is_lost, true) {
            // The write-ahead log belongs to the old file. SQLite would apply it to the new file, and
            // damage that.
            let connection = self.connection.clone();
            let empty_log = move || {
                let connection = connection.lock();
                if !connection.is_autocommit() {
                    run(&connection, "ROLLBACK")?;
                }
                run(&connection, "PRAGMA wal_checkpoint(TRUNCATE)")
            };
            if let Err(error) = self.runtime.blocking(empty_log).await {
                tracing::warn!(%error, "the write-ahead log of a replaced file is not empty");
            }
        }
        checked
    }

    async fn end_query(&mut self) {
        if let Some((pages, reading)) = self.query.take() {
            drop(pages);
            let _ = reading.await;
        }
    }
}

fn run(connection: &Connection, sql: &str) -> rusqlite::Result<u64> {
    let mut statements = Batch::new(connection, sql);
    let mut written = 0;
    while let Some(mut statement) = statements.next()? {
        let before = connection.total_changes();
        statement.raw_query().next()?;
        // This leaves out the rows that triggers have written.
        written += if connection.total_changes() == before {
            0
        } else {
            connection.changes()
        };
    }
    Ok(written)
}

/// Passes the rows of a query on in pages, as long as these are taken.
fn read(
    connection: &Connection,
    sql: &str,
    columns: &[StoredColumn],
    mut take: impl FnMut(Vec<Row>) -> bool,
) -> Result<()> {
    let mut statement = connection.prepare(sql).map_err(storage_error)?;
    let mut rows = statement.raw_query();
    loop {
        let mut page = Vec::new();
        let mut bytes = 0;
        while page.len() < PAGE_ROWS
            && bytes < PAGE_BYTES
            && let Some(found) = rows.next().map_err(storage_error)?
        {
            let mut row = Row::with_capacity(columns.len() + 1);
            for (position, column) in columns.iter().enumerate() {
                let value = values::decode(
                    found.get_ref(position).map_err(storage_error)?,
                    &column.ty,
                    &column.form,
                );
                row.push(value.ok_or_else(|| {
                    StorageError::Unreadable(format!(
                        "a value of column {} is not of the type {}",
                        column.name, column.ty
                    ))
                })?);
            }
            bytes += row_bytes(&row);
            page.push(row);
        }
        let is_last = page.len() < PAGE_ROWS && bytes < PAGE_BYTES;
        if page.is_empty() || !take(page) || is_last {
            return Ok(());
        }
    }
}

#[boxed_async]
impl Queries for FileConnection {
    fn syntax(&self) -> &'static Syntax {
        &SYNTAXES[self.shard.number()]
    }

    fn is_closed(&self) -> bool {
        self.is_lost
    }

    async fn run(&mut self, sql: &str) -> Result<u64> {
        let sql = sql.to_owned();
        self.with(move |connection| run(connection, &sql).map_err(storage_error))
            .await
    }

    async fn run_briefly(&mut self, sql: &str) -> Result<()> {
        let sql = sql.to_owned();
        self.with(move |connection| match run(connection, &sql) {
            Err(error) if lacks_counters(&error) => Ok(()),
            done => done.map(drop).map_err(storage_error),
        })
        .await
    }

    async fn open(&mut self, sql: &str, columns: &Arc<[StoredColumn]>) -> Result<()> {
        self.begin_call().await?;
        let (sender, pages) = mpsc::channel(1);
        let connection = self.connection.clone();
        let sql = sql.to_owned();
        let columns = columns.clone();
        let runtime = self.runtime.clone();
        let send = move || {
            if let Err(error) = read(&connection.lock(), &sql, &columns, |page| {
                sender.blocking_send(Ok(page)).is_ok()
            }) {
                let _ = sender.blocking_send(Err(error));
            }
        };
        self.query = Some((
            pages,
            self.runtime
                .spawn("read rows", async move { runtime.blocking(send).await }),
        ));
        Ok(())
    }

    async fn next(&mut self) -> Result<Vec<Row>> {
        match &mut self.query {
            Some((pages, _)) => pages.recv().await.unwrap_or(Ok(Vec::new())),
            None => Ok(Vec::new()),
        }
    }
}

#[boxed_async]
impl Capture for FileConnection {
    async fn capture_preparation(&mut self, _: &Schema) -> Result<Vec<String>> {
        Err(no_stream())
    }

    async fn start_capture(&mut self, _: &Schema) -> Result<()> {
        Err(no_stream())
    }

    async fn stop_capture(&mut self) -> Result<()> {
        Ok(())
    }

    async fn marker(&mut self) -> Result<Position> {
        Err(no_stream())
    }

    async fn retained_bytes(&mut self) -> Result<Option<u64>> {
        Ok(None)
    }
}
