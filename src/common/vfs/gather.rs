//! A VFS that buffers what a writer appends to its write-ahead log.
//!
//! SQLite writes each frame of its log with two calls, the page first. This VFS keeps appended
//! frames in memory until SQLite syncs the log, which it does before it reports
//! a commit, and then writes them together. The sync of a commit writes the
//! data without fsync: commits survive the end of the process, but a power loss
//! only after `pyql_sqlite::checkpoint` has synced them. The sync of a checkpoint
//! is a real one. With `synchronous = FULL` SQLite requests both, and with
//! `checkpoint_fullfsync` their flags differ. With `fullfsync`, the sync of a
//! commit is a real one too, and the file is filled with zeros in advance: a
//! sync is faster if the file system does not have to record a new file size.
//! SQLite does not treat the zeros after the last frame as a frame.
//!
//! Nothing stays buffered without the write lock. Frames of a transaction that was rolled back
//! would otherwise be written later, over those of another connection.
//!
//! No other file is buffered. The interface between SQLite and a VFS
//! is described at <https://www.sqlite.org/c3ref/vfs.html>.

use std::ffi::{CStr, c_int};

use rusqlite::ffi::{self, sqlite3_int64};

use super::checksum::FRAME_HEADER_BYTES;
pub use super::register;
use super::vfs::{Buffer, FileLayer, Io, OpenAction, UnderlyingFile};

/// The name of the VFS for opening a connection.
pub const NAME: &CStr = c"pyql-gather";

/// The settings that a connection with this VFS needs. Its `locking_mode` must stay NORMAL.
pub const PRAGMAS: &str = "PRAGMA synchronous = FULL; PRAGMA checkpoint_fullfsync = ON;";

/// The maximum number of buffered bytes. A page has at most 64 KiB.
const GATHERED_MAX: usize = 1 << 20;

/// The number of bytes that are written with one call. SQLite itself does not
/// write much more at once, and its VFS for Unix uses only 17 bits for the
/// length.
const CALL_MAX: usize = 1 << 16;

/// The number of bytes that are filled with zeros after the end of the log, if
/// commits are really synced.
const FILLED_AHEAD: sqlite3_int64 = 1 << 20;

/// The bits of a sync's flags that contain its type.
const SYNC_KIND: c_int = 0x0f;

/// Buffered bytes, to be written to the file at `start`.
#[derive(Default)]
pub(super) struct WalBuffer {
    /// A database has this layer only for its locks, and its buffer stays empty.
    is_database: bool,
    start: sqlite3_int64,
    bytes: Vec<u8>,
    /// The position in `bytes` of the room for the header of the last page. If SQLite only replaces
    /// the page of a frame, no header follows, and the header in the file must stay.
    gap: Option<usize>,
    /// The size of the file when it was last measured. After a `stat`, Linux records
    /// the exact time of the next write, and a sync then has one more block to write.
    known_size: sqlite3_int64,
}

impl WalBuffer {
    fn end(&self) -> sqlite3_int64 {
        self.start.saturating_add(self.bytes.len() as sqlite3_int64)
    }

    fn continues(&self, offset: sqlite3_int64, length: usize) -> bool {
        self.gap.is_none() && offset == self.end() && self.bytes.len() + length <= GATHERED_MAX
    }

    /// Stores the header of the last page. Returns `false` for any other bytes.
    fn fills_gap(&mut self, bytes: &[u8], offset: sqlite3_int64) -> bool {
        let fits = |gap: &mut usize| {
            bytes.len() == FRAME_HEADER_BYTES && offset == self.start + *gap as sqlite3_int64
        };
        let Some(gap) = self.gap.take_if(fits) else {
            return false;
        };
        self.bytes[gap..][..FRAME_HEADER_BYTES].copy_from_slice(bytes);
        true
    }

    /// Writes the buffered bytes. If that fails they stay buffered.
    fn flush_or_keep(&mut self, below: UnderlyingFile<'_>) -> Io {
        let length = self.bytes.len();
        let gap = self
            .gap
            .map_or(length..length, |gap| gap..gap + FRAME_HEADER_BYTES);
        for part in [0..gap.start, gap.end..length] {
            let offsets = (self.start + part.start as sqlite3_int64..).step_by(CALL_MAX);
            for (chunk, offset) in self.bytes[part].chunks(CALL_MAX).zip(offsets) {
                below.write(chunk, offset)?;
            }
        }
        self.start = self.end();
        self.clear();
        Ok(())
    }

    fn clear(&mut self) {
        self.bytes.clear();
        self.gap = None;
    }

    /// Writes the buffered bytes. If that fails they are discarded, so the error must end the
    /// transaction.
    fn flush(&mut self, below: UnderlyingFile<'_>) -> Io {
        self.flush_or_keep(below).inspect_err(|_| self.clear())
    }

