//! Connections for reading a replica's file, and limits for the queries on
//! them.
//!
//! A [`ReadConnection`] uses one snapshot at a time. Short reads keep it open
//! for the next one: as long as nothing was committed, that saves the locks and
//! the check of the position. Commits and checkpoints need the write-ahead log
//! to be free of readers, so they end such snapshots: see
//! [`Connections::pause_snapshots`].

use std::cell::Cell;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use parking_lot::{Mutex, RwLock};
use pyql_base::limits::caches::{self, SharedCache};
use pyql_base::limits::scope;
use pyql_types::id::{Index, SchemaVersion};
use pyql_vfs::temporary;
use rusqlite::config::DbConfig;
use rusqlite::{Connection, OpenFlags};

use super::cache_budget::Allowance;
use super::execution::Execution;
use super::page_cache::BUDGET;
use super::query::{self, Failure};

/// The number of instructions of SQLite's virtual machine between two checks of
/// the limits: about 20 µs.
const STEPS_PER_TICK: i32 = 1_000;

/// The number of idle connections that are kept. Under load, more are opened
/// and closed.
const MAX_IDLE: usize = 32;

/// The number of open connections to one replica, including idle ones. It
/// exceeds the number that long queries and held snapshots can use together, so
/// that there is always one for short reads.
const MAX_CONNECTIONS: usize = 384;

/// In WAL mode, a reader waits for a lock only while the file is being
/// recovered.
const BUSY_TIMEOUT: Duration = Duration::from_secs(1);

/// The largest size of a connection's page cache, in KiB.
const CACHE_KIB: i64 = 8_192;

/// The largest cache for repeated vector searches, and its largest part of a statement's memory.
const VECTOR_CACHE_BYTES: usize = 1 << 30;
const VECTOR_CACHE_PART: usize = 4;

/// The query for a [`SnapshotPosition`].
pub(super) const READ_POSITION: &str =
    "SELECT applied, schema_version FROM main._pyql_position WHERE id = 0";

/// Held for reading while a connection opens a replica's file, and for writing while such a file is
/// replaced. A connection could otherwise pair the old file with the new write-ahead log.
pub static FILE_NAMES: RwLock<()> = RwLock::new(());

/// The position in the log that a snapshot contains.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SnapshotPosition {
    /// The index of the last applied log entry.
    pub applied: Index,
    /// The version of the schema after that entry.
    pub schema: SchemaVersion,
}

/// A SQLite connection for queries, with this crate's functions registered.
pub struct ReadConnection {
    connection: Connection,
    /// Tells a converted file from its predecessor, whose rows have other numbers.
    pub(super) file_id: Option<u64>,
    bound: Arc<QueryBudget>,
    /// The snapshot that an open transaction keeps for the next read.
    cached_snapshot: Cell<Option<SnapshotPosition>>,
    /// The value of [`caches::clearings`] when the cache of statements was last empty.
    clearings: Cell<u64>,
    /// The snapshot of the last vector search, while no other has been read.
    searched: Cell<Option<SnapshotPosition>>,
    large_cache: Cell<Option<Allowance<'static>>>,
}

/// The limits of a query on a connection.
struct QueryBudget {
    /// The number of ticks that are left. The largest value means no limit.
    ticks: AtomicUsize,
    stop: Mutex<Option<StopCheck>>,
}

/// Called at every tick; `true` stops the query.
pub type StopCheck = Box<dyn Fn() -> bool + Send>;

impl QueryBudget {
    /// Counts a tick. Returns `true` if the query must stop.
    fn is_spent(&self) -> bool {
        let stopped = self.stop.lock().as_ref().is_some_and(|stop| stop());
        let ticks = self.ticks.load(Ordering::Relaxed);
        if ticks != usize::MAX {
            self.ticks.store(ticks.saturating_sub(1), Ordering::Relaxed);
        }
        stopped || ticks == 0 || scope::check().is_err()
    }
}

