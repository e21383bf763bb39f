//! Array functions and operators.

use std::sync::Arc;

use pyql_base::error::{Error, Result, SqlState};
use pyql_base::limits::{append, check_allocation, spend};
use pyql_types::array::{check_dimensions, check_size, checked};
use pyql_types::compare::{compare, is_equal};
use pyql_types::{Array, Type, Value};

use super::arguments::{array, int, int4, text};
use super::definition::{Definition, scalar, untyped};
use super::{Call, Intrinsic};

pub(super) const TABLES: &[&[Definition]] = &[OPERATORS, SHAPE, SEARCH, TEXTS];

#[rustfmt::skip]
const OPERATORS: &[Definition] = &[
    scalar!("arraycontains", fn(anyarray, anyarray) -> bool, contains).operator("@>"),
    scalar!("arraycontained", fn(anyarray, anyarray) -> bool, |left, right| contains(right, left))
        .operator("<@"),
    scalar!("arrayoverlap", fn(anyarray, anyarray) -> bool, |left, right| {
        for value in &left.values {
            if holds(right, value)? {
                return Ok(true);
            }
        }
        Ok(false)
    }).operator("&&"),
    scalar!(
        "array_append",
        fn(Call, raw<anycompatiblearray>, anycompatible) -> anycompatiblearray,
        |call, array, value| push(call, array, value, false),
    ).operator("||").non_strict(),
    scalar!(
        "array_prepend",
        fn(Call, anycompatible, raw<anycompatiblearray>) -> anycompatiblearray,
        |call, value, array| push(call, array, value, true),
    ).operator("||").non_strict(),
    scalar!(
        "array_cat",
        fn(raw<anycompatiblearray>, raw<anycompatiblearray>) -> anycompatiblearray,
        concatenate,
    ).operator("||").non_strict(),
];

#[rustfmt::skip]
const SHAPE: &[Definition] = &[
    scalar!("array_length", fn(anyarray, int4) -> raw<int4>, |array, wanted| {
        dimension(array, wanted, |length, _| i64::from(length))
    }),
    scalar!("array_lower", fn(anyarray, int4) -> raw<int4>, |array, wanted| {
        dimension(array, wanted, |_, lower| i64::from(lower))
    }),
    scalar!("array_upper", fn(anyarray, int4) -> raw<int4>, |array, wanted| {
        dimension(array, wanted, |length, lower| {
            i64::from(lower) + i64::from(length) - 1
        })
    }),
    scalar!("array_ndims", fn(anyarray) -> int4, |array| {
        Ok(match array.dimensions.len() {
            0 => None,
            count => Some(count as i64),
        })
    }),
    scalar!("array_dims", fn(anyarray) -> text, dimensions),
    scalar!("cardinality", fn(anyarray) -> int4, |array| Ok(array.values.len() as i64)),
    untyped!("array_fill", fn(anyelement, [int4], optional<[int4]>) -> anyarray, fill).non_strict(),
    scalar!("width_bucket", fn(anycompatible, anycompatiblearray) -> int4, bucket),
    scalar!("trim_array", fn(raw<anyarray>, int4) -> anyarray, trim),
    scalar!("array_larger", fn(raw<anyarray>, raw<anyarray>) -> anyarray, |left, right| {
        let is_right = compare(left, right).is_lt();
        Ok(if is_right { right } else { left }.clone())
    }),
    scalar!("array_smaller", fn(raw<anyarray>, raw<anyarray>) -> anyarray, |left, right| {
        let is_right = compare(left, right).is_gt();
        Ok(if is_right { right } else { left }.clone())
    }),
];

#[rustfmt::skip]
const SEARCH: &[Definition] = &[
    scalar!(
        "array_position",
        fn(raw<anycompatiblearray>, anycompatible, optional<raw<int4>>) -> raw<int4>,
        position,
    ).non_strict().intrinsic(Intrinsic::ArraySearch),
    scalar!("array_positions", fn(raw<anycompatiblearray>, anycompatible) -> [int4], positions)
        .non_strict().intrinsic(Intrinsic::ArraySearch),
    scalar!(
        "array_remove",
        fn(raw<anycompatiblearray>, anycompatible) -> anycompatiblearray,
        remove,
    ).non_strict().intrinsic(Intrinsic::ArraySearch),
    scalar!(
        "array_replace",
        fn(raw<anycompatiblearray>, anycompatible, anycompatible) -> anycompatiblearray,
        replace,
    ).non_strict().intrinsic(Intrinsic::ArraySearch),
];

#[rustfmt::skip]
const TEXTS: &[Definition] = &[
    untyped!("array_to_string", fn(anyarray, text) -> text, to_string)
        .stable().immutable_for_plain_types(),
    untyped!("array_to_string", fn(anyarray, text, text) -> text, to_string)
        .stable().non_strict().immutable_for_plain_types(),
    untyped!("string_to_array", fn(text, text, optional<text>) -> [text], |_, a| {
        Ok(split(a)?.map_or(Value::Null, |parts| one_dimensional(Type::Text, parts)))
    }).non_strict(),
];

