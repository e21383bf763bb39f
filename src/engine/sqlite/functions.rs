//! The SQL functions that rendered queries call.
//!
//! There are only a few general functions, so that registering them on a
//! connection is cheap. Their first argument is an index into a list of the
//! running query.

use rusqlite::Connection;
use rusqlite::functions::{Aggregate, Context, FunctionFlags};
use rusqlite::types::{ToSql, ToSqlOutput, Value as SqlValue, ValueRef};

use super::dialect::{ARGUMENTS, Source};
use super::{execution, read_ahead, values};
use crate::error::{Error, Result, SqlState};
use crate::limits;
use crate::plan::evaluate::{RowScope, evaluate};
use crate::types::{Type, Value, encode};

const VOLATILE: FunctionFlags = FunctionFlags::SQLITE_UTF8.union(FunctionFlags::SQLITE_DIRECTONLY);

/// The flags of a function whose result depends only on its arguments.
pub(super) const STEADY: FunctionFlags = VOLATILE.union(FunctionFlags::SQLITE_DETERMINISTIC);

/// Allows any number of arguments.
pub(super) const VARIADIC: i32 = -1;

/// A value that is passed to SQLite.
pub(super) struct Stored(pub(super) Value);

impl ToSql for Stored {
    fn to_sql(&self) -> rusqlite::Result<ToSqlOutput<'_>> {
        values::check_copy(&self.0).map_err(execution::fail)?;
        Ok(values::encode(&self.0))
    }
}

/// Registers all functions on a connection.
pub fn register(connection: &Connection) -> rusqlite::Result<()> {
    connection.create_scalar_function("pyql_compute", VARIADIC, STEADY, |call| compute(call))?;
    connection.create_scalar_function("pyql_compute_volatile", VARIADIC, VOLATILE, |call| {
        compute(call)
    })?;
    connection.create_scalar_function("pyql_overlaid", VARIADIC, STEADY, |call| overlaid(call))?;
    connection.create_scalar_function("pyql_should_scan", 0, VOLATILE, |_| {
        Ok(read_ahead::should_scan())
    })?;
    connection.create_scalar_function("pyql_limit", 1, STEADY, |call| {
        let state = SqlState::INVALID_ROW_COUNT_IN_LIMIT;
        row_count(call, -1, state, "LIMIT must not be negative")
    })?;
    connection.create_scalar_function("pyql_offset", 1, STEADY, |call| {
        let state = SqlState::INVALID_ROW_COUNT_IN_OFFSET;
        row_count(call, 0, state, "OFFSET must not be negative")
    })?;
    connection.create_aggregate_function("pyql_single", 1, STEADY, Single)
}

pub(super) fn number(call: &Context<'_>) -> Result<usize> {
    let number = match call.is_empty() {
        true => None,
        false => call.get::<i64>(0).ok(),
    };
    number
        .and_then(|number| usize::try_from(number).ok())
        .ok_or_else(|| Error::internal("a call of ours has no number"))
}

pub(super) fn missing() -> Error {
    Error::internal("a call of ours has a number that the query does not know")
}

/// Reads the arguments after the first, according to their types.
pub(super) fn arguments<'a>(
    call: &Context<'_>,
    types: impl Iterator<Item = &'a Type>,
) -> Result<Vec<Value>> {
    let types = types.zip(1..);
    types.map(|(ty, place)| argument(call, place, ty)).collect()
}

pub(super) fn argument(call: &Context<'_>, place: usize, ty: &Type) -> Result<Value> {
    values::decode(stored_argument(call, place)?, ty)
}

/// An argument as SQLite has it. Reading it counts as work.
#[inline]
pub(super) fn stored_argument<'a>(call: &'a Context<'_>, place: usize) -> Result<ValueRef<'a>> {
    if place >= call.len() {
        return Err(missing());
    }
    let stored = call.get_raw(place);
    limits::spend(match stored {
        ValueRef::Text(bytes) | ValueRef::Blob(bytes) => 8 + bytes.len(),
        _ => 8,
    })?;
    Ok(stored)
}

fn compute(call: &Context<'_>) -> rusqlite::Result<Stored> {
    execution::with(|execution| {
        let computed = execution.rendered.computed.get(number(call)?);
        let computed = computed.ok_or_else(missing)?;
        let row = arguments(call, computed.leaves.iter())?;
        let scope = RowScope {
            relation: ARGUMENTS,
            row: &row,
            parameters: &execution.parameters,
        };
        evaluate(&computed.expression, &scope, &execution.context).map(Stored)
    })
}

/// Whether the transaction has written the row with this key.
fn overlaid(call: &Context<'_>) -> rusqlite::Result<bool> {
    execution::with(|execution| {
        let source = execution.rendered.sources.get(number(call)?);
        let Some(Source::Overlay { table, types, key }) = source else {
            return Err(missing());
        };
        let Some(overlay) = execution.overlay.as_deref() else {
            return Ok(false);
        };
        let key = arguments(call, key.iter().map(|place| &types[*place]))?;
        if let Some(spilled) = &overlay.spilled {
            return spilled.rows.holds(*table, &key);
        }
        let Some(written) = overlay.tables.get(table) else {
            return Ok(false);
        };
        Ok(written.rows.contains_key(&encode::encode_key(&key)))
    })
}

fn row_count(
    call: &Context<'_>,
    for_null: i64,
    state: SqlState,
    message: &str,
) -> rusqlite::Result<i64> {
    match call.get::<Option<i64>>(0)? {
        None => Ok(for_null),
        Some(count) if count < 0 => Err(execution::fail(Error::new(state, message))),
        Some(count) => Ok(count),
    }
}

/// `pyql_single`: returns the value of the only row, or NULL if there is none.
struct Single;

impl Aggregate<Option<SqlValue>, SqlValue> for Single {
    fn init(&self, _: &mut Context<'_>) -> rusqlite::Result<Option<SqlValue>> {
        Ok(None)
    }

    fn step(&self, call: &mut Context<'_>, seen: &mut Option<SqlValue>) -> rusqlite::Result<()> {
        if seen.is_some() {
            return Err(execution::fail(Error::new(
                SqlState::CARDINALITY_VIOLATION,
                "more than one row returned by a subquery used as an expression",
            )));
        }
        *seen = Some(call.get(0)?);
        Ok(())
    }

    fn finalize(
        &self,
        _: &mut Context<'_>,
        seen: Option<Option<SqlValue>>,
    ) -> rusqlite::Result<SqlValue> {
        Ok(seen.flatten().unwrap_or(SqlValue::Null))
    }
}