impl ReadConnection {
    /// Opens an existing replica's file for reading.
    pub fn open(path: &Path) -> rusqlite::Result<ReadConnection> {
        let _names = FILE_NAMES.read();
        let flags = OpenFlags::SQLITE_OPEN_READ_WRITE | OpenFlags::SQLITE_OPEN_NO_MUTEX;
        let mut connection = Connection::open_with_flags_and_vfs(path, flags, temporary::name())?;
        connection.busy_timeout(BUSY_TIMEOUT)?;
        // The last connection to close must not run a checkpoint, since only
        // the writer's side does that.
        connection.set_db_config(DbConfig::SQLITE_DBCONFIG_NO_CKPT_ON_CLOSE, true)?;
        connection.pragma_update(None, "query_only", true)?;
        connection.pragma_update(None, "mmap_size", 0)?;
        connection.pragma_update(None, "cache_size", -CACHE_KIB)?;
        // Large sorts use a file, so that one query does not use all the
        // memory.
        connection.pragma_update(None, "temp_store", "FILE")?;
        query::prepare_connection(&connection)?;
        let bound = Arc::new(QueryBudget {
            ticks: AtomicUsize::new(usize::MAX),
            stop: Mutex::new(None),
        });
        let watched = bound.clone();
        connection.progress_handler(STEPS_PER_TICK, Some(move || watched.is_spent()))?;
        Ok(ReadConnection {
            connection,
            file_id: path.metadata().ok().map(|metadata| metadata.ino()),
            bound,

            cached_snapshot: Cell::new(None),
            searched: Cell::new(None),
            large_cache: Cell::new(None),
            clearings: Cell::new(caches::clearings()),
        })
    }

    /// The underlying connection, for running SQLite's own SQL.
    pub fn connection(&self) -> &Connection {
        &self.connection
    }

    /// Drops the cached statements and a large page cache if memory has been short since the last call.
    fn clear_statements_if_due(&self) {
        let clearings = caches::clearings();
        if self.clearings.replace(clearings) != clearings {
            self.connection.flush_prepared_statement_cache();
            self.shrink_cache();
        }
    }

    /// Enlarges the page cache at the second vector search of one snapshot. Each search reads the whole
    /// table, and copying and verifying its pages takes longer than the distances.
    pub(super) fn cache_vectors(&self, execution: &Execution, snapshot: SnapshotPosition) {
        if !execution.rendered.searches_vectors
            || self.searched.replace(Some(snapshot)) != Some(snapshot)
        {
            return;
        }
        let bytes =
            VECTOR_CACHE_BYTES.min(execution.context.limits.statement_bytes() / VECTOR_CACHE_PART);
        let enlarge = || {
            BUDGET
                .allow(bytes)
                .inspect(|_| self.resize_cache(CACHE_KIB.max(bytes as i64 / 1024)))
        };
        self.large_cache
            .set(self.large_cache.take().or_else(enlarge));
    }

    fn shrink_cache(&self) {
        self.searched.set(None);
        if self.large_cache.take().is_some() {
            self.resize_cache(CACHE_KIB);
        }
    }

    fn resize_cache(&self, kib: i64) {
        // A cache of another size gives the same answers, and stays within the budget.
        let _ = self.connection.pragma_update(None, "cache_size", -kib);
    }

    /// Sets the limits for the following queries. Without `ticks`, their number
    /// is not limited.
    pub(super) fn limit(&self, ticks: Option<usize>, stop: Option<StopCheck>) {
        let ticks = ticks.unwrap_or(usize::MAX);
        // Queries pass here on pooled connections and on held snapshots alike.
        self.clear_statements_if_due();
        self.bound.ticks.store(ticks, Ordering::Relaxed);
        *self.bound.stop.lock() = stop;
    }

