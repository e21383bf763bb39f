//! A data cluster with simulated replicas, in simulated time.

use std::path::PathBuf;
use std::sync::atomic::Ordering;
use std::time::Duration;

use parking_lot::Mutex;
use pyql_base::error::{Error, Result};
use pyql_catalog::change::SchemaChange;
use pyql_catalog::schema::{Namespace, PrimaryKey, Schema, Table};
use pyql_catalog::source::{Phase, Source};
use pyql_catalog::{EngineKind, ReplicaLocation};
use pyql_endpoint::{
    AgentEndpoint, Apply, ApplyEndpoint, ApplyResult, CopyEndpoint, CopyFile, CopyProgress,
    CopySource, DeliveryContent, Endpoint, Explanation, Fault, FollowerSnapshot, HashRequest,
    LeaseEndpoint, LeaseGrant, LeasedPosition, QueryMode, QueryRows, Read, ReadEndpoint, ReadError,
    ReadLevel, ReadNow, ReplicaPosition, SnapshotId, Stamp, TableHash, VerifyEndpoint,
};
use pyql_engine::index_build::{BuildRequest, BuildState};
use pyql_executor::sizes::SizeEstimate;
use pyql_expression::monitor::Stored;
use pyql_macros::boxed_async;
use pyql_raft::command::Command;
use pyql_raft::command::{Batch, SchemaEntry};
use pyql_raft::{LogConfig, Logs};
use pyql_types::Row;
use pyql_types::difference::{ChangedKeys, Difference};
use pyql_types::id::TransactionId;
use pyql_types::id::{Boot, NodeId, SchemaVersion, TableId, Term, UserId};
use pyql_types::write::Outcome;
use pyql_types::write::{Applied as Done, RowHash, Transaction, Write};

use super::super::*;

pub(super) const CLUSTER: ClusterId = ClusterId(uuid::Uuid::from_u128(100));

const NO_QUERIES: ReadError = ReadError::CannotServe("it answers no queries");

/// The faults of a simulated replica.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct InjectedFaults {
    /// The time that it takes to apply an entry.
    pub(super) slow: Duration,
    /// Its database returns errors.
    pub(super) fails: bool,
    /// It never answers.
    pub(super) silent: bool,
    /// It does not respond while it applies entries.
    pub(super) mute: bool,
    /// Its outcomes differ from those of the others.
    pub(super) lies: bool,
    pub(super) wrong_checksum: bool,
    /// It cannot apply schema changes.
    pub(super) chokes: bool,
    /// The rows in its tables differ from those of the others.
    pub(super) other_rows: bool,
    /// Its tables cannot be read.
    pub(super) unreadable: bool,
    /// Another program has written to it, which it reports after `slow`. A copy ends this fault.
    pub(super) edited: bool,
    /// It is never at the same index as the others.
    pub(super) elsewhere: bool,
    /// It does not confirm that it has given up its lease.
    pub(super) keeps_lease: bool,
}

/// A simulated replica that stores only its position.
pub(super) struct Fake {
    pub(super) runtime: Runtime,
    pub(super) position: Mutex<ReplicaPosition>,
    pub(super) faults: Mutex<InjectedFaults>,
    /// A hash of its rows, which copies contain.
    pub(super) rows: Mutex<u128>,
    /// The deliveries that it was asked to speculatively apply and has not received yet.
    pub(super) speculative: Mutex<Vec<Apply>>,
    /// The number of deliveries that it had speculatively applied.
    pub(super) foreseen: AtomicUsize,
}

impl Fake {
    pub(super) fn new(runtime: &Runtime) -> Arc<Fake> {
        let position = ReplicaPosition {
            incarnation: Incarnation(runtime.random_u64()),
            applied: Index(0),
            durable: Index(0),
            checksum: 0,
            term: Term(0),
            schema: SchemaVersion(0),
            is_damaged: false,
            lacks_unlogged: false,
        };
        Arc::new(Fake {
            runtime: runtime.clone(),
            position: Mutex::new(position),
            faults: Mutex::default(),
            rows: Mutex::default(),
            speculative: Mutex::default(),
            foreseen: AtomicUsize::new(0),
        })
    }

