//! Code that our table-valued functions share. They have columns `c0`, `c1`, …
//! in one of two numbers, and a hidden first argument that is the index of a
//! source.

use std::borrow::Cow;
use std::ffi::{CStr, CString};

use rusqlite::Connection;
use rusqlite::types::ValueRef;
use rusqlite::vtab::{Module, VTab};

use super::dialect::Source;
use super::execution::Execution;

/// Registers a function as `name`, and with more columns as `name_wide`. A table would hide it,
/// so the name begins with `_pyql_`, which no table of a user does.
pub(super) fn register<Narrow: VTab<'static> + 'static, Wide: VTab<'static> + 'static>(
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
