//! Runs plans: reads on one replica, and writes on all replicas in the order of
//! the sequencer.
//!
//! A file only imports files that are further down in this list:
//! - `run` decides how each kind of plan is run, with `explain` and `relations`
//!   beside it; `admin`, `repair` and `compact` are for administration;
//! - [`point`] and [`evaluate`] are the two ways to write: by full primary key,
//!   or by a query that finds the rows;
//! - [`read`] queries replicas;
//! - `following` is what a node offers that does not lead: reads.
//!
//! What outlasts a statement is in [`pyql_leader`].
//!
//! It knows no protocol, and not whether a plan came from SQL or JSON.

// The futures of statements that run other statements are deeply nested.
#![recursion_limit = "256"]

pub mod admin;
mod budget;
mod compact;
pub mod detour;
pub mod evaluate;
mod explain;
mod follower_reads;
mod following;
mod handover;
mod jobs;
pub mod joining;
pub mod keeping;
mod live;
pub mod members;
mod nodes;
mod partitions;
mod point;
pub mod presence;
pub mod read;
mod relations;
mod repair;
mod resting;
pub mod restoring;
mod run;
pub mod seed;
pub mod serving;
pub mod transactions;
mod voters;

use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;

use dashmap::DashMap;
use pyql_base::error::{Error, Result, SqlState};
use pyql_base::limits::NodeLimits;
use pyql_base::metrics::Metrics;
use pyql_base::runtime::{Runtime, TaskSet};
use pyql_catalog::{Catalog, Cluster, EngineKind, Place, Replica, SYSTEM_NAMES, User};
use pyql_endpoint::Endpoint;
use pyql_endpoint::fenced::Fenced;
use pyql_endpoint::line::Line;
use pyql_endpoint::remote::Remote;
use pyql_host::Host;
use pyql_leader::cluster::{DataCluster, Space, TransactionIds};
use pyql_leader::recurring::Recurring;
use pyql_leader::refused::{ambiguous, no_access};
use pyql_leader::replica::Replicas;
use pyql_leader::replica::lease::Leadership;
use pyql_leader::{logged_locks, two_phase};
use pyql_log::Log;
use pyql_log::command::Command;
use pyql_peer::Peers;
use pyql_system::System;
use pyql_types::datetime::UNIX_EPOCH;
use pyql_types::id::{ClusterId, Index, NodeId, ReplicaId, UserId};
use tokio_util::sync::CancellationToken;

pub use run::{Call, RunResult, is_answerable_again, schema_change_result};

/// The number of the replica that a description is asked for. It does not exist.
const NO_REPLICA: ReplicaId = ReplicaId(0);

/// The maximum time for ending tasks at the end of a term.
const END_MAX: Duration = Duration::from_secs(5);

/// The same if the node no longer leads, so that the tasks can achieve nothing.
const DEPOSED_END_MAX: Duration = Duration::from_millis(100);

/// The time limit for a check of the quorum, and the pause between its attempts.
const QUORUM_MAX: Duration = Duration::from_secs(1);
const PROOF_RETRY: Duration = Duration::from_millis(50);

/// What a node has in every term, whoever leads.
pub struct NodeParts {
    pub runtime: Runtime,
    pub log: Arc<Log>,
    /// The replicas in this process.
    pub host: Arc<Host>,
    /// The other nodes; `None` if this one works alone.
    pub peers: Option<Arc<Peers>>,
    pub space: Arc<Space>,
    pub kept_log: keeping::KeptLog,
    pub metrics: Arc<Metrics>,
    /// The log recognises transactions by their ids, so these are never used
    /// again in another term.
    pub ids: Arc<TransactionIds>,
    /// Cancelled when the node begins to stop: it takes no more clients.
    pub shutdown: CancellationToken,
    /// Cancelled when it also ends its work for other nodes.
    pub stopped: CancellationToken,
}

