//! What the leader asks of a replica about the build of an index, and the answers.

use std::sync::Arc;

use pyql_catalog::schema::{Index as TableIndex, Table};
use pyql_types::Value;
use pyql_types::id::{ColumnId, Index, SchemaVersion};
use serde::{Deserialize, Serialize};

/// A random number that identifies a build.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct BuildId(pub u64);

#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum BuildRequest {
    /// Begins the build unless it has begun, and says that it is still wanted.
    Continue(BuildId, Arc<PlannedIndex>),
    End(BuildId),
}

/// An index that an open transaction will add.
#[derive(Debug, Serialize, Deserialize)]
pub struct PlannedIndex {
    /// The schema that the transaction changes.
    pub schema: SchemaVersion,
    /// The table after the transaction's earlier changes, which convert no values or keys.
    pub table: Arc<Table>,
    /// The columns that these changes add, with their value in existing rows.
    pub fills: Vec<(ColumnId, Value)>,
    pub index: TableIndex,
}

#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
pub enum BuildState {
    /// The replica will build the index when it applies the schema change.
    Declined,
    /// So many rows of about so many are read.
    Scanning(u64, u64),
    /// So many records of so many are stored.
    Loading(u64, u64),
    /// The index matches the rows after the entry `applied`.
    Ready {
        applied: Index,
        /// Whether it is certain that its expressions fail for no row, and that it has no
        /// duplicates if it is unique.
        is_valid: bool,
    },
}
