//! Functions and operators for `time with time zone`.

use pyql_base::error::{Error, Result};
use pyql_types::datetime::arithmetic::{date_plus_time, time_plus_interval};
use pyql_types::datetime::timetz::Timetz;
use pyql_types::datetime::zone::Zone;
use pyql_types::modifier;
use pyql_types::{Interval, Type, Value};

use super::arguments::{date, int, interval, text};
use super::datetime::{date_part, extract, interval_zone};
use super::definition::{Definition, scalar};
use super::{Call, Intrinsic};

pub(super) const TABLES: &[&[Definition]] = &[&[
    scalar("current_time", "-> timetz", current)
        .stable()
        .keyword(),
    scalar("current_time", "int4 -> timetz", current)
        .stable()
        .keyword(),
    scalar("extract", "text timetz -> numeric", extract).intrinsic(Intrinsic::Extract),
    scalar("date_part", "text timetz -> float8", date_part),
    scalar("timetz_pl_interval", "timetz interval -> timetz", |_, a| {
        shifted(&a[0], interval(&a[1])?)
    })
    .operator("+"),
    scalar("interval_pl_timetz", "interval timetz -> timetz", |_, a| {
        shifted(&a[1], interval(&a[0])?)
    })
    .operator("+"),
    scalar("timetz_mi_interval", "timetz interval -> timetz", |_, a| {
        shifted(&a[0], interval(&a[1])?.neg()?)
    })
    .operator("-"),
    scalar("datetimetz_pl", "date timetz -> timestamptz", |_, a| {
        on_date(&a[0], &a[1])
    })
    .operator("+"),
    scalar("timetzdate_pl", "timetz date -> timestamptz", |_, a| {
        on_date(&a[1], &a[0])
    })
    .operator("+"),
    scalar("timezone", "text timetz -> timetz", |call, a| {
        in_zone(call, timetz(&a[1])?.utc(), &Zone::of(text(&a[0])?)?)
    })
    .stable()
    .intrinsic(Intrinsic::AtTimeZone),
    scalar("timezone", "interval timetz -> timetz", |call, a| {
        in_zone(call, timetz(&a[1])?.utc(), &interval_zone(call, &a[0])?)
    })
    .intrinsic(Intrinsic::AtTimeZone),
]];

fn timetz(value: &Value) -> Result<Timetz> {
    match value {
        Value::Timetz(time) => Ok(*time),
        _ => Err(Error::internal("an argument is no timetz")),
    }
}

fn current(call: &Call<'_>, arguments: &[Value]) -> Result<Value> {
    let zone = Zone::of(&call.context.settings.time_zone)?;
    let now = in_zone(call, call.context.transaction_time, &zone)?;
    let digits = arguments.first().map(int).transpose()?;
    modifier::fit(
        now,
        &Type::Timetz(digits.map(|it| it.clamp(0, 6) as u8)),
        true,
    )
}

/// Uses the offset that the zone has now.
fn in_zone(call: &Call<'_>, utc: i64, zone: &Zone) -> Result<Value> {
    Timetz::from_utc(utc, zone.offset_at(call.context.transaction_time)).map(Value::Timetz)
}

fn shifted(time: &Value, by: Interval) -> Result<Value> {
    let time = timetz(time)?;
    Timetz::new(time_plus_interval(time.time(), &by), time.offset()).map(Value::Timetz)
}

fn on_date(day: &Value, time: &Value) -> Result<Value> {
    date_plus_time(date(day)?, timetz(time)?.utc()).map(Value::Timestamptz)
}
