//! Code that our table-valued functions share. They have columns `c0`, `c1`, …
//! in one of two numbers, and a hidden first argument that is the index of a
//! source.

#![allow(
    unsafe_code,
    reason = "rusqlite's traits for virtual tables are unsafe"
)]

use std::borrow::Cow;
use std::ffi::{CStr, CString, c_int};
use std::marker::PhantomData;

use rusqlite::types::ValueRef;
use rusqlite::vtab::{
    Context, Filters, IndexConstraintOp, IndexInfo, Module, VTab, VTabConnection, VTabCursor,
};
use rusqlite::{Connection, ffi};

use super::dialect::FunctionSource;
use super::dialect::from::{NARROW_COLUMNS, WIDE_COLUMNS};
use super::execution::Execution;
use super::memory::without_refusals;

/// The cursor of a table-valued function with `WIDTH` columns.
pub(super) trait TableFunction<const WIDTH: usize>: VTabCursor + Default + 'static {
    /// The names of the hidden columns, which follow the others.
    fn hidden_columns() -> impl Iterator<Item = String>;

    /// See [`VTab::best_index`].
    fn best_index(info: &mut IndexInfo) -> rusqlite::Result<bool>;
}

/// Registers a function as `name`, and with more columns as `name_wide`. A table would hide it,
/// so the name begins with `_pyql_`, which no table of a user does.
pub(super) fn register<Narrow, Wide>(connection: &Connection, name: &str) -> rusqlite::Result<()>
where
    Narrow: TableFunction<NARROW_COLUMNS>,
    Wide: TableFunction<WIDE_COLUMNS>,
{
    let narrow = const { &Module::<VirtualTable<Narrow, NARROW_COLUMNS>>::eponymous_only_module() };
    let wide = const { &Module::<VirtualTable<Wide, WIDE_COLUMNS>>::eponymous_only_module() };
    connection.create_module(name, narrow, None)?;
    connection.create_module(format!("{name}_wide").as_str(), wide, None)
}

/// The virtual table that implements a function for SQLite. All state is in its cursors.
#[repr(C)]
struct VirtualTable<F, const WIDTH: usize> {
    base: ffi::sqlite3_vtab,
    cursor: PhantomData<F>,
}

// SAFETY: it holds no cursor, and only SQLite uses the pointers in `base`, from one thread at a time.
unsafe impl<F, const WIDTH: usize> Send for VirtualTable<F, WIDTH> {}

// SAFETY: the struct is repr(C) and begins with SQLite's struct, as the trait requires.
unsafe impl<F: TableFunction<WIDTH>, const WIDTH: usize> VTab for VirtualTable<F, WIDTH> {
    type Aux = ();
    type Cursor<'a> = GuardedCursor<F>;

    fn connect(
        _: &mut VTabConnection,
        _: Option<&()>,
        _: &str,
        _: &str,
        _: &str,
        _: &[&str],
    ) -> rusqlite::Result<(Cow<'static, CStr>, Self)> {
        let columns = (0..WIDTH).map(|position| format!("c{position}"));
        let hidden = F::hidden_columns().map(|name| format!("{name} HIDDEN"));
        let columns: Vec<String> = columns.chain(hidden).collect();
        let declaration = CString::new(format!("CREATE TABLE x({})", columns.join(",")))?;
        let table = VirtualTable {
            base: ffi::sqlite3_vtab::default(),
            cursor: PhantomData,
        };
        Ok((Cow::Owned(declaration), table))
    }

    fn best_index(&self, info: &mut IndexInfo) -> rusqlite::Result<bool> {
        without_refusals(|| F::best_index(info))
    }

    fn open(&self) -> rusqlite::Result<GuardedCursor<F>> {
        Ok(GuardedCursor(F::default()))
    }
}

/// A cursor whose arguments can always be read. SQLite may copy a text when it is first read.
#[repr(transparent)]
struct GuardedCursor<F>(F);

// SAFETY: it has the layout of the cursor in it.
unsafe impl<F: VTabCursor> VTabCursor for GuardedCursor<F> {
    fn filter(
        &mut self,
        plan: c_int,
        text: Option<&CStr>,
        call: &Filters<'_>,
    ) -> rusqlite::Result<()> {
        without_refusals(|| call.iter().for_each(drop));
        self.0.filter(plan, text, call)
    }

    fn next(&mut self) -> rusqlite::Result<()> {
        self.0.next()
    }

    fn eof(&self) -> bool {
        self.0.eof()
    }

    fn column(&self, answer: &mut Context, column: c_int) -> rusqlite::Result<()> {
        self.0.column(answer, column)
    }

    fn rowid(&self) -> rusqlite::Result<i64> {
        self.0.rowid()
    }
}

/// Asks SQLite for all arguments, which follow `width` columns, and tells it the estimated number
/// of rows. Returns `false` if it does not have their values yet.
pub(super) fn use_arguments(info: &mut IndexInfo, width: usize, rows: i64) -> bool {
    let mut arguments = Vec::new();
    for (position, constraint) in info.constraints().enumerate() {
        let column = usize::try_from(constraint.column()).ok();
        let Some(argument) = column.and_then(|column| column.checked_sub(width)) else {
            continue;
        };
        let equal = constraint.operator() == IndexConstraintOp::SQLITE_INDEX_CONSTRAINT_EQ;
        if !constraint.is_usable() || !equal {
            return false;
        }
        arguments.push((position, argument));
    }
    for (position, argument) in arguments {
        let mut usage = info.constraint_usage(position);
        usage.set_argv_index(argument as c_int + 1);
        usage.set_omit(true);
    }
    info.set_estimated_rows(rows);
    info.set_estimated_cost(rows as f64);
    true
}

/// The text that `best_index` has left for `filter`; empty if there is none.
pub(super) fn plan_text(text: Option<&CStr>) -> &str {
    text.and_then(|text| text.to_str().ok()).unwrap_or_default()
}

/// The source whose index is the first argument.
pub(super) fn source<'a>(
    execution: &'a Execution,
    number: Option<ValueRef<'_>>,
) -> Option<&'a FunctionSource> {
    let number = number?.as_i64().ok()?;
    execution
        .rendered
        .sources
        .get(usize::try_from(number).ok()?)
}
