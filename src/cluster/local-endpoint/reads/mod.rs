//! Returns rows of the tables to the leader, which runs queries on them.
//!
//! The leader keeps the rows and asks for what has changed since. If nothing has,
//! no snapshot of the database is opened. Nor is one for a few lookups in tables
//! that no entry changes meanwhile.

pub(crate) mod boundary;
pub(crate) mod pinned;
mod rows;
pub(crate) mod source;

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use pyql_base::runtime::{Instant, Runtime};
use pyql_endpoint::apply_batch::failed;
use pyql_endpoint::message::{
    CallResult, EndpointAnswer, EndpointRequest, Fetch, Fetched, FetchedMore, FetchedSnapshot,
};
use pyql_endpoint::{Fault, Gate, ReadLevel, SnapshotId};
use pyql_engine::recent::ChangeHistory;
use pyql_executor::connections::SnapshotPosition;
use pyql_executor::read::Admit;
use pyql_macros::boxed_async;
use pyql_types::Row;
use pyql_types::fetch::{RowFilter, RowRequest};
use pyql_types::id::TableId;

use pinned::PinnedSnapshots;
use rows::{SnapshotChanges, first_rows, refused, run_off_thread};
use source::{SnapshotSource, SourceSnapshot};

/// The maximum number of snapshots with rows that the leader has not fetched yet.
const OPEN_MAX: usize = 16;

/// The time after which such a snapshot is closed if the leader asks for nothing.
const OPEN_TIME: Duration = Duration::from_secs(30);

/// The maximum number of lists of values that are looked up without a snapshot.
const LOOK_UPS_MAX: usize = 256;

/// Serves a replica's rows to the leader, and keeps the snapshots that are not fully read.
pub struct ReadService {
    runtime: Runtime,
    gate: Arc<Gate>,
    source: Arc<dyn SnapshotSource>,
    open: Mutex<HashMap<SnapshotId, OpenSnapshot>>,
    pub(crate) pinned: Arc<PinnedSnapshots>,
}

/// A snapshot with rows that the leader has not fetched yet.
struct OpenSnapshot {
    snapshot: Box<dyn SourceSnapshot>,
    wanted: Vec<RowRequest>,
    since: Instant,
}

impl ReadService {
    pub(super) fn new(
        source: Arc<dyn SnapshotSource>,
        gate: &Arc<Gate>,
        runtime: &Runtime,
    ) -> ReadService {
        ReadService {
            runtime: runtime.clone(),
            gate: gate.clone(),
            pinned: Arc::new(PinnedSnapshots::new(&source, gate, runtime)),
            source,
            open: Mutex::default(),
        }
    }

