//! The most recent entries, kept in memory for replication and delivery.

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use pyql_base::invariant;
use pyql_base::invariant::Violation;
use pyql_types::write::Write;

use crate::command::Command;
use crate::raft::{Entry, LogId};

/// The maximum memory that the entries of all groups take. It may be exceeded by entries that are
/// not on disk yet, and by [`OWN_BYTES`] for each group.
const ALL_BYTES: usize = 32 << 20;

/// The encoded size of the entries that a group keeps in memory however many the others keep.
const OWN_BYTES: usize = 128 << 10;

/// The number of entries that a group keeps in memory whatever their size, until it is idle.
const NEWEST_KEPT: usize = 1;

/// The maximum number of stored entries that a group keeps in memory. Replicas in sync need only
/// the last few, and memory that is reused soon is faster.
const ENTRIES_MAX: usize = 256;

/// The approximate memory of a decoded entry without its writes.
const ENTRY_OVERHEAD_BYTES: usize = 1 << 10;

/// An entry with its sizes.
pub(super) struct KeptEntry {
    entry: Entry,
    encoded_bytes: usize,
    memory_bytes: usize,
}

impl KeptEntry {
    /// An entry is kept both encoded and decoded. Decoded rows can be many times as large.
    pub(super) fn new(entry: Entry, encoded_bytes: usize) -> KeptEntry {
        let of_writes: usize = match crate::raft::command(&entry).map(Arc::as_ref) {
            Some(Command::Batch(batch)) => {
                let writes = batch
                    .transactions
                    .iter()
                    .flat_map(|transaction| &transaction.writes);
                writes.map(Write::memory_bytes).sum()
            }
            Some(Command::Schema(change)) => change.all_writes().map(Write::memory_bytes).sum(),
            _ => 0,
        };
        KeptEntry {
            entry,
            encoded_bytes,
            memory_bytes: ENTRY_OVERHEAD_BYTES + encoded_bytes + of_writes.max(encoded_bytes),
        }
    }

    pub(super) fn log_id(&self) -> LogId {
        self.entry.log_id
    }

    fn index(&self) -> u64 {
        self.entry.log_id.index
    }
}

/// Consecutive entries up to the end of the log.
pub(super) struct Tail {
    entries: VecDeque<KeptEntry>,
    encoded_bytes: usize,
    /// The memory of the tails of all groups.
    all_bytes: Arc<AtomicUsize>,
    /// Entries up to here are on disk; later ones must stay in memory.
    flushed: u64,
}

impl Tail {
    /// An empty tail after the last stored entry.
    pub(super) fn new(last: u64, all_bytes: Arc<AtomicUsize>) -> Tail {
        Tail {
            entries: VecDeque::new(),
            encoded_bytes: 0,
            all_bytes,
            flushed: last,
        }
    }

    pub(super) fn first(&self) -> Option<u64> {
        self.entries.front().map(KeptEntry::index)
    }

    /// The index up to which the appended entries are on disk.
    pub(super) fn durable(&self) -> u64 {
        self.flushed
    }

    /// Adds the next entry. An entry that is not consecutive starts a new tail.
    pub(super) fn push(&mut self, kept: KeptEntry) {
        let follows = self
            .entries
            .back()
            .is_none_or(|last| last.index() + 1 == kept.index());
        if !follows {
            self.clear();
        }
        self.encoded_bytes += kept.encoded_bytes;
        self.all_bytes
            .fetch_add(kept.memory_bytes, Ordering::Relaxed);
        self.entries.push_back(kept);
    }

    /// Records that entries up to `index` are on disk, and drops old entries if
    /// the tail is too large.
    pub(super) fn flushed(&mut self, index: u64) {
        self.flushed = self.flushed.max(index);
        while self.entries.len() > ENTRIES_MAX && self.drop_oldest() {}
        // The newest entries are about to be applied and delivered.
        while self.encoded_bytes > OWN_BYTES
            && self.entries.len() > NEWEST_KEPT
            && self.all_bytes.load(Ordering::Relaxed) > ALL_BYTES
            && self.drop_oldest()
        {}
    }

    /// Drops all entries that are on disk.
    pub(super) fn release(&mut self) {
        while self.drop_oldest() {}
        self.entries.shrink_to_fit();
    }

