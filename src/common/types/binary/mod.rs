//! PostgreSQL's binary formats.
//!
//! Texts are UTF-8. `receive` validates its input and never panics. It does not
//! apply type modifiers (see [`super::modifier::fit`]); parameters have none.

use num_bigint::{BigInt, Sign};
use num_traits::ToPrimitive;
use pyql_base::error::{Error, Result, SqlState};
use pyql_base::limits::MAX_IDENTIFIER_BYTES;

use super::hstore::{Hstore, pair};
use super::numeric::Numeric;
use super::reading::{
    invalid, put_i32, take, take_all, take_bytes, take_i32, take_text, trailing_bytes,
};
use super::ty::{Defined, Shape};
use super::{Array, Interval, Type, Value, array, datetime, json, packed, text};
use crate::datetime::timetz::Timetz;

/// The sign word of a numeric.
mod sign {
    pub(super) const POSITIVE: u16 = 0;
    pub(super) const NEGATIVE: u16 = 0x4000;
    pub(super) const NAN: u16 = 0xc000;
    pub(super) const POSITIVE_INFINITY: u16 = 0xd000;
    pub(super) const NEGATIVE_INFINITY: u16 = 0xf000;
}

/// The version byte of jsonb.
const JSONB_VERSION: u8 = 1;
/// The base of a numeric's digits on the wire, and the decimal digits in each.
const BASE: u32 = 10_000;
const BASE_DIGITS: i64 = 4;

/// Reads a value in binary format; the modifier is not applied.
#[inline]
pub fn receive(bytes: &[u8], ty: &Type) -> Result<Value> {
    let mut input = bytes;
    let value = receive_from(&mut input, ty)?;
    if input.is_empty() {
        super::nested::checked(value, ty)
    } else {
        Err(trailing_bytes())
    }
}

#[inline]
fn receive_from(input: &mut &[u8], ty: &Type) -> Result<Value> {
    Ok(match ty {
        Type::Bool => Value::Bool(take::<1>(input)? != [0]),
        Type::Int2 => Value::Int(i64::from(i16::from_be_bytes(take(input)?))),
        Type::Int4 => Value::Int(i64::from(take_i32(input)?)),
        Type::Int8 => Value::Int(i64::from_be_bytes(take(input)?)),
        Type::Oid
        | Type::Regclass
        | Type::Regtype
        | Type::Regproc
        | Type::Regnamespace
        | Type::Regprocedure
        | Type::Regrole
        | Type::Regoperator
        | Type::Regdictionary => Value::Int(i64::from(u32::from_be_bytes(take(input)?))),
        Type::Float4 => Value::Float(f64::from(f32::from_be_bytes(take(input)?))),
        Type::Float8 => Value::Float(f64::from_be_bytes(take(input)?)),
        Type::Numeric(_) => Value::Numeric(receive_numeric(input)?),
        Type::Char(_) => Value::text(take_text(input)?.trim_end_matches(' ')),
        Type::InternalChar if **input == [0] => take::<1>(input).map(|_| Value::text(""))?,
        Type::Name if input.len() > MAX_IDENTIFIER_BYTES => {
            return Err(Error::new(SqlState::NAME_TOO_LONG, "identifier too long"));
        }
        Type::Text | Type::Varchar(_) | Type::Name | Type::InternalChar | Type::Unknown => {
            Value::text(take_text(input)?)
        }
        Type::Bytea => Value::Bytes(take_all(input).into()),
        Type::Date => {
            let days = take_i32(input)?;
            if !datetime::is_infinite_date(days) {
                datetime::check_date(i64::from(days))?;
            }
            Value::Date(days)
        }
        Type::Time(_) => Value::Time(receive_time(input)?),
        Type::Timetz(_) => Value::Timetz(receive_timetz(input)?),
        Type::Timestamp(_) => Value::Timestamp(receive_timestamp(input)?),
        Type::Timestamptz(_) => Value::Timestamptz(receive_timestamp(input)?),
        Type::Interval(_) => {
            let microseconds = i64::from_be_bytes(take(input)?);
            let days = take_i32(input)?;
            let months = take_i32(input)?;
            Value::Interval(Interval {
                months,
                days,
                microseconds,
            })
        }
        Type::Uuid => Value::Uuid(take(input)?),
        Type::Json => {
            let text = take_text(input)?;
            json::validate(text)?;
            Value::Json(text.into())
        }
        Type::Jsonb => receive_jsonb(input)?,
        Type::Array(element) => Value::Array(receive_array(input, element)?.into()),
        Type::Int2Vector => Value::Array(receive_array(input, &Type::Int2)?.into()),
        Type::OidVector => Value::Array(receive_array(input, &Type::Oid)?.into()),
        Type::Record | Type::Row(_) => {
            return Err(Error::unsupported("input of anonymous composite types"));
        }
        Type::Void => Value::text(take_text(input)?),
        Type::Defined(defined) => match ty.kind() {
            Some(kind) => packed::format::receive(input, kind, &receive)?,
            None => receive_defined(input, defined)?,
        },
        Type::Packed(kind, _) => packed::format::receive(input, *kind, &receive)?,
    })
}