    pub(super) fn inject(&self, faults: InjectedFaults) {
        *self.faults.lock() = faults;
    }

    pub(super) fn take(&self, request: &Apply) -> Result<ApplyResult, Fault> {
        let faults = *self.faults.lock();
        if !request.entries.is_empty() {
            let speculative = self.speculative.lock().pop();
            if speculative.is_some_and(|speculative| request.begins_with(&speculative)) {
                self.foreseen.fetch_add(1, Ordering::Relaxed);
            }
        }
        let mut position = self.position.lock();
        if request.incarnation != position.incarnation {
            return Err(Fault::Incarnation(position.incarnation));
        }
        if request.after != position.applied {
            return Err(Fault::WrongPosition(Box::new(position.clone())));
        }
        let mut outcomes = Vec::new();
        for entry in &request.entries {
            let batch = match &entry.content {
                DeliveryContent::Batch(batch) | DeliveryContent::Chunked(batch, _) => batch,
                DeliveryContent::Schema(change) | DeliveryContent::ChunkedSchema(change, _) => {
                    let id = change.id;
                    let result = Ok(Done::default());
                    outcomes.extend((!entry.reverted).then_some(Outcome { id, result }));
                    continue;
                }
            };
            for transaction in &batch.transactions {
                let rows = if faults.lies { 2 } else { 1 };
                let hash = RowHash(rows.into());
                let result = Ok(Done {
                    rows: vec![rows],
                    hash,
                });
                let id = transaction.id;
                outcomes.push(Outcome { id, result });
            }
            position.checksum += if faults.wrong_checksum { 7 } else { 1 };
        }
        position.applied = request.upto;
        position.durable = request.upto;
        let asks = Stamp(1);
        Ok(ApplyResult {
            overlaps: false,
            readers: None,
            retained_bytes: 0,
            position: position.clone(),
            outcomes,
            asks,
            is_unread: true,
        })
    }
}

impl Endpoint for Fake {
    fn engine(&self) -> EngineKind {
        EngineKind::Sqlite
    }

    fn location(&self) -> String {
        String::new()
    }

    fn agent(&self) -> Option<&dyn AgentEndpoint> {
        None
    }
}

#[boxed_async]
impl ApplyEndpoint for Fake {
    async fn position(&self) -> Result<ReplicaPosition, Fault> {
        let faults = *self.faults.lock();
        if faults.silent || faults.mute {
            std::future::pending::<()>().await;
        }
        if faults.edited {
            self.runtime.sleep(faults.slow).await;
            return Err(Fault::Tampered("it was edited".to_owned()));
        }
        Ok(self.position.lock().clone())
    }

    async fn alive(&self) -> Result<(), Fault> {
        self.position().await.map(|_| ())
    }

    async fn apply(&self, request: Apply) -> Result<ApplyResult, Fault> {
        let faults = *self.faults.lock();
        if faults.silent {
            std::future::pending::<()>().await;
        }
        if faults.fails && !request.entries.is_empty() {
            return Err(Fault::Failed("out of order".to_owned()));
        }
        let changes = request
            .entries
            .iter()
            .find_map(|entry| match &entry.content {
                DeliveryContent::Schema(change) if !entry.reverted => {
                    Some((entry.index, change.id))
                }
                _ => None,
            });
        if faults.chokes
            && let Some((index, transaction)) = changes
        {
            return Err(Fault::Poisoned {
                index,
                transaction,
                message: "it chokes".to_owned(),
                refusal: None,
            });
        }
        if !request.entries.is_empty() {
            self.runtime.sleep(faults.slow).await;
        }
        self.take(&request)
    }

    fn speculate(&self, request: Apply) {
        self.speculative.lock().push(request);
    }

    async fn build_ahead(&self, _: BuildRequest) -> Result<BuildState, Fault> {
        Ok(BuildState::Declined)
    }

