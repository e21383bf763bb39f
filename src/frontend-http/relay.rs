//! Passes requests on to the leader, and to the next one if that is lost.

use std::str::FromStr;
use std::time::Duration;

use axum::body::Body;
use axum::http::header::{CONNECTION, EXPECT, TRANSFER_ENCODING};
use axum::http::request::Parts;
use axum::http::{HeaderMap, HeaderName, Method, StatusCode};
use axum::response::{IntoResponse, Response};
use bytes::{Bytes, BytesMut};
use futures::{StreamExt, stream};
use http_body_util::{BodyExt, BodyStream, StreamBody};
use hyper::Request;
use hyper::body::{Frame, Incoming};
use pyql_base::error::{Error, Result, SqlState};
use pyql_dispatch::serving::Serving;
use pyql_peer as peer;
use pyql_session::Client;
use pyql_types::id::{Index, NodeId};
use serde::{Deserialize, Serialize};
use tokio::sync::{Semaphore, SemaphorePermit};

use super::body::MAX_BODY_BYTES;

/// The header with an [`Attempt`], which only nodes may send.
pub(super) const ATTEMPT: HeaderName = HeaderName::from_static("pyql-attempt");

/// The header with the [`Client`] of a request that is passed on.
const CLIENT: HeaderName = HeaderName::from_static("pyql-client");

/// In an answer with the status 421: the request was not run, and this is the opening of the
/// node, or 0. Without this header, the node has lost the lead while it ran the request.
const OPENING: HeaderName = HeaderName::from_static("pyql-opening");

/// Headers that concern one connection only (RFC 9110, section 7.6.1).
const OF_CONNECTION: [HeaderName; 4] = [
    CONNECTION,
    EXPECT,
    TRANSFER_ENCODING,
    HeaderName::from_static("keep-alive"),
];

/// So many bytes of each body are kept for another attempt.
const OWN_BYTES: usize = 64 << 10;

/// Longer bodies are kept while they have at most so many further bytes together.
pub(super) const SHARED_BYTES: usize = 64 << 20;

/// The time limit for a client to send its body.
const BODY_MAX: Duration = Duration::from_secs(30);

/// The pause between two attempts, and the time limit for all after the first.
const RETRY: Duration = Duration::from_millis(25);
const RETRIES_MAX: Duration = Duration::from_secs(5);

/// An attempt to have a request answered.
#[derive(Clone, Copy, Serialize, Deserialize)]
pub(super) struct Attempt {
    /// A random number that all attempts of a request share.
    pub(super) key: u64,
    /// How far the sender had applied the log before the first attempt.
    pub(super) since: Index,
    /// The only term in which this attempt may run.
    pub(super) opening: Index,
    /// The term of the last attempt that may have run.
    pub(super) lost: Option<Index>,
}

impl Attempt {
    pub(super) fn of(headers: &HeaderMap) -> Option<Attempt> {
        serde_json::from_slice(headers.get(ATTEMPT)?.as_bytes()).ok()
    }
}

/// Notes in a request that another node has passed on who has sent it.
pub(super) fn learn_client(request: &mut Request<Incoming>) {
    let told = request.headers().get(CLIENT);
    let client = told.and_then(|text| serde_json::from_slice::<Client>(text.as_bytes()).ok());
    request.extensions_mut().insert(client.unwrap_or_default());
}

/// Why an attempt has no answer.
enum Failed {
    /// It has not run. The leader may have told its opening.
    Refused(Index),
    Lost,
}

/// The answer to an attempt that is not for the term of this node.
pub(super) fn refusal(opening: Option<Index>) -> Response {
    (
        StatusCode::MISDIRECTED_REQUEST,
        [(OPENING, opening.unwrap_or_default().0)],
    )
        .into_response()
}

/// Returns the leader's answer. Fails with 08007 if the request may have changed something, and
/// otherwise with 57P03. `room` has a permit for each of the [`SHARED_BYTES`].
pub(super) async fn pass_on(
    serving: &Serving,
    room: &Semaphore,
    request: Request<Incoming>,
) -> Result<Response> {
    let (mut parts, body) = request.into_parts();
    remove_connection_headers(&mut parts.headers);
    // The client may have sent this header itself.
    parts.headers.remove(CLIENT);
    let client = serde_json::to_string(&parts.extensions.get::<Client>());
    if let Some(client) = client.ok().and_then(|text| text.parse().ok()) {
        parts.headers.insert(CLIENT, client);
    }
    let (body, _share) = match tokio::time::timeout(BODY_MAX, receive(body, room)).await {
        Ok(Some(Received::Kept(body, share))) => (body, share),
        Ok(Some(Received::TooLong(body))) => {
            let request = Request::from_parts(parts, body);
            let sent = send(serving, serving.known_leader().await?, request).await;
            return sent.map_err(|failed| match failed {
                Failed::Lost => lost(),
                Failed::Refused(_) => unreachable(),
            });
        }
        Ok(None) | Err(_) => {
            let message = "the body of the request is incomplete";
            return Err(Error::new(SqlState::PROTOCOL_VIOLATION, message));
        }
    };
    let since = serving.parts().log.state().applied;
    let mut attempt = Attempt {
        key: rand::random(),
        since,
        opening: Index(0),
        lost: None,
    };
    let answer = send_until_answered(serving, &parts, &body, &mut attempt).await;
    match answer {
        // Only an error of the statement itself shows that the earlier attempt has failed, too.
        Ok(answer)
            if attempt.lost.is_some()
                && !answer.status().is_success()
                && ![StatusCode::BAD_REQUEST, StatusCode::CONFLICT].contains(&answer.status()) =>
        {
            Err(lost())
        }
        Err(_) if attempt.lost.is_some() => Err(lost()),
        answer => answer,
    }
}

