//! The durable log of one group: entries, vote, committed and purged positions, and the
//! snapshot. The logs of all groups share one [`LogFile`].
//!
//! Entries that openraft has purged remain readable for replication senders until the
//! log's own truncation index passes them. Then they are deleted, a few at a time. The
//! committed position is written together with entries, but not with each one.
//! After a crash it may be too low, and the next leader commits the missing
//! entries again.
//!
//! Not handled: a disk that ignores fsync, and manual changes to the database
//! file.

mod checkpoint;
mod database;
mod file;
mod integrity;
mod invariants;
mod openraft_storage;
mod sizes;
mod tail;
mod writer;

use std::sync::{Arc, OnceLock};

use parking_lot::Mutex;
use pyql_base::invariant;
use pyql_vfs::wal_index::reading;
use rusqlite::Connection;
use tokio::sync::watch;

use self::database::{MetaKey, Slot, StoreChange};
pub(super) use self::file::{Identity, LogFile, LogProgress, StoredMember, exists};
use self::file::{encode, meta};
pub use self::integrity::{log_file_is_outdated, prepare_log_file};
pub(super) use self::invariants::Step;
use self::sizes::EntrySizes;
use self::tail::Tail;
use super::codec;
use super::raft::{Entry, LogId, SnapshotMeta, Vote};

/// The stored committed position is at most this many entries, and one append,
/// behind.
const COMMITTED_LAG: u64 = 64;

/// A handle to the log on disk. Cheap to clone.
#[derive(Clone)]
pub(super) struct Store(Arc<StoreInner>);

struct StoreInner {
    file: LogFile,
    slot: Slot,
    tail: Arc<Mutex<Tail>>,
    marks: Mutex<LogPositions>,
    sizes: Mutex<EntrySizes>,
    /// Held while a snapshot is stored.
    snapshot_turn: tokio::sync::Mutex<()>,
    /// The vote that is on disk.
    vote: watch::Sender<Option<Vote>>,
    /// The index of the last appended entry, on disk or not.
    appended: watch::Sender<u64>,
    /// The index up to which the appended entries are on disk, or why an append has failed.
    durable: watch::Sender<Result<u64, String>>,
    last_membership: Mutex<Option<LogId>>,
    /// The last failure to read an applied entry, other than those that openraft has met.
    unreadable: watch::Sender<String>,
    /// The Raft id of the member, once it takes part in its group.
    member: OnceLock<u64>,
}

/// The positions of the log.
#[derive(Clone, Debug)]
struct LogPositions {
    committed: Option<LogId>,
    /// The committed index that is stored on disk.
    committed_stored: u64,
    /// openraft has purged all entries up to here.
    purged: Option<LogId>,
    /// The last entry of the snapshot that is on disk.
    covered: Option<LogId>,
    /// The last entry, or `purged` if there is none after it.
    last: Option<LogId>,
    /// The index of the first entry that openraft appended after `purged`, if
    /// any.
    begin: u64,
    /// The index of the first entry that replication senders may still need.
    first: u64,
    /// The index after the last entry, purged or not. All entries from `first`
    /// on exist.
    end: u64,
    /// The entries before this one are deleted, or about to be.
    removed_before: u64,
    /// openraft does not wait for a snapshot that is being built, whose slot may be reused by then.
    is_closed: bool,
}

impl LogPositions {
    /// The committed position, if the stored one is far behind.
    fn committed_to_save(&self) -> Option<LogId> {
        self.committed
            .filter(|id| id.index >= self.committed_stored + COMMITTED_LAG)
    }
}

impl Store {
    /// Opens the log of the member with this number, which is 0 in the system group.
    pub(super) async fn open(file: &LogFile, number: u64) -> Result<Store, String> {
        let slot = file.slot_of(number)?;
        let load = move |connection: &Connection| {
            let vote = database::meta(connection, slot, MetaKey::Vote)?;
            load(connection, slot).map(|marks| (marks, vote))
        };
        let (marks, vote) = file.read_checked(load).await?;
        let last = marks.last.map_or(0, |id| id.index);
        let store = Store(Arc::new(StoreInner {
            tail: Arc::new(Mutex::new(file.new_tail(last))),
            file: file.clone(),
            slot,
            sizes: Mutex::new(EntrySizes::starting_at(marks.end)),
            snapshot_turn: Default::default(),
            marks: Mutex::new(marks),
            vote: watch::Sender::new(vote),
            appended: watch::Sender::new(last),
            durable: watch::Sender::new(Ok(last)),
            last_membership: Mutex::default(),
            unreadable: watch::Sender::default(),
            member: OnceLock::new(),
        }));
        store.0.update_removal();
        Ok(store)
    }

    /// The vote that is on disk.
    pub(super) fn vote(&self) -> Option<Vote> {
        *self.0.vote.borrow()
    }

