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

use pyql_base::error::Result;
use pyql_base::runtime::{Instant, Runtime, Scaled};
use pyql_endpoint::DeliveryAttempt;
use pyql_raft::{Log, PROOF_AGE_MAX};
use pyql_types::id::Index;

use super::idle::IdleState;

/// The duration of a lease, from the time at which the replica asked for it.
pub const LEASE: Scaled = Scaled::from_millis(500);

/// The time after which a lease has ended by everybody's clock.
pub(crate) const LEASE_MAX: Scaled = LEASE.with_drift();

/// The time after a proof of leadership at which all leases that depend on it have expired.
pub(super) const AFTER_PROOF_MAX: Scaled = LEASE_MAX.plus(PROOF_AGE_MAX.with_drift());

/// The interval at which leadership is proven.
const PROOF_EVERY: Scaled = Scaled::from_millis(60);

/// The timeout for a proof on which the answer to a client depends.
const CONFIRM_MAX: Scaled = Scaled::from_secs(5);

/// When this node's leadership began, and when a majority last confirmed it.
pub struct LeadershipProof {
    runtime: Runtime,
    /// The index of the fencing entry with which the leadership began.
    pub(super) fencing_index: Index,
    /// The time at which the fencing entry was applied.
    pub(super) opened_at: Instant,
    /// The number of deliveries that were sent.
    attempts: AtomicU64,
    /// The time until which the last proof is recent, in nanoseconds since the start. Every
    /// statement reads it, so it needs no lock.
    proven_until: AtomicU64,
}

impl LeadershipProof {
    /// Begins a leadership whose fencing entry was just applied.
    pub fn new(runtime: Runtime, fencing_index: Index) -> Arc<LeadershipProof> {
        Arc::new(LeadershipProof {
            fencing_index,
            opened_at: runtime.now(),
            runtime,
            attempts: AtomicU64::new(0),
            proven_until: AtomicU64::new(0),
        })
    }

    /// Returns a new delivery attempt, ordered after all earlier ones.
    pub(super) fn next_attempt(&self) -> DeliveryAttempt {
        DeliveryAttempt {
            fencing_index: self.fencing_index,
            number: self.attempts.fetch_add(1, Ordering::Relaxed) + 1,
        }
    }

    /// Proves leadership at regular intervals, except while the data cluster is idle. Never returns.
    pub async fn prove(&self, log: &Log, idle: &IdleState) {
        loop {
            // An idle data cluster grants no leases, so a proof would only cost network traffic.
            if idle.is_idle() {
                log.release_memory();
                idle.awake().await;
            }
            match log.prove_leadership().await {
                Ok(time) => self.note_proof(time),
                // Nothing has to be undone: the last proof expires, and then no lease is granted.
                Err(error) => tracing::debug!(%error, "leadership not proven"),
            }
            // All groups of the node ask at the same times, so that their questions share a call.
            let late = nanoseconds(self.runtime.now()) % PROOF_EVERY.get().as_nanos() as u64;
            self.runtime
                .sleep(PROOF_EVERY.get() - Duration::from_nanos(late))
                .await;
        }
    }

    fn note_proof(&self, time: Instant) {
        // The time is counted from the question to the majority, since its answer may be delayed.
        let until = nanoseconds(time + PROOF_AGE_MAX.get());
        // Proofs run concurrently, and an older proof may finish last.
        self.proven_until.fetch_max(until, Ordering::AcqRel);
    }

    /// Whether the last proof is so recent that no other node can have been elected since.
    fn is_proven(&self) -> bool {
        let until = self.proven_until.load(Ordering::Acquire);
        #[cfg(debug_assertions)]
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
        // The rare path is boxed, so that it does not enlarge the future of every statement.
        Box::pin(self.prove_now(log)).await
    }

    async fn prove_now(&self, log: &Log) -> Result<()> {
        let deadline = self.runtime.now() + CONFIRM_MAX.get();
        while !self.is_proven() {
            match log.prove_leadership().await {
                Ok(time) => {
                    self.note_proof(time);
                    // This proof began after the call, so it suffices even if it took too long to
                    // count as recent.
                    break;
                }
                Err(error) if self.runtime.now() >= deadline => return Err(error),
                // A majority may be unreachable only briefly. Retry unless the term is known to be
                // over.
                Err(_) => log.check_leading()?,
            }
            self.runtime.sleep(PROOF_EVERY.get()).await;
        }
        Ok(())
    }

    /// The index of the fencing entry, if leases may be granted now.
    pub(super) fn may_grant(&self) -> Option<Index> {
        self.is_proven().then_some(self.fencing_index)
    }
}

fn nanoseconds(time: Instant) -> u64 {
    u64::try_from(time.elapsed_since_start().as_nanos()).unwrap_or(u64::MAX)
}
