//! Opens connections to the server, and detects connections that have stalled.
//!
//! TCP's keep-alive messages find a network that drops packets. They do not find a proxy
//! that accepts bytes and passes none on. So while an answer is late, another connection
//! asks the server whether it is working on one.

use std::future::poll_fn;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use pyql_base::limits::network::transfer_max;
use pyql_base::runtime::{Runtime, Task};
use pyql_db_server::query::Cancellation;
use pyql_engine::StorageError;
use pyql_engine::source::maintenance::ServerMessage;
use pyql_macros::boxed_async;
use tokio_postgres::AsyncMessage;
use tokio_postgres::error::{DbError, Severity};
use tokio_postgres::{CancelToken, Client};

use super::config::Config;
use super::pipeline::PipelineScope;
use super::tls::{self, Connector};
use crate::errors::{RowFields, storage_error};

/// The time after which a connection without an answer to keep-alive messages is lost.
const SILENCE_MAX: Duration = Duration::from_secs(10);

/// The keep-alive settings for the server's end of a connection, whose locks would block a new
/// connection.
pub(super) const KEEP_ALIVE: &str = "
SET tcp_keepalives_idle = 5;
SET tcp_keepalives_interval = 2;
SET tcp_keepalives_count = 3;";

/// Makes the server end a running statement when its connection is closed. Otherwise a cancelled query
/// would go on, and the locks of a killed process would block its successor. It fails on PostgreSQL 13,
/// and on Windows.
pub(super) const WATCH_CLIENT: &str = "SET client_connection_check_interval = '200ms'";

/// The transit time allowed for a short message, and the interval at which the server is asked
/// about a late answer.
const TRANSIT_MAX: Duration = Duration::from_secs(4);

/// The timeout for sending or receiving one part of a table.
const TRANSFER_MAX: Duration = Duration::from_secs(120);

/// The maximum number of messages that are kept of one connection.
const NOTICES_MAX: usize = 5000;

/// Identifies a process of the server in `pg_stat_activity`.
const PROCESS: &str = "pid::text || ' ' || extract(epoch FROM backend_start)::text";

pub(super) struct Connection {
    pub(super) client: Client,
    /// Transfers the messages; ends with the connection.
    messages: Task<()>,
    notices: Notices,
    connector: Connector,
}

/// The messages of the server, such as warnings. They are dropped unless somebody has asked for them.
#[derive(Clone, Default)]
pub(super) struct Notices(Arc<Mutex<Option<Vec<ServerMessage>>>>);

impl Notices {
    fn add(&self, notice: &DbError) {
        if let Some(kept) = self
            .0
            .lock()
            .as_mut()
            .filter(|kept| kept.len() < NOTICES_MAX)
        {
            let detail = notice.detail().map(|detail| format!("\n{detail}"));
            kept.push(ServerMessage {
                is_warning: notice.parsed_severity() == Some(Severity::Warning),
                text: format!("{}{}", notice.message(), detail.unwrap_or_default()),
            });
        }
    }

    /// Returns the messages so far, and drops later messages.
    pub(super) fn take(&self) -> Vec<ServerMessage> {
        self.0.lock().take().unwrap_or_default()
    }
}

impl Connection {
    pub(super) async fn open(
        config: &Config,
        runtime: &Runtime,
    ) -> Result<Connection, tokio_postgres::Error> {
        let mut driver = config.driver.clone();
        if let Some(password) = config.password() {
            driver.password(password);
        }
        driver.keepalives_idle(SILENCE_MAX / 2);
        driver.keepalives_interval(SILENCE_MAX / 4);
        driver.keepalives_retries(2);
        driver.tcp_user_timeout(SILENCE_MAX);
        let (client, mut connection, connector) =
            Box::pin(tls::connect(driver, &config.tls)).await?;
        let notices = Notices::default();
        let kept = notices.clone();
        let messages = runtime.spawn("postgres-connection", async move {
            while let Some(message) = poll_fn(|context| connection.poll_message(context)).await {
                match message {
                    Ok(AsyncMessage::Notice(notice)) => kept.add(&notice),
                    Ok(_) => {}
                    Err(error) => return tracing::debug!(%error, "connection to PostgreSQL"),
                }
            }
        });
        Ok(Connection {
            client,
            notices,
            messages,
            connector,
        })
    }
}

