//! Renders window functions. Those that SQLite also has are used directly;
//! other aggregates become `pyql_aggregate_frame`.
//!
//! Not handled: sums of an int8 and its offset that exceed the range of int8, which SQLite rounds.

use pyql_base::error::{Error, Result, SqlState};
use pyql_expression::expression::{Expression, ExpressionKind, Frame, FrameBound, Window};
use pyql_expression::function::window::millionths;
use pyql_expression::function::{Intrinsic, resolve};
use pyql_expression::visit;
use pyql_parser::keywords::{Exclusion, FrameUnits};
use pyql_types::datetime::MICROSECONDS_PER_DAY;
use pyql_types::{Type, Value};

use super::aggregate::counted;
use super::compute::call;
use super::months::without_months;
use super::select::direction;
use super::{AggregateCall, AggregateKind, Renderer, walk};

/// The lowest value of `i64`, which cannot be written as a decimal literal in
/// SQLite.
const LEAST: &str = "0x8000000000000000";

impl Renderer<'_> {
    pub(super) fn window(&mut self, window: &Window, result: &Type) -> Result<String> {
        match without_months(window, result)? {
            Some(rewritten) => self.expression(&rewritten),
            None => self.window_call(window, result),
        }
    }

    fn window_call(&mut self, window: &Window, result: &Type) -> Result<String> {
        let name = window.function.name;
        let mut is_own_aggregate = false;
        let mut count = None;
        let mut sql = if window.function.is_window() {
            let (call, nullable) = self.window_function(window)?;
            count = nullable;
            call
        } else {
            match self.native_aggregate(window.function, &window.arguments, false)? {
                Some(native) => native,
                None if window.function.is_aggregate() => {
                    is_own_aggregate = true;
                    self.aggregate_over_frame(window, result)?
                }
                None => {
                    return Err(Error::unsupported(format_args!(
                        "{name} as a window function"
                    )));
                }
            }
        };
        if let Some(filter) = &window.filter {
            let filter = self.expression(filter)?;
            sql.push_str(&format!(" FILTER (WHERE {filter})"));
        }
        let mut parts = Vec::new();
        if !window.partition_by.is_empty() {
            let mut keys = Vec::new();
            for key in &window.partition_by {
                keys.push(self.collated(key)?);
            }
            parts.push(format!("PARTITION BY {}", keys.join(", ")));
        }
        let measured = window.frame.as_ref().is_some_and(has_distance);
        if !window.order_by.is_empty() {
            let mut keys = Vec::new();
            for (key, descending, nulls_first) in &window.order_by {
                let key = if !measured {
                    self.collated(key)?
                } else if window.frame.as_ref().is_some_and(may_reach_infinity) {
                    self.finite(key)?
                } else {
                    self.measured(key)?
                };
                keys.push(key + direction(*descending, *nulls_first));
            }
            parts.push(format!("ORDER BY {}", keys.join(", ")));
        }
        if let Some(frame) = &window.frame {
            let key = window.order_by.first();
            let is_scaled = measured && key.is_some_and(|(key, ..)| is_scaled(&key.ty));
            parts.push(self.frame(frame, is_scaled)?);
        }
        let sql = format!("{sql} OVER ({})", parts.join(" "));
        Ok(match count {
            Some(count) => format!("(CASE WHEN {count} IS NOT NULL THEN {sql} END)"),
            None if is_own_aggregate => counted(window.function, sql),
            None => sql,
        })
    }

    /// Renders a function that is no aggregate, without its window. SQLite has all of them, with the
    /// same names. Also returns the count, if the result must be NULL where that is.
    fn window_function(&mut self, window: &Window) -> Result<(String, Option<String>)> {
        let mut name = window.function.name;
        let arguments = window
            .arguments
            .iter()
            .map(|argument| self.expression(argument));
        let mut arguments = arguments.collect::<Result<Vec<_>>>()?;
        let mut nullable = None;
        if let Some(position) = nullable_count(window) {
            let or_one = format!("coalesce({}, 1)", arguments[position]);
            nullable = Some(std::mem::replace(&mut arguments[position], or_one));
        }
        // SQLite's `lag` does not reach later rows, but its `lead` reaches earlier ones.
        if name == "lag"
            && let Some(count) = window.arguments.get(1)
            && !matches!(count.kind, ExpressionKind::Constant(Value::Int(0..)))
        {
            name = "lead";
            arguments[1] = format!("-({})", arguments[1]);
        }
        Ok((format!("{name}({})", arguments.join(", ")), nullable))
    }

    fn aggregate_over_frame(&mut self, window: &Window, result: &Type) -> Result<String> {
        let mut arguments = Vec::new();
        for argument in &window.arguments {
            arguments.push(self.expression(argument)?);
        }
        let number = self.out.aggregates.len();
        self.out.aggregates.push(AggregateCall {
            kind: AggregateKind::Aggregate(window.function),
            arguments: window.arguments.iter().map(|a| a.ty.clone()).collect(),
            result: result.clone(),
            distinct: false,
            order: Vec::new(),
        });
        Ok(call("pyql_aggregate_frame", number, &arguments))
    }

    /// Renders a sort key as a number to which the offset of a RANGE frame can
    /// be added.
    fn measured(&mut self, key: &Expression) -> Result<String> {
        if is_scaled(&key.ty) {
            let resolved = resolve::function("pyql_millionths", &[key.ty.without_modifier()])?;
            let kind = ExpressionKind::Call {
                function: resolved.function,
                arguments: vec![key.clone()],
            };
            return self.expression(&Expression {
                kind,
                ty: Type::Int8,
            });
        }
        let sql = self.expression(key)?;
        match &key.ty {
            Type::Int2 | Type::Int4 | Type::Int8 | Type::Float4 | Type::Float8 => Ok(sql),
            Type::Time(_) => Ok(sql),
            // Infinite values remain infinite when an offset is added.
            Type::Timestamp(_) | Type::Timestamptz(_) => Ok(format!(
                "(CASE {sql} WHEN {} THEN 9e999 WHEN {LEAST} THEN -9e999 ELSE {sql} END)",
                i64::MAX
            )),
            Type::Date => Ok(format!(
                "(CASE {sql} WHEN {} THEN 9e999 WHEN ({}) THEN -9e999 \
                 ELSE {sql} * {MICROSECONDS_PER_DAY} END)",
                i32::MAX,
                i32::MIN
            )),
            ty => Err(Error::unsupported(format_args!(
                "a RANGE frame with an offset over type {ty}"
            ))),
        }
    }

    /// Renders a floating-point key with the largest finite values in place of the infinite ones.
    /// The difference of two infinite values would be NULL.
    fn finite(&mut self, key: &Expression) -> Result<String> {
        let sql = self.expression(key)?;
        Ok(format!(
            "(CASE {sql} WHEN 9e999 THEN {0:e} WHEN -9e999 THEN -{0:e} ELSE {sql} END)",
            f64::MAX
        ))
    }

    fn frame(&mut self, frame: &Frame, is_scaled: bool) -> Result<String> {
        if matches!(&frame.start, FrameBound::Following(offset) if is_infinite(offset))
            || matches!(&frame.end, FrameBound::Preceding(offset) if is_infinite(offset))
        {
            return Err(Error::unsupported(
                "a RANGE frame that starts infinitely far after or ends infinitely far before its row",
            ));
        }
        for (bound, which) in [(&frame.start, "starting"), (&frame.end, "ending")] {
            if let FrameBound::Preceding(offset) | FrameBound::Following(offset) = bound
                && offset.is_null_constant()
            {
                let message = format!("frame {which} offset must not be null");
                return Err(Error::new(SqlState::NULL_VALUE_NOT_ALLOWED, message));
            }
        }
        let units = match frame.units {
            FrameUnits::Rows => "ROWS",
            FrameUnits::Range => "RANGE",
            FrameUnits::Groups => "GROUPS",
        };
        let exclusion = match frame.exclusion {
            Exclusion::NoOthers => "",
            Exclusion::CurrentRow => " EXCLUDE CURRENT ROW",
            Exclusion::Group => " EXCLUDE GROUP",
            Exclusion::Ties => " EXCLUDE TIES",
        };
        let start = self.bound(&frame.start, is_scaled)?;
        let end = self.bound(&frame.end, is_scaled)?;
        Ok(format!("{units} BETWEEN {start} AND {end}{exclusion}"))
    }

    fn offset(&mut self, offset: &Expression, is_scaled: bool) -> Result<String> {
        // SQLite takes any offset that is no constant for NULL.
        if !walk::is_fixed(offset) {
            return Err(Error::unsupported(
                "a frame offset with a subquery or an outer column",
            ));
        }
        match (&offset.ty, &offset.kind) {
            (_, ExpressionKind::Constant(value)) if is_scaled && !value.is_null() => {
                Ok(millionths(value)?.to_string())
            }
            (Type::Interval(_), ExpressionKind::Constant(Value::Interval(span))) => {
                let days = i128::from(span.days) * i128::from(MICROSECONDS_PER_DAY);
                let whole = i64::try_from(days + i128::from(span.microseconds));
                match whole {
                    Ok(microseconds) if span.months == 0 => Ok(microseconds.to_string()),
                    _ => Err(Error::unsupported("a RANGE frame with this offset")),
                }
            }
            (Type::Interval(_) | Type::Numeric(_), _) => Err(Error::unsupported(
                "a RANGE frame with an offset of this type that is no constant",
            )),
            _ => self.expression(offset),
        }
    }

    fn bound(&mut self, bound: &FrameBound, is_scaled: bool) -> Result<String> {
        Ok(match bound {
            FrameBound::UnboundedPreceding => "UNBOUNDED PRECEDING".to_owned(),
            FrameBound::Preceding(offset) => {
                format!("{} PRECEDING", self.offset(offset, is_scaled)?)
            }
            FrameBound::CurrentRow => "CURRENT ROW".to_owned(),
            FrameBound::Following(offset) => {
                format!("{} FOLLOWING", self.offset(offset, is_scaled)?)
            }
            FrameBound::UnboundedFollowing => "UNBOUNDED FOLLOWING".to_owned(),
        })
    }
}

