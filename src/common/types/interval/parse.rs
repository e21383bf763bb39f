//! Parser for intervals in the formats of PostgreSQL, the SQL standard and ISO
//! 8601.
//!
//! Not handled: ISO 8601's format without designators and hyphens
//! (`P00010203`).

use std::borrow::Cow;

use pyql_base::error::{Error, Result, SqlState};

use super::{DAYS_PER_MONTH, Interval, IntervalModifier};
use crate::datetime::{
    MICROSECONDS_PER_DAY, MICROSECONDS_PER_HOUR, MICROSECONDS_PER_MINUTE, MICROSECONDS_PER_SECOND,
};
use crate::settings::IntervalStyle;

impl Interval {
    /// Reads an interval. `style` affects only signs: in the SQL standard's
    /// style a leading minus applies to all fields if no other field has a
    /// sign.
    pub fn parse(text: &str, style: IntervalStyle) -> Result<Interval> {
        let trimmed = text.trim_matches(|c: char| c.is_ascii_whitespace());
        let result = match trimmed.strip_prefix(['P', 'p']) {
            Some(iso) => parse_iso(iso),
            None => parse_fields(trimmed, style),
        };
        result.map_err(|trouble| match trouble {
            InvalidInterval::Format => Error::new(
                SqlState::INVALID_DATETIME_FORMAT,
                format!("invalid input syntax for type interval: \"{text}\""),
            ),
            InvalidInterval::Overflow => Error::new(
                SqlState::INTERVAL_FIELD_OVERFLOW,
                format!("interval field value out of range: \"{text}\""),
            ),
        })
    }
}

enum InvalidInterval {
    Format,
    Overflow,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum IntervalUnit {
    Millennium,
    Century,
    Decade,
    Year,
    Month,
    Week,
    Day,
    Hour,
    Minute,
    Second,
    Millisecond,
    Microsecond,
}

const UNITS: &[(IntervalUnit, &[&str])] = &[
    (
        IntervalUnit::Millennium,
        &["mil", "mils", "millennium", "millenniums", "millennia"],
    ),
    (
        IntervalUnit::Century,
        &["c", "cent", "century", "centuries"],
    ),
    (IntervalUnit::Decade, &["dec", "decs", "decade", "decades"]),
    (IntervalUnit::Year, &["y", "yr", "yrs", "year", "years"]),
    (IntervalUnit::Month, &["mon", "mons", "month", "months"]),
    (IntervalUnit::Week, &["w", "week", "weeks"]),
    (IntervalUnit::Day, &["d", "day", "days"]),
    (IntervalUnit::Hour, &["h", "hr", "hrs", "hour", "hours"]),
    (
        IntervalUnit::Minute,
        &["m", "min", "mins", "minute", "minutes"],
    ),
    (
        IntervalUnit::Second,
        &["s", "sec", "secs", "second", "seconds"],
    ),
    (
        IntervalUnit::Millisecond,
        &[
            "ms",
            "msec",
            "msecs",
            "msecond",
            "mseconds",
            "millisecond",
            "milliseconds",
        ],
    ),
    (
        IntervalUnit::Microsecond,
        &[
            "us",
            "usec",
            "usecs",
            "usecond",
            "useconds",
            "microsecond",
            "microseconds",
        ],
    ),
];

/// The unit of a name or abbreviation.
pub(crate) fn unit(word: &str) -> Option<IntervalUnit> {
    UNITS
        .iter()
        .find(|(_, names)| names.iter().any(|name| name.eq_ignore_ascii_case(word)))
        .map(|(unit, _)| *unit)
}

/// A number as written. The sign applies to the fraction too.
#[derive(Clone, Copy)]
struct Number {
    negative: bool,
    whole: i64,
    fraction: f64,
}

impl Number {
    fn parse(text: &str) -> Result<Number, InvalidInterval> {
        let unsigned = text.strip_prefix(['+', '-']).unwrap_or(text);
        let (whole, fraction) = unsigned.split_once('.').unwrap_or((unsigned, ""));
        let is_digits = |text: &str| text.bytes().all(|b| b.is_ascii_digit());
        if whole.len() + fraction.len() == 0 || !is_digits(whole) || !is_digits(fraction) {
            return Err(InvalidInterval::Format);
        }
        Ok(Number {
            negative: text.starts_with('-'),
            whole: match whole {
                "" => 0,
                digits => digits.parse().map_err(|_| InvalidInterval::Overflow)?,
            },
            fraction: match fraction {
                "" => 0.0,
                digits => format!("0.{digits}")
                    .parse()
                    .map_err(|_| InvalidInterval::Format)?,
            },
        })
    }

