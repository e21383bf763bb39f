//! `_pyql_written`: the table-valued function that returns the rows that a
//! transaction has written, from memory or a scratch file, or rows that are
//! passed in the overlay.
//!
//! Its first argument is the index of a [`FunctionSource::Overlay`] of the running
//! query. Conditions of the form `column = value`, and bounds of an integer with which the key
//! begins, reduce the rows that are read.
//! SQLite checks the conditions again, so returning too many rows is harmless.

#![allow(unsafe_code, reason = "rusqlite's trait for cursors is unsafe")]

use std::ffi::{CStr, c_int};
use std::sync::Arc;

use pyql_base::error::Result;
use pyql_base::limits::sorted;
use pyql_types::compare::compare_lists;
use pyql_types::id::TableId;
use pyql_types::overlay::{KeyRange, OverlayTable, Spilled};
use pyql_types::{Value, encode};
use rusqlite::types::ValueRef;
use rusqlite::vtab::{Context, Filters, IndexConstraintOp, IndexInfo, VTabCursor};
use rusqlite::{Connection, ffi};

use super::dialect::FunctionSource;
use super::dialect::from::{NARROW_COLUMNS, WIDE_COLUMNS};
use super::execution::{self, Execution};
use super::functions::{SqliteValue, missing};
use super::table_function::TableFunction;
use super::written_rows::{Selection, matcher};
use super::{table_function, values};

/// The estimated numbers of rows for SQLite's planner: of all rows, and of
/// those that meet a condition `column = value`.
const ESTIMATED_ROWS: i64 = 1000;
const ESTIMATED_FOUND: i64 = 2;

/// Registers the function for both numbers of columns.
pub(crate) fn register(connection: &Connection) -> rusqlite::Result<()> {
    table_function::register::<WriteSetCursor<NARROW_COLUMNS>, WriteSetCursor<WIDE_COLUMNS>>(
        connection,
        "_pyql_written",
    )
}

impl<const WIDTH: usize> TableFunction<WIDTH> for WriteSetCursor<WIDTH> {
    fn hidden_columns() -> impl Iterator<Item = String> {
        std::iter::once("source".to_owned())
    }

    fn best_index(info: &mut IndexInfo) -> rusqlite::Result<bool> {
        let mut source = None;
        let mut equal = Vec::new();
        let mut bounds = Vec::new();
        for (position, constraint) in info.constraints().enumerate() {
            let Ok(column) = usize::try_from(constraint.column()) else {
                continue;
            };
            if let Some(sign) = bound_sign(constraint.operator())
                && constraint.is_usable()
                && column < WIDTH
            {
                bounds.push((position, format!("{sign}{column}")));
            }
            let usable = constraint.is_usable()
                && constraint.operator() == IndexConstraintOp::SQLITE_INDEX_CONSTRAINT_EQ;
            match (column == WIDTH, usable) {
                (true, true) => source = Some(position),
                (true, false) => return Ok(false),
                // With other collations, values that are not identical may be
                // equal.
                (false, true) if info.collation(position)? == "BINARY" => {
                    equal.push((position, format!("={column}")))
                }
                _ => {}
            }
        }
        let Some(source) = source else {
            return Ok(false);
        };
        let mut usage = info.constraint_usage(source);
        usage.set_argv_index(1);
        usage.set_omit(true);
        let used = || equal.iter().chain(&bounds);
        for ((position, _), argument) in used().zip(2..) {
            info.constraint_usage(*position).set_argv_index(argument);
        }
        info.set_idx_str(&used().map(|entry| &*entry.1).collect::<Vec<_>>().join(","))?;
        let rows = if equal.is_empty() {
            ESTIMATED_ROWS >> bounds.len().min(2)
        } else {
            ESTIMATED_FOUND
        };
        info.set_estimated_rows(rows);
        info.set_estimated_cost(rows as f64);
        Ok(true)
    }
}

fn bound_sign(operator: IndexConstraintOp) -> Option<char> {
    use IndexConstraintOp as Op;
    match operator {
        Op::SQLITE_INDEX_CONSTRAINT_GT | Op::SQLITE_INDEX_CONSTRAINT_GE => Some('>'),
        Op::SQLITE_INDEX_CONSTRAINT_LT | Op::SQLITE_INDEX_CONSTRAINT_LE => Some('<'),
        _ => None,
    }
}

#[repr(C)]
#[derive(Default)]
struct WriteSetCursor<const WIDTH: usize> {
    base: ffi::sqlite3_vtab_cursor,
    rows: Selection,
    position: usize,
    more: Option<More>,
    /// The first argument, because SQLite may compare it again.
    source: i64,
    /// Whether the rows are passed in the overlay. Two of them may be
    /// identical.
    is_memory_table: bool,
}

/// The source of more rows.
struct More {
    spilled: Spilled,
    table: TableId,
    equal: Vec<(usize, Value)>,
    keys: Option<KeyRange>,
}

