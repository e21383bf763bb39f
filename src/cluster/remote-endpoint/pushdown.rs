//! Sends queries to an agent or to another node, and receives their rows.
//!
//! The agent is not trusted: its values must have the types of the query's columns, and it can
//! raise only the errors that a query can have.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use pyql_base::error::{Error, Result, SqlState};
use pyql_base::limits::network::transfer_max;
use pyql_base::runtime::{Instant, KeyedLocks, TaskSet};
use pyql_catalog::EngineKind;
use pyql_catalog::group::Format;
use pyql_endpoint::message::{EndpointAnswer, EndpointRequest};
use pyql_endpoint::pushdown::codec;
use pyql_endpoint::pushdown::message::{
    KEEP_EVERY, PENDING_AFTER, QueryAccount, QueryAnswer, QueryId, QueryRequest, QueryStep,
    ResultPart, SentContext, SentError, UNANNOUNCED_BYTES_MAX,
};
use pyql_endpoint::{Fault, QueryRows, Read, ReadError, ReadLevel, RowStream, sees_overlay};
use pyql_engine::pending::PendingRows;
use pyql_executor::dialect::tables;
use pyql_executor::read::{ReadFailure, cancelled};
use pyql_expression::query::Query;
use pyql_expression::server;
use pyql_types::id::Index;
use pyql_types::{Row, row_bytes};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc};
use xxhash_rust::xxh3::xxh3_64;

use crate::calls::{ReplicaClient, TRANSIT_MAX};
use crate::rewrite::{barriers, local_tables};
use crate::transport::shortened;

/// The time for which a query is not pushed down after the agent has refused it. It is short, since the
/// reason may have been the value of a parameter or a setting.
const REFUSAL_TIME: Duration = Duration::from_secs(2);

/// The number of refusals in a row after which a query is not pushed down, so that one unusual value does
/// not affect other runs.
const REFUSALS_IN_A_ROW: u32 = 2;

/// The maximum number of queries whose refusals are remembered.
const REFUSED_MAX: usize = 1024;

/// The maximum number of one account's queries that wait for their first rows in another process.
/// Each has a network connection, so the others wait here.
const SENT_MAX: usize = 128;

/// The largest announced size that extends the timeout of a call, in bytes.
const ANNOUNCED_BYTES_MAX: u64 = 16 << 20;

/// Fewer bytes of rows come over a channel, which needs no new connection to the agent.
const CHANNEL_BYTES_MAX: u64 = 256 << 10;

/// The maximum length of a query's text in EXPLAIN, in bytes.
const TEXT_BYTES_MAX: usize = 64 << 10;

/// The classes of the errors that an agent may raise. Others, such as a conflict or a lost
/// connection, would make nodes and clients act on a transaction.
const ERROR_CLASSES: [&[u8]; 6] = [b"0A", b"21", b"22", b"42", b"53", b"54"];

/// The rows of a query, and the entry that must be stable before they are shown.
type Begun = Result<(QueryRows, Index), ReadError>;

/// The queries that a node sends to one agent.
pub(crate) struct PushdownClient {
    engine: EngineKind,
    calls: Arc<ReplicaClient>,
    /// By the hash of the encoded query.
    refusals: Mutex<HashMap<u64, Refusal>>,
    encodings: codec::Encodings,
    /// The places of [`SENT_MAX`].
    sent: KeyedLocks<QueryAccount, Semaphore>,
    tasks: TaskSet,
}

struct Refusal {
    reason: String,
    count: u32,
    at: Instant,
}

impl PushdownClient {
    pub(crate) fn new(calls: &Arc<ReplicaClient>, engine: EngineKind) -> PushdownClient {
        codec::prepare();
        PushdownClient {
            engine,
            calls: calls.clone(),
            refusals: Mutex::default(),
            encodings: codec::Encodings::default(),
            sent: KeyedLocks::default(),
            tasks: TaskSet::new(&calls.runtime),
        }
    }

