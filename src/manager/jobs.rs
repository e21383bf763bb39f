//! Collects the state of the work in the background.

use std::sync::Arc;

use pyql_leader::cluster::DataCluster;
use pyql_system::ReplicaView;
use pyql_system::work::JobView;

use super::Manager;

impl Manager {
    /// The jobs of the group and of these data clusters.
    pub fn jobs(&self, clusters: &[Arc<DataCluster>]) -> Vec<JobView> {
        let catalog = self.group.catalog();
        let now = self.group.runtime.now();
        let mut jobs = vec![self.compactor.progress.view("compact_log", "entries", now)];
        self.nodes.note_additions();
        jobs.extend(self.nodes.additions.iter().map(|it| JobView {
            subject: catalog.nodes.get(it.key()).map(|it| it.name.clone()),
            state: "running",
            note: Some(format!("node {} receives the log", it.key())),
            ..it.view("add_node", "entries", now)
        }));
        for cluster in clusters {
            jobs.extend(self.replicas_of(cluster).into_iter().filter_map(job_of));
            jobs.extend(catalog.cluster(cluster.id).map(|definition| JobView {
                cluster: Some(definition.name.clone()),
                subject: Some(cluster.id.to_string()),
                ..cluster.replicas.comparison.view("compare", "tables", now)
            }));
        }
        jobs
    }
}

/// The job that brings a replica in sync, if it needs one.
fn job_of(replica: ReplicaView) -> Option<JobView> {
    let (kind, state) = match (replica.id, replica.state) {
        (None, _) if replica.rows_done.is_some() => ("join", "running"),
        (None, _) => ("join", "waiting"),
        (_, "in_sync") => return None,
        (_, "copying" | "catching_up") => ("repair", "running"),
        (_, "quarantined" | "lost") => ("repair", "waiting"),
        _ => ("repair", "queued"),
    };
    Some(JobView {
        kind,
        cluster: Some(replica.cluster),
        replica: replica.id,
        subject: Some(replica.endpoint.to_string()),
        state,
        done: replica.rows_done,
        total: replica.rows_total,
        unit: Some("rows"),
        seconds_left: replica.seconds_left,
        finished: None,
        note: replica.phase.map(str::to_owned).or(replica.reason),
    })
}
