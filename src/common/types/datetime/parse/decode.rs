//! Interprets the fields of a date or time by PostgreSQL's heuristics.

use pyql_base::error::{Error, Result, SqlState};

use super::parts::{self, DateParts, Invalid, set_once};
use super::target::{TemporalType, bad_format, field_overflow};
use super::token::{Token, tokens};
use super::word::TimeWord;
use crate::datetime::abbreviation::Abbreviation;
use crate::datetime::zone::{InvalidOffset, Zone};
use crate::datetime::{
    JULIAN_EPOCH_DAYS, MICROSECONDS_PER_DAY, MICROSECONDS_PER_HOUR, UNIX_EPOCH_DAYS,
    timestamp_out_of_range, timestamp_to_date, zone,
};
use crate::settings::Io;

/// The meaning of a text.
pub(super) enum NamedTime {
    Now,
    Infinity,
    NegativeInfinity,
    At(DecodedTime),
}

pub(super) struct DecodedTime {
    /// Days since 2000-01-01. A time of day without a date has the current one.
    pub(super) days: i64,
    /// Microseconds since midnight, up to 24:00.
    pub(super) time: i64,
    pub(super) zone: Option<Zone>,
}

impl DecodedTime {
    /// Microseconds since 2000-01-01 in the zone. They may be beyond the limits of a timestamp
    /// although the instant is not.
    pub(super) fn local(&self) -> Result<i64> {
        self.days
            .checked_mul(MICROSECONDS_PER_DAY)
            .and_then(|midnight| midnight.checked_add(self.time))
            .ok_or_else(timestamp_out_of_range)
    }
}

pub(super) fn decode(text: &str, target: TemporalType, io: Io<'_>) -> Result<NamedTime> {
    let lower = text.to_ascii_lowercase();
    let fields = tokens(&lower).ok_or_else(|| bad_format(target, text))?;
    let decoded = match fields.as_slice() {
        [Token::Word("now")] => Ok(NamedTime::Now),
        [Token::Word("infinity") | Token::SignedWord('+', "infinity")] => Ok(NamedTime::Infinity),
        [Token::SignedWord('-', "infinity")] => Ok(NamedTime::NegativeInfinity),
        [Token::Word("epoch")] if !target.is_time() => Ok(NamedTime::At(DecodedTime {
            days: UNIX_EPOCH_DAYS.into(),
            time: 0,
            zone: Some(Zone::UTC),
        })),
        fields => TimeDecoder::new(target, io).run(fields).map(NamedTime::At),
    };
    decoded.map_err(|invalid| match invalid {
        Invalid::Format => bad_format(target, text),
        Invalid::Overflow => field_overflow(text),
        Invalid::Order => {
            field_overflow(text).hint("Perhaps you need a different \"datestyle\" setting.")
        }
        Invalid::Offset => Error::new(
            SqlState(*b"22009"),
            format!("time zone displacement out of range: \"{text}\""),
        ),
        Invalid::Zone(error) => error,
    })
}

/// How the text gives its zone.
enum ZoneField {
    /// An offset, or an abbreviation for standard time. Only these can be followed by `DST`.
    Standard(i32),
    /// Any other abbreviation.
    Abbreviation(Zone),
    /// A name or a POSIX form. Unless its offset never changes, a time needs a date with it.
    Name(Zone),
}

struct TimeDecoder<'a> {
    target: TemporalType,
    io: Io<'a>,
    date: DateParts,
    time: Option<i64>,
    zone: Option<ZoneField>,
    is_before_christ: Option<bool>,
    is_afternoon: Option<bool>,
    has_weekday: bool,
}

