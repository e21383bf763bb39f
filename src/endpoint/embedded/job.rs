//! The requests to the writer of an embedded replica.

use std::sync::Arc;

use pyql_sqlite::hash::{Pinned, Waiting};
use pyql_types::id::{Incarnation, Index};
use pyql_types::write::Write;
use tokio::sync::oneshot;

use crate::{Applied, Apply, Copied, CopySource, DeliveryContent, Fault, Position};

/// The maximum number of rows in a small delivery. Replicas apply more in parallel.
const SMALL_ROWS: usize = 32;

pub(super) enum Job {
    Position(Reply<Position>),
    Apply(Box<Apply>, Reply<Applied>),
    Prepare(Box<Apply>),
    Check(Reply<()>),
    Pin(Box<Pin>, Reply<Pinned>),
    CopyIn(Box<CopySource>, Arc<Copied>, Reply<Position>),
    RestoreDeleted(Reply<Position>),
    Release(Reply<()>),
}

/// A snapshot that is to be taken at an index of the log.
pub(super) struct Pin {
    pub(super) incarnation: Incarnation,
    pub(super) from: Index,
    pub(super) at: Index,
    pub(super) waiting: Waiting,
}

pub(super) type Reply<T> = oneshot::Sender<Result<T, Fault>>;

impl Job {
    /// Whether it prepares or applies one entry with few rows.
    pub(super) fn is_small(&self) -> bool {
        let (Job::Prepare(request) | Job::Apply(request, _)) = self else {
            return false;
        };
        let [entry] = &request.entries[..] else {
            return false;
        };
        let DeliveryContent::Batch(batch) = &entry.content else {
            return false;
        };
        let writes = batch.transactions.iter().flat_map(|it| &it.writes);
        let rows = writes.map(|write| match write {
            Write::Insert { rows, .. } => rows.len(),
            Write::Rows { changes, .. } => changes.len(),
            Write::Update { .. } | Write::Delete { .. } => 1,
            Write::Truncate { .. } => SMALL_ROWS + 1,
            Write::EndOfStatement => 0,
        });
        rows.sum::<usize>() <= SMALL_ROWS
    }
}
