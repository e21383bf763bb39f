//! Grants [leases](super::lease) to the replicas of a data cluster, and waits for their end.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use pyql_base::runtime::{Instant, Scaled};
use pyql_catalog::{Replica, ReplicaState};
use pyql_endpoint::{LeaseGrant, QueryMode};
use pyql_types::id::{Index, ReplicaId};

use super::lease::{AFTER_PROOF_MAX, LEASE, LEASE_MAX};
use super::{ReplicaHandle, Replicas};

/// The time that a replica has to confirm that it has given up its lease.
const REVOKE_WAIT: Scaled = Scaled::from_millis(50);

/// The interval between checks whether all members have applied a change.
const CATALOG_POLL: Duration = Duration::from_millis(10);

/// Keeps a replica from getting a lease until it is dropped.
pub struct WithheldLease(Arc<ReplicaHandle>);

impl Drop for WithheldLease {
    fn drop(&mut self) {
        self.0.update(|status| status.leases_withheld -= 1);
    }
}

/// Grants and revokes read leases. Only a leader grants any.
#[derive(Clone, Copy)]
pub struct Leases<'a> {
    pub(super) replicas: &'a Replicas,
}

impl Leases<'_> {
    /// The index of this leader's fencing entry; `None` on a follower.
    pub(super) fn fencing_index(self) -> Option<Index> {
        Some(self.replicas.leadership()?.fencing_index)
    }

    /// The lease to send with the next delivery, if the replica may have one. `log` is
    /// how far this node has applied the log.
    pub(super) fn grant(self, handle: &ReplicaHandle, log: Index) -> Option<LeaseGrant> {
        let replicas = self.replicas;
        // Without a recent proof, another leader may be acknowledging writes that this replica
        // lacks.
        let fencing_index = replicas.leadership()?.may_grant()?;
        let definition = replicas.definition()?;
        let on_its_node = handle.endpoint.queries() == QueryMode::OnItsNode;
        if !on_its_node && !replicas.readers().answers_queries(&definition, handle) {
            // It would not use the lease, and its removal would have to wait for
            // the end.
            return None;
        }
        let replica = definition.replicas.get(&handle.id)?;
        let damaged = handle.damaged.load(Ordering::Relaxed);
        // Other replicas take the reads of a damaged replica. The last replica keeps its lease, or
        // no read would be answered.
        if damaged && definition.in_sync().count() > 1 {
            return None;
        }
        let log = self.log_to_know(handle, log);
        // The check and the time of the grant share one lock. Whoever sets `leaving` or
        // `leases_withheld` thus either prevents this lease or waits for its end.
        handle.update(|status| {
            let position = status.position.as_ref()?;
            // Writes wait only for in-sync replicas, so any other may lack an acknowledged write.
            let entitled = replica.state == ReplicaState::InSync
                // A reopened database may have lost writes, and has not been checked yet.
                && replica.incarnation == Some(position.incarnation)
                // Earlier leaders, and this leader before `since`, did not have to wait for this
                // replica.
                && position.applied >= fencing_index.max(replica.since)
                && status.leaving.is_none()
                && status.leases_withheld == 0;
            if !entitled {
                return None;
            }
            // The replica counts the lease from its own request, so a delayed grant cannot extend
            // it.
            let asked = status.lease_request?;
            status.lease_granted_at = Some(replicas.runtime.now());
            Some(LeaseGrant {
                asked,
                for_time: LEASE.get(),
                fencing_index,
                log,
                incarnation: position.incarnation,
            })
        })
    }

    /// The time from which a replica that was taken out of sync can no longer
    /// answer strong reads: now if it confirms that, otherwise the latest
    /// possible end of its last lease.
    pub(super) async fn revoke(self, handle: &ReplicaHandle) -> Instant {
        let replicas = self.replicas;
        if let Some(replica) = replicas.replica(handle.id) {
            self.outwait_earlier_agent(&replica).await;
        }
        let revoked = replicas
            .runtime
            .timeout(REVOKE_WAIT.get(), handle.endpoint.revoke())
            .await;
        let now = replicas.runtime.now();
        // Only a confirmation ends the lease early. A replica that the leader cannot reach may
        // still answer its own node's clients.
        if matches!(revoked, Ok(Ok(()))) {
            return now;
        }
        let earlier = replicas.log.earlier_proofs_end();
        let opened_at = replicas.leadership().map(|leadership| leadership.opened_at);
        let proven = earlier.or(opened_at).unwrap_or(now);
        match handle.status().lease_granted_at {
            // There is no other node that could have granted a lease.
            Some(granted) if earlier.is_none() => granted + LEASE_MAX.get(),
            // Our grant may never have arrived, so the previous leader's lease can be the later
            // one.
            Some(granted) => (granted + LEASE_MAX.get()).max(proven + AFTER_PROOF_MAX.get()),
            // We granted nothing, but the previous leader may have, for as long as its last proof
            // was valid.
            None => proven + AFTER_PROOF_MAX.get(),
        }
    }

    /// Grants a replica no more leases, and waits until its last one has ended.
    pub async fn withhold(self, id: ReplicaId) -> Option<WithheldLease> {
        let replicas = self.replicas;
        let handle = replicas.handle(id)?;
        handle.update(|status| status.leases_withheld += 1);
        // The guard exists before the first await, so that a cancelled call does not withhold
        // leases for ever.
        let withheld = WithheldLease(handle);
        let expiry = self.revoke(&withheld.0).await;
        let now = replicas.runtime.now();
        if expiry > now {
            replicas.runtime.sleep(expiry.since(now)).await;
        }
        Some(withheld)
    }

    /// Waits until the proxy that has led before can no longer answer reads from a replica. Its agent
    /// hears of neither this leader's writes nor its revocations.
    pub(super) async fn outwait_earlier_agent(self, replica: &Replica) {
        let replicas = self.replicas;
        let now = replicas.runtime.now();
        if replica.follows_leader()
            && self.may_have_earlier_lease(now)
            && let Some(proofs_end) = replicas.log.earlier_proofs_end()
        {
            let leases_end = proofs_end + AFTER_PROOF_MAX.get();
            replicas.runtime.sleep(leases_end.since(now)).await;
        }
    }

    /// Whether a replica may still have a lease of an earlier leader.
    pub(super) fn may_have_earlier_lease(self, now: Instant) -> bool {
        #[cfg(debug_assertions)]
        if pyql_base::runtime::Rule::EarlierLease.is_off() {
            return false;
        }
        self.replicas
            .log
            .earlier_proofs_end()
            .is_some_and(|end| now < end + AFTER_PROOF_MAX.get())
    }

    /// Waits until every member has applied this node's state, or can no longer answer reads.
    pub async fn await_catalog_on_readers(self) {
        let replicas = self.replicas;
        let applied = replicas.log.position().applied;
        let known = async {
            while self.may_read_without(applied) {
                replicas.runtime.sleep(CATALOG_POLL).await;
            }
        };
        // After that, all leases have ended that were granted before the change.
        let _ = replicas.runtime.timeout(LEASE_MAX.get(), known).await;
    }

    /// Whether some node may answer reads of its clients without knowing this entry of
    /// the log.
    fn may_read_without(self, index: Index) -> bool {
        let replicas = self.replicas;
        let handles = replicas.handles.load();
        let now = replicas.runtime.now();
        handles.values().any(|handle| {
            if !replicas.readers().is_read_by_followers(handle) {
                return false;
            }
            let needed = self.log_to_know(handle, index);
            let status = handle.status.lock();
            let granted = status.lease_granted_at;
            let has_lease = granted.is_some_and(|at| now.since(at) <= LEASE_MAX.get())
                || self.may_have_earlier_lease(now);
            // A lease names the entry that the reader's node must have applied. Only an older lease
            // lets that node read with an outdated catalog.
            has_lease && status.log_at_grant < needed
        })
    }

    /// Returns the index that a follower must have applied to read a replica, when the leader has
    /// applied `applied`. Writes do not count for an external replica, which may get them before the
    /// follower does.
    pub(super) fn log_to_know(self, handle: &ReplicaHandle, applied: Index) -> Index {
        match handle.endpoint.queries() {
            QueryMode::FetchRows => self
                .replicas
                .log
                .with_cluster(|cluster| cluster.defined_at.min(applied))
                .unwrap_or(applied),
            _ => applied,
        }
    }
}
