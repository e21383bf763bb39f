//! Logs the leader's [decisions](pyql_catalog::life::Decision) about a replica, with a function for each.
//!
//! Each returns whether the log has accepted the decision. [`pyql_catalog::life`] says when it does.

use pyql_catalog::{Replica, ReplicaState};
use pyql_raft::command::Command;
use pyql_types::id::{Incarnation, ReplicaId};

use super::{InSyncSet, RowCheck};

/// What all users see as the reason why a source is out of sync.
const PUBLIC_REASON: &str = "its owner finds the reason in pyql.source, and in the leader's log";

/// The fields of a [`Command::Replica`] that depend on the decision.
struct Entry {
    state: ReplicaState,
    incarnation: Option<Incarnation>,
    diverged_at: Option<i64>,
    reason: Option<String>,
}

impl Entry {
    fn new(state: ReplicaState, reason: Option<String>) -> Entry {
        Entry {
            state,
            incarnation: None,
            diverged_at: None,
            reason,
        }
    }
}

impl InSyncSet<'_> {
    /// Logs why a new replica cannot be opened.
    pub(super) async fn log_unopened(self, id: ReplicaId, reason: String) -> bool {
        self.log(id, Entry::new(ReplicaState::New, Some(reason)))
            .await
    }

    /// Logs that a copy of the replica begins.
    pub(super) async fn log_copying(self, id: ReplicaId) -> bool {
        self.log(id, Entry::new(ReplicaState::Copying, self.reason_of(id)))
            .await
    }

    /// Logs that an incarnation of the replica replays the log.
    pub(super) async fn log_catching_up(self, id: ReplicaId, incarnation: Incarnation) -> bool {
        let mut entry = Entry::new(ReplicaState::CatchingUp, self.reason_of(id));
        entry.incarnation = Some(incarnation);
        self.log(id, entry).await
    }

    /// Logs that an incarnation of the replica is in sync. It has no vote until its rows are compared.
    pub(super) async fn log_admitted(self, id: ReplicaId, incarnation: Incarnation) -> bool {
        let handle = self.replicas.handle(id);
        let replica = self.replicas.replica(id);
        let is_uncompared = handle
            .is_some_and(|handle| *handle.status().rows.check() == RowCheck::Deferred)
            || replica.is_some_and(|replica| replica.is_uncompared());
        let reason = is_uncompared.then(|| Replica::UNCOMPARED.to_owned());
        let mut entry = Entry::new(ReplicaState::InSync, reason);
        entry.incarnation = Some(incarnation);
        self.log(id, entry).await
    }

    /// Logs that such a replica has passed its comparison, unless it has left the sync meanwhile.
    pub(super) async fn log_compared(self, id: ReplicaId) -> bool {
        self.log(id, Entry::new(ReplicaState::InSync, None)).await
    }

    /// Logs that the replica has failed, and is to be repaired.
    pub(super) async fn log_out_of_sync(self, id: ReplicaId, reason: String) -> bool {
        self.log(id, Entry::new(ReplicaState::OutOfSync, Some(reason)))
            .await
    }

    /// Logs that the replica waits for an operator.
    pub(super) async fn log_quarantined(self, id: ReplicaId, reason: String) -> bool {
        self.log(id, Entry::new(ReplicaState::Quarantined, Some(reason)))
            .await
    }

    /// Logs a divergence, after which the replica is out of sync or quarantined.
    pub(super) async fn log_divergence(
        self,
        id: ReplicaId,
        state: ReplicaState,
        reason: String,
    ) -> bool {
        let mut entry = Entry::new(state, Some(reason));
        entry.diverged_at = Some(self.replicas.runtime.unix_micros());
        self.log(id, entry).await
    }

    /// Logs that the source accepts writes again.
    pub(super) async fn log_followed(self, id: ReplicaId) -> bool {
        self.log(id, Entry::new(ReplicaState::Followed, None)).await
    }

    /// Logs what this leader now knows of the rows of a replica, which keeps its state.
    pub(super) async fn log_soundness(self, replica: &Replica, reason: Option<String>) -> bool {
        self.log(replica.id, Entry::new(replica.state, reason))
            .await
    }

    async fn log(self, replica: ReplicaId, entry: Entry) -> bool {
        let replicas = self.replicas;
        let shown = |reason| Replica::short_reason(self.public_reason(replica, reason));
        let command = Command::Replica {
            cluster: replicas.cluster,
            replica,
            state: entry.state,
            incarnation: entry.incarnation,
            diverged_at: entry.diverged_at,
            soundness: self.soundness_in(replica, entry.state),
            reason: entry.reason.map(shown),
        };
        match replicas.log.propose(command).await {
            Ok(proposed) => match proposed.answer.refused {
                None => true,
                Some((_, message)) => {
                    tracing::warn!(database = replicas.log.database(), %replica, message, "state of a replica refused");
                    false
                }
            },
            Err(error) => {
                tracing::warn!(database = replicas.log.database(), %replica, %error, "state of a replica not logged");
                false
            }
        }
    }

    /// Why a replica is repaired. It is shown until the replica is in sync again.
    pub(super) fn reason_of(self, id: ReplicaId) -> Option<String> {
        let logged = self.replicas.replica(id)?.reason?;
        let private = self.replicas.handle(id)?.status().repairs.private_reason();
        Some(private.unwrap_or(logged))
    }

    /// Returns the reason for the log, and keeps that of a source for its owner.
    fn public_reason(self, replica: ReplicaId, reason: String) -> String {
        let Some(source) = self.replicas.handle(replica) else {
            return reason;
        };
        if !self.replicas.is_source(replica) {
            return reason;
        }
        source.update(|status| status.repairs.note_private_reason(reason));
        PUBLIC_REASON.to_owned()
    }
}
