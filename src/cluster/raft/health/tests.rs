//! The choice of a better leader, for generated faults of small clusters.

use super::*;

type Nodes = BTreeMap<NodeId, NodeHealth>;

const VOTERS: [NodeId; 3] = [NodeId(0), NodeId(1), NodeId(2)];

/// Nodes with these disk latencies, and with all links except those that are `cut`.
fn nodes(latencies_ms: &[u64], cut: &[(u64, u64)]) -> Nodes {
    let ids = || 0..latencies_ms.len() as u64;
    let health = |id: u64| NodeHealth {
        links: ids()
            .filter(|other| !cut.contains(&(id, *other)) && !cut.contains(&(*other, id)))
            .map(NodeId)
            .collect(),
        disk_latency: Duration::from_millis(latencies_ms[id as usize]),
        has_lease: true,
        ..NodeHealth::default()
    };
    ids().map(|id| (NodeId(id), health(id))).collect()
}

fn advance(comparison: &mut HealthComparison, nodes: &Nodes, id: NodeId, rounds: u32) {
    let mut others = nodes.clone();
    let own = others.remove(&id).unwrap();
    for _ in 0..rounds {
        comparison.advance(own.clone(), others.clone());
    }
}

fn view_of(nodes: &Nodes, id: NodeId) -> HealthComparison {
    let mut comparison = HealthComparison::default();
    advance(&mut comparison, nodes, id, PATIENCE);
    comparison
}

/// The node at which the transfers end that begin at node 0. Panics if a node leads twice.
fn final_leader(nodes: &Nodes, kind: GroupKind) -> NodeId {
    final_leader_among(&VOTERS, nodes, kind)
}

fn final_leader_among(voters: &[NodeId], nodes: &Nodes, kind: GroupKind) -> NodeId {
    // Each node reports the weakness that it has found in itself.
    let reports: Nodes = nodes
        .keys()
        .map(|id| (*id, view_of(nodes, *id).own))
        .collect();
    let mut leader = NodeId(0);
    for _ in voters {
        match view_of(&reports, leader).better_voters(leader, voters, kind)[..] {
            [] => return leader,
            [(next, _), ..] => leader = next,
        }
    }
    panic!("the leadership moves in a circle: {nodes:?}");
}

/// Every subset of the links between four nodes.
fn all_cuts() -> impl Iterator<Item = Vec<(u64, u64)>> {
    const LINKS: [(u64, u64); 6] = [(0, 1), (0, 2), (0, 3), (1, 2), (1, 3), (2, 3)];
    (0..64_usize).map(|bits| {
        (0..6_usize)
            .filter(|bit| (bits >> bit) & 1 == 1)
            .map(|bit| LINKS[bit])
            .collect::<Vec<_>>()
    })
}

#[test]
fn leadership_never_moves_in_a_circle() {
    for cut in all_cuts() {
        for choice in 0..64_usize {
            let latency = |shift: usize| [1, 400, 700, 1900][(choice >> shift) & 3];
            let nodes = nodes(&[latency(0), latency(2), latency(4), 1], &cut);
            final_leader(&nodes, GroupKind::Data);
        }
    }
}

#[test]
fn leadership_settles_if_nodes_with_more_links_have_slower_disks() {
    // Node 2 reaches both nodes without a vote, node 1 one of them, and the other voters neither.
    let cut = [(0, 5), (0, 6), (1, 5), (3, 5), (3, 6), (4, 5), (4, 6)];
    let voters = [0, 1, 2, 3, 4].map(NodeId);
    for choice in 0..512_usize {
        let latency =
            |shift: usize| [1, 100, 400, 500, 600, 990, 1900, 2500][(choice >> shift) & 7];
        let nodes = nodes(&[latency(0), latency(3), latency(6), 1, 1, 1, 1], &cut);
        final_leader_among(&voters, &nodes, GroupKind::Data);
    }
}

#[test]
fn links_decide_between_equally_slow_voters() {
    let nodes = nodes(&[700, 700, 700, 1], &[(0, 1)]);
    assert_eq!(final_leader(&nodes, GroupKind::Data), NodeId(2));
}

#[test]
fn after_any_single_cut_the_leader_reaches_every_node() {
    for cut in all_cuts().filter(|cut| cut.len() == 1) {
        let nodes = nodes(&[1; 4], &cut);
        assert_eq!(nodes[&final_leader(&nodes, GroupKind::Data)].links.len(), 4);
    }
}

