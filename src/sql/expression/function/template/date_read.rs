//! Parses texts with a template, for to_date and to_timestamp.
//!
//! Spaces and separators need not match exactly, as in PostgreSQL. One in the
//! template matches at most one in the text, and spaces before and after fields
//! are ignored, unless the template starts with FX. The method `datetime` of jsonpath follows the
//! SQL standard instead, in which the text must match the template exactly.

use pyql_base::error::{Error, Result, SqlState};
use pyql_base::limits::spend;
use pyql_types::datetime::timetz::Timetz;
use pyql_types::datetime::zone::Zone;
use pyql_types::datetime::{Civil, JULIAN_EPOCH_DAYS};
use pyql_types::modifier;
use pyql_types::{Type, Value, datetime};

use super::date_fields::{DAYS, Field, Kind, MONTHS, ROMAN_MONTHS, Template};
use super::date_write::iso_year_start;
use super::{PIECE_UNITS, Segment};
use crate::function::definition::{Definition, scalar};

#[rustfmt::skip]
pub(in crate::function) const FUNCTIONS: &[Definition] = &[
    scalar!("to_date", fn(text, text) -> date, |source, template| {
        let read = Reading::run(source, template)?;
        read.offset(source)?;
        datetime::check_date(read.local(source)?.0)
    }).stable(),
    scalar!("to_timestamp", fn(Call, text, text) -> raw<timestamptz>, |call, source, template| {
        let read = Reading::run(source, template)?;
        let local = read.timestamp(source)?;
        let zone = match read.offset(source)? {
            Some(seconds) => Zone::Fixed(seconds),
            None => Zone::of(&call.context.settings.time_zone)?,
        };
        let instant = Value::Timestamptz(zone.to_instant(local)?);
        modifier::fit(instant, &Type::Timestamptz(read.precision), false)
    }).stable(),
];

/// Reads a text by the rules of the SQL standard. The fields of the template determine the type of
/// the value. Also returns the seconds east of Greenwich, which are 0 without a time zone.
pub(in crate::function) fn read_standard(text: &str, template: &str) -> Result<(Value, i32)> {
    let template = Template::of(template)?;
    let read = Reading::run_standard(text, &template)?;
    let has = |wanted: fn(Kind) -> bool| {
        let mut segments = template.segments.iter();
        segments.any(|segment| matches!(segment, Segment::Field(field) if wanted(field.kind)))
    };
    let offset = read.offset(text)?;
    let digits = read.precision;
    let (value, ty) = match (has(Kind::is_of_date), has(Kind::is_of_time), offset) {
        (true, false, None) => (
            Value::Date(datetime::check_date(read.local(text)?.0)?),
            Type::Date,
        ),
        (true, true, None) => {
            let local = datetime::check_timestamp(read.timestamp(text)?)?;
            (Value::Timestamp(local), Type::Timestamp(digits))
        }
        (true, true, Some(offset)) => {
            let instant = Zone::Fixed(offset).to_instant(read.timestamp(text)?)?;
            (Value::Timestamptz(instant), Type::Timestamptz(digits))
        }
        (false, true, None) => (Value::Time(read.local(text)?.1), Type::Time(digits)),
        (false, true, Some(offset)) => {
            let time = Timetz::new(read.local(text)?.1, offset)?;
            (Value::Timetz(time), Type::Timetz(digits))
        }
        (true, false, Some(_)) => return Err(mismatch("datetime format is zoned but not timed")),
        (false, false, _) => return Err(mismatch("datetime format is not dated and not timed")),
    };
    Ok((modifier::fit(value, &ty, false)?, offset.unwrap_or(0)))
}

fn mismatch(message: impl Into<String>) -> Error {
    Error::new(SqlState::INVALID_DATETIME_FORMAT, message)
}

