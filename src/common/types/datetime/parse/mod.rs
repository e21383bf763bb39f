//! Parser for dates and times. ISO 8601 has a fast path; PostgreSQL's other
//! formats are split into fields and interpreted.
//!
//! Not handled, and refused: ISO week dates, labelled fields (`y2001m02d04`), and `now`,
//! `epoch` or `infinity` beside other fields.

mod decode;
mod parts;
mod target;
mod token;
mod word;

use pyql_base::error::{Error, Result, SqlState};

use super::zone::Zone;
use super::{
    Civil, MICROSECONDS_PER_DAY, MICROSECONDS_PER_HOUR, MICROSECONDS_PER_MINUTE,
    MICROSECONDS_PER_SECOND, check_date, check_timestamp, days_of_month, timestamp_to_date,
};
use crate::Type;
use crate::datetime::timetz::Timetz;
use crate::settings::Io;

use decode::{DecodedTime, NamedTime};
use target::{TemporalType, bad_format};

/// Reads a date: days since 2000-01-01.
pub fn date(text: &str, io: Io<'_>) -> Result<i32> {
    if let Some((civil, "")) = iso_date(text)
        && let Some(days) = valid_day(&civil)
    {
        return Ok(days as i32);
    }
    match decode::decode(text, TemporalType::Date, io)? {
        NamedTime::Now => {
            let zone = Zone::of(&io.settings.time_zone)?;
            zone.to_local(io.transaction_time).map(timestamp_to_date)
        }
        NamedTime::Infinity => Ok(i32::MAX),
        NamedTime::NegativeInfinity => Ok(i32::MIN),
        NamedTime::At(decoded) => check_date(decoded.days).map_err(|_| {
            Error::new(
                SqlState::DATETIME_FIELD_OVERFLOW,
                format!("date out of range: \"{text}\""),
            )
        }),
    }
}

/// Reads a time: microseconds since midnight.
pub fn time(text: &str, io: Io<'_>) -> Result<i64> {
    if let Some((time, "")) = iso_time(text) {
        return Ok(time);
    }
    match decode::decode(text, TemporalType::Time, io)? {
        NamedTime::Now => {
            let zone = Zone::of(&io.settings.time_zone)?;
            let local = zone.to_local(io.transaction_time)?;
            Ok(local.rem_euclid(MICROSECONDS_PER_DAY))
        }
        NamedTime::At(decoded) => Ok(decoded.time),
        NamedTime::Infinity | NamedTime::NegativeInfinity => {
            Err(bad_format(TemporalType::Time, text))
        }
    }
}

/// Reads a time with its offset. Without a zone in the text the session's zone applies.
pub fn timetz(text: &str, io: Io<'_>) -> Result<Timetz> {
    let zone = Zone::of(&io.settings.time_zone)?;
    let now = io.transaction_time;
    match decode::decode(text, TemporalType::Timetz, io)? {
        NamedTime::Now => Timetz::from_utc(now, zone.offset_at(now)),
        NamedTime::At(decoded) => {
            let zone = decoded.zone.as_ref().unwrap_or(&zone);
            Timetz::new(decoded.time, zone.offset_of_local(decoded.local()?))
        }
        NamedTime::Infinity | NamedTime::NegativeInfinity => {
            Err(bad_format(TemporalType::Timetz, text))
        }
    }
}

/// Reads a timestamp: microseconds since 2000-01-01. A zone in the text is
/// ignored, as the SQL standard requires.
pub fn timestamp(text: &str, io: Io<'_>) -> Result<i64> {
    if let Some((local, offset)) = iso_timestamp(text)
        && offset.is_none()
    {
        return Ok(local);
    }
    match decode::decode(text, TemporalType::Timestamp, io)? {
        NamedTime::Now => Zone::of(&io.settings.time_zone)?.to_local(io.transaction_time),
        NamedTime::Infinity => Ok(i64::MAX),
        NamedTime::NegativeInfinity => Ok(i64::MIN),
        NamedTime::At(decoded) => decoded
            .local()
            .and_then(check_timestamp)
            .map_err(|_| out_of_range(text)),
    }
}

/// Reads a timestamptz: microseconds since 2000-01-01 UTC. Without a zone in
/// the text the session's zone applies.
pub fn timestamptz(text: &str, io: Io<'_>) -> Result<i64> {
    if let Some((local, Some(offset))) = iso_timestamp(text) {
        return check_timestamp(local - i64::from(offset) * MICROSECONDS_PER_SECOND)
            .map_err(|_| out_of_range(text));
    }
    match decode::decode(text, TemporalType::Timestamptz, io)? {
        NamedTime::Now => Ok(io.transaction_time),
        NamedTime::Infinity => Ok(i64::MAX),
        NamedTime::NegativeInfinity => Ok(i64::MIN),
        NamedTime::At(decoded) => instant_of(&decoded, io).map_err(|_| out_of_range(text)),
    }
}

