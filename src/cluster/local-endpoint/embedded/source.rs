//! Opens snapshots of a replica's file, from which the leader reads rows if the replica
//! is in another process.

use std::sync::Arc;

use pyql_base::runtime::Runtime;
use pyql_catalog::schema::Schema;
use pyql_endpoint::Fault;
use pyql_endpoint::apply_batch::failed;
use pyql_engine::StorageError;
use pyql_engine::recent::ChangeHistory;
use pyql_executor::connections::SnapshotPosition;
use pyql_executor::read::{Admit, HeldId, ReadFailure, Reader};
use pyql_macros::boxed_async;
use pyql_sqlite::fetch::{BorrowedSnapshot, FileSnapshot};
use pyql_types::fetch::{FetchedRows, NthValue, RowFilter, RowRequest};
use pyql_types::id::TableId;
use pyql_types::{Row, Value};
use pyql_vfs::wal_index;

use crate::reads::boundary::SortedValues;
use crate::reads::source::{SharedSnapshot, SnapshotSource, SourceSnapshot};

/// The file of a replica.
pub(super) struct FileSource {
    pub(super) runtime: Runtime,
    pub(super) reader: Arc<Reader>,
    pub(super) recent: Arc<ChangeHistory>,
}

struct OpenFileSnapshot {
    runtime: Runtime,
    held: ClosingSnapshot,
    reached: SnapshotPosition,
    schema: Arc<Schema>,
    /// See [`FileSnapshot::last`].
    last: Option<Row>,
    /// The number of WAL index truncations that had been detected when the snapshot was opened.
    losses: u64,
}

/// A held snapshot that is closed when this is dropped.
struct ClosingSnapshot {
    reader: Arc<Reader>,
    id: HeldId,
}

impl Drop for ClosingSnapshot {
    fn drop(&mut self) {
        self.reader.close_snapshot(self.id);
    }
}

impl OpenFileSnapshot {
    /// Reads from the snapshot on another thread.
    async fn read<T: Send + 'static>(
        &mut self,
        read: impl FnOnce(&mut BorrowedSnapshot<'_>) -> Result<T, StorageError> + Send + 'static,
    ) -> Result<T, StorageError> {
        let reader = self.held.reader.clone();
        let id = self.held.id;
        let schema = self.schema.clone();
        let last = self.last.take();
        let read = move || {
            reader.with_snapshot(id, |connection, _| {
                let mut snapshot = FileSnapshot {
                    connection,
                    schema,
                    last,
                };
                read(&mut snapshot).map(|found| (found, snapshot.last))
            })
        };
        let (found, last) = self.runtime.blocking(read).await.map_err(unreadable)??;
        self.last = last;
        if wal_index::losses() == self.losses {
            Ok(found)
        } else {
            Err(StorageError::failed("the index of its log was truncated"))
        }
    }
}

/// Reads the position and the schema of a held snapshot.
pub(super) async fn describe(
    reader: &Arc<Reader>,
    id: HeldId,
    runtime: &Runtime,
) -> Result<(SnapshotPosition, Arc<Schema>), StorageError> {
    let reader = reader.clone();
    let read = move || {
        reader.with_snapshot(id, |reader, reached| {
            Ok((reached, FileSnapshot::on(reader)?.schema))
        })
    };
    runtime.blocking(read).await.map_err(unreadable)?
}

fn unreadable(failure: ReadFailure) -> StorageError {
    StorageError::failed(failure.to_string())
}

impl FileSource {
    /// Wraps the snapshot that `hold` opens.
    async fn open_by(
        &self,
        hold: impl FnOnce() -> Result<HeldId, ReadFailure>,
    ) -> Result<Box<dyn SourceSnapshot>, StorageError> {
        let losses = wal_index::losses();
        let held = ClosingSnapshot {
            reader: self.reader.clone(),
            id: hold().map_err(unreadable)?,
        };
        let (reached, schema) = describe(&self.reader, held.id, &self.runtime).await?;
        Ok(Box::new(OpenFileSnapshot {
            runtime: self.runtime.clone(),
            held,
            reached,
            schema,
            last: None,
            losses,
        }))
    }
}

#[boxed_async]
impl SnapshotSource for FileSource {
    fn recent(&self) -> Result<Arc<ChangeHistory>, Fault> {
        Ok(self.recent.clone())
    }

    async fn open(&self) -> Result<Box<dyn SourceSnapshot>, Fault> {
        let any: Admit = Arc::new(|_| Ok(()));
        let hold = || Ok(self.reader.open_snapshot(None, &any)?.0);
        self.open_by(hold).await.map_err(failed)
    }

    async fn open_held(&self, id: HeldId) -> Result<Box<dyn SourceSnapshot>, Fault> {
        let hold = || self.reader.share_snapshot(id);
        self.open_by(hold).await.map_err(failed)
    }
}

#[boxed_async]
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

#[boxed_async]
impl SourceSnapshot for OpenFileSnapshot {
    fn reached(&self) -> SnapshotPosition {
        self.reached
    }

    fn schema(&self) -> &Arc<Schema> {
        &self.schema
    }

    async fn widen(&mut self, wanted: &mut [RowRequest]) -> Result<Vec<TableId>, StorageError> {
        let asked = wanted
            .iter()
            .filter(|lookup| lookup.or_all)
            .map(|lookup| lookup.table);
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
        for wanted in wanted
            .iter_mut()
            .filter(|lookup| small.contains(&lookup.table))
        {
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

    async fn abandon_search(&mut self) -> Result<(), StorageError> {
        self.last = None;
        Ok(())
    }

    async fn share(&mut self) -> Result<Option<SharedSnapshot>, StorageError> {
        Ok(Some(SharedSnapshot::Held(self.held.id)))
    }

    async fn end(self: Box<Self>) {}
}
