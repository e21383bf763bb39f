//! The metrics of a node in the text format of Prometheus. They contain no names of
//! users, data clusters or tables.

mod external;
mod page;
mod resources;

use std::collections::BTreeMap;
use std::sync::atomic::Ordering;

use pyql_base::error::Kind;
use pyql_base::metrics::Metrics;
use pyql_manager::{GroupServices, NodeParts, Quorum};
use pyql_raft::{Log, Logs};
use pyql_system_views::ReplicaView;
use pyql_system_views::source::SourceView;

use super::Http;

use page::{ConstHistogram, Labels, MetricsPage, label};

/// Renders what the node has counted, and what it knows of the group.
pub(super) async fn render(http: Http) -> String {
    let quorum = http.recent_quorum().await;
    let services = &http.services;
    let mut page = MetricsPage::new();
    timings(&mut page, services.metrics());
    counts(&mut page, services.metrics());
    errors(&mut page, services.metrics());
    node(&mut page, services, &quorum);
    replicas(&mut page, services);
    lag(&mut page, services);
    external::render(&mut page, services);
    damage(&mut page, services);
    activity(&mut page, services);
    resources::machine(&mut page, services);
    resources::sizes(&mut page, services);
    resources::archive(&mut page, services);
    page.encode()
}

/// Renders the counters from which the console draws its charts.
pub(super) fn traffic(metrics: &Metrics) -> Vec<String> {
    let mut page = MetricsPage::new();
    timings(&mut page, metrics);
    errors(&mut page, metrics);
    traffic_lines(&page.encode())
}

/// Selects these counters from all metrics.
pub(super) fn traffic_lines(page: &str) -> Vec<String> {
    let names = [
        "pyql_statement_seconds",
        "pyql_write_stage_seconds",
        "pyql_sql_errors_total",
        "pyql_http_errors_total",
    ];
    let is_wanted = |line: &&str| names.iter().any(|name| line.starts_with(name));
    page.lines().filter(is_wanted).map(str::to_owned).collect()
}

fn timings(page: &mut MetricsPage, metrics: &Metrics) {
    let stages = [
        ("queue", &metrics.queue),
        ("log", &metrics.log),
        ("answer", &metrics.answer),
    ];
    let stages = stages.map(|(stage, timing)| (label("stage", stage), ConstHistogram::of(timing)));
    page.histograms(
        "write_stage_seconds",
        "Write latency, by stage: queue (before the log), log (until committed), answer (total)",
        stages,
    );

    let kinds = [
        ("query", &metrics.queries),
        ("other", &metrics.other_statements),
    ];
    let kinds = kinds.map(|(kind, timing)| (label("kind", kind), ConstHistogram::of(timing)));
    let help = "Sampled time until a statement's result begins, by kind: query, other";
    page.histograms("statement_seconds", help, kinds);

    let replicas = metrics.apply.iter();
    let replicas =
        replicas.map(|entry| (label("replica", entry.key()), ConstHistogram::of(&entry)));
    let help = "Time to apply a batch of committed log entries, by replica";
    page.histograms("apply_seconds", help, replicas);

    let comparison = (Labels::new(), ConstHistogram::of(&metrics.comparison));
    let help = "Duration of a full comparison of a database's replicas";
    page.histograms("comparison_seconds", help, [comparison]);
}

fn counts(page: &mut MetricsPage, metrics: &Metrics) {
    for (name, help, counter) in [
        (
            "entries",
            "Log entries written for transactions; one entry can hold several",
            &metrics.entries,
        ),
        (
            "transactions",
            "Write transactions appended to the log",
            &metrics.transactions,
        ),
        (
            "write_searches",
            "Searches on a replica for the rows that a statement writes, locks or checks",
            &metrics.write_searches,
        ),
        (
            "follower_reads",
            "Reads that this node has served as a follower",
            &metrics.follower_reads,
        ),
        (
            "leader_changes",
            "Leader changes that this node has seen",
            &metrics.leader_changes,
        ),
    ] {
        page.counter(name, help, counter.load(Ordering::Relaxed));
    }
    let leads = metrics.leader.load(Ordering::Relaxed);
    page.gauge("leader", "Whether this node leads the system group", leads);
}

