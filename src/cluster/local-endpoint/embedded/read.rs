//! Runs queries on an embedded replica, between the checks of its gate.

use std::cell::LazyCell;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use pyql_catalog::schema::Schema;
use pyql_endpoint::{
    FollowerSnapshot, QueryMode, QueryRows, Read, ReadEndpoint, ReadError, ReadLevel, ReadNow,
    SnapshotId,
};
use pyql_executor::read::now::ImmediateRead;
use pyql_executor::read::{HeldId, ReadOptions, ReadRequest};
use pyql_executor::sizes::SizeEstimate;
use pyql_executor::{dialect, sizes};
use pyql_expression::monitor::Stored;
use pyql_macros::boxed_async;
use pyql_types::Row;
use pyql_types::id::{Incarnation, Index, SchemaVersion, UserId};
use pyql_vfs::wal_index;

use super::awaited::AwaitedTables;
use super::{Embedded, source};

#[boxed_async]
impl ReadEndpoint for Embedded {
    fn queries(&self) -> QueryMode {
        QueryMode::Run
    }

    fn incarnation(&self) -> Option<Incarnation> {
        Some(self.gate.incarnation())
    }

    fn log_at_grant(&self) -> Index {
        self.gate.log_at_grant()
    }

    fn leased_position(&self) -> Option<pyql_endpoint::LeasedPosition> {
        self.gate.leased_position()
    }

    async fn read(&self, request: Read) -> Result<QueryRows, ReadError> {
        let level = request.level;
        let incarnation = request.incarnation;
        let held = request.snapshot.is_some();
        let losses = wal_index::losses();
        let _running = self.gate.begin_read();
        if !held {
            self.gate.enter(level, incarnation).await?;
        }
        let admit = self.gate.admit(level, incarnation, request.schema, held);
        let query = Arc::clone(&request.query);
        let may_wait = matches!(level, ReadLevel::Strong | ReadLevel::Quorum(_));
        let inputs = (may_wait && request.overlay.is_none())
            .then(|| (request.parameters.clone(), request.context.clone()));
        let read = ReadRequest {
            query: request.query,
            parameters: request.parameters,
            context: request.context,
            overlay: request.overlay,
            snapshot: request.snapshot.map(|SnapshotId(id)| HeldId(id)),
            cancel: request.cancel,
        };
        let options = ReadOptions {
            // This follows `admit`, which takes any older snapshot for a database that went back.
            applied: Some(self.gate.applied()),
            holds_locks: request.holds_locks,
            until_rows: request.until_rows,
        };
        let read = self.reader.read_with(read, admit, options);
        let (snapshot, answer) = read.await?;
        if wal_index::losses() != losses {
            return Err(ReadError::CannotServe("the index of its log was truncated"));
        }
        let tables = || match inputs {
            Some((parameters, context)) => {
                AwaitedTables::new(&query, &parameters, request.schema).get(&self.gate, || context)
            }
            None => dialect::tables(&query),
        };
        self.gate.leave(level, snapshot.applied, tables).await?;
        Ok(QueryRows {
            is_fetched: false,
            index: snapshot.applied,
            stream: answer.into(),
        })
    }

    fn read_now(&self, request: &ReadNow<'_>) -> Option<Vec<Row>> {
        let applied = self.gate.applied();
        let awaited = AwaitedTables::new(request.query, request.parameters, request.schema);
        // The keys and the query must get the same `now()`.
        let shared = LazyCell::new(request.context);
        let context = || Arc::clone(&*shared);
        let tables = || awaited.get(&self.gate, context);
        if request.level == ReadLevel::Strong && !self.gate.is_stable(applied, tables) {
            // The read would have to wait for other replicas.
            return None;
        }
        let read = ImmediateRead {
            query: request.query,
            parameters: request.parameters,
            context: &context,
            applied,
        };
        self.reader.read_now(&read, |snapshot| {
            self.gate.admits_now(request, snapshot, applied, tables)
        })
    }

    async fn explain(&self, request: Read) -> pyql_base::error::Result<pyql_endpoint::Explanation> {
        let read = ReadRequest {
            query: request.query,
            parameters: request.parameters,
            context: request.context,
            overlay: request.overlay,
            snapshot: None,
            cancel: request.cancel,
        };
        Ok(pyql_endpoint::Explanation {
            text: self.reader.explain(&self.runtime, read).await?,
            not_sent: None,
        })
    }

    async fn open_snapshot(
        &self,
        level: ReadLevel,
        incarnation: Incarnation,
        schema: SchemaVersion,
        user: Option<UserId>,
    ) -> Result<(SnapshotId, Index), ReadError> {
        self.gate.enter(level, incarnation).await?;
        let admit = self.gate.admit(level, incarnation, schema, false);
        let (HeldId(id), snapshot) = self.reader.open_snapshot(user, &admit)?;
        Ok((SnapshotId(id), snapshot.applied))
    }

    async fn open_snapshot_for(
        &self,
        read: Read,
        user: Option<UserId>,
    ) -> Result<(SnapshotId, Index), ReadError> {
        self.open_snapshot(read.level, read.incarnation, read.schema, user)
            .await
    }

    async fn adopt_snapshot(
        &self,
        snapshot: FollowerSnapshot,
    ) -> Result<(SnapshotId, Arc<Schema>), ReadError> {
        self.gate
            .enter(ReadLevel::Any, snapshot.incarnation)
            .await?;
        let held = HeldId(snapshot.id.0);
        let described = source::describe(&self.reader, held, &self.runtime).await;
        let (_, schema) = described.map_err(|error| ReadError::Failed(error.to_string()))?;
        Ok((SnapshotId(self.reader.share_snapshot(held)?.0), schema))
    }

    fn share_snapshot(&self, SnapshotId(id): SnapshotId) -> Option<SnapshotId> {
        Some(SnapshotId(self.reader.share_snapshot(HeldId(id)).ok()?.0))
    }

    async fn close_snapshot(&self, SnapshotId(id): SnapshotId) {
        self.reader.close_snapshot(HeldId(id));
    }

    fn has_damaged_page(&self) -> bool {
        pyql_vfs::checksum::is_damaged(&self.path)
    }

    fn retained_bytes(&self) -> u64 {
        self.retained_bytes.load(Ordering::Relaxed)
    }

    fn measure(
        &self,
        schema: &Schema,
        stored: Stored,
    ) -> Option<pyql_base::error::Result<SizeEstimate>> {
        Some(sizes::measure(self.reader.connections(), schema, stored))
    }
}