    async fn forget_samples(&self) -> Result<(), Fault> {
        Ok(())
    }
}

#[boxed_async]
impl LeaseEndpoint for Fake {
    async fn renew(&self, _grant: Option<LeaseGrant>) -> Result<Stamp, Fault> {
        Err(Fault::Failed("renewing a lease is not offered".to_owned()))
    }

    async fn revoke(&self) -> Result<(), Fault> {
        if self.faults.lock().keeps_lease {
            Err(Fault::Failed("it keeps its lease".to_owned()))
        } else {
            Ok(())
        }
    }

    fn stable_at(&self, _stable: Index) {}
}

#[boxed_async]
impl CopyEndpoint for Fake {
    async fn copy_out(&self, _: Arc<CopyProgress>) -> Result<CopySource, Fault> {
        let position = self.position.lock().clone();
        Ok(CopySource {
            index: position.applied,
            checksum: position.checksum,
            schema: Arc::default(),
            file: CopyFile::borrowed(PathBuf::from(self.rows.lock().to_string())),
            term: None,
        })
    }

    async fn copy_in(
        &self,
        source: CopySource,
        _: Arc<CopyProgress>,
    ) -> Result<ReplicaPosition, Fault> {
        let mut position = self.position.lock();
        position.incarnation = Incarnation(self.runtime.random_u64());
        position.applied = source.index;
        position.durable = source.index;
        position.checksum = source.checksum;
        let rows = source
            .file
            .path()
            .to_str()
            .and_then(|rows| rows.parse().ok());
        *self.rows.lock() = rows.expect("the copy is a fake's");
        self.faults.lock().edited = false;
        Ok(position.clone())
    }

    async fn convert_file(&self, _: Arc<CopyProgress>) -> Result<(), Fault> {
        Ok(())
    }

    async fn restore_deleted(&self) -> Result<ReplicaPosition, Fault> {
        Err(Fault::Failed("nothing is left of the file".to_owned()))
    }

    async fn save_differences(&self, _: &CopySource, _: ChangedKeys) -> Result<u64, Fault> {
        Ok(0)
    }

    fn saved_rows(&self) -> Vec<Difference> {
        Vec::new()
    }
}

#[boxed_async]
impl VerifyEndpoint for Fake {
    async fn check(&self) -> Result<(), Fault> {
        Ok(())
    }

    async fn table_hash(&self, _: HashRequest) -> Result<TableHash, Fault> {
        let faults = *self.faults.lock();
        if faults.elsewhere {
            return Err(Fault::WrongPosition(Box::new(self.position.lock().clone())));
        }
        if faults.unreadable {
            return Err(Fault::Tampered("it is malformed".to_owned()));
        }
        Ok(TableHash {
            rows: 1,
            hash: *self.rows.lock() + u128::from(faults.other_rows),
            last: None,
        })
    }
}

#[boxed_async]
impl ReadEndpoint for Fake {
    fn queries(&self) -> QueryMode {
        QueryMode::Run
    }

    fn incarnation(&self) -> Option<Incarnation> {
        None
    }

    fn log_at_grant(&self) -> Index {
        Index(0)
    }

    fn leased_position(&self) -> Option<LeasedPosition> {
        None
    }

    async fn read(&self, _request: Read) -> Result<QueryRows, ReadError> {
        Err(NO_QUERIES)
    }

    fn read_now(&self, _request: &ReadNow<'_>) -> Option<Vec<Row>> {
        None
    }

    async fn explain(&self, _request: Read) -> Result<Explanation> {
        Err(Error::unsupported("a query on this replica"))
    }

    async fn open_snapshot(
        &self,
        _level: ReadLevel,
        _incarnation: Incarnation,
        _schema: SchemaVersion,
        _user: Option<UserId>,
    ) -> Result<(SnapshotId, Index), ReadError> {
        Err(NO_QUERIES)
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
        _: FollowerSnapshot,
    ) -> Result<(SnapshotId, Arc<Schema>), ReadError> {
        Err(NO_QUERIES)
    }

