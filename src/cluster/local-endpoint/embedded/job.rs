//! The requests to the writer of an embedded replica.

use std::sync::Arc;

use pyql_endpoint::{
    Apply, ApplyResult, CopyProgress, CopySource, DeliveryContent, Fault, ReplicaPosition,
};
use pyql_engine::index_build::{BuildRequest, BuildState};
use pyql_engine::release::{Losses, ReleaseMode};
use pyql_sqlite::hash::{HashConnection, HashSnapshot};
use pyql_types::id::{Incarnation, Index};
use pyql_types::write::Write;
use tokio::sync::oneshot;

use super::conversion::ConvertedFile;

/// The maximum number of rows in a small delivery. Replicas apply more in parallel.
const SMALL_ROWS: usize = 32;

pub(super) enum WriterJob {
    Position(JobReply<ReplicaPosition>),
    Apply(Box<Apply>, JobReply<ApplyResult>),
    Speculate(Box<Apply>),
    Check(JobReply<()>),
    Build(BuildRequest, JobReply<BuildState>),
    Pin(Box<SnapshotRequest>, JobReply<HashSnapshot>),
    CopyIn(
        Box<CopySource>,
        Arc<CopyProgress>,
        JobReply<ReplicaPosition>,
    ),
    RestoreDeleted(JobReply<ReplicaPosition>),
    NeedsConversion(JobReply<bool>),
    /// Answers whether an index is being built ahead.
    IsBuilding(JobReply<bool>),
    Adopt(Box<ConvertedFile>, JobReply<()>),
    Release(pyql_catalog::SequenceValues, ReleaseMode, JobReply<Losses>),
}

/// A snapshot that is to be taken at an index of the log.
pub(super) struct SnapshotRequest {
    pub(super) incarnation: Incarnation,
    pub(super) from: Index,
    pub(super) at: Index,
    pub(super) waiting: HashConnection,
}

pub(super) type JobReply<T> = oneshot::Sender<Result<T, Fault>>;

impl WriterJob {
    /// Whether the job applies one entry with few rows, speculatively or not.
    pub(super) fn is_small(&self) -> bool {
        let (WriterJob::Speculate(request) | WriterJob::Apply(request, _)) = self else {
            return false;
        };
        let [entry] = &request.entries[..] else {
            return false;
        };
        let DeliveryContent::Batch(batch) = &entry.content else {
            return false;
        };
        let writes = batch
            .transactions
            .iter()
            .flat_map(|transaction| &transaction.writes);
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
