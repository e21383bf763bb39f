//! Runs queries on rows that are fetched from a replica in another process.
//!
//! The rows that a query may need are fetched into a [`RowCache`]: those that satisfy
//! its conditions, as far as these can be sent, or a whole table if it is small. Rows
//! that are joined with them are fetched by their keys. Before the next query, only the
//! rows are fetched that it needs in addition, and all rows that have changed since. So
//! the cache stays complete for every search that was made before. All tables in it are
//! at the same index of the log, so each of its snapshots is a state that the replica
//! had. One request is under way at a time; the next one carries the look-ups of all
//! queries that have waited for it.
//!
//! A table's rows are removed when its columns change, and when the replica does not
//! know all changes any more. A cache is replaced by an empty one when the incarnation
//! changes, and when there is no room for another table.

mod contents;
mod queue;
mod required;

use std::collections::HashMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use pyql_base::error::Error;
use pyql_base::limits::{Limits, NodeLimits, TemporaryFile};
use pyql_base::runtime::{Instant, Runtime};
use pyql_catalog::schema::Schema;
use pyql_executor::dialect;
use pyql_executor::read::{Admit, Answer as Selected, HeldId, ReadFailure, ReadRequest, SlowReads};
use pyql_planner::pushdown::{IndexedJoin, Pushdown, VALUES_MAX};
use pyql_sqlite::StorageError;
use pyql_sqlite::row_cache::RowCache;
use pyql_sqlite::writer::PendingChange;
use pyql_types::fetch::{OutdatedRows, RowFilter, RowRequest};
use pyql_types::id::{Incarnation, Index, SchemaVersion, TableId, UserId};
use pyql_types::{Row, Value};
use pyql_vfs::wal_index;

use super::calls::{ReplicaClient, unexpected};
use super::gate::Gate;
use super::message::{EndpointAnswer, EndpointRequest, Fetch, Fetched, FetchedSnapshot};
use super::{Fault, QueryRows, Read, ReadError, ReadLevel, SnapshotId};

use contents::CachedTables;
use queue::LookupQueue;
use required::stored_rows;

/// The time limit for the replica to return some rows.
const FETCH_MAX: Duration = Duration::from_secs(60);

/// The maximum number of row caches that are started for one query.
const CACHES_MAX: usize = 3;

/// The maximum number of requests in which the rows for one query are fetched.
const ROUNDS_MAX: usize = 32;

/// At most this many changed rows are stored on the calling thread.
const INLINE_ROWS: usize = 64;

const HINT: &str = "Queries run on rows that are fetched from the database of a replica. Let the \
                    nodes keep copies of the data cluster (docs/databases.md), or raise \
                    temp_file_limit.";

/// Runs queries on a cache of the rows that it fetches from one replica.
pub(super) struct RowFetcher {
    calls: Arc<ReplicaClient>,
    runtime: Runtime,
    directory: PathBuf,
    /// The limits of all files of fetched rows.
    limits: Arc<Limits>,
    /// Delays results until the other replicas have applied their changes.
    pub(super) gate: Gate,
    /// Locked while a cache is created.
    current: tokio::sync::Mutex<Option<Arc<SharedRowCache>>>,
    snapshots: Mutex<HashMap<SnapshotId, HeldCacheSnapshot>>,
}

struct SharedRowCache {
    incarnation: Incarnation,
    rows: RowCache,
    queue: LookupQueue,
    /// Counts the changes that remove rows which still exist. It grows before they are
    /// committed.
    evictions: AtomicU64,
    /// Locked while rows are fetched.
    state: tokio::sync::Mutex<RowCacheState>,
}

struct RowCacheState {
    /// The applied index at which the cached rows are valid.
    applied: Index,
    /// `None` until it was fetched.
    schema: Option<Arc<Schema>>,
    contents: CachedTables,
    /// When the replica was last asked with a valid lease.
    confirmed: Option<Instant>,
    file: TemporaryFile,
}

