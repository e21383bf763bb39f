//! Reads a replica's file in larger parts than pages during a long query.
//!
//! Pages are small, so SQLite would spend much of such a query in system calls. A scan therefore
//! reads ahead, and scattered reads keep the blocks around their pages.
//!
//! The bytes are valid for one snapshot. A checkpoint may change other pages of a block meanwhile,
//! but only those that this snapshot takes from the write-ahead log.

use std::cell::RefCell;
use std::collections::HashMap;
use std::sync::atomic::{AtomicU64, Ordering};

use foldhash::fast::RandomState;
use rusqlite::ffi::sqlite3_int64;

use super::vfs::{Buffer, Io, UnderlyingFile};

/// The number of bytes that a scan reads at once.
const WINDOW_BYTES: usize = 64 << 10;

/// The size of a block, which the operating system reads anyway.
const BLOCK_BYTES: usize = 4 << 10;

/// The number of nearly sequential reads that count as a scan.
const SCAN_READS: u32 = 8;
const SCAN_GAP: sqlite3_int64 = 8 << 10;

/// The number of scattered reads after which blocks are kept.
const SCATTERED_READS: u32 = 1024;

/// The maximum memory for the blocks of a query, and its maximum part of the statement's memory.
const KEPT_BYTES_MAX: usize = 64 << 20;
const PART_OF_STATEMENT: usize = 16;

/// A query should switch to a scan once its scattered reads exceed the file size divided by this.
/// The scan takes at most a few times as long as the query has already run.
const SEARCHED_PART: sqlite3_int64 = 8;

thread_local! {
    static CURRENT: RefCell<Option<Buffers>> = const { RefCell::new(None) };
}

/// A guard that enables read-ahead for the first file that this thread reads.
pub struct ReadAhead(());

impl ReadAhead {
    /// Enables read-ahead on this thread until the result is dropped.
    pub fn begin(statement_bytes: usize) -> ReadAhead {
        CURRENT.set(Some(Buffers {
            blocks_max: KEPT_BYTES_MAX.min(statement_bytes / PART_OF_STATEMENT) / BLOCK_BYTES,
            ..Buffers::default()
        }));
        ReadAhead(())
    }
}

impl Drop for ReadAhead {
    fn drop(&mut self) {
        CURRENT.set(None);
    }
}

/// Whether the query of this thread has read so many scattered pages that it should rather scan.
pub fn should_scan() -> bool {
    CURRENT.with_borrow(|current| current.as_ref().is_some_and(|buffers| buffers.should_scan))
}

/// Identifies an open database file and its current snapshot.
#[derive(Clone, Copy, PartialEq, Eq)]
pub struct FileVersion {
    file: u64,
    snapshot: u64,
}

impl FileVersion {
    pub(super) fn of_new_file() -> FileVersion {
        static FILES: AtomicU64 = AtomicU64::new(0);
        let file = FILES.fetch_add(1, Ordering::Relaxed);
        FileVersion { file, snapshot: 0 }
    }

    /// Invalidates the bytes that were read ahead. Must be called before the connection may get
    /// another snapshot.
    pub(super) fn advance(&mut self) {
        self.snapshot += 1;
    }

    /// Reads from a file, through the buffers of this thread if read-ahead is enabled.
    pub fn read(self, below: UnderlyingFile<'_>, buffer: Buffer<'_>, offset: sqlite3_int64) -> Io {
        CURRENT.with_borrow_mut(|buffers| {
            let buffers = buffers.as_mut();
            let length = buffer.length() as usize;
            match buffers.and_then(|buffers| buffers.find(self, below, offset, length)) {
                Some(bytes) => buffer.fill(bytes),
                None => below.read(buffer, offset),
            }
        })
    }
}

#[derive(Default)]
struct Buffers {
    version: Option<FileVersion>,
    last_offset: sqlite3_int64,
    /// The number of reads of the current run.
    run: u32,
    scattered: u32,
    should_scan: bool,
    window: Vec<u8>,
    window_start: sqlite3_int64,
    /// The cached blocks by offset.
    blocks: HashMap<sqlite3_int64, Vec<u8>, RandomState>,
    blocks_max: usize,
}

impl Buffers {
    /// The bytes of a page. `None` if it is to be read as usual, which also reports errors.
    fn find(
        &mut self,
        version: FileVersion,
        below: UnderlyingFile<'_>,
        offset: sqlite3_int64,
        length: usize,
    ) -> Option<&[u8]> {
        if *self.version.get_or_insert(version) != version {
            return None;
        }
        let gap = offset - std::mem::replace(&mut self.last_offset, offset);
        let goes_on = (1..=SCAN_GAP).contains(&gap);
        self.run = if goes_on {
            self.run.saturating_add(1)
        } else {
            0
        };
        let range = |start: sqlite3_int64| {
            let first = usize::try_from(offset - start).ok()?;
            Some(first..first + length)
        };
        let block = offset - offset % BLOCK_BYTES as sqlite3_int64;
        let is_in_window =
            range(self.window_start).is_some_and(|range| range.end <= self.window.len());
        if !is_in_window && self.run >= SCAN_READS && !self.blocks.contains_key(&block) {
            self.window_start = offset;
            self.window.resize(WINDOW_BYTES, 0);
            if below.read(Buffer::of(&mut self.window), offset).is_err() {
                self.window.clear();
                self.run = 0;
            }
        } else if !is_in_window {
            self.count_scattered(below, length);
            return self.block(below, block)?.get(range(block)?);
        }
        self.window.get(range(self.window_start)?)
    }

    fn count_scattered(&mut self, below: UnderlyingFile<'_>, length: usize) {
        self.scattered = self.scattered.saturating_add(1);
        if self.scattered.is_multiple_of(SCATTERED_READS) {
            let bytes = sqlite3_int64::from(self.scattered) * length as sqlite3_int64;
            let is_large_part = |size| bytes * SEARCHED_PART >= size;
            self.should_scan = self.should_scan || below.size().is_ok_and(is_large_part);
        }
    }

    fn block(&mut self, below: UnderlyingFile<'_>, start: sqlite3_int64) -> Option<&Vec<u8>> {
        let has_room = self.blocks.len() < self.blocks_max;
        if self.scattered > SCATTERED_READS && has_room && !self.blocks.contains_key(&start) {
            let mut block = vec![0; BLOCK_BYTES];
            below.read(Buffer::of(&mut block), start).ok()?;
            self.blocks.insert(start, block);
        }
        self.blocks.get(&start)
    }
}
