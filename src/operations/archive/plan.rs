//! Decides which backup and which log entries restore a database to a point in time. Nothing is
//! restored without such a plan, and making it changes nothing.

use futures::{StreamExt, stream};
use pyql_backup::format::shown_time;
use pyql_backup::point_in_time::{Occurrence, PointInTime, Search};
use pyql_base::error::{Error, Result, SqlState};
use pyql_types::id::{ClusterId, Index};

use crate::archive::Archive;
use crate::coverage::Coverage;
use crate::generations::{self, Listing};
use crate::layout::{File, Generation};
use crate::records::{Backup, Segment, check_format};
use crate::segment_chain::SegmentChain;
use crate::unlogged::{self, UnloggedPeriod};

/// The number of segments that are read at once.
const READS_MAX: usize = 8;

/// Times are in microseconds since 1970.
pub struct RestorePlan {
    pub(crate) generation: Generation,
    pub(crate) backup: Backup,
    /// The segments with the entries to apply.
    pub(crate) chain: SegmentChain,
    /// The last entry to apply.
    pub(crate) end: Index,
    /// The time of that entry, or of the backup if there is none to apply.
    pub time: i64,
    /// The time up to which the archive is known to have all writes.
    pub complete_until: i64,
}

impl RestorePlan {
    /// Fails with 55000 if the time is ambiguous, before the first backup, in a gap of the log, or in
    /// an [`UnloggedPeriod`].
    pub async fn new(
        archive: &Archive,
        coverage: &Coverage,
        cluster: ClusterId,
        mut at: PointInTime,
    ) -> Result<RestorePlan> {
        at.jump = coverage.jumps.around(at.time);
        let listings = generations::listings(archive, cluster).await?;
        let (position, time) = choose_backup(&listings, at)?;
        let listings = &listings[position..];
        let generation = listings[0].generation;
        let backup: Backup = archive
            .get(&generation.folder(), File::Backup { time })
            .await?;
        check_format(backup.head.format)?;
        let start = (backup.head.index, time);
        let mut chain = SegmentChain::new(listings, start.0);
        let search = search_log(archive, (&chain, listings), start, at).await?;
        let has_passed = search.has_passed();
        let (end, time) = search.finish()?.unwrap_or(start);
        if let Some((_, from)) = unlogged::first_entry(archive, &chain, &backup, end).await? {
            let mut backups = listings.iter().flat_map(Listing::backups);
            let until = backups.find(|time| *time > backup.head.time);
            let period = UnloggedPeriod { from, until };
            return Err(unreachable(period.cause()).hint(period.advice()));
        }
        let archived = chain.segments.last().map_or(start.0, |segment| segment.2);
        let complete_until = if has_passed && end < archived {
            at.time
        } else if chain.has_gap && time < at.time {
            let time = shown_time(time);
            let hint = format!("Choose --at '{time}', or a time after its next backup.");
            return Err(unreachable(format!("its log has a gap after {time}")).hint(hint));
        } else {
            let until = coverage.until(archive, cluster, archived).await?;
            until.unwrap_or(time).max(time)
        };
        chain.segments.retain(|segment| segment.1 < end);
        Ok(RestorePlan {
            generation,
            backup,
            chain,
            end,
            time,
            complete_until,
        })
    }

    /// Whether the plan restores a backup without rows, and no later write.
    pub fn restores_no_rows(&self) -> bool {
        self.backup.head.rows == 0 && self.time == self.backup.head.time
    }

    /// Stops assuming that the log of a dropped database is whole, because no leader may have marked
    /// its gap. `seen` is the last time at which the archive has recorded the database.
    pub fn distrust_end(&mut self, seen: i64) {
        if self.complete_until == i64::MAX {
            self.complete_until = self.time.max(seen);
        }
    }

    /// Fails with 55000 unless the archive is known to have all writes up to a time.
    pub fn check_covers(&self, time: i64) -> Result<()> {
        if time <= self.complete_until {
            return Ok(());
        }
        let [until, time] = [self.complete_until, time].map(shown_time);
        let reason = format!("it is complete only up to {until}, and may lack writes up to {time}");
        Err(unreachable(reason).hint(format!(
            "To give up later writes, choose --at '{until}'. If the cluster runs, pyql doctor checks its archive."
        )))
    }
}

/// Returns the position of the generation to start from, and the time of its backup.
fn choose_backup(listings: &[Listing], at: PointInTime) -> Result<(usize, i64)> {
    let backups = || {
        let all = listings.iter().enumerate();
        all.flat_map(|(position, listing)| {
            listing.backups().map(move |time| ((position, time), time))
        })
    };
    // A backup from a clock that was behind may have writes from after the first occurrence.
    let jump = if at.occurrence == Some(Occurrence::First) {
        at.jump
    } else {
        None
    };
    let before_jump =
        jump.and_then(|(from, _)| backups().take_while(|backup| backup.1 < from).last());
    let found = before_jump.map(|backup| backup.0).or(at.find(backups())?);
    found.ok_or_else(|| {
        unreachable(match backups().next() {
            Some((_, time)) => format!("its first backup is of {}", shown_time(time)),
            None => "it has no backup".to_owned(),
        })
    })
}

/// Searches the timestamps of the entries after a backup, whose index and time are `start`.
async fn search_log(
    archive: &Archive,
    (chain, listings): (&SegmentChain, &[Listing]),
    start: (Index, i64),
    at: PointInTime,
) -> Result<Search<(Index, i64)>> {
    let mut search = at.search();
    let mut last = start;
    let skipped = if at.is_end() {
        chain.segments.len().saturating_sub(1)
    } else {
        0
    };
    let reads = chain.segments[skipped..]
        .iter()
        .map(|&(generation, after, upto)| async move {
            let folder = generation.folder();
            let file = File::Segment { after, upto };
            (
                generation,
                upto,
                archive.get::<Segment>(&folder, file).await,
            )
        });
    let mut reads = stream::iter(reads).buffered(READS_MAX);
    // The first later timestamp may be wrong, so the search goes on through the next generation,
    // or through all of them if a clock is known to have jumped.
    let is_steady = at.jump.is_none() && at.occurrence.is_none();
    let limit = if is_steady {
        listings.get(2).map(|listing| listing.generation)
    } else {
        None
    };
    while let Some((generation, upto, read)) = reads.next().await {
        if search.has_passed() && limit.is_some_and(|limit| generation >= limit) {
            break;
        }
        let segment = match read {
            // Damage after the target must not prevent the restore.
            Err(error) if search.has_passed() && error.state() == SqlState::DATA_CORRUPTED => {
                continue;
            }
            read => read?,
        };
        for entry in &segment.entries {
            if entry.index > last.0 {
                last = (entry.index, entry.time.unwrap_or(last.1));
                search.see(last, last.1);
            }
        }
        // A segment can end with entries that are not archived, or have none at all.
        last.0 = upto;
        search.see(last, last.1);
    }
    Ok(search)
}

fn unreachable(reason: String) -> Error {
    let message = format!("the archive does not reach that point in time: {reason}");
    Error::new(SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE, message)
}
