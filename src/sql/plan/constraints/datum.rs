//! Approximates the bytes in which PostgreSQL stores a value, and their size after compression.
//!
//! Only their number and their repetitions matter here, so flags and the order of bytes are not exact.
//! Sources: `array.h`, `jsonb.h` and `pg_lzcompress.c` of PostgreSQL, and the LZ4 block format.

use std::borrow::Cow;
use std::collections::HashMap;

use pyql_base::error::Result;
use pyql_types::json::{self, Json};
use pyql_types::numeric::Numeric;
use pyql_types::{Array, Type, Value, binary};

/// The size and alignment of the length that precedes a value without a fixed size.
pub(super) const LENGTH_BYTES: usize = 4;

/// The greatest alignment of a value.
const ALIGNMENT_MAX: usize = 8;

/// Each element of a jsonb container has its length in the header, but one in so many its offset.
const OFFSET_STRIDE: usize = 32;

/// The length from which PostgreSQL tries to compress a value in an index.
const COMPRESSED_BYTES_MIN: usize = 507;

/// The shortest repetition that is found.
const MATCH_MIN: usize = 4;

/// pglz gives up if it has found no repetition within this much of its output.
const FIRST_MATCH_BYTES_MAX: usize = 1024;

/// The size and the alignment of a type's values, if all have the same size.
pub(super) fn fixed_size(ty: &Type) -> Option<(usize, usize)> {
    let bytes = usize::try_from(ty.length()).ok()?;
    Some(match ty.by_itself() {
        Type::Uuid => (bytes, 1),
        _ => (bytes, bytes.next_power_of_two().min(ALIGNMENT_MAX)),
    })
}

/// The bytes that follow the length of a value. `None` if its layout is not known here.
pub(super) fn content<'a>(value: &'a Value, ty: &Type) -> Result<Option<Cow<'a, [u8]>>> {
    Ok(match value {
        Value::Text(text) | Value::Citext(text) | Value::AsciiCitext(text) => {
            Some(text.as_bytes().into())
        }
        Value::Bytes(bytes) => Some(Cow::Borrowed(&bytes[..])),
        Value::Numeric(number) => Some(numeric(number).into()),
        Value::Jsonb(text) => Some(jsonb(&json::parse(text)?).into()),
        Value::Array(values) => array(values, values.element_in(ty))?.map(Cow::Owned),
        _ => None,
    })
}

fn align(out: &mut Vec<u8>, alignment: usize) {
    out.resize(out.len().next_multiple_of(alignment), 0);
}

fn put_word(word: usize, out: &mut Vec<u8>) {
    out.extend((word as u32).to_le_bytes());
}

fn put_with_length(content: &[u8], out: &mut Vec<u8>) {
    align(out, LENGTH_BYTES);
    put_word(content.len(), out);
    out.extend(content);
}

/// The protocol has the same digits, after four words where the disk has one.
fn numeric(number: &Numeric) -> Vec<u8> {
    let mut sent = Vec::new();
    binary::send(&Value::Numeric(number.clone()), &Type::NUMERIC, &mut sent);
    sent.split_off(3 * size_of::<u16>())
}

fn array(array: &Array, element: &Type) -> Result<Option<Vec<u8>>> {
    // The header has the length, three more words, the bounds, and a bit for each NULL.
    let mut out = vec![0; (4 + 2 * array.dimensions.len()) * LENGTH_BYTES];
    if array.values.iter().any(Value::is_null) {
        let bits = |values: &[Value]| {
            let each = values.iter().map(|value| u8::from(!value.is_null()));
            each.fold(0, |byte, bit| byte << 1 | bit)
        };
        out.extend(array.values.chunks(8).map(bits));
    }
    align(&mut out, ALIGNMENT_MAX);

    for value in array.values.iter().filter(|value| !value.is_null()) {
        if let Some((bytes, alignment)) = fixed_size(element) {
            let end = out.len() + bytes;
            binary::send(value, element.by_itself(), &mut out);
            out.resize(end.next_multiple_of(alignment), 0);
        } else if let Some(content) = content(value, element)? {
            put_with_length(&content, &mut out);
            align(&mut out, LENGTH_BYTES);
        } else {
            return Ok(None);
        }
    }
    Ok(Some(out.split_off(LENGTH_BYTES)))
}

fn jsonb(value: &Json) -> Vec<u8> {
    let mut out = Vec::new();
    if value.is_container() {
        put_json(value, &mut out);
    } else {
        put_container(&[], [value].into_iter(), &mut out);
    }
    out
}

