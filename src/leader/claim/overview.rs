//! Who holds claims and who waits for whom, for operators.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use pyql_base::runtime::Instant;
use pyql_types::claim::ClaimKey;

use super::key::{KeyHash, Owner};
use super::slot::{Holding, Slot};

/// The maximum number of blockers that are named for a wait. Holders come first.
const BLOCKERS_MAX: usize = 16;

/// The claims of a session and of its transaction.
#[derive(Default)]
pub struct Claimant {
    /// The time of the transaction's first claim.
    pub since: Option<Instant>,
    pub claims: usize,
    /// With the name of each mode in which they are claimed.
    pub tables: BTreeSet<(ClaimKey, &'static str)>,
    pub wait: Option<Wait>,
}

/// The wait of a session for a key.
pub struct Wait {
    pub key: ClaimKey,
    /// The name of the mode, if the key is that of a table.
    pub mode: &'static str,
    pub is_advisory: bool,
    pub since: Instant,
    /// The sessions that hold the key or are ahead in its queue.
    pub blockers: Vec<Owner>,
}

pub(super) fn claimants(
    slots: &HashMap<ClaimKey, Slot, KeyHash>,
    owners: &HashMap<Owner, Holding>,
    tables: &[ClaimKey],
) -> BTreeMap<Owner, Claimant> {
    let session = |owner| session_of(owner, owners);
    let mut found = BTreeMap::<Owner, Claimant>::new();
    for (owner, holding) in owners {
        if !holding.keys.is_empty() || holding.waits_for.is_some() {
            let claimant = found.entry(session(*owner)).or_default();
            claimant.claims += holding.keys.len();
            claimant.since = claimant.since.or(holding.origin.map(|it| it.1));
        }
    }
    let awaited: BTreeSet<ClaimKey> = owners.values().filter_map(|it| it.waits_for).collect();
    for (key, slot) in awaited.iter().filter_map(|key| slots.get_key_value(key)) {
        for (place, waiter) in slot.waiters.iter().enumerate() {
            found.entry(session(waiter.owner)).or_default().wait = Some(Wait {
                key: *key,
                mode: waiter.mode.name_on_table(),
                is_advisory: session(waiter.owner) == waiter.owner,
                since: waiter.since,
                blockers: blockers(slot, place, owners),
            });
        }
    }
    for (key, slot) in tables.iter().filter_map(|key| slots.get_key_value(key)) {
        for (holder, modes) in &slot.holders {
            let held = modes.all().map(|it| (*key, it.name_on_table()));
            found
                .entry(session(*holder))
                .or_default()
                .tables
                .extend(held);
        }
    }
    found
}

/// The sessions that keep the waiter at a place in the queue from its key.
pub(super) fn blockers(slot: &Slot, place: usize, owners: &HashMap<Owner, Holding>) -> Vec<Owner> {
    let waiter = &slot.waiters[place];
    let all = slot.blockers(waiter.owner, waiter.mode, place.min(BLOCKERS_MAX));
    let named = all.into_iter().take(BLOCKERS_MAX);
    named.map(|it| session_of(it, owners)).collect()
}

fn session_of(owner: Owner, owners: &HashMap<Owner, Holding>) -> Owner {
    let origin = owners.get(&owner).and_then(|it| it.origin);
    origin.map_or(owner, |it| it.0)
}
