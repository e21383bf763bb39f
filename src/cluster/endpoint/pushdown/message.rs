//! The calls with which a node runs a query at an agent, and their answers.

use std::sync::Arc;
use std::time::Duration;

use pyql_base::error::{Error, SqlState};
use pyql_catalog::group::Format;
use pyql_engine::pending::PendingRows;
use pyql_executor::read::ReadFailure;
use pyql_macros::Msgpack;
use pyql_types::id::{Incarnation, Index, SchemaVersion};
use pyql_types::settings::Settings;
use pyql_types::{Row, Value};
use serde::{Deserialize, Serialize};

use crate::{Fault, ReadLevel, SnapshotId};

/// The time after which an agent answers [`QueryAnswer::Pending`].
pub const PENDING_AFTER: Duration = Duration::from_secs(1);

/// The interval at which a node sends [`QueryStep::Keep`].
pub const KEEP_EVERY: Duration = Duration::from_secs(2);

/// An agent ends a query for which no [`QueryStep::Keep`] has come for this long.
pub const ABANDONED_AFTER: Duration = Duration::from_secs(10);

/// Rows of more bytes are preceded by [`QueryAnswer::Announced`], so that all other answers can
/// have a short timeout.
pub const UNANNOUNCED_BYTES_MAX: usize = 64 << 10;

/// The maximum length of each text of an error, in bytes. A text may quote a value of any size.
const ERROR_BYTES_MAX: usize = 8 << 10;

/// A random number by which a node names a query.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize, Msgpack)]
pub struct QueryId(pub u64);

/// What a node asks of the agent about one query.
#[derive(Clone, Debug, Serialize, Deserialize, Msgpack)]
pub enum QueryStep {
    /// Starts the query, and asks for the answer with the number 0.
    Begin(Box<QueryRequest>),
    /// Asks for the answer with this number. [`QueryAnswer::Pending`] has none. An answer is sent
    /// only once, so the query fails if one is lost.
    Next(u64),
    /// Says that the query is still wanted.
    Keep,
    /// Ends the query before its last answer.
    Close,
}

/// The queries that have one share of a replica.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize, Msgpack)]
pub struct QueryAccount {
    /// A hash of the name with which the user has logged in.
    pub user: u64,
    /// Whether they find the rows of writes, which do not wait for the user's reads.
    pub writes: bool,
}

/// A bound query, with all that its result depends on.
#[derive(Clone, Debug, Serialize, Deserialize, Msgpack)]
pub struct QueryRequest {
    /// The format of the node. An agent refuses the queries of a later format than its own.
    pub format: Format,
    /// Whose share of the replica the query uses.
    pub account: QueryAccount,
    /// The incarnation that the caller expects. A replica with another incarnation refuses.
    pub incarnation: Incarnation,
    /// How fresh the snapshot must be.
    pub level: ReadLevel,
    /// The schema version with which the caller has planned. The snapshot must have the same.
    pub schema: SchemaVersion,
    /// The pinned snapshot whose rows the query must see.
    pub pinned: Option<SnapshotId>,
    /// See [`Delegation::catalog`](crate::Delegation::catalog).
    pub catalog: Option<Index>,
    /// Whether the node knows the stable index, and itself holds back rows that it does not cover.
    pub knows_stable: bool,
    /// Whether the query may wait while the replica runs as many others as it can.
    pub may_wait: bool,
    /// Whether to answer with [`QueryAnswer::Text`] instead of running the query.
    pub explains: bool,
    /// The encoded query. It is decoded by itself, so that a failure only refuses it.
    #[serde(with = "serde_bytes")]
    pub query: Vec<u8>,
    /// The values of `$1`, `$2` and so on.
    pub parameters: Arc<[Value]>,
    /// The uncommitted rows that the query must see. Nodes send them only to PostgreSQL.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub pending: Vec<PendingRows>,
    /// The settings, clock and limits of the statement.
    pub context: SentContext,
}

