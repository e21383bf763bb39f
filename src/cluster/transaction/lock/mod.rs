//! Key locks for open transactions and point writes.
//!
//! The leader keeps locks in memory. A lock covers a key, not a row of a replica. The lock modes
//! of point writes are compatible with each other, so that many writes to the same key can share
//! one batch. Point writes wait only for open transactions, and open transactions wait for point
//! writes.
//!
//! A lock is released once all in-sync replicas have applied the change that it protects. The next
//! owner can therefore read the change on any of them. A statement that reads a row before it
//! locks the key calls [`LockManager::changed_since`] and is evaluated again if the key changed.

mod changed;
mod key;
mod mode;
mod overview;
mod passing;
mod slot;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, HashMap, HashSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use parking_lot::Mutex;
use pyql_base::error::{Error, Result, SqlState};
use pyql_base::runtime::Instant;
use pyql_types::id::Index;
pub use pyql_types::lock::{LockKey, PRIMARY_KEY};
use tokio::sync::{oneshot, watch};

use changed::RecentChanges;
use key::KeyHash;
pub use key::Owner;
pub use mode::Mode;
use mode::Modes;
pub use overview::{SessionLocks, Wait};
pub use passing::PassedRow;
use slot::{LockWaiter, OwnerLocks, Slot};

/// All locks of a data cluster.
#[derive(Default)]
pub struct LockManager {
    state: Mutex<LockTable>,
    owners: AtomicU64,
    blocked: watch::Sender<usize>,
}

#[derive(Default)]
struct LockTable {
    slots: HashMap<LockKey, Slot, KeyHash>,
    owners: HashMap<Owner, OwnerLocks>,
    /// Maps each of a session's two lock owners (its transaction and its advisory locks) to the
    /// other while the other waits. Used for deadlock detection.
    waiting_partners: HashMap<Owner, Owner>,
    changed: RecentChanges,
}

/// What to do if another owner holds the key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Contended {
    /// Join the key's queue.
    Wait,
    /// Fail with 55P03 (NOWAIT).
    Fail,
    /// Leave the key out (SKIP LOCKED).
    Skip,
}

/// The result of acquiring a lock.
#[derive(Debug, PartialEq, Eq)]
pub enum Acquired {
    /// No other owner was in the way.
    AtOnce,
    /// Another owner held the key in the meantime, so data that was read before
    /// may be out of date.
    AfterWaiting,
    /// The key was not locked, because of [`Contended::Skip`].
    Skipped,
}

/// Locks that are released once the outcome of the change is known.
pub enum HeldLocks {
    /// All locks of a transaction.
    Of(Owner),
    /// The locks of a point write that did not have to wait.
    Point(Vec<(LockKey, Mode)>),
}

enum LockAttempt {
    Done,
    Queued(oneshot::Receiver<()>),
    Refused,
}

impl LockManager {
    /// Returns a new owner without locks.
    pub fn new_owner(&self) -> Owner {
        Owner(self.owners.fetch_add(1, Ordering::Relaxed))
    }

    /// The number of owners that wait for a lock, as it changes.
    pub fn blocked(&self) -> watch::Receiver<usize> {
        self.blocked.subscribe()
    }

    /// Locks a key and waits for it if `contended` says so. Fails with 40P01
    /// if waiting would cause a deadlock. Dropping the future leaves the queue.
    pub async fn acquire(
        self: &Arc<Self>,
        owner: Owner,
        key: LockKey,
        mode: Mode,
        contended: Contended,
    ) -> Result<Acquired> {
        self.acquire_beside((owner, None), key, mode, contended)
            .await
    }

