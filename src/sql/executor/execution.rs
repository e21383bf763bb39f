//! Gives our SQL functions access to the query that calls them.
//!
//! A query runs on one thread from its first step to its last. During this
//! time, its [`Execution`] is in a thread-local variable. SQLite cannot transport
//! our errors, so that of a function is stored in another variable until the step
//! has failed.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;

use pyql_base::error::{Error, Result, SqlState};
use pyql_base::limits::memory;
use pyql_expression::context::Context;
use pyql_types::id::TableId;
use pyql_types::overlay::Overlay;
use pyql_types::{Row, Value};
use rusqlite::ffi;

use super::dialect::{FunctionSource, Rendered};
use super::join_table::JoinTable;
use super::memo::Memo;
use super::written_rows::WrittenRows;

/// The maximum memory of a hash table, enough for some 500,000 groups or 3 million joined rows. A
/// query that exceeds it restarts without hash tables.
const HASH_BYTES_MAX: usize = 256 << 20;

/// The divisor that limits a hash table to a fraction of the statement's memory.
const PART_OF_STATEMENT: usize = 4;

/// The SQLSTATE that restarts a query without hash tables. Clients never see it.
pub(super) const HASH_TOO_LARGE: SqlState = SqlState(*b"PYQLG");

/// One execution of a rendered query.
#[derive(Clone)]
pub struct Execution {
    /// The query's SQL, and the data that its function calls refer to.
    pub rendered: Arc<Rendered>,
    /// The values of `$1` and following.
    pub parameters: Arc<[Value]>,
    /// The settings, time and limits under which expressions are evaluated.
    pub context: Arc<Context>,
    /// The uncommitted rows that the query sees on top of the stored rows.
    pub overlay: Option<Arc<Overlay>>,
}

impl Execution {
    /// Returns a copy of this execution for another rendered form of the query.
    pub(super) fn of_form(&self, rendered: &Arc<Rendered>) -> Arc<Execution> {
        self.rendered
            .measuring
            .iter()
            .for_each(|measuring| measuring.abandon());
        Arc::new(Execution {
            rendered: rendered.clone(),
            ..self.clone()
        })
    }

    /// The memory limit for a new hash table. The hash tables of joins share one allowance.
    pub(super) fn hash_memory(&self) -> HashMemory {
        let tables = self.rendered.sources.iter();
        let joins = tables
            .filter(|source| matches!(source, FunctionSource::Keys(_)))
            .count();
        HashMemory(memory::of_thread().saturating_add_unsigned(hash_bytes(&self.context, joins)))
    }
}

/// The memory for each of so many hash tables of a statement.
pub(super) fn hash_bytes(context: &Context, tables: usize) -> usize {
    (context.limits.statement_bytes() / PART_OF_STATEMENT / tables.max(1)).min(HASH_BYTES_MAX)
}

/// A limit for the memory of this thread.
pub(super) struct HashMemory(isize);

impl HashMemory {
    #[inline]
    pub(crate) fn check(&self) -> Result<()> {
        if memory::of_thread() > self.0 {
            Err(Error::new(HASH_TOO_LARGE, "a hash table is too large"))
        } else {
            Ok(())
        }
    }
}

thread_local! {
    static JOIN_TABLES: RefCell<Vec<Rc<JoinTable>>> = const { RefCell::new(Vec::new()) };
    static WRITTEN: RefCell<BTreeMap<TableId, WrittenRows>> = const { RefCell::new(BTreeMap::new()) };
    /// The number of rows of each recursive CTE since it last started.
    static RECURSIONS: RefCell<BTreeMap<usize, u64>> = const { RefCell::new(BTreeMap::new()) };
    static MEMO: RefCell<Memo> = RefCell::default();
    static CURRENT: RefCell<Option<Arc<Execution>>> = const { RefCell::new(None) };
    static FAILURE: RefCell<Option<Error>> = const { RefCell::new(None) };
    static GROUPS: RefCell<Option<Vec<Row>>> = const { RefCell::new(None) };
}