fn receive_defined(input: &mut &[u8], defined: &Defined) -> Result<Value> {
    if let Shape::Domain(over) = &defined.shape {
        return super::modifier::fit(receive_from(input, over)?, over, false);
    }
    if defined.shape == Shape::Hstore {
        let count = u32::from_be_bytes(take(input)?);
        let pairs = (0..count).map(|_| {
            pair(
                &receive_sized(input, &Type::Text)?,
                &receive_sized(input, &Type::Text)?,
            )
        });
        return Ok(Hstore::new(pairs.collect::<Result<_>>()?)?.to_value());
    }
    if !matches!(defined.shape, Shape::Composite { .. }) {
        return defined.word(take_text(input)?);
    }
    let mismatch = |message: String| Error::new(SqlState::DATATYPE_MISMATCH, message);
    let count = take_i32(input)?;
    let expected = defined.attributes().count();
    if usize::try_from(count) != Ok(expected) {
        return Err(mismatch(format!(
            "wrong number of columns: {count}, expected {expected}"
        )));
    }
    let values = defined.attributes().map(|(_, _, declared)| {
        let oid = u32::from_be_bytes(take(input)?);
        let ty = declared.base();
        if oid != ty.oid() && oid != declared.oid() {
            return Err(mismatch(format!(
                "binary data has type {oid} instead of expected {}",
                declared.oid()
            )));
        }
        super::modifier::fit(receive_sized(input, &ty)?, &ty, false)
    });
    Ok(Value::Record(values.collect::<Result<_>>()?))
}

/// Reads the length of a value and the value.
fn receive_sized(input: &mut &[u8], ty: &Type) -> Result<Value> {
    match take_i32(input)? {
        -1 => Ok(Value::Null),
        length => receive(take_bytes(input, length as usize)?, ty),
    }
}

fn receive_jsonb(input: &mut &[u8]) -> Result<Value> {
    let [version] = take(input)?;
    if version != JSONB_VERSION {
        return Err(Error::new(
            SqlState::INTERNAL_ERROR,
            format!("unsupported jsonb version number {version}"),
        ));
    }
    Ok(Value::Jsonb(json::canonical(take_text(input)?)?))
}

