//! Decides where data clusters live. It runs at the leader of the system group, and only changes
//! the directory: the leaders of the data clusters carry the moves out.
//!
//! [`plan::next_moves`] is a pure function from the catalog and the health of the nodes to the next
//! few moves. This module feeds it, and also feeds [`scaling`] with the load of the nodes.

mod leaders;
mod load;
mod plan;
mod scaling;
pub(crate) mod system_voters;
#[cfg(test)]
mod tests;
mod usage;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use pyql_base::runtime::{Instant, shortened_in_tests};
use pyql_catalog::Catalog;
use pyql_raft::command::{CatalogChange, CatalogCommand, Command, Condition};
use pyql_types::id::{ClusterId, NodeId};

use super::NodeServices;
use super::group::GroupHandle;
use load::Health;
pub(crate) use plan::founders;
pub use scaling::ScalingConfig;
use scaling::{Facts, Scaler};
use usage::Meter;

/// The interval at which moves are planned.
const POLL_EVERY: Duration = Duration::from_millis(250);

/// The time for which a node must have answered before it gets load that others could keep.
const STEADY_AFTER: Duration = Duration::from_secs(10);

/// The default for the silence after which the members of a node are replaced.
pub const REPLACE_AFTER: Duration = Duration::from_secs(600);

/// A move that takes longer than this no longer keeps others from starting.
const MOVE_AWAITED_MAX: Duration = Duration::from_secs(300);

/// Plans and logs moves at intervals. Never returns.
pub(super) async fn run(group: Arc<GroupHandle>, services: Arc<NodeServices>) {
    let mut answers_since = BTreeMap::<NodeId, Instant>::new();
    let mut begun = BTreeMap::<ClusterId, Instant>::new();
    let mut planned = None;
    let steady_after = shortened_in_tests(STEADY_AFTER);
    let mut meter = Meter::default();
    let mut scaler = Scaler::new(group.parts.scaling);
    loop {
        group.runtime.tick(POLL_EVERY).await;
        let usage = meter.measure_if_due(&services).await;
        let now = group.runtime.now();
        let catalog = group.catalog();
        let mut health = health(&group);
        answers_since.retain(|node, _| health.get(node) == Some(&Health::Answers));
        for (node, health) in health
            .iter_mut()
            .filter(|entry| *entry.1 == Health::Answers)
        {
            if now.since(*answers_since.entry(*node).or_insert(now)) >= steady_after {
                *health = Health::Steady;
            }
        }
        begun.retain(|id, since| {
            let record = catalog.cluster(*id).map(|cluster| &cluster.group);
            record.is_some_and(|record| record.has_orders()) && now.since(*since) < MOVE_AWAITED_MAX
        });
        let in_flight: Vec<_> = begun.keys().copied().collect();
        let mut commands = usage.map_or_else(Vec::new, |usage| {
            scaler.decide(Facts {
                catalog: &catalog,
                health: &health,
                usage: &usage,
                in_flight: in_flight.clone(),
                disk_bytes: group.log.node.disk_bytes().map(|[_, total]| total),
                unix_micros: group.log.node.clock.now(),
            })
        });
        let facts = (group.log.position().applied, health, begun.len());
        if commands.is_empty() && planned.as_ref() != Some(&facts) {
            commands = plan::next_moves(&catalog, &facts.1, &in_flight);
            planned = Some(facts);
        }
        for command in commands {
            let (CatalogCommand::Assign { cluster, .. }
            | CatalogCommand::Scale { cluster, .. }
            | CatalogCommand::MoveLeader { cluster, .. }) = command
            else {
                continue;
            };
            let database = catalog
                .cluster(cluster)
                .map(|cluster| cluster.name.as_str());
            tracing::info!(database, ?command, "the balancer has decided");
            let command = unless_changed(command, cluster, &catalog);
            if group.agree(command).await.is_ok() {
                begun.entry(cluster).or_insert(now);
            }
        }
    }
}

/// Makes a move depend on the wishes of users from which it was planned, so that it does not replace
/// a newer wish. The balancer plans again after a refusal.
fn unless_changed(command: CatalogCommand, id: ClusterId, catalog: &Catalog) -> Command {
    let mut change = CatalogChange::new(command);
    if let Some(cluster) = catalog.cluster(id) {
        change.conditions = vec![
            Condition::Placement(id, cluster.placement.clone()),
            Condition::Successor(id, cluster.group.successor),
        ];
    }
    Command::Catalog(Arc::new(change))
}

/// The health of each node, as this one sees it at the moment.
pub(crate) fn health(group: &GroupHandle) -> BTreeMap<NodeId, Health> {
    let node = &group.log.node;
    let missing = node.neighbours.missing();
    let of = |id: NodeId| match missing.get(&id) {
        Some(silence) if *silence >= group.parts.replace_after => Health::Lost,
        _ if id != group.node && !node.neighbours.answers(id) => Health::Down,
        _ if node.has_full_disk(id) => Health::Down,
        _ if node.is_impaired(id) => Health::Impaired,
        _ => Health::Answers,
    };
    group
        .catalog()
        .nodes
        .keys()
        .map(|id| (*id, of(*id)))
        .collect()
}
