//! Runs translated queries, and tells the errors of a statement from those of the server.

use std::time::Duration;

use futures::StreamExt;
use futures::stream::{iter, try_unfold};
use postgres_protocol::Oid;
use postgres_types::Type as ServerType;
use pyql_base::error::{Error, SqlState};
use pyql_db_server::query::{
    PushdownQuery, QueryFailure, RowBatches, Started, Untranslatable, yield_between,
};
use pyql_engine::StorageError;
use pyql_engine::transfer::READ_BYTES;
use pyql_expression::server;
use pyql_types::id::Index;
use pyql_types::{Row, Type, Value, row_bytes};

use super::errors::{RowFields, storage_error};
use super::protocol::{self, Answer, ClientError, Connection, Request, Statement};
use super::pushdown::QueryScope;
use super::session::Session;
use super::stored::server_type;
use super::values::{Parameter, receive};

/// Settings of the optimizer for a translated query: the server's own, and a plan for the values.
const OPTIMIZED_PLANS: &str = "
SET LOCAL plan_cache_mode = force_custom_plan;
SET LOCAL enable_seqscan TO DEFAULT;
SET LOCAL enable_hashjoin TO DEFAULT;
SET LOCAL enable_mergejoin TO DEFAULT;
SET LOCAL jit TO DEFAULT;";

/// The statements around a query with [calls](super::server_calls).
const BEFORE_CALLS: &str = "BEGIN READ ONLY";
const AFTER_CALLS: &str = "ROLLBACK; SELECT pg_catalog.pg_advisory_unlock_all()";

/// A result with more batches is passed on before its end.
const COMPLETE_BATCHES_MAX: usize = 4;

/// A query is prepared after a run of at most this time, and planned anew after a longer run. Slow
/// queries gain little from a generic plan, and may be slow because of it.
const QUICK_MAX: Duration = Duration::from_millis(25);

/// Longer queries are not prepared, since their plans take much of the server's memory.
const PREPARED_BYTES_MAX: usize = 16 << 10;

/// A query that was sent.
struct Rows {
    /// The answer to the statements before it, until that is read.
    settings: Option<Answer>,
    answer: Answer,
    is_done: bool,
}

impl Rows {
    /// Waits until the server has planned the query.
    async fn begin(&mut self, calls_server: bool) -> Result<(), QueryFailure> {
        if let Some(mut settings) = self.settings.take() {
            let done = settings.finish().await;
            done.map_err(|error| match failure(error, false) {
                QueryFailure::Statement(_) => Untranslatable("a setting".to_owned()).into(),
                other => other,
            })?;
        }
        let begun = self.answer.next().await;
        begun
            .map(drop)
            .map_err(|error| failure(error, calls_server))
    }
}

/// A query that is ready to be sent.
struct Execution<'a> {
    text: &'a str,
    parameters: Vec<Parameter>,
    types: Vec<Oid>,
    /// The statements that precede it.
    settings: Option<String>,
    statement: Option<Statement>,
    calls_server: bool,
}

impl<'a> Execution<'a> {
    fn of(
        query: &'a PushdownQuery,
        settings: Option<String>,
        calls_server: bool,
    ) -> Result<Execution<'a>, QueryFailure> {
        let mut parameters = Vec::new();
        let mut types = Vec::new();
        for (ty, value) in &query.parameters {
            let declared = ServerType::from_oid(server_type(ty).oid()).map(|ty| ty.oid());
            types.push(declared.ok_or_else(|| Untranslatable(format!("a value of type {ty}")))?);
            parameters.push(Parameter::value(value, ty));
        }
        Ok(Execution {
            text: &query.text,
            parameters,
            types,
            settings,
            statement: None,
            calls_server,
        })
    }

    /// Prepares the query if the session has noted its text.
    async fn prepare(&mut self, session: &mut Session) -> Result<(), QueryFailure> {
        let Some(known) = session.statements.get(self.text) else {
            return Ok(());
        };
        self.statement = known.filter(|statement| statement.declared() == self.types);
        if self.statement.is_none() {
            let prepared = session.connection.client().prepare(self.text, &self.types);
            let prepared = session.wait(prepared).await?;
            self.statement = Some(prepared.map_err(|error| failure(error, self.calls_server))?);
            session.statements.insert(self.text, self.statement.clone());
        }
        Ok(())
    }

    /// Queues the settings, and then the query in one pipeline with a statement that follows it.
    fn send(self, client: &Connection, following: Option<&Statement>) -> Rows {
        let settings = self.settings.map(|sql| client.send(Request::simple(&sql)));
        let mut request = match &self.statement {
            Some(statement) => Request::pipeline().execute(statement, &self.parameters),
            None => Request::pipeline().execute_once(self.text, &self.types, &self.parameters),
        };
        if let Some(statement) = following {
            request = request.execute(statement, &[]);
        }
        Rows {
            settings,
            answer: client.send(request),
            is_done: false,
        }
    }
}

