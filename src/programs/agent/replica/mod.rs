//! Serves the replica in the database of an agent to the leader.
//!
//! The database is that of a user, see [`UserDatabase`].
//!
//! The agent has no log. Large transactions come in chunks, which are stored
//! in files until the delivery that needs them.

mod calls;
mod query;
mod source;

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use futures::future::BoxFuture;
use pyql_base::error::{Error, Result as ErrorResult, SqlState};
use pyql_base::runtime::{Disk, Runtime, TaskSet};
use pyql_catalog::SequenceValues;
use pyql_catalog::group::Version;
use pyql_catalog::server_objects::Approvals;
use pyql_endpoint::directory::failed;
use pyql_endpoint::message::{
    AgentInfo, CallResult, DatabaseDescription, DeliveryHeader, EndpointAnswer, EndpointCall,
    EndpointRequest, EntryChunk, EntryContent, OTHER_DATABASE, OrderedEntry,
};
use pyql_endpoint::{
    Apply, CallHandler, CopyProgress, Delivery, DeliveryContent, Fault, LocalEndpoint, RunningCalls,
};
use pyql_engine::StorageError;
use pyql_engine::copy::remove_leftovers;
use pyql_engine::release::{Losses, ReleaseMode};
use pyql_engine::source::message::SourceError;
use pyql_local_endpoint::OpenReplica;
use pyql_macros::boxed_async;
use pyql_raft::command::ChunkList;
use pyql_remote_endpoint::RowFetcher;
use pyql_source::auth_query::AuthQuery;
use pyql_source::refill::SavedSchema;
use pyql_source::service::SourceService;
use pyql_source::{lineage, shard_tables};
use pyql_types::chunk;
use pyql_types::chunk::ChunkReader;
use pyql_types::id::{ClusterId, Index};
use pyql_types::write::Write;
use tokio::sync::{Mutex, Semaphore};

use super::user_database::UserDatabase;

/// The maximum number of calls that run or wait. The leader has few at a time,
/// and gives up waiting when the database does not respond.
const CALLS_MAX: usize = 64;

/// The maximum number of lookups of followers that run or wait. Each follower has four at a time.
const LOOK_UPS_MAX: usize = 32;

/// The maximum number of updates of the source's [`SavedSchema`] that run or wait.
const UPDATES_MAX: usize = 2;

/// The size of the header that precedes a chunk in its file and holds its number of changes.
const COUNT_BYTES: usize = 8;

/// The replica in the database of this agent.
pub struct AgentReplica {
    runtime: Runtime,
    database: Box<dyn UserDatabase>,
    /// The permanent id of the database.
    uuid: uuid::Uuid,
    /// The id of this process, which changes at each start.
    process: uuid::Uuid,
    directory: PathBuf,
    running: RunningCalls,
    /// The open replica, and the data cluster for which it was opened.
    open: Mutex<Option<(ClusterId, OpenReplica)>>,
    /// The row cache for queries that the agent runs itself.
    fetching: Mutex<Option<Arc<RowFetcher>>>,
    calls: Arc<Semaphore>,
    look_ups: Semaphore,
    tasks: TaskSet,
    /// Whether a data cluster has the database as a replica, as far as known.
    serves: AtomicBool,
    /// Whether a leader has called the database as its replica, and so has accepted its join.
    is_accepted: AtomicBool,
    /// Whether the replica was released since [`AgentReplica::take_release`] was last called.
    was_released: AtomicBool,
    /// Whether the database was given back without its identity, which is not to be stored again.
    has_left: AtomicBool,
    source: Arc<SourceService>,
    memory: Arc<SavedSchema>,
    updates: Arc<Semaphore>,
    options: AgentOptions,
}

/// What the owner of a database permits.
#[derive(Clone)]
pub struct AgentOptions {
    /// The query that finds the password of a source's role, if the data cluster may have the passwords.
    pub auth_query: Option<AuthQuery>,
    /// Whether the database may join although it cannot refuse the writes of other programs.
    pub allows_unguarded: bool,
    /// Whether a source that has lost all its rows gets them back without a command.
    pub refills: bool,
    /// Whether a PostgreSQL mirror gets and runs the functions of the data cluster's owner.
    pub trusts_functions: bool,
    /// What clients may run in a PostgreSQL server.
    pub approvals: Arc<Approvals>,
    /// The bytes of its log that a source's server may keep for the change stream.
    pub retained_bytes_max: u64,
}

