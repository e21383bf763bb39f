//! Collects the year, month and day of a date, and reads times of day.

use pyql_base::error::Error;

use super::word::TimeWord;
use crate::datetime::{
    Civil, MICROSECONDS_PER_DAY, MICROSECONDS_PER_HOUR, MICROSECONDS_PER_MINUTE,
    MICROSECONDS_PER_SECOND, days_of_month,
};
use crate::settings::DateOrder;

/// The reason why a text is not a valid date or time.
pub(super) enum Invalid {
    Format,
    Overflow,
    /// A month or day is out of range: DateStyle may have the wrong order.
    Order,
    Offset,
    Zone(Error),
}

/// Fills a slot; no part of a date or time may be given twice.
pub(super) fn set_once<T>(slot: &mut Option<T>, value: T) -> Result<(), Invalid> {
    match slot.replace(value) {
        None => Ok(()),
        Some(_) => Err(Invalid::Format),
    }
}

/// The parts of a date that have been read.
#[derive(Default)]
pub(super) struct DateParts {
    year: Option<i32>,
    month: Option<i32>,
    day: Option<i32>,
    /// Replaces month and day, which are then 1.
    day_of_year: Option<i32>,
    year_form: YearForm,
    /// The month was a name, not a number.
    has_named_month: bool,
}

#[derive(Clone, Copy, Default, PartialEq)]
enum YearForm {
    #[default]
    Full,
    /// At most two digits, which stand for a year from 1970 to 2069.
    Short,
    /// Computed from a number of days, so that 0 is 1 BC.
    Astronomical,
}

impl DateParts {
    pub(super) fn is_empty(&self) -> bool {
        self.year.is_none() && self.month.is_none() && self.day.is_none()
    }

    pub(super) fn has_month_and_day(&self) -> bool {
        self.month.is_some() && self.day.is_some()
    }

    pub(super) fn is_complete(&self) -> bool {
        self.year.is_some() && self.has_month_and_day()
    }

    /// Sets the whole date, in days since 2000-01-01.
    pub(super) fn set_days(&mut self, days: i64) -> Result<(), Invalid> {
        let civil = Civil::from_days(days);
        self.year_form = YearForm::Astronomical;
        set_once(&mut self.year, civil.year)?;
        set_once(&mut self.month, civil.month as i32)?;
        set_once(&mut self.day, civil.day as i32)
    }

    /// Reads six or more digits as a whole date: `19990108`.
    pub(super) fn read_digits(&mut self, digits: &str) -> Result<(), Invalid> {
        let (year, rest) = digits.split_at(digits.len() - 4);
        self.set_year(year)?;
        set_once(&mut self.month, integer(&rest[..2])?)?;
        set_once(&mut self.day, integer(&rest[2..])?)
    }

    /// Reads parts with punctuation between them, which must complete the date: `8-jan-1999`.
    pub(super) fn read_compound(&mut self, text: &str, order: DateOrder) -> Result<(), Invalid> {
        let is_separator = |c: char| !c.is_ascii_alphanumeric();
        let text = text.strip_suffix(is_separator).unwrap_or(text);
        if text.ends_with(is_separator) {
            return Err(Invalid::Format);
        }
        let parts = text.split(is_separator).filter(|part| !part.is_empty());
        let is_number = |part: &&str| part.bytes().all(|b| b.is_ascii_digit());
        // The name of the month decides what the numbers are, wherever it stands.
        self.has_named_month = false;
        for name in parts.clone().filter(|part| !is_number(part)) {
            let Some(TimeWord::Month(month)) = TimeWord::find(name) else {
                return Err(Invalid::Format);
            };
            set_once(&mut self.month, month)?;
            self.has_named_month = true;
        }
        for digits in parts.filter(is_number) {
            self.read_number(digits, order)?;
        }
        if self.is_complete() {
            Ok(())
        } else {
            Err(Invalid::Format)
        }
    }

    pub(super) fn name_month(&mut self, month: i32) -> Result<(), Invalid> {
        // In `8 January 1999`, the number that was taken for the month is the day.
        if !self.has_named_month && self.day.is_none() {
            self.day = self.month.take_if(|number| (1..=31).contains(number));
        }
        self.has_named_month = true;
        set_once(&mut self.month, month)
    }

    /// Decides which part a number is, by the parts already known, its length, and the order of
    /// the session's DateStyle.
    pub(super) fn read_number(&mut self, digits: &str, order: DateOrder) -> Result<(), Invalid> {
        let number = integer(digits)?;
        let is_long = digits.len() >= 3;
        let year_is_first = is_long || order == DateOrder::Ymd;
        match (self.year, self.month, self.day) {
            (None, None, None) if year_is_first => self.set_year(digits)?,
            (None, None, None) if order == DateOrder::Dmy => self.day = Some(number),
            // `1999-008` is the eighth day of the year.
            (Some(_), None, None) if digits.len() == 3 && (1..=366).contains(&number) => {
                self.day_of_year = Some(number);
                self.month = Some(1);
                self.day = Some(1);
            }
            (_, None, None) | (None, None, Some(_)) => self.month = Some(number),
            (None, Some(_), None) if self.has_named_month && year_is_first => {
                self.set_year(digits)?;
            }
            // The number that was taken for a short year is the day.
            (Some(_), Some(_), None)
                if self.has_named_month && is_long && self.year_form == YearForm::Short =>
            {
                self.day = self.year.take();
                self.set_year(digits)?;
            }
            (_, Some(_), None) => self.day = Some(number),
            (None, Some(_), Some(_)) => self.set_year(digits)?,
            (Some(_), _, Some(_)) => return Err(Invalid::Format),
        }
        Ok(())
    }

