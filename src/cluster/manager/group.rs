//! A Raft group as this node takes part in it: as its leader for one term, or as a follower.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::Duration;

use dashmap::DashMap;
use parking_lot::Mutex;
use pyql_base::error::Result;
use pyql_base::metrics::Metrics;
use pyql_base::runtime::{Runtime, TaskSet};
use pyql_catalog::Catalog;
use pyql_endpoint::Host;
use pyql_raft::command::Command;
use pyql_raft::{Log, Logs};
use pyql_replication::cluster::{DataCluster, TransactionIds};
use pyql_replication::replica::Replicas;
use pyql_replication::replica::lease::LeadershipProof;
use pyql_rpc::Peers;
use pyql_system_views::work::QuorumView;
use pyql_transaction::ScratchSpace;
use pyql_types::id::{ClusterId, Index, NodeId, UserId};
use tokio::sync::{Notify, Semaphore, watch};
use tokio_util::sync::CancellationToken;

use super::balancer::ScalingConfig;
use super::retention::LogRetention;
use super::system_link::SystemLink;

/// The maximum time for ending tasks at the end of a term.
const END_MAX: Duration = Duration::from_secs(5);

/// The maximum time for ending tasks if the node no longer leads, so that they can achieve nothing.
const DEPOSED_END_MAX: Duration = Duration::from_millis(100);

/// The time for which a move waits for a moment at which it ends no session and no long
/// transaction, and the same if it empties a node that is being removed.
const DRAIN_MAX: Duration = Duration::from_secs(300);
const DRAIN_AT_REMOVAL_MAX: Duration = Duration::from_secs(5);

/// The components of a node that outlive terms.
pub struct NodeParts {
    /// The clock, the disk and the task scheduler, which the simulation replaces.
    pub runtime: Runtime,
    /// The Raft logs of all groups in which this node has a member.
    pub logs: Arc<Logs>,
    /// Sends changes of the catalog to the leader of the system group.
    pub link: SystemLink,
    /// The replicas in this process.
    pub host: Arc<Host>,
    /// The other nodes; `None` if this one works alone.
    pub peers: Option<Arc<Peers>>,
    /// The memory limits of statements, and the disk space to which transactions spill.
    pub space: Arc<ScratchSpace>,
    /// How much log is kept beyond what the replicas need.
    pub log_retention: LogRetention,
    /// The result of the node's last access to the archive's store.
    pub archive: Mutex<ArchiveStatus>,
    /// The silence after which the members of a node are replaced.
    pub replace_after: Duration,
    /// How the replicas and the nodes follow the load.
    pub scaling: ScalingConfig,
    /// The time without use after which a data cluster that this node leads hibernates.
    pub close_after: Duration,
    /// Who may connect to this node from where; `None` if everybody may.
    pub host_rules: Option<Arc<super::host_rules::HostRulesFile>>,
    /// Whether the node runs in `pyql proxy`.
    pub is_proxy: bool,
    /// Whether the node runs in a proxy that cannot serve any of its databases yet.
    pub is_taking_over: AtomicBool,
    /// The databases of a proxy; none in any other node.
    pub proxied: super::proxied::ProxiedDatabases,
    /// Set in one of several proxies, once further proxies may join it.
    pub proxy_identity: Mutex<Option<super::proxies::ProxyIdentity>>,
    /// The counters of the whole node, which `/metrics` shows.
    pub metrics: Arc<Metrics>,
    /// The source of transaction ids. The log detects duplicates by id, so ids are not reused in
    /// another term.
    pub ids: Arc<TransactionIds>,
    /// Cancelled when the node begins to stop: it takes no more clients.
    pub shutdown: CancellationToken,
    /// Cancelled when the node also stops its work for other nodes.
    pub stopped: CancellationToken,
    /// The data clusters that this node leads.
    pub led: Mutex<BTreeMap<ClusterId, Arc<DataCluster>>>,
    /// The semaphores that limit the concurrent joins of each user.
    pub join_turns: DashMap<UserId, Arc<Semaphore>>,
    /// The copies of external replicas that have lately asked to join.
    pub refused_copies: super::copies::RefusedCopies,
    /// Held while the storage of the data clusters is measured.
    pub measuring: tokio::sync::Mutex<()>,
}