impl Default for AgentOptions {
    fn default() -> AgentOptions {
        AgentOptions {
            auth_query: None,
            allows_unguarded: false,
            refills: false,
            trusts_functions: false,
            approvals: Arc::default(),
            retained_bytes_max: pyql_source::service::RETAINED_BYTES_MAX,
        }
    }
}

fn not_released(reason: impl std::fmt::Display) -> Error {
    let message = format!("the tables are still those of a replica: {reason}");
    Error::new(SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE, message)
}

impl AgentReplica {
    /// `directory` is for the files of copies and chunks. Those that an earlier
    /// process has left are removed.
    #[boxed_async]
    pub async fn start(
        runtime: &Runtime,
        database: Box<dyn UserDatabase>,
        uuid: uuid::Uuid,
        directory: PathBuf,
        options: AgentOptions,
    ) -> ErrorResult<Arc<AgentReplica>> {
        let memory = Arc::new(SavedSchema::load(directory.join("source"), uuid, runtime));
        let started = AgentReplica::new(runtime, database, uuid, directory, options, memory)?;
        // Only pyql can write to the tables of a replica, even if no node calls.
        let storage = |error: StorageError| Error::unavailable(error.to_string());
        let replica = started.database.replica_schema(runtime).await;
        let is_replica = replica.map_err(storage)?.is_some()
            || started.source.claim().await.map_err(storage)?.is_some();
        started.serves.store(is_replica, Ordering::Relaxed);
        Ok(Arc::new(started))
    }

    /// The same replica as after a restart of the agent, over other sessions.
    pub(crate) fn restarted(&self, database: Box<dyn UserDatabase>) -> ErrorResult<AgentReplica> {
        let directory = self.directory.clone();
        let memory = self.memory.clone();
        let mut restarted = AgentReplica::new(
            &self.runtime,
            database,
            self.uuid,
            directory,
            self.options.clone(),
            memory,
        )?;
        restarted.process = self.process;
        Ok(restarted)
    }

    fn new(
        runtime: &Runtime,
        mut database: Box<dyn UserDatabase>,
        uuid: uuid::Uuid,
        directory: PathBuf,
        options: AgentOptions,
        memory: Arc<SavedSchema>,
    ) -> ErrorResult<AgentReplica> {
        if options.trusts_functions {
            database.trust_functions();
        }
        database.approve(&options.approvals);
        let disk = runtime.disk();
        let chunks = chunks(&directory);
        let removed = disk.remove_directory(&chunks);
        let made = removed.and_then(|()| disk.create_directory(&chunks));
        made.map_err(|error| failed("use", &directory, &error))?;
        remove_leftovers(&copies(&directory))
            .map_err(|error| Error::unavailable(error.to_string()))?;
        let source = SourceService::new(
            database.source(),
            pyql_planner::plan,
            uuid,
            options.retained_bytes_max,
            runtime,
        )
        .with_auth_query(options.auth_query.clone())
        .with_review(crate::review);
        Ok(AgentReplica {
            runtime: runtime.clone(),
            database,
            uuid,
            process: runtime.random_uuid(),
            directory,
            running: RunningCalls::default(),
            open: Mutex::new(None),
            fetching: Mutex::new(None),
            calls: Arc::new(Semaphore::new(CALLS_MAX)),
            look_ups: Semaphore::new(LOOK_UPS_MAX),
            tasks: TaskSet::new(runtime),
            serves: AtomicBool::new(false),
            is_accepted: AtomicBool::new(false),
            was_released: AtomicBool::new(false),
            has_left: AtomicBool::new(false),
            source: Arc::new(source),
            memory,
            updates: Arc::new(Semaphore::new(UPDATES_MAX)),
            options,
        })
    }

    /// Whether a data cluster has the database as a replica. Its tables may then
    /// only be changed through a node.
    pub fn is_replica(&self) -> bool {
        self.serves.load(Ordering::Relaxed)
    }

    /// Whether a leader has called the database as its replica since the agent started.
    pub(crate) fn is_accepted(&self) -> bool {
        self.is_accepted.load(Ordering::Relaxed)
    }

