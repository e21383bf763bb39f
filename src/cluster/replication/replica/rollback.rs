//! Notices that the log has gone back in time, because all nodes were started from older copies of
//! their directories. Only an external replica can show that, by a later index or term.
//!
//! Such a replica has acknowledged writes that exist nowhere else, so it is neither written nor read
//! until an operator acts. The log records this, since later entries reuse the lost indexes.

use pyql_catalog::{Replica, ReplicaState, Soundness};
use pyql_endpoint::{Fault, ReplicaPosition};
use pyql_types::id::{Index, Term};

use super::deliver::Sender;

const AHEAD: &str = "it has writes that pyql's log lacks";

const ADVICE: &str = "pyql runs on an older copy of its data directory, and your databases have later writes. \
    Do not restore them. `pyql doctor` says how to continue.";

impl Sender {
    /// Passes a replica's answer on, unless it shows that the log has gone back.
    pub(super) async fn unless_ahead(
        &self,
        answer: Result<ReplicaPosition, Fault>,
    ) -> Result<ReplicaPosition, Fault> {
        if let Err(Fault::StaleTerm(term)) = answer {
            self.note_later_term(term).await;
        }
        let position = answer?;
        let end = self.positions().common_end(&position);
        // After the first report, a higher index comes from this leader's own deliveries. It can also
        // come from a copy whose answer was lost.
        let status = self.handle.status();
        let is_untouched = status.last_reported.is_none() && status.copied_from.is_none();
        if position.applied > end && is_untouched && self.note_ahead_of(end) {
            return Err(Fault::Unreachable(AHEAD.to_owned()));
        }
        Ok(position)
    }

    /// Finds out whether the leader of a later term is one that the log has forgotten. A successor
    /// would have been elected by a majority, which would no longer confirm this leader.
    pub(super) async fn note_later_term(&self, term: Term) {
        let log = &self.replicas.log;
        if self.is_known_external()
            && Box::pin(log.prove_leadership()).await.is_ok()
            && term > log.term()
        {
            let reported = self.handle.status().last_reported;
            self.note_ahead_of(reported.unwrap_or(log.found_end()));
        }
    }

    /// Whether the log has seen this external replica before. Any other may well be ahead: it comes
    /// back after its removal, or an operator has forced a recovery. It is then copied.
    fn is_known_external(&self) -> bool {
        let replica = self.replicas.replica(self.handle.id);
        replica.is_some_and(|replica| replica.location.is_remote() && replica.incarnation.is_some())
    }

    /// Returns whether the replica is held from now on. It is not if an operator has asked for its repair.
    fn note_ahead_of(&self, end: Index) -> bool {
        let Self { replicas, handle } = self;
        if !self.is_known_external() || handle.status().is_given_up {
            return false;
        }
        tracing::error!(database = replicas.log.database(), replica = %handle.id, "{AHEAD}. {ADVICE}");
        handle.update(|status| status.ahead_of = Some(end));
        true
    }

    /// Quarantines a replica that is ahead of the log. If it is the last in sync, reads and writes fail.
    pub(super) async fn hold_ahead(&self, replica: &Replica) -> bool {
        let replicas = &self.replicas;
        let state = match replica.state {
            ReplicaState::Followed | ReplicaState::Quarantined => return false,
            ReplicaState::InSync => ReplicaState::InSync,
            _ => ReplicaState::Quarantined,
        };
        if state != replica.state || !matches!(replica.soundness, Soundness::Ahead(_)) {
            let reason = Some(AHEAD.to_owned());
            let in_sync = replicas.in_sync_set();
            in_sync
                .log_state(replica.id, state, None, false, reason)
                .await;
        }
        if state != ReplicaState::InSync {
            // The owner gave any permission without knowing that the source has newer rows.
            self.handle.update(|status| status.may_overwrite = false);
            return false;
        }
        if !self.positions().has_other_in_sync() {
            replicas.health.set_lost(ADVICE.to_owned());
        }
        self.fail_permanently(AHEAD.to_owned(), false).await
    }
}
