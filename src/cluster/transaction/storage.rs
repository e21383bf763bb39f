//! The disk space that the data clusters of an owner may still take.
//!
//! The leader measures its own replicas once a second. Between two measurements the sequencers
//! subtract an estimate for each transaction that they admit.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use parking_lot::Mutex;
use pyql_base::error::{Error, Result};
use pyql_catalog::budget::Limit;
use pyql_catalog::{Replica, ReplicaState};
use pyql_plan::constraints::Rules;
use pyql_types::Row;
use pyql_types::id::Index;

/// The remaining storage quota of an owner, which its data clusters share.
pub struct StorageAllowance {
    limit: u64,
    left: AtomicU64,
}

impl StorageAllowance {
    /// Creates the allowance from the owner's limit and current usage, in bytes.
    pub fn new(limit: u64, used: u64) -> Arc<StorageAllowance> {
        let left = AtomicU64::new(limit.saturating_sub(used));
        Arc::new(StorageAllowance { limit, left })
    }

    fn exceeded(&self) -> Error {
        Limit::StorageBytesPerUser.exceeded(self.limit)
    }
}

/// The size of a replica's file after an entry of the log.
#[derive(Clone, Copy, Default)]
pub struct Measurement {
    /// The stable index when the file was measured; 0 if it never was.
    pub at: Index,
    /// The size of the file, including free pages.
    pub file_bytes: u64,
    /// The part of the file that is free pages.
    pub free_bytes: u64,
    /// What prepared transactions will add to the file.
    pub prepared_bytes: u64,
    /// The part of the write-ahead log that open snapshots keep from being reused.
    pub retained_bytes: u64,
    /// Whether this differs from the measurement before. The pages of a large table are freed
    /// for a while after it was dropped.
    pub is_changing: bool,
}

impl Measurement {
    /// Whether the file may have changed since: by a write, or because a replica came into sync.
    /// Other changes of state do not count, since the stable index of an idle data cluster never
    /// reaches them.
    pub fn is_outdated<'a>(
        &self,
        last_write: Index,
        mut replicas: impl Iterator<Item = &'a Replica>,
    ) -> bool {
        self.is_changing
            || last_write > self.at
            || replicas
                .any(|replica| replica.state == ReplicaState::InSync && replica.since > self.at)
    }
}

/// The storage of one data cluster.
#[derive(Default)]
pub struct Storage {
    state: Mutex<StorageState>,
    /// Whether there is a storage limit. It is read for every written row, so it is outside the
    /// mutex.
    is_limited: AtomicBool,
}

#[derive(Default)]
struct StorageState {
    /// The owner's remaining quota; `None` if the owner has no limit.
    allowance: Option<Arc<StorageAllowance>>,
    measured: Measurement,
    /// The estimated bytes of the transactions that the measurement may not include.
    unmeasured: u64,
    /// The part of `unmeasured` that is in the log, and the last write among those entries.
    logged: (Index, u64),
    /// An entry, and the part of `unmeasured` that a measurement after it includes.
    awaited: Option<(Index, u64)>,
}

impl StorageState {
    /// The reusable bytes in the file. Files never shrink, so deleted rows free space only for
    /// their own data cluster.
    fn free_bytes(&self) -> u64 {
        self.measured
            .free_bytes
            .saturating_sub(self.pending_bytes())
    }

    /// The estimated bytes of admitted transactions that are not in the measured file.
    fn pending_bytes(&self) -> u64 {
        self.unmeasured + self.measured.prepared_bytes
    }
}

impl Storage {
    /// The last measurement, without the estimates since.
    pub fn measured(&self) -> Measurement {
        self.state.lock().measured
    }

    /// Whether the size of the file is known. A new leader has not measured it yet.
    pub fn is_measured(&self) -> bool {
        self.measured().at > Index(0)
    }