pub(super) fn one_dimensional(element: Type, values: Vec<Value>) -> Value {
    Value::Array(Arc::new(Array::one_dimensional(element, values)))
}

fn of_checked(element: Type, dimensions: Vec<(i32, i32)>, values: Vec<Value>) -> Result<Value> {
    checked(element, dimensions, values).map(|array| Value::Array(Arc::new(array)))
}

/// Returns the element type of the call's result, which is an array.
fn result_element(call: &Call<'_>) -> Type {
    match call.result_type {
        Type::Array(element) => (**element).clone(),
        other => other.clone(),
    }
}

fn subscript_error(text: &str) -> Error {
    Error::new(SqlState::ARRAY_SUBSCRIPT_ERROR, text)
}

/// Whether an element is equal to the value. NULL is not equal to anything.
fn holds(array: &Array, value: &Value) -> Result<bool> {
    if value.is_null() {
        return Ok(false);
    }
    spend(array.values.len())?;
    let mut elements = array.values.iter();
    Ok(elements.any(|element| !element.is_null() && is_equal_in(array, element, value)))
}

/// Whether two values are equal as elements of the array: bpchar ignores trailing blanks.
fn is_equal_in(array: &Array, left: &Value, right: &Value) -> bool {
    match (&array.element, left, right) {
        (Type::Char(_), Value::Text(left), Value::Text(right)) => {
            left.trim_end_matches(' ') == right.trim_end_matches(' ')
        }
        _ => is_equal(left, right),
    }
}

fn contains(outer: &Array, inner: &Array) -> Result<bool> {
    for value in &inner.values {
        if !holds(outer, value)? {
            return Ok(false);
        }
    }
    Ok(true)
}

/// The work that comparing an element counts as.
const COMPARISON_UNITS: usize = 16;

/// Whether two values are equal, where NULL is equal to NULL. If the statement
/// must end, any answer is possible, since its result is dropped.
fn not_distinct(array: &Array, left: &Value, right: &Value) -> bool {
    if spend(COMPARISON_UNITS).is_err() {
        return false;
    }
    match (left.is_null(), right.is_null()) {
        (false, false) => is_equal_in(array, left, right),
        (left, right) => left == right,
    }
}

fn push(call: &Call<'_>, array: &Value, value: &Value, front: bool) -> Result<Value> {
    let Value::Array(array) = array else {
        return Ok(one_dimensional(result_element(call), vec![value.clone()]));
    };
    let lower = match array.dimensions.as_slice() {
        [] => 1,
        [(_, lower)] => *lower,
        _ => {
            return Err(Error::new(
                SqlState(*b"22000"),
                "argument must be empty or one-dimensional array",
            ));
        }
    };
    let mut values = Vec::with_capacity(array.values.len() + 1);
    if front {
        values.push(value.clone());
    }
    values.extend_from_slice(&array.values);
    if !front {
        values.push(value.clone());
    }
    let dimensions = vec![(values.len() as i32, lower)];
    of_checked(result_element(call), dimensions, values)
}

fn concatenate(a: &Value, b: &Value) -> Result<Value> {
    let (left, right) = match (a, b) {
        (Value::Null, other) | (other, Value::Null) => return Ok(other.clone()),
        (left, right) => (array(left)?, array(right)?),
    };
    if left.dimensions.is_empty() {
        return Ok(b.clone());
    }
    if right.dimensions.is_empty() {
        return Ok(a.clone());
    }
    let shape = &left.dimensions;
    let other = &right.dimensions;
    let incompatible = || Err(subscript_error("cannot concatenate incompatible arrays"));
    let mut dimensions = left.dimensions.clone();
    match shape.len() as i64 - other.len() as i64 {
        0 if shape[1..] == other[1..] => dimensions[0].0 += other[0].0,
        1 if shape[1..] == other[..] => dimensions[0].0 += 1,
        -1 if shape[..] == other[1..] => {
            dimensions = right.dimensions.clone();
            dimensions[0].0 += 1;
        }
        _ => return incompatible(),
    }
    let values = left.values.iter().chain(&right.values).cloned();
    of_checked(left.element.clone(), dimensions, values.collect())
}

fn dimension(array: &Array, wanted: i64, tell: fn(i32, i32) -> i64) -> Result<Value> {
    let found = usize::try_from(wanted - 1)
        .ok()
        .and_then(|index| array.dimensions.get(index));
    Ok(found.map_or(Value::Null, |dimension| {
        Value::Int(tell(dimension.0, dimension.1))
    }))
}

