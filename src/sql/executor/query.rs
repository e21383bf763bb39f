//! Runs a rendered query on a connection, row by row.
//!
//! The connection must have been set up by [`prepare_connection`]. It can be to
//! a replica's file or to the system tables in memory.

#![allow(unsafe_code, reason = "rusqlite lacks `sqlite3_test_control`")]

use std::ffi::c_int;
use std::ops::ControlFlow;
use std::sync::Arc;

use pyql_base::error::{Error, Result, SqlState};
use pyql_base::limits::scope;
use pyql_expression::context::Context;
use pyql_expression::evaluate::{RowScope, evaluate};
use pyql_types::{Row, Type, Value};
use rusqlite::config::DbConfig;
use rusqlite::types::{Assign, ToSql};
use rusqlite::{Connection, ErrorCode, Statement, ffi};

use super::dialect::{ARGUMENTS, BoundParameter, Rendered};
use super::execution::{self, Execution};
use super::{
    aggregates, collations, functions, groups, hash_join, parallel_scan, rows, values, windows,
    write_set,
};

/// The number of prepared statements that are cached for each connection.
const STATEMENT_CACHE: usize = 256;

/// The reason why a query ended early.
#[derive(Debug)]
pub enum Failure {
    /// An error of the statement itself, which is the same on any replica.
    Statement(Error),
    /// The progress handler stopped the query, because it exceeded its budget
    /// or was cancelled.
    Interrupted,
    /// The database failed.
    Database(String),
}

impl Failure {
    /// Converts the error of one of our SQL functions.
    fn of_function(error: Error) -> Failure {
        if scope::is_too_long(&error) {
            Failure::Interrupted
        } else {
            Failure::Statement(error)
        }
    }
}

/// Registers the collations and functions that rendered queries need.
pub fn prepare_connection(connection: &Connection) -> rusqlite::Result<()> {
    keep_conditions(connection);
    // Otherwise SQLite prepares a statement with a range again whenever its parameters are bound.
    connection.set_db_config(DbConfig::SQLITE_DBCONFIG_ENABLE_QPSG, true)?;
    connection.set_prepared_statement_cache_capacity(STATEMENT_CACHE);
    collations::register(connection)?;
    functions::register(connection)?;
    aggregates::register(connection)?;
    groups::register(connection)?;
    hash_join::register(connection)?;
    windows::register(connection)?;
    rows::register(connection)?;
    super::temporary_table::register(connection)?;
    write_set::register(connection)
}

/// SQLite's flag of the optimization that replaces `x` with 0 in the other terms
/// of `x = 0 AND 1 / x > 1`.
const PROPAGATE_CONSTANTS: c_int = 0x8000;

/// Turns off the replacement of columns by constants. SQLite would then evaluate
/// terms that have become constant even if no row satisfies the others, and
/// they may fail.
fn keep_conditions(connection: &Connection) {
    // SAFETY: the handle lives as long as the connection, and the operation
    // takes a handle and an int.
    unsafe {
        ffi::sqlite3_test_control(
            ffi::SQLITE_TESTCTRL_OPTIMIZATIONS,
            connection.handle(),
            PROPAGATE_CONSTANTS,
        );
    }
}

/// Runs a query and passes its rows to `take` until that breaks or fails.
pub fn run(
    connection: &Connection,
    execution: &Arc<Execution>,
    take: &mut dyn FnMut(Row) -> Result<ControlFlow<()>, Failure>,
) -> Result<(), Failure> {
    let rendered = &execution.rendered;
    let entered = execution::enter(execution.clone());
    let parameters = &execution.parameters;
    let context = || execution.context.clone();
    let Some(sorting) = &rendered.sorting else {
        return run_native(connection, rendered, parameters, &context, take);
    };
    let restart = execution.context.restart_point();
    let mut has_rows = false;
    let mut held = Vec::new();
    let mut room = execution::hash_bytes(&execution.context, 1);
    let ran = run_native(connection, rendered, parameters, &context, &mut |row| {
        if rendered.holds_rows {
            let too_large = || {
                Failure::Statement(Error::new(
                    execution::HASH_TOO_LARGE,
                    "the result is too large to be held",
                ))
            };
            room = room
                .checked_sub(pyql_types::row_bytes(&row))
                .ok_or_else(too_large)?;
            held.push(row);
            return Ok(ControlFlow::Continue(()));
        }
        has_rows = true;
        take(row)
    });
    drop(entered);
    parallel_scan::abandon();
    match ran {
        Err(Failure::Statement(error)) if error.state() == execution::HASH_TOO_LARGE => {
            if has_rows {
                let error = Error::new(SqlState::OUT_OF_MEMORY, error.message());
                return Err(Failure::Statement(error));
            }
            drop(held);
            restart();
            run(connection, &execution.of_form(sorting), take)
        }
        Ok(()) => {
            for row in held {
                if take(row)?.is_break() {
                    break;
                }
            }
            Ok(())
        }
        ran => ran,
    }
}