/// The values of the fields read so far. As in PostgreSQL, zero counts as no value, so that the
/// month `00` is January.
#[derive(Default)]
struct Reading {
    calendar: Option<Calendar>,
    year: i64,
    /// Whether the field of the year has at most two digits, so that a century can complete it.
    is_short_year: bool,
    century: i64,
    before_christ: i64,
    month: i64,
    day: i64,
    day_of_year: i64,
    week: i64,
    week_of_month: i64,
    /// From 1 for Sunday.
    weekday: i64,
    julian: i64,
    hour: i64,
    has_twelve_hours: bool,
    afternoon: i64,
    minute: i64,
    second: i64,
    second_of_day: i64,
    milliseconds: i64,
    microseconds: i64,
    /// The number of fractional digits to which the result is rounded.
    precision: Option<u8>,
    /// 1 for east of Greenwich, -1 for west.
    zone_sign: i64,
    zone_hours: i64,
    zone_minutes: i64,
}

/// How a template counts years, weeks and days.
#[derive(Clone, Copy, PartialEq)]
enum Calendar {
    Gregorian,
    IsoWeeks,
}

impl Calendar {
    fn of(kind: Kind) -> Option<Calendar> {
        match kind {
            Kind::IsoYear(_) | Kind::IsoWeek | Kind::IsoDayOfYear | Kind::IsoDayOfWeek => {
                Some(Calendar::IsoWeeks)
            }
            Kind::Year(_)
            | Kind::CommaYear
            | Kind::Month
            | Kind::MonthName
            | Kind::MonthShort
            | Kind::RomanMonth
            | Kind::Week
            | Kind::WeekOfMonth
            | Kind::DayOfYear
            | Kind::DayOfMonth
            | Kind::DayOfWeek => Some(Calendar::Gregorian),
            _ => None,
        }
    }
}

/// Stores the value of a field, unless an earlier field has given another one.
fn set(slot: &mut i64, value: i64, field: &Field) -> Result<()> {
    if *slot != 0 && *slot != value {
        let name = field.name;
        return Err(Error::new(
            SqlState::INVALID_DATETIME_FORMAT,
            format!("conflicting values for \"{name}\" field in formatting string"),
        )
        .detail("This value contradicts a previous setting for the same field type."));
    }
    *slot = value;
    Ok(())
}

fn invalid(value: &str, field: &Field) -> Error {
    Error::new(
        SqlState::INVALID_DATETIME_FORMAT,
        format!("invalid value \"{value}\" for \"{}\"", field.name),
    )
}

fn out_of_range(source: &str) -> Error {
    Error::new(
        SqlState::DATETIME_FIELD_OVERFLOW,
        format!("date/time field value out of range: \"{source}\""),
    )
}

fn is_separator(c: char) -> bool {
    c.is_ascii_punctuation()
}

/// The length of the longest name of a month or day.
const LONGEST_NAME: usize = "September".len();

/// The rest of the text to be parsed.
struct Source<'a> {
    rest: &'a str,
}

