//! `pyql agent`: the original pyql-rest API over the tables of one
//! database, which other programs may use at the same time.
//!
//! The routes are those of the original. Requests are translated by
//! [`pyql_json`], as on a node, and run on the database itself.
//!
//! The database can also be a replica of a data cluster ([`AgentReplica`]).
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
mod local;
mod pairing;
mod replica;
mod review;
mod rows;
mod served;
mod tables;
mod transactions;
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
use futures::future::BoxFuture;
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
use serde_json::json;
use tokio::net::TcpListener;
use tokio_rustls::TlsAcceptor;

use local::Local;
use served::ServedDatabase;

pub use cluster::{JoinConfig, TablesToImport};
pub use config::{Config, DatabaseLocation, DatabaseLogin};
pub use replica::{AgentOptions, AgentReplica};
pub use review::review;
pub use user_database::{DatabaseContents, Sizes, SqliteFile, UserDatabase};

/// The maximum number of connections of clients.
const CONNECTIONS: usize = 1024;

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
    /// The name of the database in the paths of requests.
    pub database: String,
    /// The name of the user who can log in with a password.
    pub user: Option<String>,
    served: Arc<ServedDatabase>,
    tasks: TaskSet,
    /// Prevents other processes from using the same data directory.
    _lock: DirectoryLock,
}

impl RunningAgent {
    /// Starts to serve. Waits for the database, at most for 30 seconds.
    pub fn start(config: Config, runtime: &Runtime) -> BoxFuture<'_, Result<RunningAgent>> {
        Box::pin(async move {
            let disk = runtime.disk();
            disk.fail_at_size_limit();
            let lock = directory::open(&config.data, runtime)?;
            let protected = disk.protect_files(&config.data);
            protected
                .map_err(|error| directory::failed("protect the files in", &config.data, &error))?;
            let access = access::Access::load(&config, runtime)?;
            let user = access.user_name();
            let tls = ListenerTls::load(&config.tls).map(Arc::new);
            let tls = tls.map_err(|error| {
                Error::new(SqlState::INVALID_PARAMETER_VALUE, error.to_string())
            })?;
            let refused = |error: std::io::Error| {
                let message = format!("cannot listen on {}: {error}", config.http);
                Error::new(SqlState::IO_ERROR, message)
            };
            let listener = TcpListener::bind(config.http).await.map_err(refused)?;
            let http = listener.local_addr().map_err(refused)?;
            let (database, name) = config.location.open(runtime)?;
            let began = runtime.now();
            let uuid = loop {
                match database.identify(config.uuid(runtime)).await {
                    Ok(uuid) => break uuid,
                    Err(error) if runtime.now().since(began) > DATABASE_WAIT => return Err(error),
                    Err(error) if !error.kind().is_retryable() => return Err(error),
                    Err(_) => runtime.sleep(DATABASE_PAUSE).await,
                }
            };
            config.remember(uuid, runtime)?;
            let replica = config.replica(uuid, runtime).await?;
            let tasks = TaskSet::new(runtime);
            let served = Arc::new(ServedDatabase::new(
                database,
                name.clone(),
                uuid,
                access,
                replica,
                &tasks,
            ));
            let answering = Arc::new(Routes(router(served.clone()), served.clone()));
            let shutdown = tasks.token().clone();
            let limits = start_limits(&config, runtime)?;
            let serving = server::serve(listener, answering, tls.clone(), limits, shutdown);
            tasks.spawn("http", serving);
            let stop = tasks.token().clone();
            let tended = served.clone();
            let clock = runtime.clone();
            tasks.spawn("tend the database", async move {
                loop {
                    tokio::select! {
                        biased;
                        () = stop.cancelled() => return,
                        () = clock.sleep(POLL_PERIOD) => tended.tend().await,
                    }
                }
            });
            Ok(RunningAgent {
                http,
                tls,
                database: name,
                user,
                served,
                tasks,
                _lock: lock,
            })
        })
    }

    /// Joins a data cluster, or tells it the address of this agent. Waits until a
    /// node answers. Returns its notes, or `None` if only the address could not be told.
    #[boxed_async]
    pub async fn join(
        &self,
        joining: &JoinConfig,
        runtime: &Runtime,
    ) -> Result<Option<Vec<String>>> {
        cluster::join(&self.served, joining, runtime).await
    }

    /// Lets the node of this process call the agent without the network. Returns the token with
    /// which the agent has to join.
    pub fn serve_in_process(&self) -> String {
        let token = self.served.access.pairing.token();
        pyql_remote_endpoint::register_in_process(token.clone(), self.served.clone());
        token
    }

    /// The permanent id of the database, which is the endpoint id of its replica.
    pub fn uuid(&self) -> uuid::Uuid {
        self.served.uuid
    }

    /// Makes the tables of a replica ordinary ones and ends the pairing, without asking a node.
    #[boxed_async]
    pub async fn release(&self) -> Result<()> {
        self.served.replica.release().await?;
        self.served.replica.take_release();
        self.served.access.pairing.end().await;
        Ok(())
    }

    /// Waits for clients to finish, and ends.
    #[boxed_async]
    pub async fn stop(&self) {
        self.tasks.shutdown(DRAIN_MAX).await;
        // A call may wait for a database that does not respond.
        let _ = tokio::time::timeout(DRAIN_MAX, self.served.replica.close()).await;
    }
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

struct Routes(Router, Arc<ServedDatabase>);

impl RequestHandler for Routes {
    async fn answer(&self, request: Request<Incoming>) -> Response {
        route(self.0.clone(), request).await
    }

    fn is_open(&self, path: &str) -> bool {
        [NODE, READY, ALIVE].contains(&path)
    }

    fn key_acceptor(&self) -> Option<TlsAcceptor> {
        Some(self.1.access.pairing.acceptor())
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

/// Returns the permanent uuid of the database.
async fn node(State(served): State<Arc<ServedDatabase>>) -> Response {
    ok(&json!({"uuid": served.uuid.to_string()}))
}

/// Whether the database can be reached. Requires no authentication.
async fn ready(State(served): State<Arc<ServedDatabase>>) -> Result<Response, Failure> {
    // The check would store the identity again.
    if !served.replica.has_left() {
        let found = served.database.identify(served.uuid).await;
        found.map_err(|error| Failure::read(&error))?;
    }
    Ok(ok(&json!({"ready": true})))
}

async fn jobs(_: Local) -> Response {
    ok(&json!({"jobs": []}))
}

async fn job(_: Local) -> Response {
    ok(&json!({"status": 200, "message": "no jobs in queue"}))
}

/// Checks whether the database can be reached.
async fn check(State(served): State<Arc<ServedDatabase>>, _: Local) -> Result<Response, Failure> {
    let found = served.database.identify(served.uuid).await;
    let found = found.map_err(|error| Failure::read(&error))?;
    let message = format!("database {} is {found}", served.name);
    Ok(ok(&json!({"result": [message], "jobs": []})))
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
