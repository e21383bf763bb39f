//! A node: starts all components and stops them in the reverse order.
//!
//! Whoever leads, a node has its logs, its replicas and its front ends. When it
//! is elected in a group, [`pyql_manager::Serving`] begins a term, in which it serves clients.
//!
//! It only connects the other crates, and never handles a statement.

// The futures of statements that run other statements are deeply nested.
#![recursion_limit = "256"]

mod client_limits;
mod config;
mod directory;
pub mod endpoint_pods;
mod generation;
mod group;
mod group_file;
mod kubernetes;
mod password_reset;
mod peer_port;
mod pod;
pub mod recover;
mod roster;
pub mod sandbox;
mod second_cluster;

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use futures::future::{BoxFuture, OptionFuture, join, join_all};
use pyql_archive::{ArchiveConfig, ArchiveStore};
use pyql_base::error::{Error, Result, SqlState};
use pyql_base::limits::{NodeLimits, watchdog};
use pyql_base::runtime::{DirectoryLock, Runtime, TaskSet, Threads};
use pyql_base::tls::{ListenerTls, TlsError};
use pyql_endpoint::Host;
use pyql_executor::memory;
use pyql_listener::logins::Logins;
use pyql_local_endpoint::{applied_by_most, open_embedded};
use pyql_manager::indirect_route::IndirectRoutes;
use pyql_manager::restoring::restores_in;
use pyql_manager::retention::LogRetention;
use pyql_manager::{GroupServices, Groups, Leaders, NodeParts, SystemLink};
use pyql_raft::{LogConfig, Logs};
use pyql_replication::cluster::TransactionIds;
use pyql_rpc::Service;
use pyql_transaction::ScratchSpace;
use pyql_transaction::write_set::Scratch;
use pyql_types::id::NodeId;
use tokio::net::TcpListener;
use tokio_util::sync::CancellationToken;

use crate::peer_port as peer;
use client_limits::ClientLimits;
use config::refused_certificate;
use directory::{open_directory, raise_format};
use group::GroupMembership;

pub use config::{Bootstrap, GroupConfig, NodeConfig};
pub use directory::{check_format, is_before_0_7, is_of_0_5, refuse_old_nodes};
pub use password_reset::reset_password;

/// How often the metrics of dropped replicas are removed.
const PRUNE_METRICS_EVERY: Duration = Duration::from_secs(1);

/// The timeout for the front ends to finish their clients at shutdown.
const DRAIN_MAX: Duration = Duration::from_secs(12);

/// The timeout for the tasks of a node to end.
const TASKS_MAX: Duration = Duration::from_secs(5);

/// The default of `max_connections`, of which one user can take 2,045.
pub const SESSIONS_MAX: usize = 2560;

/// The default of `authentication_timeout`, as in PostgreSQL.
pub const AUTHENTICATION_TIMEOUT: Duration = Duration::from_secs(60);

impl NodeConfig {
    /// Sets what applies to the whole process, for a program that opens databases before it starts
    /// its node.
    pub fn prepare_process(&self) -> Result<()> {
        memory::install();
        watchdog::start(NodeLimits::new(self.memory_bytes, &self.data).process_bytes)
    }

    /// Returns the address at which other nodes reach a listener of this process.
    pub fn advertised(&self, address: SocketAddr) -> Result<String> {
        match &self.group {
            Some(config) => group::advertised(config, address),
            None => Ok(address.to_string()),
        }
    }

    /// Checks the certificate and the advertised addresses, without opening a port or the data.
    pub fn check(&self) -> Result<()> {
        ListenerTls::load(&self.tls).map_err(refused_certificate)?;
        if let Some(config) = &self.group {
            group::advertised(config, self.http)?;
            group::advertised(config, config.listen)?;
        }
        Ok(())
    }
}

/// A running node.
pub struct Node {
    /// The members that this node has in the system group and in data clusters.
    pub groups: Arc<Groups>,
    /// The address on which the node listens for PostgreSQL clients.
    pub pg: SocketAddr,
    /// The address on which the node serves the REST API and the console.
    pub http: SocketAddr,
    /// The TLS state that both listeners for clients share.
    pub tls: Arc<ListenerTls>,
    parts: Arc<NodeParts>,
    membership: Arc<GroupMembership>,
    /// The front ends, which end before the rest.
    clients: TaskSet,
    tasks: TaskSet,
    /// Prevents other processes from opening the same data directory.
    _lock: DirectoryLock,
}

