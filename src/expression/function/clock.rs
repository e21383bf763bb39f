//! Functions that return the current date and time.
//!
//! Not handled: clock_timestamp() does not advance within a statement, since
//! the context contains the time.

use pyql_base::error::Result;
use pyql_types::datetime::zone::Zone;
use pyql_types::{Value, datetime};

use super::arguments::int;
use super::definition::{Definition, scalar};
use super::{Call, Intrinsic};

pub(super) const CLOCK: &[Definition] = &[
    scalar("now", "-> timestamptz", transaction_time)
        .stable()
        .intrinsic(Intrinsic::Now),
    scalar("transaction_timestamp", "-> timestamptz", transaction_time)
        .stable()
        .intrinsic(Intrinsic::Now),
    scalar("current_timestamp", "-> timestamptz", transaction_time)
        .stable()
        .intrinsic(Intrinsic::Now)
        .keyword(),
    scalar("current_timestamp", "int4 -> timestamptz", rounded_now)
        .stable()
        .intrinsic(Intrinsic::Now)
        .keyword(),
    scalar("statement_timestamp", "-> timestamptz", |call, _| {
        Ok(Value::Timestamptz(call.context.statement_time))
    })
    .stable()
    .intrinsic(Intrinsic::Now),
    scalar("clock_timestamp", "-> timestamptz", |call, _| {
        let in_script = call.context.calling.step_time;
        Ok(Value::Timestamptz(
            in_script.unwrap_or(call.context.statement_time),
        ))
    })
    .volatile()
    .intrinsic(Intrinsic::Now),
    scalar("current_date", "-> date", |call, _| {
        Ok(Value::Date(datetime::timestamp_to_date(local_now(call)?)))
    })
    .stable()
    .intrinsic(Intrinsic::CurrentDate)
    .keyword(),
    scalar("localtimestamp", "-> timestamp", |call, _| {
        local_now(call).map(Value::Timestamp)
    })
    .stable()
    .intrinsic(Intrinsic::Now)
    .keyword(),
    scalar("localtimestamp", "int4 -> timestamp", |call, a| {
        Ok(Value::Timestamp(rounded(local_now(call)?, int(&a[0])?)))
    })
    .stable()
    .intrinsic(Intrinsic::Now)
    .keyword(),
    scalar("localtime", "-> time", |call, _| {
        let time = local_now(call)?.rem_euclid(datetime::MICROSECONDS_PER_DAY);
        Ok(Value::Time(time))
    })
    .stable()
    .intrinsic(Intrinsic::LocalTime)
    .keyword(),
    scalar("localtime", "int4 -> time", |call, a| {
        let time = local_now(call)?.rem_euclid(datetime::MICROSECONDS_PER_DAY);
        Ok(Value::Time(rounded(time, int(&a[0])?)))
    })
    .stable()
    .intrinsic(Intrinsic::LocalTime)
    .keyword(),
];

pub(super) fn session_zone(call: &Call<'_>) -> Result<Zone> {
    Zone::of(&call.context.settings.time_zone)
}

fn local_now(call: &Call<'_>) -> Result<i64> {
    session_zone(call)?.to_local(call.context.transaction_time)
}

/// Returns the start of the current day in the session's time zone.
pub(super) fn today(call: &Call<'_>) -> Result<i64> {
    let now = local_now(call)?;
    Ok(now - now.rem_euclid(datetime::MICROSECONDS_PER_DAY))
}

fn transaction_time(call: &Call<'_>, _: &[Value]) -> Result<Value> {
    Ok(Value::Timestamptz(call.context.transaction_time))
}

fn rounded_now(call: &Call<'_>, arguments: &[Value]) -> Result<Value> {
    let digits = int(&arguments[0])?;
    Ok(Value::Timestamptz(rounded(
        call.context.transaction_time,
        digits,
    )))
}

/// Rounds to this number of fractional digits of a second, at most six.
fn rounded(microseconds: i64, digits: i64) -> i64 {
    let unit = 10_i64.pow(6 - digits.clamp(0, 6) as u32);
    (microseconds + unit / 2).div_euclid(unit) * unit
}
