//! The metrics of a node.
//!
//! They are atomic counters, which cost the write path only nanoseconds. The
//! HTTP front end reads them for `/metrics`.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::time::Duration;

use dashmap::DashMap;
use serde::{Deserialize, Serialize};

use crate::runtime::{Instant, Runtime};

/// The upper bounds of the buckets of histograms, in microseconds.
const BOUNDS: [u64; 14] = [
    50, 200, 500, 1_000, 2_000, 5_000, 10_000, 25_000, 50_000, 100_000, 250_000, 1_000_000,
    2_500_000, 10_000_000,
];

/// The number and the durations of events of one kind.
///
/// Unlike the histogram of prometheus-client, it takes no lock and accepts weighted samples.
#[derive(Debug, Default)]
pub struct Timing {
    /// Each event is counted in one bucket. The last has no bound.
    buckets: [AtomicU64; BOUNDS.len() + 1],
    nanos: AtomicU64,
}

impl Timing {
    /// Adds one observation to the histogram.
    pub fn record(&self, took: Duration) {
        self.record_times(took, 1);
    }

    /// Records a sample that represents `times` events.
    pub fn record_times(&self, took: Duration, times: u32) {
        let nanos = u64::try_from(took.as_nanos()).unwrap_or(u64::MAX);
        let bucket = BOUNDS.partition_point(|bound| bound * 1000 < nanos);
        self.buckets[bucket].fetch_add(times.into(), Ordering::Relaxed);
        self.nanos
            .fetch_add(nanos.saturating_mul(times.into()), Ordering::Relaxed);
    }

    /// Returns the upper bound of each bucket in seconds, and its count, which is not cumulative.
    pub fn buckets(&self) -> impl Iterator<Item = (f64, u64)> {
        let bounds = BOUNDS.map(|micros| micros as f64 / 1e6);
        let counts = self
            .buckets
            .iter()
            .map(|count| count.load(Ordering::Relaxed));
        bounds.into_iter().chain([f64::INFINITY]).zip(counts)
    }

    /// Returns the time of all events together.
    pub fn total(&self) -> Duration {
        Duration::from_nanos(self.nanos.load(Ordering::Relaxed))
    }
}

/// Counts the reads that one replica answers for this node.
#[derive(Debug, Default)]
pub struct ReadCounter {
    whole: AtomicU64,
    fetched: AtomicU64,
    /// The reads that other nodes have sent, which count in `whole` there.
    served: AtomicU64,
    micros: AtomicU64,
}

impl ReadCounter {
    /// Counts a read: as run on fetched rows if `is_fetched`, and otherwise as pushed down.
    pub fn count(&self, is_fetched: bool) {
        let counter = if is_fetched {
            &self.fetched
        } else {
            &self.whole
        };
        counter.fetch_add(1, Ordering::Relaxed);
    }

    /// Counts a read that this node's replica runs for another node.
    pub fn count_served(&self) {
        self.served.fetch_add(1, Ordering::Relaxed);
    }

    /// The work of an embedded replica of this node, for the clients of all nodes.
    pub fn work(&self) -> ReadWork {
        ReadWork {
            reads: self.whole.load(Ordering::Relaxed) + self.served.load(Ordering::Relaxed),
            time: Duration::from_micros(self.micros.load(Ordering::Relaxed)),
        }
    }

    /// The counts since the start of this node.
    pub fn get(&self) -> ReadCounts {
        ReadCounts {
            whole: self.whole.load(Ordering::Relaxed),
            fetched: self.fetched.load(Ordering::Relaxed),
        }
    }
}

/// The reads that have run on an embedded replica since its node's start.
#[derive(Clone, Copy, Debug, Default)]
pub struct ReadWork {
    /// The number of reads.
    pub reads: u64,
    /// Their time until the first rows, including the wait for a CPU. Point reads are not timed.
    pub time: Duration,
}

/// The reads that use or await the CPUs of this node, in all data clusters.
#[derive(Debug)]
pub struct ReadLoad {
    /// The number of CPUs. A container's quota lowers it.
    capacity: usize,
    /// By [`ReadOrigin`].
    running: [AtomicUsize; 2],
}

