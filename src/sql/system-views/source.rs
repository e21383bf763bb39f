//! The state of a data cluster's source, as the leader reports it.

use pyql_catalog::consent::Finding;
use pyql_macros::Msgpack;
use serde::{Deserialize, Serialize};

/// What the leader knows of the source.
#[derive(Clone, Debug, Default, Serialize, Deserialize, Msgpack)]
#[serde(default)]
pub struct SourceView {
    /// The stage of the migration, such as `following`.
    pub phase: String,
    /// The address of the source, without a password.
    pub location: String,
    /// Whether the data cluster has objects that are not from this source, so that it cannot be cut back.
    pub is_shared: bool,
    /// What the leader is doing, if that takes long.
    pub activity: Option<String>,
    /// The age of the oldest state of the source that the data cluster is not known to have.
    pub lag_seconds: Option<f64>,
    /// The bytes of its log that the source keeps for the change stream.
    pub retained_bytes: Option<u64>,
    /// The number of tables that an import has copied, and the estimated total.
    pub tables: Option<[u64; 2]>,
    /// The number of rows that an import has copied, and the estimated total.
    pub rows: Option<[u64; 2]>,
    /// Why the last step has failed.
    pub error: Option<String>,
    /// Whether that will recur until somebody acts.
    pub is_stopped: bool,
    /// When the last verification began, in microseconds since 1970, and the tables that differ.
    pub verified: Option<(i64, u64)>,
    /// What is not carried or stands in the way, each with its kind.
    pub notes: Vec<(String, String)>,
    /// What a cutover needs consent for.
    pub findings: Vec<Finding>,
}
