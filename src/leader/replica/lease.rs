//! Leases, which allow replicas to answer strong reads for a limited time.
//!
//! A replica measures its lease with its own clock, from the time at which it
//! asked for it. The leader grants a lease only while it can prove its
//! leadership. Before it answers a write that some replica lacks, it waits
//! until the last lease of that replica has expired. The rates of the clocks
//! may differ by a tenth.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use pyql_base::error::{Error, Result};
use pyql_base::runtime::{Instant, Runtime};
use pyql_catalog::ReplicaState;
use pyql_endpoint::{Attempt, Grant, Queries};
use pyql_log::Log;
use pyql_types::id::{Index, ReplicaId};

use super::{Member, Replicas};

/// The duration of a lease, from the time at which the replica asked for it.
pub const LEASE: Duration = Duration::from_millis(500);

/// The time after which a lease has ended by everybody's clock.
pub const LEASE_MAX: Duration = LEASE.saturating_add(LEASE.checked_div(10).unwrap());

/// The maximum age of a proof of leadership when a lease is granted.
pub const PROOF_AGE_MAX: Duration = Duration::from_millis(150);

/// The time after a proof of leadership at which all leases that rest on it have ended.
const AFTER_PROOF_MAX: Duration = LEASE_MAX
    .saturating_add(PROOF_AGE_MAX)
    .saturating_add(PROOF_AGE_MAX.checked_div(10).unwrap());

/// The interval at which leadership is proven.
const PROOF_EVERY: Duration = Duration::from_millis(60);

/// The time limit for a proof on which the answer to a client depends.
const CONFIRM_MAX: Duration = Duration::from_secs(5);

/// The time that a replica has to confirm that it has given up its lease.
const REVOKE_WAIT: Duration = Duration::from_millis(50);

/// The leadership of this node: when it began and when it was last proven.
pub struct Leadership {
    runtime: Runtime,
    /// The log entry with which the leadership began.
    opening: Index,
    /// The time at which that entry was applied.
    pub(super) opened_at: Instant,
    /// The number of deliveries that were sent.
    attempts: AtomicU64,
    /// The time until which the last proof is recent, in nanoseconds since the start. Every
    /// statement reads it, so it needs no lock.
    proven_until: AtomicU64,
}

impl Leadership {
    /// Begins a leadership whose opening entry was just applied.
    pub fn new(runtime: Runtime, opening: Index) -> Arc<Leadership> {
        Arc::new(Leadership {
            opening,
            opened_at: runtime.now(),
            runtime,
            attempts: AtomicU64::new(0),
            proven_until: AtomicU64::new(0),
        })
    }

    /// Returns a later attempt than any before.
    pub(super) fn next_attempt(&self) -> Attempt {
        Attempt {
            opening: self.opening,
            number: self.attempts.fetch_add(1, Ordering::Relaxed) + 1,
        }
    }

    /// Proves leadership at regular intervals. Never returns.
    pub async fn prove(&self, log: Arc<Log>) {
        loop {
            match log.prove_leadership().await {
                Ok(moment) => self.note_proof(moment),
                Err(error) => tracing::debug!(%error, "leadership not proven"),
            }
            self.runtime.sleep(PROOF_EVERY).await;
        }
    }

    fn note_proof(&self, moment: Instant) {
        let until = nanoseconds(moment + PROOF_AGE_MAX);
        self.proven_until.fetch_max(until, Ordering::AcqRel);
    }

    /// Whether the last proof is so recent that no other node can have been elected since.
    fn is_proven(&self) -> bool {
        let until = self.proven_until.load(Ordering::Acquire);
        #[cfg(any(test, feature = "testing"))]
        if until > 0 && pyql_base::runtime::Rule::FreshProof.is_off() {
            return true;
        }
        nanoseconds(self.runtime.now()) < until
    }

    /// Fails with 57P03 unless it is certain that no other leader has acknowledged a change.
    pub async fn confirm(&self, log: &Log) -> Result<()> {
        if self.is_proven() {
            return Ok(());
        }
        Box::pin(self.prove_now(log)).await
    }

    async fn prove_now(&self, log: &Log) -> Result<()> {
        let deadline = self.runtime.now() + CONFIRM_MAX;
        while !self.is_proven() {
            match log.prove_leadership().await {
                Ok(moment) => {
                    self.note_proof(moment);
                    break;
                }
                Err(error) if self.runtime.now() >= deadline => return Err(error),
                Err(_) => log.check_tenure()?,
            }
            self.runtime.sleep(PROOF_EVERY).await;
        }
        Ok(())
    }

    /// The entry with which the leadership began, if leases may be granted now.
    fn may_grant(&self) -> Option<Index> {
        self.is_proven().then_some(self.opening)
    }
}

