//! `_pyql_temporary`: the table-valued function that returns the rows of a temporary table.
//!
//! Its argument is the index of a [`FunctionSource::Overlay`] of the running query. SQLite plans
//! without knowing the table, so the first column of the primary key is offered once more
//! under a fixed name, `first_key`. SQLite checks all conditions again.

#![allow(unsafe_code, reason = "rusqlite's trait for cursors is unsafe")]

use std::ffi::{CStr, c_int};

use pyql_types::overlay::{FoundRows, RowSearch};
use pyql_types::value::{Row, Value};
use pyql_types::{Type, encode};
use rusqlite::types::ValueRef;
use rusqlite::vtab::{Context, Filters, IndexConstraintOp as Op, IndexInfo, VTabCursor};
use rusqlite::{Connection, ffi};

use super::dialect::FunctionSource;
use super::dialect::from::{NARROW_COLUMNS, WIDE_COLUMNS};
use super::functions::{SqliteValue, missing};
use super::table_function::TableFunction;
use super::{execution, table_function, values};

/// The estimated numbers of rows for SQLite's planner: of a table, of a range, and of those
/// with one value in a column.
const ESTIMATED_ROWS: i64 = 1000;
const ESTIMATED_RANGE: i64 = 200;
const ESTIMATED_EQUAL: i64 = 10;

/// Registers the function for both numbers of columns.
pub(crate) fn register(connection: &Connection) -> rusqlite::Result<()> {
    table_function::register::<Cursor<NARROW_COLUMNS>, Cursor<WIDE_COLUMNS>>(
        connection,
        "_pyql_temporary",
    )
}

impl<const WIDTH: usize> TableFunction<WIDTH> for Cursor<WIDTH> {
    fn hidden_columns() -> impl Iterator<Item = String> {
        ["source", "first_key"].into_iter().map(str::to_owned)
    }

    /// Chooses a plan. Its text has `column operator collation` for each additional argument, and its
    /// number is 1 for ascending and -1 for descending keys.
    fn best_index(info: &mut IndexInfo) -> rusqlite::Result<bool> {
        let mut source = None;
        let mut positions = Vec::new();
        let mut conditions = Vec::new();
        let mut rows = ESTIMATED_ROWS;
        let mut may_use_key = true;
        for (position, constraint) in info
            .constraints()
            .enumerate()
            .filter(|(_, constraint)| constraint.is_usable())
        {
            let (operator, found) = match constraint.operator() {
                Op::SQLITE_INDEX_CONSTRAINT_EQ => ('=', ESTIMATED_EQUAL),
                Op::SQLITE_INDEX_CONSTRAINT_GT | Op::SQLITE_INDEX_CONSTRAINT_GE => {
                    ('>', ESTIMATED_RANGE)
                }
                Op::SQLITE_INDEX_CONSTRAINT_LT | Op::SQLITE_INDEX_CONSTRAINT_LE => {
                    ('<', ESTIMATED_RANGE)
                }
                _ => continue,
            };
            match usize::try_from(constraint.column()) {
                Ok(column) if column == WIDTH => source = Some(position),
                Ok(column) => {
                    let is_key = column > WIDTH;
                    rows = rows.min(if is_key {
                        found / ESTIMATED_EQUAL
                    } else {
                        found
                    });
                    may_use_key &= is_key;
                    positions.push(position);
                    conditions.push(format!("{column} {operator} {}", info.collation(position)?));
                }
                Err(_) => {}
            }
        }
        let Some(source) = source else {
            return Ok(false);
        };
        for (position, argument) in [source].into_iter().chain(positions).zip(1..) {
            info.constraint_usage(position).set_argv_index(argument);
        }
        info.constraint_usage(source).set_omit(true);
        let order: Vec<_> = info
            .order_bys()
            .map(|order| (order.column(), order.is_order_by_desc()))
            .collect();
        if let [(column, descending)] = order[..]
            && may_use_key
            && usize::try_from(column) == Ok(WIDTH + 1)
        {
            info.set_idx_num(if descending { -1 } else { 1 });
            info.set_order_by_consumed(true);
        }
        info.set_idx_str(&conditions.join(","))?;
        info.set_estimated_rows(rows);
        // A plan with more conditions never reads more rows.
        info.set_estimated_cost(rows as f64 * (1.0 + 4.0 / (1 + conditions.len()) as f64));
        Ok(true)
    }
}