    fn signed(&self) -> (i64, f64) {
        if self.negative {
            (-self.whole, -self.fraction)
        } else {
            (self.whole, self.fraction)
        }
    }
}

/// The sum of the fields read so far.
#[derive(Default)]
struct IntervalBuilder {
    months: i64,
    days: i64,
    microseconds: i64,
    /// The units read so far, one bit for each.
    used_units: u32,
    /// A time of day was read: later fractions of days are ignored, since
    /// PostgreSQL reads from the end and the time of day overwrites them.
    has_clock: bool,
}

impl IntervalBuilder {
    /// Fails if the unit was used before.
    fn use_once(&mut self, unit: IntervalUnit) -> Result<(), InvalidInterval> {
        let bit = 1 << unit as u32;
        if self.used_units & bit != 0 {
            return Err(InvalidInterval::Format);
        }
        self.used_units |= bit;
        Ok(())
    }

    fn add(&mut self, number: &Number, unit: IntervalUnit) -> Result<(), InvalidInterval> {
        self.use_once(unit)?;
        if unit == IntervalUnit::Second && number.fraction != 0.0 {
            self.use_once(IntervalUnit::Millisecond)?;
            self.use_once(IntervalUnit::Microsecond)?;
        }
        let (whole, fraction) = number.signed();
        let years = match unit {
            IntervalUnit::Millennium => 1000,
            IntervalUnit::Century => 100,
            IntervalUnit::Decade => 10,
            IntervalUnit::Year => 1,
            IntervalUnit::Month => {
                self.add_months(Some(whole))?;
                return self.add_day_fraction(fraction * DAYS_PER_MONTH as f64);
            }
            IntervalUnit::Week => {
                self.add_days(whole.checked_mul(7))?;
                return self.add_day_fraction(fraction * 7.0);
            }
            IntervalUnit::Day => {
                self.add_days(Some(whole))?;
                return self.add_time_fraction(fraction * MICROSECONDS_PER_DAY as f64);
            }
            IntervalUnit::Hour => return self.add_time(whole, fraction, MICROSECONDS_PER_HOUR),
            IntervalUnit::Minute => return self.add_time(whole, fraction, MICROSECONDS_PER_MINUTE),
            IntervalUnit::Second => return self.add_time(whole, fraction, MICROSECONDS_PER_SECOND),
            IntervalUnit::Millisecond => return self.add_time(whole, fraction, 1000),
            IntervalUnit::Microsecond => return self.add_time(whole, fraction, 1),
        };
        self.add_months(whole.checked_mul(years * 12))?;
        let months = (fraction * (years * 12) as f64).round_ties_even();
        self.add_months(Some(months as i64))
    }

    fn add_months(&mut self, months: Option<i64>) -> Result<(), InvalidInterval> {
        self.months = within_i32(months.and_then(|months| self.months.checked_add(months)))?;
        Ok(())
    }

    fn add_days(&mut self, days: Option<i64>) -> Result<(), InvalidInterval> {
        self.days = within_i32(days.and_then(|days| self.days.checked_add(days)))?;
        Ok(())
    }

    fn add_day_fraction(&mut self, days: f64) -> Result<(), InvalidInterval> {
        self.add_days(Some(days.trunc() as i64))?;
        self.add_time_fraction(days.fract() * MICROSECONDS_PER_DAY as f64)
    }

    fn add_time(&mut self, whole: i64, fraction: f64, unit: i64) -> Result<(), InvalidInterval> {
        self.microseconds = whole
            .checked_mul(unit)
            .and_then(|more| self.microseconds.checked_add(more))
            .ok_or(InvalidInterval::Overflow)?;
        self.add_time_fraction(fraction * unit as f64)
    }

