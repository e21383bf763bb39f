//! Numerics with few digits, which are read and computed without allocations.

use num_bigint::BigInt;
use num_traits::ToPrimitive;

use super::arithmetic::quotient_scale;
use super::{GROUP_DIGITS, Numeric};

/// The number of decimal digits that always fits into an i64.
const DIGITS_MAX: usize = 18;

/// The maximum number of digits after the point.
const SCALE_MAX: u16 = 36;

/// Room for the digits of an i128, a sign and the point.
pub const PRINTED_BYTES: usize = 41;

/// The powers of ten that fit into an i128.
const POWERS: [i128; 39] = {
    let mut powers = [1; 39];
    let mut exponent = 1;
    while exponent < powers.len() {
        powers[exponent] = powers[exponent - 1] * 10;
        exponent += 1;
    }
    powers
};

/// `digits / 10^scale`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ShortDecimal {
    digits: i128,
    scale: u16,
}

impl ShortDecimal {
    /// Reads a number as PostgreSQL prints it. `None` if it is long, or the text is different.
    #[inline]
    pub fn parse(text: &[u8]) -> Option<ShortDecimal> {
        let unsigned = text.strip_prefix(b"-").unwrap_or(text);
        if unsigned.len() > 2 * DIGITS_MAX || !unsigned.first()?.is_ascii_digit() {
            return None;
        }
        let mut digits = 0_i128;
        let mut scale = None;
        let mut rest = unsigned.len();
        for part in unsigned.chunks(DIGITS_MAX) {
            let mut number = 0_i64;
            let mut shift = 1_i64;
            for byte in part {
                rest -= 1;
                match byte {
                    b'0'..=b'9' => {
                        (number, shift) = (number * 10 + i64::from(byte - b'0'), shift * 10);
                    }
                    b'.' if scale.is_none() => scale = Some(rest),
                    _ => return None,
                }
            }
            digits = digits * i128::from(shift) + i128::from(number);
        }
        let is_negative = unsigned.len() < text.len();
        Some(ShortDecimal {
            digits: if is_negative { -digits } else { digits },
            scale: scale.unwrap_or(0) as u16,
        })
    }

    /// The number if it is finite and short.
    pub fn of(number: &Numeric) -> Option<ShortDecimal> {
        let Numeric::Finite { digits, scale } = number else {
            return None;
        };
        ShortDecimal::new(digits.to_i128()?, *scale)
    }

    fn new(digits: i128, scale: u16) -> Option<ShortDecimal> {
        (scale <= SCALE_MAX).then_some(ShortDecimal { digits, scale })
    }

    /// The number if it has no digits after the point and fits.
    #[inline]
    pub fn to_i64(self) -> Option<i64> {
        if self.scale != 0 {
            return None;
        }
        i64::try_from(self.digits).ok()
    }

    /// The digits of both numbers at the larger scale, and that scale.
    #[inline]
    fn aligned(self, other: ShortDecimal) -> Option<(i128, i128, u16)> {
        let scale = self.scale.max(other.scale);
        let digits = |number: ShortDecimal| match scale - number.scale {
            0 => Some(number.digits),
            more => number.digits.checked_mul(*POWERS.get(usize::from(more))?),
        };
        Some((digits(self)?, digits(other)?, scale))
    }

    /// The exact sum; `None` if it has too many digits.
    #[inline]
    pub fn checked_add(self, other: ShortDecimal) -> Option<ShortDecimal> {
        let (own, others, scale) = self.aligned(other)?;
        ShortDecimal::new(own.checked_add(others)?, scale)
    }

    /// The exact difference; `None` if it has too many digits.
    #[inline]
    pub fn checked_sub(self, other: ShortDecimal) -> Option<ShortDecimal> {
        let (own, others, scale) = self.aligned(other)?;
        ShortDecimal::new(own.checked_sub(others)?, scale)
    }

    /// The exact product; `None` if it has too many digits.
    #[inline]
    pub fn checked_mul(self, other: ShortDecimal) -> Option<ShortDecimal> {
        let digits = self.digits.checked_mul(other.digits)?;
        ShortDecimal::new(digits, self.scale + other.scale)
    }

    /// The quotient as [`Numeric::div`] rounds it. `None` if the divisor is zero.
    pub fn checked_div(self, other: ShortDecimal) -> Option<ShortDecimal> {
        let least = self.scale.max(other.scale).into();
        let scale = quotient_scale(self.leading_group(), other.leading_group(), least);
        let scale = u16::try_from(scale).ok()?;
        let shift = POWERS.get(usize::from(scale + other.scale - self.scale))?;
        let dividend = self.digits.checked_mul(*shift)?;
        let quotient = dividend.checked_div(other.digits)?;
        let rest = (dividend - quotient * other.digits).unsigned_abs();
        let away = if rest * 2 >= other.digits.unsigned_abs() {
            dividend.signum() * other.digits.signum()
        } else {
            0
        };
        ShortDecimal::new(quotient + away, scale)
    }

