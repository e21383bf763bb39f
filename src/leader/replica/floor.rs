//! Computes up to which index one data cluster no longer needs the log.
//!
//! The log keeps the entries after the durable index of each in-sync replica,
//! to which it may fall back, and those after the index of a copy in progress.
//! For a replica that is not reachable, it keeps a limited number of entries
//! and bytes; if that is not enough, the replica is copied. Deliveries raise
//! the applied indexes of replicas in idle data clusters, so that these do not
//! hold up the log.

use super::{Member, Replicas};
use crate::catalog::{Replica, ReplicaState};
use crate::types::id::Index;

/// The number of entries that are kept for replicas that are not reachable.
const AWAY_ENTRIES_MAX: u64 = 16_384;

/// The bytes of the log that are kept for them. Replaying more takes longer
/// than a copy.
pub(crate) const AWAY_BYTES_MAX: u64 = 256 << 20;

/// The end of the log, and the part that is kept for replicas that are not
/// reachable.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Reach {
    pub(crate) end: Index,
    /// The entries after this index take at most [`AWAY_BYTES_MAX`].
    pub(crate) bytes_after: Index,
}

impl Reach {
    /// The index up to which nothing is kept for a replica that is not
    /// reachable.
    fn away(self) -> Index {
        Index(self.end.0.saturating_sub(AWAY_ENTRIES_MAX)).max(self.bytes_after)
    }
}

impl Replicas {
    /// The index up to which no replica needs the log. `None` while the
    /// position of an in-sync replica is unknown. `reach` must be read from the
    /// log before the call.
    pub(crate) fn floor(&self, reach: Reach) -> Option<Index> {
        let end = reach.end;
        let Some(definition) = self.definition() else {
            return Some(end);
        };
        let mut floor = end;
        for replica in definition.replicas.values() {
            let needs = match self.member(replica.id) {
                Some(member) => needs_after(&member, replica, reach)?,
                // A replica of another node: keep the entries for which that
                // node may ask.
                None => reach.away(),
            };
            floor = floor.min(needs);
        }
        Some(floor)
    }
}

fn needs_after(member: &Member, replica: &Replica, reach: Reach) -> Option<Index> {
    let status = member.status();
    let away = status.last_reported.unwrap_or(Index(0)).max(reach.away());
    match replica.state {
        ReplicaState::InSync => {
            let position = status.position?;
            Some(position.durable.min(position.applied))
        }
        ReplicaState::Copying | ReplicaState::CatchingUp => {
            let stands = status.position.map(|position| position.durable);
            Some(status.copying_after.or(stands).unwrap_or(away))
        }
        _ => Some(away),
    }
}
