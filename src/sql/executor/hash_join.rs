//! The build and probe sides of a hash join.
//!
//! The aggregate `pyql_hash` collects the rows of one side, and returns the number of their table.
//! The table-valued function `_pyql_hashed` takes that number and a key, and returns the rows.
//! Without a key it returns all.

#![allow(unsafe_code, reason = "rusqlite's trait for cursors is unsafe")]

use std::ffi::{CStr, c_int};
use std::rc::Rc;

use pyql_base::limits;
use pyql_base::limits::scope;
use pyql_optimizer::plan::KEYS_MAX;
use rusqlite::functions::{self, Aggregate};
use rusqlite::types::ValueRef;
use rusqlite::vtab::{Context, Filters, IndexInfo, VTabCursor};
use rusqlite::{Connection, ffi};

use super::dialect::FunctionSource;
use super::execution::{self, HashMemory};
use super::functions::{DETERMINISTIC, VARIADIC, missing, number};
use super::join_table::{JoinTable, RowNumber};
use super::table_function::{self, TableFunction};

/// The work units charged for a value, in addition to its bytes.
const VALUE_UNITS: usize = 8;

pub(crate) fn register(connection: &Connection) -> rusqlite::Result<()> {
    connection.create_aggregate_function("pyql_hash", VARIADIC, DETERMINISTIC, Collect)?;
    table_function::register::<Matches, Matches>(connection, "_pyql_hashed")
}

struct Collect;

/// The hash table, its memory limit, and a buffer for keys.
type BuildState = std::panic::AssertUnwindSafe<(JoinTable, HashMemory, Vec<u8>)>;

impl Aggregate<BuildState, Option<i64>> for Collect {
    fn init(&self, call: &mut functions::Context<'_>) -> rusqlite::Result<BuildState> {
        execution::with(|execution| {
            let Some(FunctionSource::Keys(keys)) = execution.rendered.sources.get(number(call)?)
            else {
                return Err(missing());
            };
            let width = call.len().checked_sub(1 + keys.len()).ok_or_else(missing)?;
            let table = JoinTable::new(keys.clone(), width);
            Ok(std::panic::AssertUnwindSafe((
                table,
                execution.hash_memory(),
                Vec::new(),
            )))
        })
    }

    fn step(
        &self,
        call: &mut functions::Context<'_>,
        state: &mut BuildState,
    ) -> rusqlite::Result<()> {
        let (table, memory, buffer) = &mut state.0;
        let mut units = 0;
        let values = (1..call.len())
            .map(|position| call.get_raw(position))
            .inspect(|value| {
                units += match value {
                    ValueRef::Text(bytes) | ValueRef::Blob(bytes) => VALUE_UNITS + bytes.len(),
                    _ => VALUE_UNITS,
                };
            });
        let added = memory.check().and_then(|()| table.add(values, buffer));
        added
            .and_then(|()| limits::spend(units))
            .map_err(execution::fail)
    }

    fn finalize(
        &self,
        _: &mut functions::Context<'_>,
        state: Option<BuildState>,
    ) -> rusqlite::Result<Option<i64>> {
        // SQLite also calls this to clean up after a query has failed.
        scope::check().map_err(execution::fail)?;
        Ok(state.map(|state| execution::keep_join_table(state.0.0)))
    }
}

impl<const WIDTH: usize> TableFunction<WIDTH> for Matches {
    fn hidden_columns() -> impl Iterator<Item = String> {
        (0..=KEYS_MAX).map(|position| format!("a{position}"))
    }

    fn best_index(info: &mut IndexInfo) -> rusqlite::Result<bool> {
        Ok(table_function::use_arguments(info, WIDTH, 1))
    }
}

#[repr(C)]
#[derive(Default)]
struct Matches {
    base: ffi::sqlite3_vtab_cursor,
    /// The hash table; `None` before the first probe, or if the build side is empty.
    table: Option<Rc<JoinTable>>,
    row: Option<RowNumber>,
    has_key: bool,
    buffer: Vec<u8>,
}

// SAFETY: the struct is repr(C) and begins with SQLite's struct, as the trait requires.
unsafe impl VTabCursor for Matches {
    fn filter(&mut self, _: c_int, _: Option<&CStr>, call: &Filters<'_>) -> rusqlite::Result<()> {
        let mut arguments = call.iter();
        if let (Some(ValueRef::Integer(number)), None) = (arguments.next(), &self.table) {
            let table = execution::join_table(number).ok_or_else(missing);
            self.table = Some(table.map_err(execution::fail)?);
        }
        self.has_key = call.len() > 1;
        let find = |table: &Rc<JoinTable>| {
            if self.has_key {
                table.find(arguments, &mut self.buffer)
            } else {
                Ok(table.row(0))
            }
        };
        self.row = self
            .table
            .as_ref()
            .map_or(Ok(None), find)
            .map_err(execution::fail)?;
        Ok(())
    }

    fn next(&mut self) -> rusqlite::Result<()> {
        let current = self.table.as_ref().zip(self.row);
        self.row = current.and_then(|(table, row)| {
            if self.has_key {
                table.after(row)
            } else {
                table.row(row + 1)
            }
        });
        Ok(())
    }

    fn eof(&self) -> bool {
        self.row.is_none()
    }

    fn column(&self, answer: &mut Context, column: c_int) -> rusqlite::Result<()> {
        let value = match (&self.table, self.row, usize::try_from(column)) {
            (Some(table), Some(row), Ok(column)) => table.value(row, column),
            _ => ValueRef::Null,
        };
        answer.set_result(value)
    }

    fn rowid(&self) -> rusqlite::Result<i64> {
        Ok(self.row.map_or(-1, i64::from))
    }
}
