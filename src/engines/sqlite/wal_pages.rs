//! Counts the pages in a replica's write-ahead log, and claims the disk space that they will take in
//! its file. A checkpoint that finds no room fills the disk and frees nothing.

use std::fs::File;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

use pyql_base::runtime::SpaceClaim;
use pyql_engine::copy::beside;

use super::checkpoint::{CHECKPOINT_BYTES, threshold};

/// The sizes of the header of a write-ahead log, and of that before each page.
const HEADER_BYTES: u64 = 32;
pub(super) const FRAME_HEADER_BYTES: u64 = 24;

/// The number of new pages after which the claim is updated, which takes system calls.
const CLAIM_EVERY: u64 = 64;

/// The number of large commits in one log that are left to the separate checkpoints. More would
/// keep the log from ever restarting.
const LARGE_COMMITS_MAX: u32 = 3;

/// The first commits of a log that each make a checkpoint due.
#[derive(Default)]
struct LargeCommits {
    count: u32,
    pages: u64,
    /// The pages of the log up to the end of the last one.
    end: u64,
}

pub(super) struct WalPages {
    database: PathBuf,
    page_bytes: u64,
    /// All pages, as of the writer's last commit.
    written: u64,
    /// The pages at the start that are known to be in the file.
    moved: u64,
    large: LargeCommits,
    /// `written` at the last update of the claim; `None` if the log may have restarted since.
    claimed_at: Option<u64>,
    claim: SpaceClaim,
}

impl WalPages {
    pub(super) fn new(database: &Path, page_bytes: u64) -> WalPages {
        WalPages {
            database: database.to_owned(),
            page_bytes,
            written: 0,
            moved: 0,
            large: LargeCommits::default(),
            claimed_at: None,
            claim: SpaceClaim::default(),
        }
    }

    pub(super) fn written(&self) -> u64 {
        self.written
    }

    /// All pages, without those of large commits until a checkpoint has moved them.
    pub(super) fn accumulated(&self) -> u64 {
        if self.moved < self.large.end {
            self.written - self.large.pages
        } else {
            self.written
        }
    }

    /// The number of pages that a checkpoint has yet to move into the file.
    pub(super) fn unmoved(&self) -> u64 {
        self.written.saturating_sub(self.moved)
    }

    /// The bytes by which the next checkpoint makes the file grow, less those of the last few pages.
    pub(super) fn claimed_bytes(&self) -> u64 {
        self.claim.bytes()
    }

    pub(super) fn note_commit(&mut self, written: u64) {
        if written < self.written.max(self.moved) {
            // The writer has restarted the log from its beginning.
            (self.moved, self.claimed_at) = (0, None);
            (self.written, self.large) = (0, LargeCommits::default());
        }
        let pages = written - self.written;
        if pages * self.page_bytes >= threshold(CHECKPOINT_BYTES)
            && self.large.count < LARGE_COMMITS_MAX
        {
            self.large.count += 1;
            self.large.pages += pages;
            self.large.end = written;
        }
        self.written = written;
        if self
            .claimed_at
            .is_none_or(|claimed_at| written >= claimed_at + CLAIM_EVERY)
        {
            self.claimed_at = Some(written);
            self.claim.set(self.growth().unwrap_or(0));
        }
    }

    pub(super) fn note_checkpoint(&mut self, moved: u64) {
        (self.moved, self.claimed_at) = (moved, None);
        self.claim.set(self.growth().unwrap_or(0));
    }

    /// Reads the size of the database from the last frame of a commit, where it follows the page
    /// number ("Database File Format" of SQLite, section 4.1), and subtracts that of the file.
    fn growth(&self) -> Option<u64> {
        let frame =
            HEADER_BYTES + self.written.checked_sub(1)? * (FRAME_HEADER_BYTES + self.page_bytes);
        let mut pages = [0; 4];
        let log = File::open(beside(&self.database, "-wal")).ok()?;
        log.read_exact_at(&mut pages, frame + 4).ok()?;
        let bytes = u64::from(u32::from_be_bytes(pages)) * self.page_bytes;
        bytes.checked_sub(self.database.metadata().ok()?.len())
    }
}

#[cfg(test)]
mod tests {
    use pyql_types::id::Index;

    use crate::checkpoint::Checkpointer;
    use crate::writer::Writer;

    #[test]
    fn a_few_large_commits_are_left_to_the_checkpointer() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("r.db");
        let writer = Writer::open(&path, Index(0)).unwrap();
        let mut checkpointer = Checkpointer::open(&path, writer.watch()).unwrap();
        writer.sql("CREATE TABLE t (a)").unwrap();
        for _ in 0..2 {
            for is_too_many in [false, false, false, true] {
                let large = "INSERT INTO t VALUES (zeroblob(1 << 20))";
                writer.sql(large).unwrap();
                assert_eq!(writer.must_bound_log(), is_too_many);
            }
            checkpointer.run_if_due().unwrap();
            writer.sql("INSERT INTO t VALUES (1)").unwrap();
        }
    }

    #[test]
    fn new_rows_claim_space_until_their_checkpoint_and_changed_ones_do_not() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("r.db");
        let writer = Writer::open(&path, Index(0)).unwrap();
        let mut checkpointer = Checkpointer::open(&path, writer.watch()).unwrap();
        let claimed = || writer.watch().log_pages().claimed_bytes();
        writer.sql("CREATE TABLE t (a)").unwrap();
        for megabytes in [2, 3, 3] {
            writer
                .sql(&format!(
                    "INSERT INTO t VALUES (zeroblob({megabytes} << 20))"
                ))
                .unwrap();
            assert_eq!(claimed() >> 20, megabytes);
            checkpointer.cut().unwrap();
            assert_eq!(claimed(), 0);
        }
        writer
            .sql("UPDATE t SET a = randomblob(length(a))")
            .unwrap();
        assert_eq!(claimed(), 0);
    }
}
