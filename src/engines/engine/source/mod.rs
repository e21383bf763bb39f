//! What the leader and the agent of a source both need to know. A source is an external replica
//! that keeps its own tables.

pub mod maintenance;
pub mod message;
mod withheld;

pub use withheld::WithheldTriggers;
