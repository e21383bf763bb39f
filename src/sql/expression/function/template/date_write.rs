//! to_char for timestamps and intervals.

use pyql_base::error::{Error, Result, SqlState};
use pyql_base::limits::spend;
use pyql_types::datetime;
use pyql_types::datetime::zone::Zone;
use pyql_types::datetime::{
    Civil, JULIAN_EPOCH_DAYS, MICROSECONDS_PER_HOUR, MICROSECONDS_PER_MINUTE,
    MICROSECONDS_PER_SECOND,
};

use super::date_fields::{Case, DAYS, Field, Kind, MONTHS, ROMAN_MONTHS, Template};
use super::{PIECE_UNITS, Segment, ordinal};
use crate::function::definition::{Definition, scalar};

#[rustfmt::skip]
pub(in crate::function) const FUNCTIONS: &[Definition] = &[
    scalar!("to_char", fn(timestamp, text) -> text, |at, template| {
        print(DateTimeParts::of_timestamp(at), template)
    }).stable(),
    scalar!("to_char", fn(Call, timestamptz, text) -> text, |call, at, template| {
        let zone = Zone::of(&call.context.settings.time_zone)?;
        let mut parts = DateTimeParts::of_timestamp(zone.to_local(at)?);
        if let Some(parts) = &mut parts {
            parts.zone = Some((zone.offset_at(at), zone.abbreviation_at(at)));
        }
        print(parts, template)
    }).stable(),
    scalar!("to_char", fn(interval, text) -> text, |span, template| {
        let parts = DateTimeParts {
            year: i64::from(span.months / 12),
            month: i64::from(span.months % 12),
            day: i64::from(span.days),
            day_number: days_since_2000(span.months / 12, span.months % 12, span.days),
            is_interval: true,
            hour: span.microseconds / MICROSECONDS_PER_HOUR,
            microseconds: span.microseconds % MICROSECONDS_PER_HOUR,
            zone: None,
        };
        print(Some(parts), template)
    }).stable(),
];

/// The parts of a timestamp or an interval.
struct DateTimeParts {
    year: i64,
    month: i64,
    day: i64,
    /// The days since 2000-01-01. For an interval, its years, months and days
    /// are used as a date.
    day_number: i64,
    is_interval: bool,
    hour: i64,
    /// The microseconds within the hour.
    microseconds: i64,
    /// The offset in seconds east of UTC, and the abbreviation.
    zone: Option<(i32, String)>,
}

impl DateTimeParts {
    fn of_timestamp(at: i64) -> Option<DateTimeParts> {
        if datetime::is_infinite(at) {
            return None;
        }
        let civil = Civil::from_timestamp(at);
        Some(DateTimeParts {
            year: civil.year.into(),
            month: civil.month.into(),
            day: civil.day.into(),
            day_number: civil.days(),
            is_interval: false,
            hour: civil.time / MICROSECONDS_PER_HOUR,
            microseconds: civil.time % MICROSECONDS_PER_HOUR,
            zone: None,
        })
    }

    /// Returns the year for printing. 1 BC is stored as 0 and printed as 1. The
    /// years of an interval are unchanged.
    fn displayed_year(&self) -> i64 {
        if self.year <= 0 && !self.is_interval {
            1 - self.year
        } else {
            self.year
        }
    }

    /// Fails for an interval, since only dates have eras, time zones and names
    /// of months and days.
    fn require_date(&self) -> Result<()> {
        if self.is_interval {
            Err(Error::new(
                SqlState::INVALID_DATETIME_FORMAT,
                "invalid format specification for an interval value",
            )
            .hint("Intervals are not tied to specific calendar dates."))
        } else {
            Ok(())
        }
    }

    /// Returns the day of the week, where Sunday is 0.
    fn weekday(&self) -> Result<i64> {
        self.require_date()?;
        Ok(datetime::weekday(self.day_number))
    }

    /// Returns the day of the year, starting at 1. For an interval, a month has
    /// 30 days.
    fn day_of_year(&self) -> i64 {
        if self.is_interval {
            return (self.year * 12 + self.month) * 30 + self.day;
        }
        let first = Civil {
            year: self.year as i32,
            month: 1,
            day: 1,
            time: 0,
        };
        self.day_number - first.days() + 1
    }

