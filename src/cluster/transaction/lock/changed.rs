//! Recently changed keys, for statements that read a row before they lock its
//! key.
//!
//! Changes are recorded only while a snapshot is in use.

use std::collections::{BTreeMap, HashMap, VecDeque};

use pyql_types::id::Index;
use pyql_types::lock::LockKey;

use super::key::KeyHash;
use super::mode::Mode;

/// The maximum number of changed keys that are stored. If there are more, the
/// oldest snapshots are invalidated, and their transactions fail with 40001.
const RECENT_KEYS_MAX: usize = 1 << 20;

/// The number of written tables beyond which those that no snapshot asks about are removed.
const TABLES_MAX: usize = 1 << 14;

#[derive(Default)]
pub(super) struct RecentChanges {
    /// The number of snapshots in use, by log index.
    snapshots: BTreeMap<Index, usize>,
    /// The keys that changed after the oldest snapshot, and the entries that
    /// changed them.
    recent: HashMap<LockKey, KeyChange, KeyHash>,
    order: VecDeque<(Index, LockKey)>,
    /// The last entry of a transaction that has locked a table in [`Mode::Intent`].
    tables: HashMap<LockKey, Index, KeyHash>,
    /// For snapshots older than this it is unknown whether a key changed.
    forgotten: Index,
}

/// The last entries that changed the row with a key.
#[derive(Clone, Copy, Default)]
struct KeyChange {
    any: Index,
    /// The last entry that inserted or deleted the key itself.
    of_key: Index,
}

impl RecentChanges {
    pub(super) fn is_watched(&self) -> bool {
        !self.snapshots.is_empty()
    }

    pub(super) fn watch(&mut self, index: Index) {
        *self.snapshots.entry(index).or_default() += 1;
    }

    pub(super) fn unwatch(&mut self, index: Index) {
        debug_assert!(self.snapshots.contains_key(&index), "a watch ends once");
        if let Some(count) = self.snapshots.get_mut(&index) {
            *count -= 1;
            if *count == 0 {
                self.snapshots.remove(&index);
            }
        }
        match self.snapshots.keys().next().copied() {
            Some(oldest) => self.forget(oldest),
            None => {
                self.recent.clear();
                self.order.clear();
                self.tables.clear();
            }
        }
    }

    /// Whether an entry after `index` made a change that conflicts with a lock
    /// in this mode. Also true if this is no longer known.
    pub(super) fn since(&self, key: LockKey, mode: Mode, index: Index) -> bool {
        let Some(change) = self.recent.get(&key) else {
            return index < self.forgotten;
        };
        let changed = match mode {
            // A foreign key needs only the key to exist, so updates of other columns do not matter.
            Mode::KeyShare => change.of_key,
            _ => change.any,
        };
        index < self.forgotten || changed > index
    }

    /// Whether an entry after `index` may have written single rows of a table.
    pub(super) fn has_writes_since(&self, table: LockKey, index: Index) -> bool {
        index < self.forgotten || self.tables.get(&table) > Some(&index)
    }

    pub(super) fn remember(&mut self, index: Index, keys: &[(LockKey, Mode)]) {
        for (table, _) in keys.iter().filter(|(_, mode)| *mode == Mode::Intent) {
            let last = self.tables.entry(*table).or_default();
            *last = index.max(*last);
        }
        for (key, mode) in keys.iter().filter(|(_, mode)| mode.writes()) {
            let change = self.recent.entry(*key).or_default();
            // Point writes share a key, and may release it in another order than that of the log.
            change.any = change.any.max(index);
            if mode.changes_key() {
                change.of_key = change.of_key.max(index);
            }
            self.order.push_back((index, *key));
        }
        // Older snapshots then see every key as changed. That costs a retry, but misses no
        // conflict.
        while self.order.len() > RECENT_KEYS_MAX {
            if let Some((index, _)) = self.order.front() {
                self.forgotten = self.forgotten.max(*index);
                self.forget(self.forgotten);
            }
        }
    }

    /// Removes the changes up to and including an index.
    fn forget(&mut self, upto: Index) {
        if self.tables.len() > TABLES_MAX {
            self.tables.retain(|_, last| *last > upto);
        }
        while let Some((index, key)) = self.order.front().copied() {
            if index > upto {
                break;
            }
            self.order.pop_front();
            // If the key has changed again since, that later change must stay.
            if self
                .recent
                .get(&key)
                .is_some_and(|change| change.any == index)
            {
                self.recent.remove(&key);
            }
        }
    }
}