    fn add_time_fraction(&mut self, microseconds: f64) -> Result<(), InvalidInterval> {
        if self.has_clock {
            return Ok(());
        }
        let more = microseconds.round_ties_even() as i64;
        self.microseconds = self
            .microseconds
            .checked_add(more)
            .ok_or(InvalidInterval::Overflow)?;
        Ok(())
    }

    fn finish(self, negate: bool) -> Result<Interval, InvalidInterval> {
        if self.used_units == 0 {
            return Err(InvalidInterval::Format);
        }
        let sign = if negate { -1 } else { 1 };
        Ok(Interval {
            months: i32::try_from(sign * self.months).map_err(|_| InvalidInterval::Overflow)?,
            days: i32::try_from(sign * self.days).map_err(|_| InvalidInterval::Overflow)?,
            microseconds: self
                .microseconds
                .checked_mul(sign)
                .ok_or(InvalidInterval::Overflow)?,
        })
    }
}

fn within_i32(value: Option<i64>) -> Result<i64, InvalidInterval> {
    value
        .filter(|value| i32::try_from(*value).is_ok())
        .ok_or(InvalidInterval::Overflow)
}

/// More fields than any interval has, as in PostgreSQL.
const FIELDS_MAX: usize = 25;

/// Reads `1 year 2 mons`, `1 month - 1 day`, `1-2 3 4:05:06` or `@ 5 hours ago`.
fn parse_fields(text: &str, style: IntervalStyle) -> Result<Interval, InvalidInterval> {
    let text = &*without_blanks_after_signs(text);
    if text.split_ascii_whitespace().nth(FIELDS_MAX).is_some() {
        return Err(InvalidInterval::Format);
    }
    let words = split(text)?;
    let (words, ago) = match words.split_last() {
        Some((last, rest)) if last.eq_ignore_ascii_case("ago") => (rest, true),
        _ => (&words[..], false),
    };
    let signs = words.iter().filter(|word| word.starts_with(['+', '-']));
    let all_negative = style == IntervalStyle::SqlStandard
        && words.first().is_some_and(|word| word.starts_with('-'))
        && signs.count() == 1;
    let mut sum = IntervalBuilder::default();
    let mut at = 0;
    while let Some(word) = words.get(at) {
        let next = words.get(at + 1).copied();
        at += 1;
        let negative = all_negative && at > 1;
        if word.contains(':') {
            add_clock(&mut sum, word, negative)?;
            // As in PostgreSQL, a unit after a time of day has no effect.
            at += usize::from(next.and_then(unit).is_some());
        } else if is_year_month(word) {
            add_year_month(&mut sum, word, negative)?;
        } else {
            let mut number = Number::parse(word)?;
            number.negative |= negative;
            match next {
                Some(name) if name.starts_with(|c: char| c.is_ascii_alphabetic()) => {
                    sum.add(&number, unit(name).ok_or(InvalidInterval::Format)?)?;
                    at += 1;
                }
                Some(next) if next.contains(':') || is_hours(&words[at..]) => {
                    sum.add(&number, IntervalUnit::Day)?;
                }
                None => sum.add(&number, IntervalUnit::Second)?,
                Some(_) => return Err(InvalidInterval::Format),
            }
        }
    }
    sum.finish(ago)
}

/// Whether a number of hours follows: a number without a unit before it means
/// days.
fn is_hours(words: &[&str]) -> bool {
    words.len() > 1 && !is_year_month(words[0]) && unit(words[1]) == Some(IntervalUnit::Hour)
}

/// Removes the white space between a sign and its number.
fn without_blanks_after_signs(text: &str) -> Cow<'_, str> {
    let blank = |byte: Option<&u8>| byte.is_none_or(u8::is_ascii_whitespace);
    let bytes = text.as_bytes();
    let is_apart = |at: usize| {
        matches!(bytes[at], b'+' | b'-')
            && blank(at.checked_sub(1).and_then(|before| bytes.get(before)))
            && bytes.get(at + 1).is_some_and(u8::is_ascii_whitespace)
    };
    let Some(first) = (0..bytes.len()).find(|at| is_apart(*at)) else {
        return Cow::Borrowed(text);
    };
    let mut joined = text[..first].to_owned();
    let mut rest = &text[first..];
    while let Some(at) = rest.find(['+', '-']) {
        let (before, after) = rest.split_at(at + 1);
        joined.push_str(before);
        rest = after;
        if before.len() == 1 || before[..at].ends_with(|c: char| c.is_ascii_whitespace()) {
            rest = rest.trim_start_matches(|c: char| c.is_ascii_whitespace());
        }
    }
    joined.push_str(rest);
    Cow::Owned(joined)
}