    /// Like [`LockManager::acquire`], but deadlock detection assumes that the session's other
    /// owner releases nothing during the wait.
    pub async fn acquire_beside(
        &self,
        (owner, partner): (Owner, Option<Owner>),
        key: LockKey,
        mode: Mode,
        contended: Contended,
    ) -> Result<Acquired> {
        match self.attempt((owner, partner), key, mode, contended)? {
            LockAttempt::Done => Ok(Acquired::AtOnce),
            LockAttempt::Refused if contended == Contended::Skip => Ok(Acquired::Skipped),
            LockAttempt::Refused => Err(Error::new(
                SqlState::LOCK_NOT_AVAILABLE,
                "could not obtain lock on row: another transaction holds it",
            )),
            LockAttempt::Queued(granted) => {
                let queue_guard = QueueGuard {
                    locks: self,
                    owner,
                    partner,
                    key,
                    mode,
                };
                self.blocked.send_modify(|blocked| *blocked += 1);
                let outcome = granted.await;
                self.blocked.send_modify(|blocked| *blocked -= 1);
                // The guard is for a cancelled wait. `grant` has already taken this waiter out of
                // the queue.
                std::mem::forget(queue_guard);
                self.state.lock().unlink(partner);
                outcome.map_err(|_| Error::unavailable("the lock was dropped"))?;
                Ok(Acquired::AfterWaiting)
            }
        }
    }

    /// Locks all keys of a point write if all of them are free; otherwise
    /// locks none and returns `false`.
    pub fn try_acquire_point(&self, keys: &[(LockKey, Mode)]) -> bool {
        let mut state = self.state.lock();
        // All or nothing: these locks have no owner, so deadlock detection could not see a point
        // write that holds some and waits for others.
        if !state.is_free_for_point(keys) {
            return false;
        }
        for (key, mode) in keys {
            state.slots.entry(*key).or_default().count(*mode);
        }
        true
    }

    /// Whether a point write could lock all these keys without waiting.
    pub fn is_free_for_point(&self, keys: &[(LockKey, Mode)]) -> bool {
        self.state.lock().is_free_for_point(keys)
    }

    /// Whether the owner would have to wait for the key in this mode.
    pub fn is_contended(&self, owner: Owner, key: LockKey, mode: Mode) -> bool {
        !self.state.lock().is_free(owner, key, mode)
    }

    /// Whether another transaction has found a row with this key, and has locked it to update it.
    pub fn is_being_updated(&self, owner: Owner, key: LockKey) -> bool {
        let state = self.state.lock();
        let mut holders = state
            .slots
            .get(&key)
            .into_iter()
            .flat_map(|slot| &slot.holders);
        let updating = [Mode::NoKeyUpdate, Mode::ForNoKeyUpdate, Mode::ForUpdate];
        // The holder of `Update` may have inserted the row, which nobody else can see yet.
        holders.any(|(holder, modes)| {
            *holder != owner
                && !modes.has(Mode::Update)
                && updating.iter().any(|mode| modes.has(*mode))
        })
    }

    /// The transactions that have locked a key.
    pub fn holders(&self, key: LockKey) -> Vec<Owner> {
        let state = self.state.lock();
        let holders = state
            .slots
            .get(&key)
            .into_iter()
            .flat_map(|slot| &slot.holders);
        holders.map(|holder| holder.0).collect()
    }

    /// Whether a session or its transaction has locked a key.
    pub fn is_held_in_session(&self, session: Owner, key: LockKey) -> bool {
        let state = self.state.lock();
        let mut holders = state
            .slots
            .get(&key)
            .into_iter()
            .flat_map(|slot| &slot.holders);
        holders.any(|holder| overview::session_of(holder.0, &state.owners) == session)
    }

    /// Locks a key if that needs no waiting.
    pub fn try_acquire(&self, owner: Owner, key: LockKey, mode: Mode) -> bool {
        matches!(
            self.attempt((owner, None), key, mode, Contended::Skip),
            Ok(LockAttempt::Done)
        )
    }

    /// Releases one lock that protects no change, if the owner has it.
    pub fn release_one(&self, owner: Owner, key: LockKey, mode: Mode) {
        self.release_some(owner, &[(key, mode)]);
    }

    /// Releases several locks that protect no change, in linear time.
    pub fn release_some(&self, owner: Owner, locks: &[(LockKey, Mode)]) {
        let mut released: HashMap<LockKey, Modes, KeyHash> = HashMap::default();
        for (key, mode) in locks {
            released.entry(*key).or_default().add(*mode);
        }
        let mut state = self.state.lock();
        if let Some(holding) = state.owners.get_mut(&owner) {
            let stays = |(key, mode): &(LockKey, Mode)| {
                released
                    .get(key)
                    .is_none_or(|modes| modes.0 & Modes::of(*mode).0 == 0)
            };
            holding.keys.retain(stays);
            if holding.keys.is_empty() {
                state.owners.remove(&owner);
            }
        }
        state.drop_modes(owner, locks);
    }