fn put_json(value: &Json, out: &mut Vec<u8>) {
    match value {
        Json::Null | Json::Bool(_) => {}
        Json::String(text) => out.extend(text.as_bytes()),
        Json::Number(number) => put_with_length(&numeric(number), out),
        Json::Array(elements) => put_container(&[], elements.iter(), out),
        Json::Object(pairs) => {
            let keys = pairs.iter().map(|(key, _)| Json::String(key.clone()));
            let keys: Vec<_> = keys.collect();
            put_container(&keys, pairs.iter().map(|(_, value)| value), out);
        }
    }
}

/// A container has a word for each of its keys and values, and then their bytes.
fn put_container<'a>(
    keys: &'a [Json],
    values: impl ExactSizeIterator<Item = &'a Json>,
    out: &mut Vec<u8>,
) {
    align(out, LENGTH_BYTES);
    put_word(values.len(), out);
    let header = out.len();
    let data = header + (keys.len() + values.len()) * LENGTH_BYTES;
    out.resize(data, 0);
    for (number, child) in keys.iter().chain(values).enumerate() {
        let start = if number.is_multiple_of(OFFSET_STRIDE) {
            data
        } else {
            out.len()
        };
        put_json(child, out);
        let kind: u32 = match child {
            Json::String(_) => 0,
            Json::Number(_) => 1,
            Json::Bool(false) => 2,
            Json::Bool(true) => 3,
            Json::Null => 4,
            Json::Array(_) | Json::Object(_) => 5,
        };
        let word = kind << 28 | (out.len() - start) as u32;
        out[header + number * LENGTH_BYTES..][..LENGTH_BYTES].copy_from_slice(&word.to_le_bytes());
    }
}

/// A method by which PostgreSQL compresses values.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum Compression {
    Pglz,
    Lz4,
}

impl Compression {
    /// About the size of compressed bytes. `None` if PostgreSQL would leave them as they are, or
    /// they would take more than `bytes_max`.
    pub(super) fn size_of(self, bytes: &[u8], bytes_max: usize) -> Option<usize> {
        if bytes.len() < COMPRESSED_BYTES_MIN {
            return None;
        }
        // pglz must save a quarter.
        let (wanted, match_max, distance_max) = match self {
            Compression::Pglz => (bytes.len() / 4 * 3, 273, 4094),
            Compression::Lz4 => (bytes.len() - 2 * LENGTH_BYTES, 255 * bytes_max, 65_535),
        };
        let bits_max = 8 * bytes_max.min(wanted);
        let start = |at: usize| bytes.get(at..at + MATCH_MIN);
        let mut latest: HashMap<&[u8], usize> = HashMap::new();
        let mut bits = 0;
        let mut at = 0;
        let mut has_match = false;
        while at < bytes.len() && bits < bits_max {
            if self == Compression::Pglz && !has_match && bits >= 8 * FIRST_MATCH_BYTES_MAX {
                return None;
            }
            let earlier = start(at).and_then(|start| latest.get(start).copied());
            let near = earlier.filter(|earlier| at - earlier <= distance_max);
            let length = near.map_or(1, |earlier| {
                let pairs = bytes[at..].iter().zip(&bytes[earlier..]).take(match_max);
                pairs.take_while(|(byte, other)| byte == other).count()
            });
            has_match |= length > 1;
            bits += self.bits_for(length);
            latest.extend((at..at + length).filter_map(|from| Some((start(from)?, from))));
            at += length;
        }
        (bits < bits_max).then(|| bits.div_ceil(8))
    }

    /// The bits for a repetition of this length, or for a single byte.
    fn bits_for(self, length: usize) -> usize {
        match (self, length) {
            // One more bit tells a byte from a repetition, or pays for the length of a run of bytes.
            (_, 1) => 9,
            (Compression::Pglz, ..=17) => 17,
            (Compression::Pglz, _) => 25,
            (Compression::Lz4, _) => 24 + 8 * length.saturating_sub(18).div_ceil(255),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn value_that_repeats_itself_only_late_is_not_compressed() {
        let value = |unique: usize| {
            let pairs = (256..u16::MAX).flat_map(u16::to_be_bytes);
            let all: Vec<u8> = pairs.take(unique).chain([7; 5000]).collect();
            Compression::Pglz.size_of(&all, 2704)
        };
        assert!(value(500).is_some());
        assert!(value(1000).is_none());
    }
}
