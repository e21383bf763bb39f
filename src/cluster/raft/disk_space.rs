//! The free space on the log's disk.
//!
//! A node cannot continue when it cannot write its log. Therefore, while less
//! than [`FREE_MIN`] is free, writes of clients are refused with 53100 without
//! any effect, and reads continue. Commands that keep the cluster running (the
//! state of a replica, a new truncation index) are still accepted. In case other programs
//! use the remaining space, a file of [`RESERVE`] bytes is kept beside the log.
//! It is released in parts: for the log, and for replicas on the same disk that
//! have to apply what is already in the log.
//!
//! A limit of file sizes (`ulimit -f`) is treated like a full disk.
//!
//! Not handled: replicas on another disk that is full. They are taken out of
//! sync like any replica that cannot apply.

use std::path::PathBuf;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, AtomicI64, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use pyql_base::error::{Error, SqlState};
use pyql_base::runtime::Disk;

/// Client writes are refused while the disk has fewer free bytes than this.
pub(super) const FREE_MIN: u64 = 16 << 20;

/// Client writes are refused while a file of the log or of a replica can grow by fewer bytes than this.
const GROWTH_MIN: u64 = 4 << 20;

/// The size of the file that reserves space for the log.
pub(super) const RESERVE: u64 = 16 << 20;

/// The part of the reserve that is released at a time.
const RELEASE: u64 = 1 << 20;

/// The reserve file is restored when the disk has this many free bytes.
const RESTORE_FREE: u64 = RESERVE + 2 * FREE_MIN;

/// The interval between checks of the free space.
pub(super) const CHECK_INTERVAL: Duration = Duration::from_millis(100);

/// The disk space that one byte of an entry may take before the next check: in
/// the log and its WAL, and in the files of the replicas and their WALs.
const COST_FACTOR: u64 = 8;

/// The name of the reserve file in the log's directory.
const FILE: &str = "held";

/// Tracks the free space and the reserve.
pub(super) struct DiskSpace {
    disk: Disk,
    directory: PathBuf,
    /// The database file of the log and its WAL.
    files: [PathBuf; 2],
    /// The directory with the files of the replicas.
    pub(super) replicas: OnceLock<PathBuf>,
    /// The free bytes above [`FREE_MIN`], minus the cost of proposals since the
    /// last check.
    left: AtomicI64,
    /// The current size of the reserve file.
    reserved: Mutex<u64>,
    /// Whether the last check found less than [`FREE_MIN`].
    full: AtomicBool,
    /// Whether the limit of file sizes left less room than the disk at the last check.
    limited: AtomicBool,
}

impl DiskSpace {
    /// Checks the space for a directory that no other process uses, and for the
    /// log's files in it.
    pub(super) fn new(disk: Disk, directory: PathBuf, files: [PathBuf; 2]) -> DiskSpace {
        let reserved = disk.length(&directory.join(FILE)).unwrap_or(0);
        let room = DiskSpace {
            disk,
            directory,
            files,
            replicas: OnceLock::new(),
            left: AtomicI64::new(0),
            reserved: Mutex::new(reserved),
            full: AtomicBool::new(false),
            limited: AtomicBool::new(false),
        };
        room.check_disk();
        room
    }

    /// Checks the free space, and releases or restores the reserve if
    /// necessary.
    pub(super) fn check_disk(&self) {
        let Some(free) = self.disk.available(&self.directory) else {
            self.left.store(i64::MAX, Ordering::Relaxed);
            return;
        };
        let growth = self.least_growth().unwrap_or(u64::MAX);
        let on_disk = free.saturating_sub(FREE_MIN);
        let in_files = growth.saturating_sub(GROWTH_MIN);
        let left = i64::try_from(on_disk.min(in_files)).unwrap_or(i64::MAX);
        self.left.store(left, Ordering::Relaxed);
        let limited = in_files <= on_disk;
        self.limited.store(limited, Ordering::Relaxed);
        let full = growth < GROWTH_MIN || free < FREE_MIN;
        if self.full.swap(full, Ordering::Relaxed) != full {
            match full {
                true if limited => {
                    tracing::error!(growth, "{LIMITED}: writes are refused");
                }
                true => tracing::error!(free, "the log's disk is full: writes are refused"),
                false => tracing::warn!(free, "the log has free space again: writes are accepted"),
            }
        }
        if full && self.bytes().is_some_and(|[free, _]| free < RELEASE) {
            // The replicas still have to apply what is in the log.
            self.release();
        }
        let mut reserved = self.reserved.lock();
        if *reserved < RESERVE && free >= RESTORE_FREE {
            match self.disk.reserve(&self.directory.join(FILE), RESERVE) {
                Ok(()) => *reserved = RESERVE,
                Err(error) => tracing::debug!(%error, "cannot reserve disk space for the log"),
            }
        }
    }

