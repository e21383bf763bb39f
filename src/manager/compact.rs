//! Compacts the log: removes entries that no replica needs any more.

use std::sync::Arc;
use std::time::Duration;

use pyql_base::error::Result;
use pyql_catalog::ReplicaState;
use pyql_leader::recurring::RecurringJob;
use pyql_leader::replica::truncation::{AWAY_BYTES_MAX, AWAY_ENTRIES_MAX, LogExtent};
use pyql_log::ReplicatedState;
use pyql_types::id::Index;

use super::clusters::OpenClusters;
use super::group::GroupHandle;
use super::retention::{LogHold, Retention};

/// The interval between checks of the log's length.
const LOOK_EVERY: Duration = Duration::from_secs(1);

/// The log is compacted once this many entries or bytes can be removed.
const WORTHWHILE: CompactionThreshold = CompactionThreshold {
    entries: 4096,
    bytes: 64 << 20,
};

/// The number of removable entries or bytes at which the log is compacted.
#[derive(Clone, Copy, Debug)]
struct CompactionThreshold {
    entries: u64,
    bytes: u64,
}

/// The result of scanning the sizes of the last log entries.
#[derive(Clone, Copy)]
struct LogScan {
    reach: LogExtent,
    /// The index that idle replicas must pass. A few large entries can fill the disk before a
    /// replica lags by many entries.
    old: Index,
}

/// Decides how much of the log is kept, and removes the rest.
pub struct Compactor {
    group: Arc<GroupHandle>,
    clusters: Arc<OpenClusters>,
    retention: Retention,
    pub(super) progress: RecurringJob,
}

impl Compactor {
    pub(super) fn new(clusters: &Arc<OpenClusters>) -> Compactor {
        Compactor {
            group: clusters.group.clone(),
            clusters: clusters.clone(),
            retention: Retention::new(clusters.group.parts.log_retention),
            progress: RecurringJob::default(),
        }
    }

    /// Keeps the log entries after an index, as far as they are still there.
    pub fn hold_log(&self, after: Index) -> LogHold {
        self.retention.hold(after)
    }

    /// Compacts the log at intervals. Never returns.
    pub(super) async fn run(self: Arc<Self>) {
        let mut last_scan = None;
        loop {
            self.group.runtime.sleep(LOOK_EVERY).await;
            if let Err(error) = self.compact(&mut last_scan).await {
                tracing::warn!(%error, "the log is not compacted");
            }
        }
    }

    /// Compacts the log if enough entries or bytes can be removed.
    async fn compact(&self, last_scan: &mut Option<LogScan>) -> Result<()> {
        let GroupHandle { log, runtime, .. } = &*self.group;
        let Some(truncation_index) = self.truncation_index(last_scan).await? else {
            return Ok(());
        };
        let truncation_index = self.retention.lower(truncation_index, log, runtime).await?;
        let entries = (truncation_index.0 + 1).saturating_sub(log.first_index().0);
        let long = entries >= WORTHWHILE.entries;
        if long || entries > 0 && log.size_up_to(truncation_index).await? >= WORTHWHILE.bytes {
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

    /// Reads the lengths of the last entries, unless none was applied since the last scan.
    async fn scan(
        &self,
        state: &ReplicatedState,
        last_scan: &mut Option<LogScan>,
    ) -> Result<LogScan> {
        let end = state.applied;
        if let Some(last) = last_scan.filter(|scan| scan.reach.end == end) {
            return Ok(last);
        }
        let log = &self.group.log;
        let mut clusters = state.catalog.clusters.values();
        let is_bounded = clusters.any(|cluster| {
            let mut replicas = cluster.replicas.values();
            replicas.any(|it| it.state != ReplicaState::InSync || it.location.is_remote())
        });
        let bytes_after = if is_bounded {
            log.bytes_after(AWAY_BYTES_MAX, AWAY_ENTRIES_MAX).await?
        } else {
            Index(0)
        };
        let scan = LogScan {
            reach: LogExtent { end, bytes_after },
            old: log
                .bytes_after(WORTHWHILE.bytes, WORTHWHILE.entries)
                .await?,
        };
        *last_scan = Some(scan);
        Ok(scan)
    }

    /// Returns the last index that no data cluster needs any more, or `None`
    /// while this is unknown for one of them.
    async fn truncation_index(&self, last_scan: &mut Option<LogScan>) -> Result<Option<Index>> {
        let state = self.group.log.state();
        let LogScan { reach, old } = self.scan(&state, last_scan).await?;
        let mut truncation_index = reach.end;
        for id in state.catalog.clusters.keys() {
            if Some(*id) == state.catalog.system_cluster {
                continue;
            }
            let needs = self.clusters.by_id.get(id);
            let needs = needs.and_then(|cluster| {
                cluster.replicas.advance_past(old);
                cluster.replicas.truncation_index(reach)
            });
            let Some(needs) = needs else {
                return Ok(None);
            };
            truncation_index = truncation_index.min(needs);
        }
        Ok(Some(truncation_index))
    }
}
