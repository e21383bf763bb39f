//! The advisory locks of a data cluster. They are claims, so they share the queues and the
//! detection of deadlocks with row locks. This file counts how often each was taken.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use parking_lot::Mutex;

use super::claim::{ClaimKey, Claims, Contended, Held, Mode, Owner};
use crate::error::{Error, Result, SqlState};
use crate::plan::effects::AdvisoryLock;
use crate::system::LockView;
use crate::types::Value;
use crate::types::id::{ObjectId, TableId};

/// The maximum number of different locks of a session. PostgreSQL has by default room
/// for about as many in all sessions together.
const LOCKS_MAX: usize = 10_000;

pub struct AdvisoryLocks {
    claims: Arc<Claims>,
    holders: Mutex<BTreeMap<Owner, Holder>>,
}

#[derive(Default)]
struct Holder {
    process: i32,
    counts: BTreeMap<AdvisoryLock, u64>,
    awaited: Option<AdvisoryLock>,
}

impl AdvisoryLocks {
    pub fn new(claims: Arc<Claims>) -> AdvisoryLocks {
        AdvisoryLocks {
            claims,
            holders: Mutex::default(),
        }
    }

    /// Takes a lock once more and returns how often the owner has it: 0 if it would have
    /// to wait. A lock of a transaction ends at once, however often it was taken.
    pub fn try_lock(&self, owner: Owner, process: i32, lock: AdvisoryLock) -> Result<u64> {
        let mut holders = self.holders.lock();
        let holder = holders.entry(owner).or_default();
        (holder.process, holder.awaited) = (process, None);
        if holder.counts.len() >= LOCKS_MAX && !holder.counts.contains_key(&lock) {
            let message = format!("a session has at most {LOCKS_MAX} advisory locks");
            return Err(Error::new(SqlState::OUT_OF_MEMORY, message));
        }
        if !self.claims.try_claim(owner, key(lock), mode(lock)) {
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
        let claim =
            self.claims
                .claim_beside((owner, transaction), key(lock), mode(lock), Contended::Wait);
        claim.await.map(drop)
    }

    /// Ends a wait. The lock may have been granted at the last moment.
    pub fn give_up(&self, owner: Owner) {
        if let Some(lock) = self
            .holders
            .lock()
            .get_mut(&owner)
            .and_then(|it| it.awaited.take())
        {
            self.claims.release_one(owner, key(lock), mode(lock));
        }
    }

    /// Releases a lock once. Returns whether the owner had it.
    pub fn unlock(&self, owner: Owner, lock: AdvisoryLock) -> bool {
        let mut holders = self.holders.lock();
        let holder = holders.entry(owner).or_default();
        match holder.counts.get_mut(&lock) {
            None => return false,
            Some(count) if *count > 1 && !lock.is_of_transaction => *count -= 1,
            Some(_) => self.remove(owner, holder, lock),
        }
        true
    }

    /// Releases the locks of a session, but not those of its transaction.
    pub fn unlock_all(&self, owner: Owner) {
        if let Some(holder) = self.holders.lock().get_mut(&owner) {
            for lock in holder
                .counts
                .clone()
                .into_keys()
                .filter(|it| !it.is_of_transaction)
            {
                self.remove(owner, holder, lock);
            }
        }
    }

    /// Whether a session has a lock that outlasts its transaction.
    pub fn has_session_lock(&self, owner: Owner) -> bool {
        self.holders
            .lock()
            .get(&owner)
            .is_some_and(|it| it.counts.keys().any(|lock| !lock.is_of_transaction))
    }

    /// Releases everything of a session that ends.
    pub fn leave(&self, owner: Owner) {
        if self.holders.lock().remove(&owner).is_some() {
            self.claims.release(&Held::Of(owner), None);
        }
    }

    /// The locks for `pg_locks`, which does not show when they end.
    pub fn views(&self) -> BTreeSet<LockView> {
        let mut views = BTreeSet::new();
        for holder in self.holders.lock().values() {
            views.extend(
                holder
                    .counts
                    .keys()
                    .chain(&holder.awaited)
                    .map(|lock| LockView {
                        process: holder.process,
                        lock: AdvisoryLock {
                            is_of_transaction: false,
                            ..*lock
                        },
                        is_granted: holder.awaited != Some(*lock),
                    }),
            );
        }
        views
    }

    fn remove(&self, owner: Owner, holder: &mut Holder, lock: AdvisoryLock) {
        holder.counts.remove(&lock);
        let twin = AdvisoryLock {
            is_of_transaction: !lock.is_of_transaction,
            ..lock
        };
        if !holder.counts.contains_key(&twin) {
            self.claims.release_one(owner, key(lock), mode(lock));
        }
    }
}

/// A key of the table 0, which does not exist.
fn key(lock: AdvisoryLock) -> ClaimKey {
    ClaimKey::of(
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
