//! The metrics of the external replicas of the databases that this node leads.

use pyql_endpoint::ReaderUsage;
use pyql_manager::GroupServices;

use super::page::{Labels, MetricsPage, label};

pub(super) fn render(page: &mut MetricsPage, services: &GroupServices) {
    let led = services.group.parts.all_led();
    let handles = led.iter().flat_map(|cluster| cluster.replicas.handles());
    let external: Vec<_> = handles
        .filter(|handle| handle.endpoint.agent().is_some())
        .map(|handle| (label("replica", handle.id), handle))
        .collect();
    let now = services.runtime().now();

    let round_trips = external.iter().filter_map(|(replica, handle)| {
        Some((replica.clone(), handle.distance.round_trip()?.as_secs_f64()))
    });
    let help = "Shortest recent round trip to an external replica, by replica (leader only)";
    page.gauges("replica_round_trip_seconds", help, round_trips);

    let slow = external
        .iter()
        .map(|(replica, handle)| (replica.clone(), u32::from(handle.is_slow(now))));
    let help = "Whether an external replica keeps taking much longer for writes than the others, by replica (leader only)";
    page.gauges("replica_slow", help, slow);

    let usages: Vec<_> = external
        .iter()
        .filter_map(|(replica, handle)| Some((replica.clone(), handle.status().readers?)))
        .collect();
    readers(page, &usages);
}

fn readers(page: &mut MetricsPage, usages: &[(Labels, ReaderUsage)]) {
    // An agent may report any number, and a gauge has 63 bits.
    let series = |value: fn(&ReaderUsage) -> Option<u64>| {
        usages.iter().filter_map(move |(replica, usage)| {
            Some((replica.clone(), value(usage)?.min(i64::MAX as u64)))
        })
    };
    page.gauges(
        "reader_connections",
        "Reading connections that are in use on the server of a replica, by replica (leader only)",
        series(|usage| Some(usage.connections?[0])),
    );
    page.gauges(
        "reader_connections_limit",
        "The value of --read-connections, by replica (leader only)",
        series(|usage| Some(usage.connections?[1])),
    );
    page.gauges(
        "reader_queries_running",
        "Queries that an external replica is working on, by replica (leader only)",
        series(|usage| Some(usage.running)),
    );
    page.gauges(
        "reader_queries_waiting",
        "Queries in the queue of an external replica, by replica (leader only)",
        series(|usage| Some(usage.waiting)),
    );
    page.counters(
        "reader_waits",
        "Times that a query has entered the queue of an external replica, by replica (leader only)",
        series(|usage| Some(usage.waits)),
    );
    page.counters(
        "reader_restarts",
        "Queries that were too slow for the share of short queries and started again, by replica (leader only)",
        series(|usage| Some(usage.restarts)),
    );
}
