//! Chunks: the parts of a transaction that is too large for one log entry.
//!
//! A chunk has no effect until the last entry of its transaction names it,
//! together with the number of its changes that apply: ROLLBACK TO may have
//! undone the last ones. Its writes are stored in the canonical encoding, after
//! a version byte of their own.
//!
//! Not handled: point updates and deletes, which are never large.

use pyql_base::error::{Error, Result, SqlState};
use pyql_macros::Msgpack;
use serde::{Deserialize, Serialize};

use super::id::{Index, TableId};
use super::write::{RowChange, RowHash, Write};
use super::{Row, Value, encode};

/// The version of the format that [`pack`] writes.
const VERSION: u8 = 1;

/// The first byte of a [compressed](compress) chunk. Its former length and a zstd frame follow.
const COMPRESSED: u8 = 2;

/// A level of zstd that takes less time than the logs would for the saved bytes.
const COMPRESSION_LEVEL: i32 = 1;

/// Larger chunks are not compressed, so the limits on the size of an entry still bound a row.
const COMPRESSED_BYTES_MAX: usize = 4 << 20;

/// A reference to a chunk, as the last entry of the transaction holds it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, Msgpack)]
pub struct ChunkRef {
    /// The log entry that holds the chunk.
    pub index: Index,
    /// The number of its changes that apply, counted from the first.
    pub changes: u64,
}

/// The chunks of one transaction, read one at a time to save memory. Each may
/// be read repeatedly.
pub trait ChunkReader: Send + Sync {
    /// The number of chunks.
    fn count(&self) -> usize;

    /// The entries of the chunks, or none if they are not read from the log.
    fn entries(&self) -> &[ChunkRef] {
        &[]
    }

    /// Returns the writes of a chunk that apply.
    fn read(&self, position: usize) -> Result<Vec<Write>, String>;
}

mod tag {
    pub(super) const INSERT: u8 = 1;
    pub(super) const ROWS: u8 = 2;
    pub(super) const TRUNCATE: u8 = 3;
    pub(super) const END_OF_STATEMENT: u8 = 4;
}

mod present {
    pub(super) const BEFORE: u8 = 1;
    pub(super) const AFTER: u8 = 2;
}

/// Returns the number of changes in a list of writes.
pub fn changes(writes: &[Write]) -> u64 {
    let count = |write: &Write| match write {
        Write::Insert { rows, .. } => rows.len() as u64,
        Write::Rows { changes, .. } => changes.len() as u64,
        _ => 1,
    };
    writes.iter().map(count).sum()
}

/// Encodes writes as a chunk.
pub fn pack(writes: &[Write]) -> Result<Vec<u8>> {
    let mut out = vec![VERSION];
    for write in writes {
        match write {
            Write::Insert { table, rows } => {
                head(tag::INSERT, *table, rows.len(), &mut out);
                rows.iter()
                    .for_each(|row| encode::encode_row(row, &mut out));
            }
            Write::Rows { table, changes } => {
                head(tag::ROWS, *table, changes.len(), &mut out);
                changes
                    .iter()
                    .for_each(|change| put_change(change, &mut out));
            }
            Write::Truncate { tables } => {
                out.push(tag::TRUNCATE);
                put_count(tables.len(), &mut out);
                for table in tables {
                    out.extend_from_slice(&table.0.to_be_bytes());
                }
            }
            Write::EndOfStatement => out.push(tag::END_OF_STATEMENT),
            Write::Update { .. } | Write::Delete { .. } => {
                return Err(Error::internal(
                    "a chunk cannot hold a point update or delete",
                ));
            }
        }
    }
    Ok(out)
}

/// Compresses a packed chunk if that saves a quarter of its bytes.
pub fn compress(packed: Vec<u8>) -> Vec<u8> {
    if packed.len() > COMPRESSED_BYTES_MAX {
        return packed;
    }
    match zstd::bulk::compress(&packed, COMPRESSION_LEVEL) {
        Ok(frame) if frame.len() < packed.len() / 4 * 3 => {
            let mut out = vec![COMPRESSED];
            put_count(packed.len(), &mut out);
            out.extend(frame);
            out
        }
        _ => packed,
    }
}

fn decompress(mut input: &[u8]) -> Result<Vec<u8>> {
    let length = COMPRESSED_BYTES_MAX.min(take_count(&mut input)? as usize);
    zstd::bulk::decompress(input, length).map_err(|error| corrupt(&error.to_string()))
}

/// Decodes the first `changes` changes of a chunk.
pub fn unpack(bytes: &[u8], changes: u64) -> Result<Vec<Write>> {
    let plain = bytes
        .strip_prefix(&[COMPRESSED])
        .map(decompress)
        .transpose()?;
    let mut input = plain.as_deref().unwrap_or(bytes);
    if take_byte(&mut input)? != VERSION {
        return Err(corrupt("unknown version"));
    }
    let mut left = changes;
    let mut writes = Vec::new();
    while left > 0 {
        let tag = take_byte(&mut input)?;
        let write = match tag {
            tag::INSERT => {
                let (table, count) = take_head(&mut input)?;
                let rows = take_up_to(&mut input, count, &mut left, encode::take_row)?;
                Write::Insert { table, rows }
            }
            tag::ROWS => {
                let (table, count) = take_head(&mut input)?;
                let changes = take_up_to(&mut input, count, &mut left, take_change)?;
                Write::Rows { table, changes }
            }
            tag::TRUNCATE => {
                left -= 1;
                let count = take_count(&mut input)?;
                let tables = (0..count).map(|_| take_table(&mut input));
                Write::Truncate {
                    tables: tables.collect::<Result<_>>()?,
                }
            }
            tag::END_OF_STATEMENT => {
                left -= 1;
                Write::EndOfStatement
            }
            _ => return Err(corrupt("unknown write")),
        };
        writes.push(write);
    }
    Ok(writes)
}

