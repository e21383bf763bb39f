//! The role of this node in one group, and the terms in which it leads.

use std::sync::atomic::Ordering;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use pyql_base::error::{Error, Result};
use pyql_base::runtime::Scaled;
use pyql_raft::{Leadership, Log, Weakness};
use pyql_types::datetime::UNIX_EPOCH;
use pyql_types::id::{ClusterId, NodeId};
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use crate::drain::{FINISH_MAX, is_long_work};
use crate::{GroupServices, NodeServices};

/// The pause before a newly elected node tries again to start its term.
const RETRY: Duration = Duration::from_millis(500);

/// The interval at which a node that is still starting its term looks for a healthier voter.
const SLOW_START_POLL: Scaled = Scaled::from_secs(1);

/// The interval at which a leader that resigns checks whether its sessions have left.
const FINISH_POLL: Duration = Duration::from_millis(10);

/// The time after which a request for a transfer counts as withdrawn unless it is repeated.
const WITHDRAWN_AFTER: Scaled = Scaled::from_secs(10);

/// The interval at which the data clusters that move are checked for long transactions.
const LONG_WORK_POLL: Duration = Duration::from_millis(500);

/// Whether this node leads, follows, or cannot serve clients.
#[derive(Clone)]
pub enum NodeRole {
    /// This node is the leader.
    Leads(Arc<GroupServices>),
    /// Another node is the leader.
    Follows(NodeId),
    /// There is no leader, or it has not started to serve yet.
    Unknown,
    /// This node was elected, but cannot serve for this reason. It tries again.
    Failed(Error),
    /// This node reaches no majority, or not the leader.
    CutOff(Error),
}

/// The role of this node in one group, for its front ends.
pub struct Serving {
    /// The Raft log of this node's member.
    pub log: Arc<Log>,
    node_services: Arc<NodeServices>,
    pub(crate) role: watch::Sender<NodeRole>,
    /// Runs reads while another node leads. It is created when a client first needs it.
    following: OnceLock<Arc<GroupServices>>,
    /// Cancelled when the member is closed or the node stops.
    closing: CancellationToken,
    /// Cancelled when [`Serving::follow`] has returned.
    closed: CancellationToken,
}

/// The role of a node that does not lead.
fn following(now: Leadership) -> NodeRole {
    match now.leader {
        Some(leader) if !now.leads => NodeRole::Follows(leader),
        _ => NodeRole::Unknown,
    }
}

impl Serving {
    pub(crate) fn new(node_services: &Arc<NodeServices>, log: Arc<Log>) -> Arc<Serving> {
        Arc::new(Serving {
            log,
            node_services: node_services.clone(),
            role: watch::Sender::new(NodeRole::Unknown),
            following: OnceLock::new(),
            closing: node_services.parts.stopped.child_token(),
            closed: CancellationToken::new(),
        })
    }

    /// Returns the [`GroupServices`] that runs reads while another node leads.
    pub fn following(&self) -> &Arc<GroupServices> {
        self.following
            .get_or_init(|| GroupServices::following(&self.node_services, &self.log))
    }

    /// Returns the current role without waiting for an election.
    pub fn role(&self) -> NodeRole {
        self.role.borrow().clone()
    }

    /// Waits until there is a leader that serves clients.
    pub async fn leader(&self) -> NodeRole {
        let mut role = self.role.subscribe();
        let known = role.wait_for(|role| matches!(role, NodeRole::Leads(_) | NodeRole::Follows(_)));
        known.await.map_or(NodeRole::Unknown, |role| role.clone())
    }

    /// Completes when there is a later leader than `leader`, or this node is cut off. A
    /// connection to a node that is lost may stay open. A leader that `hibernates` wakes in the
    /// next term, and then serves the requests that have waited for it.
    pub(crate) async fn replaced(&self, leader: NodeId, hibernates: bool) {
        let mut role = self.role.subscribe();
        let log = &self.log;
        let last_term = log.term().0 + u64::from(hibernates);
        let replaced = role.wait_for(|role| match role {
            NodeRole::Leads(services) => services.node() != leader,
            NodeRole::Follows(other) => *other != leader || log.term().0 > last_term,
            NodeRole::CutOff(_) => true,
            NodeRole::Unknown | NodeRole::Failed(_) => false,
        });
        if replaced.await.is_err() {
            std::future::pending().await
        }
    }