/// Appends a value in binary format; nothing for NULL.
pub fn send(value: &Value, ty: &Type, out: &mut Vec<u8>) {
    match value {
        Value::Null => {}
        Value::Bool(b) => out.push(u8::from(*b)),
        Value::Int(n) => match ty {
            Type::Int2 => out.extend_from_slice(&(*n as i16).to_be_bytes()),
            Type::Int8 => out.extend_from_slice(&n.to_be_bytes()),
            // Oids use all 32 bits; the cast preserves them.
            _ => out.extend_from_slice(&(*n as i32).to_be_bytes()),
        },
        Value::Float(x) => match ty {
            Type::Float4 => out.extend_from_slice(&(*x as f32).to_be_bytes()),
            _ => out.extend_from_slice(&x.to_be_bytes()),
        },
        Value::Numeric(number) => send_numeric(number, out),
        Value::Text(text) if *ty == Type::InternalChar => out.push(super::text::single_byte(text)),
        Value::Text(text) if ty.is_hstore() => send_hstore(text, out),
        Value::Text(text) => {
            out.extend_from_slice(text.as_bytes());
            if let Type::Char(Some(length)) = ty {
                let missing = (*length as usize).saturating_sub(text.chars().count());
                out.extend(std::iter::repeat_n(b' ', missing));
            }
        }
        Value::Bytes(bytes) => out.extend_from_slice(bytes),
        Value::Date(days) => out.extend_from_slice(&days.to_be_bytes()),
        Value::Timetz(time) => {
            out.extend_from_slice(&time.time().to_be_bytes());
            out.extend_from_slice(&(-time.offset()).to_be_bytes());
        }
        Value::Time(n) | Value::Timestamp(n) | Value::Timestamptz(n) => {
            out.extend_from_slice(&n.to_be_bytes());
        }
        Value::Interval(interval) => {
            out.extend_from_slice(&interval.microseconds.to_be_bytes());
            out.extend_from_slice(&interval.days.to_be_bytes());
            out.extend_from_slice(&interval.months.to_be_bytes());
        }
        Value::Uuid(bytes) => out.extend_from_slice(bytes),
        Value::Json(text) => out.extend_from_slice(text.as_bytes()),
        Value::Jsonb(text) => {
            out.push(JSONB_VERSION);
            out.extend_from_slice(text.as_bytes());
        }
        Value::Enum(value) => out.extend_from_slice(super::label::text(value).as_bytes()),
        Value::Citext(text) | Value::AsciiCitext(text) => out.extend_from_slice(text.as_bytes()),
        Value::Array(array) => send_array(array, array.element_in(ty), out),
        Value::Record(values) => send_record(values, ty, out),
        Value::Packed(kind, _) => packed::format::send(value, *kind, &send_sized, out),
    }
}

fn send_hstore(text: &str, out: &mut Vec<u8>) {
    let pairs = Hstore::of_value(text).pairs();
    put_i32(pairs.len(), out);
    for part in pairs.flat_map(|(key, value)| [Some(key), value]) {
        send_sized(&part.map_or(Value::Null, Value::text), &Type::Text, out);
    }
}

fn send_record(values: &[Value], ty: &Type, out: &mut Vec<u8>) {
    put_i32(values.len(), out);
    let declared = ty.parts();
    for (position, value) in values.iter().enumerate() {
        let ty = match (ty.field(position), value) {
            (Some((_, ty)), _) => ty.clone(),
            (None, Value::Null) => Type::Text,
            (None, other) => text::natural_type(other),
        };
        let oid = declared.get(position).map_or(ty.oid(), |ty| ty.oid());
        out.extend_from_slice(&oid.to_be_bytes());
        send_sized(value, &ty, out);
    }
}

/// Appends the length of a value and the value; NULL has the length -1.
pub fn send_sized(value: &Value, ty: &Type, out: &mut Vec<u8>) {
    if value.is_null() {
        out.extend_from_slice(&(-1_i32).to_be_bytes());
        return;
    }
    let start = out.len();
    put_i32(0, out);
    send(value, ty, out);
    let length = (out.len() - start - 4) as i32;
    out[start..start + 4].copy_from_slice(&length.to_be_bytes());
}

/// Appends values as an array with one dimension.
pub fn send_list<'a>(
    values: impl ExactSizeIterator<Item = &'a Value>,
    element: &Type,
    out: &mut Vec<u8>,
) {
    let count = values.len();
    put_i32(usize::from(count > 0), out);
    // The flag only says that there may be NULLs.
    put_i32(1, out);
    out.extend_from_slice(&element.oid().to_be_bytes());
    if count > 0 {
        put_i32(count, out);
        put_i32(1, out);
    }
    values.for_each(|value| send_sized(value, element, out));
}

