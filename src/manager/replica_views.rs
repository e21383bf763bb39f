//! Collects the state of replicas, and of databases that are about to become one.

use std::sync::atomic::Ordering;

use pyql_catalog::schema::ImportState;
use pyql_catalog::{ClusterState, Replica, ReplicaState};
use pyql_leader::replica::lease::LEASE;
use pyql_system::ReplicaView;

use super::cluster::ClusterManager;

/// The state shown for the last replica in sync if it lacks log entries that no
/// longer exist, so that an operator has to act.
const LOST: &str = "lost";

impl ClusterManager {
    /// Returns the replicas of the data cluster, or none if it was dropped.
    pub fn replicas(&self) -> Vec<ReplicaView> {
        let (Ok(entry), Ok(definition)) = (self.cluster.entry(), self.cluster.definition()) else {
            return Vec::new();
        };
        let imports = self.joins.imports.iter().filter_map(|it| it.upgrade());
        let mut importing: Vec<ReplicaView> = imports.map(|it| it.view(&entry.name)).collect();
        for (endpoint, import) in &definition.schema.imports {
            let is_done = matches!(import, ImportState::Named(_))
                && definition
                    .replicas
                    .values()
                    .any(|it| it.endpoint == *endpoint);
            if !is_done && importing.iter().all(|it| it.endpoint != *endpoint) {
                importing.push(super::import::interrupted(&entry.name, *endpoint));
            }
        }
        let replicas = definition.replicas.values();
        replicas
            .map(|replica| self.replica_view(&entry.name, &definition, replica))
            .chain(importing)
            .collect()
    }

    fn replica_view(
        &self,
        name: &str,
        definition: &ClusterState,
        replica: &Replica,
    ) -> ReplicaView {
        let cluster = &self.cluster;
        let member = cluster.replicas.member(replica.id);
        let status = member
            .as_ref()
            .map(|member| member.status())
            .unwrap_or_default();
        let position = status.position;
        let reached = position.as_ref().map_or(0, |position| position.applied.0);
        let last_known = status.last_reported.map_or(reached, |it| it.0);
        let progress = status.progress.as_ref();
        let pace = progress.map(|progress| progress.pace(self.group.runtime.now()));
        let pace = pace.unwrap_or_default();
        let granted = status.lease_granted_at;
        let lease =
            granted.and_then(|at| LEASE.get().checked_sub(self.group.runtime.now().since(at)));
        let reads = self.group.parts.metrics.reads.of_all_nodes(replica.id.0);
        ReplicaView {
            weight: Some(replica.weight),
            reads: reads.whole + reads.fetched,
            whole_reads: reads.whole,
            id: Some(replica.id),
            cluster: name.to_owned(),
            endpoint: replica.endpoint,
            engine: replica.engine.name().into(),
            state: if status.lost {
                LOST.into()
            } else {
                replica.state.name().into()
            },
            lease_seconds: lease.map(|it| it.as_secs_f64()),
            applied: reached,
            durable: position.as_ref().map_or(0, |position| position.durable.0),
            behind: definition.last_write.0.saturating_sub(last_known),
            in_flight: member.map_or(0, |member| member.in_flight.load(Ordering::Relaxed) as u64),
            phase: status.progress.map(|progress| progress.phase.name().into()),
            rows_done: pace.rows,
            rows_total: pace.of_rows,
            rows_per_second: pace.rows_per_second,
            seconds_left: pace.seconds_left,
            address: self.group.catalog().address_of(replica).to_owned(),
            reason: match status.lost {
                true => cluster.replicas.advice(),
                false if replica.state == ReplicaState::InSync => cluster.replicas.stall_reason(),
                false => replica.reason.clone(),
            },
        }
    }
}