/// Splits a text into words and numbers with their signs.
fn split(text: &str) -> Result<Vec<&str>, InvalidInterval> {
    let mut words = Vec::new();
    let mut rest = text;
    loop {
        rest = rest.trim_start_matches(|c: char| c.is_ascii_whitespace() || c == '@' || c == ',');
        let Some(first) = rest.bytes().next() else {
            return Ok(words);
        };
        let length = if first.is_ascii_alphabetic() {
            rest.bytes().take_while(u8::is_ascii_alphabetic).count()
        } else {
            let sign = usize::from(matches!(first, b'+' | b'-'));
            let digits = rest[sign..]
                .bytes()
                .take_while(|b| b.is_ascii_digit() || matches!(b, b'.' | b':' | b'-'))
                .count();
            let is_bare_fraction = sign == 1 && rest.as_bytes().get(1) == Some(&b'.');
            if digits == 0 || is_bare_fraction {
                return Err(InvalidInterval::Format);
            }
            sign + digits
        };
        words.push(&rest[..length]);
        rest = &rest[length..];
    }
}

fn is_year_month(word: &str) -> bool {
    word.len() > 1 && word[1..].contains('-')
}

fn add_year_month(
    sum: &mut IntervalBuilder,
    word: &str,
    negative: bool,
) -> Result<(), InvalidInterval> {
    let unsigned = word.strip_prefix(['+', '-']).unwrap_or(word);
    let (years, months) = unsigned.split_once('-').ok_or(InvalidInterval::Format)?;
    if unsigned.contains('.') || months.contains('-') {
        return Err(InvalidInterval::Format);
    }
    let years = Number::parse(years)?;
    let months = Number::parse(months)?;
    if months.whole > 11 {
        return Err(InvalidInterval::Overflow);
    }
    let negative = negative || word.starts_with('-');
    // Both count as months, so that another field may give years.
    let whole = years
        .whole
        .checked_mul(12)
        .and_then(|total| total.checked_add(months.whole))
        .ok_or(InvalidInterval::Overflow)?;
    let number = Number {
        negative,
        whole,
        fraction: 0.0,
    };
    sum.add(&number, IntervalUnit::Month)
}

/// Reads `4:05:06.7` or `4:05`. One colon and a decimal point mean minutes and
/// seconds.
fn add_clock(sum: &mut IntervalBuilder, word: &str, negative: bool) -> Result<(), InvalidInterval> {
    let unsigned = word.strip_prefix(['+', '-']).unwrap_or(word);
    let negative = negative || word.starts_with('-');
    if unsigned.contains(['+', '-']) {
        return Err(InvalidInterval::Format);
    }
    let parts: Vec<&str> = unsigned.splitn(4, ':').collect();
    let (hours, minutes, seconds) = match parts[..] {
        [hours, minutes, seconds] => (hours, minutes, seconds),
        [minutes, seconds] if seconds.contains('.') => ("0", minutes, seconds),
        [hours, minutes] => (hours, minutes, "0"),
        _ => return Err(InvalidInterval::Format),
    };
    let hours = Number::parse(hours)?;
    let minutes = Number::parse(minutes)?;
    let seconds = Number::parse(seconds)?;
    if hours.fraction != 0.0 || minutes.fraction != 0.0 {
        return Err(InvalidInterval::Format);
    }
    if minutes.whole > 59 || seconds.whole > 60 {
        return Err(InvalidInterval::Overflow);
    }
    for (number, unit) in [
        (hours, IntervalUnit::Hour),
        (minutes, IntervalUnit::Minute),
        (seconds, IntervalUnit::Second),
    ] {
        sum.add(&Number { negative, ..number }, unit)?;
    }
    for unit in [IntervalUnit::Millisecond, IntervalUnit::Microsecond] {
        if seconds.fraction == 0.0 {
            sum.use_once(unit)?;
        }
    }
    sum.has_clock = true;
    Ok(())
}

