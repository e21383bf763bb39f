//! The plan of VACUUM, ANALYZE, CHECKPOINT, REINDEX and CLUSTER.

use std::collections::BTreeMap;

use pyql_parser::syntax::MaintenanceCommand;
use pyql_types::id::TableId;

/// A maintenance statement whose privileges are checked.
#[derive(Clone, Debug, PartialEq)]
pub struct Maintenance {
    /// Decides the command tag, and whether a pipeline counts as a transaction block.
    pub command: MaintenanceCommand,
    /// The options that were written.
    pub options: BTreeMap<&'static str, String>,
    /// Whether PostgreSQL refuses it in a transaction block.
    pub needs_own_transaction: bool,
    /// Whether the optimizer's statistics are to be taken again.
    pub analyzes: bool,
    /// The named tables that the role may not maintain.
    pub skipped: Vec<String>,
    /// What the role may maintain of the things that the statement is about.
    pub objects: Vec<MaintainedObject>,
    /// Whether the database's owner has named nothing, so that the statement is about the catalogs too.
    pub is_of_database: bool,
}

/// A table with its partitions, or one of its indexes.
#[derive(Clone, Debug, PartialEq)]
pub struct MaintainedObject {
    /// The table.
    pub table: TableId,
    /// The name of the index, for REINDEX INDEX.
    pub index: Option<String>,
    /// The columns that ANALYZE lists.
    pub columns: Vec<String>,
}
