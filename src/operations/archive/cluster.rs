//! Archives a data cluster while this node leads it: its log as it grows, and backups at intervals.
//!
//! A generation is begun before its snapshot is taken, so it and the later ones have all entries
//! after that. If the log no longer continues the archive, or [lacks rows](history::has_unlogged_rows)
//! that a replica has, a new generation begins at once.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use futures::future::{BoxFuture, join};
use parking_lot::Mutex;
use pyql_backup::history;
use pyql_backup::snapshot::{self, SnapshotRequest};
use pyql_base::error::{Result, SqlState};
use pyql_base::invariant;
use pyql_base::invariant::Violation;
use pyql_manager::GroupServices;
use pyql_manager::archive::ArchiveProgress;
use pyql_manager::restoring::is_restoring;
use pyql_raft::Log;
use pyql_raft::clock::{JUMP_MICROS, micros};
use pyql_raft::command::Command;
use pyql_replication::cluster::DataCluster;
use pyql_types::id::{ClusterId, Index};
use tokio::sync::{Notify, watch};

use crate::archive::unless_damaged;
use crate::archiver::Archiver;
use crate::generations::{self, Listing};
use crate::layout::{File, Generation, cluster_folder, pieces_of};
use crate::records::{Backup, Entry, Segment};
use crate::segment_chain::SegmentChain;
use crate::unlogged;
use crate::upload::{STALL_MAX, Upload};

/// The interval at which it is checked whether a backup is due.
const POLL_EVERY: Duration = Duration::from_secs(1);

/// The timeout for archiving the last entries after the term has ended.
const LAST_ENTRIES_MAX: Duration = Duration::from_secs(3);

/// The generation that is being written.
#[derive(Clone, Copy)]
struct Position {
    generation: Generation,
    /// The last entry that is archived.
    archived: Index,
    /// The index and the time of the generation's backup, once that is complete.
    backup: Option<(Index, i64)>,
}

struct ClusterArchiver {
    archiver: Arc<Archiver>,
    progress: Arc<ArchiveProgress>,
    log: Arc<Log>,
    /// The index up to which all replicas in sync have applied the log, so that nothing before it
    /// can still be skipped.
    stable: watch::Receiver<Index>,
    /// `None` while the log does not continue any generation.
    position: Mutex<Option<Position>>,
    /// An archived entry with unlogged rows. No earlier backup can be rolled forward past it.
    unlogged: AtomicU64,
    /// Ends the pause between two segments.
    flush: Notify,
}

/// Archives the data cluster of a term, and the last entries after that has ended.
pub(crate) fn run(
    archiver: Arc<Archiver>,
    services: Arc<GroupServices>,
    progress: Arc<ArchiveProgress>,
) -> BoxFuture<'static, ()> {
    Box::pin(async move {
        let Ok(cluster) = services.cluster.get() else {
            return;
        };
        let own = ClusterArchiver {
            archiver,
            progress,
            log: services.group.log.clone(),
            stable: cluster.replicas.stable_watch(),
            position: Mutex::default(),
            unlogged: AtomicU64::new(0),
            flush: Notify::new(),
        };
        // Until the store has answered, any write may be missing there.
        own.progress.state.lock().behind_since = Some(own.archiver.now());
        let name = || own.log.database();
        let archived = async {
            let resume = || own.resume(&cluster);
            own.archiver
                .retry(&own.progress.changes, name, resume)
                .await;
            join(own.write_log(), own.write_backups(&services, &cluster)).await
        };
        services.group.ended().run_until_cancelled(archived).await;
        let id = cluster.id;
        drop((services, cluster));
        let is_dropped = || {
            own.log
                .node
                .with_catalog(|catalog| catalog.cluster(id).is_none())
        };
        // A leader that was frozen may learn of the drop before it learns of its successor.
        let led_until_drop = is_dropped() && own.log.prove_leadership().await.is_ok();
        // There may be no next leader: the data cluster was dropped, or all nodes are stopped.
        let runtime = own.archiver.archive.runtime();
        let _ = runtime
            .timeout(LAST_ENTRIES_MAX, own.write_segments())
            .await;
        if is_dropped() {
            own.record_end(id, led_until_drop).await;
        }
    })
}

