//! Returns rows of the tables to the leader, which runs queries on them.
//!
//! The leader keeps the rows and asks for what has changed since. If nothing has,
//! no snapshot of the database is opened. Nor is one for a few look-ups in tables
//! that no entry changes meanwhile.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use parking_lot::Mutex;
use pyql_base::runtime::{Instant, Runtime};
use pyql_catalog::schema::Schema;
use pyql_db_server::recent::ChangeHistory;
use pyql_executor::connections::SnapshotPosition;
use pyql_executor::read::{Admit, ReadFailure};
use pyql_sqlite::StorageError;
use pyql_types::fetch::{FetchedRows, OutdatedRows, RowFilter, RowRequest};
use pyql_types::id::{Index, TableId};

use super::apply_batch::failed;
use super::boundary::{self, SortedValues};
use super::gate::Gate;
use super::message::{
    CallResult, EndpointAnswer, EndpointRequest, Fetch, Fetched, FetchedMore, FetchedSnapshot,
};
use super::{Fault, SnapshotId};

/// The maximum number of snapshots with rows that the leader has not fetched yet.
const OPEN_MAX: usize = 16;

/// The time after which such a snapshot is closed if the leader asks for nothing.
const OPEN_TIME: Duration = Duration::from_secs(30);

/// If more rows of a table have changed and the leader has only some, it fetches anew
/// those that it needs.
const CHANGES_MAX: usize = 1024;

/// The maximum number of lists of values that are looked up without a snapshot.
const LOOK_UPS_MAX: usize = 256;

/// The database of a replica, from which rows are read.
#[async_trait]
pub(super) trait SnapshotSource: Send + Sync {
    /// The changes since the database was opened.
    fn recent(&self) -> Result<Arc<ChangeHistory>, Fault>;

    async fn open(&self) -> Result<Box<dyn SourceSnapshot>, Fault>;

    /// The schema with which [`SnapshotSource::look_up`] can be called now, if any.
    fn schema(&self) -> Option<Arc<Schema>> {
        None
    }

    /// Looks up rows faster than a snapshot could, each at this position or a later
    /// one. `None` if that is not possible, for whatever reason.
    async fn look_up(
        &self,
        _wanted: &[RowRequest],
        _reached: SnapshotPosition,
    ) -> Option<Vec<FetchedRows>> {
        None
    }
}

/// A snapshot of a database.
#[async_trait]
pub(super) trait SourceSnapshot: SortedValues {
    fn reached(&self) -> SnapshotPosition;

    fn schema(&self) -> &Arc<Schema>;

    /// Asks for all rows of small tables where that is allowed, and returns these
    /// tables.
    async fn widen(&mut self, wanted: &mut [RowRequest]) -> Result<Vec<TableId>, StorageError>;

    /// Reads some of the rows. What is left in `wanted` can be read with the next
    /// call.
    async fn find(
        &mut self,
        wanted: &mut Vec<RowRequest>,
    ) -> Result<Vec<FetchedRows>, StorageError>;

    async fn end(self: Box<Self>);
}

/// Serves a replica's rows to the leader, and keeps the snapshots that are not fully read.
pub struct ReadService {
    runtime: Runtime,
    gate: Arc<Gate>,
    source: Box<dyn SnapshotSource>,
    open: Mutex<HashMap<SnapshotId, OpenSnapshot>>,
}

/// A snapshot with rows that the leader has not fetched yet.
struct OpenSnapshot {
    snapshot: Box<dyn SourceSnapshot>,
    wanted: Vec<RowRequest>,
    since: Instant,
}

impl ReadService {
    pub(super) fn new(
        source: Box<dyn SnapshotSource>,
        gate: &Arc<Gate>,
        runtime: &Runtime,
    ) -> ReadService {
        ReadService {
            runtime: runtime.clone(),
            gate: gate.clone(),
            source,
            open: Mutex::default(),
        }
    }

    /// Answers a request for rows.
    pub async fn answer(self: &Arc<Self>, request: EndpointRequest) -> CallResult {
        match request {
            EndpointRequest::Fetch(request) => {
                self.fetch(request).await.map(EndpointAnswer::Fetched)
            }
            EndpointRequest::FetchMore(id) => {
                let reads = self.clone();
                let more = self.run_off_thread(async move { reads.fetch_more(id).await });
                more.await.map(EndpointAnswer::FetchedMore)
            }
            EndpointRequest::CloseFetch(id) => {
                self.close(id).await;
                Ok(EndpointAnswer::Done)
            }
            _ => Err(Fault::Failed("a request for no rows".to_owned())),
        }
    }

