//! The simulated processes: a node without its front ends, and an agent.

use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use pyql_agent::{AgentReplica, SqliteFile};
use pyql_base::limits::NodeLimits;
use pyql_base::runtime::scheduler::Pid;
use pyql_base::runtime::{Rule, Runtime, TaskSet};
use pyql_endpoint::Host;
use pyql_local_endpoint::{applied_by_most, open_embedded};
use pyql_manager::{Groups, NodeParts, REPLACE_AFTER, ScalingConfig, SystemLink};
use pyql_raft::{LogConfig, Logs, Transport};
use pyql_replication::cluster::TransactionIds;
use pyql_rpc::Peers;
use pyql_transaction::{ScratchSpace, TRANSACTION_BYTES};
use pyql_types::id::NodeId;
use tokio_util::sync::CancellationToken;
use uuid::Uuid;

/// The machine of the agent beside a database. Nodes run on the machines from 1 on.
pub(super) const AGENT: u64 = 9;

/// The id of that database.
pub(super) const DATABASE: Uuid = Uuid::from_u128(9);

const GROUP: Uuid = Uuid::from_u128(1);

/// One start of a node or an agent.
pub(super) struct Process {
    pub(super) pid: Pid,
    pub(super) directory: PathBuf,
    pub(super) crashed: CancellationToken,
    /// The node, once it has started. A process has either a node or an agent.
    pub(super) node: OnceLock<Arc<Groups>>,
    pub(super) agent: OnceLock<Arc<AgentReplica>>,
    tasks: TaskSet,
}

impl Process {
    pub(super) fn new(pid: Pid, directory: PathBuf) -> Arc<Process> {
        std::fs::create_dir_all(directory.join("replicas")).unwrap();
        Arc::new(Process {
            pid,
            directory,
            crashed: CancellationToken::new(),
            node: OnceLock::new(),
            agent: OnceLock::new(),
            tasks: TaskSet::new(&Runtime::current()),
        })
    }

    /// Runs a future in this process. `None` if the process crashes first.
    pub(super) async fn run<T: Send + 'static>(
        &self,
        future: impl Future<Output = T> + Send + 'static,
    ) -> Option<T> {
        let task = self
            .pid
            .enter(|| Runtime::current().spawn("request", future));
        tokio::select! {
            biased;
            ended = task => ended.ok(),
            () = self.crashed.cancelled() => None,
        }
    }

    pub(super) async fn start_agent(self: Arc<Self>) {
        let path = self.directory.join("replicas/user.db");
        if !path.exists() {
            std::fs::write(&path, []).unwrap();
        }
        let file = Box::new(SqliteFile::new(&path).unwrap());
        let agent = AgentReplica::start(
            &Runtime::current(),
            file,
            DATABASE,
            self.directory.clone(),
            Default::default(),
        )
        .await;
        self.agent.get_or_init(|| agent.expect("the agent starts"));
    }

    /// Puts a node together as `Node::start` does. The first one founds the group.
    pub(super) async fn start_node(self: Arc<Self>, transport: Transport, catalog: Transport) {
        let runtime = Runtime::current();
        let data = &self.directory;
        pyql_raft::prepare_log_file(&runtime.disk(), &data.join("log"))
            .expect("no crash damages the log");
        let config = LogConfig {
            node: NodeId(self.pid.machine),
            at_least: applied_by_most(&data.join("replicas")),
            single_voter_init: self.pid.machine == 1,
            group: Some(GROUP),
            transport,
            ..LogConfig::alone(&data.join("log"))
        };
        let logs = Logs::open(config, runtime.clone())
            .await
            .expect("the log opens");
        let parts = Arc::new(NodeParts {
            host: Host::start(
                &runtime,
                logs.clone(),
                data.join("replicas"),
                open_embedded,
                &self.tasks,
            ),
            peers: Some(Peers::open(data, &runtime).expect("a certificate can be made")),
            space: Arc::new(ScratchSpace {
                directory: data.join("scratch"),
                transaction_bytes: TRANSACTION_BYTES,
                limits: Arc::new(NodeLimits::new(None, data)),
            }),
            log_retention: Default::default(),
            metrics: Arc::default(),
            ids: Arc::new(TransactionIds::new(logs.node.id(), logs.node.boot())),
            shutdown: CancellationToken::new(),
            stopped: CancellationToken::new(),
            link: SystemLink::new(&runtime, logs.system.clone(), catalog),
            replace_after: REPLACE_AFTER,
            scaling: ScalingConfig::DEFAULT,
            close_after: Duration::ZERO,
            led: Default::default(),
            join_turns: Default::default(),
            refused_copies: Default::default(),
            archive: Default::default(),
            measuring: Default::default(),
            host_rules: None,
            is_proxy: false,
            is_taking_over: false.into(),
            proxied: Default::default(),
            proxy_identity: Default::default(),
            logs: logs.clone(),
            runtime,
        });
        self.node
            .get_or_init(|| Groups::start(parts, &self.tasks, |_| Box::pin(async { Ok(()) })));
        self.tasks.spawn("watch the log", async move {
            // No fault of the simulation damages a log, but without this rule a log is deleted.
            let keeps_logs = !Rule::Tombstone.is_off();
            tokio::select! {
                biased;
                error = logs.node.failed() => panic!("{error}"),
                damage = logs.node.damaged.wait_for(|_| true), if keeps_logs => panic!("{}", damage.reason),
            }
        });
    }
}

/// Replaces a directory by what another one would hold after `kill -9`.
pub(super) fn copy_files(from: &Path, to: &Path) {
    Runtime::current().disk().remove_directory(to).unwrap();
    std::fs::create_dir_all(to).unwrap();
    for entry in std::fs::read_dir(from).into_iter().flatten().flatten() {
        let name = entry.file_name();
        if entry.path().is_dir() {
            copy_files(&entry.path(), &to.join(name));
        } else if name != "held" {
            // That file only reserves space.
            std::fs::copy(entry.path(), to.join(name)).unwrap();
        }
    }
}