/// The node that has routed a read.
#[derive(Clone, Copy, Debug)]
pub enum ReadOrigin {
    /// This node.
    Own,
    /// Another node.
    Sent,
}

impl Default for ReadLoad {
    fn default() -> ReadLoad {
        ReadLoad {
            capacity: std::thread::available_parallelism().map_or(1, usize::from),
            running: Default::default(),
        }
    }
}

impl ReadLoad {
    /// The number of reads of any origin.
    pub fn running(&self) -> usize {
        self.running
            .iter()
            .map(|counter| counter.load(Ordering::Relaxed))
            .sum()
    }

    /// Whether another read would have a CPU for itself.
    pub fn has_spare_capacity(&self) -> bool {
        self.running() < self.capacity
    }

    /// Whether the node's own reads leave a CPU for the reads of other nodes.
    pub fn can_help(&self) -> bool {
        self.of(ReadOrigin::Own).load(Ordering::Relaxed) < self.capacity
    }

    fn of(&self, origin: ReadOrigin) -> &AtomicUsize {
        &self.running[origin as usize]
    }
}

/// Counts a read in the [`ReadLoad`] until it is dropped, and then in the [`ReadWork`].
pub struct RunningRead {
    metrics: Arc<Metrics>,
    counter: Arc<ReadCounter>,
    origin: ReadOrigin,
    runtime: Runtime,
    began: Instant,
}

impl RunningRead {
    /// Begins a read on the replica that has this counter.
    pub fn begin(
        metrics: &Arc<Metrics>,
        counter: &Arc<ReadCounter>,
        origin: ReadOrigin,
        runtime: &Runtime,
    ) -> RunningRead {
        metrics.read_load.of(origin).fetch_add(1, Ordering::Relaxed);
        RunningRead {
            metrics: metrics.clone(),
            counter: counter.clone(),
            origin,
            runtime: runtime.clone(),
            began: runtime.now(),
        }
    }

    /// When the read began, and how long ago that is.
    pub fn span(&self) -> (Instant, Duration) {
        (self.began, self.runtime.now().since(self.began))
    }
}

impl Drop for RunningRead {
    fn drop(&mut self) {
        let micros = self.span().1.as_micros() as u64;
        self.counter.micros.fetch_add(micros, Ordering::Relaxed);
        self.metrics
            .read_load
            .of(self.origin)
            .fetch_sub(1, Ordering::Relaxed);
    }
}

/// The numbers of reads that ran in a replica's database, and on rows fetched from it.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
pub struct ReadCounts {
    /// Reads that were pushed down to the replica's database.
    pub whole: u64,
    /// Reads that pyql has evaluated on rows fetched from the replica.
    pub fetched: u64,
}

/// The reads of all replicas by their ids, since each node's start.
#[derive(Debug, Default)]
pub struct ReplicaReads {
    own: DashMap<u64, Arc<ReadCounter>>,
    /// What other nodes have last reported, by replica and node.
    reported: DashMap<u64, BTreeMap<u64, ReadCounts>>,
}

impl ReplicaReads {
    /// Returns this node's counter for the replica with this id, and creates it at first use.
    pub fn counter(&self, replica: u64) -> Arc<ReadCounter> {
        self.own.entry(replica).or_default().clone()
    }

    /// The reads that this node has sent, by the replica's id.
    pub fn of_this_node(&self) -> Vec<(u64, ReadCounts)> {
        self.own
            .iter()
            .map(|entry| (*entry.key(), entry.get()))
            .collect()
    }

    /// Stores the result of [`ReplicaReads::of_this_node`] on another node.
    pub fn learn(&self, node: u64, reads: Vec<(u64, ReadCounts)>) {
        for (replica, counts) in reads {
            self.reported
                .entry(replica)
                .or_default()
                .insert(node, counts);
        }
    }

