//! Runs plans: reads on one replica, and writes on all replicas in the order of
//! the sequencer.
//!
//! A file only imports files that are further down in this list:
//! - [`serving`] gives the front ends the [`Dispatch`] of the node's current role;
//! - `run` decides how each kind of plan is run, with `explain` and `relations`
//!   beside it;
//! - `point` and [`evaluate`] are the two ways to write: by full primary key,
//!   or by a query that finds the rows;
//! - [`read`] queries replicas, in the order that `route` gives.
//!
//! Every node has a [`Dispatch`]. A follower's runs only reads.
//!
//! What outlasts a statement is in [`pyql_leader`], and nodes and replicas are managed by
//! [`pyql_manager`].
//!
//! It knows no protocol, and not whether a plan came from SQL or JSON.

// The futures of statements that run other statements are deeply nested.
#![recursion_limit = "256"]

pub mod evaluate;
mod explain;
mod follower_reads;
mod live;
mod partitions;
mod point;
pub mod read;
pub mod registry;
mod relations;
mod route;
mod run;
pub mod serving;
pub mod snapshots;
pub mod transactions;

use std::sync::Arc;

use pyql_base::error::{Error, Result};
use pyql_base::limits::NodeLimits;
use pyql_base::metrics::Metrics;
use pyql_base::runtime::Runtime;
use pyql_catalog::Catalog;
use pyql_manager::{GroupHandle, Manager, NodeParts, OpenClusters};
use pyql_peer::Peers;
use pyql_system::System;
use pyql_types::datetime::UNIX_EPOCH;
use pyql_types::id::NodeId;

use registry::SessionRegistry;
pub use relations::runs_on_follower;
pub use run::{
    PlanCall, RunResult, commit, complete, is_answerable_from_record, log_sequence_values,
    schema_change_result,
};

/// Runs the plans of sessions: all of them on the leader, and reads on a follower. A node
/// that is elected begins each term with a new one.
pub struct Dispatch {
    pub group: Arc<GroupHandle>,
    pub clusters: Arc<OpenClusters>,
    /// The manager of the group; `None` on a follower.
    manager: Option<Arc<Manager>>,
    system: Arc<System>,
    registry: Arc<SessionRegistry>,
}

impl Dispatch {
    /// Begins the term of a node that was elected.
    pub async fn start(parts: &Arc<NodeParts>) -> Result<Arc<Dispatch>> {
        let group = GroupHandle::lead(parts).await?;
        let clusters = OpenClusters::new(group.clone());
        let manager = Arc::new(Manager::start(&clusters).await?);
        Ok(Dispatch::new(group, clusters, Some(manager)))
    }

    /// Creates the `Dispatch` of a follower, which only answers reads.
    fn following(parts: &Arc<NodeParts>) -> Arc<Dispatch> {
        let group = GroupHandle::follow(parts);
        Dispatch::new(group.clone(), OpenClusters::new(group), None)
    }

    fn new(
        group: Arc<GroupHandle>,
        clusters: Arc<OpenClusters>,
        manager: Option<Arc<Manager>>,
    ) -> Arc<Dispatch> {
        let registry = SessionRegistry::new(group.runtime.unix_micros() + UNIX_EPOCH);
        Arc::new(Dispatch {
            group,
            clusters,
            manager,
            system: Arc::new(System::new()),
            registry: Arc::new(registry),
        })
    }

    /// Returns the parts that manage the group. Fails with 57P03 on a follower.
    pub fn manager(&self) -> Result<&Arc<Manager>> {
        let manager = self.manager.as_ref();
        manager.ok_or_else(|| Error::unavailable("another node leads"))
    }

    pub fn node(&self) -> NodeId {
        self.group.node
    }

    pub fn runtime(&self) -> &Runtime {
        &self.group.runtime
    }

    /// The other nodes; `None` if this one works alone.
    pub fn peers(&self) -> Option<&Arc<Peers>> {
        self.group.parts.peers.as_ref()
    }

    pub fn metrics(&self) -> &Arc<Metrics> {
        &self.group.parts.metrics
    }

    /// Returns the sessions that are connected to this node.
    pub fn registry(&self) -> &Arc<SessionRegistry> {
        &self.registry
    }

    /// Returns the memory limits for the statements of all sessions.
    pub fn limits(&self) -> &Arc<NodeLimits> {
        &self.group.parts.space.limits
    }

    pub fn system(&self) -> &Arc<System> {
        &self.system
    }

    /// Returns the catalog as this node has applied it.
    pub fn catalog(&self) -> Arc<Catalog> {
        self.group.catalog()
    }

    /// Ends the term: its sessions, its tasks, and the requests that wait for an
    /// outcome. Acknowledged writes are already in the log.
    pub async fn end(&self) {
        self.group.end().await;
        self.clusters.abandon_requests();
    }
}
