//! The most recent entries, kept in memory for replication and delivery.

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use crate::command::Command;
use crate::raft::Entry;

/// The maximum size of the entries of all groups in memory. It may be exceeded by entries that are
/// not on disk yet, and by [`OWN_BYTES`] for each group.
const ALL_BYTES: usize = 32 << 20;

/// The size of the entries that a group keeps in memory however many the others keep.
const OWN_BYTES: usize = 128 << 10;

/// The number of entries that a group keeps in memory whatever their size, until it is idle.
const NEWEST_KEPT: usize = 1;

/// Consecutive entries up to the end of the log.
pub(super) struct Tail {
    entries: VecDeque<(Entry, usize)>,
    bytes: usize,
    /// The bytes of the tails of all groups.
    all_bytes: Arc<AtomicUsize>,
    /// Entries up to here are on disk; later ones must stay in memory.
    flushed: u64,
}

impl Tail {
    /// An empty tail after the last stored entry.
    pub(super) fn new(last: u64, all_bytes: Arc<AtomicUsize>) -> Tail {
        Tail {
            entries: VecDeque::new(),
            bytes: 0,
            all_bytes,
            flushed: last,
        }
    }

    pub(super) fn first(&self) -> Option<u64> {
        self.entries.front().map(|(entry, _)| entry.log_id.index)
    }

    /// Adds the next entry. An entry that is not consecutive starts a new tail.
    pub(super) fn push(&mut self, entry: Entry, bytes: usize) {
        let follows = self
            .entries
            .back()
            .is_none_or(|(last, _)| last.log_id.index + 1 == entry.log_id.index);
        if !follows {
            self.clear();
        }
        let bytes = bytes * copies(&entry);
        self.bytes += bytes;
        self.all_bytes.fetch_add(bytes, Ordering::Relaxed);
        self.entries.push_back((entry, bytes));
    }

    /// Records that entries up to `index` are on disk, and drops old entries if
    /// the tail is too large.
    pub(super) fn flushed(&mut self, index: u64) {
        self.flushed = self.flushed.max(index);
        // The newest entries are about to be applied and delivered.
        while self.bytes > OWN_BYTES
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
        let is_flushed = |(entry, _): &mut (Entry, usize)| entry.log_id.index <= self.flushed;
        let dropped = self.entries.pop_front_if(is_flushed);
        dropped.map(|(_, bytes)| self.subtract(bytes)).is_some()
    }

    fn subtract(&mut self, bytes: usize) {
        self.bytes -= bytes;
        self.all_bytes.fetch_sub(bytes, Ordering::Relaxed);
    }

    pub(super) fn truncate(&mut self, since: u64) {
        while let Some((entry, bytes)) = self.entries.back() {
            if entry.log_id.index < since {
                break;
            }
            self.subtract(*bytes);
            self.entries.pop_back();
        }
        debug_assert!(
            !self.entries.is_empty() || self.bytes == 0,
            "the bytes of the tail are those of its entries"
        );
        self.flushed = self.flushed.min(since.saturating_sub(1));
    }

    pub(super) fn clear(&mut self) {
        self.entries.clear();
        self.subtract(self.bytes);
    }

    /// Entries `from..=to`, up to `limit` bytes but at least one; `None` if
    /// `from` is not in memory.
    pub(super) fn range(&self, from: u64, to: u64, limit: usize) -> Option<Vec<Entry>> {
        let first = self.first()?;
        let skip = usize::try_from(from.checked_sub(first)?).ok()?;
        let mut size = 0;
        let mut found = Vec::new();
        for (entry, bytes) in self.entries.iter().skip(skip) {
            size += bytes;
            if entry.log_id.index > to || (size > limit && !found.is_empty()) {
                break;
            }
            found.push(entry.clone());
        }
        Some(found)
    }
}

impl Drop for Tail {
    fn drop(&mut self) {
        self.clear();
    }
}

/// The number of copies of an entry's bytes in memory: two for chunks (encoded and decoded),
/// otherwise one.
fn copies(entry: &Entry) -> usize {
    match crate::raft::command(entry).map(Arc::as_ref) {
        Some(Command::Chunk(_)) => 2,
        _ => 1,
    }
}