#[repr(C)]
#[derive(Default)]
struct Cursor<const WIDTH: usize> {
    base: ffi::sqlite3_vtab_cursor,
    rows: Option<FoundRows>,
    row: Option<Row>,
    source: i64,
    first_key: usize,
}

// SAFETY: the struct is repr(C) and begins with SQLite's struct, as the trait requires.
unsafe impl<const WIDTH: usize> VTabCursor for Cursor<WIDTH> {
    fn filter(
        &mut self,
        order: c_int,
        conditions: Option<&CStr>,
        call: &Filters<'_>,
    ) -> rusqlite::Result<()> {
        self.source = call.get(0)?;
        (self.rows, self.first_key) = execution::with(|execution| {
            let mut arguments = call.iter();
            let source = table_function::source(execution, arguments.next());
            let tables = execution
                .overlay
                .as_ref()
                .and_then(|overlay| overlay.temporary.as_ref());
            let (Some(FunctionSource::Overlay { table, types, key }), Some(tables)) =
                (source, tables)
            else {
                return Err(missing());
            };
            let first_key = key.first().copied().unwrap_or_default();
            let mut search = RowSearch {
                descending: (order != 0).then_some(order < 0),
                ..RowSearch::default()
            };
            for (condition, value) in table_function::plan_text(conditions)
                .split(',')
                .zip(arguments)
            {
                if value == ValueRef::Null {
                    return Ok((None, first_key));
                }
                narrow(&mut search, condition, value, types, first_key);
            }
            Ok((Some(tables.rows(*table, search)?), first_key))
        })?;
        self.next()
    }

    fn next(&mut self) -> rusqlite::Result<()> {
        let next = self.rows.as_mut().and_then(Iterator::next);
        self.row = next.transpose().map_err(execution::fail)?;
        Ok(())
    }

    fn eof(&self) -> bool {
        self.row.is_none()
    }

    fn column(&self, answer: &mut Context, column: c_int) -> rusqlite::Result<()> {
        let position = match usize::try_from(column).unwrap_or(usize::MAX) {
            column if column == WIDTH => return answer.set_result(self.source),
            column if column > WIDTH => self.first_key,
            column => column,
        };
        match self.row.as_ref().and_then(|row| row.get(position)) {
            Some(value) => answer.set_result(values::encode(value)),
            None => answer.set_result(SqliteValue(Value::Null)),
        }
    }

    /// The number by which SQLite deduplicates a row that several branches of an OR find.
    fn rowid(&self) -> rusqlite::Result<i64> {
        Ok(self
            .row
            .as_ref()
            .map_or(0, |row| encode::row_hash(row).0 as i64))
    }
}

/// Adds a condition of the plan to a search, if SQLite compares its values as we do.
fn narrow(
    search: &mut RowSearch,
    condition: &str,
    value: ValueRef<'_>,
    types: &[Type],
    first_key: usize,
) -> Option<()> {
    let mut words = condition.split(' ');
    let column = words.next()?;
    let operator = words.next()?;
    let collation = words.next()?;
    let position = column
        .parse()
        .ok()
        .filter(|position| *position < types.len())
        .unwrap_or(first_key);
    let ty = types.get(position)?;
    let list = match operator {
        "=" if collation == "BINARY" => &mut search.equal,
        _ if values::collation(ty).unwrap_or("BINARY") != collation => return None,
        "=" => &mut search.equal,
        ">" => &mut search.at_least,
        _ => &mut search.at_most,
    };
    list.push((position, values::decode(value, ty).ok()?));
    Some(())
}
