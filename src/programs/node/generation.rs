//! The file `log-generation`, by which a node tells an older copy of its whole log file from damage
//! to the log of one data cluster.
//!
//! The log file has a counter that grows at each start, and then once a second while it is written.
//! This file follows that counter and is never ahead of it, so no crash makes the log look older.
//! For the same reason the file needs no sync, and may be missing.

use std::path::{Path, PathBuf};
use std::time::Duration;

use pyql_base::runtime::Runtime;
use pyql_raft::Logs;

const FILE: &str = "log-generation";

/// The interval at which the counter grows while the log is written.
const ADVANCE_EVERY: Duration = Duration::from_secs(1);

/// The generation that the log file has had at least; 0 if that is not known.
pub(super) fn last_known(runtime: &Runtime, data: &Path) -> u64 {
    let bytes = runtime.disk().read(&data.join(FILE)).unwrap_or_default();
    String::from_utf8_lossy(&bytes).parse().unwrap_or(0)
}

/// Raises the counter at intervals. Never returns.
pub(super) async fn keep_advancing(runtime: &Runtime, logs: &Logs, data: PathBuf) {
    let mut noted = None;
    loop {
        let writes = logs.write_count();
        // A log that cannot be written reports that itself.
        if noted.replace(writes) != Some(writes)
            && let Ok(generation) = logs.advance_generation().await
        {
            let disk = runtime.disk();
            let path = data.join(FILE);
            let write = move || disk.write_part(&path, 0, format!("{generation:020}").as_bytes());
            if let Err(error) = runtime.blocking(write).await {
                tracing::debug!(%error, "the generation of the log is not stored");
            }
        }
        runtime.tick(ADVANCE_EVERY).await;
    }
}