    /// Runs a query at the agent. Fails with [`ReadError::NotSent`] if its rows must be fetched.
    /// Dropping the future or the stream ends the query.
    pub(crate) async fn read(&self, read: &Read) -> Begun {
        match self.begin(read).await {
            // A planner may try a condition on its statistics, which know the hidden rows.
            Err(ReadError::Statement(_)) if self.is_guarded(read) => {
                Err(ReadError::NotSent("its error there".to_owned()))
            }
            begun => begun,
        }
    }

    /// Whether the replica's optimizer knows nothing of the query's barriers.
    fn is_guarded(&self, read: &Read) -> bool {
        read.delegation.is_guarded && !self.calls.transport.has_log()
    }

    /// Fails with the reason if neither the query nor any part of it may be sent.
    pub(crate) fn check_allowed(&self, read: &Read) -> Result<(), &'static str> {
        if self.calls.transport.has_log() && !read.delegation.pushdown_only {
            Err("a replica of another node")
        } else if self.is_guarded(read) && !read.delegation.may_leave {
            Err("a system relation")
        } else {
            Ok(())
        }
    }

    /// Whether the replica is a PostgreSQL server, which takes more queries than the others.
    pub(crate) fn is_postgres(&self) -> bool {
        self.engine == EngineKind::Postgres
    }

    /// Whether several queries can run in one pinned snapshot.
    pub(crate) fn shares_snapshots(&self) -> bool {
        self.engine != EngineKind::Mysql
    }

    /// Whether all that the transaction has written to the query's stored tables can be sent.
    pub(crate) fn can_send_writes(&self, read: &Read) -> bool {
        let Some(overlay) = &read.overlay else {
            return true;
        };
        let mut written = tables(&read.query);
        written.retain(|id| overlay.table(*id) == Some(false));
        self.takes_pending_rows(read) && PendingRows::of(overlay, &written).is_ok()
    }

    fn takes_pending_rows(&self, read: &Read) -> bool {
        self.is_postgres() && read.context.schema.stored().version == read.schema
    }

    async fn begin(&self, read: &Read) -> Begun {
        let request = self.request(read).map_err(ReadError::NotSent)?;
        // Uncommitted rows may be the only reason for a refusal.
        let hash = xxh3_64(&request.query) ^ request.pending.len() as u64;
        let now = self.calls.runtime.now();
        if let Some(refusal) = self.refusals.lock().get(&hash)
            && refusal.count >= REFUSALS_IN_A_ROW
            && now.since(refusal.at) < REFUSAL_TIME
        {
            return Err(ReadError::NotSent(refusal.reason.clone()));
        }
        let _place = self.place(&request).await;
        let mut query = PushedQuery::new(&self.calls, request, &read.query);
        let mut open = OpenQuery(self, Some(query.id));
        let id = query.id;
        let answer = tokio::select! {
            biased;
            answer = query.next() => answer,
            never = keep(&self.calls, id) => match never {},
        };
        if !query.is_open {
            open.1 = None;
        }
        if let Ok(answer) = &answer {
            note_answer(
                &mut self.refusals.lock(),
                hash,
                answer,
                self.calls.runtime.now(),
            );
        }
        let part = query.rows_of(answer)?;
        open.1.take();
        let stream = if part.is_last {
            RowStream::Ready(part.rows)
        } else {
            self.stream(query, part.rows, read)
        };
        let rows = QueryRows {
            index: part.applied,
            stream,
            is_fetched: false,
        };
        Ok((rows, part.changed))
    }

    /// Waits until a query may be sent, in the order of arrival. `None` if it needs no place.
    async fn place(&self, request: &QueryRequest) -> Option<OwnedSemaphorePermit> {
        if !request.may_wait || self.calls.transport.in_process().is_some() {
            return None;
        }
        let create = || Semaphore::new(SENT_MAX);
        let places = self.sent.get_or_create(request.account, create);
        places.acquire_owned().await.ok()
    }

    /// Passes on a large result in a task, until it ends or is no longer wanted.
    fn stream(&self, mut query: PushedQuery, first: Vec<Row>, read: &Read) -> RowStream {
        let cancel = read.cancel.clone();
        let is_guarded = self.is_guarded(read);
        // One place is for rows, and one for an error.
        let (sender, receiver) = mpsc::channel(2);
        let end = StreamEnd(sender.clone().try_reserve_owned().ok());
        let calls = self.calls.clone();
        let id = query.id;
        self.tasks.spawn("pushed-down query", async move {
            end.finish(tokio::select! {
                biased;
                () = cancel.cancelled() => Err(cancelled().into()),
                () = sender.closed() => Ok(()),
                streamed = query.stream(first, &sender, is_guarded) => streamed,
                never = keep(&calls, id) => match never {},
            });
            drop(sender);
            if query.is_open {
                close(calls, id).await;
            }
        });
        RowStream::Flowing(receiver)
    }

    /// Returns the query in the language of the agent's engine, or the reason why it is not pushed down.
    pub(crate) async fn explain(&self, read: &Read) -> Result<String, String> {
        let request = QueryRequest {
            level: ReadLevel::Any,
            may_wait: false,
            explains: true,
            ..self.request(read)?
        };
        let mut query = PushedQuery::new(&self.calls, request, &read.query);
        match read.cancel.run_until_cancelled(query.next()).await {
            Some(Ok(QueryAnswer::Text(mut text))) => {
                if read.delegation.is_guarded {
                    text = without_estimates(&text);
                }
                Ok(text[..text.floor_char_boundary(TEXT_BYTES_MAX)].replace('\0', " "))
            }
            Some(Ok(QueryAnswer::Refused(reason))) => Err(shortened(&reason)),
            Some(Ok(QueryAnswer::Error(_))) => Err("an error in the query".to_owned()),
            _ => Err("a replica that cannot take it now".to_owned()),
        }
    }

    /// The rows of its own transaction that a read must see, or the reason why they cannot be sent.
    fn pending_rows(&self, read: &Read, query: &Query) -> Result<Vec<PendingRows>, &'static str> {
        match read.overlay.as_deref() {
            Some(overlay) if self.takes_pending_rows(read) => {
                PendingRows::of(overlay, &tables(query))
            }
            overlay if sees_overlay(overlay, query) => Err("rows that only this session has"),
            _ => Ok(Vec::new()),
        }
    }

    /// The form in which a query is sent, unless that is its own.
    fn rewritten(&self, read: &Read) -> Result<Option<Query>, &'static str> {
        let mut query = match &read.overlay {
            Some(overlay) if self.is_postgres() => local_tables::as_values(&read.query, overlay),
            _ => None,
        };
        if self.is_guarded(read) {
            let query = query.get_or_insert_with(|| Query::clone(&read.query));
            barriers::prepare(query, &read.parameters, &read.context, self.engine);
            if !self.is_postgres() && barriers::has_barrier(query) {
                return Err("row policies or a security barrier");
            }
        }
        Ok(query)
    }

    /// Returns the request for a read, or the reason why it is not pushed down.
    fn request(&self, read: &Read) -> Result<QueryRequest, String> {
        self.check_allowed(read)?;
        if !self.is_postgres() && server::is_needed_by(&read.query) {
            return Err("a function or a type that only PostgreSQL has".to_owned());
        }
        let is_node = self.calls.transport.has_log();
        let folds = is_node || read.context.schema.native.is_on();
        let rewritten = self.rewritten(read)?;
        Ok(QueryRequest {
            format: Format::own(),
            account: QueryAccount {
                user: xxh3_64(read.context.limits.user_key().as_bytes()),
                writes: matches!(read.level, ReadLevel::Evaluate(_)) && read.snapshot.is_none(),
            },
            incarnation: read.incarnation,
            level: read.level,
            schema: read.schema,
            pinned: read.snapshot,
            // A follower asks a node only after its own replica has confirmed its catalog.
            catalog: if is_node {
                None
            } else {
                read.delegation.catalog
            },
            knows_stable: self.calls.is_leader(),
            may_wait: !read.delegation.unless_busy,
            explains: false,
            pending: self.pending_rows(read, rewritten.as_ref().unwrap_or(&read.query))?,
            query: match &rewritten {
                Some(query) => codec::encode_in(query, &read.parameters, &read.context, folds)?,
                None => self
                    .encodings
                    .of(&read.query, &read.parameters, &read.context, folds)?,
            },
            parameters: read.parameters.clone(),
            context: SentContext {
                user: is_node.then(|| read.context.limits.user_key().clone()),
                ..SentContext::of(&read.context)
            },
        })
    }
}

