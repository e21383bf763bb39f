//! The advisory locks of a data cluster. They share the wait queues and deadlock detection with
//! row locks. This file counts how often each was taken.

use std::collections::BTreeMap;
use std::sync::Arc;

use parking_lot::Mutex;
use pyql_base::error::{Error, Result, SqlState};
use pyql_expression::effects::AdvisoryLock;
use pyql_types::Value;
use pyql_types::id::{ObjectId, TableId};
use pyql_types::signal::HeldLock;

use crate::lock::{Contended, HeldLocks, LockKey, LockManager, Mode, Owner};

/// The maximum number of different locks of a session. PostgreSQL has by default room
/// for about as many in all sessions together.
const LOCKS_MAX: usize = 10_000;

/// Which session holds which advisory locks, and how many times.
pub struct AdvisoryLocks {
    locks: Arc<LockManager>,
    holders: Mutex<BTreeMap<Owner, AdvisoryHolder>>,
    /// The lock owners of the previous leader's sessions that have not reconnected yet.
    absent: Mutex<BTreeMap<u64, Owner>>,
}

#[derive(Default)]
struct AdvisoryHolder {
    process: i32,
    counts: BTreeMap<AdvisoryLock, u64>,
    awaited: Option<AdvisoryLock>,
}

impl AdvisoryLocks {
    /// Uses the manager of the row locks, so that deadlocks between both kinds are found.
    pub fn new(locks: Arc<LockManager>) -> AdvisoryLocks {
        AdvisoryLocks {
            locks,
            holders: Mutex::default(),
            absent: Mutex::default(),
        }
    }

    /// Acquires a lock, possibly again, and returns the owner's hold count, or 0 if it would have
    /// to wait. A transaction-level lock is released at once regardless of its count.
    pub fn try_lock(&self, owner: Owner, process: i32, lock: AdvisoryLock) -> Result<u64> {
        let mut holders = self.holders.lock();
        let holder = holders.entry(owner).or_default();
        (holder.process, holder.awaited) = (process, None);
        if holder.counts.len() >= LOCKS_MAX && !holder.counts.contains_key(&lock) {
            let message = format!("a session has at most {LOCKS_MAX} advisory locks");
            return Err(Error::new(SqlState::OUT_OF_MEMORY, message));
        }
        if !self.locks.try_acquire(owner, key(lock), mode(lock)) {
            return Ok(0);
        }
        let count = holder.counts.entry(lock).or_default();
        *count += 1;
        Ok(*count)
    }

    /// Waits until [`AdvisoryLocks::try_lock`], which has failed, is certain to succeed. The
    /// caller must then call that, or else [`AdvisoryLocks::give_up`].
    pub async fn wait(
        &self,
        owner: Owner,
        transaction: Option<Owner>,
        lock: AdvisoryLock,
    ) -> Result<()> {
        self.holders.lock().entry(owner).or_default().awaited = Some(lock);
        let acquired =
            self.locks
                .acquire_beside((owner, transaction), key(lock), mode(lock), Contended::Wait);
        acquired.await.map(drop)
    }

    /// Ends a wait. The lock may have been granted at the last moment.
    pub fn give_up(&self, owner: Owner) {
        if let Some(lock) = self
            .holders
            .lock()
            .get_mut(&owner)
            .and_then(|holder| holder.awaited.take())
        {
            self.locks.release_one(owner, key(lock), mode(lock));
        }
    }

    /// Releases a lock once. Returns whether the owner had it.
    pub fn unlock(&self, owner: Owner, lock: AdvisoryLock) -> bool {
        let mut holders = self.holders.lock();
        let holder = holders.entry(owner).or_default();
        match holder.counts.get_mut(&lock) {
            None => return false,
            Some(count) if *count > 1 && !lock.is_of_transaction => *count -= 1,
            Some(_) => self.remove(owner, holder, vec![lock]),
        }
        true
    }

    /// Releases the locks of a session, but not those of its transaction.
    pub fn unlock_all(&self, owner: Owner) {
        if let Some(holder) = self.holders.lock().get_mut(&owner) {
            let locks = holder
                .counts
                .keys()
                .filter(|lock| !lock.is_of_transaction)
                .copied()
                .collect();
            self.remove(owner, holder, locks);
        }
    }