/// Whether the text has a word for the current time, such as `today`, if it is
/// read as this type.
pub fn names_current_time(text: &str, ty: &Type) -> bool {
    const WORDS: [&str; 4] = ["now", "today", "tomorrow", "yesterday"];
    match ty {
        Type::Array(element) => names_current_time(text, element),
        Type::Packed(..) | Type::Defined(_) => (ty.kind().and_then(|kind| kind.subtype()))
            .is_some_and(|subtype| names_current_time(text, &subtype.ty())),
        Type::Date
        | Type::Time(_)
        | Type::Timetz(_)
        | Type::Timestamp(_)
        | Type::Timestamptz(_) => {
            let text = text.to_ascii_lowercase();
            WORDS.iter().any(|word| text.contains(word))
        }
        _ => false,
    }
}

fn instant_of(decoded: &DecodedTime, io: Io<'_>) -> Result<i64> {
    let local = decoded.local()?;
    match &decoded.zone {
        Some(zone) => zone.to_instant(local),
        None => Zone::of(&io.settings.time_zone)?.to_instant(local),
    }
}

/// Reads `YYYY-MM-DD` and returns the text after it.
fn iso_date(text: &str) -> Option<(Civil, &str)> {
    let bytes = text.as_bytes();
    if bytes.len() < 10 || bytes[4] != b'-' || bytes[7] != b'-' {
        return None;
    }
    let civil = Civil {
        year: digits(&bytes[..4])? as i32,
        month: digits(&bytes[5..7])?,
        day: digits(&bytes[8..10])?,
        time: 0,
    };
    Some((civil, text.get(10..)?))
}

/// Reads `HH:MM:SS[.ffffff]` within a day and returns the text after it.
fn iso_time(text: &str) -> Option<(i64, &str)> {
    let bytes = text.as_bytes();
    if bytes.len() < 8 || bytes[2] != b':' || bytes[5] != b':' {
        return None;
    }
    let hour = digits(&bytes[..2])?;
    let minute = digits(&bytes[3..5])?;
    let second = digits(&bytes[6..8])?;
    if hour > 23 || minute > 59 || second > 59 {
        return None;
    }
    let mut time = i64::from(hour) * MICROSECONDS_PER_HOUR
        + i64::from(minute) * MICROSECONDS_PER_MINUTE
        + i64::from(second) * MICROSECONDS_PER_SECOND;
    let mut at = 8;
    if bytes.get(8) == Some(&b'.') {
        let count = bytes[9..].iter().take_while(|b| b.is_ascii_digit()).count();
        if count == 0 || count > 6 {
            return None;
        }
        let fraction = digits(&bytes[9..9 + count])?;
        time += i64::from(fraction) * 10_i64.pow(6 - count as u32);
        at = 9 + count;
    }
    Some((time, text.get(at..)?))
}

/// Reads a complete ISO timestamp and its offset in seconds, if it has one.
fn iso_timestamp(text: &str) -> Option<(i64, Option<i32>)> {
    let (civil, rest) = iso_date(text)?;
    let midnight = valid_day(&civil)? * MICROSECONDS_PER_DAY;
    let (time, zone) = match rest.as_bytes().first() {
        None => (0, ""),
        Some(b' ' | b'T') => iso_time(&rest[1..])?,
        Some(_) => return None,
    };
    let offset = match zone {
        "" => None,
        "Z" => Some(0),
        offset => Some(super::zone::parse_offset(offset).ok()?),
    };
    Some((midnight + time, offset))
}

fn valid_day(civil: &Civil) -> Option<i64> {
    let valid = civil.year > 0
        && (1..=12).contains(&civil.month)
        && (1..=days_of_month(civil.year, civil.month)).contains(&civil.day);
    valid.then(|| civil.days())
}

fn digits(bytes: &[u8]) -> Option<u32> {
    bytes.iter().try_fold(0, |number, byte| {
        byte.is_ascii_digit()
            .then(|| number * 10 + u32::from(byte - b'0'))
    })
}

fn out_of_range(text: &str) -> Error {
    Error::new(
        SqlState::DATETIME_FIELD_OVERFLOW,
        format!("timestamp out of range: \"{text}\""),
    )
}
