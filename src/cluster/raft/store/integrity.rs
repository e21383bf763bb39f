//! Checks the file of the logs before SQLite opens it and while it is in use.

use std::path::Path;
use std::time::Duration;

use pyql_base::error::{Error, Result, SqlState};
use pyql_base::runtime::{Disk, Runtime};
use pyql_vfs::checksum::{self, WalState};

use super::Store;
use super::file::{FILE, exists};
use crate::fatal;

/// The bytes that a scrub reads at once, and its pause before each read.
const SCRUB_BYTES: usize = 1 << 20;
const SCRUB_PAUSE: Duration = Duration::from_millis(100);

/// Prepares the file in a directory that no process is using. Fails with XX001 if opening the file
/// would drop transactions that were durable.
pub fn prepare_log_file(disk: &Disk, directory: &Path) -> Result<()> {
    pyql_vfs::register().map_err(fatal)?;
    if !exists(disk, directory) {
        return Ok(());
    }
    let path = directory.join(FILE);
    let shown = path.display();
    if checksum::prepare_wal(&path).map_err(fatal)? != WalState::Complete {
        let message = format!("{shown}-wal is damaged, and has later writes that would be lost");
        let hint = "Check the disk, and restore the node; see docs/guides/disaster-recovery.md.";
        return Err(Error::new(SqlState::DATA_CORRUPTED, message).hint(hint));
    }
    Ok(())
}

/// Whether a directory has a file of logs without page checksums, which only versions before 0.5.0
/// have written. The logs must not be open.
pub fn log_file_is_outdated(directory: &Path) -> bool {
    checksum::is_disabled_in(&directory.join(FILE))
}

impl Store {
    /// Reads the snapshot and the committed entries from disk. That corrects flipped bits, and
    /// reports other damage while the other members can still replace this log.
    pub(crate) async fn scrub(&self, runtime: &Runtime) {
        let last = self
            .committed()
            .map_or(0, |committed| committed.index)
            .min(self.durable());
        if let Err(error) = self.snapshot().await {
            return self.note_unreadable(last, &error);
        }
        let mut next = self.first();
        while next <= last {
            runtime.sleep(SCRUB_PAUSE).await;
            match self.stored(next, last, SCRUB_BYTES).await {
                Ok((entries, _)) => next += entries.len() as u64,
                Err(_) if next < self.first() => next = self.first(),
                Err(error) => return self.note_unreadable(next, &error),
            }
        }
    }
}
