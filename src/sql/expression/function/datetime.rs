//! Functions and operators for dates, times and intervals.

use pyql_base::error::{Error, Result, SqlState};
use pyql_base::limits::spend;
use pyql_types::datetime::zone::{InvalidOffset, Zone, parse_offset};
use pyql_types::datetime::{arithmetic, field, make};
use pyql_types::{Interval, Type, Value, datetime};

use super::arguments::{float, int4, interval, text, timestamp, timestamptz};
use super::clock::{CLOCK, session_zone, today};
use super::definition::{Definition, aggregate, scalar, series, untyped};
use super::rows::zero_step;
use super::{Accumulator, Call, Intrinsic, Series};

pub(super) const TABLES: &[&[Definition]] = &[
    DATES, TIMESTAMPS, INTERVALS, CLOCK, FIELDS, MAKE, ZONES, SERIES, SUMS,
];

#[rustfmt::skip]
const DATES: &[Definition] = &[
    scalar!("date_pli", fn(date, int4) -> date, arithmetic::date_plus_days).operator("+"),
    scalar!("integer_pl_date", fn(int4, date) -> date, |days, date| {
        arithmetic::date_plus_days(date, days)
    }).operator("+"),
    scalar!("date_mii", fn(date, int4) -> date, |date, days| {
        arithmetic::date_plus_days(date, -days)
    }).operator("-"),
    scalar!("date_mi", fn(date, date) -> int4, arithmetic::date_minus_date).operator("-"),
    scalar!("date_pl_interval", fn(date, interval) -> timestamp, |date, interval| {
        arithmetic::date_plus_interval(date, &interval)
    }).operator("+"),
    scalar!("interval_pl_date", fn(interval, date) -> timestamp, |interval, date| {
        arithmetic::date_plus_interval(date, &interval)
    }).operator("+"),
    scalar!("date_mi_interval", fn(date, interval) -> timestamp, |date, interval| {
        let back = interval.neg()?;
        arithmetic::date_plus_interval(date, &back)
    }).operator("-"),
    scalar!("datetime_pl", fn(date, time) -> timestamp, arithmetic::date_plus_time).operator("+"),
    scalar!("timedate_pl", fn(time, date) -> timestamp, |time, date| {
        arithmetic::date_plus_time(date, time)
    }).operator("+"),
];

#[rustfmt::skip]
const TIMESTAMPS: &[Definition] = &[
    scalar!("timestamp_pl_interval", fn(timestamp, interval) -> timestamp, shift).operator("+"),
    scalar!("interval_pl_timestamp", fn(interval, timestamp) -> timestamp, |by, at| shift(at, by))
        .operator("+"),
    scalar!("timestamp_mi_interval", fn(timestamp, interval) -> timestamp, |at, interval| {
        shift(at, interval.neg()?)
    }).operator("-"),
    scalar!(
        "timestamp_mi",
        fn(timestamp, timestamp) -> interval,
        arithmetic::timestamp_minus_timestamp,
    ).operator("-"),
    scalar!("timestamptz_pl_interval", fn(Call, timestamptz, interval) -> timestamptz, shift_zoned)
        .operator("+").stable(),
    scalar!(
        "interval_pl_timestamptz",
        fn(Call, interval, timestamptz) -> timestamptz,
        |call, by, at| shift_zoned(call, at, by),
    ).operator("+").stable(),
    scalar!(
        "timestamptz_mi_interval",
        fn(Call, timestamptz, interval) -> timestamptz,
        |call, at, interval| shift_zoned(call, at, interval.neg()?),
    ).operator("-").stable(),
    scalar!(
        "timestamptz_mi",
        fn(timestamptz, timestamptz) -> interval,
        arithmetic::timestamp_minus_timestamp,
    ).operator("-"),
    scalar!("time_pl_interval", fn(time, interval) -> time, |time, interval| {
        Ok(arithmetic::time_plus_interval(time, &interval))
    }).operator("+"),
    scalar!("interval_pl_time", fn(interval, time) -> time, |interval, time| {
        Ok(arithmetic::time_plus_interval(time, &interval))
    }).operator("+"),
    scalar!("time_mi_interval", fn(time, interval) -> time, |time, interval| {
        let back = interval.neg()?;
        Ok(arithmetic::time_plus_interval(time, &back))
    }).operator("-"),
    scalar!("time_mi_time", fn(time, time) -> interval, |left, right| {
        Ok(Interval {
            microseconds: left - right,
            ..Interval::default()
        })
    }).operator("-"),
];