    fn attempt(
        &self,
        (owner, partner): (Owner, Option<Owner>),
        key: LockKey,
        mode: Mode,
        contended: Contended,
    ) -> Result<LockAttempt> {
        let mut state = self.state.lock();
        if state.is_free(owner, key, mode) {
            state.hold((owner, partner), key, mode);
            return Ok(LockAttempt::Done);
        }
        if contended != Contended::Wait {
            return Ok(LockAttempt::Refused);
        }
        state.holding((owner, partner)).waits_for = Some(key);
        // This comes before the search, because a cycle may lead through the session's other owner.
        state
            .waiting_partners
            .extend(partner.map(|partner| (partner, owner)));
        // The request that would close a cycle fails at once, so no timer is needed.
        if state.would_deadlock(owner, key, mode) {
            state.unlink(partner);
            state.owners.entry(owner).or_default().waits_for = None;
            return Err(Error::new(SqlState::DEADLOCK_DETECTED, "deadlock detected")
                .hint("the other transaction goes on; repeat this one"));
        }
        let (sender, receiver) = oneshot::channel();
        let waiter = LockWaiter {
            owner,
            mode,
            granted: sender,
            since: Instant::current(),
        };
        let slot = state.slots.entry(key).or_default();
        let position = slot.position_in_queue(owner);
        slot.waiters.insert(position, waiter);
        Ok(LockAttempt::Queued(receiver))
    }

    /// Releases locks. `written` is the entry that changed the keys locked in
    /// a writing mode, if there is one.
    pub fn release(&self, held: &HeldLocks, written: Option<Index>) {
        self.release_with_rows(held, written, Vec::new());
    }

    /// Like [`LockManager::release`], and gives committed rows to the owners that get their locks.
    pub fn release_with_rows(
        &self,
        held: &HeldLocks,
        written: Option<Index>,
        rows: Vec<PassedRow>,
    ) {
        let mut state = self.state.lock();
        // Without an open snapshot, nobody will ask which keys have changed.
        let written = if state.changed.is_watched() {
            written
        } else {
            None
        };
        match held {
            HeldLocks::Of(owner) => {
                let Some(holding) = state.owners.remove(owner) else {
                    return;
                };
                // The change is recorded under the same mutex as the release, so the next owner
                // cannot miss it.
                if let Some(index) = written {
                    state.changed.remember(index, &holding.keys);
                }
                for (key, _) in holding.keys {
                    state.weaken(*owner, key, Modes::default());
                }
                rows.into_iter().for_each(|row| state.pass(row));
            }
            HeldLocks::Point(keys) => {
                if let Some(index) = written {
                    state.changed.remember(index, keys);
                }
                for (key, mode) in keys {
                    debug_assert!(state.slots.contains_key(key), "a lock is released twice");
                    if let Some(slot) = state.slots.get_mut(key) {
                        slot.uncount(*mode);
                    }
                    state.grant(*key);
                }
            }
        }
    }

    /// Returns the number of locks that the owner has taken, to be passed to
    /// [`LockManager::release_after`].
    pub fn mark(&self, owner: Owner) -> usize {
        let state = self.state.lock();
        state.owners.get(&owner).map_or(0, |held| held.keys.len())
    }

    /// Releases the locks that were taken after a mark, for ROLLBACK TO
    /// SAVEPOINT.
    pub fn release_after(&self, owner: Owner, mark: usize) {
        let mut state = self.state.lock();
        let Some(holding) = state.owners.get_mut(&owner) else {
            return;
        };
        if holding.keys.len() <= mark {
            return;
        }
        let later = holding.keys.split_off(mark);
        // A key may have been locked in a weaker mode before the mark. That lock must stay.
        state.drop_modes(owner, &later);
    }

    /// Records changed keys from now on, for a reader whose snapshot is at
    /// `index` or later.
    pub fn watch_from(self: &Arc<Self>, index: Index) -> ChangeWatch {
        self.state.lock().changed.watch(index);
        ChangeWatch {
            locks: self.clone(),
            index,
        }
    }

    /// Whether an entry after `index` made a change that conflicts with a lock
    /// of the key in this mode. Also true if this is no longer known.
    pub fn changed_since(&self, key: LockKey, mode: Mode, index: Index) -> bool {
        self.state.lock().changed.since(key, mode, index)
    }

