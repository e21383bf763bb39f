//! Reads from one replica. Short queries run on the calling thread within a
//! budget; others run on a thread of lower priority that streams the rows.
//!
//! Every read uses one snapshot and returns its position. A query that exceeds
//! the budget starts again on a slow thread, and its first rows are discarded.
//! For some time, queries with the same text then run there immediately. Only there are they optimized.

mod held;
pub mod now;
mod source;

use std::cell::Cell;
use std::ops::ControlFlow;
use std::path::PathBuf;
use std::sync::Arc;

use pyql_base::error::{Error, Result, SqlState};
use pyql_base::limits::scope;

use pyql_base::runtime::Runtime;
use pyql_expression::context::Context;
use pyql_expression::query::Query;
use pyql_types::id::{Index, SchemaVersion, UserId};
use pyql_types::overlay::Overlay;
use pyql_types::{Row, Value, row_bytes};
use pyql_vfs::read_ahead::ReadAhead;
use rusqlite::Connection;
use tokio::sync::{mpsc, oneshot};
use tokio_util::sync::CancellationToken;

use super::connections::{Connections, ReadConnection, SnapshotPosition, StopCheck};
use super::dialect::Rendered;
use super::execution::Execution;
use super::helpers;
use super::optimized::{self, LongQuery};
use super::plans::Plans;
use super::query::{self, Failure};
use super::slow::{ComputePermit, Priority, SlowThreads, Unwanted};
use super::statistics::Samples;

pub use held::HeldId;
use held::{HeldSnapshot, HeldSnapshots};
use source::SourceConnection;

/// The number of ticks (of 1,000 steps each) that a query may run on the calling thread.
const INLINE_TICKS: usize = 3;

/// The maximum size of a result on the calling thread, in bytes.
const INLINE_BYTES: usize = 256 * 1024;

/// The maximum length of SQL text that is prepared on the calling thread, in
/// bytes: the time that SQLite needs grows faster than the number of
/// conditions.
const INLINE_SQL_BYTES: usize = 32 * 1024;

/// The number of rows in one streamed batch.
const BATCH_ROWS: usize = 256;

/// The size of one streamed batch in bytes, unless a single row is longer.
const BATCH_BYTES: usize = 64 * 1024;

/// The number of batches that are buffered for the receiver.
const BATCHES_AHEAD: usize = 4;

/// A batch of more bytes, which then has a single long row, is sent only when
/// the buffer is empty.
const LARGE_BATCH_BYTES: usize = 1 << 20;

/// The maximum size in bytes of the rows that a stream buffers to release its snapshot for another
/// query of the transaction.
const GATHERED_BYTES_MAX: usize = 64 * 1024 * 1024;

const CLOSED: ReadFailure = ReadFailure::CannotServe("the snapshot is closed");
const LOST: ReadFailure = ReadFailure::CannotServe("the snapshot is lost");

/// A query to run.
#[derive(Clone)]
pub struct ReadRequest {
    /// The bound query. Its address identifies it in the cache of rendered SQL.
    pub query: Arc<Query>,
    /// The values of `$1` and following.
    pub parameters: Arc<[Value]>,
    /// The settings, time and limits under which expressions are evaluated.
    pub context: Arc<Context>,
    /// The uncommitted rows that the query sees on top of the stored rows.
    pub overlay: Option<Arc<Overlay>>,
    /// A held snapshot to read from; `None` for the newest.
    pub snapshot: Option<HeldId>,
    /// Stops the query when it is cancelled.
    pub cancel: CancellationToken,
}

