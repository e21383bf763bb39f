//! Translates the functions of dates and timestamps.
//!
//! The server has instants in UTC, and may know no other time zone, or other rules for it.

use pyql_expression::expression::{Expression, ExpressionKind as Kind};
use pyql_expression::function::Function;
use pyql_types::datetime::MICROSECONDS_PER_DAY;
use pyql_types::datetime::zone::Zone;
use pyql_types::{Interval, Type, Value};
use pyql_unparser::{Result, refuse};

use super::digits::Digits;
use super::exact::{Class, fill};
use super::local::is_fixed;
use super::translator::{Term, Translator};

const UTC_NAMES: [&str; 4] = ["UTC", "Etc/UTC", "GMT", "Etc/GMT"];

/// The most years that each part of an interval may have. Added to a year from 1000 to 8999, it stays
/// in the server's range.
const SHIFT_YEARS_MAX: i64 = 300;

/// The fields of `extract`, each with whether a date has it.
#[rustfmt::skip]
pub(super) const FIELDS: &[(&str, bool, &str)] = &[
    ("year", true, "YEAR({0})"), ("quarter", true, "QUARTER({0})"), ("month", true, "MONTH({0})"),
    ("week", true, "WEEK({0}, 3)"), ("day", true, "DAYOFMONTH({0})"), ("doy", true, "DAYOFYEAR({0})"),
    ("dow", true, "(WEEKDAY({0}) + 1) % 7"), ("isodow", true, "WEEKDAY({0}) + 1"),
    ("hour", false, "HOUR({0})"), ("minute", false, "MINUTE({0})"),
];

/// The units of `date_trunc`.
#[rustfmt::skip]
pub(super) const UNITS: &[(&str, &str)] = &[
    ("year", "DATE_FORMAT({0}, '%Y-01-01')"),
    ("quarter", "CAST(DATE_FORMAT({0}, '%Y-01-01') AS DATE) + INTERVAL (QUARTER({0}) - 1) QUARTER"),
    ("month", "DATE_FORMAT({0}, '%Y-%m-01')"),
    ("week", "DATE({0}) - INTERVAL WEEKDAY({0}) DAY"),
    ("day", "DATE({0})"),
    ("hour", "DATE_FORMAT({0}, '%Y-%m-%d %H:00:00')"),
    ("minute", "DATE_FORMAT({0}, '%Y-%m-%d %H:%i:00')"),
    ("second", "DATE_FORMAT({0}, '%Y-%m-%d %H:%i:%s')"),
];

/// The parts of a template of `to_char`.
#[rustfmt::skip]
const TEMPLATE_PARTS: &[(&str, &str)] = &[
    ("YYYY", "%Y"), ("MM", "%m"), ("DD", "%d"), ("HH24", "%H"), ("MI", "%i"), ("SS", "%s"),
    ("-", "-"), ("/", "/"), (":", ":"), (" ", " "),
];

