//! Rejects input that a route would otherwise ignore.

use std::time::Duration;

use axum::body::HttpBody;
use axum::extract::{FromRequest, MatchedPath, Request};
use axum::http::{Method, StatusCode};

use super::body::text_of;
use super::error::Failure;

/// The maximum length of a body without content, and the timeout for receiving it.
const NOTHING_BYTES_MAX: usize = 64;
const BODY_LIMIT: Duration = Duration::from_secs(30);

/// The routes that check their query parameters themselves. GET reads none at the second.
pub(super) const TABLE: &str = "/cluster/{cluster}/table/{table}";
pub(super) const TABLE_WORD: &str = "/cluster/{cluster}/table/{table}/{word}";

/// The body of a route that reads none. It may be empty, `null` or `{}`, which clients send for
/// "nothing".
pub struct NoBody;

impl<S: Send + Sync> FromRequest<S> for NoBody {
    type Rejection = Failure;

    async fn from_request(request: Request, _: &S) -> Result<NoBody, Failure> {
        expect_nothing(request.into_body()).await.map(|()| NoBody)
    }
}

async fn expect_nothing(body: axum::body::Body) -> Result<(), Failure> {
    let read = tokio::time::timeout(BODY_LIMIT, axum::body::to_bytes(body, NOTHING_BYTES_MAX));
    if let Ok(Ok(bytes)) = read.await
        && let Ok(text) = text_of(&bytes)
    {
        let visible = text.bytes().filter(|byte| !byte.is_ascii_whitespace());
        if matches!(&visible.collect::<Vec<_>>()[..], b"" | b"null" | b"{}") {
            return Ok(());
        }
    }
    let text = "this route takes no body";
    Err(Failure::error(StatusCode::BAD_REQUEST, text))
}

/// The error for a query parameter that is not among those that the route `takes`.
pub(super) fn unknown_parameter(name: &str, takes: &str) -> Failure {
    let text = format!("unknown query parameter '{name}': this route takes {takes}");
    Failure::error(StatusCode::BAD_REQUEST, text)
}

/// Refuses what no route reads: query parameters, and the body of GET, HEAD and DELETE.
pub(super) async fn reject_unused_input(mut request: Request) -> Result<Request, Failure> {
    let Some(route) = request.extensions().get::<MatchedPath>() else {
        return Ok(request);
    };
    let reads_query =
        route.as_str() == TABLE || (route.as_str() == TABLE_WORD && !request.method().is_safe());
    if let Some(query) = request
        .uri()
        .query()
        .filter(|query| !query.is_empty() && !reads_query)
    {
        let name = query.split(['=', '&']).next().unwrap_or_default();
        return Err(unknown_parameter(name, "none"));
    }
    let takes_none = [Method::GET, Method::HEAD, Method::DELETE].contains(request.method());
    if takes_none && !request.body().is_end_stream() {
        expect_nothing(std::mem::take(request.body_mut())).await?;
    }
    Ok(request)
}