    /// Waits until the only node of a group serves clients or has failed to start.
    pub(crate) async fn begun(&self) -> Result<()> {
        let mut role = self.role.subscribe();
        let known = role
            .wait_for(|role| !matches!(role, NodeRole::Unknown))
            .await;
        match known.map(|role| role.clone()) {
            Ok(NodeRole::Failed(error)) => Err(error),
            Ok(_) => Ok(()),
            Err(_) => Err(Error::unavailable("the node is shutting down")),
        }
    }

    /// Returns the services of this node if it leads.
    pub fn services(&self) -> Option<Arc<GroupServices>> {
        match &*self.role.borrow() {
            NodeRole::Leads(services) => Some(services.clone()),
            _ => None,
        }
    }

    fn set(&self, role: NodeRole) {
        if self.log.cluster_id().is_none() {
            let metrics = &self.node_services.parts.metrics;
            let leads = matches!(role, NodeRole::Leads(_));
            metrics.leader.store(leads.into(), Ordering::Relaxed);
            match &role {
                NodeRole::Leads(services) => metrics.led_by(services.node().0),
                NodeRole::Follows(leader) => metrics.led_by(leader.0),
                _ => {}
            }
        }
        self.role.send_replace(role);
    }

    /// Follows the elections until the member is closed. `prepare` runs at the beginning
    /// of each term of this node, before it serves clients.
    pub(crate) async fn follow<F: Future<Output = Result<()>>>(
        &self,
        prepare: impl Fn(Arc<GroupServices>) -> F,
    ) {
        let _closed = self.closed.clone().drop_guard();
        let log = &self.log;
        let stopped = &self.closing;
        let mut leadership = log.watch_leadership();
        let mut connectivity = log.connectivity();
        while !stopped.is_cancelled() {
            let now = *leadership.borrow_and_update();
            let cut = connectivity.borrow_and_update().clone();
            let role = match cut.check() {
                Err(error) => NodeRole::CutOff(error),
                Ok(()) if now.leads && !log.is_retired() => self
                    .begin(&prepare)
                    .await
                    .map_or_else(NodeRole::Failed, NodeRole::Leads),
                Ok(()) => following(now),
            };
            self.set(role.clone());
            tokio::select! {
                biased;
                () = stopped.cancelled() => {}
                _ = leadership.wait_for(|next| *next != now) => {}
                _ = connectivity.changed() => {}
                () = self.give_up(&role) => {}
            }
            // When the node stops, its clients may finish first.
            if let NodeRole::Leads(services) = role
                && !stopped.is_cancelled()
            {
                let database = log.database();
                if services.group.leaving(false).is_cancelled() {
                    tracing::info!(node = %services.node(), database, "this node no longer leads");
                } else {
                    tracing::warn!(node = %services.node(), database, "this node no longer leads");
                }
                // New clients need not wait until everything of the term has ended.
                self.set(following(log.leadership()));
                services.end().await;
            }
        }
    }

    /// Stops following the elections, and ends this node's term if it leads.
    pub(crate) async fn close(&self) {
        self.closing.cancel();
        self.closed.cancelled().await;
        if let NodeRole::Leads(services) = self.role.send_replace(NodeRole::Unknown) {
            services.end().await;
        }
        // Its sessions go on with the leader alone.
        if let Some(following) = self.following.get() {
            following.group.end_tasks().await;
        }
    }

    /// Completes when this node has had a reason to transfer leadership, and has tried to.
    async fn give_up(&self, role: &NodeRole) {
        match role {
            NodeRole::Leads(services) => {
                let leaving = services.group.leaving(false);
                leaving
                    .run_until_cancelled(ready_for_transfer(services))
                    .await;
                leaving.cancel();
                if !services.group.ended().is_cancelled() {
                    self.set(NodeRole::Unknown);
                    resign(services).await;
                }
            }
            NodeRole::Failed(_) => {
                self.node_services.parts.runtime.sleep(RETRY).await;
                self.log.transfer_leadership(None).await;
            }
            _ => std::future::pending().await,
        }
    }

