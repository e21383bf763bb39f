//! Computes up to which index one data cluster no longer needs the log.
//!
//! The log keeps the entries after the durable index of each in-sync replica,
//! to which it may fall back, and those after the index of a copy in progress.
//! For a replica that is not reachable, it keeps a limited number of entries
//! and bytes; if that is not enough, the replica is copied. The same bound holds
//! for the durable index of an external replica, if a node has a replica in sync. Deliveries raise
//! the applied indexes of replicas in idle data clusters, so that these do not
//! hold up the log.

use std::sync::atomic::Ordering;

use pyql_catalog::{Replica, ReplicaState};
use pyql_types::id::Index;

use super::{ReplicaStatus, Replicas};

/// The number of entries that are kept for replicas that are not reachable.
pub const AWAY_ENTRIES_MAX: u64 = 16_384;

/// The maximum size of the log that is kept for unreachable replicas. Replaying more takes longer
/// than a copy.
pub const AWAY_BYTES_MAX: u64 = 256 << 20;

/// The end of the log, and the part that is kept for replicas that are not
/// reachable.
#[derive(Clone, Copy, Debug)]
pub struct LogExtent {
    /// The index of the last entry.
    pub end: Index,
    /// The entries after this index take at most [`AWAY_BYTES_MAX`].
    pub bytes_after: Index,
}

impl LogExtent {
    /// The index up to which nothing is kept for a replica that is not
    /// reachable.
    fn away(self) -> Index {
        Index(self.end.0.saturating_sub(AWAY_ENTRIES_MAX)).max(self.bytes_after)
    }
}

/// Decides how much of the log the replicas still need.
#[derive(Clone, Copy)]
pub struct LogRetention<'a> {
    pub(super) replicas: &'a Replicas,
}

impl LogRetention<'_> {
    /// Makes idle replicas advance past an entry, so that the log can be truncated there.
    pub fn advance_past(self, index: Index) {
        self.replicas.to_pass.fetch_max(index.0, Ordering::Relaxed);
    }

    /// The index up to which no replica needs the log. `None` while the
    /// position of an in-sync replica is unknown. `reach` must be read from the
    /// log before the call.
    pub fn truncation_index(self, reach: LogExtent) -> Option<Index> {
        let end = reach.end;
        let Some(definition) = self.replicas.definition() else {
            return Some(end);
        };
        let can_be_copied = definition
            .in_sync()
            .any(|replica| !replica.location.is_remote());
        let mut truncation_index = end;
        for replica in definition.replicas.values() {
            // A source cannot be copied instead, so only the bound on bytes applies to it.
            let reach = if definition.schema.is_source(replica.endpoint) {
                LogExtent {
                    end: Index(0),
                    ..reach
                }
            } else {
                reach
            };
            let needs = match self.replicas.handle(replica.id) {
                _ if replica.state == ReplicaState::Followed => end,
                Some(handle) => needs_after(&handle.status(), replica, reach, can_be_copied)?,
                // A replica of another node: keep the entries for which that
                // node may ask.
                None => reach.away(),
            };
            truncation_index = truncation_index.min(needs);
        }
        Some(truncation_index)
    }
}

fn needs_after(
    status: &ReplicaStatus,
    replica: &Replica,
    reach: LogExtent,
    can_be_copied: bool,
) -> Option<Index> {
    let away = status.last_reported.unwrap_or(Index(0)).max(reach.away());
    match replica.state {
        ReplicaState::InSync => {
            let position = status.position.as_ref()?;
            // Any user's agent can say that nothing is durable.
            let is_bounded = can_be_copied && replica.location.is_remote();
            let oldest = if is_bounded { reach.away() } else { Index(0) };
            let needed = position.durable.max(oldest).min(position.applied);
            Some(
                status
                    .conversion
                    .as_ref()
                    .map_or(needed, |conversion| conversion.0.min(needed)),
            )
        }
        ReplicaState::Copying | ReplicaState::CatchingUp => {
            let stands = status.position.as_ref().map(|position| position.durable);
            Some(status.copying_after.or(stands).unwrap_or(away))
        }
        _ => Some(away),
    }
}

#[cfg(test)]
mod tests {
    use pyql_catalog::{Agent, EngineKind, ReplicaLocation};
    use pyql_endpoint::ReplicaPosition;
    use pyql_types::id::{Incarnation, NodeId, ReplicaId, SchemaVersion, Term};

    use super::*;

    const END: Index = Index(100_000);

    /// The truncation index for an in-sync replica that has applied everything but reports nothing
    /// as durable.
    fn truncation_index_of(
        location: ReplicaLocation,
        bytes_after: Index,
        can_be_copied: bool,
    ) -> Option<Index> {
        let replica = Replica {
            id: ReplicaId(1),
            endpoint: uuid::Uuid::nil(),
            engine: location.engine(),
            location,
            state: ReplicaState::InSync,
            incarnation: Some(Incarnation(1)),
            since: Index(1),
            diverged_at: Vec::new(),
            weight: 1,
            reason: None,
        };
        let status = ReplicaStatus {
            position: Some(ReplicaPosition {
                incarnation: Incarnation(1),
                applied: END,
                durable: Index(0),
                checksum: 0,
                term: Term(1),
                schema: SchemaVersion(1),
                is_damaged: false,
            }),
            ..ReplicaStatus::default()
        };
        let reach = LogExtent {
            end: END,
            bytes_after,
        };
        needs_after(&status, &replica, reach, can_be_copied)
    }

    fn external() -> ReplicaLocation {
        ReplicaLocation::Remote(Agent {
            address: "db:8081".to_owned(),
            engine: EngineKind::Postgres,
            token: String::new(),
            place: None,
        })
    }

    #[test]
    fn a_forged_durable_index_holds_back_a_bounded_part_of_the_log() {
        let by_entries = Index(END.0 - AWAY_ENTRIES_MAX);
        assert_eq!(
            truncation_index_of(external(), Index(0), true),
            Some(by_entries)
        );
        let by_bytes = Index(END.0 - 10);
        assert_eq!(
            truncation_index_of(external(), by_bytes, true),
            Some(by_bytes)
        );
    }

    #[test]
    fn the_durable_index_counts_for_a_node_and_for_a_replica_that_cannot_be_copied() {
        let embedded = ReplicaLocation::Embedded(NodeId(1));
        assert_eq!(
            truncation_index_of(embedded, Index(0), true),
            Some(Index(0))
        );
        assert_eq!(
            truncation_index_of(external(), Index(0), false),
            Some(Index(0))
        );
    }
}
