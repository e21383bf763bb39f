//! The metrics of a node.
//!
//! They are atomic counters, which cost the write path only nanoseconds. They
//! are rendered in the text format of Prometheus (version 0.0.4) on request.

use std::fmt::{Display, Write};
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use dashmap::DashMap;

/// The upper bounds of the buckets of histograms, in microseconds.
const BOUNDS: [u64; 14] = [
    50, 200, 500, 1_000, 2_000, 5_000, 10_000, 25_000, 50_000, 100_000, 250_000, 1_000_000,
    2_500_000, 10_000_000,
];

/// The number and the durations of events of one kind.
#[derive(Debug, Default)]
pub struct Timing {
    /// Each event is counted in one bucket. The last has no bound.
    buckets: [AtomicU64; BOUNDS.len() + 1],
    nanos: AtomicU64,
}

impl Timing {
    pub fn record(&self, took: Duration) {
        self.record_times(took, 1);
    }

    /// Records a sample that stands for so many events.
    pub fn record_times(&self, took: Duration, times: u32) {
        let nanos = u64::try_from(took.as_nanos()).unwrap_or(u64::MAX);
        let bucket = BOUNDS.partition_point(|bound| bound * 1000 < nanos);
        self.buckets[bucket].fetch_add(times.into(), Ordering::Relaxed);
        self.nanos
            .fetch_add(nanos.saturating_mul(times.into()), Ordering::Relaxed);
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
    /// The id of the last leader that this node knew, or 0, and how often that has changed.
    last_leader: AtomicU64,
    leader_changes: AtomicU64,
    /// The time until the result of a statement begins.
    pub queries: Timing,
    pub other_statements: Timing,
    /// The errors of PostgreSQL clients by their kind.
    pub sql_errors: DashMap<&'static str, u64>,
    /// The responses to REST clients with a status of 4xx, and of 5xx.
    pub http_errors: [AtomicU64; 2],
    /// When the certificate of `--tls-cert` ends, in microseconds since 1970.
    pub certificate_ends: parking_lot::Mutex<Option<i64>>,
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

    pub fn sql_error(&self, kind: &'static str) {
        *self.sql_errors.entry(kind).or_default() += 1;
    }

    pub fn http_answer(&self, status: u16) {
        if status >= 400 {
            self.http_errors[usize::from(status >= 500)].fetch_add(1, Ordering::Relaxed);
        }
    }

    pub fn led_by(&self, node: u64) {
        if ![0, node].contains(&self.last_leader.swap(node, Ordering::Relaxed)) {
            self.leader_changes.fetch_add(1, Ordering::Relaxed);
        }
    }

    /// Renders the timings and the plain counters.
    pub fn render(&self) -> Page {
        let mut page = Page::default();
        page.begin(
            "write_stage_seconds",
            "histogram",
            "Time of a write's stages.",
        );
        for (stage, timing) in [
            ("queue", &self.queue),
            ("log", &self.log),
            ("answer", &self.answer),
        ] {
            page.timing(&[("stage", &stage)], timing);
        }
        page.begin(
            "statement_seconds",
            "histogram",
            "Time until a result begins, from samples.",
        );
        page.timing(&[("kind", &"query")], &self.queries);
        page.timing(&[("kind", &"other")], &self.other_statements);
        page.begin(
            "apply_seconds",
            "histogram",
            "Time of a delivery on a replica after the commit.",
        );
        for timing in &self.apply {
            page.timing(&[("replica", timing.key())], timing.value());
        }
        page.begin(
            "comparison_seconds",
            "histogram",
            "Time of a complete comparison of replicas.",
        );
        page.timing(&[], &self.comparison);
        for (name, help, counter) in [
            ("entries_total", "Entries of writes.", &self.entries),
            (
                "transactions_total",
                "Transactions in the log.",
                &self.transactions,
            ),
            (
                "follower_reads_total",
                "Reads answered by this node while another one led.",
                &self.follower_reads,
            ),
            (
                "leader_changes_total",
                "Changes of the leader that this node has seen.",
                &self.leader_changes,
            ),
        ] {
            page.begin(name, "counter", help);
            page.sample(&[], counter.load(Ordering::Relaxed));
        }
        page.gauge(
            "leader",
            "Whether this node leads.",
            self.leader.load(Ordering::Relaxed),
        );
        page
    }
}

/// The names and values of labels. Values are ids and fixed words, which need no escaping.
type Labels<'a> = [(&'a str, &'a dyn Display)];

/// Metrics in the text format of Prometheus. All names get the prefix `pyql_`.
#[derive(Default)]
pub struct Page {
    pub text: String,
    /// The metric that was begun last, to which samples belong.
    name: &'static str,
}

impl Page {
    pub fn begin(&mut self, name: &'static str, kind: &str, help: &str) {
        self.name = name;
        let _ = writeln!(
            self.text,
            "# HELP pyql_{name} {help}\n# TYPE pyql_{name} {kind}"
        );
    }

    pub fn sample(&mut self, labels: &Labels<'_>, value: impl Display) {
        self.line("", labels, &value);
    }

    /// Adds a gauge without labels.
    pub fn gauge(&mut self, name: &'static str, help: &str, value: impl Display) {
        self.begin(name, "gauge", help);
        self.sample(&[], value);
    }

    fn timing(&mut self, labels: &Labels<'_>, timing: &Timing) {
        let bounds = BOUNDS
            .iter()
            .map(|micros| (*micros as f64 / 1e6).to_string());
        let mut count = 0;
        for (bound, bucket) in bounds.chain(["+Inf".to_owned()]).zip(&timing.buckets) {
            count += bucket.load(Ordering::Relaxed);
            let mut labels = labels.to_vec();
            labels.push(("le", &bound));
            self.line("_bucket", &labels, &count);
        }
        self.line(
            "_sum",
            labels,
            &(timing.nanos.load(Ordering::Relaxed) as f64 / 1e9),
        );
        self.line("_count", labels, &count);
    }

    fn line(&mut self, suffix: &str, labels: &Labels<'_>, value: &dyn Display) {
        let labels: Vec<String> = labels
            .iter()
            .map(|(name, value)| format!("{name}=\"{value}\""))
            .collect();
        let labels = if labels.is_empty() {
            String::new()
        } else {
            format!("{{{}}}", labels.join(","))
        };
        let _ = writeln!(self.text, "pyql_{}{suffix}{labels} {value}", self.name);
    }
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
        let text = metrics.render().text;
        for bucket in ["le=\"0.1\"} 0", "le=\"0.25\"} 2", "le=\"+Inf\"} 2"] {
            assert!(
                text.contains(&format!("stage=\"queue\",{bucket}")),
                "{text}"
            );
        }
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
