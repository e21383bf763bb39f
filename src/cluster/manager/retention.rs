//! Keeps log entries that no replica needs: for backups and restores that run, for the archive,
//! and for restores to a point in time between two backups.

use std::sync::{Arc, Weak};
use std::time::Duration;

use parking_lot::Mutex;
use pyql_base::error::Result;
use pyql_base::runtime::{Instant, Runtime};
use pyql_raft::Log;
use pyql_types::id::Index;

/// The default for [`LogRetention::bytes`]. A node that joins receives all kept entries at once.
pub const RETAINED_BYTES: u64 = 1 << 30;

/// The interval at which the first entry to keep is searched, which reads much of the log.
const SEARCH_EVERY: Duration = Duration::from_secs(60);

/// How long the log of a dropped data cluster stays, so that its last entries can be archived.
const DROPPED_LOG_MIN: Duration = Duration::from_secs(20);

/// How much of the log an operator wants to keep.
#[derive(Clone, Copy, Debug)]
pub struct LogRetention {
    /// The age up to which entries are kept.
    pub age: Duration,
    /// Whether entries are kept until they are in the archive.
    pub is_archived: bool,
    /// The maximum size of the retained entries of all open logs. Beyond it, the oldest are deleted
    /// regardless of their age, of the archive and of external replicas.
    pub bytes: u64,
}

impl Default for LogRetention {
    fn default() -> LogRetention {
        LogRetention {
            age: Duration::ZERO,
            is_archived: false,
            bytes: RETAINED_BYTES,
        }
    }
}

impl LogRetention {
    /// How long the log of a dropped data cluster is kept.
    pub(crate) fn after_drop(&self) -> Duration {
        if self.is_archived {
            self.age.max(DROPPED_LOG_MIN)
        } else {
            self.age
        }
    }
}

/// Keeps the entries after an index until it is dropped.
pub struct LogHold(#[expect(dead_code, reason = "`Keeping` refers to it")] Arc<Index>);

/// The reasons to keep entries.
pub(super) struct Retention {
    wanted: LogRetention,
    holds: Mutex<Vec<Weak<Index>>>,
    /// The time and the result of the last search.
    found: Mutex<Option<(Instant, Index)>>,
}

impl Retention {
    pub(super) fn new(wanted: LogRetention) -> Retention {
        Retention {
            wanted,
            holds: Mutex::default(),
            found: Mutex::default(),
        }
    }

    pub(super) fn hold(&self, after: Index) -> LogHold {
        let after = Arc::new(after);
        self.holds.lock().push(Arc::downgrade(&after));
        LogHold(after)
    }

    /// Lowers a truncation index as far as the retention policy and the holds require. The archive
    /// needs the entries after `archived`. `share` is this log's part of [`LogRetention::bytes`].
    pub(super) async fn lower(
        &self,
        mut truncation_index: Index,
        archived: Option<Index>,
        share: u64,
        log: &Log,
        runtime: &Runtime,
    ) -> Result<Index> {
        let archived = archived.unwrap_or(truncation_index);
        if !self.wanted.age.is_zero() || archived < truncation_index {
            let by_age = self.expired(log, runtime).await?;
            let by_size = log.bytes_after(share, u64::MAX).await?;
            truncation_index = truncation_index.min(by_age.min(archived).max(by_size));
        }
        let mut holds = self.holds.lock();
        holds.retain(|hold| hold.strong_count() > 0);
        let held = holds.iter().filter_map(Weak::upgrade);
        Ok(held.fold(truncation_index, |truncation_index, index| {
            truncation_index.min(*index)
        }))
    }

    /// The last entry that is too old to be kept.
    async fn expired(&self, log: &Log, runtime: &Runtime) -> Result<Index> {
        let now = runtime.now();
        let found = *self.found.lock();
        if let Some((_, expired)) = found.filter(|search| now.since(search.0) < SEARCH_EVERY) {
            return Ok(expired);
        }
        let by_age = match log.node.clock.older_than(self.wanted.age) {
            _ if self.wanted.age.is_zero() => Index(u64::MAX),
            Some(time) => last_before(log, time).await?,
            None => Index(0),
        };
        *self.found.lock() = Some((now, by_age));
        Ok(by_age)
    }
}

/// Finds the last entry before a time by binary search. An entry without a time counts as later.
async fn last_before(log: &Log, time: i64) -> Result<Index> {
    let mut low = log.first_index().0;
    let mut high = log.state().applied.0 + 1;
    while low < high {
        let middle = low.midpoint(high);
        let entries = log.entries(Index(middle), 1).await?;
        match entries.first().and_then(|entry| entry.time) {
            Some(proposed) if proposed < time => low = middle + 1,
            _ => high = middle,
        }
    }
    Ok(Index(low.saturating_sub(1)))
}
