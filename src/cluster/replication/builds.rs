//! Has the replicas [build](pyql_engine::index_build) an index or a table before its schema change is
//! logged, or before a large load commits.
//!
//! Of the external replicas, the servers build indexes concurrently. A replica that declines does the
//! work when it applies the change. If that takes long, it is taken out of sync so that writes go
//! on, and catches up afterwards.

use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use pyql_base::error::{Error, Result, SqlState};
use pyql_catalog::EngineKind;
use pyql_engine::index_build::{
    BUILD_UNWANTED, BuildId, BuildRequest, BuildState, PlannedChange, PlannedLoad,
};
use pyql_transaction::error::cancelled;
use pyql_transaction::write_set::SpilledWrites;
use pyql_types::id::ReplicaId;
use tokio_util::sync::{CancellationToken, DropGuard};

use super::cluster::DataCluster;
use super::replica::ReplicaHandle;

/// The interval at which replicas are asked how far they are.
const POLL_PERIOD: Duration = Duration::from_millis(25);

/// The number of calls in a row that a replica in sync may fail before nobody waits for its build.
const FAILURES_MAX: u32 = 40;

/// The number of chunks from which a load is built ahead if others write meanwhile, and from which it
/// always is. One database transaction ends sooner, but all its pages wait in the write-ahead log.
const CONTENDED_LOAD_CHUNKS: usize = 8;
const LARGE_LOAD_CHUNKS: usize = 512;

/// The builds for one schema change or load. They end when this is dropped.
pub struct Build {
    calls: BuildCalls,
    _end: DropGuard,
    _declined: Vec<DeclinedBuild>,
}

/// Counts a build in the status of a replica that has declined it.
struct DeclinedBuild(Arc<ReplicaHandle>);

impl DeclinedBuild {
    fn new(handle: Arc<ReplicaHandle>) -> DeclinedBuild {
        handle.update(|status| status.declined_builds += 1);
        DeclinedBuild(handle)
    }
}

impl Drop for DeclinedBuild {
    fn drop(&mut self) {
        self.0.update(|status| status.declined_builds -= 1);
    }
}

#[derive(Clone)]
struct BuildCalls {
    cluster: Arc<DataCluster>,
    id: BuildId,
    request: BuildRequest,
    asks_servers: bool,
}

impl Build {
    /// Begins the builds. Returns `None` if all replicas decline, as they do for a small table.
    /// External replicas take part only with `asks_servers`.
    pub async fn begin(
        cluster: &Arc<DataCluster>,
        planned: PlannedChange,
        asks_servers: bool,
    ) -> Option<Build> {
        let id = BuildId(cluster.runtime.random_u64());
        let calls = BuildCalls {
            cluster: cluster.clone(),
            id,
            asks_servers: asks_servers && planned.index().is_some(),
            request: BuildRequest::Continue(id, Arc::new(planned)),
        };
        Build::start(calls).await
    }

    /// Has the replicas build the table that a transaction fills, if that is worthwhile, and waits
    /// for them. The transaction's commit then does not hold up other writers.
    pub(crate) async fn load(
        cluster: &Arc<DataCluster>,
        written: &mut SpilledWrites,
        cancel: &CancellationToken,
    ) -> Result<Option<Build>> {
        let logged = written.logged_chunks().await?;
        let tables: Vec<_> = written.tables().into_iter().collect();
        let definition = cluster.definition()?;
        let chunks_min = match logged.chunks.first() {
            Some(first) if definition.last_write > first.index => CONTENDED_LOAD_CHUNKS,
            _ => LARGE_LOAD_CHUNKS,
        };
        // Writers would wait for an external replica anyway.
        if tables.len() != 1
            || logged.chunks.len() < chunks_min
            || cluster
                .replicas
                .handles_in_sync()
                .iter()
                .any(|handle| is_external(handle))
        {
            return Ok(None);
        }
        let id = BuildId(cluster.runtime.random_u64());
        let planned = PlannedLoad {
            schema: definition.schema.version,
            table: tables[0],
            of: logged.of,
            chunks: logged.chunks,
        };
        let calls = BuildCalls {
            cluster: cluster.clone(),
            id,
            asks_servers: false,
            request: BuildRequest::Load(id, Arc::new(planned)),
        };
        let build = Build::start(calls).await;
        if let Some(build) = &build {
            build.wait(cancel).await?;
        }
        Ok(build)
    }

    async fn start(calls: BuildCalls) -> Option<Build> {
        let cluster = calls.cluster.clone();
        let states = calls.poll().await.into_iter();
        let (mut declined, building): (Vec<_>, Vec<_>) =
            states.partition(|entry| entry.1 == Some(BuildState::Declined));
        if building.is_empty() {
            return None;
        }
        // A mirror's build is no reason to do without the source or the embedded replicas.
        if building.iter().all(|entry| is_external(&entry.0)) {
            let source = calls.adopter();
            declined.retain(|entry| is_external(&entry.0) && Some(entry.0.id) != source);
        }
        // A load is no reason to do without any replica.
        declined.retain(|_| calls.change().is_some());
        let end = cluster.tasks.token().child_token();
        (cluster.tasks).spawn("index build", calls.clone().keep_until(end.clone()));
        Some(Build {
            calls,
            _end: end.drop_guard(),
            _declined: declined
                .into_iter()
                .map(|entry| DeclinedBuild::new(entry.0))
                .collect(),
        })
    }

    /// The name of the index or the table that a schema change builds.
    pub fn name(&self) -> &str {
        let Some(planned) = self.calls.change() else {
            return "";
        };
        planned
            .index()
            .map_or(&planned.table.name, |index| &index.name)
    }

