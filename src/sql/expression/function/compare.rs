//! Comparison operators of all types, which share one ordering of values.

use std::cmp::Ordering;

use pyql_base::error::{Error, Result};
use pyql_types::compare::compare;
use pyql_types::{Type, Value, cast};

use super::definition::{Definition, untyped};
use super::{Call, Visibility};

/// Defines the six operators for a pair of types, from their names, operand
/// types and module.
#[rustfmt::skip]
macro_rules! comparisons {
    ($prefix:literal, $suffix:literal, $left:ident, $right:ident, $module:ident) => {
        [
            untyped!(concat!($prefix, "eq", $suffix), fn($left, $right) -> bool, $module::equal)
                .operator("="),
            untyped!(
                concat!($prefix, "ne", $suffix),
                fn($left, $right) -> bool,
                $module::not_equal,
            ).operator("<>"),
            untyped!(concat!($prefix, "lt", $suffix), fn($left, $right) -> bool, $module::less)
                .operator("<"),
            untyped!(
                concat!($prefix, "le", $suffix),
                fn($left, $right) -> bool,
                $module::less_or_equal,
            ).operator("<="),
            untyped!(concat!($prefix, "gt", $suffix), fn($left, $right) -> bool, $module::greater)
                .operator(">"),
            untyped!(
                concat!($prefix, "ge", $suffix),
                fn($left, $right) -> bool,
                $module::greater_or_equal,
            ).operator(">="),
        ]
    };
}

/// Marks comparisons whose result depends on the session's time zone.
const fn by_time_zone([a, b, c, d, e, f]: [Definition; 6]) -> [Definition; 6] {
    [
        a.stable(),
        b.stable(),
        c.stable(),
        d.stable(),
        e.stable(),
        f.stable(),
    ]
}

pub(super) const TABLES: &[&[Definition]] = &[
    &comparisons!("bool", "", bool, bool, same_family),
    &comparisons!("int2", "", int2, int2, same_family),
    &comparisons!("int4", "", int4, int4, same_family),
    &comparisons!("int8", "", int8, int8, same_family),
    &comparisons!("int24", "", int2, int4, same_family),
    &comparisons!("int28", "", int2, int8, same_family),
    &comparisons!("int42", "", int4, int2, same_family),
    &comparisons!("int48", "", int4, int8, same_family),
    &comparisons!("int82", "", int8, int2, same_family),
    &comparisons!("int84", "", int8, int4, same_family),
    &comparisons!("float4", "", float4, float4, same_family),
    &comparisons!("float8", "", float8, float8, same_family),
    &comparisons!("float48", "", float4, float8, same_family),
    &comparisons!("float84", "", float8, float4, same_family),
    &comparisons!("numeric_", "", numeric, numeric, same_family),
    &comparisons!("oid", "", oid, oid, same_family),
    &comparisons!("name", "", name, name, same_family),
    &comparisons!("name", "text", name, text, same_family),
    &comparisons!("text", "name", text, name, same_family),
    &comparisons!("bpchar", "", bpchar, bpchar, blank_padded),
    &comparisons!("char", "", char, char, same_family),
    &comparisons!("bytea", "", bytea, bytea, same_family),
    &comparisons!("date_", "", date, date, same_family),
    &comparisons!("time_", "", time, time, same_family),
    &comparisons!("timetz_", "", timetz, timetz, same_family),
    &comparisons!("timestamp_", "", timestamp, timestamp, same_family),
    &comparisons!("timestamptz_", "", timestamptz, timestamptz, same_family),
    &comparisons!("interval_", "", interval, interval, same_family),
    &comparisons!("uuid_", "", uuid, uuid, same_family),
    &comparisons!("jsonb_", "", jsonb, jsonb, same_family),
    &comparisons!("tsvector_", "", tsvector, tsvector, same_family),
    &comparisons!("tsquery_", "", tsquery, tsquery, same_family),
    &comparisons!("network_", "", inet, inet, same_family),
    &comparisons!("macaddr_", "", macaddr, macaddr, same_family),
    &comparisons!("macaddr8_", "", macaddr8, macaddr8, same_family),
    &comparisons!("range_", "", anyrange, anyrange, same_family),
    &comparisons!("multirange_", "", anymultirange, anymultirange, same_family),
    &comparisons!("bit", "", bit, bit, same_family),
    &comparisons!("varbit", "", varbit, varbit, same_family),
    &comparisons!("cash_", "", money, money, same_family),
    &comparisons!("tid", "", tid, tid, same_family),
    &comparisons!("enum_", "", anyenum, anyenum, same_family),
    &comparisons!("array_", "", anyarray, anyarray, same_family),
    &comparisons!("oidvector", "", oidvector, oidvector, same_family),
    &comparisons!("record_", "", record, record, same_family),
    &comparisons!("date_", "_timestamp", date, timestamp, mixed_dates),
    &comparisons!("timestamp_", "_date", timestamp, date, mixed_dates),
    &by_time_zone(comparisons!(
        "date_",
        "_timestamptz",
        date,
        timestamptz,
        mixed_dates
    )),
    &by_time_zone(comparisons!(
        "timestamptz_",
        "_date",
        timestamptz,
        date,
        mixed_dates
    )),
    &by_time_zone(comparisons!(
        "timestamp_",
        "_timestamptz",
        timestamp,
        timestamptz,
        mixed_dates
    )),
    &by_time_zone(comparisons!(
        "timestamptz_",
        "_timestamp",
        timestamptz,
        timestamp,
        mixed_dates
    )),
    TEXT,
    COMPARED_DATES,
];

