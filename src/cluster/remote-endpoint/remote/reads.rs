//! Chooses how a replica in another process answers a query: by a lookup of its key, by query
//! pushdown, or by returning the rows on which it runs here.
//!
//! Several queries that need one snapshot read a copy of all tables if these are small, which no
//! fault of the replica can end. Otherwise the snapshot is pinned in the replica's process.

use std::fmt::Display;
use std::path::PathBuf;
use std::sync::Arc;

use pyql_base::error::Result;
use pyql_base::limits::NodeLimits;
use pyql_catalog::EngineKind;
use pyql_catalog::schema::Schema;
use pyql_endpoint::message::PinRequest;
use pyql_endpoint::{
    Explanation, FollowerSnapshot, QueryRows, Read, ReadError, ReadLevel, SnapshotId,
};
use pyql_executor::dialect::{Overlaid, render, tables};
use pyql_types::id::{Index, UserId};

use super::pins::{Pins, SnapshotPin};
use crate::calls::ReplicaClient;
use crate::fetching::RowFetcher;
use crate::point_reads::PointReads;
use crate::pushdown::PushdownClient;

/// The reads of one node on one replica in another process.
pub(super) struct RemoteReads {
    is_leader: bool,
    /// `None` beside a file, whose agent would open a snapshot for each lookup.
    point_reads: Option<PointReads>,
    pushdown: PushdownClient,
    fetching: RowFetcher,
    pins: Pins,
}

impl RemoteReads {
    /// `directory` is for the files of fetched rows.
    pub(super) fn new(
        calls: &Arc<ReplicaClient>,
        engine: EngineKind,
        directory: PathBuf,
        limits: &Arc<NodeLimits>,
    ) -> RemoteReads {
        RemoteReads {
            is_leader: calls.is_leader(),
            point_reads: (engine != EngineKind::Sqlite).then(|| PointReads::new(calls, engine)),
            pushdown: PushdownClient::new(calls, engine),
            fetching: RowFetcher::new(calls, directory, limits),
            pins: Pins::new(calls),
        }
    }

    pub(super) fn stable_at(&self, stable: Index) {
        self.fetching.stable_at(stable);
    }

    pub(super) async fn read(&self, request: Read) -> Result<QueryRows, ReadError> {
        if let Some(id) = request.snapshot {
            return match self.pins.get(id) {
                Some(pin) => Box::pin(self.read_pinned(&pin, request)).await,
                None => self.fetching.read(request).await,
            };
        }
        let by_key = match &self.point_reads {
            Some(point_reads) => point_reads.read(&request).await,
            None => None,
        };
        let (rows, changed) = match by_key {
            Some(found) => found,
            None => match Box::pin(self.pushdown.read(&request)).await {
                // A follower could not tell when fetched rows are stable.
                Err(ReadError::NotSent(reason))
                    if self.is_leader && !request.delegation.pushdown_only =>
                {
                    log_fetch(&request, &reason);
                    return self.fetching.read(request).await;
                }
                sent => sent?,
            },
        };
        self.hold_back(request.level, changed).await?;
        Ok(rows)
    }

    async fn read_pinned(
        &self,
        pin: &SnapshotPin,
        mut request: Read,
    ) -> Result<QueryRows, ReadError> {
        self.hold_back(request.level, pin.index).await?;
        // The lease was checked when the snapshot was opened.
        request.level = ReadLevel::Evaluate(pin.index);
        match self.pushdown.read(&request).await {
            Ok((rows, _)) => Ok(rows),
            Err(ReadError::Statement(error)) => Err(error.into()),
            // No other replica has this snapshot, so a busy one is asked for its rows too.
            Err(error) => {
                log_fetch(&request, &error);
                let fetcher = self.pins.fetcher(pin, &self.fetching);
                fetcher.read_at(Some(pin.id), request).await
            }
        }
    }

    /// Waits until a read of this level may show an entry. For a follower, the agent has waited.
    async fn hold_back(&self, level: ReadLevel, changed: Index) -> Result<(), ReadError> {
        if self.is_leader && matches!(level, ReadLevel::Strong | ReadLevel::Quorum(_)) {
            self.fetching.gate.wait_for_stable(changed).await?;
        }
        Ok(())
    }

    pub(super) async fn explain(&self, request: &Read) -> Result<Explanation> {
        let by_key = self
            .point_reads
            .as_ref()
            .and_then(|point_reads| point_reads.recognise(request));
        let sent = if let Some(query) = by_key {
            Ok(format!(
                "Lookup by primary key in {}",
                query.table.flat_name()
            ))
        } else if request
            .snapshot
            .is_some_and(|id| self.pins.get(id).is_none())
        {
            Err("a snapshot of small tables, which the node has copied".to_owned())
        } else {
            self.pushdown.explain(request).await
        };
        let (text, not_sent) = match sent {
            Ok(text) => (text, None),
            Err(reason) => (render(&request.query, &Overlaid::new())?.sql, Some(reason)),
        };
        Ok(Explanation { text, not_sent })
    }

    pub(super) async fn open_snapshot(
        &self,
        request: PinRequest,
        user: Option<UserId>,
        is_native: bool,
    ) -> Result<(SnapshotId, Index), ReadError> {
        // In native mode the server is to answer, however small the tables are.
        if is_native && let Ok(pin) = self.pins.open(request, user).await {
            return Ok((pin.id, pin.index));
        }
        let copy =
            self.fetching
                .open_snapshot(request.level, request.incarnation, request.schema, user);
        if let Some(opened) = copy.await? {
            return Ok(opened);
        }
        let pin = self.pins.open(request, user).await?;
        Ok((pin.id, pin.index))
    }

    /// Needs no connection to the database, for which nested calls of routines would wait.
    pub(super) async fn open_snapshot_for(
        &self,
        read: &Read,
        user: Option<UserId>,
    ) -> Result<(SnapshotId, Index), ReadError> {
        log_fetch(read, &"a function that runs statements");
        self.fetching.open_snapshot_for(read, user).await
    }

    pub(super) async fn adopt_snapshot(
        &self,
        snapshot: FollowerSnapshot,
    ) -> Result<(SnapshotId, Arc<Schema>), ReadError> {
        let request = PinRequest {
            incarnation: snapshot.incarnation,
            level: ReadLevel::Any,
            schema: snapshot.schema,
            adopted: Some(snapshot.id),
        };
        let pin = self.pins.open(request, None).await?;
        let schema = match pin.schema.clone() {
            Some(schema) if pin.index == snapshot.index => schema,
            _ => {
                self.pins.close(pin.id);
                return Err(ReadError::CannotServe("it has another snapshot"));
            }
        };
        Ok((pin.id, schema))
    }

    pub(super) fn close_snapshot(&self, id: SnapshotId) {
        self.fetching.close_snapshot(id);
        self.pins.close(id);
    }
}

/// Logs why a query of stored tables is not pushed down. EXPLAIN cannot show that for the queries of
/// triggers and routines.
fn log_fetch(read: &Read, reason: &dyn Display) {
    if !tracing::enabled!(target: "pyql::fetch", tracing::Level::DEBUG) {
        return;
    }
    let schema = read.context.schema.stored();
    let stored = tables(&read.query)
        .into_iter()
        .filter_map(|id| schema.table(id));
    let names: Vec<_> = stored.map(|table| table.flat_name()).collect();
    if !names.is_empty() {
        tracing::debug!(target: "pyql::fetch", tables = ?names, %reason, "not pushed down");
    }
}
