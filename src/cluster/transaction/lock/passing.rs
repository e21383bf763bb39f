//! Passes an updated row on with its lock.
//!
//! Without embedded replicas, the next writer of a contended row would spend a round trip on reading
//! it, while all others wait. It gets the row in the same step as the lock, so no write can come between.

use pyql_types::Row;
use pyql_types::id::SchemaVersion;
use pyql_types::write::Write;

use super::{HeldLocks, LockKey, LockManager, LockTable, Mode, Owner};

/// The number of locks up to which a transaction passes rows on. With more, a round trip hardly matters.
const LOCKS_MAX: usize = 256;

/// A row as a transaction leaves it.
pub struct PassedRow {
    key: LockKey,
    schema: SchemaVersion,
    row: Row,
}

impl LockManager {
    /// Copies the updated rows for whose locks others wait. `writes` must be all of the transaction's.
    pub fn rows_to_pass(
        &self,
        held: &HeldLocks,
        schema: SchemaVersion,
        writes: &[Write],
    ) -> Vec<PassedRow> {
        let HeldLocks::Of(owner) = held else {
            return Vec::new();
        };
        let mut awaited = self.state.lock().awaited_updates(*owner);
        let mut passed = Vec::new();

        // A row of a published table is logged once for each change, and the last counts.
        for write in writes.iter().rev() {
            let (table, changes) = match write {
                Write::Rows { table, changes } if !awaited.is_empty() => (table, changes),
                Write::EndOfStatement => continue,
                // Any other write may change a row without showing the result.
                _ => break,
            };
            for change in changes {
                let key = LockKey::primary(*table, &change.key);
                if let Some(position) = awaited.iter().position(|own| *own == key) {
                    awaited.swap_remove(position);
                    let row = change.after.clone();
                    passed.extend(row.map(|row| PassedRow { key, schema, row }));
                }
            }
        }
        passed
    }

    /// Takes the row that an owner has got with the lock of a key. It is the latest committed row only
    /// until the owner releases that lock, so a caller must also call this before it waits.
    pub fn take_passed(&self, owner: Owner, key: LockKey, schema: SchemaVersion) -> Option<Row> {
        let passed = self.state.lock().owners.get_mut(&owner)?.passed.take()?;
        (passed.key == key && passed.schema == schema).then_some(passed.row)
    }
}

impl LockTable {
    /// The keys for which others wait, and whose rows the owner has updated but not moved or deleted.
    fn awaited_updates(&self, owner: Owner) -> Vec<LockKey> {
        let keys = self.owners.get(&owner).map(|own| &own.keys[..]);
        let is_awaited = |(key, mode): &&(LockKey, Mode)| {
            *mode == Mode::NoKeyUpdate
                && self.slots.get(key).is_some_and(|slot| {
                    !slot.waiters.is_empty() && !slot.modes_of(owner).has(Mode::Update)
                })
        };
        let few = keys.filter(|keys| keys.len() <= LOCKS_MAX);
        let awaited = few.into_iter().flatten().filter(is_awaited);
        awaited.map(|(key, _)| *key).collect()
    }

    /// Gives a row to an owner that has just got its lock, in a mode that excludes all other writers.
    pub(super) fn pass(&mut self, row: PassedRow) {
        let mut holders = self
            .slots
            .get(&row.key)
            .into_iter()
            .flat_map(|slot| &slot.holders);
        let next = holders.find(|(_, modes)| modes.conflicts(Mode::Point));
        if let Some(next) = next.and_then(|(owner, _)| self.owners.get_mut(owner)) {
            next.passed = Some(Box::new(row));
        }
    }
}
