//! Window functions, which require OVER. Engines evaluate them.

use pyql_base::error::{Error, Result, SqlState};
use pyql_base::limits::spend;
use pyql_types::compare::compare;
use pyql_types::datetime::MICROSECONDS_PER_DAY;
use pyql_types::{Numeric, Type, Value};

use super::arguments::{int, text};
use super::definition::{Definition, scalar, untyped, window};
use super::{ArgumentTypes, Call, FunctionBody, Intrinsic, Visibility, registry};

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
    window!("first_value", fn(anyelement) -> anyelement).intrinsic(Intrinsic::FirstValue),
    window!("last_value", fn(anyelement) -> anyelement).intrinsic(Intrinsic::LastValue),
    window!("nth_value", fn(anyelement, int4) -> anyelement).intrinsic(Intrinsic::NthValue),
    scalar!("pyql_millionths", fn(raw<numeric>) -> int8, millionths).unlisted(),
    scalar!("pyql_millionths", fn(raw<interval>) -> int8, millionths).unlisted(),
    untyped!(WITHIN, fn(text, any, any, any) -> text, within).non_strict().visibility(Visibility::Internal),
]];

/// The function that applies an aggregate or window function to some rows of a frame. It gets the
/// `sql_id` of that function, an array of rows that consist of a sort key and the arguments, and the
/// least and greatest key. NULL is no limit, and a key that is NULL is within any.
pub const WITHIN: &str = "pyql_within";

/// The work that one row of a frame counts as.
const ROW_UNITS: usize = 16;

fn within(call: &Call<'_>, arguments: &[Value]) -> Result<Value> {
    let function = text(&arguments[0])
        .ok()
        .and_then(|id| registry::by_sql_id(id));
    let (Some(function), Some(fields)) = (function, call.argument_type(1).element().fields())
    else {
        return Ok(Value::Null);
    };
    let all = match &arguments[1] {
        Value::Array(rows) => &rows.values[..],
        _ => &[],
    };
    spend(all.len() * ROW_UNITS)?;
    let is_ordered = |a: &Value, b: &Value| a.is_null() || b.is_null() || compare(a, b).is_le();
    let mut rows = all
        .iter()
        .filter_map(|row| match row {
            Value::Record(values) => values.split_first(),
            _ => None,
        })
        .filter(|(key, _)| is_ordered(&arguments[2], key) && is_ordered(key, &arguments[3]))
        .map(|(_, rest)| rest);
    let FunctionBody::Aggregate(start) = function.body else {
        let row = match function.intrinsic {
            Some(Intrinsic::FirstValue) => rows.next(),
            Some(Intrinsic::LastValue) => rows.next_back(),
            _ => nth(rows.collect::<Vec<_>>())?,
        };
        return Ok(row
            .and_then(<[Value]>::first)
            .cloned()
            .unwrap_or(Value::Null));
    };
    let types: Vec<Type> = fields.iter().skip(1).map(|field| field.1.clone()).collect();
    let mut accumulator = start(&Call {
        arguments: ArgumentTypes::Types(&types),
        ..*call
    });
    rows.filter(|row| !function.strict || !row.iter().any(Value::is_null))
        .try_for_each(|row| accumulator.step(row))?;
    accumulator.finish()
}

/// The row that `nth_value` selects by its second argument.
fn nth(rows: Vec<&[Value]>) -> Result<Option<&[Value]>> {
    let count = rows.first().and_then(|row| row.get(1));
    let Some(count) = count
        .filter(|count| !count.is_null())
        .map(int)
        .transpose()?
    else {
        return Ok(None);
    };
    if count < 1 {
        let message = "argument of nth_value must be greater than zero";
        return Err(Error::new(SqlState(*b"22016"), message));
    }
    Ok(rows.get(count as usize - 1).copied())
}

/// Converts a number or an interval to an integer, with which an engine can compute the bounds of
/// a RANGE frame. Fails unless that is exact.
pub fn millionths(value: &Value) -> Result<i64> {
    let exact = match value {
        Value::Numeric(number) => {
            let scaled = number.mul(&Numeric::from_i64(1_000_000)).ok();
            scaled
                .filter(Numeric::is_integral)
                .and_then(|scaled| scaled.to_i64().ok())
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
        .filter(|millionths| millionths.unsigned_abs() < 1 << 62)
        .ok_or_else(|| {
            Error::unsupported("a RANGE frame with an offset over values this large or precise")
        })
}
