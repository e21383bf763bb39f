//! Compacts the log: removes entries that no replica needs any more.

use std::sync::Arc;
use std::time::Duration;

use pyql_base::error::Result;
use pyql_replication::recurring::RecurringJob;
use pyql_replication::replica::Replicas;
use pyql_replication::replica::truncation::{FLUSH_MAX, LogExtent, WINDOW, WINDOW_BYTES_MAX};
use pyql_types::id::Index;

use super::archive::ArchiveProgress;
use super::group::GroupHandle;
use super::log_budget::{EarlierEnds, LogShare};
use super::retention::{LogHold, Retention};
use super::ticker::Ticker;

/// The interval between checks of the log's length.
const POLL_EVERY: Duration = Duration::from_secs(1);

/// The log is compacted once this many entries or bytes can be removed.
const WORTHWHILE: CompactionThreshold = CompactionThreshold {
    entries: 4096,
    bytes: 8 << 20,
};

/// The same before a data cluster hibernates, whose log then stays as it is.
const WORTHWHILE_AT_CLOSING: CompactionThreshold = CompactionThreshold {
    entries: 256,
    bytes: 128 << 10,
};

/// The number of entries that the system log keeps, so that a node that lags a little needs no
/// snapshot. It keeps fewer if they have more bytes than are worth a compaction.
const SYSTEM_ENTRIES_KEPT: u64 = 256;

/// The removable bytes of all logs of a node. Its groups share them.
const REMOVABLE_BYTES_MAX: u64 = 64 << 20;

/// The least share of these bytes that a group gets.
pub(super) const SHARE_BYTES_MIN: u64 = 1 << 20;

/// The number of removable entries or bytes at which the log is compacted.
#[derive(Clone, Copy, Debug)]
struct CompactionThreshold {
    entries: u64,
    bytes: u64,
}

/// Decides how much of the log is kept, and removes the rest.
pub struct Compactor {
    group: Arc<GroupHandle>,
    /// `None` in the system group.
    replicas: Option<Arc<Replicas>>,
    retention: Retention,
    share: LogShare,
    earlier_ends: EarlierEnds,
    /// `None` in the system group, whose log is not archived, and without an archive.
    pub(super) archive: Option<Arc<ArchiveProgress>>,
    pub(super) progress: RecurringJob,
}

impl Compactor {
    pub(super) fn new(group: &Arc<GroupHandle>, replicas: Option<Arc<Replicas>>) -> Compactor {
        let wanted = replicas.as_ref().map(|_| group.parts.log_retention);
        Compactor {
            group: group.clone(),
            archive: replicas.as_ref().and_then(|_| ArchiveProgress::of(group)),
            replicas,
            retention: Retention::new(wanted.unwrap_or_default()),
            share: LogShare::default(),
            earlier_ends: EarlierEnds::default(),
            progress: RecurringJob::default(),
        }
    }

    /// Keeps the log entries after an index, as far as they are still there.
    pub fn hold_log(&self, after: Index) -> LogHold {
        self.retention.hold(after)
    }

    /// Compacts the log at intervals. Never returns.
    pub(super) async fn run(self: Arc<Self>) {
        let mut last_error = None;
        let mut ticker = Ticker::new(&self.group, self.replicas.clone(), POLL_EVERY);
        loop {
            tokio::select! {
                biased;
                () = ticker.next() => {}
                () = LogShare::may_shrink(&self.group) => {}
            }
            let worthwhile = CompactionThreshold {
                bytes: self.worthwhile_bytes(),
                ..WORTHWHILE
            };
            let result = self.compact(worthwhile).await;
            self.group
                .warn_once("compact the log", &mut last_error, result);
        }
    }

    pub(super) async fn compact_for_closing(&self) -> Result<()> {
        self.compact(WORTHWHILE_AT_CLOSING).await
    }

    /// Compacts the log if enough entries or bytes can be removed.
    async fn compact(&self, worthwhile: CompactionThreshold) -> Result<()> {
        let GroupHandle { log, runtime, .. } = &*self.group;
        let share = self.share.bytes(&self.group).await?;
        let Some(truncation_index) = self.truncation_index(share).await? else {
            return Ok(());
        };
        let archived = self
            .archive
            .as_ref()
            .and_then(|archive| archive.state.lock().needs_after);
        let lowered = self
            .retention
            .lower(truncation_index, archived, share, log, runtime);
        let truncation_index = lowered.await?;
        let entries = (truncation_index.0 + 1).saturating_sub(log.first_index().0);
        let long = entries >= worthwhile.entries;
        if long || entries > 0 && log.size_up_to(truncation_index).await? >= worthwhile.bytes {
            self.progress.advance(0, entries, runtime.now());
            let compacted = log.compact(truncation_index).await;
            let ended = compacted.as_ref().map(|_| runtime.unix_micros());
            self.progress
                .end(ended.map_err(ToString::to_string), runtime.now());
            compacted?;
            tracing::debug!(%truncation_index, "the log is compacted");
        }
        Ok(())
    }

    fn worthwhile_bytes(&self) -> u64 {
        share(REMOVABLE_BYTES_MAX, self.group.parts.logs.open_count()).min(WORTHWHILE.bytes)
    }

    /// How far back the log can be kept for the replicas, within its `share` of the node's budget.
    async fn extent(&self, end: Index, share: u64) -> Result<LogExtent> {
        let GroupHandle { log, runtime, .. } = &*self.group;
        // Nobody has asked for this part of the log, so it must not fill the disk.
        let free = log.node.disk_bytes().map_or(u64::MAX, |[free, _]| free);
        let room = free.saturating_add(log.size_up_to(end).await?) / 2;
        let bytes = share.min(room.max(SHARE_BYTES_MIN));
        let now = runtime.now();
        self.earlier_ends.note(now, end);
        Ok(LogExtent {
            end,
            budget: log.bytes_after(bytes, u64::MAX).await?,
            bytes_after: log
                .bytes_after(bytes.min(WINDOW_BYTES_MAX), u64::MAX)
                .await?,
            window: self.earlier_ends.before(now, WINDOW),
            flushed: self.earlier_ends.before(now, FLUSH_MAX),
        })
    }

    /// Returns the last index that no replica needs any more, or `None` while this is unknown.
    async fn truncation_index(&self, share: u64) -> Result<Option<Index>> {
        let log = &self.group.log;
        let state = log.state();
        // Idle replicas must pass this index. A few large entries can fill the disk before a replica
        // lags by many entries.
        let old = log
            .bytes_after(self.worthwhile_bytes(), WORTHWHILE.entries)
            .await?;
        let Some(replicas) = &self.replicas else {
            let by_count = Index(state.applied.0.saturating_sub(SYSTEM_ENTRIES_KEPT));
            return Ok(Some(by_count.max(old).min(state.applied)));
        };
        let reach = self.extent(state.applied, share).await?;
        replicas.retention().advance_past(old);
        Ok(replicas.retention().truncation_index(reach))
    }
}

fn share(bytes: u64, groups: usize) -> u64 {
    (bytes / groups.max(1) as u64).max(SHARE_BYTES_MIN)
}
