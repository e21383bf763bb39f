//! The route that runs one SQL statement with parameters, as a transaction of its own.

use std::collections::HashSet;
use std::sync::Arc;

use axum::Router;
use axum::extract::Path;
use axum::http::{HeaderMap, StatusCode};
use axum::response::Response;
use axum::routing::post;
use pyql_base::error::{Error, Result, SqlState};
use pyql_catalog::SYSTEM_CLUSTER;
use pyql_expression::evaluate::cast::read_parameter;
use pyql_json::Json;
use pyql_plan::Plan;
use pyql_plan::statement::Statement;
use pyql_session::{Reply, Session, Tag};
use pyql_types::{Type, Value};
use serde_json::json;

use super::body::Body;
use super::encode::{JsonText, RowEncoder};
use super::error::{Failure, ok};
use super::request::RestCaller;
use super::run_site::declined;
use super::write::{self, RunningStatement};
use super::{Http, problem, stream};

/// The maximum length of a statement. Values belong in its parameters.
const SQL_BYTES_MAX: usize = 1 << 20;

/// With this value of the header `Accept`, the response lists the columns in their order, and each
/// row is an array of the texts that psql would show.
pub const TEXT_ROWS: &str = "application/vnd.pyql.text-rows+json";

pub(super) fn routes() -> Router {
    Router::new().route("/cluster/{cluster}/sql", post(answer))
}

async fn answer(
    http: Http,
    caller: RestCaller,
    Path(name): Path<String>,
    headers: HeaderMap,
    body: Body,
) -> Result<Response, Failure> {
    // Every user may run SQL in the system database, as with psql and the console. Each view and
    // statement checks the privileges itself.
    if name != SYSTEM_CLUSTER {
        caller.home(&http, &name)?;
    } else if caller.place.is_follower() {
        return Err(declined());
    }
    let body = body.json_of(&["sql", "parameters"])?;
    let (sql, given) = match (body.get("sql"), body.get("parameters")) {
        (Some(Json::Text(sql)), Some(Json::List(given))) => (sql, given.as_slice()),
        (Some(Json::Text(sql)), None) => (sql, &[][..]),
        _ => {
            let text = "expected {\"sql\": \"…\", \"parameters\": […]}";
            return Err(Failure::error(StatusCode::BAD_REQUEST, text));
        }
    };
    if sql.len() > SQL_BYTES_MAX {
        let text = format!("the statement is longer than {SQL_BYTES_MAX} bytes");
        return Err(Failure::error(StatusCode::PAYLOAD_TOO_LARGE, text));
    }
    let as_texts = problem::accepts(&headers, TEXT_ROWS);
    let answered = async {
        let mut session = write::open(&http, &caller, &name).await?;
        let planned = plan(&mut session, sql, given, as_texts);
        let running = Box::pin(write::execute(session, &caller, sql, planned)).await?;
        respond(running, as_texts).await
    };
    answered.await.map_err(|error| {
        if caller.place.declines(&error) {
            return declined();
        }
        let mut failure = Failure::request(&error);
        // What is missing is named in the statement, and not in the path.
        if failure.status == StatusCode::NOT_FOUND {
            failure.status = StatusCode::BAD_REQUEST;
        }
        failure
    })
}

fn plan(
    session: &mut Session,
    sql: &str,
    given: &[Json],
    as_texts: bool,
) -> Result<(Arc<Plan>, Vec<Value>)> {
    if sql.contains('\0') {
        let message = "invalid byte sequence for encoding \"UTF8\": 0x00";
        return Err(Error::new(SqlState::CHARACTER_NOT_IN_REPERTOIRE, message));
    }
    let statements = session.planner().split(sql)?;
    let [statement] = statements.as_slice() else {
        return Err(Error::new(
            SqlState::SYNTAX_ERROR,
            "expected exactly one statement",
        ));
    };
    let plan = session.plan(statement, &[])?;
    if needs_connection(&plan) {
        return Err(Error::unsupported("this statement over REST").hint(
            "Each request has a session and a transaction of its own. Use a PostgreSQL client.",
        ));
    }
    let mut names = HashSet::new();
    if !as_texts
        && let Some(twice) = plan
            .columns
            .iter()
            .find(|column| !names.insert(&column.name))
    {
        let message = format!("column \"{}\" appears twice in the result", twice.name);
        return Err(
            Error::new(SqlState::DUPLICATE_COLUMN, message).hint("Name the columns with AS.")
        );
    }
    let types = &plan.parameters;
    if given.len() != types.len() {
        let message = format!(
            "the statement has {} parameters, but {} are given",
            types.len(),
            given.len()
        );
        return Err(Error::new(SqlState::UNDEFINED_PARAMETER, message));
    }
    let io = session.env().io_for(types);
    let names = session.env().naming(&mut types.iter())?;
    let read = |(given, ty): (&Json, &Type)| {
        read_parameter(ty, (io, names.as_deref()), |ty, io| {
            pyql_json::of_type(given, ty, io)
        })
    };
    let values = session
        .env()
        .read_values(types, || given.iter().zip(types).map(read).collect())?;
    Ok((plan, values))
}

/// Whether a statement has its effect only in later ones of its session, or exchanges more messages.
fn needs_connection(plan: &Plan) -> bool {
    match plan.statement {
        _ if plan.is_copy() => true,
        Statement::Transaction(_) => true,
        Statement::Session(_) => plan.columns.is_empty(),
        _ => false,
    }
}

async fn respond(running: RunningStatement, as_texts: bool) -> Result<Response> {
    let RunningStatement {
        session,
        plan,
        reply,
    } = running;
    let tag = match reply {
        Reply::Rows { rows, .. } => {
            let names = plan.columns.iter().map(|column| column.name.as_str());
            let types = || plan.columns.iter().map(|column| &column.ty);
            let encoder = if as_texts {
                RowEncoder::of_texts(&plan.columns, session.settings())
            } else {
                RowEncoder::new(names, types().cloned(), JsonText::Quoted)
            };
            let encoder = encoder.with_names(session.env().naming(&mut types())?);
            let end = async {
                session.close().await;
                Ok(())
            };
            return stream::data(encoder, rows, end).await;
        }
        Reply::Done { tag } => Ok(tag),
        _ => Err(Error::unsupported("this statement over REST")),
    };
    session.close().await;
    let tag = tag?;
    let text: &str = match &tag {
        Tag::Complete(text) => text,
        Tag::Counted(command) | Tag::Written { command, .. } => command,
    };
    let command =
        text.trim_end_matches(|character: char| character == ' ' || character.is_ascii_digit());
    Ok(ok(&json!({"command": command, "count": tag.rows(0)})))
}