/// Removes the estimates from a server's plan. They come from statistics, which know the hidden rows.
fn without_estimates(text: &str) -> String {
    let lines = text
        .lines()
        .map(|line| line.rsplit_once("  (cost=").map_or(line, |parts| parts.0));
    lines.collect::<Vec<_>>().join("\n")
}

/// Counts the refusals of a query, until it has rows.
fn note_answer(all: &mut HashMap<u64, Refusal>, hash: u64, answer: &QueryAnswer, now: Instant) {
    match answer {
        QueryAnswer::Rows(_) => drop(all.remove(&hash)),
        QueryAnswer::Refused(reason) => {
            let count = all.remove(&hash).map_or(0, |earlier| earlier.count);
            if all.len() >= REFUSED_MAX {
                all.clear();
            }
            let refusal = Refusal {
                reason: shortened(reason),
                count: count.saturating_add(1),
                at: now,
            };
            all.insert(hash, refusal);
        }
        _ => {}
    }
}

/// Keeps telling the agent that a query is wanted.
async fn keep(calls: &ReplicaClient, id: QueryId) -> ! {
    loop {
        calls.runtime.sleep(KEEP_EVERY).await;
        let keep = EndpointRequest::Query(id, QueryStep::Keep);
        Box::pin(calls.exchange(keep)).await;
    }
}

