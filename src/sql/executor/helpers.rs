//! Starts the threads that help a long query with a [parallel scan](super::parallel_scan).
//!
//! They use only CPUs that no other long query needs. A helper has a connection of its own,
//! and does nothing if a write has been committed since the query took its snapshot.

use std::sync::Arc;

use pyql_vfs::read_ahead::ReadAhead;

use super::connections::{Connections, SnapshotPosition};
use super::execution::Execution;
use super::parallel_scan::{Helped, Helping, Scan};
use super::query::{self, Failure};
use super::slow::ComputePermit;

/// The setting with the maximum number of helpers of a scan.
const HELPERS_MAX: &str = "max_parallel_workers_per_gather";

/// Lets the query of this thread have helpers, until the result is dropped.
pub(super) fn offer(
    connections: &Arc<Connections>,
    snapshot: (Option<u64>, SnapshotPosition),
    turn: &Arc<ComputePermit>,
) -> Helped {
    let connections = connections.clone();
    let own = turn.clone();
    let start = move |scan: &Arc<Scan>, execution: &Arc<Execution>, sql: &Arc<str>| {
        let allowed = execution.context.variables.get(HELPERS_MAX);
        let allowed = allowed
            .and_then(|setting| setting.parse().ok())
            .unwrap_or(usize::MAX);
        for _ in 0..own.free_processors().min(allowed) {
            let helper = Helper {
                connections: connections.clone(),
                snapshot,
                scan: scan.clone(),
                // Each call of a function changes its reference count, so threads do not share it.
                execution: Arc::new(Execution::clone(execution)),
                sql: sql.clone(),
            };
            let scan = scan.clone();
            own.run_beside(
                move || scan.is_abandoned(),
                Box::new(move |turn| helper.run(turn)),
            );
        }
    };
    Helped::begin(turn, Box::new(start))
}

struct Helper {
    connections: Arc<Connections>,
    snapshot: (Option<u64>, SnapshotPosition),
    scan: Arc<Scan>,
    execution: Arc<Execution>,
    sql: Arc<str>,
}

impl Helper {
    fn run(self, turn: &Arc<ComputePermit>) {
        let Ok(connection) = self.connections.borrow() else {
            return;
        };
        let helped = connection.on_snapshot(|snapshot| {
            if (connection.file_id, snapshot) != self.snapshot || turn.is_unwanted() {
                return Ok(());
            }
            let helping = Helping::begin(turn, &self.scan);
            let limits = &self.execution.context.limits;
            let [one, other] = [turn.clone(), turn.clone()];
            connection.limit(None, Some(Box::new(move || one.is_over())));
            let _long = limits.enter(Some(Box::new(move || other.is_over())));
            connection.cache_vectors(&self.execution, snapshot);
            let _ahead = ReadAhead::begin(limits.statement_bytes());
            match query::run_part(connection.connection(), &self.execution, &self.sql) {
                Ok(()) => helping.end(Ok(())),
                Err(Failure::Statement(error)) => helping.end(Err(error)),
                Err(failure) => return Err(failure),
            }
            Ok(())
        });
        if matches!(helped, Err(Failure::Database(_))) {
            connection.discard();
        }
    }
}
