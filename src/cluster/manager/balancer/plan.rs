//! Chooses the next moves.
//!
//! First each data cluster gets the members that its placement asks for, which also empties
//! leaving nodes and replaces lost ones. Then voters spread over zones, disks are evened out, and
//! last the leaders. Each of the last three lowers a sum of squares, so nothing moves to and fro.

use std::collections::BTreeMap;

use pyql_catalog::placement::MemberRole::{ReadReplica, Voter};
use pyql_catalog::placement::ReadReplicas;
use pyql_catalog::{Catalog, Cluster};
use pyql_raft::command::CatalogCommand;
use pyql_types::id::{ClusterId, NodeId};

use super::leaders::best_transfer;
use super::load::{Health, Loads, Roles, added_for_load, nodes_with, weight};

/// The maximum number of data clusters that move at a time, and the number up to which moves begin
/// that only even out the load.
const MOVES_MAX: usize = 16;
const BALANCING_MOVES_MAX: usize = 4;

/// The number up to which moves begin that owners ask for, and the same for one owner. An owner can
/// delay these, and must leave room for repairs and for others.
pub(super) const WISHED_MOVES_MAX: usize = 8;
pub(super) const OWNER_MOVES_MAX: usize = 3;

/// Disks are not evened out if they differ by less than the fuller one divided by this number.
const TOLERATED_PART: u64 = 10;

/// A new assignment, and the reason for it.
type Change = (Roles, String);

/// Returns the commands for the moves that are to begin beside those `in_flight`.
pub(super) fn next_moves(
    catalog: &Catalog,
    health: &BTreeMap<NodeId, Health>,
    in_flight: &[ClusterId],
) -> Vec<CatalogCommand> {
    let mut loads = Loads::of(catalog, health);
    let mut moves = Vec::new();
    let mut resting = Vec::new();
    let mut clusters: Vec<_> = catalog
        .clusters
        .values()
        .map(|cluster| &**cluster)
        .collect();
    // Those with the fewest voters that answer are in the greatest danger.
    clusters.sort_by_cached_key(|cluster| {
        let roles = cluster.group.assignment.roles();
        let answering =
            nodes_with(&roles, Voter).filter(|voter| loads.health(*voter) > Health::Down);
        (answering.count(), cluster.created_at)
    });
    let mut owners: Vec<_> = in_flight
        .iter()
        .filter_map(|id| Some(catalog.cluster(*id)?.owner))
        .collect();
    for cluster in clusters {
        let record = &cluster.group;
        // A node may have been elected while its move was logged, and then reports nothing new.
        let is_void =
            |node| loads.health(node) <= Health::Down || record.report.leader == Some(node);
        if record.successor.is_some_and(is_void) {
            moves.push(CatalogCommand::MoveLeader {
                cluster: cluster.id,
                to: None,
            });
        }
        if needs_recovery(&loads, cluster) {
            continue;
        }
        let own = owners
            .iter()
            .filter(|owner| **owner == cluster.owner)
            .count();
        let has_room = if needs_repair(&loads, cluster) {
            owners.len() < MOVES_MAX
        } else {
            owners.len() < WISHED_MOVES_MAX && own < OWNER_MOVES_MAX
        };
        match conform(&loads, cluster) {
            Some(change) if record.is_moving() || has_room => {
                owners.push(cluster.owner);
                moves.push(assign(&mut loads, cluster, change));
            }
            None if is_resting(&loads, cluster) => resting.push(cluster),
            _ => {}
        }
    }
    while !catalog.is_balancer_paused && in_flight.len() + moves.len() < BALANCING_MOVES_MAX {
        let Some((position, command)) = improve(&mut loads, &resting) else {
            break;
        };
        resting.remove(position);
        moves.push(command);
    }
    moves
}