    fn set_year(&mut self, digits: &str) -> Result<(), Invalid> {
        self.year_form = if digits.len() <= 2 {
            YearForm::Short
        } else {
            YearForm::Full
        };
        set_once(&mut self.year, integer(digits)?)
    }

    /// The days since 2000-01-01; `None` if a part is missing. The other parts are checked even
    /// then.
    pub(super) fn days(&self, is_before_christ: bool) -> Result<Option<i64>, Invalid> {
        let year = self.year.map(|year| match self.year_form {
            YearForm::Astronomical => Ok(year),
            YearForm::Short if !is_before_christ => Ok(year + if year < 70 { 2000 } else { 1900 }),
            _ if year == 0 => Err(Invalid::Overflow),
            _ if is_before_christ => Ok(1 - year),
            _ => Ok(year),
        });
        let year = year.transpose()?;
        let is_valid = |part: Option<i32>, last| part.is_none_or(|n| (1..=last).contains(&n));
        if !is_valid(self.month, 12) || !is_valid(self.day, 31) {
            return Err(Invalid::Order);
        }
        let (Some(year), Some(month), Some(day)) = (year, self.month, self.day) else {
            return Ok(None);
        };
        let civil = Civil {
            year,
            month: month as u32,
            day: day as u32,
            time: 0,
        };
        if civil.day > days_of_month(year, civil.month) {
            return Err(Invalid::Overflow);
        }
        Ok(Some(
            civil.days() + i64::from(self.day_of_year.unwrap_or(1)) - 1,
        ))
    }
}

/// Reads `HH:MM[:SS[.fraction]]` or `MM:SS.fraction` as microseconds.
pub(super) fn time_with_colons(text: &str) -> Result<i64, Invalid> {
    let (whole, digits) = split_fraction(text);
    let parts: Vec<&str> = whole.splitn(4, ':').collect();
    match (parts.as_slice(), digits) {
        (&[hour, minute], None) => time_of(hour, minute, "0", None),
        (&[minute, second], Some(_)) => time_of("0", minute, second, digits),
        (&[hour, minute, second], _) => time_of(hour, minute, second, digits),
        _ => Err(Invalid::Format),
    }
}

/// Reads `HHMM[SS][.fraction]` as microseconds.
pub(super) fn time_without_colons(text: &str) -> Result<i64, Invalid> {
    let (whole, digits) = split_fraction(text);
    if !matches!(whole.len(), 4 | 6) {
        return Err(Invalid::Format);
    }
    time_of(&whole[..2], &whole[2..4], &whole[4..], digits)
}

fn time_of(hour: &str, minute: &str, second: &str, digits: Option<&str>) -> Result<i64, Invalid> {
    let hour = i64::from(integer(hour)?);
    let minute = i64::from(integer(minute)?);
    let second = i64::from(integer(second)?);
    let microseconds = (fraction(digits.unwrap_or_default())? * 1e6).round_ties_even() as i64;
    let time = hour * MICROSECONDS_PER_HOUR
        + minute * MICROSECONDS_PER_MINUTE
        + second * MICROSECONDS_PER_SECOND
        + microseconds;
    // A leap second is the first one of the next minute, but no time is later than 24:00.
    if minute > 59 || second > 60 || time > MICROSECONDS_PER_DAY {
        return Err(Invalid::Overflow);
    }
    Ok(time)
}

/// Splits a number at its decimal point.
pub(super) fn split_fraction(text: &str) -> (&str, Option<&str>) {
    text.split_once('.')
        .map_or((text, None), |(whole, digits)| (whole, Some(digits)))
}

/// The value of the digits after a decimal point.
pub(super) fn fraction(digits: &str) -> Result<f64, Invalid> {
    if !digits.bytes().all(|b| b.is_ascii_digit()) {
        return Err(Invalid::Format);
    }
    format!("0.{digits}0").parse().map_err(|_| Invalid::Format)
}

/// Reads digits. None at all are zero, as in `04::06`.
pub(super) fn integer(digits: &str) -> Result<i32, Invalid> {
    digits.bytes().try_fold(0_i32, |number, byte| {
        let digit = char::from(byte).to_digit(10).ok_or(Invalid::Format)?;
        let next = number
            .checked_mul(10)
            .and_then(|n| n.checked_add(digit as i32));
        next.ok_or(Invalid::Overflow)
    })
}