impl ClusterArchiver {
    /// Records whether the archive of a dropped data cluster is complete or ends with a gap. Tries for
    /// as long as its files are kept. Without this record, a restore trusts only the heartbeats.
    async fn record_end(self, cluster: ClusterId, led_until_drop: bool) {
        let last_write = self.last_stable_write();
        let position = *self.position.lock();
        let archiver = self.archiver.clone();
        let progress = self.progress.clone();
        let database = self.log.database();
        let time = archiver.now();
        let (folder, file) = if position.map_or(Index(0), |position| position.archived) < last_write
        {
            tracing::warn!(
                database,
                "the database was dropped, and the archive may lack its last writes"
            );
            let generation = Generation {
                cluster,
                epoch: self.epoch(),
                after: last_write,
                begun: time,
            };
            (generation.folder(), File::Dropped { time })
        } else if led_until_drop && position.is_some() {
            let time = i64::MAX;
            (cluster_folder(cluster), File::Complete { time, last_write })
        } else {
            // A later leader may have accepted more writes, or nothing was ever archived.
            return;
        };
        drop(self);
        let archive = &archiver.archive;
        let write = || archive.put(&folder, file, ());
        let written = archiver.retry(&progress.changes, || database.clone(), write);
        let written = archive.runtime().timeout(archiver.config.keep, written);
        archiver.tasks.token().run_until_cancelled(written).await;
    }

    /// Changes the position, and tells the compaction of the log.
    fn update(&self, change: impl FnOnce(&mut Option<Position>)) {
        let mut position = self.position.lock();
        change(&mut position);
        let mut state = self.progress.state.lock();
        state.needs_after = position.map(|position| position.archived);
        // Until a generation has its backup, it continues that of the one before it, if any.
        state.lacks_backup = position.is_none_or(|position| match position.backup {
            Some((index, _)) => self.precedes_unlogged(index),
            None => state.lacks_backup,
        });
    }

    /// Unlike [`Log::with_cluster`], this also answers after the data cluster was dropped.
    fn last_write(&self) -> Index {
        self.log
            .with_state(|state| Some(state.cluster.as_ref()?.last_write))
            .unwrap_or_default()
    }

    fn last_stable_write(&self) -> Index {
        let stable = *self.stable.borrow();
        stable.min(self.last_write())
    }

    fn epoch(&self) -> u64 {
        let epoch = self.log.with_state(|state| state.cluster.as_ref()?.epoch);
        epoch.map_or(0, |epoch| epoch.number)
    }

    /// Finds out where the last leader has stopped.
    async fn resume(&self, cluster: &DataCluster) -> Result<()> {
        self.archiver.check_store().await?;
        let archive = &self.archiver.archive;
        let mut earlier = generations::list(archive, cluster.id).await?;
        let last = earlier.pop();
        self.progress.state.lock().lacks_backup = earlier.is_empty();
        let Some(generation) = last.filter(|generation| generation.epoch == self.epoch()) else {
            self.update(|position| *position = None);
            return Ok(());
        };
        let listing = Listing::of(archive, generation).await?;
        let backup = self.backup_in(&listing).await?;
        let ends = listing.segments().map(|(_, upto)| upto);
        let archived = ends.fold(generation.after, Index::max);

        // A generation without a backup continues the backup of an earlier generation.
        let mut listings = vec![listing];
        while listings[0].backups().next().is_none()
            && let Some(previous) = earlier.pop_if(|previous| previous.epoch == generation.epoch)
        {
            listings.insert(0, Listing::of(archive, previous).await?);
        }
        self.recall_unlogged(&listings).await?;
        self.update(|position| {
            *position = Some(Position {
                generation,
                archived,
                backup,
            })
        });
        Ok(())
    }

    /// Finds unlogged rows for which an earlier leader has taken no backup. The search begins at the
    /// last backup of the first generation in `listings`.
    async fn recall_unlogged(&self, listings: &[Listing]) -> Result<()> {
        let archive = &self.archiver.archive;
        let Some(time) = listings[0].backups().next_back() else {
            return Ok(());
        };
        let folder = listings[0].generation.folder();
        let read = archive.get::<Backup>(&folder, File::Backup { time }).await;
        let Some(backup) = unless_damaged(read)? else {
            return Ok(());
        };
        let chain = SegmentChain::new(listings, backup.head.index);
        let found = unlogged::first_entry(archive, &chain, &backup, Index(u64::MAX)).await?;
        if let Some((index, _)) = found {
            self.note_unlogged(index);
        }
        Ok(())
    }