    /// Records that the data cluster has the database as a replica.
    pub(crate) fn note_accepted(&self) {
        self.is_accepted.store(true, Ordering::Relaxed);
    }

    /// Whether the replica was released since the last call.
    pub(crate) fn take_release(&self) -> bool {
        self.was_released.swap(false, Ordering::Relaxed)
    }

    /// Whether the database has the rows of a data cluster.
    pub async fn has_joined(&self) -> bool {
        matches!(
            self.database.describe(&self.runtime).await,
            Ok((Some(_), _))
        ) || self.is_source().await.unwrap_or(false)
            || self.memory.cluster().await.is_some()
    }

    /// Records that the database is a replica, or is about to become one.
    pub(crate) fn expect_leader(&self) {
        self.serves.store(true, Ordering::Relaxed);
        self.has_left.store(false, Ordering::Relaxed);
    }

    fn check_database(&self, call: &EndpointCall) -> Result<(), Fault> {
        if call.database.is_some_and(|expected| expected != self.uuid) {
            return Err(Fault::Unreachable(OTHER_DATABASE.to_owned()));
        }
        Ok(())
    }

    pub(crate) async fn opened_for(&self, cluster: ClusterId) -> Option<OpenReplica> {
        let (own, open) = self.open.lock().await.clone()?;
        (own == cluster).then_some(open)
    }

    /// Answers a call that any node may send. It never opens the replica, since a follower may
    /// not know yet that the database has left.
    async fn serve_read(&self, call: EndpointCall) -> CallResult {
        self.check_database(&call)?;
        let Some(open) = self.opened_for(call.cluster).await else {
            return Err(Fault::Unreachable("the replica is not open".to_owned()));
        };
        if let Some(term) = call.term {
            open.replica.admit(term)?;
        }
        match call.request {
            EndpointRequest::Query(id, step) => Ok(open.queries.answer(id, step).await),
            request @ EndpointRequest::Pinned(..) => {
                let _running = self.running.begin(call.id);
                open.reads.answer(request).await
            }
            EndpointRequest::LookUp(fetch, catalog) => {
                let busy = |_| Fault::Unreachable("too many look-ups wait".to_owned());
                let _permit = self.look_ups.try_acquire().map_err(busy)?;
                match open.reads.answer(EndpointRequest::Fetch(fetch)).await? {
                    EndpointAnswer::Fetched(fetched) => Ok(EndpointAnswer::Fetched(
                        open.queries.release(fetched, catalog).await,
                    )),
                    other => Ok(other),
                }
            }
            _ => Err(Fault::Failed("a request that is no read".to_owned())),
        }
    }

    async fn serve(&self, call: EndpointCall) -> CallResult {
        self.check_database(&call)?;
        if call.term.is_some() {
            self.note_accepted();
        }
        if let EndpointRequest::Progress(call) = call.request {
            return Ok(self.running.progress(call));
        }
        let copy_progress = self.running.begin(call.id);
        match call.request {
            EndpointRequest::Source(request) => Ok(EndpointAnswer::Source(
                Box::pin(self.answer_as_source(call.cluster, request)).await,
            )),
            EndpointRequest::Describe => self.describe().await,
            EndpointRequest::WriteTo(location) => {
                // The database joins as a mirror.
                self.memory.forget(&self.runtime).await;
                let stored = self.database.set_write_to(&location, &self.runtime).await;
                stored
                    .map(|()| EndpointAnswer::Done)
                    .map_err(|error| Fault::Failed(error.to_string()))
            }
            EndpointRequest::Release(ref values)
                if self.release_source(Some(call.cluster), values).await? =>
            {
                Ok(EndpointAnswer::Done)
            }
            _ => self.serve_replica(call, copy_progress).await,
        }
    }