/// Ends a query at the agent. If this call is lost, the agent misses [`QueryStep::Keep`].
async fn close(calls: Arc<ReplicaClient>, id: QueryId) {
    Box::pin(calls.exchange(EndpointRequest::Query(id, QueryStep::Close))).await;
}

/// Closes a query whose caller has gone or has failed before the first rows.
struct OpenQuery<'a>(&'a PushdownClient, Option<QueryId>);

impl Drop for OpenQuery<'_> {
    fn drop(&mut self) {
        if let Some(id) = self.1
            && tokio::runtime::Handle::try_current().is_ok()
        {
            self.0
                .tasks
                .spawn("close a query", close(self.0.calls.clone(), id));
        }
    }
}

/// One query, as its node sees it.
struct PushedQuery {
    calls: Arc<ReplicaClient>,
    id: QueryId,
    /// `None` once it was sent.
    request: Option<Box<QueryRequest>>,
    query: Arc<Query>,
    /// The number of the next answer.
    number: u64,
    /// Whether the agent may still know the query.
    is_open: bool,
}

impl PushedQuery {
    fn new(calls: &Arc<ReplicaClient>, request: QueryRequest, query: &Arc<Query>) -> PushedQuery {
        PushedQuery {
            calls: calls.clone(),
            id: QueryId(calls.runtime.random_u64()),
            request: Some(Box::new(request)),
            query: query.clone(),
            number: 0,
            is_open: false,
        }
    }

    /// Passes on all rows. If the query `is_guarded`, its error loses the texts, which may quote a row.
    async fn stream(
        &mut self,
        first: Vec<Row>,
        to: &mpsc::Sender<Result<Vec<Row>>>,
        is_guarded: bool,
    ) -> Result<()> {
        let mut rows = first;
        let mut is_last = false;
        while (rows.is_empty() || to.send(Ok(rows)).await.is_ok()) && !is_last {
            let answer = self.next().await;
            let part = self.rows_of(answer).map_err(|error| match error {
                ReadError::Statement(error) if is_guarded => {
                    Error::new(error.state(), "the query has failed in an external replica").detail(
                        "The server's message is not shown, because a policy or a view hides rows.",
                    )
                }
                other => late_error(other),
            })?;
            (rows, is_last) = (part.rows, part.is_last);
        }
        Ok(())
    }

