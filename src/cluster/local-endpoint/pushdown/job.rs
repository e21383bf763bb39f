//! One query at an agent: the checks of its snapshot, and the way of its rows to the node.
//!
//! Rows are collected in parts. So nothing has left the agent when a query with a small result
//! fails, and the node can still run it in another way.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use pyql_base::limits::NodeLimits;
use pyql_base::runtime::{Runtime, Share};
use pyql_catalog::group::Format;
use pyql_catalog::schema::Schema;
use pyql_endpoint::pushdown::codec;
use pyql_endpoint::pushdown::message::{
    QueryAccount, QueryAnswer, QueryRequest, ResultPart, UNANNOUNCED_BYTES_MAX,
};
use pyql_endpoint::{Gate, ReadLevel, ReaderUsage};
use pyql_executor::read::Admit;
use pyql_expression::context::{Context, RandomState};
use pyql_expression::query::Query;
use pyql_macros::boxed_async;
use pyql_types::id::{Index, SchemaVersion};
use pyql_types::value::estimated_bytes;
use pyql_types::{Row, row_bytes};
use tokio::sync::{Notify, mpsc};
use tokio_util::sync::CancellationToken;

use super::admission::{QueryAdmission, QueryTurn};
use crate::reads::pinned::{Pinned, PinnedSnapshots};
use crate::reads::source::SharedSnapshot;

/// The time for which a query waits for others to return their connections.
const CONNECTION_WAIT: Duration = Duration::from_secs(1);

/// The time for which the database works on a query in a short turn.
const SHORT_TURN_MAX: Duration = Duration::from_secs(1);

/// The size in bytes from which collected rows are sent.
const PART_BYTES: usize = 1 << 20;

/// The size of the encoded queries, in bytes, at which all decoded ones are forgotten.
const DECODED_BYTES_MAX: usize = 8 << 20;

/// The database of a replica, in which queries run.
#[boxed_async]
pub(crate) trait QuerySource: Send + Sync {
    /// Runs or explains a query in a snapshot that `admit` accepts, and passes the result to the
    /// job. An error is the job's last answer. Returns soon after the job was cancelled.
    async fn run(&self, job: &mut QueryJob<'_>, admit: Admit) -> Result<(), QueryAnswer>;

    /// See [`ReaderUsage::connections`].
    fn connections(&self) -> Option<[u64; 2]> {
        None
    }
}

/// What the queries of one replica share.
pub(super) struct QueryRunner {
    runtime: Runtime,
    pub(super) gate: Arc<Gate>,
    source: Box<dyn QuerySource>,
    pinned: Arc<PinnedSnapshots>,
    limits: Arc<NodeLimits>,
    admission: QueryAdmission,
    decoded: Mutex<DecodedQueries>,
}

/// Recent queries by their encodings. The executor recognises a query by its address.
#[derive(Default)]
struct DecodedQueries {
    schema: SchemaVersion,
    queries: HashMap<Vec<u8>, Arc<Query>>,
    bytes: usize,
}

/// The turn of a running query, which can become a regular turn meanwhile.
#[derive(Default)]
struct Seat {
    turn: Mutex<Option<QueryTurn>>,
    /// Notified when the database begins to work on the query.
    began: Notify,
    /// Notified when the query gives up its turn.
    left: Notify,
}

impl Seat {
    fn with(turn: Option<QueryTurn>) -> Seat {
        Seat {
            turn: Mutex::new(turn),
            ..Seat::default()
        }
    }

    fn is_short(&self) -> bool {
        matches!(*self.turn.lock(), Some(QueryTurn::Short { .. }))
    }

    fn leave(&self) {
        *self.turn.lock() = None;
        self.left.notify_one();
    }
}

/// A query that is running.
pub(crate) struct QueryJob<'a> {
    pub(crate) request: &'a QueryRequest,
    /// Cancelled when the result is no longer wanted.
    pub(crate) cancel: &'a CancellationToken,
    runner: &'a QueryRunner,
    answers: &'a mpsc::Sender<QueryAnswer>,
    seat: &'a Seat,
    /// The snapshot whose rows the query must see, unless it reads the newest.
    pinned: Option<Arc<Pinned>>,
    /// See [`ResultPart`].
    applied: Index,
    changed: Index,
    rows: Vec<Row>,
    /// The memory of `rows`.
    bytes: usize,
}