/// The reason why a read returned no rows.
#[derive(Clone, Debug, thiserror::Error)]
pub enum ReadFailure {
    /// The query itself failed, for example by a division by zero.
    #[error(transparent)]
    Statement(#[from] Error),
    /// This replica may not answer, for the given reason. Another replica may.
    #[error("the replica may not answer: {0}")]
    CannotServe(&'static str),
    /// The replica has this schema version, which does not fit the query.
    #[error("the replica has schema {0}")]
    Schema(SchemaVersion),
    /// SQLite or its file failed, with this message.
    #[error("the database failed: {0}")]
    Database(String),
}

/// Converts a failure that ends a stream after it has begun.
impl From<ReadFailure> for Error {
    fn from(failure: ReadFailure) -> Error {
        match failure {
            ReadFailure::Statement(error) => error,
            ReadFailure::Database(cause) => Error::of_engine(
                SqlState::CANNOT_CONNECT_NOW,
                "the database of the replica failed",
                cause,
            ),
            other => Error::unavailable(other.to_string()),
        }
    }
}

/// Decides whether a read may use a snapshot.
pub type Admit = Arc<dyn Fn(SnapshotPosition) -> Result<(), ReadFailure> + Send + Sync>;

/// A value that a query keeps until it has computed its first rows, or has ended.
pub type UntilRows = Arc<dyn Send + Sync>;

/// What the caller of [`Reader::read_with`] knows beyond the query.
#[derive(Default)]
pub struct ReadOptions {
    /// The replica's applied index. A short query may then use any kept snapshot that contains it.
    pub applied: Option<Index>,
    /// Whether other transactions may be waiting for the query, which then starts at normal priority.
    pub holds_locks: bool,
    /// Tells the caller when a stream has its first rows.
    pub until_rows: Option<UntilRows>,
}

/// The rows of a query.
#[derive(Debug)]
pub enum Answer {
    /// The complete result.
    Ready(Vec<Row>),
    /// Batches of rows as they are read. An error ends the stream.
    Flowing(mpsc::Receiver<Result<Vec<Row>>>),
}

/// Where slow queries run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SlowReads {
    /// On a pool of threads, so that they do not block the runtime.
    Threads,
    /// On the calling thread without a budget. This is for simulations, which
    /// have no other threads.
    Inline,
}

impl SlowReads {
    /// Chooses threads, except in the simulation, which must be deterministic.
    pub fn on(runtime: &Runtime) -> SlowReads {
        if runtime.is_simulated() {
            SlowReads::Inline
        } else {
            SlowReads::Threads
        }
    }
}

/// Reads from one replica's file.
pub struct Reader {
    connections: Arc<Connections>,
    plans: Arc<Plans>,
    samples: Arc<Samples>,
    slow: Option<SlowThreads>,
    held: HeldSnapshots,
    /// Stops running queries when the reader is dropped.
    closing: CancellationToken,
}

impl Drop for Reader {
    fn drop(&mut self) {
        self.closing.cancel();
    }
}

impl Reader {
    /// Makes the reader of a database file, without opening the file yet.
    pub fn new(path: PathBuf, slow: SlowReads) -> Reader {
        Reader {
            connections: Connections::new(path),
            plans: Plans::new(),
            samples: Arc::new(Samples::new()),
            slow: (slow == SlowReads::Threads).then(SlowThreads::new),
            held: HeldSnapshots::new(),
            closing: CancellationToken::new(),
        }
    }

    /// The connections for short reads.
    pub fn connections(&self) -> &Arc<Connections> {
        &self.connections
    }

    /// Must be called when the file was replaced. Drops all connections to the old file.
    pub fn file_changed(&self) {
        self.held.clear();
        self.samples.clear();
        self.connections.file_changed();
    }

    /// Makes the next queries sample their tables again.
    pub fn forget_samples(&self) {
        self.samples.clear();
    }

    /// Runs a query on a snapshot that `admit` accepts.
    pub async fn read(
        &self,
        request: ReadRequest,
        admit: Admit,
    ) -> Result<(SnapshotPosition, Answer), ReadFailure> {
        self.read_with(request, admit, ReadOptions::default()).await
    }

    /// Like [`Reader::read`], with options.
    pub async fn read_with(
        &self,
        request: ReadRequest,
        admit: Admit,
        options: ReadOptions,
    ) -> Result<(SnapshotPosition, Answer), ReadFailure> {
        let overlay = request.overlay.as_deref();
        let limits = &request.context.limits;
        let rendered = limits.run(|| self.plans.get(&request.query, overlay))?;
        let Some(slow) = &self.slow else {
            return self
                .read_inline(&request, &rendered, &admit, options.applied, None)?
                .ok_or_else(cancelled);
        };
        let may_be_short = rendered.sql.len() <= INLINE_SQL_BYTES
            && !self.plans.is_slow(&rendered)
            && !optimized::is_forced(&request.context)
            && optimized::measured(&request.query, &request.context).is_none();
        if may_be_short {
            let budget = Some(INLINE_TICKS);
            let restart = request.context.restart_point();
            match self.read_inline(&request, &rendered, &admit, options.applied, budget)? {
                Some(answer) => return Ok(answer),
                None if request.cancel.is_cancelled() => return Err(cancelled()),
                None => self.plans.mark_slow(&rendered),
            }
            restart();
        }
        let source = self.source(&request, None)?;
        let (rows, receiver) = mpsc::channel(BATCHES_AHEAD);
        let (opened, snapshot) = oneshot::channel();
        let stream = StreamingQuery {
            connections: self.connections.clone(),
            samples: self.samples.clone(),
            query: request.query.clone(),
            execution: execution(&request, &rendered),
            admit,
            cancel: request.cancel.clone(),
            closing: self.closing.clone(),
            opened: Some(opened),
            until_rows: Cell::new(options.until_rows),
            rows,
            gathered: Vec::new(),
            ended: false,
        };
        let user = request.context.limits.user_key();
        let unwanted = stream.unwanted();
        let job = Box::new(move |turn: &Arc<ComputePermit>| stream.run(&source, turn));
        let priority = if options.holds_locks {
            Priority::Normal
        } else {
            Priority::Low
        };
        slow.run_at(priority, user, unwanted, job)
            .map_err(|_| ReadFailure::CannotServe("too many slow queries"))?;
        // The query may wait long for its turn, but a cancelled client must not
        // wait.
        tokio::select! {
            biased;
            () = request.cancel.cancelled() => Err(cancelled()),
            snapshot = snapshot => {
                Ok((snapshot.map_err(|_| cancelled())??, Answer::Flowing(receiver)))
            }
        }
    }

