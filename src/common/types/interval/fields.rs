//! Intervals of certain fields: `interval '1:30' minute to second`.

use std::fmt;

use pyql_macros::Msgpack;
use serde::{Deserialize, Serialize};

use super::{Interval, MONTHS_PER_YEAR};
use crate::datetime::{MICROSECONDS_PER_HOUR, MICROSECONDS_PER_MINUTE};

/// The fields that a type can name, with their masks in `atttypmod`. Their positions are stored.
const FIELDS: [(&str, i32); 14] = [
    ("", 0x7fff),
    ("year", 0x4),
    ("month", 0x2),
    ("day", 0x8),
    ("hour", 0x400),
    ("minute", 0x800),
    ("second", 0x1000),
    ("year to month", 0x6),
    ("day to hour", 0x408),
    ("day to minute", 0xc08),
    ("day to second", 0x1c08),
    ("hour to minute", 0xc00),
    ("hour to second", 0x1c00),
    ("minute to second", 0x1800),
];

/// The value of the precision's bits if there is none.
const NO_PRECISION: u8 = 7;

/// The fields and the precision of the type `interval`. The lowest three bits are the precision,
/// and the others a position in [`FIELDS`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize, Msgpack)]
#[serde(transparent)]
pub struct IntervalModifier(u8);

impl IntervalModifier {
    /// The modifier of `interval(digits)`.
    pub fn of_precision(digits: u8) -> IntervalModifier {
        IntervalModifier(digits.min(6))
    }

    /// The modifier for fields such as `day to second`; `None` if there are no such fields.
    pub fn of_fields(fields: &str, digits: Option<u8>) -> Option<IntervalModifier> {
        let position = FIELDS.iter().position(|entry| entry.0 == fields)?;
        let digits = digits.map_or(NO_PRECISION, |digits| digits.min(6));
        let modifier = IntervalModifier((position as u8) << 3 | digits);
        modifier.is_valid().then_some(modifier)
    }

    /// Reads PostgreSQL's `atttypmod`.
    pub fn of_number(number: i32) -> Option<IntervalModifier> {
        let (fields, _) = FIELDS.iter().find(|entry| entry.1 == number >> 16)?;
        IntervalModifier::of_fields(fields, u8::try_from(number & 0xffff).ok())
    }

    /// PostgreSQL's `atttypmod`.
    pub fn number(self) -> i32 {
        self.entry().1 << 16 | self.precision().map_or(0xffff, i32::from)
    }

    /// Whether the modifier restricts anything, and has known fields.
    pub fn is_valid(self) -> bool {
        self.0 != NO_PRECISION && usize::from(self.0 >> 3) < FIELDS.len()
    }

    /// The digits after the decimal point of the seconds, if they are limited.
    pub fn precision(self) -> Option<u8> {
        Some(self.0 & NO_PRECISION).filter(|precision| *precision != NO_PRECISION)
    }

    /// The fields in lower case, unless the interval has all.
    pub fn fields(self) -> Option<&'static str> {
        Some(self.entry().0).filter(|fields| !fields.is_empty())
    }

    /// Cuts off what is smaller than the last field.
    pub fn truncate(self, mut interval: Interval) -> Interval {
        let last = self.first_and_last().map_or("second", |units| units.1);
        interval.microseconds -= match last {
            "second" => 0,
            "minute" => interval.microseconds % MICROSECONDS_PER_MINUTE,
            "hour" => interval.microseconds % MICROSECONDS_PER_HOUR,
            _ => interval.microseconds,
        };
        if matches!(last, "year" | "month") {
            interval.days = 0;
        }
        if last == "year" {
            interval.months -= interval.months % MONTHS_PER_YEAR;
        }
        interval
    }

    fn entry(self) -> (&'static str, i32) {
        *FIELDS.get(usize::from(self.0 >> 3)).unwrap_or(&FIELDS[0])
    }

    pub(super) fn first_and_last(self) -> Option<(&'static str, &'static str)> {
        let fields = self.fields()?;
        Some(fields.split_once(" to ").unwrap_or((fields, fields)))
    }
}

/// What follows the word `interval`, such as ` day to second(3)`.
impl fmt::Display for IntervalModifier {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if let Some(fields) = self.fields() {
            write!(f, " {fields}")?;
        }
        self.precision()
            .map_or(Ok(()), |digits| write!(f, "({digits})"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::settings::IntervalStyle;

    /// As PostgreSQL 15 prints them.
    #[test]
    fn fields_say_what_numbers_count() {
        let cases = [
            ("1", "day to second", "00:00:01"),
            ("1 12", "day to hour", "1 day 12:00:00"),
            ("1 12:59:10", "day to hour", "1 day 12:00:00"),
            ("10:20", "minute to second", "00:10:20"),
            ("-10:20", "minute to second", "-00:10:20"),
            ("10:20", "hour to second", "10:20:00"),
            ("1-2", "year to month", "1 year 2 mons"),
            ("14 months 3 days", "year", "1 year"),
            ("1 day 3 hours", "day", "1 day"),
            ("1 month 2", "day", "1 mon 2 days"),
            ("1 2:03:04.5", "minute", "1 day 02:03:00"),
            ("90", "minute", "01:30:00"),
        ];
        let of = |fields| IntervalModifier::of_fields(fields, None).expect("they are fields");
        let style = IntervalStyle::Postgres;
        for (text, fields, shown) in cases {
            let interval = of(fields).parse(text, style).expect("it is one");
            let mut out = String::new();
            of(fields).truncate(interval).write(style, &mut out);
            assert_eq!(out, shown, "{text} {fields}");
        }
        assert!(of("day to minute").parse("3 4", style).is_err());
    }

    #[test]
    fn a_precision_alone_is_stored_as_version_0_3_0_has_it() {
        assert_eq!(IntervalModifier::of_precision(3), IntervalModifier(3));
        assert_eq!(
            IntervalModifier::of_number(0x7fff_0003),
            Some(IntervalModifier(3))
        );
    }
}
