//! The interface between a node and the replicas of its data clusters (databases).
//!
//! An endpoint serves one replica. It never decides the order of writes, nor whether its replica is
//! in sync. This crate has what all endpoints share, and depends on no database engine:
//!
//! - [`Endpoint`] is a replica as a node uses it. [`LocalEndpoint`] is a replica as the process that
//!   has it open serves it.
//! - [`message`] and [`pushdown`] define the calls between these processes.
//! - [`Gate`] enforces terms and read leases.
//! - [`Host`] owns the replicas of a node, and answers the leader's calls to them.
//!
//! The crates `local-endpoint` and `remote-endpoint` implement the traits.

mod answer;
mod apply;
pub mod apply_batch;
pub mod channel;
mod copy;
mod copy_file;
pub mod delivery;
pub mod directory;
mod external;
mod fault;
mod fenced;
mod gate;
mod host;
mod lease;
mod local;
pub mod message;
pub mod pushdown;
mod read;
pub mod replica_files;
mod running;
mod shared_index;
mod statement_count;
mod verify;

use pyql_catalog::EngineKind;

pub use answer::CallHandler;
pub use apply::{
    Apply, ApplyEndpoint, ApplyResult, Delivery, DeliveryAttempt, DeliveryContent, ReaderUsage,
    ReplicaPosition,
};
pub use copy::{CopyEndpoint, CopyProgress, CopySource, CopyStream};
pub use copy_file::CopyFile;
pub use external::{AgentEndpoint, rows_of_another};
pub use fault::Fault;
pub use fenced::Fenced;
pub use gate::Gate;
pub use host::{Host, HostLink};
pub use lease::{LeaseEndpoint, LeaseGrant, LeasedPosition, Stamp};
pub use local::{EmbeddedConfig, EmbeddedEndpoint, LocalEndpoint, OpenEmbedded};
pub use pyql_types::overlay::{Overlay, OverlayRow, OverlayTable};
pub use read::{
    Delegation, Explanation, FollowerSnapshot, QueryMode, QueryRows, Read, ReadEndpoint, ReadError,
    ReadLevel, ReadNow, RowStream, SnapshotId, sees_overlay,
};
pub use running::RunningCalls;
pub use shared_index::SharedIndex;
pub use statement_count::{RunningCount, RunningGuard};
pub use verify::{HashOrder, HashRequest, HashSubject, TableHash, VerifyEndpoint};

/// One replica of a data cluster as a node uses it, wherever the replica is.
///
/// No method of these traits has a default. A wrapper such as [`Fenced`] therefore does not
/// compile until it has decided how to handle a new method.
pub trait Endpoint:
    ApplyEndpoint + LeaseEndpoint + ReadEndpoint + CopyEndpoint + VerifyEndpoint
{
    /// Returns the kind of database behind the endpoint.
    fn engine(&self) -> EngineKind;

    /// The location of the replica's database, for messages to operators.
    fn location(&self) -> String;

    /// The connection to the replica's agent. `None` for a replica that is embedded in a node.
    fn agent(&self) -> Option<&dyn AgentEndpoint>;
}