    /// Waits for the next answer that has a result, as long as the agent works on it.
    async fn next(&mut self) -> Result<QueryAnswer, Fault> {
        let mut announced = None;
        loop {
            let asked_at = self.calls.runtime.now();
            let answer = self.ask(announced).await?;
            self.is_open = !answer.is_last();
            if matches!(answer, QueryAnswer::Pending) {
                // Only an agent that answers too early is waited for.
                self.calls
                    .runtime
                    .sleep_until(asked_at + PENDING_AFTER / 2)
                    .await;
                continue;
            }
            self.number += 1;
            match answer {
                QueryAnswer::Announced(bytes) if announced.is_none() => {
                    announced = Some(bytes.min(ANNOUNCED_BYTES_MAX));
                }
                answer => return Ok(answer),
            }
        }
    }

    async fn ask(&mut self, announced: Option<u64>) -> Result<QueryAnswer, Fault> {
        let (step, sent) = match self.request.take() {
            Some(request) => {
                let bytes = request.query.len() + row_bytes(&request.parameters);
                (QueryStep::Begin(request), bytes)
            }
            None => (QueryStep::Next(self.number), 0),
        };
        self.is_open = true;
        let request = EndpointRequest::Query(self.id, step);
        let received = announced.map_or(UNANNOUNCED_BYTES_MAX, |bytes| bytes as usize);
        let limit = PENDING_AFTER + TRANSIT_MAX.get() + transfer_max(sent + received);
        let answer = match announced {
            Some(CHANNEL_BYTES_MAX..) => Box::pin(self.calls.ask_within(limit, request)).await,
            _ if sent > 2 * codec::BYTES_MAX => {
                Box::pin(self.calls.ask_within(limit, request)).await
            }
            _ => self.calls.exchange_within(limit, request).await,
        };
        match answer? {
            EndpointAnswer::Query(answer) => Ok(answer),
            _ => crate::calls::unexpected(),
        }
    }

    /// Returns the rows of an answer, if they fit the query.
    fn rows_of(&self, answer: Result<QueryAnswer, Fault>) -> Result<ResultPart, ReadError> {
        let passed_over = |cause: &str, reason| {
            tracing::debug!(replica = %self.calls.replica, cause, "no rows of a query");
            ReadError::CannotServe(reason)
        };
        let columns = &self.query.columns;
        let fits = |row: &Row| {
            let mut values = row.iter().zip(columns);
            row.len() == columns.len() && values.all(|(value, column)| value.is_of(&column.ty))
        };
        Err(match answer {
            Ok(QueryAnswer::Rows(part)) if part.rows.iter().all(fits) => return Ok(part),
            Ok(QueryAnswer::Rows(_)) => ReadError::NotSent("a value of another type".to_owned()),
            Ok(QueryAnswer::Refused(reason) | QueryAnswer::Unfinished(reason)) => {
                ReadError::NotSent(shortened(&reason))
            }
            Ok(QueryAnswer::Error(error)) => raised(&error, server::is_needed_by(&self.query)),
            Ok(QueryAnswer::Busy) => ReadError::CannotServe("it has too many queries"),
            Ok(QueryAnswer::CannotServe(cause)) => {
                passed_over(&shortened(&cause), "its agent runs no queries now")
            }
            Ok(QueryAnswer::Schema(version)) => ReadError::Schema(version),
            Ok(QueryAnswer::Failed(cause)) => ReadError::Failed(shortened(&cause)),
            Ok(QueryAnswer::Pending | QueryAnswer::Announced(_) | QueryAnswer::Text(_)) => {
                ReadError::Failed("the agent answers another request".to_owned())
            }
            Err(fault) if fault.is_unreachable() => {
                passed_over(&fault.to_string(), "its agent does not answer")
            }
            Err(fault) => ReadError::Failed(fault.to_string()),
        })
    }
}