// SAFETY: the struct is repr(C) and begins with SQLite's struct, as the trait
// requires.
unsafe impl<const WIDTH: usize> VTabCursor for WriteSetCursor<WIDTH> {
    fn filter(
        &mut self,
        _: c_int,
        columns: Option<&CStr>,
        call: &Filters<'_>,
    ) -> rusqlite::Result<()> {
        self.position = 0;
        self.source = call.get(0)?;
        (self.rows, self.more, self.is_memory_table) = execution::with(|execution| {
            let mut given = call.iter();
            let source = table_function::source(execution, given.next());
            let Some(FunctionSource::Overlay { table, types, key }) = source else {
                return Err(missing());
            };
            let columns = table_function::plan_text(columns).split(',');
            let columns = columns.filter_map(|term| {
                let (sign, column) = term.split_at_checked(1)?;
                Some((sign, column.parse::<usize>().ok()?))
            });
            let mut equal = Vec::new();
            let mut keys = None;
            for ((sign, column), value) in columns.zip(given) {
                let Some(ty) = types.get(column) else {
                    continue;
                };
                if sign != "=" {
                    if let ValueRef::Integer(end) = value
                        && ty.is_integer()
                        && key.first() == Some(&column)
                    {
                        keys.get_or_insert([i64::MIN, i64::MAX])[usize::from(sign == "<")] = end;
                    }
                    continue;
                }
                // If the column's type does not allow the value, SQLite checks
                // the condition itself.
                if let Ok(value) = values::decode(value, ty)
                    && !value.is_null()
                {
                    equal.push((column, value));
                }
            }
            let overlay = execution.overlay.as_deref();
            if let Some(rows) = overlay.and_then(|overlay| overlay.memory_tables.get(table)) {
                let found =
                    execution::with_written(*table, |written| written.find_among(rows, &equal))?;
                return Ok((found, None, true));
            }
            let (rows, more) = rows(execution, *table, key, equal, keys)?;
            Ok((rows, more, false))
        })?;
        Ok(())
    }

    fn next(&mut self) -> rusqlite::Result<()> {
        self.position += 1;
        if !self.eof() {
            return Ok(());
        }
        let Some(more) = &self.more else {
            return Ok(());
        };
        let last = self.rows.get(self.position - 1).map(|entry| entry.1);
        let next = more
            .spilled
            .rows
            .rows(more.table, &more.equal, more.keys, last);
        self.rows = Selection::all(next.map_err(execution::fail)?);
        self.position = 0;
        Ok(())
    }

    fn eof(&self) -> bool {
        self.rows.get(self.position).is_none()
    }

    fn column(&self, answer: &mut Context, column: c_int) -> rusqlite::Result<()> {
        let column = usize::try_from(column).unwrap_or(usize::MAX);
        if column == WIDTH {
            return answer.set_result(self.source);
        }
        match self
            .rows
            .get(self.position)
            .and_then(|(_, row)| row.get(column))
        {
            Some(value) => answer.set_result(values::encode(value)),
            None => answer.set_result(SqliteValue(Value::Null)),
        }
    }

    /// Must return the same number for a row whichever condition found it:
    /// SQLite uses it to remove duplicates when several conditions of an OR
    /// find the same row.
    fn rowid(&self) -> rusqlite::Result<i64> {
        Ok(match self.rows.get(self.position) {
            Some((number, _)) if self.is_memory_table => number as i64,
            Some((_, row)) => encode::row_hash(row).0 as i64,
            None => -1,
        })
    }
}

fn rows(
    execution: &Arc<Execution>,
    table: TableId,
    key: &[usize],
    equal: Vec<(usize, Value)>,
    keys: Option<KeyRange>,
) -> Result<(Selection, Option<More>)> {
    let Some(overlay) = execution.overlay.as_deref() else {
        return Ok(Default::default());
    };
    if let Some(spilled) = &overlay.spilled {
        let first = spilled.rows.rows(table, &equal, keys, None)?;
        let more = More {
            spilled: spilled.clone(),
            table,
            equal,
            keys,
        };
        return Ok((Selection::all(first), Some(more)));
    }
    let rows = overlay.tables.get(&table);
    let rows = rows.map(|written| in_memory(table, written, key, &equal));
    let rows = rows.transpose()?.unwrap_or_default();
    Ok(match keys {
        Some(range) => (rows.within(key[0], range), None),
        None => (rows, None),
    })
}

/// Returns the matching rows in key order.
fn in_memory(
    table: TableId,
    written: &OverlayTable,
    key: &[usize],
    equal: &[(usize, Value)],
) -> Result<Selection> {
    let part = |position: &usize| {
        let given = equal.iter().find(|(column, _)| column == position);
        given.map(|(_, value)| value.clone())
    };
    let whole: Option<Vec<Value>> = key.iter().map(part).collect();
    Ok(match whole.filter(|key| !key.is_empty()) {
        Some(key) => {
            let found = written.rows().get(&encode::encode_key(&key));
            Selection::all(
                found
                    .and_then(|row| row.row.clone())
                    .into_iter()
                    .collect::<Vec<_>>(),
            )
        }
        None => execution::with_written(table, |written_rows| {
            written_rows.find(equal, written.rows().len(), |equal| {
                let (positions, values): (Vec<_>, Vec<_>) = equal.iter().cloned().unzip();
                let mut live = written.candidates(&positions, &values);
                let visited = live.len();
                let test = matcher(equal);
                live.retain(|candidate| candidate.row.as_ref().is_some_and(&test));
                // This is the order in which SQLite returns stored rows, and many
                // clients rely on it.
                let live = sorted(live, |a, b| compare_lists(&a.key, &b.key))?;
                Ok((
                    visited,
                    live.into_iter().filter_map(|row| row.row.clone()).collect(),
                ))
            })
        })?,
    })
}