/// The body of a request.
enum Received<'a> {
    /// All of it, with its share of the room.
    Kept(Bytes, SemaphorePermit<'a>),
    /// It is passed on as it arrives.
    TooLong(peer::Body),
}

/// Receives a body as far as there is room for it. `None` if it breaks off.
async fn receive(mut body: Incoming, room: &Semaphore) -> Option<Received<'_>> {
    let mut bytes = BytesMut::new();
    let mut share = room.try_acquire_many(0).ok()?;
    while let Some(frame) = body.frame().await {
        bytes.extend_from_slice(frame.ok()?.data_ref().map_or(&[], |it| it));
        let lacking = bytes.len().saturating_sub(OWN_BYTES + share.num_permits());
        match room.try_acquire_many(lacking as u32) {
            Ok(more) if bytes.len() <= MAX_BODY_BYTES => share.merge(more),
            _ => {
                let begun = stream::iter([Ok(Frame::data(bytes.freeze()))]);
                let all = StreamBody::new(begun.chain(BodyStream::new(body)));
                return Some(Received::TooLong(peer::Body::new(all.map_err(Into::into))));
            }
        }
    }
    Some(Received::Kept(bytes.freeze(), share))
}

async fn send_until_answered(
    serving: &Serving,
    parts: &Parts,
    body: &[u8],
    attempt: &mut Attempt,
) -> Result<Response> {
    let log = &serving.parts().log;
    let runtime = &serving.parts().runtime;
    let path: Vec<&str> = parts.uri.path().split('/').collect();
    let only_reads = parts.method == Method::GET;
    let has_receipt = matches!(
        path[..],
        ["", "cluster", _, "create"]
            | ["", "cluster", _, "table", _]
            | ["", "cluster", _, "table", _, _]
            | ["", "auth", _, "register"]
    );
    let mut deadline = None;
    while deadline.is_none_or(|it| runtime.now() < it) {
        let leader = serving.known_leader().await?;
        let opening = log.state().opening;
        attempt.opening = attempt.opening.max(opening.map_or(Index(0), |it| it.index));
        // Only a later opening keeps a lost attempt out of the log.
        let is_settled =
            |lost| opening.is_some_and(|newest| newest.index > lost && newest.node == leader);
        if attempt.lost.is_none_or(is_settled) {
            let mut request = Request::from_parts(parts.clone(), peer::body(body.to_vec()));
            let text = serde_json::to_string(attempt)
                .ok()
                .and_then(|it| it.parse().ok());
            request.headers_mut().insert(
                ATTEMPT,
                text.ok_or_else(|| Error::internal("an attempt cannot be encoded"))?,
            );
            match send(serving, leader, request).await {
                Ok(answer) => return Ok(answer),
                Err(Failed::Refused(told)) => attempt.opening = attempt.opening.max(told),
                Err(Failed::Lost) if only_reads => {}
                Err(Failed::Lost) if has_receipt => attempt.lost = Some(attempt.opening),
                Err(Failed::Lost) => return Err(lost()),
            }
        }
        deadline.get_or_insert(runtime.now() + RETRIES_MAX);
        runtime.sleep(RETRY).await;
    }
    Err(unreachable())
}

async fn send(
    serving: &Serving,
    leader: NodeId,
    request: Request<peer::Body>,
) -> Result<Response, Failed> {
    let peers = serving
        .parts()
        .peers
        .as_ref()
        .ok_or(Failed::Refused(Index(0)))?;
    let answered = tokio::select! {
        biased;
        answered = peers.forward(leader, request) => answered,
        () = serving.replaced(leader) => return Err(Failed::Lost),
    };
    match answered {
        Ok(answer) if answer.status() == StatusCode::MISDIRECTED_REQUEST => {
            let told = answer
                .headers()
                .get(OPENING)
                .and_then(|it| u64::from_str(it.to_str().ok()?).ok());
            Err(told.map_or(Failed::Lost, |it| Failed::Refused(Index(it))))
        }
        Ok(mut answer) => {
            remove_connection_headers(answer.headers_mut());
            Ok(answer.map(Body::new))
        }
        Err(error) if error.kind() == std::io::ErrorKind::NotConnected => {
            Err(Failed::Refused(Index(0)))
        }
        Err(_) => Err(Failed::Lost),
    }
}

fn remove_connection_headers(headers: &mut HeaderMap) {
    for name in OF_CONNECTION {
        headers.remove(name);
    }
}

pub(super) fn lost() -> Error {
    Error::new(
        SqlState::OUTCOME_UNKNOWN,
        "the leader was lost, and may have run the request",
    )
}

fn unreachable() -> Error {
    Error::unavailable("the leader cannot be reached")
}
