//! Sends a [snapshot](super::snapshot) to another member in chunks, and puts them together there.

use openraft::errors::{ReplicationClosed, StreamingError};
use openraft::network::{NetSnapshot, RPCOption};
use openraft::raft::SnapshotResponse;

use super::message::{ChunkMeta, Request, Response, SnapshotChunk};
use super::raft::{Group, Snapshot, SnapshotMeta, Vote};
use super::sender::{RETRY_PAUSE, Sender, unreachable};
use super::{Log, codec};

/// The size of a chunk.
const CHUNK_BYTES: usize = 1 << 20;

/// The number of attempts to send a chunk, after which openraft starts the transfer again.
const ATTEMPTS_MAX: u32 = 5;

/// The chunks that a member has received so far.
#[derive(Default)]
pub(super) struct PartialSnapshot {
    meta: Option<ChunkMeta>,
    data: Vec<u8>,
}

impl NetSnapshot<Group> for Sender {
    type SnapshotData = Vec<u8>;

    async fn full_snapshot(
        &mut self,
        vote: Vote,
        snapshot: Snapshot,
        cancel: impl Future<Output = ReplicationClosed> + Send + 'static,
        _: RPCOption,
    ) -> Result<SnapshotResponse<Group>, StreamingError<Group>> {
        tokio::select! {
            biased;
            closed = cancel => Err(closed.into()),
            answer = self.send_chunks(vote, snapshot) => answer.ok_or_else(|| unreachable().into()),
        }
    }
}

impl Sender {
    async fn send_chunks(&self, vote: Vote, snapshot: Snapshot) -> Option<SnapshotResponse<Group>> {
        let runtime = &self.group.network.node.runtime;
        let meta = ChunkMeta {
            last_log_id: snapshot.meta.last_log_id,
            last_membership: snapshot.meta.last_membership,
            snapshot_id: format!("{:016x}", runtime.random_u64()),
        };
        let bytes = snapshot.snapshot;
        let mut offset = 0;
        let mut failures = 0;
        while failures < ATTEMPTS_MAX {
            let end = bytes.len().min(offset + CHUNK_BYTES);
            let done = end == bytes.len();
            let chunk = SnapshotChunk {
                vote,
                meta: meta.clone(),
                offset: offset as u64,
                data: bytes[offset..end].to_vec(),
                done,
            };
            match self
                .call(Request::Snapshot(self.target.number, chunk))
                .await
            {
                Some(Response::Snapshot(Ok(response))) if done || response.vote > vote => {
                    return Some(response);
                }
                Some(Response::Snapshot(Ok(_))) => (offset, failures) = (end, 0),
                _ => {
                    failures += 1;
                    runtime.sleep(RETRY_PAUSE.get()).await;
                }
            }
        }
        None
    }
}

impl Log {
    /// Keeps a chunk, and installs the snapshot after the last one. `None` if chunks are missing.
    pub(super) async fn receive_chunk(&self, chunk: SnapshotChunk) -> Option<Response> {
        let answer = |vote| Some(Response::Snapshot(Ok(SnapshotResponse::new(vote))));
        if let Some(later) = self
            .machine
            .store()
            .vote()
            .filter(|vote| *vote > chunk.vote)
        {
            return answer(later);
        }
        let snapshot = {
            let mut partial = self.partial_snapshot.lock();
            partial.add(&chunk)?;
            if !chunk.done {
                return answer(chunk.vote);
            }
            std::mem::take(&mut *partial).data
        };
        // A snapshot that arrives damaged must not count as damage of this member.
        codec::verified_body(&snapshot).ok()?;
        let meta = SnapshotMeta {
            last_log_id: chunk.meta.last_log_id,
            last_membership: chunk.meta.last_membership,
        };
        let installed = self
            .raft
            .install_full_snapshot(chunk.vote, Snapshot { meta, snapshot });
        answer(installed.await.ok()?.vote)
    }
}

impl PartialSnapshot {
    /// Adds a chunk, which may be a repetition. `None` if the chunks before it are not here.
    fn add(&mut self, chunk: &SnapshotChunk) -> Option<()> {
        let offset = usize::try_from(chunk.offset).ok()?;
        if offset == 0 {
            self.meta = Some(chunk.meta.clone());
        }
        (self.meta.as_ref() == Some(&chunk.meta) && offset <= self.data.len()).then(|| {
            self.data.truncate(offset);
            self.data.extend(&chunk.data);
        })
    }
}