impl Config {
    /// Whether the server refuses new sessions because it shuts down, or has not started yet.
    #[pyql_macros::boxed_async]
    pub async fn is_shutting_down(&self, runtime: &Runtime) -> bool {
        let refusal = tokio_postgres::error::SqlState::CANNOT_CONNECT_NOW;
        let opened = runtime
            .timeout(TRANSIT_MAX, Connection::open(self, runtime))
            .await;
        match opened {
            Ok(Ok(Connection {
                client, messages, ..
            })) => {
                // The server would log a session that ends without its last message.
                drop(client);
                let _ = runtime.timeout(TRANSIT_MAX, messages).await;
                false
            }
            Ok(Err(error)) => error.code() == Some(&refusal),
            Err(_) => false,
        }
    }
}

/// A connection that asks the server about late answers, and fails if none will come.
pub(super) struct WatchedConnection {
    connection: Connection,
    pub(super) config: Config,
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
        let connection = Connection::open(&config, runtime)
            .await
            .map_err(storage_error)?;
        let sql = format!("SELECT {PROCESS} FROM pg_stat_get_activity(pg_backend_pid())");
        let process = connection
            .client
            .query_one(&sql, &[])
            .await
            .map_err(storage_error)?
            .field(0)?;
        Ok(WatchedConnection {
            connection,
            config,
            runtime: runtime.clone(),
            process,
        })
    }

    /// Keeps the server's messages from now on.
    pub(super) fn keep_messages(&self) -> Notices {
        let notices = self.connection.notices.clone();
        *notices.0.lock() = Some(Vec::new());
        notices
    }

    pub(super) fn client(&self) -> &Client {
        &self.connection.client
    }

    /// See [`Pipelining::allow`](crate::pipeline::Pipelining::allow).
    pub(super) fn allow_pipeline(&self) -> PipelineScope {
        self.connection.connector.pipelining.allow()
    }

    pub(super) fn cancellation(&self) -> Box<dyn Cancellation> {
        Box::new(CancelRequest {
            token: self.client().cancel_token(),
            connector: self.connection.connector.clone(),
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
                if let Ok(Ok(true)) = self.runtime.timeout(TRANSIT_MAX, asked).await {
                    return self.connection.messages.abort();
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
    async fn end_if_idle(
        &self,
        time: Duration,
        is_overdue: bool,
    ) -> Result<bool, tokio_postgres::Error> {
        let other = Connection::open(&self.config, &self.runtime).await?;
        let sql = format!(
            "SELECT CASE WHEN state LIKE 'idle%' AND now() - state_change > make_interval(secs => $2) \
             OR $3 AND wait_event_type = 'Client' \
             THEN pg_terminate_backend(pid) ELSE false END FROM pg_stat_activity WHERE {PROCESS} = $1"
        );
        let found = other
            .client
            .query_opt(&sql, &[&self.process, &time.as_secs_f64(), &is_overdue])
            .await?;
        found.map_or(Ok(true), |row| row.try_get(0))
    }
}

/// The protocol's request to cancel the query of a connection.
struct CancelRequest {
    token: CancelToken,
    connector: Connector,
    runtime: Runtime,
}

#[boxed_async]
impl Cancellation for CancelRequest {
    async fn cancel(&self) {
        let sent = self.token.cancel_query(self.connector.clone());
        if !matches!(self.runtime.timeout(TRANSIT_MAX, sent).await, Ok(Ok(()))) {
            tracing::warn!("a request to cancel a query did not reach PostgreSQL");
        }
    }
}
