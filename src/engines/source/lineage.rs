//! Reads the facts that tell a database from a copy of it, which has the same marks of pyql.

use std::net::IpAddr;

use pyql_catalog::EngineKind;
use pyql_db_server::connection::Result;
use pyql_types::{Type, Value};
use xxhash_rust::xxh3::xxh3_64;

use crate::engine::{Engine, Queries};
use crate::state;

/// Returns a number that a PostgreSQL database shares with its standbys and base backups, and a
/// MySQL database with copies of its server's directory. A dump has another number. MariaDB and
/// SQLite have none, and a server may deny the query.
pub async fn lineage(connection: &mut dyn Queries) -> Option<u64> {
    let sql = match connection.syntax().engine {
        EngineKind::Postgres => {
            "SELECT system_identifier::text || ' ' || oid::text FROM pg_catalog.pg_control_system(), \
             pg_catalog.pg_database WHERE datname = current_database()"
        }
        EngineKind::Mysql => {
            "SELECT concat(convert(variable_value USING utf8mb4), ' ', convert(database() USING utf8mb4)) \
             FROM performance_schema.global_variables WHERE variable_name = 'server_uuid'"
        }
        EngineKind::Sqlite => return None,
    };
    hash(connection, sql).await
}

/// Returns a number that only this database has, until its server restarts. It shows that two URLs
/// reach the same database.
pub async fn run(connection: &mut dyn Queries) -> Option<u64> {
    let sql = match connection.syntax().engine {
        EngineKind::Postgres => {
            "SELECT extract(epoch FROM pg_catalog.pg_postmaster_start_time())::text || ' ' || oid::text \
             FROM pg_catalog.pg_database WHERE datname = current_database()"
        }
        // These bits have the server's id and the time of its start.
        EngineKind::Mysql => {
            "SELECT convert(concat(uuid_short() >> 24, ' ', @@port, ' ', @@hostname, ' ', database()) USING utf8mb4)"
        }
        EngineKind::Sqlite => return None,
    };
    hash(connection, sql).await
}

async fn hash(connection: &mut dyn Queries, sql: &str) -> Option<u64> {
    let columns = state::columns([Type::Text]);
    let rows = connection.fetch(sql, &columns).await.ok()?;
    match rows.first()?.first()? {
        Value::Text(text) => Some(xxh3_64(text.as_bytes())),
        _ => None,
    }
}

/// Whether the server refuses writes, as a standby does.
pub async fn is_read_only(connection: &mut dyn Queries) -> Result<bool> {
    let sql = match connection.syntax().engine {
        EngineKind::Postgres => "SELECT 1 WHERE pg_catalog.pg_is_in_recovery()",
        EngineKind::Mysql => {
            "SELECT 1 FROM dual WHERE CAST(@@read_only AS CHAR) NOT IN ('0', 'OFF')"
        }
        EngineKind::Sqlite => return Ok(false),
    };
    Ok(state::number(connection, sql).await?.is_some())
}

/// Whether the URL names a file, a socket or the loopback interface.
pub fn is_local(engine: &dyn Engine) -> bool {
    let address = engine.server_address();
    let host = address.rsplit_once(':').map_or(&*address, |(host, _)| host);
    let ip = host.trim_matches(['[', ']']).parse::<IpAddr>();
    engine.kind() == EngineKind::Sqlite
        || host.is_empty()
        || host.starts_with('/')
        || host.eq_ignore_ascii_case("localhost")
        || ip.is_ok_and(|ip| ip.is_loopback())
}
