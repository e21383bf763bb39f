//! Asks a node to admit this process: as a node of the cluster, or with its
//! database as a replica of a data cluster.

use std::collections::VecDeque;
use std::io::ErrorKind;
use std::sync::Arc;
use std::time::Duration;

use pyql_base::error::{Error, Result, SqlState};
use pyql_base::runtime::Runtime;
use pyql_base::tls::client::{Roots, Verification};
use pyql_base::tls::tls_error;
use pyql_catalog::group::{Format, UPGRADE_HINT};
use serde::Serialize;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

use super::keys::{CallerKeys, ExpectedPeer, with_tls};

/// The pause between two attempts.
const PAUSE: Duration = Duration::from_millis(500);

/// The maximum pause between attempts. The pause grows with the duration of the last attempt.
const PAUSE_MAX: Duration = Duration::from_secs(60);

/// The HTTP statuses after which a join is not retried.
const FINAL: [reqwest::StatusCode; 2] = [
    reqwest::StatusCode::INTERNAL_SERVER_ERROR,
    reqwest::StatusCode::NOT_IMPLEMENTED,
];

/// The HTTP statuses with which other web servers answer a request to join.
const NO_SUCH_ROUTE: [reqwest::StatusCode; 3] = [
    reqwest::StatusCode::NOT_FOUND,
    reqwest::StatusCode::METHOD_NOT_ALLOWED,
    reqwest::StatusCode::NOT_IMPLEMENTED,
];

const PORT_HINT: &str = "Use the --http port of a running node, which is 8080 by default.";

/// The timeout for finding out what kind of server listens at an address.
const PROBE_MAX: Duration = Duration::from_secs(2);

const CONNECT_MAX: Duration = Duration::from_secs(5);

/// An error of HTTP or of TLS.
pub type AnyError = Box<dyn std::error::Error + Send + Sync>;

/// The credentials with which a process joins.
#[derive(Clone)]
pub enum JoinCredentials {
    /// A join token.
    Token(String),
    /// A login, sent by HTTP basic authentication.
    Password {
        /// The name of a user of the cluster.
        user: String,
        /// The password in plain text, which must never be logged.
        password: String,
    },
}

/// A request to join, and the node to which it is sent.
pub struct Request<'a, T> {
    /// The comma-separated REST addresses of nodes, with or without `http://`.
    pub url: &'a str,
    /// If set, the node's certificate must be issued for its host by one of these roots.
    pub roots: Option<&'a Roots>,
    /// `pyql`, or the name of the data cluster.
    pub cluster: &'a str,
    /// Authenticates the request. A token also names the key by which the node is verified.
    pub login: &'a JoinCredentials,
    /// Describes the joining node or database. It is sent as JSON.
    pub body: &'a T,
    /// The timeout for an answer.
    pub answer_max: Duration,
    /// The timeout for all attempts. The nodes may start at the same time as
    /// this process.
    pub attempts_max: Duration,
}

/// The reason why one attempt to join has failed.
enum Failure {
    /// The cluster has refused, and any other node would refuse too.
    Refused(SqlState, String),
    /// The address is not the address of a node's REST API.
    WrongAddress(String),
    /// The node has answered that it cannot admit this process now.
    Busy(String),
    /// No answer has arrived.
    Unreachable(String),
}

