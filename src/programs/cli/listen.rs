//! The flags that all commands with front ends have in common.

use std::net::{SocketAddr, ToSocketAddrs};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use clap::Args;
use pyql_base::error::{Error, Result, SqlState};
use pyql_http::AllowedOrigins;
use pyql_manager::host_rules::HostRulesFile;
use pyql_manager::retention::{LogRetention, RETAINED_BYTES};
use pyql_node::{AUTHENTICATION_TIMEOUT, NodeConfig, SESSIONS_MAX};
use pyql_pgwire::RESERVED_SESSIONS;
use pyql_session::LoggedStatements;
use pyql_transaction::TRANSACTION_BYTES;

use super::quantities::{bytes, duration, in_megabytes, in_minutes, memory};
use super::tls::ServerFlags;

#[derive(Args)]
pub(super) struct Listen {
    /// The address on which to listen for PostgreSQL clients
    #[arg(
        long,
        env = "PYQL_PG",
        default_value = "127.0.0.1:5433",
        value_name = "HOST:PORT",
        help_heading = "Network"
    )]
    pg: String,
    /// The address on which to serve the REST API, the console and metrics
    #[arg(
        long,
        env = "PYQL_HTTP",
        default_value = "127.0.0.1:8080",
        value_name = "HOST:PORT",
        help_heading = "Network"
    )]
    http: String,
    #[command(flatten)]
    tls: ServerFlags,
    /// A file in the format of pg_hba.conf that limits who connects from where, also over REST. It is
    /// read again on SIGHUP
    #[arg(
        long,
        env = "PYQL_HBA_FILE",
        value_name = "FILE",
        help_heading = "Network"
    )]
    hba_file: Option<PathBuf>,
    /// Allows browsers to call the REST API from an origin such as https://app.example, or * for
    /// any origin. Repeat the flag for more origins
    #[arg(
        long = "cors-origin",
        env = "PYQL_CORS_ORIGINS",
        value_name = "ORIGIN",
        value_delimiter = ',',
        help_heading = "Network"
    )]
    #[allow(rustdoc::bare_urls, reason = "the help shows this text")]
    cors_origins: Vec<String>,
    /// The maximum number of PostgreSQL connections to this node. Three are reserved for admins
    #[arg(long, env = "PYQL_MAX_CONNECTIONS", default_value_t = SESSIONS_MAX, value_name = "NUMBER",
        help_heading = "Limits")]
    max_connections: usize,
    /// The timeout for a PostgreSQL client to log in
    #[arg(long, env = "PYQL_AUTHENTICATION_TIMEOUT", value_name = "SECONDS",
        default_value_t = AUTHENTICATION_TIMEOUT.as_secs(), help_heading = "Limits")]
    authentication_timeout: u64,
    /// The memory for the rows that one transaction writes. A larger transaction spills to disk and
    /// locks whole tables
    #[arg(long, env = "PYQL_TRANSACTION_MEMORY", value_name = "SIZE",
        default_value = in_megabytes(TRANSACTION_BYTES as u64), value_parser = bytes,
        help_heading = "Limits")]
    transaction_memory: usize,
    /// The memory limit of this node, such as 512MB or 2Gi [default: 60% of the memory of the
    /// machine or container]
    #[arg(long, env = "PYQL_MEMORY", value_name = "SIZE", value_parser = memory,
        help_heading = "Limits")]
    memory: Option<usize>,
    /// How long to keep the replication log for point-in-time recovery with `pyql restore --at`,
    /// such as 12h or 2d. Use the same value on all nodes
    #[arg(long, env = "PYQL_KEEP_LOG", value_name = "DURATION", value_parser = duration,
        help_heading = "Storage")]
    keep_log: Option<Duration>,
    /// The maximum size of the log kept for all databases together. Older entries are deleted even
    /// if an external replica, --keep-log or the archive still needs them
    #[arg(long, env = "PYQL_KEEP_LOG_BYTES", value_name = "SIZE",
        default_value = in_megabytes(RETAINED_BYTES), value_parser = bytes,
        help_heading = "Storage")]
    keep_log_bytes: usize,
    /// How long a database can be without sessions before it hibernates. The next client wakes it
    #[arg(long, env = "PYQL_CLOSE_AFTER", value_name = "DURATION", value_parser = duration,
        default_value = in_minutes(pyql_manager::CLOSE_AFTER), help_heading = "Storage")]
    close_after: Duration,
    /// Logs each statement that takes at least this long, without its values
    #[arg(long, env = "PYQL_LOG_MIN_DURATION_STATEMENT", value_name = "MILLISECONDS",
        value_parser = clap::value_parser!(u64).range(..=i32::MAX as u64),
        help_heading = "Logging")]
    log_min_duration_statement: Option<u64>,
    /// Logs statements with their values: schema changes (ddl), also writes (mod), or all
    /// statements
    #[arg(long, env = "PYQL_LOG_STATEMENT", value_name = "KINDS", default_value = "none",
        value_parser = LoggedStatements::NAMES, help_heading = "Logging")]
    log_statement: String,
}

impl Listen {
    /// Returns the configuration of a node that works alone, with one replica of
    /// each data cluster.
    pub(super) fn config(self, data: PathBuf) -> Result<NodeConfig> {
        if self.max_connections <= RESERVED_SESSIONS {
            let message = format!("--max-connections must be more than {RESERVED_SESSIONS}");
            return Err(Error::new(SqlState::INVALID_PARAMETER_VALUE, message));
        }
        let host_rules = self.hba_file.map(HostRulesFile::open).transpose()?;
        Ok(NodeConfig {
            data,
            pg: address(&self.pg)?,
            http: address(&self.http)?,
            group: None,
            replicas: 1,
            zone: None,
            labels: Default::default(),
            replace_after: pyql_manager::REPLACE_AFTER,
            scaling: pyql_manager::ScalingConfig::DEFAULT,
            close_after: self.close_after,
            is_proxy: false,
            timeout_scale: 1,
            tls: self.tls.config(),
            host_rules: host_rules.map(Arc::new),
            origins: AllowedOrigins::new(&self.cors_origins)?,
            transaction_bytes: self.transaction_memory,
            log_retention: LogRetention {
                age: self.keep_log.unwrap_or_default(),
                bytes: self.keep_log_bytes as u64,
                ..LogRetention::default()
            },
            archive: None,
            sessions: self.max_connections,
            authentication: Duration::from_secs(self.authentication_timeout),
            log_statement: self.log_statement,
            memory_bytes: self.memory,
            slow_statement: self.log_min_duration_statement.map(Duration::from_millis),
        })
    }
}

/// Parses an address, with or without `http://`.
pub(super) fn address(text: &str) -> Result<SocketAddr> {
    let bare = text
        .strip_prefix("http://")
        .unwrap_or(text)
        .trim_end_matches('/');
    // This also resolves host names such as localhost.
    let found = bare
        .to_socket_addrs()
        .ok()
        .and_then(|mut found| found.next());
    found.ok_or_else(|| {
        let message = format!("\"{text}\" is not an address such as 127.0.0.1:5433");
        Error::new(SqlState::INVALID_PARAMETER_VALUE, message)
    })
}
