//! Implements openraft's log storage. All writes go through one queue, in
//! order. An append returns at once, and reports later that its entries are on disk.

use std::fmt::Debug;
use std::io;
use std::ops::{Bound, RangeBounds};

use openraft::storage::{IOFlushed, LogState, RaftLogStorage};
use openraft::{EntryPayload, OptionalSend, RaftLogReader};
use pyql_base::invariant::Violation;

use super::database::{MetaKey, StoreChange};
use super::file::{encode, meta};
use super::tail::KeptEntry;
use super::writer::{JobCompletion, WriteJob};
use super::{Step, Store};
use crate::raft::{Entry, Group, LogId, Vote};

/// The maximum size of the entries in one message to a follower; a single entry
/// may be larger.
const REPLICATION_BYTES: usize = 4 << 20;

fn violated(violation: Violation) -> io::Error {
    io::Error::other(String::from(violation))
}

impl Store {
    /// Reads the entries of a range that openraft may see, up to `limit` bytes.
    async fn visible(&self, from: u64, end: u64, limit: usize) -> io::Result<Vec<Entry>> {
        let (first, last) = {
            let marks = self.0.marks.lock();
            let first = marks.purged.map_or(0, |purged| purged.index + 1);
            match marks.last {
                Some(last) if last.index >= first => (first.max(marks.begin), last.index),
                _ => return Ok(Vec::new()),
            }
        };
        let mut from = from.max(first);
        let to = end.saturating_sub(1).min(last);
        let mut found = Vec::new();
        while end > 0 && from <= to {
            let some = self
                .entries(from, to, limit)
                .await
                .map_err(io::Error::other)?;
            from = some.last().map_or(from, |entry| entry.log_id.index + 1);
            found.extend(some);
            if limit < usize::MAX {
                break;
            }
        }
        Ok(found)
    }
}

impl RaftLogReader<Group> for Store {
    async fn try_get_log_entries<R: RangeBounds<u64> + Clone + Debug + OptionalSend>(
        &mut self,
        range: R,
    ) -> io::Result<Vec<Entry>> {
        let from = match range.start_bound() {
            Bound::Included(index) => *index,
            Bound::Excluded(index) => index.saturating_add(1),
            Bound::Unbounded => 0,
        };
        let end = match range.end_bound() {
            Bound::Included(index) => index.saturating_add(1),
            Bound::Excluded(index) => *index,
            Bound::Unbounded => u64::MAX,
        };
        self.visible(from, end, usize::MAX).await
    }

    async fn read_vote(&mut self) -> io::Result<Option<Vote>> {
        Ok(self.vote())
    }

    async fn limited_get_log_entries(&mut self, start: u64, end: u64) -> io::Result<Vec<Entry>> {
        self.visible(start, end, REPLICATION_BYTES).await
    }
}

impl RaftLogStorage<Group> for Store {
    type LogReader = Store;

    async fn get_log_state(&mut self) -> io::Result<LogState<Group>> {
        let marks = self.0.marks.lock();
        Ok(LogState {
            last_purged_log_id: marks.purged,
            last_log_id: marks.last,
        })
    }

    async fn get_log_reader(&mut self) -> Store {
        self.clone()
    }

    async fn save_vote(&mut self, vote: &Vote) -> io::Result<()> {
        self.check(Step::Vote(*vote)).map_err(violated)?;
        // The winner of an election has stored its vote as a candidate, which is enough: a node that
        // restarts never continues its term. It could reuse the ids of entries that it had not synced.
        let has_won = self.0.member.get() == Some(&vote.leader_id.node_id)
            && self
                .vote()
                .is_some_and(|stored| stored.leader_id == vote.leader_id);
        if !has_won {
            let change = meta(MetaKey::Vote, vote).map_err(io::Error::other)?;
            self.write(vec![change]).await.map_err(io::Error::other)?;
        }
        self.0.vote.send_replace(Some(*vote));
        Ok(())
    }

