//! The state of the nodes, as the leader sees it.

use std::collections::BTreeMap;
use std::time::Duration;

use pyql_log::Follower;
use pyql_system::NodeView;
use pyql_types::id::NodeId;

use super::Dispatch;
use super::voters::VOTERS_MAX;

/// A node that answers nothing for this time is missing. A healthy one answers
/// several times in a second, unless its disk is slow.
const SILENT_MAX: Duration = Duration::from_secs(2);

impl Dispatch {
    /// The nodes of the group.
    pub(super) fn node_views(&self) -> BTreeMap<NodeId, NodeView> {
        let voters = self.log.voters();
        let followers = self.log.followers();
        let rolled_back = self.log.rolled_back();
        let view = |id: NodeId| {
            if id == self.node {
                let behind = Some(0);
                return NodeView {
                    state: "leader",
                    behind,
                };
            }
            let follower = followers.get(&id);
            let state = match follower {
                _ if rolled_back.contains(&id) => "rolled_back",
                Some(_) if !voters.contains_key(&id) && self.log.missing().contains_key(&id) => {
                    "missing"
                }
                Some(it)
                    if !voters.contains_key(&id)
                        && voters.len() >= VOTERS_MAX
                        && it.behind.is_some() =>
                {
                    "learner"
                }
                _ if !voters.contains_key(&id) => "joining",
                Some(follower) if self.is_silent(follower) => "missing",
                // At the beginning of a term, followers are not known yet.
                _ => "follower",
            };
            let behind = follower.and_then(|it| it.behind);
            NodeView { state, behind }
        };
        let catalog = self.catalog();
        catalog.nodes.keys().map(|id| (*id, view(*id))).collect()
    }

    /// The nodes that do not answer, each with the time since its last answer.
    pub(super) fn missing_nodes(&self) -> Vec<(NodeId, Duration)> {
        let followers = self.log.followers().into_iter();
        let missing = followers.filter(|(_, follower)| self.is_silent(follower));
        missing
            .map(|(id, follower)| (id, self.silence(&follower).unwrap_or_default()))
            .collect()
    }

    fn is_silent(&self, follower: &Follower) -> bool {
        self.silence(follower).is_none_or(|time| time > SILENT_MAX)
    }

    /// `None` if the node has not answered since this one was started.
    fn silence(&self, follower: &Follower) -> Option<Duration> {
        Some(self.runtime.now().since(follower.answered?))
    }
}
