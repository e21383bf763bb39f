//! An endpoint for a replica in a database server.
//!
//! One request at a time uses the connection that writes. It is opened again
//! after it was lost. If the database then has an earlier position than before,
//! because the server lost its last commits or a backup was restored, the replica
//! begins a new incarnation.
//!
//! The server runs the queries that mean the same there ([`query`]). For all others, the leader
//! fetches rows; see [`reads`](super::reads).

mod blocking;
mod builds;
mod completion;
mod counted;
mod differences;
mod query;
mod source;
mod stream;

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use builds::IndexBuilds;
use counted::CountedRows;
use futures::future::BoxFuture;
use pyql_base::runtime::{Instant, Runtime, TaskSet};
use pyql_catalog::SequenceValues;
use pyql_catalog::schema::Schema;
use pyql_db_server::connection::Server;
use pyql_db_server::pool::ReaderPool;
use pyql_db_server::snapshot::{IdleReader, ServerSnapshot};
use pyql_db_server::writer::Writer;
use pyql_endpoint::apply_batch::{FailureStreak, batch_of, failed, moved_sequences};
use pyql_endpoint::message::{CallResult, EndpointRequest};
use pyql_endpoint::{
    Apply, ApplyEndpoint, ApplyResult, CopyEndpoint, CopyFile, CopyProgress, CopySource,
    CopyStream, Fault, Gate, HashOrder, HashRequest, HashSubject, LeaseEndpoint, LeaseGrant,
    LocalEndpoint, ReplicaPosition, Stamp, TableHash, VerifyEndpoint,
};
use pyql_engine::apply::ApplyBatch;
use pyql_engine::copy::copy_path;
use pyql_engine::hash::TableChunk;
use pyql_engine::index_build::{BuildRequest, BuildState};
use pyql_engine::position::LogPosition;
use pyql_engine::release::{Losses, ReleaseMode};
use pyql_engine::transfer::CopyReader;
use pyql_engine::{StorageError, may_be_transient};
use pyql_macros::boxed_async;
use pyql_sqlite::apply::partial_replica;
use pyql_sqlite::copy;
use pyql_sqlite::transfer::{CopyBuilder, TransferSource};
use pyql_types::difference::{ChangedKeys, Difference};
use pyql_types::id::{ClusterId, Index, Term};
use pyql_types::write::Outcome;
use source::Readers;
use tokio::sync::{Mutex, MutexGuard, oneshot};

use super::pushdown::service::QueryService;
use super::reads::ReadService;
use super::saved_rows::SavedRows;
use super::scans::PausedScans;

/// The maximum time to wait for a snapshot at an index of the log.
const PIN_WAIT: Duration = Duration::from_secs(5);

/// The maximum time that a short call waits for earlier calls.
const BUSY_MAX: Duration = Duration::from_secs(2);

/// The number of tries to release tables that other programs have locked. Each waits for
/// two seconds.
const RELEASE_TRIES: u32 = 15;

/// An endpoint for a replica in a database server.
pub(crate) struct ServerEndpoint {
    runtime: Runtime,
    server: Arc<dyn Server>,
    cluster: ClusterId,
    gate: Arc<Gate>,
    pub reads: Arc<ReadService>,
    readers: Readers,
    /// The path from which the names of copy files are derived.
    copies: PathBuf,
    saved_rows: Arc<SavedRows>,
    scans: PausedScans<ServerSnapshot>,
    /// `None` if the engine builds indexes only when it applies their schema change.
    builds: Option<IndexBuilds>,
    state: Mutex<ServerWriterState>,
    /// A second connection, which checks that the server responds while the writer is busy.
    heartbeat: Mutex<Option<IdleReader>>,
    /// The connection on which the server is asked whom a slow writer waits for.
    inquirer: Arc<Mutex<Option<IdleReader>>>,
    standby_wait: blocking::StandbyWait,
    tasks: TaskSet,
}