/// Chooses the first voters of a new data cluster, each with its number of embedded replicas. The
/// first is to lead: `first` if it is given, or else the one that leads least, `near` among equals.
pub(crate) fn founders(
    catalog: &Catalog,
    health: &BTreeMap<NodeId, Health>,
    first: Option<NodeId>,
    near: Option<NodeId>,
) -> Vec<(NodeId, u32)> {
    let loads = Loads::of(catalog, health);
    let placement = catalog.default_placement();
    let first = first.or_else(|| {
        let rank = |node: &NodeId| {
            (
                !loads.keeps_rows(*node),
                loads.health(*node) == Health::Impaired,
                loads.leaders(*node),
                loads.bytes(*node),
                Some(*node) != near,
            )
        };
        loads.open_nodes(&placement).min_by_key(rank)
    });
    let mut nodes: Vec<_> = first.or(near).into_iter().collect();
    let mut roles: Roles = nodes.iter().map(|node| (*node, Voter)).collect();
    while nodes.len() < placement.voters as usize
        && let Some(next) = loads.best(&roles, Voter, loads.open_nodes(&placement))
    {
        roles.insert(next, Voter);
        nodes.push(next);
    }
    let replicas = |node: &NodeId| catalog.nodes.get(node).map_or(1, |node| node.replicas);
    // The rows need a place until a database has joined, even if no node wants them.
    let counted = |(at, node): (usize, NodeId)| (node, replicas(&node).max(u32::from(at == 0)));
    nodes.into_iter().enumerate().map(counted).collect()
}

fn assign(loads: &mut Loads, cluster: &Cluster, (roles, reason): Change) -> CatalogCommand {
    loads.reassign(cluster, &cluster.group.assignment.roles(), &roles);
    CatalogCommand::Assign {
        cluster: cluster.id,
        replaces: cluster.group.assignment.version,
        roles,
        reason,
    }
}

/// Whether a member is on a node that is lost, is leaving or has lost its state.
fn needs_repair(loads: &Loads, cluster: &Cluster) -> bool {
    let catalog = loads.catalog;
    let mut members = cluster.group.assignment.members.keys();
    members.any(|member| {
        loads.health(member.node) == Health::Lost
            || catalog.is_leaving(member.node)
            || !catalog.is_usable(*member)
    })
}

/// Whether a data cluster can carry out no move before it is recovered.
fn needs_recovery(loads: &Loads, cluster: &Cluster) -> bool {
    let record = &cluster.group;
    let remains = |node| loads.health(node) != Health::Lost;
    // During a move, the lost ones may be those that have no vote yet.
    let may_be_led = record.is_moving() && record.report.leader.is_some_and(remains);
    record.recovery.is_some() || !may_be_led && !record.assignment.has_majority(remains)
}

/// The nodes that may get a new member of a data cluster, or keep one.
fn candidates(loads: &Loads, cluster: &Cluster) -> Vec<NodeId> {
    loads.open_nodes(&cluster.placement).collect()
}

/// Returns the members that a data cluster needs by its placement, unless it has them.
fn conform(loads: &Loads, cluster: &Cluster) -> Option<Change> {
    let current = cluster.group.assignment.roles();
    let candidates = candidates(loads, cluster);
    let mut roles = current.clone();
    let mut reasons = Vec::new();
    let mut unfit = Roles::new();
    for (id, role) in &current {
        let reason = match loads.catalog.nodes.get(id) {
            Some(node) if node.is_leaving => "is leaving",
            Some(node) if !cluster.placement.admits(node) => "lacks a label",
            _ if loads.health(*id) == Health::Lost => "is lost",
            _ => continue,
        };
        reasons.push(format!("{} {reason}", loads.catalog.node_label(*id)));
        roles.remove(id);
        unfit.insert(*id, *role);
    }
    let admitted = loads
        .catalog
        .nodes
        .values()
        .filter(|node| cluster.placement.admits(node))
        .count();
    let read_replicas = match cluster.placement.read_replicas {
        ReadReplicas::Count(count) => count as usize,
        ReadReplicas::AllNodes => usize::MAX,
        ReadReplicas::Range { min, max } => {
            let assigned = nodes_with(&current, ReadReplica).count();
            assigned.clamp(min as usize, max as usize)
        }
    };
    for (role, wanted) in [
        (Voter, cluster.placement.voters as usize),
        (ReadReplica, read_replicas),
    ] {
        while nodes_with(&roles, role).count() > wanted
            && let Some(node) = loads.most_dispensable(cluster, &roles, role)
        {
            roles.remove(&node);
            // A voter that is not needed may be as a read replica.
            roles.extend((role == Voter).then_some((node, ReadReplica)));
        }
        while nodes_with(&roles, role).count() < wanted
            && let Some(node) = loads.best(&roles, role, candidates.iter().copied())
        {
            roles.insert(node, role);
        }
        // Without a replacement a voter stays, unless another one remains and its node leaves, or
        // lacks a label while all that qualify are members.
        if role == Voter {
            for node in nodes_with(&unfit, Voter) {
                let count = nodes_with(&roles, role).count();
                let is_needed = !loads.catalog.is_leaving(node) && count < admitted;
                if count < wanted && (count == 0 || is_needed) {
                    roles.insert(node, role);
                }
            }
        }
    }
    let members = cluster.group.assignment.members.keys();
    let barred = members
        .filter(|member| !loads.catalog.is_usable(**member) && roles.contains_key(&member.node));
    let barred: Vec<_> = barred
        .map(|member| format!("{} has lost state", loads.catalog.node_label(member.node)))
        .collect();
    if current.is_empty() || roles == current && barred.is_empty() {
        return None;
    }
    reasons.extend(barred);
    if reasons.is_empty() {
        reasons.push("its placement asks for other nodes".to_owned());
    }
    Some((roles, reasons.join(", ")))
}