/// The place for the error of a stream. If the task is aborted, it sends one, since the receiver
/// would otherwise take the end of the stream for the end of the rows.
struct StreamEnd(Option<mpsc::OwnedPermit<Result<Vec<Row>>>>);

impl StreamEnd {
    fn finish(mut self, streamed: Result<()>) {
        if let (Some(place), Err(error)) = (self.0.take(), streamed) {
            place.send(Err(error));
        }
    }
}

impl Drop for StreamEnd {
    fn drop(&mut self) {
        if let Some(place) = self.0.take() {
            place.send(Err(Error::unavailable("the replica was closed")));
        }
    }
}

/// Converts the error of a query. For one that an agent may not raise, the node runs the query.
fn raised(sent: &SentError, calls_server: bool) -> ReadError {
    let is_code = |byte: &u8| byte.is_ascii_digit() || byte.is_ascii_uppercase();
    let is_usual = ERROR_CLASSES.contains(&&sent.state[..2])
        || calls_server && server::may_raise(SqlState(sent.state));
    if !sent.state.iter().all(is_code) || !is_usual {
        return ReadError::NotSent("an unusual error".to_owned());
    }
    let mut error = Error::new(SqlState(sent.state), shortened(&sent.message));
    if let Some(detail) = &sent.detail {
        error = error.detail(shortened(detail));
    }
    if let Some(hint) = &sent.hint {
        error = error.hint(shortened(hint));
    }
    if let Some(context) = &sent.context {
        error = error.context(shortened(context));
    }
    ReadError::Statement(error)
}

/// Converts a failure after the first rows, when no other replica can take over.
fn late_error(error: ReadError) -> Error {
    match error {
        ReadError::Statement(error) => error,
        ReadError::NotSent(reason) => {
            let message = format!("the replica cannot finish the query because of {reason}");
            Error::new(SqlState::FEATURE_NOT_SUPPORTED, message)
                .hint("With the condition random() >= 0, the query runs on a node.")
        }
        ReadError::Failed(cause) => ReadFailure::Database(cause).into(),
        other => Error::unavailable(other.to_string()),
    }
}

#[cfg(test)]
mod tests {
    use pyql_base::runtime::Runtime;

    use super::*;

    #[test]
    fn agents_raise_only_the_errors_of_queries() {
        let error = |state: &[u8; 5]| {
            raised(
                &SentError {
                    state: *state,
                    message: "a\0b".to_owned(),
                    detail: None,
                    hint: None,
                    context: None,
                },
                false,
            )
        };
        let ReadError::Statement(division) = error(b"22012") else {
            panic!("a division by zero is refused");
        };
        assert_eq!(division.to_string(), "a b (22012)");
        for state in [b"40001", b"08007", b"57P01", b"22\0\0\0"] {
            assert!(matches!(error(state), ReadError::NotSent(_)));
        }
    }

    #[test]
    fn only_refusals_in_a_row_are_counted() {
        let now = Runtime::real().now();
        let mut all = HashMap::new();
        let refused = QueryAnswer::Refused("function md5".to_owned());
        note_answer(&mut all, 1, &refused, now);
        note_answer(&mut all, 1, &QueryAnswer::Unfinished(String::new()), now);
        note_answer(&mut all, 1, &refused, now);
        assert_eq!(all[&1].count, 2);
        let rows = QueryAnswer::Rows(ResultPart {
            applied: Index(1),
            changed: Index(1),
            rows: Vec::new(),
            is_last: true,
        });
        note_answer(&mut all, 1, &rows, now);
        assert!(all.is_empty());
        (0..3 * REFUSED_MAX as u64).for_each(|hash| note_answer(&mut all, hash, &refused, now));
        assert!(all.len() <= REFUSED_MAX);
    }
}
