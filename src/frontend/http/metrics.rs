//! The metrics of a node in the text format of Prometheus. They contain no names of
//! users, data clusters or tables.

use std::fmt::Write;

use crate::dispatch::Dispatch;

/// Renders what the node has counted, and what the catalog says of all replicas.
pub(super) fn render(dispatch: &Dispatch) -> String {
    let (catalog, now) = (dispatch.catalog(), dispatch.runtime().unix_micros());
    let mut out = dispatch.metrics().render();
    let replicas = catalog
        .clusters
        .values()
        .flat_map(|it| it.replicas.values());
    out.push_str("# HELP pyql_replica_state 1 for the state that a replica has.\n");
    out.push_str("# TYPE pyql_replica_state gauge\n");
    for replica in replicas.clone() {
        let (id, state) = (replica.id, replica.state.name());
        let _ = writeln!(
            out,
            "pyql_replica_state{{replica=\"{id}\",state=\"{state}\"}} 1"
        );
    }
    out.push_str("# HELP pyql_replica_lost_votes How often it differed within the last hour.\n");
    out.push_str("# TYPE pyql_replica_lost_votes gauge\n");
    for replica in replicas {
        let (id, lost) = (replica.id, replica.lost_votes(now));
        let _ = writeln!(out, "pyql_replica_lost_votes{{replica=\"{id}\"}} {lost}");
    }
    out.push_str("# HELP pyql_replica_failures_total How often this node took it out of sync.\n");
    out.push_str("# TYPE pyql_replica_failures_total counter\n");
    for counted in &dispatch.metrics().taken_out {
        let (id, count) = counted.pair();
        let _ = writeln!(
            out,
            "pyql_replica_failures_total{{replica=\"{id}\"}} {count}"
        );
    }
    out
}
