//! The periodic work of a node for all its groups: polls the other nodes, and watches its own disk
//! and memory.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use pyql_base::runtime::Scaled;
use pyql_types::id::NodeId;

use super::disk_space::CHECK_INTERVAL;
use super::health::{HANGING_DISK, NodeHealth};
use super::logs::Logs;
use super::neighbours::ROUND;
use super::state_machine::StateMachine;

/// The time that a starting node may need until it accepts calls.
const START_MAX: Scaled = Scaled::from_secs(10);

/// The shortest pause between two probes of the disk.
const PROBE_EVERY: Duration = Duration::from_millis(200);

/// The interval at which the progress of other nodes is stored, if it has changed.
const SAVE_EVERY: Duration = Duration::from_millis(200);

/// The memory limit for the idempotency records and notifications of all groups, and the interval
/// at which it is enforced. Above the limit, the groups that use the most evict their oldest.
const RECORD_BYTES_MAX: usize = 72 << 20;
const TRIM_EVERY: Duration = Duration::from_secs(1);

impl Logs {
    /// Starts the tasks of the node.
    pub(super) fn watch_node(self: &Arc<Self>) {
        let mut was_rolled_back = self.node.is_rolled_back();
        let start_deadline = self.node.runtime.now() + START_MAX.get();
        self.repeat("log-liveness", ROUND.get(), move |logs| {
            logs.poll_nodes(logs.node.runtime.now() < start_deadline);
            let nodes = logs.system.members().into_keys().map(|member| member.node);
            logs.node.clock.tick(nodes.eq([logs.node.id()]));
            let is_rolled_back = logs.node.is_rolled_back();
            if std::mem::replace(&mut was_rolled_back, is_rolled_back) != is_rolled_back {
                logs.node.neighbours.signal_change();
            }
        });
        self.repeat("log-room", CHECK_INTERVAL, Logs::check_disk);
        self.repeat("log-records", TRIM_EVERY, |logs| {
            logs.trim_records();
            logs.demand.forget_ended();
        });
        self.keep_witness();
        self.keep_probing_disk();
    }

    fn repeat(
        self: &Arc<Self>,
        name: &'static str,
        interval: Duration,
        mut work: impl FnMut(&Logs) + Send + 'static,
    ) {
        let logs = self.clone();
        let stop = self.network.tasks.token().clone();
        self.network.tasks.spawn(name, async move {
            while !stop.is_cancelled() {
                work(&logs);
                stop.run_until_cancelled(logs.node.runtime.tick(interval))
                    .await;
            }
        });
    }

    fn poll_nodes(&self, may_be_starting: bool) {
        let members = self.system.members().into_keys().map(|member| member.node);
        let is_removed = self.node.removed().is_cancelled();
        let others = members.filter(|member| *member != self.node.id() && !is_removed);
        let others: Vec<NodeId> = others.collect();
        let catalog = self.node.catalog();
        self.node
            .neighbours
            .note_removed(catalog.removed.iter().map(|removed| removed.id));
        self.node.neighbours.begin_round(&others);
        // A starting node polls before it accepts calls, which would look like one-way links.
        let has_called = |node: &NodeId| self.node.neighbours.last_call(*node).is_some();
        if !may_be_starting || others.iter().any(has_called) {
            self.compare_health(&others);
        }
        for node in others {
            self.network.poll_node(node);
        }
    }