#[rustfmt::skip]
const INTERVALS: &[Definition] = &[
    scalar!("interval_pl", fn(interval, interval) -> interval, |left, right| left.add(&right))
        .operator("+"),
    scalar!("interval_mi", fn(interval, interval) -> interval, |left, right| left.sub(&right))
        .operator("-"),
    scalar!("interval_um", fn(interval) -> interval, |interval| interval.neg()).operator("-"),
    scalar!("interval_mul", fn(interval, float8) -> interval, |interval, x| interval.mul(x))
        .operator("*"),
    scalar!("mul_d_interval", fn(float8, interval) -> interval, |x, interval| interval.mul(x))
        .operator("*"),
    scalar!("interval_div", fn(interval, float8) -> interval, |interval, x| interval.div(x))
        .operator("/"),
    scalar!("justify_hours", fn(interval) -> interval, |interval| interval.justify_hours()),
    scalar!("justify_days", fn(interval) -> interval, |interval| interval.justify_days()),
    scalar!("justify_interval", fn(interval) -> interval, |interval| interval.justify_interval()),
    scalar!("age", fn(timestamp, timestamp) -> interval, arithmetic::age),
    scalar!("age", fn(Call, raw<timestamptz>, raw<timestamptz>) -> interval, |call, left, right| {
        let zone = session_zone(call)?;
        let local = |value| zone.to_local(timestamptz(value)?);
        arithmetic::age(local(left)?, local(right)?)
    }).stable(),
    scalar!("age", fn(Call, timestamp) -> interval, |call, at| arithmetic::age(today(call)?, at))
        .stable(),
    scalar!("age", fn(Call, timestamptz) -> interval, |call, at| {
        let then = session_zone(call)?.to_local(at)?;
        arithmetic::age(today(call)?, then)
    }).stable(),
];

#[rustfmt::skip]
const FIELDS: &[Definition] = &[
    untyped!("extract", fn(text, date) -> numeric, extract).intrinsic(Intrinsic::Extract),
    untyped!("extract", fn(text, time) -> numeric, extract).intrinsic(Intrinsic::Extract),
    untyped!("extract", fn(text, timestamp) -> numeric, extract).intrinsic(Intrinsic::Extract),
    untyped!("extract", fn(text, timestamptz) -> numeric, extract)
        .stable().intrinsic(Intrinsic::Extract),
    untyped!("extract", fn(text, interval) -> numeric, extract).intrinsic(Intrinsic::Extract),
    untyped!("date_part", fn(text, date) -> float8, date_part),
    untyped!("date_part", fn(text, time) -> float8, date_part),
    untyped!("date_part", fn(text, timestamp) -> float8, date_part),
    untyped!("date_part", fn(text, timestamptz) -> float8, date_part).stable(),
    untyped!("date_part", fn(text, interval) -> float8, date_part),
    untyped!("date_trunc", fn(text, timestamp) -> timestamp, truncate)
        .intrinsic(Intrinsic::DateTrunc),
    untyped!("date_trunc", fn(text, timestamptz, optional<text>) -> timestamptz, truncate)
        .stable().intrinsic(Intrinsic::DateTrunc),
    untyped!("date_trunc", fn(text, interval) -> interval, truncate)
        .intrinsic(Intrinsic::DateTrunc),
    scalar!(
        "date_bin",
        fn(interval, timestamp, timestamp) -> timestamp,
        |interval, source, origin| field::bin(&interval, source, origin),
    ),
    scalar!(
        "date_bin",
        fn(interval, timestamptz, timestamptz) -> timestamptz,
        |interval, source, origin| field::bin(&interval, source, origin),
    ),
    scalar!("isfinite", fn(date) -> bool, |date| Ok(!datetime::is_infinite_date(date))),
    scalar!("isfinite", fn(timestamp) -> bool, |at| Ok(!datetime::is_infinite(at))),
    scalar!("isfinite", fn(timestamptz) -> bool, |at| Ok(!datetime::is_infinite(at))),
    scalar!("isfinite", fn(interval) -> bool, |_| Ok(true)),
];

