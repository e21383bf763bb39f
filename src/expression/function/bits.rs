//! Functions for bits and parts of bytea values.

use pyql_base::error::{Error, Result, SqlState};
use pyql_types::Value;

use super::Intrinsic;
use super::arguments::{bytes, int};
use super::definition::{Definition, scalar};

pub(super) const TABLES: &[&[Definition]] = &[&[
    scalar("bit_count", "bytea -> int8", |_, a| {
        let ones = bytes(&a[0])?
            .iter()
            .map(|byte| i64::from(byte.count_ones()));
        Ok(Value::Int(ones.sum()))
    }),
    scalar("get_bit", "bytea int8 -> int4", |_, a| {
        let source = bytes(&a[0])?;
        let (byte, bit) = place(source.len(), int(&a[1])?)?;
        Ok(Value::Int(i64::from(source[byte] >> bit & 1)))
    }),
    scalar("set_bit", "bytea int8 int4 -> bytea", |_, a| {
        let mut changed = bytes(&a[0])?.to_vec();
        let (byte, bit) = place(changed.len(), int(&a[1])?)?;
        match int(&a[2])? {
            0 => changed[byte] &= !(1 << bit),
            1 => changed[byte] |= 1 << bit,
            _ => {
                return Err(Error::new(
                    SqlState::INVALID_PARAMETER_VALUE,
                    "new bit must be 0 or 1",
                ));
            }
        }
        Ok(Value::Bytes(changed.into()))
    }),
    scalar("btrim", "bytea bytea -> bytea", |_, a| trim(a, true, true)).intrinsic(Intrinsic::Trim),
    scalar("ltrim", "bytea bytea -> bytea", |_, a| trim(a, true, false))
        .intrinsic(Intrinsic::TrimStart),
    scalar("rtrim", "bytea bytea -> bytea", |_, a| trim(a, false, true))
        .intrinsic(Intrinsic::TrimEnd),
    scalar("overlay", "bytea bytea int4 -> bytea", overlay),
    scalar("overlay", "bytea bytea int4 int4 -> bytea", overlay),
    scalar("byteacmp", "bytea bytea -> int4", |_, a| {
        Ok(Value::Int(bytes(&a[0])?.cmp(bytes(&a[1])?) as i64))
    }),
]];

/// Returns the byte that contains a bit, and the position of the bit in it. The
/// lowest bit has position 0.
fn place(length: usize, bit: i64) -> Result<(usize, u32)> {
    let byte = usize::try_from(bit / 8)
        .ok()
        .filter(|byte| bit >= 0 && *byte < length);
    match byte {
        Some(byte) => Ok((byte, (bit % 8) as u32)),
        None => Err(Error::new(
            SqlState::ARRAY_SUBSCRIPT_ERROR,
            format!(
                "index {bit} out of valid range, 0..{}",
                length as i64 * 8 - 1
            ),
        )),
    }
}

fn trim(arguments: &[Value], start: bool, end: bool) -> Result<Value> {
    let source = bytes(&arguments[0])?;
    let set = bytes(&arguments[1])?;
    let kept = |byte: &u8| !set.contains(byte);
    let first = if start {
        source.iter().position(kept).unwrap_or(source.len())
    } else {
        0
    };
    let last = if end {
        source.iter().rposition(kept).map_or(0, |last| last + 1)
    } else {
        source.len()
    };
    let kept = source.get(first..last).unwrap_or_default();
    Ok(Value::Bytes(kept.into()))
}

fn overlay(_: &super::Call<'_>, arguments: &[Value]) -> Result<Value> {
    let source = bytes(&arguments[0])?;
    let new = bytes(&arguments[1])?;
    let start = int(&arguments[2])?;
    let length = match arguments.get(3) {
        Some(length) => int(length)?,
        None => new.len() as i64,
    };
    if start <= 0 {
        return Err(Error::new(
            SqlState::SUBSTRING_ERROR,
            "negative substring length not allowed",
        ));
    }
    let at = |place: i64| usize::try_from(place).unwrap_or(0).min(source.len());
    let mut out = source[..at(start - 1)].to_vec();
    out.extend_from_slice(new);
    out.extend_from_slice(&source[at(start - 1 + length)..]);
    Ok(Value::Bytes(out.into()))
}
