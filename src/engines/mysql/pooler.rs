//! Asks MySQL which sessions two connections get; see [`pyql_db_server::pooler`].

use mysql_async::prelude::Queryable;
use pyql_base::runtime::Runtime;
use pyql_db_server::connection::Result;
use pyql_db_server::pooler::{PROBE_MAX, PROBE_TIMED_OUT, SessionsSeen, turns};
use pyql_engine::StorageError;

use super::config::Config;
use super::errors::storage_error;

/// Names the session. ProxySQL would answer a bare `SELECT connection_id()` itself. Without a LIMIT,
/// the server's `sql_select_limit` would apply.
const SESSION: &str = "SELECT concat('session ', connection_id()) LIMIT 1";

/// Fails if connections share the sessions of the server.
pub async fn refuse_pooler(config: &Config, runtime: &Runtime) -> Result<()> {
    probe(config, runtime).await?.check()
}

pub(super) async fn probe(config: &Config, runtime: &Runtime) -> Result<SessionsSeen> {
    let mut connections = [
        step(runtime, config.connect()).await?,
        step(runtime, config.connect()).await?,
    ];
    let mut seen = SessionsSeen::default();
    for turn in turns() {
        let asked = connections[turn].query_first(SESSION);
        let row: Option<mysql_async::Row> = step(runtime, asked).await?;
        let session = row.and_then(|row| row.get_opt::<String, _>(0)?.ok());
        seen.add(turn, session.unwrap_or_default());
    }
    for connection in connections {
        // The server would log a connection that just ends.
        let _ = step(runtime, connection.disconnect()).await;
    }
    Ok(seen)
}

async fn step<T>(
    runtime: &Runtime,
    work: impl Future<Output = mysql_async::Result<T>>,
) -> Result<T> {
    let done = runtime.timeout(PROBE_MAX, Box::pin(work)).await;
    done.map_err(|_| StorageError::failed(PROBE_TIMED_OUT))?
        .map_err(storage_error)
}
