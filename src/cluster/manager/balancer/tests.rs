//! The moves that the balancer plans, on a catalog in which each is carried out at once.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use pyql_catalog::Catalog;
use pyql_catalog::placement::{GroupReport, Placement, ReadReplicas, parse_labels};
use pyql_raft::command::CatalogCommand;
use pyql_raft::preview;
use pyql_raft::testing::{add_node, create_cluster, create_user};
use pyql_types::id::{ClusterId, NodeId, UserId};
use uuid::Uuid;

use super::load::Health;
use super::plan::{founders, next_moves};

pub(super) const FIRST: ClusterId = ClusterId(Uuid::from_u128(0));

#[derive(Default)]
pub(super) struct World {
    pub(super) catalog: Arc<Catalog>,
    pub(super) health: BTreeMap<NodeId, Health>,
}

impl World {
    pub(super) fn new(zones: &[&str], clusters: u128) -> World {
        let mut world = World::default();
        world.apply(&create_user(1, "owner", None));
        zones.iter().for_each(|zone| world.add_node(zone));
        for number in 0..clusters {
            let nodes = founders(&world.catalog, &world.health, None, None);
            let nodes: Vec<_> = nodes
                .into_iter()
                .map(|(node, count)| (node.0, count))
                .collect();
            let id = ClusterId(Uuid::from_u128(number));
            world.apply(&create_cluster(
                id,
                &number.to_string(),
                UserId(Uuid::from_u128(1)),
                &nodes,
            ));
            world.report(id);
        }
        world
    }

    pub(super) fn apply(&mut self, command: &CatalogCommand) {
        self.catalog = preview(self.catalog.clone(), [command]).unwrap();
    }

    fn add_node(&mut self, name: &str) {
        let id = self.health.len() as u64 + 1;
        let mut command = add_node(id, &id.to_string(), "a:1");
        if let CatalogCommand::AddNode { zone, labels, .. } = &mut command {
            *zone = Some(name.to_owned()).filter(|zone| !zone.is_empty());
            *labels = parse_labels([["disk=ssd", "disk=hdd"][id as usize % 2]]).unwrap();
        }
        self.apply(&command);
        self.health.insert(NodeId(id), Health::Steady);
    }

    fn report(&mut self, cluster: ClusterId) {
        let group = &self.catalog.clusters[&cluster].group;
        let voters = group.assignment.voters();
        let leader = group
            .expected_leader()
            .filter(|leader| voters.contains(leader));
        let report = GroupReport {
            leader: leader.or(voters.first().copied()),
            ..GroupReport::default()
        };
        self.apply(&CatalogCommand::Report { cluster, report });
    }

    /// Carries out moves until none is planned, and returns their number.
    pub(super) fn settle(&mut self) -> usize {
        let mut count = 0;
        while let moves @ [_, ..] = &next_moves(&self.catalog, &self.health, &[])[..] {
            for command in moves {
                self.apply(command);
                if let CatalogCommand::Assign { cluster, .. }
                | CatalogCommand::MoveLeader { cluster, .. } = command
                {
                    self.report(*cluster);
                }
            }
            count += moves.len();
            assert!(count < 1000, "it moves to and fro");
        }
        count
    }

    /// The numbers of members and of leaderships of each node.
    fn loads(&self) -> Vec<(usize, usize)> {
        let groups = || self.catalog.clusters.values().map(|cluster| &cluster.group);
        let load = |node: &NodeId| {
            let members = groups().filter(|group| group.assignment.on(*node).is_some());
            (
                members.count(),
                groups()
                    .filter(|group| group.report.leader == Some(*node))
                    .count(),
            )
        };
        self.health.keys().map(load).collect()
    }

    pub(super) fn place(
        &mut self,
        voters: u32,
        read_replicas: ReadReplicas,
        labels: &[&str],
    ) -> Vec<u64> {
        let labels = parse_labels(labels.iter().copied()).unwrap();
        let placement = Placement {
            voters,
            read_replicas,
            labels,
        };
        self.apply(&CatalogCommand::SetPlacement {
            cluster: FIRST,
            placement,
        });
        self.settle();
        self.catalog.clusters[&FIRST]
            .group
            .members()
            .map(|member| member.node.0)
            .collect()
    }
}

#[test]
fn new_nodes_get_their_share_and_give_it_back() {
    let mut world = World::new(&[""; 3], 6);
    assert_eq!((world.settle(), world.loads()), (0, vec![(6, 2); 3]));
    (0..3).for_each(|_| world.add_node(""));
    world.settle();
    assert_eq!(world.loads(), [(3, 1); 6]);
    (4..=6).for_each(|node| world.apply(&CatalogCommand::DismissNode(NodeId(node))));
    world.settle();
    assert_eq!(world.loads(), [[(6, 2); 3], [(0, 0); 3]].concat());
}