    fn compare_health(&self, polled: &[NodeId]) {
        let node = &self.node;
        let mut links = node.neighbours.linked();
        links.insert(node.id());
        let own = NodeHealth {
            links,
            disk_latency: node.disk_latency(),
            has_lease: node.lease.is_valid(),
            declines: self.system.is_retired() || node.has_full_disk(node.id()),
            ..NodeHealth::default()
        };
        let mut others = node.neighbours.health();
        // Nodes learn of a new or removed node at different times, which is no fault of a link.
        for other in others.values_mut() {
            other
                .links
                .retain(|link| *link == node.id() || polled.contains(link));
        }
        let before = node.weakness_of(node.id());
        node.condition.health.lock().advance(own, others);
        match node.weakness_of(node.id()) {
            now if now == before => return,
            Some(weakness) => tracing::warn!("this node is impaired: {weakness}"),
            None => tracing::warn!("this node is no longer impaired"),
        }
        // Whether a stuck leader resigns also depends on the disks of the others.
        if node.condition.is_stuck.load(Ordering::Relaxed) {
            node.note_resignation();
        }
        // This wakes the leaders of idle groups.
        node.neighbours.signal_change();
    }

    /// Whether another node reaches more leaders than this node, and so serves more clients.
    pub fn misses_leaders(&self) -> bool {
        let health = &self.node.condition.health;
        if !health.lock().lacks_links() {
            return false;
        }
        let catalog = self.node.catalog();
        // A hibernating data cluster has no leader, and moves to a better node when it wakes up.
        let open = catalog
            .clusters
            .values()
            .filter(|cluster| cluster.group.closure().is_none());
        // The fault may keep the directory's changes from this node, so a member knows better.
        let leaders = open.filter_map(|cluster| {
            self.get(cluster.id)
                .map_or(cluster.group.report.leader, |log| log.leader())
        });
        let leaders: BTreeSet<_> = leaders.chain(self.system.leader()).collect();
        health.lock().misses_leaders(&leaders)
    }

    fn check_disk(&self) {
        self.node.file.room().check_disk();
        let is_stuck = self.node.file.write_time() >= HANGING_DISK.get();
        let was_stuck = self
            .node
            .condition
            .is_stuck
            .swap(is_stuck, Ordering::Relaxed);
        if is_stuck != was_stuck {
            self.node.note_resignation();
        }
        if is_stuck && self.node.weakness_of(self.node.id()).is_some() {
            self.node.condition.health.lock().begin_probation();
        }
    }

    /// Starts the task that measures the disk while this node or another node is slow.
    fn keep_probing_disk(&self) {
        let node = self.node.clone();
        self.network.spawn(async move {
            let runtime = &node.runtime;
            let probe = &node.condition.disk_probe;
            loop {
                runtime.tick(PROBE_EVERY).await;
                let others = node.neighbours.health().into_values();
                let others: Vec<_> = others.map(|health| health.disk_latency).collect();
                let is_due = probe
                    .lock()
                    .is_due(runtime.now(), node.file.write_time(), &others);
                // On a full disk, probes would use up the log's reserve.
                if is_due && !node.has_full_disk(node.id()) {
                    probe.lock().begin(runtime.now());
                    // A log that cannot be written reports that itself.
                    drop(node.file.probe().await);
                    probe.lock().end(runtime.now());
                }
            }
        });
    }

    fn trim_records(&self) {
        let mut machines: Vec<_> = self.node.clusters.read().values().cloned().collect();
        machines.push(self.node.system.clone());
        let bytes = |machine: &StateMachine| machine.with_idempotency_table(|table| table.bytes());
        machines.sort_by_cached_key(bytes);
        let mut left = RECORD_BYTES_MAX;
        for (done, machine) in machines.iter().enumerate() {
            machine.shrink_records(left / (machines.len() - done));
            left = left.saturating_sub(bytes(machine));
        }
    }

    /// Starts the task that stores the progress which other nodes have reported.
    fn keep_witness(&self) {
        let node = self.node.clone();
        let stop = self.network.tasks.token().clone();
        let mut saved = node.witness.record();
        self.network.tasks.spawn("log-witness", async move {
            let mut is_running = true;
            while is_running {
                is_running = stop
                    .run_until_cancelled(node.runtime.tick(SAVE_EVERY))
                    .await
                    .is_some();
                let record = node.witness.record();
                // A log that cannot be written reports that itself.
                if record != saved && node.file.save_witness(&record).await.is_ok() {
                    saved = record;
                }
            }
        });
    }
}
