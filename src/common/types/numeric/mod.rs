//! PostgreSQL's numeric: exact decimal numbers with a display scale.
//!
//! The limits are PostgreSQL's: 131072 digits before the decimal point, 16383
//! after it; larger numbers fail with 22003. NaN equals itself and is greater
//! than all other values.

mod arithmetic;
mod convert;
mod function;
mod short;

use std::cmp::Ordering;
use std::fmt;

use num_bigint::{BigInt, Sign};
use num_traits::{Signed, ToPrimitive, Zero};
use pyql_base::error::{Error, Result, SqlState};
use pyql_base::limits::spend;
use pyql_macros::Msgpack;
use serde::{Deserialize, Serialize};

pub(crate) use convert::cut_to_scale;
pub use short::{PRINTED_BYTES, ShortDecimal};

/// The maximum number of digits before the decimal point.
pub(crate) const MAXIMUM_INTEGER_DIGITS: i64 = 131_072;
/// The maximum number of digits after the decimal point.
pub(crate) const MAXIMUM_SCALE: i64 = 16_383;
/// The maximum number of digits after the decimal point of a computed result.
const MAXIMUM_DISPLAY_SCALE: i64 = 1000;
/// The minimum number of significant digits of an inexact result.
const MINIMUM_SIGNIFICANT_DIGITS: i64 = 16;
/// Limits the scale argument of round and trunc, and (times three) the
/// logarithm of results.
const MAXIMUM_RESULT_SCALE: i64 = 2000;
/// The decimal digits in one digit of PostgreSQL's internal representation, on
/// which its rules for the scale of results are based.
const GROUP_DIGITS: i64 = 4;

/// A decimal number, NaN or an infinity.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize, Msgpack)]
pub enum Numeric {
    /// Not a number. In SQL it equals itself and sorts after all numbers.
    NaN,
    /// `-Infinity`.
    NegativeInfinity,
    /// `Infinity`.
    PositiveInfinity,
    /// `digits / 10^scale`. The scale (0 to 16383) is the number of digits
    /// displayed after the point: 1.0 and 1.00 differ here but are equal to
    /// SQL.
    Finite {
        /// The signed number without its decimal point.
        digits: BigInt,
        /// The number of digits after the decimal point.
        scale: u16,
    },
}

impl Numeric {
    /// 0, with scale 0.
    pub fn zero() -> Numeric {
        Numeric::from_i64(0)
    }

    /// Converts an integer exactly, with scale 0.
    pub fn from_i64(value: i64) -> Numeric {
        Numeric::Finite {
            digits: BigInt::from(value),
            scale: 0,
        }
    }

    /// `digits / 10^scale`, checked against the limits; a negative scale
    /// appends zeros.
    pub fn finite(digits: BigInt, scale: i64) -> Result<Numeric> {
        if digits.is_zero() && scale <= 0 {
            return Ok(Numeric::zero());
        }
        if !(-MAXIMUM_INTEGER_DIGITS..=MAXIMUM_SCALE).contains(&scale) {
            return Err(overflow());
        }
        // Counting digits is expensive: estimate from the number of bits first.
        let limit = scale + MAXIMUM_INTEGER_DIGITS;
        let length_bound = digits.bits() as i64 * 30_103 / 100_000 + 1;
        if length_bound > limit && (length_bound > limit + 2 || decimal_length(&digits) > limit) {
            return Err(overflow());
        }
        let digits = if scale < 0 {
            digits * power_of_ten(-scale)
        } else {
            digits
        };
        Ok(Numeric::Finite {
            digits,
            scale: scale.max(0) as u16,
        })
    }

    /// Whether this is [`Numeric::NaN`].
    pub fn is_nan(&self) -> bool {
        matches!(self, Numeric::NaN)
    }

    /// Whether this is `Infinity` or `-Infinity`.
    pub fn is_infinite(&self) -> bool {
        matches!(self, Numeric::PositiveInfinity | Numeric::NegativeInfinity)
    }

