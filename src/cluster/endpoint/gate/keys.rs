//! The primary keys that the unstable entries change, so that a read of other rows need not wait.
//!
//! An entry names every row that it changes: the leader has already run cascades and triggers.
//! The keys are hashed only when a read asks, so writes alone cost nothing.
//!
//! Not handled: the keys of schema changes and of transactions in chunks. Their tables wait whole.

use std::collections::{HashSet, VecDeque};
use std::sync::{Arc, OnceLock};

use pyql_catalog::schema::Schema;
use pyql_raft::command::Batch;
use pyql_types::Row;
use pyql_types::id::{Index, TableId};
use pyql_types::lock::LockKey;
use pyql_types::write::Write;

use crate::{Delivery, DeliveryContent};

/// The maximum number of entries that are kept. Only a replica that catches up has more.
const ENTRIES_MAX: usize = 8;

/// All entries that a replica has begun to apply after an index.
pub(super) struct UnstableEntries {
    after: Index,
    entries: VecDeque<Arc<UnstableEntry>>,
}

pub(super) struct UnstableEntry {
    index: Index,
    batch: Arc<Batch>,
    schema: Arc<Schema>,
    /// The changed rows, and the tables in which any row may have changed.
    changed: OnceLock<HashSet<LockKey>>,
}

impl UnstableEntries {
    pub(super) fn after(index: Index) -> UnstableEntries {
        UnstableEntries {
            after: index,
            entries: VecDeque::new(),
        }
    }

    pub(super) fn add(&mut self, entry: &Delivery, schema: &Arc<Schema>) {
        // A delivery may be repeated.
        if entry.index <= self.entries.back().map_or(self.after, |entry| entry.index) {
            return;
        }
        match &entry.content {
            DeliveryContent::Batch(batch)
                if batch.schema == schema.version && self.entries.len() < ENTRIES_MAX =>
            {
                self.entries.push_back(Arc::new(UnstableEntry {
                    index: entry.index,
                    batch: batch.clone(),
                    schema: schema.clone(),
                    changed: OnceLock::new(),
                }));
            }
            _ => *self = UnstableEntries::after(entry.index),
        }
    }

    pub(super) fn forget_up_to(&mut self, stable: Index) {
        while let Some(first) = self.entries.front().filter(|entry| entry.index <= stable) {
            self.after = first.index;
            self.entries.pop_front();
        }
    }

    /// The entries after the stable index; `None` if some of them are not known.
    pub(super) fn since(&self, stable: Index) -> Option<Vec<Arc<UnstableEntry>>> {
        let unstable = self.entries.iter().filter(|entry| entry.index > stable);
        (self.after <= stable).then(|| unstable.cloned().collect())
    }
}

impl UnstableEntry {
    /// Whether the entry may insert, update or delete a row with one of these primary keys.
    pub(super) fn changes(&self, table: TableId, keys: &[Row]) -> bool {
        let changed = self.changed.get_or_init(|| {
            let mut changed = HashSet::new();
            for write in self
                .batch
                .transactions
                .iter()
                .flat_map(|transaction| &transaction.writes)
            {
                if add_keys(write, &self.schema, &mut changed).is_none() {
                    changed.extend(write.tables().iter().map(|table| LockKey::table(*table)));
                }
            }
            changed
        });
        let rows = keys.iter().map(|key| LockKey::primary(table, key));
        rows.chain([LockKey::table(table)])
            .any(|key| changed.contains(&key))
    }
}

/// Adds the old and the new keys of a write's rows. `None` if they are not known.
fn add_keys(write: &Write, schema: &Schema, changed: &mut HashSet<LockKey>) -> Option<()> {
    let table = *write.tables().first()?;
    let positions = schema.table(table)?.key_positions();
    let key_of = |row: &Row| -> Option<Row> {
        positions
            .iter()
            .map(|position| row.get(*position).cloned())
            .collect()
    };
    let mut add = |key: &Row| changed.extend([LockKey::primary(table, key)]);
    match write {
        Write::Insert { rows, .. } => {
            for row in rows {
                add(&key_of(row)?);
            }
        }
        Write::Update { set, .. }
            if set
                .iter()
                .any(|assignment| positions.contains(&assignment.column.into())) =>
        {
            return None;
        }
        Write::Update { key, .. } | Write::Delete { key, .. } => add(key),
        Write::Rows { changes, .. } => {
            for change in changes {
                add(&change.key);
                if let Some(row) = &change.after {
                    add(&key_of(row)?);
                }
            }
        }
        Write::Truncate { .. } | Write::EndOfStatement => return None,
    }
    Some(())
}
