//! Collects the state of the quorum and of the work in the background.

use std::sync::Arc;

use pyql_leader::cluster::DataCluster;
use pyql_system::ReplicaView;
use pyql_system::work::{JobView, QuorumView};

use super::Dispatch;

impl Dispatch {
    /// The group as this node sees it, without asking anybody.
    pub fn quorum_view(&self) -> QuorumView {
        let voters = self.log.voters();
        let missing = self.log.missing();
        QuorumView {
            leader: self.log.leader(),
            term: self.log.term().0,
            voters: voters.len() as u64,
            reached: voters.keys().filter(|it| !missing.contains_key(it)).count() as u64,
            applied: self.log.with_state(|state| state.applied.0),
        }
    }

    /// The jobs of the group and of these data clusters.
    pub fn jobs(&self, clusters: &[Arc<DataCluster>]) -> Vec<JobView> {
        let catalog = self.catalog();
        let now = self.runtime.now();
        let mut jobs = vec![self.compaction.view("compact_log", "entries", now)];
        self.note_additions();
        jobs.extend(self.additions.iter().map(|it| JobView {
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

    /// Records how much of the log the joining nodes have.
    pub(super) fn note_additions(&self) {
        let mut joining = self.node_views();
        joining.retain(|_, it| it.state == "joining");
        self.additions.retain(|id, _| joining.contains_key(id));
        let total = self.log.with_state(|it| it.applied.0);
        let now = self.runtime.now();
        for (id, node) in joining {
            let done = node.behind.map_or(0, |it| total.saturating_sub(it));
            self.additions
                .entry(id)
                .or_default()
                .advance(done, total, now);
        }
    }
}

/// What is done to bring a replica in sync.
fn job_of(replica: ReplicaView) -> Option<JobView> {
    let (kind, state) = match (replica.id, replica.state) {
        (None, _) if replica.rows_done.is_some() => ("join", "running"),
        (None, _) => ("join", "waiting"),
        (_, "in_sync") => return None,
        (_, "copying" | "catching_up") => ("repair", "running"),
        (_, "barred" | "lost") => ("repair", "waiting"),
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
