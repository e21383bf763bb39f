//! Asks whichever of several nodes answers.

use std::time::Duration;

use futures::StreamExt;
use futures::stream::FuturesUnordered;
use pyql_base::error::{Error, Result, SqlState};
use pyql_base::runtime::Runtime;
use pyql_base::tls::client::Roots;
use pyql_base::tls::tls_error;
use pyql_rpc::joining::{cause, node_client, reason, with_scheme};
use reqwest::{Client, Method, StatusCode};

/// The REST address of a node on this machine, unless it was told another.
pub(super) const URL: &str = "http://127.0.0.1:8080";

/// The time limit for a connection to a node.
const CONNECT_MAX: Duration = Duration::from_secs(3);

/// The time limit for the answer of a node. Without a leader it waits five seconds
/// for one.
const ANSWER_MAX: Duration = Duration::from_secs(10);

/// The time after which the next node is asked as well.
const HEAD_START: Duration = Duration::from_millis(500);

/// The nodes of a group whose addresses a command was given.
pub(super) struct Nodes {
    pub(super) urls: Vec<String>,
    pub(super) client: Client,
    runtime: Runtime,
    /// The time limit for the answer to a POST.
    pub(super) post_max: Duration,
    /// The value of the header `Accept`.
    pub(super) accept: &'static str,
}

impl Nodes {
    /// Creates the client. With `roots`, all addresses mean `https://`.
    pub(super) fn new(urls: &[String], roots: Option<Roots>, runtime: &Runtime) -> Result<Nodes> {
        let urls = urls.iter().map(|url| {
            let url = with_scheme(url.trim_end_matches('/'));
            match url.strip_prefix("http://") {
                Some(address) if roots.is_some() => format!("https://{address}"),
                _ => url,
            }
        });
        let client = node_client(CONNECT_MAX, roots.as_ref());
        Ok(Nodes {
            urls: urls.collect(),
            client: client.map_err(|error| Error::internal(error.to_string()))?,
            runtime: runtime.clone(),
            post_max: ANSWER_MAX,
            accept: "*/*",
        })
    }

    /// Returns the URL and the answer of the first node that answers. They are asked in order,
    /// each when the one before has failed or is slow. Fails at once if the user is refused.
    pub(super) async fn ask(
        &self,
        path: &str,
        login: Option<&(String, String)>,
    ) -> Result<(&str, String)> {
        let ask = async |position: usize| {
            (
                position,
                self.ask_one((&self.urls[position], path), login, None)
                    .await,
            )
        };
        let mut positions = 0..self.urls.len();
        let mut asked = FuturesUnordered::new();
        let mut reasons = vec![String::new(); self.urls.len()];
        loop {
            asked.extend(positions.next().map(&ask));
            let (position, outcome) = match self.runtime.timeout(HEAD_START, asked.next()).await {
                Ok(Some(answered)) => answered,
                Ok(None) => return Err(Error::unavailable(reasons.join("\n"))),
                Err(_) => continue,
            };
            let url = &self.urls[position];
            match outcome {
                Ok(text) => return Ok((url, text)),
                Err(error) if error.kind().is_retryable() => {
                    reasons[position] = format!("{url}: {}", error.message());
                }
                Err(error) => {
                    let message = format!("{url}: {}", error.message());
                    return Err(Error::new(error.state(), message));
                }
            }
        }
    }

    /// Sends a POST once, to the first node that answers at all.
    pub(super) async fn post(
        &self,
        path: &str,
        login: &(String, String),
        body: &serde_json::Value,
    ) -> Result<String> {
        self.send(Method::POST, path, login, body).await
    }

    /// Like [`Nodes::post`], with any method.
    pub(super) async fn send(
        &self,
        method: Method,
        path: &str,
        login: &(String, String),
        body: &serde_json::Value,
    ) -> Result<String> {
        let (url, _) = self.ask("/pyql/status/node", Some(login)).await?;
        self.ask_one((url, path), Some(login), Some((&method, body)))
            .await
    }

    /// Sends a GET, or another method with a body.
    async fn ask_one(
        &self,
        (url, path): (&str, &str),
        login: Option<&(String, String)>,
        body: Option<(&Method, &serde_json::Value)>,
    ) -> Result<String> {
        let request = match body {
            Some((method, body)) => self
                .client
                .request(method.clone(), format!("{url}{path}"))
                .json(body),
            None => self.client.get(format!("{url}{path}")),
        };
        let mut request = request
            .header(reqwest::header::ACCEPT, self.accept)
            .timeout(if body.is_some() {
                self.post_max
            } else {
                ANSWER_MAX
            });
        if let Some((user, password)) = login {
            request = request.basic_auth(user, Some(password));
        }
        let answer = request.send().await.map_err(unanswered)?;
        let status = answer.status();
        let text = answer.text().await.map_err(unanswered)?;
        if status.is_success() {
            return Ok(text);
        }
        let reason = reason(&text).map_or_else(|| format!("status {status}"), reworded);
        if body.is_some()
            && let Some(state) = reported_state(&text)
        {
            return Err(Error::new(state, reason));
        }
        Err(match status {
            StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN => {
                Error::new(SqlState::INVALID_AUTHORIZATION_SPECIFICATION, reason)
            }
            StatusCode::NOT_FOUND if body.is_none() => {
                Error::unavailable(format!("no node, or one of a version without {path}"))
            }
            status if status.is_client_error() && body.is_some() => {
                Error::new(SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE, reason)
            }
            _ => Error::unavailable(reason),
        })
    }
}

/// Explains the two refusals whose body the REST API keeps for the original's clients. That body
/// has no code, so only the text identifies them.
fn reworded(reason: String) -> String {
    if reason == "un-authorized access" {
        return "permission denied: run this command as an admin".to_owned();
    }
    let named = reason.split_once(" access to cluster with name ");
    match named.and_then(|(_, rest)| rest.split_once(", no cluster was found")) {
        Some((name, _)) => format!(
            "database {name} does not exist, or you have no access to it; see `pyql databases list` and `pyql databases share`"
        ),
        None => reason,
    }
}

/// The SQLSTATE in a node's error response.
fn reported_state(response: &str) -> Option<SqlState> {
    let response: serde_json::Value = serde_json::from_str(response).ok()?;
    response["code"]
        .as_str()?
        .as_bytes()
        .try_into()
        .ok()
        .map(SqlState)
}

fn unanswered(error: reqwest::Error) -> Error {
    Error::unavailable(match error {
        error if error.is_timeout() => "no answer in time".to_owned(),
        error if tls_error(&error).is_some() => {
            format!("{}; --tls-ca names a private authority", cause(&error))
        }
        error if error.is_connect() => "no connection".to_owned(),
        error => error.without_url().to_string(),
    })
}