    /// Fills the file with zeros after the bytes that were just written. This
    /// connection is the only writer. Errors are ignored, because the next
    /// commit tries it again.
    fn fill_ahead(&mut self, below: UnderlyingFile<'_>) {
        static ZEROS: [u8; CALL_MAX] = [0; CALL_MAX];
        let written = self.end();
        if written < self.known_size {
            return;
        }
        let Ok(size) = below.size() else { return };
        self.known_size = size;
        if written < size {
            return;
        }
        let mut offset = written;
        while offset < written + FILLED_AHEAD && below.write(&ZEROS, offset).is_ok() {
            offset += CALL_MAX as sqlite3_int64;
        }
    }
}

impl FileLayer for WalBuffer {
    const WATCHES_WRITE_LOCK: bool = true;

    fn open(_path: Option<&CStr>, flags: c_int) -> OpenAction<WalBuffer> {
        match flags & (ffi::SQLITE_OPEN_WAL | ffi::SQLITE_OPEN_MAIN_DB) {
            0 => OpenAction::Plain,
            kind => OpenAction::Layered(WalBuffer {
                is_database: kind == ffi::SQLITE_OPEN_MAIN_DB,
                ..WalBuffer::default()
            }),
        }
    }

    fn before_write_unlock(&mut self, below: UnderlyingFile<'_>) {
        // A commit has synced its frames, so an error only loses some that were rolled back.
        let _ = self.flush(below);
    }

    fn close(&mut self, below: UnderlyingFile<'_>) -> Io {
        self.flush(below)
    }

    fn read(&mut self, below: UnderlyingFile<'_>, buffer: Buffer<'_>, offset: sqlite3_int64) -> Io {
        if offset < self.end() && offset + buffer.length() > self.start {
            // If a read finds the disk full, SQLite may roll back only the statement.
            self.flush_or_keep(below)?;
        }
        below.read(buffer, offset)
    }

    fn write(&mut self, below: UnderlyingFile<'_>, bytes: &[u8], offset: sqlite3_int64) -> Io {
        if self.is_database {
            return below.write(bytes, offset);
        }
        super::work::note();
        if offset == 0 {
            // The log begins again, and another connection may have truncated it.
            self.known_size = 0;
        }
        if self.fills_gap(bytes, offset) {
            return Ok(());
        }
        let is_page = offset > 0 && bytes.len() > FRAME_HEADER_BYTES;
        let room = if is_page { FRAME_HEADER_BYTES } else { 0 };
        let start = offset - room as sqlite3_int64;
        if !self.continues(start, room + bytes.len()) {
            self.flush(below)?;
            self.start = start;
        }
        self.gap = is_page.then_some(self.bytes.len());
        self.bytes.resize(self.bytes.len() + room, 0);
        self.bytes.extend_from_slice(bytes);
        Ok(())
    }

    fn truncate(&mut self, below: UnderlyingFile<'_>, size: sqlite3_int64) -> Io {
        self.flush(below)?;
        self.known_size = 0;
        below.truncate(size)
    }

    fn sync(&mut self, below: UnderlyingFile<'_>, flags: c_int) -> Io {
        if self.is_database {
            return below.sync(flags);
        }
        let commits = !self.bytes.is_empty();
        self.flush(below)?;
        if flags & SYNC_KIND != ffi::SQLITE_SYNC_FULL {
            return Ok(());
        }
        if commits {
            self.fill_ahead(below);
        }
        below.sync(flags)
    }

    fn size(&mut self, below: UnderlyingFile<'_>) -> Io<sqlite3_int64> {
        self.flush_or_keep(below)?;
        below.size()
    }
}

#[cfg(test)]
mod tests {
    use rusqlite::{Connection, OpenFlags};

    use super::*;
    use crate::faults::{self, FailureMode, Fault, Operation};

    fn writer(path: &std::path::Path) -> Connection {
        register().expect("SQLite takes the VFS");
        let connection = Connection::open_with_flags_and_vfs(path, OpenFlags::default(), NAME)
            .expect("the file opens");
        connection
            .execute_batch("PRAGMA journal_mode = WAL; PRAGMA wal_autocheckpoint = 0")
            .expect("a log");
        connection.execute_batch(PRAGMAS).expect("settings");
        connection
    }

    /// Other connections see committed changes immediately and do not see
    /// uncommitted ones. The writer can read its own frames before they are
    /// written.
    #[test]
    fn commits_reach_the_file() {
        let directory = tempfile::tempdir().expect("temporary directories can be made");
        let path = directory.path().join("a.db");
        let one = writer(&path);
        // With a small cache, SQLite writes frames to the log before the
        // commit.
        one.execute_batch("PRAGMA cache_size = 8; CREATE TABLE t (a INTEGER PRIMARY KEY, b)")
            .expect("a table");
        let other = Connection::open(&path).expect("the file opens");
        let count = |connection: &Connection| -> i64 {
            connection
                .query_row("SELECT count(b) FROM t", [], |row| row.get(0))
                .expect("a count")
        };
        for round in 1..=20i64 {
            one.execute_batch("BEGIN").expect("begins");
            one.execute(
                "WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n WHERE i < 500) \
                 INSERT INTO t (b) SELECT randomblob(100) FROM n",
                [],
            )
            .expect("rows");
            assert_eq!(count(&one), round * 500);
            assert_eq!(count(&other), (round - 1) * 500);
            one.execute_batch("SAVEPOINT s; UPDATE t SET b = NULL; ROLLBACK TO s; COMMIT")
                .expect("commits");
            assert_eq!(count(&other), round * 500);
            if round % 7 == 0 {
                let checkpoint = "PRAGMA wal_checkpoint(RESTART)";
                one.query_row(checkpoint, [], |_| Ok(())).expect("moves");
            }
        }
        // This is like the state after `kill -9`: another connection opens what
        // is on disk.
        let check: String = other
            .query_row("PRAGMA integrity_check", [], |row| row.get(0))
            .expect("a check");
        assert_eq!(check, "ok");
        drop(one);
        assert_eq!(count(&other), 10_000);
    }