    async fn serve_replica(
        &self,
        call: EndpointCall,
        copy_progress: Arc<CopyProgress>,
    ) -> CallResult {
        let OpenReplica {
            replica,
            reads,
            queries,
            ..
        } = self.replica(call.cluster).await?;
        if let Some(term) = call.term {
            replica.admit(term)?;
        }
        match call.request {
            EndpointRequest::Release(sequence_values) => {
                queries.close().await;
                self.end(&*replica, sequence_values).await?;
                Ok(EndpointAnswer::Done)
            }
            request @ (EndpointRequest::Fetch(_)
            | EndpointRequest::FetchMore(_)
            | EndpointRequest::CloseFetch(_)) => reads.answer(request).await,
            EndpointRequest::StoreChunk(chunk) => {
                self.store(chunk).await.map(|()| EndpointAnswer::Done)
            }
            EndpointRequest::Speculate(order, contents) => {
                let apply = self.delivered(call.cluster, order, contents)?;
                replica.prepare(Some(apply)).await;
                Ok(EndpointAnswer::Done)
            }
            EndpointRequest::Deliver(order, contents) => {
                self.expect_leader();
                // Reads need not wait until the delivery is applied.
                replica.stable_at(order.stable);
                let apply = self.delivered(call.cluster, order, contents)?;
                let stored: Vec<(Index, usize)> = apply.entries.iter().filter_map(stored).collect();
                let alters = apply.entries.iter().any(|entry| {
                    matches!(
                        entry.content,
                        DeliveryContent::Schema(_) | DeliveryContent::ChunkedSchema(..)
                    )
                });
                let mut applied = replica.apply(apply).await?;
                applied.readers = Some(queries.usage());
                if alters {
                    self.remember_source();
                }
                for (entry, count) in stored {
                    for position in 0..count {
                        let _ = self.runtime.disk().remove(&self.chunk(entry, position));
                    }
                }
                Ok(EndpointAnswer::Applied(applied))
            }
            request => {
                if let EndpointRequest::CopyIn(_) = request {
                    self.expect_leader();
                }
                let called = CallHandler {
                    runtime: &self.runtime,
                    replica: &*replica,
                    copy_progress,
                    term: call.term,
                    beside: &copies(&self.directory),
                };
                called.answer(request).await
            }
        }
    }

    /// Leaves the tables to the owner of the database, without being asked by a
    /// node. Does nothing if the database is no replica.
    pub async fn release(&self) -> ErrorResult<()> {
        self.release_at(&SequenceValues::default()).await.map(drop)
    }

    async fn release_at(&self, values: &SequenceValues) -> ErrorResult<Losses> {
        let as_source = self.release_source(None, values).await;
        if as_source.map_err(not_released)? {
            tracing::warn!(
                "the source accepts writes again. If its pyql database still serves, remove the source there: the two differ from now on"
            );
            return Ok(Losses::default());
        }
        let described = self.database.describe(&self.runtime).await;
        let Some(cluster_id) = described.map_err(not_released)?.0 else {
            return Ok(Losses::default());
        };
        let opened = self.replica(cluster_id).await.map_err(not_released)?;
        let ended = self.end(&*opened.replica, values.clone()).await;
        ended.map_err(not_released)
    }

    /// Tells what a mirror of this data cluster would lack after a release. Fails if the release would.
    pub async fn rehearse_release(&self, cluster: ClusterId) -> Result<Losses, Fault> {
        let replica = self.replica(cluster).await?.replica;
        let values = SequenceValues::default();
        replica.release(values, ReleaseMode::Rehearsal).await
    }

    async fn end(
        &self,
        replica: &dyn LocalEndpoint,
        sequence_values: SequenceValues,
    ) -> Result<Losses, Fault> {
        let released = replica.release(sequence_values, ReleaseMode::Final).await;
        self.close().await;
        self.note_release();
        let losses = released.inspect_err(
            |fault| tracing::error!(%fault, "the tables are still those of a replica; use --release"),
        )?;
        losses.lines().for_each(|line| tracing::warn!("{line}"));
        if self.source.take_leaves_no_trace() {
            self.forget_identity(&SequenceValues::default()).await?;
        }
        Ok(losses)
    }

    fn note_release(&self) {
        self.serves.store(false, Ordering::Relaxed);
        self.was_released.store(true, Ordering::Relaxed);
    }