/// A snapshot that a transaction holds.
#[derive(Clone)]
struct HeldCacheSnapshot {
    cache: Arc<SharedRowCache>,
    id: HeldId,
    index: Index,
    schema: SchemaVersion,
}

/// A snapshot for one query. A stream that reads it can continue to its end when this
/// is dropped.
struct QuerySnapshot {
    cache: Arc<SharedRowCache>,
    id: HeldId,
}

impl QuerySnapshot {
    fn of(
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

/// A cache that has the rows for a query.
struct FilledCache {
    cache: Arc<SharedRowCache>,
    /// Accepts the snapshots that still have these rows.
    admit: Admit,
    /// A snapshot, if the next change may add rows whose joined rows are missing.
    pinned: Option<QuerySnapshot>,
    /// The applied index at which the cached rows are valid.
    index: Index,
}

/// The rows and the consistency that a query requires of the cache.
struct FetchSpec<'a> {
    incarnation: Incarnation,
    level: ReadLevel,
    schema: SchemaVersion,
    /// `None` means all rows of all tables.
    rows: Option<Pushdown>,
    /// The query, for the keys of joined rows.
    read: Option<&'a ReadRequest>,
    limits: &'a Arc<Limits>,
}

/// Why a cache cannot be used any longer.
enum CacheDefect {
    /// The cache records too many searches, or could not be completed.
    Worn,
    Full(Error),
}

impl RowFetcher {
    /// `directory` is for the files of fetched rows.
    pub(super) fn new(
        calls: &Arc<ReplicaClient>,
        directory: PathBuf,
        limits: &Arc<NodeLimits>,
    ) -> RowFetcher {
        let runtime = calls.runtime.clone();
        RowFetcher {
            calls: calls.clone(),
            gate: Gate::new(runtime.clone(), Index(0)),
            runtime,
            directory,
            limits: Arc::new(Limits::shared(limits)),
            current: tokio::sync::Mutex::default(),
            snapshots: Mutex::default(),
        }
    }

    pub(super) fn stable_at(&self, stable: Index) {
        self.gate.stable_at(stable);
    }

    pub(super) async fn read(&self, request: Read) -> Result<QueryRows, ReadError> {
        let mut read = ReadRequest {
            query: request.query,
            parameters: request.parameters,
            context: request.context,
            overlay: request.overlay,
            snapshot: None,
            cancel: request.cancel,
        };
        if let Some(id) = request.snapshot {
            let held = self.held(id)?;
            read.snapshot = Some(held.id);
            let keep = keep(&held.cache, held.schema);
            return self
                .run(keep, &held.cache, read, (request.level, held.index))
                .await;
        }
        let spec = FetchSpec {
            incarnation: request.incarnation,
            level: request.level,
            schema: request.schema,
            rows: Some(stored_rows(&read)),
            read: Some(&read),
            limits: &read.context.limits,
        };
        let filled = self.refresh_cache(&spec).await?;
        read.snapshot = filled.pinned.as_ref().map(|pinned| pinned.id);
        self.run(
            filled.admit,
            &filled.cache,
            read,
            (request.level, filled.index),
        )
        .await
    }

    fn held(&self, id: SnapshotId) -> Result<HeldCacheSnapshot, ReadError> {
        let held = self.snapshots.lock().get(&id).cloned();
        held.ok_or(ReadError::CannotServe("the snapshot is closed"))
    }

    async fn run(
        &self,
        keep: Admit,
        cache: &SharedRowCache,
        read: ReadRequest,
        (level, index): (ReadLevel, Index),
    ) -> Result<QueryRows, ReadError> {
        let query = read.query.clone();
        let losses = wal_index::losses();
        let (snapshot, answer) = cache.rows.reader().read(read, keep).await?;
        if wal_index::losses() != losses {
            return Err(ReadError::CannotServe("the index of its log was truncated"));
        }
        // The replica may have applied entries that changed none of the tables.
        let index = index.max(snapshot.applied);
        let tables = || dialect::tables(&query);
        self.gate.leave(level, index, tables).await?;
        Ok(QueryRows {
            is_fetched: true,
            index,
            stream: answer.into(),
        })
    }

