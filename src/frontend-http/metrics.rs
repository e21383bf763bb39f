//! The metrics of a node in the text format of Prometheus. They contain no names of
//! users, data clusters or tables.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use axum::extract::State;
use pyql_base::error::Kind;
use pyql_base::metrics::{Metrics, Page};
use pyql_dispatch::Dispatch;
use pyql_manager::{Manager, Quorum};

use super::Http;

/// Renders what the node has counted, and what it knows of the group.
pub(super) async fn render(State(http): State<Arc<Http>>) -> String {
    let quorum = http.recent_quorum().await;
    let dispatch = &http.dispatch;
    let mut page = dispatch.metrics().render();
    errors(&mut page, dispatch.metrics());
    node(&mut page, dispatch, &quorum);
    replicas(&mut page, dispatch);
    if let Ok(manager) = dispatch.manager() {
        lag(&mut page, dispatch, manager);
        activity(&mut page, dispatch);
    }
    page.text
}

fn errors(page: &mut Page, metrics: &Metrics) {
    page.begin(
        "sql_errors_total",
        "counter",
        "Failed statements and logins of PostgreSQL clients.",
    );
    for kind in Kind::ALL.map(Kind::label) {
        page.sample(
            &[("kind", &kind)],
            metrics.sql_errors.get(kind).map_or(0, |it| *it),
        );
    }
    page.begin(
        "http_errors_total",
        "counter",
        "Failed requests of REST clients.",
    );
    for (status, count) in ["4xx", "5xx"].iter().zip(&metrics.http_errors) {
        page.sample(&[("status", status)], count.load(Ordering::Relaxed));
    }
}

fn node(page: &mut Page, dispatch: &Dispatch, quorum: &Quorum) {
    let view = dispatch.group.quorum_view();
    let log = &dispatch.group.log;
    page.gauge(
        "in_quorum",
        "Whether this node is part of a majority with a leader.",
        u8::from(quorum.in_quorum),
    );
    page.gauge(
        "ready",
        "Whether this node takes clients.",
        u8::from(quorum.ready),
    );
    page.gauge(
        "term",
        "The term of Raft, which grows with each election.",
        view.term,
    );
    page.gauge("voters", "Nodes that vote.", view.voters);
    page.gauge(
        "voters_reached",
        "Voters that answer this node, and itself if it votes.",
        view.reached,
    );
    page.gauge(
        "nodes_missing",
        "Nodes that do not answer this one.",
        log.missing().len(),
    );
    page.gauge(
        "log_applied_index",
        "How far this node has applied the log.",
        view.applied,
    );
    page.gauge(
        "log_entries",
        "Entries that its log keeps.",
        (view.applied + 1).saturating_sub(log.first_index().0),
    );
    page.gauge(
        "disk_full",
        "Whether its disk is too full for writes.",
        u8::from(log.check_disk_space().is_err()),
    );
    page.begin(
        "certificate_end_seconds",
        "gauge",
        "The Unix time at which the certificate of --tls-cert ends.",
    );
    if let Some(micros) = *dispatch.metrics().certificate_ends.lock() {
        page.sample(&[], micros / 1_000_000);
    }
}

fn replicas(page: &mut Page, dispatch: &Dispatch) {
    let catalog = dispatch.catalog();
    let now = dispatch.runtime().unix_micros();
    let replicas = catalog
        .clusters
        .values()
        .flat_map(|it| it.replicas.values());
    page.begin(
        "replica_state",
        "gauge",
        "1 for the state that a replica has.",
    );
    for replica in replicas.clone() {
        page.sample(
            &[("replica", &replica.id), ("state", &replica.state.name())],
            1,
        );
    }
    page.begin(
        "replica_lost_votes",
        "gauge",
        "How often it differed within the last hour.",
    );
    for replica in replicas {
        page.sample(&[("replica", &replica.id)], replica.lost_votes(now));
    }
    page.begin(
        "replica_failures_total",
        "counter",
        "How often this node took it out of sync.",
    );
    for counted in &dispatch.metrics().taken_out {
        page.sample(&[("replica", counted.key())], counted.value());
    }
}

fn lag(page: &mut Page, dispatch: &Dispatch, manager: &Manager) {
    page.begin(
        "node_lag_entries",
        "gauge",
        "Log entries that a node lacks.",
    );
    for (id, follower) in dispatch.group.log.followers() {
        if let Some(behind) = follower.behind {
            page.sample(&[("node_id", &id)], behind);
        }
    }
    let clusters = dispatch.clusters.all();
    let replicas: Vec<_> = clusters
        .iter()
        .flat_map(|it| manager.replicas_of(it))
        .collect();
    page.begin(
        "replica_lag_entries",
        "gauge",
        "Log entries that a replica lacks.",
    );
    for (id, behind) in replicas.iter().filter_map(|it| Some((it.id?, it.behind))) {
        page.sample(&[("replica", &id)], behind);
    }
    let leases = replicas.iter().filter(|it| it.lease_seconds.is_some());
    page.gauge(
        "leases",
        "Replicas that may answer strong reads.",
        leases.count(),
    );
    let plain = replicas.iter().filter(|it| it.encrypted == Some(false));
    page.gauge(
        "replicas_unencrypted",
        "Replicas that are called without TLS.",
        plain.count(),
    );
    let stalled = clusters.iter().filter(|it| it.replicas.is_stalled());
    page.gauge(
        "clusters_stalled",
        "Data clusters whose last replica in sync fails.",
        stalled.count(),
    );
}

fn activity(page: &mut Page, dispatch: &Dispatch) {
    let sessions = dispatch.presences().views();
    page.begin(
        "sessions",
        "gauge",
        "Sessions of the PostgreSQL clients of all nodes.",
    );
    for state in ["active", "idle", "idle in transaction"] {
        page.sample(
            &[("state", &state)],
            sessions.iter().filter(|it| it.state == state).count(),
        );
    }
    let open = pyql_dispatch::transactions::views(&dispatch.clusters.all(), &sessions);
    let ages = open.iter().filter_map(|it| it.seconds);
    page.gauge(
        "transactions_open",
        "Open transactions.",
        ages.clone().count(),
    );
    page.gauge(
        "oldest_transaction_seconds",
        "The age of the oldest.",
        ages.fold(0.0, f64::max),
    );
    let waits = open.iter().filter_map(|it| it.waiting_seconds);
    page.gauge(
        "lock_waits",
        "Sessions that wait for a lock.",
        waits.clone().count(),
    );
    page.gauge(
        "longest_lock_wait_seconds",
        "The time for which the first has waited.",
        waits.fold(0.0, f64::max),
    );
}
