//! Runs translated queries, and tells the errors of a statement from those of the server.

use std::future::pending;
use std::pin::{Pin, pin};
use std::time::Duration;

use futures::StreamExt;
use futures::future::{maybe_done, try_join};
use futures::stream::{Fuse, iter, try_unfold};
use pyql_base::error::{Error, SqlState};
use pyql_db_server::query::{
    PushdownQuery, QueryFailure, RowBatches, Started, Untranslatable, yield_between,
};
use pyql_engine::StorageError;
use pyql_engine::transfer::READ_BYTES;
use pyql_expression::server;
use pyql_types::id::Index;
use pyql_types::{Row, Type, Value, row_bytes};
use tokio_postgres::types::Type as ServerType;
use tokio_postgres::{Client, RowStream, Statement};

use super::errors::{RowFields, storage_error};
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

type Rows = Pin<Box<Fuse<RowStream>>>;

/// A query that is ready to be sent.
struct Execution<'a> {
    text: &'a str,
    parameters: Vec<Parameter>,
    types: Vec<ServerType>,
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
            let declared = ServerType::from_oid(server_type(ty).oid());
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
        self.statement = known.filter(|statement| statement.params() == &self.types[..]);
        if self.statement.is_none() {
            let prepared = session
                .connection
                .client()
                .prepare_typed(self.text, &self.types);
            let prepared = session.wait(prepared).await?;
            self.statement = Some(prepared.map_err(|error| failure(error, self.calls_server))?);
            session.statements.insert(self.text, self.statement.clone());
        }
        Ok(())
    }

    /// Sends everything when it is first polled.
    async fn send(self, client: &Client) -> Result<Rows, QueryFailure> {
        let Execution {
            text,
            parameters,
            types,
            settings,
            statement,
            calls_server,
        } = self;
        let before = async {
            let Some(sql) = &settings else { return Ok(()) };
            let done = client.batch_execute(sql).await;
            done.map_err(|error| match failure(error, false) {
                QueryFailure::Statement(_) => Untranslatable("a setting".to_owned()).into(),
                other => other,
            })
        };
        let rows = async {
            let rows = if let Some(statement) = &statement {
                client.query_raw(statement, parameters).await
            } else {
                let typed: Vec<_> = parameters.into_iter().zip(types).collect();
                client.query_typed_raw(text, typed).await
            };
            rows.map_err(|error| failure(error, calls_server))
        };
        let ((), rows) = try_join(before, rows).await?;
        Ok(Box::pin(rows.fuse()))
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
    let sent = Execution::of(query, Some(settings), session.reader.scope.calls_server)?
        .send(session.connection.client());
    let rows = awaited(session, sent).await?;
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
    // In a pipeline, the server would skip the rollback after an error.
    let calls_server = execution.calls_server;
    let _pipeline = (!calls_server).then(|| session.connection.allow_pipeline());
    let mut has_started = false;
    let first = async {
        let mut rest = execution.send(client).await?;
        has_started = true;
        let mut rows = Vec::new();
        for _ in 0..COMPLETE_BATCHES_MAX {
            rows.extend(next_batch(rest.as_mut(), columns, &session.reader.scope).await?);
            if rest.is_done() {
                break;
            }
            // For the same reason as in `yield_between`.
            tokio::task::yield_now().await;
        }
        Ok::<_, QueryFailure>((rows, rest))
    };
    let after = async {
        if calls_server {
            client.batch_execute(AFTER_CALLS).await?;
        }
        Ok(())
    };
    let mut position = pin!(maybe_done(try_join(after, client.query(check, &[]))));
    let send_check = async {
        position.as_mut().await;
        pending::<!>().await
    };
    // The statements are sent in the order in which they are first polled.
    let first = tokio::select! {
        biased;
        first = first => first,
        never = send_check => match never {},
    };
    let result = match first {
        Ok((rows, rest)) if rest.is_done() => Ok(rows),
        Ok((rows, rest)) => return Ok(Exchanged::Large(rows, rest)),
        // The server has ended the query, so the connection can be used again.
        Err(error @ QueryFailure::Statement(_)) => Err(error),
        Err(error @ QueryFailure::Untranslatable(_)) if !has_started => Err(error),
        Err(other) => return Err(other),
    };
    position.as_mut().await;
    let found = match position.take_output() {
        Some(found) if found.is_ok() || result.is_ok() || calls_server => {
            found.map(|((), rows)| rows)
        }
        // The server has skipped the check after the query's error.
        _ => client.query(check, &[]).await,
    };
    let applied = applied_in(&found.map_err(storage_error)?)?;
    Ok(Exchanged::Complete(result, applied))
}

/// Reads the result of [`ReaderState::applied`](crate::pushdown::ReaderState::applied).
pub(super) fn applied_in(rows: &[tokio_postgres::Row]) -> Result<Index, StorageError> {
    let edited =
        || StorageError::tampered("another program has written, or has opened the write fence");
    Ok(Index(
        rows.first().ok_or_else(edited)?.field::<i64>(0)? as u64
    ))
}

fn batches<'a>(session: &'a Session, rows: Rows, columns: &'a [Type]) -> RowBatches<'a> {
    let batches = try_unfold(rows, move |mut rows| async move {
        let batch = next_batch(rows.as_mut(), columns, &session.reader.scope);
        let batch = awaited(session, batch).await?;
        Ok((!batch.is_empty()).then_some((batch, rows)))
    });
    yield_between(batches.boxed())
}

/// Receives about [`READ_BYTES`] of rows. There are none at the end.
async fn next_batch(
    mut rows: Pin<&mut Fuse<RowStream>>,
    columns: &[Type],
    scope: &QueryScope,
) -> Result<Vec<Row>, QueryFailure> {
    let other_type = || Untranslatable("a result of another type".to_owned());
    let mut batch = Vec::new();
    let mut bytes = 0;
    while bytes < READ_BYTES
        && let Some(received) = rows.next().await
    {
        let received = received.map_err(|error| failure(error, scope.calls_server))?;
        if batch.is_empty() && !has_types(&received, columns) {
            return Err(other_type().into());
        }
        if scope
            .row_bytes
            .is_some_and(|max| received.raw_size_bytes() > max)
        {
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
fn has_types(row: &tokio_postgres::Row, columns: &[Type]) -> bool {
    let found = row.columns().iter().map(|column| column.type_().oid());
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

fn failure(error: tokio_postgres::Error, calls_server: bool) -> QueryFailure {
    let found = error.as_db_error();
    let code = found.and_then(|error| <[u8; 5]>::try_from(error.code().code().as_bytes()).ok());
    let (Some(found), Some(state)) = (found, code.map(SqlState)) else {
        return storage_error(error).into();
    };
    // The server cannot read a parameter, such as an infinite numeric before version 14.
    let is_of_parameter = state.0 == *b"22P03";
    // These messages contain values and types, but no names of the replica's objects.
    let is_of_statement = matches!(&state.class(), b"21" | b"22") && !is_of_parameter
        || calls_server && server::may_raise(state);
    match &state.class() {
        _ if is_of_statement => {
            let mut error = Error::new(state, found.message());
            if let Some(detail) = found.detail() {
                error = error.detail(detail);
            }
            if let Some(hint) = found.hint() {
                error = error.hint(hint);
            }
            QueryFailure::Statement(error)
        }
        b"22" | b"0A" | b"42" | b"53" | b"54" => {
            tracing::debug!(%state, reason = found.message(), "PostgreSQL refused a query");
            Untranslatable(format!("the error {state} in PostgreSQL")).into()
        }
        _ => storage_error(error).into(),
    }
}
