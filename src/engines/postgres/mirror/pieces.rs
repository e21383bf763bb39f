//! Commits a copy in pieces, since one transaction cannot lock thousands of tables.
//!
//! A piece ends only when it has too many locks, so a small schema is still replaced all at once. The
//! first piece removes the mirror's position, and only the last commit brings it back, so a partial copy
//! serves nothing. Each piece stores which objects exist, so that the next copy drops exactly these.

use std::sync::Arc;

use pyql_catalog::schema::Schema;
use pyql_db_server::connection::Result;
use pyql_source::engine::Queries;
use pyql_source::{mirror, state};

use super::Editor;

/// The number of locks for which the server has room. All its sessions share them.
const CAPACITY: &str = "SELECT current_setting('max_locks_per_transaction')::int8 \
    * (current_setting('max_connections')::int8 + current_setting('max_prepared_transactions')::int8)";

const HELD: &str = "SELECT count(*) FROM pg_catalog.pg_locks WHERE pid = pg_backend_pid()";

/// A piece ends when it has one in so many of the server's locks.
const CAPACITY_DIVISOR: i64 = 4;

/// The locks are counted once in as many steps as would double them, if each step took this many.
const LOCKS_PER_STEP: i64 = 32;

/// The state of a copy between two steps.
#[derive(Clone)]
pub(super) struct Pieces {
    /// The schema that the mirror's objects belong to, until a piece has stored it.
    unstored: Option<Arc<Schema>>,
    locks_max: i64,
    uncounted_steps: i64,
}

impl Editor<'_> {
    /// Allows pieces, whose objects are from now on those of this schema.
    pub(super) async fn begin_pieces(&mut self, logged: &Arc<Schema>) -> Result<()> {
        let capacity = state::number(self.connection, CAPACITY).await?;
        self.account.pieces = Some(Pieces {
            unstored: Some(logged.clone()),
            locks_max: capacity.unwrap_or(0) / CAPACITY_DIVISOR,
            uncounted_steps: 0,
        });
        Ok(())
    }

    /// Commits if this is a copy, and it has many locks. The account must be right, and no savepoint open.
    pub(super) async fn end_step(&mut self) -> Result<()> {
        let Some(pieces) = &mut self.account.pieces else {
            return Ok(());
        };
        pieces.uncounted_steps += 1;
        if pieces.uncounted_steps * LOCKS_PER_STEP < pieces.locks_max {
            return Ok(());
        }
        pieces.uncounted_steps = 0;
        if state::number(self.connection, HELD).await? < Some(pieces.locks_max) {
            return Ok(());
        }

        let syntax = self.connection.syntax();
        let schema = pieces.unstored.take();
        let unfinished = mirror::unfinished_copy(self.connection, schema.as_deref()).await?;
        let account = self.account.storing_with_due(syntax)?;
        let begin = syntax.begin_write;
        self.run(&format!("{unfinished}; {account}; COMMIT; {begin}"))
            .await?;
        self.connection.plan_for_scans().await
    }
}
