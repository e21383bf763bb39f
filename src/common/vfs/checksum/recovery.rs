//! Tells damage in a write-ahead log from its end.
//!
//! After a crash, SQLite takes the first frame with a wrong checksum for an unfinished write, and
//! silently drops all transactions from there on.

use std::fs::File;
use std::io::{self, BufReader, Read};
use std::ops::Range;
use std::os::unix::fs::FileExt;
use std::path::Path;

use super::report_correction;
use super::seal::{UNNUMBERED, bind, corrected, corrections, is_sealed};
use super::sum::{
    FRAME_COMMIT, FRAME_HEADER_BYTES, FRAME_NUMBERS, FRAME_SALT, Sum, WAL_HEADER_BYTES,
    is_page_size,
};

/// The smallest unit that a disk writes completely or not at all.
const SECTOR_BYTES: u64 = 512;

const READ_BYTES: usize = 256 << 10;

/// The header of a write-ahead log begins with a magic number, a version and the page size.
const WAL_START: [u8; 8] = [0x37, 0x7f, 0x06, 0x82, 0x00, 0x2d, 0xe2, 0x18];
const WAL_SALT: Range<usize> = 16..24;
const FIRST_FRAME: u64 = WAL_HEADER_BYTES as u64;

/// What SQLite will recover from a write-ahead log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WalState {
    /// All transactions, except perhaps the last.
    Complete,
    /// It drops a transaction after which another was begun. No crash explains that if each commit
    /// was synced.
    Broken,
    /// It drops the whole log, or a transaction that a checkpoint has copied. No crash explains
    /// that, and the database could mix old and new pages.
    Inconsistent,
}

/// Checks the write-ahead log of a database to which nobody is writing, before SQLite recovers it.
/// Corrects a flipped bit in the header, and in each frame.
pub fn prepare_wal(database: &Path) -> io::Result<WalState> {
    let mut path = database.as_os_str().to_owned();
    path.push("-wal");
    let file = match File::options().read(true).write(true).open(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(WalState::Complete),
        opened => opened?,
    };
    let length = file.metadata()?.len();
    if length <= FIRST_FRAME {
        return Ok(WalState::Complete);
    }
    let mut reader = BufReader::with_capacity(READ_BYTES, &file);
    let mut head = vec![0; WAL_HEADER_BYTES];
    reader.read_exact(&mut head)?;
    let wal = |head: &[u8]| Wal {
        database,
        file: &file,
        salt: head[WAL_SALT].to_vec(),
        frame_bytes: FRAME_HEADER_BYTES + integer(&head[WAL_START.len()..]) as usize,
    };
    if !is_wal_header(&head) {
        let is_continued = |header: &[u8]| wal(header).continues(header, FIRST_FRAME);
        let Some(intact) = corrected_header(&head, is_wal_header, is_continued) else {
            // The header is synced before any frame is written, but the file may have grown by then.
            let written = reader
                .bytes()
                .find(|byte| !matches!(byte, Ok(0)))
                .transpose()?;
            return Ok(written.map_or(WalState::Complete, |_| WalState::Inconsistent));
        };
        head = intact;
        wal(&head).write_correction(&head, 0)?;
    }
    wal(&head).check_frames(reader, Sum::in_header(&head), length)
}

struct Wal<'a> {
    database: &'a Path,
    file: &'a File,
    /// Frames with another salt are left from before the log was last restarted.
    salt: Vec<u8>,
    frame_bytes: usize,
}