    async fn save_committed(&mut self, committed: Option<LogId>) -> io::Result<()> {
        self.check(Step::Commit(committed)).map_err(violated)?;
        let mut marks = self.0.marks.lock();
        marks.committed = committed;
        Ok(())
    }

    async fn read_committed(&mut self) -> io::Result<Option<LogId>> {
        Ok(self.0.marks.lock().committed)
    }

    async fn append<I>(&mut self, entries: I, callback: IOFlushed<Group>) -> io::Result<()>
    where
        I: IntoIterator<Item = Entry> + OptionalSend,
        I::IntoIter: OptionalSend,
    {
        let mut changes = Vec::new();
        let mut appended = Vec::new();
        for entry in entries {
            let after = appended.last().map(KeptEntry::log_id);
            let next = entry.log_id;
            self.check(Step::Append { after, next }).map_err(violated)?;
            if let EntryPayload::Membership(_) = entry.payload {
                *self.0.last_membership.lock() = Some(entry.log_id);
            }
            let bytes = encode(&entry).map_err(io::Error::other)?;
            let index = entry.log_id.index;
            self.0.sizes.lock().push(index, bytes.len() as u64);
            appended.push(KeptEntry::new(entry, bytes.len()));
            changes.push(StoreChange::Put { index, bytes });
        }
        let Some(last) = appended.last().map(KeptEntry::log_id) else {
            callback.io_completed(Ok(()));
            return Ok(());
        };
        {
            let mut marks = self.0.marks.lock();
            let next = appended[0].log_id().index;
            if marks.last == marks.purged {
                marks.begin = next;
            }
            // A snapshot has skipped entries. Readers expect no gaps, so the readable log restarts
            // here.
            if marks.end != next {
                marks.first = next;
                changes.push(meta(MetaKey::First, &next).map_err(io::Error::other)?);
            }
            marks.end = last.index + 1;
            marks.last = Some(last);
            if let Some(committed) = marks.committed_to_save() {
                changes.push(meta(MetaKey::Committed, &committed).map_err(io::Error::other)?);
                marks.committed_stored = committed.index;
            }
        }
        {
            let mut tail = self.0.tail.lock();
            for entry in appended {
                tail.push(entry);
            }
        }
        let done = JobCompletion::Appended {
            flushed: callback,
            tail: self.0.tail.clone(),
            durable: self.0.durable.clone(),
            last,
        };
        let slot = self.0.slot;
        let job = WriteJob {
            slot,
            changes,
            done,
        };
        self.0.file.send(job).map_err(io::Error::other)?;
        self.0.appended.send_replace(last.index);
        Ok(())
    }

    async fn truncate_after(&mut self, kept: Option<LogId>) -> io::Result<()> {
        let since = kept.map_or(0, |last_kept| last_kept.index + 1);
        self.check(Step::Truncate(since)).map_err(violated)?;
        if since >= self.end() {
            return Ok(());
        }
        // An append that completed later would mark the entries that replace it as durable.
        self.synced(u64::MAX).await.map_err(io::Error::other)?;
        {
            let mut marks = self.0.marks.lock();
            marks.last = kept.or(marks.purged);
            marks.end = since;
        }
        self.0.tail.lock().truncate(since).map_err(violated)?;
        let last = since.saturating_sub(1);
        self.0.appended.send_replace(last);
        self.0.durable.send_modify(|durable| *durable = Ok(last));
        let change = StoreChange::Truncate { since };
        self.write(vec![change]).await.map_err(io::Error::other)
    }

    async fn purge(&mut self, upto: LogId) -> io::Result<()> {
        let purged = {
            let mut marks = self.0.marks.lock();
            marks.purged = marks.purged.max(Some(upto));
            marks.last = marks.last.max(marks.purged);
            // After a crash, the log would seem to have lost its snapshot.
            if marks.covered < marks.purged {
                return Ok(());
            }
            marks.purged
        };
        let change = meta(MetaKey::Purged, &purged).map_err(io::Error::other)?;
        self.write(vec![change]).await.map_err(io::Error::other)?;
        self.0.update_removal();
        Ok(())
    }
}