    async fn close_snapshot(&self, _snapshot: SnapshotId) {}

    fn retained_bytes(&self) -> u64 {
        0
    }

    fn measure(&self, _: &Schema, _: Stored) -> Option<Result<SizeEstimate>> {
        None
    }
}

pub(super) struct Bench {
    pub(super) runtime: Runtime,
    pub(super) replicas: Arc<Replicas>,
    pub(super) fakes: Vec<Arc<Fake>>,
    pub(super) written: u64,
    pub(super) _directory: tempfile::TempDir,
}

impl Bench {
    /// Starts a data cluster with `count` replicas that are all in sync.
    pub(super) async fn start(runtime: Runtime, count: usize, proves: bool) -> Bench {
        let directory = tempfile::tempdir().expect("a directory can be made");
        let logs = Logs::open(LogConfig::alone(directory.path()), runtime.clone()).await;
        let logs = logs.expect("a log opens");
        let log = logs
            .lead_cluster(CLUSTER, count as u32)
            .await
            .expect("it leads");
        let node = log.node();
        let boot = log.node.boot();
        let opened = log.propose(Command::Fence { node, boot }).await;
        let leadership = LeadershipProof::new(runtime.clone(), opened.expect("it leads").index);
        let tasks = TaskSet::new(&runtime);
        if proves {
            let leadership = leadership.clone();
            let log = log.clone();
            tasks.spawn("prove", async move {
                leadership.prove(&log, &Default::default()).await
            });
        }
        let metrics = Arc::default();
        let replicas = Replicas::new(
            runtime.clone(),
            log,
            CLUSTER,
            Some(leadership),
            metrics,
            tasks,
        );
        let fakes: Vec<Arc<Fake>> = (0..count).map(|_| Fake::new(&runtime)).collect();
        let definition = replicas.definition().expect("it was made");
        for (id, fake) in definition.replicas.keys().zip(&fakes) {
            fake.position.lock().applied = definition.created_at;
            replicas.add(*id, fake.clone());
        }
        let mut bench = Bench {
            runtime,
            replicas,
            fakes,
            written: 0,
            _directory: directory,
        };
        bench.write().await;
        bench
    }

    /// Adds a new replica.
    pub(super) async fn add(&mut self) -> Arc<Fake> {
        let command = Command::AddReplica {
            cluster: CLUSTER,
            id: ReplicaId(self.fakes.len() as u64),
            endpoint: uuid::Uuid::from_u128(50),
            location: ReplicaLocation::Embedded(NodeId(1)),
            is_imported: false,
        };
        let added = self.replicas.log.propose(command).await;
        added
            .expect("it leads")
            .answer
            .check()
            .expect("it is agreed");
        let definition = self.replicas.definition().expect("it is there");
        let id = definition.replicas.keys().max().expect("it was added");
        let fake = Fake::new(&self.runtime);
        self.replicas.add(*id, fake.clone());
        self.fakes.push(fake.clone());
        fake
    }

    /// Writes, and returns the duration and the result that the client gets.
    pub(super) async fn write(&mut self) -> (Duration, Vec<u64>) {
        let began = self.runtime.now();
        let decided = self.log_write().await;
        let limit = Duration::from_secs(60);
        let decided = self.runtime.timeout(limit, decided).await;
        let (_, outcome) = decided.expect("it ends").expect("it is answered");
        let rows = outcome.result.map(|done| done.rows).unwrap_or_default();
        (self.runtime.now().since(began), rows)
    }

    pub(super) fn next_id(&mut self) -> TransactionId {
        self.written += 1;
        TransactionId {
            node: NodeId(1),
            boot: Boot(1),
            number: self.written,
        }
    }

    /// Logs a write without waiting for its outcome.
    pub(super) async fn log_write(&mut self) -> tokio::sync::oneshot::Receiver<Decided> {
        self.log_writes(vec![Write::EndOfStatement]).await
    }

