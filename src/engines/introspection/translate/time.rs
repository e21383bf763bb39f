//! Dates and times. SQLite has them as texts in UTC, and MySQL in the client's time zone.

use pyql_expression::function::string::quote_literal;
use pyql_types::Type;
use pyql_types::settings::Io;
use sqlparser::ast::{Expr, Interval};

use super::scope::{Place, Scope};
use super::term::{Kind, Term};
use super::{Translated, differs};
use crate::Form;

/// The fields of `date_format` and of `strftime`, with their patterns in `to_char`.
#[rustfmt::skip]
const MYSQL_FIELDS: &[(char, &str)] = &[
    ('Y', "YYYY"), ('y', "YY"), ('m', "MM"), ('d', "DD"), ('j', "DDD"), ('H', "HH24"), ('i', "MI"),
    ('s', "SS"), ('S', "SS"), ('f', "US"), ('T', "HH24:MI:SS"),
];
#[rustfmt::skip]
const SQLITE_FIELDS: &[(char, &str)] = &[
    ('Y', "YYYY"), ('m', "MM"), ('d', "DD"), ('j', "DDD"), ('H', "HH24"), ('M', "MI"), ('S', "SS"),
    ('f', "SS.MS"),
];

/// Reads a constant text that is a valid date or time, in the form in which the sources print it.
pub(super) fn time_constant(term: &Term) -> Option<Term> {
    let text = term.constant.as_ref()?;
    let (ty, kind) = match Form::shape(text).as_str() {
        "0000-00-00" => (Type::Date, Kind::Date),
        "0000-00-00 00:00:00" => (Type::TIMESTAMP, Kind::Timestamp),
        "00:00:00" => (Type::TIME, Kind::Time),
        _ => return None,
    };
    let value = pyql_types::text::input(text, &ty, Io::stored()).ok()?;
    (pyql_types::text::to_text(&value, &ty, Io::stored()) == *text).then(|| term.cast(kind))
}

/// Cuts a timestamp off after so many digits. A column would round, and so store a time that has
/// not come yet.
fn truncated(sql: &str, kind: Kind, digits: u8) -> Term {
    let sql = match digits {
        0 => format!("date_trunc('second', {sql})"),
        3 => format!("date_trunc('milliseconds', {sql})"),
        _ => sql.to_owned(),
    };
    let mut term = Term::simple(sql, kind);
    term.digits.scale = digits;
    term
}

fn epoch(sql: &str) -> Term {
    Term::simple(
        format!("floor(extract(epoch FROM {sql}))::bigint"),
        Kind::Integer,
    )
}

/// Translates the format of `date_format` or `strftime` for `to_char`.
fn pattern(format: &Term, fields: &[(char, &str)]) -> Translated<String> {
    let refused = || differs(format!("the format {}", format.sql));
    let Some(format) = format
        .constant
        .as_ref()
        .filter(|constant| !constant.is_empty())
    else {
        return refused();
    };
    let mut pattern = String::new();
    let mut rest = format.chars();
    while let Some(next) = rest.next() {
        match next {
            '%' => {
                let Some((_, field)) = rest
                    .next()
                    .and_then(|letter| fields.iter().find(|field| field.0 == letter))
                else {
                    return refused();
                };
                // Two fields could read as a third.
                if pattern.ends_with(char::is_alphanumeric) {
                    pattern += "\"\"";
                }
                pattern += field;
            }
            '-' | ':' | ' ' | '.' | '/' => pattern.push(next),
            '"' | '\\' => return refused(),
            _ => pattern.extend(['"', next, '"']),
        }
    }
    Ok(pattern)
}

