//! Asks PostgreSQL which sessions two connections get; see [`pyql_db_server::pooler`].

use pyql_base::runtime::Runtime;
use pyql_db_server::pooler::{PROBE_MAX, PROBE_TIMED_OUT, SessionsSeen, turns};
use pyql_engine::StorageError;
use tokio_postgres::SimpleQueryMessage;

use super::config::Config;
use super::connection::Connection;
use super::errors::storage_error;

/// Names the session. The time tells servers apart, if the address leads to several.
const SESSION: &str = "SELECT pg_catalog.concat(pg_catalog.pg_backend_pid(), ' ', \
    EXTRACT(epoch FROM pg_catalog.pg_postmaster_start_time()))";

/// Fails if connections share the sessions of the server.
pub async fn refuse_pooler(config: &Config, runtime: &Runtime) -> Result<(), StorageError> {
    let seen = probe(config, runtime).await.map_err(storage_error)?;
    seen.ok_or_else(|| StorageError::failed(PROBE_TIMED_OUT))?
        .check()
}

/// Returns `None` after a timeout.
pub(super) async fn probe(
    config: &Config,
    runtime: &Runtime,
) -> Result<Option<SessionsSeen>, tokio_postgres::Error> {
    let mut connections = Vec::new();
    for _ in 0..2 {
        let Ok(opened) = runtime
            .timeout(PROBE_MAX, Connection::open(config, runtime))
            .await
        else {
            return Ok(None);
        };
        connections.push(opened?);
    }
    let mut seen = SessionsSeen::default();
    for turn in turns() {
        // A prepared statement would stay in a pooled session.
        let asked = connections[turn].client.simple_query(SESSION);
        let Ok(messages) = runtime.timeout(PROBE_MAX, asked).await else {
            return Ok(None);
        };
        for message in messages? {
            if let SimpleQueryMessage::Row(row) = message {
                seen.add(turn, row.try_get(0)?.unwrap_or_default().to_owned());
            }
        }
    }
    Ok(Some(seen))
}
