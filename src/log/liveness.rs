//! The periodic work of a node for all its groups: polls the other nodes, and watches its own disk
//! and memory.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use pyql_base::runtime::Scaled;
use pyql_types::id::NodeId;

use super::disk_space::CHECK_INTERVAL;
use super::logs::Logs;
use super::message::Request;
use super::neighbours::ROUND;
use super::state_machine::StateMachine;

/// A node whose log has waited for its disk for this time lets others lead.
const STUCK_MAX: Scaled = Scaled::from_secs(5);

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
        self.repeat("log-liveness", ROUND.get(), move |logs| {
            logs.poll_nodes();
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

    fn poll_nodes(&self) {
        let members = self.system.members().into_keys().map(|it| it.node);
        let is_removed = self.node.removed().is_cancelled();
        let others = members.filter(|it| *it != self.node.id() && !is_removed);
        let others: Vec<NodeId> = others.collect();
        let catalog = self.node.catalog();
        self.node
            .neighbours
            .note_removed(catalog.removed.iter().map(|it| it.id));
        self.node.neighbours.begin_round(&others);
        for node in others {
            // The time limit of calls limits their number.
            drop(self.network.send(node, Request::Questions(Vec::new())));
        }
    }

    fn check_disk(&self) {
        self.node.file.room().check_disk();
        let is_stuck = self.node.file.write_time() >= STUCK_MAX.get();
        if self
            .node
            .condition
            .is_stuck
            .swap(is_stuck, Ordering::Relaxed)
            != is_stuck
        {
            self.node.note_resignation();
        }
    }

    fn trim_records(&self) {
        let mut machines = Vec::from_iter(self.node.clusters.read().values().cloned());
        machines.push(self.node.system.clone());
        let bytes = |machine: &StateMachine| machine.with_idempotency_table(|it| it.bytes());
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