impl Scope<'_> {
    /// The current time, as a timestamp with time zone.
    fn now(self) -> Translated<&'static str> {
        self.unless_generated("the current time")?;
        Ok(match self.job.place {
            Place::Table => "now()",
            _ => "statement_timestamp()",
        })
    }

    /// Converts to a date or to a timestamp without time zone.
    fn local(self, value: &Term) -> Translated<Term> {
        let refused = || differs(format!("{} as a date", value.described()));
        let sql = match value.kind {
            Kind::Date | Kind::Timestamp => return Ok(value.clone()),
            Kind::Instant if self.is_mysql() => {
                self.unless_generated("a time zone")?;
                format!("{value}::timestamp")
            }
            Kind::Instant if value.form != Form::Epoch => format!("timezone('UTC', {value})"),
            _ => {
                return time_constant(value)
                    .filter(|time| time.kind.has_date())
                    .map_or_else(refused, Ok);
            }
        };
        Ok(Term {
            kind: Kind::Timestamp,
            ..value.derived(sql)
        })
    }

    fn formatted(self, time: &Term, pattern: &str) -> Translated<Term> {
        self.unless_generated("a time as a text")?;
        let time = match time.kind {
            Kind::Time => format!("DATE '2000-01-01' + {time}"),
            _ => self.local(time)?.cast(Kind::Timestamp).sql,
        };
        Ok(Term::simple(
            format!("to_char({time}, {})", quote_literal(pattern)),
            Kind::Text,
        ))
    }

    /// The text that the source has for a date or time.
    pub(super) fn printed_time(self, time: &Term) -> Translated<Term> {
        let seconds = if time.kind == Kind::Time {
            "HH24:MI:SS"
        } else {
            "YYYY-MM-DD HH24:MI:SS"
        };
        match (&time.form, time.kind, time.digits.scale) {
            (Form::Printed(pattern), ..) => self.formatted(time, pattern),
            (_, Kind::Date, _) => self.formatted(time, "YYYY-MM-DD"),
            (.., 0) => self.formatted(time, seconds),
            (.., digits) if self.is_mysql() => {
                self.formatted(time, &format!("{seconds}.FF{digits}"))
            }
            _ => {
                let text = self.formatted(time, &format!("{seconds}.US"))?;
                Ok(text.derived(format!("replace({text}, '.000000', '')")))
            }
        }
    }

    /// Adds or subtracts an INTERVAL of MySQL.
    pub(super) fn shifted(self, time: &Expr, sign: &str, interval: &Interval) -> Translated<Term> {
        let time = self.local(&self.term(time)?)?;
        let count = self.count(&self.term(&interval.value)?)?;
        let unit = interval
            .leading_field
            .as_ref()
            .map(ToString::to_string)
            .unwrap_or_default();
        let kind = match unit.as_str() {
            "YEAR" | "MONTH" | "WEEK" | "DAY" => time.kind,
            "HOUR" | "MINUTE" | "SECOND" => Kind::Timestamp,
            _ => return differs(format!("an interval in the unit {unit}")),
        };
        let sql = format!(
            "({time} {sign} {count} * interval '1 {unit}')::{}",
            kind.name()
        );
        Ok(Term {
            kind,
            ..time.derived(sql)
        })
    }

    /// Translates a call; `None` if the function is not among those for dates and times.
    pub(super) fn time_function(self, name: &str, arguments: &[Term]) -> Translated<Option<Term>> {
        if self.is_mysql() {
            self.mysql_time(name, arguments)
        } else {
            self.sqlite_time(name, arguments)
        }
    }

    fn mysql_time(self, name: &str, arguments: &[Term]) -> Translated<Option<Term>> {
        let digits = arguments
            .first()
            .and_then(Term::integer)
            .and_then(|precision| u8::try_from(precision).ok())
            .unwrap_or(0);
        let date = |value: &Term| self.local(value).map(|time| time.cast(Kind::Date));
        let utc = || self.now().map(|now| format!("timezone('UTC', {now})"));
        Ok(Some(match (name, arguments) {
            ("current_timestamp" | "now" | "localtime" | "localtimestamp", _) => {
                truncated(self.now()?, Kind::Instant, digits)
            }
            ("utc_timestamp", _) => truncated(&utc()?, Kind::Timestamp, digits),
            ("curtime" | "current_time", _) => {
                let now = truncated(self.now()?, Kind::Time, digits);
                now.derived(format!("{now}::time"))
            }
            ("curdate", []) if self.job.place == Place::Table => {
                Term::simple("CURRENT_DATE", Kind::Date)
            }
            ("curdate" | "current_date", []) => {
                Term::simple(format!("{}::date", self.now()?), Kind::Date)
            }
            ("utc_date", []) => Term::simple(format!("{}::date", utc()?), Kind::Date),
            ("unix_timestamp", []) => epoch(self.now()?),
            ("date", [value]) => date(value)?,
            ("datetime", [value]) if value.digits.scale == 0 => {
                self.local(value)?.cast(Kind::Timestamp)
            }
            ("year" | "quarter" | "month" | "day" | "dayofmonth", [value]) => {
                let field = name.trim_end_matches("ofmonth");
                Term::simple(
                    format!("extract({field} FROM {})::integer", self.local(value)?),
                    Kind::Integer,
                )
            }
            ("hour" | "minute" | "second", [value]) if value.kind != Kind::Text => {
                let time = match value.kind {
                    Kind::Time => value.clone(),
                    _ => self.local(value)?.cast(Kind::Timestamp),
                };
                Term::simple(
                    format!("floor(extract({name} FROM {time}))::integer"),
                    Kind::Integer,
                )
            }
            ("to_days", [value]) => Term::operation(
                format!("{} - DATE '0001-01-01' + 366", date(value)?),
                Kind::Integer,
            ),
            ("datediff", [one, other]) => {
                Term::operation(format!("{} - {}", date(one)?, date(other)?), Kind::Integer)
            }
            ("date_format", [value, format]) => {
                self.formatted(&self.local(value)?, &pattern(format, MYSQL_FIELDS)?)?
            }
            _ => return Ok(None),
        }))
    }

    fn sqlite_time(self, name: &str, arguments: &[Term]) -> Translated<Option<Term>> {
        let seconds = |arguments: &[Term]| {
            self.moment(arguments)
                .map(|moment| truncated(&moment, Kind::Timestamp, 0))
        };
        Ok(Some(match (name, arguments) {
            ("current_timestamp" | "datetime", _) => seconds(arguments)?,
            ("current_date" | "date", _) => {
                Term::simple(format!("{}::date", self.moment(arguments)?), Kind::Date)
            }
            ("current_time" | "time", _) => seconds(arguments)?.cast(Kind::Time),
            ("unixepoch", _) => epoch(&self.moment(arguments)?),
            ("strftime", [format, rest @ ..]) if format.constant.as_deref() == Some("%s") => {
                let mut text = epoch(&self.moment(rest)?).cast(Kind::Text);
                text.letters.are_digits = true;
                text
            }
            ("strftime", [format, rest @ ..]) => {
                let pattern = pattern(format, SQLITE_FIELDS)?;
                let time = truncated(
                    &self.moment(rest)?,
                    Kind::Timestamp,
                    if pattern.contains("MS") { 3 } else { 0 },
                );
                // A complete timestamp can be stored in a column of timestamps.
                if pattern.starts_with("YYYY-MM-DD") && pattern.contains("HH24:MI:SS") {
                    Term {
                        form: Form::Printed(pattern),
                        ..time
                    }
                } else {
                    let mut text = self.formatted(&time, &pattern)?;
                    text.letters.are_digits = pattern
                        .chars()
                        .all(|character| character.is_ascii_alphanumeric());
                    text
                }
            }
            _ => return Ok(None),
        }))
    }

    /// Translates a time of SQLite and its modifiers to a timestamp in UTC.
    fn moment(self, arguments: &[Term]) -> Translated<String> {
        let word = |term: &Term| {
            term.constant
                .as_deref()
                .unwrap_or_default()
                .to_ascii_lowercase()
        };
        let (mut sql, modifiers) = match arguments {
            [value, unit, rest @ ..] if word(unit) == "unixepoch" => (
                format!("timezone('UTC', to_timestamp({}))", self.number(value)?),
                rest,
            ),
            [value, rest @ ..] if word(value) != "now" => {
                (self.local(value)?.cast(Kind::Timestamp).sql, rest)
            }
            _ => (
                format!("timezone('UTC', {})", self.now()?),
                arguments.get(1..).unwrap_or_default(),
            ),
        };
        for modifier in modifiers {
            sql = match word(modifier).trim_end_matches('s').rsplit_once(' ') {
                Some(("start of", unit @ ("day" | "month" | "year"))) => {
                    format!("date_trunc('{unit}', {sql})")
                }
                // Months are left out: a month after January 31 is in March for SQLite.
                Some((count, unit @ ("day" | "hour" | "minute" | "second")))
                    if count.parse::<i32>().is_ok() =>
                {
                    format!("({sql} + interval '{count} {unit}')")
                }
                _ => return differs(format!("the modifier {}", modifier.sql)),
            };
        }
        Ok(sql)
    }
}
