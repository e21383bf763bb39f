//! The syntax of VACUUM, ANALYZE, CHECKPOINT, REINDEX and CLUSTER.

use std::collections::BTreeMap;

use super::{Name, Path};

/// `VACUUM`, `ANALYZE`, `CHECKPOINT`, `REINDEX` or `CLUSTER`.
#[derive(Clone, Debug, PartialEq)]
pub struct Maintenance {
    /// Which of the five statements this is.
    pub command: MaintenanceCommand,
    /// The objects that the statement names.
    pub target: Maintained,
    /// Whether `CONCURRENTLY` was written.
    pub concurrently: bool,
    /// The options that were written, each with `true`, `false`, `auto` or a number.
    pub options: BTreeMap<&'static str, String>,
}

/// The first word of a maintenance statement.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MaintenanceCommand {
    /// `ANALYZE t (a, b)`
    Analyze,
    /// `CHECKPOINT`
    Checkpoint,
    /// `CLUSTER t USING i`
    Cluster,
    /// `REINDEX TABLE t`
    Reindex,
    /// `VACUUM t`, also with the option ANALYZE.
    Vacuum,
}

impl MaintenanceCommand {
    /// The command tag that the client receives, such as `VACUUM`.
    pub fn tag(self) -> &'static str {
        match self {
            MaintenanceCommand::Analyze => "ANALYZE",
            MaintenanceCommand::Checkpoint => "CHECKPOINT",
            MaintenanceCommand::Cluster => "CLUSTER",
            MaintenanceCommand::Reindex => "REINDEX",
            MaintenanceCommand::Vacuum => "VACUUM",
        }
    }
}

/// The objects that a maintenance statement names.
#[derive(Clone, Debug, PartialEq)]
pub enum Maintained {
    /// The tables of VACUUM or ANALYZE, each with its listed columns.
    Tables(Vec<(Path, Vec<Name>)>),
    /// The table of CLUSTER, and the index of USING.
    Clustered(Path, Option<Name>),
    /// The table of REINDEX TABLE.
    Table(Path),
    /// `REINDEX INDEX name`.
    Index(Path),
    /// `REINDEX SCHEMA name`.
    Schema(Name),
    /// The whole database, for REINDEX or CLUSTER.
    Database,
    /// `REINDEX SYSTEM`.
    Catalogs,
}