    fn note_unlogged(&self, index: Index) {
        self.unlogged.fetch_max(index.0, Ordering::Relaxed);
        self.progress.state.lock().lacks_backup = true;
    }

    /// Whether the backup at this index cannot be rolled forward to the end of the log.
    fn precedes_unlogged(&self, backup: Index) -> bool {
        backup.0 < self.unlogged.load(Ordering::Relaxed)
    }

    /// The index and the time of the last backup of a generation.
    async fn backup_in(&self, listing: &Listing) -> Result<Option<(Index, i64)>> {
        let Some(time) = listing.backups().next_back() else {
            return Ok(None);
        };
        let found = self.backup_index(listing.generation, time).await?;
        if found.is_some() {
            let now = self.archiver.archive.runtime().now();
            self.progress.backups.end(Ok(time), now);
        }
        Ok(found.map(|index| (index, time)))
    }

    /// The index of a backup; `None` if the store has lost it or one of its pieces.
    async fn backup_index(&self, generation: Generation, time: i64) -> Result<Option<Index>> {
        let archive = &self.archiver.archive;
        let folder = generation.folder();
        let reason = match archive.get::<Backup>(&folder, File::Backup { time }).await {
            Ok(found) => {
                let pieces = archive
                    .files_beginning(&folder, &pieces_of(found.copy))
                    .await?;
                if pieces.len() as u64 >= found.pieces {
                    return Ok(Some(found.head.index));
                }
                "a piece is missing".to_owned()
            }
            Err(error) if error.state() == SqlState::DATA_CORRUPTED => error.message().to_owned(),
            Err(error) => return Err(error),
        };
        let database = self.log.database();
        tracing::warn!(
            database,
            reason,
            "the last backup is lost, so another one is written"
        );
        self.progress.state.lock().lacks_backup = true;
        Ok(None)
    }

    /// Waits while a former leader adds pieces to the backup of the current generation.
    async fn await_upload(&self) -> Result<()> {
        let archive = &self.archiver.archive;
        let unfinished = self
            .position
            .lock()
            .filter(|position| position.backup.is_none());
        let Some(Position { generation, .. }) = unfinished else {
            return Ok(());
        };
        let mut pieces = 0;
        loop {
            let listing = Listing::of(archive, generation).await?;
            if let Some(backup) = self.backup_in(&listing).await? {
                self.recall_unlogged(&[listing]).await?;
                self.note_backup(generation, Some(backup));
                return Ok(());
            }
            if std::mem::replace(&mut pieces, listing.pieces()) == pieces {
                return Ok(());
            }
            archive.runtime().sleep(STALL_MAX).await;
        }
    }

    fn note_backup(&self, generation: Generation, backup: Option<(Index, i64)>) {
        self.update(|current| {
            let own = current
                .iter_mut()
                .filter(|position| position.generation == generation);
            own.for_each(|position| position.backup = backup);
        });
    }

    /// Writes new entries at once, but not more often than at the interval. Never returns.
    async fn write_log(&self) {
        let archiver = &self.archiver;
        let job = &self.progress.changes;
        let runtime = archiver.archive.runtime();
        let mut stable = self.stable.clone();
        loop {
            stable.mark_unchanged();
            if self.unarchived().is_none() {
                self.progress.state.lock().behind_since = None;
                if stable.changed().await.is_err() {
                    return std::future::pending().await;
                }
                continue;
            }
            let began = runtime.now();
            let time = archiver.now();
            self.progress.state.lock().behind_since.get_or_insert(time);
            let written = || self.write_segments();
            let complete_at = archiver.retry(job, || self.log.database(), written).await;
            self.progress.state.lock().behind_since = self.unarchived().map(|_| complete_at);
            job.end(Ok(complete_at), runtime.now());
            let spent = runtime.now().since(began);
            let pause = archiver.config.log_every.saturating_sub(spent);
            // Either way, the next segment is due.
            let _ = runtime.timeout(pause, self.flush.notified()).await;
        }
    }

    /// The position and the last entry to archive, if that is after it.
    fn unarchived(&self) -> Option<(Position, Index)> {
        let end = self.last_stable_write();
        let position = (*self.position.lock())?;
        (position.archived < end).then_some((position, end))
    }

