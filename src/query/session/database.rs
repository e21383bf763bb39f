//! A session's state in its data cluster: temporary objects, sequence values, and the last log
//! index that it has seen. None of it is valid in another data cluster.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use pyql_base::error::Result;
use pyql_base::limits::Limits;
use pyql_catalog::schema::Schema;
use pyql_catalog::{Cluster, ClusterState};
use pyql_endpoint::RunningGuard;
use pyql_replication::cluster::DataCluster;
use pyql_transaction::sequence::{LastValues, OwnSequences, SessionSequences};
use pyql_transaction::temporary::Temporary;
use pyql_types::id::{Index, SchemaVersion};

use crate::import_filter::ImportFilter;

/// A session's connection to one data cluster.
pub struct SessionDatabase {
    cluster: Arc<DataCluster>,
    /// The name under which the user sees the data cluster.
    name: Arc<str>,
    /// The name that the client has asked for. Unlike `name`, it shows whether the client has
    /// named the owner. A session that continues after a failover knows only `name`.
    pub(crate) requested_name: Arc<str>,
    temporary: Arc<Temporary>,
    /// Whether the session had temporary objects at the last
    /// [`SessionDatabase::take_temporary_changed`].
    had_temporary: bool,
    /// The values for `currval` and `lastval`.
    last_values: Arc<LastValues>,
    /// Whether the running statement has changed a sequence and this is not logged yet.
    used_sequence: Arc<AtomicBool>,
    /// The last log entry that the session has seen, for reads with `session` consistency.
    seen: Index,
    hiding: ImportFilter,
}

impl SessionDatabase {
    pub(crate) fn new(cluster: Arc<DataCluster>, name: Arc<str>, limits: &Arc<Limits>) -> Self {
        SessionDatabase {
            temporary: Arc::new(Temporary::new(cluster.clone(), limits, pyql_planner::plan)),
            had_temporary: false,
            cluster,
            requested_name: name.clone(),
            name,
            last_values: Arc::default(),
            used_sequence: Arc::default(),
            seen: Index(0),
            hiding: ImportFilter::default(),
        }
    }

    pub(crate) fn cluster(&self) -> &Arc<DataCluster> {
        &self.cluster
    }

    pub(crate) fn name(&self) -> &Arc<str> {
        &self.name
    }

    pub(crate) fn rename(&mut self, name: Arc<str>) {
        self.name = name;
    }

    /// Returns the data cluster's entry in the directory.
    pub fn entry(&self) -> Result<Arc<Cluster>> {
        self.cluster.entry()
    }

    /// Returns the data cluster's state in its own log.
    pub fn definition(&self) -> Result<Arc<ClusterState>> {
        self.cluster.definition()
    }

    /// Returns the schema with the temporary objects. `changed` is the schema of an open
    /// transaction that has changed it.
    pub(crate) fn schema(&self, changed: Option<Arc<Schema>>) -> Result<Arc<Schema>> {
        Ok(self.temporary.over(match changed {
            Some(schema) => schema,
            None => self.cluster.definition()?.schema.clone(),
        }))
    }

    /// Returns the version of [`SessionDatabase::schema`], which is cheaper than the schema.
    pub(crate) fn schema_version(&self, changed: Option<Arc<Schema>>) -> Result<SchemaVersion> {
        match changed {
            _ if self.has_temporary() => Ok(self.schema(changed)?.planning_version()),
            Some(schema) => Ok(schema.version),
            None => self.cluster.schema_version(),
        }
    }

    /// Removes the tables that are still being imported from a schema.
    pub(crate) fn visible(&self, schema: &Arc<Schema>) -> Arc<Schema> {
        self.hiding.visible(schema)
    }

    pub(crate) fn temporary(&self) -> &Arc<Temporary> {
        &self.temporary
    }

    pub(crate) fn has_temporary(&self) -> bool {
        self.temporary.is_used()
    }

    /// Whether [`SessionDatabase::has_temporary`] has changed since the last call.
    pub(crate) fn take_temporary_changed(&mut self) -> bool {
        let has_temporary = self.has_temporary();
        std::mem::replace(&mut self.had_temporary, has_temporary) != has_temporary
    }

    pub(crate) fn discard_temporary(&self) {
        self.temporary.return_to(Default::default());
        self.last_values.forget_temporary();
    }

    /// Forgets the values for `currval` and `lastval`.
    pub(crate) fn discard_sequences(&self) {
        self.last_values.clear();
    }

    /// Returns the sequences for a statement. `own` has those that its transaction has created or
    /// restarted.
    pub(crate) fn sequences(
        &self,
        schema: &Arc<Schema>,
        own: Option<Arc<OwnSequences>>,
        read_only: bool,
    ) -> SessionSequences {
        SessionSequences {
            allocator: self.cluster.allocator.clone(),
            temporary: self.temporary.allocator.clone(),
            own,
            last_values: self.last_values.clone(),
            schema: schema.clone(),
            moved: self.used_sequence.clone(),
            read_only,
        }
    }

    /// The data cluster stays awake until the result is dropped.
    pub(crate) fn begin_statement(&mut self) -> RunningGuard {
        // Rows of the previous statement may still be computed and change sequences.
        match Arc::get_mut(&mut self.used_sequence) {
            Some(unshared) => *unshared.get_mut() = false,
            None => self.used_sequence = Arc::default(),
        }
        self.cluster.replicas.idle.keep_awake()
    }

    /// Returns the flag that the running statement sets when it changes a sequence.
    pub(crate) fn used_sequence(&self) -> &Arc<AtomicBool> {
        &self.used_sequence
    }

    /// Whether a sequence has changed since the last call. The caller must have that logged.
    pub(crate) fn take_used_sequence(&self) -> bool {
        self.used_sequence.swap(false, Ordering::Relaxed)
    }

    pub(crate) fn seen(&self) -> Index {
        self.seen
    }

    /// Records that later reads must see at least this log entry.
    pub(crate) fn see(&mut self, index: Index) {
        self.seen = self.seen.max(index);
    }

    /// Records that later reads must see at least the stable index.
    pub(crate) fn see_stable(&mut self) {
        self.see(self.stable());
    }

    /// Returns the stable index: the last entry that all in-sync replicas have applied.
    pub fn stable(&self) -> Index {
        self.cluster.replicas.stable()
    }

    /// Records the stable index that the leader has reported.
    pub fn learn_stable(&self, stable: Index) {
        self.cluster.replicas.learn_stable(stable);
    }

    /// Returns the last log entry that this node has applied, which includes all that the session
    /// has committed.
    pub fn applied(&self) -> Index {
        self.cluster.log.with_state(|state| state.applied)
    }
}
