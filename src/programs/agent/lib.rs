//! `pyql agent`: the original pyql-rest API over the tables of one or more
//! databases, which other programs may use at the same time.
//!
//! The routes are those of the original. Requests are translated by
//! [`pyql_json`], as on a node, and run on the database itself.
//!
//! Each database can also be a replica of a data cluster ([`AgentReplica`]).
//!
//! Not handled: the route `sync`, with which the original replaces a table's
//! rows.
//!
//! It has no log and no sessions.

// The futures of statements that run other statements are deeply nested.
#![recursion_limit = "256"]

mod access;
mod cluster;
mod config;
mod identity;
mod local;
mod pairing;
mod replica;
mod review;
mod rows;
mod served;
mod tables;
mod terms;
mod transactions;
pub mod trial;
mod two_phase;
mod user_database;

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use axum::extract::State;
use axum::http::StatusCode;
use axum::response::Response;
use axum::routing::get;
use axum::{Router, middleware};
use futures::future::{BoxFuture, OptionFuture, join, join_all};
use hyper::Request;
use hyper::body::Incoming;
use pyql_base::error::{Error, Result, SqlState};
use pyql_base::limits::{NodeLimits, watchdog};
use pyql_base::runtime::{DirectoryLock, Runtime, TaskSet};
use pyql_base::tls::ListenerTls;
use pyql_endpoint::directory;
use pyql_http::admission::HttpLimits;
use pyql_http::error::{Failure, ok};
use pyql_http::server;
use pyql_http::server::{RequestHandler, around, route};
use pyql_macros::boxed_async;
use pyql_remote_endpoint::{InProcessKey, register_in_process, unregister_in_process};
use serde_json::json;
use tokio::net::TcpListener;
use tokio_rustls::TlsAcceptor;

use identity::Identities;
use local::Local;
use served::{CHANNELS_MAX, ServedDatabase};
use terms::Terms;

pub use cluster::{JoinConfig, TablesToImport};
pub use config::{
    Config, DatabaseConfig, DatabaseLocation, DatabaseLogin, LocalLogin, LoggedEndpoint,
};
pub use pyql_local_endpoint::{CONNECTIONS_DEFAULT, set_connections_max};
pub use pyql_postgres::databases::{Locale, ServerDatabases};
pub use replica::{AgentOptions, AgentReplica};
pub use review::review;
pub use terms::Leadership;
pub use user_database::{DatabaseContents, Sizes, SqliteFile, UserDatabase};

/// The maximum number of connections of clients.
const CONNECTIONS: usize = 1024;

/// The maximum number of databases, each counted once for each of its data clusters.
const DATABASES_MAX: usize = 32;

/// The number of open files that are not connections of clients.
const RESERVED_FILES: u64 = 128;

/// The timeout for clients to finish at shutdown.
const DRAIN_MAX: Duration = Duration::from_secs(12);

/// How long the agent waits for its database when it starts.
const DATABASE_WAIT: Duration = Duration::from_secs(30);

/// The pause between two attempts to reach the database.
const DATABASE_PAUSE: Duration = Duration::from_millis(500);

/// The interval at which snapshots and streams that a node has abandoned are closed.
const POLL_PERIOD: Duration = Duration::from_secs(10);

const NODE: &str = "/pyql/node";

/// The path of the readiness probe. Nodes use the same, so that one check suits both.
const READY: &str = "/cluster/pyql/ready";

/// The path at which it shows that the process answers.
const ALIVE: &str = "/healthz";

/// A running agent.
pub struct RunningAgent {
    /// The bound address, with the actual port if port 0 was configured.
    pub http: SocketAddr,
    /// The certificates that the listener presents to REST clients.
    pub tls: Arc<ListenerTls>,
    /// The name of the first database in the paths of requests.
    pub database: String,
    /// The name of the user who can log in with a password.
    pub user: Option<String>,
    served: Vec<Arc<ServedDatabase>>,
    identities: Arc<Identities>,
    tasks: TaskSet,
    /// Prevents other processes from using the same data directory.
    _lock: DirectoryLock,
}

