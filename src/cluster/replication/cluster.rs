//! An open data cluster: its replicas, sequencer, locks, sequence values, prepared transactions
//! and storage quota.

use std::collections::{HashMap, VecDeque};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use parking_lot::Mutex;
use pyql_base::error::Result;
use pyql_base::runtime::{Runtime, TaskSet};
use pyql_catalog::schema::{Schema, Table};
use pyql_catalog::{Cluster, ClusterState, ReplicaLocation};
use pyql_expression::context::Context;
use pyql_expression::monitor::Stored;
use pyql_plan::Plan;
use pyql_plan::constraints::Rules;
use pyql_plan::constraints::entry_size::EntryLimit;
use pyql_raft::Log;
use pyql_rpc::Peers;
use pyql_transaction::advisory::AdvisoryLocks;
use pyql_transaction::error::{StatementError, dropped};
use pyql_transaction::lock::LockManager;
use pyql_transaction::notifications::Channels;
use pyql_transaction::sequence::SequenceAllocator;
use pyql_transaction::storage::Measurement;
use pyql_transaction::{ClusterServices, ScratchSpace};
use pyql_types::datetime::UNIX_EPOCH;
use pyql_types::id::{Boot, ClusterId, NodeId, SchemaVersion, TableId, TransactionId};
use pyql_types::write::Write;

use super::prepared::PreparedOwners;
use super::read_times::ReadTimes;
use super::schema_job::SchemaJob;
use super::sequencer::Sequencer;
use super::statistics::Statistics;
use crate::replica::Replicas;
use crate::transaction::exported::ExportedSnapshots;

/// The state that a node keeps for a data cluster. A follower uses it only for reads.
pub struct DataCluster {
    /// For work outside the runtime's threads that must wait for a replica. A simulation has none.
    pub threads: Option<tokio::runtime::Handle>,
    /// The id in the catalog.
    pub id: ClusterId,
    /// The node's clock, timers and blocking threads.
    pub runtime: Runtime,
    /// The data cluster's Raft log.
    pub log: Arc<Log>,
    /// The replicas that this node delivers to or reads from.
    pub replicas: Arc<Replicas>,
    /// Validates commits and appends them to the log.
    pub sequencer: Sequencer,
    /// The row and table locks of all transactions.
    pub locks: Arc<LockManager>,
    /// The locks of `pg_advisory_lock` and related functions.
    pub advisory: AdvisoryLocks,
    pub(crate) exported: ExportedSnapshots,
    /// The sessions that LISTEN, and the notifications on their way to them.
    pub channels: Channels,
    /// The locks that prepared transactions keep.
    pub prepared: PreparedOwners,
    /// The counters of the `pg_stat` views.
    pub statistics: Statistics,
    /// The progress of a long schema change.
    pub schema_job: SchemaJob,
    /// How long queries take on each replica, for routing.
    pub read_times: Arc<ReadTimes>,
    /// The next value of `txid_current()`.
    transaction_number: AtomicU64,
    /// Hands out the values of `nextval`.
    pub allocator: Arc<SequenceAllocator>,
    /// The source of transaction ids, which all data clusters of the node share.
    pub ids: Arc<TransactionIds>,
    /// Where and when rows are spilled to disk.
    pub space: Arc<ScratchSpace>,
    /// The other nodes; `None` if this one works alone.
    pub peers: Option<Arc<Peers>>,
    /// Owns tasks that wait for an outcome after the client has gone.
    pub tasks: TaskSet,
    /// The definition of the system cluster, which has no replicas and is not
    /// in the log. `None` for all other data clusters.
    system: Option<Arc<ClusterState>>,
    rules: Mutex<HashMap<TableId, (SchemaVersion, Arc<Rules>)>>,
    drafts: AtomicU64,
    /// The most recent schemas that statements used, oldest first, and the
    /// version of the last one.
    schemas: Mutex<VecDeque<Arc<Schema>>>,
    newest_schema: AtomicU64,
    entry_limit: Arc<EntryLimit>,
}

/// The first schema version for uncommitted schemas of open transactions. Each is used only once,
/// so that a plan or cache entry for a schema that was rolled back is never used for a later one.
const DRAFTS: u64 = 1 << 63;

/// The values of `txid_current()` that are reserved for each index of the log.
const NUMBERS_PER_ENTRY: u64 = 1 << 24;

/// The number of recent schemas that are kept for reads on replicas that are
/// behind.
const SCHEMAS_MAX: usize = 4;

/// Assigns transaction ids at the time when a transaction goes to the log. An
/// open transaction has no id yet, because the log remembers ids only for a
/// limited number of entries.
pub struct TransactionIds {
    node: NodeId,
    boot: Boot,
    next: AtomicU64,
}