impl Node {
    /// Starts a node. If it works alone, or has just founded a group, it serves
    /// clients when this returns. Otherwise it may still have to find the leader; see
    /// [`Serving::leader`](pyql_manager::Serving::leader).
    pub fn start<'a>(config: &'a NodeConfig, runtime: &'a Runtime) -> BoxFuture<'a, Result<Node>> {
        Box::pin(async move {
            let lock = claim_directory(config, runtime).await?;
            let client_limits = ClientLimits::start(config, runtime)?;
            let open = |archive: &ArchiveConfig| {
                ArchiveStore::open(&archive.location, &archive.key, runtime)
            };
            let archive = config.archive.as_ref().map(open).transpose()?;
            let (pg_listener, pg) = listen(config.pg).await?;
            let (http_listener, http) = listen(config.http).await?;
            let peer_listener = match &config.group {
                Some(group) => Some(listen(group.listen).await?),
                None => None,
            };
            let tls = Arc::new(ListenerTls::load(&config.tls).map_err(refused_certificate)?);
            let peer = peer_listener
                .as_ref()
                .map(|(listener, address)| (listener, *address));
            let membership = Arc::new(
                GroupMembership::find(config, runtime, (&http_listener, http), peer).await?,
            );
            let logs = open_logs(config, runtime, &membership).await;
            let logs = logs.map_err(|error| membership.refuse_log(runtime, error))?;
            directory::adopt_directory(&config.data, runtime, &logs.node.catalog())?;
            membership.learn(&logs.node.catalog());
            let tasks = TaskSet::new(runtime);
            let clients = TaskSet::new(runtime);
            let parts = Arc::new(parts(config, runtime, logs, &membership, &tasks));
            *parts.metrics.certificate_ends.lock() = tls.ends();
            parts.host.limit_memory(&parts.space.limits);
            memory::limit_page_caches(&parts.space.limits);
            let groups = start_groups(&parts, &membership, &tasks);
            let leaders = Leaders::start(&groups);
            if let Some((store, config)) = archive.zip(config.archive.as_ref()) {
                pyql_archive::start(store, config, &leaders, &tasks);
            }
            let node = Node {
                groups,
                pg,
                http,
                tls: tls.clone(),
                parts: parts.clone(),
                membership: membership.clone(),
                clients,
                tasks,
                _lock: lock,
            };
            let logins = Arc::new(Logins::default());
            let rest =
                pyql_http::Front::new(leaders.clone(), logins.clone(), config.origins.clone(), pg);
            let sessions =
                pyql_pgwire::Server::new(leaders.clone(), tls.clone(), logins, client_limits.pg);
            if let Some((listener, _)) = peer_listener {
                node.serve_peers(listener, &rest, &sessions, &client_limits)?;
            }
            node.start_upkeep();
            if let Err(error) = node.begin_alone(&membership).await {
                node.stop().await;
                return Err(error);
            }
            node.clients
                .spawn("pg", pyql_pgwire::serve(pg_listener, sessions));
            let served = pyql_http::serve(http_listener, rest, tls, client_limits.http);
            node.clients.spawn("http", served);
            Ok(node)
        })
    }

    fn serve_peers(
        &self,
        listener: TcpListener,
        http: &Arc<pyql_http::Front>,
        pg: &Arc<pyql_pgwire::Server>,
        limits: &ClientLimits,
    ) -> Result<()> {
        let Some(peers) = &self.parts.peers else {
            return Ok(());
        };
        let server = Arc::new(peer::PeerServer {
            groups: self.groups.clone(),
            http: http.clone(),
            pg: pg.clone(),
            connections: peer::PeerConnections::new(&limits.http),
            statements: Threads::current(),
            indirect_routes: IndirectRoutes::new(&self.parts.space.limits),
            may_be_second_cluster: self.membership.may_be_second_cluster,
        });
        let acceptor = peers.acceptor().map_err(refused_certificate)?;
        let served = peer::serve(listener, acceptor, server);
        let served = threads_of_nodes()?.spawn("peers", served);
        self.tasks.spawn("peers", async move { drop(served.await) });
        Ok(())
    }

    /// Waits until this node serves clients, if it is the only one of its group.
    async fn begin_alone(&self, membership: &GroupMembership) -> Result<()> {
        let voters = self.parts.logs.system.voters();
        if !voters.into_iter().eq([self.id()]) {
            return Ok(());
        }
        tokio::select! {
            begun = self.groups.begun() => begun?,
            error = self.parts.logs.node.failed() => return Err(error),
        }
        let catalog = self.parts.logs.node.catalog();
        raise_format(
            &membership.data,
            &self.parts.runtime,
            catalog.common_format(),
        )?;
        match catalog.nodes.get(&self.id()) {
            Some(own) => membership.keep_name(&self.parts.runtime, own),
            None => Ok(()),
        }
    }

