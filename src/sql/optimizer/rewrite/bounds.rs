//! Turns tests of a column into comparisons with values of its own type, which an index can decide.

use pyql_expression::context::Context;
use pyql_expression::evaluate::cast::cast;
use pyql_expression::expression::{Expression, ExpressionKind};
use pyql_expression::function::resolve;
use pyql_expression::prefix;
use pyql_types::{Type, Value};

use crate::terms::{Comparison, all_of, as_column, boolean, compare};
use crate::values::KnownValues;

const DAY_MICROS: i64 = 86_400_000_000;

/// Below this magnitude a float8 can hold each integer.
const EXACT_FLOATS: f64 = (1_u64 << 53) as f64;

/// The length of a prefix that is enough for an index.
const PREFIX_BYTES_MAX: usize = 256;

/// The place of a value among those of another type, which are counted in whole units.
#[derive(Clone, Copy)]
struct Place {
    floor: i64,
    ceiling: i64,
    /// If not, values from `floor` to `ceiling` may compare in any way.
    is_exact: bool,
}

impl Place {
    fn between(floor: i64, ceiling: i64) -> Place {
        Place {
            floor,
            ceiling,
            is_exact: true,
        }
    }
}

/// Returns a term that is true for the same rows, if an index can do more with it.
pub(super) fn rewrite(term: &Expression, values: &mut KnownValues<'_>) -> Option<Expression> {
    match &term.kind {
        ExpressionKind::Column { .. } => compare(term, "=", truth(true)),
        ExpressionKind::Not(operand) => {
            as_column(operand).and_then(|_| compare(operand, "=", truth(false)))
        }
        ExpressionKind::InList {
            operand,
            list,
            negated: false,
            ..
        } => integer_list(operand, list, values),
        _ => Comparison::both_ways(term)
            .find_map(|comparison| across_types(term, comparison, values))
            .or_else(|| text_range(term, values)),
    }
}

fn truth(value: bool) -> Expression {
    boolean(ExpressionKind::Constant(Value::Bool(value)))
}

/// Rewrites `n = 5.0` on an integer, `at < current_date` on a timestamp and their like.
fn across_types(
    term: &Expression,
    comparison: Comparison<'_>,
    values: &mut KnownValues<'_>,
) -> Option<Expression> {
    let Comparison {
        left,
        symbol,
        right,
    } = comparison;
    let value = values.get(right)?;
    let (column, place) = match widened_integer(left) {
        Some(column) => (column, among_integers(value)?),
        None => (
            left,
            among_times(value, &right.ty, &left.ty, values.context)?,
        ),
    };
    let mut bound = |symbol, units: i64| {
        let (value, ty) = match column.ty {
            Type::Date => (Value::Date(units.try_into().ok()?), Type::Date),
            Type::Timestamp(_) => (Value::Timestamp(units), Type::TIMESTAMP),
            Type::Timestamptz(_) => (Value::Timestamptz(units), Type::TIMESTAMPTZ),
            _ => (Value::Int(units), Type::Int8),
        };
        compare(column, symbol, values.add(value, ty))
    };
    if !place.is_exact {
        as_column(column)?;
        let lower = bound(">=", place.floor);
        let upper = bound("<=", place.ceiling);
        let lower = if symbol.starts_with('<') { None } else { lower };
        let upper = if symbol.starts_with('>') { None } else { upper };
        return Some(all_of(lower.into_iter().chain(upper).chain([term.clone()])));
    }
    match symbol {
        "=" if place.floor != place.ceiling => as_column(column).map(|_| truth(false)),
        "<" | ">=" => bound(symbol, place.ceiling),
        _ => bound(symbol, place.floor),
    }
}

