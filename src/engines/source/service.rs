//! Answers the leader's requests about a source.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use pyql_base::runtime::{Instant, Runtime};
use pyql_catalog::schema::Schema;
use pyql_catalog::server_objects::ExtensionTrial;
use pyql_catalog::{EngineKind, SequenceValues};
use pyql_db_server::connection::Server;
use pyql_engine::StorageError;
use pyql_engine::ownership::{Inventory, ObjectName};
use pyql_engine::position::LogPosition;
use pyql_engine::source::maintenance::Maintenance;
use pyql_engine::source::message::{
    Scope, SnapshotRequest, SnapshotStep, SourceAnswer, SourceError, SourceRequest, SwitchStep,
};
use pyql_plan::Planner;
use pyql_types::id::ClusterId;
use pyql_types::write::Failure;
use tokio::sync::Mutex;

use crate::auth_query::AuthQuery;
use crate::capture;
use crate::drift;
use crate::engine::{Connection, Engine};
use crate::import::Examination;
use crate::in_place::{self, InPlace, Overwritable};
use crate::locks;
use crate::ownership;
use crate::refill::SavedSchema;
use crate::restore::Restore;
use crate::shard_tables;
use crate::snapshot::Snapshot;
use crate::state::{self, Claim, claim_of};
use crate::stream::Stream;
use crate::suspend::check_unrestored;
use crate::switch::Switch;

/// The default for the bytes of its log that a server may keep for the change stream.
pub const RETAINED_BYTES_MAX: u64 = 10 << 30;

/// The time without a request after which the snapshot and the stream are closed.
const IDLE_MAX: Duration = Duration::from_secs(300);

/// The number of connections that are kept for later requests, and for how long.
const POOL_MAX: usize = 3;
const POOLED_MAX: Duration = Duration::from_secs(30);

/// Answers the leader's requests for one source, and holds its open snapshots and change stream.
pub struct SourceService {
    engine: Arc<dyn Engine>,
    planner: Planner,
    review: Option<fn(&mut Examination)>,
    auth_query: Option<AuthQuery>,
    runtime: Runtime,
    database: uuid::Uuid,
    retained_bytes_max: u64,
    pool: parking_lot::Mutex<Vec<(Box<dyn Connection>, Instant)>>,
    snapshot: Mutex<Option<Snapshot>>,
    /// Materialized views are copied from this snapshot, so that a refresh ends no verification.
    view_snapshot: Mutex<Option<Snapshot>>,
    stream: Mutex<Option<Stream>>,
    /// Held during the steps that change the source.
    switching: Mutex<()>,
    may_repair: Arc<parking_lot::Mutex<Overwritable>>,
    asked: parking_lot::Mutex<Instant>,
    /// Whether the database had a claim at the last look.
    is_claimed: AtomicBool,
    leaves_no_trace: AtomicBool,
}

impl SourceService {
    /// Creates the service. `retained_bytes_max` limits the log that the server keeps for pyql.
    pub fn new(
        engine: Arc<dyn Engine>,
        planner: Planner,
        database: uuid::Uuid,
        retained_bytes_max: u64,
        runtime: &Runtime,
    ) -> SourceService {
        SourceService {
            engine,
            planner,
            review: None,
            auth_query: None,
            runtime: runtime.clone(),
            database,
            retained_bytes_max,
            pool: parking_lot::Mutex::default(),
            snapshot: Mutex::default(),
            view_snapshot: Mutex::default(),
            stream: Mutex::default(),
            switching: Mutex::default(),
            may_repair: Arc::default(),
            asked: parking_lot::Mutex::new(runtime.now()),
            is_claimed: AtomicBool::new(false),
            leaves_no_trace: AtomicBool::new(false),
        }
    }

    /// Lets `review` complete each examination before it is sent.
    pub fn with_review(mut self, review: fn(&mut Examination)) -> SourceService {
        self.review = Some(review);
        self
    }

    /// Lets the leader have the passwords that this query finds; see [`SourceRequest::Logins`].
    pub fn with_auth_query(mut self, query: Option<AuthQuery>) -> SourceService {
        self.auth_query = query;
        self
    }

    /// The location of the database without the password.
    pub fn location(&self) -> String {
        self.engine.location()
    }

    /// The data cluster whose source the database is.
    pub async fn claim(&self) -> Result<Option<Claim>, StorageError> {
        let claim = claim_of(&mut *self.engine.connect(&self.runtime).await?).await?;
        self.is_claimed.store(claim.is_some(), Ordering::Relaxed);
        Ok(claim)
    }