    /// Archives the entries that are stable now. Returns that time.
    async fn write_segments(&self) -> Result<i64> {
        let _turn = self.archiver.segment_turns.acquire().await;
        let time = self.archiver.now();
        let Some((_, end)) = self.unarchived() else {
            return Ok(time);
        };
        while let Some((position, _)) = self
            .unarchived()
            .filter(|unarchived| unarchived.0.archived < end)
        {
            let after = position.archived;
            if after.0 + 1 < self.log.first_index().0 {
                tracing::warn!(
                    database = self.log.database(),
                    "the log was deleted before it was archived, so point-in-time recovery has a gap until the next backup"
                );
                self.update(|position| *position = None);
                break;
            }
            let upto = self.write_segment(position.generation, after, end).await?;
            // A generation may have begun meanwhile, but only at the same index.
            let archived = self.position.lock().map(|position| position.archived);
            invariant!(
                archived == Some(after),
                "a segment after entry {after} continues an archive that ends at {archived:?}"
            )?;
            self.update(|current| {
                current
                    .iter_mut()
                    .for_each(|position| position.archived = upto)
            });
        }
        Ok(time)
    }

    /// Writes some entries after an index, and returns the last.
    async fn write_segment(
        &self,
        generation: Generation,
        after: Index,
        end: Index,
    ) -> Result<Index> {
        let archive = &self.archiver.archive;
        let folder = generation.folder();
        let page = history::page(&self.log, after, end).await?;
        let upto = segment_end(after, page.iter().map(|entry| entry.index))?;
        let entries: Vec<_> = page.into_iter().filter_map(Entry::of).collect();
        if let Some(entry) = entries.iter().rfind(|entry| entry.has_unlogged_rows()) {
            self.note_unlogged(entry.index);
        }
        let chunks = entries
            .iter()
            .filter_map(Entry::chunks)
            .flat_map(|list| &list.chunks);
        for index in chunks.map(|chunk| chunk.index).collect::<Vec<_>>() {
            let command = self
                .log
                .entries(index, 1)
                .await?
                .into_iter()
                .next()
                .and_then(|entry| entry.command);
            let Some(Command::Chunk(chunk)) = command.as_deref() else {
                return Err(Violation::report(format!("entry {index} is not a chunk")).into());
            };
            let chunk = chunk.clone();
            archive
                .write(&folder, File::Chunk(index), move || Ok(chunk.bytes.clone()))
                .await?;
        }
        let format = self
            .log
            .node
            .with_catalog(|catalog| catalog.common_format());
        archive
            .put(
                &folder,
                File::Segment { after, upto },
                Segment { format, entries },
            )
            .await?;
        Ok(upto)
    }

    /// Writes a backup whenever one is due. Never returns.
    async fn write_backups(&self, services: &GroupServices, cluster: &DataCluster) {
        let archiver = &self.archiver;
        let job = &self.progress.backups;
        let name = || self.log.database();
        archiver.retry(job, name, || self.await_upload()).await;
        let mut checked = services.runtime().now();
        let mut flushed_version = None;
        loop {
            // A schema change under a source may have unlogged rows, which are noticed when the entry
            // is archived. Their backup must not wait for the interval of the log.
            if let Ok(state) = cluster.definition()
                && state.schema.source.is_some()
                && state.defined_at.min(state.last_write) <= self.last_stable_write()
                && flushed_version.replace(state.schema.version) != Some(state.schema.version)
            {
                self.flush.notify_one();
            }
            if services.runtime().now().since(checked) >= archiver.check_every() {
                archiver.retry(job, name, || self.check_backup()).await;
                checked = services.runtime().now();
            }
            if self.is_backup_due(cluster) {
                let time = archiver
                    .retry(job, name, || self.write_backup(services, cluster))
                    .await;
                job.end(Ok(time), services.runtime().now());
                self.progress.state.lock().due_since = None;
            }
            services.runtime().tick(POLL_EVERY).await;
        }
    }

    /// Forgets the last backup if the store has lost it, so that another one is due.
    async fn check_backup(&self) -> Result<()> {
        self.archiver.check_store().await?;
        let position = *self.position.lock();
        let Some((generation, (_, time))) =
            position.and_then(|position| Some((position.generation, position.backup?)))
        else {
            return Ok(());
        };
        if self.backup_index(generation, time).await?.is_none() {
            self.note_backup(generation, None);
        }
        Ok(())
    }

