//! Computes up to which index one data cluster no longer needs the log.
//!
//! The log keeps the entries after the durable index of each in-sync replica, to which it may fall
//! back, and those after the index of a copy in progress. For an embedded replica that is not
//! reachable, it keeps a limited number of entries and bytes; if that is not enough, the replica is
//! copied. Deliveries raise the applied indexes of replicas in idle data clusters, so that these do
//! not hold up the log.
//!
//! An external replica can go further back, as when its server fails over to a standby. So the log
//! keeps a window behind it, and nothing is deleted while it is away. Any user's agent can lie about
//! its position, so all of this is bounded by the node's budget.

use std::sync::atomic::Ordering;
use std::time::Duration;

use pyql_catalog::{Replica, ReplicaState};
use pyql_types::id::Index;

use super::{ReplicaStatus, Replicas};

/// The number of entries that are kept for embedded replicas that are not reachable.
pub const AWAY_ENTRIES_MAX: u64 = 16_384;

/// The maximum size of the log that is kept for these, and of the window behind an external replica.
/// Replaying more takes longer than a copy of a file, and a node that joins receives all of it at once.
pub const WINDOW_BYTES_MAX: u64 = 256 << 20;

/// How far an external replica may go back in time, and still replay the log.
pub const WINDOW: Duration = Duration::from_secs(3600);

/// The time that an external replica has to make an entry durable, even beyond the budget.
pub const FLUSH_MAX: Duration = Duration::from_secs(60);

/// The end of the log, and the indexes after which it can be kept.
#[derive(Clone, Copy, Debug, Default)]
pub struct LogExtent {
    /// The index of the last entry.
    pub end: Index,
    /// The entries after this index fit into this log's share of the node's budget.
    pub budget: Index,
    /// The entries after this index also take at most [`WINDOW_BYTES_MAX`].
    pub bytes_after: Index,
    /// The end of the log a [`WINDOW`] ago; 0 if this node did not lead then.
    pub window: Index,
    /// The same for [`FLUSH_MAX`].
    pub flushed: Index,
}

impl LogExtent {
    /// The index up to which nothing is kept for an embedded replica that is not reachable.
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
            let status = self
                .replicas
                .handle(replica.id)
                .map(|handle| handle.status());
            let needs = match status {
                _ if replica.state == ReplicaState::Followed => end,
                status if replica.location.is_remote() => {
                    external_needs(&status.unwrap_or_default(), replica, reach, can_be_copied)?
                }
                Some(status) => embedded_needs(&status, replica, reach)?,
                // A replica of another node: keep the entries for which that
                // node may ask.
                None => reach.away(),
            };
            truncation_index = truncation_index.min(needs);
        }
        Some(truncation_index)
    }
}

fn embedded_needs(status: &ReplicaStatus, replica: &Replica, reach: LogExtent) -> Option<Index> {
    let away = status.last_reported.unwrap_or(Index(0)).max(reach.away());
    match replica.state {
        ReplicaState::InSync => {
            let position = status.position.as_ref()?;
            let needed = position.durable.min(position.applied);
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

fn external_needs(
    status: &ReplicaStatus,
    replica: &Replica,
    reach: LogExtent,
    can_be_copied: bool,
) -> Option<Index> {
    if replica.state != ReplicaState::InSync {
        return Some(reach.budget);
    }
    let position = status.position.as_ref()?;
    // A replica that has caught up lately has applied older entries within the window.
    let window = if replica.since <= reach.window {
        reach.window
    } else {
        Index(0)
    };
    let bound = if can_be_copied {
        reach.budget
    } else {
        reach.budget.min(reach.flushed)
    };
    let needs = [
        window.max(reach.bytes_after),
        position.durable.max(bound),
        position.applied,
    ];
    let converted = status.conversion.as_ref().map(|conversion| conversion.0);
    needs.into_iter().chain(converted).min()
}

#[cfg(test)]
mod tests {
    use pyql_catalog::{Agent, EngineKind, ReplicaLocation, Soundness};
    use pyql_endpoint::ReplicaPosition;
    use pyql_types::id::{Incarnation, NodeId, ReplicaId, SchemaVersion, Term};

    use super::*;

    const END: Index = Index(100_000);

    const REACH: LogExtent = LogExtent {
        end: END,
        budget: Index(1000),
        bytes_after: Index(2000),
        window: Index(3000),
        flushed: Index(90_000),
    };

    fn replica(location: ReplicaLocation, state: ReplicaState) -> Replica {
        Replica {
            id: ReplicaId(1),
            endpoint: uuid::Uuid::nil(),
            engine: location.engine(),
            location,
            state,
            incarnation: Some(Incarnation(1)),
            since: Index(1),
            diverged_at: Vec::new(),
            weight: 1,
            reason: None,
            soundness: Soundness::Unknown,
        }
    }

    fn external(state: ReplicaState) -> Replica {
        let agent = Agent {
            address: "db:8081".to_owned(),
            engine: EngineKind::Postgres,
            token: String::new(),
            place: None,
        };
        replica(ReplicaLocation::Remote(agent), state)
    }

    /// The status of a replica that has applied everything.
    fn durable_at(durable: Index) -> ReplicaStatus {
        ReplicaStatus {
            position: Some(ReplicaPosition {
                incarnation: Incarnation(1),
                applied: END,
                durable,
                checksum: 0,
                term: Term(1),
                schema: SchemaVersion(1),
                is_damaged: false,
                lacks_unlogged: false,
            }),
            ..ReplicaStatus::default()
        }
    }

    #[test]
    fn a_window_is_kept_behind_an_external_replica() {
        let mut replica = external(ReplicaState::InSync);
        let needs = external_needs(&durable_at(END), &replica, REACH, false);
        assert_eq!(needs, Some(REACH.window));
        replica.since = END;
        let needs = external_needs(&durable_at(END), &replica, REACH, false);
        assert_eq!(needs, Some(REACH.bytes_after));
    }

    #[test]
    fn no_position_of_an_external_replica_holds_back_more_than_the_budget() {
        use ReplicaState::*;
        for state in [InSync, OutOfSync, CatchingUp, Copying, Quarantined] {
            for can_be_copied in [false, true] {
                let needs = external_needs(
                    &durable_at(Index(0)),
                    &external(state),
                    REACH,
                    can_be_copied,
                );
                assert_eq!(needs, Some(REACH.budget), "{state:?}");
            }
        }
    }

    #[test]
    fn the_durable_index_counts_for_a_node_and_briefly_for_a_replica_that_cannot_be_copied() {
        let status = durable_at(Index(0));
        let embedded = replica(ReplicaLocation::Embedded(NodeId(1)), ReplicaState::InSync);
        assert_eq!(embedded_needs(&status, &embedded, REACH), Some(Index(0)));
        let sudden = LogExtent {
            flushed: Index(10),
            ..REACH
        };
        let needs = external_needs(&status, &external(ReplicaState::InSync), sudden, false);
        assert_eq!(needs, Some(sudden.flushed));
    }
}