fn errors(page: &mut MetricsPage, metrics: &Metrics) {
    let kinds = Kind::ALL.map(Kind::label).map(|kind| {
        let count = metrics.sql_errors.get(kind).map_or(0, |count| *count);
        (label("kind", kind), count)
    });
    let help = "Failed SQL statements and logins, by kind";
    page.counters("sql_errors", help, kinds);

    let classes = ["4xx", "5xx"].iter().zip(&metrics.http_errors);
    let classes =
        classes.map(|(status, count)| (label("status", status), count.load(Ordering::Relaxed)));
    page.counters(
        "http_errors",
        "Failed REST requests, by status: 4xx, 5xx",
        classes,
    );
}

fn node(page: &mut MetricsPage, services: &GroupServices, quorum: &Quorum) {
    let view = services.group.quorum_view();
    let log = &services.group.log;
    let logs = &services.group.parts.logs;
    let kept = |log: &Log| (log.position().applied.0 + 1).saturating_sub(log.first_index().0);
    page.gauge(
        "in_quorum",
        "Whether this node is in a majority of the system group that has a leader",
        u32::from(quorum.in_quorum),
    );
    page.gauge(
        "ready",
        "Whether this node accepts clients",
        u32::from(quorum.ready),
    );
    page.gauge(
        "term",
        "The Raft term of the system group, which grows with each election",
        view.term,
    );
    page.gauge("voters", "Voters of the system group", view.voters);
    page.gauge(
        "voters_reached",
        "Voters of the system group that this node reaches, including itself",
        view.reached,
    );
    page.gauge(
        "nodes_missing",
        "Nodes that this node cannot reach",
        log.node.neighbours.missing().len(),
    );
    page.gauge(
        "log_applied_index",
        "The last entry of the system log that this node has applied",
        view.applied,
    );
    page.gauge(
        "log_entries",
        "Entries kept in all logs of this node",
        logs.all()
            .iter()
            .chain([&logs.system])
            .map(|log| kept(log))
            .sum::<u64>(),
    );
    page.gauge(
        "impaired",
        "Whether this node has a slower disk or fewer working links than another node",
        u32::from(log.node.weakness_of(log.node()).is_some()),
    );
    page.gauge(
        "disk_full",
        "Whether this node's disk is too full for writes",
        u32::from(log.node.check_disk_space().is_err()),
    );
    let ends = *services.metrics().certificate_ends.lock();
    page.gauges(
        "certificate_end_seconds",
        "The Unix time at which the certificate of --tls-cert expires",
        ends.map(|micros| (Labels::new(), micros / 1_000_000)),
    );
}

fn replicas(page: &mut MetricsPage, services: &GroupServices) {
    let catalog = services.catalog();
    let logs = services.group.parts.logs.all();
    let open: BTreeMap<_, _> = logs
        .iter()
        .filter_map(|log| Some((log.cluster_id()?, log.cluster())))
        .collect();
    let now = services.runtime().unix_micros();
    let neighbours = &services.group.log.node.neighbours;
    let closed: Vec<_> = catalog
        .clusters
        .values()
        .filter(|cluster| {
            !open.contains_key(&cluster.id)
                && cluster.group.assignment.on(services.node()).is_some()
        })
        .filter_map(|cluster| cluster.group.closure())
        .flat_map(|closure| closure.current_replicas(|node| neighbours.is_missing(node)))
        .collect();
    let replicas = open
        .values()
        .flatten()
        .flat_map(|state| state.replicas.values())
        .chain(&closed);
    let states = replicas.clone().map(|replica| {
        let labels = [
            label("replica", replica.id),
            label("state", replica.state.name()),
        ];
        (labels.concat(), 1)
    });
    page.gauges(
        "replica_state",
        "Always 1, by replica and its current state",
        states,
    );

    let lost = replicas.map(|replica| (label("replica", replica.id), replica.divergences(now)));
    let help = "Times that a replica's rows were found to differ in the last hour, by replica";
    page.gauges("replica_divergences", help, lost);

    let failures = services.metrics().taken_out.iter();
    let failures = failures.map(|entry| (label("replica", entry.key()), *entry));
    let help = "Times that this node marked a replica as out of sync, by replica";
    page.counters("replica_failures", help, failures);

    let reads = services.metrics().reads.of_this_node().into_iter();
    let reads = reads.flat_map(|(replica, reads)| {
        [("whole", reads.whole), ("fetched", reads.fetched)].map(|(kind, count)| {
            (
                [label("replica", replica), label("kind", kind)].concat(),
                count,
            )
        })
    });
    let help = "Reads served for this node, by replica and kind: whole (pushed down), fetched";
    page.counters("replica_reads", help, reads);
}