    /// Returns the lines of the plan that the query would get on the newest snapshot.
    pub async fn explain(
        self: &Arc<Self>,
        runtime: &Runtime,
        request: ReadRequest,
    ) -> Result<String, ReadFailure> {
        let reader = self.clone();
        runtime.blocking(move || reader.plan_text(&request)).await
    }

    fn plan_text(&self, request: &ReadRequest) -> Result<String, ReadFailure> {
        let cancel = request.cancel.clone();
        let _long = request
            .context
            .limits
            .enter(Some(Box::new(move || cancel.is_cancelled())));
        let rendered = self.plans.get(&request.query, request.overlay.as_deref())?;
        let connection = self.connections.borrow().map_err(tell)?;
        let lines = connection.on_snapshot(|snapshot| {
            let long = LongQuery {
                query: &request.query,
                written: &execution(request, &rendered),
                connection: connection.connection(),
                applied: snapshot.applied,
                samples: &self.samples,
            };
            Ok(long.explain().join("\n"))
        });
        scope::check()?;
        lines.map_err(tell)
    }

    /// Opens a snapshot that is held until [`Reader::close_snapshot`].
    /// It counts towards the share of `user`.
    pub fn open_snapshot(
        &self,
        user: Option<UserId>,
        admit: &Admit,
    ) -> Result<(HeldId, SnapshotPosition), ReadFailure> {
        let share = self.held.shares.take(&user);
        let share = share.ok_or(ReadFailure::CannotServe("too many snapshots are held open"))?;
        let connection = self.connections.borrow().map_err(tell)?;
        let snapshot = connection.hold().map_err(tell)?;
        admit(snapshot)?;
        let held = HeldSnapshot::new(connection, snapshot, share);
        Ok((self.held.insert(Arc::new(held)), snapshot))
    }

    /// Returns another id for a held snapshot, which stays open until both are closed.
    pub fn share_snapshot(&self, id: HeldId) -> Result<HeldId, ReadFailure> {
        Ok(self.held.insert(self.held.get(id).ok_or(CLOSED)?.shared()))
    }

    /// Runs `body` on the connection of a held snapshot. Blocks while a query uses it.
    pub fn with_snapshot<T>(
        &self,
        id: HeldId,
        body: impl FnOnce(&Connection, SnapshotPosition) -> T,
    ) -> Result<T, ReadFailure> {
        let held = self.held.get(id).ok_or(CLOSED)?;
        let held = held
            .lock_unless(|| self.held.get(id).is_none())
            .ok_or(CLOSED)?;
        if held.is_lost() {
            return Err(LOST);
        }
        Ok(body(held.connection.connection(), held.snapshot))
    }

    /// Releases a held snapshot. A read that is still using it can continue to its end.
    pub fn close_snapshot(&self, id: HeldId) {
        self.held.remove(id);
    }

    fn source(
        &self,
        request: &ReadRequest,
        applied: Option<Index>,
    ) -> Result<SourceConnection, ReadFailure> {
        let Some(id) = request.snapshot else {
            return Ok(SourceConnection::Newest(self.connections.clone(), applied));
        };
        self.held.get(id).map(SourceConnection::Held).ok_or(CLOSED)
    }

