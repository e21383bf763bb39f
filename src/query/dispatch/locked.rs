//! Moves a read to another replica if another program's lock holds it up.
//!
//! Only a slow read causes the question whether its tables are locked, so other reads pay nothing.
//! Later reads avoid the replica until the lock has ended.
//!
//! A read that cannot move waits for the lock on the node, since in the server it would occupy what the
//! readers of other tables need. Some plain queries keep their place in PostgreSQL's queue, because further
//! locks could starve them: a query that has begun before the lock, a query that meets its second lock,
//! and a query that has the replica to itself.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use pyql_base::error::Result;
use pyql_base::runtime::Instant;
use pyql_catalog::EngineKind;
use pyql_executor::dialect::tables;
use pyql_replication::cluster::DataCluster;
use pyql_replication::replica::{Probe, ReplicaHandle};
use pyql_transaction::error::{cancelled, lock_timed_out};
use pyql_types::id::TableId;

use super::partitions::for_replicas;
use super::read::ClusterReadRequest;
use super::route::{Attempt, Route};

/// The time after which a read may be waiting for a lock. It doubles after each answer to the contrary,
/// up to [`SUSPECT_EVERY_MAX`].
const SUSPECT_AFTER: Duration = Duration::from_millis(250);
const SUSPECT_EVERY_MAX: Duration = Duration::from_secs(2);

/// The interval at which a read that waits for a lock checks its timeouts and the other replicas.
const WAIT_ROUND: Duration = Duration::from_millis(100);

/// Watches one read for locks in the replicas that it asks.
pub(super) struct LockWatch<'a> {
    cluster: &'a DataCluster,
    request: &'a ClusterReadRequest,
    began: Instant,
    tables: OnceLock<Vec<TableId>>,
    /// Whether the read has waited on the node.
    has_waited: AtomicBool,
}

impl<'a> LockWatch<'a> {
    pub(super) fn new(cluster: &'a DataCluster, request: &'a ClusterReadRequest) -> LockWatch<'a> {
        LockWatch {
            cluster,
            request,
            began: cluster.runtime.now(),
            tables: OnceLock::new(),
            has_waited: AtomicBool::new(false),
        }
    }

    /// Puts the replicas last in which a table of the read is known to be locked. All pages of a result
    /// must come from one replica, so they wait there.
    pub(super) fn unlocked_first(&self, mut route: Route) -> Route {
        if !route.is_paged && self.cluster.replicas.foreign_locks().is_watching() {
            let is_locked = |attempt: &Attempt| self.known_lock(&attempt.handle).is_some();
            route.attempts.sort_by_cached_key(is_locked);
        }
        route
    }

    /// Asks a replica. Returns `None` if a lock is in the way, and the read must be routed again.
    pub(super) async fn unless_locked<F: Future>(
        &self,
        route: &Route,
        handle: &Arc<ReplicaHandle>,
        ask: impl FnOnce() -> F,
    ) -> Result<Option<F::Output>> {
        if let Some(probe) = self.known_lock(handle) {
            self.has_waited.store(true, Ordering::Relaxed);
            let ended = self.cluster.runtime.timeout(WAIT_ROUND, probe.ended());
            if ended.await.is_err() {
                self.check_limits()?;
            }
            return Ok(None);
        }
        let others = if route.is_paged {
            &[][..]
        } else {
            &route.attempts[..]
        };
        let restart = has_table_locks(handle).then(|| self.request.context.restart_point());
        tokio::select! {
            biased;
            answer = ask() => Ok(Some(answer)),
            blocked = self.until_blocked(handle, others) => {
                restart.inspect(|restart| restart());
                blocked.map(|()| None)
            }
        }
    }

    /// Completes when a running read should leave its replica for one of `others`, or wait on the node.
    /// Fails after `lock_timeout`.
    pub(super) async fn until_blocked(
        &self,
        handle: &Arc<ReplicaHandle>,
        others: &[Attempt],
    ) -> Result<()> {
        if !has_table_locks(handle) {
            return std::future::pending().await;
        }
        let locks = self.cluster.replicas.foreign_locks();
        let is_free = |other: &Attempt| {
            other.handle.id != handle.id && self.known_lock(&other.handle).is_none()
        };
        let mut pause = SUSPECT_AFTER;
        let mut could_starve = self.has_waited.load(Ordering::Relaxed);
        loop {
            self.cluster.runtime.sleep(pause).await;
            let is_alone =
                handle.in_flight.load(Ordering::Relaxed) <= 1 && self.known_lock(handle).is_none();
            let leaves = !self.waits_in_server(handle, could_starve || is_alone)
                || others.iter().any(is_free);
            // A snapshot's read cannot leave, but later snapshots avoid the replica.
            let matters =
                leaves || self.request.lock_timeout.is_some() || self.request.snapshot.is_some();
            if !matters || !Box::pin(locks.finds_read_lock(handle, self.tables())).await {
                pause = SUSPECT_EVERY_MAX.min(pause * 2);
                could_starve |= matters;
            } else if leaves {
                return Ok(());
            } else {
                self.check_limits()?;
                pause = WAIT_ROUND;
            }
        }
    }

    /// MySQL would end a query after two seconds, and the queries of writes would hold up other writes.
    fn waits_in_server(&self, handle: &ReplicaHandle, could_starve: bool) -> bool {
        let request = self.request;
        let is_plain = !request.is_evaluation() && !request.is_guarded;
        request.snapshot.is_some()
            || could_starve && is_plain && handle.endpoint.engine() == EngineKind::Postgres
    }

    fn check_limits(&self) -> Result<()> {
        if self.request.cancel.is_cancelled() {
            return Err(cancelled());
        }
        let waited = self.cluster.runtime.now().since(self.began);
        match self.request.lock_timeout {
            Some(timeout) if waited >= timeout => Err(lock_timed_out()),
            _ => Ok(()),
        }
    }

    fn known_lock(&self, handle: &ReplicaHandle) -> Option<Arc<Probe>> {
        let locks = self.cluster.replicas.foreign_locks();
        locks.read_lock(handle, |table| self.tables().contains(&table))
    }

    /// The tables that a replica reads, with partitions in place of their parents.
    fn tables(&self) -> &[TableId] {
        self.tables.get_or_init(|| {
            let request = self.request;
            let query = &request.query;
            let expanded = for_replicas(self.cluster, query, &request.parameters, &request.context);
            tables(expanded.as_ref().unwrap_or(query))
        })
    }
}

/// Completes when another program's lock is known to keep reads from one of these tables.
pub(super) async fn until_locked(
    cluster: &DataCluster,
    handle: &Arc<ReplicaHandle>,
    tables: &[TableId],
) {
    if !has_table_locks(handle) {
        return std::future::pending().await;
    }
    let locks = cluster.replicas.foreign_locks();
    let is_read = |table| tables.contains(&table);
    let mut is_locked = locks.is_watching() && locks.read_lock(handle, is_read).is_some();
    let mut pause = SUSPECT_AFTER;
    while !is_locked {
        cluster.runtime.sleep(pause).await;
        pause = SUSPECT_EVERY_MAX.min(pause * 2);
        is_locked = Box::pin(locks.finds_read_lock(handle, tables)).await;
    }
}

/// Whether other programs can keep queries from a table of this replica.
fn has_table_locks(handle: &ReplicaHandle) -> bool {
    handle.endpoint.engine() != EngineKind::Sqlite
}
