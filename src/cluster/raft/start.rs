//! The start of a node's log: its identity and the settings of openraft.

use std::collections::BTreeMap;
use std::path::PathBuf;

use openraft::{Config, SnapshotPolicy, StepDownPolicy};
use pyql_types::id::{ClusterId, Index, NodeId};

use super::network::Transport;
use super::store::Identity;

/// The duration of openraft's leader lease in milliseconds: a century.
const ENDLESS_LEASE_MILLIS: u64 = 100 * 365 * 24 * 3_600_000;

/// The milliseconds after a leadership transfer for which openraft keeps the leader from campaigning.
const TRANSFER_MILLIS: u64 = 100;

/// The configuration of a node's log.
#[derive(Clone)]
pub struct LogConfig {
    /// The directory of the log, which contains nothing else.
    pub directory: PathBuf,
    /// This node's id. A log that belongs to another node does not open.
    pub node: NodeId,
    /// For each data cluster, the last index that its replicas have applied. If its log ends before
    /// that, its member is damaged.
    pub at_least: BTreeMap<ClusterId, Index>,
    /// The last known result of [`Logs::advance_generation`](crate::Logs::advance_generation), or 0.
    pub generation: u64,
    /// Forms a new group with this node as its only voter, unless there is one.
    pub single_voter_init: bool,
    /// The id of the group to join; `None` if it is stored in the directory or
    /// a new group is formed.
    pub group: Option<uuid::Uuid>,
    /// Carries calls to other nodes; [`no_transport`](crate::no_transport) for a single node.
    pub transport: Transport,
}

#[cfg(debug_assertions)]
impl LogConfig {
    /// The configuration of a single node.
    pub fn alone(directory: &std::path::Path) -> LogConfig {
        LogConfig {
            directory: directory.to_owned(),
            node: NodeId(1),
            at_least: BTreeMap::new(),
            generation: 0,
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
            Err("the log belongs to another cluster".to_owned())
        }
        (Some(stored), _) => Ok(stored),
        (None, Some(group)) => Ok(Identity { group, node }),
        (None, None) => Err("there is no log, and no cluster to join was given".to_owned()),
    }
}

/// The settings of openraft, without its own elections and heartbeats; see [`super::campaign`].
pub(super) fn raft_config() -> Config {
    Config {
        election_timeout_min: TRANSFER_MILLIS,
        // This is also the lease. openraft refuses writes without a lease, which an idle group does
        // not renew. It also refuses votes during a lease, which `Log::vote` overrides.
        election_timeout_max: ENDLESS_LEASE_MILLIS,
        enable_tick: false,
        enable_heartbeat: false,
        enable_elect: false,
        // A restarted leader would campaign without a pre-vote, and could depose its successor.
        enable_leader_restore: Some(false),
        // Followers apply only what the leader has applied, on which `Log::prove_leadership` relies.
        enable_relaxed_read: Some(true),
        // A leader never removes itself.
        removed_leader_step_down: StepDownPolicy::Never,
        // Snapshots and purges depend on our own truncation index instead.
        snapshot_policy: SnapshotPolicy::Never,
        max_in_snapshot_log_to_keep: u64::MAX,
        // A follower receives entries, not a snapshot, as long as the log
        // contains them.
        replication_lag_threshold: u64::MAX,
        ..Config::default()
    }
}