    async fn describe(&self) -> CallResult {
        let described = self.database.describe(&self.runtime).await;
        let failed = |error: StorageError| Fault::Failed(error.to_string());
        let (cluster, tables) = described.map_err(failed)?;
        let sizes = self.database.sizes(&tables, &self.runtime).await;
        let is_unguarded = !self.options.allows_unguarded
            && !self
                .database
                .can_fence_writes(&self.runtime)
                .await
                .map_err(failed)?;
        let engine = self.database.source();
        let mut connection = engine.connect(&self.runtime).await.map_err(failed)?;
        let shard = connection.syntax().shard;
        let stored = shard_tables::identity(&mut *connection, shard).await;
        let is_overwritten = stored.map_err(failed)?.is_some_and(|id| id != self.uuid);
        let is_read_only = lineage::is_read_only(&mut *connection).await;
        let run = lineage::run(&mut *connection).await;
        let lineage = lineage::lineage(&mut *connection).await;
        let withheld = pyql_source::mirror::withheld_triggers(&mut *connection).await;
        drop(connection);
        let description = DatabaseDescription {
            withheld: withheld.map_err(failed)?,
            lineage,
            run,
            is_local: lineage::is_local(&*engine),
            is_read_only: is_read_only.map_err(failed)?,
            is_overwritten,
            sizes: sizes.map_err(failed)?,
            is_unguarded,
            source_of: self
                .source
                .claim()
                .await
                .map_err(failed)?
                .map(|claim| claim.cluster),
            location: self.source.location(),
            server: engine.server_address(),
            shards: self.source.shards().await.map_err(failed)?,
            forbids_replace: !self.source.may_replace().await.map_err(failed)?,
            profile: self.database.profile(&self.runtime).await.map_err(failed)?,
            engine: self.database.engine(),
            database: self.uuid,
            process: self.process,
            cluster,
            tables,
            machine: AgentInfo {
                version: Version::current(),
                time: self.runtime.unix_micros(),
                disk: self.runtime.disk().space(&self.directory),
            },
        };
        Ok(EndpointAnswer::Described(Box::new(description)))
    }

    /// Closes the snapshots that are not read any more, and does the same for a source as
    /// [`SourceService::tend`].
    pub async fn tend(&self) {
        let open = self.open.lock().await.clone();
        if let Some((_, opened)) = open {
            opened.reads.forget_idle();
            opened.replica.prepare(None).await;
        }
        self.remember_source();
        if let Err(setback) = self.source.tend().await {
            tracing::debug!(reason = setback.reason(), "the source was not looked after");
            if matches!(setback, SourceError::Lost(_)) && self.memory.cluster().await.is_some() {
                // An open replica would only seem unreachable. Opening it again reports the loss.
                self.close_replica().await;
            }
        }
    }

    fn replica(&self, cluster: ClusterId) -> BoxFuture<'_, Result<OpenReplica, Fault>> {
        Box::pin(async move {
            let mut open = self.open.lock().await;
            if let Some((_, known)) = open.as_ref().filter(|(id, _)| *id == cluster) {
                return Ok(known.clone());
            }
            if let Some((_, other)) = open.take() {
                other.queries.close().await;
                other.replica.close().await;
            }
            let copies = copies(&self.directory);
            let opened = if self.is_source().await? {
                self.remember_source();
                OpenReplica::in_server(self.source.replica(), cluster, copies, &self.runtime)
            } else {
                self.check_may_mirror(cluster).await?;
                self.database.open(cluster, copies, &self.runtime).await?
            };
            *self.fetching.lock().await = None;
            *open = Some((cluster, opened.clone()));
            Ok(opened)
        })
    }

    async fn store(&self, chunk: EntryChunk) -> Result<(), Fault> {
        let path = self.chunk(chunk.entry, chunk.position as usize);
        let mut content = chunk.changes.to_be_bytes().to_vec();
        content.extend(chunk.bytes);
        let disk = self.runtime.disk();
        let written = self.runtime.blocking(move || disk.write(&path, &content));
        let failed = |error| Fault::Failed(format!("a chunk cannot be stored: {error}"));
        written.await.map_err(failed)
    }

    fn chunk(&self, entry: Index, position: usize) -> PathBuf {
        chunks(&self.directory).join(format!("{entry}-{position}"))
    }

    fn delivered(
        &self,
        cluster: ClusterId,
        mut order: DeliveryHeader,
        contents: Vec<EntryContent>,
    ) -> Result<Apply, Fault> {
        if order.entries.len() != contents.len() {
            return Err(Fault::Failed("a delivery lacks entries".to_owned()));
        }
        let entries = std::mem::take(&mut order.entries).into_iter().zip(contents);
        let entries = entries.map(|entry| self.delivery(entry)).collect();
        Ok(order.with_content(cluster, entries))
    }

    fn delivery(&self, (entry, content): (OrderedEntry, EntryContent)) -> Delivery {
        let stored = |list: &ChunkList| {
            Arc::new(StoredChunks {
                disk: self.runtime.disk(),
                files: (0..list.chunks.len())
                    .map(|position| self.chunk(entry.index, position))
                    .collect(),
            })
        };
        let content = match content {
            EntryContent::Batch(batch) => match batch.chunks.as_ref().map(stored) {
                None => DeliveryContent::Batch(batch),
                Some(chunks) => DeliveryContent::Chunked(batch, chunks),
            },
            EntryContent::Schema(change) => match change.chunks.as_ref().map(stored) {
                None => DeliveryContent::Schema(change),
                Some(chunks) => DeliveryContent::ChunkedSchema(change, chunks),
            },
        };
        Delivery {
            index: entry.index,
            content,
            skip: entry.skip,
            reverted: entry.reverted,
        }
    }

    /// Closes all connections to the database.
    #[boxed_async]
    pub async fn close(&self) {
        self.source.close().await;
        self.close_replica().await;
    }

    async fn close_replica(&self) {
        *self.fetching.lock().await = None;
        if let Some((_, opened)) = self.open.lock().await.take() {
            opened.queries.close().await;
            opened.replica.close().await;
        }
    }
}