impl RunningAgent {
    /// Starts to serve. Waits for each database, at most for 30 seconds.
    pub fn start(config: Config, runtime: &Runtime) -> BoxFuture<'_, Result<RunningAgent>> {
        Box::pin(async move {
            let disk = runtime.disk();
            disk.fail_at_size_limit();
            let lock = directory::open(&config.data, runtime)?;
            let protected = disk.protect_files(&config.data);
            protected
                .map_err(|error| directory::failed("protect the files in", &config.data, &error))?;
            let access = Arc::new(access::Access::load(&config, runtime)?);
            let user = access.user_name();
            let tls = ListenerTls::load(&config.tls).map(Arc::new);
            let tls = tls.map_err(|error| {
                Error::new(SqlState::INVALID_PARAMETER_VALUE, error.to_string())
            })?;
            let (listener, http) = listen(&config).await?;
            let identities = Arc::new(Identities::load(&config, runtime));
            let tasks = TaskSet::new(runtime);
            let served = open_all(&config, &identities, &access, &tasks, runtime).await?;
            let format = pyql_catalog::group::Format::own().to_string();
            let format_file = config.data.join(identity::FORMAT_FILE);
            directory::keep(runtime, &format_file, format.as_bytes())?;
            let name = served[0].name.clone();
            let limits = start_limits(&config, runtime)?;
            if let Some(listener) = listener {
                let routers = served
                    .iter()
                    .map(|database| (database.name.clone(), router(database.clone())))
                    .collect();
                let answering = Arc::new(Routes(routers, access));
                let shutdown = tasks.token().clone();
                let serving = server::serve(listener, answering, tls.clone(), limits, shutdown);
                tasks.spawn("http", serving);
            }
            for database in &served {
                let stop = tasks.token().clone();
                let tended = keep_tending(database.clone(), runtime.clone());
                tasks.spawn("tend the database", async move {
                    stop.run_until_cancelled(tended).await;
                });
            }
            let remembered =
                remember_accepted(served[0].clone(), identities.clone(), runtime.clone());
            let stop = tasks.token().clone();
            tasks.spawn("remember the database", async move {
                stop.run_until_cancelled(remembered).await;
            });
            Ok(RunningAgent {
                http,
                tls,
                database: name,
                user,
                served,
                identities,
                tasks,
                _lock: lock,
            })
        })
    }

    /// Lets the database at a position of [`Config::databases`] join a data cluster, or tells that the
    /// address of this agent. Waits until a
    /// node answers. Returns its notes, or `None` if only the address could not be told.
    #[boxed_async]
    pub async fn join(
        &self,
        position: usize,
        joining: &JoinConfig,
        runtime: &Runtime,
    ) -> Result<Option<Vec<String>>> {
        let served = &self.served[position];
        let notes = cluster::join(served, joining, runtime).await?;
        self.identities
            .remember(position, &served.identity, runtime)?;
        Ok(notes)
    }

    /// The names of the tables in each database.
    #[boxed_async]
    pub async fn table_names(&self) -> Result<Vec<Vec<String>>> {
        let mut names = Vec::new();
        for served in &self.served {
            names.push(served.replica.table_names().await?);
        }
        Ok(names)
    }

    /// Lets the node of this process call the agent without the network. Returns the token with
    /// which the agent has to join.
    pub fn serve_in_process(&self) -> String {
        let token = self.served[0].access.pairing.token();
        let first = &self.served[0];
        register_in_process(InProcessKey::Token(token.clone()), first.clone());
        if first.terms.is_some() {
            let location = InProcessKey::Location(first.replica.location());
            register_in_process(location, first.clone());
        }
        token
    }

    /// Records that the first database is a replica, although no leader may have called this agent.
    pub fn note_accepted(&self) {
        self.served[0].replica.note_accepted();
    }

    /// The permanent id of the first database, which is the endpoint id of its replica.
    pub fn uuid(&self) -> uuid::Uuid {
        self.served[0].identity.uuid
    }

    /// Makes the tables of a replica ordinary ones and ends the pairing, without asking a node.
    #[boxed_async]
    pub async fn release(&self) -> Result<()> {
        for served in &self.served {
            served.replica.release().await?;
            served.replica.take_release();
        }
        self.served[0].access.pairing.end().await;
        Ok(())
    }

    /// Waits for clients to finish, and ends.
    #[boxed_async]
    pub async fn stop(&self) {
        unregister_in_process(&*self.served[0]);
        self.tasks.shutdown(DRAIN_MAX).await;
        // A call may wait for a database that does not respond.
        let closing: Vec<_> = self
            .served
            .iter()
            .map(|database| database.close())
            .collect();
        let _ = tokio::time::timeout(DRAIN_MAX, join_all(closing)).await;
    }
}

