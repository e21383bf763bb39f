//! The HTTP client that passes requests on to other nodes. It keeps connections open, and finds a
//! node's address and certificate each time it opens one.

use std::error::Error;
use std::future::Future;
use std::io;
use std::pin::Pin;
use std::task::{Context, Poll};

use bytes::Bytes;
use http_body_util::combinators::UnsyncBoxBody;
use http_body_util::{BodyExt, Full};
use hyper::body::Incoming;
use hyper::rt::{Read, ReadBufCursor, Write};
use hyper::{Request, Response, Uri};
use hyper_util::client::legacy;
use hyper_util::client::legacy::connect::{Connected, Connection};
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use pyql_types::id::NodeId;
use tokio::net::TcpStream;
use tokio_rustls::client::TlsStream;

use super::connect::{Connector, IDLE_MAX, Protocol};

/// The body of a request.
pub type Body = UnsyncBoxBody<Bytes, Box<dyn Error + Send + Sync>>;

/// The answer of a node to a request that was passed on.
pub type Answer = Response<Incoming>;

pub(super) type Client = legacy::Client<Connector, Body>;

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

/// Sends a request whose URI has only a path.
pub(super) async fn forward(
    client: &Client,
    node: NodeId,
    mut request: Request<Body>,
) -> io::Result<Answer> {
    let path = request
        .uri()
        .path_and_query()
        .map_or("/", |path| path.as_str());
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
            let stream = connector
                .connect(node_of(&uri)?, Protocol::Http, None)
                .await?;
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