    /// Starts the background tasks that belong to no group.
    fn start_upkeep(&self) {
        self.keep_known();
        self.prune_metrics();
        let groups = self.groups.clone();
        let data = self.membership.data.clone();
        self.tasks.spawn("reset passwords", async move {
            let serving = password_reset::serve(&groups, &data);
            groups.parts().stopped.run_until_cancelled(serving).await;
        });
        let parts = self.parts.clone();
        let data = self.membership.data.clone();
        self.tasks.spawn("advance the generation", async move {
            let advancing = generation::keep_advancing(&parts.runtime, &parts.logs, data);
            parts.stopped.run_until_cancelled(advancing).await;
        });
    }

    fn keep_known(&self) {
        if self.membership.peers.is_some() {
            let groups = self.groups.clone();
            let member = self.membership.clone();
            let known = async move {
                let watching =
                    OptionFuture::from(member.pod.as_ref().map(|pod| pod.watch_others(&groups)));
                let both = join(member.keep_known(groups.parts()), watching);
                groups.parts().stopped.run_until_cancelled(both).await;
            };
            self.tasks.spawn("keep the nodes' addresses", known);
        }
    }

    /// Keeps removing the metrics of dropped replicas, whichever node leads. Removing them once
    /// would not do, because a delivery may end after its replica was dropped.
    fn prune_metrics(&self) {
        let parts = self.parts.clone();
        let stop = self.tasks.token().clone();
        self.tasks.spawn("prune metrics", async move {
            let pause = || stop.run_until_cancelled(parts.runtime.tick(PRUNE_METRICS_EVERY));
            while pause().await.is_some() {
                let next_replica = parts.logs.node.catalog().next_replica;
                let states = parts.logs.all().into_iter().filter_map(|log| log.cluster());
                let existing: BTreeSet<u64> = states
                    .flat_map(|state| state.replicas.keys().map(|id| id.0).collect::<Vec<_>>())
                    .collect();
                // A replica may have been created since the catalog was read.
                let exists = |id: u64| id >= next_replica || existing.contains(&id);
                parts.metrics.retain_replicas(exists);
            }
        });
    }

    /// See [`ListenerTls::reload`].
    pub fn reload_certificate(&self) -> Result<bool, TlsError> {
        let is_reloaded = self.tls.reload()?;
        *self.parts.metrics.certificate_ends.lock() = self.tls.ends();
        Ok(is_reloaded)
    }

    /// The number of this node in its cluster, as `pyql.nodes` shows it.
    pub fn id(&self) -> NodeId {
        self.parts.logs.node.id()
    }

    /// The services of the system group. Fails if another node leads it.
    pub fn services(&self) -> Result<Arc<GroupServices>> {
        let services = self.groups.system.services();
        services.ok_or_else(|| Error::unavailable("another node leads"))
    }

    /// Waits until the system log or its file has failed, and returns the error. The node can then
    /// neither write nor read, and has to be stopped. So has a pod that was removed: at its next
    /// start it joins afresh.
    pub async fn failed(&self) -> Error {
        let logs = &self.parts.logs;
        tokio::select! {
            error = logs.node.failed() => error,
            () = logs.node.removed().cancelled(), if self.membership.pod.is_some() => {
                Error::unavailable("this pod was removed: at its next start it joins as a new node")
            }
        }
    }

    /// Waits for clients to finish, hands its groups over, and then stops everything. The logs are
    /// stopped last.
    pub async fn stop(&self) {
        let logs = &self.parts.logs;
        if let Some(pod) = &self.membership.pod {
            tokio::select! {
                biased;
                _ = self.failed() => {}
                () = pod.wait_for_others(logs) => {}
            }
        }
        let leaves = match &self.membership.pod {
            Some(pod) => pod.is_surplus().await,
            None => false,
        };
        self.parts.shutdown.cancel();
        if leaves {
            logs.node.retire_from_system();
        } else {
            logs.node.retire();
        }
        if self.parts.peers.is_none() {
            self.parts.stopped.cancel();
        }
        for services in self.groups.node_services.all_leading() {
            services.group.leaving(true).cancel();
        }
        // Meanwhile it serves the clients of other nodes as before.
        self.clients.shutdown(DRAIN_MAX).await;
        let mut leading = self.groups.node_services.all_leading();
        leading.retain(|services| {
            services.group.log.is_retired() && (leaves || services.group.log.is_dispensable())
        });
        join_all(
            leading
                .iter()
                .map(|services| services.group.transfer_leadership()),
        )
        .await;
        if leaves {
            self.membership.leave(&self.groups).await;
        }
        self.parts.stopped.cancel();
        self.tasks.shutdown(TASKS_MAX).await;
        self.groups.close().await;
        self.parts.host.close().await;
        logs.shutdown().await;
    }
}

