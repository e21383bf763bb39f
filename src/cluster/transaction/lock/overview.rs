//! Reports lock holders and waiters to operators.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use pyql_base::runtime::Instant;
use pyql_types::lock::LockKey;

use super::key::{KeyHash, Owner};
use super::slot::{OwnerLocks, Slot};

/// The maximum number of blockers that are named for a wait. Holders come first.
const BLOCKERS_MAX: usize = 16;

/// The locks of a session and of its transaction.
#[derive(Default)]
pub struct SessionLocks {
    /// The time of the transaction's first lock.
    pub since: Option<Instant>,
    /// The number of locks held. Each mode of a key counts.
    pub locks: usize,
    /// The locked tables, each with the name of a mode in which it is locked.
    pub tables: BTreeSet<(LockKey, &'static str)>,
    /// The lock that the session waits for, if any.
    pub wait: Option<Wait>,
}

/// The wait of a session for a key.
pub struct Wait {
    /// The row, table or advisory lock that is awaited.
    pub key: LockKey,
    /// The name of the mode, if the key is that of a table.
    pub mode: &'static str,
    /// Whether the session itself waits, and not its transaction.
    pub is_advisory: bool,
    /// When the wait began.
    pub since: Instant,
    /// The sessions that hold the key or are ahead in its queue.
    pub blockers: Vec<Owner>,
}

pub(super) fn locks_by_session(
    slots: &HashMap<LockKey, Slot, KeyHash>,
    owners: &HashMap<Owner, OwnerLocks>,
    tables: &[LockKey],
) -> BTreeMap<Owner, SessionLocks> {
    let session = |owner| session_of(owner, owners);
    let mut found = BTreeMap::<Owner, SessionLocks>::new();
    for (owner, holding) in owners {
        if !holding.keys.is_empty() || holding.waits_for.is_some() {
            let session_locks = found.entry(session(*owner)).or_default();
            session_locks.locks += holding.keys.len();
            session_locks.since = session_locks
                .since
                .or(holding.origin.map(|origin| origin.1));
        }
    }
    let awaited: BTreeSet<LockKey> = owners
        .values()
        .filter_map(|owner| owner.waits_for)
        .collect();
    for (key, slot) in awaited.iter().filter_map(|key| slots.get_key_value(key)) {
        for (position, waiter) in slot.waiters.iter().enumerate() {
            found.entry(session(waiter.owner)).or_default().wait = Some(Wait {
                key: *key,
                mode: waiter.mode.name_on_table(),
                is_advisory: session(waiter.owner) == waiter.owner,
                since: waiter.since,
                blockers: blockers(slot, position, owners),
            });
        }
    }
    for (key, slot) in tables.iter().filter_map(|key| slots.get_key_value(key)) {
        for (holder, modes) in &slot.holders {
            let held = modes.all().map(|mode| (*key, mode.name_on_table()));
            found
                .entry(session(*holder))
                .or_default()
                .tables
                .extend(held);
        }
    }
    found
}

/// The sessions that block the waiter at a position in the queue.
pub(super) fn blockers(
    slot: &Slot,
    position: usize,
    owners: &HashMap<Owner, OwnerLocks>,
) -> Vec<Owner> {
    let waiter = &slot.waiters[position];
    let all = slot.blockers(waiter.owner, waiter.mode, position.min(BLOCKERS_MAX));
    let named = all.into_iter().take(BLOCKERS_MAX);
    named.map(|owner| session_of(owner, owners)).collect()
}

pub(super) fn session_of(owner: Owner, owners: &HashMap<Owner, OwnerLocks>) -> Owner {
    let origin = owners.get(&owner).and_then(|holding| holding.origin);
    origin.map_or(owner, |origin| origin.0)
}