    /// Opens a snapshot of all tables.
    pub(super) async fn open_snapshot(
        &self,
        level: ReadLevel,
        incarnation: Incarnation,
        schema: SchemaVersion,
        user: Option<UserId>,
    ) -> Result<(SnapshotId, Index), ReadError> {
        let spec = FetchSpec {
            incarnation,
            level,
            schema,
            rows: None,
            read: None,
            limits: &self.limits,
        };
        let FilledCache {
            cache,
            admit,
            index,
            ..
        } = self.refresh_cache(&spec).await?;
        let (id, snapshot) = cache.rows.reader().open_snapshot(user, &admit)?;
        let index = index.max(snapshot.applied);
        let opened = SnapshotId(self.runtime.random_u64());
        let held = HeldCacheSnapshot {
            cache,
            id,
            index,
            schema,
        };
        self.snapshots.lock().insert(opened, held);
        Ok((opened, index))
    }

    pub(super) fn close_snapshot(&self, id: SnapshotId) {
        if let Some(held) = self.snapshots.lock().remove(&id) {
            held.cache.rows.reader().close_snapshot(held.id);
        }
    }

    /// Returns a cache with the rows that a query needs.
    async fn refresh_cache(&self, spec: &FetchSpec<'_>) -> Result<FilledCache, ReadError> {
        let began = self.runtime.now();
        for attempt in 1.. {
            let cache = self.cache(spec).await?;
            let mut state = match cache.state.try_lock() {
                Ok(state) => state,
                Err(_) => {
                    if let Some(needed) = &spec.rows {
                        cache.queue.add(spec.schema, needed);
                    }
                    cache.state.lock().await
                }
            };
            let was_empty = state.contents.is_empty();
            let refreshed = self.refresh(&cache, &mut state, spec, began).await?;
            let index = state.applied;
            let is_partial = |joined: &IndexedJoin| !state.contents.has_all(joined.table);
            let changes = spec.joined().iter().any(is_partial);
            match refreshed {
                Ok(()) => {
                    let pinned = changes
                        .then(|| QuerySnapshot::of(&cache, spec.schema))
                        .transpose()?;
                    let admit = match pinned {
                        Some(_) => keep(&cache, spec.schema),
                        None => until_eviction(&cache, spec.schema),
                    };
                    drop(state);
                    return Ok(FilledCache {
                        cache,
                        admit,
                        pinned,
                        index,
                    });
                }
                Err(CacheDefect::Full(error)) if was_empty || attempt == CACHES_MAX => {
                    self.discard(&cache).await;
                    return Err(error.hint(HINT).into());
                }
                Err(CacheDefect::Worn) if attempt == CACHES_MAX => {
                    let reason = "its tables change faster than they are fetched";
                    return Err(ReadError::CannotServe(reason));
                }
                Err(_) => self.discard(&cache).await,
            }
        }
        Err(ReadError::CannotServe("its rows were not fetched"))
    }

    /// Returns the current cache, or a new one without tables.
    async fn cache(&self, spec: &FetchSpec<'_>) -> Result<Arc<SharedRowCache>, ReadError> {
        let mut current = self.current.lock().await;
        let fits = |cache: &&Arc<SharedRowCache>| cache.incarnation == spec.incarnation;
        if let Some(cache) = current.as_ref().filter(fits) {
            return Ok(cache.clone());
        }
        let directory = self.directory.clone();
        let name = format!("rows-{:016x}", self.runtime.random_u64());
        let disk = self.runtime.disk();
        let slow = SlowReads::on(&self.runtime);
        let created = self.runtime.blocking(move || {
            let made = disk.create_directory(&directory);
            made.map_err(|error| StorageError::failed(error.to_string()))?;
            RowCache::create(&directory, &name, slow)
        });
        let cache = Arc::new(SharedRowCache {
            incarnation: spec.incarnation,
            rows: created.await.map_err(failed)?,
            queue: LookupQueue::default(),
            evictions: AtomicU64::new(0),
            state: tokio::sync::Mutex::new(RowCacheState {
                applied: Index(0),
                schema: None,
                contents: CachedTables::default(),
                confirmed: None,
                file: TemporaryFile::new(&self.limits),
            }),
        });
        *current = Some(cache.clone());
        Ok(cache)
    }

