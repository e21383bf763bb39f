//! The command `pyql status`.

mod table;

use std::io::IsTerminal;
use std::time::Duration;

use clap::Args;
use reqwest::{Client, StatusCode};

use super::run::print;
use super::secret::Login;
use crate::error::{Error, Result, SqlState};
use crate::peer::joining::{client, reason, with_scheme};
use crate::runtime::Runtime;

/// The time limit for a connection to a node.
const CONNECT_MAX: Duration = Duration::from_secs(3);

/// The time limit for the answer of a node. Without a leader it waits five seconds
/// for one.
const ANSWER_MAX: Duration = Duration::from_secs(10);

/// Clears the terminal and goes to its first line.
const CLEAR: &str = "\x1b[H\x1b[2J";

#[derive(Args)]
pub(super) struct Status {
    /// The REST addresses of nodes, with commas in between. The first that answers
    /// is shown; all know the same
    #[arg(
        long,
        env = "PYQL_URL",
        value_delimiter = ',',
        default_value = "http://127.0.0.1:8080"
    )]
    url: Vec<String>,
    #[command(flatten)]
    login: Login,
    /// Prints the answer of the node, which is JSON
    #[arg(long)]
    json: bool,
    /// Repeats after this time
    #[arg(long, value_name = "SECONDS", num_args = 0..=1, default_missing_value = "2",
        value_parser = clap::value_parser!(u64).range(1..=86400))]
    watch: Option<u64>,
    /// Only says whether the node can serve clients, and fails if not. Needs no user
    #[arg(long, conflicts_with_all = ["json", "watch"])]
    ready: bool,
}

impl Status {
    pub(super) async fn run(self, runtime: Runtime) -> Result<()> {
        let client = client(CONNECT_MAX).map_err(|error| Error::internal(error.to_string()))?;
        if self.ready {
            let asking = |url: &str| client.get(format!("{url}/cluster/pyql/ready"));
            ask(&self.url, asking).await?;
            print("ready\n");
            return Ok(());
        }
        let login = self.login.read()?;
        let (user, password) = login.ok_or_else(|| {
            let message = "the user is missing: set --user, and --password or --password-file";
            Error::new(SqlState::INVALID_PARAMETER_VALUE, message)
        })?;
        loop {
            let show = |path| shown((&self.url, path), &client, (&user, &password), self.json);
            let (mut text, failure) = match show("status").await {
                Ok(text) => (text, None),
                Err(error) if error.kind().is_retryable() => {
                    (show("status/node").await.unwrap_or_default(), Some(error))
                }
                Err(error) => return Err(error),
            };
            let Some(seconds) = self.watch else {
                print(&text);
                return failure.map_or(Ok(()), Err);
            };
            // The nodes may be there again the next time.
            match failure {
                Some(error) if !self.json => text.push_str(&format!("{error}\n")),
                Some(error) if text.is_empty() => {
                    text = format!("{}\n", serde_json::json!({"error": error.message()}))
                }
                _ => {}
            }
            let is_terminal = !self.json && std::io::stdout().is_terminal();
            print(&format!("{}{text}", if is_terminal { CLEAR } else { "" }));
            runtime.sleep(Duration::from_secs(seconds)).await;
        }
    }
}

/// Asks for the state and returns it as tables or JSON.
async fn shown(
    (urls, path): (&[String], &str),
    client: &Client,
    (user, password): (&str, &str),
    json: bool,
) -> Result<String> {
    let asking = |url: &str| {
        let asking = client.get(format!("{url}/pyql/{path}"));
        asking.basic_auth(user, Some(password))
    };
    let (url, text) = ask(urls, asking).await?;
    if json {
        return Ok(format!("{}\n", text.trim_end()));
    }
    table::tables(&text).map_err(|error| {
        Error::internal(format!("{url} gives another answer than expected: {error}"))
    })
}

/// Asks one node after the other until one answers. Returns its URL and answer.
async fn ask(
    urls: &[String],
    request: impl Fn(&str) -> reqwest::RequestBuilder,
) -> Result<(String, String)> {
    let mut reasons = Vec::new();
    for url in urls {
        let url = with_scheme(url.trim_end_matches('/'));
        let reason = match request(&url).timeout(ANSWER_MAX).send().await {
            Ok(answer) => {
                let status = answer.status();
                let text = answer.text().await.unwrap_or_default();
                if status.is_success() {
                    return Ok((url, text));
                }
                let reason = reason(&text).unwrap_or_else(|| format!("status {status}"));
                if [StatusCode::UNAUTHORIZED, StatusCode::FORBIDDEN].contains(&status) {
                    let state = SqlState::INVALID_AUTHORIZATION_SPECIFICATION;
                    return Err(Error::new(state, format!("{url}: {reason}")));
                }
                reason
            }
            Err(error) if error.is_timeout() => "no answer in time".to_owned(),
            Err(error) if error.is_connect() => "no connection".to_owned(),
            Err(error) => error.without_url().to_string(),
        };
        reasons.push(format!("{url}: {reason}"));
    }
    Err(Error::unavailable(reasons.join("\n")))
}