struct ServerWriterState {
    /// `None` if the database could not be opened; each request tries again.
    writer: Option<Writer>,
    /// The last known position, which a new connection must have reached.
    reached: Option<LogPosition>,
    /// The highest term that delivered to this incarnation.
    term: Term,
    failures: FailureStreak,
    /// Whether a caller has learned of another program's edit. Its marks stay until the database is
    /// used again, so that a single look, as by a dry run, changes nothing.
    has_reported_edits: bool,
    /// See [`ReplicaPosition::lacks_unlogged`].
    lacks_unlogged: bool,
    durable: Index,
    durable_asked: Option<Instant>,
    /// When the server last committed a delivery that could [overlap](completion) others.
    overlapped_at: Option<Instant>,
    /// Snapshots that are to be taken when the replica reaches their index.
    pins: Vec<PendingSnapshot>,
}

/// A snapshot that is to be taken when exactly the entries up to `at` are
/// applied.
struct PendingSnapshot {
    at: Index,
    waiting: IdleReader,
    reply: oneshot::Sender<Result<ServerSnapshot, Fault>>,
}

impl ServerEndpoint {
    /// The files of copies are named after `copies`.
    pub(crate) fn new(
        server: Arc<dyn Server>,
        cluster: ClusterId,
        copies: PathBuf,
        runtime: &Runtime,
    ) -> ServerEndpoint {
        let gate = Arc::new(Gate::new(runtime.clone(), Index(0)));
        let readers = Readers {
            runtime: runtime.clone(),
            engine: server.engine(),
            recent: Arc::default(),
            pool: Arc::new(ReaderPool::new(&server, runtime)),
        };
        ServerEndpoint {
            builds: server
                .index_builder()
                .map(|builder| IndexBuilds::new(builder, runtime)),
            reads: Arc::new(ReadService::new(Arc::new(readers.clone()), &gate, runtime)),
            readers,
            gate,
            runtime: runtime.clone(),
            server,
            cluster,
            saved_rows: Arc::new(SavedRows::open(&copies)),
            scans: PausedScans::default(),
            copies,
            state: Mutex::new(ServerWriterState {
                writer: None,
                reached: None,
                term: Term(0),
                failures: FailureStreak::default(),
                has_reported_edits: false,
                lacks_unlogged: false,
                durable: Index(0),
                durable_asked: None,
                overlapped_at: None,
                pins: Vec::new(),
            }),
            heartbeat: Mutex::new(None),
            inquirer: Arc::default(),
            standby_wait: blocking::StandbyWait::default(),
            tasks: TaskSet::new(runtime),
        }
    }

    /// Creates the service that runs the queries of nodes.
    pub(crate) fn query_service(&self) -> QueryService {
        let readers = Box::new(self.readers.clone());
        QueryService::new(
            readers,
            &self.gate,
            &self.reads.pinned,
            QueryService::limits_at(&self.copies),
            &self.runtime,
        )
    }

