//! Moves the write-ahead log into the file and syncs it to disk, in parallel to
//! the writer and without blocking it.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use rusqlite::Connection;

use super::watch::FileWatch;
use super::{StorageError, file};

/// The number of pages written to the log after which it is moved into the
/// file. It is so large that a page that is written repeatedly is copied only
/// once.
const CHECKPOINT_PAGES: u64 = 8192;

/// A log smaller than this is not truncated while the disk is nearly full.
const CUT_BYTES_MIN: u64 = 1 << 20;

/// The time limit for readers and the writer to release the log.
pub(super) const CUT_WAIT: Duration = Duration::from_millis(100);

#[cfg(any(test, feature = "testing"))]
static ARE_EARLY: std::sync::OnceLock<()> = std::sync::OnceLock::new();

/// Makes all checkpoints of this process begin early, so that short tests have many.
#[cfg(any(test, feature = "testing"))]
pub fn run_early() {
    ARE_EARLY.get_or_init(|| ());
}

/// Returns the checkpoint threshold in pages: `pages`, or fewer after `run_early`.
pub(super) fn threshold(pages: u64) -> u64 {
    #[cfg(any(test, feature = "testing"))]
    if cfg!(test) || ARE_EARLY.get().is_some() {
        return pages / 64;
    }
    pages
}

/// A connection that is used only for checkpoints.
pub struct Checkpointer {
    connection: Connection,
    watch: Arc<FileWatch>,
    /// The number of pages at the start of the log that are known to be in the
    /// file.
    moved_pages: u64,
}

impl Checkpointer {
    pub fn open(path: &Path, watch: &Arc<FileWatch>) -> Result<Checkpointer, StorageError> {
        Ok(Checkpointer {
            connection: file::open_reader(path)?,
            watch: Arc::clone(watch),
            moved_pages: 0,
        })
    }

    /// Makes all commits so far survive a power loss. Only the file of the log
    /// has to be synced, because a checkpoint syncs the pages that it moves.
    pub fn make_durable(&self) -> Result<(), StorageError> {
        let synced = std::fs::File::open(self.watch.log_path()).and_then(|log| log.sync_data());
        synced.map_err(|error| StorageError::failed(format!("sync: {error}")))
    }

    /// Runs a checkpoint if the log has grown enough. Readers and the writer
    /// can continue during it.
    pub fn run_if_due(&mut self) -> Result<(), StorageError> {
        let written = self.watch.log_pages();
        if written < self.moved_pages {
            // The writer has restarted the log from its beginning.
            self.moved_pages = 0;
        }
        if written - self.moved_pages < threshold(CHECKPOINT_PAGES) {
            return Ok(());
        }
        self.move_pages()
    }

    /// The bytes by which the log exceeds its usual size. Right after a checkpoint, open snapshots
    /// are what retains them.
    pub fn retained_bytes(&self) -> u64 {
        let unmoved = self.watch.log_pages().saturating_sub(self.moved_pages);
        unmoved.saturating_sub(threshold(CHECKPOINT_PAGES)) * self.watch.frame_bytes
    }

    /// Moves the pages that no reader still needs in the log.
    fn move_pages(&mut self) -> Result<(), StorageError> {
        let connection = &self.connection;
        let moved: Option<i64> = self.watch.checkpoint(|| {
            let sql = "PRAGMA wal_checkpoint(PASSIVE)";
            Ok(connection.query_row(sql, [], |row| row.get(2))?)
        })?;
        // Pages that a reader still needs are moved by a later checkpoint.
        if let Some(moved) = moved {
            self.moved_pages = u64::try_from(moved).unwrap_or(0);
        }
        Ok(())
    }

    /// Moves a large log into the file and makes the writer truncate it, to free
    /// disk space.
    pub fn cut(&mut self) -> Result<(), StorageError> {
        let log = std::fs::metadata(self.watch.log_path());
        if log.map_or(0, |it| it.len()) < CUT_BYTES_MIN {
            return Ok(());
        }
        self.move_pages()?;
        self.watch.request_cut();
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