    /// Whether no entry after `index` has changed these keys, and no other owner may be changing one.
    pub fn are_unchanged(
        &self,
        owner: Owner,
        mut keys: impl Iterator<Item = LockKey>,
        index: Index,
    ) -> bool {
        let state = self.state.lock();
        keys.all(|key| {
            let slot = state.slots.get(&key);
            slot.is_none_or(|slot| !slot.excludes(owner, Mode::Look))
                && !state.changed.since(key, Mode::Update, index)
        })
    }

    /// Whether an entry after `index` may have written single rows of a table.
    pub fn has_writes_since(&self, table: LockKey, index: Index) -> bool {
        self.state.lock().changed.has_writes_since(table, index)
    }

    /// Whether the owner has locked a key in this mode.
    pub fn holds(&self, owner: Owner, key: LockKey, mode: Mode) -> bool {
        let state = self.state.lock();
        let slot = state.slots.get(&key);
        slot.is_some_and(|slot| slot.modes_of(owner).has(mode))
    }

    /// Returns what each session holds and waits for. Only locks on `tables` are listed
    /// individually.
    pub fn overview(&self, tables: &[LockKey]) -> BTreeMap<Owner, SessionLocks> {
        let state = self.state.lock();
        overview::locks_by_session(&state.slots, &state.owners, tables)
    }

    /// Separates the locks of a transaction from its session, and returns them.
    pub fn detach(&self, owner: Owner) -> Vec<(LockKey, Mode)> {
        let mut state = self.state.lock();
        state
            .owners
            .get_mut(&owner)
            .map_or_else(Vec::new, |holding| {
                holding.origin = None;
                holding.keys.clone()
            })
    }

    /// Returns the sessions that block a session.
    pub fn blockers_of(&self, session: Owner) -> Vec<Owner> {
        let state = self.state.lock();
        let waiter = state.waiting_partners.get(&session).unwrap_or(&session);
        let key = state
            .owners
            .get(waiter)
            .and_then(|holding| holding.waits_for);
        let wait = key.and_then(|key| {
            let slot = state.slots.get(&key)?;
            let position = slot
                .waiters
                .iter()
                .position(|queued| queued.owner == *waiter)?;
            Some(overview::blockers(slot, position, &state.owners))
        });
        wait.unwrap_or_default()
    }

    /// Returns the number of locked keys and the number of transactions that
    /// hold locks.
    pub fn count(&self) -> (usize, usize) {
        let state = self.state.lock();
        (state.slots.len(), state.owners.len())
    }
}

impl LockTable {
    fn unlink(&mut self, partner: Option<Owner>) {
        if let Some(partner) = partner {
            self.waiting_partners.remove(&partner);
        }
    }

    fn is_free(&self, owner: Owner, key: LockKey, mode: Mode) -> bool {
        let slot = self.slots.get(&key);
        slot.is_none_or(|slot| slot.is_free(owner, mode))
    }

    fn is_free_for_point(&self, keys: &[(LockKey, Mode)]) -> bool {
        let taken = |(key, mode): &(LockKey, Mode)| {
            let slot = self.slots.get(key);
            slot.is_some_and(|slot| !slot.is_free_for_point(*mode))
        };
        !keys.iter().any(taken)
    }

    fn holding(&mut self, (owner, partner): (Owner, Option<Owner>)) -> &mut OwnerLocks {
        self.owners.entry(owner).or_insert_with(|| OwnerLocks {
            // A session gets its owner before its transactions do.
            origin: partner
                .filter(|partner| *partner < owner)
                .map(|partner| (partner, Instant::current())),
            ..OwnerLocks::default()
        })
    }

    fn hold(&mut self, owners: (Owner, Option<Owner>), key: LockKey, mode: Mode) {
        let slot = self.slots.entry(key).or_default();
        if slot.hold(owners.0, mode) {
            self.holding(owners).keys.push((key, mode));
        }
    }

    /// Takes these modes from an owner's locks, and leaves their other modes.
    fn drop_modes(&mut self, owner: Owner, locks: &[(LockKey, Mode)]) {
        for (key, mode) in locks {
            let held = self.slots.get(key).map(|slot| slot.modes_of(owner));
            self.weaken(
                owner,
                *key,
                Modes(held.unwrap_or_default().0 & !Modes::of(*mode).0),
            );
        }
    }

