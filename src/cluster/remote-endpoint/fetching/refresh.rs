//! Brings a row cache up to date and adds the rows that a query lacks, in one or more
//! requests to the replica.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use pyql_base::error::Error;
use pyql_base::limits::TemporaryFile;
use pyql_base::runtime::Instant;
use pyql_endpoint::message::{
    CallResult, EndpointAnswer, EndpointRequest, Fetch, Fetched, FetchedSnapshot, PinStep,
};
use pyql_endpoint::{Fault, Gate, ReadError, ReadLevel};
use pyql_engine::apply::PendingChange;
use pyql_types::fetch::{OutdatedRows, RowRequest};

use super::cache::{RowCacheState, SharedRowCache, failed};
use super::limited::GrowingScan;
use super::spec::FetchSpec;
use crate::calls::{ReplicaClient, unexpected};

/// The timeout for the replica to return some rows.
const FETCH_MAX: Duration = Duration::from_secs(60);

/// The maximum number of requests in which the rows for one query are fetched.
const ROUNDS_MAX: usize = 32;

/// The number of requests after which joins and limits no longer restrict the rows.
const NARROW_ROUNDS_MAX: usize = 24;

/// At most this many changed rows are stored on the calling thread.
const INLINE_ROWS: usize = 64;

/// The requests for one query, during which it has locked the state of the cache.
pub(super) struct Refresh<'a> {
    pub(super) calls: &'a Arc<ReplicaClient>,
    pub(super) gate: &'a Gate,
    pub(super) cache: &'a Arc<SharedRowCache>,
    pub(super) state: &'a mut RowCacheState,
    pub(super) spec: &'a FetchSpec<'a>,
}

/// Why a cache cannot be used any longer.
pub(super) enum CacheDefect {
    /// The cache records too many searches, or could not be completed.
    Worn,
    Full(Error),
}

