//! The functions, operators and aggregates of bit and varbit.

use std::iter::repeat_n;

use pyql_base::error::{Error, Result, SqlState};
use pyql_base::limits::{check_value, spend};
use pyql_types::Value;
use pyql_types::packed::Kind;
use pyql_types::packed::bits::Bits;

use super::arguments::int;
use super::definition::{Definition, aggregate, scalar};
use super::{Call, Intrinsic, reduce};

pub(super) const TABLES: &[&[Definition]] = &[&[
    scalar("bitand", "bit bit -> bit", |_, a| and(a)).operator("&"),
    scalar("bitor", "bit bit -> bit", |_, a| or(a)).operator("|"),
    scalar("bitxor", "bit bit -> bit", |_, a| xor(a)).operator("#"),
    aggregate("bit_and", "bit -> bit", |_| reduce::by(and)),
    aggregate("bit_or", "bit -> bit", |_| reduce::by(or)),
    aggregate("bit_xor", "bit -> bit", |_| reduce::by(xor)),
    scalar("bitnot", "bit -> bit", |_, a| {
        let bits = Bits::of(&a[0]);
        value(bits.length(), bits.iter().map(|it| !it))
    })
    .operator("~"),
    scalar("bitshiftleft", "bit int4 -> bit", |_, a| {
        shifted(&a[0], int(&a[1])?)
    })
    .operator("<<"),
    scalar("bitshiftright", "bit int4 -> bit", |_, a| {
        shifted(&a[0], -int(&a[1])?)
    })
    .operator(">>"),
    scalar("bitcat", "varbit varbit -> varbit", |_, a| {
        let (a, b) = (Bits::of(&a[0]), Bits::of(&a[1]));
        Ok(Bits::new(a.length() + b.length(), a.iter().chain(b.iter()))?.pack(Kind::Varbit))
    })
    .operator("||"),
    scalar("length", "bit -> int4", length).intrinsic(Intrinsic::CharLength),
    scalar("bit_length", "bit -> int4", length),
    scalar("octet_length", "bit -> int4", |_, a| {
        Ok(Value::Int(Bits::of(&a[0]).length().div_ceil(8) as i64))
    })
    .intrinsic(Intrinsic::OctetLength),
    scalar("bit_count", "bit -> int8", |_, a| {
        Ok(Value::Int(
            listed(&a[0])?.iter().filter(|it| **it).count() as i64
        ))
    }),
    scalar("substring", "bit int4 -> bit", substring).intrinsic(Intrinsic::Substring),
    scalar("substring", "bit int4 int4 -> bit", substring).intrinsic(Intrinsic::Substring),
    scalar("overlay", "bit bit int4 -> bit", overlay),
    scalar("overlay", "bit bit int4 int4 -> bit", overlay),
    scalar("position", "bit bit -> int4", position),
    scalar("get_bit", "bit int4 -> int4", |_, a| {
        let bits = listed(&a[0])?;
        Ok(Value::Int(bits[index(&bits, &a[1])?].into()))
    }),
    scalar("set_bit", "bit int4 int4 -> bit", set_bit),
]];

fn value(length: usize, bits: impl Iterator<Item = bool>) -> Result<Value> {
    Ok(Bits::new(length, bits)?.pack(Kind::Bit))
}

fn listed(value: &Value) -> Result<Vec<bool>> {
    let bits = Bits::of(value);
    check_value(bits.length())?;
    Ok(bits.iter().collect())
}

fn length(_: &Call<'_>, arguments: &[Value]) -> Result<Value> {
    Ok(Value::Int(Bits::of(&arguments[0]).length() as i64))
}

fn and(arguments: &[Value]) -> Result<Value> {
    bitwise(arguments, "AND", |a, b| a & b)
}

fn or(arguments: &[Value]) -> Result<Value> {
    bitwise(arguments, "OR", |a, b| a | b)
}

fn xor(arguments: &[Value]) -> Result<Value> {
    bitwise(arguments, "XOR", |a, b| a ^ b)
}

fn bitwise(arguments: &[Value], name: &str, join: fn(bool, bool) -> bool) -> Result<Value> {
    let a = Bits::of(&arguments[0]);
    let b = Bits::of(&arguments[1]);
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
    let place = |it: i64| (it - 1).clamp(0, bits.len() as i64) as usize;
    bits.get(place(from)..place(to)).unwrap_or_default()
}

fn substring(_: &Call<'_>, arguments: &[Value]) -> Result<Value> {
    let bits = listed(&arguments[0])?;
    let from = int(&arguments[1])?;
    let part = match arguments.get(2).map(int).transpose()? {
        Some(..0) => return Err(negative_length()),
        count => between(&bits, from, count.map_or(i64::MAX, |it| from + it)),
    };
    value(part.len(), part.iter().copied())
}

fn overlay(_: &Call<'_>, arguments: &[Value]) -> Result<Value> {
    let old = listed(&arguments[0])?;
    let new = listed(&arguments[1])?;
    let from = int(&arguments[2])?;
    if from < 1 {
        return Err(negative_length());
    }
    let count = arguments.get(3).map_or(Ok(new.len() as i64), int)?;
    let all = [
        between(&old, 1, from),
        &new,
        between(&old, from + count, i64::MAX),
    ]
    .concat();
    value(all.len(), all.into_iter())
}

fn position(_: &Call<'_>, arguments: &[Value]) -> Result<Value> {
    let bits = listed(&arguments[0])?;
    let wanted = listed(&arguments[1])?;
    for start in 0..bits.len() {
        spend(1 + wanted.len() / 16)?;
        if bits[start..].starts_with(&wanted) {
            return Ok(Value::Int(start as i64 + 1));
        }
    }
    Ok(Value::Int(0))
}

fn set_bit(_: &Call<'_>, arguments: &[Value]) -> Result<Value> {
    let mut bits = listed(&arguments[0])?;
    let place = index(&bits, &arguments[1])?;
    bits[place] = match int(&arguments[2])? {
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

fn index(bits: &[bool], number: &Value) -> Result<usize> {
    let number = int(number)?;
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
