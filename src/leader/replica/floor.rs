//! Computes up to which index one data cluster no longer needs the log.
//!
//! The log keeps the entries after the durable index of each in-sync replica,
//! to which it may fall back, and those after the index of a copy in progress.
//! For a replica that is not reachable, it keeps a limited number of entries
//! and bytes; if that is not enough, the replica is copied. The same bound holds
//! for the durable index of a joined database, if a node has a replica in sync. Deliveries raise
//! the applied indexes of replicas in idle data clusters, so that these do not
//! hold up the log.

use std::sync::atomic::Ordering;

use pyql_catalog::{Replica, ReplicaState};
use pyql_types::id::Index;

use super::{Member, Replicas};

/// The number of entries that are kept for replicas that are not reachable.
pub const AWAY_ENTRIES_MAX: u64 = 16_384;

/// The bytes of the log that are kept for them. Replaying more takes longer
/// than a copy.
pub const AWAY_BYTES_MAX: u64 = 256 << 20;

/// The end of the log, and the part that is kept for replicas that are not
/// reachable.
#[derive(Clone, Copy, Debug)]
pub struct Reach {
    pub end: Index,
    /// The entries after this index take at most [`AWAY_BYTES_MAX`].
    pub bytes_after: Index,
}

impl Reach {
    /// The index up to which nothing is kept for a replica that is not
    /// reachable.
    fn away(self) -> Index {
        Index(self.end.0.saturating_sub(AWAY_ENTRIES_MAX)).max(self.bytes_after)
    }
}

impl Replicas {
    /// Lets idle replicas that have not reached an entry advance, so that it can be removed.
    pub fn advance_past(&self, index: Index) {
        self.to_pass.fetch_max(index.0, Ordering::Relaxed);
    }

    /// The index up to which no replica needs the log. `None` while the
    /// position of an in-sync replica is unknown. `reach` must be read from the
    /// log before the call.
    pub fn floor(&self, reach: Reach) -> Option<Index> {
        let end = reach.end;
        let Some(definition) = self.definition() else {
            return Some(end);
        };
        let can_be_copied = definition.in_sync().any(|it| !it.place.is_remote());
        let mut floor = end;
        for replica in definition.replicas.values() {
            let needs = match self.member(replica.id) {
                Some(member) => needs_after(&member, replica, reach, can_be_copied)?,
                // A replica of another node: keep the entries for which that
                // node may ask.
                None => reach.away(),
            };
            floor = floor.min(needs);
        }
        Some(floor)
    }
}

fn needs_after(
    member: &Member,
    replica: &Replica,
    reach: Reach,
    can_be_copied: bool,
) -> Option<Index> {
    let status = member.status();
    let away = status.last_reported.unwrap_or(Index(0)).max(reach.away());
    match replica.state {
        ReplicaState::InSync => {
            let position = status.position?;
            // Any user's program can say that nothing is durable.
            let is_bounded = can_be_copied && replica.place.is_remote();
            let oldest = if is_bounded { reach.away() } else { Index(0) };
            Some(position.durable.max(oldest).min(position.applied))
        }
        ReplicaState::Copying | ReplicaState::CatchingUp => {
            let stands = status.position.map(|position| position.durable);
            Some(status.copying_after.or(stands).unwrap_or(away))
        }
        _ => Some(away),
    }
}