    /// Waits for a connection as long as the leader waits for a short call.
    async fn lock_soon<'a, T>(&self, connection: &'a Mutex<T>) -> Result<MutexGuard<'a, T>, Fault> {
        let locked = self.runtime.timeout(BUSY_MAX, connection.lock()).await;
        locked.map_err(|_| Fault::Unreachable("the database is busy".to_owned()))
    }

    /// The open writer. Fails if the database has the rows of another data
    /// cluster.
    async fn writer<'a>(&self, state: &'a mut ServerWriterState) -> Result<&'a mut Writer, Fault> {
        let writer = self.open(state).await?;
        match writer.cluster() {
            Some(cluster) if cluster != self.cluster => Err(Fault::Failed(
                "your database has the rows of another pyql database".to_owned(),
            )),
            _ => Ok(writer),
        }
    }

    /// Opens the database if that is necessary. A failure makes the replica unreachable, not
    /// faulty: no copy could repair it, and it may still have its rows.
    async fn open<'a>(&self, state: &'a mut ServerWriterState) -> Result<&'a mut Writer, Fault> {
        if state.writer.as_ref().is_some_and(Writer::is_closed) {
            state.writer = None;
        }
        let mut open = match state.writer.take() {
            Some(open) => open,
            None => {
                let opened =
                    Writer::open(&*self.server, &self.runtime, Index(0), partial_replica).await;
                opened.map_err(|error| Fault::Unreachable(error.to_string()))?
            }
        };
        // The leader knows of the edits, and decides whether the rows are used.
        if std::mem::take(&mut state.has_reported_edits)
            && let Err(error) = open.forget_edits().await
        {
            tracing::debug!(%error, "an edit will be reported again");
        }
        // An open connection, too, reads its position again after a failure.
        let found = open.log_position();
        let same = |reached: LogPosition| {
            let later = found.applied > reached.applied;
            later || (found.applied, found.checksum) == (reached.applied, reached.checksum)
        };
        let has_lost_rows = open.lacks_unlogged() && !state.lacks_unlogged;
        state.lacks_unlogged = open.lacks_unlogged();
        if !state.reached.is_none_or(same) || has_lost_rows {
            self.begin_incarnation(state);
        }
        *self.readers.recent.lock() = Some(open.recent().clone());
        self.gate.applied_to(open.log_position().applied);
        state.reached = Some(open.log_position());
        state.term = state.term.max(open.log_position().term);
        Ok(state.writer.insert(open))
    }

    fn begin_incarnation(&self, state: &mut ServerWriterState) {
        self.gate.begin_incarnation(Index(0));
        // Their prepared statements may be for other tables.
        self.readers.pool.clear();
        state.reached = None;
        state.term = Term(0);
        state.failures = FailureStreak::default();
        state.durable = Index(0);
        state.durable_asked = None;
        // The waiting callers get an error.
        state.pins.clear();
    }

    async fn check_in(&self, state: &mut ServerWriterState) -> Result<(), Fault> {
        match self.writer(state).await?.check().await {
            Ok(()) => Ok(()),
            Err(error) => Err(self.fault(state, error).await),
        }
    }

    async fn position_in(&self, state: &mut ServerWriterState) -> Result<ReplicaPosition, Fault> {
        let now = self.runtime.now();
        let due = self.is_due(state);
        let writer = self.writer(state).await?;
        let durable = if due {
            Some(writer.durable().await.map_err(failed)?)
        } else {
            None
        };
        let log_position = writer.log_position();
        if let Some(durable) = durable {
            (state.durable, state.durable_asked) = (durable, Some(now));
        }
        Ok(ReplicaPosition {
            incarnation: self.gate.incarnation(),
            applied: log_position.applied,
            durable: state.durable.min(log_position.applied),
            checksum: log_position.checksum,
            term: state.term.max(log_position.term),
            schema: log_position.schema,
            is_damaged: false,
            lacks_unlogged: state.lacks_unlogged,
        })
    }

    /// Applies entries and stops at each index at which a snapshot is wanted, to
    /// take it.
    async fn apply_and_pin(
        &self,
        state: &mut ServerWriterState,
        mut batch: ApplyBatch<'_>,
    ) -> Result<Vec<Outcome>, StorageError> {
        state.pins.retain(|pin| !pin.reply.is_closed());
        let mut outcomes = Vec::new();
        loop {
            let ServerWriterState { writer, pins, .. } = &mut *state;
            let writer = writer.as_mut();
            let writer = writer.ok_or_else(|| StorageError::failed("the database is closed"))?;
            let indexes = pins.iter().map(|pin| pin.at);
            let Some(at) = indexes.filter(|at| *at < batch.upto).min() else {
                outcomes.extend(writer.apply(&batch, &mut |_| {}).await?);
                take_pins(pins, batch.upto).await;
                return Ok(outcomes);
            };
            // The snapshot needs the deliveries that this one has overlapped, and they may fail.
            writer.await_answers().await;
            if batch.after > writer.log_position().applied {
                return Err(StorageError::WrongPosition);
            }
            let before = batch.entries.partition_point(|entry| entry.index <= at);
            let later = batch.entries.split_off(before);
            if !batch.entries.is_empty() {
                let upto = std::mem::replace(&mut batch.upto, at);
                outcomes.extend(writer.apply(&batch, &mut |_| {}).await?);
                (batch.after, batch.upto) = (at, upto);
            }
            batch.entries = later;
            take_pins(pins, at).await;
        }
    }

    async fn fault(&self, state: &mut ServerWriterState, error: StorageError) -> Fault {
        match error {
            StorageError::WrongPosition => match self.position_in(state).await {
                Ok(position) => Fault::WrongPosition(Box::new(position)),
                Err(fault) => fault,
            },
            StorageError::Tampered(what) => {
                self.begin_incarnation(state);
                state.writer = None;
                state.has_reported_edits = true;
                Fault::Tampered(what.message)
            }
            StorageError::Transaction {
                index,
                transaction,
                message,
                ..
            } => state.failures.failed(index, transaction, message),
            // The client gets such an error only when the leader has tried several times.
            StorageError::Refused {
                index,
                transaction,
                ref message,
                ref failure,
            } if may_be_transient(failure) => {
                if state.failures.count(index, transaction) {
                    failed(error)
                } else {
                    Fault::Failed(message.clone())
                }
            }
            StorageError::Refused { .. }
            | StorageError::Locked { .. }
            | StorageError::Failed(_)
            | StorageError::Unreadable(_) => failed(error),
        }
    }

    /// Takes a snapshot when the replica has applied exactly the entries up to
    /// `at`, or at once if it has applied those up to `from`.
    async fn snapshot_at(&self, request: &HashRequest) -> Result<ServerSnapshot, Fault> {
        let waiting = self.readers.pool.responsive().await.map_err(failed)?;
        let (reply, snapshot) = oneshot::channel();
        let pin = PendingSnapshot {
            at: request.at,
            waiting,
            reply,
        };
        {
            let mut state = self.state.lock().await;
            self.writer(&mut state).await?.await_answers().await;
            let position = self.position_in(&mut state).await?;
            if position.incarnation != request.incarnation {
                return Err(Fault::Incarnation(position.incarnation));
            }
            if position.applied > request.at {
                self.readers.pool.keep(pin.waiting);
                return Err(Fault::WrongPosition(Box::new(position)));
            }
            state.pins.push(pin);
            if position.applied >= request.from {
                take_pins(&mut state.pins, request.at).await;
            }
        }
        let late = |_| Fault::Failed(format!("it does not come to entry {}", request.at));
        let taken = self.runtime.timeout(PIN_WAIT, snapshot).await;
        let closed = |_| Fault::Failed("the database was opened again".to_owned());
        taken.map_err(late)?.map_err(closed)?
    }
}