    /// Reads many rows, without occupying a thread that serves other calls.
    async fn run_off_thread<T: Send + 'static>(
        &self,
        read: impl Future<Output = Result<T, Fault>> + Send + 'static,
    ) -> Result<T, Fault> {
        let read = self.runtime.spawn_long("read rows", read).await;
        read.map_err(|_| Fault::Failed("the rows were not read".to_owned()))?
    }

    /// Keeps a snapshot for the next call if rows are left.
    async fn keep(
        &self,
        snapshot: Box<dyn SourceSnapshot>,
        wanted: Vec<RowRequest>,
    ) -> Option<SnapshotId> {
        if wanted.is_empty() {
            snapshot.end().await;
            return None;
        }
        let id = SnapshotId(self.runtime.random_u64());
        let open = OpenSnapshot {
            snapshot,
            wanted,
            since: self.runtime.now(),
        };
        self.open.lock().insert(id, open);
        Some(id)
    }

    fn take(&self, id: SnapshotId) -> Result<OpenSnapshot, Fault> {
        let open = self.open.lock().remove(&id);
        open.ok_or_else(|| Fault::Failed("the snapshot is closed".to_owned()))
    }

    /// Closes the snapshots from which the leader reads no more.
    pub fn forget_idle(&self) {
        let now = self.runtime.now();
        let mut open = self.open.lock();
        open.retain(|_, open| now.since(open.since) < OPEN_TIME);
    }

    fn is_full(&self) -> bool {
        self.open.lock().len() >= OPEN_MAX
    }

    /// Returns changes of the rows that the leader has, and rows that it lacks.
    async fn fetch(self: &Arc<Self>, request: Fetch) -> Result<Fetched, Fault> {
        let level = request.level;
        let incarnation = request.incarnation;
        if let Err(failure) = self.gate.enter(level, incarnation).await {
            return refused(failure);
        }
        let admit = self.gate.admit(level, incarnation, request.schema, false);
        let recent = self.source.recent()?;
        let (applied, schema) = recent.position();
        let reached = SnapshotPosition { applied, schema };
        if let Some(fetched) = self.look_up(&request, reached, &recent).await {
            return admit(reached).map_or_else(refused, |()| Ok(Fetched::Snapshot(fetched)));
        }
        let reads = self.clone();
        self.run_off_thread(async move { reads.fetch_snapshot(request, admit).await })
            .await
    }

    /// Answers without a snapshot, with the rows at a position that the database has
    /// reached. `None` if a snapshot is needed.
    async fn look_up(
        &self,
        request: &Fetch,
        reached: SnapshotPosition,
        recent: &Arc<ChangeHistory>,
    ) -> Option<FetchedSnapshot> {
        let applied = reached.applied;
        // An earlier snapshot may have seen a commit before `recent` was told of it.
        if request.is_new || applied < request.since {
            return None;
        }
        let is_known = |table: &TableId| recent.last_change(*table) <= request.since;
        if request.wanted.is_empty() && request.known.iter().all(is_known) {
            return Some(FetchedSnapshot::unchanged(applied));
        }
        let schema = self
            .source
            .schema()
            .filter(|it| it.version == reached.schema)?;
        let changes = SnapshotChanges::of(request, &schema, applied, recent);
        let all = || changes.wanted.iter().chain(&request.wanted);
        let look_ups = all().map(|wanted| match &wanted.rows {
            RowFilter::With { values, .. } if !wanted.or_all => Some(values.len()),
            _ => None,
        });
        // Changes are recorded before they become visible.
        let is_unchanged = || all().all(|it| recent.last_change(it.table) <= applied);
        if look_ups.sum::<Option<usize>>()? > LOOK_UPS_MAX || !is_unchanged() {
            return None;
        }
        let mut wanted = Vec::new();
        all().for_each(|it| it.clone().merge_into(&mut wanted));
        let found = self.source.look_up(&wanted, reached).await?;
        let is_same_database = Arc::ptr_eq(recent, &self.source.recent().ok()?);
        (is_same_database && is_unchanged()).then(|| FetchedSnapshot {
            changed: changes.changed,
            outdated: changes.outdated,
            forgotten: changes.forgotten,
            found,
            ..FetchedSnapshot::unchanged(applied)
        })
    }

    async fn fetch_snapshot(&self, request: Fetch, admit: Admit) -> Result<Fetched, Fault> {
        self.forget_idle();
        if self.is_full() {
            return Ok(Fetched::CannotServe("too many reads".to_owned()));
        }
        let snapshot = self.source.open().await?;
        // Only now, since the database may have been opened again before the snapshot.
        // And before the check, which notices if that happens later.
        let recent = self.source.recent()?;
        let changes = SnapshotChanges::of(
            &request,
            snapshot.schema(),
            snapshot.reached().applied,
            &recent,
        );
        if let Err(failure) = admit(snapshot.reached()) {
            snapshot.end().await;
            return refused(failure);
        }
        self.fetch_from(snapshot, request, changes).await
    }

    async fn fetch_from(
        &self,
        mut snapshot: Box<dyn SourceSnapshot>,
        request: Fetch,
        changes: SnapshotChanges,
    ) -> Result<Fetched, Fault> {
        let mut wanted = changes.wanted;
        let is_stored = |wanted: &RowRequest| snapshot.schema().table(wanted.table).is_some();
        wanted.extend(request.wanted.into_iter().filter(is_stored));
        let schema = request.is_new.then(|| snapshot.schema().clone());
        let widened = snapshot.widen(&mut wanted).await.map_err(failed)?;
        let ranges = boundary::resolve(&mut *snapshot, &mut wanted).await;
        let ranges = ranges.map_err(failed)?;
        let found = snapshot.find(&mut wanted).await.map_err(failed)?;
        Ok(Fetched::Snapshot(FetchedSnapshot {
            applied: snapshot.reached().applied,
            schema,
            changed: changes.changed,
            outdated: changes.outdated,
            forgotten: changes.forgotten,
            found,
            widened,
            ranges,
            more: self.keep(snapshot, wanted).await,
        }))
    }

    /// Returns the next rows of a snapshot.
    async fn fetch_more(&self, id: SnapshotId) -> Result<FetchedMore, Fault> {
        let mut open = self.take(id)?;
        let found = open.snapshot.find(&mut open.wanted).await;
        let fetched = FetchedMore {
            found: found.map_err(failed)?,
            more: !open.wanted.is_empty(),
        };
        if fetched.more {
            open.since = self.runtime.now();
            self.open.lock().insert(id, open);
        } else {
            open.snapshot.end().await;
        }
        Ok(fetched)
    }

    async fn close(&self, id: SnapshotId) {
        if let Ok(open) = self.take(id) {
            open.snapshot.end().await;
        }
    }
}