    pub(super) fn watch_vote(&self) -> watch::Receiver<Option<Vote>> {
        self.0.vote.subscribe()
    }

    /// Fails if the vote is older than the last entry. A member stores the vote of a leader before
    /// that leader's entries, so it has lost a vote then, and could vote twice in a term.
    pub(super) fn check_vote(&self) -> Result<(), String> {
        let voted = self.vote().map_or(0, |vote| vote.leader_id.term);
        if self.last().is_some_and(|last| last.leader_id.term > voted) {
            return Err("the log has lost its vote".to_owned());
        }
        Ok(())
    }

    /// Reports that reading from an entry has failed, unless that entry need not exist.
    pub(super) fn note_unreadable(&self, index: u64, error: &str) {
        if index >= self.first()
            && self
                .committed()
                .is_some_and(|committed| index <= committed.index)
        {
            self.0.unreadable.send_replace(error.to_owned());
        }
    }

    pub(super) fn watch_unreadable(&self) -> watch::Receiver<String> {
        self.0.unreadable.subscribe()
    }

    /// Frees the memory of the entries that are on disk.
    pub(super) fn release_memory(&self) {
        self.0.tail.lock().release();
    }

    /// The index of the first entry that is kept for replication senders.
    pub(super) fn first(&self) -> u64 {
        self.0.marks.lock().first
    }

    /// The index after the last entry, purged by openraft or not.
    pub(super) fn end(&self) -> u64 {
        self.0.marks.lock().end
    }

    /// The last entry, purged or not.
    pub(super) fn last(&self) -> Option<LogId> {
        self.0.marks.lock().last
    }

    /// The last entry with a membership that was appended since the store was opened. It may have
    /// been removed again.
    pub(super) fn last_membership(&self) -> Option<LogId> {
        *self.0.last_membership.lock()
    }

    /// The last entry that is known to be committed.
    pub(super) fn committed(&self) -> Option<LogId> {
        self.0.marks.lock().committed
    }

    /// Allows the deletion of all entries before `first`, which replication senders no
    /// longer need.
    pub(super) async fn forget_before(&self, first: u64) -> Result<(), String> {
        {
            let mut marks = self.0.marks.lock();
            if first <= marks.first {
                return Ok(());
            }
            marks.first = first;
        }
        self.0.update_removal();
        self.0.sizes.lock().forget_before(first);
        self.write(vec![meta(MetaKey::First, &first)?]).await
    }

    /// Reads entries `from..=to` in order, up to `limit` bytes but at least
    /// one. The entries must exist: a missing one is reported as damage.
    pub(super) async fn entries(
        &self,
        mut from: u64,
        to: u64,
        limit: usize,
    ) -> Result<Vec<Entry>, String> {
        let mut found: Vec<Entry> = Vec::new();
        while from <= to && found.is_empty() {
            let in_memory = {
                let tail = self.0.tail.lock();
                tail.range(from, to, limit)
                    .ok_or_else(|| tail.beginning(to, limit / 2))
            };
            match in_memory {
                Ok(entries) if !entries.is_empty() => found = entries,
                Ok(_) => found = self.stored(from, from, limit).await?.0,
                Err((first, later)) => {
                    let to = first.map_or(to, |first| to.min(first.saturating_sub(1)).max(from));
                    let (stored, bytes) = self.stored(from, to, limit).await?;
                    found = stored;
                    // Otherwise a slow reader of a busy log would stay behind by the whole tail.
                    if bytes <= limit / 2 && first == Some(from + found.len() as u64) {
                        found.extend(later);
                    }
                }
            }
            invariant!(
                (found.iter().zip(from..)).all(|(entry, index)| entry.log_id.index == index),
                "the entries from {from} on are read with a gap"
            )?;
            from = found.last().map_or(from, |entry| entry.log_id.index + 1);
        }
        Ok(found)
    }

    /// Reads entries from the disk. Also returns their encoded size.
    async fn stored(
        &self,
        from: u64,
        to: u64,
        limit: usize,
    ) -> Result<(Vec<Entry>, usize), String> {
        let slot = self.0.slot;
        let read = move |connection: &Connection| {
            let rows = reading(|| database::entries(connection, slot, (from, to), limit))
                .map_err(|error| format!("the log cannot be read: {error}"))?;
            let size = rows.values().map(Vec::len).sum();
            let mut entries = Vec::with_capacity(rows.len());
            for (expected, (index, bytes)) in (from..).zip(rows) {
                if index != expected {
                    return Err(format!("the log has lost entry {expected}"));
                }
                entries.push(decode_entry(index, &bytes)?);
            }
            if entries.is_empty() {
                return Err(format!("the log has lost entry {from}"));
            }
            Ok((entries, size))
        };
        self.0.file.read_checked(read).await
    }

