//! Implements openraft's interface to the state machine.

use std::io;

use futures::{Stream, TryStreamExt};
use openraft::OptionalSend;
use openraft::storage::{EntryResponder, RaftStateMachine};

use super::raft::{Group, LogId, Membership, Snapshot, SnapshotMeta};
use super::snapshot;
use super::state_machine::StateMachine;

impl RaftStateMachine<Group> for StateMachine {
    type SnapshotData = Vec<u8>;
    type SnapshotBuilder = snapshot::Builder;

    async fn applied_state(&mut self) -> io::Result<(Option<LogId>, Membership)> {
        Ok(self.position())
    }

    /// openraft passes committed entries on before they are on this disk. A replica that applied
    /// them could be ahead of its log after a power failure, which counts as damage.
    async fn apply<S>(&mut self, entries: S) -> io::Result<()>
    where
        S: Stream<Item = io::Result<EntryResponder<Group>>> + Unpin + OptionalSend,
    {
        let mut waiting: Vec<_> = entries.try_collect().await?;
        while let Some(next) = waiting.first().map(|entry| entry.0.log_id.index) {
            let synced = self.store().synced(next).await;
            let durable = synced.map_err(io::Error::other)?.max(next);
            let count = waiting.partition_point(|entry| entry.0.log_id.index <= durable);
            let (entries, responders): (Vec<_>, Vec<_>) = waiting.drain(..count).unzip();
            let answers = self.apply_entries(entries);
            let answers = answers.map_err(|error| io::Error::other(String::from(error)))?;
            for (responder, answer) in responders.into_iter().zip(answers) {
                if let Some(responder) = responder {
                    responder.send(answer);
                }
            }
        }
        Ok(())
    }

    async fn get_snapshot_builder(&mut self) -> snapshot::Builder {
        snapshot::Builder::new(self.clone())
    }

    async fn install_snapshot(&mut self, meta: &SnapshotMeta, data: Vec<u8>) -> io::Result<()> {
        let installed = snapshot::install(self, meta, data).await;
        installed.map_err(io::Error::other)
    }

    async fn get_current_snapshot(&mut self) -> io::Result<Option<Snapshot>> {
        snapshot::current(self).await.map_err(io::Error::other)
    }
}
