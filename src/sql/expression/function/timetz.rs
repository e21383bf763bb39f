//! Functions and operators for `time with time zone`.

use pyql_base::error::{Error, Result};
use pyql_types::datetime::arithmetic::{date_plus_time, time_plus_interval};
use pyql_types::datetime::timetz::Timetz;
use pyql_types::datetime::zone::Zone;
use pyql_types::modifier;
use pyql_types::{Interval, Type, Value};

use super::datetime::{date_part, extract, interval_zone};
use super::definition::{Definition, scalar, untyped};
use super::{Call, Intrinsic};
use crate::evaluate::cast::cast;

#[rustfmt::skip]
pub(super) const TABLES: &[&[Definition]] = &[&[
    scalar!("current_time", fn(Call, optional<int4>) -> timetz, current).stable().keyword(),
    untyped!("extract", fn(text, timetz) -> numeric, extract).intrinsic(Intrinsic::Extract),
    untyped!("date_part", fn(text, timetz) -> float8, date_part),
    scalar!("timetz_pl_interval", fn(timetz, interval) -> timetz, shifted).operator("+"),
    scalar!("interval_pl_timetz", fn(interval, timetz) -> timetz, |by, time| shifted(time, by))
        .operator("+"),
    scalar!("timetz_mi_interval", fn(timetz, interval) -> timetz, |time, interval| {
        shifted(time, interval.neg()?)
    }).operator("-"),
    scalar!("datetimetz_pl", fn(date, timetz) -> timestamptz, on_date).operator("+"),
    scalar!("timestamptz", fn(date, timetz) -> timestamptz, on_date),
    scalar!("timestamptz", fn(Call, date, time) -> raw<timestamptz>, |call, day, time| {
        let local = Value::Timestamp(date_plus_time(day, time)?);
        cast(local, &Type::Timestamp(None), call.result_type, true, call.context)
    }).stable(),
    scalar!("timetzdate_pl", fn(timetz, date) -> timestamptz, |time, day| on_date(day, time))
        .operator("+"),
    scalar!("timezone", fn(Call, text, timetz) -> timetz, |call, zone, time| {
        in_zone(call, timetz(time)?.utc(), &Zone::of(zone)?)
    }).stable().intrinsic(Intrinsic::AtTimeZone),
    scalar!("timezone", fn(Call, raw<interval>, timetz) -> timetz, |call, interval, time| {
        in_zone(call, timetz(time)?.utc(), &interval_zone(call, interval)?)
    }).intrinsic(Intrinsic::AtTimeZone),
]];

fn timetz(value: &Value) -> Result<Timetz> {
    match value {
        Value::Timetz(time) => Ok(*time),
        _ => Err(Error::internal("an argument is no timetz")),
    }
}

fn current(call: &Call<'_>, digits: Option<i64>) -> Result<Value> {
    let zone = Zone::of(&call.context.settings.time_zone)?;
    let now = in_zone(call, call.context.transaction_time, &zone)?;
    modifier::fit(
        now,
        &Type::Timetz(digits.map(|digits| digits.clamp(0, 6) as u8)),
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

fn on_date(day: i32, time: &Value) -> Result<i64> {
    date_plus_time(day, timetz(time)?.utc())
}