    /// Releases locks of a transaction.
    pub fn unlock_each(&self, owner: Owner, locks: Vec<AdvisoryLock>) {
        if let Some(holder) = self.holders.lock().get_mut(&owner) {
            self.remove(owner, holder, locks);
        }
    }

    /// Returns at most `count_max` of a session's session-level locks.
    pub fn held(&self, owner: Owner, count_max: usize) -> Vec<HeldLock> {
        let holders = self.holders.lock();
        let all = holders
            .get(&owner)
            .into_iter()
            .flat_map(|holder| &holder.counts);
        let held = all
            .filter(|(lock, _)| !lock.is_of_transaction)
            .take(count_max);
        held.map(|(lock, count)| HeldLock {
            key: lock.key,
            is_pair: lock.is_pair,
            is_shared: lock.is_shared,
            count: *count,
        })
        .collect()
    }

    /// Reacquires the locks of a previous leader's session, as far as they are free.
    pub fn restore(&self, session: u64, process: i32, held: &[HeldLock]) {
        let owner = self.locks.new_owner();
        let counts = counts(held)
            .filter(|(lock, _)| self.locks.try_acquire(owner, key(*lock), mode(*lock)))
            .collect();
        self.holders.lock().insert(
            owner,
            AdvisoryHolder {
                process,
                counts,
                awaited: None,
            },
        );
        self.absent.lock().insert(session, owner);
    }

    /// Removes and returns the owner of the locks that were restored for a session.
    pub fn take_absent(&self, session: u64) -> Option<Owner> {
        self.absent.lock().remove(&session)
    }

    /// Releases all locks except those reported to the client. Returns `false` if one of these is
    /// missing.
    pub fn return_to(&self, owner: Owner, told: &[HeldLock]) -> bool {
        let mut holders = self.holders.lock();
        let told = counts(told).collect::<BTreeMap<_, _>>();
        let holder = holders.entry(owner).or_default();
        let untold = holder
            .counts
            .keys()
            .filter(|lock| !told.contains_key(lock))
            .copied()
            .collect();
        self.remove(owner, holder, untold);
        let has_all = holder.counts.len() == told.len();
        if has_all {
            holder.counts = told;
        }
        has_all
    }

    /// Releases all locks of a session that ends.
    pub fn leave(&self, owner: Owner) {
        if self.holders.lock().remove(&owner).is_some() {
            self.locks.release(&HeldLocks::Of(owner), None);
        }
    }

    /// Lists each lock with the process id of its session, and whether it is granted or awaited.
    /// As in `pg_locks`, transaction-level locks look like session-level locks.
    pub fn list(&self) -> Vec<(i32, AdvisoryLock, bool)> {
        let mut all = Vec::new();
        for holder in self.holders.lock().values() {
            for lock in holder.counts.keys().chain(&holder.awaited) {
                let shown = AdvisoryLock {
                    is_of_transaction: false,
                    ..*lock
                };
                all.push((holder.process, shown, holder.awaited != Some(*lock)));
            }
        }
        all
    }

    fn remove(&self, owner: Owner, holder: &mut AdvisoryHolder, locks: Vec<AdvisoryLock>) {
        let mut released = Vec::new();
        for lock in locks {
            let twin = AdvisoryLock {
                is_of_transaction: !lock.is_of_transaction,
                ..lock
            };
            // The session and its transaction share one lock in the lock manager, which stays until
            // both have released it.
            if holder.counts.remove(&lock).is_some() && !holder.counts.contains_key(&twin) {
                released.push((key(lock), mode(lock)));
            }
        }
        self.locks.release_some(owner, &released);
    }
}

/// The lock key of an advisory lock. It belongs to table 0, which does not exist.
fn key(lock: AdvisoryLock) -> LockKey {
    LockKey::of(
        TableId(0),
        ObjectId(lock.is_pair.into()),
        &[Value::Int(lock.key)],
    )
}

fn mode(lock: AdvisoryLock) -> Mode {
    if lock.is_shared {
        Mode::Share
    } else {
        Mode::ForUpdate
    }
}

fn counts(held: &[HeldLock]) -> impl Iterator<Item = (AdvisoryLock, u64)> {
    held.iter().map(|lock| {
        (
            AdvisoryLock {
                key: lock.key,
                is_pair: lock.is_pair,
                is_shared: lock.is_shared,
                is_of_transaction: false,
            },
            lock.count,
        )
    })
}
