//! Runs the SQL or the PYQL JSON of a page as the user who is signed in.
//!
//! Each request has a session of its own. Its statements share an implicit transaction, as those
//! of a simple query do, and a transaction that is left open is rolled back. So no lock outlives
//! a request, however long a tab stays open.
//!
//! A follower runs a request only if all its statements are reads.
//!
//! Not handled: COPY from and to the client.

use std::sync::Arc;
use std::time::Duration;

use axum::Extension;
use axum::http::StatusCode;
use axum::response::Response;
use pyql_base::error::{Error, Result, SqlState};
use pyql_base::limits::ClientId;
use pyql_expression::evaluate::cast;
use pyql_json::{Json, Translation, WriteKind};
use pyql_manager::GroupServices;
use pyql_plan::Plan;
use pyql_session::{Canceller, Session, TransactionStatus};
use pyql_types::{Type, Value, text};
use serde::Deserialize;

use super::results::QueryResults;
use crate::admission::Admission;
use crate::body::{Body, reserve_for_json};
use crate::error::Failure;
use crate::request::RestCaller;
use crate::run_site::{RunSite, declined, needs_leader};
use crate::write::stored_json;
use crate::{Http, request_id};

/// The maximum length of a request. Longer scripts are for psql.
pub(crate) const REQUEST_BYTES_MAX: usize = 1 << 20;
/// The maximum number of statements in a request.
const STATEMENTS_MAX: usize = 1000;
/// After this time a request is cancelled, whatever `statement_timeout` says.
const REQUEST_MAX: Duration = Duration::from_secs(30 * 60);
/// The process ids of the sessions. Those of PostgreSQL clients are counted from below 2^30.
const FIRST_PROCESS: i32 = 3 << 29;

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct QueryRequest {
    database: String,
    /// SQL, or with `pyql` the body of a REST request.
    text: String,
    pyql: Option<PyqlTarget>,
    /// The values of `$1` and so on, for all statements.
    #[serde(default)]
    parameters: Vec<Option<String>>,
    /// Whether the statements are to be explained instead of run.
    #[serde(default)]
    explain: bool,
    /// Replaces the user's default.
    search_path: Option<String>,
    /// How many rows of each result are wanted.
    rows: usize,
    #[serde(skip)]
    place: RunSite,
}

/// The table and operation of a PYQL request, which a REST request has in its path.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct PyqlTarget {
    table: String,
    action: String,
}

/// Cancels the statement when the browser has gone, since the handler is then dropped.
struct CancelOnDrop(Canceller);

impl Drop for CancelOnDrop {
    fn drop(&mut self) {
        self.0.cancel();
    }
}

/// Returns the results. If a statement fails, its error follows them, and the status is still 200.
pub(super) async fn answer(
    http: Http,
    caller: RestCaller,
    Extension(admission): Extension<Arc<Admission>>,
    body: Body,
) -> Result<Response, Failure> {
    if body.len() > REQUEST_BYTES_MAX {
        let text = format!("the request is longer than {REQUEST_BYTES_MAX} bytes; use psql");
        return Err(Failure::error(StatusCode::PAYLOAD_TOO_LARGE, text));
    }
    let mut request: QueryRequest = body.parse()?;
    request.place = caller.place;
    if request.pyql.is_some() {
        reserve_for_json(&admission, &request.text)?;
    }
    let services = &http.services;
    let results = match open(services, &caller, &request) {
        Ok(session) => {
            let guard = CancelOnDrop(session.canceller());
            // A long calculation blocks its task, so another one must notice the disconnect.
            let mut task = services.runtime().spawn(
                "console request",
                ClientId::current().charge(run(session, request, request_id::current())),
            );
            let ended = match services.runtime().timeout(REQUEST_MAX, &mut task).await {
                Ok(ended) => ended,
                Err(_) => {
                    guard.0.cancel();
                    task.await
                }
            };
            ended.map_err(|_| Failure::request(&Error::internal("the statement has panicked")))?
        }
        Err(error) => QueryResults::new(0).failed(error),
    };
    if let Some(error) = results.error() {
        if caller.place.declines(error) {
            return Err(declined());
        }
        services.metrics().sql_error(error.kind().label());
    }
    Ok(results.into_response())
}

/// Opens a session like that of a PostgreSQL client, which admins can see and end.
fn open(
    services: &Arc<GroupServices>,
    caller: &RestCaller,
    request: &QueryRequest,
) -> Result<Session> {
    let mut startup = vec![("application_name".to_owned(), "console".to_owned())];
    if let Some(path) = &request.search_path {
        refuse_zero(path)?;
        startup.push(("search_path".to_owned(), path.clone()));
    }
    let user = caller.user.clone();
    let mut session = Session::open(services.clone(), user, &request.database, &startup)?;
    let process = loop {
        let process = FIRST_PROCESS | (services.runtime().random_u64() >> 35) as i32;
        if services.registry().get(process).is_none() {
            break process;
        }
    };
    let canceller = session.canceller();
    let reader = caller.place.is_follower().then(|| services.node());
    session
        .activity()
        .register(process, (caller.client, reader), move |_| {
            canceller.cancel()
        });
    Ok(session)
}

async fn run(mut session: Session, request: QueryRequest, id: Option<String>) -> QueryResults {
    let mut results = QueryResults::new(request.rows);
    if request.place.is_follower() {
        session.activity().hold_counts();
    }
    let ran = match &request.pyql {
        Some(target) => run_pyql(&mut session, &request, target, &mut results).await,
        None => run_sql(&mut session, &request, &mut results).await,
    };
    request
        .place
        .end_attempt(&mut session, ran.as_ref().err(), id.as_deref());
    results.notices(session.take_notices());
    let results = match ran {
        Ok(()) if session.status() == TransactionStatus::Idle => results,
        Ok(()) => results.rolled_back(),
        Err(error) => results.failed(error),
    };
    session.close().await;
    results
}