/// Returns the listener, unless the agent only serves its own process, and its address.
async fn listen(config: &Config) -> Result<(Option<TcpListener>, SocketAddr)> {
    if config.leadership.is_some() {
        return Ok((None, config.http));
    }
    let refused = |error: std::io::Error| {
        let message = format!("cannot listen on {}: {error}", config.http);
        Error::new(SqlState::IO_ERROR, message)
    };
    let listener = TcpListener::bind(config.http).await.map_err(refused)?;
    let http = listener.local_addr().map_err(refused)?;
    Ok((Some(listener), http))
}

/// Closes what nodes have abandoned in a database. Never returns.
async fn keep_tending(database: Arc<ServedDatabase>, runtime: Runtime) {
    if database.terms.is_some() {
        // The source may be emptied before this proxy leads for the first time.
        database.replica.remember_source();
    }
    let tending = async {
        loop {
            runtime.sleep(POLL_PERIOD).await;
            database.tend().await;
        }
    };
    let following = OptionFuture::from(database.terms.as_ref().map(Terms::keep_following));
    let ((), _) = join(tending, following).await;
}

/// Remembers the id that the first database has brought, once the nodes have accepted it.
async fn remember_accepted(
    first: Arc<ServedDatabase>,
    identities: Arc<Identities>,
    runtime: Runtime,
) {
    while !first.replica.is_accepted() {
        runtime.sleep(DATABASE_PAUSE).await;
    }
    if let Err(error) = identities.remember_first(&first.identity, &runtime) {
        tracing::warn!(%error, "the endpoint id is stored only in the database");
    }
}

/// Opens the databases. The first also answers the requests that name none.
async fn open_all(
    config: &Config,
    identities: &Identities,
    access: &Arc<access::Access>,
    tasks: &TaskSet,
    runtime: &Runtime,
) -> Result<Vec<Arc<ServedDatabase>>> {
    let wrong = |message: String| Error::new(SqlState::INVALID_PARAMETER_VALUE, message);
    if !(1..=DATABASES_MAX).contains(&config.databases.len()) {
        return Err(wrong(format!(
            "an agent serves 1 to {DATABASES_MAX} databases"
        )));
    }
    let mut served: Vec<Arc<ServedDatabase>> = Vec::new();
    for (position, wanted) in config.databases.iter().enumerate() {
        let (database, name) = wanted.location.open(runtime)?;
        let began = runtime.now();
        let identity = loop {
            match identities.find(config, position, &*database, runtime).await {
                Ok(identity) => break identity,
                Err(error) if runtime.now().since(began) > DATABASE_WAIT => return Err(error),
                Err(error) if !error.kind().is_retryable() => return Err(error),
                Err(_) => runtime.sleep(DATABASE_PAUSE).await,
            }
        };
        let uuid = identity.uuid;
        if served.iter().any(|database| database.identity.uuid == uuid) {
            let hint = "To share a database, give each --database its own --tables, with no table in two lists.";
            return Err(wrong(format!(
                "database {name} is given twice, or is a copy of another --db"
            ))
            .hint(hint));
        }
        let directory = match position {
            0 => config.data.join("replica"),
            _ => config.data.join(format!("replica-{position}")),
        };
        let shard = wanted.location.shard(identity.shard)?;
        let replica =
            AgentReplica::start(runtime, shard, uuid, directory, config.options.clone()).await?;
        if let Some(cluster) = wanted.logged.and_then(|logged| logged.source_of) {
            replica.assume_source(cluster).await;
        }
        let terms = config.leadership.clone().map(|leadership| {
            let location = wanted.location.clone();
            Terms::new(
                leadership,
                location,
                identity.shard,
                replica.clone(),
                runtime,
            )
        });
        let mut opened = ServedDatabase::new(
            database,
            name,
            identity,
            access.clone(),
            replica,
            wanted.served_tables.clone(),
            tasks,
        );
        opened.terms = terms;
        served.push(Arc::new(opened));
    }
    for database in &served {
        database
            .all
            .get_or_init(|| served.iter().map(Arc::downgrade).collect());
    }
    served[0]
        .channels
        .add_permits(CHANNELS_MAX * (served.len() - 1));
    Ok(served)
}