    /// The endpoint ids of all shards in the database.
    pub async fn shards(&self) -> Result<Vec<uuid::Uuid>, StorageError> {
        let mut connection = self.engine.connect(&self.runtime).await?;
        let mut found = Vec::new();
        for holding in shard_tables::read(&mut *connection).await? {
            found.extend(shard_tables::identity(&mut *connection, holding.shard).await?);
        }
        Ok(found)
    }

    /// Whether a mirror may move its owner's objects aside.
    pub async fn may_replace(&self) -> Result<bool, StorageError> {
        let mut connection = self.engine.connect(&self.runtime).await?;
        let shard = connection.syntax().shard;
        state::exists(&mut *connection, shard, "may_replace").await
    }

    /// The source's tables as a replica.
    pub fn replica(&self) -> Arc<dyn Server> {
        Arc::new(InPlace::new(
            self.engine.clone(),
            self.database,
            self.may_repair.clone(),
            self.planner,
        ))
    }

    /// Carries out a request from the leader of the data cluster `cluster`.
    pub async fn answer(
        &self,
        cluster: ClusterId,
        request: SourceRequest,
    ) -> Result<SourceAnswer, SourceError> {
        *self.asked.lock() = self.runtime.now();
        let gone = |what: &str| SourceError::Failed(format!("the {what} was closed"));
        match request {
            SourceRequest::OpenSnapshot(request) => {
                let mut current = self.snapshot.lock().await;
                *current = None;
                let (snapshot, position) =
                    Snapshot::open(&*self.engine, &request, &self.runtime).await?;
                let id = current.insert(snapshot).id;
                Ok(SourceAnswer::Snapshot(id, position))
            }
            SourceRequest::OpenViewSnapshot(schema) => self.open_view_snapshot(schema).await,
            SourceRequest::Snapshot(id, step) => {
                let mut current = self.slot_of(id).await.lock().await;
                let mut snapshot = current
                    .take_if(|snapshot| snapshot.id == id)
                    .ok_or_else(|| gone("snapshot"))?;
                let stays = !matches!(step, SnapshotStep::Close);
                let answer = snapshot.answer(step).await?;
                *current = stays.then_some(snapshot);
                Ok(answer)
            }
            SourceRequest::Follow(following) => {
                let mut current = self.stream.lock().await;
                *current = None;
                let stream = Stream::open(&self.engine, following, &self.runtime);
                Ok(SourceAnswer::Number(current.insert(stream).id()))
            }
            SourceRequest::Changes(request) => {
                let mut current = self.stream.lock().await;
                let stream = current.as_mut().ok_or_else(|| gone("change stream"))?;
                stream.page(request).await.map(SourceAnswer::Changes)
            }
            SourceRequest::Logins if self.auth_query.is_none() => Ok(SourceAnswer::Done),
            SourceRequest::Maintain(work) => self.maintain(&work).await,
            SourceRequest::TryExtension(trial) => self.try_extension(&trial).await,
            SourceRequest::LeaveNoTrace => {
                self.leaves_no_trace.store(true, Ordering::Relaxed);
                Ok(SourceAnswer::Done)
            }
            SourceRequest::Inventory(names) => {
                Ok(SourceAnswer::Inventory(self.inventory(&names).await?))
            }
            SourceRequest::AllowReplace(is_allowed) => {
                self.allow_replace(is_allowed).await?;
                Ok(SourceAnswer::Done)
            }
            SourceRequest::ListReplicas(replicas) => {
                let mut connection = self.connection().await?;
                expect_claim(&mut *connection, cluster).await?;
                state::put(&mut *connection, state::entry::REPLICAS, &replicas).await?;
                Ok(SourceAnswer::Done)
            }
            SourceRequest::CheckRepair(schema) => self.check_repair(cluster, &schema).await,
            // It checks no claim, so that the copy itself reports a source that was emptied.
            SourceRequest::ForbidRepair => {
                *self.may_repair.lock() = Overwritable::Nothing;
                Ok(SourceAnswer::Done)
            }
            request => {
                let mut connection = self.connection().await?;
                let answer = self.answer_in(&mut *connection, cluster, request).await?;
                self.keep(connection);
                Ok(answer)
            }
        }
    }

    async fn check_repair(
        &self,
        cluster: ClusterId,
        schema: &Arc<Schema>,
    ) -> Result<SourceAnswer, SourceError> {
        let mut connection = self.connection().await?;
        expect_claim(&mut *connection, cluster).await?;
        let adopted = schema.adopted_by(self.database);
        match ownership::repair_obstacle(&mut *connection, &adopted).await? {
            Some(obstacle) => Err(SourceError::Refused(obstacle)),
            None => Ok(SourceAnswer::Done),
        }
    }

