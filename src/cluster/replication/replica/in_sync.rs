//! Moves replicas into and out of the in-sync set, for which every write waits.
//!
//! A replica leaves in two steps. First the log records that it is out of sync, so that no leader
//! grants it another lease. Then its last lease ends. Only after both do writes stop waiting for it.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use pyql_base::error::{Error, Result, SqlState};
use pyql_catalog::{Replica, ReplicaState, Soundness};
use pyql_raft::command::Command;
use pyql_types::id::{Incarnation, Index, ReplicaId};

use super::{Leaving, ReplicaHandle, ReplicaStatus, Replicas};

/// The number of divergences within an hour after which a replica is quarantined until an operator
/// starts a repair.
const DIVERGENCES_MAX: usize = 3;

/// The maximum time for comparing the replicas before one of them is replaced
/// by a new copy.
const COMPARE_MAX: Duration = Duration::from_secs(20);

/// What all users see as the reason why a source is out of sync.
const PUBLIC_REASON: &str = "its owner finds the reason in pyql.source, and in the leader's log";

/// Changes which replicas are in sync, by commands in the log.
#[derive(Clone, Copy)]
pub struct InSyncSet<'a> {
    pub(super) replicas: &'a Arc<Replicas>,
}

impl InSyncSet<'_> {
    /// Starts a task that takes a replica out of sync, unless there is one
    /// already.
    pub fn start_taking_out(self, id: ReplicaId, reason: &str, has_diverged: bool) {
        let Some(handle) = self.replicas.handle(id) else {
            return;
        };
        let first = handle.update(|status| {
            status.must_copy |= has_diverged;
            status.save_differences |= has_diverged;
            let first = status.leaving.is_none();
            status.leaving.get_or_insert(Leaving::Held);
            first
        });
        // Every comparison reports the replica again until the log has its new state.
        if first {
            let replicas = self.replicas.clone();
            let reason = reason.to_owned();
            self.replicas.tasks.spawn("take out", async move {
                let set = replicas.in_sync_set();
                // A slow comparison may report a replica that only an operator may bring back.
                if set.decided_state_of(id).await == Some(ReplicaState::Quarantined) {
                    return handle.update(|status| status.leaving = None);
                }
                set.take_out(&handle, reason, has_diverged).await;
            });
        }
    }

    /// Logs that a replica is out of sync and waits until its lease has
    /// expired. Returns `false` if it is the last one, which stays in sync.
    pub(crate) async fn take_out(
        self,
        handle: &ReplicaHandle,
        reason: String,
        has_diverged: bool,
    ) -> bool {
        let replicas = self.replicas;
        let is_last = replicas.definition().is_none_or(|definition| {
            let mut in_sync = definition.in_sync();
            in_sync.all(|replica| replica.id == handle.id)
        });
        // There would be nothing to repair it from, so it goes on serving even if it is damaged.
        if is_last {
            handle.update(|status| status.leaving = None);
            handle.damaged.store(false, Ordering::Relaxed);
            return false;
        }

        // The log is about to lose this mark, and such a replica is not to blame for its rows.
        let is_uncompared = replicas
            .replica(handle.id)
            .is_some_and(|replica| replica.is_uncompared());
        if is_uncompared {
            handle.update(|status| status.row_check = super::RowCheck::Due);
        }
        let has_diverged = has_diverged && !is_uncompared;

        // A replica that diverges again after each copy would otherwise be copied for ever.
        let quarantined = has_diverged && self.reaches_divergence_limit(handle.id);
        let state = if quarantined {
            ReplicaState::Quarantined
        } else {
            ReplicaState::OutOfSync
        };
        if quarantined {
            tracing::error!(database = replicas.log.database(), replica = %handle.id, reason, "a replica diverged for the third time within an hour, and is quarantined until an operator has it repaired");
        } else if self.is_retiring(handle.id) && !has_diverged {
            tracing::info!(database = replicas.log.database(), replica = %handle.id, "a replica moves away");
        } else {
            replicas.warn(handle, "out of sync", &reason);
        }

        // This comes before the log entry. Otherwise writes would stop waiting for the replica
        // while it still has a lease.
        handle.update(|status| status.leaving.get_or_insert(Leaving::Held).to_owned());
        let logged = self
            .log_state(handle.id, state, None, has_diverged, Some(reason))
            .await;
        // The replica stays in sync as far as this leader knows, so it needs leases again.
        if !logged {
            handle.update(|status| status.leaving = None);
            handle.damaged.store(false, Ordering::Relaxed);
            return false;
        }

        // The replica may answer reads until its lease ends, so writes wait for it until then.
        *replicas.metrics.taken_out.entry(handle.id.0).or_default() += 1;
        let expiry = replicas.leases().revoke(handle).await;
        handle.update(|status| status.leaving = Some(Leaving::Until(expiry)));
        let now = replicas.runtime.now();
        if expiry > now {
            replicas.runtime.sleep(expiry.since(now)).await;
        }
        handle.update(|status| status.leaving = None);

        // Writes that waited only for this replica can be answered now, without another delivery.
        replicas.compare_results();
        true
    }

    /// Proposes the new state of a replica to the log. Returns `false` if it is
    /// refused.
    pub(crate) async fn log_state(
        self,
        replica: ReplicaId,
        state: ReplicaState,
        incarnation: Option<Incarnation>,
        has_diverged: bool,
        reason: Option<String>,
    ) -> bool {
        let replicas = self.replicas;
        let diverged_at = has_diverged.then(|| replicas.runtime.unix_micros());
        let cluster = replicas.cluster;
        let command = Command::Replica {
            cluster,
            replica,
            state,
            incarnation,
            diverged_at,
            soundness: self.soundness_in(replica, state),
            reason: reason.map(|reason| Replica::short_reason(self.public_reason(replica, reason))),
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

    /// Whether another divergence would quarantine a replica. The log stores earlier divergences,
    /// so the count survives restarts and changes of leadership.
    fn reaches_divergence_limit(self, replica: ReplicaId) -> bool {
        let now = self.replicas.runtime.unix_micros();
        let lost = self
            .replicas
            .replica(replica)
            .map_or(0, |replica| replica.divergences(now));
        lost + 1 >= DIVERGENCES_MAX
    }

    fn state_of(self, id: ReplicaId) -> Option<ReplicaState> {
        self.replicas.replica(id).map(|replica| replica.state)
    }

    /// The state of a replica once the log has any decision that is under way.
    async fn decided_state_of(self, id: ReplicaId) -> Option<ReplicaState> {
        let _deciding = self.replicas.deciding.lock().await;
        self.state_of(id)
    }

    fn is_retiring(self, id: ReplicaId) -> bool {
        let definition = self.replicas.definition();
        let found = definition.zip(self.replicas.replica(id));
        found.is_some_and(|(definition, replica)| definition.is_retiring(&replica.location))
    }

    /// Begins to take out a replica of a member that retires. Returns whether it is out and has no
    /// lease. Until then it must stay in the catalog, so that any leader's writes wait for it.
    pub fn withdraw(self, id: ReplicaId) -> bool {
        let replicas = self.replicas;
        if self.state_of(id) == Some(ReplicaState::InSync) {
            self.start_taking_out(id, "the database leaves its node", false);
            return false;
        }
        let is_out = replicas
            .handle(id)
            .is_none_or(|handle| handle.status().leaving.is_none());
        is_out
            && !replicas
                .leases()
                .may_have_earlier_lease(replicas.runtime.now())
    }

    /// Why a replica is repaired. It is shown until the replica is in sync again.
    pub(super) fn reason_of(self, id: ReplicaId) -> Option<String> {
        let logged = self.replicas.replica(id)?.reason?;
        let private = self.replicas.handle(id)?.status().private_reason;
        Some(private.unwrap_or(logged))
    }

    /// Returns the reason for the log, and keeps that of a source for its owner.
    pub(super) fn public_reason(self, replica: ReplicaId, reason: String) -> String {
        let Some(source) = self.replicas.handle(replica) else {
            return reason;
        };
        if !self.replicas.is_source(replica) {
            return reason;
        }
        source.update(|status| status.private_reason = Some(reason));
        PUBLIC_REASON.to_owned()
    }

    /// Puts the source in sync at an applied index; see [`Command::Adopt`].
    pub async fn adopt(self, source: &ReplicaHandle, applied: Index, is_alone: bool) -> Result<()> {
        let replicas = self.replicas;
        replicas
            .acks
            .with_results(|results| results.forget(source.id));
        source
            .damaged
            .store(false, std::sync::atomic::Ordering::Relaxed);
        source.update(|status| {
            *status = ReplicaStatus {
                last_reported: Some(applied),
                // Each live `WithheldLease` subtracts from this count when it is dropped.
                leases_withheld: status.leases_withheld,
                ..ReplicaStatus::default()
            }
        });
        let command = Command::Adopt {
            cluster: replicas.cluster,
            replica: source.id,
            is_alone,
        };
        replicas.log.propose(command).await?.answer.check()
    }

    /// Ends the deliveries to the source, and its lease. Fails if it is the last replica in sync.
    pub async fn demote(self, source: &ReplicaHandle) -> Result<()> {
        let replicas = self.replicas;
        // The lease ends first, because writes stop waiting for the source as soon as the log has
        // its new state.
        let _withheld = replicas.leases().withhold(source.id).await;
        if !self
            .log_state(source.id, ReplicaState::Followed, None, false, None)
            .await
        {
            return Err(Error::unavailable("no other replica is in sync"));
        }
        replicas
            .acks
            .with_results(|results| results.forget(source.id));
        source.update(|status| status.progress = None);
        replicas.compare_results();
        Ok(())
    }

    /// Starts the repair of a replica. An in-sync replica is taken out of sync
    /// first, and a quarantined replica is admitted again. `copy` requests a new
    /// copy even if the log would suffice. Fails with 55000 if this is the last
    /// in-sync replica.
    pub async fn request_repair(self, replica: ReplicaId, copy: bool) -> Result<()> {
        let replicas = self.replicas;
        let unknown = || Error::new(SqlState::UNDEFINED_OBJECT, "the replica does not exist");
        let state = self.state_of(replica).ok_or_else(unknown)?;
        let handle = replicas.handle(replica).ok_or_else(unknown)?;
        if state == ReplicaState::Followed || copy && replicas.is_protected(&handle) {
            let error = Error::new(
                SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE,
                "the replica is the database's source",
            );
            return Err(error.hint("While the pyql database serves, CALL pyql.repair_source() overwrites its rows that differ."));
        }
        let reason = "an operator asked for a repair".to_owned();
        if copy {
            handle.update(|status| status.must_copy = true);
        }
        if self.decided_state_of(replica).await == Some(ReplicaState::InSync) {
            if copy {
                // This replica may have the correct rows while another one
                // is damaged.
                let compared = replicas.verifier().verify_now();
                let _ = replicas.runtime.timeout(COMPARE_MAX, compared).await;
            }
            if !self.take_out(&handle, reason.clone(), false).await {
                handle.update(|status| status.must_copy = false);
                return Err(Error::new(
                    SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE,
                    "the replica is the last one in sync",
                ));
            }
        }
        if self.state_of(replica) == Some(ReplicaState::Quarantined) {
            self.lift_quarantine(&handle, reason).await?;
        }
        Ok(())
    }

    async fn lift_quarantine(self, handle: &ReplicaHandle, reason: String) -> Result<()> {
        let replicas = self.replicas;
        // The log may have grown past the replica's index since it was found to be ahead.
        if let Some(Soundness::Ahead(_)) = replicas.replica(handle.id).map(|own| own.soundness) {
            handle.update(|status| {
                (status.ahead_of, status.is_given_up) = (None, true);
                (status.ahead, status.must_copy, status.save_differences) = (true, true, true);
            });
        }
        let command = Command::Replica {
            cluster: replicas.cluster,
            replica: handle.id,
            state: ReplicaState::OutOfSync,
            incarnation: None,
            diverged_at: None,
            reason: Some(reason),
            soundness: Soundness::Unknown,
        };
        replicas.log.propose(command).await?.answer.check()
    }
}