    /// Runs `body` on one snapshot and passes the snapshot's position to it.
    pub(super) fn on_snapshot<T>(
        &self,
        body: impl FnOnce(SnapshotPosition) -> Result<T, Failure>,
    ) -> Result<T, Failure> {
        let database = |error: rusqlite::Error| Failure::Database(error.to_string());
        let mut statement = self
            .connection
            .prepare_cached(READ_POSITION)
            .map_err(database)?;
        let mut rows = statement.query([]).map_err(database)?;
        let row = rows.next().map_err(database)?;
        let row = row.ok_or_else(|| Failure::Database("the position is missing".to_owned()))?;
        let number = |position| {
            row.get::<_, i64>(position)
                .map(|n| n as u64)
                .map_err(database)
        };
        let snapshot = SnapshotPosition {
            applied: Index(number(0)?),
            schema: SchemaVersion(number(1)?),
        };

        // SQLite has dropped the cached pages if the file has changed.
        if self
            .searched
            .get()
            .is_some_and(|searched| searched != snapshot)
        {
            self.shrink_cache();
        }
        // The statement stays open, which keeps its snapshot for `body`.
        body(snapshot)
    }

    /// Ends the transaction that keeps a snapshot, if there is one.
    pub(super) fn end_snapshot(&self) -> Result<(), Failure> {
        self.cached_snapshot.set(None);
        if self.connection.is_autocommit() {
            Ok(())
        } else {
            self.execute("COMMIT")
        }
    }

    fn execute(&self, sql: &str) -> Result<(), Failure> {
        let done = self.connection.prepare_cached(sql);
        let done = done.and_then(|mut statement| statement.execute([]));
        done.map(drop)
            .map_err(|error| Failure::Database(error.to_string()))
    }

    /// Begins a transaction that stays open until [`Self::end_snapshot`].
    pub(super) fn hold(&self) -> Result<SnapshotPosition, Failure> {
        self.execute("BEGIN")?;
        self.on_snapshot(Ok)
    }
}

/// The connections of one replica.
pub struct Connections {
    path: PathBuf,
    idle: Mutex<Vec<ReadConnection>>,
    open: AtomicUsize,
    /// The generation of the file, which increases when the file is replaced.
    file: AtomicUsize,
    /// The number of [`SnapshotPause`]s. It changes while `idle` is locked.
    pauses: AtomicUsize,
}

/// While this exists, no idle connection keeps a snapshot.
pub struct SnapshotPause(Arc<Connections>);

impl Drop for SnapshotPause {
    fn drop(&mut self) {
        let _idle = self.0.idle.lock();
        self.0.pauses.fetch_sub(1, Ordering::Relaxed);
    }
}

/// A connection borrowed from [`Connections`].
pub struct Borrowed {
    connection: Option<ReadConnection>,
    home: Arc<Connections>,
    file: usize,
}

impl Connections {
    /// Makes an empty pool for a database file. Connections are opened on demand.
    pub fn new(path: PathBuf) -> Arc<Connections> {
        caches::register(Connections {
            path,
            idle: Mutex::new(Vec::new()),
            open: AtomicUsize::new(0),
            file: AtomicUsize::new(0),
            pauses: AtomicUsize::new(0),
        })
    }

    /// Ends the snapshots of idle connections until the result is dropped. A
    /// snapshot prevents checkpoints from moving later pages into the file, and
    /// the writer from restarting the write-ahead log at its beginning.
    pub fn pause_snapshots(self: &Arc<Connections>) -> SnapshotPause {
        let mut idle = self.idle.lock();
        self.pauses.fetch_add(1, Ordering::Relaxed);
        let before = idle.len();
        idle.retain(|connection| connection.end_snapshot().is_ok());
        self.open.fetch_sub(before - idle.len(), Ordering::Relaxed);
        SnapshotPause(self.clone())
    }

    /// Returns an idle connection without a snapshot, or opens a new one.
    pub fn borrow(self: &Arc<Connections>) -> Result<Borrowed, Failure> {
        let borrowed = self.borrow_with_snapshot()?;
        match borrowed.end_snapshot() {
            Ok(()) => Ok(borrowed),
            Err(error) => {
                borrowed.discard();
                Err(error)
            }
        }
    }