impl TransactionIds {
    /// Begins at 1. `boot` distinguishes the ids from those before the node's restart.
    pub fn new(node: NodeId, boot: Boot) -> TransactionIds {
        TransactionIds {
            node,
            boot,
            next: AtomicU64::new(1),
        }
    }

    /// Returns an id that no node has used.
    pub fn next(&self) -> TransactionId {
        TransactionId {
            node: self.node,
            boot: self.boot,
            number: self.next.fetch_add(1, Ordering::Relaxed),
        }
    }
}

impl DataCluster {
    /// Opens a data cluster and starts its sequencer in `tasks`.
    pub fn new(
        replicas: Arc<Replicas>,
        definition: &Arc<ClusterState>,
        ids: Arc<TransactionIds>,
        space: Arc<ScratchSpace>,
        peers: Option<Arc<Peers>>,
        tasks: TaskSet,
    ) -> Arc<DataCluster> {
        let runtime = replicas.runtime.clone();
        let log = replicas.log.clone();
        let sequence_values = definition.sequence_values_with_dropped();
        let allocator = Arc::new(SequenceAllocator::new(&sequence_values));
        let id = definition.id;
        let is_system = log.cluster_id().is_none();
        let locks = Arc::<LockManager>::default();
        let sequencer = Sequencer::start(replicas.clone(), allocator.clone(), &locks, id, &tasks);
        let cluster = DataCluster {
            threads: tokio::runtime::Handle::try_current().ok(),
            id,
            statistics: Statistics::new(runtime.unix_micros() + UNIX_EPOCH),
            schema_job: SchemaJob::default(),
            read_times: Arc::default(),
            runtime,
            log,
            replicas,
            sequencer,
            exported: ExportedSnapshots::default(),
            advisory: AdvisoryLocks::new(locks.clone()),
            locks,
            channels: Channels::default(),
            prepared: PreparedOwners::default(),
            transaction_number: AtomicU64::new(0),
            allocator,
            ids,
            space,
            peers,
            tasks,
            rules: Mutex::default(),
            drafts: AtomicU64::new(DRAFTS),
            schemas: Mutex::default(),
            newest_schema: AtomicU64::new(0),
            entry_limit: Arc::default(),
            system: is_system.then(|| definition.clone()),
        };
        cluster.note_engines(definition);
        let cluster = Arc::new(cluster);
        let _ = cluster.replicas.data_cluster.set(Arc::downgrade(&cluster));
        cluster
    }

    /// Records which engines the data cluster's replicas use.
    pub fn note_engines(&self, definition: &ClusterState) {
        let replicas = definition.replicas.values();
        self.entry_limit.set(replicas.map(|replica| replica.engine));
    }

    /// Measures the replica's file if the data cluster has changed. If that fails, the estimates
    /// remain in use.
    pub async fn measure_storage(self: &Arc<Self>) {
        let Some(definition) = self.replicas.definition() else {
            return;
        };
        let storage = &self.sequencer.storage;
        let mut measured = storage.measured();
        // This is read first, so that a commit in between counts twice rather than not at all.
        let prepared_bytes = self.log.with_signals(|signals| signals.prepared.growth());
        storage.await_measurement();
        if definition.last_write > definition.created_at
            && measured.is_outdated(definition.last_write, definition.replicas.values())
        {
            let at = self.replicas.stable();
            let own = self.clone();
            let sizes = move || {
                let all = [Stored::Database(own.id.oid()), Stored::FreePages];
                all.map(|stored| own.replicas.measure(stored))
            };
            let here = ReplicaLocation::Embedded(self.log.node());
            let mut replicas = definition.replicas.values();
            let is_stored_here = replicas.any(|replica| replica.location == here);
            match self.runtime.blocking(sizes).await {
                [Ok(Some(file)), Ok(Some(free))] => {
                    measured.is_changing = measured.at != at || measured.free_bytes != free.bytes;
                    measured.at = at;
                    measured.file_bytes = file.bytes;
                    measured.free_bytes = free.bytes;
                }
                // The leader keeps no replica, so the rows take none of its disk.
                [Ok(None), _] if !is_stored_here => measured.at = at,
                // The replica here is out of sync or cannot be read.
                _ => {}
            }
        }
        // The last report of a lost node must not block writes.
        let handles = definition
            .in_sync()
            .filter_map(|replica| self.replicas.handle(replica.id));
        let retained = handles.map(|handle| handle.endpoint.retained_bytes());
        storage.record(Measurement {
            prepared_bytes,
            retained_bytes: retained.max().unwrap_or(0),
            ..measured
        });
    }

    /// Whether this is the system cluster, which shows system relations and has
    /// no tables.
    pub fn is_system(&self) -> bool {
        self.system.is_some()
    }

