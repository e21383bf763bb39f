//! The routes that `pyql backup`, `pyql restore` and `pyql archive restore` use. Each can be repeated.

use axum::Router;
use axum::extract::Path;
use axum::http::StatusCode;
use axum::http::header::CONTENT_TYPE;
use axum::response::{IntoResponse, Response};
use axum::routing::{get, post};
use pyql_backup::catalog::{CatalogRestore, GroupDirectory};
use pyql_backup::format::DAMAGED;
use pyql_backup::job::JobCall;
use pyql_backup::message::{Approval, JobRequest, NO_JOB};
use pyql_base::error::Error;
use pyql_base::limits::watchdog;
use pyql_base::msgpack;
use serde_json::json;
use uuid::Uuid;

use super::Http;
use super::body::{BinaryBody, Body};
use super::error::{Failure, ok};
use super::request::{Admin, RestCaller};
use super::unused_input::NoBody;

type RouteResult = Result<Response, Failure>;

/// The maximum length of a [`JobRequest`].
pub(super) const REQUEST_BYTES_MAX: usize = 4096;

pub(super) fn routes() -> Router {
    Router::new()
        .route("/pyql/backups/{job}", get(progress).put(begin).delete(end))
        .route("/pyql/backups/{job}/parts/{number}", get(read_part))
        .route("/pyql/backups/{job}/parts", post(write_part))
        .route("/pyql/backups/{job}/finish", post(finish))
        .route("/pyql/backups/{job}/check", post(check))
        .route("/pyql/backups/{job}/confirm", post(confirm))
        .route(
            "/pyql/restore/catalog",
            get(directory).post(restore_catalog),
        )
}

async fn begin(http: Http, caller: RestCaller, Path(id): Path<Uuid>, body: Body) -> RouteResult {
    if body.len() > REQUEST_BYTES_MAX {
        let text = format!("the request is longer than {REQUEST_BYTES_MAX} bytes");
        return Err(Failure::error(StatusCode::BAD_REQUEST, text));
    }
    let request: JobRequest = body.parse()?;
    let job = http.node.backups.begin(
        &http.services,
        &caller.user,
        caller.client.address,
        id,
        request,
    );
    Ok(ok(&json!(job.map_err(failure)?.progress())))
}

async fn progress(http: Http, caller: RestCaller, Path(id): Path<Uuid>) -> RouteResult {
    let job = http.node.backups.find(&caller.user, id).map_err(failure)?;
    Ok(ok(&json!(job.progress())))
}

async fn end(http: Http, caller: RestCaller, Path(id): Path<Uuid>) -> RouteResult {
    let job = http.node.backups.find(&caller.user, id).map_err(failure)?;
    job.cancel.cancel();
    Ok(ok(&json!({"message": "ended"})))
}

async fn read_part(
    http: Http,
    caller: RestCaller,
    Path((id, number)): Path<(Uuid, u32)>,
) -> RouteResult {
    let job = http.node.backups.find(&caller.user, id).map_err(failure)?;
    let part = job.call(JobCall::Read(number)).await.map_err(failure)?;
    Ok(([(CONTENT_TYPE, "application/octet-stream")], part).into_response())
}

async fn write_part(
    http: Http,
    caller: RestCaller,
    Path(id): Path<Uuid>,
    body: BinaryBody,
) -> RouteResult {
    let job = http.node.backups.find(&caller.user, id).map_err(failure)?;
    job.call(JobCall::Write(body.0)).await.map_err(failure)?;
    Ok(ok(&json!(job.progress())))
}

async fn finish(http: Http, caller: RestCaller, Path(id): Path<Uuid>, _: NoBody) -> RouteResult {
    begin_step(&http, &caller, id, JobCall::Finish(Approval::default())).await
}

async fn check(http: Http, caller: RestCaller, Path(id): Path<Uuid>, _: NoBody) -> RouteResult {
    begin_step(&http, &caller, id, JobCall::Check).await
}

/// Like [`finish`], with the owner's [`Approval`].
async fn confirm(http: Http, caller: RestCaller, Path(id): Path<Uuid>, body: Body) -> RouteResult {
    begin_step(&http, &caller, id, JobCall::Finish(body.parse()?)).await
}

/// Passes a call to a restore, unless that still works on an earlier one.
async fn begin_step(http: &Http, caller: &RestCaller, id: Uuid, call: JobCall) -> RouteResult {
    let job = http.node.backups.find(&caller.user, id).map_err(failure)?;
    if job.progress().is_waiting() {
        job.call(call).await.map_err(failure)?;
    }
    Ok(ok(&json!(job.progress())))
}

async fn directory(http: Http, _: Admin) -> Response {
    ok(&json!(GroupDirectory::of(&http.services)))
}

/// Restores a part of a catalog, which the body has as MessagePack. Returns the notes.
async fn restore_catalog(http: Http, Admin(user): Admin, body: BinaryBody) -> RouteResult {
    let has_memory = || watchdog::check().is_ok();
    let restore: CatalogRestore = msgpack::decode_untrusted(&body.0, &has_memory)
        .map_err(|_| Failure::error(StatusCode::BAD_REQUEST, "expected a part of a catalog"))?;
    let admin = http.admin(&user)?;
    let notes = Box::pin(restore.run(&http.services, &admin, pyql_session::checked_default)).await;
    Ok(ok(&json!(notes.map_err(failure)?)))
}

fn failure(error: Error) -> Failure {
    let mut failure = match error.state() {
        NO_JOB => Failure::error(StatusCode::NOT_FOUND, error.message()),
        DAMAGED => Failure::error(StatusCode::BAD_REQUEST, error.message()),
        _ => Failure::request(&error),
    };
    failure.body["code"] = json!(error.state().as_str());
    if let Some(hint) = &error.report().hint {
        failure.body["hint"] = json!(hint);
    }
    failure
}
