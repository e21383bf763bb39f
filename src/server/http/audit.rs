//! The audit log of HTTP requests, and the throttling of failed logins.
//!
//! Every request of a known user that is not listed in [`is_audited`] as harmless is logged, so a
//! new route cannot be forgotten. SQL of the console is logged by its session, and backups by
//! their jobs.

use std::cell::RefCell;
use std::net::SocketAddr;

use axum::extract::Request;
use axum::http::request::Parts;
use axum::http::{Extensions, Method, StatusCode};
use axum::middleware::Next;
use axum::response::Response;
use percent_encoding::percent_decode_str;
use pyql_auth::audit::{AuditEntry, AuditOutcome};
use pyql_catalog::SYSTEM_CLUSTER;
use pyql_json::Json;
use pyql_listener::logins::Logins;
use pyql_session::ClientInfo;

use super::error::Failure;
use super::request_id;

/// The members of a body whose values are logged, at any depth. Any other may be a secret.
const SHOWN: [&str; 15] = [
    "accept", "address", "allow", "cluster", "discard", "embedded", "endpoint", "follow", "id",
    "in_sync", "name", "path", "replace", "state", "username",
];

/// Longer values are cut, so that they cannot hide the others.
const VALUE_BYTES_MAX: usize = 512;

tokio::task_local! {
    static CURRENT: RefCell<Audited>;
}

/// A request that is logged if its user becomes known.
struct Audited {
    action: String,
    client: Option<SocketAddr>,
    entry: Option<AuditEntry>,
}

/// The address of the client that has sent a request, also if another node has relayed it.
pub fn client(extensions: &Extensions) -> Option<SocketAddr> {
    extensions.get::<ClientInfo>()?.address
}

/// Answers a request, and logs its outcome if it is audited.
pub(super) async fn around(request: Request, next: Next) -> Response {
    if !is_audited(request.method(), request.uri().path()) {
        return next.run(request).await;
    }
    let audited = Audited {
        action: format!("{} {}", request.method(), request.uri().path()),
        client: client(request.extensions()),
        entry: None,
    };
    let answering = async {
        let response = next.run(request).await;
        let status = response.status();
        let outcome = match status {
            StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN => AuditOutcome::Refused,
            StatusCode::GATEWAY_TIMEOUT => AuditOutcome::Unknown,
            _ if status.is_success() => AuditOutcome::Done,
            _ => AuditOutcome::Failed,
        };
        if let Some(entry) = CURRENT.with(|current| current.borrow_mut().entry.take()) {
            entry.end(outcome, Some(status.as_str()));
        }
        response
    };
    CURRENT.scope(RefCell::new(audited), answering).await
}

fn is_audited(method: &Method, path: &str) -> bool {
    if method.is_safe() {
        return path.starts_with("/auth/");
    }
    match path.split('/').collect::<Vec<_>>()[..] {
        ["", "cluster", _, "table", _, "state", _] => true,
        ["", "cluster", _, "table", _, "select"]
        | ["", "cluster", _, "sql" | "batch"]
        | ["", "cluster", "jobqueue", _] => false,
        ["", "cluster", name, "table", ..] => percent_decode_str(name).eq(SYSTEM_CLUSTER.bytes()),
        ["", "pyql", "backups" | "quorum", ..] | ["", "console", "leader", "query"] => false,
        ["", "db" | "cache" | "replica", ..] => false,
        _ => true,
    }
}

/// Notes who has sent the current request.
pub fn note_user(name: &str) {
    let _ = CURRENT.try_with(|current| {
        let mut current = current.borrow_mut();
        if current.entry.is_none() {
            let mut entry = AuditEntry::begin(current.action.clone(), Some(name), current.client);
            entry.request_id = request_id::current();
            current.entry = Some(entry);
        }
    });
}

/// Adds to what the log says about the current request. `text` is called only if that is logged.
pub(super) fn note(text: impl FnOnce() -> String) {
    let _ = CURRENT.try_with(|current| {
        if let Some(entry) = &mut current.borrow_mut().entry {
            entry.detail.get_or_insert_default().push_str(&text());
        }
    });
}

/// Notes the members of a body that are no secrets.
pub(super) fn note_body(body: &Json) {
    let Json::Object(members) = body else { return };
    for (name, value) in members {
        if !SHOWN.contains(&name.as_str()) || matches!(value, Json::Object(_)) {
            note_body(value);
            continue;
        }
        note(|| {
            let mut text = String::new();
            value.print(&mut text);
            text.truncate(text.floor_char_boundary(VALUE_BYTES_MAX));
            format!("{name}={text} ")
        });
    }
}

/// Completes a login with a password for `name`, or with a token: logs a failure, and delays the
/// result while this client is throttled.
pub async fn end_login<T>(
    logins: &Logins,
    parts: &Parts,
    name: Option<&str>,
    checked: Result<T, Failure>,
) -> Result<T, Failure> {
    let client = client(&parts.extensions);
    match &checked {
        Err(failure) if failure.status == StatusCode::UNAUTHORIZED => {
            let mut entry = AuditEntry::login(name, client);
            entry.detail = Some(format!("{} {}", parts.method, parts.uri.path()));
            entry.request_id = request_id::current();
            entry.end(AuditOutcome::Refused, Some(failure.status.as_str()));
        }
        Ok(_) if name.is_some() => {}
        // Tokens cannot be guessed, so a valid one never waits.
        _ => return checked,
    }
    match logins.delay(client, name, checked.is_ok()).await {
        Ok(()) => checked,
        Err(error) => Err(Failure::error(
            StatusCode::TOO_MANY_REQUESTS,
            error.message(),
        )),
    }
}