impl Refresh<'_> {
    /// Brings the rows up to date and adds the tables that are missing, unless
    /// another query has done so since `began`.
    pub(super) async fn run(
        mut self,
        began: Instant,
    ) -> Result<Result<(), CacheDefect>, ReadError> {
        let cache = self.cache;
        let spec = self.spec;
        let mut scans = spec.growing_scans();
        for round in 0..ROUNDS_MAX {
            let state = &*self.state;
            let known = state.schema.as_ref().map(|schema| schema.version);
            if let Some(known) = known.filter(|known| *known > spec.schema) {
                return Err(ReadError::Schema(known));
            }
            let is_current = known == Some(spec.schema);
            let mut missing = spec.missing(state);
            if missing.is_empty() && is_current {
                missing = if round < NARROW_ROUNDS_MAX {
                    self.dependent_rows(&mut scans).await?
                } else {
                    spec.unlimited(state)
                };
            }
            if state.contents.is_full() {
                return Ok(Err(CacheDefect::Worn));
            }
            let is_new = round > 0 || state.satisfies(spec.level, began);
            if missing.is_empty() && is_current && is_new {
                return Ok(Ok(()));
            }
            if is_current {
                cache.queue.take(spec.schema, &state.contents, &mut missing);
            }
            if let Err(error) = self.add(missing).await? {
                return Ok(Err(CacheDefect::Full(error)));
            }
        }
        Ok(Err(CacheDefect::Worn))
    }

    /// Returns missing rows that follow from the cached ones: joined rows, or else more of the
    /// first rows in an order.
    async fn dependent_rows(
        &self,
        scans: &mut [GrowingScan<'_>],
    ) -> Result<Vec<RowRequest>, ReadError> {
        let cache = self.cache;
        let spec = self.spec;
        let state = &*self.state;
        let mut missing = spec.joined_rows(cache, state).await;
        if missing.is_empty() {
            for scan in scans {
                let more = scan.missing(cache, state, spec.schema, &self.calls.runtime);
                missing.extend(more.await?);
            }
        }
        Ok(missing)
    }

    /// Brings the rows up to date and adds those that are missing.
    async fn add(&mut self, missing: Vec<RowRequest>) -> Result<Result<(), Error>, ReadError> {
        let state = &*self.state;
        let spec = self.spec;
        let asked = self.calls.runtime.now();
        let schema = state.schema.as_ref();
        let request = Fetch {
            incarnation: spec.incarnation,
            level: spec.level,
            schema: spec.schema,
            known: state.contents.tables(),
            partial: state.contents.partial(),
            since: state.applied,
            wanted: missing.clone(),
            is_new: schema.is_none_or(|schema| schema.version != spec.schema),
        };
        let snapshot = self.fetch(request).await?;
        let applied = snapshot.applied;
        let schema = snapshot.schema.clone();
        let widened = snapshot.widened.clone();
        let ranges = snapshot.ranges.clone();
        let forgotten = snapshot.forgotten.clone();
        if !snapshot.is_unchanged()
            && let Err(error) = self.store(snapshot).await?
        {
            return Ok(Err(error));
        }
        let state = &mut *self.state;
        state.applied = applied;
        let contents = &mut state.contents;
        if let Some(schema) = schema {
            let before = state.schema.replace(schema.clone());
            let before = before.unwrap_or_default();
            contents.retain(|table| before.table(table) == schema.table(table));
        }
        forgotten.iter().for_each(|table| contents.remove(*table));
        let added = missing.into_iter().chain(ranges);
        added.for_each(|wanted| contents.add(wanted));
        widened
            .into_iter()
            .for_each(|table| contents.add_all(table));
        if let Some(schema) = &state.schema {
            // The query may name tables that the replica does not have.
            contents.retain(|table| schema.table(table).is_some());
        }
        if spec.level == ReadLevel::Strong {
            state.confirmed = Some(asked);
        }
        Ok(Ok(()))
    }

    async fn fetch(&self, request: Fetch) -> Result<FetchedSnapshot, ReadError> {
        let asked = self.ask(match self.spec.pinned {
            Some(pinned) => EndpointRequest::Pinned(pinned, PinStep::Fetch(request)),
            None => EndpointRequest::Fetch(request),
        });
        match asked.await.map_err(unanswered)? {
            EndpointAnswer::Fetched(Fetched::Snapshot(snapshot)) => Ok(snapshot),
            EndpointAnswer::Fetched(Fetched::Schema(version)) => Err(ReadError::Schema(version)),
            EndpointAnswer::Fetched(Fetched::CannotServe(reason)) => {
                tracing::debug!(replica = %self.calls.replica, reason, "no rows");
                Err(ReadError::CannotServe("its process returns no rows now"))
            }
            _ => unexpected().map_err(unanswered),
        }
    }

    async fn ask(&self, request: EndpointRequest) -> CallResult {
        self.calls.ask_for_rows(FETCH_MAX, request).await
    }

    /// Stores fetched rows, and fetches the rest of the snapshot. Returns the error if
    /// the rows need too much room.
    async fn store(&mut self, snapshot: FetchedSnapshot) -> Result<Result<(), Error>, ReadError> {
        let cache = self.cache;
        let changing = cache.rows.begin().map_err(failed)?;
        if let Some(schema) = &snapshot.schema {
            cache.rows.alter(changing, schema).map_err(failed)?;
        }
        if !snapshot.forgotten.is_empty() {
            cache.evictions.fetch_add(1, Ordering::SeqCst);
        }
        let mut counted = TemporaryFile::new(self.spec.limits);
        let mut outdated = snapshot.outdated;
        let mut found = snapshot.found;
        outdated.extend(snapshot.forgotten.into_iter().map(|table| OutdatedRows {
            table,
            all: true,
            keys: Vec::new(),
        }));
        let mut more = snapshot.more;
        loop {
            let keys: usize = outdated.iter().map(|fetch| fetch.keys.len()).sum();
            let rows: usize = found.iter().map(|fetched| fetched.rows.len()).sum();
            let rows_of = cache.clone();
            let change = move || rows_of.rows.change(changing, &outdated, &found);
            let size = if keys + rows <= INLINE_ROWS {
                change()
            } else {
                self.calls.runtime.blocking(change).await
            };
            let size = size.map_err(failed)?;
            let fits = counted
                .resize(size)
                .and_then(|()| self.state.file.resize(size));
            if let Err(error) = fits {
                if let Some(id) = more {
                    let close = self
                        .calls
                        .ask_within(FETCH_MAX, EndpointRequest::CloseFetch(id));
                    let _ = close.await;
                }
                return Ok(Err(error));
            }
            let Some(id) = more else { break };
            let next = self.ask(match self.spec.pinned {
                Some(pinned) => EndpointRequest::Pinned(pinned, PinStep::FetchMore(id)),
                None => EndpointRequest::FetchMore(id),
            });
            (outdated, found) = match next.await.map_err(unanswered)? {
                EndpointAnswer::FetchedMore(next) => {
                    if !next.more {
                        more = None;
                    }
                    (Vec::new(), next.found)
                }
                _ => return unexpected().map_err(unanswered),
            };
        }
        self.gate.announce(&PendingChange {
            tables: &snapshot.changed.into_iter().collect(),
            schema: None,
        });
        let committed = cache.rows.commit(changing, snapshot.applied);
        committed.map(Ok).map_err(failed)
    }
}

fn unanswered(fault: Fault) -> ReadError {
    ReadError::Failed(fault.to_string())
}
