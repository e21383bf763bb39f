//! Opens snapshots of a database in a server, from which the leader reads rows.

use std::sync::Arc;

use parking_lot::Mutex;
use pyql_base::runtime::Runtime;
use pyql_catalog::EngineKind;
use pyql_catalog::schema::Schema;
use pyql_db_server::pool::ReaderPool;
use pyql_db_server::snapshot::ServerSnapshot;
use pyql_endpoint::Fault;
use pyql_endpoint::apply_batch::failed;
use pyql_engine::StorageError;
use pyql_engine::recent::ChangeHistory;
use pyql_executor::connections::SnapshotPosition;
use pyql_macros::boxed_async;
use pyql_types::Value;
use pyql_types::fetch::{FetchedRows, NthValue, RowRequest};
use pyql_types::id::{SchemaVersion, TableId};
use tokio::sync::OwnedSemaphorePermit;

use crate::reads::boundary::SortedValues;
use crate::reads::source::{SharedSnapshot, SnapshotSource, SourceSnapshot};

/// The connections for reading.
#[derive(Clone)]
pub(super) struct Readers {
    pub(super) runtime: Runtime,
    pub(super) engine: EngineKind,
    /// The changes since the database was opened; `None` until then.
    pub(super) recent: Arc<Mutex<Option<Arc<ChangeHistory>>>>,
    pub(super) pool: Arc<ReaderPool>,
}

struct OpenServerSnapshot {
    snapshot: ServerSnapshot,
    readers: Readers,
    _held: Option<OwnedSemaphorePermit>,
}

impl Readers {
    pub(super) async fn snapshot(&self) -> Result<ServerSnapshot, Fault> {
        let reader = self.pool.take().await.map_err(failed)?;
        self.pool.pin(reader).await.map_err(failed)
    }

    /// Fails if rows that were just read under a schema version may be wrong; see
    /// [`ChangeHistory::is_altered`]. Only the snapshots of SQLite cover the schema.
    pub(super) fn expect_unaltered(
        &self,
        version: SchemaVersion,
        tables: impl IntoIterator<Item = TableId>,
    ) -> Result<(), StorageError> {
        if self.engine != EngineKind::Sqlite
            && let Ok(recent) = self.recent()
            && tables
                .into_iter()
                .any(|table| recent.is_altered(table, version))
        {
            return Err(StorageError::failed("a table was altered during the read"));
        }
        Ok(())
    }

    async fn open_with(
        &self,
        held: Option<OwnedSemaphorePermit>,
    ) -> Result<Box<dyn SourceSnapshot>, Fault> {
        Ok(Box::new(OpenServerSnapshot {
            snapshot: self.snapshot().await?,
            readers: self.clone(),
            _held: held,
        }))
    }
}

#[boxed_async]
impl SnapshotSource for Readers {
    fn recent(&self) -> Result<Arc<ChangeHistory>, Fault> {
        let recent = self.recent.lock().clone();
        recent.ok_or_else(|| Fault::Failed("the database is not open".to_owned()))
    }

    async fn open(&self) -> Result<Box<dyn SourceSnapshot>, Fault> {
        self.open_with(None).await
    }

    async fn open_pinned(&self) -> Result<Option<Box<dyn SourceSnapshot>>, Fault> {
        match self.pool.hold() {
            None => Ok(None),
            held => self.open_with(held).await.map(Some),
        }
    }

    fn schema(&self) -> Option<Arc<Schema>> {
        self.pool.schema()
    }

    async fn look_up(
        &self,
        wanted: &[RowRequest],
        reached: SnapshotPosition,
    ) -> Option<Vec<FetchedRows>> {
        let reader = self.pool.take().await.ok()?;
        let (mut reader, schema) = self.pool.with_schema(reader, reached.schema).await.ok()?;
        // After an error the connection is closed. If the error lasts, the snapshot that
        // is opened instead reports it.
        let found = reader.look_up(wanted, reached.applied).await.ok()?;
        self.pool.keep(reader);
        self.expect_unaltered(reached.schema, wanted.iter().map(|lookup| lookup.table))
            .ok()?;
        if schema.version == reached.schema {
            found
        } else {
            None
        }
    }
}

#[boxed_async]
impl SortedValues for OpenServerSnapshot {
    async fn nth_value(
        &mut self,
        table: TableId,
        search: NthValue,
    ) -> Result<Option<Value>, StorageError> {
        self.snapshot.nth_value(table, &search).await
    }
}

#[boxed_async]
impl SourceSnapshot for OpenServerSnapshot {
    fn reached(&self) -> SnapshotPosition {
        let log_position = &self.snapshot.log_position;
        SnapshotPosition {
            applied: log_position.applied,
            schema: log_position.schema,
        }
    }

    fn schema(&self) -> &Arc<Schema> {
        &self.snapshot.schema
    }

    async fn knows_collations(&mut self, table: TableId) -> Result<bool, StorageError> {
        self.snapshot.knows_collations(table).await
    }

    async fn widen(&mut self, wanted: &mut [RowRequest]) -> Result<Vec<TableId>, StorageError> {
        self.snapshot.widen(wanted).await
    }

    async fn find(
        &mut self,
        wanted: &mut Vec<RowRequest>,
    ) -> Result<Vec<FetchedRows>, StorageError> {
        let found = self.snapshot.find(wanted).await?;
        let tables = found.iter().map(|lookup| lookup.table);
        self.readers
            .expect_unaltered(self.snapshot.schema.version, tables)?;
        Ok(found)
    }

    async fn abandon_search(&mut self) -> Result<(), StorageError> {
        self.snapshot.connection().abandon_search().await
    }

    async fn share(&mut self) -> Result<Option<SharedSnapshot>, StorageError> {
        let name = self.snapshot.connection().export_snapshot().await?;
        Ok(name.map(SharedSnapshot::Exported))
    }

    async fn end(self: Box<Self>) {
        self.readers.pool.end(self.snapshot).await;
    }
}
