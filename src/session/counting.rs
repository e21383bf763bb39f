//! The state with which [`super::activity`] counts.

use std::sync::Arc;

use pyql_base::runtime::Instant;
use pyql_planner::Plan;
use pyql_types::id::SchemaVersion;

use super::trace::Trace;

/// What a session keeps to count its statements and transactions.
#[derive(Default)]
pub(super) struct Counting {
    /// Whether a version of the schema has the extension that counts statements.
    pub(super) is_wanted: Option<(SchemaVersion, bool)>,
    pub(super) running: Option<(Arc<Plan>, Instant)>,
    /// The running statement, if the log or traces may tell about it.
    pub(super) trace: Option<Box<Trace>>,
    /// Whether a transaction was counted during the current statement.
    pub(super) has_ended: bool,
}
