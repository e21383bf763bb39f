//! `pyql_group`: an aggregate that keeps all groups of a SELECT in a hash table.
//!
//! It returns NULL, and leaves its rows for the `_pyql_rows` call whose argument it is.

use std::panic::AssertUnwindSafe;

use pyql_base::limits::scope;
use rusqlite::Connection;
use rusqlite::functions::{Aggregate, Context};
use rusqlite::types::Null;

use super::functions::{self, DETERMINISTIC, VARIADIC};
use super::group_table::Groups;
use super::{execution, parallel_scan};

pub(crate) fn register(connection: &Connection) -> rusqlite::Result<()> {
    connection.create_aggregate_function("pyql_group", VARIADIC, DETERMINISTIC, Hashing)
}

struct Hashing;

type GroupingState = AssertUnwindSafe<Groups>;

impl Aggregate<GroupingState, Null> for Hashing {
    fn init(&self, call: &mut Context<'_>) -> rusqlite::Result<GroupingState> {
        execution::with(|execution| {
            Ok(AssertUnwindSafe(Groups::new(
                execution,
                functions::number(call)?,
            )))
        })
    }

    fn step(&self, call: &mut Context<'_>, groups: &mut GroupingState) -> rusqlite::Result<()> {
        groups.0.step(call).map_err(execution::fail)
    }

    fn finalize(
        &self,
        _: &mut Context<'_>,
        groups: Option<GroupingState>,
    ) -> rusqlite::Result<Null> {
        // SQLite also calls this to clean up after a query has failed.
        scope::check().map_err(execution::fail)?;
        if !execution::has_failed() {
            let all = parallel_scan::complete(groups.map(|groups| groups.0));
            let rows = all.and_then(|groups| groups.map_or(Ok(Vec::new()), Groups::finish));
            execution::leave_groups(rows.map_err(execution::fail)?);
        }
        Ok(Null)
    }
}
