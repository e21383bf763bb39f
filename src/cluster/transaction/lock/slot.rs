//! The holders of one locked key and the queue for it.

use std::collections::VecDeque;

use pyql_base::runtime::Instant;
use pyql_types::lock::LockKey;
use tokio::sync::oneshot;

use super::key::Owner;
use super::mode::{MODES, Mode, Modes};
use super::passing::PassedRow;

/// A locked key.
///
/// `counts` has the number of locks in each mode, so that most checks do not
/// have to go through the holders. Point writes that got their keys without
/// waiting are only counted: they no longer wait for anyone, so deadlock
/// detection does not need their owners.
#[derive(Default)]
pub(super) struct Slot {
    counts: [u32; MODES],
    /// The modes whose count is not zero.
    held: Modes,
    pub(super) holders: Vec<(Owner, Modes)>,
    pub(super) waiters: VecDeque<LockWaiter>,
}

pub(super) struct LockWaiter {
    pub(super) owner: Owner,
    pub(super) mode: Mode,
    pub(super) granted: oneshot::Sender<()>,
    pub(super) since: Instant,
}

impl Slot {
    pub(super) fn is_empty(&self) -> bool {
        self.held.0 == 0 && self.waiters.is_empty()
    }

    /// Whether another owner holds the key in a conflicting mode.
    pub(super) fn excludes(&self, owner: Owner, mode: Mode) -> bool {
        if !self.held.conflicts(mode) {
            return false;
        }
        // An owner's own locks do not count, or it could never upgrade a lock.
        let own = self.modes_of(owner);
        let against = Modes(self.held.0 & mode.conflicting().0);
        let of_own = |number: usize| u32::from(own.0 >> number & 1 == 1);
        against
            .numbers()
            .any(|number| self.counts[number] > of_own(number))
    }

    /// Whether this owner can have the key without waiting. Only an owner that
    /// already holds the key may go before conflicting locks in the queue.
    pub(super) fn is_free(&self, owner: Owner, mode: Mode) -> bool {
        !self.excludes(owner, mode)
            && (self.waiters.is_empty()
                || self.is_held_by(owner)
                || !self
                    .waiters
                    .iter()
                    .any(|waiter| waiter.owner != owner && Modes::of(waiter.mode).conflicts(mode)))
    }

    /// Whether a point write can have the key without waiting.
    pub(super) fn is_free_for_point(&self, mode: Mode) -> bool {
        // Point writes are compatible with each other, so on a hot key they would starve a waiting
        // transaction if they could overtake it.
        let waits = |waiter: &LockWaiter| Modes::of(waiter.mode).conflicts(mode);
        !self.held.conflicts(mode) && !self.waiters.iter().any(waits)
    }

    pub(super) fn modes_of(&self, owner: Owner) -> Modes {
        let own = self.holders.iter().find(|(other, _)| *other == owner);
        own.map_or(Modes::default(), |(_, modes)| *modes)
    }

    pub(super) fn is_held_by(&self, owner: Owner) -> bool {
        self.modes_of(owner).0 != 0
    }

    /// Adds a mode to an owner's lock. Returns `false` if the owner already
    /// had it.
    pub(super) fn hold(&mut self, owner: Owner, mode: Mode) -> bool {
        debug_assert!(
            !self.excludes(owner, mode),
            "two owners hold a key in conflicting modes"
        );
        match self.holders.iter_mut().find(|(other, _)| *other == owner) {
            Some((_, held)) if held.has(mode) => return false,
            Some((_, held)) => held.add(mode),
            None => self.holders.push((owner, Modes::of(mode))),
        }
        self.count(mode);
        true
    }

    /// Adds a lock that has no recorded owner.
    pub(super) fn count(&mut self, mode: Mode) {
        self.counts[mode.number()] += 1;
        self.held.add(mode);
    }

    pub(super) fn uncount(&mut self, mode: Mode) {
        self.uncount_number(mode.number());
    }

    fn uncount_number(&mut self, number: usize) {
        debug_assert!(self.counts[number] > 0, "a lock is released twice");
        self.counts[number] = self.counts[number].saturating_sub(1);
        if self.counts[number] == 0 {
            self.held.0 &= !(1 << number);
        }
    }

    /// Reduces an owner's lock to these modes.
    pub(super) fn weaken(&mut self, owner: Owner, kept: Modes) {
        let Some(position) = self.holders.iter().position(|(other, _)| *other == owner) else {
            return;
        };
        debug_assert!(
            kept.0 & !self.holders[position].1.0 == 0,
            "a release adds no mode"
        );
        let lost = Modes(self.holders[position].1.0 & !kept.0);
        match kept.0 {
            0 => drop(self.holders.swap_remove(position)),
            _ => self.holders[position].1 = kept,
        }
        lost.numbers()
            .for_each(|number| self.uncount_number(number));
    }

    /// Returns the position at which a new lock joins the queue. An owner that
    /// already holds the key goes before owners that do not: otherwise they
    /// would wait for each other.
    pub(super) fn position_in_queue(&self, owner: Owner) -> usize {
        let last = self.waiters.len();
        if last == 0 || !self.is_held_by(owner) {
            return last;
        }
        let holds_nothing = |waiter: &LockWaiter| !self.is_held_by(waiter.owner);
        self.waiters.iter().position(holds_nothing).unwrap_or(last)
    }

    /// Returns the owners that a lock at `position` in the queue has to wait for.
    pub(super) fn blockers(&self, owner: Owner, mode: Mode, position: usize) -> Vec<Owner> {
        let holders = self.holders.iter().filter(|(_, held)| held.conflicts(mode));
        // Locks are granted in order, so a conflicting waiter blocks just as a holder does.
        let ahead = self.waiters.iter().take(position);
        let ahead = ahead.filter(|waiter| Modes::of(waiter.mode).conflicts(mode));
        holders
            .map(|(holder, _)| *holder)
            .chain(ahead.map(|waiter| waiter.owner))
            .filter(|other| *other != owner)
            .collect()
    }

    /// Returns the position of a waiting owner in the queue.
    pub(super) fn position_of(&self, owner: Owner) -> Option<usize> {
        self.waiters.iter().position(|waiter| waiter.owner == owner)
    }
}

/// The locks of an owner, and the key that it waits for.
#[derive(Default)]
pub(super) struct OwnerLocks {
    /// In the order in which they were locked, so that ROLLBACK TO SAVEPOINT
    /// can release the later ones.
    pub(super) keys: Vec<(LockKey, Mode)>,
    pub(super) waits_for: Option<LockKey>,
    /// The row that has come with the last such lock.
    pub(super) passed: Option<Box<PassedRow>>,
    /// For a transaction: the owner that stands for its session, and the time of its first lock.
    pub(super) origin: Option<(Owner, Instant)>,
}