/// Runs a part of a query that is a statement of its own, and whose result does not matter.
pub(super) fn run_part(
    connection: &Connection,
    execution: &Arc<Execution>,
    sql: &str,
) -> Result<(), Failure> {
    let _entered = execution::enter(execution.clone());
    let prepared = scope::counting_allocations(|| connection.prepare_cached(sql));
    let mut statement = prepared.map_err(refused)?;
    let context = || execution.context.clone();
    bind(
        &mut statement,
        &execution.rendered,
        &execution.parameters,
        &context,
    )?;
    statement.raw_query().next().map_err(failed)?;
    scope::check().map_err(Failure::of_function)
}

/// Runs a query that calls none of our functions, or whose execution is already
/// the current one. `context` is called only if values have to be computed
/// before the query.
pub(super) fn run_native(
    connection: &Connection,
    rendered: &Rendered,
    parameters: &[Value],
    context: &dyn Fn() -> Arc<Context>,
    take: &mut dyn FnMut(Row) -> Result<ControlFlow<()>, Failure>,
) -> Result<(), Failure> {
    let prepare = || connection.prepare_cached(&rendered.sql);
    let mut statement = scope::counting_allocations(prepare).map_err(refused)?;
    bind(&mut statement, rendered, parameters, context)?;
    let mut rows = statement.raw_query();
    while let Some(stored) = rows.next().map_err(failed)? {
        let row = scope::make_row(|| read_row(stored, &rendered.columns))?;
        // A function may have returned a wrong value because it was
        // interrupted.
        scope::check().map_err(Failure::of_function)?;
        if take(row)?.is_break() {
            break;
        }
    }
    scope::check().map_err(Failure::of_function)
}

/// Returns all rows of a query. Only for queries with few rows.
pub fn collect(connection: &Connection, execution: &Arc<Execution>) -> Result<Vec<Row>, Failure> {
    let mut rows = Vec::new();
    run(connection, execution, &mut |row| {
        rows.push(row);
        Ok(ControlFlow::Continue(()))
    })?;
    Ok(rows)
}

fn read_row(stored: &rusqlite::Row<'_>, columns: &[Type]) -> Result<Row, Failure> {
    let mut row = Vec::with_capacity(columns.len());
    for (position, ty) in columns.iter().enumerate() {
        let value = stored.get_ref(position).map_err(failed)?;
        values::check_decoded(&value, ty).map_err(Failure::of_function)?;
        row.push(values::decode(value, ty).map_err(|e| Failure::Database(e.message().to_owned()))?);
    }
    Ok(row)
}

/// A borrowed value that is passed to SQLite.
struct BorrowedValue<'a>(&'a Value);

impl ToSql for BorrowedValue<'_> {
    fn to_sql(&self, target: Assign) -> rusqlite::Result<()> {
        values::check_copy(self.0).map_err(execution::fail)?;
        values::encode(self.0).to_sql(target)
    }
}

fn bind(
    statement: &mut Statement<'_>,
    rendered: &Rendered,
    parameters: &[Value],
    context: &dyn Fn() -> Arc<Context>,
) -> Result<(), Failure> {
    for (position, binding) in rendered.bindings.iter().enumerate() {
        // The last parameters may not occur in the SQL text.
        if position >= statement.parameter_count() {
            break;
        }
        let bound = match binding {
            BoundParameter::Constant(value) => {
                statement.raw_bind_parameter(position + 1, BorrowedValue(value))
            }
            BoundParameter::Parameter(index) => match parameters.get(*index) {
                Some(value) => statement.raw_bind_parameter(position + 1, BorrowedValue(value)),
                None => return Err(Failure::Statement(no_parameter(*index))),
            },
            BoundParameter::Computed(expression) => {
                let scope = RowScope {
                    relation: ARGUMENTS,
                    row: &[],
                    parameters,
                };
                let value = evaluate(expression, &scope, &context());
                let value = value.map_err(Failure::of_function)?;
                statement.raw_bind_parameter(position + 1, BorrowedValue(&value))
            }
        };
        bound.map_err(failed)?;
    }
    Ok(())
}

fn no_parameter(index: usize) -> Error {
    Error::new(
        SqlState::UNDEFINED_PARAMETER,
        format!("there is no parameter ${}", index + 1),
    )
}

