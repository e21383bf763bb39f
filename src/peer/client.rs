//! The HTTP client for other nodes. It keeps connections open, and finds a
//! node's address and certificate each time it opens one.

use std::error::Error;
use std::future::Future;
use std::io;
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::Bytes;
use http_body_util::combinators::UnsyncBoxBody;
use http_body_util::{BodyExt, Full, Limited};
use hyper::body::Incoming;
use hyper::rt::{Read, ReadBufCursor, Write};
use hyper::{HeaderMap, Request, Response, StatusCode, Uri};
use hyper_util::client::legacy;
use hyper_util::client::legacy::connect::{Connected, Connection};
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use pyql_base::runtime::timeout_scale;
use pyql_types::id::NodeId;
use tokio::net::TcpStream;
use tokio_rustls::client::TlsStream;

use super::connect::{Connector, Protocol};

/// The time after which an unused connection is closed.
const IDLE_MAX: Duration = Duration::from_secs(60);

/// The maximum size of an answer to a call. A part of a copy is the largest.
const ANSWER_BYTES_MAX: usize = 64 << 20;

/// The header with the caller's [`timeout_scale`].
const SCALE: &str = "pyql-scale";

/// The body of a request.
pub type Body = UnsyncBoxBody<Bytes, Box<dyn Error + Send + Sync>>;

/// The answer of a node to a request that was passed on.
pub type Answer = Response<Incoming>;

pub(super) type Client = legacy::Client<Connector, Body>;

#[derive(Debug, thiserror::Error)]
#[error("this node was removed from its group")]
struct Removed;

/// Whether a call has failed because the other node knows that this one was removed.
pub fn says_removed(error: &io::Error) -> bool {
    error.get_ref().is_some_and(|it| it.is::<Removed>())
}

/// Whether a call comes from a node with the same [`timeout_scale`]. Any other must be answered
/// with status 409, since the two would disagree on when leases end.
pub fn has_same_scale(headers: &HeaderMap) -> bool {
    let told = headers
        .get(SCALE)
        .and_then(|it| it.to_str().ok()?.parse().ok());
    told == Some(timeout_scale())
}

/// Returns a body with these bytes.
pub fn body(bytes: Vec<u8>) -> Body {
    let full = Full::new(Bytes::from(bytes));
    Body::new(full.map_err(|never| match never {}))
}

pub(super) fn client(connector: Connector) -> Client {
    legacy::Client::builder(TokioExecutor::new())
        .pool_timer(TokioTimer::new())
        .pool_idle_timeout(IDLE_MAX)
        .build(connector)
}

pub(super) async fn call(
    client: &Client,
    node: NodeId,
    path: &str,
    bytes: Vec<u8>,
) -> io::Result<Vec<u8>> {
    let request = Request::post(path)
        .header(SCALE, timeout_scale())
        .body(body(bytes));
    let answer = forward(client, node, request.map_err(io::Error::other)?).await?;
    let status = answer.status();
    if status == StatusCode::GONE {
        return Err(io::Error::other(Removed));
    }
    if status == StatusCode::CONFLICT {
        let message = format!("node {node} has another --timeout-scale");
        return Err(io::Error::new(io::ErrorKind::NotConnected, message));
    }
    if status != StatusCode::OK {
        return Err(io::Error::other(format!("node {node} answers {status}")));
    }
    let read = Limited::new(answer.into_body(), ANSWER_BYTES_MAX).collect();
    let read = read.await.map_err(io::Error::other)?;
    Ok(read.to_bytes().into())
}

/// Sends a request whose URI has only a path.
pub(super) async fn forward(
    client: &Client,
    node: NodeId,
    mut request: Request<Body>,
) -> io::Result<Answer> {
    let path = request.uri().path_and_query().map_or("/", |it| it.as_str());
    // The host selects the connection; see `node_of`.
    let uri = format!("http://{node}{path}");
    *request.uri_mut() = uri.parse().map_err(io::Error::other)?;
    client.request(request).await.map_err(|error| {
        let reason = error.source().map(ToString::to_string);
        let reason = reason.unwrap_or_else(|| error.to_string());
        let kind = if error.is_connect() {
            io::ErrorKind::NotConnected
        } else {
            io::ErrorKind::Other
        };
        io::Error::new(kind, format!("node {node} does not answer: {reason}"))
    })
}

fn node_of(uri: &Uri) -> io::Result<NodeId> {
    let id = uri.host().and_then(|host| host.parse().ok());
    let id = id.ok_or_else(|| io::Error::other(format!("{uri} names no node")))?;
    Ok(NodeId(id))
}

impl tower_service::Service<Uri> for Connector {
    type Response = PeerStream;
    type Error = io::Error;
    type Future = Pin<Box<dyn Future<Output = io::Result<PeerStream>> + Send>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, uri: Uri) -> Self::Future {
        let connector = self.clone();
        Box::pin(async move {
            let stream = connector.connect(node_of(&uri)?, Protocol::Http).await?;
            Ok(PeerStream(TokioIo::new(stream)))
        })
    }
}

/// A connection to a node, with the interfaces that the client needs.
pub(super) struct PeerStream(TokioIo<TlsStream<TcpStream>>);

impl Connection for PeerStream {
    fn connected(&self) -> Connected {
        Connected::new()
    }
}

impl Read for PeerStream {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: ReadBufCursor<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_read(context, buffer)
    }
}

impl Write for PeerStream {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.0).poll_write(context, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_shutdown(context)
    }
}