/// Convert a value as a comparison with the wider type does. Unlike a cast, that cannot overflow.
#[rustfmt::skip]
const COMPARED_DATES: &[Definition] = &[
    untyped!("pyql_as_timestamp", fn(date) -> timestamp, |call, a| {
        instant(call, &a[0], 0, false).map(Value::Timestamp)
    }).visibility(Visibility::Internal),
    untyped!("pyql_as_timestamptz", fn(date) -> timestamptz, zoned_instant)
        .stable().visibility(Visibility::Internal),
    untyped!("pyql_as_timestamptz", fn(timestamp) -> timestamptz, zoned_instant)
        .stable().visibility(Visibility::Internal),
];

pub(super) const CITEXT: &[Definition] = &comparisons!("citext_", "", citext, citext, same_family);
pub(super) const LTREE: &[Definition] = &comparisons!("ltree_", "", ltree, ltree, same_family);
pub(super) const VECTOR: &[Definition] = &comparisons!("vector_", "", vector, vector, same_family);
pub(super) const HALFVEC: &[Definition] =
    &comparisons!("halfvec_", "", halfvec, halfvec, same_family);

/// The operators of text, whose names do not follow the common pattern.
#[rustfmt::skip]
const TEXT: &[Definition] = &[
    untyped!("texteq", fn(text, text) -> bool, same_family::equal).operator("="),
    untyped!("textne", fn(text, text) -> bool, same_family::not_equal).operator("<>"),
    untyped!("text_lt", fn(text, text) -> bool, same_family::less).operator("<"),
    untyped!("text_le", fn(text, text) -> bool, same_family::less_or_equal).operator("<="),
    untyped!("text_gt", fn(text, text) -> bool, same_family::greater).operator(">"),
    untyped!("text_ge", fn(text, text) -> bool, same_family::greater_or_equal).operator(">="),
    untyped!("text_pattern_lt", fn(text, text) -> bool, same_family::less).operator("~<~"),
    untyped!("text_pattern_le", fn(text, text) -> bool, same_family::less_or_equal)
        .operator("~<=~"),
    untyped!("text_pattern_gt", fn(text, text) -> bool, same_family::greater).operator("~>~"),
    untyped!("text_pattern_ge", fn(text, text) -> bool, same_family::greater_or_equal)
        .operator("~>=~"),
    untyped!("bpcharcmp", fn(bpchar, bpchar) -> int4, |call, a| {
        Ok(Value::Int(order_padded(call, a)? as i64))
    }),
    untyped!("bttextcmp", fn(text, text) -> int4, same_family::three_way),
    untyped!("btint4cmp", fn(int4, int4) -> int4, same_family::three_way),
    untyped!("btint8cmp", fn(int8, int8) -> int4, same_family::three_way),
];

