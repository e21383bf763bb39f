//! Collects the state of replicas.

use std::sync::atomic::Ordering;

use pyql_catalog::source::Phase;
use pyql_catalog::{ClusterState, Replica, ReplicaState, Soundness};
use pyql_replication::replica::lease::LEASE;
use pyql_system_views::ReplicaView;
use pyql_system_views::source::SourceView;

use super::cluster::ClusterManager;
use crate::joining::known_replica;

/// The state shown for the last replica in sync if it lacks log entries that no
/// longer exist, so that an operator has to act.
const LOST: &str = "lost";

/// The state shown for the last replica in sync while it takes no writes.
const FAILING: &str = "failing";

/// The state shown for an external replica that has writes which the log has lost.
const AHEAD: &str = "ahead";

impl ClusterManager {
    /// Returns the replicas of the data cluster, or none if it was dropped.
    pub fn replicas(&self) -> Vec<ReplicaView> {
        let (Ok(entry), Ok(definition)) = (self.cluster.entry(), self.cluster.definition()) else {
            return Vec::new();
        };
        let replicas = definition.replicas.values();
        replicas
            .map(|replica| self.replica_view(&entry.name, &definition, replica))
            .collect()
    }

    /// Returns the state of the first source, if there is one.
    pub fn source_view(&self) -> Option<SourceView> {
        self.view_of_source(
            self.cluster
                .definition()
                .ok()?
                .schema
                .source
                .as_ref()?
                .database,
        )
    }

    fn view_of_source(&self, database: uuid::Uuid) -> Option<SourceView> {
        let definition = self.cluster.definition().ok()?;
        let source = definition.schema.source_in(database)?;
        let status = self.status_of_source(&definition, database);
        let logged =
            known_replica(&definition, source.database).and_then(|replica| replica.reason.clone());
        let private = || {
            self.cluster
                .replicas
                .source_in(database)?
                .status()
                .private_reason
        };
        let out_of_sync = logged.map(|reason| private().unwrap_or(reason));
        let verified = source.verification.as_ref();
        Some(SourceView {
            phase: source
                .share
                .arrival
                .as_ref()
                .map_or(source.phase, |_| Phase::Importing)
                .name()
                .to_owned(),
            location: source.location.clone(),
            is_shared: definition.schema.is_shared(),
            verified: verified
                .map(|verification| (verification.time, verification.unequal().count() as u64)),
            error: status.error.clone().or(out_of_sync),
            ..status
        })
    }

    /// What the task that works with the sources has last reported on one of them.
    pub fn status_of_source(&self, cluster: &ClusterState, database: uuid::Uuid) -> SourceView {
        let first = cluster.schema.source.as_ref().map(|source| source.database);
        let subject = self.source.subject.lock().or(first);
        if subject == Some(database) {
            self.source.status.lock().clone()
        } else {
            SourceView::default()
        }
    }

    fn shown_state(&self, definition: &ClusterState, replica: &Replica) -> &'static str {
        if matches!(replica.soundness, Soundness::Ahead(_)) {
            return AHEAD;
        }
        let replicas = &self.cluster.replicas;
        if replica.state == ReplicaState::InSync && replicas.health.is_stalled() {
            FAILING
        } else {
            replicas.shown_state(definition, replica).name()
        }
    }

    /// What keeps an in-sync replica from serving fully, if anything does.
    fn reason_in_sync(&self, replica: &Replica) -> Option<String> {
        let replicas = &self.cluster.replicas;
        let trouble = || replicas.trouble(&replicas.handle(replica.id)?);
        let mark = if replica.is_uncompared() {
            replica.reason.clone()
        } else {
            None
        };
        replicas.health.stall_reason().or_else(trouble).or(mark)
    }

    fn replica_view(
        &self,
        name: &str,
        definition: &ClusterState,
        replica: &Replica,
    ) -> ReplicaView {
        let cluster = &self.cluster;
        let member = cluster.replicas.handle(replica.id);
        let status = member
            .as_ref()
            .map(|member| member.status())
            .unwrap_or_default();
        let now = self.group.runtime.now();
        let is_slow = member.as_ref().is_some_and(|member| member.is_slow(now));
        let position = status.position;
        let reached = position.as_ref().map_or(0, |position| position.applied.0);
        let last_known = status.last_reported.map_or(reached, |reported| reported.0);
        let progress = status.progress.as_ref();
        let pace = progress.map(|progress| progress.pace(now));
        let pace = pace.unwrap_or_default();
        let granted = status.lease_granted_at;
        let lease = granted.and_then(|at| LEASE.get().checked_sub(now.since(at)));
        let reads = self.group.parts.metrics.reads.of_all_nodes(replica.id.0);
        let is_source = definition.schema.is_source(replica.endpoint);
        ReplicaView {
            source: is_source
                .then(|| self.view_of_source(replica.endpoint))
                .flatten()
                .map(Box::new),
            weight: Some(replica.weight),
            decides_first: match definition.deciding_mirror() {
                Some(mirror) => mirror.id == replica.id,
                None => is_source && !replica.state.needs_repair(),
            },
            reads: reads.whole + reads.fetched,
            whole_reads: reads.whole,
            id: Some(replica.id),
            cluster: name.to_owned(),
            endpoint: replica.endpoint,
            engine: replica.engine.name().into(),
            state: if status.lost {
                LOST.into()
            } else {
                self.shown_state(definition, replica).into()
            },
            lease_seconds: lease.map(|lease| lease.as_secs_f64()),
            applied: reached,
            durable: position.as_ref().map_or(0, |position| position.durable.0),
            behind: match replica.state {
                ReplicaState::Followed => 0,
                _ => definition.last_write.0.saturating_sub(last_known),
            },
            in_flight: member.map_or(0, |member| member.in_flight.load(Ordering::Relaxed) as u64),
            phase: status
                .progress
                .map(|progress| progress.phase().name().into()),
            rows_done: pace.rows,
            rows_total: pace.of_rows,
            rows_per_second: pace.rows_per_second,
            seconds_left: pace.seconds_left,
            address: self.group.catalog().shown_address_of(replica).to_owned(),
            role: Some(definition.schema.role_of(replica).into()),
            location: replica.place().map(|place| place.location.clone()),
            is_proxied: replica
                .place()
                .is_some_and(|place| place.proxied_server.is_some()),
            is_slow,
            reason: match status.lost {
                true => cluster.replicas.health.advice(),
                false if replica.state == ReplicaState::InSync => self.reason_in_sync(replica),
                false => replica.reason.clone(),
            },
        }
    }
}
