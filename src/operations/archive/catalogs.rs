//! Archives the catalog while this node leads the system group.
//!
//! Changes are observed apart from writing them, so each keeps its time while the store fails.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use pyql_base::error::Result;
use pyql_catalog::{Catalog, SYSTEM_CLUSTER};
use pyql_manager::GroupHandle;
use pyql_manager::archive::ArchiveProgress;
use tokio::sync::Notify;

use crate::archiver::Archiver;
use crate::excerpt;
use crate::layout::{CATALOGS, File};
use crate::records::CatalogRecord;

/// The shortest interval between two catalogs.
const CATALOG_EVERY: Duration = Duration::from_millis(500);

/// The number of catalogs that may wait for the store. Beyond it, the newest is replaced.
const WAITING_MAX: usize = 64;

#[derive(Clone)]
struct Observed {
    time: i64,
    catalog: Arc<Catalog>,
    /// Whether the catalog may have changed unobserved before this.
    follows_gap: bool,
}

pub(crate) struct CatalogArchiver<'a> {
    archiver: &'a Archiver,
    group: &'a GroupHandle,
    progress: &'a ArchiveProgress,
    waiting: Mutex<VecDeque<Observed>>,
    added: Notify,
}

impl<'a> CatalogArchiver<'a> {
    pub(crate) fn new(
        archiver: &'a Archiver,
        group: &'a GroupHandle,
        progress: &'a ArchiveProgress,
    ) -> CatalogArchiver<'a> {
        CatalogArchiver {
            archiver,
            group,
            progress,
            waiting: Mutex::default(),
            added: Notify::new(),
        }
    }

    /// Queues the catalog now, and whenever its archived part has changed. Never returns.
    pub(crate) async fn observe(&self) {
        let mut applied = self.group.log.node.catalog_applied();
        let mut last = None;
        loop {
            applied.mark_unchanged();
            let catalog = Arc::new(excerpt::archived(&self.group.catalog()));
            if last.as_ref() != Some(&catalog) {
                let is_first = last.replace(catalog.clone()).is_none();
                self.change_waiting(|waiting| {
                    let follows_gap = is_first || waiting.len() == WAITING_MAX;
                    waiting.truncate(WAITING_MAX - 1);
                    waiting.push_back(Observed {
                        time: self.archiver.now(),
                        catalog,
                        follows_gap,
                    });
                });
                self.added.notify_one();
            }
            self.group.runtime.sleep(CATALOG_EVERY).await;
            if applied.changed().await.is_err() {
                return std::future::pending().await;
            }
        }
    }

    /// Changes the queue, and reports the lag.
    fn change_waiting(&self, change: impl FnOnce(&mut VecDeque<Observed>)) {
        let mut waiting = self.waiting.lock();
        change(&mut waiting);
        self.progress.state.lock().behind_since = waiting.front().map(|record| record.time);
    }

    /// Writes the queued catalogs. Returns when the store answers, but has lost the archive or the
    /// last catalog.
    pub(crate) async fn write(&self) {
        let archive = &self.archiver.archive;
        let runtime = &self.group.runtime;
        let mut previous = match self.retry(|| archive.files(CATALOGS)).await.last() {
            Some(File::Catalog { time }) => Some(*time),
            _ => None,
        };
        let interval = self.archiver.check_every();
        let mut checked = runtime.now();
        loop {
            let next = self.waiting.lock().front().cloned();
            if let Some(next) = next {
                let time = self.retry(|| self.write_one(&next, previous)).await;
                self.change_waiting(|waiting| drop(waiting.pop_front()));
                self.progress.changes.end(Ok(time), runtime.now());
                previous = Some(time);
                *self.archiver.last_catalog.lock() = previous;
            } else {
                let left = interval.saturating_sub(runtime.now().since(checked));
                let _ = runtime.timeout(left, self.added.notified()).await;
            }
            if runtime.now().since(checked) >= interval {
                if self.retry(|| self.is_lost(previous)).await {
                    return;
                }
                checked = runtime.now();
            }
        }
    }

    /// Writes a catalog after that of the time `previous`, and returns its own time.
    async fn write_one(&self, observed: &Observed, previous: Option<i64>) -> Result<i64> {
        // A deposed leader's catalog would seem newer than it is.
        self.group.prove_leadership().await?;
        // The clock of the last leader may have been ahead.
        let time = observed
            .time
            .max(previous.map_or(0, |previous| previous.saturating_add(1)));
        let record = CatalogRecord {
            catalog: observed.catalog.clone(),
            previous,
            follows_gap: observed.follows_gap,
            observed: Some(observed.time),
        };
        let archive = &self.archiver.archive;
        archive
            .put(CATALOGS, File::Catalog { time }, record)
            .await?;
        Ok(time)
    }

    async fn is_lost(&self, last: Option<i64>) -> Result<bool> {
        let archive = &self.archiver.archive;
        let last = last.map(|time| (CATALOGS, File::Catalog { time }));
        for (folder, file) in [("", File::Group), ("", File::StoreId)]
            .into_iter()
            .chain(last)
        {
            if archive
                .files_beginning(folder, &file.to_string())
                .await?
                .is_empty()
            {
                return Ok(true);
            }
        }
        Ok(false)
    }

    async fn retry<T, F: Future<Output = Result<T>>>(&self, step: impl FnMut() -> F) -> T {
        let name = || SYSTEM_CLUSTER.to_owned();
        self.archiver
            .retry(&self.progress.changes, name, step)
            .await
    }
}