    /// Returns the ISO 8601 year, week and day of the year.
    fn iso(&self) -> (i64, i64, i64) {
        let day = self.day_number;
        // A week belongs to the year that contains its Thursday.
        let monday = day - (datetime::weekday(day) + 6) % 7;
        let year = Civil::from_days(monday + 3).year;
        let start = iso_year_start(year);
        (year.into(), (monday - start) / 7 + 1, day - start + 1)
    }
}

/// Returns PostgreSQL's day number for a date whose month or day may be out of
/// range.
fn days_since_2000(year: i32, month: i32, day: i32) -> i64 {
    let (year, month) = if month > 2 {
        (i64::from(year) + 4800, i64::from(month) + 1)
    } else {
        (i64::from(year) + 4799, i64::from(month) + 13)
    };
    let century = year / 100;
    let julian = year * 365 - 32_167 + year / 4 - century + century / 4;
    julian + 7834 * month / 256 + i64::from(day) - i64::from(JULIAN_EPOCH_DAYS)
}

/// Returns the Monday of ISO week 1, in days since 2000-01-01.
pub(super) fn iso_year_start(year: i32) -> i64 {
    let fourth = Civil {
        year,
        month: 1,
        day: 4,
        time: 0,
    };
    let day = fourth.days();
    day - (datetime::weekday(day) + 6) % 7
}

/// Formats a value. The result is NULL if it is infinite or the template is
/// empty.
fn print(parts: Option<DateTimeParts>, template: &str) -> Result<Option<String>> {
    if template.is_empty() {
        return Ok(None);
    }
    let Some(parts) = parts else {
        return Ok(None);
    };
    let mut out = String::new();
    for segment in &Template::of(template)?.segments {
        spend(PIECE_UNITS)?;
        match segment {
            Segment::Literal(c, _) => out.push(*c),
            Segment::Field(field) => {
                let start = out.len();
                write(&parts, field, &mut out)?;
                if let Some(upper) = field.ordinal
                    && field.kind.is_digits()
                {
                    out.push_str(ordinal(&out[start..], upper));
                }
            }
        }
    }
    Ok(Some(out))
}

fn write(parts: &DateTimeParts, field: &Field, out: &mut String) -> Result<()> {
    let year = parts.displayed_year();
    let last = |year: i64, digits: u32| match digits {
        4 => (year, 4),
        digits => (year % 10_i64.pow(digits), digits as usize),
    };
    let seconds = parts.microseconds % MICROSECONDS_PER_MINUTE / MICROSECONDS_PER_SECOND;
    let fraction = parts.microseconds % MICROSECONDS_PER_SECOND;
    let minutes = parts.microseconds / MICROSECONDS_PER_MINUTE;
    let (value, width) = match field.kind {
        Kind::Hour24 => (parts.hour, 2),
        Kind::Hour12 => match parts.hour % 12 {
            0 => (12, 2),
            hour => (hour, 2),
        },
        Kind::Minute => (minutes, 2),
        Kind::Second => (seconds, 2),
        Kind::Milliseconds => (fraction / 1000, 3),
        Kind::Microseconds => (fraction, 6),
        Kind::Fraction(digits) => {
            let shown = fraction / 10_i64.pow(6 - digits);
            let width = digits as usize;
            out.push_str(&format!("{shown:0width$}"));
            return Ok(());
        }
        Kind::SecondOfDay => (parts.hour * 3600 + minutes * 60 + seconds, 0),
        // The minus sign counts as one of the two characters.
        Kind::DayOfMonth if parts.day < 0 => (parts.day, 1),
        Kind::DayOfMonth => (parts.day, 2),
        Kind::DayOfYear => (parts.day_of_year(), 3),
        Kind::DayOfWeek => (parts.weekday()? + 1, 0),
        Kind::IsoDayOfWeek => ((parts.weekday()? + 6) % 7 + 1, 0),
        Kind::IsoDayOfYear => (parts.iso().2, 3),
        Kind::Month => (parts.month, 2),
        Kind::Quarter if parts.month == 0 => return Ok(()),
        Kind::Quarter => ((parts.month - 1) / 3 + 1, 0),
        Kind::Week => ((parts.day_of_year() - 1) / 7 + 1, 2),
        Kind::IsoWeek => (parts.iso().1, 2),
        Kind::WeekOfMonth => ((parts.day - 1) / 7 + 1, 0),
        Kind::Year(digits) => last(year, digits),
        Kind::IsoYear(digits) => match parts.iso().0 {
            iso if iso <= 0 && !parts.is_interval => last(1 - iso, digits),
            iso => last(iso, digits),
        },
        Kind::Julian => (parts.day_number + i64::from(JULIAN_EPOCH_DAYS), 0),
        Kind::Century => (century(parts), 2),
        _ => return write_text(parts, field, out),
    };
    // The minus sign is not included in the width.
    let width = if field.fill {
        0
    } else {
        width + usize::from(value < 0)
    };
    out.push_str(&format!("{value:0width$}"));
    Ok(())
}