    async fn discard(&self, useless: &Arc<SharedRowCache>) {
        let mut current = self.current.lock().await;
        if current.as_ref().is_some_and(|it| Arc::ptr_eq(it, useless)) {
            *current = None;
        }
    }

    /// Brings the rows up to date and adds the tables that are missing, unless
    /// another query has done so since `began`.
    async fn refresh(
        &self,
        cache: &Arc<SharedRowCache>,
        state: &mut RowCacheState,
        spec: &FetchSpec<'_>,
        began: Instant,
    ) -> Result<Result<(), CacheDefect>, ReadError> {
        for round in 0..ROUNDS_MAX {
            let known = state.schema.as_ref().map(|schema| schema.version);
            if let Some(known) = known.filter(|known| *known > spec.schema) {
                return Err(ReadError::Schema(known));
            }
            let is_current = known == Some(spec.schema);
            let mut missing = state.missing(spec);
            if missing.is_empty() && is_current {
                missing = joined_rows(cache, state, spec).await;
            }
            if state.contents.is_full() {
                return Ok(Err(CacheDefect::Worn));
            }
            let is_new = round > 0 || state.satisfies(spec.level, began);
            if missing.is_empty() && is_current && is_new {
                return Ok(Ok(()));
            }
            if is_current {
                cache.queue.take(spec.schema, &state.contents, &mut missing);
            }
            if let Err(error) = self.add(cache, state, spec, missing).await? {
                return Ok(Err(CacheDefect::Full(error)));
            }
        }
        Ok(Err(CacheDefect::Worn))
    }

    /// Brings the rows up to date and adds those that are missing.
    async fn add(
        &self,
        cache: &Arc<SharedRowCache>,
        state: &mut RowCacheState,
        spec: &FetchSpec<'_>,
        missing: Vec<RowRequest>,
    ) -> Result<Result<(), Error>, ReadError> {
        let asked = self.runtime.now();
        let schema = state.schema.as_ref();
        let request = Fetch {
            incarnation: spec.incarnation,
            level: spec.level,
            schema: spec.schema,
            known: state.contents.tables(),
            partial: state.contents.partial(),
            since: state.applied,
            wanted: missing.clone(),
            is_new: schema.is_none_or(|schema| schema.version != spec.schema),
        };
        let snapshot = self.fetch(request).await?;
        let applied = snapshot.applied;
        let schema = snapshot.schema.clone();
        let widened = snapshot.widened.clone();
        let forgotten = snapshot.forgotten.clone();
        if !snapshot.is_unchanged()
            && let Err(error) = self.store(cache, state, snapshot, spec.limits).await?
        {
            return Ok(Err(error));
        }
        state.applied = applied;
        let contents = &mut state.contents;
        if let Some(schema) = schema {
            let before = state.schema.replace(schema.clone());
            let before = before.unwrap_or_default();
            contents.retain(|table| before.table(table) == schema.table(table));
        }
        forgotten.iter().for_each(|table| contents.remove(*table));
        missing.into_iter().for_each(|wanted| contents.add(wanted));
        widened
            .into_iter()
            .for_each(|table| contents.add_all(table));
        if let Some(schema) = &state.schema {
            // The query may name tables that the replica does not have.
            contents.retain(|table| schema.table(table).is_some());
        }
        if spec.level == ReadLevel::Strong {
            state.confirmed = Some(asked);
        }
        Ok(Ok(()))
    }

