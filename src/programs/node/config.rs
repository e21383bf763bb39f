//! The configuration of a node.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;

use pyql_archive::ArchiveConfig;
use pyql_base::error::{Error, SqlState};
use pyql_base::tls::client::Roots;
use pyql_base::tls::{TlsConfig, TlsError};
use pyql_catalog::placement::Labels;
use pyql_http::AllowedOrigins;
use pyql_manager::retention::LogRetention;
use pyql_rpc::joining::JoinCredentials;

/// The configuration of a node.
#[derive(Clone, Debug)]
pub struct NodeConfig {
    /// The directory for the logs and the embedded replicas.
    pub data: PathBuf,
    /// The address for PostgreSQL clients. Port 0 chooses a free port.
    pub pg: SocketAddr,
    /// The address for the REST API and the console. Port 0 chooses a free port.
    pub http: SocketAddr,
    /// The other nodes. `None` if this one works alone.
    pub group: Option<GroupConfig>,
    /// The number of replicas of each data cluster in this process.
    pub replicas: u32,
    /// The node's failure domain, such as an availability zone.
    pub zone: Option<String>,
    /// The labels by which the placement of a data cluster selects nodes.
    pub labels: Labels,
    /// The silence after which the members of another node are replaced, while this one leads the
    /// system group.
    pub replace_after: Duration,
    /// How the replicas and the nodes follow the load.
    pub scaling: pyql_manager::ScalingConfig,
    /// The time without use after which a data cluster that this node leads hibernates.
    pub close_after: Duration,
    /// Whether the node runs in `pyql proxy`, which creates no databases of its own.
    pub is_proxy: bool,
    /// The factor for all timeouts and leases between nodes.
    pub timeout_scale: u32,
    /// The approximate number of bytes that an open transaction keeps in
    /// memory.
    pub transaction_bytes: usize,
    /// The log that is kept for restores, while this node leads.
    pub log_retention: LogRetention,
    /// `None` if the node archives nothing.
    pub archive: Option<ArchiveConfig>,
    /// `max_connections`: the maximum number of sessions of PostgreSQL clients.
    pub sessions: usize,
    /// `authentication_timeout`: the timeout for PostgreSQL clients to log
    /// in.
    pub authentication: Duration,
    /// The memory in bytes for all statements together. `None` means a share of
    /// the memory of the machine or container.
    pub memory_bytes: Option<usize>,
    /// `log_min_duration_statement`: the time from which on a statement is logged.
    pub slow_statement: Option<Duration>,
    /// `log_statement`: the kinds of statements that are logged.
    pub log_statement: String,
    /// How connections of clients are encrypted.
    pub tls: TlsConfig,
    /// Who may connect from where; `None` if everybody may.
    pub host_rules: Option<std::sync::Arc<pyql_manager::host_rules::HostRulesFile>>,
    /// The origins whose pages may call the REST API.
    pub origins: AllowedOrigins,
}

/// How a node reaches other nodes.
#[derive(Clone, Debug)]
pub struct GroupConfig {
    /// The address for connections of other nodes.
    pub listen: SocketAddr,
    /// The host at which others reach this node. `None` means the address on which
    /// it listens.
    pub advertise: Option<String>,
    /// What the node does if it is not yet a member of a cluster.
    pub joining: Bootstrap,
    /// The certificates by which the node that admits this one is verified.
    pub roots: Option<Roots>,
}

/// How a node without data finds its group.
#[derive(Clone)]
pub enum Bootstrap {
    /// The node founds a new group.
    Found,
    /// The node joins the group of the node with this URL.
    Join {
        /// The comma-separated REST addresses of nodes of the cluster.
        url: String,
        /// The credentials with which the node asks to be admitted.
        login: JoinCredentials,
    },
    /// The node joins the other pods of its StatefulSet, or founds their group. A member needs no
    /// login.
    Pod {
        /// The credentials with which a new pod asks to be admitted.
        login: Option<JoinCredentials>,
    },
    /// The node fails to start.
    Nothing,
}

impl std::fmt::Debug for Bootstrap {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Bootstrap::Found => f.write_str("Found"),
            Bootstrap::Join { url, .. } => write!(f, "Join({url})"),
            Bootstrap::Pod { .. } => f.write_str("Pod"),
            Bootstrap::Nothing => f.write_str("Nothing"),
        }
    }
}

/// Converts the reason why a certificate cannot be used.
pub(super) fn refused_certificate(error: TlsError) -> Error {
    Error::new(SqlState::INVALID_PARAMETER_VALUE, error.to_string())
}