    /// Reduces an owner's lock of a key to these modes, and grants the key to
    /// waiting owners where possible.
    fn weaken(&mut self, owner: Owner, key: LockKey, kept: Modes) {
        if let Some(slot) = self.slots.get_mut(&key) {
            slot.weaken(owner, kept);
        }
        self.grant(key);
    }

    /// Grants the key to each waiter that conflicts with no holder and no earlier waiter, as
    /// PostgreSQL does. Deadlock detection relies on this: it knows no other reason to wait.
    fn grant(&mut self, key: LockKey) {
        let Some(slot) = self.slots.get_mut(&key) else {
            return;
        };
        let mut still_waiting = Modes::default();
        let mut position = 0;
        while let Some(&LockWaiter { owner, mode, .. }) = slot.waiters.get(position) {
            // A waiter does not overtake a conflicting waiter, or a stream of shared locks could
            // starve an exclusive lock.
            if still_waiting.conflicts(mode) || slot.excludes(owner, mode) {
                still_waiting.add(mode);
                position += 1;
                continue;
            }
            let Some(waiter) = slot.waiters.remove(position) else {
                break;
            };
            if let Some(holding) = self.owners.get_mut(&owner) {
                holding.waits_for = None;
            }
            // A waiter that has gone must not get the lock.
            if waiter.granted.send(()).is_ok() && slot.hold(owner, mode) {
                self.owners.entry(owner).or_default().keys.push((key, mode));
            }
        }
        if slot.is_empty() {
            debug_assert!(slot.holders.is_empty(), "every holder is counted");
            self.slots.remove(&key);
        }
    }

    /// Whether waiting for the key would cause a deadlock: a cycle of owners
    /// that wait for each other.
    fn would_deadlock(&self, owner: Owner, key: LockKey, mode: Mode) -> bool {
        let Some(slot) = self.slots.get(&key) else {
            return false;
        };
        let mut seen = HashSet::new();
        let mut next = slot.blockers(owner, mode, slot.position_in_queue(owner));
        while let Some(blocker) = next.pop() {
            // A session releases nothing while either of its owners waits, so follow the owner that
            // does.
            let blocker = *self.waiting_partners.get(&blocker).unwrap_or(&blocker);
            if blocker == owner {
                return true;
            }
            if !seen.insert(blocker) {
                continue;
            }
            // An owner that is not waiting can finish, so no cycle leads through it.
            let awaited = self.owners.get(&blocker).and_then(|held| held.waits_for);
            let Some(slot) = awaited.and_then(|awaited| self.slots.get(&awaited)) else {
                continue;
            };
            if let Some(position) = slot.position_of(blocker) {
                next.extend(slot.blockers(blocker, slot.waiters[position].mode, position));
            }
        }
        false
    }
}

/// A position in the queue for a key. Dropping it leaves the queue.
struct QueueGuard<'a> {
    locks: &'a LockManager,
    owner: Owner,
    partner: Option<Owner>,
    key: LockKey,
    mode: Mode,
}

impl Drop for QueueGuard<'_> {
    fn drop(&mut self) {
        self.locks.blocked.send_modify(|blocked| *blocked -= 1);
        let mut state = self.locks.state.lock();
        state.unlink(self.partner);
        if let Some(holding) = state.owners.get_mut(&self.owner) {
            holding.waits_for = None;
        }
        let Some(slot) = state.slots.get_mut(&self.key) else {
            return;
        };
        let owner = self.owner;
        let mode = self.mode;
        slot.waiters
            .retain(|waiter| !(waiter.owner == owner && waiter.mode == mode));
        // Those behind this waiter may have been blocked only by it.
        state.grant(self.key);
    }
}

/// A guard that keeps changed keys recorded while a snapshot is in use.
pub struct ChangeWatch {
    locks: Arc<LockManager>,
    index: Index,
}

impl ChangeWatch {
    /// The log index after which changes are recorded.
    pub fn index(&self) -> Index {
        self.index
    }
}

impl Drop for ChangeWatch {
    fn drop(&mut self) {
        self.locks.state.lock().changed.unwatch(self.index);
    }
}
