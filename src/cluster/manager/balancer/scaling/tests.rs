//! Decisions under a given load, on a catalog in which each move is carried out at once.

use std::sync::Arc;

use pyql_catalog::placement::ReadReplicas;

use super::*;
use crate::balancer::tests::{FIRST, World};
use crate::balancer::usage::{ClusterUsage, NodeUsage};

/// The intervals in the waiting periods, including the first, which does not count.
const OUT: u32 = 4;
const IN: u32 = 31;

struct Run {
    world: World,
    scaler: Scaler,
    /// Changes the usage before the scaler sees it.
    disturb: fn(&mut NodeUsage),
    silent: Option<NodeId>,
    in_flight: Vec<ClusterId>,
}

impl Run {
    fn new(clusters: u128, min: u32, max: u32) -> Run {
        let mut world = World::new(&[""; 7], clusters);
        world.place(3, ReadReplicas::Range { min, max }, &[]);
        Run {
            world,
            scaler: Scaler::new(ScalingConfig::DEFAULT),
            disturb: |_| {},
            silent: None,
            in_flight: Vec::new(),
        }
    }

    fn cluster(&mut self) -> &mut Cluster {
        let clusters = &mut Arc::make_mut(&mut self.world.catalog).clusters;
        Arc::make_mut(clusters.get_mut(&FIRST).unwrap())
    }

    fn usage(&self, demand: f64) -> Usage {
        let members = self.world.catalog.clusters[&FIRST].group.assignment.roles();
        let mut nodes = BTreeMap::new();
        for id in self.world.health.keys() {
            let mut node = NodeUsage::default();
            if members.contains_key(id) {
                let usage = ClusterUsage {
                    busy: Some((demand / members.len() as f64).min(1.0)),
                    reads: 1000,
                    writes: 10,
                };
                node.clusters.insert(FIRST, usage);
            }
            (self.disturb)(&mut node);
            nodes.insert(*id, node);
        }
        nodes.retain(|id, _| Some(*id) != self.silent);
        let interval = ScalingConfig::DEFAULT.sample_every();
        Usage { interval, nodes }
    }

    /// Offers reads that would occupy `demand` nodes. Returns the new actions.
    fn load(&mut self, demand: f64, intervals: u32) -> String {
        let mut actions = Vec::new();
        for _ in 0..intervals {
            let usage = self.usage(demand);
            let commands = self.scaler.decide(Facts {
                catalog: &self.world.catalog,
                health: &self.world.health,
                usage: &usage,
                in_flight: self.in_flight.clone(),
                disk_bytes: None,
                unix_micros: 0,
            });
            for command in commands {
                self.world.apply(&command);
                let group = &mut self.cluster().group;
                let action = group.scaling.last().unwrap().action;
                // A preview gives all assignments the same version.
                if let CatalogCommand::Scale { replaces, .. } = command {
                    group.assignment.version =
                        Index(replaces.0 + u64::from(action != ScalingAction::Hold));
                    group.report.fulfilled = group.assignment.version;
                    group.retiring.clear();
                }
                actions.push(action.name());
                assert_eq!(self.world.settle(), 0, "scaling causes no other move");
            }
        }
        actions.join(" ")
    }

    fn assert_holds(mut self, obstacle: &str) {
        assert_eq!(self.load(9.0, 10 * OUT), "hold", "{obstacle}");
        let reason = &self.cluster().group.scaling[0].reason;
        assert!(reason.contains(obstacle), "{reason}");
    }
}

#[test]
fn replicas_change_one_at_a_time_within_the_range() {
    let mut run = Run::new(5, 1, 3);
    let voters = run.cluster().group.assignment.voters();
    for expected in ["add", "add", "hold"] {
        assert_eq!(run.load(9.0, OUT - 1), "");
        assert_eq!(run.load(9.0, 1), expected);
    }
    assert_eq!(run.load(0.0, IN), "remove");
    assert_eq!(run.load(0.0, 5 * IN), "remove");
    assert_eq!(read_replicas(run.cluster()), 1);
    assert_eq!(run.cluster().group.assignment.voters(), voters);
}

