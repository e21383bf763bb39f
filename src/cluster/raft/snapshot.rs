//! Snapshots of the replicated state. They are built when the log is compacted
//! and sent to nodes that need entries which the log no longer contains.
//!
//! On disk a snapshot consists of the state only, since the log keeps the
//! entries that replication senders may need. A snapshot for another node also contains
//! these entries, including chunks of transactions and skipped ones: if that
//! node becomes the leader, it must bring replicas up to date that are still
//! behind.
//!
//! Not handled: a snapshot that does not fit in memory.

use std::io;

use openraft::RaftSnapshotBuilder;
use serde::{Deserialize, Serialize};

use super::codec;
use super::raft::{Entry, Group, Snapshot, SnapshotMeta};
use super::state_machine::{MachineContents, StateMachine};

/// The size of the entries that are read from the store at once.
const READ_BYTES: usize = 8 << 20;

/// A snapshot as it is sent to another node.
#[derive(Serialize, Deserialize)]
struct SentSnapshot {
    #[serde(with = "serde_bytes")]
    state: Vec<u8>,
    /// The first entry that replication senders may need.
    first: u64,
    /// The entries from `first` to the last one in the snapshot.
    entries: Vec<Entry>,
}

/// Builds a snapshot from a copy of the current state, while the state machine
/// continues.
pub(super) struct Builder(StateMachine);

impl Builder {
    pub(super) fn new(machine: StateMachine) -> Builder {
        Builder(machine)
    }

    async fn build(&self) -> Result<Snapshot, String> {
        let contents = self.0.contents();
        let runtime = self.0.runtime();
        let meta = SnapshotMeta {
            last_log_id: contents.applied,
            last_membership: contents.membership,
        };
        let machine = contents.machine;
        let encoded = runtime.blocking(move || codec::encode(&machine)).await;
        let state = encoded.map_err(|error| error.to_string())?;
        self.0.store().save_snapshot(&meta, state.clone()).await?;
        // openraft uses only the metadata of this result. If it were installed,
        // it would have no entries, and replication senders would start after the
        // snapshot.
        let first = meta.last_log_id.map_or(0, |id| id.index + 1);
        encode_snapshot(meta, state, first, Vec::new())
    }
}

impl RaftSnapshotBuilder<Group> for Builder {
    type SnapshotData = Vec<u8>;

    async fn build_snapshot(&mut self) -> io::Result<Snapshot> {
        self.build().await.map_err(io::Error::other)
    }
}

/// The stored snapshot in the form for another node.
pub(super) async fn current(machine: &StateMachine) -> Result<Option<Snapshot>, String> {
    let store = machine.store();
    let Some((meta, state)) = store.snapshot().await? else {
        return Ok(None);
    };
    if !machine.is_running() {
        let snapshot = Vec::new();
        return Ok(Some(Snapshot { meta, snapshot }));
    }
    let mut entries = Vec::new();
    let end = meta.last_log_id.map_or(0, |id| id.index + 1);
    // If the log ends before its snapshot, it has none of the snapshot's
    // entries.
    let mut first = if store.end() >= end {
        store.first().min(end)
    } else {
        end
    };
    let mut next = first;
    while next < end {
        let some = match store.entries(next, end - 1, READ_BYTES).await {
            // A compaction has deleted them meanwhile, so no replica needs them.
            Err(_) if next < store.first() => {
                first = store.first().min(end);
                (next, entries) = (first, Vec::new());
                continue;
            }
            read => read?,
        };
        next = some.last().map_or(end, |entry| entry.log_id.index + 1);
        entries.extend(some);
    }
    let encode = move || {
        // Otherwise the receiver would fail, and its intact member would count as damaged.
        codec::verified_body(&state)
            .map_err(|error| format!("the snapshot cannot be read: {error}"))?;
        encode_snapshot(meta, state, first, entries)
    };
    machine.runtime().blocking(encode).await.map(Some)
}

/// Installs the snapshot of another node.
pub(super) async fn install(
    machine: &StateMachine,
    meta: &SnapshotMeta,
    data: Vec<u8>,
) -> Result<(), String> {
    let described = meta.clone();
    let decode = move || {
        let unreadable = |error| format!("the snapshot cannot be read: {error}");
        let sent: SentSnapshot = codec::decode(&data).map_err(unreadable)?;
        MachineContents::decode(&described, &sent.state).map(|contents| (sent, contents))
    };
    let (sent, contents) = machine.runtime().blocking(decode).await?;
    machine
        .store()
        .install(meta, sent.state, sent.first, &sent.entries)
        .await?;
    machine.replace(contents);
    Ok(())
}

fn encode_snapshot(
    meta: SnapshotMeta,
    state: Vec<u8>,
    first: u64,
    entries: Vec<Entry>,
) -> Result<Snapshot, String> {
    let sent = SentSnapshot {
        state,
        first,
        entries,
    };
    let bytes = codec::encode(&sent).map_err(|error| error.to_string())?;
    Ok(Snapshot {
        meta,
        snapshot: bytes,
    })
}
