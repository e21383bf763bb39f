//! The web console: its files, and the routes that its pages call.
//!
//! The pages are plain ES modules in `web/`, which are part of the binary. They show what SQL
//! returns ([`query`]), so a user has the same privileges here as in any other client.
//!
//! The routes under `/console/leader` need a leader, which answers all but the queries that a
//! follower can run. All others are answered by the node that is asked, so that the console also
//! works without a quorum.

mod files;
mod health;
mod query;
mod results;
mod sessions;
mod traffic;

use axum::Router;
use axum::http::header::{
    ACCEPT, CACHE_CONTROL, CONTENT_SECURITY_POLICY, REFERRER_POLICY, X_CONTENT_TYPE_OPTIONS,
};
use axum::http::{HeaderMap, HeaderValue, StatusCode};
use axum::middleware::map_response;
use axum::response::{IntoResponse, Redirect, Response};
use axum::routing::{any, get, post};

use super::status;
pub(super) use query::REQUEST_BYTES_MAX;

/// The route that runs statements.
pub(super) const QUERY: &str = "/console/leader/query";

/// Allows the pages nothing but their own files and routes, and no HTML from strings.
const POLICY: &str = "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; \
    connect-src 'self'; base-uri 'none'; form-action 'none'; frame-ancestors 'none'; \
    require-trusted-types-for 'script'; trusted-types 'none'";

pub(super) fn routes() -> Router {
    let session = get(sessions::describe)
        .post(sessions::begin)
        .delete(sessions::end);
    Router::new()
        .route("/console", get(|| async { to_console() }))
        .route("/console/", get(files::index))
        .route("/console/{*name}", get(files::named))
        .route("/console/node/session", session)
        .route("/console/node/status", get(status::own_status))
        .route("/console/node/traffic", get(traffic::of_all_nodes))
        .route("/console/node/history", get(traffic::history_of_all_nodes))
        .route(traffic::HISTORY, get(traffic::own_history))
        .route(
            "/console/node/load/{after}",
            get(traffic::load_of_all_nodes),
        )
        .route("/console/node/own-load/{after}", get(traffic::own_load))
        .route("/console/node/health", get(health::of_node))
        .route("/console/leader/health", get(health::of_leader))
        .route("/console/leader/status", get(status::status))
        .route(QUERY, post(query::answer))
        .layer(map_response(protect))
        .route("/", any(root))
}

/// Redirects browsers to the console. For REST clients the path does not exist.
async fn root(headers: HeaderMap) -> Response {
    let accepted = headers.get(ACCEPT).and_then(|header| header.to_str().ok());
    if accepted.is_some_and(|accepted| accepted.starts_with("text/html")) {
        to_console().into_response()
    } else {
        StatusCode::NOT_FOUND.into_response()
    }
}

/// Redirects to the console. The location is relative, since a proxy may have added a prefix to
/// the path.
fn to_console() -> Redirect {
    Redirect::temporary("console/")
}

async fn protect(mut response: Response) -> Response {
    for (name, value) in [
        (CONTENT_SECURITY_POLICY, POLICY),
        (X_CONTENT_TYPE_OPTIONS, "nosniff"),
        (REFERRER_POLICY, "same-origin"),
        (CACHE_CONTROL, "no-store"),
    ] {
        let value = HeaderValue::from_static(value);
        response.headers_mut().insert(name, value);
    }
    response
}
