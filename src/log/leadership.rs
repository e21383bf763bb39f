//! Tracks which node leads, as far as this node knows.

use std::sync::atomic::AtomicBool;
use std::time::Duration;

use openraft::metrics::RaftServerMetrics;
use openraft::{BasicNode, Raft, ServerState};
use pyql_base::runtime::{Instant, TaskSet};
use pyql_types::id::{Index, NodeId, Term};
use tokio::sync::watch;

use super::raft::Group;

/// openraft's range of election time-outs. Its nodes refuse to vote for another
/// leader until the maximum has passed since the last message of the leader. See
/// [`super::election`] for when elections start.
pub(super) const ELECTION: (Duration, Duration) =
    (Duration::from_millis(300), Duration::from_millis(450));

/// The leader as this node knows it, which may be outdated. See
/// [`super::Log::prove_leadership`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Leadership {
    pub term: Term,
    pub leader: Option<NodeId>,
    /// Whether this node is the leader.
    pub leads: bool,
}

pub(super) fn watch_leadership(
    raft: &Raft<Group>,
    sender: watch::Sender<Leadership>,
    tasks: &TaskSet,
) {
    let mut metrics = raft.server_metrics();
    let read = |metrics: &RaftServerMetrics<u64, BasicNode>| Leadership {
        term: Term(metrics.vote.leader_id.term),
        leader: metrics.current_leader.map(NodeId),
        leads: metrics.state == ServerState::Leader,
    };
    sender.send_replace(read(&metrics.borrow_and_update()));
    let token = tasks.token().clone();
    tasks.spawn("log-leadership", async move {
        loop {
            let changed = tokio::select! {
                biased;
                () = token.cancelled() => false,
                changed = metrics.changed() => changed.is_ok(),
            };
            if !changed {
                break;
            }
            let now = read(&metrics.borrow_and_update());
            sender.send_if_modified(|known| std::mem::replace(known, now) != now);
        }
        sender.send_modify(|known| *known = Leadership::default());
    });
}

/// The part of a Raft term during which this node leads under one fencing entry.
pub(super) struct FencedTerm {
    pub(super) fencing_index: Index,
    pub(super) term: Term,
    /// How often the node had been cut off when the fenced term began. Each isolation leaves
    /// proposals of unknown outcome, which a new fencing entry must settle.
    pub(super) isolations: u64,
    pub(super) has_failed: AtomicBool,
    pub(super) earlier_proofs_end: Option<Instant>,
}