/// What a node has last found in the store of its archive.
#[derive(Default)]
pub struct ArchiveStatus {
    /// The id of the store; `None` until the node has read it.
    pub store: Option<uuid::Uuid>,
    /// Why the last heartbeat was not written.
    pub failure: Option<String>,
}

impl NodeParts {
    /// Says why this node does not write to the store that the cluster expects, if it does not.
    pub fn archive_mismatch(&self) -> Option<String> {
        let catalog = self.logs.node.catalog();
        let expected = catalog.archive.store.as_ref()?;
        let fault = if !self.log_retention.is_archived {
            "runs without --archive"
        } else if self
            .archive
            .lock()
            .store
            .is_some_and(|store| store != expected.id)
        {
            "writes to another store, or its store was emptied"
        } else {
            return None;
        };
        let address = &expected.address;
        let node = catalog.node_label(self.logs.node.id());
        Some(format!(
            "the cluster is archived to {address}, but {node} {fault}"
        ))
    }

    /// Returns a data cluster if this node leads it.
    pub fn led(&self, id: ClusterId) -> Option<Arc<DataCluster>> {
        self.led.lock().get(&id).cloned()
    }

    /// Returns the data clusters that this node leads, without the system cluster.
    pub fn all_led(&self) -> Vec<Arc<DataCluster>> {
        self.led.lock().values().cloned().collect()
    }

    pub(super) fn note_led(&self, cluster: &Arc<DataCluster>) {
        self.led.lock().insert(cluster.id, cluster.clone());
    }
}

