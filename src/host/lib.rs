//! Owns the replicas in the process of this node, and serves the leader's calls to
//! them when another node leads.
//!
//! A replica is opened when it is first needed, and stays open whoever leads.
//! A delivery names only indexes: this node reads the entries from its own log,
//! once it has applied as much of it as the leader had.
//!
//! It keeps no state of a leader, and knows no client.

pub mod delivery;

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use dashmap::DashMap;
use futures::future::{BoxFuture, join_all};
use pyql_base::error::{Error, SqlState};
use pyql_base::limits::NodeLimits;
use pyql_base::runtime::{Instant, Runtime, TaskSet};
use pyql_catalog::{Cluster, Replica, ReplicaLocation, ReplicaState};
use pyql_endpoint::answer::CallHandler;
use pyql_endpoint::embedded::{Embedded, EmbeddedConfig, found};
pub use pyql_endpoint::message::PATH;
use pyql_endpoint::message::{
    CallResult, DeliveryHeader, EndpointAnswer, EndpointCall, EndpointRequest,
};
use pyql_endpoint::running::RunningCopies;
use pyql_endpoint::{Apply, Delivery, Endpoint, Fault, message};
use pyql_log::Log;
use pyql_types::id::{ClusterId, Index, ReplicaId};

use delivery::{DELIVERY_BYTES_MAX, delivery};

/// The time limit for this node to reach the leader's position in the log.
const REACH_MAX: Duration = Duration::from_secs(1);

/// The interval at which the files of dropped data clusters are removed.
const SWEEP_EVERY: Duration = Duration::from_millis(200);

/// The maximum time for closing all replicas.
const CLOSE_MAX: Duration = Duration::from_secs(5);

/// The time after its start for which a node is not ready while its replicas catch up.
const CATCH_UP_MAX: Duration = Duration::from_secs(300);

/// The number of replicas that may be opened regardless of the memory limit.
const REPLICAS_MIN: usize = 48;

/// The memory that is budgeted for each open replica. It is half of what the default limit on data
/// clusters assumes.
const REPLICA_BYTES: usize = 2 << 20;

/// The replicas in the process of this node.
pub struct Host {
    runtime: Runtime,
    log: Arc<Log>,
    directory: PathBuf,
    running: RunningCopies,
    started: Instant,
    has_caught_up: AtomicBool,
    replicas: DashMap<ReplicaId, Arc<Embedded>>,
    /// The number of replicas that have been opened.
    opened: AtomicU64,
    /// The memory limits. Until they are set, any number of replicas may be opened.
    limits: OnceLock<Arc<NodeLimits>>,
    has_warned_of_memory: AtomicBool,
    /// Held while a replica is opened, so that each file is opened only once.
    opening: tokio::sync::Mutex<()>,
}

impl Host {
    /// Starts the host. `directory` contains the files of the replicas.
    pub fn start(
        runtime: &Runtime,
        log: Arc<Log>,
        directory: PathBuf,
        tasks: &TaskSet,
    ) -> Arc<Host> {
        let host = Arc::new(Host {
            runtime: runtime.clone(),
            log,
            directory,
            running: RunningCopies::default(),
            started: runtime.now(),
            has_caught_up: AtomicBool::new(false),
            replicas: DashMap::new(),
            opened: AtomicU64::new(0),
            limits: OnceLock::new(),
            has_warned_of_memory: AtomicBool::new(false),
            opening: tokio::sync::Mutex::new(()),
        });
        let stop = tasks.token().clone();
        let sweeping = host.clone();
        tasks.spawn("remove dropped replicas", async move {
            let mut left = found::replicas(&sweeping.directory);
            let mut swept = None;
            let pause = || stop.run_until_cancelled(sweeping.runtime.sleep(SWEEP_EVERY));
            while pause().await.is_some() {
                // A replica may be opened after the entry that has dropped it.
                let state = (
                    *sweeping.log.applied().borrow(),
                    sweeping.opened.load(Ordering::Acquire),
                );
                if swept.replace(state) != Some(state) {
                    sweeping.remove_dropped(&mut left).await;
                }
            }
        });
        host
    }

    /// Sets the memory limit that bounds the number of open replicas.
    pub fn limit_memory(&self, limits: &Arc<NodeLimits>) {
        self.limits.get_or_init(|| limits.clone());
    }

