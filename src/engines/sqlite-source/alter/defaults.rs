//! Translates defaults. pyql computes them itself, so SQLite only needs them after the release.

use pyql_catalog::schema::Column;
use pyql_expression::expression::{Expression, ExpressionKind as Kind};
use pyql_expression::function::Intrinsic;
use pyql_source::engine::Translation;
use pyql_source::layout::StoredColumn;
use pyql_types::datetime::MICROSECONDS_PER_SECOND;
use pyql_types::{Type, Value, cast};

use super::definitions::{Definitions, is_numbered};
use super::expression::{is_time, plain_literal};
use crate::values::{self, DATE_BYTES};

/// The present time in UTC, as an argument of SQLite's date functions.
const NOW: &str = "'now'";

/// The length of a text such as `2024-01-31 10:00:00`.
const SECOND_BYTES: usize = 19;

/// The length of the SQL for a time up to which months are added to it. That triples the length.
const REPEATED_BYTES_MAX: usize = 1000;

fn clause(value: &str) -> String {
    // Only a literal needs no parentheses.
    if value.contains('(') || value.starts_with("CASE") {
        format!("DEFAULT ({value})")
    } else {
        format!("DEFAULT {value}")
    }
}

impl Definitions<'_> {
    /// The DEFAULT clause of a column. A numbered column has none.
    pub(super) fn default(&self, column: &Column) -> Translation<Option<String>> {
        if is_numbered(&self.context.schema, self.table, column) {
            return Ok(None);
        }
        let Some(sql) = &column.default else {
            return Ok(None);
        };
        let stored = self.stored(column);
        let value = self.translate("the default", sql, |bound| match self.constant(bound) {
            Some(Value::Null) => Some("NULL".to_owned()),
            Some(value) => {
                let value = cast::cast(&value, &bound.ty, &column.ty, false, self.context.io());
                plain_literal(&stored, &value.ok()?)
            }
            None if is_time(&column.ty) => formatted(&self.moment(bound)?, &stored),
            None => self.assigned(bound, column),
        })?;
        Ok(Some(clause(&value)))
    }

    /// The DEFAULT clause that gives a column this value.
    pub(super) fn constant_default(&self, column: &Column, value: &Value) -> Translation<String> {
        let literal = plain_literal(&self.stored(column), value);
        let literal = literal.ok_or_else(|| format!("this value for column {}", column.name))?;
        Ok(clause(&literal))
    }

    /// Translates a time that depends on the clock to the arguments of SQLite's date functions.
    fn moment(&self, time: &Expression) -> Option<String> {
        let (function, arguments) = match &time.kind {
            Kind::Cast { operand, .. } if time.ty == Type::Date => {
                return Some(self.moment(operand)? + ", 'start of day'");
            }
            Kind::Cast { operand, .. } if is_time(&time.ty) => return self.moment(operand),
            Kind::Call {
                function,
                arguments,
            } => (function, &arguments[..]),
            _ => return None,
        };
        let word = |text: &Expression| match self.constant(text)? {
            Value::Text(text) => Some(text.to_lowercase()),
            _ => None,
        };
        match (function.intrinsic, function.operator, arguments) {
            (Some(Intrinsic::Now | Intrinsic::LocalTime), ..) => Some(NOW.to_owned()),
            (Some(Intrinsic::CurrentDate), ..) => Some(format!("{NOW}, 'start of day'")),
            (Some(Intrinsic::AtTimeZone), _, [zone, time]) if word(zone)? == "utc" => {
                self.moment(time)
            }
            (Some(Intrinsic::DateTrunc), _, [unit, time]) => match word(unit)?.as_str() {
                "second" | "milliseconds" => self.moment(time),
                unit @ ("day" | "month" | "year") => {
                    Some(format!("{}, 'start of {unit}'", self.moment(time)?))
                }
                _ => None,
            },
            (_, Some("+"), [time, span]) => shifted(self.moment(time)?, &self.constant(span)?, 1),
            (_, Some("-"), [time, span]) => shifted(self.moment(time)?, &self.constant(span)?, -1),
            _ => None,
        }
    }
}

/// Adds an interval or a number of days to a moment, or subtracts it if `sign` is -1.
fn shifted(mut moment: String, span: &Value, sign: i64) -> Option<String> {
    let (months, days, microseconds) = match span {
        Value::Int(days) => (0, *days, 0),
        Value::Interval(span) => (i64::from(span.months), span.days.into(), span.microseconds),
        _ => return None,
    };
    if months != 0 {
        if moment.len() > REPEATED_BYTES_MAX {
            return None;
        }
        // For SQLite, one month after January 31 is in March.
        moment = format!(
            "min(date({moment}, '{:+} months'), date({moment}, 'start of month', '{:+} months', '-1 days')) || ' ' || time({moment})",
            sign * months,
            sign * months + 1
        );
    }
    if days != 0 {
        moment += &format!(", '{:+} days'", days.checked_mul(sign)?);
    }
    if microseconds != 0 {
        let seconds = microseconds.checked_mul(sign)? as f64 / MICROSECONDS_PER_SECOND as f64;
        moment += &format!(", '{seconds:+} seconds'");
    }
    Some(moment)
}

/// Writes a moment in the form of a column, in whole seconds.
fn formatted(moment: &str, column: &StoredColumn) -> Option<String> {
    Some(match column.ty {
        Type::Date => format!("date({moment})"),
        Type::Time(_) => format!("time({moment})"),
        Type::Timestamptz(digits) if values::is_epoch(column) => match digits.unwrap_or(6) {
            0 => format!("strftime('%s', {moment})"),
            digits => format!("strftime('%s', {moment}) * {}", 10_u32.pow(digits.into())),
        },
        _ => {
            let sample = values::timestamp_text(MICROSECONDS_PER_SECOND, &column.ty, &column.form);
            match (
                sample.get(DATE_BYTES..=DATE_BYTES)?,
                sample.get(SECOND_BYTES..)?,
            ) {
                (" ", "") if moment == NOW => "CURRENT_TIMESTAMP".to_owned(),
                (" ", "") => format!("datetime({moment})"),
                (separator, ending) => {
                    format!("strftime('%Y-%m-%d{separator}%H:%M:%S{ending}', {moment})")
                }
            }
        }
    })
}