/// The path from which the names of copy files are derived.
fn copies(directory: &Path) -> PathBuf {
    directory.join("copy")
}

fn chunks(directory: &Path) -> PathBuf {
    directory.join("chunks")
}

/// The index of the entry whose chunks are stored, and their number.
fn stored(delivery: &Delivery) -> Option<(Index, usize)> {
    match &delivery.content {
        DeliveryContent::Chunked(_, chunks) | DeliveryContent::ChunkedSchema(_, chunks) => {
            Some((delivery.index, chunks.count()))
        }
        DeliveryContent::Batch(_) | DeliveryContent::Schema(_) => None,
    }
}

/// The chunks of an entry, in files.
struct StoredChunks {
    disk: Disk,
    files: Vec<PathBuf>,
}

impl ChunkReader for StoredChunks {
    fn count(&self) -> usize {
        self.files.len()
    }

    fn read(&self, position: usize) -> Result<Vec<Write>, String> {
        let path = self.files.get(position);
        let path = path.ok_or_else(|| format!("there is no chunk {position}"))?;
        let content = self.disk.read(path).map_err(|error| error.to_string())?;
        let (changes, bytes) = content
            .split_first_chunk::<COUNT_BYTES>()
            .ok_or_else(|| format!("chunk {position} is too short"))?;
        let writes = chunk::unpack(bytes, u64::from_be_bytes(*changes));
        writes.map_err(|error| error.to_string())
    }
}

#[cfg(test)]
mod tests {
    use pyql_types::id::ReplicaId;

    use super::*;
    use crate::user_database::SqliteFile;
    use pyql_endpoint::message::{self, CopyId};

    #[tokio::test]
    async fn copies_of_an_earlier_process_are_removed() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("own.db");
        let own = directory.path().join("own");
        std::fs::write(&path, "").unwrap();
        let files = || std::fs::read_dir(&own).unwrap().count();
        let start = async || {
            let database = Box::new(SqliteFile::new(&path).unwrap());
            let runtime = Runtime::real();
            let started = AgentReplica::start(
                &runtime,
                database,
                uuid::Uuid::nil(),
                own.clone(),
                AgentOptions::default(),
            );
            started.await.unwrap()
        };
        let agent = start().await;
        let before = files();
        let call = EndpointCall {
            cluster: ClusterId(uuid::Uuid::nil()),
            replica: ReplicaId(1),
            id: None,
            term: None,
            database: None,
            request: EndpointRequest::WriteCopy {
                copy: CopyId(5),
                offset: 0,
                bytes: vec![1],
            },
        };
        let answer = agent.receive(&message::encode(&call).unwrap()).await;
        let answer: CallResult = message::decode(&answer.unwrap()).unwrap();
        assert!(matches!(answer, Ok(EndpointAnswer::Done)), "{answer:?}");
        assert_eq!(files(), before + 1);
        agent.close().await;
        drop(agent);
        assert!(start().await.is_replica(), "the file says so");
        assert_eq!(files(), before);
    }
}
