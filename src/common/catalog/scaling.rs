//! The balancer's decisions about read replicas that follow the load.

use pyql_macros::Msgpack;
use pyql_types::id::NodeId;
use serde::{Deserialize, Serialize};

/// A row of `pyql.scaling`.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Msgpack)]
pub struct ScalingDecision {
    /// The time, in microseconds since 1970.
    pub at: i64,
    /// What was decided.
    pub action: ScalingAction,
    /// The number of read replicas afterwards.
    pub read_replicas: u32,
    /// The explanation for the owner.
    pub reason: String,
}

/// What happens to the read replicas of a data cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, Msgpack)]
pub enum ScalingAction {
    /// This node gets a read replica.
    Add(NodeId),
    /// This node loses its read replica.
    Remove(NodeId),
    /// Something prevents a change.
    Hold,
}

impl ScalingDecision {
    /// The number of decisions that the directory keeps for each data cluster.
    pub const KEPT_MAX: usize = 32;
}

impl ScalingAction {
    /// The name that clients see: `add`, `remove` or `hold`.
    pub fn name(self) -> &'static str {
        match self {
            ScalingAction::Add(_) => "add",
            ScalingAction::Remove(_) => "remove",
            ScalingAction::Hold => "hold",
        }
    }

    /// The node that gets or loses a replica.
    pub fn node(self) -> Option<NodeId> {
        match self {
            ScalingAction::Add(node) | ScalingAction::Remove(node) => Some(node),
            ScalingAction::Hold => None,
        }
    }
}
