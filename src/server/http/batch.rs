//! The route that runs several PYQL requests as one transaction.

use std::time::Instant;

use axum::Router;
use axum::extract::Path;
use axum::http::StatusCode;
use axum::response::Response;
use axum::routing::post;
use pyql_base::error::{Error, Result, SqlState};
use pyql_json::{Json, Query, WRITE_OPTIONS, WriteKind};
use pyql_session::Session;

use super::body::Body;
use super::error::Failure;
use super::request::{NamedCluster, RestCaller};
use super::write::{self, STATEMENT_MAX};
use super::{Http, outcome};

/// The maximum number of requests in a batch.
const REQUESTS_MAX: usize = 1_000;

/// The members that every request of a batch has.
const MEMBERS: &[&str] = &["table", "action", "body"];

pub(super) fn routes() -> Router {
    Router::new().route("/cluster/{cluster}/batch", post(answer))
}

async fn answer(
    http: Http,
    caller: RestCaller,
    Path(name): Path<String>,
    body: Body,
) -> Result<Response, Failure> {
    if let NamedCluster::System = caller.home(&http, &name)? {
        let error = Error::unsupported("a batch in cluster pyql");
        return Err(Failure::request(&error));
    }
    let body = body.json_of(&["requests"])?;
    let requests = match body.get("requests") {
        Some(Json::List(requests)) if (1..=REQUESTS_MAX).contains(&requests.len()) => requests,
        _ => {
            let text = format!("expected {{\"requests\": […]}} with 1 to {REQUESTS_MAX} requests");
            return Err(Failure::request(&Error::new(SqlState::SYNTAX_ERROR, text)));
        }
    };
    let mut running = None;
    let answered = Box::pin(run(&http, &caller, &name, requests, &mut running)).await;
    answered.map_err(|error| {
        let mut failure = Failure::request(&error);
        // What is missing is named in the body, and not in the path.
        if failure.status == StatusCode::NOT_FOUND {
            failure.status = StatusCode::BAD_REQUEST;
        }
        if let Some(position) = running {
            failure.body["request"] = position.into();
        }
        failure
    })
}

/// Runs the requests and commits. `running` keeps the position of a request that has failed.
async fn run(
    http: &Http,
    caller: &RestCaller,
    name: &str,
    requests: &[Json],
    running: &mut Option<usize>,
) -> Result<Response> {
    let mut session = write::open(http, caller, name).await?;
    let began = Instant::now();
    let mut text = String::from("{\"results\":[");
    let all = async {
        for (position, request) in requests.iter().enumerate() {
            *running = Some(position);
            if began.elapsed() > STATEMENT_MAX {
                let message = format!("the batch has run for over {STATEMENT_MAX:?}: split it");
                return Err(Error::new(SqlState::QUERY_CANCELED, message));
            }
            text.push_str(if position == 0 { "" } else { "," });
            session.begin_implicit();
            let query = translate(&session, caller, request)?;
            outcome::append(http, caller, &mut session, query, &mut text).await?;
        }
        *running = None;
        Ok(())
    };
    let ran = all.await;
    text.push_str("]}");
    outcome::finish(session, ran, text).await
}

/// Translates `{"table": …, "action": …, "body": …}`, which may have the options of a write.
fn translate(session: &Session, caller: &RestCaller, request: &Json) -> Result<Query> {
    let wrong = |message: &str| Error::new(SqlState::SYNTAX_ERROR, message);
    let text = |member: &str| request.get(member).and_then(Json::as_text);
    let (Some(table), Some(action), Some(body)) =
        (text("table"), text("action"), request.get("body"))
    else {
        return Err(wrong("a request of a batch needs table, action and body"));
    };
    let schema = session.env().schema()?;
    let table = pyql_json::relation_named(&schema, table)?;
    let io = session.env().io();
    if action == "select" {
        request.check_members(MEMBERS)?;
        return pyql_json::query(&schema, table, body, io);
    }
    let kind = WriteKind::named(action)
        .ok_or_else(|| wrong("action must be select, insert, update or delete"))?;
    caller.check_writes()?;
    request.check_members(&[MEMBERS, WRITE_OPTIONS].concat())?;
    let stored = write::stored_json(session)?;
    pyql_json::write(kind, table, body, request, &stored, io).map(Query::from)
}
