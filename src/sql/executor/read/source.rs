//! The connection and the snapshot on which a query runs.

use std::ops::ControlFlow;
use std::sync::Arc;

use pyql_base::limits::scope;
use pyql_types::id::Index;
use pyql_types::{Row, row_bytes};
use rusqlite::Connection;

use super::held::HeldSnapshot;
use super::{INLINE_BYTES, LOST, ReadFailure, is_interruption, tell};
use crate::connections::{Connections, ReadConnection, SnapshotPosition, StopCheck};
use crate::query::Failure;
use crate::slow::ComputePermit;

/// The source of a query's snapshot.
pub(super) enum SourceConnection {
    /// With the applied index that the caller knows, if a kept snapshot may be used.
    Newest(Arc<Connections>, Option<Index>),
    Held(Arc<HeldSnapshot>),
}

/// Receives the rows of a query.
type TakeRow<'a> = &'a mut dyn FnMut(Row) -> Result<ControlFlow<()>, Failure>;

impl SourceConnection {
    /// Collects the rows of a query on the calling thread. Returns `None` if it exceeds its budget or
    /// is stopped, or if the snapshot is in use. Without `ticks` there is no budget.
    pub(super) fn read_short(
        &self,
        ticks: Option<usize>,
        stop: Option<StopCheck>,
        run: impl FnOnce(&Connection, SnapshotPosition, TakeRow<'_>) -> Result<(), ReadFailure>,
    ) -> Result<Option<(SnapshotPosition, Vec<Row>)>, ReadFailure> {
        let mut rows = Vec::new();
        let mut bytes = 0;
        let mut take = |row: Row| {
            bytes += row_bytes(&row);
            if ticks.is_some() && bytes > INLINE_BYTES {
                return Err(Failure::Interrupted);
            }
            rows.push(row);
            Ok(ControlFlow::Continue(()))
        };
        let outcome = self.with(None, |connection, snapshot| {
            let _brief = ticks.map(|_| scope::enter_brief(scope::BRIEF_UNITS));
            connection.limit(ticks, stop);
            run(connection.connection(), snapshot, &mut take).map(|()| snapshot)
        });
        match outcome.transpose() {
            Ok(snapshot) => Ok(snapshot.map(|snapshot| (snapshot, rows))),
            Err(ReadFailure::Statement(error)) if is_interruption(&error) => Ok(None),
            Err(failure) => Err(failure),
        }
    }

    /// Runs `body` on the snapshot. Returns `None` if the snapshot is in use and the caller has no
    /// permit to yield while it waits, or if the result is no longer needed.
    pub(super) fn with<T>(
        &self,
        turn: Option<&Arc<ComputePermit>>,
        body: impl FnOnce(&ReadConnection, SnapshotPosition) -> Result<T, ReadFailure>,
    ) -> Option<Result<T, ReadFailure>> {
        match self {
            SourceConnection::Newest(connections, applied) => {
                let connection = match connections.borrow_with_snapshot() {
                    Ok(connection) => connection,
                    Err(failure) => return Some(Err(tell(failure))),
                };
                let opened = connection
                    .on_kept_snapshot(*applied, |snapshot| Ok(body(&connection, snapshot)));
                let outcome = opened.map_err(tell).flatten();
                if matches!(outcome, Err(ReadFailure::Database(_))) {
                    connection.discard();
                }
                Some(outcome)
            }
            SourceConnection::Held(held) => {
                let held = match turn {
                    None => held.try_lock()?,
                    Some(turn) => held.lock(turn)?,
                };
                if held.is_lost() {
                    return Some(Err(LOST));
                }
                let outcome = body(&held.connection, held.snapshot);
                held.connection.limit(None, None);
                Some(outcome)
            }
        }
    }

    /// Completes when another query of the same transaction waits for the snapshot.
    pub(super) async fn is_wanted(&self) {
        match self {
            SourceConnection::Newest(..) => std::future::pending().await,
            SourceConnection::Held(held) => held.is_wanted().await,
        }
    }
}