/// Rewrites `n IN (1.0, 2.5)` on an integer.
fn integer_list(
    operand: &Expression,
    list: &[Expression],
    values: &mut KnownValues<'_>,
) -> Option<Expression> {
    let column = widened_integer(operand)?;
    let places = list
        .iter()
        .map(|element| among_integers(values.get(element)?));
    let places: Vec<Place> = places.collect::<Option<_>>()?;
    let whole = |place: &Place| {
        if place.floor == place.ceiling {
            Value::Int(place.floor)
        } else {
            Value::Null
        }
    };
    Some(boolean(ExpressionKind::InList {
        equal: resolve::operator("=", &[column.ty.clone(), Type::Int8])
            .ok()?
            .function,
        operand: Box::new(column.clone()),
        list: places
            .iter()
            .map(|place| values.add(whole(place), Type::Int8))
            .collect(),
        negated: false,
    }))
}

/// The operand of a cast from an integer to numeric or float8.
fn widened_integer(side: &Expression) -> Option<&Expression> {
    match (&side.kind, &side.ty) {
        (ExpressionKind::Cast { operand, .. }, Type::Numeric(None) | Type::Float8)
            if operand.ty.is_integer() =>
        {
            Some(operand)
        }
        _ => None,
    }
}

fn among_integers(value: &Value) -> Option<Place> {
    match value {
        Value::Numeric(number) => {
            let [floor, ceiling] =
                [number.floor(), number.ceil()].map(|rounded| rounded.ok()?.to_i64().ok());
            Some(Place::between(floor?, ceiling?))
        }
        Value::Float(float) if float.abs() < EXACT_FLOATS => {
            Some(Place::between(float.floor() as i64, float.ceil() as i64))
        }
        _ => None,
    }
}

/// The place of a date or timestamp among the values of another such type.
fn among_times(value: &Value, from: &Type, to: &Type, context: &Context) -> Option<Place> {
    let micros = |value, to| match cast(value, from, &to, false, context).ok()? {
        Value::Timestamp(at) | Value::Timestamptz(at) => Some(at),
        _ => None,
    };
    let exactly = |at| Place::between(at, at);
    let place = match (value, to) {
        (Value::Date(_), Type::Timestamp(_)) => exactly(micros(value.clone(), Type::TIMESTAMP)?),
        (Value::Date(_) | Value::Timestamp(_), Type::Timestamptz(_)) => {
            exactly(micros(value.clone(), Type::TIMESTAMPTZ)?)
        }
        (Value::Timestamp(at), Type::Date) if ![i64::MIN, i64::MAX].contains(at) => exactly(*at),
        // Local times are out of order where the offset of the time zone changes.
        (Value::Timestamptz(at), Type::Date | Type::Timestamp(_)) => {
            let [before, after] = [
                at.checked_sub(2 * DAY_MICROS)?,
                at.checked_add(2 * DAY_MICROS)?,
            ];
            let local = |near| {
                at.checked_add(
                    micros(Value::Timestamptz(near), Type::TIMESTAMP)?.checked_sub(near)?,
                )
            };
            let mut times = [local(before)?, local(*at)?, local(after)?];
            times.sort_unstable();
            let [floor, _, ceiling] = times;
            Place {
                floor,
                ceiling,
                is_exact: floor == ceiling,
            }
        }
        _ => return None,
    };
    if *to != Type::Date {
        return Some(place);
    }
    Some(Place {
        floor: place.floor.div_euclid(DAY_MICROS),
        ceiling: (place.ceiling - 1).div_euclid(DAY_MICROS) + 1,
        ..place
    })
}

/// Adds the range of texts that `LIKE 'ann%'` and `starts_with` can match.
fn text_range(term: &Expression, values: &mut KnownValues<'_>) -> Option<Expression> {
    let (function, column, pattern) = term.as_binary_call()?;
    as_column(column)?;
    if !matches!(column.ty, Type::Text | Type::Varchar(_)) {
        return None;
    }
    let Value::Text(pattern) = values.get(pattern)? else {
        return None;
    };
    let pattern = &pattern[..pattern.floor_char_boundary(PREFIX_BYTES_MAX)];
    let (first, end) = prefix::bounds(pattern, prefix::wildcards(function)?)?;
    let lower = compare(column, ">=", values.add(first, Type::Text));
    let upper = end.and_then(|end| compare(column, "<", values.add(end, Type::Text)));
    Some(all_of(lower.into_iter().chain(upper).chain([term.clone()])))
}