    /// Answers a request for rows.
    #[boxed_async]
    pub async fn answer(self: &Arc<Self>, request: EndpointRequest) -> CallResult {
        match request {
            EndpointRequest::Fetch(request) => {
                self.fetch(request).await.map(EndpointAnswer::Fetched)
            }
            EndpointRequest::FetchMore(id) => {
                let reads = self.clone();
                let more = run_off_thread(&self.runtime, async move { reads.fetch_more(id).await });
                more.await.map(EndpointAnswer::FetchedMore)
            }
            EndpointRequest::CloseFetch(id) => {
                self.close(id).await;
                Ok(EndpointAnswer::Done)
            }
            EndpointRequest::Pinned(id, step) => self.pinned.answer(id, step).await,
            _ => Err(Fault::Failed("a request for no rows".to_owned())),
        }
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
        self.pinned.forget_abandoned();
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
            return Ok(refused(failure));
        }
        let admit = self.gate.admit(level, incarnation, request.schema, false);
        let recent = self.source.recent()?;
        let (applied, schema) = recent.position();
        let reached = SnapshotPosition { applied, schema };
        let found = match keys_of_point_reads(&request) {
            Some((table, keys)) if keys.len() <= LOOK_UPS_MAX => {
                self.look_up_keys(&request, (table, keys), reached).await
            }
            _ if is_for_write(&request) => self.look_up_for_write(&request, reached, &recent).await,
            _ => self.look_up(&request, reached, &recent).await,
        };
        if let Some(fetched) = found {
            return Ok(admit(reached).map_or_else(refused, |()| Fetched::Snapshot(fetched)));
        }
        let reads = self.clone();
        run_off_thread(&self.runtime, async move {
            reads.fetch_snapshot(request, admit).await
        })
        .await
    }

    /// Looks up rows while their tables may change, since the leader checks the conflicts of a write.
    async fn look_up_for_write(
        &self,
        request: &Fetch,
        reached: SnapshotPosition,
        recent: &ChangeHistory,
    ) -> Option<FetchedSnapshot> {
        if reached.schema != request.schema {
            return None;
        }
        let found = self.source.look_up(&request.wanted, reached).await?;
        let last_change = |wanted: &RowRequest| (wanted.table, recent.last_change(wanted.table));
        Some(FetchedSnapshot {
            changed: request.wanted.iter().map(last_change).collect(),
            found,
            ..FetchedSnapshot::unchanged(reached.applied)
        })
    }

    /// Looks up rows by primary key while their table may change. The answer has a lower bound of the
    /// applied index, and an upper bound of the last change of these rows.
    async fn look_up_keys(
        &self,
        request: &Fetch,
        (table, keys): (TableId, &[Row]),
        reached: SnapshotPosition,
    ) -> Option<FetchedSnapshot> {
        if reached.schema != request.schema {
            return None;
        }
        let found = self.source.look_up(&request.wanted, reached).await?;
        // Changes are recorded before they become visible.
        let changed = self.source.recent().ok()?.last_change_of(table, keys);
        Some(FetchedSnapshot {
            changed: vec![(table, changed)],
            found,
            ..FetchedSnapshot::unchanged(reached.applied)
        })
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
            .filter(|schema| schema.version == reached.schema)?;
        let changes = SnapshotChanges::of(request, &schema, applied, recent);
        let all = || changes.wanted.iter().chain(&request.wanted);
        let look_ups = all().map(|wanted| match &wanted.rows {
            RowFilter::With { values, .. } if !wanted.or_all => Some(values.len()),
            _ => None,
        });
        // Changes are recorded before they become visible.
        let is_unchanged = || all().all(|lookup| recent.last_change(lookup.table) <= applied);
        if look_ups.sum::<Option<usize>>()? > LOOK_UPS_MAX || !is_unchanged() {
            return None;
        }
        let mut wanted = Vec::new();
        all().for_each(|lookup| lookup.clone().merge_into(&mut wanted));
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
        let mut snapshot = self.source.open().await?;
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
            return Ok(refused(failure));
        }
        let found = first_rows(&mut *snapshot, request, changes).await;
        let (mut fetched, left) = found.map_err(failed)?;
        fetched.more = self.keep(snapshot, left).await;
        Ok(Fetched::Snapshot(fetched))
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

/// Whether a request is that of a row cache, which either needs the schema, or names the index at
/// which it has got the schema.
fn is_of_cache(request: &Fetch) -> bool {
    request.is_new || request.since.0 > 0
}

/// Whether a request has only the lookups of writing statements, each of a limited size.
fn is_for_write(request: &Fetch) -> bool {
    let is_short = |wanted: &RowRequest| matches!(&wanted.rows, RowFilter::With { values, .. } if values.len() <= LOOK_UPS_MAX);
    matches!(request.level, ReadLevel::Evaluate(_))
        && !is_of_cache(request)
        && request.wanted.iter().all(is_short)
}

/// The table and the primary keys, if the request is that of point reads.
fn keys_of_point_reads(request: &Fetch) -> Option<(TableId, &[Row])> {
    match &request.wanted[..] {
        [
            RowRequest {
                table,
                rows: RowFilter::With { values, .. },
                or_all: false,
            },
        ] if !is_of_cache(request) => Some((*table, &values[..])),
        _ => None,
    }
}
