//! Locks on keys, called claims, for open transactions and point writes.
//!
//! The leader keeps claims in memory. A claim locks a key, not a row of a
//! replica. The claim modes of point writes are compatible with each other, so
//! that many writes to the same key can share one batch. Point writes wait only
//! for open transactions, and open transactions wait for point writes.
//!
//! A claim is released once all in-sync replicas have applied the change that
//! it protects. The next owner can therefore read the change on any of them. A
//! statement that reads a row before it claims the key calls
//! [`Claims::changed_since`] and is evaluated again if the key changed.

mod changed;
mod key;
mod mode;
mod overview;
mod slot;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, HashMap, HashSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use parking_lot::Mutex;
use pyql_base::error::{Error, Result, SqlState};
use pyql_base::runtime::Instant;
pub use pyql_types::claim::{ClaimKey, PRIMARY_KEY};
use pyql_types::id::Index;
use tokio::sync::oneshot;

use changed::Changed;
use key::KeyHash;
pub use key::Owner;
pub use mode::Mode;
use mode::Modes;
pub use overview::{Claimant, Wait};
use slot::{Holding, Slot, Waiter};

/// All claims of a data cluster.
#[derive(Default)]
pub struct Claims {
    state: Mutex<State>,
    owners: AtomicU64,
}

#[derive(Default)]
struct State {
    slots: HashMap<ClaimKey, Slot, KeyHash>,
    owners: HashMap<Owner, Holding>,
    /// A session has two owners: one for its transaction and one for its advisory locks.
    /// While one of them waits, this leads from the other to it.
    waiting_partners: HashMap<Owner, Owner>,
    changed: Changed,
}

/// What to do if another owner holds the key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Contended {
    Wait,
    /// Fail with 55P03 (NOWAIT).
    Fail,
    /// Leave the key out (SKIP LOCKED).
    Skip,
}

/// The result of a claim.
#[derive(Debug, PartialEq, Eq)]
pub enum Claimed {
    AtOnce,
    /// Another owner held the key in the meantime, so data that was read before
    /// may be out of date.
    AfterWaiting,
    Skipped,
}

/// Claims that are released once the outcome of the change is known.
pub enum Held {
    /// All claims of a transaction.
    Of(Owner),
    /// The claims of a point write that did not have to wait.
    Point(Vec<(ClaimKey, Mode)>),
}

enum Attempt {
    Done,
    Queued(oneshot::Receiver<()>),
    Refused,
}

impl Claims {
    /// Returns a new owner without claims.
    pub fn new_owner(&self) -> Owner {
        Owner(self.owners.fetch_add(1, Ordering::Relaxed))
    }

    /// Claims a key and waits for it if `contended` says so. Fails with 40P01
    /// if waiting would cause a deadlock. Dropping the future leaves the queue.
    pub async fn claim(
        self: &Arc<Self>,
        owner: Owner,
        key: ClaimKey,
        mode: Mode,
        contended: Contended,
    ) -> Result<Claimed> {
        self.claim_beside((owner, None), key, mode, contended).await
    }

    /// Like [`Claims::claim`] for an owner whose partner releases nothing while it waits.
    pub async fn claim_beside(
        &self,
        (owner, partner): (Owner, Option<Owner>),
        key: ClaimKey,
        mode: Mode,
        contended: Contended,
    ) -> Result<Claimed> {
        match self.attempt((owner, partner), key, mode, contended)? {
            Attempt::Done => Ok(Claimed::AtOnce),
            Attempt::Refused if contended == Contended::Skip => Ok(Claimed::Skipped),
            Attempt::Refused => Err(Error::new(
                SqlState::LOCK_NOT_AVAILABLE,
                "could not obtain lock on row: another transaction holds it",
            )),
            Attempt::Queued(granted) => {
                let place = Place {
                    claims: self,
                    owner,
                    partner,
                    key,
                    mode,
                };
                let outcome = granted.await;
                std::mem::forget(place);
                self.state.lock().unlink(partner);
                outcome.map_err(|_| Error::unavailable("the claim was dropped"))?;
                Ok(Claimed::AfterWaiting)
            }
        }
    }

    /// Claims all keys of a point write if all of them are free; otherwise
    /// claims none and returns `false`.
    pub fn try_claim_point(&self, keys: &[(ClaimKey, Mode)]) -> bool {
        let mut state = self.state.lock();
        if !state.is_free_for_point(keys) {
            return false;
        }
        for (key, mode) in keys {
            state.slots.entry(*key).or_default().count(*mode);
        }
        true
    }

    /// Whether a point write could claim all these keys without waiting.
    pub fn is_free_for_point(&self, keys: &[(ClaimKey, Mode)]) -> bool {
        self.state.lock().is_free_for_point(keys)
    }

    /// Whether the owner would have to wait for the key in this mode.
    pub fn is_contended(&self, owner: Owner, key: ClaimKey, mode: Mode) -> bool {
        !self.state.lock().is_free(owner, key, mode)
    }