    /// Returns `false` if there is no entry that is on disk.
    fn drop_oldest(&mut self) -> bool {
        let dropped = self
            .entries
            .pop_front_if(|entry| entry.index() <= self.flushed);
        dropped.map(|entry| self.subtract(&entry)).is_some()
    }

    fn subtract(&mut self, dropped: &KeptEntry) {
        self.encoded_bytes -= dropped.encoded_bytes;
        self.all_bytes
            .fetch_sub(dropped.memory_bytes, Ordering::Relaxed);
    }

    pub(super) fn truncate(&mut self, since: u64) -> Result<(), Violation> {
        while let Some(dropped) = self.entries.pop_back_if(|entry| entry.index() >= since) {
            self.subtract(&dropped);
        }
        self.flushed = self.flushed.min(since.saturating_sub(1));
        invariant!(
            !self.entries.is_empty() || self.encoded_bytes == 0,
            "an empty tail counts {} bytes",
            self.encoded_bytes
        )
    }

    pub(super) fn clear(&mut self) {
        for kept in std::mem::take(&mut self.entries) {
            self.subtract(&kept);
        }
    }

    /// Entries `from..=to`, up to `limit` encoded bytes but at least one; `None` if
    /// `from` is not in memory.
    pub(super) fn range(&self, from: u64, to: u64, limit: usize) -> Option<Vec<Entry>> {
        let first = self.first()?;
        let skip = usize::try_from(from.checked_sub(first)?).ok()?;
        let mut size = 0;
        let mut found = Vec::new();
        for kept in self.entries.iter().skip(skip) {
            size += kept.encoded_bytes;
            if kept.index() > to || (size > limit && !found.is_empty()) {
                break;
            }
            found.push(kept.entry.clone());
        }
        Some(found)
    }

    /// The first index in memory, and as many entries from there up to `to` as fit into `limit` bytes.
    pub(super) fn beginning(&self, to: u64, limit: usize) -> (Option<u64>, Vec<Entry>) {
        let fitting = self
            .entries
            .front()
            .filter(|kept| kept.encoded_bytes <= limit);
        let entries = fitting.and_then(|kept| self.range(kept.index(), to, limit));
        (self.first(), entries.unwrap_or_default())
    }
}

impl Drop for Tail {
    fn drop(&mut self) {
        self.clear();
    }
}

#[cfg(test)]
mod tests {
    use pyql_types::Value;
    use pyql_types::id::{Boot, ClusterId, NodeId, SchemaVersion, TableId, TransactionId};
    use pyql_types::write::Transaction;

    use super::*;
    use crate::command::Batch;
    use crate::raft::Proposal;

    /// An insert of NULLs, which take a MiB in memory and far less in the log.
    fn wide_insert() -> Proposal {
        let rows = vec![vec![Value::Null; (1 << 20) / size_of::<Value>()]];
        let table = TableId(1);
        let id = TransactionId {
            node: NodeId(1),
            boot: Boot(1),
            number: 1,
        };
        let writes = vec![Write::Insert { table, rows }];
        let batch = Batch {
            cluster: ClusterId(uuid::Uuid::nil()),
            schema: SchemaVersion(0),
            transactions: vec![Transaction { id, writes }],
            sequence_values: Vec::new(),
            settled: None,
            idempotency_records: Vec::new(),
            chunks: None,
        };
        Proposal::new(Command::Batch(batch.into()), None, None, None).unwrap()
    }

    #[test]
    fn tail_memory_limit_counts_decoded_rows() {
        let all_bytes = Arc::<AtomicUsize>::default();
        let proposal = wide_insert();
        let mut tail = Tail::new(0, all_bytes.clone());
        for index in 1..=100 {
            let log_id = crate::raft::log_id(0, 0, index);
            let payload = openraft::EntryPayload::Normal(proposal.clone());
            tail.push(KeptEntry::new(Entry { log_id, payload }, proposal.size()));
        }
        tail.flushed(10);
        assert_eq!(tail.first(), Some(11), "the others are not on disk");
        tail.flushed(100);
        assert!((ALL_BYTES >> 21..ALL_BYTES >> 20).contains(&tail.entries.len()));
        let message = tail.range(90, 100, 3 * proposal.size());
        assert_eq!(message.unwrap().len(), 3);
        tail.truncate(95).unwrap();
        drop(tail);
        assert_eq!(all_bytes.load(Ordering::Relaxed), 0);
    }
}