#[test]
fn a_slow_leader_is_replaced_only_if_a_majority_is_much_faster() {
    let moves =
        |latencies: [u64; 3]| final_leader(&nodes(&latencies, &[]), GroupKind::Data) != NodeId(0);
    assert!(moves([3000, 1, 1]) && moves([3000, 600, 600]));
    for latencies in [[400, 1, 1], [3000; 3], [1800, 900, 900], [3000, 1, 3000]] {
        assert!(!moves(latencies), "{latencies:?}");
    }
}

#[test]
fn a_catalog_lease_counts_only_for_data_clusters() {
    let mut nodes = nodes(&[1; 3], &[]);
    nodes.get_mut(&NodeId(0)).unwrap().has_lease = false;
    assert_eq!(final_leader(&nodes, GroupKind::Data), NodeId(1));
    assert_eq!(final_leader(&nodes, GroupKind::System), NodeId(0));
}

#[test]
fn short_disk_stalls_do_not_impair_a_node() {
    let mut comparison = HealthComparison::default();
    for latency in [2000, 1].repeat(10) {
        advance(
            &mut comparison,
            &nodes(&[latency, 1, 1], &[]),
            NodeId(0),
            20,
        );
        assert_eq!(comparison.own.weakness, None);
    }
}

#[test]
fn probation_runs_from_the_end_of_the_fault() {
    let mut comparison = HealthComparison::default();
    comparison.begin_probation();
    for (latency, rounds, remains) in [
        (3000, PROBATION, true),
        (1, PROBATION - 1, true),
        (1, 1, false),
    ] {
        advance(
            &mut comparison,
            &nodes(&[latency, 1, 1], &[]),
            NodeId(0),
            rounds,
        );
        assert_eq!(comparison.own.is_on_probation, remains);
    }
}

/// The rounds for which each leader stays, while the disk of whichever node leads is slow.
fn tenures(views: &mut [HealthComparison; 3], leader: &mut NodeId, rounds: u32) -> Vec<u32> {
    let mut tenures = vec![0];
    for _ in 0..rounds {
        let mut latencies = [1; 3];
        latencies[leader.0 as usize] = 3000;
        exchange_reports(views, &latencies);
        *tenures.last_mut().unwrap() += 1;
        let view = &mut views[leader.0 as usize];
        if let [(next, _), ..] = view.better_voters(*leader, &VOTERS, GroupKind::Data)[..] {
            // Two groups leave.
            view.note_transfer();
            view.note_transfer();
            view.begin_probation();
            *leader = next;
            tenures.push(0);
        }
    }
    tenures.pop();
    tenures
}

fn exchange_reports(views: &mut [HealthComparison; 3], latencies: &[u64]) {
    let mut reports = nodes(latencies, &[]);
    for (report, view) in reports.values_mut().zip(views.iter()) {
        report.transfer_number = view.own.transfer_number;
        report.is_on_probation = view.own.is_on_probation;
    }
    for (id, view) in VOTERS.into_iter().zip(views) {
        advance(view, &reports, id, 1);
    }
}

#[test]
fn each_transfer_that_has_not_helped_doubles_the_wait() {
    let mut views = <[HealthComparison; 3]>::default();
    let mut leader = NodeId(0);
    let first = tenures(&mut views, &mut leader, 1700);
    let multiples: Vec<_> = first.iter().map(|rounds| rounds / PATIENCE).collect();
    // The second leader still has a node that has not tried.
    assert_eq!(multiples, [1, 1, 2, 4, 8, 16, 16, 16]);

    // A fault after a calm time is handled as quickly as the first.
    for _ in 0..BACKOFF_MAX {
        exchange_reports(&mut views, &[1; 3]);
    }
    assert_eq!(tenures(&mut views, &mut leader, PATIENCE), [PATIENCE]);
    for _ in 0..2 * SERIES_GAP {
        exchange_reports(&mut views, &[1; 3]);
    }
    assert_eq!(tenures(&mut views, &mut leader, 1700), first);
}

#[test]
fn exactly_the_nodes_that_reach_most_leaders_stay_ready() {
    let leaders = BTreeSet::from([NodeId(0), NodeId(1)]);
    let reached = |health: &NodeHealth| health.links.intersection(&leaders).count();
    for cut in all_cuts() {
        let nodes = nodes(&[1; 4], &cut);
        let most = nodes.values().map(reached).max().unwrap();
        for (id, node) in &nodes {
            assert_eq!(
                view_of(&nodes, *id).misses_leaders(&leaders),
                reached(node) < most
            );
        }
    }
}
