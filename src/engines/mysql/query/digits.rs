//! Bounds on the digits of decimal numbers.
//!
//! The server gives all values of an expression one scale, and rounds beyond 65 digits. In pyql
//! each value has its own scale. These bounds show when both print the same.

use pyql_types::Numeric;

use crate::column_types::DECIMAL_MAX;

/// The server computes with nine words of nine digits.
const WORD_DIGITS: u16 = 9;
const WORDS_MAX: u16 = 9;

/// The digits that a sum may have beyond those of its values. With more rows than that, the
/// server would report an overflow.
const SUM_DIGITS: u16 = 12;

#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) struct Digits {
    /// The most digits before the point.
    whole: u16,
    /// The fewest and the most digits that pyql prints after the point.
    least_scale: u16,
    pub(super) scale: u16,
}

impl Digits {
    pub(super) const INTEGER: Digits = Digits::new(19, 0);

    /// NULL fits every scale.
    pub(super) const NULL: Digits = Digits {
        whole: 0,
        least_scale: DECIMAL_MAX.1 as u16,
        scale: 0,
    };

    pub(super) const fn new(whole: u16, scale: u16) -> Digits {
        Digits {
            whole,
            least_scale: scale,
            scale,
        }
    }

    /// The digits of a number; `None` if the server cannot hold it.
    pub(super) fn of(number: &Numeric) -> Option<Digits> {
        let scale = number.scale()?;
        let whole = number.abs().to_string().split('.').next()?.len();
        let whole = u16::try_from(whole)
            .ok()
            .filter(|whole| *whole <= DECIMAL_MAX.0)?;
        Digits::new(whole, scale).fitting()
    }

    /// Whether pyql prints all values with [`Digits::scale`].
    pub(super) fn has_one_scale(self) -> bool {
        self.least_scale >= self.scale
    }

    /// The digits of a value that is one of these.
    pub(super) fn either(all: &[Digits]) -> Option<Digits> {
        let merged = all.iter().fold(Digits::NULL, |one, other| Digits {
            whole: one.whole.max(other.whole),
            least_scale: one.least_scale.min(other.least_scale),
            scale: one.scale.max(other.scale),
        });
        merged.fitting()
    }

    /// The digits of a sum or difference of these operands.
    pub(super) fn added(all: &[Digits]) -> Option<Digits> {
        let mut sum = Digits::either(all)?;
        sum.whole += 1;
        sum.least_scale = all.iter().map(|digits| digits.least_scale).max()?;
        sum.fitting()
    }

    pub(super) fn multiplied(all: &[Digits]) -> Option<Digits> {
        let parts = all.iter().flat_map(|digits| [digits.whole, digits.scale]);
        let words: u16 = parts.map(|count| count.div_ceil(WORD_DIGITS)).sum();
        let least_scale: u16 = all.iter().map(|digits| digits.least_scale).sum();
        let product = Digits {
            whole: all.iter().map(|digits| digits.whole).sum(),
            least_scale: least_scale.min(Digits::NULL.least_scale),
            scale: all.iter().map(|digits| digits.scale).sum(),
        };
        if words > WORDS_MAX {
            return None;
        }
        product.fitting()
    }

    /// The digits of the aggregate `sum`.
    pub(super) fn summed(all: &[Digits]) -> Option<Digits> {
        let mut sum = Digits::either(all)?;
        sum.whole += SUM_DIGITS;
        sum.fitting()
    }

    /// The digits of a quotient that is rounded to at most `scale` digits. The dividend must fit the
    /// server's largest scale.
    pub(super) fn divided(self, divisor: Digits, scale: u16) -> Option<Digits> {
        let whole = self.whole + divisor.scale;
        let is_known = self.has_one_scale() && divisor.has_one_scale();
        let fits = whole + DECIMAL_MAX.1 as u16 <= DECIMAL_MAX.0
            && divisor.whole + DECIMAL_MAX.1 as u16 <= DECIMAL_MAX.0
            && self.scale.max(divisor.scale) <= WORD_DIGITS;
        (is_known && fits).then_some(Digits {
            whole,
            least_scale: 0,
            scale,
        })
    }

    /// The digits of a value that is rounded to a scale.
    pub(super) fn rounded(self, scale: u16) -> Option<Digits> {
        Digits::new(self.whole + 1, scale).fitting()
    }

    fn fitting(self) -> Option<Digits> {
        let fits = self.scale <= DECIMAL_MAX.1 as u16 && self.whole + self.scale <= DECIMAL_MAX.0;
        fits.then_some(self)
    }
}