#[test]
fn voters_spread_over_zones() {
    let mut world = World::new(&["a", "a", "a"], 4);
    ["b", "c"].into_iter().for_each(|zone| world.add_node(zone));
    world.settle();
    for cluster in world.catalog.clusters.values() {
        let zones = cluster
            .group
            .members()
            .map(|member| &world.catalog.nodes[&member.node].zone);
        assert_eq!(zones.into_iter().collect::<BTreeSet<_>>().len(), 3);
    }
}

#[test]
fn only_a_lost_node_is_replaced_even_while_the_balancer_is_paused() {
    let mut world = World::new(&[""; 3], 2);
    world.apply(&CatalogCommand::PauseBalancer(true));
    world.health.insert(NodeId(1), Health::Lost);
    assert_eq!(world.settle(), 0, "there is no room");
    world.add_node("");
    world.health.insert(NodeId(1), Health::Down);
    assert_eq!(world.settle(), 0);
    world.health.insert(NodeId(1), Health::Lost);
    assert_eq!((world.settle(), world.loads()[0].0), (2, 0));
}

#[test]
fn members_follow_the_placement() {
    let mut world = World::new(&[""; 6], 1);
    assert_eq!(
        world.place(3, ReadReplicas::Count(0), &["disk=ssd"]),
        [2, 4, 6]
    );
    assert_eq!(world.place(1, ReadReplicas::Count(1), &[]).len(), 2);
    assert_eq!(
        world.place(1, ReadReplicas::AllNodes, &["disk=hdd"]),
        [1, 3, 5]
    );
    assert_eq!(
        world.catalog.clusters[&FIRST]
            .group
            .assignment
            .voters()
            .len(),
        1
    );
}

#[test]
fn there_are_fewer_voters_while_too_few_nodes_have_the_labels() {
    let mut world = World::new(&[""; 4], 1);
    assert_eq!(
        world.place(3, ReadReplicas::Count(0), &["disk=ssd"]),
        [2, 4]
    );
}

#[test]
fn moves_requested_by_an_owner_leave_room_for_repairs() {
    let mut world = World::new(&[""; 4], 30);
    world.apply(&CatalogCommand::PauseBalancer(true));
    for cluster in world.catalog.clusters.keys().copied().collect::<Vec<_>>() {
        let placement = Placement {
            voters: 1,
            ..Placement::default()
        };
        world.apply(&CatalogCommand::SetPlacement { cluster, placement });
    }
    assert_eq!(next_moves(&world.catalog, &world.health, &[]).len(), 3);
    let delayed = [FIRST; 3];
    assert_eq!(next_moves(&world.catalog, &world.health, &delayed), []);
    world.health.insert(NodeId(4), Health::Lost);
    assert_eq!(
        next_moves(&world.catalog, &world.health, &delayed).len(),
        13
    );
}

#[test]
fn no_order_waits_for_nodes_that_are_lost() {
    let mut world = World::new(&[""; 5], 1);
    let order = |to| CatalogCommand::MoveLeader { cluster: FIRST, to };
    world.apply(&order(Some(NodeId(2))));
    world
        .health
        .extend([2, 3].map(|number| (NodeId(number), Health::Lost)));
    assert_eq!(
        next_moves(&world.catalog, &world.health, &[]),
        [order(None)]
    );
}

#[test]
fn an_order_for_the_node_that_leads_is_withdrawn() {
    let mut world = World::new(&[""; 3], 1);
    let order = |to| CatalogCommand::MoveLeader { cluster: FIRST, to };
    let leader = world.catalog.cluster(FIRST).unwrap().group.report.leader;
    world.apply(&order(leader));
    assert_eq!(
        next_moves(&world.catalog, &world.health, &[]),
        [order(None)]
    );
}

#[test]
fn an_impaired_node_votes_in_a_new_database_but_does_not_lead_it() {
    let mut world = World::new(&[""; 3], 0);
    world.health.insert(NodeId(1), Health::Impaired);
    let nodes = founders(&world.catalog, &world.health, None, Some(NodeId(1)));
    assert_eq!(
        nodes.iter().map(|node| node.0.0).collect::<Vec<_>>(),
        [2, 3, 1]
    );
}

#[test]
fn leaderships_even_out_through_a_chain_of_transfers() {
    let mut world = World::new(&[""; 6], 0);
    // Node 1 leads two data clusters, and shares neither with node 6, which leads none.
    let groups = [
        [1, 2, 3],
        [1, 2, 3],
        [2, 4, 6],
        [3, 5, 6],
        [4, 5, 6],
        [5, 1, 4],
    ];
    for (number, nodes) in groups.into_iter().enumerate() {
        let id = ClusterId(Uuid::from_u128(number as u128));
        let owner = UserId(Uuid::from_u128(1));
        let nodes = nodes.map(|node| (node, 1));
        world.apply(&create_cluster(id, &number.to_string(), owner, &nodes));
        world.report(id);
    }
    assert_eq!(world.settle(), 2);
    assert_eq!(world.loads(), [(3, 1); 6]);
}
