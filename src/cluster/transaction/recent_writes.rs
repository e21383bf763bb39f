//! The writes that a sequencer has logged, against which it validates SERIALIZABLE transactions.

use std::collections::{HashMap, VecDeque};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use pyql_raft::command::Batch;
use pyql_types::id::{Index, TableId};
use pyql_types::write::Write;

use crate::chunks::size_of;
use crate::read_set::ReadSet;

/// The size of the entries that are kept while a SERIALIZABLE transaction is open. At other times
/// it only has to cover those that the next snapshot may lack.
const WATCHED_BYTES_MAX: usize = 4 << 20;
const UNWATCHED_BYTES_MAX: usize = 32 << 10;

/// What an entry counts as, apart from its writes.
const ENTRY_BYTES: usize = 512;

/// The maximum number of comparisons for one transaction, during which all others wait. One that
/// needs more fails.
const COMPARISONS_MAX: usize = 200_000;

/// Counts the open SERIALIZABLE transactions.
#[derive(Clone, Default)]
pub struct Watchers(Arc<AtomicUsize>);

/// Has the sequencer keep more writes, until it is dropped.
pub struct WriteWatch(Watchers);

impl Watchers {
    /// Counts a transaction until the result is dropped.
    pub fn watch(&self) -> WriteWatch {
        self.0.fetch_add(1, Ordering::Relaxed);
        WriteWatch(self.clone())
    }
}

impl Drop for WriteWatch {
    fn drop(&mut self) {
        self.0.0.fetch_sub(1, Ordering::Relaxed);
    }
}

/// The last logged writes row by row, and older writes by table.
pub struct RecentWrites {
    watchers: Watchers,
    /// The last entries, each with its size.
    entries: VecDeque<(Index, Arc<Batch>, usize)>,
    bytes: usize,
    /// For each table, the last entry that has changed it and is not among these.
    other_changes: HashMap<TableId, Index>,
}

impl RecentWrites {
    /// Begins empty. More writes are kept while `watchers` counts any transaction.
    pub fn new(watchers: Watchers) -> RecentWrites {
        RecentWrites {
            watchers,
            entries: VecDeque::new(),
            bytes: 0,
            other_changes: HashMap::new(),
        }
    }

    /// Records a logged batch. Indexes must rise from call to call.
    pub fn add(&mut self, index: Index, batch: Arc<Batch>) {
        let sizes = batch
            .transactions
            .iter()
            .map(|transaction| size_of(&transaction.writes));
        let bytes = ENTRY_BYTES + sizes.sum::<usize>();
        self.bytes += bytes;
        self.entries.push_back((index, batch, bytes));
        let bytes_max = match self.watchers.0.load(Ordering::Relaxed) {
            0 => UNWATCHED_BYTES_MAX,
            _ => WATCHED_BYTES_MAX,
        };
        while self.bytes > bytes_max
            && let Some((index, batch, bytes)) = self.entries.pop_front()
        {
            self.bytes -= bytes;
            // An old snapshot may still need this entry. Its tables alone can cause a needless
            // conflict, but miss none.
            self.add_tables(index, writes_of(&batch).flat_map(Write::tables).copied());
        }
    }

    /// Records an entry that may have changed any row of these tables.
    pub fn add_tables(&mut self, index: Index, tables: impl IntoIterator<Item = TableId>) {
        for table in tables {
            let last = self.other_changes.entry(table).or_default();
            *last = index.max(*last);
        }
    }

    /// Whether a write after `snapshot`, or one of those that are `admitted` to the next entry, may
    /// have changed a row that was read.
    pub fn conflict<'a>(
        &'a self,
        reads: &ReadSet,
        snapshot: Index,
        admitted: impl Iterator<Item = &'a Write>,
    ) -> bool {
        let has_changed = |table| self.other_changes.get(&table) > Some(&snapshot);
        let later = self
            .entries
            .iter()
            .rev()
            .take_while(|entry| entry.0 > snapshot);
        let mut writes = admitted.chain(later.flat_map(|entry| writes_of(&entry.1)));
        let mut comparisons = 0;
        reads.tables().any(has_changed)
            || writes.any(|write| {
                comparisons += reads.cost_of(write);
                comparisons > COMPARISONS_MAX || reads.is_changed_by(write)
            })
    }
}

fn writes_of(batch: &Batch) -> impl Iterator<Item = &Write> {
    batch
        .transactions
        .iter()
        .flat_map(|transaction| &transaction.writes)
}