    /// Like [`Bench::log_write`], for these writes.
    pub(super) async fn log_writes(
        &mut self,
        writes: Vec<Write>,
    ) -> tokio::sync::oneshot::Receiver<Decided> {
        let id = self.next_id();
        let decided = self.replicas.acks.register(id, self.replicas.runtime.now());
        let definition = self.replicas.definition().expect("it is there");
        let batch = Batch {
            cluster: CLUSTER,
            schema: definition.schema.version,
            transactions: vec![Transaction { id, writes }],
            sequence_values: Vec::new(),
            settled: self.replicas.acks.settled(),
            idempotency_records: Vec::new(),
            chunks: None,
        };
        let command = Command::Batch(Arc::new(batch));
        self.replicas
            .log
            .propose(command)
            .await
            .expect("it is logged");
        decided
    }

    /// Logs a schema change and waits for its outcome.
    pub(super) async fn change(&mut self, changes: Vec<SchemaChange>) -> Outcome {
        let id = self.next_id();
        let decided = self.replicas.acks.register(id, self.replicas.runtime.now());
        let definition = self.replicas.definition().expect("it is there");
        let change = SchemaEntry {
            cluster: CLUSTER,
            id,
            before: definition.schema.version,
            changes,
            writes: Vec::new(),
            then: Vec::new(),
            sequence_values: Vec::new(),
            settled: None,
            idempotency_records: Vec::new(),
            chunks: None,
        };
        let command = Command::Schema(Arc::new(change));
        let logged = self.replicas.log.propose(command).await;
        assert_eq!(logged.expect("it is logged").answer.refused, None);
        let limit = Duration::from_secs(60);
        let decided = self.runtime.timeout(limit, decided).await;
        let (_, outcome) = decided.expect("it ends").expect("it is answered");
        outcome
    }

    pub(super) async fn make_table(&mut self) {
        let table = Table {
            id: TableId(16384),
            namespace: Namespace::Public,
            name: "t".to_owned(),
            columns: Vec::new(),
            next_column: 1,
            key: PrimaryKey::None,
            indexes: Vec::new(),
            foreign_keys: Vec::new(),
            checks: Vec::new(),
            is_stored_by_id: false,
        };
        let made = self.change(vec![SchemaChange::CreateTable(table)]).await;
        assert!(made.result.is_ok());
    }

    /// Makes a replica the serving source of the data cluster.
    pub(super) async fn make_source(&mut self, id: ReplicaId) {
        let source = Source {
            database: self.replicas.replica(id).expect("it exists").endpoint,
            phase: Phase::Serving,
            number: 1,
            location: String::new(),
            has_stream: false,
            chosen: Vec::new(),
            automatic: None,
            imported: Default::default(),
            progress_table: None,
            verification: None,
            is_restoring: false,
            carried: Default::default(),
            share: Default::default(),
        };
        let change = SchemaChange::Source(Some(Arc::new(source)));
        assert!(self.change(vec![change]).await.result.is_ok());
    }

    pub(super) fn states(&self) -> Vec<ReplicaState> {
        let definition = self.replicas.definition().expect("it is there");
        definition
            .replicas
            .values()
            .map(|replica| replica.state)
            .collect()
    }

    pub(super) async fn await_all_in_sync(&self) {
        for _ in 0..200 {
            if self
                .states()
                .iter()
                .all(|state| *state == ReplicaState::InSync)
            {
                return;
            }
            self.runtime.sleep(Duration::from_millis(50)).await;
        }
        panic!("not in sync: {:?}", self.states());
    }

    pub(super) async fn settle(&self) {
        self.runtime.sleep(Duration::from_millis(500)).await;
    }
}

pub(super) fn simulate(count: usize, test: impl AsyncFnOnce(&mut Bench)) {
    let runtime = Runtime::simulated(7);
    let run = async {
        let mut bench = Bench::start(runtime.clone(), count, true).await;
        bench.settle().await;
        test(&mut bench).await;
    };
    runtime.block_on(run).expect("it runs");
}
