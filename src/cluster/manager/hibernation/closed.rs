//! What a node knows of hibernating data clusters, without opening them.

use std::sync::Arc;
use std::time::Duration;

use pyql_catalog::placement::Hibernation;
use pyql_catalog::{Catalog, Cluster, ClusterState, Replica, ReplicaState};
use pyql_raft::Neighbours;
use pyql_system_views::{ClusterSummary, ReplicaView};

use crate::NodeParts;
use crate::monitoring::report::{ClusterDetails, ClusterReport};

/// The time after which a hibernating data cluster is opened, so that its replicas are compared.
const CLOSED_MAX: Duration = Duration::from_secs(24 * 3600);

/// The pause between two such openings on a node.
const CHECK_EVERY: Duration = Duration::from_secs(15);

/// Opens the data clusters that have been closed for long, one after the other. Never returns.
pub(crate) async fn keep_checking(parts: &NodeParts) {
    let NodeParts { logs, runtime, .. } = parts;
    loop {
        runtime.sleep(CHECK_EVERY).await;
        let catalog = logs.node.catalog();
        let before = logs.node.clock.now() - CLOSED_MAX.as_micros() as i64;
        let due = answered_here(parts, &catalog).filter(|(_, closure)| closure.at < before);
        // One that cannot be opened must not hold up the others.
        if let Some((cluster, _)) = due.min_by_key(|_| runtime.random_u64()) {
            logs.demand.note(cluster.id);
        }
    }
}

/// Passes the states of the hibernating data clusters for which this node answers to `read`. Those
/// that it cannot read, or of which it lacks entries, are left out.
pub(crate) async fn read_states<T>(
    parts: &NodeParts,
    read: impl Fn(Arc<ClusterState>) -> T,
) -> Vec<T> {
    let logs = &parts.logs;
    let catalog = logs.node.catalog();
    let mut found = Vec::new();
    for (cluster, closure) in answered_here(parts, &catalog).collect::<Vec<_>>() {
        if let Some(member) = catalog.member_on(cluster, logs.node.id())
            && let Ok(log) = logs.stopped().load(member.number).await
            && log.state().applied >= closure.index
        {
            found.extend(log.state().cluster.clone().map(&read));
        }
    }
    found
}

/// The hibernating data clusters that this node has led last, or whose last leader is quiet.
fn answered_here<'a>(
    parts: &'a NodeParts,
    catalog: &'a Catalog,
) -> impl Iterator<Item = (&'a Cluster, &'a Hibernation)> {
    let node = &parts.logs.node;
    catalog.clusters.values().filter_map(|cluster| {
        let report = &cluster.group.report;
        let closure = report.closure.as_ref()?;
        let leader = report.leader?;
        cluster.group.assignment.on(node.id())?;
        (leader == node.id() || node.neighbours.is_quiet(leader)).then_some((&**cluster, closure))
    })
}

/// Describes a hibernating data cluster in the place of its leader. `None` if it is not closed, or
/// could not be opened.
pub(crate) fn report(
    catalog: &Catalog,
    cluster: &Cluster,
    neighbours: &Neighbours,
) -> Option<ClusterReport> {
    let record = &cluster.group;
    let closure = record.report.closure.as_ref()?;
    if !record.damaged.is_empty()
        || !record
            .assignment
            .has_majority(|node| !neighbours.is_missing(node))
    {
        return None;
    }
    let replicas = closure.current_replicas(|node| neighbours.is_missing(node));
    let view = |replica: &Replica| ReplicaView {
        id: Some(replica.id),
        cluster: cluster.name.clone(),
        endpoint: replica.endpoint,
        engine: replica.engine.name().into(),
        state: replica.state.name().into(),
        reason: (replica.state != ReplicaState::InSync).then(|| "its node is missing".to_owned()),
        address: catalog.address_of(replica).to_owned(),
        weight: Some(replica.weight),
        role: (!replica.location.is_remote()).then(|| "embedded".into()),
        ..ReplicaView::default()
    };
    let in_sync = replicas
        .iter()
        .filter(|replica| replica.state == ReplicaState::InSync);
    Some(ClusterReport {
        fencing_index: record.report.fencing_index,
        summary: ClusterSummary {
            leader: None,
            replicas: closure.replicas.len() as u64,
            in_sync: in_sync.count() as u64,
            members: record.assignment.members.clone().into_iter().collect(),
        },
        counts: Default::default(),
        prepared_transactions: 0,
        details: Some(ClusterDetails {
            replicas: replicas.iter().map(view).collect(),
            ..ClusterDetails::default()
        }),
    })
}