/// Defines the operators that use a given ordering of two values.
macro_rules! operators {
    ($order:path) => {
        pub(super) fn equal(call: &Call<'_>, arguments: &[Value]) -> Result<Value> {
            Ok(Value::Bool($order(call, arguments)?.is_eq()))
        }

        pub(super) fn not_equal(call: &Call<'_>, arguments: &[Value]) -> Result<Value> {
            Ok(Value::Bool($order(call, arguments)?.is_ne()))
        }

        pub(super) fn less(call: &Call<'_>, arguments: &[Value]) -> Result<Value> {
            Ok(Value::Bool($order(call, arguments)?.is_lt()))
        }

        pub(super) fn less_or_equal(call: &Call<'_>, arguments: &[Value]) -> Result<Value> {
            Ok(Value::Bool($order(call, arguments)?.is_le()))
        }

        pub(super) fn greater(call: &Call<'_>, arguments: &[Value]) -> Result<Value> {
            Ok(Value::Bool($order(call, arguments)?.is_gt()))
        }

        pub(super) fn greater_or_equal(call: &Call<'_>, arguments: &[Value]) -> Result<Value> {
            Ok(Value::Bool($order(call, arguments)?.is_ge()))
        }
    };
}

mod same_family {
    use super::*;

    operators!(super::order);

    pub(super) fn three_way(call: &Call<'_>, arguments: &[Value]) -> Result<Value> {
        Ok(Value::Int(super::order(call, arguments)? as i64))
    }
}

mod blank_padded {
    use super::*;

    operators!(super::order_padded);
}

mod mixed_dates {
    use super::*;

    operators!(super::order_dates);
}

fn order(_: &Call<'_>, arguments: &[Value]) -> Result<Ordering> {
    Ok(match arguments {
        [Value::Int(left), Value::Int(right)] => left.cmp(right),
        [Value::Text(left), Value::Text(right)] => left.cmp(right),
        [left, right] => compare(left, right),
        _ => Ordering::Equal,
    })
}

/// Compares bpchar values. Trailing blanks are not significant.
fn order_padded(call: &Call<'_>, arguments: &[Value]) -> Result<Ordering> {
    match arguments {
        [Value::Text(left), Value::Text(right)] => {
            Ok(left.trim_end_matches(' ').cmp(right.trim_end_matches(' ')))
        }
        _ => order(call, arguments),
    }
}

/// Compares dates and timestamps. Both are converted to timestamps, or to
/// timestamps with time zone in the session's time zone. A date outside their
/// range stays before or after all of them.
fn order_dates(call: &Call<'_>, arguments: &[Value]) -> Result<Ordering> {
    let [left, right] = arguments else {
        return Ok(Ordering::Equal);
    };
    let zoned = matches!(left, Value::Timestamptz(_)) || matches!(right, Value::Timestamptz(_));
    Ok(instant(call, left, 0, zoned)?.cmp(&instant(call, right, 1, zoned)?))
}

fn zoned_instant(call: &Call<'_>, arguments: &[Value]) -> Result<Value> {
    instant(call, &arguments[0], 0, true).map(Value::Timestamptz)
}

/// The microseconds by which the argument at `index` is compared.
fn instant(call: &Call<'_>, value: &Value, index: usize, zoned: bool) -> Result<i64> {
    let to = if zoned {
        Type::TIMESTAMPTZ
    } else {
        Type::TIMESTAMP
    };

    if let Value::Date(days @ (i32::MIN | i32::MAX)) = value {
        return Ok(if *days < 0 { i64::MIN } else { i64::MAX });
    }
    if let (Value::Timestamp(at), false) | (Value::Timestamptz(at), true) = (value, zoned) {
        return Ok(*at);
    }
    let from = call.argument_type(index);
    match cast::cast(value, from, &to, false, call.io()) {
        Ok(Value::Timestamp(at) | Value::Timestamptz(at)) => Ok(at),
        // The first date can begin before the first timestamp.
        Err(_) if matches!(value, Value::Date(..0) | Value::Timestamp(..0)) => Ok(i64::MIN + 1),
        // The date is after the last timestamp, but before infinity.
        Err(_) if matches!(value, Value::Date(_) | Value::Timestamp(_)) => Ok(i64::MAX - 1),
        Ok(other) => Err(Error::internal(format!("{other:?} is no instant"))),
        Err(error) => Err(error),
    }
}
