//! Stops a session's statements: cancellation, `statement_timeout` and the limits on memory.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use parking_lot::Mutex;
use pyql_base::error::{Error, Result, SqlState};
use pyql_base::limits::{Limits, NodeLimits, QuotaUser, Reservation};
use pyql_base::runtime::{Instant, Runtime};
use pyql_endpoint::RowStream;
use pyql_replication::cluster::DataCluster;
use pyql_transaction::error::cancelled;
use pyql_types::Row;
use tokio::sync::mpsc;
use tokio_util::sync::CancellationToken;

use crate::reply::Reply;

/// The number of batches in the channel that checks the timeout. It is small
/// so that the engine's own queue limits the rows in memory.
const BATCHES: usize = 1;

/// The cancellation and the resource limits of a session's statements.
pub struct SessionControl {
    cancel: Arc<CancelState>,
    limits: Arc<Limits>,
    runtime: Runtime,
    /// How often scripts have paused since they last let other tasks run.
    pub(crate) pauses: u8,
    /// The end of `transaction_timeout` for the last statement, which may have had no block.
    pub(crate) transaction_deadline: Option<Instant>,
    /// The end of `statement_timeout` for the COPY FROM STDIN whose rows are being received.
    copy_deadline: Option<Instant>,
}

/// Cancels the statement that a session is running or about to run, even while
/// it is being planned.
#[derive(Clone)]
pub struct Canceller(Arc<CancelState>);

#[derive(Default)]
struct CancelState {
    token: Mutex<CancellationToken>,
    /// Tells whether the client has disconnected, for work that blocks the task that would notice.
    is_client_gone: OnceLock<Box<dyn Fn() -> bool + Send + Sync>>,
    /// Whether the session has completed everything that the client sent.
    idle: AtomicBool,
}

impl SessionControl {
    pub(crate) fn new(runtime: Runtime, node: Arc<NodeLimits>, user: QuotaUser) -> SessionControl {
        let cancel = Arc::<CancelState>::default();
        let watched = cancel.clone();
        let limits = Limits::new(node, move || watched.is_unwanted()).of_user(user);
        SessionControl {
            cancel,
            limits: Arc::new(limits.of_current_client()),
            runtime,
            copy_deadline: None,
            transaction_deadline: None,
            pauses: 0,
        }
    }

    pub(crate) fn canceller(&self) -> Canceller {
        Canceller(self.cancel.clone())
    }

    /// Sets the check by which long computations detect that the client has disconnected, since
    /// the front end cannot notice it while they run.
    pub fn watch_client(&self, is_gone: impl Fn() -> bool + Send + Sync + 'static) {
        // A session has only one client.
        let _ = self.cancel.is_client_gone.set(Box::new(is_gone));
    }

    /// Resets a cancellation after the statement has ended.
    pub fn forget_cancel(&self) {
        let mut token = self.cancel.token.lock();
        if token.is_cancelled() {
            *token = CancellationToken::new();
        }
    }

    /// Records whether the front end waits for the client or has received a message.
    pub fn set_idle(&self, idle: bool) {
        if !idle {
            // A cancel request that arrived while the session was idle has no effect.
            self.forget_cancel();
        }
        self.cancel.idle.store(idle, Ordering::Release);
    }

    pub(crate) fn token(&self) -> CancellationToken {
        self.cancel.token.lock().clone()
    }

    pub(crate) fn is_cancelled(&self) -> bool {
        self.cancel.token.lock().is_cancelled()
    }

    /// Fails with 57014 if the running statement was cancelled.
    pub(crate) fn check_cancel(&self) -> Result<()> {
        check_cancel(&self.cancel.token.lock())
    }

    pub(crate) fn limits(&self) -> &Arc<Limits> {
        &self.limits
    }

    /// See [`Limits::user_key`].
    pub fn user_key(&self) -> &Arc<str> {
        self.limits.user_key()
    }

    /// Reserves memory that the session keeps between statements.
    pub fn reserve(&self, bytes: usize) -> Result<Reservation> {
        let mut reservation = Reservation::new(&self.limits);
        reservation.resize(bytes).map(|()| reservation)
    }

