//! The checksum of the frames of a write-ahead log, and where SQLite stores it:
//! <https://sqlite.org/fileformat2.html>.

use std::ops::Range;

// SQLite sums the frames of a write-ahead log in the byte order of the machine.
const _: () = assert!(cfg!(target_endian = "little"));

pub(super) const SUM_BYTES: usize = 8;

/// The header of a database.
pub(super) const HEADER_BYTES: usize = 100;

/// The header of a write-ahead log. Like the header of a frame, it ends with a salt and a sum.
pub(super) const WAL_HEADER_BYTES: usize = 32;

/// The header of a frame. It begins with the page number and, in a commit, the number of pages.
pub(crate) const FRAME_HEADER_BYTES: usize = 24;
pub(super) const FRAME_NUMBERS: Range<usize> = 0..8;
pub(super) const FRAME_COMMIT: Range<usize> = 4..8;
pub(super) const FRAME_SALT: Range<usize> = 8..16;
pub(super) const FRAME_SUM: Range<usize> = 16..24;

/// Two running sums over pairs of words. Each changed word changes the result.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Sum(u32, u32);

impl Sum {
    /// Continues the sum over a multiple of eight bytes.
    pub(super) fn over(self, bytes: &[u8]) -> Sum {
        let Sum(mut first, mut second) = self;
        for pair in bytes.as_chunks().0 {
            let pair = u64::from_le_bytes(*pair);
            first = first.wrapping_add(pair as u32).wrapping_add(second);
            second = second.wrapping_add((pair >> 32) as u32).wrapping_add(first);
        }
        Sum(first, second)
    }

    /// Reads the sum at the end of a header in a write-ahead log.
    pub(super) fn in_header(header: &[u8]) -> Sum {
        let pair = header
            .last_chunk()
            .map_or(0, |chunk| u64::from_be_bytes(*chunk));
        Sum((pair >> 32) as u32, pair as u32)
    }

    pub(super) fn for_header(self) -> [u8; SUM_BYTES] {
        (u64::from(self.0) << 32 | u64::from(self.1)).to_be_bytes()
    }
}

pub(super) fn is_page_size(bytes: usize) -> bool {
    bytes.is_power_of_two() && (512..=65_536).contains(&bytes)
}

/// The page size in the header of a database, if it is valid.
pub(super) fn page_bytes(header: &[u8]) -> Option<usize> {
    Some(usize::from(header[16]) << 8 | usize::from(header[17]) << 16)
        .filter(|bytes| is_page_size(*bytes))
}
