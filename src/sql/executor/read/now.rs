//! Reads that complete synchronously on the calling thread.
//!
//! The query must be one that SQLite runs without calling our functions, and it
//! must end within the budget of the calling thread. After a long run, an error
//! or a snapshot that may not be shown, the caller uses [`Reader::read`], which
//! runs the query again and returns the error.

use std::sync::Arc;

use pyql_base::limits::scope;
use pyql_base::limits::scope::BRIEF_UNITS;
use pyql_expression::context::Context;
use pyql_expression::query::Query;
use pyql_types::id::Index;
use pyql_types::{Row, Value};

use super::source::SourceConnection;
use super::{INLINE_TICKS, Reader, tell};
use crate::connections::SnapshotPosition;
use crate::{optimized, query};

/// A query to be answered without waiting.
pub struct ImmediateRead<'a> {
    /// The bound query. Its address identifies it in the cache of rendered SQL.
    pub query: &'a Arc<Query>,
    /// The values of `$1` and following.
    pub parameters: &'a [Value],
    /// Creates the context for casts of parameters; few queries need one.
    pub context: &'a dyn Fn() -> Arc<Context>,
    /// The applied index of the replica that the caller knows.
    pub applied: Index,
}

impl Reader {
    /// Returns the rows of the query, if `admit` accepts their snapshot.
    pub fn read_now(
        &self,
        read: &ImmediateRead<'_>,
        admit: impl FnOnce(SnapshotPosition) -> bool,
    ) -> Option<Vec<Row>> {
        let rendered = {
            let _brief = scope::enter_brief(BRIEF_UNITS);
            self.plans.get(read.query, None).ok()?
        };
        if !rendered.is_native()
            || self.plans.is_slow(&rendered)
            || rendered.has_joins && optimized::is_forced(&(read.context)())
        {
            return None;
        }
        let source = SourceConnection::Newest(self.connections.clone(), Some(read.applied));
        let found = source.read_short(Some(INLINE_TICKS), None, |connection, _, take| {
            query::run_native(connection, &rendered, read.parameters, read.context, take)
                .map_err(tell)
        });
        let Some((snapshot, rows)) = found.ok()? else {
            // Otherwise `read` would run it on this thread again.
            if self.slow.is_some() {
                self.plans.mark_slow(&rendered);
            }
            return None;
        };
        admit(snapshot).then_some(rows)
    }
}