#[rustfmt::skip]
const MAKE: &[Definition] = &[
    scalar!("make_date", fn(int4, int4, int4) -> date, |year, month, day| {
        make::make_date(year as i32, month as i32, day as i32)
    }),
    untyped!("make_time", fn(int4, int4, float8) -> time, |_, a| {
        let [hour, minute] = integers(a)?;
        make::make_time(hour, minute, float(&a[2])?).map(Value::Time)
    }),
    untyped!("make_timestamp", fn(int4, int4, int4, int4, int4, float8) -> timestamp, |_, a| {
        let [year, month, day, hour, minute] = integers(a)?;
        let time = (hour, minute, float(&a[5])?);
        make::make_timestamp((year, month, day), time).map(Value::Timestamp)
    }),
    untyped!(
        "make_timestamptz",
        fn(int4, int4, int4, int4, int4, float8, optional<text>) -> timestamptz,
        make_timestamptz,
    ).stable(),
    untyped!(
        "make_interval",
        fn(
            optional<int4>,
            optional<int4>,
            optional<int4>,
            optional<int4>,
            optional<int4>,
            optional<int4>,
            optional<float8>,
        ) -> interval,
        make_interval
    ),
    scalar!("to_timestamp", fn(float8) -> timestamptz, make::from_unix),
];

/// The functions behind AT TIME ZONE.
#[rustfmt::skip]
const ZONES: &[Definition] = &[
    scalar!("timezone", fn(text, timestamp) -> timestamptz, |zone, at| {
        let zone = Zone::of(zone)?;
        zone.to_instant(at)
    }).intrinsic(Intrinsic::AtTimeZone),
    scalar!("timezone", fn(text, timestamptz) -> timestamp, |zone, at| {
        let zone = Zone::of(zone)?;
        zone.to_local(at)
    }).intrinsic(Intrinsic::AtTimeZone),
    scalar!("timezone", fn(Call, raw<interval>, timestamp) -> timestamptz, |call, interval, at| {
        let zone = interval_zone(call, interval)?;
        zone.to_instant(at)
    }).intrinsic(Intrinsic::AtTimeZone),
    scalar!("timezone", fn(Call, raw<interval>, timestamptz) -> timestamp, |call, interval, at| {
        let zone = interval_zone(call, interval)?;
        zone.to_local(at)
    }).intrinsic(Intrinsic::AtTimeZone),
    untyped!("overlaps", fn(timestamp, timestamp, timestamp, timestamp) -> bool, overlaps)
        .non_strict(),
    untyped!("overlaps", fn(timestamptz, timestamptz, timestamptz, timestamptz) -> bool, overlaps)
        .non_strict(),
    untyped!("overlaps", fn(time, time, time, time) -> bool, overlaps).non_strict(),
    untyped!("overlaps", fn(timestamp, interval, timestamp, timestamp) -> bool, overlaps).non_strict(),
    untyped!("overlaps", fn(timestamp, timestamp, timestamp, interval) -> bool, overlaps).non_strict(),
    untyped!("overlaps", fn(timestamp, interval, timestamp, interval) -> bool, overlaps).non_strict(),
    untyped!("overlaps", fn(timestamptz, interval, timestamptz, timestamptz) -> bool, overlaps)
        .non_strict(),
    untyped!("overlaps", fn(timestamptz, timestamptz, timestamptz, interval) -> bool, overlaps)
        .non_strict(),
    untyped!("overlaps", fn(timestamptz, interval, timestamptz, interval) -> bool, overlaps)
        .non_strict(),
    untyped!("overlaps", fn(time, interval, time, time) -> bool, overlaps).non_strict(),
    untyped!("overlaps", fn(time, time, time, interval) -> bool, overlaps).non_strict(),
    untyped!("overlaps", fn(time, interval, time, interval) -> bool, overlaps).non_strict(),
];