    /// The bytes of the file once the admitted transactions are applied.
    pub fn used(&self) -> u64 {
        let state = self.state.lock();
        let measured = &state.measured;
        let beyond_free = state.pending_bytes().saturating_sub(measured.free_bytes);
        measured.file_bytes + measured.retained_bytes + beyond_free
    }

    /// Notes that all admitted transactions are in the log or have failed. `last_write` returns the
    /// last entry that has changed the data cluster, or 0 if none has.
    pub fn note_logged(&self, last_write: impl FnOnce() -> Index) {
        let mut state = self.state.lock();
        if state.logged.1 < state.unmeasured {
            state.logged = (last_write(), state.unmeasured);
        }
    }

    /// Called before a measurement. It cannot include transactions that are not yet in the log.
    pub fn await_measurement(&self) {
        let mut state = self.state.lock();
        let logged = state.logged;
        state.awaited.get_or_insert(logged);
    }

    /// Replaces the estimates of the transactions that a measurement includes.
    pub fn record(&self, measured: Measurement) {
        let mut state = self.state.lock();
        state.measured = measured;
        if let Some((_, included)) = state.awaited.take_if(|(entry, _)| *entry <= measured.at) {
            state.unmeasured -= included;
            state.logged.1 -= included;
        }
    }

    /// The owner's remaining quota; `None` if there is no limit.
    pub fn allowance(&self) -> Option<Arc<StorageAllowance>> {
        self.state.lock().allowance.clone()
    }

    /// Replaces the remaining quota. `None` removes the limit.
    pub fn allow(&self, allowance: Option<Arc<StorageAllowance>>) {
        let mut state = self.state.lock();
        self.is_limited
            .store(allowance.is_some(), Ordering::Relaxed);
        state.allowance = allowance;
    }

    /// The bytes that writing a row in place of `old` counts towards the limit. Without a limit
    /// it is 0, since the estimate evaluates the expressions of unique indexes.
    pub fn growth(&self, rules: &Rules, old: Option<&Row>, new: &Row) -> Result<u64> {
        if !self.is_limited.load(Ordering::Relaxed) || rules.table.id.is_temporary() {
            return Ok(0);
        }
        let before = old.map_or(Ok(0), |old| rules.footprint(old))?;
        Ok(rules.footprint(new)?.saturating_sub(before))
    }

    /// The bytes that a transaction may add now; `None` if there is no limit.
    pub fn room(&self) -> Option<u64> {
        if !self.is_limited.load(Ordering::Relaxed) {
            return None;
        }
        let state = self.state.lock();
        let left = state.allowance.as_ref()?.left.load(Ordering::Relaxed);
        Some(left.saturating_add(state.free_bytes()))
    }

    /// Fails with 53400 if this many bytes would exceed the storage limit.
    pub fn check(&self, bytes: u64) -> Result<()> {
        let is_short = self.room().is_some_and(|room| room < bytes);
        match &self.state.lock().allowance {
            Some(allowance) if is_short => Err(allowance.exceeded()),
            _ => Ok(()),
        }
    }

