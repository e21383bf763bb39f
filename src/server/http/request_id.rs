//! The id by which a request is found in the log, and its span in a trace.

use axum::extract::{MatchedPath, Request};
use axum::http::{HeaderMap, HeaderName, HeaderValue};
use pyql_session::SPANS;
use tracing::Span;
use tracing::field::Empty;
use uuid::Uuid;

pub(super) const HEADER: HeaderName = HeaderName::from_static("x-request-id");

/// The maximum length of an id that is accepted from a client.
const BYTES_MAX: usize = 64;

tokio::task_local! {
    /// The id of the request that is being answered. A span would cost each request the time to
    /// format it.
    pub(super) static CURRENT: HeaderValue;
}

/// Returns the id in the headers of a request. If there is no valid one, a new one is put there.
pub(super) fn ensure(headers: &mut HeaderMap) -> HeaderValue {
    let is_valid = |id: &&HeaderValue| (1..=BYTES_MAX).contains(&id.len()) && id.to_str().is_ok();
    if let Some(id) = headers.get(HEADER).filter(is_valid) {
        return id.clone();
    }
    let mut buffer = Uuid::encode_buffer();
    let id = HeaderValue::from_str(Uuid::new_v4().hyphenated().encode_lower(&mut buffer));
    let id = id.expect("a uuid has only digits, letters and hyphens");
    headers.insert(HEADER, id.clone());
    id
}

/// Returns the id of the request that this task answers.
pub(super) fn current() -> Option<String> {
    let id = CURRENT.try_with(|id| id.to_str().map(str::to_owned));
    id.ok()?.ok()
}

/// Begins the span of a request. It has the route, since the path may have the key of a row.
pub(super) fn span(request: &Request, id: &HeaderValue) -> Span {
    let route = || Some(request.extensions().get::<MatchedPath>()?.as_str());
    let span = tracing::debug_span!(
        target: SPANS,
        "request",
        otel.name = route().map_or("HTTP".to_owned(), |route| format!("{} {route}", request.method())),
        otel.kind = "server",
        otel.status_code = Empty,
        http.request.method = request.method().as_str(),
        http.route = route(),
        http.response.status_code = Empty,
        pyql.request_id = id.to_str().ok(),
    );
    #[cfg(feature = "otel")]
    continue_trace(&span, request.headers());
    span
}

/// Makes a span a part of the trace that the headers `traceparent` and `tracestate` name.
#[cfg(feature = "otel")]
fn continue_trace(span: &Span, headers: &HeaderMap) {
    use std::collections::HashMap;

    use opentelemetry::propagation::TextMapPropagator;
    use opentelemetry_sdk::propagation::TraceContextPropagator;
    use tracing_opentelemetry::OpenTelemetrySpanExt;

    if span.is_disabled() {
        return;
    }
    let propagator = TraceContextPropagator::new();
    let field = |name: &str| {
        Some((
            name.to_owned(),
            headers.get(name)?.to_str().ok()?.to_owned(),
        ))
    };
    let fields: HashMap<String, String> = propagator.fields().filter_map(field).collect();
    // This fails if the span is only for the log.
    let _ = span.set_parent(propagator.extract(&fields));
}