    /// Transfers the leadership if a slow disk or broken links hold up the start of a term. Once the
    /// term has started, its manager does that.
    async fn watch_slow_start(&self) -> ! {
        let log = &self.log;
        loop {
            self.node_services
                .parts
                .runtime
                .sleep(SLOW_START_POLL.get())
                .await;
            if log.is_leader()
                && let Some(&(successor, weakness)) = log.healthier_voters().first()
                && (weakness == Weakness::SlowDisk || !log.can_be_led_by(log.node()))
            {
                log.note_stepping_down(successor, weakness);
                log.transfer_leadership(Some(successor)).await;
            }
            // The start only fails when the disk responds, and clients need not wait for that.
            if !log.is_leader() {
                self.set(following(log.leadership()));
            }
        }
    }

    async fn begin<F: Future<Output = Result<()>>>(
        &self,
        prepare: &impl Fn(Arc<GroupServices>) -> F,
    ) -> Result<Arc<GroupServices>> {
        let begun = async {
            let services =
                GroupServices::start(&self.node_services, &self.log, &self.closing).await?;
            let prepared = prepare(services.clone()).await;
            if prepared.is_err() {
                services.end().await;
            }
            prepared.map(|()| services)
        };
        let begun = tokio::select! {
            biased;
            begun = begun => begun,
            never = self.watch_slow_start() => match never {},
        };
        // A restarted node may believe for a moment that it still leads.
        let leads = self.log.is_leader() && self.log.check_leading().is_ok();
        let leads = leads && !self.closing.is_cancelled();
        let database = self.log.database();
        begun.inspect_err(|error| {
            if leads {
                tracing::error!(%error, database, "the node cannot begin to lead")
            } else {
                tracing::info!(%error, database, "another node leads")
            }
        })
    }
}

/// Completes when the directory wants another leader, and no client would notice more than a pause.
async fn ready_for_transfer(services: &GroupServices) {
    let runtime = services.runtime();
    let mut first_wanted = None;
    loop {
        if runtime
            .timeout(WITHDRAWN_AFTER.get(), services.group.transfer_wanted())
            .await
            .is_err()
        {
            first_wanted = None;
            services.group.transfer_wanted().await;
        }
        let waited = runtime
            .now()
            .since(*first_wanted.get_or_insert(runtime.now()));
        let limit = services.group.drain_timeout(services.node());
        let cluster = services.group.log.cluster_id();
        let would_disturb = Arc::strong_count(&services.bound_sessions) > 1
            || cluster.is_some_and(|cluster| {
                is_long_work(oldest_work(&services.node_services, cluster), waited)
            });
        if !would_disturb || waited >= limit {
            return;
        }
    }
}

/// Tells the logs of the data clusters that move how old their transactions on this node are.
/// Never returns.
pub(crate) async fn keep_noting_long_work(node_services: &NodeServices) {
    let logs = &node_services.parts.logs;
    let mut applied = logs.node.catalog_applied();
    loop {
        let catalog = logs.node.catalog();
        for log in logs.all() {
            let entry = log.cluster_id().and_then(|id| catalog.cluster(id));
            let moving = entry.filter(|entry| entry.group.is_moving());
            log.note_oldest_work(
                moving.map_or(Duration::ZERO, |entry| oldest_work(node_services, entry.id)),
            );
        }
        drop(
            node_services
                .parts
                .runtime
                .timeout(LONG_WORK_POLL, applied.changed())
                .await,
        );
    }
}

/// The age of the oldest open statement or transaction of a data cluster on this node.
fn oldest_work(node_services: &NodeServices, cluster: ClusterId) -> Duration {
    let now = node_services.parts.runtime.unix_micros() + UNIX_EPOCH;
    let registries = [&node_services.sessions, &node_services.reads];
    let starts = registries
        .iter()
        .filter_map(|registry| registry.oldest_work(cluster.oid()));
    Duration::from_micros(now.abs_diff(starts.fold(now, i64::min)))
}

/// Waits briefly for the sessions that were asked to leave, and then transfers leadership.
async fn resign(services: &GroupServices) {
    let deadline = services.group.runtime.now() + FINISH_MAX.get();
    let database = services.cluster.opened().map(|cluster| cluster.id.oid());
    let has_sessions =
        || database.is_some_and(|database| services.registry().has_database(database));
    while has_sessions() && services.group.runtime.now() < deadline {
        services.group.runtime.sleep(FINISH_POLL).await;
    }
    services
        .group
        .log
        .transfer_leadership(services.group.successor())
        .await;
}