impl QueryRunner {
    pub(super) fn new(
        source: Box<dyn QuerySource>,
        gate: &Arc<Gate>,
        pinned: &Arc<PinnedSnapshots>,
        limits: Arc<NodeLimits>,
        runtime: &Runtime,
    ) -> QueryRunner {
        codec::prepare();
        QueryRunner {
            runtime: runtime.clone(),
            gate: gate.clone(),
            source,
            pinned: pinned.clone(),
            limits,
            admission: QueryAdmission::new(),
            decoded: Mutex::default(),
        }
    }

    /// Runs a query, and sends its answers up to the last one, unless it is cancelled.
    pub(super) async fn run(
        &self,
        request: &QueryRequest,
        answers: &mpsc::Sender<QueryAnswer>,
        cancel: &CancellationToken,
    ) {
        let _running = self.gate.begin_read();
        if let Err(answer) = self.run_in_turn(request, answers, cancel).await {
            // This fails only if nobody waits for it.
            let _ = cancel.run_until_cancelled(answers.send(answer)).await;
        }
    }

    async fn run_in_turn(
        &self,
        request: &QueryRequest,
        answers: &mpsc::Sender<QueryAnswer>,
        cancel: &CancellationToken,
    ) -> Result<(), QueryAnswer> {
        if !(Format::OLDEST..=Format::own()).contains(&request.format) {
            let reason = "an agent of another release";
            return Err(QueryAnswer::Refused(reason.to_owned()));
        }
        let free = self.admission.try_turn(request.account);
        if free.is_some() || request.explains {
            return self
                .run_once(request, answers, cancel, &Seat::with(free))
                .await;
        }
        if !request.may_wait {
            return Err(QueryAnswer::Busy);
        }

        // The query keeps its place in the queue during a short turn.
        let mut regular = Box::pin(self.admission.turn(request.account));
        let either = async {
            tokio::select! {
                biased;
                turn = &mut regular => turn,
                turn = self.admission.short_turn() => Some(turn),
            }
        };
        let seat = Seat::with(Some(self.queue(either, cancel).await?));
        if seat.is_short() {
            let trial = cancel.child_token();
            let run = self.run_once(request, answers, &trial, &seat);
            let (ran, place) = tokio::join!(run, self.limit_short_turn(&seat, regular, &trial));
            let Some(place) = place else { return ran };
            self.admission.count_restart();
            let turn = self.queue(place, cancel).await?;
            let seat = Seat::with(Some(turn));
            return self.run_once(request, answers, cancel, &seat).await;
        }
        self.run_once(request, answers, cancel, &seat).await
    }

    /// Lets a query go on if its regular turn comes during its short turn. If the short turn ends
    /// first, cancels the query and returns its place in the queue.
    async fn limit_short_turn<Place: Future<Output = Option<QueryTurn>> + Unpin>(
        &self,
        seat: &Seat,
        mut regular: Place,
        trial: &CancellationToken,
    ) -> Option<Place> {
        let is_over = async {
            seat.began.notified().await;
            self.runtime.sleep(SHORT_TURN_MAX).await;
        };
        tokio::select! {
            biased;
            () = seat.left.notified() => None,
            turn = &mut regular => {
                *seat.turn.lock() = turn;
                None
            }
            () = is_over => {
                trial.cancel();
                Some(regular)
            }
        }
    }

    /// Waits for a turn. The statement's timeout bounds the wait.
    async fn queue(
        &self,
        turn: impl Future<Output = Option<QueryTurn>>,
        cancel: &CancellationToken,
    ) -> Result<QueryTurn, QueryAnswer> {
        let turn = cancel.run_until_cancelled(self.admission.counted(turn));
        turn.await.flatten().ok_or_else(ended)
    }

