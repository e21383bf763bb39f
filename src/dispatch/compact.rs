//! Compacts the log: removes entries that no replica needs any more.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use pyql_base::error::Result;
use pyql_catalog::ReplicaState;
use pyql_leader::replica::floor::{AWAY_BYTES_MAX, AWAY_ENTRIES_MAX, Reach};
use pyql_log::State;
use pyql_types::id::Index;

use super::Dispatch;

/// The interval between checks of the log's length.
const LOOK_EVERY: Duration = Duration::from_secs(1);

/// The log is compacted once this many entries or bytes can be removed.
const WORTHWHILE: Worthwhile = Worthwhile {
    entries: 4096,
    bytes: 64 << 20,
};

/// The number of entries or bytes from which on the log is compacted.
#[derive(Clone, Copy, Debug)]
struct Worthwhile {
    entries: u64,
    bytes: u64,
}

/// What the lengths of the last entries say about the log.
#[derive(Clone, Copy)]
struct LogScan {
    reach: Reach,
    /// The index that idle replicas must pass. Few large entries fill the disk before they lag by
    /// many.
    old: Index,
}

impl Dispatch {
    /// Starts the task that compacts the log at intervals.
    pub(super) fn start_compaction(self: &Arc<Self>) {
        let last_scan = Arc::new(Mutex::new(None));
        self.repeat("compact", LOOK_EVERY, move |dispatch| {
            let last_scan = last_scan.clone();
            async move {
                if let Err(error) = dispatch.compact(WORTHWHILE, &last_scan).await {
                    tracing::warn!(%error, "the log is not compacted");
                }
            }
        });
    }

    /// Compacts the log if enough entries or bytes can be removed.
    async fn compact(
        &self,
        worthwhile: Worthwhile,
        last_scan: &Mutex<Option<LogScan>>,
    ) -> Result<()> {
        let Some(floor) = self.floor(last_scan).await? else {
            return Ok(());
        };
        let floor = self.keeping.lower(floor, &self.log, &self.runtime).await?;
        let entries = (floor.0 + 1).saturating_sub(self.log.first_index().0);
        let long = entries >= worthwhile.entries;
        if long || entries > 0 && self.log.size_up_to(floor).await? >= worthwhile.bytes {
            self.compaction.advance(0, entries, self.runtime.now());
            let compacted = self.log.compact(floor).await;
            let ended = compacted.as_ref().map(|_| self.runtime.unix_micros());
            self.compaction
                .end(ended.map_err(ToString::to_string), self.runtime.now());
            compacted?;
            tracing::debug!(%floor, "the log is compacted");
        }
        Ok(())
    }

    /// Reads the lengths of the last entries, unless none was applied since the last scan.
    async fn scan(&self, state: &State, last_scan: &Mutex<Option<LogScan>>) -> Result<LogScan> {
        let end = state.applied;
        let last = *last_scan.lock();
        if let Some(last) = last.filter(|scan| scan.reach.end == end) {
            return Ok(last);
        }
        let log = &self.log;
        let mut clusters = state.catalog.clusters.values();
        let is_bounded = clusters.any(|cluster| {
            let mut replicas = cluster.replicas.values();
            replicas.any(|it| it.state != ReplicaState::InSync || it.place.is_remote())
        });
        let bytes_after = if is_bounded {
            log.bytes_after(AWAY_BYTES_MAX, AWAY_ENTRIES_MAX).await?
        } else {
            Index(0)
        };
        let scan = LogScan {
            reach: Reach { end, bytes_after },
            old: log
                .bytes_after(WORTHWHILE.bytes, WORTHWHILE.entries)
                .await?,
        };
        *last_scan.lock() = Some(scan);
        Ok(scan)
    }

    /// Returns the last index that no data cluster needs any more, or `None`
    /// while this is unknown for one of them.
    async fn floor(&self, last_scan: &Mutex<Option<LogScan>>) -> Result<Option<Index>> {
        let state = self.log.state();
        let LogScan { reach, old } = self.scan(&state, last_scan).await?;
        let mut floor = reach.end;
        for id in state.catalog.clusters.keys() {
            if Some(*id) == state.catalog.system_cluster {
                continue;
            }
            let needs = self.clusters.get(id);
            let needs = needs.and_then(|cluster| {
                cluster.replicas.advance_past(old);
                cluster.replicas.floor(reach)
            });
            let Some(needs) = needs else {
                return Ok(None);
            };
            floor = floor.min(needs);
        }
        Ok(Some(floor))
    }
}