    /// Decides whether a backup is due, and reports that.
    fn is_backup_due(&self, cluster: &DataCluster) -> bool {
        let now = self.archiver.now();
        let backup = self.position.lock().and_then(|position| position.backup);
        let outdated = backup
            .filter(|backup| backup.0 < self.last_write())
            .map(|backup| backup.1);
        // A backup from a clock that was ahead must not put off the next one.
        let recent = -JUMP_MICROS..micros(self.archiver.config.backup_every);
        let is_old = outdated.is_some_and(|time| !recent.contains(&(now - time)));
        let is_filling = cluster.entry().is_ok_and(|entry| is_restoring(&entry.name))
            || cluster
                .definition()
                .is_ok_and(|definition| definition.schema.is_hidden());
        let is_unusable = backup.is_none_or(|(index, _)| self.precedes_unlogged(index));
        let is_due = (is_unusable || is_old) && !is_filling;
        let mut state = self.progress.state.lock();
        state.outdated_backup = outdated;
        state.due_since = is_due.then(|| state.due_since.unwrap_or(now));
        is_due
    }

    /// Begins a generation, unless the current one still lacks its backup.
    fn begin_generation(&self, cluster: &DataCluster) -> Generation {
        let position = *self.position.lock();
        if let Some(unfinished) = position.filter(|position| position.backup.is_none()) {
            return unfinished.generation;
        }
        let after = position.map_or_else(|| self.log.state().applied, |position| position.archived);
        let sibling = position.filter(|position| position.generation.after == after);
        let generation = Generation {
            cluster: cluster.id,
            epoch: self.epoch(),
            after,
            // It must be the last one even if the clock has gone back.
            begun: self
                .archiver
                .now()
                .max(sibling.map_or(0, |sibling| sibling.generation.begun + 1)),
        };
        self.update(|position| {
            *position = Some(Position {
                generation,
                archived: after,
                backup: None,
            })
        });
        generation
    }

    /// Writes a backup, and returns its time.
    async fn write_backup(&self, services: &GroupServices, cluster: &DataCluster) -> Result<i64> {
        let account = services.catalog().account_of(cluster.entry()?.owner);
        let turn = self.archiver.backup_turns.take(account).await;
        let _lead = services.group.pin_leadership();
        let generation = self.begin_generation(cluster);
        let archive = &self.archiver.archive;
        // This shows that the store answers, before a replica is copied for it.
        generations::list(archive, cluster.id).await?;
        self.progress
            .backups
            .advance(0, 0, services.runtime().now());
        let request = SnapshotRequest {
            services,
            cluster,
            cancel: services.group.ended(),
            begin: &|location| {
                turn.begin_copy(location);
                Arc::default()
            },
        };
        let snapshot = Box::pin(snapshot::take(&request)).await?;
        let backup = (snapshot.head.index, snapshot.head.time);
        let upload = Upload {
            archiver: self.archiver.clone(),
            progress: self.progress.clone(),
            database: self.log.database(),
            generation,
            snapshot,
            id: services.runtime().random_u64(),
            _turn: turn,
        };
        upload.run(&services.group).await?;
        self.note_backup(generation, Some(backup));
        Ok(backup.1)
    }
}

/// The last index of a segment with these entries. A restore trusts the range in a segment's name,
/// so this fails unless the entries follow `after` without a gap.
fn segment_end(after: Index, entries: impl Iterator<Item = Index>) -> Result<Index, Violation> {
    let mut last = after;
    for index in entries {
        invariant!(
            index.0 == last.0 + 1,
            "entry {index} is archived after entry {last}"
        )?;
        last = index;
    }
    invariant!(last > after, "the segment after entry {after} is empty")?;
    Ok(last)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn segments_must_be_contiguous() {
        let end = |entries: &[u64]| segment_end(Index(4), entries.iter().copied().map(Index));
        assert_eq!(end(&[5, 6]), Ok(Index(6)));
        for entries in [&[6, 7][..], &[5, 7], &[4, 5], &[]] {
            assert!(end(entries).is_err(), "{entries:?}");
        }
    }
}
