//! The checksum of pages and of frames, and where SQLite stores it:
//! <https://sqlite.org/fileformat2.html>.

use std::ops::Range;

// SQLite sums the frames of a write-ahead log in the byte order of the machine.
const _: () = assert!(cfg!(target_endian = "little"));

pub(super) const SUM_BYTES: usize = 8;

/// The header of a database, and its byte with the number of reserved bytes.
pub(super) const HEADER_BYTES: usize = 100;
const RESERVED_AT: usize = 20;

/// The header of a write-ahead log. Like the header of a frame, it ends with a salt and a sum.
pub(super) const WAL_HEADER_BYTES: usize = 32;

/// The header of a frame. It begins with the page number and, in a commit, the number of pages.
pub(super) const FRAME_HEADER_BYTES: usize = 24;
pub(super) const FRAME_NUMBERS: Range<usize> = 0..8;
pub(super) const FRAME_COMMIT: Range<usize> = 4..8;
pub(super) const FRAME_SALT: Range<usize> = 8..16;
pub(super) const FRAME_SUM: Range<usize> = 16..24;

/// Two running sums over pairs of words. Each changed word changes the result.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Sum(pub(super) u32, pub(super) u32);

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

    pub(super) fn minus(self, other: Sum) -> Sum {
        Sum(self.0.wrapping_sub(other.0), self.1.wrapping_sub(other.1))
    }

    /// Reads the sum at the end of a page.
    pub(super) fn in_page(page: &[u8]) -> Sum {
        let pair = page.last_chunk().map_or(0, |it| u64::from_le_bytes(*it));
        Sum(pair as u32, (pair >> 32) as u32)
    }

    /// Reads the sum at the end of a header in a write-ahead log.
    pub(super) fn in_header(header: &[u8]) -> Sum {
        let Sum(first, second) = Sum::in_page(header);
        Sum(first.swap_bytes(), second.swap_bytes())
    }

    pub(super) fn for_page(self) -> [u8; SUM_BYTES] {
        (u64::from(self.1) << 32 | u64::from(self.0)).to_le_bytes()
    }

    pub(super) fn for_header(self) -> [u8; SUM_BYTES] {
        (u64::from(self.0) << 32 | u64::from(self.1)).to_be_bytes()
    }
}

/// A page without its checksum.
pub(super) fn content(page: &[u8]) -> &[u8] {
    &page[..page.len() - SUM_BYTES]
}

/// Stores the checksum of a page in its last bytes.
pub fn seal(page: &mut [u8]) {
    let (content, sum) = page.split_at_mut(page.len() - SUM_BYTES);
    sum.copy_from_slice(&Sum::default().over(content).for_page());
}

pub(super) fn is_sealed(page: &[u8]) -> bool {
    Sum::default().over(content(page)) == Sum::in_page(page)
}

pub(super) fn is_page_size(bytes: usize) -> bool {
    bytes.is_power_of_two() && (512..=65_536).contains(&bytes)
}

/// The page size in the header of a database, if it is valid.
pub(super) fn page_bytes(header: &[u8]) -> Option<usize> {
    Some(usize::from(header[16]) << 8 | usize::from(header[17]) << 16)
        .filter(|it| is_page_size(*it))
}

/// Whether a database with this first page has checksums, even if the byte that says so is damaged.
pub(super) fn reserves_sum(first: &[u8]) -> bool {
    usize::from(first[RESERVED_AT]) == SUM_BYTES || {
        let mut restored = first.to_vec();
        restored[RESERVED_AT] = SUM_BYTES as u8;
        is_sealed(&restored)
    }
}
