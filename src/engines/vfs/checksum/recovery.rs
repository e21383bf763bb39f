//! Tells damage in a write-ahead log from its end.
//!
//! After a crash, SQLite takes the first frame with a wrong checksum for an unfinished write, and
//! silently drops all transactions from there on.

use std::fs::File;
use std::io::{self, BufReader, Read};
use std::os::unix::fs::FileExt;
use std::path::Path;

use super::sum::{
    FRAME_COMMIT, FRAME_HEADER_BYTES, FRAME_NUMBERS, FRAME_SALT, SUM_BYTES, Sum, WAL_HEADER_BYTES,
    content, is_page_size, is_sealed,
};

/// The smallest unit that a disk writes completely or not at all.
const SECTOR_BYTES: u64 = 512;

const READ_BYTES: usize = 256 << 10;

/// What SQLite will recover from a write-ahead log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WalState {
    /// All transactions, except perhaps the last.
    Complete,
    /// It drops a transaction after which another was begun. No crash explains that if each commit
    /// was synced.
    Broken,
}

/// Checks the write-ahead log of a database to which nobody is writing, before SQLite recovers it.
///
/// A frame with a flipped bit in its page is made valid again, with a page that stays damaged. Only
/// that page is lost then, and not even that if a later frame replaces it.
pub fn prepare_wal(database: &Path) -> io::Result<WalState> {
    let mut path = database.as_os_str().to_owned();
    path.push("-wal");
    let file = match File::options().read(true).write(true).open(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(WalState::Complete),
        opened => opened?,
    };
    let length = file.metadata()?.len();
    if length <= WAL_HEADER_BYTES as u64 {
        return Ok(WalState::Complete);
    }
    let mut reader = BufReader::with_capacity(READ_BYTES, &file);
    let mut head = [0; WAL_HEADER_BYTES];
    reader.read_exact(&mut head)?;
    let page_bytes = u32::from_be_bytes([head[8], head[9], head[10], head[11]]) as usize;
    let (salt, mut before) = (&head[16..24], Sum::in_header(&head));
    if !is_page_size(page_bytes) || Sum::default().over(content(&head)) != before {
        // The header is synced before any frame is written, but the file may have grown by then.
        let written = reader.bytes().find(|it| !matches!(it, Ok(0))).transpose()?;
        return Ok(written.map_or(WalState::Complete, |_| WalState::Broken));
    }
    let mut frame = vec![0; FRAME_HEADER_BYTES + page_bytes];
    let starts = WAL_HEADER_BYTES as u64..=length.saturating_sub(frame.len() as u64);
    let (mut has_ended, mut follows_commit) = (false, false);
    for offset in starts.step_by(frame.len()) {
        reader.read_exact(&mut frame)?;
        let (header, page) = frame.split_at_mut(FRAME_HEADER_BYTES);
        let (start, stored) = (before.over(&header[FRAME_NUMBERS]), Sum::in_header(header));
        let is_current = header[FRAME_SALT] == *salt;
        let mut is_valid = is_current && start.over(page) == stored;
        if is_current && !is_valid && !has_ended && has_one_wrong_word(start, page, stored) {
            tracing::error!(path = %database.display(), offset, "a page in a write-ahead log has a wrong checksum: check the disk");
            fill_to_match(start, page, stored);
            file.write_all_at(page, offset + FRAME_HEADER_BYTES as u64)?;
            file.sync_data()?;
            is_valid = true;
        }
        if has_ended && follows_commit && is_valid {
            return Ok(WalState::Broken);
        }
        has_ended |= !is_valid;
        let may_be_torn = offset % SECTOR_BYTES + FRAME_HEADER_BYTES as u64 > SECTOR_BYTES;
        follows_commit = header[FRAME_COMMIT] != [0; 4] && (is_valid || !may_be_torn);
        before = stored;
    }
    Ok(WalState::Complete)
}

/// Whether the checksums of a page and of its frame agree that one word of the content has changed.
/// Both ends of the frame were written then, so it is not torn.
fn has_one_wrong_word(start: Sum, page: &[u8], stored: Sum) -> bool {
    let (content, seal) = page.split_at(page.len() - SUM_BYTES);
    // The sums are linear, so a change has the same effect on both.
    let error = Sum::default().over(content).minus(Sum::in_page(page));
    let step_back = |&Sum(first, second): &Sum| {
        let second = second.wrapping_sub(first);
        Some(Sum(first.wrapping_sub(second), second))
    };
    // Right after its pair, a wrong word has changed both sums alike, or only the second.
    start.over(content).minus(error).over(seal) == stored
        && std::iter::successors(Some(error), step_back)
            .take(content.len() / SUM_BYTES)
            .any(|Sum(first, second)| first == second || first == 0)
}

/// Replaces a page by bytes with which its frame has the stored checksum, but which are not sealed.
fn fill_to_match(start: Sum, page: &mut [u8], stored: Sum) {
    for filler in [0xff, 0xfe] {
        let (content, end) = page.split_at_mut(page.len() - SUM_BYTES);
        content.fill(filler);
        let sum = start.over(content);
        end.copy_from_slice(&stored.minus(sum).minus(Sum(sum.1, stored.0)).for_page());
        if !is_sealed(page) {
            return;
        }
    }
}
