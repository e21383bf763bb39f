//! Rewrites window functions whose RANGE frame has an offset in months, which have no fixed length.
//!
//! The rows of a frame that is a few days wider are gathered in an array. The function is then
//! applied to those whose keys are within the exact limits, so the cost grows with the frame.

use pyql_base::error::{Error, Result, SqlState};
use pyql_expression::expression::{Expression, ExpressionKind, Frame, FrameBound, Window};
use pyql_expression::function::window::WITHIN;
use pyql_expression::function::{FunctionRef, Intrinsic, registry, resolve};
use pyql_types::datetime::MICROSECONDS_PER_DAY;
use pyql_types::{Interval, Type, Value};

/// The days of the shortest and of the longest month.
const MONTH_DAYS: [i64; 2] = [28, 31];

/// The days by which a bound is widened besides, since a day in a time zone can have other than
/// 24 hours.
const SPARE_DAYS: i64 = 2;

/// Returns an expression without such a frame, or `None` if the window has none.
pub(super) fn without_months(window: &Window, result: &Type) -> Result<Option<Expression>> {
    let (Some(frame), [(key, descending, _)]) = (&window.frame, &window.order_by[..]) else {
        return Ok(None);
    };
    let offsets = [&frame.start, &frame.end].map(offset_in_months);
    let ty = match key.ty {
        _ if offsets.iter().all(Option::is_none) => return Ok(None),
        Type::Date | Type::Timestamp(_) => Type::TIMESTAMP,
        Type::Timestamptz(_) => Type::TIMESTAMPTZ,
        _ => return Ok(None),
    };
    if offsets
        .iter()
        .flatten()
        .any(|(offset, _)| offset.span() < 0)
    {
        let message = "invalid preceding or following size in window function";
        return Err(Error::new(SqlState(*b"22013"), message));
    }
    let mut wide = window.clone();
    wide.frame = Some(Frame {
        start: offsets[0].map_or(frame.start.clone(), |offset| widened(offset, -1)),
        end: offsets[1].map_or(frame.end.clone(), |offset| widened(offset, 1)),
        ..frame.clone()
    });
    if !uses_frame(window.function) {
        return Ok(Some(typed(ExpressionKind::Window(Box::new(wide)), result)));
    }
    let operand = Box::new(key.clone());
    let key = typed(
        ExpressionKind::Cast {
            operand,
            explicit: false,
        },
        &ty,
    );
    let mut limits = [
        limit(&key, offsets[0], *descending)?,
        limit(&key, offsets[1], *descending)?,
    ];
    if *descending {
        limits.reverse();
    }
    wide.function = internal("pyql_gather")?;
    wide.arguments.insert(0, key);
    let fields = wide
        .arguments
        .iter()
        .map(|argument| (String::new(), argument.ty.clone()));
    let rows = Type::Array(Box::new(Type::Row(fields.collect())));
    let mut arguments = vec![
        Expression::constant(Value::text(window.function.sql_id.as_str()), Type::Text),
        typed(ExpressionKind::Window(Box::new(wide)), &rows),
    ];
    arguments.extend(limits);
    let function = internal(WITHIN)?;
    Ok(Some(typed(
        ExpressionKind::Call {
            function,
            arguments,
        },
        result,
    )))
}

/// The offset of a bound if it has months, and whether the bound follows the current row.
fn offset_in_months(bound: &FrameBound) -> Option<(Interval, bool)> {
    let (FrameBound::Preceding(offset) | FrameBound::Following(offset)) = bound else {
        return None;
    };
    match offset.kind {
        ExpressionKind::Constant(Value::Interval(offset)) if offset.months != 0 => {
            Some((offset, matches!(bound, FrameBound::Following(_))))
        }
        _ => None,
    }
}

/// Returns a bound in days. `outwards` is -1 for the start of the frame, and 1 for its end.
fn widened((offset, follows): (Interval, bool), outwards: i64) -> FrameBound {
    let sign = if follows { 1 } else { -1 };
    let part_of_day = offset.microseconds / MICROSECONDS_PER_DAY;
    let rest = i64::from(offset.days) + part_of_day;
    let [one, other] =
        MONTH_DAYS.map(|days| outwards * sign * (i64::from(offset.months) * days + rest));
    let days = outwards * (one.max(other) + 1 + SPARE_DAYS);
    let days_only = Interval {
        days: i32::try_from(days.abs()).unwrap_or(i32::MAX),
        ..Interval::default()
    };
    let offset = Expression::constant(Value::Interval(days_only), Type::INTERVAL);
    if days < 0 {
        FrameBound::Preceding(offset)
    } else {
        FrameBound::Following(offset)
    }
}

/// The key at a bound, or NULL if its offset has no months.
fn limit(
    key: &Expression,
    offset: Option<(Interval, bool)>,
    descending: bool,
) -> Result<Expression> {
    let Some((offset, follows)) = offset else {
        return Ok(Expression::constant(Value::Null, key.ty.clone()));
    };
    let symbol = if follows == descending { "-" } else { "+" };
    let function = resolve::operator(symbol, &[key.ty.clone(), Type::INTERVAL])?.function;
    let offset = Expression::constant(Value::Interval(offset), Type::INTERVAL);
    let arguments = vec![key.clone(), offset];
    Ok(typed(
        ExpressionKind::Call {
            function,
            arguments,
        },
        &key.ty,
    ))
}

fn uses_frame(function: FunctionRef) -> bool {
    use Intrinsic::{FirstValue, LastValue, NthValue};
    function.is_aggregate() || matches!(function.intrinsic, Some(FirstValue | LastValue | NthValue))
}

fn internal(name: &str) -> Result<FunctionRef> {
    let found = registry::named(name).next();
    found.ok_or_else(|| Error::internal(format!("the function {name} is missing")))
}

fn typed(kind: ExpressionKind, ty: &Type) -> Expression {
    Expression {
        kind,
        ty: ty.clone(),
    }
}