fn damage(page: &mut MetricsPage, services: &GroupServices) {
    let parts = &services.group.parts;
    let help = "Members on this node that are out of service because their logs are damaged";
    page.gauge(
        "damaged_members",
        help,
        super::vitals::damaged(services).count(),
    );
    let help = "Directories in which this node keeps the files of damaged members";
    page.gauge(
        "damaged_directories",
        help,
        parts.host.kept_directories().len(),
    );
    let help = "Checks of internal invariants that have failed since the node started";
    let violations = pyql_base::invariant::violations();
    page.counter(
        "invariant_violations",
        help,
        violations.map_or(0, |violations| violations.count),
    );
    let help = "Whether another cluster expects one of its nodes at this address";
    page.gauge(
        "second_cluster",
        help,
        u32::from(parts.foreign_caller().is_some()),
    );
}

fn lag(page: &mut MetricsPage, services: &GroupServices) {
    let NodeParts { logs, .. } = &*services.group.parts;
    let nodes = logs.system.followers().into_iter();
    let nodes =
        nodes.filter_map(|(id, follower)| Some((label("node_id", id.node), follower.behind?)));
    page.gauges(
        "node_lag_entries",
        "Entries of the system log that a node lacks, by node_id (leader only)",
        nodes,
    );
    let leading = services.node_services.all_leading();
    let managers: Vec<_> = leading
        .iter()
        .filter_map(|services| services.manager().ok())
        .collect();
    members(page, logs, managers.len());
    let replicas: Vec<_> = managers
        .iter()
        .flat_map(|manager| manager.replicas())
        .collect();
    let lags = replicas
        .iter()
        .filter_map(|replica| Some((label("replica", replica.id?), replica.behind)));
    let help = "Log entries that a replica has yet to apply, by replica (leader only)";
    page.gauges("replica_lag_entries", help, lags);
    sources(page, &replicas);
    let leases = replicas
        .iter()
        .filter(|replica| replica.lease_seconds.is_some());
    page.gauge(
        "leases",
        "Replicas that hold a lease to serve strong reads (leader only)",
        leases.count(),
    );
    let stalled = managers
        .iter()
        .filter(|manager| manager.cluster.replicas.health.is_stalled());
    page.gauge(
        "clusters_stalled",
        "Databases whose last in-sync replica is failing (leader only)",
        stalled.count(),
    );
}

/// The state of the sources of the data clusters that this node leads, by the ids of their replicas.
fn sources(page: &mut MetricsPage, replicas: &[ReplicaView]) {
    let sources = replicas
        .iter()
        .filter_map(|replica| Some((label("replica", replica.id?), replica.source.as_deref()?)));
    let phases = sources
        .clone()
        .map(|(replica, source)| ([replica, label("phase", &source.phase)].concat(), 1));
    page.gauges(
        "source_phase",
        "Always 1, by replica and the current phase of that source (leader only)",
        phases,
    );
    let mut gauges = |name, help, value: fn(&SourceView) -> Option<f64>| {
        page.gauges(
            name,
            help,
            sources
                .clone()
                .filter_map(|(replica, source)| Some((replica, value(source)?))),
        );
    };
    gauges(
        "source_lag_seconds",
        "How far a database is behind its source, by replica (leader only)",
        |source| source.lag_seconds,
    );
    gauges(
        "source_retained_bytes",
        "Size of the log that a source retains for pyql, by replica (leader only)",
        |source| Some(source.retained_bytes? as f64),
    );
    gauges(
        "source_imported_rows",
        "Rows that the last import has copied, by replica (leader only)",
        |source| Some(source.rows?[0] as f64),
    );
    gauges(
        "source_estimated_rows",
        "Estimated total rows of the last import, by replica (leader only)",
        |source| Some(source.rows?[1] as f64),
    );
    gauges(
        "source_failing",
        "Whether the last operation on a source failed, by replica (leader only)",
        |source| Some(u8::from(source.error.is_some()).into()),
    );
}

