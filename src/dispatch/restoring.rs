//! What backups and restores need of the leader.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use pyql_types::id::Index;

use super::Dispatch;
use super::keeping::LogHold;

/// The beginning of the name that a new data cluster has until its restore is complete.
const RESTORING: &str = "_pyql_restoring_";

/// That name, with a random number.
pub fn restoring_name(random: u64) -> String {
    format!("{RESTORING}{random:016x}")
}

pub fn is_restoring(name: &str) -> bool {
    let number = name
        .strip_prefix(RESTORING)
        .and_then(|it| u64::from_str_radix(it, 16).ok());
    number.is_some_and(|it| restoring_name(it) == name)
}

/// The directory for the rows of restores, within that for temporary files.
pub fn restores_in(scratch: &Path) -> PathBuf {
    scratch.join("restores")
}

impl Dispatch {
    pub fn restores_directory(&self) -> PathBuf {
        restores_in(&self.space.directory)
    }

    /// Keeps the log entries after an index, as far as they are still there.
    pub fn hold_log(&self, after: Index) -> LogHold {
        self.keeping.hold(after)
    }

    /// Starts a task that is dropped when the term ends.
    pub fn spawn(&self, name: &'static str, work: impl Future<Output = ()> + Send + 'static) {
        let stop = self.tasks.token().clone();
        self.tasks.spawn(name, async move {
            stop.run_until_cancelled(work).await;
        });
    }

    /// Drops the data clusters that an earlier leader was restoring.
    pub(super) fn drop_unfinished_restores(self: &Arc<Self>) {
        let catalog = self.catalog();
        let clusters = catalog.clusters.values();
        for id in clusters.filter(|it| is_restoring(&it.name)).map(|it| it.id) {
            let dispatch = self.clone();
            self.spawn("drop an unfinished restore", async move {
                if let Err(error) = dispatch.drop_cluster(id, None).await {
                    tracing::warn!(cluster = %id, %error, "an unfinished restore is not dropped");
                }
            });
        }
    }
}