/// The database services of the leader to its front ends, for one term: claims,
/// open transactions, the order of writes, and the state of all replicas. A
/// node that is elected again begins with a new one.
pub struct Dispatch {
    this: Weak<Dispatch>,
    pub node: NodeId,
    pub runtime: Runtime,
    /// The log on behalf of this term's sequencers.
    pub log: Arc<Log>,
    leadership: Arc<Leadership>,
    metrics: Arc<Metrics>,
    host: Arc<Host>,
    peers: Option<Arc<Peers>>,
    clusters: DashMap<ClusterId, Arc<DataCluster>>,
    /// The system cluster. It is created when a client first uses it.
    system_cluster: OnceLock<Arc<DataCluster>>,
    /// Held while data clusters are opened, so that each replica's file is
    /// opened only once.
    opening: tokio::sync::Mutex<()>,
    /// The last catalog for which all replicas were added, removed and opened.
    tended: parking_lot::Mutex<Weak<Catalog>>,
    /// Held while a node is admitted or dismissed, so that each decision knows the one before.
    admitting: tokio::sync::Mutex<()>,
    /// The databases that are bringing tables, by their uuids.
    seeds: DashMap<uuid::Uuid, Weak<seed::Seed>>,
    /// The turns that each user's running joins hold.
    join_turns: DashMap<UserId, Arc<tokio::sync::Semaphore>>,
    /// The programs that this node calls for the leader.
    detoured: DashMap<(ClusterId, ReplicaId), Arc<Remote>>,
    system: Arc<System>,
    compaction: Recurring,
    /// How much of the log the nodes have that are joining.
    additions: DashMap<NodeId, Recurring>,
    keeping: keeping::Keeping,
    presences: Arc<presence::Presences>,
    ids: Arc<TransactionIds>,
    space: Arc<Space>,
    /// Cancelled when the term or the node ends. Sessions then end as well.
    ended: CancellationToken,
    /// Cancelled no later, when sessions are to leave after their transaction.
    leaving: CancellationToken,
    /// The same, and no later, for the sessions of this node's own clients.
    draining: CancellationToken,
    shutdown: CancellationToken,
    tasks: TaskSet,
}

/// This node's view of the group of voters, as `/cluster/pyql/ready` returns
/// it.
#[derive(Clone, Debug)]
pub struct Quorum {
    pub node: String,
    pub voters: Vec<String>,
    /// The voters that do not answer, each with the Unix time since when.
    pub missing: Vec<(String, f64)>,
    pub in_quorum: bool,
    pub ready: bool,
    /// The time of this check in Unix seconds.
    pub checked: f64,
}

impl Dispatch {
    /// Begins the term of a node that was elected: opens all data clusters in the
    /// catalog and starts the background tasks.
    pub async fn start(parts: &NodeParts) -> Result<Arc<Dispatch>> {
        let runtime = &parts.runtime;
        let node = parts.log.node();
        let boot = parts.log.boot();
        parts.log.confirm_election().await?;
        let opened = parts
            .log
            .propose(Command::Opened {
                node,
                boot,
                logs_receipts: true,
                logs_catalog_receipts: true,
            })
            .await?;
        let log = Arc::new(parts.log.under(opened.index));
        if log.own_term() > opened.term {
            return Err(Error::unavailable("this node no longer leads"));
        }
        let leadership = Leadership::new(runtime.clone());
        leadership.opened(opened.index);
        let dispatch = Dispatch::new(parts, log.clone(), leadership.clone());
        dispatch.tasks.spawn("prove leadership", {
            let stop = dispatch.tasks.token().clone();
            async move {
                tokio::select! {
                    biased;
                    () = stop.cancelled() => {}
                    () = leadership.prove(log) => {}
                }
            }
        });
        match dispatch.open_clusters().await {
            // The node must serve the others, so that data clusters can be dropped.
            Err(error) if error.state() == SqlState::OUT_OF_MEMORY => {}
            opened => opened?,
        }
        dispatch.start_choosing_routes();
        dispatch.start_compaction();
        dispatch.start_tending();
        dispatch.start_resting();
        dispatch.start_measuring();
        dispatch.start_comparing_nodes();
        dispatch.drop_unfinished_restores();
        Ok(dispatch)
    }

