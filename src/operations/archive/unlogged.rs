//! Finds the archived entries after which the log [lacks rows](pyql_backup::history::has_unlogged_rows).

use pyql_backup::format::shown_time;
use pyql_base::error::Result;
use pyql_types::id::Index;

use crate::archive::{Archive, unless_damaged};
use crate::generations::Listing;
use crate::layout::File;
use crate::records::{Backup, Entry, Segment};
use crate::segment_chain::SegmentChain;

const EARLIER_TIMES: &str =
    "An earlier time gives the database as it was before, which is empty before a first import.";

/// A period that cannot be restored, because the log lacks rows. Times are in microseconds since 1970.
pub struct UnloggedPeriod {
    /// The time of the entry with which the period begins.
    pub from: i64,
    /// The time of the next backup; `None` if there is none yet.
    pub until: Option<i64>,
}

impl UnloggedPeriod {
    /// Explains the period of the database with this name to an operator.
    pub fn describe(&self, name: &str) -> String {
        format!("{name} has a gap: {}. {}", self.cause(), self.advice())
    }

    /// Says why the period cannot be restored.
    pub(crate) fn cause(&self) -> String {
        format!(
            "its log lacks the rows of a source that was imported or changed directly at {}",
            shown_time(self.from)
        )
    }

    /// Says what the user can do.
    pub(crate) fn advice(&self) -> String {
        match self.until.map(shown_time) {
            Some(until) => format!("Restore to a time from {until} on. {EARLIER_TIMES}"),
            None => format!(
                "No backup has these rows yet, so keep the source. Run the database with --archive in this \
                 version of pyql, which takes a new backup by itself. {EARLIER_TIMES}"
            ),
        }
    }
}

/// Returns the index and the time of the first entry after `backup` and up to `end` that has
/// unlogged rows. Damaged segments are passed over, since no restore gets across them.
///
/// Such an entry changes the schema, so the search bisects the chain, and leaves out the segments
/// between two entries with the same version of the schema.
pub(crate) async fn first_entry(
    archive: &Archive,
    chain: &SegmentChain,
    backup: &Backup,
    end: Index,
) -> Result<Option<(Index, i64)>> {
    let needed = chain.segments.partition_point(|(_, after, _)| *after < end);
    let mut first: Option<(Index, i64)> = None;
    // Each range of segments has the versions before and after it, if they are known.
    let mut pending = vec![(0..needed, None, None)];
    while let Some((range, version_before, version_after)) = pending.pop() {
        if range.is_empty() || (version_before.is_some() && version_before == version_after) {
            continue;
        }
        let middle = range.start + range.len() / 2;
        let (generation, after, upto) = chain.segments[middle];
        let file = File::Segment { after, upto };
        let segment = unless_damaged(archive.get::<Segment>(&generation.folder(), file).await)?;
        let entries = segment.map(|segment| segment.entries).unwrap_or_default();
        let found = entries
            .iter()
            .filter(|entry| entry.index > backup.head.index && entry.index <= end)
            .find(|entry| entry.has_unlogged_rows())
            .map(|entry| (entry.index, entry.time.unwrap_or(backup.head.time)));
        first = first.into_iter().chain(found).min();

        let first_version = entries.iter().find_map(Entry::schema_before);
        let last_version = entries.iter().rev().find_map(Entry::schema_before);
        let earlier = range.start..middle;
        let later = middle + 1..range.end;
        pending.push((earlier, version_before, first_version.or(version_after)));
        pending.push((later, last_version.or(version_before), version_after));
    }
    Ok(first)
}

/// Returns the periods that cannot be restored from these generations, the oldest first.
pub(crate) async fn periods(
    archive: &Archive,
    listings: &[Listing],
) -> Result<Vec<UnloggedPeriod>> {
    let mut periods = Vec::new();
    let mut next: Option<Backup> = None;
    for (position, listing) in listings.iter().enumerate().rev() {
        for time in listing.backups().rev() {
            let folder = listing.generation.folder();
            let read = archive.get::<Backup>(&folder, File::Backup { time }).await;
            let Some(backup) = unless_damaged(read)? else {
                continue;
            };
            let chain = SegmentChain::new(&listings[position..], backup.head.index);
            // After a recovery, the indexes of the next backup belong to another log.
            let end = match &next {
                Some(next) if next.head.epoch == backup.head.epoch => next.head.index,
                _ => Index(u64::MAX),
            };
            if let Some((_, from)) = first_entry(archive, &chain, &backup, end).await? {
                let until = next.as_ref().map(|next| next.head.time);
                periods.push(UnloggedPeriod { from, until });
            }
            next = Some(backup);
        }
    }
    periods.reverse();
    Ok(periods)
}