/// Reads the text after `P`: `1Y2M3DT4H5M6S` or `0001-02-03T04:05:06`.
fn parse_iso(text: &str) -> Result<Interval, InvalidInterval> {
    let (date, time) = match text.split_once(['T', 't']) {
        Some(("", "")) => return Ok(Interval::default()),
        Some((date, time)) => (date, time),
        None => (text, ""),
    };
    let mut sum = IntervalBuilder::default();
    let has_no_letters = |part: &str| !part.is_empty() && !part.contains(char::is_alphabetic);
    if has_no_letters(date) {
        let units = [IntervalUnit::Year, IntervalUnit::Month, IntervalUnit::Day];
        add_positional(&mut sum, date, ('-', 8), units)?;
    } else {
        add_designated(&mut sum, date, |letter| match letter {
            b'Y' => Some(IntervalUnit::Year),
            b'M' => Some(IntervalUnit::Month),
            b'W' => Some(IntervalUnit::Week),
            b'D' => Some(IntervalUnit::Day),
            _ => None,
        })?;
    }
    if time.contains(':') {
        add_clock(&mut sum, time, false)?;
    } else if has_no_letters(time) {
        let units = [
            IntervalUnit::Hour,
            IntervalUnit::Minute,
            IntervalUnit::Second,
        ];
        add_positional(&mut sum, time, (':', 6), units)?;
    } else {
        add_designated(&mut sum, time, |letter| match letter {
            b'H' => Some(IntervalUnit::Hour),
            b'M' => Some(IntervalUnit::Minute),
            b'S' => Some(IntervalUnit::Second),
            _ => None,
        })?;
    }
    sum.finish(false)
}

/// Adds fields that a separator divides. A text of `width` digits has two for each field but the first.
fn add_positional(
    sum: &mut IntervalBuilder,
    text: &str,
    (separator, width): (char, usize),
    units: [IntervalUnit; 3],
) -> Result<(), InvalidInterval> {
    let mut parts = Vec::new();
    if text.len() == width && text.bytes().all(|byte| byte.is_ascii_digit()) {
        parts.extend([
            &text[..width - 4],
            &text[width - 4..width - 2],
            &text[width - 2..],
        ]);
    } else {
        // The first character may be a sign.
        let mut start = 0;
        for (at, _) in text
            .match_indices(separator)
            .filter(|occurrence| occurrence.0 > 0)
            .take(units.len())
        {
            parts.push(&text[start..at]);
            start = at + 1;
        }
        parts.push(&text[start..]);
    }
    if parts.len() > units.len() {
        return Err(InvalidInterval::Format);
    }
    parts
        .into_iter()
        .zip(units)
        .try_for_each(|(part, unit)| sum.add(&Number::parse(part)?, unit))
}

fn add_designated(
    sum: &mut IntervalBuilder,
    mut text: &str,
    unit: impl Fn(u8) -> Option<IntervalUnit>,
) -> Result<(), InvalidInterval> {
    while !text.is_empty() {
        let length = text
            .bytes()
            .position(|b| b.is_ascii_alphabetic())
            .ok_or(InvalidInterval::Format)?;
        if text.starts_with('+') {
            return Err(InvalidInterval::Format);
        }
        let number = Number::parse(&text[..length])?;
        let letter = text.as_bytes()[length].to_ascii_uppercase();
        sum.add(&number, unit(letter).ok_or(InvalidInterval::Format)?)?;
        text = &text[length + 1..];
    }
    Ok(())
}

impl IntervalModifier {
    /// Reads a text, in which a number without a unit counts the last field.
    pub fn parse(self, text: &str, style: IntervalStyle) -> Result<Interval> {
        let Some((first, last)) = self.first_and_last() else {
            return Interval::parse(text, style);
        };
        Interval::parse(&spell(text.trim(), first, last), style)
            // The error is to show the text as it was given.
            .or_else(|error| Interval::parse(text, style).and(Err(error)))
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
