//! Gives our SQL functions access to the query that calls them.
//!
//! A query runs on one thread from its first step to its last. During this
//! time, its [`Execution`] is in a thread-local variable. SQLite transports
//! only the message of an error, so the complete error of a function is stored
//! in another variable until the step has failed.

use std::cell::RefCell;
use std::sync::Arc;

use super::dialect::Rendered;
use crate::error::{Error, Result};
use crate::plan::context::Context;
use crate::types::overlay::Overlay;
use crate::types::{Row, Value};

/// One execution of a rendered query.
#[derive(Clone)]
pub struct Execution {
    pub rendered: Arc<Rendered>,
    pub parameters: Arc<[Value]>,
    pub context: Arc<Context>,
    pub overlay: Option<Arc<Overlay>>,
}

thread_local! {
    static CURRENT: RefCell<Option<Arc<Execution>>> = const { RefCell::new(None) };
    static FAILURE: RefCell<Option<Error>> = const { RefCell::new(None) };
    static GROUPS: RefCell<Option<Vec<Row>>> = const { RefCell::new(None) };
}

/// Keeps an execution as the current one of this thread until dropped.
pub(super) struct Entered(Option<Arc<Execution>>);

pub(super) fn enter(execution: Arc<Execution>) -> Entered {
    FAILURE.set(None);
    Entered(CURRENT.replace(Some(execution)))
}

impl Drop for Entered {
    fn drop(&mut self) {
        CURRENT.set(self.0.take());
        GROUPS.set(None);
    }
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

/// Stores the error and returns the one for SQLite.
pub(super) fn fail(error: Error) -> rusqlite::Error {
    let told = rusqlite::Error::UserFunctionError(error.message().into());
    FAILURE.set(Some(error));
    told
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
