//! The HTTP client that `object_store` sends its requests with.
//!
//! Unlike the library's own client, it limits the size of responses, and passes on only the code
//! of an error response. The rest of such a response may repeat the access key and the signature.

use std::time::Duration;

use object_store::ClientOptions;
use object_store::client::{
    HttpClient, HttpConnector, HttpError, HttpErrorKind, HttpRequest, HttpResponse, HttpService,
};
use pyql_base::error::{Error, Result, SqlState};
use reqwest::header::{AUTHORIZATION, CONTENT_LENGTH, HeaderValue};
use reqwest::{Body, Client, StatusCode};

use crate::transport::{read_body, request_failed};

/// The maximum length of the code in an error response.
const CODE_BYTES_MAX: usize = 64;

/// The statuses besides 5xx after which the same request may succeed.
const TRANSIENT_STATUSES: [StatusCode; 2] =
    [StatusCode::REQUEST_TIMEOUT, StatusCode::TOO_MANY_REQUESTS];

/// The codes that say the same with another status, mostly 400 or 409.
const TRANSIENT_CODES: [&str; 14] = [
    // The request was too slow, or was damaged on its way.
    "RequestTimeout",
    "RequestTimeoutException",
    "ClientDisconnected",
    "IncompleteBody",
    "BadDigest",
    "XAmzContentSHA256Mismatch",
    // Another request was at work on the same key.
    "OperationAborted",
    "ConditionalRequestConflict",
    "PriorRequestNotComplete",
    // The server, or the service with its encryption keys, wants fewer requests.
    "SlowDown",
    "Throttling",
    "ThrottlingException",
    "KMS.ThrottlingException",
    "RequestLimitExceeded",
];

/// The bounds of one request.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Limits {
    pub(crate) connect_timeout: Duration,
    pub(crate) request_timeout: Duration,
    pub(crate) response_bytes_max: usize,
}

#[derive(Clone, Debug)]
pub(crate) struct Http {
    /// The name of the server in error messages.
    server: String,
    client: Client,
    limits: Limits,
    /// Replaces an empty `Authorization` header, which is otherwise left out.
    pub(crate) authorization: Option<HeaderValue>,
}

impl Http {
    /// Creates a client that trusts the system's root certificates, or `SSL_CERT_FILE` on Linux.
    /// It follows no redirects and uses no proxy.
    pub(crate) fn new(server: String, limits: Limits) -> Result<Http> {
        pyql_base::tls::install_provider();
        let builder = || {
            Client::builder()
                .connect_timeout(limits.connect_timeout)
                .timeout(limits.request_timeout)
                .redirect(reqwest::redirect::Policy::none())
                .no_proxy()
        };
        // Small containers have no root certificates, but need none for `http://`.
        let client = builder()
            .build()
            .or_else(|_| builder().tls_certs_only([]).build());
        Ok(Http {
            server,
            client: client.map_err(|error| Error::internal(error.to_string()))?,
            limits,
            authorization: None,
        })
    }

    async fn send(&self, request: HttpRequest) -> Result<HttpResponse> {
        let (mut head, body) = request.into_parts();
        let authorization = head.headers.remove(AUTHORIZATION).and_then(|given| {
            if given.is_empty() {
                self.authorization.clone()
            } else {
                Some(given)
            }
        });
        head.headers
            .extend(authorization.map(|authorization| (AUTHORIZATION, authorization)));
        let request = self.client.request(head.method, head.uri.to_string());
        let sent = request.headers(head.headers).body(Body::wrap(body)).send();
        let response = sent
            .await
            .map_err(|error| request_failed(&self.server, error))?;
        let status = response.status();
        let mut headers = response.headers().clone();
        let mut body = read_body(&self.server, response, self.limits.response_bytes_max).await?;
        if !status.is_success() {
            self.require_missing_key(status, &body)?;
            body.clear();
        }
        // The library requires this header, which a chunked response lacks.
        headers.insert(CONTENT_LENGTH, body.len().into());
        let mut response = HttpResponse::new(body.into());
        *response.status_mut() = status;
        *response.headers_mut() = headers;
        Ok(response)
    }

    /// Turns an error response into an error, unless it says that a key does not exist. The library
    /// would take every 404 for that, and a missing bucket would look empty.
    fn require_missing_key(&self, status: StatusCode, body: &[u8]) -> Result<()> {
        let text = String::from_utf8_lossy(body);
        let code = text
            .split_once("<Code>")
            .and_then(|(_, rest)| rest.split_once("</Code>"))
            .map(|(code, _)| code)
            .filter(|code| code.len() <= CODE_BYTES_MAX)
            .unwrap_or("no code");
        if status == StatusCode::NOT_FOUND && code == "NoSuchKey" {
            return Ok(());
        }
        let message = format!("{}: the server answers {status} ({code})", self.server);
        if status.is_server_error()
            || TRANSIENT_STATUSES.contains(&status)
            || TRANSIENT_CODES.contains(&code)
        {
            return Err(Error::unavailable(message));
        }
        Err(Error::new(SqlState::IO_ERROR, message))
    }
}

impl HttpConnector for Http {
    fn connect(&self, _: &ClientOptions) -> object_store::Result<HttpClient> {
        Ok(HttpClient::new(self.clone()))
    }
}

#[async_trait::async_trait]
impl HttpService for Http {
    async fn call(&self, request: HttpRequest) -> std::result::Result<HttpResponse, HttpError> {
        self.send(request).await.map_err(|error| {
            // The library retries the first kind. All our requests are idempotent.
            let kind = if error.kind().is_retryable() {
                HttpErrorKind::Request
            } else {
                HttpErrorKind::Unknown
            };
            HttpError::new(kind, error)
        })
    }
}

/// Returns the error of [`Http`] that has caused an error of the library.
pub(crate) fn cause(error: &object_store::Error) -> Option<Error> {
    let first: &(dyn std::error::Error + 'static) = error;
    std::iter::successors(Some(first), |&error| error.source())
        .find_map(|error| error.downcast_ref::<Error>())
        .cloned()
}
