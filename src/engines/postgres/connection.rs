//! Detects connections that have stalled.
//!
//! TCP's keep-alive messages find a network that drops packets. They do not find a proxy
//! that accepts bytes and passes none on. So while an answer is late, another connection
//! asks the server whether it is working on one.

use std::sync::Arc;
use std::time::Duration;

use postgres_types::Type;
use pyql_base::error::SqlState;
use pyql_base::limits::network::transfer_max;
use pyql_base::runtime::Runtime;
use pyql_db_server::query::Cancellation;
use pyql_engine::StorageError;
use pyql_engine::source::maintenance::ServerMessage;
use pyql_macros::boxed_async;

use super::config::Config;
use crate::address::{Address, Mode};
use crate::errors::storage_error;
use crate::protocol::{
    CancelKey, ClientError, Connection, Parameter, Request, ServerError, Severity,
};
use crate::settings;

/// The transit time allowed for a short message, and the interval at which the server is asked
/// about a late answer.
const TRANSIT_MAX: Duration = Duration::from_secs(4);

/// The timeout for sending or receiving one part of a table.
const TRANSFER_MAX: Duration = Duration::from_secs(120);

/// Identifies a process of the server in `pg_stat_activity`.
const PROCESS: &str = "pid::text || ' ' || extract(epoch FROM backend_start)::text";

impl Config {
    /// Whether the server refuses new sessions because it shuts down, or has not started yet.
    #[pyql_macros::boxed_async]
    pub async fn is_shutting_down(&self, runtime: &Runtime) -> bool {
        let limit = self.address.time_to_connect(TRANSIT_MAX);
        let opened = runtime.timeout(limit, Connection::open(&self.address, runtime));
        matches!(opened.await, Ok(Err(error)) if error.state() == Some(SqlState::CANNOT_CONNECT_NOW))
    }
}

/// Sends pyql's [settings] before any other statement, to which the server's timeouts would still apply.
async fn open_with_settings(
    address: &Address,
    runtime: &Runtime,
) -> Result<Connection, ClientError> {
    let connection = Connection::open(address, runtime).await?;
    let sql = format!("{}; SET search_path = pg_catalog", settings::of_session());
    connection.run(&sql).await.map(|()| connection)
}

/// A connection that asks the server about late answers, and fails if none will come.
pub(super) struct WatchedConnection {
    connection: Connection,
    pub(super) config: Config,
    /// For the other connections that are about this one.
    address: Arc<Address>,
    pub(super) runtime: Runtime,
    /// The connection's backend process, as [`PROCESS`] names it. `None` if the session has a
    /// default role that may not see it; then only TCP keep-alive detects a lost connection.
    process: Option<String>,
}

impl WatchedConnection {
    pub(super) async fn open(
        config: Config,
        runtime: &Runtime,
    ) -> Result<WatchedConnection, StorageError> {
        let connection = open_with_settings(&config.address, runtime)
            .await
            .map_err(storage_error)?;
        let sql = format!("SELECT {PROCESS} FROM pg_stat_get_activity(pg_backend_pid())");
        let process = connection.value(&sql).await.map_err(storage_error)?;
        let mut address = config.address.clone();
        address.mode = Mode::Ordinary;
        Ok(WatchedConnection {
            connection,
            address: Arc::new(address),
            config,
            runtime: runtime.clone(),
            process,
        })
    }

    /// Returns the notices since [`Connection::keep_notices`], and drops later ones.
    pub(super) fn take_messages(&self) -> Vec<ServerMessage> {
        let message = |notice: ServerError| {
            let detail = notice.detail.map(|detail| format!("\n{detail}"));
            ServerMessage {
                is_warning: notice.severity == Severity::Warning,
                text: notice.message + &detail.unwrap_or_default(),
            }
        };
        let notices = self.connection.take_notices();
        notices.into_iter().map(message).collect()
    }

    pub(super) fn client(&self) -> &Connection {
        &self.connection
    }

    pub(super) fn cancellation(&self) -> Box<dyn Cancellation> {
        Box::new(CancelRequest {
            key: self.connection.cancel_key(),
            address: self.address.clone(),
            runtime: self.runtime.clone(),
        })
    }

    /// Waits for the answer to a request of the given size. Ends the connection if no answer will
    /// come.
    pub(super) async fn wait<T>(
        &self,
        bytes: usize,
        answer: impl Future<Output = T>,
    ) -> Result<T, StorageError> {
        let travel = TRANSIT_MAX + transfer_max(bytes);
        if self.process.is_none() {
            return Ok(answer.await);
        }
        let lost = async {
            let began = self.runtime.now();
            loop {
                self.runtime.sleep(travel).await;
                let is_overdue = self.runtime.now().since(began) > travel + TRANSFER_MAX;
                let asked = Box::pin(self.end_if_idle(travel, is_overdue));
                let limit = self.address.time_to_connect(TRANSIT_MAX);
                if let Ok(Ok(true)) = self.runtime.timeout(limit, asked).await {
                    return self.connection.close();
                }
            }
        };
        tokio::select! {
            biased;
            answer = answer => Ok(answer),
            () = lost => Err(StorageError::failed("the connection to PostgreSQL is silent")),
        }
    }

    /// Ends the server's process if it has had nothing to do for this time, or if it waits
    /// for the network although the answer `is_overdue`. Returns whether it is gone.
    async fn end_if_idle(&self, time: Duration, is_overdue: bool) -> Result<bool, ClientError> {
        let other = open_with_settings(&self.address, &self.runtime).await?;
        let sql = format!(
            "SELECT CASE WHEN state LIKE 'idle%' AND now() - state_change > make_interval(secs => $2) \
             OR $3 AND wait_event_type = 'Client' \
             THEN pg_terminate_backend(pid) ELSE false END FROM pg_stat_activity WHERE {PROCESS} = $1"
        );
        let parameters = [
            self.process.clone(),
            Some(time.as_secs_f64().to_string()),
            Some(is_overdue.to_string()),
        ];
        let types = [Type::TEXT, Type::FLOAT8, Type::BOOL].map(|ty| ty.oid());
        let parameters = parameters.map(Parameter::Text);
        let request = Request::pipeline().execute_once(&sql, &types, &parameters);
        let found = other.send(request).rows().await?;
        found.first().map_or(Ok(true), |row| row.get(0))
    }
}

/// The protocol's request to cancel the query of a connection.
struct CancelRequest {
    key: CancelKey,
    address: Arc<Address>,
    runtime: Runtime,
}

#[boxed_async]
impl Cancellation for CancelRequest {
    async fn cancel(&self) {
        let sent = Box::pin(self.key.cancel(&self.address));
        if !matches!(self.runtime.timeout(TRANSIT_MAX, sent).await, Ok(Ok(()))) {
            tracing::warn!("a request to cancel a query did not reach PostgreSQL");
        }
    }
}