    /// Fails with 53200 if a replica is not open and there is no memory for it. A node with more
    /// data clusters than fit must still start, or nobody could drop them.
    pub fn check_memory(&self, id: ReplicaId) -> Result<(), Error> {
        let open = self.replicas.len();
        let Some(limits) = self.limits.get().filter(|_| open >= REPLICAS_MIN) else {
            return Ok(());
        };
        let fits = open < limits.process_bytes / REPLICA_BYTES
            && limits.check_available(REPLICA_BYTES).is_ok();
        if fits || self.replicas.contains_key(&id) {
            return Ok(());
        }
        let message = "the node has no memory for further replicas";
        if !self.has_warned_of_memory.swap(true, Ordering::Relaxed) {
            tracing::error!(
                open,
                "{message}: drop data clusters, or give it more memory"
            );
        }
        Err(Error::new(SqlState::OUT_OF_MEMORY, message))
    }

    /// Opens a replica, or returns it if it is open.
    pub fn open<'a>(
        &'a self,
        cluster: &'a Cluster,
        replica: &'a Replica,
    ) -> BoxFuture<'a, Result<Arc<Embedded>, Fault>> {
        Box::pin(async move {
            let fits = self.check_memory(replica.id);
            fits.map_err(|error| Fault::Failed(error.message().to_owned()))?;
            self.open_file(cluster.id, replica.id, cluster.created_at)
                .await
        })
    }

    async fn open_file(
        &self,
        cluster: ClusterId,
        id: ReplicaId,
        born: Index,
    ) -> Result<Arc<Embedded>, Fault> {
        let _alone = self.opening.lock().await;
        if let Some(known) = self.replicas.get(&id) {
            return Ok(known.clone());
        }
        let config = EmbeddedConfig {
            path: found::path(&self.directory, cluster, id),
            cluster,
            born,
            user_copies: None,
        };
        let opened = Arc::new(Embedded::open(config, &self.runtime).await?);
        self.replicas.insert(id, opened.clone());
        self.opened.fetch_add(1, Ordering::Release);
        Ok(opened)
    }

    /// Returns a replica if it is open.
    pub fn replica(&self, id: ReplicaId) -> Option<Arc<Embedded>> {
        self.replicas.get(&id).map(|replica| replica.clone())
    }

    /// Whether the replicas were all in sync at some time since the start. A rolling restart
    /// waits for this, since the next node might otherwise have the last replica in sync.
    pub fn has_caught_up(&self) -> bool {
        if self.has_caught_up.load(Ordering::Relaxed) {
            return true;
        }
        let catalog = self.log.state().catalog.clone();
        let Some(own) = catalog.nodes.get(&self.log.node()) else {
            return false;
        };
        let is_done = |replica: &Replica| match replica.state {
            ReplicaState::InSync => self
                .replica(replica.id)
                .is_some_and(|it| it.incarnation() == replica.incarnation),
            state => state == ReplicaState::Quarantined,
        };
        let mut wanted = catalog
            .clusters
            .values()
            .filter(|it| !it.no_embedded && own.replicas > 0);
        let has_all = wanted.all(|cluster| {
            cluster
                .replicas
                .values()
                .any(|it| it.location == ReplicaLocation::Embedded(own.id) && is_done(it))
        });
        let has_caught_up = has_all || self.runtime.now().since(self.started) >= CATCH_UP_MAX;
        self.has_caught_up
            .fetch_or(has_caught_up, Ordering::Relaxed);
        has_caught_up
    }

    /// Deletes the files of replicas that are no longer in the catalog. `left` lists the replicas
    /// whose files were there at the start and have not been opened: they may have been dropped
    /// meanwhile.
    async fn remove_dropped(&self, left: &mut Vec<(ClusterId, ReplicaId)>) {
        let catalog = self.log.state().catalog.clone();
        let existing = catalog.clusters.values().flat_map(|it| it.replicas.keys());
        let existing = BTreeSet::from_iter(existing);
        let exists = |id: &ReplicaId| existing.contains(id);
        left.retain(|(_, id)| !self.replicas.contains_key(id));
        // The entry that creates a later one may not have been applied here yet.
        let is_dropped = |(_, id): &mut (_, ReplicaId)| id.0 < catalog.next_replica && !exists(id);
        for (cluster, id) in Vec::from_iter(left.extract_if(.., is_dropped)) {
            if let Err(fault) = self.open_file(cluster, id, Index(0)).await {
                tracing::warn!(%fault, replica = %id, "the files of a dropped replica stay");
            }
        }
        let dropped = self.replicas.iter().map(|entry| *entry.key());
        let dropped: Vec<ReplicaId> = dropped.filter(|id| !exists(id)).collect();
        for id in dropped {
            if let Some((_, replica)) = self.replicas.remove(&id) {
                replica.remove().await;
            }
        }
    }

    /// Ends the work of all replicas. One that is not closed in time is recovered
    /// like after a crash.
    pub async fn close(&self) {
        let replicas: Vec<_> = self.replicas.iter().map(|it| it.clone()).collect();
        let closed = join_all(replicas.iter().map(|replica| replica.close()));
        let _ = self.runtime.timeout(CLOSE_MAX, closed).await;
    }

    /// Answers a call of the leader. `None` if the bytes are not a valid call.
    pub fn receive<'a>(&'a self, bytes: &'a [u8]) -> BoxFuture<'a, Option<Vec<u8>>> {
        Box::pin(async move {
            let call: EndpointCall = message::decode(bytes)
                .inspect_err(|error| tracing::warn!(%error, "a call of the leader"))
                .ok()?;
            let outcome: CallResult = self.serve(call).await;
            message::encode(&outcome).ok()
        })
    }

    async fn serve(&self, call: EndpointCall) -> CallResult {
        if let EndpointRequest::Progress(call) = call.request {
            return Ok(self.running.progress(call));
        }
        let copy_progress = self.running.begin(call.id);
        let replica = self.called(call.cluster, call.replica).await?;
        if let Some(term) = call.term {
            // The log remembers later terms across restarts.
            let known = self.log.term();
            if term < known {
                return Err(Fault::StaleTerm(known));
            }
            replica.admit(term)?;
        }
        match call.request {
            EndpointRequest::Apply(order) => {
                let apply = self.delivered(call.cluster, order).await?;
                let mut applied = replica.apply(apply).await?;
                applied.retained_bytes = replica.retained_bytes();
                Ok(EndpointAnswer::Applied(applied))
            }
            request @ (EndpointRequest::Fetch(_)
            | EndpointRequest::FetchMore(_)
            | EndpointRequest::CloseFetch(_)
            | EndpointRequest::Pinned(..)) => replica.reads().answer(request).await,
            request => {
                let called = CallHandler {
                    runtime: &self.runtime,
                    replica: &*replica,
                    copy_progress,
                    term: call.term,
                    beside: replica.path(),
                };
                called.answer(request).await
            }
        }
    }

    /// The replica that the leader names. The entry that created it may not have
    /// been applied here yet.
    async fn called(&self, cluster: ClusterId, id: ReplicaId) -> Result<Arc<Embedded>, Fault> {
        if let Some(known) = self.replicas.get(&id) {
            return Ok(known.clone());
        }
        let known = || self.log.state().catalog.cluster(cluster).cloned();
        let mut applied = self.log.applied();
        let created = applied.wait_for(|_| known().is_some_and(|it| it.replicas.contains_key(&id)));
        let _ = self.runtime.timeout(REACH_MAX, created).await;
        let definition = known();
        let replica = definition.as_ref().and_then(|it| it.replicas.get(&id));
        let here = ReplicaLocation::Embedded(self.log.node());
        match (&definition, replica.filter(|it| it.location == here)) {
            (Some(definition), Some(replica)) => self.open(definition, replica).await,
            _ => Err(Fault::Failed(format!("replica {id} is not on this node"))),
        }
    }

    /// Builds a delivery by reading the entries that the leader names from this node's log.
    async fn delivered(
        &self,
        cluster: ClusterId,
        mut order: DeliveryHeader,
    ) -> Result<Apply, Fault> {
        let mut applied = self.log.applied();
        let needed = order.upto;
        #[cfg(any(test, feature = "testing"))]
        let needed = order
            .entries
            .last()
            .filter(|_| pyql_base::runtime::Rule::Skips.is_off())
            .map_or(needed, |it| it.index);
        let reached = applied.wait_for(|applied| *applied >= needed);
        if self.runtime.timeout(REACH_MAX, reached).await.is_err() {
            let message = format!("its node has not reached entry {} of the log", order.upto);
            return Err(Fault::Failed(message));
        }
        let mut entries: Vec<Delivery> = Vec::with_capacity(order.entries.len());
        let mut from = order.entries.first().map(|entry| entry.index);
        let mut wanted = std::mem::take(&mut order.entries).into_iter().peekable();
        while let Some(next) = from.filter(|_| wanted.peek().is_some()) {
            let read = self.log.entries(next, DELIVERY_BYTES_MAX).await;
            let read = read.map_err(|error| Fault::Failed(error.to_string()))?;
            from = read.last().map(|last| Index(last.index.0 + 1));
            for mut entry in read {
                let Some(ordered) = wanted.next_if(|wanted| wanted.index == entry.index) else {
                    continue;
                };
                #[cfg(any(test, feature = "testing"))]
                if pyql_base::runtime::Rule::Skips.is_off() {
                    entries.extend(delivery(&self.log, cluster, entry));
                    continue;
                }
                entry.skip = ordered.skip;
                entry.reverted = ordered.reverted;
                entries.extend(delivery(&self.log, cluster, entry));
            }
        }
        if wanted.peek().is_some() {
            return Err(Fault::Failed(
                "its node lacks entries of the log".to_owned(),
            ));
        }
        Ok(order.with_content(cluster, entries))
    }
}