    fn new(parts: &NodeParts, log: Arc<Log>, leadership: Arc<Leadership>) -> Arc<Dispatch> {
        let ended = parts.stopped.child_token();
        let leaving = ended.child_token();
        Arc::new_cyclic(|this| Dispatch {
            this: this.clone(),
            node: parts.log.node(),
            runtime: parts.runtime.clone(),
            log,
            leadership,
            metrics: parts.metrics.clone(),
            host: parts.host.clone(),
            peers: parts.peers.clone(),
            clusters: DashMap::new(),
            system_cluster: OnceLock::new(),
            opening: tokio::sync::Mutex::new(()),
            tended: Default::default(),
            admitting: tokio::sync::Mutex::new(()),
            system: Arc::new(System::new()),
            compaction: Recurring::default(),
            additions: DashMap::new(),
            keeping: keeping::Keeping::new(parts.kept_log),
            seeds: DashMap::new(),
            join_turns: DashMap::new(),
            detoured: DashMap::new(),
            presences: Arc::new(presence::Presences::new(
                parts.runtime.unix_micros() + UNIX_EPOCH,
            )),
            ids: parts.ids.clone(),
            space: parts.space.clone(),
            draining: leaving.child_token(),
            leaving,
            ended,
            shutdown: parts.shutdown.clone(),
            tasks: TaskSet::new(&parts.runtime),
        })
    }

    pub fn node(&self) -> NodeId {
        self.node
    }

    pub fn runtime(&self) -> &Runtime {
        &self.runtime
    }

    /// Checks with a majority of voters whether this node is still the leader.
    pub async fn prove_leadership(&self) -> Result<()> {
        self.log.prove_leadership().await.map(|_| ())
    }

    /// Like [`Dispatch::prove_leadership`], but a recent proof is enough. Every answer from the
    /// catalog needs it, since a leader that wakes from a pause does not know its successor yet.
    pub async fn confirm_lead(&self) -> Result<()> {
        self.leadership.confirm(&self.log).await
    }

    /// The other nodes; `None` if this one works alone.
    pub fn peers(&self) -> Option<&Arc<Peers>> {
        self.peers.as_ref()
    }

    pub fn metrics(&self) -> &Arc<Metrics> {
        &self.metrics
    }

    /// Returns the sessions that are connected to this node.
    pub fn presences(&self) -> &Arc<presence::Presences> {
        &self.presences
    }

    /// Returns the memory limits for the statements of all sessions.
    pub fn limits(&self) -> &Arc<NodeLimits> {
        &self.space.limits
    }

    pub fn system(&self) -> &Arc<System> {
        &self.system
    }

    /// Returns the catalog as this node has applied it.
    pub fn catalog(&self) -> Arc<Catalog> {
        self.log.state().catalog.clone()
    }

    /// Returns the data cluster if this node serves it.
    pub fn cluster(&self, id: ClusterId) -> Result<Arc<DataCluster>> {
        let served = self.clusters.get(&id).map(|cluster| cluster.clone());
        served.ok_or_else(|| Error::unavailable("the data cluster is not served here yet"))
    }

    /// Opens new data clusters and replicas, and closes dropped data clusters. If
    /// one cannot be opened, the others are opened nevertheless.
    pub(crate) async fn open_clusters(&self) -> Result<()> {
        let _alone = self.opening.lock().await;
        let state = self.log.state();
        let mut opened = Ok(());
        // If the memory does not suffice for all, the oldest are served.
        let mut clusters = Vec::from_iter(&state.catalog.clusters);
        clusters.sort_by_key(|(_, definition)| definition.created_at);
        for (id, definition) in clusters {
            if Some(*id) == state.catalog.system_cluster {
                continue;
            }
            let known = self.clusters.get(id).map(|known| known.clone());
            let done = match known {
                Some(known) => {
                    known.note_engines(definition);
                    self.add_replicas(definition, &known.replicas).await
                }
                None => self.open_cluster(definition).await,
            };
            match done {
                Ok(()) => {}
                Err(error) if error.state() == SqlState::OUT_OF_MEMORY => opened = Err(error),
                Err(error) => {
                    tracing::error!(cluster = %id, %error, "the data cluster cannot be opened");
                    opened = Err(error);
                }
            }
        }
        self.clusters
            .retain(|id, _| state.catalog.clusters.contains_key(id));
        opened
    }