/// Keeps the balancer from moving the leadership of a group until it is dropped.
pub struct LeadershipPin(#[expect(dead_code, reason = "the group counts its clones")] Arc<()>);

/// The log of a group, and the lifetime of the work that this node does in one role. A node that
/// is elected again gets a new one.
pub struct GroupHandle {
    /// The id of this node, whether or not it leads.
    pub node: NodeId,
    /// The clock, the disk and the task scheduler, which the simulation replaces.
    pub runtime: Runtime,
    /// The log. On the leader, proposals through it are refused after a later fencing entry.
    pub log: Arc<Log>,
    /// The components that all groups on this node share.
    pub parts: Arc<NodeParts>,
    /// The proof of leadership; `None` on a follower.
    pub(super) leadership: Option<Arc<LeadershipProof>>,
    pub(super) tasks: TaskSet,
    /// Cancelled when the term or the node ends. Sessions then end as well.
    ended: CancellationToken,
    /// Asks all sessions to leave after their transaction. A child of `ended`.
    leaving: CancellationToken,
    /// Asks the sessions of this node's own clients to leave. A child of `leaving`.
    draining: CancellationToken,
    /// The node that is to lead next.
    successor: Mutex<Option<NodeId>>,
    /// Shared with each [`LeadershipPin`].
    keepers: Arc<()>,
    /// Notified again and again while the directory wants another leader.
    transfer_wanted: Notify,
    directory: watch::Sender<()>,
}

impl GroupHandle {
    /// Logs the fencing entry of a node that was elected.
    pub async fn lead(parts: &Arc<NodeParts>, log: &Log) -> Result<Arc<GroupHandle>> {
        let log = Arc::new(log.begin_term().await?);
        let fencing_index = log.fencing_index().unwrap_or_default();
        let leadership = LeadershipProof::new(parts.runtime.clone(), fencing_index);
        Ok(GroupHandle::new(parts, log, Some(leadership)))
    }

    /// Returns the handle of a node that does not lead.
    pub fn follow(parts: &Arc<NodeParts>, log: &Arc<Log>) -> Arc<GroupHandle> {
        GroupHandle::new(parts, log.clone(), None)
    }

    fn new(
        parts: &Arc<NodeParts>,
        log: Arc<Log>,
        leadership: Option<Arc<LeadershipProof>>,
    ) -> Arc<GroupHandle> {
        let ended = parts.stopped.child_token();
        let leaving = ended.child_token();
        Arc::new(GroupHandle {
            node: log.node(),
            runtime: parts.runtime.clone(),
            log,
            parts: parts.clone(),
            leadership,
            tasks: TaskSet::new(&parts.runtime),
            draining: leaving.child_token(),
            leaving,
            ended,
            successor: Mutex::default(),
            keepers: Arc::default(),
            transfer_wanted: Notify::new(),
            directory: watch::Sender::default(),
        })
    }

    /// Returns the catalog as this node has applied it.
    pub fn catalog(&self) -> Arc<Catalog> {
        self.log.node.catalog()
    }

    /// Whether this is the handle of a leader.
    pub fn leads(&self) -> bool {
        self.leadership.is_some()
    }

    /// Proposes a command to this group. If the log refuses it, returns the reason as an error.
    pub async fn agree(&self, command: impl Into<Command>) -> Result<()> {
        self.log.propose(command.into()).await?.answer.check()
    }

    /// Starts to prove the leadership at intervals, as long as `replicas` are not idle.
    pub(super) fn keep_proving(&self, replicas: Arc<Replicas>) {
        if let Some(leadership) = self.leadership.clone() {
            let log = self.log.clone();
            self.spawn("prove leadership", async move {
                leadership.prove(&log, &replicas.idle).await;
            });
        }
    }

    /// Checks with a majority of voters whether this node is still the leader.
    pub async fn prove_leadership(&self) -> Result<()> {
        self.log.prove_leadership().await.map(|_| ())
    }

    /// Fails with 57P03 unless this node knows every acknowledged change of the catalog and, if it
    /// leads, of its group. Every answer needs that, since a node that wakes from a pause does not
    /// know what it has missed.
    pub async fn confirm_lead(&self) -> Result<()> {
        self.confirm_term().await?;
        // The leader of the system group logs all changes of the catalog, so it needs no lease.
        if self.leads() && self.log.cluster_id().is_none() {
            return Ok(());
        }
        self.log.node.lease.confirm().await
    }

    /// Like [`GroupHandle::prove_leadership`], but a recent proof is enough. Does nothing on a
    /// follower.
    pub(super) async fn confirm_term(&self) -> Result<()> {
        match &self.leadership {
            Some(leadership) => leadership.confirm(&self.log).await,
            None => Ok(()),
        }
    }

    /// Fails with 57P03 if this term is known to be over.
    pub fn check_term(&self) -> Result<()> {
        self.log.check_leading()
    }

    /// The index of the fencing entry with which this term began.
    pub fn fencing_index(&self) -> Option<Index> {
        self.log.fencing_index()
    }

    /// For how long another node has not answered, if it is missing.
    pub fn silence_of(&self, node: NodeId) -> Option<Duration> {
        self.log.node.neighbours.missing().remove(&node)
    }

    /// The system group as this node sees it, without asking anybody.
    pub fn quorum_view(&self) -> QuorumView {
        let log = &self.parts.logs.system;
        let voters = log.voters();
        let reached = voters
            .iter()
            .filter(|voter| !log.node.neighbours.is_missing(**voter));
        QuorumView {
            leader: log.leader(),
            term: log.term().0,
            voters: voters.len() as u64,
            reached: reached.count() as u64,
            applied: log.position().applied.0,
        }
    }

    /// Tells the background tasks that the directory's entry of the data cluster has changed.
    pub(crate) fn note_directory_change(&self) {
        self.directory.send_replace(());
    }

    pub(super) fn directory_changes(&self) -> watch::Receiver<()> {
        self.directory.subscribe()
    }

    /// Starts a task that is dropped when the term ends.
    pub fn spawn(&self, name: &'static str, work: impl Future<Output = ()> + Send + 'static) {
        let stop = self.tasks.token().clone();
        self.tasks.spawn(name, async move {
            stop.run_until_cancelled(work).await;
        });
    }

    /// Logs the failure of repeated work, unless it is the `last` one again.
    pub(super) fn warn_once(&self, what: &str, last: &mut Option<String>, result: Result<()>) {
        let error = result.err().map(|error| error.to_string());
        let cluster = self.log.cluster_id();
        let is_dropped = cluster.is_some() && self.log.cluster().is_none();
        if error.is_some() && error != *last && !is_dropped && self.check_term().is_ok() {
            tracing::warn!(database = self.log.database(), error, "cannot {what}");
        }
        *last = error;
    }

    /// The token that is cancelled when this term or the node ends.
    pub fn ended(&self) -> &CancellationToken {
        &self.ended
    }

    /// The token that asks sessions to leave after their transaction: those of this node's own
    /// clients, or those of all.
    pub fn leaving(&self, only_own: bool) -> &CancellationToken {
        if only_own {
            &self.draining
        } else {
            &self.leaving
        }
    }

    /// Lets open transactions finish, and another node be elected. Returns when the term has ended.
    pub async fn transfer_leadership(&self) {
        self.leaving.cancel();
        self.ended.cancelled().await;
    }

    /// Begins to transfer leadership, if possible to this node.
    pub fn leave_to(&self, successor: Option<NodeId>) {
        *self.successor.lock() = successor;
        self.leaving.cancel();
    }

    /// Asks for a transfer once no client would be disturbed, and must be repeated until then. Does
    /// nothing while somebody keeps the leadership here, but no user can hold up the removal of the
    /// node that way.
    pub(super) fn request_transfer(&self, successor: Option<NodeId>) {
        if self.allows_transfer() {
            *self.successor.lock() = successor;
            self.transfer_wanted.notify_one();
        }
    }

    fn allows_transfer(&self) -> bool {
        !self.is_leadership_pinned() || self.catalog().is_leaving(self.node)
    }

    /// Completes at the next request for a transfer that is not urgent.
    pub(crate) async fn transfer_wanted(&self) {
        loop {
            self.transfer_wanted.notified().await;
            // Somebody may have pinned the leadership since the request.
            if self.allows_transfer() {
                return;
            }
        }
    }

    /// The time for which a move away from a node waits for long transactions and bound sessions.
    pub(crate) fn drain_timeout(&self, node: NodeId) -> Duration {
        if self.catalog().is_leaving(node) {
            DRAIN_AT_REMOVAL_MAX
        } else {
            DRAIN_MAX
        }
    }

    /// The node that a leadership transfer should prefer; `None` if any voter will do.
    pub fn successor(&self) -> Option<NodeId> {
        *self.successor.lock()
    }

    /// Keeps the leadership here for work that another leader would have to begin again.
    pub fn pin_leadership(&self) -> LeadershipPin {
        LeadershipPin(self.keepers.clone())
    }

    pub(super) fn is_leadership_pinned(&self) -> bool {
        Arc::strong_count(&self.keepers) > 1
    }

    /// Ends the sessions and the tasks.
    pub async fn end(&self) {
        self.ended.cancel();
        if let Some(id) = self.log.cluster_id()
            && self.leads()
        {
            self.parts.led.lock().remove(&id);
        }
        self.end_tasks().await;
    }

    /// Ends the tasks, but leaves the sessions to notice by themselves that they cannot go on.
    pub(crate) async fn end_tasks(&self) {
        let limit = self.check_term().map_or(DEPOSED_END_MAX, |()| END_MAX);
        self.tasks.shutdown(limit).await;
    }
}
