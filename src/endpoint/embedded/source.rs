//! Opens snapshots of a replica's file, from which the leader reads rows if the replica
//! is in another process.

use std::path::PathBuf;
use std::sync::Arc;

use async_trait::async_trait;
use parking_lot::Mutex;
use pyql_base::runtime::Runtime;
use pyql_catalog::schema::Schema;
use pyql_db_server::recent::ChangeHistory;
use pyql_executor::connections::SnapshotPosition;
use pyql_sqlite::{StorageError, fetch};
use pyql_types::Value;
use pyql_types::fetch::{FetchedRows, NthValue, RowFilter, RowRequest};
use pyql_types::id::TableId;
use pyql_vfs::wal_index;

use crate::Fault;
use crate::apply_batch::failed;
use crate::boundary::SortedValues;
use crate::reads::{SnapshotSource, SourceSnapshot};

/// The file of a replica.
pub(super) struct FileSource {
    pub(super) runtime: Runtime,
    pub(super) path: PathBuf,
    pub(super) recent: Arc<ChangeHistory>,
}

struct OpenFileSnapshot {
    runtime: Runtime,
    reached: SnapshotPosition,
    schema: Arc<Schema>,
    snapshot: Arc<Mutex<fetch::FileSnapshot>>,
    /// The number of WAL index truncations that had been detected when the snapshot was opened.
    losses: u64,
}

impl OpenFileSnapshot {
    /// Reads from the snapshot on another thread.
    async fn read<T: Send + 'static>(
        &self,
        read: impl FnOnce(&mut fetch::FileSnapshot) -> Result<T, StorageError> + Send + 'static,
    ) -> Result<T, StorageError> {
        let snapshot = self.snapshot.clone();
        let read = move || read(&mut snapshot.lock());
        let found = self.runtime.blocking(read).await?;
        if wal_index::losses() == self.losses {
            Ok(found)
        } else {
            Err(StorageError::failed("the index of its log was truncated"))
        }
    }
}

#[async_trait]
impl SnapshotSource for FileSource {
    fn recent(&self) -> Result<Arc<ChangeHistory>, Fault> {
        Ok(self.recent.clone())
    }

    async fn open(&self) -> Result<Box<dyn SourceSnapshot>, Fault> {
        let path = self.path.clone();
        let losses = wal_index::losses();
        let opened = self
            .runtime
            .blocking(move || fetch::FileSnapshot::open(&path));
        let snapshot = opened.await.map_err(failed)?;
        Ok(Box::new(OpenFileSnapshot {
            runtime: self.runtime.clone(),
            reached: SnapshotPosition {
                applied: snapshot.log_position.applied,
                schema: snapshot.log_position.schema,
            },
            schema: snapshot.schema.clone(),
            snapshot: Arc::new(Mutex::new(snapshot)),
            losses,
        }))
    }
}

#[async_trait]
impl SortedValues for OpenFileSnapshot {
    async fn nth_value(
        &mut self,
        table: TableId,
        search: NthValue,
    ) -> Result<Option<Value>, StorageError> {
        self.read(move |snapshot| snapshot.nth_value(table, &search))
            .await
    }
}

#[async_trait]
impl SourceSnapshot for OpenFileSnapshot {
    fn reached(&self) -> SnapshotPosition {
        self.reached
    }

    fn schema(&self) -> &Arc<Schema> {
        &self.schema
    }

    async fn widen(&mut self, wanted: &mut [RowRequest]) -> Result<Vec<TableId>, StorageError> {
        let asked = wanted.iter().filter(|it| it.or_all).map(|it| it.table);
        let asked: Vec<TableId> = asked.collect();
        if asked.is_empty() {
            return Ok(asked);
        }
        let small = self.read(move |snapshot| {
            let mut small = Vec::new();
            for table in asked {
                if snapshot.is_small(table)? {
                    small.push(table);
                }
            }
            Ok(small)
        });
        let small = small.await?;
        for wanted in wanted.iter_mut().filter(|it| small.contains(&it.table)) {
            wanted.rows = RowFilter::All { after: None };
        }
        Ok(small)
    }

    async fn find(
        &mut self,
        wanted: &mut Vec<RowRequest>,
    ) -> Result<Vec<FetchedRows>, StorageError> {
        let mut left = std::mem::take(wanted);
        let read = self.read(move |snapshot| {
            let found = snapshot.find(&mut left)?;
            Ok((found, left))
        });
        let (found, left) = read.await?;
        *wanted = left;
        Ok(found)
    }

    async fn end(self: Box<Self>) {}
}