/// Starts the memory watchdog, and returns the limits for the clients.
fn start_limits(config: &Config, runtime: &Runtime) -> Result<Arc<HttpLimits>> {
    let files = runtime
        .disk()
        .raise_file_limit()
        .unwrap_or(RESERVED_FILES * 2);
    let files = usize::try_from(files.saturating_sub(RESERVED_FILES)).unwrap_or(usize::MAX);
    let process_bytes = NodeLimits::new(None, &config.data).process_bytes;
    watchdog::start(process_bytes)?;
    Ok(HttpLimits::new(CONNECTIONS.min(files), process_bytes))
}

/// The name and the routes of each database.
struct Routes(Vec<(String, Router)>, Arc<access::Access>);

/// The name of the database in a path, without its percent-encoding.
fn database_in(path: &str) -> Option<Vec<u8>> {
    let rest = path
        .strip_prefix("/internal")
        .unwrap_or(path)
        .strip_prefix("/db/")?;
    let mut parts = rest.split('/').next()?.split('%');
    let mut name = Vec::from(parts.next()?);
    for part in parts {
        let (code, plain) = part.split_at_checked(2)?;
        name.push(u8::from_str_radix(code, 16).ok()?);
        name.extend_from_slice(plain.as_bytes());
    }
    Some(name)
}

impl RequestHandler for Routes {
    async fn answer(&self, request: Request<Incoming>) -> Response {
        let named = database_in(request.uri().path());
        let position =
            named.and_then(|name| self.0.iter().position(|entry| entry.0.as_bytes() == name));
        route(self.0[position.unwrap_or(0)].1.clone(), request).await
    }

    fn is_open(&self, path: &str) -> bool {
        [NODE, READY, ALIVE].contains(&path)
    }

    fn key_acceptor(&self) -> Option<TlsAcceptor> {
        Some(self.1.pairing.acceptor())
    }
}

/// Returns all routes with their common middleware.
fn router(served: Arc<ServedDatabase>) -> Router {
    routes()
        .fallback(|| async { StatusCode::NOT_FOUND })
        .with_state(served)
        .layer(middleware::from_fn(around))
}

fn routes() -> Router<Arc<ServedDatabase>> {
    Router::new()
        .route(NODE, get(node))
        .route(READY, get(ready))
        .route(ALIVE, get(|| async { ok(&json!({"alive": true})) }))
        .route("/auth/token/local", get(local::local_token))
        .route("/internal/jobs", get(jobs))
        .route("/internal/job", get(job))
        .route("/internal/db/check", get(check))
        .merge(tables::routes())
        .merge(rows::routes())
        .merge(two_phase::routes())
        .merge(cluster::routes())
}

/// Returns the permanent uuid of the first database.
async fn node(State(served): State<Arc<ServedDatabase>>) -> Response {
    ok(&json!({"uuid": served.identity.uuid.to_string()}))
}

/// Whether the databases can be reached. Requires no authentication.
async fn ready(State(served): State<Arc<ServedDatabase>>) -> Result<Response, Failure> {
    for database in served.all() {
        // The check would store the identity again.
        if !database.replica.has_left() {
            database.reach().await?;
        }
    }
    Ok(ok(&json!({"ready": true})))
}

async fn jobs(_: Local) -> Response {
    ok(&json!({"jobs": []}))
}

async fn job(_: Local) -> Response {
    ok(&json!({"status": 200, "message": "no jobs in queue"}))
}

/// Checks whether the databases can be reached.
async fn check(State(served): State<Arc<ServedDatabase>>, _: Local) -> Result<Response, Failure> {
    let mut messages = Vec::new();
    for database in served.all() {
        let found = database.reach().await?;
        messages.push(format!("database {} is {found}", database.name));
    }
    Ok(ok(&json!({"result": messages, "jobs": []})))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_route_hides_another() {
        // The router panics if two paths are ambiguous.
        let _ = routes();
    }
}