impl Source<'_> {
    /// Skips spaces and returns their number.
    fn blanks(&mut self) -> usize {
        let rest = self
            .rest
            .trim_start_matches(|c: char| c.is_ascii_whitespace());
        let dropped = self.rest.len() - rest.len();
        self.rest = rest;
        dropped
    }

    fn skip(&mut self) {
        if let Some(c) = self.rest.chars().next() {
            self.rest = &self.rest[c.len_utf8()..];
        }
    }

    /// Reads the sign of an offset. Without one, `was_minus` decides.
    fn sign(&mut self, was_minus: bool) -> i64 {
        let is_written = self.rest.starts_with(['+', '-', ' ']);
        let is_minus = self.rest.starts_with('-') || (!is_written && was_minus);
        if is_written {
            self.skip();
        }
        if is_minus { -1 } else { 1 }
    }

    /// Parses a number of `width` digits, or of any length if `open` is set.
    /// Also returns how many characters it has.
    fn integer(&mut self, width: usize, open: bool, field: &Field) -> Result<(i64, usize)> {
        self.blanks();
        let shown: String = self.rest.chars().take(width).collect();
        let window = if open { self.rest } else { shown.as_str() };
        let sign = usize::from(window.starts_with(['+', '-']));
        let digits = window[sign..]
            .bytes()
            .take_while(u8::is_ascii_digit)
            .count();
        let used = if digits == 0 { 0 } else { sign + digits };
        if !open && shown.len() < width {
            return Err(Error::new(
                SqlState::INVALID_DATETIME_FORMAT,
                format!(
                    "source string too short for \"{}\" formatting field",
                    field.name
                ),
            )
            .detail(format!(
                "Field requires {width} characters, but only {} remain.",
                shown.len()
            )));
        }
        if used == 0 {
            return Err(invalid(&shown, field).detail("Value must be an integer."));
        }
        if !open && used < width {
            return Err(invalid(&shown, field).detail(format!(
                "Field requires {width} characters, but only {used} could be parsed."
            )));
        }
        let value = window[..used].parse::<i32>().map_err(|_| {
            Error::new(
                SqlState::DATETIME_FIELD_OVERFLOW,
                format!(
                    "value for \"{}\" in source string is out of range",
                    field.name
                ),
            )
        })?;
        self.rest = &self.rest[used..];
        Ok((value.into(), used))
    }

    /// Parses a year such as `2,024`.
    fn year_with_comma(&mut self, field: &Field) -> Result<i64> {
        let (thousands, _) = self.integer(9, true, field)?;
        self.rest = self
            .rest
            .strip_prefix(',')
            .ok_or_else(|| invalid(self.rest, field))?;
        let digits = self
            .rest
            .bytes()
            .take(3)
            .take_while(u8::is_ascii_digit)
            .count();
        Ok(thousands * 1000 + self.integer(digits.max(1), false, field)?.0)
    }

    /// Parses one of these names, either in full or by its first letters.
    /// Returns its position in the list.
    fn name(&mut self, names: &[&str], short: Option<usize>, field: &Field) -> Result<i64> {
        self.blanks();
        let here: String = self.rest.chars().take(LONGEST_NAME).collect();
        let here = here.to_ascii_lowercase();
        // Longer names are tried first, since VIII starts with VII.
        let mut order: Vec<usize> = (0..names.len()).collect();
        order.sort_by_key(|index| std::cmp::Reverse(names[*index].len()));
        for index in order {
            let name = names[index].to_ascii_lowercase();
            let length = short.map_or(name.len(), |short| short.min(name.len()));
            if here.starts_with(&name[..length]) {
                self.rest = &self.rest[length..];
                return Ok(index as i64);
            }
        }
        let word = self.rest.split(|c: char| c.is_ascii_whitespace()).next();
        Err(invalid(word.unwrap_or_default(), field)
            .detail("The given value did not match any of the allowed values for this field."))
    }
}

impl Reading {
    fn run(source: &str, template: &str) -> Result<Reading> {
        let template = Template::of(template)?;
        let mut read = Reading::default();
        let whole = source;
        let mut source = Source { rest: source };
        let mut extra = 0_i64;
        for (index, segment) in template.segments.iter().enumerate() {
            if source.rest.is_empty() {
                break;
            }
            spend(PIECE_UNITS)?;
            let is_field = matches!(segment, Segment::Field(_));
            if !template.exact && (is_field || index == 0) {
                extra += source.blanks() as i64;
            }
            match segment {
                Segment::Literal(c, quoted) => {
                    let loose = !quoted && (*c == ' ' || is_separator(*c));
                    if template.exact {
                        source.skip();
                    } else if loose {
                        extra -= 1;
                        if source
                            .rest
                            .starts_with(|c: char| c.is_ascii_whitespace() || is_separator(c))
                        {
                            source.skip();
                            extra += 1;
                        }
                    } else if extra > 0 {
                        extra -= 1;
                    } else {
                        source.skip();
                    }
                }
                Segment::Field(field) => {
                    let open =
                        field.fill || !digits_follow(field, template.segments.get(index + 1));
                    if field.kind == Kind::ZoneHours {
                        // A minus that was skipped beyond the template's separators is the sign.
                        let skipped = &whole[..whole.len() - source.rest.len()];
                        read.zone_sign = source.sign(extra > 0 && skipped.ends_with('-'));
                    }
                    read.field(field, &mut source, open)?;
                    if field.ordinal.is_some() && field.kind.is_digits() {
                        source.skip();
                        source.skip();
                    }
                    if !template.exact {
                        extra = source.blanks() as i64;
                    }
                }
            }
        }
        Ok(read)
    }