async fn run_sql(
    session: &mut Session,
    request: &QueryRequest,
    results: &mut QueryResults,
) -> Result<()> {
    let text = &request.text;
    let mut from = 0;
    refuse_zero(text)?;
    let statements = session.planner().split(text)?;
    if statements.len() > STATEMENTS_MAX {
        let message = format!("the console runs at most {STATEMENTS_MAX} statements at once");
        return Err(Error::new(SqlState::PROGRAM_LIMIT_EXCEEDED, message));
    }
    check_place(session, request, &statements, &[])?;
    for sql in &statements {
        let start = from + text[from..].find(sql.as_str()).unwrap_or(0);
        from = text.floor_char_boundary(start + sql.len());
        if statements.len() > 1 {
            session.begin_implicit();
        }
        session.activity().log_statement(sql, None);
        let ran = async {
            let plan = plan(session, sql, &[], request)?;
            let values = parameters(session, &plan.parameters, &request.parameters)?;
            execute(session, (sql, &plan, values), results).await
        };
        ran.await
            .map_err(|error| error.shift_position(&text[..start]))?;
    }
    Box::pin(session.sync()).await
}

async fn run_pyql(
    session: &mut Session,
    request: &QueryRequest,
    target: &PyqlTarget,
    results: &mut QueryResults,
) -> Result<()> {
    let statement = translate(session, &request.text, target)?;
    let statements = std::slice::from_ref(&statement.sql);
    check_place(session, request, statements, &statement.types)?;
    session.activity().log_statement(&statement.sql, None);
    let plan = plan(session, &statement.sql, &statement.types, request)
        .map_err(Error::without_position)?;
    execute(
        session,
        (&statement.sql, &plan, statement.parameters),
        results,
    )
    .await?;
    let keys = if request.explain {
        Vec::new()
    } else {
        statement.keys
    };
    results.translated(statement.sql, keys.into_iter());
    Ok(())
}

fn translate(session: &Session, text: &str, target: &PyqlTarget) -> Result<Translation> {
    let wrong = |message| Error::new(SqlState::SYNTAX_ERROR, message);
    let body =
        Json::parse(text.as_bytes()).map_err(|error| wrong(format!("invalid JSON: {error}")))?;
    let schema = session.env().schema()?;
    let table = pyql_json::relation_named(&schema, &target.table)?;
    let io = session.env().io();
    match (target.action.as_str(), WriteKind::named(&target.action)) {
        ("select", _) if body.get("after").is_some() => {
            Err(Error::unsupported("after in the console").hint("Use offset."))
        }
        ("select", _) => pyql_json::query(&schema, table, &body, io).map(|query| query.statement),
        (_, Some(change)) => change.statement(table, &body, &stored_json(session)?, io),
        (other, None) => Err(wrong(format!("unknown action {other}"))),
    }
}

/// Fails on a follower, before anything is run or logged, if a statement needs the leader.
fn check_place(
    session: &mut Session,
    request: &QueryRequest,
    statements: &[String],
    types: &[Option<Type>],
) -> Result<()> {
    if request.place.is_follower()
        && (request.explain || !session.reads_all_anywhere(statements, types))
    {
        return Err(needs_leader());
    }
    Ok(())
}

fn plan(
    session: &mut Session,
    sql: &str,
    types: &[Option<Type>],
    request: &QueryRequest,
) -> Result<Arc<Plan>> {
    // This comes first in any case, so that the positions of errors are those in the user's text.
    let plan = session.plan(sql, types)?;
    // The schema may have changed since the request was checked.
    request.place.check(session, &plan)?;
    if request.explain {
        session
            .plan(&format!("EXPLAIN {sql}"), types)
            .map_err(Error::without_position)
    } else {
        Ok(plan)
    }
}

/// Reads as many of the given values as a statement has parameters.
fn parameters(session: &Session, types: &[Type], given: &[Option<String>]) -> Result<Vec<Value>> {
    if given.len() < types.len() {
        let message = format!("there is no parameter ${}", given.len() + 1);
        return Err(Error::new(SqlState::UNDEFINED_PARAMETER, message));
    }
    given
        .iter()
        .flatten()
        .try_for_each(|parameter| refuse_zero(parameter))?;
    let names = session.env().naming(&mut types.iter())?;
    let io = session.env().io_for(types);
    let read = |(given, ty): (&Option<String>, &Type)| match given {
        Some(given) => cast::read_parameter(ty, (io, names.as_deref()), |ty, io| {
            text::input(given, ty, io)
        }),
        None => Ok(Value::Null),
    };
    session
        .env()
        .read_values(types, || given.iter().zip(types).map(read).collect())
}

/// Fails if a text has a zero byte, which JSON can carry but PostgreSQL's text cannot.
fn refuse_zero(text: &str) -> Result<()> {
    let message = "invalid byte sequence for encoding \"UTF8\": 0x00";
    if text.contains('\0') {
        Err(Error::new(SqlState::CHARACTER_NOT_IN_REPERTOIRE, message))
    } else {
        Ok(())
    }
}

async fn execute(
    session: &mut Session,
    (sql, plan, values): (&str, &Arc<Plan>, Vec<Value>),
    results: &mut QueryResults,
) -> Result<()> {
    if plan.is_copy() {
        return Err(Error::unsupported("COPY in the console").hint("Use \\copy in psql."));
    }
    session.activity().show_statement(sql, plan);
    let described = session.described(plan)?;
    let reply = Box::pin(session.execute(plan, values)).await?;
    let rows = results.add(session, &described.columns, reply).await?;
    session.activity().count_statement(|| rows);
    Ok(())
}
