//! Window functions, which require OVER. Engines evaluate them.

use pyql_base::error::{Error, Result};
use pyql_types::datetime::MICROSECONDS_PER_DAY;
use pyql_types::{Numeric, Value};

use super::definition::{Definition, scalar, window};

pub(super) const TABLES: &[&[Definition]] = &[&[
    window("row_number", "-> int8"),
    window("rank", "-> int8"),
    window("dense_rank", "-> int8"),
    window("percent_rank", "-> float8"),
    window("cume_dist", "-> float8"),
    window("ntile", "int4 -> int4"),
    window("lag", "anyelement -> anyelement"),
    window("lag", "anyelement int4 -> anyelement"),
    window("lag", "anycompatible int4 anycompatible -> anycompatible"),
    window("lead", "anyelement -> anyelement"),
    window("lead", "anyelement int4 -> anyelement"),
    window("lead", "anycompatible int4 anycompatible -> anycompatible"),
    window("first_value", "anyelement -> anyelement"),
    window("last_value", "anyelement -> anyelement"),
    window("nth_value", "anyelement int4 -> anyelement"),
    scalar("pyql_millionths", "numeric -> int8", |_, a| {
        millionths(&a[0]).map(Value::Int)
    })
    .unlisted(),
    scalar("pyql_millionths", "interval -> int8", |_, a| {
        millionths(&a[0]).map(Value::Int)
    })
    .unlisted(),
]];

/// Converts a number or an interval to an integer, with which an engine can compute the bounds of
/// a RANGE frame. Fails unless that is exact.
pub fn millionths(value: &Value) -> Result<i64> {
    let exact = match value {
        Value::Numeric(number) => {
            let scaled = number.mul(&Numeric::from_i64(1_000_000)).ok();
            scaled
                .filter(Numeric::is_integral)
                .and_then(|it| it.to_i64().ok())
        }
        Value::Interval(span) => {
            let days = i128::from(span.months) * 30 + i128::from(span.days);
            let all = days * i128::from(MICROSECONDS_PER_DAY) + i128::from(span.microseconds);
            i64::try_from(all).ok()
        }
        _ => None,
    };
    // The sum of two must not overflow.
    exact
        .filter(|it| it.unsigned_abs() < 1 << 62)
        .ok_or_else(|| {
            Error::unsupported("a RANGE frame with an offset over values this large or precise")
        })
}
