//! What the leader asks of a replica about a build, and the answers.

use std::sync::Arc;
use std::time::Duration;

use pyql_catalog::change::SchemaChange;
use pyql_catalog::schema::{Index as TableIndex, Table};
use pyql_macros::Msgpack;
use pyql_types::Value;
use pyql_types::chunk::ChunkRef;
use pyql_types::id::{ColumnId, Index, SchemaVersion, TableId, TransactionId};
use serde::{Deserialize, Serialize};

/// A random number that identifies a build.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, Msgpack)]
pub struct BuildId(pub u64);

/// A request to build an index or a table before its transaction is logged.
#[derive(Clone, Debug, Serialize, Deserialize, Msgpack)]
pub enum BuildRequest {
    /// Begins the build unless it has begun, and says that it is still wanted.
    Continue(BuildId, Arc<PlannedChange>),
    /// Abandons the build.
    End(BuildId),
    /// Like `Continue`, for a load. Only embedded replicas get this.
    Load(BuildId, Arc<PlannedLoad>),
}

/// The logged rows of a large transaction that has written only one table, and is about to commit.
#[derive(Debug, Serialize, Deserialize, Msgpack)]
pub struct PlannedLoad {
    /// The schema that the rows have.
    pub schema: SchemaVersion,
    /// A replica declines unless the chunks make all rows of this table.
    pub table: TableId,
    /// The id that the chunks have in common.
    pub of: TransactionId,
    /// The first chunks that the transaction's last entry will name.
    pub chunks: Vec<ChunkRef>,
}

/// A schema change that an open transaction will make.
#[derive(Debug, Serialize, Deserialize, Msgpack)]
pub struct PlannedChange {
    /// The schema that the transaction changes.
    pub schema: SchemaVersion,
    /// The table after the transaction's earlier changes, which convert no values or keys.
    pub table: Arc<Table>,
    /// The columns that these changes add, with their value in existing rows.
    pub fills: Vec<(ColumnId, Value)>,
    /// It adds an index or a primary key, or converts a column.
    pub change: SchemaChange,
    /// The table after it.
    pub changed_table: Arc<Table>,
}

impl PlannedChange {
    /// The new index; `None` if the whole table is written again.
    pub fn index(&self) -> Option<&TableIndex> {
        match &self.change {
            SchemaChange::AddIndex { index, .. } => Some(index),
            _ => None,
        }
    }
}

/// The progress of a build on one replica.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize, Msgpack)]
pub enum BuildState {
    /// The replica will do the work when it applies the schema change.
    Declined,
    /// A server has given up, because a transaction of another session stays open.
    Blocked,
    /// The number of rows read so far, and the estimated total.
    Scanning(u64, u64),
    /// The number of index records stored so far, and the total.
    Loading(u64, u64),
    /// The trees match the rows after the entry `applied`.
    Ready {
        /// The last log entry that the build includes.
        applied: Index,
        /// Whether it is certain that the expressions of an index fail for no row, that no entry is
        /// too large for an external replica, and that it has no duplicates if it is unique.
        is_valid: bool,
    },
}
/// The time after which a build ends if no leader has asked for it.
pub const BUILD_UNWANTED: Duration = Duration::from_secs(60);
