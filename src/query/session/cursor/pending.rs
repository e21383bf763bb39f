//! The rows of a cursor whose calls with side effects have not run yet; see [`FetchCalls`].

use std::sync::Arc;

use pyql_base::error::Result;
use pyql_catalog::authors::Authors;
use pyql_catalog::privilege::Role;
use pyql_plan::fetch_calls::FetchCalls;
use pyql_types::{Row, Value};
use tokio_util::sync::CancellationToken;

use super::rows::CursorRows;

/// What FETCH needs to make the calls of a cursor as DECLARE would have made them.
pub(crate) struct DeferredCalls {
    pub(crate) calls: FetchCalls,
    pub(crate) parameters: Arc<[Value]>,
    pub(crate) role: Role,
    pub(crate) authors: Authors,
}

/// The calls of a cursor, and the rows for which they have not run.
pub(crate) struct PendingRows {
    pub(crate) deferred: DeferredCalls,
    pub(super) input: CursorRows,
    /// The number of the cursor. A call could close it and open another cursor of the same name.
    pub(super) cursor: u64,
    /// The number of rows that the running FETCH still needs.
    pub(super) missing: u64,
}

impl PendingRows {
    /// Returns the next rows that the running FETCH needs, or none if it has enough.
    pub(crate) async fn next_batch(&mut self, token: &CancellationToken) -> Result<Vec<Row>> {
        let count = self.missing.min(self.deferred.calls.rows_max() as u64);
        let rows = self.input.take_batch(count, token).await?;
        self.missing -= rows.len() as u64;
        Ok(rows)
    }
}

/// Whether a cursor has calls to make when it moves forward.
pub(super) enum Pending {
    Nothing,
    Rows(Box<PendingRows>),
    /// The calls are running, or one of them has failed.
    Taken,
}
