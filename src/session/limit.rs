//! `statement_timeout`: cancels a statement, including the stream of its rows,
//! when its time is over.

use std::sync::Arc;
use std::time::Duration;

use pyql_base::error::{Error, Result, SqlState};
use pyql_base::runtime::Instant;
use pyql_endpoint::RowStream;
use pyql_leader::refused::cancelled;
use pyql_planner::Plan;
use pyql_types::{Row, Value};
use tokio::sync::mpsc;

use super::Session;
use super::reply::Reply;

/// The number of batches in the channel that checks the time limit. It is small
/// so that the engine's own queue limits the rows in memory.
const BATCHES: usize = 1;

impl Session {
    /// Runs a plan and cancels it after the time limit.
    pub(super) async fn execute_within(
        &mut self,
        limit: Duration,
        plan: &Arc<Plan>,
        parameters: Arc<[Value]>,
    ) -> Result<Reply> {
        let runtime = self.dispatch.runtime().clone();
        let token = self.token();
        let deadline = runtime.now() + limit;
        let mut timed_out = false;
        // Applies to code that runs for a long time without yielding to the
        // timer below.
        self.limits.set_deadline(Some(deadline));
        let reply = {
            let running = Box::pin(self.execute_plan(plan, parameters));
            tokio::pin!(running);
            loop {
                tokio::select! {
                    biased;
                    reply = &mut running => break reply,
                    () = runtime.sleep_until(deadline), if !timed_out => {
                        timed_out = true;
                        token.cancel();
                    }
                }
            }
        };
        self.limits.set_deadline(None);
        if timed_out && reply.is_ok() {
            // The statement ended successfully despite the cancellation.
            self.forget_cancel();
        }
        match reply {
            Err(error) => Err(timeout_error(error, timed_out)),
            Ok(Reply::Rows { rows, tag }) => {
                let rows = self.flow_within(deadline, timed_out, rows);
                Ok(Reply::Rows { rows, tag })
            }
            Ok(Reply::CopyOut { copy, rows }) => {
                let rows = self.flow_within(deadline, timed_out, rows);
                Ok(Reply::CopyOut { copy, rows })
            }
            // Its rows are still to be received: see [`Session::copy_stopped`].
            Ok(Reply::CopyIn(copy)) => {
                self.copy_deadline = Some(deadline);
                Ok(Reply::CopyIn(copy))
            }
            Ok(other) => Ok(other),
        }
    }

    /// Completes with the error for a COPY FROM STDIN that is cancelled or
    /// exceeds its time limit while its client sends nothing.
    pub fn copy_stopped(&self) -> impl Future<Output = Error> + use<> {
        let runtime = self.dispatch.runtime().clone();
        let token = self.token();
        let deadline = self.copy_deadline;
        async move {
            let Some(deadline) = deadline else {
                token.cancelled().await;
                return cancelled();
            };
            tokio::select! {
                biased;
                () = token.cancelled() => cancelled(),
                () = runtime.sleep_until(deadline) => timeout_error(cancelled(), true),
            }
        }
    }

    /// Forwards rows until the deadline. Then the client gets the error at once,
    /// and the source ends when it notices that nobody receives its rows.
    /// `timed_out` says that it was already cancelled before the first row.
    fn flow_within(&self, deadline: Instant, timed_out: bool, rows: RowStream) -> RowStream {
        let RowStream::Flowing(mut batches) = rows else {
            return rows;
        };
        let runtime = self.dispatch.runtime().clone();
        let (sender, receiver) = mpsc::channel::<Result<Vec<Row>>>(BATCHES);
        self.cluster.tasks.spawn("statement timeout", async move {
            loop {
                let batch = tokio::select! {
                    biased;
                    batch = batches.recv() => batch,
                    () = runtime.sleep_until(deadline) => {
                        drop(batches);
                        let error = timeout_error(cancelled(), true);
                        // The client may have disconnected.
                        let _ = sender.send(Err(error)).await;
                        return;
                    }
                };
                let Some(batch) = batch else { return };
                let batch = batch.map_err(|error| timeout_error(error, timed_out));
                if sender.send(batch).await.is_err() {
                    return;
                }
            }
        });
        RowStream::Flowing(receiver)
    }
}

/// Replaces the error of a cancelled statement if the time limit was the cause.
fn timeout_error(error: Error, timed_out: bool) -> Error {
    if timed_out && error.state() == SqlState::QUERY_CANCELED {
        Error::new(
            SqlState::QUERY_CANCELED,
            "canceling statement due to statement timeout",
        )
    } else {
        error
    }
}
