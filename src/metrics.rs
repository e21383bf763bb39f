//! The metrics of a node.
//!
//! They are atomic counters, which cost the write path only nanoseconds. They
//! are rendered in the text format of Prometheus (version 0.0.4) on request.

use std::fmt::Write;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use dashmap::DashMap;

/// The number and total duration of events of one kind.
#[derive(Debug, Default)]
pub struct Timing {
    count: AtomicU64,
    nanos: AtomicU64,
}

impl Timing {
    pub fn record(&self, took: Duration) {
        self.count.fetch_add(1, Ordering::Relaxed);
        let nanos = u64::try_from(took.as_nanos()).unwrap_or(u64::MAX);
        self.nanos.fetch_add(nanos, Ordering::Relaxed);
    }

    fn read(&self) -> (u64, f64) {
        let nanos = self.nanos.load(Ordering::Relaxed);
        (self.count.load(Ordering::Relaxed), nanos as f64 / 1e9)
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
    /// The number of log entries with writes, and of the transactions in them.
    pub entries: AtomicU64,
    pub transactions: AtomicU64,
    /// The time of a complete comparison of all replicas of a data cluster.
    pub comparison: Timing,
    /// The number of reads that this node has answered while another one led.
    pub follower_reads: AtomicU64,
    /// How often this node has taken a replica out of sync, by the replica's id.
    pub taken_out: DashMap<u64, u64>,
    /// 1 while this node leads, else 0.
    pub leader: AtomicU64,
}

impl Metrics {
    pub fn applied(&self, replica: u64, took: Duration) {
        match self.apply.get(&replica) {
            Some(timing) => timing.record(took),
            None => self.apply.entry(replica).or_default().record(took),
        }
    }

    pub fn logged(&self, transactions: usize) {
        self.entries.fetch_add(1, Ordering::Relaxed);
        self.transactions
            .fetch_add(transactions as u64, Ordering::Relaxed);
    }

    /// Renders all metrics in the text format of Prometheus.
    pub fn render(&self) -> String {
        let mut out = String::new();
        let stages = [
            ("queue", &self.queue),
            ("log", &self.log),
            ("answer", &self.answer),
        ];
        out.push_str("# HELP pyql_write_stage_seconds Time of a write's stages.\n");
        out.push_str("# TYPE pyql_write_stage_seconds summary\n");
        for (stage, timing) in stages {
            summary(
                &mut out,
                "pyql_write_stage_seconds",
                &format!("stage=\"{stage}\""),
                timing,
            );
        }
        out.push_str("# HELP pyql_apply_seconds Time of one delivery on a replica, without the work done before the commit.\n");
        out.push_str("# TYPE pyql_apply_seconds summary\n");
        for timing in &self.apply {
            let label = format!("replica=\"{}\"", timing.key());
            summary(&mut out, "pyql_apply_seconds", &label, timing.value());
        }
        for (name, help, counter) in [
            ("pyql_entries_total", "Entries of writes.", &self.entries),
            (
                "pyql_transactions_total",
                "Transactions in the log.",
                &self.transactions,
            ),
            (
                "pyql_follower_reads_total",
                "Reads answered by this node while another one led.",
                &self.follower_reads,
            ),
        ] {
            let value = counter.load(Ordering::Relaxed);
            let _ = writeln!(
                out,
                "# HELP {name} {help}\n# TYPE {name} counter\n{name} {value}"
            );
        }
        out.push_str("# HELP pyql_comparison_seconds Time of one complete comparison of the replicas in the background.\n");
        out.push_str("# TYPE pyql_comparison_seconds summary\n");
        let (count, seconds) = self.comparison.read();
        let _ = writeln!(
            out,
            "pyql_comparison_seconds_sum {seconds}\npyql_comparison_seconds_count {count}"
        );
        let leader = self.leader.load(Ordering::Relaxed);
        let _ = writeln!(
            out,
            "# HELP pyql_leader Whether this node leads.\n# TYPE pyql_leader gauge\npyql_leader {leader}"
        );
        out
    }
}

fn summary(out: &mut String, name: &str, label: &str, timing: &Timing) {
    let (count, seconds) = timing.read();
    let _ = writeln!(
        out,
        "{name}_sum{{{label}}} {seconds}\n{name}_count{{{label}}} {count}"
    );
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn renders_what_was_recorded() {
        let metrics = Metrics::default();
        metrics.queue.record(Duration::from_millis(250));
        metrics.queue.record(Duration::from_millis(250));
        metrics.applied(7, Duration::from_secs(1));
        metrics.logged(3);
        metrics.comparison.record(Duration::from_secs(2));
        let text = metrics.render();
        assert!(
            text.contains("pyql_write_stage_seconds_sum{stage=\"queue\"} 0.5\n"),
            "{text}"
        );
        assert!(
            text.contains("pyql_apply_seconds_count{replica=\"7\"} 1\n"),
            "{text}"
        );
        assert!(text.contains("\npyql_transactions_total 3\n"), "{text}");
        assert!(
            text.contains("\npyql_comparison_seconds_count 1\n"),
            "{text}"
        );
    }
}