    /// Returns an idle connection, which may keep a snapshot, or opens a new
    /// one.
    pub(super) fn borrow_with_snapshot(self: &Arc<Connections>) -> Result<Borrowed, Failure> {
        let (file, idle) = {
            let mut idle = self.idle.lock();
            (self.file.load(Ordering::Acquire), idle.pop())
        };
        let connection = match idle {
            Some(connection) => connection,
            None => {
                if self.open.fetch_add(1, Ordering::Relaxed) >= MAX_CONNECTIONS {
                    self.open.fetch_sub(1, Ordering::Relaxed);
                    return Err(Failure::Database(
                        "too many readers of the replica".to_owned(),
                    ));
                }
                ReadConnection::open(&self.path).map_err(|error| {
                    self.open.fetch_sub(1, Ordering::Relaxed);
                    Failure::Database(error.to_string())
                })?
            }
        };
        Ok(Borrowed {
            connection: Some(connection),
            home: self.clone(),
            file,
        })
    }

    /// Must be called when another file was put at the path. Closes the idle
    /// connections to the old file; borrowed ones are closed when they are
    /// returned.
    pub fn file_changed(&self) {
        let closed = {
            let mut idle = self.idle.lock();
            // This happens under the lock, so that idle connections always
            // belong to the current file.
            self.file.fetch_add(1, Ordering::AcqRel);
            std::mem::take(&mut *idle)
        };
        self.open.fetch_sub(closed.len(), Ordering::Relaxed);
    }
}

impl SharedCache for Connections {
    fn clear(&self) {
        for connection in self.idle.lock().iter() {
            connection.clear_statements_if_due();
        }
    }
}

impl Borrowed {
    /// Runs `body` on a snapshot that is kept for the next call. An earlier call's snapshot is used
    /// if it contains `applied`, the applied index that the caller knows. Without that index, the
    /// snapshot is new and is not kept.
    pub(super) fn on_kept_snapshot<T>(
        &self,
        applied: Option<Index>,
        body: impl FnOnce(SnapshotPosition) -> Result<T, Failure>,
    ) -> Result<T, Failure> {
        let snapshot = match self.cached_snapshot.get().zip(applied) {
            Some((kept, applied)) if kept.applied >= applied => kept,
            _ => {
                self.end_snapshot()?;
                if applied.is_none() || self.home.pauses.load(Ordering::Relaxed) > 0 {
                    return self.on_snapshot(body);
                }
                self.hold()?
            }
        };
        let done = body(snapshot);
        // Some errors make SQLite end the transaction.
        let is_open = !self.connection().is_autocommit();
        self.cached_snapshot.set(is_open.then_some(snapshot));
        done
    }

    /// Closes the connection instead of returning it, because it failed or has
    /// an open transaction.
    pub fn discard(mut self) {
        if self.connection.take().is_some() {
            self.home.open.fetch_sub(1, Ordering::Relaxed);
        }
    }
}

impl std::ops::Deref for Borrowed {
    type Target = ReadConnection;

    fn deref(&self) -> &ReadConnection {
        self.connection
            .as_ref()
            .expect("taken only by discard and drop, which consume it")
    }
}

impl Drop for Borrowed {
    fn drop(&mut self) {
        let Some(connection) = self.connection.take() else {
            return;
        };
        connection.limit(None, None);
        let mut idle = self.home.idle.lock();
        let current = self.file == self.home.file.load(Ordering::Acquire);
        let is_free = match connection.cached_snapshot.get() {
            Some(_) if self.home.pauses.load(Ordering::Relaxed) > 0 => {
                connection.end_snapshot().is_ok()
            }
            Some(_) => true,
            None => connection.connection.is_autocommit(),
        };
        if current && idle.len() < MAX_IDLE && is_free {
            idle.push(connection);
        } else {
            self.home.open.fetch_sub(1, Ordering::Relaxed);
        }
    }
}
