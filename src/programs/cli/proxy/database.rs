//! A database behind the proxy, and its agent.

use std::net::{SocketAddr, TcpListener};
use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use pyql_agent::{
    AgentOptions, Config, DatabaseConfig, DatabaseLocation, LocalLogin, LoggedEndpoint,
    RunningAgent, UserDatabase,
};
use pyql_base::error::{Error, Kind, Result, SqlState};
use pyql_base::runtime::Runtime;
use pyql_catalog::server_objects::Approvals;
use pyql_catalog::{ClusterState, DatabasePlace};
use pyql_endpoint::directory::keep;
use pyql_engine::StorageError;
use pyql_manager::joining::{Applicant, known_replica};
use pyql_source::engine::Connection;
use pyql_source::shard::Shard;
use pyql_source::shard_tables;
use pyql_source::standing::Standing;
use pyql_types::id::ClusterId;
use xxhash_rust::xxh3::xxh3_64;

use super::setup::Setup;

/// The pause between two attempts to start the agent of a database that is down.
const START_PAUSE: Duration = Duration::from_secs(2);

/// The interval at which an agent that needs the log looks whether its node has it.
const LOG_POLL: Duration = Duration::from_millis(200);

/// The file in an agent's directory with its last port, at which other nodes keep calling it.
const PORT_FILE: &str = "port";

pub(super) struct Database {
    pub(super) location: DatabaseLocation,
    pub(super) shard: Shard,
    pub(super) engine: Box<dyn UserDatabase>,
    /// Describes the database without its password.
    pub(super) name: String,
    approvals: Arc<Approvals>,
    agent: OnceLock<(RunningAgent, Applicant)>,
}

/// The part that a database has in a data cluster.
pub(super) enum Role {
    Free,
    Source(Standing),
    Mirror(ClusterId),
}

impl Database {
    pub(super) fn new(url: &str) -> Result<Database> {
        let location = DatabaseLocation::parse(url)?;
        let engine = location.user_database()?;
        Ok(Database {
            name: engine.source().location(),
            location,
            shard: Shard::FIRST,
            engine,
            approvals: Arc::default(),
            agent: OnceLock::new(),
        })
    }

    /// Lets clients run these extensions and functions in the database.
    pub(super) fn with_approvals(mut self, approvals: &Arc<Approvals>) -> Database {
        self.engine.approve(approvals);
        self.approvals = approvals.clone();
        self
    }

    /// The parts that the database has in several data clusters; none unless it is shared.
    pub(super) async fn shards(&self, runtime: &Runtime) -> Result<Vec<Database>> {
        let read = async {
            self.engine.refuse_pooler(runtime).await?;
            shard_tables::read(&mut *self.engine.source().connect(runtime).await?).await
        };
        let mut held = read.await.map_err(|error| self.unread(&error))?;
        held.retain(|holding| holding.is_claimed);
        if held.iter().all(|holding| holding.shard == Shard::FIRST) {
            return Ok(Vec::new());
        }
        let parts = held.iter().map(|holding| {
            Ok(Database {
                location: self.location.clone(),
                shard: holding.shard,
                engine: self.location.shard(holding.shard)?,
                name: format!("{} (the tables of {})", self.name, holding.holder()),
                approvals: self.approvals.clone(),
                agent: OnceLock::new(),
            })
        });
        parts.collect()
    }

    /// Names the server as the URL does. Databases of the same server share their roles, and so do all
    /// SQLite files.
    pub(super) fn server(&self) -> String {
        match self.location {
            DatabaseLocation::Sqlite(_) => "this machine".to_owned(),
            _ => self.engine.source().server_address(),
        }
    }

    /// The directory of the agent, within that of the proxy.
    pub(super) fn agent_directory(&self, data: &Path) -> PathBuf {
        agent_directory(data, &self.name)
    }

