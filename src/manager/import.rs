//! The leader's side of an import: reads the tables of a joining database from its agent.

use std::convert::Infallible;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use pyql_base::error::{Error, Result, SqlState};
use pyql_base::runtime::{Instant, Runtime};
use pyql_catalog::Agent;
use pyql_catalog::schema::Schema;
use pyql_endpoint::Fault;
use pyql_endpoint::message::{EndpointAnswer, ImportId, ImportPage, ImportRequest, ImportTables};
use pyql_endpoint::remote::Remote;
use pyql_system::ReplicaView;
use pyql_types::digest::Digest;

/// The interval at which the agent is told to keep the tables locked.
const HOLD_EVERY: Duration = Duration::from_secs(5);

/// One attempt to import a database's tables; see [`ImportRequest`] for the steps. They fail
/// with 57P03 if another attempt may succeed, and otherwise with 08006.
pub struct Import {
    pub database: uuid::Uuid,
    pub agent: Agent,
    id: ImportId,
    remote: Remote,
    runtime: Runtime,
    began: Instant,
    /// The number of rows that were received.
    rows: AtomicU64,
    /// The estimated total number of rows; 0 if it is unknown.
    expected: AtomicU64,
}

impl Import {
    pub(super) fn new(
        remote: Remote,
        agent: Agent,
        database: uuid::Uuid,
        runtime: &Runtime,
    ) -> Import {
        Import {
            database,
            agent,
            id: ImportId(runtime.random_u64()),
            remote,
            runtime: runtime.clone(),
            began: runtime.now(),
            rows: AtomicU64::new(0),
            expected: AtomicU64::new(0),
        }
    }

    pub async fn open(&self, names: Vec<String>, known: Arc<Schema>) -> Result<ImportTables> {
        match self.ask(ImportRequest::Open(names, known)).await? {
            EndpointAnswer::ImportOpened(tables) => {
                let expected = tables.rows.unwrap_or(0);
                self.expected.store(expected, Ordering::Relaxed);
                Ok(tables)
            }
            _ => Err(unexpected()),
        }
    }

    /// Reads the table at a position up to the first page with rows after the skipped ones, or
    /// up to its end.
    pub async fn first_page(&self, position: usize, skip: u64) -> Result<ImportPage> {
        self.ask(ImportRequest::Begin { position, skip }).await?;
        loop {
            let page = self.next_page().await?;
            if page.is_last || !page.rows.is_empty() {
                let expected = self.expected.load(Ordering::Relaxed);
                let expected = expected.saturating_sub(page.skipped.rows);
                self.expected.store(expected, Ordering::Relaxed);
                return Ok(page);
            }
        }
    }

    pub async fn next_page(&self) -> Result<ImportPage> {
        let EndpointAnswer::ImportPage(page) = self.ask(ImportRequest::Read).await? else {
            return Err(unexpected());
        };
        self.rows
            .fetch_add(page.rows.len() as u64, Ordering::Relaxed);
        Ok(page)
    }

    /// Hashes all rows of the table at a position.
    pub async fn digest(&self, position: usize) -> Result<Digest> {
        Ok(self.first_page(position, u64::MAX).await?.read)
    }

    /// Keeps the tables locked as long as it is polled.
    pub async fn hold(&self) -> Infallible {
        loop {
            self.runtime.sleep(HOLD_EVERY).await;
            // If they were unlocked, the next step fails.
            let _ = self.ask(ImportRequest::Hold).await;
        }
    }

    pub async fn seal(&self) -> Result<()> {
        self.ask(ImportRequest::Seal).await.map(drop)
    }

    pub async fn close(&self, taken: bool) -> Result<()> {
        self.ask(ImportRequest::Close { taken }).await.map(drop)
    }

    async fn ask(&self, request: ImportRequest) -> Result<EndpointAnswer> {
        self.remote
            .import(self.id, request)
            .await
            .map_err(|fault| match fault {
                Fault::Unreachable(_) | Fault::PairedElsewhere(_) | Fault::Locked { .. } => {
                    Error::unavailable(cannot_join(&self.agent, &fault).message())
                }
                fault => cannot_join(&self.agent, &fault),
            })
    }

    /// The import's row in `pyql.replicas`, for the data cluster with this name.
    pub(super) fn view(&self, cluster: &str) -> ReplicaView {
        let rows = self.rows.load(Ordering::Relaxed);
        let seconds = self.runtime.now().since(self.began).as_secs_f64();
        // An estimate that was too low says nothing about the rest.
        let total = Some(self.expected.load(Ordering::Relaxed)).filter(|it| *it > rows);
        let left = total.filter(|_| rows > 0).map(|it| (it - rows) as f64);
        ReplicaView {
            engine: self.agent.engine.name().into(),
            phase: Some("importing tables".into()),
            rows_done: Some(rows),
            rows_total: total,
            seconds_left: left.map(|it| it * seconds / rows as f64),
            rows_per_second: (seconds > 0.0).then(|| rows as f64 / seconds),
            address: self.agent.address.clone(),
            ..interrupted(cluster, self.database)
        }
    }
}

/// The row in `pyql.replicas` of a database whose import was interrupted.
pub(super) fn interrupted(cluster: &str, endpoint: uuid::Uuid) -> ReplicaView {
    ReplicaView {
        cluster: cluster.to_owned(),
        endpoint,
        state: "new".into(),
        phase: Some("join interrupted".into()),
        ..ReplicaView::default()
    }
}

pub(super) fn cannot_join(agent: &Agent, fault: &Fault) -> Error {
    let message = format!("endpoint {} cannot join: {fault}", agent.address);
    Error::new(SqlState::CONNECTION_FAILURE, message)
}

fn unexpected() -> Error {
    Error::new(
        SqlState::PROTOCOL_VIOLATION,
        "the endpoint answers another request",
    )
}
