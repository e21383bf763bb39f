//! Chooses which voter of the system group gives its vote to a learner.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use pyql_catalog::Catalog;
use pyql_catalog::placement::{MemberRole, Placement};
use pyql_types::id::NodeId;

use super::load::{Health, Loads, Roles};

/// The voter that the system group misses least: one that is lost or down, or else one in the most
/// crowded zone. The `leader` is the last among equals.
pub(crate) fn weakest(
    catalog: &Catalog,
    health: &BTreeMap<NodeId, Health>,
    voters: &BTreeSet<NodeId>,
    leader: NodeId,
) -> Option<NodeId> {
    let loads = Loads::empty(catalog, health);
    let roles = roles(voters);
    let weakness = |voter: &NodeId| {
        (
            Reverse(loads.health(*voter)),
            loads.crowd(&roles, *voter),
            *voter != leader,
        )
    };
    voters.iter().copied().max_by_key(weakness)
}

/// The learner that would be a better voter than the `weakest`: that one is lost, or shares its zone
/// with more voters.
pub(crate) fn better(
    catalog: &Catalog,
    health: &BTreeMap<NodeId, Health>,
    voters: &BTreeSet<NodeId>,
    weakest: NodeId,
) -> Option<NodeId> {
    let loads = Loads::empty(catalog, health);
    let mut rest = roles(voters);
    rest.remove(&weakest);
    let anywhere = Placement::default();
    let learners = loads
        .open_nodes(&anywhere)
        .filter(|node| !voters.contains(node));
    let best = learners.min_by_key(|learner| loads.crowd(&rest, *learner))?;
    let spreads = loads.crowd(&rest, best) < loads.crowd(&rest, weakest);
    (spreads || loads.health(weakest) == Health::Lost).then_some(best)
}

fn roles(voters: &BTreeSet<NodeId>) -> Roles {
    voters
        .iter()
        .map(|voter| (*voter, MemberRole::Voter))
        .collect()
}