const SERIES: &[Definition] = &[
    series!(
        "generate_series",
        fn(Call, raw<timestamp>, raw<timestamp>, interval) -> timestamp,
        instants
    ),
    series!(
        "generate_series",
        fn(Call, raw<timestamptz>, raw<timestamptz>, interval) -> timestamptz,
        instants
    )
    .stable(),
];

#[rustfmt::skip]
const SUMS: &[Definition] = &[
    aggregate!("sum", fn(interval) -> interval, |_| Box::new(IntervalSum::default()))
        .intrinsic(Intrinsic::Sum),
    aggregate!("avg", fn(interval) -> interval, |_| {
        Box::new(IntervalSum {
            average: true,
            ..IntervalSum::default()
        })
    }).intrinsic(Intrinsic::Avg),
];

fn shift(at: i64, by: Interval) -> Result<i64> {
    arithmetic::timestamp_plus_interval(at, &by)
}

pub(super) fn shift_zoned(call: &Call<'_>, at: i64, by: Interval) -> Result<i64> {
    let zone = session_zone(call)?;
    arithmetic::timestamptz_plus_interval(at, &by, &zone)
}

pub(super) fn extract(call: &Call<'_>, arguments: &[Value]) -> Result<Value> {
    field::extract(text(&arguments[0])?, &arguments[1], call.io())
}

pub(super) fn date_part(call: &Call<'_>, arguments: &[Value]) -> Result<Value> {
    field::date_part(text(&arguments[0])?, &arguments[1], call.io())
}

fn truncate(call: &Call<'_>, arguments: &[Value]) -> Result<Value> {
    let zone = match arguments.get(2) {
        Some(name) => Some(Zone::of(text(name)?)?),
        None => None,
    };
    field::truncate(
        text(&arguments[0])?,
        &arguments[1],
        zone.as_ref(),
        call.io(),
    )
}

fn integers<const N: usize>(arguments: &[Value]) -> Result<[i32; N]> {
    let mut out = [0; N];
    for (slot, value) in out.iter_mut().zip(arguments) {
        *slot = int4(value)?;
    }
    Ok(out)
}

fn make_timestamptz(call: &Call<'_>, arguments: &[Value]) -> Result<Value> {
    let [year, month, day, hour, minute] = integers(arguments)?;
    let zone = match arguments.get(6) {
        Some(name) => zone_or_offset(text(name)?)?,
        None => session_zone(call)?,
    };
    let time = (hour, minute, float(&arguments[5])?);
    make::make_timestamptz((year, month, day), time, &zone).map(Value::Timestamptz)
}

/// Finds a zone. Unlike in `AT TIME ZONE`, a bare offset counts east of
/// Greenwich.
fn zone_or_offset(name: &str) -> Result<Zone> {
    let invalid = |message: String| Error::new(SqlState::INVALID_PARAMETER_VALUE, message);
    if name.starts_with(|c: char| c.is_ascii_digit()) {
        let message = format!("invalid input syntax for type numeric time zone: \"{name}\"");
        return Err(invalid(message)
            .hint("Numeric time zones must have \"-\" or \"+\" as first character."));
    }
    match parse_offset(name) {
        Ok(seconds) => Ok(Zone::Fixed(seconds)),
        Err(InvalidOffset::Range) => Err(invalid(format!(
            "numeric time zone \"{name}\" out of range"
        ))),
        Err(InvalidOffset::Syntax) => Zone::of(name),
    }
}

fn make_interval(_: &Call<'_>, arguments: &[Value]) -> Result<Value> {
    let seconds = arguments.get(6).map_or(Ok(0.0), float)?;
    let whole = &arguments[..arguments.len().min(6)];
    make::make_interval(integers(whole)?, seconds).map(Value::Interval)
}

pub(super) fn interval_zone(call: &Call<'_>, value: &Value) -> Result<Zone> {
    let offset = interval(value)?;
    if offset.months != 0 || offset.days != 0 {
        let mut shown = String::new();
        pyql_types::text::output(value, &Type::INTERVAL, call.io(), &mut shown);
        return Err(Error::new(
            SqlState::INVALID_PARAMETER_VALUE,
            format!("interval time zone \"{shown}\" must not include months or days"),
        ));
    }
    let seconds = offset.microseconds / datetime::MICROSECONDS_PER_SECOND;
    Ok(Zone::Fixed(seconds as i32))
}

