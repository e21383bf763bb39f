//! Requests to the nodes over SQL and REST, and what their failures mean for a write.

use std::time::{Duration, Instant};

use reqwest::RequestBuilder;
use tokio_postgres::{Client, NoTls, SimpleQueryMessage};

use super::network::{HTTP, address};
use crate::harness::group::PASSWORD;
use crate::harness::replicas::Told;

pub(super) const DATABASE: &str = "shop";

/// The time limit for the group to reach a state. It is less than TCP needs to notice a lost host.
const REACH_MAX: Duration = Duration::from_secs(40);

/// The time limit for one look at a state, and the pause before the next.
const LOOK_MAX: Duration = Duration::from_secs(8);
const LOOK_EVERY: Duration = Duration::from_millis(150);

/// The code of a failure of the connection.
pub(super) const CLOSED: &str = "closed";

#[derive(Debug)]
pub(super) struct Failure {
    /// The SQLSTATE, if there is one.
    pub(super) code: String,
    pub(super) text: String,
}

impl Failure {
    pub(super) fn new(code: &str, text: impl ToString) -> Failure {
        Failure {
            code: code.to_owned(),
            text: text.to_string(),
        }
    }

    /// Any SQLSTATE but 08007 promises that nothing was written.
    pub(super) fn told(&self) -> Told {
        if self.code == "08007" || self.code == CLOSED {
            Told::Unknown
        } else {
            Told::Refused
        }
    }
}

impl From<tokio_postgres::Error> for Failure {
    fn from(error: tokio_postgres::Error) -> Failure {
        error
            .as_db_error()
            .map_or(Failure::new(CLOSED, &error), |error| {
                Failure::new(error.code().code(), error.message())
            })
    }
}

impl From<reqwest::Error> for Failure {
    fn from(error: reqwest::Error) -> Failure {
        Failure::new(CLOSED, error)
    }
}

impl From<Failure> for String {
    fn from(failure: Failure) -> String {
        format!("{}: {}", failure.code, failure.text)
    }
}

pub(super) async fn connect(node: usize, database: &str) -> Result<Client, Failure> {
    connect_as(node, "admin", database).await
}

pub(super) async fn connect_as(node: usize, user: &str, database: &str) -> Result<Client, Failure> {
    let config = format!(
        "host={} user={user} password={PASSWORD} dbname={database}",
        address(node)
    );
    let (client, connection) = tokio_postgres::connect(&config, NoTls).await?;
    tokio::spawn(connection);
    Ok(client)
}

/// Returns the first value of each row.
pub(super) async fn column(client: &Client, sql: &str) -> Result<Vec<String>, Failure> {
    let first = |message| match message {
        SimpleQueryMessage::Row(row) => Some(row.get(0).unwrap_or_default().to_owned()),
        _ => None,
    };
    Ok(client
        .simple_query(sql)
        .await?
        .into_iter()
        .filter_map(first)
        .collect())
}

/// Like [`column`], on a new connection.
pub(super) async fn ask(node: usize, database: &str, sql: &str) -> Result<Vec<String>, String> {
    Ok(column(&connect(node, database).await?, sql).await?)
}

pub(super) fn url(node: usize, path: &str) -> String {
    format!("http://{}:{HTTP}{path}", address(node))
}

/// Returns the body of a successful answer.
pub(super) async fn send(request: RequestBuilder) -> Result<String, Failure> {
    let answer = request.basic_auth("admin", Some(PASSWORD)).send().await?;
    let status = answer.status();
    let text = answer.text().await?;
    if status.is_success() {
        return Ok(text);
    }
    let code = if status == 503 {
        "57P03"
    } else {
        status.as_str()
    };
    Err(Failure::new(
        json(&text)["code"].as_str().unwrap_or(code),
        text,
    ))
}

pub(super) fn json(text: &str) -> serde_json::Value {
    serde_json::from_str(text).unwrap_or_default()
}

/// Repeats `look` until it succeeds.
pub(super) async fn until<T>(
    what: &str,
    mut look: impl AsyncFnMut() -> Result<T, String>,
) -> Result<T, String> {
    let began = Instant::now();
    loop {
        match tokio::time::timeout(LOOK_MAX, look())
            .await
            .unwrap_or(Err("no answer".to_owned()))
        {
            Ok(found) => return Ok(found),
            Err(error) if began.elapsed() > REACH_MAX => {
                return Err(format!("waited in vain until {what}: {error}"));
            }
            Err(_) => tokio::time::sleep(LOOK_EVERY).await,
        }
    }
}

/// Fails with what was found unless a condition holds.
pub(super) fn require(holds: bool, found: impl std::fmt::Debug) -> Result<(), String> {
    if holds {
        Ok(())
    } else {
        Err(format!("{found:?}"))
    }
}
