//! Numerics with few digits, which are read and added without allocations.

use num_bigint::BigInt;

use super::Numeric;

/// The number of decimal digits that always fits into an i64.
const DIGITS_MAX: usize = 18;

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
        if unsigned.len() > DIGITS_MAX || !unsigned.first()?.is_ascii_digit() {
            return None;
        }
        let (mut digits, mut scale) = (0_i64, None);
        for (place, byte) in unsigned.iter().enumerate() {
            match byte {
                b'0'..=b'9' => digits = digits * 10 + i64::from(byte - b'0'),
                b'.' if scale.is_none() => scale = Some(unsigned.len() - place - 1),
                _ => return None,
            }
        }
        let sign = if unsigned.len() < text.len() { -1 } else { 1 };
        Some(ShortDecimal {
            digits: i128::from(sign * digits),
            scale: scale.unwrap_or(0) as u16,
        })
    }

    /// The sum, if both have the same scale.
    #[inline]
    pub fn checked_add(self, other: ShortDecimal) -> Option<ShortDecimal> {
        let digits = self.digits.checked_add(other.digits)?;
        (self.scale == other.scale).then_some(ShortDecimal { digits, ..self })
    }

    /// The order, if both have the same scale.
    #[inline]
    pub fn compare(self, other: ShortDecimal) -> Option<std::cmp::Ordering> {
        (self.scale == other.scale).then(|| self.digits.cmp(&other.digits))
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
        for text in ["0", "0.00", "-0.50", "12.345", "-999999999999999999"] {
            assert_eq!(short(text), Numeric::parse(text).ok(), "{text}");
        }
        for text in ["", "-", "NaN", "1e3", "1.2.3", "9999999999999999999"] {
            assert_eq!(short(text), None, "{text}");
        }
    }
}