/// Takes the snapshots that are due when exactly the entries up to `at` are
/// applied.
async fn take_pins(pins: &mut Vec<PendingSnapshot>, at: Index) {
    let due: Vec<PendingSnapshot> = pins.extract_if(.., |pin| pin.at <= at).collect();
    for PendingSnapshot { waiting, reply, .. } in due {
        let _ = reply.send(waiting.pin().await.map_err(failed));
    }
}

#[boxed_async]
impl ApplyEndpoint for ServerEndpoint {
    async fn position(&self) -> Result<ReplicaPosition, Fault> {
        let mut state = self.lock_soon(&self.state).await?;
        let position = match self.check_in(&mut state).await {
            Ok(()) => self.position_in(&mut state).await,
            Err(fault) => Err(fault),
        };
        match position {
            // A lost connection casts no doubt on the rows.
            Err(Fault::Failed(reason)) if state.writer.as_ref().is_some_and(Writer::is_closed) => {
                Err(Fault::Unreachable(reason))
            }
            position => position,
        }
    }

    async fn alive(&self) -> Result<(), Fault> {
        let mut heartbeat = self.lock_soon(&self.heartbeat).await?;
        // The server may have closed the connection because it was idle.
        if let Some(mut known) = heartbeat.take()
            && known.responds().await
        {
            *heartbeat = Some(known);
        } else {
            *heartbeat = Some(
                IdleReader::connect(&*self.server, &self.runtime)
                    .await
                    .map_err(failed)?,
            );
        }
        self.standby_wait.check(self.runtime.now())
    }