/// Prepares the process, locks the data directory and adopts its timeout scale.
async fn claim_directory(config: &NodeConfig, runtime: &Runtime) -> Result<DirectoryLock> {
    memory::install();
    runtime.disk().fail_at_size_limit();
    refuse_old_nodes(&config.data, runtime).await?;
    let lock = open_directory(&config.data, runtime)?;
    directory::adopt_timeout_scale(&config.data, runtime, config.timeout_scale).await?;
    Ok(lock)
}

/// Starts the node's members of groups, and the service that moves databases.
fn start_groups(
    parts: &Arc<NodeParts>,
    membership: &Arc<GroupMembership>,
    tasks: &TaskSet,
) -> Arc<Groups> {
    let own = membership.clone();
    let groups = Groups::start(parts.clone(), tasks, move |services| {
        Box::pin(register(services, own.clone()))
    });
    pyql_moves::start(&groups.node_services, tasks);
    groups
}

async fn listen(address: SocketAddr) -> Result<(TcpListener, SocketAddr)> {
    let refused = |error: std::io::Error| {
        let message = format!("cannot listen on {address}: {error}");
        Error::new(SqlState::IO_ERROR, message)
    };
    let listener = TcpListener::bind(address).await.map_err(refused)?;
    let address = listener.local_addr().map_err(refused)?;
    Ok((listener, address))
}

/// Opens the logs. Among other nodes they have threads of their own.
async fn open_logs(
    config: &NodeConfig,
    runtime: &Runtime,
    membership: &GroupMembership,
) -> Result<Arc<Logs>> {
    directory::prepare_log(&config.data, runtime).await?;
    let log_config = log_config(config, runtime, membership).await;
    let opening = Logs::open(log_config, runtime.clone());
    if membership.peers.is_none() {
        return opening.await;
    }
    let opened = threads_of_nodes()?.spawn("open the log", opening).await;
    opened.map_err(|error| Error::internal(error.to_string()))?
}

fn parts(
    config: &NodeConfig,
    runtime: &Runtime,
    logs: Arc<Logs>,
    membership: &GroupMembership,
    tasks: &TaskSet,
) -> NodeParts {
    let scratch = config.data.join("scratch");
    Scratch::clear(&scratch);
    let _ = runtime.disk().remove_directory(&restores_in(&scratch));
    let replicas = config.data.join("replicas");
    let mut limits = NodeLimits::new(config.memory_bytes, &config.data);
    limits.slow_statement = config.slow_statement;
    limits.log_statement.clone_from(&config.log_statement);
    NodeParts {
        runtime: runtime.clone(),
        host: Host::start(runtime, logs.clone(), replicas, open_embedded, tasks),
        peers: membership.peers.clone(),
        space: Arc::new(ScratchSpace {
            directory: scratch,
            transaction_bytes: config.transaction_bytes,
            limits: Arc::new(limits),
        }),
        log_retention: LogRetention {
            is_archived: config.archive.is_some(),
            ..config.log_retention
        },
        metrics: Arc::default(),
        ids: Arc::new(TransactionIds::new(logs.node.id(), logs.node.boot())),
        shutdown: CancellationToken::new(),
        stopped: CancellationToken::new(),
        link: SystemLink::new(
            runtime,
            logs.system.clone(),
            membership.transport(Service::Catalog),
        ),
        replace_after: config.replace_after,
        scaling: config.scaling,
        close_after: config.close_after,
        host_rules: config.host_rules.clone(),
        is_proxy: config.is_proxy,
        is_taking_over: config.is_proxy.into(),
        proxied: Default::default(),
        proxy_identity: Default::default(),
        led: Default::default(),
        join_turns: Default::default(),
        refused_copies: Default::default(),
        archive: Default::default(),
        measuring: Default::default(),
        logs,
    }
}

fn threads_of_nodes() -> Result<Threads> {
    let failed = |error| Error::new(SqlState::IO_ERROR, format!("no threads: {error}"));
    Threads::of_nodes().map_err(failed)
}

/// Returns the configuration of the log. It must not end before an entry that
/// most replicas of a data cluster have applied.
async fn log_config(
    config: &NodeConfig,
    runtime: &Runtime,
    membership: &GroupMembership,
) -> LogConfig {
    let replicas = config.data.join("replicas");
    let at_least = runtime.blocking(move || applied_by_most(&replicas));
    LogConfig {
        directory: config.data.join("log"),
        node: membership.node,
        at_least: at_least.await,
        generation: generation::last_known(runtime, &config.data),
        single_voter_init: membership.founds,
        group: membership.group,
        transport: membership.transport(Service::Log),
    }
}

/// Registers what has changed about this node, which has been elected in the system group.
async fn register(services: Arc<GroupServices>, membership: Arc<GroupMembership>) -> Result<()> {
    let nodes = &services.system_manager()?.nodes;
    nodes.register(membership.node, &membership.record).await
}
