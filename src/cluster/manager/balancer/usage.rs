//! Measures what share of each node's capacity the reads of each data cluster take.

use std::collections::BTreeMap;
use std::time::Duration;

use futures::future::join_all;
use pyql_base::runtime::Instant;
use pyql_types::id::{ClusterId, NodeId};

use crate::NodeServices;
use crate::monitoring::counters::{ClusterCounters, NodeCounters};

/// A generous estimate of the seconds that a read costs outside the replica: for the protocol,
/// planning and routing. That is nearly all the cost of a point read.
const READ_OVERHEAD: f64 = 200e-6;

/// The load during one interval.
pub(super) struct Usage {
    pub(super) interval: Duration,
    /// The nodes that have answered at both ends of the interval.
    pub(super) nodes: BTreeMap<NodeId, NodeUsage>,
}

#[derive(Default)]
pub(super) struct NodeUsage {
    /// The share of its CPUs that the node has used for anything.
    pub(super) cpu: f64,
    pub(super) free_disk_bytes: Option<u64>,
    pub(super) clusters: BTreeMap<ClusterId, ClusterUsage>,
}

pub(super) struct ClusterUsage {
    /// The share of the node's capacity that reads took; `None` if the member serves no reads.
    pub(super) busy: Option<f64>,
    pub(super) reads: u64,
    pub(super) writes: u64,
}

/// Asks the nodes for their counters, but only while some data cluster has a range.
#[derive(Default)]
pub(super) struct Meter {
    last: Option<(Instant, BTreeMap<NodeId, NodeCounters>)>,
}

impl Meter {
    pub(super) async fn measure_if_due(&mut self, services: &NodeServices) -> Option<Usage> {
        let parts = &services.parts;
        let now = parts.runtime.now();
        let then = self.last.as_ref().map(|sample| sample.0);
        if then.is_some_and(|then| now.since(then) < parts.scaling.sample_every()) {
            return None;
        }
        let catalog = parts.logs.node.catalog();
        let has_range = catalog
            .clusters
            .values()
            .any(|cluster| cluster.placement.read_replicas.maximum().is_some());
        let asked = if has_range {
            catalog.nodes.keys().copied().collect()
        } else {
            Vec::new()
        };
        let calls: Vec<_> = asked.iter().map(|id| services.ask_load(*id)).collect();
        let answers = join_all(calls).await;
        let before = self.last.take().map(|sample| sample.1).unwrap_or_default();
        let mut counters = BTreeMap::new();
        let mut nodes = BTreeMap::new();
        for (id, answer) in asked.into_iter().zip(answers) {
            let Some(new) = answer else { continue };
            let usage = before
                .get(&id)
                .and_then(|old| NodeUsage::between(old, &new));
            nodes.extend(usage.map(|usage| (id, usage)));
            counters.insert(id, new);
        }
        self.last = Some((now, counters));
        let interval = now.since(then?);
        Some(Usage { interval, nodes })
    }
}

impl NodeUsage {
    /// Returns `None` if the node has restarted.
    fn between(old: &NodeCounters, new: &NodeCounters) -> Option<NodeUsage> {
        let elapsed = new
            .uptime
            .checked_sub(old.uptime)
            .filter(|elapsed| !elapsed.is_zero())?;
        let capacity = elapsed.as_secs_f64() * new.cores;
        let cpu = new.cpu_time.checked_sub(old.cpu_time)?.as_secs_f64();
        let mut changes = Vec::new();
        for (id, after) in &new.clusters {
            let before = old.clusters.get(id).unwrap_or(after);
            let reads = after.reads.saturating_sub(before.reads);
            // At least so many reads have run during the whole interval.
            let running = before.running.min(after.running.saturating_sub(reads));
            let finished = after.read_time.saturating_sub(before.read_time);
            let change = ClusterCounters {
                serves_reads: after.serves_reads,
                reads,
                read_time: finished + elapsed.mul_f64(running as f64),
                running,
                writes: after.writes.saturating_sub(before.writes),
            };
            changes.push((*id, change));
        }
        // The overhead counts only as far as the node has really used its CPUs.
        let timed: f64 = changes
            .iter()
            .map(|change| change.1.read_time.as_secs_f64())
            .sum();
        let reads: u64 = changes.iter().map(|change| change.1.reads).sum();
        let overhead = ((cpu - timed) / reads.max(1) as f64).clamp(0.0, READ_OVERHEAD);
        // A limit below one CPU pauses each long read, even on an idle node. The capacity
        // excludes these pauses, so the time of the reads must exclude them too.
        let unpaused = (cpu / timed).max(new.cores).min(1.0);
        let clusters = changes.into_iter().map(|(id, change)| {
            let seconds =
                change.read_time.as_secs_f64() * unpaused + change.reads as f64 * overhead;
            let usage = ClusterUsage {
                busy: change.serves_reads.then_some((seconds / capacity).min(1.0)),
                reads: change.reads,
                writes: change.writes,
            };
            (id, usage)
        });
        Some(NodeUsage {
            cpu: cpu / capacity,
            free_disk_bytes: new.free_disk_bytes,
            clusters: clusters.collect(),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::balancer::tests::FIRST;

    /// The counters of a node with half a core. The times are in milliseconds.
    fn counters(uptime: u64, cpu_time: u64, reads: u64, read_time: u64) -> NodeCounters {
        let cluster = ClusterCounters {
            serves_reads: true,
            reads,
            read_time: Duration::from_millis(read_time),
            writes: 0,
            running: 0,
        };
        NodeCounters {
            uptime: Duration::from_millis(uptime),
            cpu_time: Duration::from_millis(cpu_time),
            cores: 0.5,
            free_disk_bytes: None,
            clusters: [(FIRST, cluster)].into(),
        }
    }

    #[test]
    fn a_read_that_outlasts_the_interval_counts() {
        for (begun, expected) in [(0, 1.0), (1, 0.0)] {
            let mut both = [counters(0, 0, 0, 0), counters(2000, 0, begun, 0)];
            for node in &mut both {
                node.clusters.get_mut(&FIRST).unwrap().running = 1;
            }
            let usage = NodeUsage::between(&both[0], &both[1]).unwrap();
            assert_eq!(usage.clusters[&FIRST].busy, Some(expected));
        }
    }

    #[test]
    fn only_reads_make_a_member_busy() {
        for (case, cpu_time, reads, read_time, percent) in [
            ("a copy beside a few reads", 1000, 50, 10, 2.0),
            ("many point reads", 900, 30_000, 0, 90.0),
            ("fewer point reads", 300, 10_000, 0, 30.0),
            ("one read that the limit pauses", 200, 1, 400, 20.0),
            ("reads that wait for a CPU", 400, 100, 5000, 100.0),
        ] {
            let old = counters(0, 0, 0, 0);
            let new = counters(2000, cpu_time, reads, read_time);
            let busy = NodeUsage::between(&old, &new).unwrap().clusters[&FIRST].busy;
            assert_eq!((100.0 * busy.unwrap()).round(), percent, "{case}");
            assert!(NodeUsage::between(&new, &old).is_none());
        }
    }
}