    fn run_standard(text: &str, template: &Template) -> Result<Reading> {
        for segment in &template.segments {
            if let Segment::Literal(c, false) = segment
                && !"-./,':; ".contains(*c)
            {
                return Err(mismatch(format!(
                    "invalid datetime format separator: \"{c}\""
                )));
            }
        }
        let mut read = Reading::default();
        let mut source = Source { rest: text };
        for (index, segment) in template.segments.iter().enumerate() {
            spend(PIECE_UNITS)?;
            if source.rest.is_empty() {
                return Err(mismatch("input string is too short for datetime format"));
            }
            match segment {
                Segment::Literal(c, is_quoted) => {
                    let kind = if *is_quoted { "character" } else { "separator" };
                    let unmatched = || mismatch(format!("unmatched format {kind} \"{c}\""));
                    source.rest = source.rest.strip_prefix(*c).ok_or_else(unmatched)?;
                }
                Segment::Field(field) => {
                    if field.kind == Kind::ZoneHours {
                        read.zone_sign = source.sign(false);
                    }
                    let next = template.segments.get(index + 1);
                    read.field(
                        field,
                        &mut source,
                        field.fill || !digits_follow(field, next),
                    )?;
                }
            }
        }
        source.blanks();
        if !source.rest.is_empty() {
            let message = "trailing characters remain in input string after datetime format";
            return Err(mismatch(message));
        }
        Ok(read)
    }

    fn field(&mut self, field: &Field, source: &mut Source<'_>, open: bool) -> Result<()> {
        if let Some(calendar) = Calendar::of(field.kind)
            && *self.calendar.get_or_insert(calendar) != calendar
        {
            return Err(Error::new(
                SqlState::INVALID_DATETIME_FORMAT,
                "invalid combination of date conventions",
            )
            .hint("Do not mix Gregorian and ISO week date conventions in a formatting template."));
        }
        self.has_twelve_hours |= matches!(
            field.kind,
            Kind::Hour12 | Kind::Meridiem | Kind::DottedMeridiem
        );
        let mut integer = |width| source.integer(width, open, field);
        let scaled = |(value, digits): (i64, usize), places: usize| {
            value * 10_i64.pow(places.saturating_sub(digits) as u32)
        };
        let (slot, value) = match field.kind {
            Kind::Year(width) | Kind::IsoYear(width) => {
                self.is_short_year = width <= 2;
                (&mut self.year, full_year(integer(width as usize)?, width))
            }
            Kind::Month => (&mut self.month, integer(2)?.0),
            Kind::DayOfMonth => (&mut self.day, integer(2)?.0),
            Kind::DayOfYear | Kind::IsoDayOfYear => (&mut self.day_of_year, integer(3)?.0),
            Kind::Week | Kind::IsoWeek => (&mut self.week, integer(2)?.0),
            Kind::WeekOfMonth => (&mut self.week_of_month, integer(1)?.0),
            Kind::IsoDayOfWeek => (&mut self.weekday, integer(1)?.0.min(7) % 7 + 1),
            Kind::DayOfWeek => (&mut self.weekday, integer(1)?.0),
            Kind::Century => (&mut self.century, integer(2)?.0),
            Kind::Julian => (&mut self.julian, integer(1)?.0),
            Kind::Hour24 | Kind::Hour12 => (&mut self.hour, integer(2)?.0),
            Kind::Minute => (&mut self.minute, integer(2)?.0),
            Kind::Second => (&mut self.second, integer(2)?.0),
            Kind::SecondOfDay => (&mut self.second_of_day, integer(field.name.len())?.0),
            Kind::Quarter => return integer(1).map(drop),
            Kind::Milliseconds => (&mut self.milliseconds, scaled(integer(3)?, 3)),
            Kind::Microseconds => (&mut self.microseconds, scaled(integer(6)?, 6)),
            Kind::Fraction(width) => {
                self.precision = Some(width as u8);
                (&mut self.microseconds, scaled(integer(width as usize)?, 6))
            }
            Kind::ZoneHours => (&mut self.zone_hours, integer(2)?.0),
            Kind::ZoneMinutes => {
                if self.zone_sign == 0 {
                    self.zone_sign = 1;
                }
                (&mut self.zone_minutes, integer(2)?.0)
            }
            Kind::CommaYear => {
                self.is_short_year = false;
                (&mut self.year, source.year_with_comma(field)?)
            }
            _ => return self.name_field(field, source),
        };
        set(slot, value, field)
    }