/// The changes in a snapshot since the leader last fetched rows.
#[derive(Default)]
struct SnapshotChanges {
    /// The last change of each table that was asked for or has changed.
    changed: Vec<(TableId, Index)>,
    outdated: Vec<OutdatedRows>,
    /// The current versions of the outdated rows.
    wanted: Vec<RowRequest>,
    forgotten: Vec<TableId>,
}

impl SnapshotChanges {
    fn of(
        request: &Fetch,
        schema: &Schema,
        applied: Index,
        recent: &ChangeHistory,
    ) -> SnapshotChanges {
        let mut changes = SnapshotChanges::default();
        for table in &request.known {
            let most = if request.partial.contains(table) {
                CHANGES_MAX
            } else {
                usize::MAX
            };
            changes.add(*table, most, (request.since, applied), schema, recent);
        }
        let asked = request.wanted.iter().map(|it| it.table);
        let tables = changes.wanted.iter().map(|it| it.table).chain(asked);
        let last = |table| (table, recent.last_change(table).min(applied));
        changes.changed = tables.map(last).collect();
        changes
    }

    /// Adds the changes of a table of which the leader has rows. If there are more than `most`, or
    /// they are unknown, the leader must discard all of the table's rows.
    fn add(
        &mut self,
        table: TableId,
        most: usize,
        (since, applied): (Index, Index),
        schema: &Schema,
        recent: &ChangeHistory,
    ) {
        let touched = recent.since(table, since, applied);
        let definition = schema.table(table);
        let touched = touched.filter(|touched| touched.keys.len() <= most);
        let (Some(touched), Some(definition)) = (touched, definition) else {
            return self.forgotten.push(table);
        };
        if !touched.emptied && touched.keys.is_empty() {
            return;
        }
        self.wanted.push(RowRequest {
            table,
            rows: RowFilter::With {
                positions: definition.key_positions(),
                values: touched.keys.clone(),
            },
            or_all: false,
        });
        self.outdated.push(OutdatedRows {
            table,
            all: touched.emptied,
            keys: touched.keys,
        });
    }
}

impl FetchedSnapshot {
    fn unchanged(applied: Index) -> FetchedSnapshot {
        FetchedSnapshot {
            applied,
            schema: None,
            changed: Vec::new(),
            outdated: Vec::new(),
            forgotten: Vec::new(),
            found: Vec::new(),
            widened: Vec::new(),
            ranges: Vec::new(),
            more: None,
        }
    }
}

fn refused(failure: ReadFailure) -> Result<Fetched, Fault> {
    match failure {
        ReadFailure::Schema(version) => Ok(Fetched::Schema(version)),
        other => Ok(Fetched::CannotServe(other.to_string())),
    }
}