/// Converts the error of a step of a query.
///
/// SQLite has one code for most errors in SQL. This function and `refused` are the only places
/// of the executor that tell them apart by their text.
fn failed(error: rusqlite::Error) -> Failure {
    let own = execution::take_failure();
    if let Some(own) = scope::check().err().or(own) {
        return Failure::of_function(own);
    }
    let rusqlite::Error::SqliteFailure(code, message) = &error else {
        return Failure::Database(error.to_string());
    };
    match (code.code, message.as_deref()) {
        (ErrorCode::OperationInterrupted, _) => Failure::Interrupted,
        (ErrorCode::DatabaseCorrupt, _) => Failure::Statement(damaged_page()),
        (ErrorCode::OutOfMemory, _) => {
            Failure::Statement(Error::new(SqlState::OUT_OF_MEMORY, "out of memory"))
        }
        (ErrorCode::TooBig, _) => Failure::Statement(Error::new(
            SqlState::PROGRAM_LIMIT_EXCEEDED,
            "a value is too long",
        )),
        // This is the error of SQLite's own `sum`, which is used only for
        // sum(integer).
        (ErrorCode::Unknown, Some("integer overflow")) => Failure::Statement(Error::new(
            SqlState::NUMERIC_VALUE_OUT_OF_RANGE,
            "bigint out of range",
        )),
        (ErrorCode::Unknown, Some("argument of ntile must be a positive integer")) => {
            Failure::Statement(Error::new(
                SqlState(*b"22014"),
                "argument of ntile must be greater than zero",
            ))
        }
        (ErrorCode::Unknown, Some("second argument to nth_value must be a positive integer")) => {
            Failure::Statement(Error::new(
                SqlState(*b"22016"),
                "argument of nth_value must be greater than zero",
            ))
        }
        (ErrorCode::Unknown, Some(text)) if text.starts_with("frame ") => {
            Failure::Statement(Error::new(SqlState(*b"22013"), bad_offset(text)))
        }
        (ErrorCode::Unknown, Some(text)) => Failure::Statement(Error::of_engine(
            SqlState::INTERNAL_ERROR,
            "the query could not be completed",
            text,
        )),
        _ => Failure::Database(error.to_string()),
    }
}

/// The error of a statement that needs a damaged page. Another replica may be able to answer.
pub fn damaged_page() -> Error {
    Error::new(SqlState::DATA_CORRUPTED, "a page of the database is damaged").hint(
        "The node's log names the file. Unless another replica is intact, load that file or a backup with `pyql restore`.",
    )
}

/// PostgreSQL's message for an invalid frame offset, from SQLite's.
fn bad_offset(text: &str) -> String {
    // SQLite requires a number for RANGE, and an integer for ROWS and GROUPS.
    if text.ends_with("number") {
        return "invalid preceding or following size in window function".to_owned();
    }
    let end = if text.contains("starting") {
        "starting"
    } else {
        "ending"
    };
    format!("frame {end} offset must not be negative")
}

/// A part of SQLite's message for each of its limits that the manual names, and our message.
const LIMITS: [(&str, &str); 3] = [
    ("tables in a join", JOIN_LIMIT),
    ("too many FROM clause terms", JOIN_LIMIT),
    (
        "Expression tree is too large",
        "an expression can have at most 1000 levels, with those of the expressions around its subquery",
    ),
];

const JOIN_LIMIT: &str =
    "a join can have at most 64 tables, with those of its views and subqueries";

/// Converts the error of preparing a statement, which may exceed a limit of
/// SQLite.
fn refused(error: rusqlite::Error) -> Failure {
    const TOO_MUCH: [&str; 6] = [
        "too many",
        "too large",
        "too deep",
        "overflow",
        "at most",
        "Recursion limit",
    ];
    let text = match &error {
        rusqlite::Error::SqlInputError { msg, .. } => msg,
        rusqlite::Error::SqliteFailure(code, Some(text)) if code.code == ErrorCode::Unknown => text,
        _ => return failed(error),
    };
    Failure::Statement(if text.contains("recursive") || text.contains("circular") {
        Error::unsupported("a recursive query of this form")
    } else if text.ends_with("between ?1 and ?250000") {
        let message = "a query can have at most 250,000 values";
        Error::new(SqlState::PROGRAM_LIMIT_EXCEEDED, message)
    } else if let Some((_, message)) = LIMITS.iter().find(|(sign, _)| text.contains(sign)) {
        Error::new(SqlState::STATEMENT_TOO_COMPLEX, *message)
    } else if TOO_MUCH.iter().any(|sign| text.contains(sign)) {
        Error::of_engine(
            SqlState::STATEMENT_TOO_COMPLEX,
            "statement too complex",
            text,
        )
    } else {
        // The binder has accepted the query, so it is valid, but has no form that SQLite can run.
        Error::of_engine(
            SqlState::FEATURE_NOT_SUPPORTED,
            "a query of this form is not supported",
            text,
        )
    })
}