    /// Digits displayed after the point; `None` for NaN and the infinities.
    pub fn scale(&self) -> Option<u16> {
        match self {
            Numeric::Finite { scale, .. } => Some(*scale),
            _ => None,
        }
    }

    /// The approximate heap memory of the digits in bytes.
    pub fn heap_bytes(&self) -> usize {
        match self {
            Numeric::Finite { digits, .. } => (digits.bits() / 8) as usize,
            _ => 0,
        }
    }

    /// The approximate length of the number as text.
    pub fn text_bytes(&self) -> usize {
        match self {
            Numeric::Finite { digits, scale } => {
                ((digits.bits() / 3) as usize).max(usize::from(*scale))
            }
            _ => 0,
        }
    }

    /// The smallest scale that represents the value exactly (SQL's
    /// `min_scale`).
    pub fn minimum_scale(&self) -> Option<u16> {
        self.trimmed().scale()
    }

    /// Removes trailing zeros of the fraction, which makes equal numbers
    /// identical.
    pub fn trimmed(&self) -> Numeric {
        let Numeric::Finite { digits, scale } = self else {
            return self.clone();
        };
        let mut digits = digits.clone();
        let mut scale = *scale;
        if let Some(mut small) = digits.to_i128() {
            while scale > 0 && small % 10 == 0 {
                small /= 10;
                scale -= 1;
            }
            digits = BigInt::from(small);
        } else {
            // Remove zeros in decreasing powers of two, not with one division
            // for each.
            let mut step = 8192_i64;
            while step > 0 {
                if i64::from(scale) >= step {
                    let divisor = power_of_ten(step);
                    if (&digits % &divisor).is_zero() {
                        digits /= divisor;
                        scale -= step as u16;
                        continue;
                    }
                }
                step /= 2;
            }
        }
        Numeric::Finite { digits, scale }
    }

    /// -1, 0 or 1; 0 for NaN.
    pub fn signum(&self) -> i32 {
        match self {
            Numeric::NaN => 0,
            Numeric::NegativeInfinity => -1,
            Numeric::PositiveInfinity => 1,
            Numeric::Finite { digits, .. } => match digits.sign() {
                Sign::Minus => -1,
                Sign::NoSign => 0,
                Sign::Plus => 1,
            },
        }
    }

    /// Whether this is 0 at any scale.
    pub fn is_zero(&self) -> bool {
        !self.is_nan() && self.signum() == 0
    }

    /// Whether the number is finite and has no fraction.
    pub fn is_integral(&self) -> bool {
        self.minimum_scale() == Some(0)
    }

    /// Appends the text that PostgreSQL prints. Stops early if the statement must end.
    pub fn write(&self, out: &mut String) {
        /// With more decimals, the text can be far larger than the value.
        const UNCOUNTED_SCALE_MAX: usize = 100;
        let (digits, scale) = match self {
            Numeric::NaN => return out.push_str("NaN"),
            Numeric::NegativeInfinity => return out.push_str("-Infinity"),
            Numeric::PositiveInfinity => return out.push_str("Infinity"),
            Numeric::Finite { digits, scale } => (digits, usize::from(*scale)),
        };
        if scale > UNCOUNTED_SCALE_MAX && spend(scale).is_err() {
            // The result is dropped.
            return out.push('0');
        }
        if digits.is_negative() {
            out.push('-');
        }
        let text = match digits.magnitude().to_u64() {
            Some(small) => small.to_string(),
            None => digits.magnitude().to_string(),
        };
        if text.len() > scale {
            let (integer, fraction) = text.split_at(text.len() - scale);
            out.push_str(integer);
            if scale > 0 {
                out.push('.');
                out.push_str(fraction);
            }
        } else {
            out.push_str("0.");
            out.extend(std::iter::repeat_n('0', scale - text.len()));
            out.push_str(&text);
        }
    }