/// Returns the end of a period, which may be specified as its length.
fn period_end(call: &Call<'_>, start: &Value, end: &Value) -> Result<Value> {
    let Value::Interval(length) = end else {
        return Ok(end.clone());
    };
    Ok(match start {
        Value::Timestamp(at) => Value::Timestamp(shift(*at, *length)?),
        Value::Timestamptz(at) => Value::Timestamptz(shift_zoned(call, *at, *length)?),
        Value::Time(at) => Value::Time(arithmetic::time_plus_interval(*at, length)),
        _ => Value::Null,
    })
}

/// Evaluates OVERLAPS. A period includes its start but not its end, unless they
/// are equal. The result can be known even if one end is NULL.
fn overlaps(call: &Call<'_>, arguments: &[Value]) -> Result<Value> {
    let [a, b, c, d] = arguments else {
        return Ok(Value::Null);
    };
    let b = &period_end(call, a, b)?;
    let d = &period_end(call, c, d)?;
    let point = |value: &Value| match value {
        Value::Timestamp(at) | Value::Timestamptz(at) | Value::Time(at) => Some(*at),
        _ => None,
    };
    let period = |start: &Value, end: &Value| match (point(start), point(end)) {
        (Some(start), Some(end)) => Some((start.min(end), Some(start.max(end)))),
        (Some(only), None) | (None, Some(only)) => Some((only, None)),
        (None, None) => None,
    };
    let (Some(first), Some(second)) = (period(a, b), period(c, d)) else {
        return Ok(Value::Null);
    };
    let (earlier, later) = if first.0 <= second.0 {
        (first, second)
    } else {
        (second, first)
    };
    if earlier.0 == later.0 {
        return Ok(match (earlier.1, later.1) {
            (Some(_), Some(_)) => Value::Bool(true),
            _ => Value::Null,
        });
    }
    Ok(match earlier.1 {
        Some(end) if later.0 < end => Value::Bool(true),
        Some(_) if later.1.is_some() => Value::Bool(false),
        Some(_) => Value::Null,
        None => Value::Null,
    })
}

fn instants(call: &Call<'_>, start: &Value, end: &Value, step: Interval) -> Result<Series> {
    let zone = match start {
        Value::Timestamptz(_) => session_zone(call)?,
        _ => Zone::UTC,
    };
    let instant = |value: &Value| match value {
        Value::Timestamp(at) | Value::Timestamptz(at) => Ok(*at),
        other => timestamp(other),
    };
    let mut at = instant(start)?;
    let to = instant(end)?;
    let rising = match step.span() {
        0 => return Err(zero_step()),
        span => span > 0,
    };
    if datetime::is_infinite(at) {
        return Err(Error::unsupported("generate_series from infinity"));
    }
    let with_zone = matches!(start, Value::Timestamptz(_));
    Ok(Box::new(std::iter::from_fn(move || {
        if if rising { at > to } else { at < to } {
            return None;
        }
        let value = if with_zone {
            Value::Timestamptz(at)
        } else {
            Value::Timestamp(at)
        };
        // As in PostgreSQL, a value is returned only if there is a next one.
        let next = spend(64).and_then(|()| arithmetic::timestamptz_plus_interval(at, &step, &zone));
        Some(next.map(|next| {
            at = next;
            value
        }))
    })))
}

#[derive(Default)]
struct IntervalSum {
    sum: Interval,
    count: i64,
    average: bool,
}

impl Accumulator for IntervalSum {
    fn step(&mut self, arguments: &[Value]) -> Result<()> {
        self.sum = self.sum.add(&interval(&arguments[0])?)?;
        self.count += 1;
        Ok(())
    }

    fn finish(&mut self) -> Result<Value> {
        Ok(match (self.count, self.average) {
            (0, _) => Value::Null,
            (count, true) => Value::Interval(self.sum.div(count as f64)?),
            (_, false) => Value::Interval(self.sum),
        })
    }
}
