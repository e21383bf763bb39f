//! `vector` and `halfvec` of the extension pgvector.
//!
//! The only part has four or two bytes for each element, which sort as the numbers do. So a zero
//! has no sign.

mod distance;

use pyql_base::error::{Error, Result, SqlState};

use super::kind::Kind;
use crate::reading::{invalid_syntax, take};
use crate::{Array, Type, Value, float};

pub use distance::{Metric, Target};

/// The maximum number of elements.
pub const DIMENSIONS_MAX: usize = 16_000;

/// The least number that rounds to infinity in half precision.
const HALF_OVERFLOW: f32 = 65_520.0;

/// Half precision has no implicit leading bit below this number.
const HALF_NORMAL_MIN: f32 = 1.0 / 16_384.0;

/// The difference between the exponent biases of single and half precision.
const BIAS_DIFFERENCE: u32 = 112;

/// Two to the power of [`BIAS_DIFFERENCE`].
const HALF_SCALE: f32 = f32::from_bits((127 + BIAS_DIFFERENCE) << 23);

const SIGN: u32 = 1 << 31;

/// A borrowed `vector` or `halfvec`.
#[derive(Clone, Copy)]
pub struct Vector<'a> {
    /// [`Kind::Vector`] or [`Kind::Halfvec`].
    pub kind: Kind,
    /// The only part of the value.
    pub bytes: &'a [u8],
}

impl<'a> Vector<'a> {
    /// Borrows the elements of a value.
    pub fn of(value: &'a Value) -> Vector<'a> {
        Vector {
            kind: value.kind().unwrap_or(Kind::Vector),
            bytes: value.bytes_at(0),
        }
    }

    /// The number of elements.
    pub fn dimensions(self) -> usize {
        self.bytes.len() / width(self.kind)
    }

    /// The elements in single precision.
    pub fn elements(self) -> impl Iterator<Item = f32> + 'a {
        self.words().map(move |word| from_word(word, self.kind))
    }

    /// Fails unless another operand has as many elements.
    pub fn expect_same_dimensions(self, other: usize) -> Result<()> {
        let own = self.dimensions();
        if own == other {
            return Ok(());
        }
        let name = self.kind.name();
        Err(invalid(format!(
            "different {name} dimensions {own} and {other}"
        )))
    }

    /// Fails unless the vector fits a type such as `vector(3)`.
    pub fn expect_dimensions(self, expected: usize) -> Result<()> {
        match self.dimensions() {
            own if own == expected => Ok(()),
            own => Err(invalid(format!(
                "expected {expected} dimensions, not {own}"
            ))),
        }
    }

    /// Converts to `real[]`.
    pub fn to_array(self) -> Value {
        let values = self.elements().map(|element| Value::Float(element.into()));
        Value::Array(Array::one_dimensional(Type::Float4, values.collect()).into())
    }

    pub(super) fn write(self, out: &mut String) {
        out.push('[');
        for (at, element) in self.elements().enumerate() {
            if at > 0 {
                out.push(',');
            }
            float::write_f32(element, 1, out);
        }
        out.push(']');
    }

    pub(super) fn send(self, out: &mut Vec<u8>) {
        out.extend((self.dimensions() as u16).to_be_bytes());
        out.extend([0, 0]);
        for word in self.words() {
            out.extend_from_slice(&word.to_be_bytes()[..width(self.kind)]);
        }
    }

    /// The IEEE 754 bits of each element. Half precision uses the upper 16 bits.
    fn words(self) -> impl Iterator<Item = u32> + 'a {
        self.bytes.chunks_exact(width(self.kind)).map(|bytes| {
            let key = match *bytes {
                [a, b, c, d] => u32::from_be_bytes([a, b, c, d]),
                _ => u32::from_be_bytes([bytes[0], bytes[1], 0, 0]),
            };
            if key & SIGN == 0 { !key } else { key ^ SIGN }
        })
    }
}

/// Creates a value. Fails if the type cannot have these elements, or this number of elements.
pub fn pack(kind: Kind, elements: impl IntoIterator<Item = Result<f32>>) -> Result<Value> {
    let name = kind.name();
    let mut bytes = Vec::new();
    for (at, element) in elements.into_iter().enumerate() {
        if at == DIMENSIONS_MAX {
            let message = format!("{name} cannot have more than {DIMENSIONS_MAX} dimensions");
            return Err(Error::new(SqlState::PROGRAM_LIMIT_EXCEEDED, message));
        }
        let word = match element? {
            element if element.is_nan() => {
                return Err(invalid(format!("NaN not allowed in {name}")));
            }
            element if element.is_infinite() => {
                return Err(invalid(format!("infinite value not allowed in {name}")));
            }
            element if overflows(element, kind) => {
                let mut text = String::new();
                float::write_f32(element, 1, &mut text);
                return Err(out_of_range(&text, kind));
            }
            element => to_word(element, kind),
        };
        let key = if word > SIGN { !word } else { word | SIGN };
        bytes.extend_from_slice(&key.to_be_bytes()[..width(kind)]);
    }
    if bytes.is_empty() {
        return Err(invalid(format!("{name} must have at least 1 dimension")));
    }
    Ok(Value::of_bytes(kind, &bytes))
}