fn head(tag: u8, table: TableId, count: usize, out: &mut Vec<u8>) {
    out.push(tag);
    out.extend_from_slice(&table.0.to_be_bytes());
    put_count(count, out);
}

fn take_head(input: &mut &[u8]) -> Result<(TableId, u64)> {
    Ok((take_table(input)?, take_count(input)?))
}

fn put_change(change: &RowChange, out: &mut Vec<u8>) {
    let before = change.before.map_or(0, |_| present::BEFORE);
    let after = change.after.as_ref().map_or(0, |_| present::AFTER);
    out.push(before | after);
    encode::encode_row(&change.key, out);
    if let Some(RowHash(hash)) = change.before {
        out.extend_from_slice(&hash.to_be_bytes());
    }
    if let Some(row) = &change.after {
        encode::encode_row(row, out);
    }
}

fn take_change(input: &mut &[u8]) -> Result<RowChange> {
    let present = take_byte(input)?;
    if present & !(present::BEFORE | present::AFTER) != 0 {
        return Err(corrupt("unknown change"));
    }
    let key: Vec<Value> = encode::take_row(input)?;
    let before = match present & present::BEFORE {
        0 => None,
        _ => Some(RowHash(u128::from_be_bytes(take_fixed(input)?))),
    };
    let after: Option<Row> = match present & present::AFTER {
        0 => None,
        _ => Some(encode::take_row(input)?),
    };
    Ok(RowChange { key, before, after })
}

/// Reads `count` items, but at most `left`, which it reduces by their number.
fn take_up_to<T>(
    input: &mut &[u8],
    count: u64,
    left: &mut u64,
    take: impl Fn(&mut &[u8]) -> Result<T>,
) -> Result<Vec<T>> {
    let wanted = count.min(*left);
    *left -= wanted;
    (0..wanted).map(|_| take(input)).collect()
}

fn put_count(count: usize, out: &mut Vec<u8>) {
    // A chunk has far fewer items than four bytes can count.
    out.extend_from_slice(&(count as u32).to_be_bytes());
}

fn take_count(input: &mut &[u8]) -> Result<u64> {
    Ok(u64::from(u32::from_be_bytes(take_fixed(input)?)))
}

fn take_table(input: &mut &[u8]) -> Result<TableId> {
    Ok(TableId(u32::from_be_bytes(take_fixed(input)?)))
}

fn take_byte(input: &mut &[u8]) -> Result<u8> {
    take_fixed::<1>(input).map(|[byte]| byte)
}

fn take_fixed<const N: usize>(input: &mut &[u8]) -> Result<[u8; N]> {
    let (bytes, rest) = input
        .split_first_chunk::<N>()
        .ok_or_else(|| corrupt("too short"))?;
    *input = rest;
    Ok(*bytes)
}

fn corrupt(what: &str) -> Error {
    Error::new(
        SqlState::DATA_CORRUPTED,
        format!("invalid chunk of a transaction: {what}"),
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    fn writes() -> Vec<Write> {
        let row = |n: i64| vec![Value::Int(n), Value::text("x"), Value::Null];
        let change = |n, before: Option<u128>, after: Option<Row>| RowChange {
            key: vec![Value::Int(n)],
            before: before.map(RowHash),
            after,
        };
        vec![
            Write::Truncate {
                tables: vec![TableId(7), TableId(8)],
            },
            Write::Insert {
                table: TableId(7),
                rows: vec![row(1), row(2), row(3)],
            },
            Write::EndOfStatement,
            Write::Rows {
                table: TableId(8),
                changes: vec![
                    change(1, Some(5), None),
                    change(2, Some(6), Some(row(2))),
                    change(3, None, Some(row(3))),
                ],
            },
        ]
    }

    #[test]
    fn unpack_returns_the_requested_number_of_changes() {
        let writes = writes();
        let bytes = pack(&writes).unwrap();
        assert_eq!(changes(&writes), 8);
        assert_eq!(unpack(&bytes, 8).unwrap(), writes);
        for count in 0..8 {
            let some = unpack(&bytes, count).unwrap();
            assert_eq!(changes(&some), count);
        }
        let Write::Insert { rows, .. } = &unpack(&bytes, 3).unwrap()[1] else {
            panic!("the second write is an insert");
        };
        assert_eq!(rows.len(), 2);
        assert!(unpack(&bytes, 9).is_err(), "the chunk has only 8 changes");
    }

    #[test]
    fn compressed_chunks_are_unpacked_only_if_complete() {
        let writes = [writes(), writes(), writes()].concat();
        let bytes = compress(pack(&writes).unwrap());
        assert_eq!(bytes[0], COMPRESSED);
        assert_eq!(unpack(&bytes, 24).unwrap(), writes);
        assert!((0..bytes.len()).all(|end| unpack(&bytes[..end], 24).is_err()));
    }

    #[test]
    fn damaged_bytes_are_refused() {
        let bytes = pack(&writes()).unwrap();
        for end in 0..bytes.len() {
            assert!(unpack(&bytes[..end], 8).is_err(), "{end}");
        }
        let mut newer = bytes;
        newer[0] = COMPRESSED + 1;
        assert!(unpack(&newer, 8).is_err());
    }
}