/// Keeps an execution as the current one of this thread until dropped.
pub struct ExecutionGuard {
    outer: Option<Arc<Execution>>,
    outer_tables: Vec<Rc<JoinTable>>,
    outer_written: BTreeMap<TableId, WrittenRows>,
    outer_recursions: BTreeMap<usize, u64>,
    outer_memo: Memo,
}

/// Makes an execution the current one of this thread until the guard is dropped. Calls may nest.
pub fn enter(execution: Arc<Execution>) -> ExecutionGuard {
    FAILURE.set(None);
    ExecutionGuard {
        outer: CURRENT.replace(Some(execution)),
        outer_tables: JOIN_TABLES.take(),
        outer_written: WRITTEN.take(),
        outer_recursions: RECURSIONS.take(),
        outer_memo: MEMO.take(),
    }
}

impl Drop for ExecutionGuard {
    fn drop(&mut self) {
        CURRENT.set(self.outer.take());
        JOIN_TABLES.set(std::mem::take(&mut self.outer_tables));
        WRITTEN.set(std::mem::take(&mut self.outer_written));
        RECURSIONS.set(std::mem::take(&mut self.outer_recursions));
        MEMO.set(std::mem::take(&mut self.outer_memo));
        GROUPS.set(None);
    }
}

/// Notes that the recursive CTE with this number starts from its first row.
pub(super) fn start_recursion(table: usize) {
    RECURSIONS.with_borrow_mut(|all| all.insert(table, 0));
}

/// Counts a row of a recursive CTE, and returns how many it has had.
pub(super) fn count_recursion(table: usize) -> u64 {
    RECURSIONS.with_borrow_mut(|all| {
        let rows = all.entry(table).or_default();
        *rows += 1;
        *rows
    })
}

/// Runs the body of a function. An error is stored for [`take_failure`].
pub(super) fn with<T>(body: impl FnOnce(&Arc<Execution>) -> Result<T>) -> rusqlite::Result<T> {
    let current = CURRENT.with_borrow(Clone::clone);
    let outcome = match &current {
        Some(execution) => body(execution),
        None => Err(Error::internal("a function of ours is called from outside")),
    };
    outcome.map_err(fail)
}

/// Stores the error and returns the one for SQLite. That has no message, since SQLite may be refused
/// the memory for it.
pub(super) fn fail(error: Error) -> rusqlite::Error {
    FAILURE.set(Some(error));
    rusqlite::Error::SqliteFailure(ffi::Error::new(ffi::SQLITE_ERROR), None)
}

/// The error of a function that ended the last step, if there was one.
pub(super) fn take_failure() -> Option<Error> {
    FAILURE.take()
}

pub(super) fn has_failed() -> bool {
    FAILURE.with_borrow(Option::is_some)
}

/// Stores the rows of a `pyql_group` call for the function that returns them.
pub(super) fn leave_groups(rows: Vec<Row>) {
    GROUPS.set(Some(rows));
}

pub(super) fn take_groups() -> Option<Vec<Row>> {
    GROUPS.take()
}

pub(super) fn with_written<T>(table: TableId, body: impl FnOnce(&mut WrittenRows) -> T) -> T {
    WRITTEN.with_borrow_mut(|tables| body(tables.entry(table).or_default()))
}

pub(super) fn with_memo<T>(body: impl FnOnce(&mut Memo) -> T) -> T {
    MEMO.with_borrow_mut(body)
}

/// Keeps a table until the query ends, and returns its number.
pub(super) fn keep_join_table(table: JoinTable) -> i64 {
    JOIN_TABLES.with_borrow_mut(|tables| {
        tables.push(Rc::new(table));
        tables.len() as i64 - 1
    })
}

pub(super) fn join_table(number: i64) -> Option<Rc<JoinTable>> {
    JOIN_TABLES.with_borrow(|tables| tables.get(usize::try_from(number).ok()?).cloned())
}
