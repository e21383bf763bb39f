//! Manages the group: its nodes, its users, and the replicas of its data clusters.
//!
//! Every node has a [`GroupHandle`], through which it sees the log, and its [`OpenClusters`]. Only
//! the leader has a [`Manager`], whose parts decide and change the catalog. What belongs to a
//! single data cluster is in [`pyql_leader`].
//!
//! This crate knows nothing of plans, sessions or clients.

pub mod admin;
mod budget;
mod clusters;
mod compact;
mod endpoints;
mod group;
mod handover;
mod idle;
pub mod import;
pub mod indirect_route;
mod jobs;
pub mod joining;
pub mod members;
mod nodes;
mod placement;
mod quorum;
mod replica_views;
pub mod restoring;
pub mod retention;
mod voters;

use std::sync::Arc;

use futures::future::BoxFuture;
use pyql_base::error::{Result, SqlState};

use admin::CatalogAdmin;
pub use budget::Budgets;
pub use clusters::OpenClusters;
pub use compact::Compactor;
pub use endpoints::ask_agent;
pub use group::{GroupHandle, NodeParts};
use joining::JoinManager;
pub use nodes::NodeManager;
pub use quorum::Quorum;

/// The parts with which the leader manages the group, for one term.
pub struct Manager {
    group: Arc<GroupHandle>,
    pub nodes: Arc<NodeManager>,
    pub admin: Arc<CatalogAdmin>,
    pub joins: JoinManager,
    pub budgets: Arc<Budgets>,
    pub compactor: Arc<Compactor>,
}

impl Manager {
    /// Opens all data clusters in the catalog, and starts the background tasks of the term.
    pub fn start(clusters: &Arc<OpenClusters>) -> BoxFuture<'_, Result<Manager>> {
        Box::pin(async move {
            match clusters.refresh().await {
                // The node must serve the others, so that data clusters can be dropped.
                Err(error) if error.state() == SqlState::OUT_OF_MEMORY => {}
                opened => opened?,
            }
            let group = &clusters.group;
            let manager = Manager {
                group: group.clone(),
                nodes: Arc::new(NodeManager::new(clusters)),
                admin: Arc::new(CatalogAdmin::new(clusters)),
                joins: JoinManager::new(clusters),
                budgets: Arc::new(Budgets::new(clusters)),
                compactor: Arc::new(Compactor::new(clusters)),
            };
            group.spawn(
                "choose routes",
                indirect_route::choose_routes(clusters.clone()),
            );
            group.spawn("compact", manager.compactor.clone().run());
            group.spawn("change replicas", placement::run(clusters.clone()));
            group.spawn("change voters", manager.nodes.clone().run());
            group.spawn("find idle data clusters", idle::run(clusters.clone()));
            group.spawn("measure storage", manager.budgets.clone().run());
            group.spawn("hand over", handover::run(manager.nodes.clone()));
            restoring::drop_unfinished(group, &manager.admin);
            Ok(manager)
        })
    }
}
