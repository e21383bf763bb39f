//! Tracks which node leads, as far as this node knows.

use std::sync::atomic::AtomicBool;

use openraft::ServerState;
use openraft::metrics::RaftServerMetrics;
use pyql_base::runtime::Instant;
use pyql_types::id::{Index, NodeId, Term};

use super::raft::{Group, Vote, member_of};

/// The leader as this node knows it, which may be outdated. See
/// [`super::Log::prove_leadership`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Leadership {
    /// The latest Raft term that this member knows.
    pub term: Term,
    /// The node that leads, as far as this member knows; `None` during an election.
    pub leader: Option<NodeId>,
    /// Whether this node is the leader.
    pub leads: bool,
}

/// The leader according to openraft, unless a later leader has `announced` itself. A leader that
/// has `abandoned` its term counts as none.
pub(super) fn read_leadership(
    metrics: &RaftServerMetrics<Group>,
    announced: Option<Vote>,
    abandoned: Option<Term>,
) -> Leadership {
    if let Some(later) = announced.filter(|vote| *vote > metrics.vote) {
        return Leadership {
            term: Term(later.leader_id.term),
            leader: Some(member_of(later.leader_id.node_id).node),
            leads: false,
        };
    }
    let term = Term(metrics.vote.leader_id.term);
    let is_leader = metrics.state == ServerState::Leader;
    let is_vacant = is_leader && abandoned == Some(term);
    let leader = if is_vacant {
        None
    } else {
        metrics.current_leader
    };
    Leadership {
        term,
        leader: leader.map(|id| member_of(id).node),
        leads: is_leader && !is_vacant,
    }
}

/// The part of a Raft term during which this node leads under one fencing entry.
pub(super) struct FencedTerm {
    pub(super) fencing_index: Index,
    pub(super) term: Term,
    /// How often the node had been cut off when the fenced term began. Being cut off leaves
    /// proposals of unknown outcome, which a new fencing entry must settle.
    pub(super) cut_offs: u64,
    pub(super) has_failed: AtomicBool,
    pub(super) earlier_proofs_end: Option<Instant>,
}
