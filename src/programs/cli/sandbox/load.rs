//! The workload of `--with-load`: a REST client that reads and writes through all nodes in turn.
//! After a node has stopped or come back, it checks that the database has every acknowledged write.

use std::collections::BTreeSet;
use std::fs::File;
use std::io::Write;
use std::net::SocketAddr;
use std::path::Path;
use std::time::Duration;

use pyql_base::error::{Error, Result, SqlState};
use pyql_base::runtime::Runtime;
use pyql_base::terminal::printable;
use pyql_node::sandbox::{CLUSTER, DEMO};
use pyql_rpc::joining::tls_client;
use pyql_rpc::keys::ExpectedPeer;
use reqwest::{Method, StatusCode};
use serde_json::{Value as Json, json};
use tokio::sync::watch;

use super::ledger::{Ledger, Outcome};
use super::member::reachable;
use crate::run::print;

/// The table that gets the writes.
const TABLE: &str = "sandbox_load";

/// The file in the sandbox's directory that has the load's lines.
const LOG: &str = "load.log";

/// The rows that are read after each write.
const READS: [&str; 3] = ["employees/1003", "positions/200101", "departments/2001"];

/// The pause before each write.
const PAUSE: Duration = Duration::from_millis(100);

/// The timeout for a request. It is longer than a node waits for a new leader.
const REQUEST_MAX: Duration = Duration::from_secs(15);

/// The number of writes after which the load checks its rows and deletes them.
const WRITES_MAX: usize = 20_000;

/// The number of errors in a row after which the load says that it gets no further.
const QUIET_ERRORS_MAX: u32 = 10;

/// The process id of each node, or `None` while the node is stopped.
pub(super) type Processes = Vec<Option<u32>>;

/// A request that was not acknowledged.
struct Failure {
    outcome: Outcome,
    reason: String,
}

impl From<reqwest::Error> for Failure {
    fn from(error: reqwest::Error) -> Failure {
        let (outcome, reason) = if error.is_connect() {
            (Outcome::Failed, "no connection")
        } else {
            (Outcome::Unknown, "no answer")
        };
        let reason = reason.to_owned();
        Failure { outcome, reason }
    }
}

/// Nodes are named by their positions, which count from 0.
pub(super) struct Load {
    client: reqwest::Client,
    addresses: Vec<SocketAddr>,
    ledger: Ledger,
    /// The number of errors since the last success.
    errors: u32,
    log: File,
    runtime: Runtime,
}

impl Load {
    /// `addresses` are the nodes' REST addresses.
    pub(super) fn new(
        addresses: Vec<SocketAddr>,
        directory: &Path,
        runtime: &Runtime,
    ) -> Result<Load> {
        let path = directory.join(LOG);
        let log = File::create(&path).map_err(|error| {
            let message = format!("cannot write {}: {error}", path.display());
            Error::new(SqlState::IO_ERROR, message)
        })?;
        Ok(Load {
            // TLS works with and without --require-tls, and the password is public.
            client: tls_client(REQUEST_MAX, ExpectedPeer::Anybody, None)
                .map_err(|error| Error::internal(error.to_string()))?,
            addresses,
            ledger: Ledger::starting_at(1),
            errors: 0,
            log,
            runtime: runtime.clone(),
        })
    }

    /// Runs until it is dropped. Like a load balancer, it leaves out the nodes that are stopped.
    pub(super) async fn run(mut self, processes: watch::Receiver<Processes>) -> ! {
        let mut checked = processes.borrow().clone();
        let mut is_prepared = false;
        let mut node = 0;
        loop {
            self.runtime.sleep(PAUSE).await;
            let current = processes.borrow().clone();
            let survivor = current.iter().position(Option::is_some);
            let number = node + 1;
            let done = match (current[node], survivor) {
                (Some(_), _) if !is_prepared => {
                    let prepared = self.prepare(node).await;
                    is_prepared = prepared.is_ok();
                    Some(prepared)
                }
                (Some(_), _) if checked[node] != current[node] => {
                    Some(self.check(node, &format!("node {number} is back")).await)
                }
                (None, Some(survivor)) if is_prepared && checked[node].is_some() => Some(
                    self.check(survivor, &format!("node {number} is down"))
                        .await,
                ),
                (Some(_), _) if self.ledger.len() >= WRITES_MAX => {
                    Some(self.start_over(node).await)
                }
                (Some(_), _) => Some(self.write_and_read(node).await),
                (None, _) => None,
            };
            match done {
                Some(Ok(())) => {
                    checked[node] = current[node];
                    self.errors = 0;
                }
                Some(Err(failure)) => self.count_error(&failure),
                None => {}
            }
            node = number % current.len();
        }
    }