fn send_array(array: &Array, element: &Type, out: &mut Vec<u8>) {
    put_i32(array.dimensions.len(), out);
    let has_nulls = array.values.iter().any(Value::is_null);
    put_i32(usize::from(has_nulls), out);
    out.extend_from_slice(&element.oid().to_be_bytes());
    for (length, lower) in &array.dimensions {
        out.extend_from_slice(&length.to_be_bytes());
        out.extend_from_slice(&lower.to_be_bytes());
    }
    for value in &array.values {
        send_sized(value, element, out);
    }
}

/// The oids of built-in types are below this.
const BUILT_IN_OIDS_END: u32 = 10_000;

fn receive_array(input: &mut &[u8], element: &Type) -> Result<Array> {
    let count = take_i32(input)?;
    let count = usize::try_from(count)
        .ok()
        .filter(|count| *count <= array::MAXIMUM_DIMENSIONS)
        .ok_or_else(|| invalid(format!("invalid number of dimensions: {count}")))?;
    if !matches!(take_i32(input)?, 0 | 1) {
        return Err(invalid("invalid array flags"));
    }
    let oid = u32::from_be_bytes(take(input)?);
    // As in PostgreSQL, since the oids of users' types differ between databases.
    if oid != element.oid() && oid.max(element.oid()) < BUILT_IN_OIDS_END {
        return Err(Error::new(
            SqlState::DATATYPE_MISMATCH,
            format!(
                "binary data has array element type {oid} instead of expected {}",
                element.oid()
            ),
        ));
    }
    let mut dimensions = Vec::with_capacity(count);
    let mut total = i64::from(count > 0);
    for _ in 0..count {
        let length = take_i32(input)?;
        let lower = take_i32(input)?;
        total *= i64::from(length);
        if length < 0 || total > array::MAXIMUM_ELEMENTS as i64 {
            return Err(invalid("array size exceeds the maximum allowed"));
        }
        dimensions.push((length, lower));
    }
    if total == 0 {
        dimensions.clear();
    }
    array::check_dimensions(&dimensions)?;
    // Every element takes at least the four bytes of its length.
    let mut values = Vec::with_capacity((total as usize).min(input.len() / 4));
    for _ in 0..total {
        values.push(receive_sized(input, element.keeping_blanks())?);
    }
    Ok(Array {
        element: element.clone(),
        dimensions,
        values,
    })
}

fn receive_time(input: &mut &[u8]) -> Result<i64> {
    let time = i64::from_be_bytes(take(input)?);
    if (0..=datetime::MICROSECONDS_PER_DAY).contains(&time) {
        Ok(time)
    } else {
        Err(Error::new(
            SqlState::DATETIME_FIELD_OVERFLOW,
            "time out of range",
        ))
    }
}

fn receive_timestamp(input: &mut &[u8]) -> Result<i64> {
    let timestamp = i64::from_be_bytes(take(input)?);
    if datetime::is_infinite(timestamp) {
        return Ok(timestamp);
    }
    datetime::check_timestamp(timestamp)
}

fn receive_numeric(input: &mut &[u8]) -> Result<Numeric> {
    let length = u16::from_be_bytes(take(input)?);
    let weight = i64::from(i16::from_be_bytes(take(input)?));
    let sign = match u16::from_be_bytes(take(input)?) {
        sign::POSITIVE => Sign::Plus,
        sign::NEGATIVE => Sign::Minus,
        special => {
            take::<2>(input)?;
            return match special {
                sign::NAN => Ok(Numeric::NaN),
                sign::POSITIVE_INFINITY => Ok(Numeric::PositiveInfinity),
                sign::NEGATIVE_INFINITY => Ok(Numeric::NegativeInfinity),
                _ => Err(invalid("invalid sign in external \"numeric\" value")),
            };
        }
    };
    let scale = i64::from(u16::from_be_bytes(take(input)?));
    if scale > super::numeric::MAXIMUM_SCALE {
        return Err(invalid("invalid scale in external \"numeric\" value"));
    }
    let magnitude = receive_digits(input, length)?;
    let digits = if sign == Sign::Minus {
        -magnitude
    } else {
        magnitude
    };
    // The last digit stands for 10000^(weight - length + 1).
    let exact_scale = (i64::from(length) - 1 - weight) * BASE_DIGITS;
    if exact_scale > super::numeric::MAXIMUM_SCALE + BASE_DIGITS {
        return Err(invalid("invalid scale in external \"numeric\" value"));
    }
    // Digits beyond the display scale are truncated.
    let exact = super::numeric::cut_to_scale(digits, exact_scale, scale);
    Numeric::finite(exact, scale)
}

