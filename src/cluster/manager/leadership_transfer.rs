//! Transfers the leadership of a group if the directory asks for that, or if another node is
//! better.
//!
//! Queries run on the leader's own replica. While that is being repaired or cannot be opened, a
//! voter with a replica in sync is preferred. Such a voter is also preferred to one that keeps no
//! replicas. A node whose disk is full transfers leadership at once if the others can write without
//! it. A node with a slow disk or broken links transfers leadership to a healthier voter, which
//! `pyql_raft` finds.

use std::sync::Arc;
use std::time::Duration;

use pyql_base::runtime::Scaled;
use pyql_catalog::{Catalog, ClusterState, ReplicaState};
use pyql_raft::Weakness;
use pyql_replication::replica::Replicas;
use pyql_types::id::NodeId;

use super::group::GroupHandle;
use super::membership::{has_joined, has_rows, wanted};
use super::ticker::Ticker;

/// The interval at which the voters are compared.
const POLL_EVERY: Duration = Duration::from_millis(100);

/// The time that a replica has to return before another node takes over. Clients notice a
/// leadership transfer, so short repairs are awaited.
const REPAIR_WAIT: Scaled = Scaled::from_secs(2);

/// The same for a damaged replica, whose queries the replicas of other nodes answer meanwhile.
const DAMAGE_WAIT: Scaled = Scaled::from_secs(30);

/// The number of successive comparisons that must find a healthier voter. If this task was held up,
/// so was the renewal of the catalog lease, which needs a moment to catch up.
const CONFIRMATIONS: u32 = 3;

/// How well a voter could lead.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Fitness {
    CannotRead,
    /// It reads from external replicas, or from a replica that it keeps only for the time being.
    Reads,
    KeepsReplica,
}

/// Compares this node with the other voters at intervals, and asks the sessions to leave if
/// another one should lead. `replicas` is `None` in the system group. Never returns.
pub(super) async fn run(group: Arc<GroupHandle>, replicas: Option<Arc<Replicas>>) {
    let mut ticker = Ticker::new(&group, replicas.clone(), POLL_EVERY);
    let mut worse_since = None;
    let mut confirmations = 0;
    loop {
        let now = group.runtime.now();
        let better = better_voter(&group);
        worse_since = better.map(|_| worse_since.unwrap_or(now));
        let is_damaged = replicas
            .as_ref()
            .is_some_and(|replicas| replicas.readers().awaits_own_repair());
        let wait = if is_damaged { DAMAGE_WAIT } else { REPAIR_WAIT };
        let requested = requested_voter(&group);
        let healthier = healthier_voter(&group);
        confirmations = healthier.map_or(0, |_| confirmations + 1);
        if group.leaving(false).is_cancelled() {
            // A transfer has begun, and the term ends with it.
            return;
        } else if group.log.is_unable_to_write() {
            tracing::warn!(node = %group.node, "other nodes have free disk space");
            group.leave_to(None);
        } else if let Some((successor, weakness)) = healthier
            && confirmations >= CONFIRMATIONS
        {
            group.log.note_stepping_down(successor, weakness);
            group.leave_to(Some(successor));
        } else if worse_since.is_some_and(|since| now.since(since) >= wait.get()) {
            tracing::warn!(node = %group.node, "another node has a replica in sync");
            group.leave_to(better);
        } else if requested.is_some() {
            // This only balances load, so it can wait for long transactions.
            group.request_transfer(requested);
        }
        // An idle group is not woken when another node becomes healthy enough to take over.
        let node = &group.log.node;
        let is_any_weak = group
            .log
            .voters()
            .iter()
            .any(|voter| node.weakness_of(*voter).is_some());
        if better.is_some() || wanted_successor(&group).is_some() || is_any_weak {
            ticker.soon().await;
        } else {
            ticker.next().await;
        }
    }
}

/// The voter that should lead because this node has a weakness, and that weakness.
fn healthier_voter(group: &GroupHandle) -> Option<(NodeId, Weakness)> {
    let mut candidates = group.log.healthier_voters();
    let best = *candidates.first()?;
    let catalog = group.catalog();
    let Some(state) = group.log.cluster() else {
        return group.log.cluster_id().is_none().then_some(best);
    };
    let can_serve = group.log.can_be_led_by(group.node);
    // A restore or import would have to begin again, while clients can use another node.
    let can_finish = can_serve && group.is_leadership_pinned();
    // A copy may itself fill the link. It would do so under each leader, and never finish.
    let copies = group.is_leadership_pinned()
        || state
            .replicas
            .values()
            .any(|replica| replica.state == ReplicaState::Copying);
    let may_fill_link = copies && group.log.node.neighbours.has_slow_link();
    if best.1 == Weakness::BrokenLinks && (can_finish || may_fill_link) {
        return None;
    }
    // A voter that is being removed would have to transfer the leadership back.
    candidates.retain(|candidate| !can_serve || state.assignment.voters().contains(&candidate.0));
    let mut all = candidates.iter();
    let reader = all
        .clone()
        .find(|candidate| fitness(&catalog, &state, candidate.0) > Fitness::CannotRead);
    // This node's fault may be the reason why the other replicas are out of sync.
    let repairable = all.find(|candidate| !can_serve && wanted(&catalog, &state, candidate.0) > 0);
    reader.or(repairable).copied()
}

fn wanted_successor(group: &GroupHandle) -> Option<NodeId> {
    group
        .catalog()
        .cluster(group.log.cluster_id()?)?
        .group
        .successor
}

/// The voter to which the directory wants the leadership moved, if it can take it.
fn requested_voter(group: &GroupHandle) -> Option<NodeId> {
    let state = group.log.cluster()?;
    let catalog = group.catalog();
    let successor =
        wanted_successor(group).filter(|successor| !group.log.is_healthier_than(*successor))?;
    let is_fit = fitness(&catalog, &state, successor) >= fitness(&catalog, &state, group.node);
    answering_voters(group).find(|voter| *voter == successor && is_fit)
}

fn better_voter(group: &GroupHandle) -> Option<NodeId> {
    let state = group.log.cluster()?;
    let catalog = group.catalog();
    let fitness = |node| fitness(&catalog, &state, node);
    let own = fitness(group.node);
    let better = answering_voters(group).filter(|voter| fitness(*voter) > own);
    // A less healthy node would transfer the leadership back, unless only that node can serve.
    let would_keep = |node: NodeId| {
        !group.log.is_healthier_than(node)
            || own == Fitness::CannotRead && group.log.can_be_led_by(node)
    };
    better
        .filter(|voter| would_keep(*voter))
        .filter(|voter| state.assignment.on(*voter).is_some())
        .max_by_key(|voter| fitness(*voter))
}

fn answering_voters(group: &GroupHandle) -> impl Iterator<Item = NodeId> {
    let neighbours = &group.log.node.neighbours;
    group
        .log
        .voters()
        .into_iter()
        .filter(|voter| neighbours.answers(*voter))
}

fn fitness(catalog: &Catalog, state: &ClusterState, node: NodeId) -> Fitness {
    let has_own = has_rows(state, node);
    match (wanted(catalog, state, node), has_own) {
        (1.., true) => Fitness::KeepsReplica,
        (0, _) if has_own || has_joined(state) => Fitness::Reads,
        _ => Fitness::CannotRead,
    }
}