/// Starts a query as the last one of the open snapshot.
pub(super) async fn in_snapshot<'a>(
    session: &'a mut Session,
    query: &'a PushdownQuery,
) -> Result<RowBatches<'a>, QueryFailure> {
    session.send().await?;
    let mut settings = OPTIMIZED_PLANS.to_owned();
    for setting in &session.reader.scope.settings {
        settings += &format!("SET LOCAL {setting};");
    }
    let calls_server = session.reader.scope.calls_server;
    let execution = Execution::of(query, Some(settings), calls_server)?;
    let mut rows = execution.send(session.connection.client(), None);
    awaited(session, rows.begin(calls_server)).await?;
    Ok(batches(session, rows, &query.columns))
}

/// Runs a query outside of a transaction, and reads the position in the same round trip. The
/// position comes last, so that it shows whatever has changed the rows.
pub(super) async fn checked<'a>(
    session: &'a mut Session,
    query: &'a PushdownQuery,
) -> Result<Started<'a>, QueryFailure> {
    let check = session.reader.applied.clone();
    let check = session.prepared(&check).await?;
    let calls_server = session.reader.scope.calls_server;
    let before = match (session.switch_settings(), calls_server) {
        (settings, false) => settings,
        (None, true) => Some(BEFORE_CALLS.to_owned()),
        (Some(settings), true) => Some(format!("BEGIN; {settings} COMMIT; {BEFORE_CALLS}")),
    };
    let mut execution = Execution::of(query, before, calls_server)?;
    execution.prepare(session).await?;
    let is_prepared = execution.statement.is_some();
    let began = session.connection.runtime.now();
    let exchanged = exchange(session, execution, &check, &query.columns);
    let (result, applied) = match awaited(session, exchanged).await? {
        Exchanged::Complete(result, applied) => (result, applied),
        Exchanged::Large(first, rest) => {
            session.statements.remove(&query.text);
            let rest = batches(session, rest, &query.columns);
            return Ok(Started::Unchecked(iter([Ok(first)]).chain(rest).boxed()));
        }
    };
    session.reader.doubts_settings = result.is_err();
    let deserves_preparing = result.is_ok()
        && session.connection.runtime.now().since(began) <= QUICK_MAX
        && !session.reader.scope.needs_custom_plan
        && query.text.len() <= PREPARED_BYTES_MAX;
    if !deserves_preparing {
        session.statements.remove(&query.text);
    } else if !is_prepared {
        session.statements.insert(&query.text, None);
    }
    Ok(Started::Complete(result, applied))
}

/// Like [`Started`], without borrowing the session.
enum Exchanged {
    Complete(Result<Vec<Row>, QueryFailure>, Index),
    Large(Vec<Row>, Rows),
}

async fn exchange(
    session: &Session,
    execution: Execution<'_>,
    check: &Statement,
    columns: &[Type],
) -> Result<Exchanged, QueryFailure> {
    let client = session.connection.client();
    let send_check = || client.send(Request::pipeline().execute(check, &[]));
    // In one pipeline, the server would skip the rollback after an error.
    let calls_server = execution.calls_server;
    let mut rest = execution.send(client, (!calls_server).then_some(check));
    let after = calls_server.then(|| (client.send(Request::simple(AFTER_CALLS)), send_check()));

    let mut has_started = false;
    let first = async {
        rest.begin(calls_server).await?;
        has_started = true;
        let mut rows = Vec::new();
        for _ in 0..COMPLETE_BATCHES_MAX {
            rows.extend(next_batch(&mut rest, columns, &session.reader.scope).await?);
            if rest.is_done {
                break;
            }
            // For the same reason as in `yield_between`.
            tokio::task::yield_now().await;
        }
        Ok::<_, QueryFailure>(rows)
    };
    let result = match first.await {
        Ok(rows) if rest.is_done => Ok(rows),
        Ok(rows) => return Ok(Exchanged::Large(rows, rest)),
        // The server has ended the query, so the connection can be used again.
        Err(error @ QueryFailure::Statement(_)) => Err(error),
        Err(error @ QueryFailure::Untranslatable(_)) if !has_started => Err(error),
        Err(other) => return Err(other),
    };

    // After the query's error, the server has skipped a check in the same pipeline.
    let pipelined = (result.is_ok() && !calls_server).then_some(rest.answer);
    let mut position = match after {
        Some((mut rollback, position)) => {
            rollback.finish().await.map_err(storage_error)?;
            position
        }
        None => pipelined.unwrap_or_else(send_check),
    };
    let applied = applied_in(&position.rows().await.map_err(storage_error)?)?;
    Ok(Exchanged::Complete(result, applied))
}

