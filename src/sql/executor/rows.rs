//! `_pyql_rows`: the table-valued function for functions in FROM, LATERAL and `=
//! ANY (array)`.
//!
//! Its first argument is the index of a [`FunctionSource`] of the running query.

#![allow(unsafe_code, reason = "rusqlite's trait for cursors is unsafe")]

use std::ffi::{CStr, c_int};
use std::sync::Arc;

use pyql_base::error::Result;
use pyql_expression::evaluate::{RowScope, evaluate};
use pyql_expression::expression::{Expression, ExpressionKind};
use pyql_expression::function::rows::all_rows;
use pyql_expression::function::{ArgumentTypes, Call, FunctionBody, Returns, Series};
use pyql_types::{Type, Value};
use rusqlite::vtab::{Context, Filters, IndexInfo, VTabCursor};
use rusqlite::{Connection, ffi};

use super::dialect::from::MAX_SOURCE_ARGUMENTS;
use super::dialect::{ARGUMENTS, FunctionSource};
use super::execution::{self, Execution};
use super::functions::{SqliteValue, missing};
use super::parallel_scan::Ranges;
use super::table_function::TableFunction;
use super::{table_function, values};

/// The estimated number of rows for SQLite's planner.
const ESTIMATED_ROWS: i64 = 100;

/// Registers the function for both numbers of columns.
pub(crate) fn register(connection: &Connection) -> rusqlite::Result<()> {
    table_function::register::<RowsCursor, RowsCursor>(connection, "_pyql_rows")
}

impl<const WIDTH: usize> TableFunction<WIDTH> for RowsCursor {
    fn hidden_columns() -> impl Iterator<Item = String> {
        // The index of the source, followed by its arguments.
        (0..=MAX_SOURCE_ARGUMENTS).map(|position| format!("a{position}"))
    }

    fn best_index(info: &mut IndexInfo) -> rusqlite::Result<bool> {
        Ok(table_function::use_arguments(info, WIDTH, ESTIMATED_ROWS))
    }
}

#[repr(C)]
#[derive(Default)]
struct RowsCursor {
    base: ffi::sqlite3_vtab_cursor,
    rows: SourceRows,
    position: usize,
}

enum SourceRows {
    Listed(Vec<Vec<Value>>),
    /// A series of one column, whose rows are not stored because there may be
    /// many.
    Series {
        /// The current value; `None` after the end.
        current: Option<Value>,
        rest: Series,
    },
    /// The first and the last key of each part of a table that this thread scans.
    Ranges {
        current: Option<[i64; 2]>,
        rest: Ranges,
    },
}

impl Default for SourceRows {
    fn default() -> SourceRows {
        SourceRows::Listed(Vec::new())
    }
}

// SAFETY: the struct is repr(C) and begins with SQLite's struct, as the trait
// requires.
unsafe impl VTabCursor for RowsCursor {
    fn filter(&mut self, _: c_int, _: Option<&CStr>, call: &Filters<'_>) -> rusqlite::Result<()> {
        self.position = 0;
        self.rows = execution::with(|execution| {
            let source = table_function::source(execution, call.iter().next());
            let read = |types: &[Type]| -> Result<Vec<Value>> {
                let pairs = call.iter().skip(1).zip(types);
                pairs.map(|(value, ty)| values::decode(value, ty)).collect()
            };
            rows(execution, source.ok_or_else(missing)?, &read)
        })?;
        Ok(())
    }

    fn next(&mut self) -> rusqlite::Result<()> {
        self.position += 1;
        match &mut self.rows {
            SourceRows::Listed(_) => {}
            SourceRows::Series { current, rest } => {
                *current = rest.next().transpose().map_err(execution::fail)?
            }
            SourceRows::Ranges { current, rest } => *current = rest.next(),
        }
        Ok(())
    }

    fn eof(&self) -> bool {
        match &self.rows {
            SourceRows::Listed(rows) => self.position >= rows.len(),
            SourceRows::Series { current, .. } => current.is_none(),
            SourceRows::Ranges { current, .. } => current.is_none(),
        }
    }

    fn column(&self, answer: &mut Context, column: c_int) -> rusqlite::Result<()> {
        let column = usize::try_from(column).unwrap_or(usize::MAX);
        match &self.rows {
            SourceRows::Listed(rows) => {
                match rows.get(self.position).and_then(|row| row.get(column)) {
                    Some(value) => answer.set_result(values::encode(value)),
                    None => answer.set_result(SqliteValue(Value::Null)),
                }
            }
            SourceRows::Series { current, .. } => match column {
                0 => answer.set_result(SqliteValue(current.clone().unwrap_or(Value::Null))),
                // The column of WITH ORDINALITY.
                _ => answer.set_result(self.position as i64 + 1),
            },
            SourceRows::Ranges { current, .. } => {
                answer.set_result(current.and_then(|row| row.get(column).copied()))
            }
        }
    }

    fn rowid(&self) -> rusqlite::Result<i64> {
        Ok(self.position as i64)
    }
}

type ReadArguments<'a> = &'a dyn Fn(&[Type]) -> Result<Vec<Value>>;

