//! Looks up sets of keys on an external replica, in one request.

use std::sync::atomic::Ordering;

use pyql_endpoint::ReadLevel;
use pyql_endpoint::message::Fetch;
use pyql_replication::cluster::DataCluster;
use pyql_replication::transaction::WaitLimits;
use pyql_transaction::prefetched::ReadPoint;
use pyql_types::fetch::{FetchedRows, RowRequest};

use crate::locked::until_locked;
use crate::read::InFlightRead;
use crate::route::Routing;

/// Returns rows that include the entry of `read`. `None` if the nearest replica does not return all of
/// them at once. Single lookups then try the other replicas, wait for locks, and report errors.
pub(crate) async fn look_up(
    cluster: &DataCluster,
    read: &ReadPoint,
    wanted: Vec<RowRequest>,
    limits: &WaitLimits,
) -> Option<Vec<FetchedRows>> {
    let routing = Routing {
        cluster,
        chosen: None,
        movable: None,
        parameters: &[],
        is_guarded: false,
        is_drawn: true,
    };
    let attempt = routing.route().ok()?.attempts.into_iter().next()?;
    let handle = &attempt.handle;
    let tables: Vec<_> = wanted.iter().map(|request| request.table).collect();
    let level = ReadLevel::Evaluate(read.index);
    let request = Fetch::of_keys(attempt.incarnation?, level, read.schema, wanted);

    let replicas = &cluster.replicas;
    let searches = &replicas.metrics.write_searches;
    searches.fetch_add(1, Ordering::Relaxed);
    let _running = replicas.idle.keep_awake();
    let _busy = InFlightRead::on(handle);
    tokio::select! {
        biased;
        () = limits.cancel.cancelled() => None,
        () = until_locked(cluster, handle, &tables) => None,
        found = handle.endpoint.look_up(request) => found,
        _ = cluster.log.cut_off() => None,
    }
}
