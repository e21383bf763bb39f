//! Decides whether a replica may serve when no replica in sync is left to compare it with.
//!
//! A replica is *sound* if it was in sync, and has since then only replayed the log. The log records
//! that with each change of the replica's state, so that it still holds after a restart of all nodes.
//! A doubt is logged before the replica is called again, since a mirror reports an edit only once.

use pyql_catalog::{Replica, ReplicaLocation, ReplicaState, Soundness};
use pyql_types::id::ReplicaId;

use super::position::PositionCheck;
use super::{InSyncSet, ReplicaStatus, RowCheck};

impl ReplicaStatus {
    /// Whether this leader has a reason to doubt the replica's rows.
    pub(super) fn is_suspect(&self) -> bool {
        self.must_copy || self.ahead || matches!(self.row_check, RowCheck::Different(_))
    }
}

impl InSyncSet<'_> {
    /// What the log is to record about the rows of a replica that enters a state.
    pub(super) fn soundness_in(self, id: ReplicaId, state: ReplicaState) -> Soundness {
        let (Some(replica), Some(handle)) = (self.replicas.replica(id), self.replicas.handle(id))
        else {
            return Soundness::Unknown;
        };
        let status = handle.status();
        let is_sound = match (state, status.ahead_of) {
            (ReplicaState::Followed, _) => false,
            (_, Some(index)) => return Soundness::Ahead(index),
            // An earlier leader has found this, and the replica has not answered since.
            _ if matches!(replica.soundness, Soundness::Ahead(_))
                && status.last_reported.is_none() =>
            {
                return replica.soundness;
            }
            (ReplicaState::OutOfSync, _) => replica.is_sound(),
            (ReplicaState::CatchingUp, _) => replica.is_sound() || status.is_rebuilt,
            // A refill compares all rows of the source, and commits at once.
            (ReplicaState::Copying, _) => replica.is_sound() && status.lacks_unlogged(),
            _ => false,
        };
        if is_sound && !status.is_suspect() {
            Soundness::Sound
        } else {
            Soundness::Unknown
        }
    }

    /// Logs a doubt about a replica that is out of sync, unless the log has it.
    pub(super) async fn log_doubt(self, id: ReplicaId) {
        let is_suspect = |replica: &Replica| {
            let handle = self.replicas.handle(id);
            replica.soundness == Soundness::Sound
                && handle.is_some_and(|handle| handle.status().is_suspect())
        };
        if let Some(replica) = self.replicas.replica(id).filter(is_suspect) {
            let reason = self.reason_of(id);
            self.log_state(id, replica.state, None, false, reason).await;
        }
    }

    /// Has all other replicas copied, since a source has rows that the log lacks. Returns `false`,
    /// and changes nothing, if another replica is in sync by now.
    pub async fn outdate_others(self, source: ReplicaId) -> bool {
        let replicas = self.replicas;
        let _deciding = replicas.deciding.lock().await;
        let in_sync = replicas.handles_in_sync();
        if in_sync.iter().any(|other| other.id != source) {
            return false;
        }
        for other in replicas.handles().iter().filter(|other| other.id != source) {
            other.update(|status| {
                (status.must_copy, status.save_differences) = (true, true);
                status.row_check = RowCheck::Due;
            });
        }
        true
    }
}

impl PositionCheck<'_> {
    /// Whether a replica that has replayed the whole log becomes in sync without a comparison: it is
    /// sound, and the replicas in sync fail or are on missing nodes. Writes still wait for these until
    /// their leases have ended.
    pub(super) fn may_replace_others(self, replica: &Replica) -> bool {
        let replicas = self.replicas;
        if !replica.is_sound() || self.handle.status().is_suspect() {
            return false;
        }
        // Such a replica has later rows than the log.
        let is_ahead = |other: &Replica| {
            let handle = replicas.handle(other.id);
            !other.is_sound() || handle.is_some_and(|handle| handle.status().ahead_of.is_some())
        };
        let missing = replicas.log.node.neighbours.missing();
        let is_missing = |other: &Replica| matches!(other.location, ReplicaLocation::Embedded(node) if missing.contains_key(&node));
        replicas.definition().is_some_and(|definition| {
            !definition.in_sync().any(is_ahead)
                && (replicas.health.is_stalled() || definition.in_sync().all(is_missing))
        })
    }
}