    /// Claims a key if that needs no waiting.
    pub fn try_claim(&self, owner: Owner, key: ClaimKey, mode: Mode) -> bool {
        matches!(
            self.attempt((owner, None), key, mode, Contended::Skip),
            Ok(Attempt::Done)
        )
    }

    /// Releases one claim that protects no change, if the owner has it.
    pub fn release_one(&self, owner: Owner, key: ClaimKey, mode: Mode) {
        self.release_some(owner, &[(key, mode)]);
    }

    /// The same for several claims, in a time that grows with their number only once.
    pub fn release_some(&self, owner: Owner, claims: &[(ClaimKey, Mode)]) {
        let mut released: HashMap<ClaimKey, Modes, KeyHash> = HashMap::default();
        for (key, mode) in claims {
            released.entry(*key).or_default().add(*mode);
        }
        let mut state = self.state.lock();
        if let Some(holding) = state.owners.get_mut(&owner) {
            let stays = |(key, mode): &(ClaimKey, Mode)| {
                released
                    .get(key)
                    .is_none_or(|it| it.0 & Modes::of(*mode).0 == 0)
            };
            holding.keys.retain(stays);
            if holding.keys.is_empty() {
                state.owners.remove(&owner);
            }
        }
        for (key, mode) in claims {
            let held = state.slots.get(key).map(|slot| slot.modes_of(owner));
            let left = Modes(held.unwrap_or_default().0 & !Modes::of(*mode).0);
            state.weaken(owner, *key, left);
        }
    }

    fn attempt(
        &self,
        (owner, partner): (Owner, Option<Owner>),
        key: ClaimKey,
        mode: Mode,
        contended: Contended,
    ) -> Result<Attempt> {
        let mut state = self.state.lock();
        if state.is_free(owner, key, mode) {
            state.hold((owner, partner), key, mode);
            return Ok(Attempt::Done);
        }
        if contended != Contended::Wait {
            return Ok(Attempt::Refused);
        }
        state.holding((owner, partner)).waits_for = Some(key);
        state.waiting_partners.extend(partner.map(|it| (it, owner)));
        if state.would_deadlock(owner, key, mode) {
            state.unlink(partner);
            state.owners.entry(owner).or_default().waits_for = None;
            return Err(Error::new(SqlState::DEADLOCK_DETECTED, "deadlock detected")
                .hint("the other transaction goes on; repeat this one"));
        }
        let (sender, receiver) = oneshot::channel();
        let waiter = Waiter {
            owner,
            mode,
            granted: sender,
            since: Instant::current(),
        };
        let slot = state.slots.entry(key).or_default();
        let place = slot.place_in_queue(owner);
        slot.waiters.insert(place, waiter);
        Ok(Attempt::Queued(receiver))
    }

