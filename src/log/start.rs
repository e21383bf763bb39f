//! The start of a node's log: its identity and the settings of openraft.

use std::path::PathBuf;
use std::time::Duration;

use openraft::{Config, SnapshotPolicy};
use pyql_base::error::{Error, Result};
use pyql_types::id::{Index, NodeId};

use super::leadership::ELECTION;
use super::network::Transport;
use super::store::Identity;

/// The interval of the leader's heartbeats, and the time after which openraft
/// gives up a message. See [`super::sender`] for entries that take longer.
const HEARTBEAT: Duration = Duration::from_millis(100);

/// The time limit for sending one part of a snapshot.
const SNAPSHOT_CHUNK_LIMIT: Duration = Duration::from_secs(5);

/// The size of one part of a snapshot in bytes.
const SNAPSHOT_CHUNK_BYTES: u64 = 1 << 20;

/// The configuration of a node's log.
#[derive(Clone)]
pub struct LogConfig {
    /// The directory of the log, which contains nothing else.
    pub directory: PathBuf,
    pub node: NodeId,
    /// The host and port at which other nodes reach this one.
    pub address: String,
    /// The last index that a replica has applied. If the log ends before it,
    /// entries were lost and the log is not opened.
    pub at_least: Index,
    /// Forms a new group with this node as its only voter, unless there is one.
    pub single_voter_init: bool,
    /// The id of the group to join; `None` if it is stored in the directory or
    /// a new group is formed.
    pub group: Option<uuid::Uuid>,
    pub transport: Transport,
}

#[cfg(any(test, feature = "testing"))]
impl LogConfig {
    /// The configuration of a single node.
    pub fn alone(directory: &std::path::Path) -> LogConfig {
        LogConfig {
            directory: directory.to_owned(),
            node: NodeId(1),
            address: "127.0.0.1:1".to_owned(),
            at_least: Index(0),
            single_voter_init: true,
            group: None,
            transport: super::no_transport(),
        }
    }
}

/// The identity of the log: the stored one, else the configured one, else a new
/// one.
pub(super) fn identify(
    stored: Option<Identity>,
    node: u64,
    group: Option<uuid::Uuid>,
    fresh: Option<uuid::Uuid>,
) -> Result<Identity, String> {
    match (stored, group.or(fresh)) {
        (Some(stored), _) if stored.node != node => Err(format!(
            "the log belongs to node {}, not {node}",
            stored.node
        )),
        (Some(stored), _) if group.is_some_and(|group| group != stored.group) => {
            Err("the log belongs to another group".to_owned())
        }
        (Some(stored), _) => Ok(stored),
        (None, Some(group)) => Ok(Identity { group, node }),
        (None, None) => Err("there is no log, and no group to join was given".to_owned()),
    }
}

pub(super) fn raft_config(identity: Identity) -> Result<Config> {
    let millis = |duration: Duration| duration.as_millis() as u64;
    let config = Config {
        cluster_name: identity.group.to_string(),
        heartbeat_interval: millis(HEARTBEAT),
        election_timeout_min: millis(ELECTION.0),
        election_timeout_max: millis(ELECTION.1),
        enable_elect: false,
        install_snapshot_timeout: millis(SNAPSHOT_CHUNK_LIMIT),
        snapshot_max_chunk_size: SNAPSHOT_CHUNK_BYTES,
        // Snapshots and purges depend on our own truncation index instead.
        snapshot_policy: SnapshotPolicy::Never,
        max_in_snapshot_log_to_keep: u64::MAX,
        // A follower receives entries, not a snapshot, as long as the log
        // contains them.
        replication_lag_threshold: u64::MAX,
        ..Config::default()
    };
    config
        .validate()
        .map_err(|error| Error::internal(error.to_string()))
}