/// Reads the result of [`ReaderState::applied`](crate::pushdown::ReaderState::applied).
pub(super) fn applied_in(rows: &[protocol::Row]) -> Result<Index, StorageError> {
    let edited =
        || StorageError::tampered("another program has written, or has opened the write fence");
    Ok(Index(
        rows.first().ok_or_else(edited)?.field::<i64>(0)? as u64
    ))
}

fn batches<'a>(session: &'a Session, rows: Rows, columns: &'a [Type]) -> RowBatches<'a> {
    let batches = try_unfold(rows, move |mut rows| async move {
        let batch = next_batch(&mut rows, columns, &session.reader.scope);
        let batch = awaited(session, batch).await?;
        Ok((!batch.is_empty()).then_some((batch, rows)))
    });
    yield_between(batches.boxed())
}

/// Receives about [`READ_BYTES`] of rows. There are none at the end.
async fn next_batch(
    rows: &mut Rows,
    columns: &[Type],
    scope: &QueryScope,
) -> Result<Vec<Row>, QueryFailure> {
    let other_type = || Untranslatable("a result of another type".to_owned());
    let mut batch = Vec::new();
    let mut bytes = 0;
    while bytes < READ_BYTES && !rows.is_done {
        let received = rows.answer.next_row().await;
        let Some(received) = received.map_err(|error| failure(error, scope.calls_server))? else {
            rows.is_done = true;
            break;
        };
        if batch.is_empty() && !has_types(&received, columns) {
            return Err(other_type().into());
        }
        if scope.row_bytes.is_some_and(|max| received.size() > max) {
            return Err(Untranslatable("the size of a row".to_owned()).into());
        }
        let mut row = Row::with_capacity(columns.len());
        for (position, ty) in columns.iter().enumerate() {
            // A computed value that pyql cannot read is no sign of a damaged replica.
            let value = receive(&received, position, ty.keeping_blanks());
            let value = value.map_err(|_| other_type())?;
            if matches!(ty.element(), Type::Interval(_)) && has_infinite_interval(&value) {
                return Err(Untranslatable("an infinite interval".to_owned()).into());
            }
            row.push(value);
        }
        bytes += size_of::<Row>() + row_bytes(&row);
        batch.push(row);
    }
    Ok(batch)
}

/// From version 17 on, the extreme values of an interval stand for infinity, which pyql lacks.
fn has_infinite_interval(value: &Value) -> bool {
    match value {
        Value::Interval(interval) => matches!(
            (interval.months, interval.days, interval.microseconds),
            (i32::MAX, i32::MAX, i64::MAX) | (i32::MIN, i32::MIN, i64::MIN)
        ),
        Value::Array(array) => array.values.iter().any(has_infinite_interval),
        _ => false,
    }
}

/// Whether a row has these types. The binary formats of different types can be read as each other.
fn has_types(row: &protocol::Row, columns: &[Type]) -> bool {
    let found = row.columns().iter().map(|column| column.type_oid);
    found.eq(columns.iter().map(|column| server_type(column).oid()))
}

/// Waits for a part of a query. If a call may have crashed the server, the error keeps the query from
/// other replicas.
async fn awaited<T>(
    session: &Session,
    work: impl Future<Output = Result<T, QueryFailure>>,
) -> Result<T, QueryFailure> {
    let done = session.wait(work).await.map_err(QueryFailure::from);
    match done.flatten() {
        // A server that is stopping, or in which another session has crashed, would have said so.
        Err(QueryFailure::Database(error))
            if session.reader.scope.calls_server
                && error.code().is_none()
                && session.is_closed() =>
        {
            let message = "the connection to the server was lost while it evaluated a function";
            let lost = Error::new(SqlState::EXTERNAL_ROUTINE_EXCEPTION, message);
            Err(QueryFailure::Statement(lost.detail(
                "The statement is not sent to another replica, because it may crash that server too.",
            )))
        }
        other => other,
    }
}

fn failure(error: ClientError, calls_server: bool) -> QueryFailure {
    let Some(found) = error.of_server() else {
        return storage_error(error).into();
    };
    let state = found.state;
    // The server cannot read a parameter, such as an infinite numeric before version 14.
    let is_of_parameter = state.0 == *b"22P03";
    // These messages contain values and types, but no names of the replica's objects.
    let is_of_statement = matches!(&state.class(), b"21" | b"22") && !is_of_parameter
        || calls_server && server::may_raise(state);
    match &state.class() {
        _ if is_of_statement => {
            QueryFailure::Statement(found.explaining(Error::new(state, found.message.clone())))
        }
        b"22" | b"0A" | b"42" | b"53" | b"54" => {
            tracing::debug!(%state, reason = found.message, "PostgreSQL refused a query");
            Untranslatable(format!("the error {state} in PostgreSQL")).into()
        }
        _ => storage_error(error).into(),
    }
}
