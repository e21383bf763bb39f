//! The functions and operators of point.

use pyql_base::error::{Error, Result, SqlState};
use pyql_types::Value;
use pyql_types::packed::point::Point;

use super::Call;
use super::definition::{Definition, scalar, untyped};

/// Coordinates that differ by at most this much count as equal.
const TOLERANCE: f64 = 1e-6;

#[rustfmt::skip]
pub(super) const TABLES: &[&[Definition]] = &[&[
    scalar!("point", fn(float8, float8) -> point, |left, right| {
        Ok(Point { x: left, y: right }.pack())
    }),
    scalar!("point_distance", fn(point, point) -> float8, distance).operator("<->"),
    scalar!("point_add", fn(point, point) -> point, |left, right| {
        computed(left, right, |a, b| (a.x + b.x, a.y + b.y))
    }).operator("+"),
    scalar!("point_sub", fn(point, point) -> point, |left, right| {
        computed(left, right, |a, b| (a.x - b.x, a.y - b.y))
    }).operator("-"),
    scalar!("point_mul", fn(point, point) -> point, |left, right| {
        check_products(Point::of(left), Point::of(right))?;
        computed(left, right, |a, b| {
            (a.x * b.x - a.y * b.y, a.x * b.y + a.y * b.x)
        })
    }).operator("*"),
    scalar!("point_div", fn(point, point) -> point, divide).operator("/"),
    scalar!("point_eq", fn(point, point) -> bool, |left, right| test(left, right, is_same))
        .operator("~="),
    scalar!("point_ne", fn(point, point) -> bool, |left, right| {
        test(left, right, |a, b| !is_same(a, b))
    }).operator("<>"),
    scalar!("point_left", fn(point, point) -> bool, |left, right| {
        test(left, right, |a, b| a.x + TOLERANCE < b.x)
    }).operator("<<"),
    scalar!("point_right", fn(point, point) -> bool, |left, right| {
        test(left, right, |a, b| a.x > b.x + TOLERANCE)
    }).operator(">>"),
    scalar!("point_below", fn(point, point) -> bool, |left, right| {
        test(left, right, |a, b| a.y + TOLERANCE < b.y)
    }).operator("<<|"),
    scalar!("point_above", fn(point, point) -> bool, |left, right| {
        test(left, right, |a, b| a.y > b.y + TOLERANCE)
    }).operator("|>>"),
    scalar!("point_horiz", fn(point, point) -> bool, |left, right| {
        test(left, right, |a, b| is_near(a.y, b.y))
    }).operator("?-"),
    scalar!("point_vert", fn(point, point) -> bool, |left, right| {
        test(left, right, |a, b| is_near(a.x, b.x))
    }).operator("?|"),
    scalar!("pyql_coordinate", fn(point, int4) -> float8, |point, index| {
        Ok(coordinate(&mut Point::of(point), index).map(|coordinate| *coordinate))
    }).unlisted(),
    untyped!("pyql_set_coordinate", fn(point, float8, int4) -> point, set_coordinate)
        .non_strict().unlisted(),
]];

fn coordinate(point: &mut Point, index: i64) -> Option<&mut f64> {
    match index {
        0 => Some(&mut point.x),
        1 => Some(&mut point.y),
        _ => None,
    }
}

/// A point that is NULL stays so, and no coordinate can become NULL.
fn set_coordinate(_: &Call<'_>, arguments: &[Value]) -> Result<Value> {
    let [
        old @ Value::Packed(..),
        Value::Float(new),
        Value::Int(index),
    ] = arguments
    else {
        let message = "array subscript in assignment must not be null";
        return match arguments[2] {
            Value::Null => Err(Error::new(SqlState::NULL_VALUE_NOT_ALLOWED, message)),
            _ => Ok(arguments[0].clone()),
        };
    };
    let mut point = Point::of(old);
    let outside = || {
        Error::new(
            SqlState::ARRAY_SUBSCRIPT_ERROR,
            "array subscript out of range",
        )
    };
    *coordinate(&mut point, *index).ok_or_else(outside)? = *new;
    Ok(point.pack())
}

