//! A row cache that queries share, and the snapshots in which they read it.

use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use parking_lot::Mutex;
use pyql_base::limits::{Limits, TemporaryFile};
use pyql_base::runtime::{Instant, Runtime};
use pyql_catalog::schema::Schema;
use pyql_endpoint::{ReadError, ReadLevel};
use pyql_engine::StorageError;
use pyql_executor::read::{Admit, Answer, HeldId, ReadFailure, ReadRequest, SlowReads};
use pyql_sqlite::row_cache::RowCache;
use pyql_types::Row;
use pyql_types::id::{Incarnation, Index, SchemaVersion, TableId};

use super::contents::CachedTables;
use super::queue::LookupQueue;

/// The rows that were fetched from one incarnation of a replica.
pub(super) struct SharedRowCache {
    pub(super) incarnation: Incarnation,
    pub(super) rows: RowCache,
    pub(super) queue: LookupQueue,
    /// Counts the changes that remove rows which still exist. It grows before they are
    /// committed.
    pub(super) evictions: AtomicU64,
    /// Whether some table is so large that only a part of it was fetched.
    pub(super) is_partial: AtomicBool,
    /// Locked while rows are fetched.
    pub(super) state: Arc<tokio::sync::Mutex<RowCacheState>>,
    pub(super) usage: Mutex<Usage>,
}

/// The last query that has locked the state of a cache.
pub(super) struct Usage {
    pub(super) since: Instant,
    /// The tables that it fetches whole. `None` once it has unlocked the state.
    pub(super) whole: Option<Vec<TableId>>,
}

/// What is known about the rows of a cache.
pub(super) struct RowCacheState {
    /// The applied index at which the cached rows are valid.
    pub(super) applied: Index,
    /// `None` until it was fetched.
    pub(super) schema: Option<Arc<Schema>>,
    pub(super) contents: CachedTables,
    /// When the replica was last asked with a valid lease.
    pub(super) confirmed: Option<Instant>,
    pub(super) file: TemporaryFile,
}

impl SharedRowCache {
    /// Creates a cache without tables, whose file counts towards `limits`.
    pub(super) async fn create(
        incarnation: Incarnation,
        directory: PathBuf,
        limits: &Arc<Limits>,
        runtime: &Runtime,
    ) -> Result<SharedRowCache, ReadError> {
        let name = format!("rows-{:016x}", runtime.random_u64());
        let disk = runtime.disk();
        let slow = SlowReads::on(runtime);
        let created = runtime.blocking(move || {
            let made = disk.create_directory(&directory);
            made.map_err(|error| StorageError::failed(error.to_string()))?;
            RowCache::create(&directory, &name, slow)
        });
        Ok(SharedRowCache {
            incarnation,
            rows: created.await.map_err(failed)?,
            queue: LookupQueue::default(),
            evictions: AtomicU64::new(0),
            is_partial: AtomicBool::new(false),
            state: Arc::new(tokio::sync::Mutex::new(RowCacheState {
                applied: Index(0),
                schema: None,
                contents: CachedTables::default(),
                confirmed: None,
                file: TemporaryFile::new(limits),
            })),
            usage: Mutex::new(Usage {
                since: runtime.now(),
                whole: None,
            }),
        })
    }

    /// Runs a query with a small result on the newest rows.
    pub(super) async fn query(
        self: &Arc<Self>,
        read: ReadRequest,
        schema: SchemaVersion,
    ) -> Result<Vec<Row>, ReadFailure> {
        match self.rows.reader().read(read, keep(self, schema)).await?.1 {
            Answer::Ready(rows) => Ok(rows),
            Answer::Flowing(mut batches) => {
                let mut rows = Vec::new();
                while let Some(batch) = batches.recv().await {
                    rows.extend(batch?);
                }
                Ok(rows)
            }
        }
    }
}

impl RowCacheState {
    /// Whether the replica is known not to have a table, which a query may name nevertheless.
    pub(super) fn is_unknown(&self, table: TableId) -> bool {
        let schema = self.schema.as_ref();
        schema.is_some_and(|schema| schema.table(table).is_none())
    }

    /// Whether the cached rows are fresh enough for a read of this level that began at the given
    /// time.
    pub(super) fn satisfies(&self, level: ReadLevel, began: Instant) -> bool {
        match level {
            ReadLevel::Strong => self.confirmed.is_some_and(|confirmed| confirmed >= began),
            ReadLevel::Any => true,
            ReadLevel::Quorum(index) | ReadLevel::Session(index) | ReadLevel::Evaluate(index) => {
                self.applied >= index
            }
        }
    }
}

/// A snapshot for one query. A stream that reads it can continue to its end when this
/// is dropped.
pub(super) struct QuerySnapshot {
    cache: Arc<SharedRowCache>,
    pub(super) id: HeldId,
}

impl QuerySnapshot {
    pub(super) fn of(
        cache: &Arc<SharedRowCache>,
        schema: SchemaVersion,
    ) -> Result<QuerySnapshot, ReadFailure> {
        let (id, _) = cache
            .rows
            .reader()
            .open_snapshot(None, &keep(cache, schema))?;
        let cache = cache.clone();
        Ok(QuerySnapshot { cache, id })
    }
}

impl Drop for QuerySnapshot {
    fn drop(&mut self) {
        self.cache.rows.reader().close_snapshot(self.id);
    }
}

/// Keeps the rows while a query uses them. Their tables must have this schema version.
pub(super) fn keep(cache: &Arc<SharedRowCache>, schema: SchemaVersion) -> Admit {
    let cache = cache.clone();
    Arc::new(move |snapshot| {
        let _kept = &cache;
        if snapshot.schema == schema {
            Ok(())
        } else {
            Err(ReadFailure::Schema(snapshot.schema))
        }
    })
}

/// Like [`keep`], for a snapshot that is opened later. Until then, a request for another
/// query may remove rows that the cache has now.
pub(super) fn until_eviction(cache: &Arc<SharedRowCache>, schema: SchemaVersion) -> Admit {
    let keep = keep(cache, schema);
    let cache = cache.clone();
    let evictions = cache.evictions.load(Ordering::SeqCst);
    Arc::new(move |snapshot| {
        keep(snapshot)?;
        if cache.evictions.load(Ordering::SeqCst) == evictions {
            Ok(())
        } else {
            Err(ReadFailure::CannotServe("its rows must be fetched again"))
        }
    })
}

pub(super) fn failed(error: StorageError) -> ReadError {
    ReadError::Failed(format!("fetched rows: {error}"))
}