    /// Passes the sizes of the readable entries to `ask`. Those of an earlier opening are read once.
    pub(super) async fn with_sizes(
        &self,
        ask: impl FnOnce(&EntrySizes) -> u64,
    ) -> Result<u64, String> {
        let slot = self.0.slot;
        let first = self.first();
        let uncounted = self.0.sizes.lock().uncounted(first);
        if !uncounted.is_empty() {
            let ends = (first, uncounted.end - 1);
            let read = move |connection: &Connection| database::sizes(connection, slot, ends);
            let stored = self.0.file.read(read).await?;
            self.0.sizes.lock().prepend(uncounted, stored);
        }
        Ok(ask(&self.0.sizes.lock()))
    }

    /// The index of the last appended entry, as it changes. The entry may still
    /// be replaced.
    pub(super) fn appended(&self) -> watch::Receiver<u64> {
        self.0.appended.subscribe()
    }

    /// The index up to which the appended entries are known to be on disk.
    pub(super) fn durable(&self) -> u64 {
        self.0.tail.lock().durable()
    }

    /// Waits until the entries up to `index` are on disk, as far as they have been appended.
    /// Returns [`Store::durable`].
    pub(super) async fn synced(&self, index: u64) -> Result<u64, String> {
        let index = index.min(*self.0.appended.borrow());
        let mut durable = self.0.durable.subscribe();
        let ended = durable.wait_for(|durable| !matches!(durable, Ok(last) if *last < index));
        ended.await.map_err(|error| error.to_string())?.clone()
    }

    /// The entries from `from` on that are in memory, committed or not.
    pub(super) fn recent(&self, from: u64, limit: usize) -> Vec<Entry> {
        let tail = self.0.tail.lock();
        tail.range(from, u64::MAX, limit).unwrap_or_default()
    }

    /// Reads one existing entry on the calling thread.
    pub(super) fn entry_now(&self, index: u64) -> Result<Entry, String> {
        let recent = self.0.tail.lock().range(index, index, 0);
        if let Some(entry) = recent.and_then(|entries| entries.into_iter().next()) {
            return Ok(entry);
        }
        let read =
            |connection: &Connection| database::entries(connection, self.0.slot, (index, index), 0);
        let stored = self.0.file.read_now(read)?;
        match stored.get(&index) {
            Some(bytes) => decode_entry(index, bytes),
            None => Err(format!("the log has lost entry {index}")),
        }
    }

    /// Appends committed entries and sets the vote, all or nothing. The store must then be closed.
    pub(super) async fn force(&self, vote: Vote, entries: &[Entry]) -> Result<(), String> {
        let mut changes = vec![meta(MetaKey::Vote, &vote)?];
        for entry in entries {
            changes.push(StoreChange::Put {
                index: entry.log_id.index,
                bytes: encode(entry)?,
            });
            changes.push(meta(MetaKey::Committed, &entry.log_id)?);
        }
        self.write(changes).await
    }

    /// Stores a snapshot of the state machine, unless a later one was installed while it was built.
    pub(super) async fn save_snapshot(
        &self,
        meta: &SnapshotMeta,
        state: Vec<u8>,
    ) -> Result<(), String> {
        let covered = meta.last_log_id;
        let meta = encode(meta)?;
        let _turn = self.0.snapshot_turn.lock().await;
        if covered < self.0.marks.lock().covered {
            return Ok(());
        }
        self.write(vec![StoreChange::Snapshot { meta, state }])
            .await?;
        self.0.marks.lock().covered = covered;
        Ok(())
    }

    /// Installs another node's snapshot and the entries above its truncation index, which
    /// replication senders on this node may need. Afterwards openraft purges the log up
    /// to the snapshot.
    pub(super) async fn install(
        &self,
        snapshot: &SnapshotMeta,
        state: Vec<u8>,
        first: u64,
        entries: &[Entry],
    ) -> Result<(), String> {
        let mut changes = vec![
            StoreChange::Snapshot {
                meta: encode(snapshot)?,
                state,
            },
            meta(MetaKey::First, &first)?,
        ];
        if let Some(last) = snapshot.last_log_id {
            changes.push(meta(MetaKey::Purged, &last)?);
        }
        for entry in entries {
            changes.push(StoreChange::Put {
                index: entry.log_id.index,
                bytes: encode(entry)?,
            });
        }
        let _turn = self.0.snapshot_turn.lock().await;
        // Entries that were here may conflict with the committed ones.
        self.0.tail.lock().clear();
        self.write(changes).await?;
        let mut marks = self.0.marks.lock();
        marks.first = first;
        marks.covered = snapshot.last_log_id;
        let end = snapshot.last_log_id.map_or(0, |id| id.index + 1);
        marks.end = marks.end.max(end);
        Ok(())
    }

