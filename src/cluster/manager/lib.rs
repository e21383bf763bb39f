//! Manages a node's Raft groups: which members are open, who leads, and where replicas live.
//!
//! | to | start at |
//! |---|---|
//! | open, hibernate and delete this node's members | [`Groups`] |
//! | follow the elections of one group, and begin a term | [`Serving`] |
//! | find the leader for a client | [`Leaders`] |
//! | use a group from a session | [`GroupServices`] |
//! | change users, databases and privileges | [`admin::CatalogAdmin`] |
//! | admit nodes, balance the load and grant catalog leases | [`SystemManager`] |
//! | change the replicas of a data cluster, and compact its log | [`ClusterManager`] |
//! | continue after the loss of a majority | [`recovery`] |
//! | list the sessions and replicas of all nodes | [`monitoring`] |
//!
//! This crate runs no plans and knows no client protocol. Transactions and their delivery to
//! replicas are in [`pyql_replication`].

// The futures that start a term are deeply nested.
#![recursion_limit = "256"]

pub mod admin;
pub mod admission;
pub mod archive;
mod balancer;
pub mod budget;
mod call;
pub mod clones;
mod cluster;
mod compact;
pub mod consent;
pub mod copies;
mod drain;
mod endpoints;
mod group;
mod hibernation;
pub mod host_rules;
pub mod indirect_route;
mod jobs;
pub mod joining;
mod leadership_transfer;
mod leases;
mod log_budget;
mod members;
mod membership;
pub mod monitoring;
pub mod native;
mod nodes;
mod open_cluster;
mod placement;
pub mod proxied;
pub mod proxies;
mod quorum;
pub mod recovery;
mod replica_views;
pub mod restoring;
pub mod retention;
mod services;
pub mod source;
mod system;
mod system_link;
mod ticker;
mod voters;

pub use balancer::{REPLACE_AFTER, ScalingConfig};
pub use cluster::ClusterManager;
pub use compact::Compactor;
pub use endpoints::{ask_agent, check_agent_key};
pub use group::{GroupHandle, LeadershipPin, NodeParts};
pub use hibernation::CLOSE_AFTER;
pub use members::Groups;
pub use members::leaders::{Leader, LeaderFinder, Leaders};
pub use members::lost_leaders::{LeaderProcess, LostLeaders, NOT_RUN_AGAIN};
pub use members::serving::{NodeRole, Serving};
pub use nodes::NodeManager;
pub use open_cluster::{OpenCluster, resolve_name};
pub use quorum::Quorum;
pub use services::{BoundSession, GroupId, GroupServices, NodeServices};
pub use system::SystemManager;
pub use system_link::{LEASES_MAX, SystemLink};