    /// The reads of a replica: this node's count plus the last report of each other node.
    pub fn of_all_nodes(&self, replica: u64) -> ReadCounts {
        let mut sum = self
            .own
            .get(&replica)
            .map(|counters| counters.get())
            .unwrap_or_default();
        for counts in self
            .reported
            .get(&replica)
            .iter()
            .flat_map(|reports| reports.values())
        {
            sum.whole += counts.whole;
            sum.fetched += counts.fetched;
        }
        sum
    }
}

/// The metrics of one node.
#[derive(Debug, Default)]
pub struct Metrics {
    /// The time from the submission of a write to the proposal of its log
    /// entry.
    pub queue: Timing,
    /// The time from the proposal of an entry until it is committed and
    /// durable.
    pub log: Timing,
    /// The time that a delivery takes on a replica, by the replica's id. Work
    /// that the replica did before the entry was committed is not included.
    pub apply: DashMap<u64, Timing>,
    /// The time from the submission of a write until its outcome is known.
    pub answer: Timing,
    /// The number of log entries with writes.
    pub entries: AtomicU64,
    /// The number of transactions in the log entries. Group commit puts several into one entry.
    pub transactions: AtomicU64,
    /// The number of times that a writing or locking statement has asked a replica for rows.
    pub write_searches: AtomicU64,
    /// The time of a complete comparison of all replicas of a data cluster.
    pub comparison: Timing,
    /// The number of reads that this node has answered while another one led.
    pub follower_reads: AtomicU64,
    /// The reads that are running, by which the node routes the next read.
    pub read_load: ReadLoad,
    /// The number of reads that each replica has answered.
    pub reads: ReplicaReads,
    /// How often this node has taken a replica out of sync, by the replica's id.
    pub taken_out: DashMap<u64, u64>,
    /// 1 while this node leads, else 0.
    pub leader: AtomicU64,
    /// The id of the last leader that this node knew, or 0.
    last_leader: AtomicU64,
    /// How often this node has seen the leader change.
    pub leader_changes: AtomicU64,
    /// The time until the result of a statement begins.
    pub queries: Timing,
    /// Like [`Metrics::queries`], for statements that are not queries.
    pub other_statements: Timing,
    /// The errors of PostgreSQL clients by their kind.
    pub sql_errors: DashMap<&'static str, u64>,
    /// The responses to REST clients with a status of 4xx, and of 5xx.
    pub http_errors: [AtomicU64; 2],
    /// When the certificate of `--tls-cert` expires, in microseconds since 1970.
    pub certificate_ends: parking_lot::Mutex<Option<i64>>,
}

impl Metrics {
    /// Records how long a delivery took on the replica with this id.
    pub fn applied(&self, replica: u64, took: Duration) {
        match self.apply.get(&replica) {
            Some(timing) => timing.record(took),
            None => self.apply.entry(replica).or_default().record(took),
        }
    }

    /// Removes the series of the replicas for whose id `exists` is false.
    pub fn retain_replicas(&self, exists: impl Fn(u64) -> bool) {
        self.apply.retain(|replica, _| exists(*replica));
        self.taken_out.retain(|replica, _| exists(*replica));
        self.reads.own.retain(|replica, _| exists(*replica));
        self.reads.reported.retain(|replica, _| exists(*replica));
    }

    /// Counts one log entry with this number of transactions.
    pub fn logged(&self, transactions: usize) {
        self.entries.fetch_add(1, Ordering::Relaxed);
        self.transactions
            .fetch_add(transactions as u64, Ordering::Relaxed);
    }

    /// Counts an error for a PostgreSQL client, by its [label](crate::error::Kind::label).
    pub fn sql_error(&self, kind: &'static str) {
        *self.sql_errors.entry(kind).or_default() += 1;
    }

    /// Counts a response to a REST client if its status is 400 or higher.
    pub fn http_answer(&self, status: u16) {
        if status >= 400 {
            self.http_errors[usize::from(status >= 500)].fetch_add(1, Ordering::Relaxed);
        }
    }

    /// Records the id of the current leader, and counts a change unless it is the first leader.
    pub fn led_by(&self, node: u64) {
        if ![0, node].contains(&self.last_leader.swap(node, Ordering::Relaxed)) {
            self.leader_changes.fetch_add(1, Ordering::Relaxed);
        }
    }
}