    async fn maintain(&self, work: &Maintenance) -> Result<SourceAnswer, SourceError> {
        let mut connection = self.engine.connect(&self.runtime).await?;
        for_client(connection.maintain(work).await, SourceAnswer::Maintained)
    }

    async fn try_extension(&self, trial: &ExtensionTrial) -> Result<SourceAnswer, SourceError> {
        let mut connection = self.engine.connect(&self.runtime).await?;
        for_client(
            connection.try_extension(trial).await,
            SourceAnswer::Extensions,
        )
    }

    async fn logins(
        &self,
        connection: &mut dyn Connection,
        cluster: ClusterId,
    ) -> Result<SourceAnswer, SourceError> {
        expect_claim(connection, cluster).await?;
        let logins = match &self.auth_query {
            Some(query) => query.logins(connection, &self.runtime).await?,
            None => None,
        };
        Ok(logins.map_or(SourceAnswer::Done, |own| {
            SourceAnswer::Logins(Box::new(own))
        }))
    }

    async fn open_view_snapshot(
        &self,
        mut schema: Arc<Schema>,
    ) -> Result<SourceAnswer, SourceError> {
        // Without its query, a materialized view is read like a table.
        Arc::make_mut(&mut schema).views.clear();
        let request = SnapshotRequest {
            schema,
            fingerprint: None,
            has_position: false,
        };
        let (snapshot, _) = Snapshot::open(&*self.engine, &request, &self.runtime).await?;
        let id = self.view_snapshot.lock().await.insert(snapshot).id;
        Ok(SourceAnswer::Snapshot(id, None))
    }

    async fn slot_of(&self, snapshot: u64) -> &Mutex<Option<Snapshot>> {
        let of_views = self
            .view_snapshot
            .lock()
            .await
            .as_ref()
            .map(|snapshot| snapshot.id);
        if of_views == Some(snapshot) {
            &self.view_snapshot
        } else {
            &self.snapshot
        }
    }

    async fn inventory(&self, names: &[ObjectName]) -> Result<Inventory, StorageError> {
        let mut connection = self.connection().await?;
        let inventory = connection.inventory(names).await?;
        // A mirror's file may be replaced, and an idle connection would keep the old file open.
        if self.engine.kind() != EngineKind::Sqlite {
            self.keep(connection);
        }
        Ok(inventory)
    }

    /// Records whether a mirror may move its owner's objects aside. A source never does.
    async fn allow_replace(&self, is_allowed: bool) -> Result<(), StorageError> {
        let mut connection = self.engine.connect(&self.runtime).await?;
        if claim_of(&mut *connection).await?.is_some() {
            return Ok(());
        }
        ownership::allow_replace(&mut *connection, is_allowed).await
    }

    /// Lets the next copy overwrite tables.
    async fn allow(
        &self,
        connection: &mut dyn Connection,
        cluster: ClusterId,
        tables: Overwritable,
    ) -> Result<SourceAnswer, SourceError> {
        expect_claim(connection, cluster).await?;
        *self.may_repair.lock() = tables;
        Ok(SourceAnswer::Done)
    }