    fn name_field(&mut self, field: &Field, source: &mut Source<'_>) -> Result<()> {
        let mut name = |names: &[&str], short| source.name(names, short, field);
        let (slot, value) = match field.kind {
            Kind::MonthName => (&mut self.month, name(&MONTHS, None)? + 1),
            Kind::MonthShort => (&mut self.month, name(&MONTHS, Some(3))? + 1),
            Kind::RomanMonth => (&mut self.month, name(&ROMAN_MONTHS, None)? + 1),
            Kind::DayName => (&mut self.weekday, name(&DAYS, None)? + 1),
            Kind::DayShort => (&mut self.weekday, name(&DAYS, Some(3))? + 1),
            Kind::Meridiem => (&mut self.afternoon, name(&["am", "pm"], None)?),
            Kind::DottedMeridiem => (&mut self.afternoon, name(&["a.m.", "p.m."], None)?),
            Kind::Era => (&mut self.before_christ, name(&["ad", "bc"], None)?),
            Kind::DottedEra => (&mut self.before_christ, name(&["a.d.", "b.c."], None)?),
            _ => {
                let name = field.name;
                return Err(Error::new(
                    SqlState::FEATURE_NOT_SUPPORTED,
                    format!("formatting field \"{name}\" is only supported in to_char"),
                ));
            }
        };
        set(slot, value, field)
    }

    /// Returns the seconds east of Greenwich, if the template has an offset.
    fn offset(&self, source: &str) -> Result<Option<i32>> {
        if !(0..16).contains(&self.zone_hours) || !(0..60).contains(&self.zone_minutes) {
            return Err(Error::new(
                SqlState(*b"22009"),
                format!("time zone displacement out of range: \"{source}\""),
            ));
        }
        let seconds = self.zone_sign * (self.zone_hours * 3600 + self.zone_minutes * 60);
        Ok((self.zone_sign != 0).then_some(seconds as i32))
    }

    /// Returns the microseconds since 2000-01-01 in the time zone of the text.
    fn timestamp(&self, source: &str) -> Result<i64> {
        let (days, time) = self.local(source)?;
        days.checked_mul(datetime::MICROSECONDS_PER_DAY)
            .and_then(|midnight| midnight.checked_add(time))
            .ok_or_else(|| out_of_range(source))
    }

    /// Returns the days since 2000-01-01 and the microseconds of the day.
    fn local(&self, source: &str) -> Result<(i64, i64)> {
        let mut hour = or_else(self.hour, self.second_of_day / 3600);
        let minute = or_else(self.minute, self.second_of_day / 60 % 60);
        let second = or_else(self.second, self.second_of_day % 60);
        if self.has_twelve_hours {
            if !(1..=12).contains(&hour) {
                return Err(Error::new(
                    SqlState::INVALID_DATETIME_FORMAT,
                    format!("hour \"{hour}\" is invalid for the 12-hour clock"),
                )
                .hint("Use the 24-hour clock, or give an hour between 1 and 12."));
            }
            hour = hour % 12 + 12 * self.afternoon;
        }
        let days = self.days(source)?;
        let fraction = self.milliseconds * 1000 + self.microseconds;
        let fits = (0..24).contains(&hour)
            && (0..60).contains(&minute)
            && (0..60).contains(&second)
            && (0..1_000_000).contains(&fraction);
        if !fits {
            return Err(out_of_range(source));
        }
        let seconds = hour * 3600 + minute * 60 + second;
        Ok((days, seconds * 1_000_000 + fraction))
    }

