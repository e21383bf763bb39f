//! Asks PostgreSQL which sessions two connections get; see [`pyql_db_server::pooler`].

use pyql_base::runtime::Runtime;
use pyql_db_server::pooler::{PROBE_MAX, PROBE_TIMED_OUT, SessionsSeen, turns};
use pyql_engine::StorageError;

use super::config::Config;
use super::errors::storage_error;
use super::protocol::{ClientError, Connection};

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
) -> Result<Option<SessionsSeen>, ClientError> {
    let mut connections = Vec::new();
    let limit = config.address.time_to_connect(PROBE_MAX);
    for _ in 0..2 {
        let Ok(opened) = runtime
            .timeout(limit, Connection::open(&config.address, runtime))
            .await
        else {
            return Ok(None);
        };
        connections.push(opened?);
    }
    let mut seen = SessionsSeen::default();
    for turn in turns() {
        // A prepared statement would stay in a pooled session.
        let asked = connections[turn].value(SESSION);
        let Ok(session) = runtime.timeout(PROBE_MAX, asked).await else {
            return Ok(None);
        };
        seen.add(turn, session?.unwrap_or_default());
    }
    Ok(Some(seen))
}