    async fn fetch(&self, request: Fetch) -> Result<FetchedSnapshot, ReadError> {
        let asked = self
            .calls
            .ask_for_rows(FETCH_MAX, EndpointRequest::Fetch(request));
        match asked.await.map_err(unanswered)? {
            EndpointAnswer::Fetched(Fetched::Snapshot(snapshot)) => Ok(snapshot),
            EndpointAnswer::Fetched(Fetched::Schema(version)) => Err(ReadError::Schema(version)),
            EndpointAnswer::Fetched(Fetched::CannotServe(reason)) => {
                tracing::debug!(replica = %self.calls.replica, reason, "no rows");
                Err(ReadError::CannotServe("its process returns no rows now"))
            }
            _ => unexpected().map_err(unanswered),
        }
    }

    /// Stores fetched rows, and fetches the rest of the snapshot. Returns the error if
    /// the rows need too much room.
    async fn store(
        &self,
        cache: &Arc<SharedRowCache>,
        state: &mut RowCacheState,
        snapshot: FetchedSnapshot,
        limits: &Arc<Limits>,
    ) -> Result<Result<(), Error>, ReadError> {
        let changing = cache.rows.begin().map_err(failed)?;
        if let Some(schema) = &snapshot.schema {
            cache.rows.alter(changing, schema).map_err(failed)?;
        }
        if !snapshot.forgotten.is_empty() {
            cache.evictions.fetch_add(1, Ordering::SeqCst);
        }
        let mut counted = TemporaryFile::new(limits);
        let mut outdated = snapshot.outdated;
        let mut found = snapshot.found;
        outdated.extend(snapshot.forgotten.into_iter().map(|table| OutdatedRows {
            table,
            all: true,
            keys: Vec::new(),
        }));
        let mut more = snapshot.more;
        loop {
            let keys: usize = outdated.iter().map(|it| it.keys.len()).sum();
            let rows: usize = found.iter().map(|it| it.rows.len()).sum();
            let rows_of = cache.clone();
            let change = move || rows_of.rows.change(changing, &outdated, &found);
            let size = if keys + rows <= INLINE_ROWS {
                change()
            } else {
                self.runtime.blocking(change).await
            };
            let size = size.map_err(failed)?;
            let fits = counted.resize(size).and_then(|()| state.file.resize(size));
            if let Err(error) = fits {
                if let Some(id) = more {
                    let close = self
                        .calls
                        .ask_within(FETCH_MAX, EndpointRequest::CloseFetch(id));
                    let _ = close.await;
                }
                return Ok(Err(error));
            }
            let Some(id) = more else { break };
            let next = self
                .calls
                .ask_for_rows(FETCH_MAX, EndpointRequest::FetchMore(id));
            (outdated, found) = match next.await.map_err(unanswered)? {
                EndpointAnswer::FetchedMore(next) => {
                    more = more.filter(|_| next.more);
                    (Vec::new(), next.found)
                }
                _ => return unexpected().map_err(unanswered),
            };
        }
        self.gate.announce(&PendingChange {
            tables: &snapshot.changed.into_iter().collect(),
            schema: None,
        });
        let rows_of = cache.clone();
        let applied = snapshot.applied;
        let committed = rows_of.rows.commit(changing, applied);
        committed.map(Ok).map_err(failed)
    }
}

impl FetchSpec<'_> {
    fn joined(&self) -> &[IndexedJoin] {
        self.rows.as_ref().map_or(&[], |rows| &rows.joined)
    }
}

