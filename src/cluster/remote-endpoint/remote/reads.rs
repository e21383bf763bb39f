//! Chooses how a replica in another process answers a query: by a lookup of its key, by query
//! pushdown, by the pushdown of its parts, or by returning the rows on which it runs here.
//!
//! Several queries that need one snapshot read a copy of all tables if these are small, which no
//! fault of the replica can end. Otherwise the snapshot is pinned in the replica's process.

use std::fmt::Display;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use pyql_base::error::Result;
use pyql_base::limits::NodeLimits;
use pyql_catalog::EngineKind;
use pyql_catalog::schema::Schema;
use pyql_endpoint::message::{EndpointAnswer, EndpointRequest, Fetch, Fetched, PinRequest};
use pyql_endpoint::{
    Explanation, FollowerSnapshot, QueryRows, Read, ReadError, ReadLevel, SnapshotId,
};
use pyql_executor::dialect::{Overlaid, render, tables};
use pyql_types::fetch::FetchedRows;
use pyql_types::id::{Index, UserId};

use super::partial::{PartialReads, Remainders};
use super::pins::{Pins, SnapshotPin};
use crate::calls::ReplicaClient;
use crate::fetching::RowFetcher;
use crate::point_reads::PointReads;
use crate::pushdown::PushdownClient;

/// The timeout for looking up sets of keys.
const LOOK_UP_MAX: Duration = Duration::from_secs(10);

/// The reads of one node on one replica in another process.
pub(super) struct RemoteReads {
    is_leader: bool,
    /// `None` beside a file, whose agent would open a snapshot for each lookup.
    point_reads: Option<PointReads>,
    pushdown: PushdownClient,
    fetching: RowFetcher,
    pins: Pins,
    remainders: Remainders,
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
            remainders: Remainders::default(),
        }
    }

    fn partial(&self) -> PartialReads<'_> {
        PartialReads {
            pushdown: &self.pushdown,
            fetching: &self.fetching,
            pins: &self.pins,
            remainders: &self.remainders,
        }
    }

    pub(super) async fn forget_fetched_rows(&self) {
        self.pins.forget_spares();
        self.fetching.forget_rows().await;
    }

    pub(super) fn stable_at(&self, stable: Index) {
        self.fetching.stable_at(stable);
    }

    pub(super) async fn read(&self, request: Read) -> Result<QueryRows, ReadError> {
        if let Some(id) = request.snapshot {
            let held = self.remainders.held.lock().get(&id).cloned();
            if let Some(rest) = held {
                return Box::pin(self.partial().finish(&rest, &request)).await;
            }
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
                    return Box::pin(self.read_here(request, &reason)).await;
                }
                sent => sent?,
            },
        };
        self.hold_back(request.level, changed).await?;
        Ok(rows)
    }

    /// Runs a query that cannot be pushed down as a whole.
    async fn read_here(&self, request: Read, reason: &str) -> Result<QueryRows, ReadError> {
        let partial = self.partial();
        let Some(rest) = partial.run_parts(&request).await? else {
            log_fetch(&request, &reason);
            return self.fetching.read(request).await;
        };
        self.hold_back(request.level, rest.changed).await?;
        partial.finish(&rest, &request).await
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
                let partial = self.partial();
                if matches!(error, ReadError::NotSent(_))
                    && let Some(rest) = partial.run_parts(&request).await?
                {
                    return partial.finish(&rest, &request).await;
                }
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
            Err(reason) => {
                let mut text = render(&request.query, &Overlaid::new())?.sql;
                let is_copy = request
                    .snapshot
                    .is_some_and(|id| self.pins.get(id).is_none());
                if !is_copy && let Some(part) = Box::pin(self.partial().explain(request)).await {
                    text = format!("Sent in part: {part}\n{text}");
                }
                (text, Some(reason))
            }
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

    /// Keeps no connection to the database, for which nested calls of routines would wait.
    pub(super) async fn open_snapshot_for(
        &self,
        read: &Read,
        user: Option<UserId>,
    ) -> Result<(SnapshotId, Index), ReadError> {
        if let Some(rest) = Box::pin(self.partial().run_parts(read)).await? {
            self.hold_back(read.level, rest.changed).await?;
            let opened = (self.fetching.new_snapshot_id(), rest.index);
            self.remainders.held.lock().insert(opened.0, rest);
            return Ok(opened);
        }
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
        self.remainders.held.lock().remove(&id);
        self.remainders.forget_ended();
    }
}

/// See [`ReadEndpoint::look_up`](pyql_endpoint::ReadEndpoint::look_up).
pub(super) async fn look_up(calls: &ReplicaClient, request: Fetch) -> Option<Vec<FetchedRows>> {
    let asked = calls.ask_for_rows(LOOK_UP_MAX, EndpointRequest::Fetch(request));
    let Ok(EndpointAnswer::Fetched(Fetched::Snapshot(fetched))) = asked.await else {
        return None;
    };
    let Some(rest) = fetched.more else {
        return Some(fetched.found);
    };
    calls.exchange(EndpointRequest::CloseFetch(rest)).await;
    None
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
