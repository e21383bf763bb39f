//! bit and varbit. The parts are the bytes, filled up with zeros, and the number of bits.

use pyql_base::error::{Error, Result, SqlState};
use pyql_base::limits::check_value;

use super::kind::Kind;
use crate::reading::{invalid, put_i32, take_bytes, take_i32};
use crate::{Type, Value};

/// The maximum number of bits, which PostgreSQL has only for modifiers.
pub const LENGTH_MAX: usize = 83_886_080;

/// An unpacked bit string.
#[derive(Clone, Debug, Default)]
pub struct Bits {
    bytes: Vec<u8>,
    length: usize,
}

impl Bits {
    /// Collects `length` bits, and adds zeros if there are fewer.
    pub fn new(length: usize, bits: impl Iterator<Item = bool>) -> Result<Bits> {
        if length > LENGTH_MAX {
            let message = format!("bit string length exceeds the maximum allowed ({LENGTH_MAX})");
            return Err(Error::new(SqlState::PROGRAM_LIMIT_EXCEEDED, message));
        }
        // Its text has a byte for each bit.
        check_value(length)?;
        let mut bytes = vec![0; length.div_ceil(8)];
        for (position, bit) in bits.take(length).enumerate() {
            bytes[position / 8] |= u8::from(bit) << (7 - position % 8);
        }
        Ok(Bits { bytes, length })
    }

    /// Unpacks a `bit` or `varbit` value.
    pub fn of(value: &Value) -> Bits {
        let bytes = value.bytes_at(0).to_vec();
        let length = (value.integer_at(1) as usize).min(8 * bytes.len());
        Bits { bytes, length }
    }

    /// Converts to a value of `kind`, which is `bit` or `varbit`.
    pub fn pack(self, kind: Kind) -> Value {
        let parts = [
            Value::Bytes(self.bytes.into()),
            Value::Int(self.length as i64),
        ];
        Value::Packed(kind, parts.into())
    }

    /// The number of bits.
    pub fn length(&self) -> usize {
        self.length
    }

    /// The bits from left to right.
    pub fn iter(&self) -> impl Iterator<Item = bool> {
        bits_of(&self.bytes).take(self.length)
    }

    /// The lowest bits of an integer, whose sign is repeated if it has too few.
    pub(super) fn of_integer(number: i64, length: usize) -> Result<Bits> {
        Bits::new(
            length,
            (0..length)
                .rev()
                .map(|position| number >> position.min(63) & 1 == 1),
        )
    }

    /// The int4 or int8 that has these bits.
    pub(super) fn integer(&self, ty: &Type) -> Result<i64> {
        if self.length > 8 * ty.length() as usize {
            let message = format!("{ty} out of range");
            return Err(Error::new(SqlState::NUMERIC_VALUE_OUT_OF_RANGE, message));
        }
        let number = self.iter().fold(0, |all, bit| all << 1 | i64::from(bit));
        Ok(if *ty == Type::Int4 {
            (number as i32).into()
        } else {
            number
        })
    }

    /// Reads binary digits, or hexadecimal ones after an `x`.
    pub(super) fn parse(text: &str) -> Result<Bits> {
        let (digits, width, name) = match text.strip_prefix(['x', 'X']) {
            Some(digits) => (digits, 4, "hexadecimal"),
            None => (text.strip_prefix(['b', 'B']).unwrap_or(text), 1, "binary"),
        };
        if let Some(wrong) = digits.chars().find(|digit| !digit.is_digit(1 << width)) {
            let message = format!("\"{wrong}\" is not a valid {name} digit");
            return Err(Error::new(SqlState::INVALID_TEXT_REPRESENTATION, message));
        }
        let numbers = digits.chars().filter_map(|digit| digit.to_digit(16));
        let bits = numbers.flat_map(|number| {
            (0..width)
                .rev()
                .map(move |position| number >> position & 1 == 1)
        });
        Bits::new(digits.len() * width, bits)
    }

    pub(super) fn write(&self, out: &mut String) {
        out.extend(self.iter().map(|bit| if bit { '1' } else { '0' }));
    }

    pub(super) fn receive(input: &mut &[u8]) -> Result<Bits> {
        let length = usize::try_from(take_i32(input)?)
            .map_err(|_| invalid("invalid length in external bit string"))?;
        Bits::new(length, bits_of(take_bytes(input, length.div_ceil(8))?))
    }

    pub(super) fn send(&self, out: &mut Vec<u8>) {
        put_i32(self.length, out);
        out.extend(&self.bytes);
    }
}

/// Applies the modifier of bit(n) or varbit(n). Only an explicit cast changes the length.
pub fn fit(value: Value, kind: Kind, limit: usize, explicit: bool) -> Result<Value> {
    let length = value.integer_at(1) as usize;
    match kind {
        _ if length == limit || (kind == Kind::Varbit && length < limit) => Ok(value),
        _ if explicit => Ok(Bits::new(limit, Bits::of(&value).iter())?.pack(kind)),
        Kind::Bit => Err(Error::new(
            SqlState::STRING_DATA_LENGTH_MISMATCH,
            format!("bit string length {length} does not match type bit({limit})"),
        )),
        _ => Err(Error::new(
            SqlState::STRING_DATA_RIGHT_TRUNCATION,
            format!("bit string too long for type bit varying({limit})"),
        )),
    }
}

fn bits_of(bytes: &[u8]) -> impl Iterator<Item = bool> {
    (0..8 * bytes.len()).map(|position| bytes[position / 8] >> (7 - position % 8) & 1 == 1)
}
