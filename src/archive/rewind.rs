//! Builds the file of a data cluster as of a moment, from a backup and the log after it.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use pyql_backup::format::shown_time;
use pyql_backup::replay::{Replay, schema_of};
use pyql_backup::snapshot::{CopyFile, Snapshot};
use pyql_base::error::{Error, Result, SqlState};
use pyql_base::runtime::Runtime;
use pyql_endpoint::{Delivery, DeliveryContent};
use pyql_types::chunk::{self, ChunkReader, ChunkRef};
use pyql_types::id::{ClusterId, Index};
use pyql_types::write::Write;

use crate::archive::Archive;
use crate::generations::{self, Listing};
use crate::layout::{File, Generation};
use crate::records::{Backup, Content, Entry, Segment, check_format};

/// Is told a phase, and how many of its files are done.
pub type Progress<'a> = &'a mut dyn FnMut(&str, (u64, u64));

/// Returns a data cluster as of a moment in microseconds since 1970, or else with all that is
/// archived. The time in its head is that of the backup or of the last write after it.
///
/// `directory` gets the file, and the chunks of one segment at a time. Fails with 55000 if the
/// archive does not reach the moment, and with XX001 if it is damaged.
pub async fn rewind(
    archive: &Archive,
    (cluster, at): (ClusterId, Option<i64>),
    directory: &Path,
    progress: Progress<'_>,
) -> Result<Snapshot> {
    let at = at.unwrap_or(i64::MAX);
    let (time, listings) = generations_from(archive, cluster, at).await?;
    let first = listings[0].generation;
    let backup: Backup = archive.get(&first.folder(), File::Backup { time }).await?;
    check_format(backup.head.format)?;
    let file = CopyFile::owned(directory.join(format!("{cluster}.db")));
    for number in 0..backup.pieces {
        progress("reading the backup", (number, backup.pieces));
        let (path, runtime) = (file.path().to_owned(), archive.runtime().clone());
        let append = move |_: &str, piece: Vec<u8>| {
            let end = runtime.disk().length(&path).unwrap_or(0);
            runtime
                .disk()
                .write_part(&path, end, &piece)
                .map_err(|it| failed(&path, &it))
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
    let mut rewinding = Rewinding {
        archive,
        at,
        directory,
        file,
        backup,
    };
    let route = Route::new(&listings, rewinding.backup.head.index);
    let is_past = rewinding.follow(&route, progress).await?;
    let Rewinding {
        file,
        backup: Backup {
            head,
            sequence_values,
            ..
        },
        ..
    } = rewinding;
    if route.has_gap && !is_past && head.time < at {
        let time = shown_time(head.time);
        return Err(
            unreachable(format!("its log has a gap after {time}")).hint(format!(
                "Choose --at '{time}', or a moment after its next backup."
            )),
        );
    }
    let path = file.path().to_owned();
    let schema = archive.runtime().blocking(move || schema_of(&path)).await?;
    Ok(Snapshot {
        file,
        head,
        schema,
        sequence_values,
    })
}

/// Returns the time of the last backup up to a moment, and the generations from its own on.
async fn generations_from(
    archive: &Archive,
    cluster: ClusterId,
    at: i64,
) -> Result<(i64, Vec<Listing>)> {
    let mut listings = Vec::new();
    for generation in generations::list(archive, cluster).await?.into_iter().rev() {
        let listing = Listing::of(archive, generation).await?;
        let found = listing.backups().rfind(|it| *it <= at);
        listings.insert(0, listing);
        if let Some(time) = found {
            return Ok((time, listings));
        }
    }
    Err(unreachable(
        match listings.iter().flat_map(Listing::backups).min() {
            Some(time) => format!("its first backup is of {}", shown_time(time)),
            None => "it has no backup".to_owned(),
        },
    ))
}

/// The segments that continue a backup.
pub(crate) struct Route {
    /// Each with its generation, and the indexes after and up to which it has entries.
    pub(crate) segments: Vec<(Generation, Index, Index)>,
    /// Whether the data cluster is known to have gone on beyond them.
    pub(crate) has_gap: bool,
}

impl Route {
    /// Finds the route from an index. `listings` begin with the generation of its backup.
    pub(crate) fn new(listings: &[Listing], mut reached: Index) -> Route {
        let epoch = listings.first().map(|it| it.generation.epoch);
        let same = listings
            .iter()
            .filter(|it| Some(it.generation.epoch) == epoch);
        let all = BTreeMap::from_iter(
            same.flat_map(|it| it.segments().map(|range| (range, it.generation))),
        );
        let (mut segments, mut has_gap) = (Vec::new(), false);
        for ((after, upto), generation) in all {
            has_gap |= after > reached;
            if !has_gap && upto > reached {
                segments.push((generation, after, upto));
                reached = upto;
            }
        }
        let is_beyond =
            |it: &Listing| Some(it.generation.epoch) != epoch || it.generation.after > reached;
        Route {
            segments,
            has_gap: has_gap || listings.iter().any(is_beyond),
        }
    }
}

struct Rewinding<'a> {
    archive: &'a Archive,
    at: i64,
    directory: &'a Path,
    file: CopyFile,
    /// Its head and sequences move on with the file.
    backup: Backup,
}

impl Rewinding<'_> {
    /// Applies the entries up to the moment. Returns whether a later one was found.
    async fn follow(&mut self, route: &Route, progress: Progress<'_>) -> Result<bool> {
        let runtime = self.archive.runtime();
        let path = self.file.path().to_owned();
        let mut replay = runtime.blocking(move || Replay::open(&path)).await?;
        for (number, &(generation, after, upto)) in route.segments.iter().enumerate() {
            progress(
                "applying the log",
                (number as u64, route.segments.len() as u64),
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
            let head = &mut self.backup.head;
            head.format = head.format.max(format);
            entries.retain(|it| it.index > head.index);
            let later = entries
                .iter()
                .position(|it| it.time.is_some_and(|it| it > self.at));
            entries.truncate(later.unwrap_or(entries.len()));
            let mut deliveries = Vec::new();
            for entry in entries {
                deliveries.extend(self.advance(&folder, entry).await?);
            }
            if let Some(last) = deliveries.last().map(|it| it.index) {
                let apply = move || replay.apply(&deliveries, last).map(|()| replay);
                replay = runtime.blocking(apply).await?;
            }
            if later.is_some() {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Moves the head past an entry, and returns what is to be applied to the file.
    async fn advance(&mut self, folder: &str, entry: Entry) -> Result<Option<Delivery>> {
        let Backup {
            head,
            sequence_values,
            ..
        } = &mut self.backup;
        (head.index, head.time) = (entry.index, head.time.max(entry.time.unwrap_or(0)));
        sequence_values.extend(entry.sequence_values().iter().copied());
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
                    .map_err(|it| failed(&path, &it))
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

fn unreachable(reason: String) -> Error {
    let message = format!("the archive does not reach that moment: {reason}");
    Error::new(SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE, message)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn listing(epoch: u64, after: u64, segments: &[(u64, u64)]) -> Listing {
        let cluster = ClusterId(uuid::Uuid::nil());
        let file = |&(after, upto): &(u64, u64)| File::Segment {
            after: Index(after),
            upto: Index(upto),
        };
        Listing {
            generation: Generation {
                cluster,
                epoch,
                after: Index(after),
                begun: 0,
            },
            files: segments.iter().map(file).collect(),
        }
    }

    fn route(listings: &[Listing], from: u64) -> (Vec<u64>, bool) {
        let route = Route::new(listings, Index(from));
        (
            route.segments.iter().map(|it| it.2.0).collect(),
            route.has_gap,
        )
    }

    #[test]
    fn segments_of_several_leaders_and_generations_form_one_route() {
        let listings = [
            listing(0, 2, &[(2, 4), (4, 9), (4, 12), (9, 11)]),
            listing(0, 9, &[(11, 15)]),
        ];
        assert_eq!(route(&listings, 5), (vec![9, 12, 15], false));
        assert_eq!(route(&listings[1..], 20), (vec![], false));
    }

    #[test]
    fn a_route_ends_at_a_gap_or_a_recovery() {
        let first = || listing(0, 2, &[(2, 4)]);
        assert_eq!(
            route(&[listing(0, 2, &[(2, 4), (6, 8)])], 2),
            (vec![4], true)
        );
        assert_eq!(route(&[first(), listing(0, 7, &[])], 2), (vec![4], true));
        assert_eq!(
            route(&[first(), listing(1, 3, &[(3, 8)])], 2),
            (vec![4], true)
        );
    }
}