    /// Fails if the server does not let the proxy in. [`is_lasting`] tells a refusal from an outage.
    pub(super) async fn probe(&self, limit: Duration, runtime: &Runtime) -> Result<()> {
        if matches!(self.location, DatabaseLocation::Sqlite(_)) {
            return Ok(());
        }
        let login = runtime.timeout(limit, self.location.check_login(runtime));
        let silent = |_| Err(Error::unavailable("it does not answer"));
        let checked = login.await.unwrap_or_else(silent);
        checked.map_err(|error| {
            let message = format!("{} cannot be examined: {}", self.name, error.message());
            Error::new(error.state(), message)
        })
    }

    /// Whether the database is a SQLite file that does not exist.
    pub(super) fn is_missing(&self) -> bool {
        matches!(&self.location, DatabaseLocation::Sqlite(path) if !path.exists())
    }

    /// Reads what pyql has stored in the database. Changes nothing.
    pub(super) async fn role(&self, runtime: &Runtime) -> Result<Role> {
        let read = async {
            self.engine.refuse_pooler(runtime).await?;
            let mut connection = self.engine.source().connect(runtime).await?;
            if let Some(standing) = Standing::read(&mut *connection).await? {
                return Ok(Role::Source(standing));
            }
            let mirrored = self.engine.replica_schema(runtime).await?;
            Ok::<_, StorageError>(mirrored.map_or(Role::Free, |mirrored| Role::Mirror(mirrored.0)))
        };
        read.await.map_err(|error| self.unread(&error))
    }

    pub(super) async fn connect(&self, runtime: &Runtime) -> Result<Box<dyn Connection>> {
        let connected = self.engine.source().connect(runtime).await;
        connected.map_err(|error| self.unread(&error))
    }

    /// Returns a number that all URLs of this database have in common, if the database answers.
    pub(super) async fn instance(&self, runtime: &Runtime) -> Option<u64> {
        if let DatabaseLocation::Sqlite(path) = &self.location {
            let path = path.canonicalize().ok()?;
            return Some(xxh3_64(path.as_os_str().as_encoded_bytes()));
        }
        let mut connection = self.engine.source().connect(runtime).await.ok()?;
        pyql_source::lineage::run(&mut *connection).await
    }

    pub(super) fn unread(&self, error: &StorageError) -> Error {
        Error::new(
            SqlState::CONNECTION_FAILURE,
            format!("{} cannot be examined: {error}", self.name),
        )
    }

    /// The error with which the proxy ends if the database can never join.
    pub(super) fn cannot_join(&self, cause: &Error) -> Error {
        let message = format!("{} cannot join: {}", self.name, cause.message());
        let mut error = Error::new(cause.state(), message);
        if let Some(detail) = &cause.report().detail {
            error = error.detail(detail.clone());
        }
        if let Some(hint) = &cause.report().hint {
            error = error.hint(hint.clone());
        }
        error
    }

    /// Starts the agent as soon as the database answers. Fails if another attempt would not help,
    /// unless the proxy has served with this database before, and can go on without it.
    pub(super) async fn start_agent(&self, setup: &Setup<'_>) -> Result<()> {
        let host = setup.settings.host;
        let node = setup.config;
        let runtime = setup.runtime;
        let data = self.agent_directory(&node.data);
        let port_file = data.join(PORT_FILE);
        let last_port = std::fs::read_to_string(&port_file)
            .ok()
            .and_then(|text| text.parse::<u16>().ok());
        let is_known = last_port.is_some() && setup.progress()?.has_served;
        let mut last_failure = String::new();
        let agent = loop {
            let port = last_port
                .filter(|port| setup.peers.is_none() && TcpListener::bind((host, *port)).is_ok());
            let config = |logged| Config {
                databases: vec![DatabaseConfig {
                    logged,
                    ..self.location.clone().into()
                }],
                http: SocketAddr::new(host, port.unwrap_or(0)),
                leadership: setup.leadership(),
                tls: node.tls.clone(),
                data: data.clone(),
                login: LocalLogin::Refused,
                // The source runs the same functions, with credentials of the same operator.
                options: AgentOptions {
                    trusts_functions: true,
                    approvals: self.approvals.clone(),
                    auth_query: setup.auth_query.clone(),
                    ..AgentOptions::default()
                },
                consent: setup.accepted.clone(),
            };
            let started = match self.logged_endpoint(setup).await {
                Ok(logged) => RunningAgent::start(config(logged), runtime).await,
                Err(error) => Err(error),
            };
            match started {
                Ok(agent) => break agent,
                Err(error) if !is_known && is_lasting(&error) => {
                    return Err(self.cannot_join(&error));
                }
                Err(error) if error.message() == last_failure => {}
                Err(error) => {
                    tracing::warn!(database = self.name, %error, "a database cannot be opened; the proxy keeps trying");
                    last_failure = error.message().to_owned();
                }
            }
            runtime.sleep(START_PAUSE).await;
        };
        keep(
            runtime,
            &port_file,
            agent.http.port().to_string().as_bytes(),
        )?;
        let applicant = Applicant {
            address: node.advertised(agent.http)?,
            token: agent.serve_in_process(),
            database: Some(agent.uuid()),
            replace: false,
            by_admin: true,
            intent: setup.intent(),
        };
        self.agent.get_or_init(|| (agent, applicant));
        Ok(())
    }

