//! Builds the file of a data cluster as of a point in time, from a backup and the log after it.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use pyql_backup::format::Head;
use pyql_backup::replay::{Replay, schema_of};
use pyql_backup::sequences::ReplayedSequences;
use pyql_backup::snapshot::{CopyFile, Snapshot};
use pyql_base::error::{Error, Result, SqlState};
use pyql_base::runtime::Runtime;
use pyql_endpoint::{Delivery, DeliveryContent};
use pyql_types::chunk::{self, ChunkReader, ChunkRef};
use pyql_types::id::Index;
use pyql_types::write::Write;

use crate::archive::Archive;
use crate::layout::File;
use crate::plan::RestorePlan;
use crate::records::{Content, Entry, Segment, check_format};
use crate::segment_chain::SegmentChain;

/// Is told a phase, and how many of its files are done.
pub type Progress<'a> = &'a mut dyn FnMut(&str, (u64, u64));

/// Carries out a plan. The time in the result's head is that of the backup or of the last write
/// after it.
///
/// `directory` gets the file, and the chunks of one segment at a time. Fails with XX001 if the
/// archive is damaged.
pub async fn build_snapshot(
    archive: &Archive,
    plan: RestorePlan,
    directory: &Path,
    progress: Progress<'_>,
) -> Result<Snapshot> {
    let first = plan.generation;
    let backup = plan.backup;
    let file = CopyFile::owned(directory.join(format!("{}.db", first.cluster)));
    for number in 0..backup.pieces {
        progress("reading the backup", (number, backup.pieces));
        let path = file.path().to_owned();
        let runtime = archive.runtime().clone();
        let append = move |_: &str, piece: Vec<u8>| {
            let end = runtime.disk().length(&path).unwrap_or(0);
            runtime
                .disk()
                .write_part(&path, end, &piece)
                .map_err(|error| failed(&path, &error))
        };
        archive
            .read(
                &first.folder(),
                File::Copy {
                    id: backup.copy,
                    number,
                },
                append,
            )
            .await?;
    }
    let mut restoring = Restoring {
        archive,
        end: plan.end,
        directory,
        file,
        head: backup.head,
        sequences: ReplayedSequences::new(backup.sequence_values),
    };
    restoring.follow(&plan.chain, progress).await?;
    let Restoring {
        file,
        head,
        sequences,
        ..
    } = restoring;
    let path = file.path().to_owned();
    let schema = archive.runtime().blocking(move || schema_of(&path)).await?;
    Ok(Snapshot {
        file,
        head,
        sequence_values: sequences.finish(&schema),
        schema,
    })
}

struct Restoring<'a> {
    archive: &'a Archive,
    /// The last entry to apply.
    end: Index,
    directory: &'a Path,
    file: CopyFile,
    /// The head and the sequences of the backup move on with the file.
    head: Head,
    sequences: ReplayedSequences,
}

impl Restoring<'_> {
    /// Applies the entries up to the end.
    async fn follow(&mut self, chain: &SegmentChain, progress: Progress<'_>) -> Result<()> {
        let runtime = self.archive.runtime();
        let path = self.file.path().to_owned();
        let mut replay = runtime.blocking(move || Replay::open(&path, false)).await?;
        for (number, &(generation, after, upto)) in chain.segments.iter().enumerate() {
            progress(
                "applying the log",
                (number as u64, chain.segments.len() as u64),
            );
            let folder = generation.folder();
            let Segment {
                format,
                mut entries,
            } = self
                .archive
                .get(&folder, File::Segment { after, upto })
                .await?;
            check_format(format)?;
            let head = &mut self.head;
            head.format = head.format.max(format);
            entries.retain(|entry| entry.index > head.index && entry.index <= self.end);
            let mut deliveries = Vec::new();
            for entry in entries {
                deliveries.extend(self.advance(&folder, entry).await?);
            }
            if let Some(last) = deliveries.last().map(|delivery| delivery.index) {
                let apply = move || replay.apply(&deliveries, last).map(|()| replay);
                replay = runtime.blocking(apply).await?;
            }
        }
        Ok(())
    }

    /// Moves the head past an entry, and returns what is to be applied to the file.
    async fn advance(&mut self, folder: &str, entry: Entry) -> Result<Option<Delivery>> {
        let head = &mut self.head;
        (head.index, head.time) = (entry.index, entry.time.unwrap_or(head.time));
        let has_refusal = entry.reverted || !entry.skip.is_empty();
        self.sequences.advance(entry.sequence_values(), has_refusal);
        if entry.is_void() {
            return Ok(None);
        }
        let chunks = match entry.chunks() {
            Some(list) => Some(self.fetch(folder, &list.chunks).await?),
            None => None,
        };
        Ok(Some(Delivery {
            index: entry.index,
            content: match (entry.content, chunks) {
                (Content::Batch(batch), None) => DeliveryContent::Batch(batch),
                (Content::Batch(batch), Some(chunks)) => DeliveryContent::Chunked(batch, chunks),
                (Content::Schema(change), None) => DeliveryContent::Schema(change),
                (Content::Schema(change), Some(chunks)) => {
                    DeliveryContent::ChunkedSchema(change, chunks)
                }
            },
            skip: entry.skip,
            reverted: entry.reverted,
        }))
    }

    async fn fetch(&self, folder: &str, chunks: &[ChunkRef]) -> Result<Arc<dyn ChunkReader>> {
        let runtime = self.archive.runtime();
        let mut fetched = FetchedChunks(Vec::new(), runtime.clone());
        for chunk in chunks {
            let path = self.directory.join(File::Chunk(chunk.index).to_string());
            fetched.0.push((path.clone(), chunk.changes));
            let runtime = runtime.clone();
            let keep = move |_: &str, bytes: Vec<u8>| {
                runtime
                    .disk()
                    .write_part(&path, 0, &bytes)
                    .map_err(|error| failed(&path, &error))
            };
            self.archive
                .read(folder, File::Chunk(chunk.index), keep)
                .await?;
        }
        Ok(Arc::new(fetched))
    }
}

/// The files with the chunks of a transaction, each with the number of its changes that apply. They
/// are deleted when this is dropped.
struct FetchedChunks(Vec<(PathBuf, u64)>, Runtime);

impl ChunkReader for FetchedChunks {
    fn count(&self) -> usize {
        self.0.len()
    }

    fn read(&self, position: usize) -> Result<Vec<Write>, String> {
        let (path, changes) = self.0.get(position).ok_or("there is no such chunk")?;
        let bytes = self
            .1
            .disk()
            .read(path)
            .map_err(|error| error.to_string())?;
        chunk::unpack(&bytes, *changes).map_err(|error| error.to_string())
    }
}

impl Drop for FetchedChunks {
    fn drop(&mut self) {
        for (path, _) in &self.0 {
            let _ = self.1.disk().remove(path);
        }
    }
}

fn failed(path: &Path, error: &std::io::Error) -> Error {
    Error::new(SqlState::IO_ERROR, format!("{}: {error}", path.display()))
}
