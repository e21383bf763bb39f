//! Queries on a replica: consistency levels, snapshots, results and errors.

use std::sync::Arc;
use std::time::Duration;

use pyql_base::error::{Error, Result};
use pyql_catalog::schema::Schema;
use pyql_executor::dialect::tables;
use pyql_executor::read::{Answer, ReadFailure, UntilRows};
use pyql_executor::sizes::SizeEstimate;
use pyql_expression::context::Context;
use pyql_expression::monitor::Stored;
use pyql_expression::query::Query;
use pyql_macros::{Msgpack, boxed_async};
use pyql_types::fetch::FetchedRows;
use pyql_types::id::{Incarnation, Index, ReplicaId, SchemaVersion, UserId};
use pyql_types::overlay::Overlay;
use pyql_types::{Row, Value};
use serde::{Deserialize, Serialize};
use tokio::sync::mpsc;
use tokio_util::sync::CancellationToken;

use crate::LeasedPosition;
use crate::message::Fetch;

/// Runs queries on a replica, and holds the snapshots of transactions.
#[boxed_async]
pub trait ReadEndpoint: Send + Sync {
    /// Returns how the endpoint answers queries.
    fn queries(&self) -> QueryMode;

    /// Returns the replica's incarnation, if it is in this process.
    fn incarnation(&self) -> Option<Incarnation>;

    /// Returns the leader's applied index when it granted the last lease.
    fn log_at_grant(&self) -> Index;

    /// Returns how far the replica has applied the log, if it is in this process and has a lease.
    /// That includes everything that was acknowledged before the call.
    fn leased_position(&self) -> Option<LeasedPosition>;

    /// Runs a query on one snapshot and streams its rows.
    async fn read(&self, request: Read) -> Result<QueryRows, ReadError>;

    /// Runs a small query on the calling thread if it can be answered without
    /// waiting. `None` if it cannot, for whatever reason: then use
    /// [`ReadEndpoint::read`], which also returns the errors.
    fn read_now(&self, request: &ReadNow<'_>) -> Option<Vec<Row>>;

    /// Returns the rows for [`Fetch::of_keys`], which need not come from one snapshot. `None` unless
    /// an external replica returns all of them at once.
    async fn look_up(&self, _request: Fetch) -> Option<Vec<FetchedRows>> {
        None
    }

    /// Describes how the replica would answer a read, without running it.
    async fn explain(&self, request: Read) -> Result<Explanation>;

    /// Opens a snapshot with this schema for later reads of one transaction of
    /// `user`.
    async fn open_snapshot(
        &self,
        level: ReadLevel,
        incarnation: Incarnation,
        schema: SchemaVersion,
        user: Option<UserId>,
    ) -> Result<(SnapshotId, Index), ReadError>;

    /// Like [`ReadEndpoint::open_snapshot`], for several runs of one query and nothing else.
    async fn open_snapshot_for(
        &self,
        read: Read,
        user: Option<UserId>,
    ) -> Result<(SnapshotId, Index), ReadError>;

    /// Continues a snapshot that the replica's node has opened as a follower. Returns an id that
    /// is closed by itself, and the snapshot's schema.
    async fn adopt_snapshot(
        &self,
        snapshot: FollowerSnapshot,
    ) -> Result<(SnapshotId, Arc<Schema>), ReadError>;

    /// Returns another id for a snapshot without waiting for its queries; `None` if the replica
    /// cannot. The id is closed by itself.
    fn share_snapshot(&self, _snapshot: SnapshotId) -> Option<SnapshotId> {
        None
    }

    /// Frees a snapshot. Does nothing if it is not open.
    async fn close_snapshot(&self, snapshot: SnapshotId);

    /// The bytes of changes that are kept on disk only because older snapshots are still open. It
    /// is 0 for an external replica.
    fn retained_bytes(&self) -> u64;

    /// Whether the replica is in this process, and has read a page with a wrong checksum.
    fn has_damaged_page(&self) -> bool {
        false
    }

    /// Measures a table or index on the calling thread. `None` unless the replica is in this
    /// process.
    fn measure(&self, schema: &Schema, stored: Stored) -> Option<Result<SizeEstimate>>;
}

/// How an endpoint answers queries.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum QueryMode {
    /// Queries run in the replica's file.
    Run,
    /// Queries are sent to the replica's agent, or else their rows are fetched.
    FetchRows,
    /// Queries run on the replica's own node, to which other nodes can push them down. For
    /// sessions that have chosen the replica, the rows are fetched.
    OnItsNode,
    /// The replica only takes part in writes.
    Refuse,
}

/// The consistency level of a read.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, Msgpack)]
pub enum ReadLevel {
    /// Needs a lease. Rows are returned when the stable index covers them.
    Strong,
    /// Needs no lease, because the caller has confirmed its leadership itself.
    /// The replica must have applied this index. Rows are returned when the
    /// stable index covers them.
    Quorum(Index),
    /// The replica must have applied this index, the last that the session has
    /// seen.
    Session(Index),
    /// Reads whatever the replica has applied, however stale.
    Any,
    /// For statements that the leader evaluates and whose conflicts it checks
    /// itself. The replica must have applied this index.
    Evaluate(Index),
}