/// Asks the nodes in turn until one answers, and returns the answer. Fails at once if a node
/// refuses, or if all addresses are wrong.
pub async fn ask<T: Serialize>(request: &Request<'_, T>, runtime: &Runtime) -> Result<Vec<u8>> {
    let urls = request.url.split(',');
    let mut urls: VecDeque<_> = urls.map(|url| url.trim().trim_end_matches('/')).collect();
    let deadline = runtime.now() + request.attempts_max;
    loop {
        let url = urls.pop_front().unwrap_or_default();
        let failed = |state, reason: &str| {
            Error::new(
                state,
                format!("cannot join {} at {url}: {reason}", request.cluster),
            )
        };
        let began = runtime.now();
        let (reason, pause) = match attempt(request, url, runtime).await {
            Ok(answer) => return Ok(answer),
            Err(Failure::Refused(state, reason)) => return Err(failed(state, &reason)),
            Err(Failure::WrongAddress(reason)) if urls.is_empty() => {
                return Err(failed(SqlState::INVALID_PARAMETER_VALUE, &reason).hint(PORT_HINT));
            }
            Err(Failure::WrongAddress(reason)) => {
                tracing::warn!(url, reason, "skipping an address. {PORT_HINT}");
                continue;
            }
            // The attempt may have locked a database's tables. Their users get as much time.
            Err(Failure::Busy(reason)) => (reason, runtime.now().since(began)),
            Err(Failure::Unreachable(reason)) => (reason, PAUSE),
        };
        if runtime.now() >= deadline {
            return Err(failed(SqlState::CANNOT_CONNECT_NOW, &reason));
        }
        tracing::warn!(url, reason, "not admitted yet");
        urls.push_back(url);
        runtime.sleep(pause.clamp(PAUSE, PAUSE_MAX)).await;
    }
}

/// Asks one node once.
async fn attempt<T: Serialize>(
    request: &Request<'_, T>,
    url: &str,
    runtime: &Runtime,
) -> Result<Vec<u8>, Failure> {
    let mut route = reqwest::Url::parse(&with_scheme(url))
        .map_err(|error| Failure::WrongAddress(error.to_string()))?;
    if let Ok(mut segments) = route.path_segments_mut() {
        // The name may be that of an owner and a data cluster, with a slash.
        { segments.pop_if_empty() }.extend(["cluster", request.cluster, "join"]);
    }
    if request.roots.is_some() {
        route = with_tls(route)
            .ok_or_else(|| Failure::WrongAddress("the address has no host".to_owned()))?;
    }
    // Such a node would register this process, and only then find that they cannot work together.
    let format = format_of_node(&route, request.roots).await;
    if format.is_some_and(|format| format < Format::OLDEST) {
        let reason = format!("the cluster runs a pyql older than 0.6.0. {UPGRADE_HINT}");
        return Err(Failure::Refused(
            SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE,
            reason,
        ));
    }
    let answer = match send(request, &route, runtime).await {
        Ok(answer) => answer,
        Err(error) => return Err(diagnose(error, &route, runtime).await),
    };
    let status = answer.status();
    if status.is_success() {
        let bytes = answer.bytes().await.map(Vec::from);
        return bytes
            .map_err(|error| Failure::Refused(SqlState::CANNOT_CONNECT_NOW, error.to_string()));
    }
    let text = answer.text().await.unwrap_or_default();
    let reason = match reason(&text) {
        Some(reason) => reason,
        None if NO_SUCH_ROUTE.contains(&status) => {
            let reason = format!("this web server is not a pyql node: it answers {status}");
            return Err(Failure::WrongAddress(reason));
        }
        None => format!("{status} {}", text.trim()),
    };
    Err(if status == reqwest::StatusCode::UNAUTHORIZED {
        Failure::Refused(SqlState::INVALID_PASSWORD, reason)
    } else if has_state(&text, SqlState::PAIRED_ELSEWHERE) {
        Failure::Refused(SqlState::PAIRED_ELSEWHERE, reason)
    } else if has_state(&text, SqlState::WAS_RELEASED) {
        Failure::Refused(SqlState::WAS_RELEASED, reason)
    } else if status.is_client_error() || FINAL.contains(&status) {
        Failure::Refused(SqlState::INVALID_PARAMETER_VALUE, reason)
    } else {
        Failure::Busy(reason)
    })
}

/// The format that the metrics of a node show. `None` if they cannot be read.
async fn format_of_node(route: &reqwest::Url, roots: Option<&Roots>) -> Option<Format> {
    let (client, mut url) = if route.scheme() == "http" {
        let client = tls_client(CONNECT_MAX, ExpectedPeer::Anybody, None);
        (client.ok()?, with_tls(route.clone())?)
    } else {
        (node_client(CONNECT_MAX, roots).ok()?, route.clone())
    };
    url.set_path("/metrics");
    let answer = client.get(url).timeout(PROBE_MAX).send().await.ok()?;
    let page = answer.text().await.ok()?;
    let labels = page
        .lines()
        .find_map(|line| line.strip_prefix("pyql_build_info{"))?;
    let (number, _) = labels.split_once("format=\"")?.1.split_once('"')?;
    number.parse().ok().map(Format)
}

