//! Decides from which rows a data cluster continues after the loss of most of its voters.

pub(crate) mod online;

use std::path::Path;

use pyql_base::runtime::Runtime;
use pyql_catalog::placement::{Assignment, MemberId, MemberRole, PendingRecovery};
use pyql_catalog::{ClusterState, ReplicaState};
use pyql_endpoint::replica_files;
use pyql_local_endpoint::applied_in_file;
use pyql_macros::Msgpack;
use pyql_raft::command::Command;
use pyql_types::id::{Index, NodeId};
use serde::{Deserialize, Serialize};

use super::membership::replicas_on;

pub use online::ClusterRecovery;

/// Where the rows of a recovered data cluster come from.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, Msgpack)]
#[serde(rename_all = "snake_case")]
pub enum RecoverySource {
    /// The survivor's replica, which was in sync.
    InSync,
    /// The survivor's replica, which was not in sync or did not exist, and the log.
    Replayed,
    /// External replicas that were in sync.
    Joined,
    /// Nothing is known to have the entries that were deleted from the log.
    Nothing,
    /// The log of the only member that remains cannot be read.
    Damaged,
    /// No node that remains has a member of it.
    Elsewhere,
    /// Most of its voters remain, so it needs no recovery.
    Majority,
    /// Other nodes remain that have members, but no majority. It is recovered once they run.
    Minority,
}

/// A data cluster as the member that is to continue it knows it.
pub struct Remains<'a> {
    /// The surviving member, which becomes the only voter.
    pub member: MemberId,
    /// `None` if it was never founded.
    pub state: Option<&'a ClusterState>,
    /// The first entry that the member's log still has.
    pub first_index: Index,
    /// The directory with the node's replicas.
    pub directory: &'a Path,
}

impl Remains<'_> {
    /// Chooses where the rows come from. Reads the position of the member's replica from disk.
    pub fn source(&self) -> RecoverySource {
        let Some(cluster) = self.state else {
            return RecoverySource::Replayed;
        };
        let own = replicas_on(cluster, self.node()).next();
        let path = own.map(|replica| replica_files::path(self.directory, cluster.id, replica.id));
        let applied = path.and_then(|path| applied_in_file(&path));
        let applied = applied.unwrap_or(cluster.created_at);
        let is_complete = applied >= cluster.last_write || applied.0 + 1 >= self.first_index.0;
        let has_joined = cluster
            .in_sync()
            .any(|replica| replica.location.is_remote());
        match own.map(|replica| replica.state) {
            Some(ReplicaState::InSync) if is_complete => RecoverySource::InSync,
            None | Some(ReplicaState::Quarantined) if has_joined => RecoverySource::Joined,
            _ if is_complete => RecoverySource::Replayed,
            _ if has_joined => RecoverySource::Joined,
            _ => RecoverySource::Nothing,
        }
    }

    /// The command with which the member continues alone.
    pub fn command(&self, recovery: PendingRecovery, runtime: &Runtime) -> Command {
        let node = self.node();
        let own_replica = |cluster| match replicas_on(cluster, node).next() {
            Some(own) => (own.id, own.endpoint, node),
            None => (recovery.spare_replica, runtime.random_uuid(), node),
        };
        let is_embedded = self.source() != RecoverySource::Joined;
        Command::Recover {
            assignment: Assignment {
                version: recovery.version,
                members: [(self.member, MemberRole::Voter)].into(),
            },
            source: if is_embedded {
                self.state.map(own_replica)
            } else {
                None
            },
        }
    }

    fn node(&self) -> NodeId {
        self.member.node
    }
}
