//! Detects changes to a replica's file by other programs: writes through
//! another connection, replacement, deletion and truncation.
//!
//! Only our writer commits, and only our checkpoints write to the main file.
//! All other changes are therefore made by others. Checkpoints run through
//! [`FileWatch::checkpoint`], which records the new state of the files.
//!
//! Not detected: changes that preserve the size and modification time of the
//! file. The table hashes detect them.

use std::fs::Metadata;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};

use parking_lot::{Mutex, MutexGuard};
use pyql_engine::StorageError;
use pyql_engine::copy::beside;
use pyql_executor::connections::{Connections, SnapshotPause};
use pyql_vfs::wal_index;
use rusqlite::Connection;

use super::wal_pages::{FRAME_HEADER_BYTES, WalPages};

/// The last known state of the file and its write-ahead log.
pub struct FileWatch {
    database: PathBuf,
    log: PathBuf,
    log_pages: Mutex<WalPages>,
    /// Whether the writer must truncate the write-ahead log.
    cut_requested: AtomicBool,
    /// The size of each page in the log, including its header.
    pub(super) frame_bytes: u64,
    seen: Mutex<ObservedFiles>,
    /// The connections whose snapshots end before a commit or checkpoint.
    readers: OnceLock<Arc<Connections>>,
}

struct ObservedFiles {
    database: Option<FileStamp>,
    log: Option<FileStamp>,
    /// `None` if the next version that is read must be accepted.
    data_version: Option<i64>,
    /// The value of [`wal_index::losses`] at that time. When an index is
    /// rebuilt, the data version changes as if another program had written.
    losses: u64,
    /// Whether one of our checkpoints is writing to the main file.
    checkpointing: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct FileStamp {
    device: u64,
    inode: u64,
    size: u64,
    modified: (i64, i64),
}

impl FileStamp {
    fn of(path: &Path) -> Result<Option<FileStamp>, StorageError> {
        match std::fs::metadata(path) {
            Ok(metadata) => Ok(Some(FileStamp::from(&metadata))),
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => Ok(None),
            Err(error) => Err(StorageError::failed(format!("stat: {error}"))),
        }
    }

    /// Like [`FileStamp::of`], but without the time, since asking for it slows the next write down.
    fn without_time(path: &Path) -> Result<Option<FileStamp>, StorageError> {
        let Ok(found) = pyql_base::platform::file_status(path) else {
            return FileStamp::of(path);
        };
        Ok(Some(FileStamp {
            device: found.device,
            inode: found.inode,
            size: found.size,
            modified: (0, 0),
        }))
    }

    fn same_file(&self, other: &FileStamp) -> bool {
        self.device == other.device && self.inode == other.inode
    }
}

impl From<&Metadata> for FileStamp {
    fn from(metadata: &Metadata) -> FileStamp {
        FileStamp {
            device: metadata.dev(),
            inode: metadata.ino(),
            size: metadata.size(),
            modified: (metadata.mtime(), metadata.mtime_nsec()),
        }
    }
}

impl FileWatch {
    /// Records the current state of the files. The connection must have read
    /// something before, so that the write-ahead log exists.
    pub fn start(database: &Path, connection: &Connection) -> Result<FileWatch, StorageError> {
        let log = beside(database, "-wal");
        let losses = wal_index::losses();
        let page: i64 = connection.query_row("PRAGMA page_size", [], |row| row.get(0))?;
        let seen = ObservedFiles {
            database: FileStamp::of(database)?,
            log: FileStamp::of(&log)?,
            data_version: Some(data_version(connection)?),
            losses,
            checkpointing: false,
        };
        Ok(FileWatch {
            database: database.to_owned(),
            log,
            log_pages: Mutex::new(WalPages::new(database, page.unsigned_abs())),
            cut_requested: AtomicBool::new(false),
            frame_bytes: FRAME_HEADER_BYTES + page.unsigned_abs(),
            seen: Mutex::new(seen),
            readers: OnceLock::new(),
        })
    }

    /// Sets the connections that keep snapshots between reads.
    pub fn set_readers(&self, readers: &Arc<Connections>) {
        self.readers.get_or_init(|| Arc::clone(readers));
    }

    /// Frees the write-ahead log of readers' snapshots until the result is
    /// dropped, except for those in use.
    pub(super) fn pause_snapshots(&self) -> Option<SnapshotPause> {
        self.readers.get().map(Connections::pause_snapshots)
    }

    /// The path of the write-ahead log.
    pub fn log_path(&self) -> &Path {
        &self.log
    }

    pub(super) fn log_pages(&self) -> MutexGuard<'_, WalPages> {
        self.log_pages.lock()
    }

    /// Moves the pages that no reader still needs in the log, unless another checkpoint is running.
    /// With `syncs`, they are synced even if they are not all pages of the log.
    pub(super) fn move_pages(
        &self,
        connection: &Connection,
        syncs: bool,
    ) -> Result<(), StorageError> {
        let moved: Option<i64> = self.checkpoint(|| {
            let sql = "PRAGMA wal_checkpoint(PASSIVE)";
            let moved = connection.query_row(sql, [], |row| row.get(2))?;
            if syncs {
                pyql_vfs::sync_database(connection)?;
            }
            Ok(moved)
        })?;
        if let Some(moved) = moved {
            self.log_pages()
                .note_checkpoint(u64::try_from(moved).unwrap_or(0));
        }
        Ok(())
    }

    /// Requests that the writer truncates the write-ahead log.
    pub(super) fn request_cut(&self) {
        self.cut_requested.store(true, Ordering::Relaxed);
    }

    pub(super) fn has_cut_request(&self) -> bool {
        self.cut_requested.load(Ordering::Relaxed)
    }