    /// Releases claims. `written` is the entry that changed the keys claimed in
    /// a writing mode, if there is one.
    pub fn release(&self, held: &Held, written: Option<Index>) {
        let mut state = self.state.lock();
        let written = written.filter(|_| state.changed.is_watched());
        match held {
            Held::Of(owner) => {
                let Some(holding) = state.owners.remove(owner) else {
                    return;
                };
                if let Some(index) = written {
                    state.changed.remember(index, &holding.keys);
                }
                for (key, _) in holding.keys {
                    state.weaken(*owner, key, Modes::default());
                }
            }
            Held::Point(keys) => {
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

    /// Returns the number of claims that the owner has taken, to be passed to
    /// [`Claims::release_after`].
    pub fn mark(&self, owner: Owner) -> usize {
        let state = self.state.lock();
        state.owners.get(&owner).map_or(0, |held| held.keys.len())
    }

    /// Releases the claims that were taken after a mark, for ROLLBACK TO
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
        let mut kept: HashMap<ClaimKey, Modes, KeyHash> = HashMap::default();
        for (key, mode) in &holding.keys {
            kept.entry(*key).or_default().add(*mode);
        }
        let later: HashSet<ClaimKey> = later.into_iter().map(|(key, _)| key).collect();
        for key in later {
            let modes = kept.get(&key).copied().unwrap_or_default();
            state.weaken(owner, key, modes);
        }
    }

    /// Records changed keys from now on, for a reader whose snapshot is at
    /// `index` or later.
    pub fn watch_from(self: &Arc<Self>, index: Index) -> Watch {
        self.state.lock().changed.watch(index);
        Watch {
            claims: self.clone(),
            index,
        }
    }

    /// Whether an entry after `index` made a change that conflicts with a claim
    /// of the key in this mode. Also true if this is no longer known.
    pub fn changed_since(&self, key: ClaimKey, mode: Mode, index: Index) -> bool {
        self.state.lock().changed.since(key, mode, index)
    }

    /// Returns what each session holds and waits for. Of its claims, those on `tables` are named.
    pub fn overview(&self, tables: &[ClaimKey]) -> BTreeMap<Owner, Claimant> {
        let state = self.state.lock();
        overview::claimants(&state.slots, &state.owners, tables)
    }

    /// Separates the claims of a transaction from its session, and returns them.
    pub fn detach(&self, owner: Owner) -> Vec<(ClaimKey, Mode)> {
        let mut state = self.state.lock();
        state
            .owners
            .get_mut(&owner)
            .map_or_else(Vec::new, |holding| {
                holding.origin = None;
                holding.keys.clone()
            })
    }

    /// Returns the sessions for which one waits.
    pub fn blockers_of(&self, session: Owner) -> Vec<Owner> {
        let state = self.state.lock();
        let waiter = state.waiting_partners.get(&session).unwrap_or(&session);
        let key = state.owners.get(waiter).and_then(|it| it.waits_for);
        let wait = key.and_then(|key| {
            let slot = state.slots.get(&key)?;
            let place = slot.waiters.iter().position(|it| it.owner == *waiter)?;
            Some(overview::blockers(slot, place, &state.owners))
        });
        wait.unwrap_or_default()
    }

    /// Returns the number of claimed keys and the number of transactions that
    /// hold claims.
    pub fn count(&self) -> (usize, usize) {
        let state = self.state.lock();
        (state.slots.len(), state.owners.len())
    }
}

impl State {
    fn unlink(&mut self, partner: Option<Owner>) {
        if let Some(partner) = partner {
            self.waiting_partners.remove(&partner);
        }
    }

    fn is_free(&self, owner: Owner, key: ClaimKey, mode: Mode) -> bool {
        let slot = self.slots.get(&key);
        slot.is_none_or(|slot| slot.is_free(owner, mode))
    }

    fn is_free_for_point(&self, keys: &[(ClaimKey, Mode)]) -> bool {
        let taken = |(key, mode): &(ClaimKey, Mode)| {
            let slot = self.slots.get(key);
            slot.is_some_and(|slot| !slot.is_free_for_point(*mode))
        };
        !keys.iter().any(taken)
    }

    fn holding(&mut self, (owner, partner): (Owner, Option<Owner>)) -> &mut Holding {
        self.owners.entry(owner).or_insert_with(|| Holding {
            // A session gets its owner before its transactions do.
            origin: partner
                .filter(|it| *it < owner)
                .map(|it| (it, Instant::current())),
            ..Holding::default()
        })
    }

    fn hold(&mut self, owners: (Owner, Option<Owner>), key: ClaimKey, mode: Mode) {
        let slot = self.slots.entry(key).or_default();
        if slot.hold(owners.0, mode) {
            self.holding(owners).keys.push((key, mode));
        }
    }

    /// Reduces an owner's claim of a key to these modes, and grants the key to
    /// waiting owners where possible.
    fn weaken(&mut self, owner: Owner, key: ClaimKey, kept: Modes) {
        if let Some(slot) = self.slots.get_mut(&key) {
            slot.weaken(owner, kept);
        }
        self.grant(key);
    }

    /// Grants the key to waiting owners in order, until one conflicts with the
    /// current holders.
    fn grant(&mut self, key: ClaimKey) {
        let Some(slot) = self.slots.get_mut(&key) else {
            return;
        };
        while let Some(first) = slot.waiters.front() {
            let owner = first.owner;
            let mode = first.mode;
            if slot.excludes(owner, mode) {
                return;
            }
            let Some(waiter) = slot.waiters.pop_front() else {
                break;
            };
            if let Some(holding) = self.owners.get_mut(&owner) {
                holding.waits_for = None;
            }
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
    fn would_deadlock(&self, owner: Owner, key: ClaimKey, mode: Mode) -> bool {
        let Some(slot) = self.slots.get(&key) else {
            return false;
        };
        let mut seen = HashSet::new();
        let mut next = slot.blockers(owner, mode, slot.place_in_queue(owner));
        while let Some(blocker) = next.pop() {
            let blocker = *self.waiting_partners.get(&blocker).unwrap_or(&blocker);
            if blocker == owner {
                return true;
            }
            if !seen.insert(blocker) {
                continue;
            }
            let awaited = self.owners.get(&blocker).and_then(|held| held.waits_for);
            let Some(slot) = awaited.and_then(|awaited| self.slots.get(&awaited)) else {
                continue;
            };
            if let Some(place) = slot.place_of(blocker) {
                next.extend(slot.blockers(blocker, slot.waiters[place].mode, place));
            }
        }
        false
    }
}

/// A position in the queue for a key. Dropping it leaves the queue.
struct Place<'a> {
    claims: &'a Claims,
    owner: Owner,
    partner: Option<Owner>,
    key: ClaimKey,
    mode: Mode,
}

impl Drop for Place<'_> {
    fn drop(&mut self) {
        let mut state = self.claims.state.lock();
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
        state.grant(self.key);
    }
}

/// Keeps recording changed keys while a snapshot is in use.
pub struct Watch {
    claims: Arc<Claims>,
    index: Index,
}

impl Watch {
    pub fn index(&self) -> Index {
        self.index
    }
}

impl Drop for Watch {
    fn drop(&mut self) {
        self.claims.state.lock().changed.unwatch(self.index);
    }
}