/// Whether keys of this type and their offsets are measured in millionths.
fn is_scaled(ty: &Type) -> bool {
    matches!(ty, Type::Numeric(_) | Type::Interval(_))
}

/// Whether the frame is a RANGE frame with an offset.
fn has_distance(frame: &Frame) -> bool {
    let mut bounds = [&frame.start, &frame.end].into_iter();
    frame.units == FrameUnits::Range
        && bounds.any(|bound| matches!(bound, FrameBound::Preceding(_) | FrameBound::Following(_)))
}

/// Whether an offset is infinite, or a floating-point number that is known only later.
fn may_reach_infinity(frame: &Frame) -> bool {
    let may_be_infinite = |offset: &Expression| match offset.kind {
        ExpressionKind::Constant(_) => is_infinite(offset),
        _ => offset.ty == Type::Float8,
    };
    matches!(&frame.start, FrameBound::Preceding(offset) if may_be_infinite(offset))
        || matches!(&frame.end, FrameBound::Following(offset) if may_be_infinite(offset))
}

/// Returns the position of the argument that counts rows or groups, if it may be NULL and can be
/// evaluated twice.
fn nullable_count(window: &Window) -> Option<usize> {
    let position = match &window.arguments[..] {
        // Only the first row's count of `ntile` matters.
        [count] if window.function.is(Intrinsic::Ntile) && walk::is_fixed(count) => 0,
        [] | [_] => return None,
        _ => 1,
    };
    let count = &window.arguments[position];
    let is_known = matches!(count.kind, ExpressionKind::Constant(Value::Int(_)));
    let has_subquery = walk::any(count, &|part| visit::subquery(part).is_some());
    (!is_known && !has_subquery && !visit::is_volatile(count)).then_some(position)
}

fn is_infinite(offset: &Expression) -> bool {
    matches!(&offset.kind, ExpressionKind::Constant(Value::Float(float)) if *float == f64::INFINITY)
}