/// The part of a statement's context that is sent.
#[derive(Clone, Debug, Serialize, Deserialize, Msgpack)]
pub struct SentContext {
    /// The session's settings that affect values, such as the time zone.
    pub settings: Arc<Settings>,
    /// The value of `now()`.
    pub transaction_time: i64,
    /// The value of `statement_timestamp()`.
    pub statement_time: i64,
    /// The settings that the executor reads by name.
    pub variables: Vec<(String, String)>,
    /// `work_mem` in bytes.
    pub statement_bytes: u64,
    /// `temp_file_limit` in bytes.
    pub temporary_bytes: u64,
    /// The key of the user's quotas. Only nodes get it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub user: Option<Arc<str>>,
}

/// The agent's answer to [`QueryStep::Begin`] or [`QueryStep::Next`].
#[derive(Clone, Debug, Serialize, Deserialize, Msgpack)]
pub enum QueryAnswer {
    /// The next answer is not ready yet.
    Pending,
    /// The next answer has rows of about so many bytes.
    Announced(u64),
    /// The next part of the result.
    Rows(ResultPart),
    /// The query in the language of the engine.
    Text(String),
    /// The query cannot be pushed down. The text completes the words "because of".
    Refused(String),
    /// Like `Refused`, but caused by the rows that the query has met.
    Unfinished(String),
    /// The query itself has failed, for example with a division by zero.
    Error(SentError),
    /// The replica has as many queries as it takes.
    Busy,
    /// The replica may not answer now, for example because it has no lease.
    CannotServe(String),
    /// The replica has another schema version.
    Schema(SchemaVersion),
    /// The database failed, or has ended the query.
    Failed(String),
}

/// The next rows of a result.
#[derive(Clone, Debug, Serialize, Deserialize, Msgpack)]
pub struct ResultPart {
    /// An index that the snapshot has applied. It may have later entries too.
    pub applied: Index,
    /// The last entry in the snapshot that may have changed the query's tables.
    pub changed: Index,
    /// About 1 MiB of rows, in the order of the result. The last part may be empty.
    #[serde(with = "super::compact")]
    pub rows: Vec<Row>,
    /// Whether the result ends with these rows.
    pub is_last: bool,
}

/// An error that the query has on any replica.
#[derive(Clone, Debug, Serialize, Deserialize, Msgpack)]
pub struct SentError {
    /// The SQLSTATE in ASCII, such as `22012`.
    pub state: [u8; 5],
    /// The primary message. Each text is cut off at 8 KiB.
    pub message: String,
    /// What psql prints after `DETAIL:`.
    pub detail: Option<String>,
    /// What psql prints after `HINT:`.
    pub hint: Option<String>,
    /// What psql prints after `CONTEXT:`.
    pub context: Option<String>,
}

impl QueryAnswer {
    /// Whether the agent has forgotten the query after this answer.
    pub fn is_last(&self) -> bool {
        match self {
            QueryAnswer::Pending | QueryAnswer::Announced(_) => false,
            QueryAnswer::Rows(part) => part.is_last,
            _ => true,
        }
    }
}

impl From<Error> for QueryAnswer {
    fn from(error: Error) -> QueryAnswer {
        let report = error.report();
        if report.state == SqlState::QUERY_CANCELED {
            // A client's request to cancel is answered by its node.
            return QueryAnswer::Failed("the query was ended".to_owned());
        }
        let cut = |text: &str| text[..text.floor_char_boundary(ERROR_BYTES_MAX)].to_owned();
        QueryAnswer::Error(SentError {
            state: report.state.0,
            message: cut(&report.message),
            detail: report.detail.as_deref().map(cut),
            hint: report.hint.as_deref().map(cut),
            context: report.context.as_deref().map(cut),
        })
    }
}

impl From<ReadFailure> for QueryAnswer {
    fn from(failure: ReadFailure) -> QueryAnswer {
        match failure {
            ReadFailure::Statement(error) => error.into(),
            ReadFailure::CannotServe(reason) => QueryAnswer::CannotServe(reason.to_owned()),
            ReadFailure::Schema(version) => QueryAnswer::Schema(version),
            ReadFailure::Database(cause) => QueryAnswer::Failed(cause),
        }
    }
}

impl From<Fault> for QueryAnswer {
    fn from(fault: Fault) -> QueryAnswer {
        QueryAnswer::Failed(fault.to_string())
    }
}