    /// Runs `work` under a timeout of its own, unless a running statement has one already.
    pub(crate) fn with_timeout<T>(
        &self,
        timeout: Option<Duration>,
        work: impl FnOnce(&Arc<Limits>) -> T,
    ) -> T {
        let timeout = match timeout {
            Some(timeout) if !self.limits.has_deadline() => timeout,
            _ => return work(&self.limits),
        };
        self.limits.set_deadline(Some(self.runtime.now() + timeout));
        let done = work(&self.limits);
        self.limits.set_deadline(None);
        done
    }

    /// Extends a statement's deadline to the rows that are still to be sent or received.
    /// `timed_out` says that the deadline has already cancelled the statement.
    pub(crate) fn limit_reply(
        &mut self,
        cluster: &DataCluster,
        reply: Result<Reply>,
        deadline: Instant,
        timed_out: bool,
    ) -> Result<Reply> {
        let mut reply = reply.map_err(|error| timeout_error(error, timed_out))?;
        if timed_out {
            // The statement ended successfully despite the cancellation.
            self.forget_cancel();
        }
        match &mut reply {
            Reply::Rows { rows, .. } => {
                self.limit_stream(cluster, rows, deadline, timed_out);
            }
            Reply::CopyIn(_) => self.copy_deadline = Some(deadline),
            Reply::Done { .. } | Reply::Empty => {}
        }
        Ok(reply)
    }

    /// Forwards rows until the deadline. Then the client gets the error at once,
    /// and the source ends when it notices that nobody receives its rows.
    fn limit_stream(
        &self,
        cluster: &DataCluster,
        rows: &mut RowStream,
        deadline: Instant,
        timed_out: bool,
    ) {
        let RowStream::Flowing(source) = rows else {
            return;
        };
        let runtime = self.runtime.clone();
        let (sender, receiver) = mpsc::channel::<Result<Vec<Row>>>(BATCHES);
        let mut batches = std::mem::replace(source, receiver);
        cluster.tasks.spawn("statement timeout", async move {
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
    }

    /// Resets the deadline of an earlier COPY FROM STDIN.
    pub(crate) fn begin_copy(&mut self) {
        self.copy_deadline = None;
    }

    pub(crate) fn copy_deadline(&self) -> Option<Instant> {
        self.copy_deadline
    }

    /// Parses rows of a COPY FROM STDIN on a separate thread, within the statement's limits.
    pub fn read_copied<T: Send>(&self, read: impl FnOnce() -> Result<T> + Send) -> Result<T> {
        self.limits.set_deadline(self.copy_deadline);
        let read = self.limits.run_long(read);
        self.limits.set_deadline(None);
        read
    }

    /// Completes with the error for a COPY FROM STDIN that is cancelled or
    /// exceeds its timeout while its client sends nothing.
    pub fn copy_stopped(&self) -> impl Future<Output = Error> + use<> {
        let runtime = self.runtime.clone();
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
}

impl Canceller {
    /// Makes the running statement fail with `query_canceled` (57014). Does not wait for that.
    pub fn cancel(&self) {
        self.0.token.lock().cancel();
    }

    /// Completes when the running statement is cancelled.
    pub fn cancelled(&self) -> impl Future<Output = ()> + use<> {
        let token = self.0.token.lock().clone();
        token.cancelled_owned()
    }

    /// Whether there is no statement to cancel.
    pub fn is_idle(&self) -> bool {
        self.0.idle.load(Ordering::Acquire)
    }
}

impl CancelState {
    /// Whether a long computation must stop. Cancels the statement if its client has disconnected.
    fn is_unwanted(&self) -> bool {
        if self.token.lock().is_cancelled() {
            return true;
        }
        let is_gone = self.is_client_gone.get().is_some_and(|is_gone| is_gone());
        if is_gone {
            self.token.lock().cancel();
        }
        is_gone
    }
}

/// Fails with 57014 if the token was cancelled.
pub(crate) fn check_cancel(token: &CancellationToken) -> Result<()> {
    if token.is_cancelled() {
        Err(cancelled())
    } else {
        Ok(())
    }
}

/// Replaces the error of a cancelled statement if the timeout was the cause.
fn timeout_error(error: Error, timed_out: bool) -> Error {
    if timed_out && error.state() == SqlState::QUERY_CANCELED {
        let message = "canceling statement due to statement timeout";
        Error::new(SqlState::QUERY_CANCELED, message)
    } else {
        error
    }
}
