//! The SQL functions that rendered queries call.
//!
//! There are only a few general functions, so that registering them on a
//! connection is cheap. Their first argument is an index into a list of the
//! running query.

use pyql_base::error::{Error, Result, SqlState};
use pyql_base::limits;
use pyql_expression::evaluate::{RowScope, evaluate};
use pyql_expression::query::RelationId;
use pyql_types::numeric::{PRINTED_BYTES, ShortDecimal};
use pyql_types::packed::Kind;
use pyql_types::packed::vector::{Metric, Target, Vector};
use pyql_types::{Type, Value, encode};
use pyql_vfs::read_ahead;
use rusqlite::Connection;
use rusqlite::functions::{Aggregate, Context, FunctionFlags};
use rusqlite::types::{Assign, ToSql, Value as SqlValue, ValueRef};

use super::dialect::{ARGUMENTS, ComputedExpression, FunctionSource};
use super::{execution, values};

const VOLATILE: FunctionFlags = FunctionFlags::SQLITE_UTF8.union(FunctionFlags::SQLITE_DIRECTONLY);

/// The flags of a function whose result depends only on its arguments.
pub(super) const DETERMINISTIC: FunctionFlags = VOLATILE.union(FunctionFlags::SQLITE_DETERMINISTIC);

/// Allows any number of arguments.
pub(super) const VARIADIC: i32 = -1;

/// A value that is passed to SQLite.
pub(crate) struct SqliteValue(pub(super) Value);

impl ToSql for SqliteValue {
    fn to_sql(&self, target: Assign) -> rusqlite::Result<()> {
        values::check_copy(&self.0).map_err(execution::fail)?;
        values::encode(&self.0).to_sql(target)
    }
}

/// Registers all functions on a connection.
pub(crate) fn register(connection: &Connection) -> rusqlite::Result<()> {
    connection.create_scalar_function("pyql_compute", VARIADIC, DETERMINISTIC, |call| {
        compute(call)
    })?;
    connection.create_scalar_function("pyql_compute_volatile", VARIADIC, VOLATILE, |call| {
        compute(call)
    })?;
    connection.create_scalar_function("pyql_overlaid", VARIADIC, DETERMINISTIC, |call| {
        overlaid(call)
    })?;
    connection.create_scalar_function("pyql_should_scan", 0, VOLATILE, |_| {
        Ok(read_ahead::should_scan())
    })?;
    connection.create_scalar_function("pyql_limit", 1, DETERMINISTIC, |call| {
        let state = SqlState::INVALID_ROW_COUNT_IN_LIMIT;
        row_count(call, -1, state, "LIMIT must not be negative")
    })?;
    connection.create_scalar_function("pyql_offset", 1, DETERMINISTIC, |call| {
        let state = SqlState::INVALID_ROW_COUNT_IN_OFFSET;
        row_count(call, 0, state, "OFFSET must not be negative")
    })?;
    connection.create_scalar_function("pyql_start_recursion", 1, VOLATILE, |call| {
        execution::start_recursion(number(call).map_err(execution::fail)?);
        Ok(-1_i64)
    })?;
    connection.create_scalar_function("pyql_count_recursion", 1, VOLATILE, |call| {
        execution::with(|execution| {
            let rows = execution::count_recursion(number(call)?);
            execution
                .context
                .limits
                .check_recursion(rows)
                .map(|()| true)
        })
    })?;
    connection.create_scalar_function("pyql_measure", 2, VOLATILE, |call| {
        let step = RelationId(call.get(0)?);
        let is_hashed = call.get(1)?;
        execution::with(|execution| {
            let measuring = execution.rendered.measuring.iter();
            measuring.for_each(|measuring| measuring.add_row(step, is_hashed));
            Ok(true)
        })
    })?;
    connection.create_scalar_function("pyql_distance", 4, DETERMINISTIC, |call| distance(call))?;
    register_memo(connection)?;
    connection.create_aggregate_function("pyql_single", 1, DETERMINISTIC, Single)
}

/// See [`super::memo`].
fn register_memo(connection: &Connection) -> rusqlite::Result<()> {
    connection.create_scalar_function("pyql_recall", VARIADIC, VOLATILE, |call| {
        Ok(execution::with_memo(|memo| {
            memo.set_key((0..call.len()).map(|position| call.get_raw(position)));
            memo.recall().is_some()
        }))
    })?;
    connection.create_scalar_function("pyql_recalled", 0, VOLATILE, |_| {
        Ok(execution::with_memo(|memo| memo.recall().cloned()))
    })?;
    connection.create_scalar_function("pyql_remember", VARIADIC, VOLATILE, |call| {
        let result = call.get(0)?;
        execution::with_memo(|memo| {
            memo.set_key((1..call.len()).map(|position| call.get_raw(position)));
            memo.remember(&result);
        });
        Ok(result)
    })
}

pub(super) fn number(call: &Context<'_>) -> Result<usize> {
    let number = match (!call.is_empty()).then(|| call.get_raw(0)) {
        Some(ValueRef::Integer(number)) => usize::try_from(number).ok(),
        _ => None,
    };
    number.ok_or_else(|| Error::internal("a call of ours has no number"))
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
    types
        .map(|(ty, position)| argument(call, position, ty))
        .collect()
}