    /// Accounts for a transaction that adds about this many bytes. Fails with 53400 if they would
    /// exceed the storage limit.
    pub fn take(&self, bytes: u64) -> Result<()> {
        let mut state = self.state.lock();
        let Some(allowance) = &state.allowance else {
            return Ok(());
        };
        // Even a write that adds nothing to the file makes the write-ahead log longer.
        if state.measured.retained_bytes > 0 && allowance.left.load(Ordering::Relaxed) == 0 {
            let detail = "An open transaction or cursor keeps old versions of rows on disk.";
            let hint = "End it; pg_stat_activity shows the sessions.";
            return Err(allowance.exceeded().detail(detail).hint(hint));
        }
        let beyond_free = bytes.saturating_sub(state.free_bytes());
        let subtract = |left: u64| left.checked_sub(beyond_free);
        let taken = (allowance.left).try_update(Ordering::Relaxed, Ordering::Relaxed, subtract);
        taken.map_err(|_| allowance.exceeded())?;
        state.unmeasured += bytes;
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use pyql_types::id::{NodeId, ReplicaId};

    use super::*;

    fn insert(storage: &Storage) -> bool {
        storage.take(1000).is_ok()
    }

    fn measured(at: u64, file_bytes: u64, free_bytes: u64) -> Measurement {
        Measurement {
            at: Index(at),
            file_bytes,
            free_bytes,
            ..Measurement::default()
        }
    }

    #[test]
    fn prepared_transactions_take_free_pages_and_then_the_allowance() {
        let storage = Storage::default();
        storage.record(Measurement {
            prepared_bytes: 3000,
            ..measured(1, 5000, 1000)
        });
        assert_eq!(storage.used(), 7000);
        storage.allow(Some(StorageAllowance::new(7500, storage.used())));
        assert!(!insert(&storage));
    }

    #[test]
    fn no_write_is_admitted_while_snapshots_retain_more_than_the_limit() {
        let storage = Storage::default();
        for (retained_bytes, is_admitted) in [(500, true), (2000, false), (0, true)] {
            storage.record(Measurement {
                retained_bytes,
                ..measured(1, 5000, 0)
            });
            storage.allow(Some(StorageAllowance::new(6000, storage.used())));
            assert_eq!(storage.take(0).is_ok(), is_admitted);
        }
    }

    #[test]
    fn only_writes_and_replicas_that_came_into_sync_outdate_a_measurement() {
        let location = pyql_catalog::ReplicaLocation::Embedded(NodeId(1));
        for (last_write, state, since, is_outdated) in [
            (5, ReplicaState::InSync, 5, false),
            (6, ReplicaState::InSync, 5, true),
            (5, ReplicaState::InSync, 6, true),
            (5, ReplicaState::OutOfSync, 6, false),
        ] {
            let replica = Replica {
                id: ReplicaId(1),
                endpoint: uuid::Uuid::nil(),
                engine: location.engine(),
                location: location.clone(),
                state,
                incarnation: None,
                since: Index(since),
                diverged_at: Vec::new(),
                soundness: Default::default(),
                weight: 1,
                reason: None,
            };
            let seen = measured(5, 0, 0).is_outdated(Index(last_write), [&replica].into_iter());
            assert_eq!(seen, is_outdated);
        }
    }

    #[test]
    fn data_clusters_share_the_limit_but_not_their_free_pages() {
        let both = [Storage::default(), Storage::default()];
        both[0].record(measured(1, 5000, 1000));
        let allowance = StorageAllowance::new(6000, 5000);
        for storage in &both {
            storage.allow(Some(allowance.clone()));
        }
        assert!(insert(&both[1]) && !insert(&both[1]));
        assert!(insert(&both[0]) && !insert(&both[0]));
    }

    #[test]
    fn an_estimate_counts_until_a_measurement_includes_its_transaction() {
        let storage = Storage::default();
        storage.allow(Some(StorageAllowance::new(1 << 20, 0)));
        assert!(insert(&storage));
        let estimate = storage.used();
        storage.note_logged(|| Index(5));
        storage.await_measurement();
        storage.record(measured(4, 100, 0));
        assert_eq!(storage.used(), 100 + estimate);
        assert!(insert(&storage));
        storage.note_logged(|| Index(6));
        storage.await_measurement();
        storage.record(measured(5, 700, 0));
        assert_eq!(storage.used(), 700 + estimate);
    }

    #[test]
    fn a_measurement_keeps_the_estimate_of_a_transaction_on_its_way_to_the_log() {
        let storage = Storage::default();
        storage.allow(Some(StorageAllowance::new(1 << 20, 0)));
        assert!(insert(&storage));
        storage.await_measurement();
        storage.record(measured(4, 100, 0));
        assert_eq!(storage.used(), 1100);
    }
}