    async fn apply(&self, request: Apply) -> Result<ApplyResult, Fault> {
        let mut locked = self.state.lock().await;
        let state = &mut *locked;

        // The first delivery claims the database, so that no other data cluster can use it.
        let writer = self.writer(state).await?;
        if writer.cluster().is_none() {
            writer.set_cluster(self.cluster).await.map_err(failed)?;
        }

        writer.note_sequences(moved_sequences(&request, writer.log_position().applied));
        writer.set_deciding(request.decides);

        // A delivery is valid only for the state that its leader knows, and only if neither a later
        // leader nor a later attempt has come first.
        let incarnation = self.gate.incarnation();
        if request.incarnation != incarnation {
            return Err(Fault::Incarnation(incarnation));
        }
        if request.term < state.term {
            return Err(Fault::StaleTerm(state.term));
        }
        self.gate.check_term(Some(request.term))?;
        state.term = request.term;
        self.gate.check_attempt(&request)?;

        if let Some(builds) = &self.builds {
            builds.sweep_once();
        }

        // With entries, the check is a part of their transaction.
        if request.entries.is_empty() && self.is_due(state) {
            self.check_in(state).await?;
        }

        // A snapshot needs the writer to stop at its index.
        if request.may_overlap
            && state.pins.iter().all(|pin| pin.at > request.upto)
            && let Some(writer) = &mut state.writer
            && let Some(sent) =
                (self.ahead_of_readers(Box::pin(writer.send(&batch_of(&request))))).await
        {
            return Box::pin(self.finish_sent(locked, &request, sent)).await;
        }

        // An index that is only being built ahead must not fail a delivery, which then gets a
        // second try.
        let mut applied = self
            .ahead_of_readers(self.apply_and_pin(state, batch_of(&request)))
            .await;
        if let Err(error) = &applied
            && let Some(builds) = &self.builds
            && builds.give_way(error).await
        {
            applied = self
                .ahead_of_readers(self.apply_and_pin(state, batch_of(&request)))
                .await;
        }
        let outcomes = match applied {
            Ok(outcomes) => outcomes,
            Err(error) => return Err(self.fault(state, error).await),
        };
        self.result_of(state, &request, outcomes).await
    }

    /// Its agent calls [`LocalEndpoint::prepare`] instead.
    fn speculate(&self, _: Apply) {}

    async fn build_ahead(&self, request: BuildRequest) -> Result<BuildState, Fault> {
        let Some(builds) = &self.builds else {
            return Ok(BuildState::Declined);
        };
        let (id, planned) = match request {
            BuildRequest::Continue(id, planned) => (id, planned),
            BuildRequest::End(id) | BuildRequest::Load(id, _) => {
                builds.end(id);
                return Ok(BuildState::Declined);
            }
        };
        if let Some(state) = builds.state(id, self.gate.applied()) {
            return Ok(state);
        }
        let mut state = self.lock_soon(&self.state).await?;
        let schema = self.writer(&mut state).await?.schema().clone();
        drop(state);
        if schema.version != planned.schema {
            return Err(Fault::Failed(
                "it has another version of the schema".to_owned(),
            ));
        }
        Ok(builds.begin(id, &schema, &planned).await)
    }

    /// A server keeps its own statistics.
    async fn forget_samples(&self) -> Result<(), Fault> {
        Ok(())
    }
}

#[boxed_async]
impl LeaseEndpoint for ServerEndpoint {
    async fn renew(&self, grant: Option<LeaseGrant>) -> Result<Stamp, Fault> {
        if let Some(grant) = grant {
            self.gate.take_grant(&grant, self.gate.applied());
        }
        Ok(self.gate.now())
    }

    async fn revoke(&self) -> Result<(), Fault> {
        self.gate.revoke();
        Ok(())
    }

    fn stable_at(&self, stable: Index) {
        self.gate.hear_stable(stable);
    }
}