    /// Returns whether the log must be truncated, and ends the request.
    pub(super) fn take_cut_request(&self) -> bool {
        self.has_cut_request() && self.cut_requested.swap(false, Ordering::Relaxed)
    }

    /// The minimum size of the write-ahead log that contains all of its pages.
    fn log_bytes(&self, known: &FileStamp) -> u64 {
        match self.log_pages().written() {
            // Nothing was committed since the file was opened or the log was
            // truncated.
            0 => known.size,
            pages => pages * self.frame_bytes,
        }
    }

    /// Runs a checkpoint, whose writes are not reported as changes by others.
    /// Returns `None` if another checkpoint is running.
    pub fn checkpoint<T>(
        &self,
        run: impl FnOnce() -> Result<T, StorageError>,
    ) -> Result<Option<T>, StorageError> {
        {
            let mut seen = self.seen.lock();
            if seen.checkpointing {
                return Ok(None);
            }
            self.check_files(&mut seen)?;
            seen.checkpointing = true;
        }
        let result = {
            let _paused = self.pause_snapshots();
            run()
        };
        let mut seen = self.seen.lock();
        seen.checkpointing = false;
        match FileStamp::of(&self.database) {
            // If another file was put at the path meanwhile, it is not
            // accepted, so that the next check reports it.
            Ok(Some(found)) if seen.database.is_some_and(|known| known.same_file(&found)) => {
                seen.database = Some(found);
            }
            _ => {}
        }
        // The checkpoint may have truncated the log.
        match FileStamp::of(&self.log) {
            Ok(Some(found)) if seen.log.is_some_and(|known| known.same_file(&found)) => {
                seen.log = Some(found);
            }
            _ => {}
        }
        result.map(Some)
    }

    /// Whether the file at the path is still the one that was opened.
    pub fn is_in_place(&self) -> bool {
        let seen = self.seen.lock();
        match (seen.database, FileStamp::of(&self.database)) {
            (Some(known), Ok(Some(found))) => found.same_file(&known) && found.size >= known.size,
            _ => false,
        }
    }

    /// Fails with [`StorageError::Tampered`] if there was a change that we did
    /// not make. `connection` is that of the writer.
    pub fn check(&self, connection: &Connection) -> Result<(), StorageError> {
        self.check_files(&mut self.seen.lock())?;
        self.check_commits(connection)
    }

    /// The part of [`FileWatch::check`] that finds commits of other programs.
    pub(super) fn check_commits(&self, connection: &Connection) -> Result<(), StorageError> {
        let mut seen = self.seen.lock();
        let found = data_version(connection)?;
        // This must be read afterwards, because reading the version may detect
        // a loss.
        let losses = wal_index::losses();
        if seen.losses != losses {
            seen.losses = losses;
            seen.data_version = None;
        }
        match *seen.data_version.get_or_insert(found) {
            known if known == found => Ok(()),
            _ => tampered("another program wrote to the file"),
        }
    }

    /// Accepts the current data version, because a failure of the writer's
    /// connection changes it as if another program had written. If one did
    /// write at that time, the table hashes detect it.
    pub(super) fn after_failure(&self, connection: &Connection) {
        self.seen.lock().data_version = data_version(connection).ok();
    }

    fn check_files(&self, seen: &mut ObservedFiles) -> Result<(), StorageError> {
        let Some(found) = FileStamp::of(&self.database)? else {
            return tampered("the file was deleted");
        };
        if let Some(known) = seen.database {
            if !found.same_file(&known) {
                return tampered("the file was replaced");
            }
            if found.size < known.size {
                return tampered("the file was truncated");
            }
            if found != known && !seen.checkpointing {
                return tampered("the file was written to");
            }
        }
        let log = FileStamp::without_time(&self.log)?;
        match (seen.log, log) {
            (Some(_), None) => return tampered("the write-ahead log was deleted"),
            (Some(known), Some(found)) if !found.same_file(&known) => {
                return tampered("the write-ahead log was replaced");
            }
            // The writer may truncate the part after its last page.
            (Some(known), Some(found))
                if found.size < known.size && found.size < self.log_bytes(&known) =>
            {
                return tampered("the write-ahead log was truncated");
            }
            _ => seen.log = log,
        }
        Ok(())
    }
}

fn tampered<T>(what: &str) -> Result<T, StorageError> {
    Err(StorageError::tampered(what))
}

/// A number that changes when another connection has committed.
fn data_version(connection: &Connection) -> rusqlite::Result<i64> {
    connection
        .prepare_cached("PRAGMA data_version")?
        .query_row([], |row| row.get(0))
}

#[cfg(test)]
mod tests {
    use pyql_types::id::Index;

    use super::*;
    use crate::writer::Writer;

    #[test]
    fn truncating_the_log_does_not_count_as_a_foreign_write_and_hides_none() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("r.db");
        let mut writer = Writer::open(&path, Index(0)).unwrap();
        let cut = |writer: &Writer| {
            writer.watch().request_cut();
            writer.bound_log().unwrap();
            std::fs::metadata(writer.watch().log_path()).unwrap().len()
        };
        writer.sql("CREATE TABLE t (a)").unwrap();
        assert_eq!(cut(&writer), 0);
        writer.check().unwrap();
        writer.sql("INSERT INTO t VALUES (1)").unwrap();
        writer.check().unwrap();
        let other = Connection::open(&path).unwrap();
        other.execute("DELETE FROM t", []).unwrap();
        assert_eq!(cut(&writer), 0);
        let found = writer.check();
        assert!(matches!(found, Err(StorageError::Tampered(_))), "{found:?}");
    }
}