fn dimensions(array: &Array) -> Result<Option<Arc<str>>> {
    if array.dimensions.is_empty() {
        return Ok(None);
    }
    let shown = array.dimensions.iter();
    let upper = |(length, lower): &(i32, i32)| i64::from(*lower) + i64::from(*length) - 1;
    let shown = shown.map(|dimension| format!("[{}:{}]", dimension.1, upper(dimension)));
    Ok(Some(Arc::from(shown.collect::<String>())))
}

/// Returns the number of thresholds that are not above the value. The
/// thresholds must be sorted.
fn bucket(value: &Value, thresholds: &Array) -> Result<i64> {
    if thresholds.dimensions.len() > 1 {
        return Err(Error::new(
            SqlState::ARRAY_SUBSCRIPT_ERROR,
            "thresholds must be one-dimensional array",
        ));
    }
    if thresholds.values.iter().any(Value::is_null) {
        return Err(Error::new(
            SqlState::NULL_VALUE_NOT_ALLOWED,
            "thresholds array must not contain NULLs",
        ));
    }
    let below = |threshold: &Value| compare(threshold, value).is_le();
    Ok(thresholds.values.partition_point(below) as i64)
}

/// Applies the lower bounds of array_fill, one for each dimension.
fn bounds(bounds: &Value, dimensions: &mut [(i32, i32)]) -> Result<()> {
    let bounds = array(bounds)?;
    if bounds.values.len() != dimensions.len() {
        return Err(Error::new(
            SqlState::ARRAY_SUBSCRIPT_ERROR,
            "wrong number of array subscripts",
        )
        .detail("Low bound array has different size than dimensions array."));
    }
    for (dimension, bound) in dimensions.iter_mut().zip(&bounds.values) {
        if bound.is_null() {
            return Err(Error::new(
                SqlState::NULL_VALUE_NOT_ALLOWED,
                "dimension values cannot be null",
            ));
        }
        dimension.1 = int4(bound)?;
    }
    Ok(())
}

fn fill(call: &Call<'_>, arguments: &[Value]) -> Result<Value> {
    if arguments[1..].iter().any(Value::is_null) {
        return Err(Error::new(
            SqlState::NULL_VALUE_NOT_ALLOWED,
            "dimension array or low bound array cannot be null",
        ));
    }
    let lengths = array(&arguments[1])?;
    if lengths.dimensions.len() > 1 {
        return Err(
            Error::new(SqlState(*b"2202E"), "wrong number of array subscripts")
                .detail("Dimension array must be one dimensional."),
        );
    }
    let mut dimensions = Vec::new();
    let mut count = 1_usize;
    for length in &lengths.values {
        if length.is_null() {
            return Err(Error::new(
                SqlState::NULL_VALUE_NOT_ALLOWED,
                "dimension values cannot be null",
            ));
        }
        let length = int4(length)?;
        // A negative length counts as too large, as in PostgreSQL.
        let positive = usize::try_from(length).unwrap_or(usize::MAX);
        check_size(positive, 0)?;
        count = count.saturating_mul(positive);
        dimensions.push((length, 1));
    }
    if let Some(lower) = arguments.get(2) {
        bounds(lower, &mut dimensions)?;
    }
    let each = size_of::<Value>() + arguments[0].heap_bytes();
    check_size(count, count.saturating_mul(each))?;
    check_dimensions(&dimensions)?;
    // The copies of other values share their contents.
    let copied = match arguments[0] {
        Value::Numeric(_) => each,
        _ => size_of::<Value>(),
    };
    check_allocation(count.saturating_mul(copied))?;
    if count == 0 || dimensions.is_empty() {
        return Ok(one_dimensional(result_element(call), Vec::new()));
    }
    Ok(Value::Array(Arc::new(Array {
        element: result_element(call),
        dimensions,
        values: vec![arguments[0].clone(); count],
    })))
}

fn trim(source: &Value, count: i64) -> Result<Value> {
    let array = array(source)?;
    let length = array.dimensions.first().map_or(0, |(length, _)| *length);
    if count < 0 || count > i64::from(length) {
        return Err(subscript_error(&format!(
            "number of elements to trim must be between 0 and {length}"
        )));
    }
    let kept = length - count as i32;
    let each = array.values.len().checked_div(length as usize).unwrap_or(0);
    if kept == 0 {
        return Ok(one_dimensional(array.element.clone(), Vec::new()));
    }
    let rest = array
        .dimensions
        .iter()
        .skip(1)
        .map(|(length, _)| (*length, 1));
    Ok(Value::Array(Arc::new(Array {
        element: array.element.clone(),
        dimensions: std::iter::once((kept, 1)).chain(rest).collect(),
        values: array.values[..kept as usize * each].to_vec(),
    })))
}