    async fn answer_in(
        &self,
        connection: &mut dyn Connection,
        cluster: ClusterId,
        request: SourceRequest,
    ) -> Result<SourceAnswer, SourceError> {
        Ok(match request {
            SourceRequest::Examine(scope) => self.examine(connection, &scope).await?,
            SourceRequest::Claim { write_to } => {
                self.take_claim(connection, cluster, &write_to).await?;
                SourceAnswer::Done
            }
            SourceRequest::Enlist { write_to } => {
                self.take_claim(connection, cluster, &write_to).await?;
                self.switch(connection).enlist().await?;
                SourceAnswer::Done
            }
            SourceRequest::AllowRepair => {
                self.allow(connection, cluster, Overwritable::All).await?
            }
            SourceRequest::AllowRefill(tables) => {
                let tables = Overwritable::Only(tables);
                self.allow(connection, cluster, tables).await?
            }
            SourceRequest::CheckDrift => match drift::find(connection).await? {
                Some(change) => return Err(SourceError::Refused(change)),
                None => SourceAnswer::Done,
            },
            SourceRequest::CheckUnrestored(index) => {
                expect_claim(connection, cluster).await?;
                check_unrestored(connection, index).await?
            }
            SourceRequest::Poll => SourceAnswer::Polled(capture::poll(connection).await?),
            SourceRequest::Published => SourceAnswer::Published(connection.published().await?),
            SourceRequest::Originals(schema) => originals(connection, &schema).await?,
            SourceRequest::Creation(schema) => creation(connection, &schema).await?,
            SourceRequest::RestoreLosses(schemas) => restore_losses(connection, &schemas).await?,
            SourceRequest::ProbeLock(probe) => locks::probe(connection, &probe).await?,
            SourceRequest::Logins => self.logins(connection, cluster).await?,
            SourceRequest::Statistics => statistics(connection).await?,
            SourceRequest::Marker => SourceAnswer::Position(connection.marker().await?),
            SourceRequest::Counters(counters) => {
                SourceAnswer::Counters(connection.counters(&counters).await?)
            }
            SourceRequest::Accept {
                schema,
                changes,
                has_written,
            } => {
                in_place::accept(connection, self.database, &schema, &changes, has_written).await?;
                SourceAnswer::Done
            }
            SourceRequest::Switch(number, step) => {
                let _alone = self.switching.lock().await;
                expect_claim(connection, cluster).await?;
                if matches!(step, SwitchStep::OpenFence | SwitchStep::Adopt { .. }) {
                    *self.may_repair.lock() = Overwritable::Nothing;
                }
                if matches!(step, SwitchStep::UnfenceArriving(_)) {
                    // The snapshot of an interrupted import would keep its locks on the tables.
                    *self.snapshot.lock().await = None;
                }
                let ends_stream = matches!(step, SwitchStep::StopCapture);
                let answer = self.switch(connection).step(number, step).await?;
                if ends_stream {
                    *self.stream.lock().await = None;
                }
                answer
            }
            _ => {
                return Err(SourceError::Failed(
                    "the request needs no connection".to_owned(),
                ));
            }
        })
    }

    async fn examine(
        &self,
        connection: &mut dyn Connection,
        scope: &Scope,
    ) -> Result<SourceAnswer, SourceError> {
        // An interrupted import may have left it open, and its lock would block a refresh.
        *self.view_snapshot.lock().await = None;
        let mut examined = connection.examine(scope, self.planner).await?;
        if let Some(review) = self.review {
            review(&mut examined);
        }
        let conflict = shard_tables::conflict(connection, &scope.chosen).await?;
        examined.definitions.report.refusals.extend(conflict);
        // The agent has outlived a release, and only its start asks for this consent.
        for finding in connection.first_table_findings().await? {
            let refusal = format!("{finding}. Restart the agent to accept that.");
            examined.definitions.report.refusals.push(refusal);
        }
        Ok(SourceAnswer::Examined(Box::new(examined.definitions)))
    }

    async fn take_claim(
        &self,
        connection: &mut dyn Connection,
        cluster: ClusterId,
        write_to: &str,
    ) -> Result<(), SourceError> {
        let _alone = self.switching.lock().await;
        if claim_of(connection).await?.is_none() {
            connection.enter().await?;
            let claim = Claim {
                cluster,
                is_ended: false,
            };
            state::create(connection, claim, self.database, write_to).await?;
        }
        self.is_claimed.store(true, Ordering::Relaxed);
        expect_claim(connection, cluster).await
    }

    fn switch<'a>(&'a self, connection: &'a mut dyn Connection) -> Switch<'a> {
        Switch {
            connection,
            engine: &*self.engine,
            runtime: &self.runtime,
        }
    }

    /// Ends the database's part in a data cluster, and removes all that pyql has stored in it.
    /// Sequences continue at these positions if the tables are a replica.
    pub async fn release(&self, values: &SequenceValues) -> Result<(), SourceError> {
        let _alone = self.switching.lock().await;
        self.close().await;
        let mut connection = self.engine.connect(&self.runtime).await?;
        if let Some(claim) = claim_of(&mut *connection).await? {
            self.switch(&mut *connection).release(claim, values).await?;
        }
        self.is_claimed.store(false, Ordering::Relaxed);
        Ok(connection.forget_identity().await?)
    }

    /// Brings the agent's memory up to date, if the database is a source.
    pub async fn remember(&self, memory: &SavedSchema) -> Result<(), StorageError> {
        if self.is_claimed.load(Ordering::Relaxed) {
            let mut connection = self.connection().await?;
            memory.update(&mut *connection, &self.runtime).await?;
            self.keep(connection);
        }
        Ok(())
    }

    /// Whether [`SourceRequest::LeaveNoTrace`] was asked since the last call.
    pub fn take_leaves_no_trace(&self) -> bool {
        self.leaves_no_trace.swap(false, Ordering::Relaxed)
    }

