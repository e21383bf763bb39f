//! The functions, operators and aggregates of bit and varbit.

use std::iter::repeat_n;

use pyql_base::error::{Error, Result, SqlState};
use pyql_base::limits::{check_value, spend};
use pyql_types::Value;
use pyql_types::packed::Kind;
use pyql_types::packed::bits::Bits;

use super::arguments::int;
use super::definition::{Definition, aggregate, scalar};
use super::{Intrinsic, reduce};

#[rustfmt::skip]
pub(super) const TABLES: &[&[Definition]] = &[&[
    scalar!("bitand", fn(bit, bit) -> bit, and).operator("&"),
    scalar!("bitor", fn(bit, bit) -> bit, or).operator("|"),
    scalar!("bitxor", fn(bit, bit) -> bit, xor).operator("#"),
    aggregate!("bit_and", fn(bit) -> bit, |_| reduce::by(and)),
    aggregate!("bit_or", fn(bit) -> bit, |_| reduce::by(or)),
    aggregate!("bit_xor", fn(bit) -> bit, |_| reduce::by(xor)),
    scalar!("bitnot", fn(bit) -> bit, |bits| {
        let bits = Bits::of(bits);
        value(bits.length(), bits.iter().map(|bit| !bit))
    }).operator("~"),
    scalar!("bitshiftleft", fn(bit, int4) -> bit, shifted).operator("<<"),
    scalar!("bitshiftright", fn(bit, int4) -> bit, |bits, count| shifted(bits, -count))
        .operator(">>"),
    scalar!("bitcat", fn(varbit, varbit) -> varbit, |left, right| {
        let a = Bits::of(left);
        let b = Bits::of(right);
        Ok(Bits::new(a.length() + b.length(), a.iter().chain(b.iter()))?.pack(Kind::Varbit))
    }).operator("||"),
    scalar!("length", fn(bit) -> int4, length).intrinsic(Intrinsic::CharLength),
    scalar!("bit_length", fn(bit) -> int4, length),
    scalar!("octet_length", fn(bit) -> int4, |bits| Ok(Bits::of(bits).length().div_ceil(8) as i64))
        .intrinsic(Intrinsic::OctetLength),
    scalar!("bit_count", fn(bit) -> int8, |bits| {
        Ok(listed(bits)?.iter().filter(|bit| **bit).count() as i64)
    }),
    scalar!("substring", fn(bit, int4, optional<int4>) -> bit, substring)
        .intrinsic(Intrinsic::Substring),
    scalar!("overlay", fn(bit, bit, int4, optional<raw<int4>>) -> bit, overlay),
    scalar!("position", fn(bit, bit) -> int4, position),
    scalar!("get_bit", fn(bit, int4) -> int4, |bits, position| {
        let bits = listed(bits)?;
        Ok(i64::from(bits[index(&bits, position)?]))
    }),
    scalar!("set_bit", fn(bit, int4, int4) -> bit, set_bit),
]];

fn value(length: usize, bits: impl Iterator<Item = bool>) -> Result<Value> {
    Ok(Bits::new(length, bits)?.pack(Kind::Bit))
}

fn listed(value: &Value) -> Result<Vec<bool>> {
    let bits = Bits::of(value);
    check_value(bits.length())?;
    Ok(bits.iter().collect())
}

fn length(bits: &Value) -> Result<i64> {
    Ok(Bits::of(bits).length() as i64)
}

fn and(left: &Value, right: &Value) -> Result<Value> {
    bitwise(left, right, "AND", |a, b| a & b)
}

fn or(left: &Value, right: &Value) -> Result<Value> {
    bitwise(left, right, "OR", |a, b| a | b)
}

fn xor(left: &Value, right: &Value) -> Result<Value> {
    bitwise(left, right, "XOR", |a, b| a ^ b)
}

fn bitwise(left: &Value, right: &Value, name: &str, join: fn(bool, bool) -> bool) -> Result<Value> {
    let a = Bits::of(left);
    let b = Bits::of(right);
    if a.length() != b.length() {
        let message = format!("cannot {name} bit strings of different sizes");
        return Err(Error::new(SqlState::STRING_DATA_LENGTH_MISMATCH, message));
    }
    value(a.length(), a.iter().zip(b.iter()).map(|(a, b)| join(a, b)))
}

fn shifted(bits: &Value, left: i64) -> Result<Value> {
    let bits = Bits::of(bits);
    let zeros = repeat_n(false, (-left).max(0) as usize);
    value(
        bits.length(),
        zeros.chain(bits.iter().skip(left.max(0) as usize)),
    )
}

/// The bits from a position up to another, which both count from 1 and may be outside.
fn between(bits: &[bool], from: i64, to: i64) -> &[bool] {
    let offset = |position: i64| (position - 1).clamp(0, bits.len() as i64) as usize;
    bits.get(offset(from)..offset(to)).unwrap_or_default()
}

fn substring(bits: &Value, from: i64, length: Option<i64>) -> Result<Value> {
    let bits = listed(bits)?;
    let part = match length {
        Some(..0) => return Err(negative_length()),
        count => between(&bits, from, count.map_or(i64::MAX, |count| from + count)),
    };
    value(part.len(), part.iter().copied())
}

fn overlay(old: &Value, new: &Value, from: i64, count: Option<&Value>) -> Result<Value> {
    let old = listed(old)?;
    let new = listed(new)?;
    if from < 1 {
        return Err(negative_length());
    }
    let count = count.map_or(Ok(new.len() as i64), int)?;
    let all = [
        between(&old, 1, from),
        &new,
        between(&old, from + count, i64::MAX),
    ]
    .concat();
    value(all.len(), all.into_iter())
}

fn position(bits: &Value, wanted: &Value) -> Result<i64> {
    let bits = listed(bits)?;
    let wanted = listed(wanted)?;
    for start in 0..bits.len() {
        spend(1 + wanted.len() / 16)?;
        if bits[start..].starts_with(&wanted) {
            return Ok(start as i64 + 1);
        }
    }
    Ok(0)
}

fn set_bit(bits: &Value, position: i64, bit: i64) -> Result<Value> {
    let mut bits = listed(bits)?;
    let offset = index(&bits, position)?;
    bits[offset] = match bit {
        new @ (0 | 1) => new == 1,
        _ => {
            return Err(Error::new(
                SqlState::INVALID_PARAMETER_VALUE,
                "new bit must be 0 or 1",
            ));
        }
    };
    value(bits.len(), bits.into_iter())
}

fn index(bits: &[bool], number: i64) -> Result<usize> {
    let last = bits.len() as i64 - 1;
    (0..=last)
        .contains(&number)
        .then_some(number as usize)
        .ok_or_else(|| {
            let message = format!("bit index {number} out of valid range (0..{last})");
            Error::new(SqlState::ARRAY_SUBSCRIPT_ERROR, message)
        })
}

fn negative_length() -> Error {
    Error::new(
        SqlState::SUBSTRING_ERROR,
        "negative substring length not allowed",
    )
}