/// Whether a number rounds to infinity as an element of this type.
pub fn overflows(number: f32, kind: Kind) -> bool {
    number.is_infinite() || kind == Kind::Halfvec && number.abs() >= HALF_OVERFLOW
}

/// Whether a number rounds to zero as an element of this type.
pub fn rounds_to_zero(number: f32, kind: Kind) -> bool {
    number.abs() < 1.0 && to_word(number.abs(), kind) == 0
}

pub(super) fn parse(text: &str, kind: Kind) -> Result<Value> {
    let wrong = || invalid_syntax(kind.name(), text);
    let Some(rest) = text.trim_ascii().strip_prefix('[') else {
        return Err(wrong().detail("Vector contents must start with \"[\"."));
    };
    let list = match rest.split_once(']').ok_or_else(wrong)? {
        (list, "") => list.trim_ascii(),
        _ => return Err(wrong().detail("Junk after closing right brace.")),
    };
    let read = |word: &str| {
        let number: f32 = word.parse().map_err(|_| wrong())?;
        if overflows(number, kind) && word.bytes().any(|byte| byte.is_ascii_digit()) {
            return Err(out_of_range(word, kind));
        }
        Ok(number)
    };
    if list.is_empty() {
        return pack(kind, std::iter::empty());
    }
    pack(kind, list.split(',').map(str::trim_ascii).map(read))
}

pub(super) fn receive(input: &mut &[u8], kind: Kind) -> Result<Value> {
    let count = i16::from_be_bytes(take(input)?);
    let unused = i16::from_be_bytes(take(input)?);
    if unused != 0 {
        return Err(invalid(format!("expected unused to be 0, not {unused}")));
    }
    let elements = (0..count).map(|_| {
        if kind == Kind::Vector {
            return take(input).map(f32::from_be_bytes);
        }
        let bits = u16::from_be_bytes(take(input)?);
        Ok(match bits & 0x7fff {
            0x7c00 => f32::INFINITY,
            0x7c01.. => f32::NAN,
            _ => from_word(u32::from(bits) << 16, kind),
        })
    });
    pack(kind, elements)
}

pub(super) fn of_array(array: &Array, kind: Kind) -> Result<Value> {
    if array.dimensions.len() > 1 {
        return Err(invalid("array must be 1-D".to_owned()));
    }
    let elements = array.values.iter().map(|value| match value {
        Value::Int(number) => Ok(*number as f32),
        Value::Float(number) => Ok(*number as f32),
        Value::Numeric(number) => float::parse_f32(&number.to_string()),
        _ => Err(Error::new(
            SqlState::NULL_VALUE_NOT_ALLOWED,
            "array must not contain nulls",
        )),
    });
    pack(kind, elements)
}

/// The bytes for each element.
fn width(kind: Kind) -> usize {
    if kind == Kind::Halfvec { 2 } else { 4 }
}

/// Rounds a number that does not overflow to the nearest element, and a tie to an even element.
fn to_word(number: f32, kind: Kind) -> u32 {
    if kind != Kind::Halfvec {
        return number.to_bits();
    }
    let magnitude = if number.abs() < HALF_NORMAL_MIN {
        (number.abs() / HALF_NORMAL_MIN * 1024.0).round_ties_even() as u32
    } else {
        let bits = number.abs().to_bits();
        ((bits + 0xfff + ((bits >> 13) & 1)) >> 13) - (BIAS_DIFFERENCE << 10)
    };
    (number.to_bits() & SIGN) | (magnitude << 16)
}

fn from_word(word: u32, kind: Kind) -> f32 {
    if kind == Kind::Halfvec {
        f32::from_bits((word & SIGN) | ((word & 0x7fff_0000) >> 3)) * HALF_SCALE
    } else {
        f32::from_bits(word)
    }
}

fn out_of_range(number: &str, kind: Kind) -> Error {
    let message = format!("\"{number}\" is out of range for type {}", kind.name());
    Error::new(SqlState::NUMERIC_VALUE_OUT_OF_RANGE, message)
}

fn invalid(message: String) -> Error {
    Error::new(SqlState::DATA_EXCEPTION, message)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn half_precision_rounds_to_nearest_even() {
        let number = |bits: u32| from_word(bits << 16, Kind::Halfvec);
        let rounded = |number: f32| to_word(number, Kind::Halfvec) >> 16;
        assert_eq!((number(0x3c00), number(0x7bff)), (1.0, 65_504.0));
        for bits in 0..0x7bff {
            let tie = number(bits).midpoint(number(bits + 1));
            let found = [number(bits), tie.next_down(), tie, tie.next_up()].map(rounded);
            assert_eq!(found, [bits, bits, bits + (bits & 1), bits + 1]);
        }
    }
}
