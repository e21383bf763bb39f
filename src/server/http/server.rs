//! An HTTP server: serves connections, gives each request its [`Admission`],
//! and adds to every response what all routes have in common.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use axum::body::{Body, Bytes, HttpBody};
use axum::extract::Request;
use axum::http::{Method, StatusCode};
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};
use axum::{BoxError, Router};
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper::service::{Service, service_fn};
use hyper_util::rt::{TokioIo, TokioTimer};
use hyper_util::service::TowerToHyperService;
use pyql_base::tls::ListenerTls;
use pyql_listener::AcceptLimits;
use pyql_listener::waiting::ConnectionSlot;
use pyql_rpc::keys::expects_key;
use pyql_session::ClientInfo;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpListener, TcpStream};
use tokio_rustls::server::TlsStream;
use tokio_rustls::{LazyConfigAcceptor, TlsAcceptor};
use tokio_util::either::Either;
use tokio_util::sync::CancellationToken;
use tracing::Instrument;

use super::admission::{Admission, HttpLimits};
use super::challenge::Challenges;
use super::write_timeout::Stalling;
use super::{audit, error, problem, refused_routes, request_id, unused_input};

/// The size of the buffer of a connection, which the head of a request must fit into.
const BUFFER_BYTES_MAX: usize = 128 << 10;
/// The timeout for receiving the head of a request, and for idle
/// connections.
const HEADER_LIMIT: Duration = Duration::from_secs(60);
/// The maximum time during which a client reads nothing of a response.
const STALL_LIMIT: Duration = Duration::from_secs(60);
/// The timeout for running requests after the signal to stop.
const DRAIN_LIMIT: Duration = Duration::from_secs(10);

/// The first byte of a TLS handshake. No HTTP request begins with it.
const TLS_HANDSHAKE: u8 = 0x16;

/// The extension of requests whose connection [`RequestHandler::key_acceptor`] has accepted.
#[derive(Clone)]
pub struct OverTls(TlsAcceptor);

impl OverTls {
    /// Whether this acceptor, or a clone of it, has accepted the connection.
    pub fn is_from(&self, acceptor: &TlsAcceptor) -> bool {
        Arc::ptr_eq(self.0.config(), acceptor.config())
    }
}

/// Answers the requests that an HTTP server receives.
pub trait RequestHandler: Send + Sync + 'static {
    /// Handles one request. An error is returned as a response too.
    fn answer(&self, request: hyper::Request<Incoming>) -> impl Future<Output = Response> + Send;

    /// Whether this path is answered without TLS although that is required. Probes are, since
    /// they carry no secret and often cannot verify a certificate.
    fn is_open(&self, path: &str) -> bool;

    /// Returns the acceptor for TLS connections from pyql processes that identify this one by its
    /// key. With `None` such connections are closed.
    fn key_acceptor(&self) -> Option<TlsAcceptor>;
}

/// Serves clients until `shutdown`. Running requests may then finish.
pub async fn serve<A: RequestHandler>(
    listener: TcpListener,
    answering: Arc<A>,
    tls: Arc<ListenerTls>,
    limits: Arc<HttpLimits>,
    shutdown: CancellationToken,
) {
    let accept = AcceptLimits {
        connections: limits.connections,
        drain: DRAIN_LIMIT,
    };
    pyql_listener::serve(listener, accept, shutdown.clone(), |stream, peer, slot| {
        let server = Server {
            answering: answering.clone(),
            tls: tls.clone(),
            limits: limits.clone(),
            slot,
        };
        server.connection(stream, peer, shutdown.clone())
    })
    .await;
}

/// The state that a connection needs.
struct Server<A> {
    answering: Arc<A>,
    tls: Arc<ListenerTls>,
    limits: Arc<HttpLimits>,
    slot: Arc<ConnectionSlot>,
}

impl<A: RequestHandler> Server<A> {
    /// Serves one connection.
    async fn connection(self, stream: TcpStream, peer: SocketAddr, shutdown: CancellationToken) {
        let server = stream.local_addr().ok();
        let opening = async {
            let mut first = [0];
            stream.peek(&mut first).await.ok()?;
            if first != [TLS_HANDSHAKE] {
                return Some((Either::Left(stream), None));
            }
            let accepted = Box::pin(self.accept(stream)).await;
            let accepted = accepted.inspect_err(|error| tracing::debug!(%peer, %error, "no TLS"));
            let (stream, by_key) = accepted.ok()?;
            Some((Either::Right(Box::new(stream)), by_key))
        };
        let opened = tokio::select! {
            biased;
            opened = tokio::time::timeout(HEADER_LIMIT, opening) => opened,
            () = self.slot.dropped() => return,
            () = shutdown.cancelled() => return,
        };
        let Ok(Some((stream, tls))) = opened else {
            return;
        };
        let client = ClientInfo {
            address: Some(peer),
            server,
            is_encrypted: matches!(stream, Either::Right(_)),
        };
        let slot = self.slot.clone();
        let service = service_fn(move |mut request: hyper::Request<Incoming>| {
            if let Some(tls) = &tls {
                request.extensions_mut().insert(tls.clone());
            }
            request.extensions_mut().insert(client);
            self.answer(request, client)
        });
        let connection = http1::Builder::new()
            .timer(TokioTimer::new())
            .max_buf_size(BUFFER_BYTES_MAX)
            .header_read_timeout(HEADER_LIMIT)
            .serve_connection(TokioIo::new(Stalling::new(stream, STALL_LIMIT)), service);
        until_shutdown(connection, (peer, &slot), &shutdown).await;
    }

