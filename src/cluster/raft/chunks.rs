//! The chunks of a large transaction for delivery. They are read from the log
//! one at a time, on the thread that applies them.

use std::sync::Arc;

use pyql_types::chunk;
use pyql_types::chunk::{ChunkReader, ChunkRef};
use pyql_types::write::Write;

use super::command::{ChunkList, Command};
use super::raft;
use super::store::Store;

/// Reads the chunks that the last entry of a large transaction names.
pub(super) struct LogChunks {
    store: Store,
    chunks: Vec<ChunkRef>,
}

impl LogChunks {
    pub(super) fn of(store: &Store, chunked: &ChunkList) -> Arc<dyn ChunkReader> {
        Arc::new(LogChunks {
            store: store.clone(),
            chunks: chunked.chunks.clone(),
        })
    }
}

impl ChunkReader for LogChunks {
    fn count(&self) -> usize {
        self.chunks.len()
    }

    fn entries(&self) -> &[ChunkRef] {
        &self.chunks
    }

    fn read(&self, position: usize) -> Result<Vec<Write>, String> {
        let Some(ChunkRef { index, changes }) = self.chunks.get(position) else {
            return Err(format!("there is no chunk {position}"));
        };
        let entry = self.store.entry_now(index.0);
        let entry = entry.inspect_err(|error| self.store.note_unreadable(index.0, error))?;
        match raft::command(&entry).map(Arc::as_ref) {
            Some(Command::Chunk(chunk)) => {
                chunk::unpack(&chunk.bytes, *changes).map_err(|error| error.to_string())
            }
            _ => Err(format!("entry {index} is not a chunk")),
        }
    }
}
