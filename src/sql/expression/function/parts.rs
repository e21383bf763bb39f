//! The functions behind slices of several dimensions, and behind assignments to elements,
//! slices and fields.

use std::ops::Range;

use pyql_base::error::{Error, Result, SqlState};
use pyql_base::limits::check_allocation;
use pyql_types::Value;
use pyql_types::array::{check_size, checked, slice};

use super::arguments::{int, int4};
use super::definition::{Definition, scalar, untyped};
use super::{Call, Intrinsic};

/// Stands for a bound of a slice that is left out.
pub const OMITTED: i64 = i64::MIN;

#[rustfmt::skip]
pub(super) const TABLES: &[&[Definition]] = &[&[
    scalar!("pyql_slice", fn(anyarray, variadic<int8>) -> anyarray, |array, values| {
        Ok(Value::Array(slice(array, &ranges(values, 2)?).into(),))
    }).intrinsic(Intrinsic::Slice).unlisted(),
    untyped!("pyql_set_element", fn(anyarray, anyelement, variadic<int8>) -> anyarray, |call, a| {
        assign(call, &a[0], &ranges(&a[2..], 1)?, &a[1..2])
    }).non_strict().unlisted(),
    scalar!(
        "pyql_set_slice",
        fn(Call, raw<anyarray>, raw<anyarray>, variadic<int8>) -> anyarray,
        |call, old, array, values| {
            let ranges = ranges(values, 2)?;
            match array {
                Value::Array(source) => assign(call, old, &ranges, &source.values),
                _ if old.is_null() => Ok(super::array::one_dimensional(
                    call.result_type.element().clone(),
                    Vec::new(),
                )),
                _ => Ok(old.clone()),
            }
        },
    ).non_strict().unlisted(),
    scalar!("pyql_set_field", fn(Call, anyelement, any, raw<int8>) -> anyelement, set_field)
        .non_strict().unlisted(),
]];

/// The first and last subscript in a dimension, unless they are left out.
type Bounds = (Option<i64>, Option<i64>);

/// Reads subscripts, of which each dimension has one or two.
fn ranges(subscripts: &[Value], each: usize) -> Result<Vec<Bounds>> {
    let bound = |value: Option<&Value>| match value {
        Some(Value::Int(OMITTED)) => Ok(None),
        Some(value @ Value::Int(_)) => Ok(Some(i64::from(int4(value)?))),
        _ => Err(Error::new(
            SqlState::NULL_VALUE_NOT_ALLOWED,
            "array subscript in assignment must not be null",
        )),
    };
    subscripts
        .chunks(each)
        .map(|bounds| Ok((bound(bounds.first())?, bound(bounds.last())?)))
        .collect()
}

fn refused(message: &str) -> Error {
    Error::new(SqlState::ARRAY_SUBSCRIPT_ERROR, message)
}

/// Replaces a part of an array. One that is empty or has one dimension grows as necessary.
fn assign(call: &Call<'_>, old: &Value, ranges: &[Bounds], source: &[Value]) -> Result<Value> {
    let (dimensions, kept): (&[(i32, i32)], &[Value]) = match old {
        Value::Array(old) => (&old.dimensions, &old.values),
        _ => (&[], &[]),
    };
    let before: Vec<Range<i64>> = dimensions
        .iter()
        .map(|(length, lower)| i64::from(*lower)..i64::from(*lower) + i64::from(*length))
        .collect();
    let is_slice = call.argument_type(1).same_base(call.result_type);
    if !before.is_empty()
        && (ranges.len() > before.len() || (ranges.len() < before.len() && !is_slice))
    {
        return Err(refused("wrong number of array subscripts"));
    }
    let part = completed(ranges, &before)?;
    let whole = match before.as_slice() {
        [] => part.clone(),
        [only] => part
            .iter()
            .map(|range| range.start.min(only.start)..range.end.max(only.end))
            .collect(),
        all if all
            .iter()
            .zip(&part)
            .all(|(all, range)| all.start <= range.start && range.end <= all.end) =>
        {
            before.clone()
        }
        _ => return Err(refused("array subscript out of range")),
    };
    check_size(
        count(&whole),
        count(&whole).saturating_mul(size_of::<Value>()),
    )?;
    check_allocation(count(&whole) * size_of::<Value>())?;
    let source = source
        .get(..count(&part))
        .ok_or_else(|| refused("source array too small"))?;
    let mut values = vec![Value::Null; count(&whole)];
    for (part, source) in [(&before, kept), (&part, source)] {
        for (number, value) in source.iter().enumerate() {
            values[offset(number, part, &whole)] = value.clone();
        }
    }
    let dimensions = whole
        .iter()
        .map(|range| (length(range) as i32, range.start as i32))
        .collect();
    Ok(Value::Array(
        checked(call.result_type.element().clone(), dimensions, values)?.into(),
    ))
}

/// Takes the bounds that are left out from the array.
fn completed(ranges: &[Bounds], array: &[Range<i64>]) -> Result<Vec<Range<i64>>> {
    let range = |index: usize| {
        let (first, last) = ranges.get(index).copied().unwrap_or_default();
        let own = array.get(index);
        match (
            first.or(own.map(|range| range.start)),
            last.or(own.map(|range| range.end - 1)),
        ) {
            (Some(first), Some(last)) if first <= last => Ok(first..last + 1),
            (Some(_), Some(_)) => Err(refused("upper bound cannot be less than lower bound")),
            _ => Err(refused(
                "array slice subscript must provide both boundaries",
            )),
        }
    };
    (0..ranges.len().max(array.len())).map(range).collect()
}

fn length(range: &Range<i64>) -> usize {
    (range.end - range.start) as usize
}

fn count(ranges: &[Range<i64>]) -> usize {
    ranges.iter().map(length).fold(1, usize::saturating_mul)
}

/// The position in the whole array of the element with this number in a part of it.
fn offset(mut number: usize, part: &[Range<i64>], whole: &[Range<i64>]) -> usize {
    let mut offset = 0;
    let mut stride = 1;
    for (part, whole) in part.iter().zip(whole).rev() {
        offset += stride * ((part.start - whole.start) as usize + number % length(part));
        number /= length(part);
        stride *= length(whole);
    }
    offset
}

fn set_field(call: &Call<'_>, record: &Value, new: &Value, number: &Value) -> Result<Value> {
    let ty = call.result_type;
    let index = int(number)? as usize;
    let mut values = match record {
        Value::Record(values) => values.to_vec(),
        _ => vec![Value::Null; ty.fields().map_or(0, |fields| fields.len())],
    };
    let fits = ty
        .field(index)
        .is_some_and(|(_, ty)| ty.same_base(call.argument_type(1)));
    match values.get_mut(index) {
        Some(field) if fits => *field = new.clone(),
        _ => return Err(refused("no such field")),
    }
    Ok(Value::Record(values.into()))
}
