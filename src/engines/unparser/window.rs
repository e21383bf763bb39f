//! Translates what the window functions of MySQL and SQLite have in common.

use pyql_expression::expression::{Aggregate, Expression, Frame, FrameBound, Window};
use pyql_parser::keywords::{Exclusion, FrameUnits};
use sqlparser::ast;

use crate::walk::{group_keys, row_count, sort_key};
use crate::{Dialect, Result, refuse, tree};

/// The maximum number of rows that an argument or a frame may count. MariaDB has 32 bits for it.
const DISTANCE_MAX: i64 = 1 << 30;

/// What a call with OVER computes.
pub enum WindowCall<'a> {
    /// An integer that depends on the row's position, with the SQL of the call.
    Position(String),
    /// The value of an expression in another row.
    Value {
        /// The name of the function, such as `lag`.
        name: &'static str,
        /// Its first argument.
        value: &'a Expression,
        /// The SQL that follows the first argument in the parentheses.
        rest: String,
    },
    /// An aggregate over the frame.
    Aggregate(Box<Aggregate>),
}

/// Returns the kind of a call, and its OVER clause with a blank before it.
pub fn translate<'a, D: Dialect>(
    dialect: &mut D,
    window: &'a Window,
) -> Result<(WindowCall<'a>, String)> {
    let name = window.function.name;
    let value = |value, rest| WindowCall::Value { name, value, rest };
    let (call, has_frame) = match (name, &window.arguments[..]) {
        _ if window.function.is_aggregate() => {
            let call = Aggregate {
                function: window.function,
                arguments: window.arguments.clone(),
                direct: 0,
                distinct: false,
                filter: window.filter.clone(),
                order_by: Vec::new(),
            };
            (WindowCall::Aggregate(Box::new(call)), true)
        }
        ("row_number" | "rank" | "dense_rank", []) => {
            (WindowCall::Position(format!("{name}()")), false)
        }
        ("ntile", [count]) => {
            let sql = format!("ntile({})", distance(dialect, count, 1)?);
            (WindowCall::Position(sql), false)
        }
        ("lag" | "lead", [only]) => (value(only, String::new()), false),
        ("lag" | "lead", [first, count]) => {
            let rest = format!(", {}", distance(dialect, count, 0)?);
            (value(first, rest), false)
        }
        ("first_value" | "last_value", [only]) => (value(only, String::new()), true),
        _ => return refuse(format!("window function {name}")),
    };
    let mut order = Vec::new();
    for (key, descending, nulls_first) in &window.order_by {
        order.extend(sort_key(dialect, key, *descending, *nulls_first, None)?);
    }
    let partitions = group_keys(dialect, &window.partition_by)?;
    let specification = ast::WindowSpec {
        window_name: None,
        partition_by: partitions.iter().map(|key| tree::leaf(key)).collect(),
        order_by: tree::order_by::<D>(&order),
        window_frame: match &window.frame {
            Some(own) if has_frame => Some(frame(dialect, own)?),
            _ => None,
        },
    };
    Ok((call, format!(" OVER ({specification})")))
}

fn distance<D: Dialect>(dialect: &D, count: &Expression, least: i64) -> Result<i64> {
    match row_count(dialect, Some(count))? {
        Some(count) if (least..=DISTANCE_MAX).contains(&count) => Ok(count),
        _ => refuse("a number of rows of this form"),
    }
}

fn frame<D: Dialect>(dialect: &D, frame: &Frame) -> Result<ast::WindowFrame> {
    let units = match (frame.units, frame.exclusion) {
        (FrameUnits::Rows, Exclusion::NoOthers) => ast::WindowFrameUnits::Rows,
        (FrameUnits::Range, Exclusion::NoOthers) => ast::WindowFrameUnits::Range,
        _ => return refuse("a frame with GROUPS or EXCLUDE"),
    };
    let rows = |count| match units {
        ast::WindowFrameUnits::Rows => {
            let count = distance(dialect, count, 0)?.to_string();
            Ok(Some(Box::new(tree::leaf(&count))))
        }
        _ => refuse("a RANGE frame with an offset"),
    };
    let [start, end] = [&frame.start, &frame.end].map(|bound| {
        Result::Ok(match bound {
            FrameBound::UnboundedPreceding => ast::WindowFrameBound::Preceding(None),
            FrameBound::Preceding(count) => ast::WindowFrameBound::Preceding(rows(count)?),
            FrameBound::CurrentRow => ast::WindowFrameBound::CurrentRow,
            FrameBound::Following(count) => ast::WindowFrameBound::Following(rows(count)?),
            FrameBound::UnboundedFollowing => ast::WindowFrameBound::Following(None),
        })
    });
    Ok(ast::WindowFrame {
        units,
        start_bound: start?,
        end_bound: Some(end?),
    })
}