    /// The weight and the value of the first digit in base 10,000.
    fn leading_group(self) -> (i64, i64) {
        let magnitude = self.digits.unsigned_abs();
        let Some(last) = magnitude.checked_ilog10() else {
            return (0, 0);
        };
        let exponent = i64::from(last) - i64::from(self.scale);
        let excess = i64::from(last) - exponent.rem_euclid(GROUP_DIGITS);
        let power = POWERS[excess.unsigned_abs() as usize].unsigned_abs();
        let first = if excess >= 0 {
            magnitude / power
        } else {
            magnitude * power
        };
        (exponent.div_euclid(GROUP_DIGITS), first as i64)
    }

    /// The order, unless the scales differ too much.
    #[inline]
    pub fn compare(self, other: ShortDecimal) -> Option<std::cmp::Ordering> {
        let (own, others, _) = self.aligned(other)?;
        Some(own.cmp(&others))
    }

    /// The text that PostgreSQL prints, at the end of `buffer`. `None` if it is too long.
    pub fn print(self, buffer: &mut [u8; PRINTED_BYTES]) -> Option<&[u8]> {
        let magnitude = self.digits.unsigned_abs();
        let word = POWERS[DIGITS_MAX].unsigned_abs();
        let (mut high, mut rest) = match u64::try_from(magnitude) {
            Ok(all) => (0, all),
            Err(_) => (
                u64::try_from(magnitude / word).ok()?,
                (magnitude % word) as u64,
            ),
        };
        let mut start = PRINTED_BYTES;
        let mut put = |byte: u8| {
            start -= 1;
            buffer[start] = byte;
        };
        let mut written = 0;
        while rest > 0 || high > 0 || written <= self.scale {
            if written == self.scale && written > 0 {
                put(b'.');
            }
            put(b'0' + (rest % 10) as u8);
            (rest, written) = (rest / 10, written + 1);
            if usize::from(written) == DIGITS_MAX {
                rest += std::mem::take(&mut high);
            }
        }
        if self.digits < 0 {
            put(b'-');
        }
        Some(&buffer[start..])
    }
}

impl From<i64> for ShortDecimal {
    fn from(number: i64) -> ShortDecimal {
        let digits = i128::from(number);
        ShortDecimal { digits, scale: 0 }
    }
}

impl From<ShortDecimal> for Numeric {
    fn from(short: ShortDecimal) -> Numeric {
        Numeric::Finite {
            digits: BigInt::from(short.digits),
            scale: short.scale,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn short_numbers_are_read_like_others() {
        let short = |text: &str| ShortDecimal::parse(text.as_bytes()).map(Numeric::from);
        for text in [
            "0",
            "0.00",
            "-0.50",
            "12.345",
            "-999999999999999999",
            "1234567890123456789.0000000000000001",
        ] {
            assert_eq!(short(text), Numeric::parse(text).ok(), "{text}");
        }
        for text in ["", "-", "NaN", "1e3", "1.2.3", &"9".repeat(37)] {
            assert_eq!(short(text), None, "{text}");
        }
    }

    #[test]
    fn short_numbers_are_computed_and_printed_like_others() {
        let texts = [
            "0",
            "0.000",
            "-1",
            "1.50",
            "-0.05",
            "0.0000000000000001",
            "999999999.999",
            "3",
            "-7000",
            "10000",
        ];
        for (a, b) in texts.iter().flat_map(|a| texts.map(|b| (*a, b))) {
            let [x, y] = [a, b].map(|text| ShortDecimal::parse(text.as_bytes()).unwrap());
            let [m, n] = [a, b].map(|text| Numeric::parse(text).unwrap());
            let shorts = [x.checked_add(y), x.checked_sub(y), x.checked_mul(y)];
            let pairs = shorts.into_iter().zip([m.add(&n), m.sub(&n), m.mul(&n)]);
            let quotient = x.checked_div(y).map(|quotient| (Some(quotient), m.div(&n)));
            assert!(quotient.is_some() || n.is_zero() || a.len().max(b.len()) > 6);
            for (short, long) in pairs.chain(quotient) {
                let short = short.unwrap();
                let long = long.unwrap();
                assert_eq!(Numeric::from(short), long, "{a} {b}");
                let mut text = String::new();
                long.write(&mut text);
                let printed = short.print(&mut [0; PRINTED_BYTES]).map(<[u8]>::to_vec);
                assert!(
                    printed.is_none_or(|printed| printed == text.as_bytes()),
                    "{text}"
                );
            }
        }
    }
}
