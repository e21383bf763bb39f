//! Moves the write-ahead log into the file and syncs it to disk, in parallel to
//! the writer and without blocking it.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use pyql_engine::StorageError;
use rusqlite::Connection;

use super::file;
use super::watch::FileWatch;

/// The number of bytes written to the log after which it is moved into the
/// file. It is so large that a page that is written repeatedly is copied only
/// once.
pub(super) const CHECKPOINT_BYTES: u64 = 8 << 20;

/// The size of a checkpoint from which its pages are synced at once. SQLite leaves that to the
/// checkpoint that reaches the end of the log. Under writes that is the writer's, so all writes wait.
const SYNCED_BYTES_MIN: u64 = 32 << 20;

/// A log smaller than this is not truncated while the disk is nearly full.
const CUT_BYTES_MIN: u64 = 1 << 20;

/// The timeout for readers and the writer to release the log.
pub(super) const CUT_WAIT: Duration = Duration::from_millis(100);

#[cfg(debug_assertions)]
static ARE_EARLY: std::sync::OnceLock<()> = std::sync::OnceLock::new();

/// Makes all checkpoints of this process begin early, so that short tests have many.
#[cfg(debug_assertions)]
pub fn run_early() {
    ARE_EARLY.get_or_init(|| ());
}

/// Returns the checkpoint threshold: `bytes`, or fewer after `run_early`.
pub(super) fn threshold(bytes: u64) -> u64 {
    #[cfg(debug_assertions)]
    if cfg!(test) || ARE_EARLY.get().is_some() {
        return bytes / 64;
    }
    bytes
}

/// A connection that is used only for checkpoints.
pub struct Checkpointer {
    connection: Connection,
    watch: Arc<FileWatch>,
}

impl Checkpointer {
    /// Opens a connection of its own to the file that `watch` observes.
    pub fn open(path: &Path, watch: &Arc<FileWatch>) -> Result<Checkpointer, StorageError> {
        Ok(Checkpointer {
            connection: file::open_reader(path)?,
            watch: Arc::clone(watch),
        })
    }

    /// Makes all commits so far survive a power loss. Only the file of the log
    /// has to be synced, because a checkpoint syncs the pages that it moves.
    pub fn make_durable(&self) -> Result<(), StorageError> {
        #[cfg(debug_assertions)]
        pyql_vfs::power::note_sync(self.watch.log_path());
        let synced = std::fs::File::open(self.watch.log_path()).and_then(|log| log.sync_data());
        synced.map_err(|error| StorageError::failed(format!("sync: {error}")))
    }

    /// Runs a checkpoint if the log has grown enough. Readers and the writer
    /// can continue during it.
    pub fn run_if_due(&mut self) -> Result<(), StorageError> {
        let retained = self.retained_bytes();
        if retained == 0 {
            return Ok(());
        }
        let is_large = retained + threshold(CHECKPOINT_BYTES) >= threshold(SYNCED_BYTES_MIN);
        self.watch.move_pages(&self.connection, is_large)
    }

    /// The bytes by which the log exceeds its usual size. Right after a checkpoint, open snapshots
    /// are what retains them.
    pub fn retained_bytes(&self) -> u64 {
        let unmoved = self.watch.log_pages().unmoved();
        (unmoved * self.watch.frame_bytes).saturating_sub(threshold(CHECKPOINT_BYTES))
    }

    /// Frees disk space: ends the log's claim on it, and makes the writer truncate a large log.
    pub fn cut(&mut self) -> Result<(), StorageError> {
        let log = std::fs::metadata(self.watch.log_path());
        let is_large = log.is_ok_and(|metadata| metadata.len() >= CUT_BYTES_MIN);
        if is_large || self.watch.log_pages().claimed_bytes() > 0 {
            self.watch.move_pages(&self.connection, false)?;
        }
        if is_large {
            self.watch.request_cut();
        }
        Ok(())
    }

    /// Moves the whole log into the file and truncates it, after the writer has
    /// ended: its data version would change as if another program had written.
    pub fn finish(&mut self) -> Result<(), StorageError> {
        let connection = &self.connection;
        connection.busy_timeout(CUT_WAIT)?;
        self.watch.checkpoint(|| {
            let sql = "PRAGMA wal_checkpoint(TRUNCATE)";
            Ok(connection.query_row(sql, [], |_| Ok(()))?)
        })?;
        Ok(())
    }
}