    /// Returns `None` if the query exceeds its budget or is cancelled.
    fn read_inline(
        &self,
        request: &ReadRequest,
        rendered: &Arc<Rendered>,
        admit: &Admit,
        applied: Option<Index>,
        ticks: Option<usize>,
    ) -> Result<Option<(SnapshotPosition, Answer)>, ReadFailure> {
        let execution = execution(request, rendered);
        let cancel = request.cancel.clone();
        let source = self.source(request, applied)?;
        let stop: StopCheck = Box::new(move || cancel.is_cancelled());
        let read = source.read_short(ticks, Some(stop), |connection, snapshot, take| {
            admit(snapshot)?;
            query::run(connection, &execution, take).map_err(tell)
        })?;
        Ok(read.map(|(snapshot, rows)| (snapshot, Answer::Ready(rows))))
    }
}

fn execution(request: &ReadRequest, rendered: &Arc<Rendered>) -> Arc<Execution> {
    Arc::new(Execution {
        rendered: rendered.clone(),
        parameters: request.parameters.clone(),
        context: request.context.clone(),
        overlay: request.overlay.clone(),
    })
}

/// A query that runs on a slow thread and streams its rows.
struct StreamingQuery {
    connections: Arc<Connections>,
    samples: Arc<Samples>,
    query: Arc<Query>,
    execution: Arc<Execution>,
    admit: Admit,
    cancel: CancellationToken,
    closing: CancellationToken,
    opened: Option<oneshot::Sender<Result<SnapshotPosition, ReadFailure>>>,
    until_rows: Cell<Option<UntilRows>>,
    rows: mpsc::Sender<Result<Vec<Row>>>,
    /// Batches that were buffered to release the snapshot for another query.
    gathered: Vec<Vec<Row>>,
    ended: bool,
}

/// The result of sending a batch.
enum Sending {
    Sent,
    /// The batch was not sent, because another query waits for the snapshot.
    Wanted(Vec<Row>),
}

impl StreamingQuery {
    fn run(mut self, source: &SourceConnection, turn: &Arc<ComputePermit>) {
        let outcome = source.with(Some(turn), |connection, snapshot| {
            let own = turn.clone();
            connection.limit(None, Some(Box::new(move || own.is_over())));
            let own = turn.clone();
            let limits = &self.execution.context.limits;
            let _long = limits.enter(Some(Box::new(move || own.is_over())));
            let _helped = helpers::offer(&self.connections, (connection.file_id, snapshot), turn);
            (self.admit)(snapshot)?;
            if let Some(opened) = self.opened.take() {
                // If the receiver no longer exists, sending the first batch
                // will fail.
                let _ = opened.send(Ok(snapshot));
            }
            let long = LongQuery {
                query: &self.query,
                written: &self.execution,
                connection: connection.connection(),
                applied: snapshot.applied,
                samples: &self.samples,
            };
            self.gathered = long.run(|execution| {
                connection.cache_vectors(execution, snapshot);
                let _ahead = ReadAhead::begin(limits.statement_bytes());
                self.stream(connection, execution, source, turn)
            })?;
            Ok(())
        });
        match outcome {
            Some(Ok(())) => match self.send_gathered(turn) {
                Ok(()) => self.ended = true,
                Err(failure) => turn.yield_while(|| self.fail(tell(failure))),
            },
            Some(Err(failure)) => turn.yield_while(|| self.fail(failure)),
            None => {}
        }
    }

    /// Returns a check whether the query was cancelled, the reader is closing
    /// or the receiver no longer exists.
    fn unwanted(&self) -> Unwanted {
        let tokens = [self.cancel.clone(), self.closing.clone()];
        let rows = self.rows.clone();
        Box::new(move || tokens.iter().any(CancellationToken::is_cancelled) || rows.is_closed())
    }

