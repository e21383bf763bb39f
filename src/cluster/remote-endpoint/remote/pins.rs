//! The leader's side of the snapshots that are pinned in a replica's process.
//!
//! Each has a row cache of its own, since the shared one moves on. When the snapshot ends, a later
//! one takes the cache over and fetches only the changes between them.

use std::collections::HashMap;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use parking_lot::Mutex;
use pyql_base::runtime::{Share, Shares, TaskSet};
use pyql_catalog::schema::Schema;
use pyql_endpoint::message::{
    ABANDONED_AFTER, EndpointAnswer, EndpointRequest, Fetched, PINNED_MAX, PinRequest, PinStep,
};
use pyql_endpoint::{ReadError, SnapshotId};
use pyql_types::id::{Index, UserId};
use tokio_util::sync::DropGuard;

use crate::calls::ReplicaClient;
use crate::fetching::RowFetcher;

/// The timeout for opening a snapshot, which may need a new connection to the database.
const OPEN_MAX: Duration = Duration::from_secs(15);

/// The interval at which [`PinStep::Keep`] is sent.
const KEEP_EVERY: Duration = Duration::from_secs(ABANDONED_AFTER.as_secs() / 6);

/// The number of row caches that are kept for later snapshots. A new cache replaces the oldest.
const SPARES_MAX: usize = 8;

/// The snapshots that this node has pinned on one replica.
pub(super) struct Pins {
    calls: Arc<ReplicaClient>,
    open: Mutex<HashMap<SnapshotId, Arc<SnapshotPin>>>,
    /// Each with the index of its last snapshot.
    spares: Mutex<Vec<(Index, RowFetcher)>>,
    shares: Arc<Shares<Option<UserId>>>,
    tasks: TaskSet,
}

/// Keeps a snapshot open until it is dropped.
pub(super) struct SnapshotPin {
    pub(super) id: SnapshotId,
    pub(super) index: Index,
    /// The schema, if the snapshot was adopted.
    pub(super) schema: Option<Arc<Schema>>,
    fetcher: OnceLock<RowFetcher>,
    _kept: DropGuard,
}

impl Pins {
    pub(super) fn new(calls: &Arc<ReplicaClient>) -> Pins {
        Pins {
            calls: calls.clone(),
            open: Mutex::default(),
            spares: Mutex::default(),
            shares: Shares::new(PINNED_MAX),
            tasks: TaskSet::new(&calls.runtime),
        }
    }

    /// Pins a snapshot until [`Pins::close`]. A new one counts towards the share of `user`.
    pub(super) async fn open(
        &self,
        request: PinRequest,
        user: Option<UserId>,
    ) -> Result<Arc<SnapshotPin>, ReadError> {
        let full = ReadError::CannotServe("too many snapshots are held open");
        let share = request
            .adopted
            .is_none()
            .then(|| self.shares.take(&user).ok_or(full));
        let id = SnapshotId(self.calls.runtime.random_u64());
        // Before the call, which may succeed although its answer is not awaited.
        let kept = self.keep(id, share.transpose()?);
        let open = EndpointRequest::Pinned(id, PinStep::Open(request));
        match self.calls.ask_for_rows(OPEN_MAX, open).await {
            Ok(EndpointAnswer::Pinned(index, schema)) => {
                let pin = Arc::new(SnapshotPin {
                    id,
                    index,
                    schema,
                    fetcher: OnceLock::new(),
                    _kept: kept,
                });
                self.open.lock().insert(id, pin.clone());
                Ok(pin)
            }
            Ok(EndpointAnswer::Fetched(Fetched::Schema(version))) => {
                Err(ReadError::Schema(version))
            }
            Ok(_) => Err(ReadError::CannotServe("its process opens no snapshot now")),
            Err(fault) => Err(ReadError::Failed(fault.to_string())),
        }
    }

    /// Tells the replica's process that a snapshot is wanted, until the guard is dropped.
    fn keep(&self, id: SnapshotId, share: Option<Share<Option<UserId>>>) -> DropGuard {
        let calls = self.calls.clone();
        let unwanted = self.tasks.token().child_token();
        let guard = unwanted.clone().drop_guard();
        self.tasks.spawn("pinned snapshot", async move {
            let send = |step| Box::pin(calls.exchange(EndpointRequest::Pinned(id, step)));
            while calls
                .runtime
                .timeout(KEEP_EVERY, unwanted.cancelled())
                .await
                .is_err()
            {
                send(PinStep::Keep).await;
            }
            send(PinStep::Close).await;
            drop(share);
        });
        guard
    }

    pub(super) fn get(&self, id: SnapshotId) -> Option<Arc<SnapshotPin>> {
        self.open.lock().get(&id).cloned()
    }

    /// Returns the fetcher of a snapshot: a spare one without later rows, or a sibling of `shared`.
    pub(super) fn fetcher<'a>(&self, pin: &'a SnapshotPin, shared: &RowFetcher) -> &'a RowFetcher {
        pin.fetcher.get_or_init(|| {
            let mut spares = self.spares.lock();
            let usable = spares.iter().rposition(|(index, _)| *index <= pin.index);
            usable.map_or_else(|| shared.sibling(), |at| spares.remove(at).1)
        })
    }

    /// Makes later snapshots fetch their rows again.
    pub(super) fn forget_spares(&self) {
        self.spares.lock().clear();
    }

    pub(super) fn close(&self, id: SnapshotId) {
        let removed = self.open.lock().remove(&id);
        // A cache that a query still uses must not move on.
        if let Some(pin) = removed.and_then(Arc::into_inner)
            && let Some(fetcher) = pin.fetcher.into_inner()
        {
            let mut spares = self.spares.lock();
            if spares.len() == SPARES_MAX {
                spares.remove(0);
            }
            spares.push((pin.index, fetcher));
        }
    }
}