impl RowCacheState {
    /// The rows that a query needs and the cache lacks, without joined ones.
    fn missing(&self, spec: &FetchSpec<'_>) -> Vec<RowRequest> {
        let contents = &self.contents;
        let schema = self.schema.as_ref().filter(|it| it.version == spec.schema);
        let Some(needed) = &spec.rows else {
            let all = [RowFilter::All { after: None }];
            let tables = schema.iter().flat_map(|schema| schema.tables.keys());
            return tables.flat_map(|id| contents.missing(*id, &all)).collect();
        };
        let is_stored = |id: TableId| schema.is_none_or(|schema| schema.table(id).is_some());
        let stored = needed.rows.iter().filter(|(id, _)| is_stored(**id));
        let mut missing: Vec<RowRequest> = stored
            .flat_map(|(id, rows)| contents.missing(*id, rows))
            .collect();
        if !missing.is_empty() {
            // If their tables are small, joined rows come with the others.
            let joined = needed.joined.iter();
            let joined = joined.filter(|it| is_stored(it.table) && !contents.has_some(it.table));
            missing.extend(joined.map(|joined| RowRequest {
                table: joined.table,
                rows: joined.with(Vec::new()),
                or_all: true,
            }));
        }
        missing
    }

    /// Whether the cached rows are fresh enough for a read of this level that began at the given
    /// time.
    fn satisfies(&self, level: ReadLevel, began: Instant) -> bool {
        match level {
            ReadLevel::Strong => self.confirmed.is_some_and(|confirmed| confirmed >= began),
            ReadLevel::Any => true,
            ReadLevel::Quorum(index) | ReadLevel::Session(index) | ReadLevel::Evaluate(index) => {
                self.applied >= index
            }
        }
    }
}

impl FetchedSnapshot {
    fn is_unchanged(&self) -> bool {
        let same = self.outdated.is_empty() && self.forgotten.is_empty() && self.schema.is_none();
        same && self.found.is_empty() && self.more.is_none()
    }
}

/// Keeps the rows while a query uses them. Their tables must have this schema version.
fn keep(cache: &Arc<SharedRowCache>, schema: SchemaVersion) -> Admit {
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
fn until_eviction(cache: &Arc<SharedRowCache>, schema: SchemaVersion) -> Admit {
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

/// Returns the first joined rows that the cache lacks. It must have all others.
async fn joined_rows(
    cache: &Arc<SharedRowCache>,
    state: &RowCacheState,
    spec: &FetchSpec<'_>,
) -> Vec<RowRequest> {
    let Some(read) = spec.read else {
        return Vec::new();
    };
    for joined in spec.joined() {
        if state.contents.has_all(joined.table) {
            continue;
        }
        let read = ReadRequest {
            query: joined.keys.clone(),
            ..read.clone()
        };
        let rows = match keys(cache, read, spec.schema).await {
            Some(keys) if keys.len() <= VALUES_MAX => joined.with(keys),
            _ => RowFilter::All { after: None },
        };
        let missing = state.contents.missing(joined.table, &[rows]);
        if !missing.is_empty() {
            return missing;
        }
    }
    Vec::new()
}

/// Runs a query for join keys and returns its rows without NULLs. Returns `None` on an error,
/// which the main query then reports.
async fn keys(
    cache: &Arc<SharedRowCache>,
    read: ReadRequest,
    schema: SchemaVersion,
) -> Option<Vec<Row>> {
    let answer = cache.rows.reader().read(read, keep(cache, schema)).await;
    let (_, answer) = answer.ok()?;
    let mut keys = match answer {
        Selected::Ready(keys) => keys,
        Selected::Flowing(mut batches) => {
            let mut keys = Vec::new();
            while let Some(batch) = batches.recv().await {
                keys.extend(batch.ok()?);
            }
            keys
        }
    };
    keys.retain(|key| !key.iter().any(Value::is_null));
    Some(keys)
}

fn failed(error: StorageError) -> ReadError {
    ReadError::Failed(format!("fetched rows: {error}"))
}

fn unanswered(fault: Fault) -> ReadError {
    ReadError::Failed(fault.to_string())
}