    fn count_error(&mut self, failure: &Failure) {
        self.errors = self.errors.saturating_add(1);
        if self.errors == QUIET_ERRORS_MAX {
            self.say(&format!(
                "requests fail, and are tried again: {}",
                failure.reason
            ));
        }
    }

    /// Creates the table, and goes on after the ids of an earlier start.
    async fn prepare(&mut self, node: usize) -> Result<(), Failure> {
        let create =
            format!("CREATE TABLE IF NOT EXISTS {TABLE} (id bigint PRIMARY KEY, node int)");
        self.sql(node, &create, json!([])).await?;
        let last = self.stored(node).await?.pop_last();
        self.forget_before(node, last.unwrap_or(0) + 1).await?;
        self.say(&format!("reading, and writing to the table {TABLE}."));
        Ok(())
    }

    /// Keeps the table and the ledger small. No row is deleted before it was checked.
    async fn start_over(&mut self, node: usize) -> Result<(), Failure> {
        self.check(node, "the table is full, and will be emptied")
            .await?;
        self.forget_before(node, self.ledger.next_id()).await
    }

    async fn forget_before(&mut self, node: usize, first: u64) -> Result<(), Failure> {
        // This comes first, since the DELETE may take effect without an answer.
        self.ledger = Ledger::starting_at(first);
        let delete = format!("DELETE FROM {TABLE} WHERE id < $1");
        self.sql(node, &delete, json!([first])).await
    }

    async fn write_and_read(&mut self, node: usize) -> Result<(), Failure> {
        let insert = format!("INSERT INTO {TABLE} VALUES ($1, $2)");
        let row = json!([self.ledger.next_id(), node + 1]);
        let written = self.sql(node, &insert, row).await;
        self.ledger.record(match &written {
            Ok(()) => Outcome::Acknowledged,
            Err(failure) => failure.outcome,
        });
        written?;

        // The reads only feed the charts, and the user may have dropped their tables.
        for row in READS {
            let _ = self
                .send(node, Method::GET, &format!("table/{row}"), None)
                .await;
        }
        Ok(())
    }

    /// Compares the ledger with the rows that a node returns, and prints the result.
    async fn check(&mut self, node: usize, occasion: &str) -> Result<(), Failure> {
        let verdict = self.ledger.verdict(&self.stored(node).await?);
        self.say(&format!("{occasion}. {verdict}"));
        Ok(())
    }

    async fn stored(&self, node: usize) -> Result<BTreeSet<u64>, Failure> {
        let answer = self
            .send(node, Method::GET, &format!("table/{TABLE}"), None)
            .await?;
        let rows = answer["data"].as_array().into_iter().flatten();
        Ok(rows.filter_map(|row| row["id"].as_u64()).collect())
    }

    async fn sql(&self, node: usize, sql: &str, parameters: Json) -> Result<(), Failure> {
        let body = json!({"sql": sql, "parameters": parameters});
        self.send(node, Method::POST, "sql", Some(body))
            .await
            .map(drop)
    }

    async fn send(
        &self,
        node: usize,
        method: Method,
        path: &str,
        body: Option<Json>,
    ) -> Result<Json, Failure> {
        let address = reachable(self.addresses[node]);
        let mut request = self
            .client
            .request(
                method,
                format!("https://{address}/cluster/{CLUSTER}/{path}"),
            )
            .basic_auth(DEMO.0, Some(DEMO.1))
            .header("Accept", "application/json, application/problem+json")
            .timeout(REQUEST_MAX);
        if let Some(body) = body {
            request = request.json(&body);
        }
        let response = request.send().await?;
        let status = response.status();
        let answer: Json = response.json().await?;
        if status.is_success() {
            return Ok(answer);
        }
        // pyql promises that any other error has had no effect.
        let outcome = if status == StatusCode::GATEWAY_TIMEOUT {
            Outcome::Unknown
        } else {
            Outcome::Failed
        };
        let reason = printable(answer["detail"].as_str().unwrap_or(status.as_str()));
        Err(Failure { outcome, reason })
    }

    fn say(&mut self, text: &str) {
        let line = format!("Load: {text}\n");
        print(&line);
        let _ = self.log.write_all(line.as_bytes());
    }
}
