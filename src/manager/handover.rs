//! Hands over the lead of a group if the directory asks for that, or if another node is better.
//!
//! Queries run on the leader's own replica. While that is being repaired or cannot be opened, a
//! voter with a replica in sync is preferred. Such a voter is also preferred to one that keeps no
//! replicas. A node whose disk is full hands over at once if the others can write without it.

use std::sync::Arc;
use std::time::Duration;

use pyql_base::runtime::Scaled;
use pyql_catalog::{Catalog, ClusterState};
use pyql_leader::replica::Replicas;
use pyql_types::id::NodeId;

use super::group::GroupHandle;
use super::membership::{has_joined, has_rows, wanted};
use super::pace::Pace;

/// The interval at which the voters are compared.
const LOOK_EVERY: Duration = Duration::from_millis(100);

/// The time that a replica has to return before another node takes over. Clients notice a
/// handover, so short repairs are awaited.
const PATIENCE: Scaled = Scaled::from_secs(2);

/// How well a voter could lead.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Fitness {
    CannotRead,
    /// It reads from joined databases, or from a replica that it keeps only for the time being.
    Reads,
    KeepsReplica,
}

/// Compares this node with the other voters at intervals, and asks the sessions to leave if
/// another one should lead. `replicas` is `None` in the system group. Never returns.
pub(super) async fn run(group: Arc<GroupHandle>, replicas: Option<Arc<Replicas>>) {
    let mut pace = Pace::new(&group, replicas, LOOK_EVERY);
    let mut worse_since = None;
    loop {
        let now = group.runtime.now();
        let better = better_voter(&group);
        worse_since = better.map(|_| worse_since.unwrap_or(now));
        let requested = requested_voter(&group);
        if group.leaving(false).is_cancelled() {
            return;
        } else if group.log.is_unable_to_write() {
            tracing::warn!(node = %group.node, "other nodes have free disk space");
            group.leave_to(None);
        } else if worse_since.is_some_and(|since| now.since(since) >= PATIENCE.get()) {
            tracing::warn!(node = %group.node, "another node has a replica in sync");
            group.leave_to(better);
        } else if requested.is_some() {
            group.ask_to_hand_over(requested);
        }
        match better.or(requested) {
            Some(_) => pace.soon().await,
            None => pace.next().await,
        }
    }
}

/// The voter to which the directory wants the lead moved, if it can take it.
fn requested_voter(group: &GroupHandle) -> Option<NodeId> {
    let state = group.log.cluster()?;
    let catalog = group.catalog();
    let successor = catalog.cluster(state.id)?.group.successor?;
    let is_fit = fitness(&catalog, &state, successor) >= fitness(&catalog, &state, group.node);
    answering_voters(group).find(|it| *it == successor && is_fit)
}

fn better_voter(group: &GroupHandle) -> Option<NodeId> {
    let state = group.log.cluster()?;
    let catalog = group.catalog();
    let fitness = |node| fitness(&catalog, &state, node);
    let own = fitness(group.node);
    let better = answering_voters(group).filter(|it| fitness(*it) > own);
    better
        .filter(|it| state.assignment.on(*it).is_some())
        .max_by_key(|it| fitness(*it))
}

fn answering_voters(group: &GroupHandle) -> impl Iterator<Item = NodeId> {
    let neighbours = &group.log.node.neighbours;
    group
        .log
        .voters()
        .into_iter()
        .filter(|it| neighbours.answers(*it))
}

fn fitness(catalog: &Catalog, state: &ClusterState, node: NodeId) -> Fitness {
    let has_own = has_rows(state, node);
    match (wanted(catalog, state, node), has_own) {
        (1.., true) => Fitness::KeepsReplica,
        (0, _) if has_own || has_joined(state) => Fitness::Reads,
        _ => Fitness::CannotRead,
    }
}
