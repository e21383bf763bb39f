//! Snapshots that a replica's process keeps open for transactions of the leader.
//!
//! Not handled: in a server, a change of tables ends them, since applying comes first.

use std::collections::HashMap;
use std::sync::Arc;

use parking_lot::Mutex;
use pyql_base::runtime::{Instant, Runtime};
use pyql_endpoint::apply_batch::failed;
use pyql_endpoint::message::{
    ABANDONED_AFTER, CallResult, EndpointAnswer, Fetch, Fetched, FetchedMore, PINNED_MAX,
    PinRequest, PinStep,
};
use pyql_endpoint::{Fault, Gate, SnapshotId};
use pyql_executor::read::{Admit, HeldId};
use pyql_types::fetch::RowRequest;
use pyql_types::id::Index;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use super::rows::{SnapshotChanges, first_rows, refused, run_off_thread};
use super::source::{SharedSnapshot, SnapshotSource, SourceSnapshot};

/// The pinned snapshots of one replica.
pub(crate) struct PinnedSnapshots {
    runtime: Runtime,
    gate: Arc<Gate>,
    source: Arc<dyn SnapshotSource>,
    /// Each with the time of its last call.
    open: Mutex<HashMap<SnapshotId, (Arc<Pinned>, Instant)>>,
    places: Arc<Semaphore>,
}

pub(crate) struct Pinned {
    pub(crate) applied: Index,
    pub(crate) shared: Option<SharedSnapshot>,
    /// Fails once the database may have returned to an older state.
    admit: Admit,
    /// It is taken out during a call. So it stays `None` after one that has failed or was aborted,
    /// which leaves the connection in an unknown state.
    search: Arc<tokio::sync::Mutex<Option<PinnedSearch>>>,
    _place: Option<OwnedSemaphorePermit>,
}

/// A snapshot with the rows that its last request has left.
struct PinnedSearch {
    snapshot: Box<dyn SourceSnapshot>,
    /// Keeps a late call for an abandoned request from taking the rows of the next one.
    id: Option<SnapshotId>,
    left: Vec<RowRequest>,
}

impl PinnedSnapshots {
    pub(super) fn new(
        source: &Arc<dyn SnapshotSource>,
        gate: &Arc<Gate>,
        runtime: &Runtime,
    ) -> PinnedSnapshots {
        PinnedSnapshots {
            runtime: runtime.clone(),
            gate: gate.clone(),
            source: source.clone(),
            open: Mutex::default(),
            places: Arc::new(Semaphore::new(PINNED_MAX)),
        }
    }

    pub(super) async fn answer(&self, id: SnapshotId, step: PinStep) -> CallResult {
        match step {
            PinStep::Open(request) => self.pin(id, request).await,
            PinStep::Fetch(request) => self.fetch(&*self.get(id)?, request).await,
            PinStep::FetchMore(search) => self.fetch_more(&*self.get(id)?, search).await,
            PinStep::Keep => self.get(id).map(|_| EndpointAnswer::Done),
            PinStep::Close => {
                let removed = self.open.lock().remove(&id);
                // If a call still reads it, the connection is closed after that.
                if let Some(search) =
                    removed.and_then(|(pinned, _)| pinned.search.try_lock().ok()?.take())
                {
                    search.snapshot.end().await;
                }
                Ok(EndpointAnswer::Done)
            }
        }
    }

    /// Returns a snapshot, and notes that it is still wanted.
    pub(crate) fn get(&self, id: SnapshotId) -> Result<Arc<Pinned>, Fault> {
        let mut open = self.open.lock();
        let (pinned, called_at) = open.get_mut(&id).ok_or_else(closed)?;
        *called_at = self.runtime.now();
        Ok(pinned.clone())
    }

    pub(super) fn forget_abandoned(&self) {
        let now = self.runtime.now();
        let mut open = self.open.lock();
        open.retain(|_, (_, called_at)| now.since(*called_at) < ABANDONED_AFTER);
    }

    async fn pin(&self, id: SnapshotId, request: PinRequest) -> CallResult {
        let PinRequest {
            incarnation,
            level,
            schema,
            adopted,
        } = request;
        if let Err(failure) = self.gate.enter(level, incarnation).await {
            return Ok(EndpointAnswer::Fetched(refused(failure)));
        }
        let admit = self
            .gate
            .admit(level, incarnation, schema, adopted.is_some());
        let (mut snapshot, place) = if let Some(SnapshotId(held)) = adopted {
            (self.source.open_held(HeldId(held)).await?, None)
        } else if let Ok(place) = self.places.clone().try_acquire_owned()
            && let Some(snapshot) = self.source.open_pinned().await?
        {
            (snapshot, Some(place))
        } else {
            let reason = "too many snapshots".to_owned();
            return Ok(EndpointAnswer::Fetched(Fetched::CannotServe(reason)));
        };
        if let Err(failure) = admit(snapshot.reached()) {
            snapshot.end().await;
            return Ok(EndpointAnswer::Fetched(refused(failure)));
        }
        let applied = snapshot.reached().applied;
        let answer = EndpointAnswer::Pinned(applied, adopted.map(|_| snapshot.schema().clone()));
        let shared = snapshot.share().await.map_err(failed)?;
        let search = PinnedSearch {
            snapshot,
            id: None,
            left: Vec::new(),
        };
        let pinned = Pinned {
            applied,
            shared,
            admit: self.gate.admit(level, incarnation, schema, true),
            search: Arc::new(Some(search).into()),
            _place: place,
        };
        self.open
            .lock()
            .insert(id, (Arc::new(pinned), self.runtime.now()));
        Ok(answer)
    }

    async fn fetch(&self, pinned: &Pinned, request: Fetch) -> CallResult {
        let mut slot = pinned.search.clone().lock_owned().await;
        let mut snapshot = slot.take().ok_or_else(closed)?.snapshot;
        let recent = self.source.recent()?;
        let changes = SnapshotChanges::of(&request, snapshot.schema(), pinned.applied, &recent);
        // Only now, since the changes are valid only within one incarnation.
        (pinned.admit)(snapshot.reached()).map_err(|_| closed())?;
        let id = Some(SnapshotId(self.runtime.random_u64()));
        let read = async move {
            snapshot.abandon_search().await.map_err(failed)?;
            let found = first_rows(&mut *snapshot, request, changes).await;
            let (mut fetched, left) = found.map_err(failed)?;
            fetched.more = if left.is_empty() { None } else { id };
            *slot = Some(PinnedSearch { snapshot, id, left });
            Ok(EndpointAnswer::Fetched(Fetched::Snapshot(fetched)))
        };
        run_off_thread(&self.runtime, read).await
    }

    async fn fetch_more(&self, pinned: &Pinned, id: SnapshotId) -> CallResult {
        let mut slot = pinned.search.clone().lock_owned().await;
        let mut search = slot
            .take_if(|search| search.id == Some(id))
            .ok_or_else(closed)?;
        let read = async move {
            let found = search.snapshot.find(&mut search.left).await;
            let fetched = FetchedMore {
                found: found.map_err(failed)?,
                more: !search.left.is_empty(),
            };
            *slot = Some(search);
            Ok(EndpointAnswer::FetchedMore(fetched))
        };
        run_off_thread(&self.runtime, read).await
    }
}

fn closed() -> Fault {
    Fault::Failed("the snapshot is closed".to_owned())
}
