//! A database as the REST API of `pyql agent` uses it: with the tables and data
//! of other programs, which may use it at the same time.

use std::fmt::Display;
use std::sync::Arc;
use std::time::Duration;

use pyql_base::error::{Error, Result, SqlState};
use pyql_base::runtime::{Runtime, Task};
use pyql_catalog::schema::Schema;
use pyql_introspection::Existing;
use pyql_json::Translation;
use pyql_macros::boxed_async;
use pyql_types::{Row, Type, row_bytes};
use tokio::sync::mpsc::Receiver;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use uuid::Uuid;

/// The timeout of a statement, until its last row is sent.
pub const STATEMENT_LIMIT: Duration = Duration::from_secs(60);

/// The number of rows that are sent together.
const BATCH_ROWS: usize = 256;

/// Rows of about this size are sent together.
const BATCH_BYTES: usize = 256 << 10;

/// The number of batches that wait for a slow client. Smaller results do not keep
/// the database's locks.
pub const BATCHES: usize = 32;

/// The maximum number of connections for statements.
const CONNECTIONS: usize = 16;

/// The time that a request waits for a free connection.
const CONNECTION_WAIT: Duration = Duration::from_secs(3);

/// Limits the number of statements that run at the same time.
pub struct StatementSlots {
    free: Arc<Semaphore>,
    runtime: Runtime,
}

impl StatementSlots {
    /// Creates the slots, all of them free.
    pub fn new(runtime: &Runtime) -> StatementSlots {
        StatementSlots {
            free: Arc::new(Semaphore::new(CONNECTIONS)),
            runtime: runtime.clone(),
        }
    }

    /// Waits a bounded time for a free slot, which is held until the permit is dropped.
    pub async fn take(&self) -> Result<OwnedSemaphorePermit> {
        let free = self.free.clone().acquire_owned();
        let free = self.runtime.timeout(CONNECTION_WAIT, free).await;
        let busy = || Error::unavailable("all connections to the database are busy");
        free.map_err(|_| busy())?.map_err(|_| busy())
    }
}

/// The result of a query.
pub struct Selected {
    /// The types of the result columns.
    pub types: Vec<Type>,
    /// The rows as they are read. An error ends them.
    pub rows: Receiver<Result<Vec<Row>>>,
    /// Reads the rows, and ends after the last one. Only if it succeeds are the rows
    /// complete.
    pub sending: Task<Result<()>>,
}

/// Rows that are sent together.
#[derive(Default)]
pub struct RowBatch {
    rows: Vec<Row>,
    bytes: usize,
}

impl RowBatch {
    /// Adds a row. Returns the rows if they should be sent.
    pub fn add(&mut self, row: Row) -> Option<Vec<Row>> {
        self.bytes += row_bytes(&row);
        self.rows.push(row);
        let full = self.rows.len() == BATCH_ROWS || self.bytes >= BATCH_BYTES;
        full.then(|| std::mem::take(self).rows)
    }

    /// Returns the rows that are left.
    pub fn rest(self) -> Vec<Row> {
        self.rows
    }
}

/// The error for a client that reads a result too slowly.
pub fn too_slow() -> Error {
    let limit = STATEMENT_LIMIT.as_secs();
    let message = format!("the result was not read within {limit} seconds");
    Error::new(SqlState::QUERY_CANCELED, message)
}

/// The error for a write without an answer.
pub fn outcome_unknown(reason: impl Display) -> Error {
    tracing::warn!(%reason, "the outcome of a write is unknown");
    let message = "the connection broke off; the write may have taken effect";
    Error::new(SqlState::OUTCOME_UNKNOWN, message)
}

/// The error of [`Database::existing`].
pub fn unreadable(error: impl Display) -> Error {
    tracing::warn!(%error, "cannot read the tables of the database");
    Error::unavailable("the database's tables cannot be read")
}

/// Reads the uuid that a database has stored in a table.
pub fn stored_uuid(found: &str, table: &str) -> Result<Uuid> {
    let damaged = |_| Error::new(SqlState::DATA_CORRUPTED, format!("{table} holds no uuid"));
    // A database that data clusters share has this prefix before its uuid.
    Uuid::parse_str(found.trim_start_matches("pyql")).map_err(damaged)
}

/// Transforms the text between the names in a [`Translation`]. Names are its
/// only quoted parts.
pub fn between_names(sql: &str, mut change: impl FnMut(&str) -> String) -> String {
    let parts = sql
        .split('"')
        .enumerate()
        .map(|(position, part)| match position % 2 {
            0 => change(part),
            _ => part.to_owned(),
        });
    parts.collect::<Vec<_>>().join("\"")
}

/// A database and its connections, which are opened when they are needed.
///
/// Errors have the SQLSTATE that PostgreSQL gives them. While the database cannot
/// be reached, everything fails with 57P03.
#[boxed_async]
pub trait Database: Send + Sync {
    /// Fails as [`Database::identify`] would if no session can be opened, but stores nothing. An engine
    /// can leave that to `identify`, if nothing has to precede that call.
    async fn check_login(&self) -> Result<()> {
        Ok(())
    }

    /// Returns the uuid that the database has stored, after storing `new` if it
    /// has none.
    async fn identify(&self, new: Uuid) -> Result<Uuid>;

    /// Closes the idle connections if the server is shutting down and waits for them, as only
    /// PostgreSQL does. Returns whether it is.
    async fn yield_to_shutdown(&self) -> bool {
        false
    }

    /// Describes the tables that the database has now.
    async fn existing(&self) -> Result<Existing>;

    /// Creates a table. `sql` is its definition for PostgreSQL, from which `schema`
    /// has been planned.
    async fn create(&self, table: &str, schema: &Schema, sql: &str) -> Result<()>;

    /// Runs a query.
    async fn select(&self, statement: Translation) -> Result<Selected>;

    /// Runs a statement without a result, in a transaction of its own.
    async fn execute(&self, statement: Translation) -> Result<()>;
}