    /// Does what must not wait for a leader: closes what it has abandoned, finishes an interrupted
    /// release, and keeps the server's log from filling its disk. Fails with [`SourceError::Lost`] if the
    /// source was emptied.
    pub async fn tend(&self) -> Result<(), SourceError> {
        let asked = *self.asked.lock();
        // A leader that waits for a long step still needs its stream afterwards.
        if self.runtime.now().since(asked) > IDLE_MAX && self.switching.try_lock().is_ok() {
            self.close().await;
        }
        if !self.is_claimed.load(Ordering::Relaxed) {
            return Ok(());
        }
        let mut connection = self.connection().await?;
        let Some(claim) = claim_of(&mut *connection).await? else {
            return Err(SourceError::Lost("pyql's own tables are gone".to_owned()));
        };
        if claim.is_ended {
            return self.release(&SequenceValues::default()).await;
        }
        capture::limit_backlog(&mut *connection, self.retained_bytes_max).await?;
        self.keep(connection);
        Ok(())
    }

    /// Closes the connections, except for a snapshot's that is being read.
    pub async fn close(&self) {
        self.pool.lock().clear();
        *self.stream.lock().await = None;
        for slot in [&self.snapshot, &self.view_snapshot] {
            if let Ok(mut snapshot) = slot.try_lock() {
                *snapshot = None;
            }
        }
    }

    async fn connection(&self) -> Result<Box<dyn Connection>, StorageError> {
        let pooled = {
            let mut pool = self.pool.lock();
            pool.retain(|(connection, since)| {
                !connection.is_closed() && self.runtime.now().since(*since) < POOLED_MAX
            });
            pool.pop()
        };
        match pooled {
            Some((connection, _)) => Ok(connection),
            None => self.engine.connect(&self.runtime).await,
        }
    }

    fn keep(&self, connection: Box<dyn Connection>) {
        let mut pool = self.pool.lock();
        if pool.len() < POOL_MAX {
            pool.push((connection, self.runtime.now()));
        }
    }
}

async fn statistics(connection: &mut dyn Connection) -> Result<SourceAnswer, StorageError> {
    let statistics = connection.statistics().await?;
    Ok(statistics.map_or(SourceAnswer::Done, SourceAnswer::Statistics))
}

/// Fails unless the source has this version of the schema. After a restart, it may still lack it.
async fn expect_schema(
    connection: &mut dyn Connection,
    schema: &Schema,
) -> Result<(), SourceError> {
    let position = state::get::<LogPosition>(connection, state::entry::POSITION).await?;
    if position.is_none_or(|(_, position)| position.schema != schema.version) {
        return Err(SourceError::Busy(
            "the source has another version of the schema".to_owned(),
        ));
    }
    Ok(())
}

async fn originals(
    connection: &mut dyn Connection,
    schema: &Schema,
) -> Result<SourceAnswer, SourceError> {
    expect_schema(connection, schema).await?;
    Ok(SourceAnswer::Originals(connection.originals(schema).await?))
}

async fn creation(
    connection: &mut dyn Connection,
    schema: &Schema,
) -> Result<SourceAnswer, SourceError> {
    expect_schema(connection, schema).await?;
    Ok(SourceAnswer::Creation(connection.creation(schema).await?))
}

async fn restore_losses(
    connection: &mut dyn Connection,
    [before, after]: &[Arc<Schema>; 2],
) -> Result<SourceAnswer, SourceError> {
    let found = connection.restore_losses(Restore { before, after }).await?;
    found
        .map(SourceAnswer::Findings)
        .map_err(SourceError::Refused)
}

async fn expect_claim(
    connection: &mut dyn Connection,
    cluster: ClusterId,
) -> Result<(), SourceError> {
    match claim_of(connection).await? {
        Some(claim) if claim.cluster == cluster && !claim.is_ended => Ok(()),
        _ => Err(SourceError::Refused(
            "your database is not the source of this pyql database any more".to_owned(),
        )),
    }
}

/// The answer to a client's statement, which has the server's error if the server has refused it.
fn for_client<T>(
    done: Result<Option<T>, StorageError>,
    answer: impl FnOnce(Result<T, Box<Failure>>) -> SourceAnswer,
) -> Result<SourceAnswer, SourceError> {
    match done {
        Ok(None) => Ok(SourceAnswer::Done),
        Ok(Some(result)) => Ok(answer(Ok(result))),
        Err(StorageError::Locked { reason, .. }) => Err(SourceError::Busy(reason.message)),
        Err(error) => match error.failure() {
            Some(failure) => Ok(answer(Err(Box::new(failure.clone())))),
            None => Err(error.into()),
        },
    }
}
