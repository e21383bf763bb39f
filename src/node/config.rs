//! The configuration of a node.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;

use pyql_base::error::{Error, SqlState};
use pyql_base::tls::client::Roots;
use pyql_base::tls::{TlsConfig, TlsError};
use pyql_manager::keeping::KeptLog;
use pyql_peer::joining::Login;

/// The configuration of a node.
#[derive(Clone, Debug)]
pub struct NodeConfig {
    pub data: PathBuf,
    pub pg: SocketAddr,
    pub http: SocketAddr,
    /// The other nodes. `None` if this one works alone.
    pub group: Option<GroupConfig>,
    /// The number of replicas of each data cluster in this process.
    pub replicas: u32,
    /// The approximate number of bytes that an open transaction keeps in
    /// memory.
    pub transaction_bytes: usize,
    /// The log that is kept for restores, while this node leads.
    pub kept_log: KeptLog,
    /// `max_connections`: the maximum number of sessions of PostgreSQL clients.
    pub sessions: usize,
    /// `authentication_timeout`: the time limit for PostgreSQL clients to log
    /// in.
    pub authentication: Duration,
    /// The memory in bytes for all statements together. `None` means a share of
    /// the memory of the machine or container.
    pub memory_bytes: Option<usize>,
    /// `log_min_duration_statement`: the time from which on a statement is logged.
    pub slow_statement: Option<Duration>,
    /// `log_statement`: the kinds of statements that are logged.
    pub log_statement: String,
    pub tls: TlsConfig,
}

/// How a node reaches other nodes.
#[derive(Clone, Debug)]
pub struct GroupConfig {
    /// The address for connections of other nodes.
    pub listen: SocketAddr,
    /// The host at which others reach this node. `None` means the address on which
    /// it listens.
    pub advertise: Option<String>,
    pub joining: Joining,
    /// The certificates by which the node that admits this one is verified.
    pub roots: Option<Roots>,
}

/// What a node does that has no data yet.
#[derive(Clone)]
pub enum Joining {
    /// It founds a new group.
    Found,
    /// It joins the group of the node with this URL.
    Join { url: String, login: Login },
    /// It joins the other pods of its StatefulSet, or founds their group.
    /// A member needs no login.
    Pod { login: Option<Login> },
    /// It fails.
    Nothing,
}

impl std::fmt::Debug for Joining {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Joining::Found => f.write_str("Found"),
            Joining::Join { url, .. } => write!(f, "Join({url})"),
            Joining::Pod { .. } => f.write_str("Pod"),
            Joining::Nothing => f.write_str("Nothing"),
        }
    }
}

/// Converts the reason why a certificate cannot be used.
pub(super) fn refused_certificate(error: TlsError) -> Error {
    Error::new(SqlState::INVALID_PARAMETER_VALUE, error.to_string())
}