    async fn run_once(
        &self,
        request: &QueryRequest,
        answers: &mpsc::Sender<QueryAnswer>,
        cancel: &CancellationToken,
        seat: &Seat,
    ) -> Result<(), QueryAnswer> {
        let mut job = QueryJob {
            request,
            cancel,
            runner: self,
            answers,
            seat,
            pinned: None,
            applied: Index(0),
            changed: Index(0),
            rows: Vec::new(),
            bytes: 0,
        };
        let ran = job.run().await;
        seat.leave();
        ran
    }

    pub(super) fn usage(&self) -> ReaderUsage {
        ReaderUsage {
            connections: self.source.connections(),
            ..self.admission.usage()
        }
    }
}

impl QueryJob<'_> {
    async fn run(&mut self) -> Result<(), QueryAnswer> {
        let request = self.request;
        let runner = self.runner;
        let _connection = self.count_connection().await?;
        let level = request.level;
        let incarnation = request.incarnation;
        runner.gate.enter(level, incarnation).await?;
        let gate = runner.gate.clone();
        self.pinned = request.pinned.map(|id| runner.pinned.get(id)).transpose()?;
        let is_held = self.shared_snapshot().is_some();
        let admit = gate.admit(level, incarnation, request.schema, is_held);
        let catalog = if level == ReadLevel::Strong {
            request.catalog
        } else {
            None
        };
        let admit: Admit = Arc::new(move |snapshot| {
            admit(snapshot)?;
            gate.check_catalog(catalog)
        });
        runner.source.run(self, admit).await
    }

    /// Waits until the database may go on with the query.
    async fn wait_for_turn(&mut self) -> Result<(), QueryAnswer> {
        let turn = self.runner.admission.turn(self.request.account);
        let turn = self.runner.queue(turn, self.cancel).await?;
        *self.seat.turn.lock() = Some(turn);
        Ok(())
    }

    /// Starts the time of a short turn, which does not include that for opening a connection.
    pub(crate) fn begin_work(&self) {
        self.seat.began.notify_one();
    }

    /// Waits until the account may have another connection. After [`CONNECTION_WAIT`] the query is
    /// refused, since its own session may have the cursors that keep them.
    async fn count_connection(&self) -> Result<Share<QueryAccount>, QueryAnswer> {
        let runtime = &self.runner.runtime;
        let deadline = runtime.now() + CONNECTION_WAIT;
        loop {
            match self.runner.admission.connect(self.request.account) {
                Some(share) => return Ok(share),
                None if !self.request.may_wait => return Err(QueryAnswer::Busy),
                None if runtime.now() < deadline => runtime.sleep(CONNECTION_WAIT / 100).await,
                None => return Err(QueryAnswer::Unfinished("too many open cursors".to_owned())),
            }
        }
    }

    /// Returns the query and its context, for the schema whose version the request names.
    pub(crate) fn bind(&self, schema: &Arc<Schema>) -> Result<(Arc<Query>, Context), QueryAnswer> {
        let QueryJob {
            request, runner, ..
        } = self;
        let context = request.context.restore(schema, &runner.limits, self.cancel);
        // Each run of `ORDER BY random()` needs other numbers.
        *context.random.lock() = RandomState(runner.runtime.random_u64());
        let known = runner.decoded.lock().get(schema.version, &request.query);
        if let Some(query) = known {
            return Ok((query, context));
        }
        let query = codec::decode(&request.query, schema).map_err(QueryAnswer::Refused)?;
        let query = Arc::new(query);
        let mut decoded = runner.decoded.lock();
        decoded.insert(schema.version, &request.query, &query);
        Ok((query, context))
    }

    /// Records an index that the snapshot has applied, and its last entry that may have changed the
    /// query's tables. Must be called before rows are added. A later snapshot can stand in for a
    /// pinned one only if these tables are the same in both.
    pub(crate) fn set_snapshot(
        &mut self,
        applied: Index,
        changed: Index,
    ) -> Result<(), QueryAnswer> {
        self.changed = changed;
        self.applied = self
            .pinned
            .as_ref()
            .map_or(applied, |position| position.applied);
        if self.pinned.is_some() && self.changed > self.applied {
            return Err(QueryAnswer::Unfinished(
                "changes since its snapshot".to_owned(),
            ));
        }
        Ok(())
    }

    /// Whether the query must show the snapshot of a transaction.
    pub(crate) fn is_pinned(&self) -> bool {
        self.pinned.is_some()
    }

    /// Returns the snapshot to run in; `None` for a new one.
    pub(crate) fn shared_snapshot(&self) -> Option<&SharedSnapshot> {
        self.pinned.as_ref()?.shared.as_ref()
    }

    /// Whether [`QueryJob::add`] would send a part of the result with these rows.
    pub(crate) fn would_send(&self, rows: &[Row]) -> bool {
        let bytes = rows.iter().map(|row| size_of::<Row>() + row_bytes(row));
        self.bytes + bytes.sum::<usize>() >= PART_BYTES
    }

    /// Adds rows of the result. Waits while the node has not taken earlier ones.
    pub(crate) async fn add(&mut self, rows: Vec<Row>) -> Result<(), QueryAnswer> {
        for row in rows {
            self.bytes += size_of::<Row>() + row_bytes(&row);
            self.rows.push(row);
            if self.bytes >= PART_BYTES {
                self.send_rows(false).await?;
                if self.seat.turn.lock().is_none() {
                    self.wait_for_turn().await?;
                }
            }
        }
        Ok(())
    }

    /// Sends the last rows.
    pub(crate) async fn finish(&mut self) -> Result<(), QueryAnswer> {
        self.seat.leave();
        self.send_rows(true).await
    }

    async fn send_rows(&mut self, is_last: bool) -> Result<(), QueryAnswer> {
        let is_gated = matches!(self.request.level, ReadLevel::Strong | ReadLevel::Quorum(_));
        if is_gated && !self.request.knows_stable {
            self.runner.gate.wait_for_stable(self.changed).await?;
        }
        self.bytes = 0;
        let bytes: usize = self.rows.iter().map(|row| 1 + estimated_bytes(row)).sum();
        if bytes > UNANNOUNCED_BYTES_MAX {
            self.send(QueryAnswer::Announced(bytes as u64)).await?;
        }
        let part = ResultPart {
            applied: self.applied,
            changed: self.changed,
            rows: std::mem::take(&mut self.rows),
            is_last,
        };
        self.send(QueryAnswer::Rows(part)).await
    }

    /// Queues an answer. If it must wait for the node, another query gets its turn.
    pub(crate) async fn send(&mut self, answer: QueryAnswer) -> Result<(), QueryAnswer> {
        // A query that has outlasted its short turn starts again, so it must not have answered.
        if self.cancel.is_cancelled() {
            return Err(ended());
        }
        if self.answers.capacity() == 0 || self.seat.is_short() {
            self.seat.leave();
        }
        let sent = self.cancel.run_until_cancelled(self.answers.send(answer));
        sent.await.and_then(Result::ok).ok_or_else(ended)
    }
}

impl DecodedQueries {
    fn get(&self, schema: SchemaVersion, bytes: &[u8]) -> Option<Arc<Query>> {
        if self.schema != schema {
            return None;
        }
        self.queries.get(bytes).cloned()
    }

    fn insert(&mut self, schema: SchemaVersion, bytes: &[u8], query: &Arc<Query>) {
        if self.schema != schema || self.bytes >= DECODED_BYTES_MAX {
            *self = DecodedQueries::default();
        }
        self.schema = schema;
        self.bytes += bytes.len();
        self.queries.insert(bytes.to_vec(), query.clone());
    }
}

/// The last answer of a query that was cancelled, or that the agent does not know.
pub(crate) fn ended() -> QueryAnswer {
    QueryAnswer::Failed("the query was ended".to_owned())
}
