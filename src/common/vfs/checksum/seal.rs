//! The last eight bytes of a page: three for its version, and five for its checksum.
//!
//! The version tells two writes of the same content apart. The checksum is XXH3, combined with the
//! page's number once the page is in the database file. A read from the write-ahead log does not
//! know that number, and neither does a checkpoint by another program.

use std::cell::Cell;
use std::hash::{BuildHasher, RandomState};

use xxhash_rust::xxh3::xxh3_64;

pub(super) const SEAL_BYTES: usize = 8;
const CHECKSUM_BYTES: usize = 5;
const CHECKSUM_MASK: u64 = u64::MAX << (8 * (SEAL_BYTES - CHECKSUM_BYTES));

/// The byte of a database's header with the number of reserved bytes.
const RESERVED_AT: usize = 20;

/// Stands for the number of a page in the write-ahead log.
pub(super) const UNNUMBERED: u64 = 0;

thread_local! {
    static VERSION: Cell<u64> = Cell::new(RandomState::new().hash_one(0));
}

/// Gives a page a new version and its checksum.
pub fn seal(page: &mut [u8]) {
    VERSION.set(VERSION.get().wrapping_add(1));
    toggle(page, stored(page) ^ VERSION.get());
    toggle(page, mismatch(page));
}

/// Makes a sealed page valid only under this number. A damaged page stays damaged.
pub(super) fn bind(page: &mut [u8], number: u64) {
    toggle(page, spread(number));
}

pub(super) fn is_sealed(page: &[u8], number: u64) -> bool {
    [0, spread(number)].contains(&mismatch(page))
}

/// The number of the page at an offset of a database file.
pub(super) fn number_at(offset: u64, page: &[u8]) -> u64 {
    offset / page.len() as u64 + 1
}

/// Whether a database with this first page has checksums, even if the byte that says so is damaged.
pub(super) fn reserves_seal(first: &[u8]) -> bool {
    usize::from(first[RESERVED_AT]) == SEAL_BYTES || {
        let mut restored = first.to_vec();
        restored[RESERVED_AT] = SEAL_BYTES as u8;
        is_sealed(&restored, 1)
    }
}

/// Returns the intact page if only one bit is flipped. Hashes the page once for each bit.
pub(super) fn corrected(page: &[u8], number: u64) -> Option<Vec<u8>> {
    corrections(page, |candidate| is_sealed(candidate, number)).next()
}

/// The valid variants of some bytes that differ from them in one bit.
pub(super) fn corrections(
    bytes: &[u8],
    is_valid: impl Fn(&[u8]) -> bool,
) -> impl Iterator<Item = Vec<u8>> {
    let mut variant = bytes.to_vec();
    (0..bytes.len() * 8).filter_map(move |bit| {
        variant[bit / 8] ^= 1 << (bit % 8);
        let found = is_valid(&variant).then(|| variant.clone());
        variant[bit / 8] ^= 1 << (bit % 8);
        found
    })
}

/// The bits in which the stored checksum differs from the hash of the page.
fn mismatch(page: &[u8]) -> u64 {
    (xxh3_64(&page[..page.len() - CHECKSUM_BYTES]) ^ stored(page)) & CHECKSUM_MASK
}

/// Multiplicative hashing, so that a page in the wrong place does not look like one flipped bit.
fn spread(number: u64) -> u64 {
    number.wrapping_mul(0x9e37_79b9_7f4a_7c15) & CHECKSUM_MASK
}

fn stored(page: &[u8]) -> u64 {
    page.last_chunk()
        .map_or(0, |chunk| u64::from_le_bytes(*chunk))
}

fn toggle(page: &mut [u8], bits: u64) {
    if let Some(end) = page.last_chunk_mut() {
        *end = (u64::from_le_bytes(*end) ^ bits).to_le_bytes();
    }
}