    /// Whether a query is answered from memory without a replica.
    pub fn is_read_in_memory(&self, plan: &Plan) -> bool {
        plan.system || self.is_system()
    }

    /// Returns the data cluster's entry in the directory. Fails with 57P04 if it was dropped.
    pub fn entry(&self) -> Result<Arc<Cluster>> {
        let entry = self.log.node.with_catalog(|catalog| match &self.system {
            Some(_) => catalog.system_definition().map(Arc::new),
            None => catalog.cluster(self.id).cloned(),
        });
        entry.ok_or_else(dropped)
    }

    /// Returns the data cluster's state in its own log. Fails with 57P04
    /// if it was dropped.
    pub fn definition(&self) -> Result<Arc<ClusterState>> {
        let system = self.system.clone();
        let found = system.or_else(|| self.replicas.definition());
        let definition = found.ok_or_else(dropped)?;
        self.remember(&definition.schema);
        Ok(definition)
    }

    /// Fails if the triggers or privileges of a table are no longer those of a plan. A write that
    /// has waited for the transaction that changed them must obey the new ones.
    pub fn check_planned(&self, planned: &Schema, table: TableId) -> Result<(), StatementError> {
        let now = &self.definition()?.schema;
        let holds = now.version == planned.version
            || table.is_temporary()
            || now.has_same_triggers(planned, table)
                && now.privileges_of(table.0) == planned.privileges_of(table.0);
        if holds {
            Ok(())
        } else {
            Err(StatementError::Replan)
        }
    }

    fn remember(&self, schema: &Arc<Schema>) {
        let version = schema.version.0;
        if self.newest_schema.fetch_max(version, Ordering::Relaxed) >= version {
            return;
        }
        let mut schemas = self.schemas.lock();
        schemas.push_back(schema.clone());
        if schemas.len() > SCHEMAS_MAX {
            schemas.pop_front();
        }
    }

    /// Returns an earlier schema, which replicas may still have, if it was used
    /// not long ago.
    pub fn earlier_schema(&self, version: SchemaVersion) -> Option<Arc<Schema>> {
        let schemas = self.schemas.lock();
        schemas
            .iter()
            .find(|schema| schema.version == version)
            .cloned()
    }

    /// Returns the version of the data cluster's schema. Fails with 57P04 if the
    /// data cluster was dropped.
    pub fn schema_version(&self) -> Result<SchemaVersion> {
        let version = |cluster: &Arc<ClusterState>| cluster.schema.version;
        let own = self.system.as_ref().map(version);
        own.or_else(|| self.log.with_cluster(version))
            .ok_or_else(dropped)
    }

    /// Returns a new value for `txid_current()`. A later leader begins at a later index of
    /// the log, and so with larger values.
    pub fn transaction_number(&self) -> i64 {
        let least = self.log.applied().borrow().0 * NUMBERS_PER_ENTRY;
        self.transaction_number.fetch_max(least, Ordering::Relaxed);
        self.transaction_number.fetch_add(1, Ordering::Relaxed) as i64
    }

    /// Returns a new version for a schema that only its transaction can see.
    pub fn draft_version(&self) -> SchemaVersion {
        SchemaVersion(self.drafts.fetch_add(1, Ordering::Relaxed))
    }

    /// Returns the compiled constraints of a table at a schema version.
    pub fn rules(
        &self,
        schema: &Arc<Schema>,
        table: &Arc<Table>,
        context: &Arc<Context>,
    ) -> Result<Arc<Rules>> {
        let earlier = self.rules.lock().get(&table.id).cloned();
        if let Some((version, rules)) = &earlier
            && *version == schema.version
        {
            return Ok(rules.clone());
        }
        let earlier = earlier.as_ref().map(|(_, rules)| &**rules);
        let rules = Arc::new(Rules::compile(
            schema,
            table,
            context,
            earlier,
            &self.entry_limit,
        )?);
        let mut cached = self.rules.lock();
        if cached.len() > 2 * schema.tables.len() {
            cached.retain(|table, _| schema.table(*table).is_some());
        }
        cached.insert(table.id, (schema.version, rules.clone()));
        Ok(rules)
    }
}

impl ClusterServices for DataCluster {
    fn id(&self) -> ClusterId {
        self.id
    }

    fn runtime(&self) -> &Runtime {
        &self.runtime
    }

    fn tasks(&self) -> &TaskSet {
        &self.tasks
    }

    fn log(&self) -> &Arc<Log> {
        &self.log
    }

    fn space(&self) -> &ScratchSpace {
        &self.space
    }

    fn next_transaction_id(&self) -> TransactionId {
        self.ids.next()
    }

    fn draft_version(&self) -> SchemaVersion {
        DataCluster::draft_version(self)
    }

    fn count_rows(&self, writes: &[Write]) {
        self.statistics.count_rows(writes);
    }
}