#[boxed_async]
impl CopyEndpoint for ServerEndpoint {
    async fn copy_out(&self, copy_progress: Arc<CopyProgress>) -> Result<CopySource, Fault> {
        let file = CopyFile::owned(copy_path(&self.copies, self.runtime.random_u64()));
        let mut snapshot = self.readers.snapshot().await?;
        let on_progress = |rows, of_rows| copy_progress.set(rows, of_rows);
        let builder = CopyBuilder::create(file.path(), &snapshot.log_position, &snapshot.schema);
        let copied = snapshot.copy_out(builder.map_err(failed)?, &self.runtime, &on_progress);
        copied.await.map_err(failed)?;
        let tables = snapshot.schema.tables.keys().copied();
        self.readers
            .expect_unaltered(snapshot.schema.version, tables)
            .map_err(failed)?;
        Ok(CopySource {
            index: snapshot.log_position.applied,
            checksum: snapshot.log_position.checksum,
            schema: snapshot.schema.clone(),
            file,
            term: None,
        })
    }

    async fn copy_in(
        &self,
        source: CopySource,
        copy_progress: Arc<CopyProgress>,
    ) -> Result<ReplicaPosition, Fault> {
        let log_position = copy::inspect(source.file.path()).map_err(failed)?;
        if (log_position.applied, log_position.checksum) != (source.index, source.checksum) {
            return Err(Fault::Failed("the copy is not what it says".to_owned()));
        }
        let rows = TransferSource::open(source.file.path()).map_err(failed)?;
        self.stream_in(Box::new(rows), source.term, copy_progress)
            .await
    }

    async fn convert_file(&self, _: Arc<CopyProgress>) -> Result<(), Fault> {
        Err(Fault::Failed("a server has no file to convert".to_owned()))
    }

    async fn restore_deleted(&self) -> Result<ReplicaPosition, Fault> {
        Err(Fault::Failed("nothing is left of the file".to_owned()))
    }

    async fn save_differences(
        &self,
        source: &CopySource,
        since: ChangedKeys,
    ) -> Result<u64, Fault> {
        let mut rows = TransferSource::open(source.file.path()).map_err(failed)?;
        self.stream_differences(&mut rows, since, source.term, Arc::default())
            .await
    }

    fn saved_rows(&self) -> Vec<Difference> {
        self.saved_rows.rows()
    }
}

#[boxed_async]
impl VerifyEndpoint for ServerEndpoint {
    async fn check(&self) -> Result<(), Fault> {
        self.check_in(&mut *self.lock_soon(&self.state).await?)
            .await
    }

    async fn table_hash(&self, request: HashRequest) -> Result<TableHash, Fault> {
        let mut snapshot = match self.scans.resume(&request)? {
            Some(paused) => paused,
            None => self.snapshot_at(&request).await?,
        };
        let sum = match request.subject {
            HashSubject::Table(table) => {
                let chunk = TableChunk {
                    table,
                    after: request.after.clone(),
                    limit: request.limit,
                };
                match request.order {
                    HashOrder::Key => snapshot.sum(&chunk).await,
                    HashOrder::Index => snapshot.sum_by_index(&chunk).await,
                    HashOrder::Any(_) => snapshot.sum_in_any_order(&chunk).await,
                }
            }
            HashSubject::Outcomes => {
                let after = request.after.as_deref();
                let limit = request.limit;
                let sum = snapshot.outcomes_sum(request.at, after, limit).await;
                sum.map(Some)
            }
        };
        let sum = sum.map_err(failed)?;
        if let HashSubject::Table(table) = request.subject {
            self.readers
                .expect_unaltered(snapshot.schema.version, [table])
                .map_err(failed)?;
        }
        let last = sum.as_ref().and_then(|sum| sum.last.as_ref());
        if let Some(done) = self.scans.pause(&request, last, snapshot, &self.runtime) {
            self.readers.pool.end(done).await;
        }
        let sum = sum.ok_or_else(|| Fault::Failed(format!("no {:?}", request.subject)))?;
        Ok(TableHash {
            rows: sum.rows,
            hash: sum.hash,
            last: sum.last,
        })
    }
}