/// Reads an integer that has `length` digits in base [`BASE`].
fn receive_digits(input: &mut &[u8], length: u16) -> Result<BigInt> {
    let mut number = BigInt::ZERO;
    let mut left = u32::from(length);
    while left > 0 {
        // Four digits fit into a machine word.
        let count = left.min(4);
        let mut word = 0_u64;
        for _ in 0..count {
            let digit = u16::from_be_bytes(take(input)?);
            if u32::from(digit) >= BASE {
                return Err(invalid("invalid digit in external \"numeric\" value"));
            }
            word = word * u64::from(BASE) + u64::from(digit);
        }
        number = match number.sign() {
            Sign::NoSign => BigInt::from(word),
            _ => number * u64::from(BASE).pow(count) + word,
        };
        left -= count;
    }
    Ok(number)
}

fn send_numeric(number: &Numeric, out: &mut Vec<u8>) {
    let special = |word: u16, out: &mut Vec<u8>| {
        // PostgreSQL sends this scale with its infinities; receivers ignore it.
        let scale = if word == sign::NAN { 0 } else { 0x20 };
        for part in [0, 0, word, scale] {
            out.extend_from_slice(&part.to_be_bytes());
        }
    };
    let (digits, scale) = match number {
        Numeric::NaN => return special(sign::NAN, out),
        Numeric::PositiveInfinity => return special(sign::POSITIVE_INFINITY, out),
        Numeric::NegativeInfinity => return special(sign::NEGATIVE_INFINITY, out),
        Numeric::Finite { digits, scale } => (digits, *scale),
    };
    // Groups of four digits are aligned to the decimal point: pad the fraction.
    let padding = (BASE_DIGITS - i64::from(scale) % BASE_DIGITS) % BASE_DIGITS;
    let fraction_groups = (i64::from(scale) + padding) / BASE_DIGITS;
    let magnitude = digits.magnitude();
    let filling = 10_u64.pow(padding as u32);
    let small = magnitude
        .to_u64()
        .and_then(|magnitude| magnitude.checked_mul(filling));
    let mut groups: Vec<u16> = match small {
        Some(mut rest) => {
            let mut groups = Vec::with_capacity(5);
            while rest > 0 {
                groups.push((rest % u64::from(BASE)) as u16);
                rest /= u64::from(BASE);
            }
            groups
        }
        None => {
            let text = (magnitude * filling).to_string();
            text.as_bytes()
                .rchunks(BASE_DIGITS as usize)
                .map(|chunk| {
                    chunk
                        .iter()
                        .fold(0, |sum, b| sum * 10 + u16::from(b - b'0'))
                })
                .collect()
        }
    };
    // The least significant group comes first here; trailing zero groups are
    // not sent.
    let weight = groups.len() as i64 - fraction_groups - 1;
    let zeros = groups.iter().take_while(|group| **group == 0).count();
    groups.drain(..zeros);
    let word = match digits.sign() {
        Sign::Minus => sign::NEGATIVE,
        _ => sign::POSITIVE,
    };
    let weight = if groups.is_empty() { 0 } else { weight };
    out.extend_from_slice(&(groups.len() as u16).to_be_bytes());
    out.extend_from_slice(&(weight as i16).to_be_bytes());
    out.extend_from_slice(&word.to_be_bytes());
    out.extend_from_slice(&scale.to_be_bytes());
    for group in groups.iter().rev() {
        out.extend_from_slice(&group.to_be_bytes());
    }
}

/// Reads a timetz. The binary format counts its offset west of UTC.
fn receive_timetz(input: &mut &[u8]) -> Result<Timetz> {
    let time = i64::from_be_bytes(take(input)?);
    Timetz::new(time, i32::from_be_bytes(take(input)?).saturating_neg())
}

#[cfg(test)]
mod tests;
