//! `hashtext`, with which programs turn names into the keys of advisory locks. It is Bob
//! Jenkins's lookup3 with the results of PostgreSQL on little-endian machines.

use pyql_base::error::Result;
use pyql_base::limits::spend;

use super::definition::{Definition, scalar};

#[rustfmt::skip]
pub(super) const TABLES: &[&[Definition]] = &[&[
    scalar!("hashtext", fn(text) -> int4, |text| Ok(i64::from(hash(text.as_bytes(), 0)? as i32))),
    scalar!("hashtextextended", fn(text, int8) -> int8, |text, seed| hash(text.as_bytes(), seed)),
]];

pub(super) const INTEGERS: &[Definition] = &[
    scalar!("hashint2", fn(int2) -> int4, short_hash),
    scalar!("hashint2extended", fn(int2, int8) -> int8, of_integer),
    scalar!("hashint4", fn(int4) -> int4, short_hash),
    scalar!("hashint4extended", fn(int4, int8) -> int8, of_integer),
    scalar!("hashint8", fn(int8) -> int4, short_hash),
    scalar!("hashint8extended", fn(int8, int8) -> int8, of_integer),
];

const INITIAL: u32 = 0x9e37_79b9 + 3_923_095;
const BLOCK_BYTES: usize = 12;

pub(super) fn hash(bytes: &[u8], seed: i64) -> Result<i64> {
    let mut state = [INITIAL.wrapping_add(bytes.len() as u32); 3];
    if seed != 0 {
        state = mix(add(state, [(seed >> 32) as u32, seed as u32, 0]));
    }
    let (blocks, rest) = bytes.as_chunks::<BLOCK_BYTES>();
    for block in blocks {
        spend(BLOCK_BYTES)?;
        state = mix(add(state, words(block)));
    }
    let [first, second, third] = words(rest);
    state = add(state, [first, second, third << 8]);
    for (round, bits) in [14, 11, 25, 16, 4, 14, 24].into_iter().enumerate() {
        let at = (round + 2) % 3;
        let other = state[(round + 1) % 3];
        state[at] = (state[at] ^ other).wrapping_sub(other.rotate_left(bits));
    }
    Ok((i64::from(state[1]) << 32) | i64::from(state[2]))
}

/// Equal integers of all sizes have the same hash.
pub(super) fn of_integer(number: i64, seed: i64) -> Result<i64> {
    let high = (if number < 0 { !number } else { number } >> 32) as u32;
    hash(&(number as u32 ^ high).to_le_bytes(), seed)
}

fn short_hash(number: i64) -> Result<i64> {
    Ok(i64::from(of_integer(number, 0)? as i32))
}

fn words(bytes: &[u8]) -> [u32; 3] {
    let mut words = [0; 3];
    for (at, byte) in bytes.iter().enumerate() {
        words[at / 4] |= u32::from(*byte) << (at % 4 * 8);
    }
    words
}

fn add(state: [u32; 3], words: [u32; 3]) -> [u32; 3] {
    std::array::from_fn(|at| state[at].wrapping_add(words[at]))
}

fn mix(state: [u32; 3]) -> [u32; 3] {
    let round = |[a, b, c]: [u32; 3], bits| {
        [
            b,
            c.wrapping_add(b),
            a.wrapping_sub(c) ^ c.rotate_left(bits),
        ]
    };
    [4, 6, 8, 16, 19, 4].into_iter().fold(state, round)
}
