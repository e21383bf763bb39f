//! Which rows of a replica a query needs.

use pyql_executor::read::ReadRequest;
use pyql_planner::pushdown::{Pushdown, required_rows};
use pyql_types::id::TableId;

/// The rows that a query needs of the tables that the replica has.
pub(super) fn stored_rows(read: &ReadRequest) -> Pushdown {
    let overlay = read.overlay.as_ref();
    let is_hidden = |id: TableId| overlay.and_then(|it| it.table(id)) == Some(true);
    let mut needed = required_rows(&read.query, &read.parameters, &read.context);
    needed.rows.retain(|id, _| !is_hidden(*id));
    needed.joined.retain(|joined| !is_hidden(joined.table));
    needed
}