fn activity(page: &mut MetricsPage, services: &GroupServices) {
    let sessions = services.node_services.sessions.views();
    let states = ["active", "idle", "idle in transaction"].map(|state| {
        let count = sessions
            .iter()
            .filter(|session| session.state == state)
            .count();
        (label("state", state), count)
    });
    let help = "SQL sessions, by state (leader only)";
    page.gauges("sessions", help, states);
    let open =
        pyql_manager::monitoring::open_transactions(&services.group.parts.all_led(), &sessions);
    let ages = open.iter().filter_map(|transaction| transaction.seconds);
    page.gauge(
        "transactions_open",
        "Open transactions (leader only)",
        ages.clone().count(),
    );
    page.gauge(
        "oldest_transaction_seconds",
        "Age of the oldest open transaction (leader only)",
        ages.fold(0.0, f64::max),
    );
    let waits = open
        .iter()
        .filter_map(|transaction| transaction.waiting_seconds);
    page.gauge(
        "lock_waits",
        "Sessions that are waiting for a lock (leader only)",
        waits.clone().count(),
    );
    page.gauge(
        "longest_lock_wait_seconds",
        "Duration of the longest current lock wait (leader only)",
        waits.fold(0.0, f64::max),
    );
}

/// Counts the data clusters on this node, of which it leads `led`.
fn members(page: &mut MetricsPage, logs: &Logs, led: usize) {
    let catalog = logs.node.catalog();
    let own = catalog
        .clusters
        .values()
        .filter(|cluster| catalog.member_on(cluster, logs.node.id()).is_some());
    let help = "Databases with a member on this node";
    page.gauge("clusters", help, own.clone().count());
    let open = own.filter(|cluster| logs.get(cluster.id).is_some());
    page.gauge(
        "clusters_open",
        "Databases on this node that are not hibernating",
        open.count(),
    );
    page.gauge("clusters_led", "Databases that this node leads", led);
    let cut_off = catalog.clusters.values().filter(|cluster| {
        let assignment = &cluster.group.assignment;
        match logs.get(cluster.id) {
            Some(log) => log.connectivity().borrow().check().is_err(),
            None if logs
                .node
                .damage_summary(cluster.id)
                .is_some_and(|damage| damage.is_stopped) =>
            {
                true
            }
            None => !assignment.has_majority(|node| !logs.node.neighbours.is_missing(node)),
        }
    });
    let help = "Databases for which this node cannot reach a majority of the voters";
    page.gauge("clusters_without_quorum", help, cut_off.count());
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn renders_what_was_recorded() {
        let metrics = Metrics::default();
        metrics.queue.record_times(Duration::from_millis(250), 2);
        metrics.applied(7, Duration::from_secs(1));
        metrics.logged(3);
        metrics.comparison.record(Duration::from_secs(2));
        let mut page = MetricsPage::new();
        timings(&mut page, &metrics);
        counts(&mut page, &metrics);
        let text = page.encode();
        for line in [
            r#"pyql_write_stage_seconds_bucket{stage="queue",le="0.1"} 0"#,
            r#"pyql_write_stage_seconds_bucket{stage="queue",le="0.25"} 2"#,
            r#"pyql_write_stage_seconds_bucket{stage="queue",le="1"} 2"#,
            r#"pyql_write_stage_seconds_bucket{stage="queue",le="+Inf"} 2"#,
            r#"pyql_write_stage_seconds_sum{stage="queue"} 0.5"#,
            r#"pyql_apply_seconds_count{replica="7"} 1"#,
            "pyql_comparison_seconds_count 1",
            "# TYPE pyql_transactions_total counter",
            "pyql_transactions_total 3",
        ] {
            assert!(text.contains(&format!("\n{line}\n")), "{line} in {text}");
        }
    }
}