    /// The metadata and the encoded state of the stored snapshot.
    pub(super) async fn snapshot(&self) -> Result<Option<(SnapshotMeta, Vec<u8>)>, String> {
        let slot = self.0.slot;
        let read = move |connection: &Connection| database::snapshot(connection, slot);
        match self.0.file.read(read).await? {
            Some((meta, state)) => {
                let meta = codec::decode(&meta)
                    .map_err(|error| format!("the snapshot cannot be read: {error}"))?;
                Ok(Some((meta, state)))
            }
            None => Ok(None),
        }
    }

    /// Stores the committed position, so that the next start can apply all entries by itself.
    pub(super) async fn close(&self) {
        // The next opening must find all entries. After a failed append, it must expect none.
        let is_complete = self.synced(u64::MAX).await.is_ok();
        let moved = {
            let marks = self.0.marks.lock();
            let stored = marks.committed_stored;
            marks
                .committed
                .filter(|id| is_complete && id.index > stored)
        };
        if let Some(committed) = moved
            && let Ok(change) = meta(MetaKey::Committed, &committed)
        {
            // After a failure the next leader commits the entries again.
            let _ = self.write(vec![change]).await;
        }
        self.0.marks.lock().is_closed = true;
    }

    /// Writes changes and waits until they are on disk.
    async fn write(&self, changes: Vec<StoreChange>) -> Result<(), String> {
        let written = match &*self.0.marks.lock() {
            marks if marks.is_closed => return Err("the member is closed".to_owned()),
            _ => self.0.file.write(self.0.slot, changes),
        };
        written.await
    }
}

impl StoreInner {
    /// Allows the deletion of entries that neither openraft nor replication senders
    /// need.
    fn update_removal(&self) {
        let mut marks = self.marks.lock();
        let end = marks
            .purged
            .min(marks.covered)
            .map_or(0, |purged| marks.first.min(purged.index + 1));
        if end > marks.removed_before && !marks.is_closed {
            let from = std::mem::replace(&mut marks.removed_before, end);
            self.file.remove_entries(self.slot, from..end);
        }
    }
}

/// Reads the positions and checks that the entries they refer to exist.
fn load(connection: &Connection, slot: Slot) -> Result<LogPositions, String> {
    if let Some(index) = database::meta::<u64>(connection, slot, MetaKey::LostEntry)? {
        return Err(format!("the log has lost entry {index}"));
    }
    let purged: Option<LogId> = database::meta(connection, slot, MetaKey::Purged)?;
    let committed: Option<LogId> = database::meta(connection, slot, MetaKey::Committed)?;
    let first: u64 = database::meta(connection, slot, MetaKey::First)?.unwrap_or(0);
    let range = database::range(connection, slot)?;
    let needed = purged.map_or(0, |purged| purged.index + 1);
    let last = match range {
        Some((_, last)) if last >= needed => {
            let row = database::entries(connection, slot, (last, last), usize::MAX)
                .map_err(|error| format!("the log cannot be read: {error}"))?;
            let bytes = row
                .get(&last)
                .ok_or_else(|| format!("the log has lost entry {last}"))?;
            Some(decode_entry(last, bytes)?.log_id)
        }
        _ => purged,
    };
    let stored_first = range.map_or(needed, |(first, _)| first);
    let begins_late = |(first, last)| purged.is_some() && last >= needed && first > needed;
    if range.is_some_and(begins_late) || range.is_some_and(|(found, _)| found > first) {
        return Err(format!("the log has lost entry {needed}"));
    }
    let snapshot = database::snapshot(connection, slot)
        .map_err(|error| format!("the snapshot cannot be read: {error}"))?;
    let covered = match &snapshot {
        Some((meta, _)) => {
            codec::decode::<SnapshotMeta>(meta)
                .map_err(|error| format!("the snapshot cannot be read: {error}"))?
                .last_log_id
        }
        None => None,
    };
    if covered < purged {
        return Err("the log has lost its snapshot".to_owned());
    }
    if committed > last.max(covered) {
        let index = committed.map_or(0, |id| id.index);
        return Err(format!(
            "the log has lost entries: entry {index} was committed and is not there"
        ));
    }
    Ok(LogPositions {
        committed,
        committed_stored: committed.map_or(0, |id| id.index),
        purged,
        covered,
        last,
        begin: stored_first.max(needed),
        first,
        end: range.map_or(first, |(_, last)| last + 1),
        removed_before: stored_first,
        is_closed: false,
    })
}

fn decode_entry(index: u64, bytes: &[u8]) -> Result<Entry, String> {
    let entry: Entry = codec::decode(bytes)
        .map_err(|error| format!("the log's entry {index} cannot be read: {error}"))?;
    if entry.log_id.index != index {
        return Err(format!(
            "the log's entry {index} has the index {}",
            entry.log_id.index
        ));
    }
    Ok(entry)
}

#[cfg(test)]
pub(super) mod tests;