pub(super) fn argument(call: &Context<'_>, position: usize, ty: &Type) -> Result<Value> {
    values::decode(stored_argument(call, position)?, ty)
}

/// Returns an argument in SQLite's representation, and charges the work of reading it.
#[inline]
pub(super) fn stored_argument<'a>(call: &'a Context<'_>, position: usize) -> Result<ValueRef<'a>> {
    if position >= call.len() {
        return Err(missing());
    }
    let stored = call.get_raw(position);
    limits::spend(match stored {
        ValueRef::Text(bytes) | ValueRef::Blob(bytes) => 8 + bytes.len(),
        _ => 8,
    })?;
    Ok(stored)
}

fn compute(call: &Context<'_>) -> rusqlite::Result<Computation> {
    execution::with(|execution| {
        let computed = execution.rendered.computed.get(number(call)?);
        let computed = computed.ok_or_else(missing)?;
        if let Some(short) = compute_short(call, computed, &execution.parameters) {
            return Ok(short);
        }
        let value = |row: &[Value]| {
            let scope = RowScope {
                relation: ARGUMENTS,
                row,
                parameters: &execution.parameters,
            };
            evaluate(&computed.expression, &scope, &execution.context)
        };
        let value = match &computed.leaves[..] {
            [one] => value(&[argument(call, 1, one)?]),
            [one, other] => value(&[argument(call, 1, one)?, argument(call, 2, other)?]),
            many => value(&arguments(call, many.iter())?),
        };
        value.map(|value| Computation::Value(SqliteValue(value)))
    })
}

fn compute_short(
    call: &Context<'_>,
    computed: &ComputedExpression,
    parameters: &[Value],
) -> Option<Computation> {
    let argument =
        |position: usize| match (position + 1 < call.len()).then(|| call.get_raw(position + 1))? {
            ValueRef::Integer(number) => Some(number.into()),
            ValueRef::Text(text) => ShortDecimal::parse(text),
            _ => None,
        };
    let number = computed.arithmetic.as_ref()?.value(&argument, parameters)?;
    if !matches!(computed.expression.ty, Type::Numeric(_)) {
        return number.to_i64().map(Computation::Integer);
    }
    let mut buffer = [0; PRINTED_BYTES];
    let length = number.print(&mut buffer)?.len();
    Some(Computation::Numeric(buffer, PRINTED_BYTES - length))
}

/// The result of `pyql_compute`.
enum Computation {
    Value(SqliteValue),
    Integer(i64),
    /// A numeric as text: a buffer, and the offset at which the text begins.
    Numeric([u8; PRINTED_BYTES], usize),
}

impl ToSql for Computation {
    fn to_sql(&self, target: Assign) -> rusqlite::Result<()> {
        match self {
            Computation::Value(value) => value.to_sql(target),
            Computation::Integer(number) => target.assign_int(*number),
            Computation::Numeric(text, start) => ValueRef::Text(&text[*start..]).to_sql(target),
        }
    }
}

/// `pyql_distance(metric, is_half, vector, target)` reads a vector in place. SQLite keeps the decoded
/// target if it is the same for all rows.
fn distance(call: &Context<'_>) -> rusqlite::Result<SqliteValue> {
    let metric =
        number(call).and_then(|number| Metric::ALL.get(number).copied().ok_or_else(missing));
    let kind = if call.get::<bool>(1)? {
        Kind::Halfvec
    } else {
        Kind::Vector
    };
    let stored = stored_argument(call, 2).map_err(execution::fail)?;
    let (Some(bytes), Some(target)) = (
        stored.as_blob_or_null()?,
        call.get_raw(3).as_blob_or_null()?,
    ) else {
        return Ok(SqliteValue(Value::Null));
    };
    let target = match call.get_aux::<Target>(3)? {
        Some(decoded) => decoded,
        None => call.set_aux(
            3,
            Target::new(Vector {
                kind,
                bytes: target,
            }),
        )?,
    };
    let distance = metric.and_then(|metric| target.distance(metric, Vector { kind, bytes }));
    Ok(SqliteValue(Value::Float(
        distance.map_err(execution::fail)?,
    )))
}

/// Whether the transaction has written the row with this key.
fn overlaid(call: &Context<'_>) -> rusqlite::Result<bool> {
    execution::with(|execution| {
        let source = execution.rendered.sources.get(number(call)?);
        let Some(FunctionSource::Overlay { table, types, key }) = source else {
            return Err(missing());
        };
        let Some(overlay) = execution.overlay.as_deref() else {
            return Ok(false);
        };
        let key = arguments(call, key.iter().map(|position| &types[*position]))?;
        if let Some(spilled) = &overlay.spilled {
            return spilled.rows.holds(*table, &key);
        }
        let Some(written) = overlay.tables.get(table) else {
            return Ok(false);
        };
        Ok(written.rows().contains_key(&encode::encode_key(&key)))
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
