//! Collects the state of the work in the background.

use pyql_replication::replica::ReplicaHandle;
use pyql_system_views::ReplicaView;
use pyql_system_views::work::JobView;

use super::cluster::ClusterManager;

impl ClusterManager {
    /// The jobs of the data cluster.
    pub fn jobs(&self) -> Vec<JobView> {
        let Ok(entry) = self.cluster.entry() else {
            return Vec::new();
        };
        let now = self.group.runtime.now();
        let of_cluster = |job| JobView {
            cluster: Some(entry.name.clone()),
            subject: Some(entry.id.to_string()),
            ..job
        };
        let mut jobs: Vec<_> = self.replicas().into_iter().filter_map(job_of).collect();
        let compaction = self.compactor.progress.view("compact_log", "entries", now);
        let comparison = self
            .cluster
            .replicas
            .verification
            .job
            .view("compare", "tables", now);
        jobs.extend([compaction, comparison].map(of_cluster));
        if let Some(archive) = self.archive() {
            let backup = archive.backups.view("backup", "bytes", now);
            let log = archive.changes.view("archive_log", "entries", now);
            jobs.extend([backup, log].map(of_cluster));
        }
        jobs.extend(self.cluster.schema_job.view(now).map(of_cluster));
        let handles = self.cluster.replicas.handles();
        jobs.extend(
            handles
                .iter()
                .filter_map(|handle| conversion_of(handle))
                .map(of_cluster),
        );
        jobs.extend(self.clones.views().into_iter().map(of_cluster));
        if entry.group.is_moving() {
            let members = self.group.log.members();
            let assigned = &entry.group.assignment.members;
            let added = assigned
                .iter()
                .filter(|(id, role)| members.get(id) == Some(role));
            let removed = entry
                .group
                .retiring
                .iter()
                .filter(|member| !members.contains_key(member));
            jobs.push(of_cluster(JobView {
                kind: "move".into(),
                state: "running".into(),
                done: Some((added.count() + removed.count()) as u64),
                total: Some(entry.group.members().count() as u64),
                unit: Some("members".into()),
                note: Some(entry.group.reason.clone()),
                ..JobView::default()
            }));
        } else if let Some(node) = entry.group.successor {
            jobs.push(of_cluster(JobView {
                kind: "move".into(),
                state: "queued".into(),
                note: Some(format!(
                    "{} is to lead, once it can and that disturbs no client",
                    self.group.catalog().node_label(node)
                )),
                ..JobView::default()
            }));
        }
        jobs
    }
}

/// The job that writes a replica's file anew, once it has counted its rows.
fn conversion_of(replica: &ReplicaHandle) -> Option<JobView> {
    let (done, total) = replica.status().conversion?.1.get();
    (total > 0).then(|| JobView {
        kind: "convert".into(),
        replica: Some(replica.id),
        state: "running".into(),
        done: Some(done),
        total: Some(total),
        unit: Some("rows".into()),
        ..JobView::default()
    })
}

/// The job that brings a replica in sync, if it needs one.
fn job_of(replica: ReplicaView) -> Option<JobView> {
    let (kind, state) = match (replica.id, &*replica.state) {
        (None, _) | (_, "in_sync" | "followed") => return None,
        (_, "copying" | "catching_up") => ("repair", "running"),
        (_, "quarantined" | "lost" | "failing") => ("repair", "waiting"),
        _ => ("repair", "queued"),
    };
    Some(JobView {
        kind: kind.into(),
        cluster: Some(replica.cluster),
        replica: replica.id,
        subject: Some(replica.endpoint.to_string()),
        state: state.into(),
        done: replica.rows_done,
        total: replica.rows_total,
        unit: Some("rows".into()),
        seconds_left: replica.seconds_left,
        finished: None,
        note: replica.phase.map(String::from).or(replica.reason),
    })
}