fn nanoseconds(moment: Instant) -> u64 {
    u64::try_from(moment.elapsed_since_start().as_nanos()).unwrap_or(u64::MAX)
}

impl Replicas {
    /// The entry with which this node's leadership began; `None` if it follows.
    pub(super) fn opening(&self) -> Option<Index> {
        Some(self.leadership.as_ref()?.opening)
    }

    /// Fails with 57P03 unless it is certain that no other leader has acknowledged a write.
    /// Does nothing on a node that follows.
    pub async fn confirm_lead(&self) -> Result<()> {
        match &self.leadership {
            Some(leadership) => leadership.confirm(&self.log).await,
            None => Ok(()),
        }
    }

    /// Makes a strong read of an evaluation that logs nothing. Evaluations need no lease, and see
    /// entries that other replicas still lack. This waits no longer than a write would.
    pub async fn confirm_evaluation(&self) -> Result<()> {
        if !self.leads() {
            return Ok(());
        }
        let written = self.definition().map_or(Index(0), |it| it.last_write);
        let mut stable = self.stable_watch();
        let mut stalled = self.stalled_watch();
        tokio::select! {
        biased;
        _ = stable.wait_for(|stable| *stable >= written) => {}
        // There is no other replica in sync.
        _ = stalled.wait_for(|stalled| *stalled) => {}
        () = self.stopped().cancelled() => return Err(Error::unavailable("this node no longer leads")),
        }
        self.confirm_lead().await
    }

    /// The lease to send with the next delivery, if the replica may have one. `log` is
    /// how far this node has applied the log.
    pub(super) fn grant(&self, member: &Member, log: Index) -> Option<Grant> {
        let opening = self.leadership.as_ref()?.may_grant()?;
        let definition = self.definition()?;
        let on_its_node = member.endpoint.queries() == Queries::OnItsNode;
        if !on_its_node && !self.answers_queries(&definition, member) {
            // It would not use the lease, and its removal would have to wait for
            // the end.
            return None;
        }
        let replica = definition.replicas.get(&member.id)?;
        let damaged = member.damaged.load(Ordering::Relaxed);
        if damaged && definition.in_sync().count() > 1 {
            return None;
        }
        member.update(|status| {
            let position = status.position.as_ref()?;
            let entitled = replica.state == ReplicaState::InSync
                && replica.incarnation == Some(position.incarnation)
                && position.applied >= opening.max(replica.since)
                && status.leaving.is_none();
            let asked = status.lease_request.filter(|_| entitled)?;
            status.lease_granted_at = Some(self.runtime.now());
            Some(Grant {
                asked,
                for_time: LEASE,
                opening,
                log,
                incarnation: Some(position.incarnation),
            })
        })
    }

    /// The time from which a replica that was taken out of sync can no longer
    /// answer strong reads: now if it confirms that, otherwise the latest
    /// possible end of its last lease.
    pub(super) async fn lease_void(&self, member: &Member) -> Instant {
        let revoked = self
            .runtime
            .timeout(REVOKE_WAIT, member.endpoint.revoke())
            .await;
        let now = self.runtime.now();
        if matches!(revoked, Ok(Ok(()))) {
            return now;
        }
        let earlier = self.log.earlier_proofs_end();
        let opened_at = self
            .leadership
            .as_ref()
            .map(|leadership| leadership.opened_at);
        let proven = earlier.or(opened_at).unwrap_or(now);
        match member.status().lease_granted_at {
            Some(granted) if earlier.is_none() => granted + LEASE_MAX,
            Some(granted) => (granted + LEASE_MAX).max(proven + AFTER_PROOF_MAX),
            None => proven + AFTER_PROOF_MAX,
        }
    }

    /// Begins to take out a replica of a node that leaves. Returns whether it is out and has no
    /// lease. Until then it must stay in the catalog, so that any leader's writes wait for it.
    pub fn withdraw(self: &Arc<Self>, id: ReplicaId) -> bool {
        if self
            .replica(id)
            .is_some_and(|it| it.state == ReplicaState::InSync)
        {
            self.start_taking_out(id, "its node is being removed", false);
            return false;
        }
        let is_out = self
            .member(id)
            .is_none_or(|it| it.status().leaving.is_none());
        is_out && !self.may_have_earlier_lease(self.runtime.now())
    }

    /// Whether a replica may still have a lease of an earlier leader.
    pub(super) fn may_have_earlier_lease(&self, now: Instant) -> bool {
        #[cfg(any(test, feature = "testing"))]
        if pyql_base::runtime::Rule::EarlierLease.is_off() {
            return false;
        }
        self.log
            .earlier_proofs_end()
            .is_some_and(|end| now < end + AFTER_PROOF_MAX)
    }
}