    /// Returns the data cluster that a name means for a user. Fails with 3D000
    /// if there is none or several, and with 42501 if an admin sees it but has
    /// no access. `pyql` is the system cluster, and so are `postgres` and
    /// `template1`, to which PostgreSQL's own programs connect by default.
    pub fn cluster_named(&self, name: &str, user: &User) -> Result<Arc<DataCluster>> {
        let catalog = self.catalog();
        match catalog.clusters_named(name, user).as_slice() {
            [] => {}
            [found] if found.admits(user.id) => return self.cluster(found.id),
            [_] => {
                let statement = format!("GRANT SHARE ON DATABASE \"{name}\" TO \"{}\"", user.name);
                let hint = format!("An admin can run {statement} in the database pyql.");
                return Err(no_access(name).hint(hint));
            }
            _ => return Err(ambiguous(name)),
        }
        let system = SYSTEM_NAMES.contains(&name);
        match catalog.system_definition().filter(|_| system) {
            Some(definition) => Ok(self.system_cluster(definition)),
            None => Err(Error::new(
                SqlState::INVALID_CATALOG_NAME,
                format!("database \"{name}\" does not exist"),
            )),
        }
    }

    fn system_cluster(&self, definition: Cluster) -> Arc<DataCluster> {
        let make = || {
            let definition = Arc::new(definition);
            self.data_cluster(&definition, self.replicas(definition.id))
        };
        self.system_cluster.get_or_init(make).clone()
    }

    async fn open_cluster(&self, definition: &Arc<Cluster>) -> Result<()> {
        let replicas = self.replicas(definition.id);
        self.add_replicas(definition, &replicas).await?;
        replicas.verify_always();
        let cluster = self.data_cluster(definition, replicas);
        logged_locks::restore(&cluster);
        two_phase::restore(&cluster);
        self.clusters.insert(definition.id, cluster);
        Ok(())
    }

    /// Opens the endpoints of replicas that have none yet, all or none of them.
    async fn add_replicas(&self, definition: &Cluster, replicas: &Arc<Replicas>) -> Result<()> {
        let mut opened = Vec::new();
        for replica in definition.replicas.values() {
            match (replicas.member(replica.id), &replica.place) {
                (None, _) => opened.push((replica.id, self.endpoint(definition, replica).await?)),
                (Some(known), Place::Remote(program)) => known.endpoint.moved_to(program),
                (Some(_), Place::Embedded(_)) => {}
            }
        }
        for (id, endpoint) in opened {
            replicas.add(id, endpoint);
        }
        Ok(())
    }

    async fn endpoint(&self, cluster: &Cluster, replica: &Replica) -> Result<Arc<dyn Endpoint>> {
        match (&replica.place, &self.peers) {
            (Place::Embedded(node), _) if *node == self.node => {
                self.host.check_memory(replica.id)?;
                let opened = self.host.open(cluster, replica).await;
                let failed = |fault| {
                    Error::of_engine(SqlState::IO_ERROR, "a replica cannot be opened", fault)
                };
                Ok(Arc::new(Fenced {
                    replica: opened.map_err(failed)?,
                    term: self.log.own_term(),
                }))
            }
            (Place::Embedded(node), Some(peers)) => {
                let peers = peers.clone();
                let node = *node;
                let line = Line::Node { peers, node };
                let id = (cluster.id, replica.id);
                Ok(Arc::new(self.remote(line, replica.place.engine(), id)))
            }
            (Place::Embedded(node), None) => {
                let message = format!(
                    "replica {} is on node {node}, which this node cannot reach",
                    replica.id
                );
                Err(Error::unavailable(message))
            }
            (Place::Remote(program), _) => {
                let id = (cluster.id, replica.id);
                Ok(Arc::new(self.to_program(
                    program.clone(),
                    Some(replica.endpoint),
                    id,
                )?))
            }
        }
    }

    fn remote(&self, line: Line, engine: EngineKind, id: (ClusterId, ReplicaId)) -> Remote {
        let space = (self.space.directory.clone(), &self.space.limits);
        // A database that is no replica yet may know the terms of another group.
        let term = (id.1 != NO_REPLICA).then(|| self.log.own_term());
        Remote::new(line, engine, &self.runtime, id, term, space)
    }

    fn replicas(&self, cluster: ClusterId) -> Arc<Replicas> {
        Replicas::new(
            self.runtime.clone(),
            self.log.clone(),
            cluster,
            self.leadership.clone(),
            self.metrics.clone(),
            self.tasks.clone(),
        )
    }

    fn data_cluster(&self, definition: &Arc<Cluster>, replicas: Arc<Replicas>) -> Arc<DataCluster> {
        DataCluster::new(
            replicas,
            definition,
            self.ids.clone(),
            self.space.clone(),
            self.peers.clone(),
            self.tasks.clone(),
        )
    }