fn searchable(value: &Value) -> Result<Option<&Array>> {
    let Value::Array(array) = value else {
        return Ok(None);
    };
    match array.dimensions.len() {
        0 | 1 => Ok(Some(array)),
        _ => Err(Error::unsupported(
            "searching for elements in multidimensional arrays",
        )),
    }
}

fn lower_bound(array: &Array) -> i64 {
    array
        .dimensions
        .first()
        .map_or(1, |(_, lower)| i64::from(*lower))
}

fn position(source: &Value, value: &Value, start: Option<&Value>) -> Result<Value> {
    let Some(array) = searchable(source)? else {
        return Ok(Value::Null);
    };
    let lower = lower_bound(array);
    let from = match start {
        Some(Value::Null) => {
            return Err(Error::new(
                SqlState::NULL_VALUE_NOT_ALLOWED,
                "initial position must not be null",
            ));
        }
        Some(from) => (int(from)? - lower).max(0) as usize,
        None => 0,
    };
    let mut rest = array.values.iter().enumerate().skip(from);
    let found = rest.find(|(_, element)| not_distinct(array, element, value));
    Ok(found.map_or(Value::Null, |(at, _)| Value::Int(lower + at as i64)))
}

fn positions(source: &Value, value: &Value) -> Result<Value> {
    let Some(array) = searchable(source)? else {
        return Ok(Value::Null);
    };
    let lower = lower_bound(array);
    let found = array.values.iter().enumerate();
    let found = found.filter(|(_, element)| not_distinct(array, element, value));
    let places = found.map(|(at, _)| Value::Int(lower + at as i64));
    Ok(one_dimensional(Type::Int4, places.collect()))
}

fn remove(source: &Value, value: &Value) -> Result<Value> {
    let Value::Array(array) = source else {
        return Ok(Value::Null);
    };
    if array.dimensions.len() > 1 {
        return Err(Error::unsupported(
            "removing elements from multidimensional arrays",
        ));
    }
    let kept = array.values.iter();
    let kept = kept.filter(|element| !not_distinct(array, element, value));
    let values: Vec<Value> = kept.cloned().collect();
    let dimensions = if values.is_empty() {
        Vec::new()
    } else {
        vec![(values.len() as i32, lower_bound(array) as i32)]
    };
    Ok(Value::Array(Arc::new(Array {
        element: array.element.clone(),
        dimensions,
        values,
    })))
}

fn replace(source: &Value, old: &Value, new: &Value) -> Result<Value> {
    let Value::Array(array) = source else {
        return Ok(Value::Null);
    };
    let values = array.values.iter().map(|element| {
        if not_distinct(array, element, old) {
            new.clone()
        } else {
            element.clone()
        }
    });
    Ok(Value::Array(Arc::new(Array {
        element: array.element.clone(),
        dimensions: array.dimensions.clone(),
        values: values.collect(),
    })))
}

fn to_string(call: &Call<'_>, arguments: &[Value]) -> Result<Value> {
    let (Value::Array(array), Value::Text(separator)) = (&arguments[0], &arguments[1]) else {
        return Ok(Value::Null);
    };
    let null = match arguments.get(2) {
        Some(Value::Text(null)) => Some(null),
        _ => None,
    };
    let mut out = String::new();
    let mut first = true;
    for element in &array.values {
        if element.is_null() && null.is_none() {
            continue;
        }
        if !std::mem::take(&mut first) {
            append(&mut out, separator)?;
        }
        match (element, null) {
            (Value::Null, Some(null)) => append(&mut out, null)?,
            (value, _) => super::string::print(
                call,
                value,
                array.element_in(call.argument_type(0)),
                &mut out,
            ),
        }
    }
    Ok(Value::text(out))
}

/// The work that it takes to convert one part of a text to a value.
const PART_UNITS: usize = 32;

/// Splits a text for string_to_array. If the separator is NULL, each character
/// is a part.
pub(super) fn split(arguments: &[Value]) -> Result<Option<Vec<Value>>> {
    if arguments[0].is_null() {
        return Ok(None);
    }
    let source = text(&arguments[0])?;
    let null = match arguments.get(2) {
        Some(Value::Text(null)) => Some(&**null),
        _ => None,
    };
    if source.is_empty() {
        return Ok(Some(Vec::new()));
    }
    let part = |part: &str| {
        spend(PART_UNITS)?;
        Ok(if null == Some(part) {
            Value::Null
        } else {
            Value::text(part)
        })
    };
    let parts: Result<Vec<Value>> = match &arguments[1] {
        Value::Null => source
            .chars()
            .map(|c| part(c.encode_utf8(&mut [0; 4])))
            .collect(),
        separator => match &**text(separator)? {
            "" => part(source).map(|whole| vec![whole]),
            separator => source.split(separator).map(part).collect(),
        },
    };
    parts.map(Some)
}
