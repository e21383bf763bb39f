//! The locks of one transaction.

use std::collections::BTreeSet;

use pyql_types::id::TableId;

use super::KeptRows;
use crate::lock::{HeldLocks, LockManager, Mode, Owner};

/// A transaction's identity in the [`LockManager`], and the tables that it has locked as a whole.
pub struct TransactionLocks {
    owner: Owner,
    tables: TableLocks,
    /// Whether a commit or a prepared transaction releases the locks.
    is_transferred: bool,
    /// The rows that the locks protect.
    pub kept: KeptRows,
}

/// The tables that a transaction has locked as a whole, so that it does not
/// have to lock their keys.
#[derive(Clone, Debug, Default)]
struct TableLocks {
    /// Tables in which the transaction may write any row.
    exclusive: BTreeSet<TableId>,
    /// Tables in which no other transaction may write.
    shared: BTreeSet<TableId>,
}

/// An earlier state of [`TransactionLocks`].
pub struct LocksMark {
    count: usize,
    tables: TableLocks,
}

impl TransactionLocks {
    /// Begins without locks. Later calls must pass the same `manager`.
    pub fn new(manager: &LockManager) -> TransactionLocks {
        TransactionLocks {
            owner: manager.new_owner(),
            tables: TableLocks::default(),
            is_transferred: false,
            kept: KeptRows::default(),
        }
    }

    /// The owner under which the transaction acquires locks.
    pub fn owner(&self) -> Owner {
        self.owner
    }

    /// Whether the lock of the whole table makes the lock of one of its keys
    /// unnecessary.
    pub fn covers(&self, table: TableId, mode: Mode) -> bool {
        let shared = mode == Mode::KeyShare && self.tables.shared.contains(&table);
        shared || self.tables.exclusive.contains(&table)
    }

    /// Whether the transaction may write any row of a table without locking its key.
    pub fn has_exclusive(&self, table: TableId) -> bool {
        self.tables.exclusive.contains(&table)
    }

    /// Whether no other transaction can write to a table.
    pub fn blocks_writers(&self, table: TableId) -> bool {
        self.tables.shared.contains(&table) || self.has_exclusive(table)
    }

    /// Records that a table was locked in [`Mode::Update`].
    pub fn note_exclusive(&mut self, table: TableId) {
        self.tables.exclusive.insert(table);
    }

    /// Records that a table was locked in [`Mode::Share`].
    pub fn note_shared(&mut self, table: TableId) {
        self.tables.shared.insert(table);
    }

    /// Returns a mark for [`Self::undo_to`].
    pub fn mark(&self, manager: &LockManager) -> LocksMark {
        LocksMark {
            count: manager.mark(self.owner),
            tables: self.tables.clone(),
        }
    }

    /// Releases the locks that were taken after a mark.
    pub fn undo_to(&mut self, mark: &LocksMark, manager: &LockManager) {
        self.tables = mark.tables.clone();
        self.kept = KeptRows::default();
        manager.release_after(self.owner, mark.count);
    }

    /// Makes the caller responsible for releasing the locks, and returns their owner.
    pub fn transfer(&mut self) -> Owner {
        self.is_transferred = true;
        self.owner
    }

    /// Releases all locks, unless they were transferred.
    pub fn release(&self, manager: &LockManager) {
        // A submitted write may still be applied after its client has gone. Until then the next owner
        // of a lock would read the old row.
        if !self.is_transferred {
            manager.release(&HeldLocks::Of(self.owner), None);
        }
    }
}