impl<'a> TimeDecoder<'a> {
    fn new(target: TemporalType, io: Io<'a>) -> TimeDecoder<'a> {
        TimeDecoder {
            target,
            io,
            date: DateParts::default(),
            time: None,
            zone: None,
            is_before_christ: None,
            is_afternoon: None,
            has_weekday: false,
        }
    }

    fn run(mut self, fields: &[Token<'_>]) -> Result<DecodedTime, Invalid> {
        let mut rest = fields;
        if self.target.is_time()
            && let Some(date) = date_before_time(fields)
        {
            self.compound_date(date)?;
            rest = &fields[1..];
        }
        let mut rest = rest.iter().copied();
        while let Some(field) = rest.next() {
            match field {
                Token::Compound(text) => self.compound(text),
                Token::Time(text) => set_once(&mut self.time, parts::time_with_colons(text)?),
                Token::Number(text) => self.number(text),
                Token::Offset(sign, digits) => self.offset(&format!("{sign}{digits}")),
                Token::SignedWord(..) => Err(Invalid::Format),
                Token::Word(text) => match TimeWord::find(text) {
                    Some(TimeWord::TimePrefix) => self.time_after_prefix(rest.next()),
                    Some(TimeWord::JulianPrefix) => self.julian_day(rest.next()),
                    Some(word) => self.word(word),
                    None => self.zone_word(text),
                },
            }?;
        }
        self.finish()
    }

    fn word(&mut self, word: TimeWord) -> Result<(), Invalid> {
        match word {
            TimeWord::Filler => Ok(()),
            TimeWord::Meridiem { is_afternoon } => set_once(&mut self.is_afternoon, is_afternoon),
            TimeWord::Era { is_before_christ } => {
                set_once(&mut self.is_before_christ, is_before_christ)
            }
            TimeWord::Allballs => {
                set_once(&mut self.time, 0)?;
                set_once(&mut self.zone, ZoneField::Standard(0))
            }
            TimeWord::SummerTime => {
                let Some(ZoneField::Standard(seconds)) = self.zone else {
                    return Err(Invalid::Format);
                };
                self.zone = Some(ZoneField::Abbreviation(Zone::Fixed(seconds + 3600)));
                Ok(())
            }
            _ if self.target.is_time() => Err(Invalid::Format),
            TimeWord::Month(month) => self.date.name_month(month),
            TimeWord::RelativeDay(days) => self.date.set_days(self.today()? + days),
            TimeWord::Weekday if !self.has_weekday => {
                self.has_weekday = true;
                Ok(())
            }
            _ => Err(Invalid::Format),
        }
    }

    fn today(&self) -> Result<i64, Invalid> {
        let zone = Zone::of(&self.io.settings.time_zone).map_err(Invalid::Zone)?;
        let now = zone.to_local(self.io.transaction_time);
        Ok(timestamp_to_date(now.map_err(Invalid::Zone)?).into())
    }

    fn zone_word(&mut self, word: &str) -> Result<(), Invalid> {
        let field = match Abbreviation::find(word) {
            Some(Abbreviation::Standard(seconds)) => ZoneField::Standard(seconds),
            Some(_) => ZoneField::Abbreviation(Zone::of(word).map_err(Invalid::Zone)?),
            None => ZoneField::Name(Zone::of(word).map_err(|_| Invalid::Format)?),
        };
        set_once(&mut self.zone, field)
    }

    fn offset(&mut self, text: &str) -> Result<(), Invalid> {
        let seconds = zone::parse_offset(text).map_err(|invalid| match invalid {
            InvalidOffset::Syntax => Invalid::Format,
            InvalidOffset::Range => Invalid::Offset,
        })?;
        set_once(&mut self.zone, ZoneField::Standard(seconds))
    }

    fn compound(&mut self, text: &str) -> Result<(), Invalid> {
        // The year may still follow the zone: `Jan 8 04:05 Europe/Rome 1999`.
        if !self.target.is_time() && !self.date.has_month_and_day() {
            self.compound_date(text)
        } else if text.starts_with(|c: char| c.is_ascii_digit()) {
            self.time_with_offset(text)
        } else {
            let zone = Zone::of(text).map_err(Invalid::Zone)?;
            set_once(&mut self.zone, ZoneField::Name(zone))
        }
    }

    /// Reads a date such as `1999-01-08`. Only a zone and other parts of it may precede it.
    fn compound_date(&mut self, text: &str) -> Result<(), Invalid> {
        let order = self.io.settings.date_style.order;
        self.date.read_compound(text, order)?;
        let is_late = self.time.is_some()
            || self.has_weekday
            || self.is_afternoon.is_some()
            || self.is_before_christ.is_some();
        if is_late {
            return Err(Invalid::Format);
        }
        Ok(())
    }

    /// Reads `040506-08`.
    fn time_with_offset(&mut self, text: &str) -> Result<(), Invalid> {
        if self.time.is_some() {
            return Err(Invalid::Format);
        }
        let start = text.find('-');
        let (time, offset) = text.split_at(start.ok_or(Invalid::Format)?);
        self.offset(offset)?;
        self.time_without_colons(time)
    }

    fn time_without_colons(&mut self, text: &str) -> Result<(), Invalid> {
        if self.time.is_some() {
            return Err(Invalid::Format);
        }
        self.time = Some(parts::time_without_colons(text)?);
        Ok(())
    }

    fn time_after_prefix(&mut self, field: Option<Token<'_>>) -> Result<(), Invalid> {
        match field {
            _ if !self.target.is_time() && !self.date.is_complete() => Err(Invalid::Format),
            Some(Token::Time(text)) => set_once(&mut self.time, parts::time_with_colons(text)?),
            Some(Token::Number(text)) => self.time_without_colons(text),
            Some(Token::Compound(text)) => self.time_with_offset(text),
            _ => Err(Invalid::Format),
        }
    }

    /// Reads the field after `J`: a day with a fraction or with an offset, or with neither.
    fn julian_day(&mut self, field: Option<Token<'_>>) -> Result<(), Invalid> {
        let day = match field {
            Some(Token::Number(text)) => {
                let (day, digits) = parts::split_fraction(text);
                if let Some(digits) = digits {
                    let time = parts::fraction(digits)? * MICROSECONDS_PER_DAY as f64;
                    set_once(&mut self.time, time as i64)?;
                }
                day
            }
            Some(Token::Compound(text)) if !self.target.is_time() => {
                let (day, offset) = text.split_at(text.find('-').ok_or(Invalid::Format)?);
                self.offset(offset)?;
                set_once(&mut self.time, 0)?;
                day
            }
            _ => return Err(Invalid::Format),
        };
        self.date
            .set_days(i64::from(parts::integer(day)?) - i64::from(JULIAN_EPOCH_DAYS))
    }

    /// Reads a number: a part of a date, or a whole date or time such as `19990108`.
    fn number(&mut self, text: &str) -> Result<(), Invalid> {
        if self.target.is_time() || self.date.is_complete() {
            self.time_without_colons(text)
        } else if text.contains('.') {
            // `1999.008` is a day of the year.
            if self.date.is_empty() {
                self.compound_date(text)
            } else {
                self.time_without_colons(text)
            }
        } else if text.len() >= 6 && (self.date.is_empty() || self.time.is_none()) {
            self.date.read_digits(text)
        } else {
            let order = self.io.settings.date_style.order;
            self.date.read_number(text, order)
        }
    }

    fn finish(self) -> Result<DecodedTime, Invalid> {
        let days = self.date.days(self.is_before_christ == Some(true))?;
        let time = self.time_of_day()?;
        let needs_date = match &self.zone {
            _ if !self.target.is_time() => true,
            _ if time > MICROSECONDS_PER_DAY => return Err(Invalid::Overflow),
            _ if self.time.is_none() => return Err(Invalid::Format),
            Some(ZoneField::Name(zone)) => !zone.is_constant(),
            _ => false,
        };
        let days = match days {
            Some(days) => days,
            None if needs_date => return Err(Invalid::Format),
            None => self.today()?,
        };
        let zone = self.zone.map(|field| match field {
            ZoneField::Standard(seconds) => Zone::Fixed(seconds),
            ZoneField::Abbreviation(zone) | ZoneField::Name(zone) => zone,
        });
        Ok(DecodedTime { days, time, zone })
    }

    fn time_of_day(&self) -> Result<i64, Invalid> {
        let time = self.time.unwrap_or(0);
        match (time / MICROSECONDS_PER_HOUR, self.is_afternoon) {
            (13.., Some(_)) => Err(Invalid::Overflow),
            (12, Some(false)) => Ok(time - 12 * MICROSECONDS_PER_HOUR),
            (0..=11, Some(true)) => Ok(time + 12 * MICROSECONDS_PER_HOUR),
            _ => Ok(time),
        }
    }
}

/// The date in the text of a time of day. It must come first, and before a time with colons
/// unless a zone ends the text.
fn date_before_time<'a>(fields: &[Token<'a>]) -> Option<&'a str> {
    match *fields {
        [Token::Compound(date), Token::Time(_), ..]
        | [Token::Compound(date), .., Token::Compound(_)] => Some(date),
        [Token::Number(date), .., Token::Compound(_)] if date.contains('.') => Some(date),
        _ => None,
    }
}
