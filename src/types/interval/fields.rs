//! Intervals of certain fields: `interval '1:30' minute to second`.

use pyql_base::error::Result;

use super::{Interval, MONTHS_PER_YEAR};
use crate::datetime::{MICROSECONDS_PER_HOUR, MICROSECONDS_PER_MINUTE};
use crate::settings::IntervalStyle;

impl Interval {
    /// Reads a text of the fields from `first` to `last`: a number without a
    /// unit counts the last one, and what is smaller than it is cut off.
    pub fn parse_within(text: &str, first: &str, last: &str) -> Result<Interval> {
        let spelled = spell(text.trim(), first, last);
        let style = IntervalStyle::Postgres;
        let mut interval = Interval::parse(&spelled, style)
            // The error is to show the text as it was given.
            .or_else(|error| Interval::parse(text, style).and(Err(error)))?;
        let unit = match last {
            "year" => {
                interval.months -= interval.months % MONTHS_PER_YEAR;
                0
            }
            "month" | "day" => 0,
            "hour" => MICROSECONDS_PER_HOUR,
            "minute" => MICROSECONDS_PER_MINUTE,
            _ => 1,
        };
        if matches!(last, "year" | "month") {
            interval.days = 0;
        }
        interval.microseconds = match unit {
            0 => 0,
            unit => interval.microseconds - interval.microseconds % unit,
        };
        Ok(interval)
    }
}

/// The text with the units that its fields imply.
fn spell(text: &str, first: &str, last: &str) -> String {
    let start = text.rfind(char::is_whitespace).map_or(0, |at| at + 1);
    let (before, word) = text.split_at(start);
    let number = word.trim_start_matches(['+', '-']);
    let is_number = |text: &str| text.bytes().all(|b| b.is_ascii_digit() || b == b'.');
    let colons = number.matches(':').count();
    if !number.is_empty() && is_number(number) {
        format!("{text} {last}")
    } else if colons == 1 && (first, last) == ("minute", "second") {
        let sign = &word[..word.len() - number.len()];
        format!("{before}{sign}00:{number}")
    } else {
        text.to_owned()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// As PostgreSQL 15 prints them.
    #[test]
    fn fields_say_what_numbers_count() {
        let cases = [
            ("1", "day", "second", "00:00:01"),
            ("1 12", "day", "hour", "1 day 12:00:00"),
            ("1 12:59:10", "day", "hour", "1 day 12:00:00"),
            ("10:20", "minute", "second", "00:10:20"),
            ("-10:20", "minute", "second", "-00:10:20"),
            ("10:20", "hour", "second", "10:20:00"),
            ("1-2", "year", "month", "1 year 2 mons"),
            ("14 months 3 days", "year", "year", "1 year"),
            ("1 day 3 hours", "day", "day", "1 day"),
            ("1 month 2", "day", "day", "1 mon 2 days"),
            ("1 2:03:04.5", "minute", "minute", "1 day 02:03:00"),
            ("90", "minute", "minute", "01:30:00"),
        ];
        for (text, first, last, shown) in cases {
            let interval = Interval::parse_within(text, first, last).expect("it is one");
            let mut out = String::new();
            interval.write(IntervalStyle::Postgres, &mut out);
            assert_eq!(out, shown, "{text} {first} to {last}");
        }
        assert!(Interval::parse_within("3 4", "day", "minute").is_err());
    }
}