/// Whether a data cluster may move for the sake of balance.
fn is_resting(loads: &Loads, cluster: &Cluster) -> bool {
    let record = &cluster.group;
    let mut nodes = record.assignment.members.keys().map(|member| member.node);
    !record.has_orders()
        && record.report.leader.is_some()
        && nodes.all(|node| loads.health(node) == Health::Steady)
}

/// Returns the move that helps most, and the position of its data cluster.
fn improve(loads: &mut Loads, clusters: &[&Cluster]) -> Option<(usize, CatalogCommand)> {
    let numbered = || clusters.iter().enumerate();
    let swaps = numbered().filter_map(|(at, cluster)| Some((best_swap(loads, cluster)?, at)));
    if let Some((swap, at)) = swaps.max_by_key(|(swap, _)| swap.gain) {
        let mut roles = clusters[at].group.assignment.roles();
        let role = roles.remove(&swap.from)?;
        roles.insert(swap.to, role);
        let [from, to] = [swap.from, swap.to].map(|id| loads.catalog.node_label(id));
        let reason = if swap.gain.0 {
            format!("{from} shares its zone with more voters than {to}")
        } else {
            format!("{from} has more data than {to}")
        };
        return Some((at, assign(loads, clusters[at], (roles, reason))));
    }
    let (at, from, to) = best_transfer(loads, clusters)?;
    loads.move_leader(Some(from), Some(to));
    let cluster = clusters[at].id;
    let to = Some(to);
    Some((at, CatalogCommand::MoveLeader { cluster, to }))
}

/// The move of one member to another node.
struct Swap {
    from: NodeId,
    to: NodeId,
    /// Whether it spreads the voters over zones, by how much the disks differ, and whether it spares
    /// the leader.
    gain: (bool, u64, bool),
}

fn best_swap(loads: &Loads, cluster: &Cluster) -> Option<Swap> {
    let roles = cluster.group.assignment.roles();
    let mut targets = candidates(loads, cluster);
    targets.retain(|target| !roles.contains_key(target) && loads.health(*target) == Health::Steady);
    let swap = |from: NodeId, to: NodeId| {
        let mut rest = roles.clone();
        let is_voter = rest.remove(&from) == Some(Voter);
        let crowd = |node| {
            if is_voter {
                loads.crowd(&rest, node)
            } else {
                0
            }
        };
        let difference = loads.bytes(from).saturating_sub(loads.bytes(to));
        // The margin keeps small changes of size from undoing the move.
        let is_uneven =
            difference > (weight(cluster) / 2 * 3).max(loads.bytes(from) / TOLERATED_PART);
        let spreads = crowd(to) < crowd(from);
        let helps = spreads || is_uneven && crowd(to) == crowd(from);
        let gain = (
            spreads,
            difference,
            cluster.group.report.leader != Some(from),
        );
        (helps && loads.keeps_rows(to) >= loads.keeps_rows(from)).then_some(Swap { from, to, gain })
    };
    let is_scaled_out = !added_for_load(cluster, &roles).is_empty();
    let swaps = roles
        .keys()
        .filter(|node| !is_scaled_out || roles[*node] == Voter)
        .flat_map(|from| targets.iter().filter_map(|to| swap(*from, *to)));
    swaps.max_by_key(|swap| swap.gain)
}
