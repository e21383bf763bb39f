//! Window functions, which require OVER. Engines evaluate them.

use pyql_base::error::{Error, Result};
use pyql_types::datetime::MICROSECONDS_PER_DAY;
use pyql_types::{Numeric, Value};

use super::Intrinsic;
use super::definition::{Definition, scalar, window};

#[rustfmt::skip]
pub(super) const TABLES: &[&[Definition]] = &[&[
    window!("row_number", fn() -> int8),
    window!("rank", fn() -> int8),
    window!("dense_rank", fn() -> int8),
    window!("percent_rank", fn() -> float8),
    window!("cume_dist", fn() -> float8),
    window!("ntile", fn(int4) -> int4).intrinsic(Intrinsic::Ntile),
    window!("lag", fn(anyelement, optional<int4>) -> anyelement),
    window!("lag", fn(anycompatible, int4, anycompatible) -> anycompatible),
    window!("lead", fn(anyelement, optional<int4>) -> anyelement),
    window!("lead", fn(anycompatible, int4, anycompatible) -> anycompatible),
    window!("first_value", fn(anyelement) -> anyelement),
    window!("last_value", fn(anyelement) -> anyelement),
    window!("nth_value", fn(anyelement, int4) -> anyelement),
    scalar!("pyql_millionths", fn(raw<numeric>) -> int8, millionths).unlisted(),
    scalar!("pyql_millionths", fn(raw<interval>) -> int8, millionths).unlisted(),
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