    fn days(&self, source: &str) -> Result<i64> {
        let year = i32::try_from(self.astronomical_year()).map_err(|_| out_of_range(source))?;
        let mut date = match self.julian {
            0 => Civil {
                year,
                month: 1,
                day: 1,
                time: 0,
            },
            julian => Civil::from_days(julian - i64::from(JULIAN_EPOCH_DAYS)),
        };
        let is_iso = self.calendar == Some(Calendar::IsoWeeks);
        if is_iso && self.week != 0 {
            let after_monday = (or_else(self.weekday, 2) + 5).rem_euclid(7);
            return Ok(iso_year_start(date.year) + (self.week - 1) * 7 + after_monday);
        }
        let first_day_of = |week: i64| if week == 0 { 0 } else { (week - 1) * 7 + 1 };
        let mut month = or_else(self.month, date.month.into());
        let mut day = or_else(
            first_day_of(self.week_of_month),
            or_else(self.day, date.day.into()),
        );
        let day_of_year = or_else(first_day_of(self.week), self.day_of_year);
        if day_of_year != 0 && (month <= 1 || day <= 1) {
            if date.year == 0 && self.before_christ == 0 {
                return Err(Error::new(
                    SqlState::INVALID_DATETIME_FORMAT,
                    "cannot calculate day of year without year information",
                ));
            }
            if is_iso {
                return Ok(iso_year_start(date.year) + day_of_year - 1);
            }
            let start = Civil {
                month: 1,
                day: 1,
                ..date
            };
            let counted = Civil::from_days(start.days() + day_of_year - 1);
            if counted.year != date.year {
                return Err(out_of_range(source));
            }
            if month <= 1 {
                month = counted.month.into();
            }
            if day <= 1 {
                day = counted.day.into();
            }
        }
        let is_valid = (1..=12).contains(&month)
            && (1..=i64::from(datetime::days_of_month(date.year, month as u32))).contains(&day);
        if !is_valid {
            return Err(out_of_range(source));
        }
        date.month = month as u32;
        date.day = day as u32;
        Ok(date.days())
    }

    /// The year, in which 0 is 1 BC.
    fn astronomical_year(&self) -> i64 {
        let era = if self.before_christ == 0 { 1 } else { -1 };
        let century = self.century * era;
        let year = match self.year {
            0 if century < 0 => century * 100,
            0 if century > 0 => (century - 1) * 100 + 1,
            year if century != 0 && self.is_short_year => {
                century.signum() * ((century.abs() - 1) * 100 + or_else(year % 100, 100))
            }
            year => year * era,
        };
        year + i64::from(year < 0)
    }
}

/// Returns `value`, or `default` if it is 0, which stands for a field that was not set.
fn or_else(value: i64, default: i64) -> i64 {
    if value == 0 { default } else { value }
}

/// Completes a year of fewer than four digits to the one closest to 2020.
fn full_year((year, digits): (i64, usize), width: u32) -> i64 {
    match year {
        _ if width == 4 || digits >= 4 => year,
        ..70 | 100..520 => year + 2000,
        70..100 => year + 1900,
        _ => year + 1000,
    }
}

/// Whether the next segment of the template starts with a digit. The field then
/// has a fixed width.
fn digits_follow(field: &Field, next: Option<&Segment<Field>>) -> bool {
    if field.ordinal.is_some() {
        return false;
    }
    match next {
        Some(Segment::Field(next)) => next.kind.is_digits(),
        Some(Segment::Literal(c, _)) => c.is_ascii_digit(),
        None => false,
    }
}