    /// Compares by value; NaN equals NaN and is the greatest value.
    pub fn compare(&self, other: &Numeric) -> Ordering {
        match (self, other) {
            (
                Numeric::Finite {
                    digits: a,
                    scale: s,
                },
                Numeric::Finite {
                    digits: b,
                    scale: t,
                },
            ) => match s.cmp(t) {
                Ordering::Equal => a.cmp(b),
                _ if a.sign() != b.sign() => a.sign().cmp(&b.sign()),
                Ordering::Less => compare_scaled(a, i64::from(t - s), b),
                Ordering::Greater => compare_scaled(b, i64::from(s - t), a).reverse(),
            },
            _ => self.rank().cmp(&other.rank()),
        }
    }

    fn rank(&self) -> i32 {
        match self {
            Numeric::NegativeInfinity => 0,
            Numeric::Finite { .. } => 1,
            Numeric::PositiveInfinity => 2,
            Numeric::NaN => 3,
        }
    }

    /// PostgreSQL's `weight` and first digit: the position of the leading group
    /// of four decimal digits, and that group. Zero gives (0, 0).
    fn leading_group(&self) -> (i64, i64) {
        let Numeric::Finite { digits, scale } = self else {
            return (0, 0);
        };
        if digits.is_zero() {
            return (0, 0);
        }
        let length = decimal_length(digits);
        let exponent = length - 1 - i64::from(*scale);
        let weight = exponent.div_euclid(GROUP_DIGITS);
        let wanted = exponent - weight * GROUP_DIGITS + 1;
        (weight, leading_digits(digits, length, wanted))
    }
}

impl fmt::Display for Numeric {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut text = String::new();
        self.write(&mut text);
        f.write_str(&text)
    }
}

/// The error 22003 with PostgreSQL's message.
fn overflow() -> Error {
    Error::new(
        SqlState::NUMERIC_VALUE_OUT_OF_RANGE,
        "value overflows numeric format",
    )
}

/// Compares `a * 10^power` with `b`, which has the same sign. Multiplies only if
/// the lengths do not decide.
fn compare_scaled(a: &BigInt, power: i64, b: &BigInt) -> Ordering {
    let bits = a.bits() as f64 + power as f64 * std::f64::consts::LOG2_10;
    let order = if a.is_zero() {
        Ordering::Equal
    } else if bits - 1.0 > b.bits() as f64 {
        Ordering::Greater
    } else if bits < b.bits() as f64 - 1.0 {
        Ordering::Less
    } else if spend(b.bits() as usize / 8).is_err() {
        // The statement must end, and the result is dropped.
        Ordering::Equal
    } else {
        return (a * power_of_ten(power)).cmp(b);
    };
    if a.is_negative() {
        order.reverse()
    } else {
        order
    }
}

/// Returns `10^exponent`. The exponent must be within the limits of the type and not negative.
fn power_of_ten(exponent: i64) -> BigInt {
    match 10_u64.checked_pow(exponent as u32) {
        Some(power) => BigInt::from(power),
        None => BigInt::from(10).pow(exponent as u32),
    }
}

/// Number of decimal digits; 0 for zero.
fn decimal_length(digits: &BigInt) -> i64 {
    match digits.magnitude().to_u128() {
        Some(0) => 0,
        Some(small) => i64::from(small.ilog10()) + 1,
        None => {
            // 2^(bits - 1) <= digits < 2^bits leaves two possible lengths.
            let magnitude = digits.magnitude();
            let least = ((magnitude.bits() - 1) as f64 * std::f64::consts::LOG10_2) as i64 + 1;
            least + i64::from(magnitude >= power_of_ten(least).magnitude())
        }
    }
}

/// The first `wanted` (at most 18) of `length` decimal digits, zeros appended if there are fewer.
fn leading_digits(digits: &BigInt, length: i64, wanted: i64) -> i64 {
    let magnitude = digits.abs();
    let leading = if length >= wanted {
        magnitude / power_of_ten(length - wanted)
    } else {
        magnitude * power_of_ten(wanted - length)
    };
    leading.to_i64().unwrap_or(i64::MAX)
}

#[cfg(test)]
mod tests;
