//! Keeps the snapshot of a comparison in [any order](HashOrder::Any) between two of its parts.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use pyql_base::runtime::{Runtime, Task};
use pyql_endpoint::{Fault, HashOrder, HashRequest};
use pyql_types::Row;
use pyql_types::id::{Incarnation, Index};

/// The time after which a snapshot is closed unless the leader asks for its next part.
const PAUSE_MAX: Duration = Duration::from_secs(30);

/// The number of snapshots that are kept. Any further comparison fails, and is repeated.
const SCANS_MAX: usize = 4;

/// The snapshots of one replica, by the numbers of their comparisons.
pub(crate) struct PausedScans<T>(Arc<Mutex<HashMap<u64, PausedScan<T>>>>);

struct PausedScan<T> {
    snapshot: T,
    /// What the request for the next part has. A late request of an earlier attempt differs.
    next: (Incarnation, Index, Row),
    _expiry: Task<()>,
}

impl<T> Default for PausedScans<T> {
    fn default() -> Self {
        PausedScans(Arc::default())
    }
}

impl<T: Send + 'static> PausedScans<T> {
    /// Returns the snapshot in which a request continues; `None` if it needs a new one.
    pub(crate) fn resume(&self, request: &HashRequest) -> Result<Option<T>, Fault> {
        let HashOrder::Any(number) = request.order else {
            return Ok(None);
        };
        let paused = self.0.lock().remove(&number);
        let Some(after) = request.after.clone() else {
            return Ok(None);
        };
        match paused {
            Some(scan) if scan.next == (request.incarnation, request.at, after) => {
                Ok(Some(scan.snapshot))
            }
            _ => Err(Fault::Failed("its snapshot was closed".to_owned())),
        }
    }

    /// Keeps the snapshot of a request whose rows have ended with the key `last`, if another part
    /// follows in it. Otherwise returns the snapshot.
    pub(crate) fn pause(
        &self,
        request: &HashRequest,
        last: Option<&Row>,
        snapshot: T,
        runtime: &Runtime,
    ) -> Option<T> {
        let (HashOrder::Any(number), Some(last)) = (request.order, last) else {
            return Some(snapshot);
        };
        let all = Arc::downgrade(&self.0);
        let clock = runtime.clone();
        let expire = async move {
            clock.sleep(PAUSE_MAX).await;
            if let Some(all) = all.upgrade() {
                all.lock().remove(&number);
            }
        };
        let mut scans = self.0.lock();
        if scans.len() < SCANS_MAX {
            let scan = PausedScan {
                snapshot,
                next: (request.incarnation, request.at, last.clone()),
                _expiry: runtime.spawn("close an abandoned snapshot", expire),
            };
            scans.insert(number, scan);
        }
        None
    }
}
