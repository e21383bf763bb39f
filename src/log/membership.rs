//! Forms the group of nodes, and changes which nodes receive the log and which vote.

use std::collections::BTreeMap;
use std::time::Duration;

use futures::future::BoxFuture;
use openraft::{BasicNode, ChangeMembers};
use pyql_base::error::{Error, Result};
use pyql_types::id::NodeId;

use super::Log;

/// A learner is promoted once it needs less than this time to receive the entries that were added
/// since the previous check.
const CAUGHT_UP_MAX: Duration = Duration::from_secs(1);

impl Log {
    /// Forms a new Raft group of these nodes. Each must have been opened with
    /// the same group id. Called once, on one of them.
    pub async fn form(&self, members: &BTreeMap<NodeId, String>) -> Result<()> {
        let members: BTreeMap<u64, BasicNode> = members
            .iter()
            .map(|(id, address)| (id.0, BasicNode::new(address)))
            .collect();
        let formed = self.raft.initialize(members).await;
        formed
            .map_err(|error| Error::unavailable(format!("the group could not be formed: {error}")))
    }

    /// Sends the log to a node that was opened with this group's id. Its node id must never have
    /// been used before.
    pub async fn add_learner(&self, node: NodeId, address: &str) -> Result<()> {
        self.change(ChangeMembers::AddNodes(
            [(node.0, BasicNode::new(address))].into(),
        ))
        .await
    }

    /// Adds a learner, and promotes it when it has caught up.
    #[cfg(test)]
    pub(crate) async fn add_voter(&self, node: NodeId, address: &str) -> Result<()> {
        self.add_learner(node, address).await?;
        self.caught_up(node).await?;
        self.promote(node).await
    }

    /// Makes a learner a voter.
    pub async fn promote(&self, node: NodeId) -> Result<()> {
        self.change(ChangeMembers::AddVoterIds([node.0].into()))
            .await
    }

    /// Makes a voter a learner.
    pub async fn demote(&self, node: NodeId) -> Result<()> {
        self.change(ChangeMembers::RemoveVoters([node.0].into()))
            .await
    }

    pub async fn remove_learner(&self, node: NodeId) -> Result<()> {
        self.change(ChangeMembers::RemoveNodes([node.0].into()))
            .await
    }

    /// Completes a change of the voters. It has two steps, and its leader may have been lost
    /// between them.
    pub async fn complete_change(&self) -> Result<()> {
        let sets = self
            .raft
            .metrics()
            .borrow()
            .membership_config
            .membership()
            .get_joint_config()
            .len();
        match sets {
            0 | 1 => Ok(()),
            _ => self.change(ChangeMembers::AddVoterIds([].into())).await,
        }
    }

    /// The voters and the learners.
    pub fn members(&self) -> Vec<NodeId> {
        let stored = self.raft.metrics().borrow().membership_config.clone();
        stored.nodes().map(|(id, _)| NodeId(*id)).collect()
    }

    fn change(&self, change: ChangeMembers<u64, BasicNode>) -> BoxFuture<'_, Result<()>> {
        Box::pin(async move {
            self.check_leading()?;
            let changed = self.raft.change_membership(change, true).await;
            changed
                .map(|_| ())
                .map_err(|error| Error::unavailable(format!("the group was not changed: {error}")))
        })
    }

    /// Waits until a node has nearly all entries. Otherwise it could delay writes for
    /// long once it is a voter. openraft does not wait, since it never considers a
    /// node to lag (see [`super::start::raft_config`]).
    pub async fn caught_up(&self, node: NodeId) -> Result<()> {
        let mut metrics = self.raft.metrics();
        loop {
            let began = self.runtime.now();
            let end = metrics.borrow().last_log_index;
            let has_reached = metrics.wait_for(|metrics| {
                let reached = metrics.replication.as_ref().and_then(|it| it.get(&node.0));
                let reached = reached.copied().flatten().map(|reached| reached.index);
                // Only a leader knows how far others are.
                metrics.replication.is_none() || reached >= end
            });
            let ended = |_| Error::unavailable("the log is shut down");
            if has_reached.await.map_err(ended)?.replication.is_none() {
                return Err(Error::unavailable("this node no longer leads"));
            }
            if self.runtime.now().since(began) < CAUGHT_UP_MAX {
                return Ok(());
            }
        }
    }
}
