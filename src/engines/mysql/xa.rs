//! The changes of prepared XA transactions, which the binary log has before their commit.
//!
//! They are only in memory. If a commit comes for a transaction that is not known, the tables are
//! imported again.

use std::collections::{BTreeSet, HashMap};

use pyql_engine::source::message::Change;
use pyql_types::id::TableId;

/// The maximum size in bytes of all changes that wait for their commit.
pub(crate) const WAITING_BYTES_MAX: usize = 256 << 20;

/// The transactions by their ids, as statements print these.
#[derive(Default)]
pub(crate) struct PreparedTransactions(HashMap<String, Prepared>);

struct Prepared {
    /// The tables that were followed when it was read.
    tables: BTreeSet<TableId>,
    changes: Vec<Change>,
    bytes: usize,
    /// The offset after its commit or rollback. The stream may be read again until the log has that.
    ended: Option<u64>,
}

impl PreparedTransactions {
    /// Remembers a transaction if there is room, and forgets those that have ended before `logged`.
    pub(crate) fn prepare(
        &mut self,
        id: String,
        tables: &BTreeSet<TableId>,
        changes: Vec<Change>,
        logged: u64,
    ) {
        self.0.retain(|other, transaction| {
            *other != id && transaction.ended.is_none_or(|ended| ended > logged)
        });
        let bytes = changes.iter().map(Change::bytes).sum::<usize>() + id.len() + 4 * tables.len();
        if self
            .0
            .values()
            .map(|transaction| transaction.bytes)
            .sum::<usize>()
            + bytes
            <= WAITING_BYTES_MAX
        {
            self.0.insert(
                id,
                Prepared {
                    tables: tables.clone(),
                    changes,
                    bytes,
                    ended: None,
                },
            );
        }
    }

    /// The ids of the transactions that have written to followed tables, and have not ended.
    pub(crate) fn waiting(&self) -> Vec<String> {
        let waiting = self.0.iter().filter(|(_, transaction)| {
            transaction.ended.is_none() && !transaction.changes.is_empty()
        });
        waiting.map(|(id, _)| id.clone()).collect()
    }

    /// Returns the changes of these tables by a transaction that ends at an offset, if they are known.
    pub(crate) fn end(
        &mut self,
        id: &str,
        tables: &BTreeSet<TableId>,
        offset: u64,
    ) -> Option<Vec<Change>> {
        // An id can be used again, and then stands for another transaction.
        let prepared = self
            .0
            .get_mut(id)
            .filter(|transaction| transaction.ended.is_none_or(|ended| ended == offset))?;
        prepared.ended = Some(offset);
        let wanted = prepared
            .changes
            .iter()
            .filter(|change| tables.contains(&change.table()));
        tables
            .is_subset(&prepared.tables)
            .then(|| wanted.cloned().collect())
    }
}
