//! The database from which a replica's process reads rows for the leader.

use std::sync::Arc;

use pyql_catalog::schema::Schema;
use pyql_endpoint::Fault;
use pyql_engine::StorageError;
use pyql_engine::recent::ChangeHistory;
use pyql_executor::connections::SnapshotPosition;
use pyql_executor::read::HeldId;
use pyql_macros::boxed_async;
use pyql_types::fetch::{FetchedRows, RowRequest};
use pyql_types::id::TableId;

use super::boundary::SortedValues;

/// The database of a replica, from which rows are read.
#[boxed_async]
pub(crate) trait SnapshotSource: Send + Sync {
    /// The changes since the database was opened.
    fn recent(&self) -> Result<Arc<ChangeHistory>, Fault>;

    async fn open(&self) -> Result<Box<dyn SourceSnapshot>, Fault>;

    /// Opens a snapshot that a client may keep for long. `None` if there is no room for another.
    async fn open_pinned(&self) -> Result<Option<Box<dyn SourceSnapshot>>, Fault> {
        self.open().await.map(Some)
    }

    /// Opens a snapshot that a transaction of this process holds. Only nodes have those.
    async fn open_held(&self, _: HeldId) -> Result<Box<dyn SourceSnapshot>, Fault> {
        Err(Fault::Failed(
            "this process runs no transactions".to_owned(),
        ))
    }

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
#[boxed_async]
pub(crate) trait SourceSnapshot: SortedValues {
    fn reached(&self) -> SnapshotPosition;

    fn schema(&self) -> &Arc<Schema>;

    /// Asks for all rows of small tables where that is allowed, and returns these
    /// tables.
    async fn widen(&mut self, wanted: &mut [RowRequest]) -> Result<Vec<TableId>, StorageError>;

    /// Whether the database can search a table for [`RowFilter::Collated`](pyql_types::fetch::RowFilter::Collated).
    async fn knows_collations(&mut self, _table: TableId) -> Result<bool, StorageError> {
        Ok(false)
    }

    /// Reads some of the rows. What is left in `wanted` can be read with the next
    /// call.
    async fn find(
        &mut self,
        wanted: &mut Vec<RowRequest>,
    ) -> Result<Vec<FetchedRows>, StorageError>;

    /// Forgets the rows that [`SourceSnapshot::find`] has left, so that it can begin with others.
    async fn abandon_search(&mut self) -> Result<(), StorageError>;

    /// Lets pushed-down queries run in the snapshot. `None` if the database cannot do that.
    async fn share(&mut self) -> Result<Option<SharedSnapshot>, StorageError>;

    async fn end(self: Box<Self>);
}

/// The name by which a query opens a [`SourceSnapshot`].
#[derive(Clone)]
pub(crate) enum SharedSnapshot {
    /// In a file.
    Held(HeldId),
    /// In a server.
    Exported(String),
}