impl Wal<'_> {
    fn check_frames(
        &self,
        mut reader: impl Read,
        mut before: Sum,
        length: u64,
    ) -> io::Result<WalState> {
        let mut frame = vec![0; self.frame_bytes];
        let mut has_ended = false;
        let mut follows_commit = false;
        let mut state = WalState::Complete;
        let mut dropped = Vec::new();
        let starts = FIRST_FRAME..=length.saturating_sub(self.frame_bytes as u64);
        for offset in starts.step_by(self.frame_bytes) {
            reader.read_exact(&mut frame)?;
            let mut is_valid = self.is_valid(before, &frame);
            if !is_valid
                && !has_ended
                && let Some(intact) = self.corrected_frame(before, &frame, offset)
            {
                self.write_correction(&intact, offset)?;
                (frame, is_valid) = (intact, true);
            }
            if has_ended && follows_commit && is_valid {
                state = WalState::Broken;
            }
            has_ended |= !is_valid;
            let is_commit = frame[FRAME_COMMIT] != [0; 4];
            if is_commit && !has_ended {
                dropped.clear();
            } else if is_valid {
                // A torn frame may still have the checkpointed page from before the restart.
                dropped.push(offset);
            }
            let may_be_torn = offset % SECTOR_BYTES + FRAME_HEADER_BYTES as u64 > SECTOR_BYTES;
            follows_commit = is_commit && (is_valid || !may_be_torn);
            before = Sum::in_header(&frame[..FRAME_HEADER_BYTES]);
        }
        if !dropped.is_empty() && self.has_checkpointed(&dropped)? {
            return Ok(WalState::Inconsistent);
        }
        Ok(state)
    }

    fn is_current(&self, frame: &[u8]) -> bool {
        self.salt == frame[FRAME_SALT]
    }

    fn is_valid(&self, before: Sum, frame: &[u8]) -> bool {
        let (header, page) = frame.split_at(FRAME_HEADER_BYTES);
        self.is_current(frame)
            && before.over(&header[FRAME_NUMBERS]).over(page) == Sum::in_header(header)
    }

    /// Whether the frame at an offset continues the sum at the end of a header.
    fn continues(&self, header: &[u8], offset: u64) -> bool {
        let mut frame = vec![0; self.frame_bytes];
        self.file.read_exact_at(&mut frame, offset).is_ok()
            && self.is_valid(Sum::in_header(header), &frame)
    }

    fn corrected_frame(&self, before: Sum, frame: &[u8], offset: u64) -> Option<Vec<u8>> {
        let (header, page) = frame.split_at(FRAME_HEADER_BYTES);
        let intact = if is_sealed(page, UNNUMBERED) {
            let is_valid = |header: &[u8]| self.is_valid(before, &[header, page].concat());
            let is_continued = |header: &[u8]| self.continues(header, offset + frame.len() as u64);
            [&corrected_header(header, is_valid, is_continued)?[..], page].concat()
        } else if self.is_current(frame) {
            [header, &corrected(page, UNNUMBERED)?[..]].concat()
        } else {
            return None;
        };
        self.is_valid(before, &intact).then_some(intact)
    }

    fn write_correction(&self, intact: &[u8], offset: u64) -> io::Result<()> {
        report_correction(self.database, true, offset);
        self.file.write_all_at(intact, offset)?;
        self.file.sync_data()
    }

    /// Whether the database file has the page of one of these frames, in the same version.
    fn has_checkpointed(&self, frames: &[u64]) -> io::Result<bool> {
        let database = File::open(self.database)?;
        let mut frame = vec![0; self.frame_bytes];
        let mut stored = vec![0; self.frame_bytes - FRAME_HEADER_BYTES];
        for offset in frames {
            self.file.read_exact_at(&mut frame, *offset)?;
            let number = u64::from(integer(&frame)).max(1);
            let page = &mut frame[FRAME_HEADER_BYTES..];
            bind(page, number);
            let start = (number - 1) * page.len() as u64;
            if database.read_exact_at(&mut stored, start).is_ok() && stored == *page {
                return Ok(true);
            }
        }
        Ok(false)
    }
}

/// Corrects one flipped bit. SQLite's sum cannot tell some bits apart, and the next frame decides then.
fn corrected_header(
    header: &[u8],
    is_valid: impl Fn(&[u8]) -> bool,
    is_continued: impl Fn(&[u8]) -> bool,
) -> Option<Vec<u8>> {
    let mut found: Vec<_> = corrections(header, is_valid).collect();
    if found.len() > 1 {
        found.retain(|header| is_continued(header));
    }
    if found.len() == 1 { found.pop() } else { None }
}

fn is_wal_header(head: &[u8]) -> bool {
    head.starts_with(&WAL_START)
        && is_page_size(integer(&head[WAL_START.len()..]) as usize)
        && Sum::default().over(&head[..WAL_SALT.end]) == Sum::in_header(head)
}

/// Reads the integer at the beginning of some bytes.
fn integer(bytes: &[u8]) -> u32 {
    bytes
        .first_chunk()
        .map_or(0, |chunk| u32::from_be_bytes(*chunk))
}