    /// What the log of several proxies knows of this database, if the database has lost pyql's own
    /// tables. It then waits until this node has the log.
    async fn logged_endpoint(&self, setup: &Setup<'_>) -> Result<Option<LoggedEndpoint>> {
        let runtime = setup.runtime;
        let progress = setup.progress()?;
        let (Some(id), Some(_), true) = (progress.cluster, setup.peers, progress.has_served) else {
            return Ok(None);
        };
        // An error of `role` would not tell a refused login from an outage.
        self.location.check_login(runtime).await?;
        if !matches!(self.role(runtime).await?, Role::Free) {
            return Ok(None);
        }
        let state = loop {
            match current_state(setup, id).await {
                Some(state) => break state,
                None => runtime.sleep(LOG_POLL).await,
            }
        };
        let is_here = |place: &DatabasePlace| place.location == self.name;
        let mut replicas = state.replicas.values();
        let found = replicas.find(|replica| replica.place().is_some_and(is_here));
        Ok(found.map(|replica| LoggedEndpoint {
            uuid: replica.endpoint,
            source_of: state.schema.is_source(replica.endpoint).then_some(id),
        }))
    }

    /// How the agent joins; `None` until it has started.
    pub(super) fn applicant(&self) -> Option<&Applicant> {
        self.agent.get().map(|agent| &agent.1)
    }

    /// Lets the agent remember the database's endpoint id, which the log has.
    pub(super) fn note_accepted(&self) {
        if let Some((agent, _)) = self.agent.get() {
            agent.note_accepted();
        }
    }

    pub(super) async fn stop_agent(&self) {
        if let Some((agent, _)) = self.agent.get() {
            agent.stop().await;
        }
    }
}

/// The directory of the agent of the database with this [name](Database::name).
pub(super) fn agent_directory(data: &Path, name: &str) -> PathBuf {
    data.join(format!("agents/{:016x}", xxh3_64(name.as_bytes())))
}

/// The state of a data cluster on this node, once that has all the external replicas that have joined.
async fn current_state(setup: &Setup<'_>, id: ClusterId) -> Option<Arc<ClusterState>> {
    let logs = &setup.settings.node.get()?.logs;
    logs.node.lease.confirm().await.ok()?;
    let catalog = logs.node.catalog();
    let state = logs.get(id)?.cluster()?;
    let mut joined = catalog.clusters.get(&id)?.joined.iter();
    let is_current = joined.all(|endpoint| known_replica(&state, *endpoint).is_some());
    is_current.then_some(state)
}

/// Whether a failed join would fail again unless the owner acts. An outage passes by itself.
pub(super) fn is_lasting(error: &Error) -> bool {
    let is_connection = error.state().class() == *b"08";
    !is_connection
        && matches!(
            error.kind(),
            Kind::Denied | Kind::Request | Kind::Unsupported | Kind::Data
        )
}

impl Role {
    pub(super) fn cluster(&self) -> Option<ClusterId> {
        match self {
            Role::Free => None,
            Role::Source(standing) => Some(standing.cluster),
            Role::Mirror(cluster) => Some(*cluster),
        }
    }
}