    /// Performs the handshake: with the key for a process that expects it, and otherwise with the
    /// certificate for clients.
    async fn accept(
        &self,
        stream: TcpStream,
    ) -> std::io::Result<(TlsStream<TcpStream>, Option<OverTls>)> {
        let begun = LazyConfigAcceptor::new(Default::default(), stream).await?;
        if !expects_key(begun.client_hello().signature_schemes()) {
            let config = self.tls.current().acceptor.config().clone();
            return Ok((begun.into_stream(config).await?, None));
        }
        let acceptor = self.answering.key_acceptor();
        let acceptor = acceptor.ok_or_else(|| std::io::Error::other("there is no key yet"))?;
        let stream = begun.into_stream(acceptor.config().clone()).await?;
        Ok((stream, Some(OverTls(acceptor))))
    }

    fn answer(
        &self,
        mut request: hyper::Request<Incoming>,
        client: ClientInfo,
    ) -> impl Future<Output = Result<Response, !>> + use<A> {
        let lacks_tls = self.tls.is_required() && !client.is_encrypted;
        let admission = Admission::begin(&self.limits, &self.slot, request.extensions_mut());
        let answering = self.answering.clone();
        let wants_problems = problem::is_wanted(request.headers());
        let challenges = Challenges::of(&request);
        async move {
            let mut response = if lacks_tls && !answering.is_open(request.uri().path()) {
                error::needs_tls()
            } else {
                admission.finish(answering.answer(request).await)
            };
            if wants_problems {
                response = Box::pin(problem::convert(response)).await;
            }
            challenges.add_to(&mut response);
            Ok(response)
        }
    }
}

/// Serves one connection until it ends, its slot is given to another one, or `shutdown`. A running
/// request may then finish.
pub async fn until_shutdown<I, S>(
    connection: http1::Connection<TokioIo<I>, S>,
    (peer, slot): (SocketAddr, &ConnectionSlot),
    shutdown: &CancellationToken,
) where
    I: AsyncRead + AsyncWrite + Unpin + Send + 'static,
    S: Service<hyper::Request<Incoming>, Response = Response, Error = !>,
{
    let mut connection = std::pin::pin!(connection.with_upgrades());
    let ended = tokio::select! {
        ended = connection.as_mut() => ended,
        () = slot.dropped() => return,
        () = shutdown.cancelled() => {
            connection.as_mut().graceful_shutdown();
            connection.await
        }
    };
    if let Err(error) = ended {
        tracing::debug!(%peer, %error, "connection broke off");
    }
}

/// Answers a request by the route that it names.
pub async fn route<B>(routes: Router, request: hyper::Request<B>) -> Response
where
    B: HttpBody<Data = Bytes, Error: Into<BoxError>> + Send + 'static,
{
    let request = request.map(Body::new);
    match TowerToHyperService::new(routes).call(request).await {
        Ok(response) => response,
        Err(never) => match never {},
    }
}

/// Middleware for all requests: adds a request id to the log and the response,
/// refuses input that no route reads, writes the audit log, answers OPTIONS, and converts errors
/// to JSON or to problems.
pub async fn around(mut request: Request, next: Next) -> Response {
    let id = request_id::ensure(request.headers_mut());
    let method = request.method().clone();
    let uri = request.uri().clone();
    let path = uri.path();
    let logged = tracing::info_span!("http", request_id = id.to_str().ok(), %method, path);
    let traced = request_id::span(&request, &id);
    let answering = async {
        let start = Instant::now();
        let wants_problems = problem::is_wanted(request.headers());
        let is_options = method == Method::OPTIONS;
        let mut response = match unused_input::reject_unused_input(request).await {
            Ok(request) => audit::around(request, next).await,
            Err(failure) => failure.into_response(),
        };
        if is_options && response.status() == StatusCode::METHOD_NOT_ALLOWED {
            let allow = response.headers().clone();
            response = StatusCode::OK.into_response();
            *response.headers_mut() = allow;
        }
        let mut response = error::as_json(response, || refused_routes::explain(&method, path));
        if wants_problems {
            response = Box::pin(problem::convert(response)).await;
        }
        response
            .headers_mut()
            .insert(request_id::HEADER, id.clone());
        let status = response.status().as_u16();
        let outcome = response.status().is_server_error().then_some("error");
        traced
            .record("http.response.status_code", i64::from(status))
            .record("otel.status_code", outcome);
        let micros = start.elapsed().as_micros();
        tracing::debug!(status, micros, "answered");
        response
    };
    let answering = answering.instrument(logged).instrument(traced.clone());
    request_id::CURRENT.scope(id.clone(), answering).await
}