fn century(parts: &DateTimeParts) -> i64 {
    match (parts.is_interval, parts.year) {
        (true, year) => year / 100,
        (_, year) if year > 0 => (year - 1) / 100 + 1,
        (_, year) => year / 100 - 1,
    }
}

fn write_text(parts: &DateTimeParts, field: &Field, out: &mut String) -> Result<()> {
    let month = || -> Result<usize> {
        parts.require_date()?;
        Ok(parts.month as usize - 1)
    };
    match field.kind {
        Kind::MonthName => named(MONTHS[month()?], field, 9, out),
        Kind::MonthShort => named(&MONTHS[month()?][..3], field, 0, out),
        // An interval can have no months, or negative ones, which are counted
        // back from XII.
        Kind::RomanMonth if parts.month == 0 && parts.year == 0 => {}
        Kind::RomanMonth => {
            let month = match parts.month {
                0 if parts.year < 0 => 1,
                0 => 12,
                month if month < 0 => 13 + month,
                month => month,
            };
            named(ROMAN_MONTHS[month as usize - 1], field, 4, out);
        }
        Kind::DayName => named(DAYS[parts.weekday()? as usize], field, 9, out),
        Kind::DayShort => named(&DAYS[parts.weekday()? as usize][..3], field, 0, out),
        Kind::Meridiem | Kind::DottedMeridiem => {
            let afternoon = parts.hour % 24 >= 12;
            let name = match (afternoon, field.kind) {
                (true, Kind::Meridiem) => "PM",
                (false, Kind::Meridiem) => "AM",
                (true, _) => "P.M.",
                (false, _) => "A.M.",
            };
            named(name, field, 0, out);
        }
        Kind::Era | Kind::DottedEra => {
            parts.require_date()?;
            let name = match (parts.year <= 0, field.kind) {
                (true, Kind::Era) => "BC",
                (false, Kind::Era) => "AD",
                (true, _) => "B.C.",
                (false, _) => "A.D.",
            };
            named(name, field, 0, out);
        }
        Kind::CommaYear => {
            let year = parts.displayed_year();
            out.push_str(&format!("{},{:03}", year / 1000, year % 1000));
        }
        _ => {
            parts.require_date()?;
            write_zone(parts, field, out);
        }
    }
    Ok(())
}

/// Writes a name in the case of the field, padded unless FM is set.
fn named(name: &str, field: &Field, width: usize, out: &mut String) {
    let name = match field.case {
        Case::Upper => name.to_uppercase(),
        Case::Capital => name.to_owned(),
        Case::Lower => name.to_lowercase(),
    };
    let width = if field.fill { 0 } else { width };
    out.push_str(&format!("{name:width$}"));
}

fn write_zone(parts: &DateTimeParts, field: &Field, out: &mut String) {
    let Some((offset, abbreviation)) = &parts.zone else {
        // A timestamp without time zone has the offset of UTC, but no name.
        match field.kind {
            Kind::Offset | Kind::ZoneHours => out.push_str("+00"),
            Kind::ZoneMinutes => out.push_str("00"),
            _ => {}
        }
        return;
    };
    let sign = if *offset < 0 { '-' } else { '+' };
    let hours = offset.abs() / 3600;
    let minutes = offset.abs() / 60 % 60;
    match field.kind {
        Kind::ZoneHours => out.push_str(&format!("{sign}{hours:02}")),
        Kind::ZoneMinutes => out.push_str(&format!("{minutes:02}")),
        Kind::Offset => {
            out.push_str(&format!("{sign}{hours:02}"));
            if minutes != 0 {
                out.push_str(&format!(":{minutes:02}"));
            }
        }
        _ => named(abbreviation, field, 0, out),
    }
}