/// Finds out why a request got no HTTP response.
async fn diagnose(error: AnyError, route: &reqwest::Url, runtime: &Runtime) -> Failure {
    let port = route.port_or_known_default().unwrap_or_default();
    let is_http = route.scheme() == "http";
    let timed_out = error.downcast_ref().is_some_and(reqwest::Error::is_timeout);
    let listener = if timed_out {
        Listener::Unknown
    } else {
        probe(route, runtime).await
    };
    let tls_only =
        format!("port {port} looks like the --peer port of a node, or like an HTTPS proxy");
    match (listener, tls_error(&*error)) {
        (Listener::Postgres, _) => {
            Failure::WrongAddress(format!("port {port} is for PostgreSQL clients"))
        }
        (Listener::TlsOnly, _) if is_http => {
            Failure::WrongAddress(format!("{tls_only}, which needs https://"))
        }
        (Listener::TlsOnly, Some(refused @ rustls::Error::InvalidCertificate(_))) => {
            Failure::WrongAddress(format!("{refused}; {tls_only}"))
        }
        (_, Some(rustls::Error::InvalidCertificate(_))) if is_http => {
            let reason = "token authentication failed: the token is not from this cluster";
            Failure::Refused(SqlState::INVALID_PASSWORD, reason.to_owned())
        }
        (_, Some(refused @ rustls::Error::InvalidCertificate(_))) => {
            Failure::Refused(SqlState::INVALID_PARAMETER_VALUE, refused.to_string())
        }
        (_, Some(rustls::Error::InvalidMessage(_))) => {
            Failure::Unreachable(format!("it does not answer with TLS. {PORT_HINT}"))
        }
        (Listener::Nothing, _) => {
            Failure::Unreachable(format!("nothing listens on port {port}. {PORT_HINT}"))
        }
        _ => Failure::Unreachable(cause(&*error).to_string()),
    }
}

/// The kind of server at an address.
#[derive(PartialEq)]
enum Listener {
    Nothing,
    Postgres,
    /// Not a node's REST port, which always answers plain text with plain text.
    TlsOnly,
    Unknown,
}

/// Sends PostgreSQL's `SSLRequest`, to which each port of a node answers with another first byte.
async fn probe(route: &reqwest::Url, runtime: &Runtime) -> Listener {
    const SSL_REQUEST: [u8; 8] = [0, 0, 0, 8, 0x04, 0xd2, 0x16, 0x2f];
    const TLS_ALERT: u8 = 0x15;
    let port = route.port_or_known_default().unwrap_or_default();
    let address = format!("{}:{port}", route.host_str().unwrap_or_default());
    let mut answer = [0; 2];
    let exchange = async {
        let mut stream = TcpStream::connect(address).await?;
        stream.write_all(&SSL_REQUEST).await?;
        stream.read(&mut answer).await
    };
    let length = runtime.timeout(PROBE_MAX, exchange).await;
    match (length, answer[0]) {
        (Ok(Ok(1)), b'S' | b'N') => Listener::Postgres,
        (Ok(Ok(_)), TLS_ALERT) => Listener::TlsOnly,
        (Ok(Err(error)), _) if error.kind() == ErrorKind::ConnectionRefused => Listener::Nothing,
        _ => Listener::Unknown,
    }
}

/// Whether the body of a refusal reports this SQLSTATE.
fn has_state(body: &str, state: SqlState) -> bool {
    serde_json::from_str::<serde_json::Value>(body).is_ok_and(|body| body["code"] == state.as_str())
}