    /// Waits until the replicas in sync are ready or have declined. Returns whether one has found
    /// the index valid for all rows that were committed before the call.
    pub async fn wait(&self, cancel: &CancellationToken) -> Result<bool> {
        let cluster = &self.calls.cluster;
        let _job = self.calls.change().map(|planned| {
            let kind = planned.index().map_or("rewrite_table", |_| "create_index");
            cluster.schema_job.begin(kind, self.name())
        });
        tokio::select! {
            biased;
            () = cancel.cancelled() => Err(cancelled()),
            is_valid = self.calls.until_ready() => is_valid,
        }
    }
}

impl BuildCalls {
    /// `None` for a load.
    fn change(&self) -> Option<&PlannedChange> {
        match &self.request {
            BuildRequest::Continue(_, planned) => Some(planned),
            _ => None,
        }
    }

    /// Each request for a load lists all its chunks, so a larger load is polled less often.
    fn poll_period(&self) -> Duration {
        match &self.request {
            BuildRequest::Load(_, load) => {
                POLL_PERIOD * load.chunks.len().div_ceil(LARGE_LOAD_CHUNKS) as u32
            }
            _ => POLL_PERIOD,
        }
    }

    /// The source that holds the table in place.
    fn adopter(&self) -> Option<ReplicaId> {
        let definition = self.cluster.replicas.definition()?;
        let endpoint = definition.schema.adopter(self.change()?.table.id.0)?;
        let replica = definition
            .replicas
            .values()
            .find(|replica| replica.endpoint == endpoint)?;
        definition.schema.is_source(endpoint).then_some(replica.id)
    }

    /// Whether a replica takes part. A source builds ahead only on its adopted tables.
    fn asks(&self, handle: &ReplicaHandle) -> bool {
        let is_source = self
            .cluster
            .replicas
            .definition()
            .is_some_and(|definition| {
                let replica = definition.replicas.get(&handle.id);
                replica.is_some_and(|replica| definition.schema.is_source(replica.endpoint))
            });
        !is_external(handle)
            || self.asks_servers && (!is_source || self.adopter() == Some(handle.id))
    }

    /// The replicas in sync with their states; `None` for those whose call has failed.
    async fn poll(&self) -> Vec<(Arc<ReplicaHandle>, Option<BuildState>)> {
        let handles = self.cluster.replicas.handles_in_sync();
        let request = &self.request;
        let (asked, others): (Vec<_>, Vec<_>) =
            handles.into_iter().partition(|handle| self.asks(handle));
        let calls = asked.iter();
        let states =
            join_all(calls.map(|handle| handle.endpoint.build_ahead(request.clone()))).await;
        let mut all: Vec<_> = asked
            .into_iter()
            .zip(states.into_iter().map(Result::ok))
            .collect();
        all.extend(
            others
                .into_iter()
                .map(|handle| (handle, Some(BuildState::Declined))),
        );
        all
    }

    async fn until_ready(&self) -> Result<bool> {
        let cluster = &self.cluster;
        let committed = cluster.replicas.evaluation_index();
        let mut failures = 0;
        loop {
            let polled = self.poll().await;
            let states: Vec<_> = polled.iter().map(|entry| entry.1).collect();
            // Without this index, the change would stop all writes while it is applied.
            let source = self.adopter();
            if polled
                .iter()
                .filter(|entry| source.is_none_or(|id| id == entry.0.id))
                .map(|entry| entry.1 == Some(BuildState::Blocked))
                .min()
                == Some(true)
            {
                return Err(blocked());
            }
            failures = if states.contains(&None) {
                failures + 1
            } else {
                0
            };
            let steps = states.iter().flatten().filter_map(|state| match *state {
                BuildState::Scanning(done, total) => Some((0, done, total, "rows")),
                BuildState::Loading(done, total) => Some((1, done, total, "entries")),
                BuildState::Declined | BuildState::Blocked | BuildState::Ready { .. } => None,
            });
            match steps.min() {
                Some(_) if self.change().is_none() => {}
                Some((_, done, total, unit)) => cluster.schema_job.advance(done, total, unit),
                None if (1..FAILURES_MAX).contains(&failures) => {}
                None => {
                    // PostgreSQL compresses index entries, so its index proves nothing for others.
                    let are_alike = polled
                        .iter()
                        .all(|entry| entry.0.endpoint.engine() == EngineKind::Postgres);
                    let mut witnesses = polled
                        .iter()
                        .filter(|entry| are_alike || !is_external(&entry.0));
                    return Ok(witnesses.any(|(_, state)| {
                        matches!(state, Some(BuildState::Ready { applied, is_valid: true })
                            if *applied >= committed)
                    }));
                }
            }
            cluster.runtime.sleep(self.poll_period()).await;
        }
    }

    /// Tells the replicas that the builds are wanted, and at last that they are not.
    async fn keep_until(self, end: CancellationToken) {
        let keep = async {
            loop {
                self.cluster.runtime.sleep(BUILD_UNWANTED / 6).await;
                self.poll().await;
            }
        };
        end.run_until_cancelled(keep).await;
        let handles = self.cluster.replicas.handles();
        let calls = handles.iter();
        // A replica that does not hear of it ends its build a little later.
        join_all(calls.map(|handle| handle.endpoint.build_ahead(BuildRequest::End(self.id)))).await;
    }
}

fn is_external(handle: &ReplicaHandle) -> bool {
    handle.endpoint.agent().is_some()
}

fn blocked() -> Error {
    let message =
        "the index cannot be built while a long transaction is open in an external replica";
    Error::new(SqlState::LOCK_NOT_AVAILABLE, message)
        .hint("Find the transaction in that database (pg_stat_activity, or innodb_trx in MySQL), and try again when it has ended.")
}