    /// Sends the rows of the query. Returns those that it had to buffer.
    fn stream(
        &self,
        connection: &ReadConnection,
        execution: &Arc<Execution>,
        source: &SourceConnection,
        turn: &Arc<ComputePermit>,
    ) -> Result<Vec<Vec<Row>>, ReadFailure> {
        let mut gathered: Vec<Vec<Row>> = Vec::new();
        let mut batch = Vec::new();
        let mut bytes = 0;
        let mut gathered_bytes = 0;
        let mut pass = |batch: Vec<Row>, bytes: usize| {
            scope::hand_over_rows();
            self.until_rows.set(None);
            if gathered.is_empty() {
                match self.send(batch, bytes, source, turn)? {
                    Sending::Sent => return Ok(()),
                    Sending::Wanted(batch) => gathered.push(batch),
                }
            } else {
                gathered.push(batch);
            }
            gathered_bytes += bytes;
            if gathered_bytes <= GATHERED_BYTES_MAX {
                Ok(())
            } else {
                Err(Failure::Statement(too_much_left()))
            }
        };
        let mut take = |row: Row| {
            (execution.rendered.measuring.iter()).for_each(|measuring| measuring.add_result_row());
            bytes += row_bytes(&row);
            batch.push(row);
            if batch.len() >= BATCH_ROWS || bytes >= BATCH_BYTES {
                pass(std::mem::take(&mut batch), std::mem::take(&mut bytes))?;
            }
            Ok(ControlFlow::Continue(()))
        };
        query::run(connection.connection(), execution, &mut take).map_err(tell)?;
        if !batch.is_empty() {
            pass(batch, bytes).map_err(tell)?;
        }
        Ok(gathered)
    }

    /// Sends the buffered batches after the snapshot was released.
    fn send_gathered(&mut self, turn: &Arc<ComputePermit>) -> Result<(), Failure> {
        for batch in std::mem::take(&mut self.gathered) {
            turn.yield_while(|| {
                futures::executor::block_on(async {
                    tokio::select! {
                        biased;
                        () = self.closing.cancelled() => Err(Failure::Interrupted),
                        () = self.cancel.cancelled() => Err(Failure::Interrupted),
                        sent = self.rows.send(Ok(batch)) => sent.map_err(|_| Failure::Interrupted),
                    }
                })
            })?;
        }
        Ok(())
    }

    /// Waits until the batch can be sent, or another query waits for the snapshot.
    fn send(
        &self,
        batch: Vec<Row>,
        bytes: usize,
        source: &SourceConnection,
        turn: &Arc<ComputePermit>,
    ) -> Result<Sending, Failure> {
        let slots = if bytes > LARGE_BATCH_BYTES {
            BATCHES_AHEAD
        } else {
            1
        };
        let cancelled = self.cancel.is_cancelled() || self.closing.is_cancelled();
        if !cancelled
            && let Ok(mut room) = self.rows.try_reserve_many(slots)
            && let Some(permit) = room.next()
        {
            permit.send(Ok(batch));
            return Ok(Sending::Sent);
        }
        turn.yield_while(|| {
            futures::executor::block_on(async {
                tokio::select! {
                    biased;
                    () = self.closing.cancelled() => Err(Failure::Interrupted),
                    () = self.cancel.cancelled() => Err(Failure::Interrupted),
                    room = self.rows.reserve_many(slots) => {
                        let mut room = room.map_err(|_| Failure::Interrupted)?;
                        room.next().ok_or(Failure::Interrupted)?.send(Ok(batch));
                        Ok(Sending::Sent)
                    }
                    () = source.is_wanted() => Ok(Sending::Wanted(batch)),
                }
            })
        })
    }

    /// Sends an error, however long that takes. Without it, the receiver would
    /// take the end of the stream for the end of the rows.
    fn fail(&mut self, failure: ReadFailure) {
        self.ended = true;
        match self.opened.take() {
            Some(opened) => drop(opened.send(Err(failure))),
            None => drop(futures::executor::block_on(
                self.rows.send(Err(failure.into())),
            )),
        }
    }
}

/// Sends an error if the thread panics.
impl Drop for StreamingQuery {
    fn drop(&mut self) {
        if !self.ended {
            self.fail(ReadFailure::Database("a read was given up".to_owned()));
        }
    }
}

/// The failure of a query that was cancelled.
pub fn cancelled() -> ReadFailure {
    ReadFailure::Statement(interruption())
}

fn too_much_left() -> Error {
    let message = format!(
        "a result that is read in parts has more than {GATHERED_BYTES_MAX} bytes left, \
         which its transaction must take in to run another statement"
    );
    Error::new(SqlState::PROGRAM_LIMIT_EXCEEDED, message)
}

fn interruption() -> Error {
    Error::new(
        SqlState::QUERY_CANCELED,
        "canceling statement due to user request",
    )
}

fn is_interruption(error: &Error) -> bool {
    error.state() == SqlState::QUERY_CANCELED
}

fn tell(failure: Failure) -> ReadFailure {
    match failure {
        Failure::Statement(error) => ReadFailure::Statement(error),
        Failure::Interrupted => cancelled(),
        Failure::Database(message) => ReadFailure::Database(message),
    }
}

#[cfg(test)]
mod tests;