impl Translator<'_> {
    pub(super) fn time_call(
        &mut self,
        function: &Function,
        arguments: &[Expression],
        ty: &Type,
    ) -> Result<Option<Term>> {
        let [first, second] = arguments else {
            return Ok(None);
        };
        let name = function.operator.unwrap_or(function.name);
        let unknown = || refuse(format!("function {name} of this form"));
        let class = Class::of(ty);
        let is_day = |value: &Expression| value.ty == Type::Date;
        Ok(Some(match name {
            "extract" | "date_part" if is_point(&second.ty) => {
                let wanted = self.word(first)?.to_lowercase();
                let field = FIELDS
                    .iter()
                    .find(|field| field.0 == wanted && (field.1 || !is_day(second)));
                let Some((.., template)) = field else {
                    return unknown();
                };
                let time = self.local_time(second)?;
                let to = if class == Class::Float {
                    "DOUBLE"
                } else {
                    "DECIMAL(4, 0)"
                };
                let sql = format!("CAST({} AS {to})", fill(template, &[&time.sql]));
                Term {
                    digits: Digits::new(4, 0),
                    ..time.mapped(sql, class)
                }
            }
            "date_trunc" if is_point(&second.ty) => {
                let wanted = self.word(first)?.to_lowercase();
                let Some((_, template)) = UNITS.iter().find(|unit| unit.0 == wanted) else {
                    return unknown();
                };
                let time = self.local_time(second)?;
                time.mapped(as_class(&fill(template, &[&time.sql]), class), class)
            }
            "timezone" if is_point(&second.ty) => {
                expect_utc(&self.word(first)?)?;
                let time = self.point(second)?;
                time.mapped(as_class(&time.sql, class), class)
            }
            "to_char" if is_point(&first.ty) => {
                let Some(format) = date_format(&self.word(second)?) else {
                    return unknown();
                };
                let time = self.local_time(first)?;
                let sql = self.converted(&format!("DATE_FORMAT({}, '{format}')", time.sql));
                time.mapped(sql, Class::Text)
            }
            "-" if is_day(first) && is_day(second) => {
                let sql = format!(
                    "DATEDIFF({}, {})",
                    self.point(first)?.sql,
                    self.point(second)?.sql
                );
                Term::new(sql, Class::Integer)
            }
            "+" | "-" if is_point(&first.ty) && is_point(ty) && is_fixed(second) => {
                self.shifted(first, second, name, class)?
            }
            _ => return Ok(None),
        }))
    }

    /// Adds an interval or a number of days, or subtracts it.
    fn shifted(
        &mut self,
        time: &Expression,
        by: &Expression,
        sign: &str,
        class: Class,
    ) -> Result<Term> {
        let (months, days, rest) = match self.evaluate(by)? {
            Value::Int(days) => (0, days, 0),
            Value::Interval(Interval {
                months,
                days,
                microseconds,
            }) => (i64::from(months), i64::from(days), microseconds),
            _ => return refuse("a shift of this form"),
        };
        let years = [months / 12, days / 365, rest / MICROSECONDS_PER_DAY / 365];
        if years.iter().any(|years| years.abs() > SHIFT_YEARS_MAX) {
            return refuse("a long interval");
        }
        let time = self.local_time(time)?;
        let mut sql = as_class(&time.sql, class);
        for (count, unit) in [(months, "MONTH"), (days, "DAY"), (rest, "MICROSECOND")] {
            if count != 0 {
                let count = self.value(Value::Int(count), &Type::Int8)?.sql;
                sql = format!("({sql} {sign} INTERVAL {count} {unit})");
            }
        }
        let is_far = format!("YEAR({}) NOT BETWEEN 1000 AND 8999", time.sql);
        Ok(time.mapped(self.failing_if(&is_far, &sql), class))
    }

    /// Casts between an instant and a local date or time.
    pub(super) fn zone_cast(&self, term: &Term, ty: &Type) -> Result<Term> {
        expect_utc(&self.call.context.settings.time_zone)?;
        let class = Class::of(ty);
        Ok(term.mapped(as_class(&term.sql, class), class))
    }

    /// Translates an operand of a comparison. If one operand is an instant and the other a local time,
    /// that which is the same for all rows is converted here.
    pub(super) fn compared(&mut self, operand: &Expression, other: &Expression) -> Result<Term> {
        let is_local = |value: &Expression| matches!(value.ty, Type::Date | Type::Timestamp(_));
        let is_instant = |value: &Expression| matches!(value.ty, Type::Timestamptz(_));
        let ty = if is_local(operand) && is_instant(other) && is_fixed(operand) {
            Type::TIMESTAMPTZ
        } else if is_instant(operand) && is_local(other) && !is_fixed(other) {
            if is_fixed(operand) {
                self.expect_steady_offset(operand)?;
            }
            Type::TIMESTAMP
        } else {
            return self.term(operand);
        };
        let kind = Kind::Cast {
            operand: Box::new(operand.clone()),
            explicit: false,
        };
        self.term(&Expression { kind, ty })
    }

    /// Fails if the session's clocks change near an instant, where local times have another order.
    fn expect_steady_offset(&self, instant: &Expression) -> Result<()> {
        let zone = Zone::of(&self.call.context.settings.time_zone);
        match (self.evaluate(instant)?, zone) {
            (Value::Null, _) => Ok(()),
            (Value::Timestamptz(at), Ok(zone))
                if at.unsigned_abs() < 1 << 62
                    && [-1, 1].iter().all(|days| {
                        zone.offset_at(at + days * MICROSECONDS_PER_DAY) == zone.offset_at(at)
                    }) =>
            {
                Ok(())
            }
            _ => refuse("a time near a change of the clocks"),
        }
    }

    fn point(&mut self, time: &Expression) -> Result<Term> {
        match self.term(time)? {
            term if term.class == Class::Other => {
                refuse(format!("a converted column of type {}", time.ty))
            }
            term => Ok(term),
        }
    }

    /// Translates a value whose fields are those of the session's time zone.
    fn local_time(&mut self, time: &Expression) -> Result<Term> {
        if matches!(time.ty, Type::Timestamptz(_)) {
            expect_utc(&self.call.context.settings.time_zone)?;
        }
        self.point(time)
    }
}

fn is_point(ty: &Type) -> bool {
    matches!(ty, Type::Date | Type::Timestamp(_) | Type::Timestamptz(_))
}

/// Casts to the server's type for a date or timestamp.
pub(super) fn as_class(sql: &str, class: Class) -> String {
    let to = if class == Class::Date {
        "DATE"
    } else {
        "DATETIME(6)"
    };
    format!("CAST({sql} AS {to})")
}

fn expect_utc(zone: &str) -> Result<()> {
    if !UTC_NAMES.iter().any(|name| name.eq_ignore_ascii_case(zone)) {
        return refuse("a time zone other than UTC");
    }
    Ok(())
}

/// The server's format for a template of `to_char`.
fn date_format(mut template: &str) -> Option<String> {
    // These are other fields than two of the shorter ones. An empty template gives NULL.
    if template.is_empty() || template.contains("SSSS") || template.contains("DDD") {
        return None;
    }
    let mut format = String::new();
    while !template.is_empty() {
        let (own, theirs) = TEMPLATE_PARTS
            .iter()
            .find(|part| template.starts_with(part.0))?;
        template = &template[own.len()..];
        format += theirs;
    }
    Some(format)
}
