//! Writes in two phases: one request sends a write, which is kept in memory, and
//! another one commits or cancels it.

use std::sync::Arc;
use std::time::Instant;

use axum::Router;
use axum::extract::{Path, State};
use axum::http::StatusCode;
use axum::response::Response;
use axum::routing::post;
use pyql_http::body::Body;
use pyql_http::error::{Failure, answer, ok};
use pyql_http::unused_input::NoBody;
use pyql_json::{Json, WriteKind};
use serde_json::json;
use uuid::Uuid;

use super::local::Local;
use super::served::ServedDatabase;
use super::transactions::UncommittedWrite;

pub(super) fn routes() -> Router<Arc<ServedDatabase>> {
    Router::new()
        .route(
            "/db/{database}/cache/{table}/{change}/{transaction}",
            post(store_or_end),
        )
        .route("/cache/reset", post(reset))
}

/// Handles `…/{insert|update|delete}/{uuid}` and `…/txn/{commit|cancel}`.
async fn store_or_end(
    State(served): State<Arc<ServedDatabase>>,
    _: Local,
    Path((database, table, change, word)): Path<(String, String, String, String)>,
    body: Body,
) -> Result<Response, Failure> {
    served.check_name(&database)?;
    let input = match change.as_str() {
        "txn" => body.json_of(&["txn"])?,
        _ => body.json_of(&["txn", "time"])?,
    };
    match (change.as_str(), word.as_str()) {
        ("txn", "commit") => commit(&served, &database, &table, named(&input)?).await,
        ("txn", "cancel") => {
            let transaction = named(&input)?;
            served.transactions.take(transaction, &table);
            Ok(ok(&json!({"deleted": transaction.to_string()})))
        }
        (change, transaction) => {
            let Some(change) = WriteKind::named(change) else {
                return Err(Failure::error(StatusCode::NOT_FOUND, "no such route"));
            };
            let transaction = parsed(transaction)?;
            let (Some(write), Some(Json::Number(time))) = (input.get("txn"), input.get("time"))
            else {
                return Err(wrong("expected {\"txn\": …, \"time\": seconds}"));
            };
            let checked = change.check_members(write);
            checked.map_err(|error| Failure::request(&error))?;
            let waiting = UncommittedWrite {
                table,
                change,
                input: write.clone(),
                time: time.as_f64().unwrap_or(0.0),
                since: Instant::now(),
                bytes: body.len(),
            };
            served.transactions.store(transaction, waiting)?;
            Ok(ok(&json!({"txn": transaction.to_string()})))
        }
    }
}

fn named(body: &Json) -> Result<Uuid, Failure> {
    let transaction = body.get("txn").and_then(Json::as_text);
    parsed(transaction.unwrap_or_default())
}

fn parsed(transaction: &str) -> Result<Uuid, Failure> {
    Uuid::parse_str(transaction).map_err(|_| wrong("expected the uuid of a transaction"))
}

fn wrong(text: &str) -> Failure {
    Failure::error(StatusCode::BAD_REQUEST, text)
}

/// Executes a stored write. Its answer is returned inside that of the commit, with
/// the same status.
async fn commit(
    served: &ServedDatabase,
    database: &str,
    table: &str,
    transaction: Uuid,
) -> Result<Response, Failure> {
    served.transactions.wait_for_earlier(transaction).await;
    let Some(write) = served.transactions.take(transaction, table) else {
        let text = format!("{transaction} does not exist in cache");
        return Err(Failure::message(StatusCode::NOT_FOUND, text));
    };
    let written = async {
        let (_, table) = served.table(database, table).await?;
        served.write(write.change, &table, &write.input).await
    };
    let (status, content) = match written.await {
        Ok(done) => (StatusCode::OK, done),
        Err(failure) => (failure.status, failure.body),
    };
    if status == StatusCode::SERVICE_UNAVAILABLE {
        // Nothing has been written, so the commit can be repeated.
        served.transactions.store(transaction, write)?;
    }
    let body = json!({"message": content, "status": status.as_u16()});
    Ok(answer(status, &body))
}

/// Handles `POST /cache/reset`.
async fn reset(State(served): State<Arc<ServedDatabase>>, _: Local, _: NoBody) -> Response {
    for database in served.all() {
        database.transactions.clear();
    }
    ok(&json!({"message": "cache reset successfully"}))
}
