//! The state of the nodes, as the leader of the system group sees it.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use dashmap::DashMap;
use pyql_base::runtime::Scaled;
use pyql_catalog::placement::MemberId;
use pyql_raft::Follower;
use pyql_replication::recurring::RecurringJob;
use pyql_system_views::NodeView;
use pyql_types::id::NodeId;

use super::group::GroupHandle;

/// The maximum number of voters of the system group. Other nodes are learners, since more voters
/// would only slow down commits.
pub(super) const VOTERS_MAX: usize = 5;

/// The silence after which a node counts as missing. A healthy node answers several times per
/// second, unless its disk is slow.
const SILENT_MAX: Scaled = Scaled::from_secs(2);

/// Admits nodes, decides which of them vote, and removes them.
pub struct NodeManager {
    pub(super) group: Arc<GroupHandle>,
    /// Held while a node is admitted or dismissed, so that each decision knows the one before.
    pub(super) admitting: tokio::sync::Mutex<()>,
    /// The progress of the joining nodes in receiving the log.
    pub(super) additions: DashMap<NodeId, RecurringJob>,
}

impl NodeManager {
    pub(super) fn new(group: &Arc<GroupHandle>) -> NodeManager {
        NodeManager {
            group: group.clone(),
            admitting: tokio::sync::Mutex::new(()),
            additions: DashMap::new(),
        }
    }

    /// The nodes of the group.
    pub fn views(&self) -> BTreeMap<NodeId, NodeView> {
        let voters = self.group.log.voters();
        let followers = self.group.log.followers();
        let rolled_back = self.group.log.rolled_back();
        let view = |id: NodeId| {
            if id == self.group.node {
                let behind = Some(0);
                return NodeView {
                    state: "leader".into(),
                    behind,
                };
            }
            let follower = followers.get(&MemberId::of_system(id));
            let state = match follower {
                _ if rolled_back.contains(&id) => "rolled_back",
                Some(_)
                    if !voters.contains(&id) && self.group.log.node.neighbours.is_missing(id) =>
                {
                    "missing"
                }
                Some(follower)
                    if !voters.contains(&id)
                        && voters.len() >= VOTERS_MAX
                        && follower.behind.is_some() =>
                {
                    "learner"
                }
                _ if !voters.contains(&id) => "joining",
                Some(follower) if self.is_silent(follower) => "missing",
                // At the beginning of a term, followers are not known yet.
                _ => "follower",
            };
            let behind = follower.and_then(|follower| follower.behind);
            NodeView {
                state: state.into(),
                behind,
            }
        };
        let catalog = self.group.catalog();
        catalog.nodes.keys().map(|id| (*id, view(*id))).collect()
    }

    fn is_silent(&self, follower: &Follower) -> bool {
        self.silence(follower)
            .is_none_or(|time| time > SILENT_MAX.get())
    }

    /// The time since a follower's last answer; `None` if it has not answered since this node
    /// started.
    fn silence(&self, follower: &Follower) -> Option<Duration> {
        Some(self.group.runtime.now().since(follower.answered?))
    }

    /// Records how much of the log the joining nodes have.
    pub(super) fn note_additions(&self) {
        let mut joining = self.views();
        joining.retain(|_, view| view.state == "joining");
        self.additions.retain(|id, _| joining.contains_key(id));
        let total = self.group.log.with_state(|state| state.applied.0);
        let now = self.group.runtime.now();
        for (id, node) in joining {
            let done = node.behind.map_or(0, |behind| total.saturating_sub(behind));
            self.additions
                .entry(id)
                .or_default()
                .advance(done, total, now);
        }
    }
}