    /// Whether all in-sync replicas of a data cluster have answered.
    pub fn is_served(&self, id: ClusterId) -> bool {
        let Some(cluster) = self.clusters.get(&id) else {
            return false;
        };
        let Some(definition) = cluster.replicas.definition() else {
            return false;
        };
        // Replicas that are being repaired are not waited for.
        let ready = |replica: &Replica| {
            let member = cluster.replicas.member(replica.id);
            member.is_some_and(|member| {
                let status = member.status();
                if cluster.replicas.answers_queries(&definition, &member) {
                    status.lease_granted_at.is_some()
                } else {
                    status.position.is_some()
                }
            })
        };
        definition.in_sync().all(ready)
    }

    /// Whether at least one data cluster has a replica that can serve it. Also
    /// true if there are no data clusters.
    fn serves_data(&self) -> bool {
        let mut stalled = self.clusters.iter().map(|it| it.replicas.is_stalled());
        self.clusters.is_empty() || stalled.any(|stalled| !stalled)
    }

    /// Checks with a majority of voters whether this node is part of the
    /// quorum. Takes at most a second.
    pub async fn quorum(&self) -> Quorum {
        let in_quorum = match self.log.opening() {
            Some(_) => self.has_majority().await,
            None => self.log.follows_leader(),
        };
        let catalog = self.catalog();
        let name = |id: &NodeId| catalog.nodes.get(id).map(|node| node.name.clone());
        let voters: Vec<String> = self.log.voters().keys().filter_map(name).collect();
        let checked = self.runtime.unix_micros() as f64 / 1e6;
        let node = name(&self.node).unwrap_or_default();
        let missing = self.log.missing().into_iter();
        let missing = missing
            .filter_map(|(id, silence)| Some((name(&id)?, checked - silence.as_secs_f64())))
            .collect();
        let is_started = voters.len() == 1 && self.log.is_leader() || self.host.has_caught_up();
        Quorum {
            node,
            voters,
            missing,
            in_quorum,
            // Before the first administrator exists, nobody can log in.
            ready: in_quorum
                && is_started
                && !catalog.is_leaving(&Place::Embedded(self.node))
                && !self.shutdown.is_cancelled()
                && self.serves_data()
                && !catalog.users.is_empty(),
            checked,
        }
    }

    /// A proof can also fail because disks are slow, so it is tried until the node is known to
    /// be cut off.
    async fn has_majority(&self) -> bool {
        let proving = async {
            while self.log.check_tenure().is_ok() {
                if self.log.prove_leadership().await.is_ok() {
                    return true;
                }
                self.runtime.sleep(PROOF_RETRY).await;
            }
            false
        };
        self.runtime
            .timeout(QUORUM_MAX, proving)
            .await
            .unwrap_or(false)
    }

    /// Starts a task that does some work at intervals until the term ends.
    fn repeat<F>(
        self: &Arc<Self>,
        name: &'static str,
        interval: Duration,
        work: impl Fn(Arc<Dispatch>) -> F + Send + Sync + 'static,
    ) where
        F: Future<Output = ()> + Send + 'static,
    {
        let dispatch = Arc::downgrade(self);
        let stop = self.tasks.token().clone();
        let runtime = self.runtime.clone();
        self.tasks.spawn(name, async move {
            loop {
                tokio::select! {
                    biased;
                    () = stop.cancelled() => return,
                    () = runtime.sleep(interval) => {}
                }
                let Some(dispatch) = dispatch.upgrade() else {
                    return;
                };
                work(dispatch).await;
            }
        });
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

    /// Fails with 57P03 if this term is known to be over.
    pub fn check_term(&self) -> Result<()> {
        self.log.check_tenure()
    }

    /// For how long another node has not answered, if it is missing.
    pub fn silence_of(&self, node: NodeId) -> Option<Duration> {
        self.log.missing().remove(&node)
    }

    /// The index of the entry with which this term has begun.
    pub fn opening(&self) -> Option<Index> {
        self.log.opening()
    }

    /// Ends the term: its sessions, its tasks, and the requests that wait for an
    /// outcome. Acknowledged writes are already in the log.
    pub async fn end(&self) {
        self.ended.cancel();
        self.tasks
            .shutdown(self.check_term().map_or(DEPOSED_END_MAX, |()| END_MAX))
            .await;
        for cluster in &self.clusters {
            cluster.replicas.abandon();
        }
    }
}