/// A query to run on a replica.
#[derive(Clone)]
pub struct Read {
    /// The incarnation that the caller expects. A replica with another incarnation refuses.
    pub incarnation: Incarnation,
    /// How fresh the snapshot must be.
    pub level: ReadLevel,
    /// The schema version with which the caller has planned. The snapshot must have the same.
    pub schema: SchemaVersion,
    /// The bound query, which the replica optimizes itself.
    pub query: Arc<Query>,
    /// The values of `$1`, `$2` and so on.
    pub parameters: Arc<[Value]>,
    /// The settings, clock and limits of the statement.
    pub context: Arc<Context>,
    /// Rows that an open transaction has written and that the query must see.
    pub overlay: Option<Arc<Overlay>>,
    /// The open snapshot to read; `None` takes a new snapshot.
    pub snapshot: Option<SnapshotId>,
    /// Ends the query, also while its rows are streamed.
    pub cancel: CancellationToken,
    /// Whether the query may or must be pushed down, if the replica is in another process.
    pub delegation: Delegation,
    /// Only a replica in this process keeps it, since the others answer with their first rows.
    pub until_rows: Option<UntilRows>,
    /// Whether the query's transaction holds locks, for which others may be waiting.
    pub holds_locks: bool,
}

/// Whether a query reads a table of which the overlay has rows.
pub fn sees_overlay(overlay: Option<&Overlay>, query: &Query) -> bool {
    overlay.is_some_and(|overlay| tables(query).iter().any(|id| overlay.table(*id).is_some()))
}

/// The terms on which a replica in another process answers a query.
#[derive(Clone, Copy, Debug, Default)]
pub struct Delegation {
    /// Whether the query may have row policies or a security barrier. No agent gets it as it is:
    /// another optimizer could evaluate a condition on a hidden row, and show it in an error.
    pub is_guarded: bool,
    /// Whether an agent may get a guarded query in a form that keeps its hidden rows hidden.
    pub may_leave: bool,
    /// Whether to fail with [`ReadError::NotSent`] where rows would have to be fetched.
    pub pushdown_only: bool,
    /// Whether a busy replica turns the query away, instead of letting it wait.
    pub unless_busy: bool,
    /// The time that a request to a distant database may spend on round trips.
    pub transit: Duration,
    /// On a follower, the index of the last change of users or the schema that it knows. The
    /// replica refuses a strong read if its lease names a later one. `None` on the leader.
    pub catalog: Option<Index>,
}

/// A query on the newest snapshot that must be answered without waiting.
pub struct ReadNow<'a> {
    /// The incarnation that the caller expects. A replica with another incarnation refuses.
    pub incarnation: Incarnation,
    /// How fresh the snapshot must be.
    pub level: ReadLevel,
    /// The schema version with which the caller has planned. The snapshot must have the same.
    pub schema: SchemaVersion,
    /// The bound query, which the replica optimizes itself.
    pub query: &'a Arc<Query>,
    /// The values of `$1`, `$2` and so on.
    pub parameters: &'a [Value],
    /// Creates the context for casts of parameters; few queries need one.
    pub context: &'a dyn Fn() -> Arc<Context>,
}

/// Names an open snapshot. It is valid only at the endpoint that has returned it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize, Msgpack)]
pub struct SnapshotId(pub u64);

/// A snapshot that a follower holds open on a replica of its own.
#[derive(Clone, Copy, Debug, Serialize, Deserialize, Msgpack)]
pub struct FollowerSnapshot {
    /// The follower's embedded replica.
    pub replica: ReplicaId,
    /// The replica's incarnation when the snapshot was opened.
    pub incarnation: Incarnation,
    /// The id of the snapshot in the follower's process.
    pub id: SnapshotId,
    /// The index of the last log entry that the snapshot contains.
    pub index: Index,
    /// The schema version at `index`.
    pub schema: SchemaVersion,
}

/// The rows of a query and the index of the snapshot from which they come.
pub struct QueryRows {
    /// A log entry that the snapshot contains: the last one, or a lower bound for a pushdown.
    pub index: Index,
    /// The result, which may still fail after its first rows.
    pub stream: RowStream,
    /// Whether the query ran on rows that were fetched, and not in the replica's database.
    pub is_fetched: bool,
}

/// How a replica would answer a read.
pub struct Explanation {
    /// The optimizer's plan for a SQLite file, or else the query in the language of the engine that runs it.
    pub text: String,
    /// Why the query does not run in the replica's database. It completes the words "because of".
    pub not_sent: Option<String>,
}

/// The rows of a result, complete or still being read.
pub enum RowStream {
    /// All rows, if the query was completed within its budget.
    Ready(Vec<Row>),
    /// Batches of rows as they are read. An error ends the stream.
    Flowing(mpsc::Receiver<Result<Vec<Row>>>),
}

/// The reason why a read returned no rows.
#[derive(Clone, Debug, thiserror::Error)]
pub enum ReadError {
    /// An error of the statement itself, which is the same on any replica.
    #[error(transparent)]
    Statement(#[from] Error),
    /// The replica has no valid lease, another incarnation or too low an
    /// applied index. Try another replica.
    #[error("the replica may not answer: {0}")]
    CannotServe(&'static str),
    /// The replica has another schema version, so the query must be planned
    /// again.
    #[error("the replica has schema {0}")]
    Schema(SchemaVersion),
    /// The database failed.
    #[error("the database failed: {0}")]
    Failed(String),
    /// The query cannot be pushed down, see [`Delegation::pushdown_only`].
    #[error("the query cannot be sent because of {0}")]
    NotSent(String),
}

impl From<Answer> for RowStream {
    fn from(answer: Answer) -> RowStream {
        match answer {
            Answer::Ready(rows) => RowStream::Ready(rows),
            Answer::Flowing(batches) => RowStream::Flowing(batches),
        }
    }
}

impl From<ReadFailure> for ReadError {
    fn from(failure: ReadFailure) -> ReadError {
        match failure {
            ReadFailure::Statement(error) => ReadError::Statement(error),
            ReadFailure::CannotServe(why) => ReadError::CannotServe(why),
            ReadFailure::Schema(version) => ReadError::Schema(version),
            ReadFailure::Database(message) => ReadError::Failed(message),
        }
    }
}