/// Sends the request over TLS. If the credentials name no key and the server does not speak TLS,
/// as with an HTTP proxy, it is sent in plain text.
async fn send<T: Serialize>(
    request: &Request<'_, T>,
    route: &reqwest::Url,
    runtime: &Runtime,
) -> Result<reqwest::Response, AnyError> {
    let post = |client: reqwest::Client, url: reqwest::Url| {
        let asking = client.post(url);
        let asking = match request.login {
            JoinCredentials::Token(token) => {
                asking.header("Authentication", format!("Token {token}"))
            }
            JoinCredentials::Password { user, password } => asking.basic_auth(user, Some(password)),
        };
        asking.timeout(request.answer_max).json(request.body).send()
    };
    if route.scheme() != "http" {
        let client = node_client(CONNECT_MAX, request.roots)?;
        return Ok(post(client, route.clone()).await?);
    }
    let issuer = match request.login {
        JoinCredentials::Token(token) => ExpectedPeer::issuer_of(token),
        JoinCredentials::Password { .. } => None,
    };
    let needs_tls = issuer.is_some();
    let client = tls_client(CONNECT_MAX, issuer.unwrap_or(ExpectedPeer::Anybody), None)?;
    let url = with_tls(route.clone()).ok_or("the address has no host")?;
    match post(client, url).await {
        Err(error)
            if !needs_tls
                && matches!(tls_error(&error), Some(rustls::Error::InvalidMessage(_))) =>
        {
            // A mistyped port must not put the password on the network.
            if probe(route, runtime).await == Listener::Postgres {
                return Err(error.into());
            }
            tracing::warn!(url = request.url, "the request to join is not encrypted");
            Ok(post(plain_client(CONNECT_MAX)?, route.clone()).await?)
        }
        answer => Ok(answer?),
    }
}

/// The root cause of an error, such as "Connection refused".
pub fn cause(error: &dyn std::error::Error) -> &dyn std::error::Error {
    error.source().map_or(error, cause)
}

/// The REST address of a node with `http://`, unless it names a scheme.
pub fn with_scheme(url: &str) -> String {
    if url.contains("://") {
        url.to_owned()
    } else {
        format!("http://{url}")
    }
}

/// Extracts the message from a node's error response.
pub fn reason(body: &str) -> Option<String> {
    let body: serde_json::Value = serde_json::from_str(body).ok()?;
    let found = ["error", "message", "warning"].map(|key| body.get(key)?.as_str());
    found.into_iter().flatten().next().map(str::to_owned)
}

/// An HTTP client that has no certificate of its own.
pub fn client(connect_max: Duration) -> reqwest::Result<reqwest::Client> {
    // Small containers have no root certificates, but need none for http.
    builder(connect_max)
        .build()
        .or_else(|_| plain_client(connect_max))
}

/// A client for the REST ports of nodes. With `roots` it speaks only `https://`, and trusts no
/// other certificates.
pub fn node_client(
    connect_max: Duration,
    roots: Option<&Roots>,
) -> Result<reqwest::Client, AnyError> {
    let Some(roots) = roots else {
        return Ok(client(connect_max)?);
    };
    let config = Verification::IssuerAndHost(roots.clone()).client()?;
    let builder = builder(connect_max).https_only(true);
    Ok(builder.tls_backend_preconfigured(config).build()?)
}

/// A client for `http://` only. Reading the root certificates takes long.
pub fn plain_client(connect_max: Duration) -> reqwest::Result<reqwest::Client> {
    builder(connect_max).tls_certs_only([]).build()
}

/// A client for `https://` only, which knows the server by its key.
pub fn tls_client(
    connect_max: Duration,
    server: ExpectedPeer,
    own: Option<Arc<CallerKeys>>,
) -> Result<reqwest::Client, AnyError> {
    let builder = builder(connect_max).https_only(true);
    Ok(builder
        .tls_backend_preconfigured(server.client(own)?)
        .build()?)
}

/// The settings of all clients: no redirects and no proxies.
pub fn builder(connect_max: Duration) -> reqwest::ClientBuilder {
    pyql_base::tls::install_provider();
    reqwest::Client::builder()
        .connect_timeout(connect_max)
        .redirect(reqwest::redirect::Policy::none())
        .no_proxy()
}