fn is_near(a: f64, b: f64) -> bool {
    a == b || (a - b).abs() <= TOLERANCE
}

/// Beside a NaN, which equals itself, there is no tolerance.
fn is_same(a: Point, b: Point) -> bool {
    let is_equal = |a: f64, b: f64| a == b || (a.is_nan() && b.is_nan());
    (is_near(a.x, b.x) && is_near(a.y, b.y)) || (is_equal(a.x, b.x) && is_equal(a.y, b.y))
}

fn test(left: &Value, right: &Value, holds: fn(Point, Point) -> bool) -> Result<bool> {
    Ok(holds(Point::of(left), Point::of(right)))
}

/// Computes two numbers, and fails if finite points have led to others.
fn checked(
    left: &Value,
    right: &Value,
    compute: fn(Point, Point) -> (f64, f64),
) -> Result<(f64, f64)> {
    let a = Point::of(left);
    let b = Point::of(right);
    let (x, y) = compute(a, b);
    if [a.x, a.y, b.x, b.y]
        .iter()
        .all(|coordinate| coordinate.is_finite())
        && !(x.is_finite() && y.is_finite())
    {
        Err(Error::new(
            SqlState::NUMERIC_VALUE_OUT_OF_RANGE,
            "value out of range: overflow",
        ))
    } else {
        Ok((x, y))
    }
}

fn computed(left: &Value, right: &Value, compute: fn(Point, Point) -> (f64, f64)) -> Result<Value> {
    checked(left, right, compute).map(|(x, y)| Point { x, y }.pack())
}

/// Fails if the product of a coordinate of each point is out of range.
fn check_products(a: Point, b: Point) -> Result<()> {
    for (left, right) in [(a.x, b.x), (a.y, b.y), (a.x, b.y), (a.y, b.x)] {
        product(left, right)?;
    }
    Ok(())
}

fn product(a: f64, b: f64) -> Result<f64> {
    let product = a * b;
    let what = if product.is_infinite() && a.is_finite() && b.is_finite() {
        "overflow"
    } else if product == 0.0 && a != 0.0 && b != 0.0 {
        "underflow"
    } else {
        return Ok(product);
    };
    let message = format!("value out of range: {what}");
    Err(Error::new(SqlState::NUMERIC_VALUE_OUT_OF_RANGE, message))
}

/// Divides as complex numbers do.
fn divide(left: &Value, right: &Value) -> Result<Value> {
    if let Point { x: 0.0, y: 0.0 } = Point::of(right) {
        return Err(Error::new(SqlState::DIVISION_BY_ZERO, "division by zero"));
    }
    let divisor = Point::of(right);
    product(divisor.x, divisor.x)?;
    product(divisor.y, divisor.y)?;
    check_products(Point::of(left), divisor)?;
    computed(left, right, |a, b| {
        let square = b.x * b.x + b.y * b.y;
        (
            (a.x * b.x + a.y * b.y) / square,
            (a.y * b.x - a.x * b.y) / square,
        )
    })
}

/// `f64::hypot` would round otherwise than PostgreSQL, and not alike on all platforms.
fn distance(left: &Value, right: &Value) -> Result<f64> {
    let (distance, _) = checked(left, right, |a, b| {
        let x = (a.x - b.x).abs();
        let y = (a.y - b.y).abs();
        let (long, short) = if x < y { (y, x) } else { (x, y) };
        if x.is_infinite() || y.is_infinite() {
            (f64::INFINITY, 0.0)
        } else if short == 0.0 {
            (long, 0.0)
        } else {
            (long * (1.0 + (short / long) * (short / long)).sqrt(), 0.0)
        }
    })?;
    Ok(distance)
}
