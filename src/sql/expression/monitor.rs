//! What functions can find out about other sessions, locks and storage.

use std::sync::Arc;

use pyql_base::error::Result;
use pyql_catalog::authors::Authors;
use pyql_catalog::server_statistics::ServerStatistics;
use pyql_macros::Msgpack;
use pyql_types::Type;
use pyql_types::id::{ObjectId, TableId};

/// The state of the node, as far as the user of a session may see it.
pub trait Monitor: Send + Sync {
    /// The process ids of the sessions that block a session; 0 stands for a prepared transaction
    /// or a REST request.
    fn blockers(&self, process: i32) -> Vec<i32>;
    /// When this node began to lead, in microseconds since 2000-01-01 UTC.
    fn started_at(&self) -> i64;
    /// The size in bytes on a replica of this node; `None` if it has none. Fails with 42501 for a
    /// data cluster that the user may not see.
    fn size(&self, of: Stored, authors: &Authors) -> Result<Option<u64>>;
    /// The statistics of the data cluster's server; `None` if it has no external replica.
    fn server_statistics(&self) -> Option<Arc<ServerStatistics>>;
    /// Resets statistics. Fails with 42501 unless the user administers the data cluster.
    fn reset(&self, counters: Counters, authors: &Authors) -> Result<()>;
}

/// An object whose size on disk can be measured.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Stored {
    /// The rows of a table, which are also the index of its primary key.
    Table(TableId),
    /// The same, estimated from a bounded number of pages.
    SampledTable(TableId),
    /// The entries of one index.
    Index(ObjectId),
    /// The data cluster with this oid.
    Database(u32),
    /// The part of a replica's file that new rows fill before it grows.
    FreePages,
}

/// The statistics that can be reset.
#[derive(Clone, Copy, Debug)]
pub enum Counters {
    /// The statistics of the data cluster and its tables.
    Database,
    /// The statistics of `pg_stat_statements`.
    Statements,
}

/// What one session can do to another.
#[derive(Clone, Copy, Debug, PartialEq, Eq, serde::Serialize, serde::Deserialize, Msgpack)]
pub enum Interrupt {
    /// `pg_cancel_backend`: ends the running statement.
    Cancel,
    /// `pg_terminate_backend`: ends the session.
    Terminate,
}

/// Whether the system relation or function with this name concerns sessions, statistics or data
/// clusters on other nodes, which must be asked first.
pub fn concerns_followers(name: &str) -> bool {
    matches!(
        name,
        "pg_stat_activity"
            | "pg_stat_database"
            | "pg_stat_reset"
            | "pg_stat_statements"
            | "pg_stat_statements_reset"
            | "pg_cancel_backend"
            | "pg_terminate_backend"
            | "clusters"
            | "differences"
            | "jobs"
            | "members"
            | "nodes"
            | "pg_blocking_pids"
            | "replicas"
            | "source"
            | "source_notes"
            | "transactions"
    )
}

/// Whether a function shows the [statistics of a server](Monitor::server_statistics), which must be asked first.
pub fn shows_server_figures(name: &str, result: &Type) -> bool {
    match name {
        "age" => *result == Type::Int4,
        "mxid_age"
        | "pg_database_size"
        | "pg_indexes_size"
        | "pg_relation_size"
        | "pg_table_size"
        | "pg_tablespace_size"
        | "pg_total_relation_size" => true,
        _ => false,
    }
}
