//! Code that our table-valued functions share. They have columns `c0`, `c1`, …
//! in one of two numbers, and a hidden first argument that is the index of a
//! source.

use std::borrow::Cow;
use std::ffi::{CStr, CString, c_int};

use rusqlite::Connection;
use rusqlite::types::ValueRef;
use rusqlite::vtab::{IndexConstraintOp, IndexInfo, Module, VTab};

use super::dialect::Source;
use super::execution::Execution;

/// Registers a function as `name`, and with more columns as `name_wide`. A table would hide it,
/// so the name begins with `_pyql_`, which no table of a user does.
pub(crate) fn register<Narrow: VTab<'static> + 'static, Wide: VTab<'static> + 'static>(
    connection: &Connection,
    name: &str,
) -> rusqlite::Result<()> {
    connection.create_module(
        name,
        const { &Module::<Narrow>::eponymous_only_module() },
        None,
    )?;
    connection.create_module(
        format!("{name}_wide").as_str(),
        const { &Module::<Wide>::eponymous_only_module() },
        None,
    )
}

/// The declaration of a table with `width` columns and with hidden columns for
/// the arguments.
pub(super) fn declaration(
    width: usize,
    arguments: impl Iterator<Item = String>,
) -> rusqlite::Result<Cow<'static, CStr>> {
    let columns = (0..width).map(|place| format!("c{place}"));
    let hidden = arguments.map(|name| format!("{name} HIDDEN"));
    let columns: Vec<String> = columns.chain(hidden).collect();
    let declaration = CString::new(format!("CREATE TABLE x({})", columns.join(",")));
    declaration
        .map(Cow::Owned)
        .map_err(rusqlite::Error::NulError)
}

/// Asks SQLite for all arguments, which follow `width` columns, and tells it the estimated number
/// of rows. Returns `false` if it does not have their values yet.
pub(super) fn use_arguments(info: &mut IndexInfo, width: usize, rows: i64) -> bool {
    let mut arguments = Vec::new();
    for (place, constraint) in info.constraints().enumerate() {
        let column = usize::try_from(constraint.column()).ok();
        let Some(argument) = column.and_then(|it| it.checked_sub(width)) else {
            continue;
        };
        let equal = constraint.operator() == IndexConstraintOp::SQLITE_INDEX_CONSTRAINT_EQ;
        if !constraint.is_usable() || !equal {
            return false;
        }
        arguments.push((place, argument));
    }
    for (place, argument) in arguments {
        let mut usage = info.constraint_usage(place);
        usage.set_argv_index(argument as c_int + 1);
        usage.set_omit(true);
    }
    info.set_estimated_rows(rows);
    info.set_estimated_cost(rows as f64);
    true
}

/// The source whose index is the first argument.
pub(super) fn source<'a>(
    execution: &'a Execution,
    number: Option<ValueRef<'_>>,
) -> Option<&'a Source> {
    let number = number?.as_i64().ok()?;
    execution
        .rendered
        .sources
        .get(usize::try_from(number).ok()?)
}