    /// The bytes by which the largest file can grow; `None` without a limit of file sizes.
    fn least_growth(&self) -> Option<u64> {
        let of_log = self
            .files
            .iter()
            .filter_map(|file| self.disk.growth(file))
            .min()?;
        let replicas = self
            .replicas
            .get()
            .and_then(|directory| directory.read_dir().ok());
        let replicas = replicas
            .into_iter()
            .flatten()
            .flatten()
            .map(|entry| entry.path());
        // A checkpoint may add the whole write-ahead log to its file.
        let of_replica = |file: PathBuf| {
            let pending = self.disk.length(&file.with_extension("db-wal"));
            Some(
                self.disk
                    .growth(&file)?
                    .saturating_sub(pending.unwrap_or(0)),
            )
        };
        replicas
            .filter(|path| path.extension().is_some_and(|extension| extension == "db"))
            .filter_map(of_replica)
            .chain([of_log])
            .min()
    }

    /// Accounts for an entry of this size; fails with 53100 if there is too
    /// little space.
    pub(super) fn take(&self, bytes: usize) -> Result<(), Error> {
        let cost = i64::try_from(bytes as u64 * COST_FACTOR).unwrap_or(i64::MAX);
        let enough = |left: i64| (left >= cost).then(|| left - cost);
        let taken = self
            .left
            .try_update(Ordering::Relaxed, Ordering::Relaxed, enough);
        taken.map(drop).map_err(|_| self.disk_full())
    }

    /// The free and the total bytes of the disk.
    pub(super) fn bytes(&self) -> Option<[u64; 2]> {
        self.disk.space(&self.directory)
    }

    /// Fails with 53100 while writes are refused.
    pub(super) fn check(&self) -> Result<(), Error> {
        if self.full.load(Ordering::Relaxed) {
            Err(self.disk_full())
        } else {
            Ok(())
        }
    }

    /// Releases a part of the reserve; returns `false` if nothing is left of
    /// it.
    pub(super) fn release(&self) -> bool {
        let mut reserved = self.reserved.lock();
        let rest = reserved.saturating_sub(RELEASE);
        if *reserved == 0 || self.disk.reserve(&self.directory.join(FILE), rest).is_err() {
            return false;
        }
        *reserved = rest;
        tracing::warn!(rest, "released disk space that was reserved for the log");
        true
    }

    fn disk_full(&self) -> Error {
        let (message, advice) = if self.limited.load(Ordering::Relaxed) {
            (
                LIMITED,
                "Nothing was written. Start pyql again with a higher limit.",
            )
        } else {
            (
                "the disk of the log is full",
                "Nothing was written. Writes are accepted again when there is free space.",
            )
        };
        Error::new(SqlState::DISK_FULL, message).hint(advice)
    }
}

/// The reason if a file cannot grow although its disk has free space.
const LIMITED: &str =
    "the log or a replica has reached the limit of file sizes of this process (ulimit -f)";

#[cfg(test)]
mod tests {
    use pyql_base::runtime::Runtime;

    use super::*;

    #[test]
    fn the_reserve_is_released_in_parts_and_entries_use_up_the_free_space() {
        let directory = tempfile::tempdir().expect("temporary directories can be made");
        let parent = directory.path().to_owned();
        let files = [parent.join("a"), parent.join("b")];
        let room = DiskSpace::new(Runtime::real().disk(), parent, files);
        let size = || {
            let reserved = std::fs::metadata(directory.path().join(FILE));
            reserved.map_or(0, |reserved| reserved.len())
        };
        assert_eq!(size(), RESERVE, "this test needs free disk space");
        assert!(room.release());
        assert_eq!(size(), RESERVE - RELEASE);
        room.check_disk();
        assert_eq!(size(), RESERVE, "the reserve is restored");
        for _ in 0..RESERVE / RELEASE {
            assert!(room.release());
        }
        assert!(!room.release());
        room.left.store(8_000, Ordering::Relaxed);
        assert!(room.take(900).is_ok());
        let refused = room.take(900).expect_err("800 bytes are left");
        assert_eq!(refused.state(), SqlState::DISK_FULL);
        assert!(room.take(100).is_ok(), "a smaller one fits");
    }
}