#[test]
fn no_steady_load_causes_flapping() {
    for tenths in 0..60 {
        for earlier in [0.0, 9.0] {
            let mut run = Run::new(1, 0, 4);
            run.load(earlier, 5 * OUT);
            let actions = run.load(f64::from(tenths) / 10.0, 6 * IN);
            let flaps = actions.contains("add") && actions.contains("remove");
            assert!(!flaps, "{tenths}: {actions}");
        }
    }
}

#[test]
fn short_peaks_and_pauses_change_nothing() {
    let mut run = Run::new(1, 0, 3);
    assert_eq!(run.load(9.0, OUT), "add");
    for _ in 0..5 {
        assert_eq!(run.load(0.0, IN - 2), "");
        assert_eq!(run.load(9.0, OUT - 2), "");
    }
}

#[test]
fn obstacles_are_recorded_once() {
    let disturbed = |disturb: fn(&mut NodeUsage)| Run {
        disturb,
        ..Run::new(1, 0, 3)
    };
    disturbed(|usage| usage.cpu = 0.9).assert_holds("no other node");
    disturbed(|usage| usage.free_disk_bytes = Some(1 << 20)).assert_holds("no other node");
    disturbed(|usage| {
        usage
            .clusters
            .values_mut()
            .for_each(|cluster| cluster.writes = 2000)
    })
    .assert_holds("writes");
    disturbed(|usage| {
        usage
            .clusters
            .values_mut()
            .for_each(|cluster| cluster.busy = None)
    })
    .assert_holds("external");

    let mut run = Run::new(1, 0, 3);
    let nodes = Arc::make_mut(&mut run.world.catalog).nodes.values_mut();
    nodes.for_each(|node| node.memory = 1);
    run.assert_holds("no other node");

    let mut run = Run::new(1, 0, 3);
    run.world.apply(&CatalogCommand::PauseBalancer(true));
    run.assert_holds("paused");

    let mut run = Run::new(1, 0, 3);
    let owner = Some(run.cluster().owner);
    run.cluster().group.report.storage_bytes = 100;
    Arc::make_mut(&mut run.world.catalog).set_limit(Limit::StorageBytesPerUser, owner, Some(100));
    run.assert_holds("storage_bytes_per_user");
}

#[test]
fn load_during_a_copy_does_not_count() {
    let mut run = Run::new(1, 0, 3);
    run.cluster().group.assignment.version = Index(1);
    assert_eq!(run.load(9.0, 10 * OUT), "");
    run.cluster().group.report.fulfilled = Index(1);
    assert_eq!(run.load(9.0, OUT - 1), "");
    assert_eq!(run.load(9.0, 1), "add");
}

#[test]
fn scaling_waits_for_the_other_moves_of_the_owner() {
    let mut run = Run::new(4, 0, 3);
    run.in_flight = run.world.catalog.clusters.keys().skip(1).copied().collect();
    assert_eq!(run.load(9.0, 2 * OUT), "");
    run.in_flight.pop();
    assert_eq!(run.load(9.0, 1), "add");
}

#[test]
fn silence_and_failover_are_not_taken_for_quiet() {
    let mut run = Run::new(1, 0, 3);
    assert_eq!(run.load(9.0, OUT), "add");
    run.silent = run.cluster().group.report.leader;
    assert_eq!(run.load(0.0, 2 * IN), "");
    run.silent = None;
    run.scaler = Scaler::new(ScalingConfig::DEFAULT);
    assert_eq!(run.load(0.0, IN - 1), "");
    assert_eq!(run.load(0.0, 1), "remove");
}

#[test]
fn history_is_bounded() {
    let mut run = Run::new(1, 0, 1);
    for _ in 0..ScalingDecision::KEPT_MAX {
        assert_eq!([run.load(9.0, OUT), run.load(0.0, IN)], ["add", "remove"]);
    }
    assert_eq!(run.cluster().group.scaling.len(), ScalingDecision::KEPT_MAX);
}
