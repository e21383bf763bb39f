//! SQL cursors.
//!
//! A cursor reads the snapshot of its DECLARE. SCROLL cursors keep the rows
//! that were fetched. WITH HOLD cursors read the remaining rows when their
//! transaction commits. The cursors of a session can keep
//! [`rows::HELD_BYTES_MAX`] together; beyond that they fail with 54000. A
//! cursor that was declared without SCROLL or NO SCROLL can move backward while
//! its fetched rows fit into [`rows::RECENT_BYTES_MAX`], and after that only
//! forward. In PostgreSQL this depends on the query's plan.

mod rows;

use std::sync::Arc;

use pyql_base::error::{Error, Result, SqlState};
use pyql_catalog::schema::Table;
use pyql_planner::Plan;
use pyql_planner::evaluation::LockedKey;
use pyql_planner::statement::Statement;
use pyql_types::Row;
use tokio_util::sync::CancellationToken;

pub(super) use rows::{Budget, CursorRows, Keep};

/// An open cursor.
pub(super) struct Cursor {
    pub(super) plan: Arc<Plan>,
    /// Its DECLARE statement, or its query if a script has opened it.
    pub(super) source: String,
    pub(super) rows: CursorRows,
    /// Where the rows have the keys of their tables, after the columns of `plan`.
    pub(super) keys: Vec<LockedKey>,
    pub(super) binary: bool,
    /// Whether it was declared with SCROLL or NO SCROLL.
    pub(super) scroll: Option<bool>,
    /// In microseconds since 2000-01-01 UTC.
    pub(super) declared_at: i64,
    /// Declared WITH HOLD: stays open after its transaction.
    pub(super) hold: bool,
    /// Whether the cursor's transaction has committed.
    pub(super) held: bool,
    /// Whether a FOR loop of a script reads it.
    pub(super) is_of_loop: bool,
    /// How many cursors the session had opened before.
    pub(super) number: u64,
    /// The number of savepoints that were open at the DECLARE.
    pub(super) depth: usize,
}

impl Cursor {
    pub(super) async fn hold(&mut self, token: &CancellationToken) -> Result<()> {
        self.rows.take_in(token).await?;
        self.held = true;
        Ok(())
    }

    /// The key of the table's row on which the cursor with this name is.
    pub(super) fn current_key(&self, name: &str, table: &Table) -> Result<Row> {
        let refused = |why: &str| {
            let message = format!("cursor \"{name}\" {why}");
            Error::new(SqlState::INVALID_CURSOR_STATE, message)
        };
        if self.held {
            return Err(refused("is held from a previous transaction"));
        }
        let locks = matches!(&self.plan.statement, Statement::Query(it) if !it.locks.is_empty());
        let mut keys = self.keys.iter().filter(|it| it.table.id == table.id);
        let key = match (keys.next(), keys.next()) {
            (Some(key), None) if key.table.key == table.key => Ok(key),
            (Some(_), Some(_)) => Err("has multiple FOR UPDATE/SHARE references to"),
            (None, _) if locks => Err("does not have a FOR UPDATE/SHARE reference to"),
            _ => Err("is not a simply updatable scan of"),
        };
        let key = key.map_err(|why| refused(&format!("{why} table \"{}\"", table.name)))?;
        let hidden = self.rows.hidden();
        let width = self.plan.columns.len();
        let values = key.places.iter().map(|at| hidden?.get(at - width).cloned());
        let values: Option<Row> = values.collect();
        values.ok_or_else(|| refused("is not positioned on a row"))
    }
}