#[boxed_async]
impl LocalEndpoint for ServerEndpoint {
    fn admit(&self, term: Term) -> Result<(), Fault> {
        self.gate.admit_term(term)
    }

    fn serve_rows(&self, request: EndpointRequest) -> BoxFuture<'_, CallResult> {
        self.reads.answer(request)
    }

    /// Leaves the tables to the owner of the database.
    async fn release(
        &self,
        sequence_values: SequenceValues,
        mode: ReleaseMode,
    ) -> Result<Losses, Fault> {
        let mut state = self.state.lock().await;
        let state = &mut *state;
        let mut attempts = 0;
        let released = loop {
            attempts += 1;
            let released = match self.writer(state).await {
                Ok(writer) => self
                    .ahead_of_readers(writer.release(&sequence_values, mode))
                    .await
                    .map_err(failed),
                Err(fault) => Err(fault),
            };
            match released {
                Err(fault @ Fault::Locked { .. }) if attempts < RELEASE_TRIES => {
                    tracing::warn!(%fault, "the tables are not released yet");
                }
                released => break released,
            }
        };
        if mode == ReleaseMode::Final {
            state.writer = None;
            self.begin_incarnation(state);
        }
        released
    }

    async fn stream_out(
        &self,
        schema: Arc<Schema>,
        progress: Arc<CopyProgress>,
    ) -> Result<Option<CopyStream>, Fault> {
        self.readers.stream(schema, &progress).await.map(Some)
    }

    async fn stream_differences(
        &self,
        reader: &mut dyn CopyReader,
        written: ChangedKeys,
        term: Option<Term>,
        copy_progress: Arc<CopyProgress>,
    ) -> Result<u64, Fault> {
        let mut snapshot = self.readers.snapshot().await?;
        let mut rows = CountedRows::new(reader, &copy_progress);
        let now = self.runtime.unix_micros();
        let found = differences::find(&mut snapshot, &mut rows, &written, now).await;
        let found = found.map_err(failed)?;
        // Rows that a later leader has written meanwhile are no damage.
        self.gate.check_term(term)?;
        let saved_rows = self.saved_rows.clone();
        self.runtime
            .blocking(move || saved_rows.add(found))
            .await
            .map_err(failed)
    }

    async fn stream_in(
        &self,
        mut reader: Box<dyn CopyReader>,
        term: Option<Term>,
        copy_progress: Arc<CopyProgress>,
    ) -> Result<ReplicaPosition, Fault> {
        let mut state = self.state.lock().await;
        let state = &mut *state;
        let copied = async {
            let writer = self.open(state).await?;
            // The tables of a copy that breaks off must be known as this data cluster's.
            if writer.cluster().is_none() {
                writer.set_cluster(self.cluster).await.map_err(failed)?;
            }
            let mut rows = CountedRows::new(&mut *reader, &copy_progress);
            writer.copy_in(&mut rows).await.map_err(failed)?;
            writer.set_cluster(self.cluster).await.map_err(failed)
        };
        let copied = tokio::select! {
            biased;
            fault = self.gate.deposed(term) => Err(fault),
            copied = self.ahead_of_readers(copied) => copied,
        };
        if matches!(copied, Err(Fault::StaleTerm(_))) {
            // Closing the connection takes back what is not committed.
            state.writer = None;
        }
        copied?;
        self.begin_incarnation(state);
        self.position_in(state).await
    }

    async fn prepare(&self, request: Option<Apply>) {
        if let Ok(mut state) = self.state.try_lock()
            && let Some(writer) = &mut state.writer
            && writer.cluster() == Some(self.cluster)
        {
            match &request {
                Some(request) => writer.speculate(&batch_of(request)).await,
                None => writer.discard_speculation().await,
            }
        }
    }

    async fn close(&self) {
        if let Ok(mut state) = self.lock_soon(&self.state).await {
            state.writer = None;
        }
    }
}
