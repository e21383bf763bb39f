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
use pyql_endpoint::{Gate, ReadLevel};
use pyql_executor::read::Admit;
use pyql_expression::context::Context;
use pyql_expression::query::Query;
use pyql_macros::boxed_async;
use pyql_types::id::{Index, SchemaVersion};
use pyql_types::value::estimated_bytes;
use pyql_types::{Row, row_bytes};
use tokio::sync::mpsc;
use tokio_util::sync::CancellationToken;

use super::admission::{QueryAdmission, QueryTurn};
use crate::reads::pinned::{Pinned, PinnedSnapshots};
use crate::reads::source::SharedSnapshot;

/// The time for which a query waits for others to return their connections.
const CONNECTION_WAIT: Duration = Duration::from_secs(1);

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

/// A query that is running.
pub(crate) struct QueryJob<'a> {
    pub(crate) request: &'a QueryRequest,
    /// Cancelled when the result is no longer wanted.
    pub(crate) cancel: &'a CancellationToken,
    runner: &'a QueryRunner,
    answers: &'a mpsc::Sender<QueryAnswer>,
    turn: Option<QueryTurn<'a>>,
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
        let mut job = QueryJob {
            request,
            cancel,
            runner: self,
            answers,
            turn: None,
            pinned: None,
            applied: Index(0),
            changed: Index(0),
            rows: Vec::new(),
            bytes: 0,
        };
        if let Err(answer) = job.run().await {
            // This fails only if nobody waits for it.
            let _ = job.send(answer).await;
        }
    }
}

impl QueryJob<'_> {
    async fn run(&mut self) -> Result<(), QueryAnswer> {
        let request = self.request;
        let runner = self.runner;
        if !(Format::OLDEST..=Format::own()).contains(&request.format) {
            let reason = "an agent of another release";
            return Err(QueryAnswer::Refused(reason.to_owned()));
        }
        if request.may_wait {
            self.wait_for_turn().await?;
        } else if !request.explains {
            let turn = runner.admission.try_turn(request.account);
            self.turn = Some(turn.ok_or(QueryAnswer::Busy)?);
        }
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

    /// Waits until the database may work on the query. The statement's timeout bounds the wait.
    async fn wait_for_turn(&mut self) -> Result<(), QueryAnswer> {
        let turn = self.runner.admission.turn(self.request.account);
        let turn = self.cancel.run_until_cancelled(turn);
        self.turn = Some(turn.await.flatten().ok_or_else(ended)?);
        Ok(())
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
                if self.turn.is_none() {
                    self.wait_for_turn().await?;
                }
            }
        }
        Ok(())
    }

    /// Sends the last rows.
    pub(crate) async fn finish(&mut self) -> Result<(), QueryAnswer> {
        self.turn = None;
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
        if self.answers.capacity() == 0 {
            self.turn = None;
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