fn rows(
    execution: &Arc<Execution>,
    source: &FunctionSource,
    read: ReadArguments<'_>,
) -> Result<SourceRows> {
    let rows = match source {
        FunctionSource::Calls {
            calls,
            leaves,
            ordinality,
            packed,
        } => {
            let mut rows = called(execution, calls, &read(leaves)?, *packed)?;
            if *ordinality && let SourceRows::Listed(rows) = &mut rows {
                for (row, number) in rows.iter_mut().zip(1..) {
                    row.push(Value::Int(number));
                }
            }
            return Ok(rows);
        }
        FunctionSource::Elements(element) => {
            let array = read(&[Type::Array(Box::new(element.clone()))])?;
            match array.into_iter().next() {
                Some(Value::Array(array)) => array
                    .unpadded()
                    .values
                    .iter()
                    .map(|v| vec![v.clone()])
                    .collect(),
                _ => vec![vec![Value::Null]],
            }
        }
        FunctionSource::Records(_) => {
            let array = read(&[Type::Array(Box::new(Type::Record))])?;
            match array.into_iter().next() {
                Some(Value::Array(array)) => array.values.iter().map(fields).collect(),
                _ => Vec::new(),
            }
        }
        FunctionSource::Groups(grouping) => match execution::take_groups().ok_or_else(missing)? {
            // Without GROUP BY there is a row in any case. Its columns are NULL.
            rows if rows.is_empty() && grouping.keys == 0 => vec![Vec::new()],
            rows => rows,
        },
        FunctionSource::Ranges(sql) => match read(&[Type::Int8, Type::Int8])?[..] {
            [Value::Int(first), Value::Int(last)] => {
                let mut rest = Ranges::begin([first, last], execution, sql);
                let current = rest.next();
                return Ok(SourceRows::Ranges { current, rest });
            }
            _ => Vec::new(),
        },
        FunctionSource::Overlay { .. } | FunctionSource::Keys(_) => return Err(missing()),
    };
    Ok(SourceRows::Listed(rows))
}

fn fields(record: &Value) -> Vec<Value> {
    match record {
        Value::Record(fields) => fields.to_vec(),
        other => vec![other.clone()],
    }
}

fn called(
    execution: &Execution,
    calls: &[Expression],
    leaves: &[Value],
    packed: bool,
) -> Result<SourceRows> {
    let mut lists = Vec::new();
    for call in calls {
        match call_rows(execution, call, leaves, calls.len() == 1)? {
            SourceRows::Listed(rows) if call.is_spread() => {
                let spread = |row: Vec<Value>| match row.first() {
                    _ if packed => row,
                    Some(Value::Record(fields)) => fields.to_vec(),
                    _ => vec![Value::Null; width(call)],
                };
                lists.push(rows.into_iter().map(spread).collect());
            }
            SourceRows::Listed(rows) if packed && width(call) > 1 => {
                let records = rows.into_iter().map(|row| vec![Value::Record(row.into())]);
                lists.push(records.collect());
            }
            SourceRows::Listed(rows) => lists.push(rows),
            series => return Ok(series),
        }
    }
    Ok(SourceRows::Listed(match <[_; 1]>::try_from(lists) {
        Ok([rows]) => rows,
        Err(lists) => {
            let widths = calls
                .iter()
                .map(|call| if packed { 1 } else { width(call) });
            side_by_side(&lists, &widths.collect::<Vec<_>>())
        }
    }))
}

/// The number of columns that a call returns.
fn width(call: &Expression) -> usize {
    match &call.kind {
        _ if call.is_spread() => call.ty.fields().map_or(0, |fields| fields.len()),
        ExpressionKind::Call { function, .. } => match &function.result {
            Returns::Columns(columns) => columns.len(),
            _ => 1,
        },
        _ => 1,
    }
}

/// Combines several lists of rows into one, whose rows have the columns of all.
/// Shorter lists are filled with NULLs.
fn side_by_side(lists: &[Vec<Vec<Value>>], widths: &[usize]) -> Vec<Vec<Value>> {
    let length = lists.iter().map(Vec::len).max().unwrap_or(0);
    let row = |position: usize| {
        let cells = lists.iter().zip(widths).flat_map(|(list, width)| {
            let cell = move |column: usize| list.get(position).and_then(|row| row.get(column));
            (0..*width).map(move |column| cell(column).cloned().unwrap_or(Value::Null))
        });
        cells.collect()
    };
    (0..length).map(row).collect()
}

/// Calls a function in FROM. A series is materialized unless `may_flow` is set.
fn call_rows(
    execution: &Execution,
    call: &Expression,
    leaves: &[Value],
    may_flow: bool,
) -> Result<SourceRows> {
    let scope = RowScope {
        relation: ARGUMENTS,
        row: leaves,
        parameters: &execution.parameters,
    };
    let ExpressionKind::Call {
        function,
        arguments,
    } = &call.kind
    else {
        let value = evaluate(call, &scope, &execution.context)?;
        return Ok(SourceRows::Listed(vec![vec![value]]));
    };
    if !function.is_set() {
        let value = evaluate(call, &scope, &execution.context)?;
        return Ok(SourceRows::Listed(vec![vec![value]]));
    }
    let given = arguments
        .iter()
        .map(|argument| evaluate(argument, &scope, &execution.context))
        .collect::<Result<Vec<Value>>>()?;
    if function.strict && given.iter().any(Value::is_null) {
        return Ok(SourceRows::Listed(Vec::new()));
    }
    let context = Call {
        context: &execution.context,
        arguments: ArgumentTypes::Expressions(arguments),
        result_type: &call.ty,
    };
    if let (FunctionBody::Series(start), true) = (function.body, may_flow) {
        let mut rest = start(&context, &given)?;
        let current = rest.next().transpose()?;
        return Ok(SourceRows::Series { current, rest });
    }
    all_rows(function, &context, &given)
        .ok_or_else(missing)?
        .map(SourceRows::Listed)
}