    #[test]
    fn commit_of_several_pages_is_one_write() {
        let directory = tempfile::tempdir().expect("temporary directories can be made");
        let path = directory.path().join("a.db");
        let one = writer(&path);
        one.execute_batch("CREATE TABLE t (b)").expect("a table");
        let _second_write = faults::arm(Fault {
            path: path.to_string_lossy().into_owned(),
            operation: Operation::Write,
            after: 1,
            code: ffi::SQLITE_FULL,
            manner: FailureMode::Lasting,
        });
        let insert = || one.execute_batch("INSERT INTO t VALUES (randomblob(30000))");
        insert().expect("one write is enough");
        insert().expect_err("the second write fails");
    }

    #[test]
    fn frames_that_were_rolled_back_do_not_overwrite_a_later_commit() {
        let directory = tempfile::tempdir().expect("temporary directories can be made");
        let path = directory.path().join("a.db");
        let one = writer(&path);
        one.execute_batch(
            "PRAGMA cache_size = 8; CREATE TABLE t (b); CREATE TABLE kept (b);
            BEGIN; INSERT INTO t VALUES (randomblob(200000)); ROLLBACK",
        )
        .expect("frames are written before the end");
        let other = Connection::open(&path).expect("the file opens");
        other
            .execute_batch("INSERT INTO kept VALUES (7)")
            .expect("commits");
        drop(one);
        let reader = Connection::open(&path).expect("the file opens");
        let kept = reader.query_row("SELECT b FROM kept", [], |row| row.get(0));
        assert_eq!(kept, Ok(7));
    }

    #[test]
    fn a_read_that_finds_the_disk_full_loses_no_earlier_statement() {
        let directory = tempfile::tempdir().expect("temporary directories can be made");
        let path = directory.path().join("a.db");
        let one = writer(&path);
        one.execute_batch(
            "PRAGMA cache_size = 8; CREATE TABLE t (b); CREATE TABLE sizes (n NOT NULL);
            BEGIN; WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n WHERE i < 100)
            INSERT INTO t SELECT randomblob(900) FROM n",
        )
        .expect("frames are written before the end");
        let full = faults::arm(Fault {
            path: path.to_string_lossy().into_owned(),
            operation: Operation::Write,
            after: 0,
            code: ffi::SQLITE_FULL,
            manner: FailureMode::Lasting,
        });
        let read = one.execute_batch("INSERT INTO sizes SELECT length(b) FROM t");
        read.expect_err("the disk is full");
        drop(full);
        one.execute_batch("COMMIT")
            .expect("the transaction is open");
        let reader = Connection::open(&path).expect("the file opens");
        let bytes = reader.query_row("SELECT sum(length(b)) FROM t", [], |row| row.get(0));
        assert_eq!(bytes, Ok(90_000));
    }

    /// If commits are really synced, the log file is longer than its contents.
    /// The bytes after the last frame are ignored.
    #[test]
    fn a_log_is_filled_ahead() {
        let directory = tempfile::tempdir().expect("temporary directories can be made");
        let path = directory.path().join("a.db");
        let one = writer(&path);
        one.execute_batch("PRAGMA fullfsync = ON; CREATE TABLE t (a INTEGER PRIMARY KEY, b)")
            .expect("a table");
        let log = || {
            std::fs::metadata(path.with_extension("db-wal")).map_or(0, |metadata| metadata.len())
        };
        let filled = log();
        assert!(filled > FILLED_AHEAD as u64, "{filled}");
        let mut sizes = std::collections::BTreeSet::new();
        for round in 1..=300 {
            one.execute("INSERT INTO t (b) VALUES (randomblob(10000))", [])
                .expect("a row");
            sizes.insert(log());
            if round == 150 {
                let copy = directory.path().join("b.db");
                std::fs::copy(&path, &copy).expect("a copy");
                std::fs::copy(path.with_extension("db-wal"), copy.with_extension("db-wal"))
                    .expect("a copy");
                let found = Connection::open(&copy).expect("as after a crash");
                let count: i64 = found
                    .query_row("SELECT count(*) FROM t", [], |row| row.get(0))
                    .expect("a count");
                assert_eq!(count, round);
                let checkpoint = "PRAGMA wal_checkpoint(RESTART)";
                one.query_row(checkpoint, [], |_| Ok(())).expect("moves");
            }
        }
        assert!(sizes.len() <= 4, "it grows in few steps: {sizes:?}");
    }
}
