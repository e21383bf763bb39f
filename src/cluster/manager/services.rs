//! The entry points for sessions and front ends: [`GroupServices`] for one Raft group, and
//! [`NodeServices`] for what all groups on the node share.

use std::collections::BTreeMap;
use std::sync::{Arc, OnceLock, Weak};

use parking_lot::Mutex;
use pyql_base::error::{Error, Result};
use pyql_base::limits::NodeLimits;
use pyql_base::metrics::Metrics;
use pyql_base::runtime::{Runtime, Scaled};
use pyql_catalog::Catalog;
use pyql_raft::Log;
use pyql_replication::cluster::DataCluster;
use pyql_rpc::Peers;
use pyql_system_views::System;
use pyql_types::datetime::UNIX_EPOCH;
use pyql_types::id::{ClusterId, NodeId};
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use crate::admin::CatalogAdmin;
use crate::clones::Cloner;
use crate::monitoring::registry::SessionRegistry;
use crate::monitoring::report::Gathered;
use crate::{ClusterManager, GroupHandle, NodeParts, OpenCluster, SystemManager};

/// The timeout for this node to begin the first term of a data cluster that it has created.
const FIRST_TERM_MAX: Scaled = Scaled::from_secs(5);

/// The Raft group of a data cluster, or with `None` the system group.
pub type GroupId = Option<ClusterId>;

/// What sessions and front ends use of one Raft group on this node. The services of a follower only
/// allow reads. A node that is elected begins each term with new services.
pub struct GroupServices {
    /// The Raft log, and the tasks that end with this role.
    pub group: Arc<GroupHandle>,
    /// The data cluster of the group, which is opened on first use.
    pub cluster: Arc<OpenCluster>,
    /// The sessions and the terms of all groups on this node.
    pub node_services: Arc<NodeServices>,
    /// `None` on a follower.
    manager: Option<Manager>,
    /// What the nodes have last said of their data clusters.
    pub(crate) gathered: Mutex<Arc<Gathered>>,
    /// Shared with each [`BoundSession`].
    pub(crate) bound_sessions: Arc<()>,
}

/// Stands for a session that would end with the term of its leader, until it is dropped.
pub struct BoundSession(#[expect(dead_code, reason = "its clones are counted")] Arc<()>);

#[derive(Clone)]
enum Manager {
    System(Arc<SystemManager>),
    Cluster(Arc<ClusterManager>),
}

/// What the services of all groups on a node share.
pub struct NodeServices {
    /// The components that all groups on this node share.
    pub parts: Arc<NodeParts>,
    system: Arc<System>,
    /// The sessions of the groups that this node leads.
    pub sessions: Arc<SessionRegistry>,
    /// The sessions in which it answers reads as a follower.
    pub(crate) reads: Arc<SessionRegistry>,
    leading: watch::Sender<BTreeMap<GroupId, Weak<GroupServices>>>,
    pub(crate) following: Mutex<BTreeMap<GroupId, Weak<GroupServices>>>,
    /// Set when the node has started.
    pub cloner: OnceLock<Cloner>,
}

impl NodeServices {
    pub(crate) fn new(parts: Arc<NodeParts>) -> Arc<NodeServices> {
        let since = parts.runtime.unix_micros() + UNIX_EPOCH;
        Arc::new(NodeServices {
            parts,
            system: Arc::new(System::new()),
            sessions: Arc::new(SessionRegistry::new(since)),
            reads: Arc::new(SessionRegistry::new(since)),
            leading: watch::Sender::default(),
            following: Mutex::default(),
            cloner: OnceLock::new(),
        })
    }

    /// The services of a group, if this node leads it.
    pub fn leading(&self, group: GroupId) -> Option<Arc<GroupServices>> {
        self.leading.borrow().get(&group)?.upgrade()
    }

    /// Calls `begin` with the services of all groups that this node leads, whenever these change.
    pub async fn watch_terms(&self, begin: impl Fn(Arc<GroupServices>)) {
        let mut leading = self.leading.subscribe();
        loop {
            self.all_leading().into_iter().for_each(&begin);
            if leading.changed().await.is_err() {
                return;
            }
        }
    }

    /// The services of all groups that this node leads.
    pub fn all_leading(&self) -> Vec<Arc<GroupServices>> {
        self.leading
            .borrow()
            .values()
            .filter_map(Weak::upgrade)
            .collect()
    }

    /// Waits for the services of a data cluster that was created with this node as its first
    /// leader. Fails with 57P03 if another node was elected.
    pub async fn first_term(&self, cluster: ClusterId) -> Result<Arc<GroupServices>> {
        let mut leading = self.leading.subscribe();
        let begun = async {
            leading
                .wait_for(|leading| leading.contains_key(&Some(cluster)))
                .await
                .is_ok()
        };
        let _ = self
            .parts
            .runtime
            .timeout(FIRST_TERM_MAX.get(), begun)
            .await;
        self.leading(Some(cluster)).ok_or_else(another_leads)
    }
}

fn another_leads() -> Error {
    Error::unavailable("another node leads")
}

impl GroupServices {
    /// Begins the term of a node that was elected.
    pub async fn start(
        node_services: &Arc<NodeServices>,
        log: &Log,
        closing: &CancellationToken,
    ) -> Result<Arc<GroupServices>> {
        // The other members may be gone without a word, if the data cluster was dropped.
        let group = closing.run_until_cancelled(GroupHandle::lead(&node_services.parts, log));
        let group = group.await.ok_or_else(another_leads)??;
        let cluster = OpenCluster::new(group.clone());
        let manager = closing.run_until_cancelled(async {
            match log.cluster_id() {
                None => SystemManager::start(&group, node_services)
                    .await
                    .map(Manager::System),
                Some(_) => ClusterManager::start(&cluster).await.map(Manager::Cluster),
            }
        });
        let manager = manager.await.unwrap_or_else(|| Err(another_leads()));
        if manager.is_err() {
            group.end().await;
        }
        let services = GroupServices::new(node_services, group, cluster, Some(manager?));
        let weak = Arc::downgrade(&services);
        node_services
            .leading
            .send_modify(|all| drop(all.insert(log.cluster_id(), weak)));
        Ok(services)
    }

    /// Creates the `GroupServices` of a follower, which only answers reads.
    pub(crate) fn following(
        node_services: &Arc<NodeServices>,
        log: &Arc<Log>,
    ) -> Arc<GroupServices> {
        let group = GroupHandle::follow(&node_services.parts, log);
        let services =
            GroupServices::new(node_services, group.clone(), OpenCluster::new(group), None);
        let mut following = node_services.following.lock();
        following.retain(|_, services| services.strong_count() > 0);
        following.insert(log.cluster_id(), Arc::downgrade(&services));
        services
    }

    fn new(
        node_services: &Arc<NodeServices>,
        group: Arc<GroupHandle>,
        cluster: Arc<OpenCluster>,
        manager: Option<Manager>,
    ) -> Arc<GroupServices> {
        Arc::new(GroupServices {
            group,
            cluster,
            node_services: node_services.clone(),
            manager,
            gathered: Mutex::default(),
            bound_sessions: Arc::default(),
        })
    }

    /// Returns the parts that manage the data cluster. Fails with 57P03 on a follower, and in the
    /// system group.
    pub fn manager(&self) -> Result<&Arc<ClusterManager>> {
        match &self.manager {
            Some(Manager::Cluster(manager)) => Ok(manager),
            _ => Err(another_leads()),
        }
    }

    /// Returns the parts that manage the system group. Fails with 57P03 unless this is its leader.
    pub fn system_manager(&self) -> Result<&Arc<SystemManager>> {
        match &self.manager {
            Some(Manager::System(manager)) => Ok(manager),
            _ => Err(another_leads()),
        }
    }

    /// How far the archive has come with the group; `None` on a follower, and without an archive.
    pub fn archive(&self) -> Option<&Arc<crate::archive::ArchiveProgress>> {
        match self.manager.as_ref()? {
            Manager::Cluster(manager) => manager.archive(),
            Manager::System(manager) => manager.archive.as_ref(),
        }
    }

    /// Returns the means to change the catalog, whatever the privileges of users are by then.
    pub fn admin(&self) -> CatalogAdmin {
        CatalogAdmin::new(&self.group)
    }

    /// Delays transfers of the leadership for a session that could not follow.
    pub fn bind_session(&self) -> BoundSession {
        BoundSession(self.bound_sessions.clone())
    }

    /// The id of this node, whether or not it leads.
    pub fn node(&self) -> NodeId {
        self.group.node
    }

    /// The clock, the disk and the task scheduler, which the simulation replaces.
    pub fn runtime(&self) -> &Runtime {
        &self.group.runtime
    }

    /// The other nodes; `None` if this one works alone.
    pub fn peers(&self) -> Option<&Arc<Peers>> {
        self.group.parts.peers.as_ref()
    }

    /// The counters of the whole node, which `/metrics` shows.
    pub fn metrics(&self) -> &Arc<Metrics> {
        &self.group.parts.metrics
    }

    /// Returns the sessions that run on this node in the same role, in any group.
    pub fn registry(&self) -> &Arc<SessionRegistry> {
        match self.manager {
            Some(_) => &self.node_services.sessions,
            None => &self.node_services.reads,
        }
    }

    /// Returns the memory limits for the statements of all sessions.
    pub fn limits(&self) -> &Arc<NodeLimits> {
        &self.group.parts.space.limits
    }

    /// The definitions of the system views, and the code that queries them.
    pub fn system(&self) -> &Arc<System> {
        &self.node_services.system
    }

    /// Returns the catalog as this node has applied it.
    pub fn catalog(&self) -> Arc<Catalog> {
        self.group.catalog()
    }

    /// Fails with 57P03 unless this node's catalog has every change of users, data clusters and
    /// the schema of `cluster` that was acknowledged before the call.
    pub async fn confirm_catalog(&self, cluster: &DataCluster) -> Result<()> {
        if self.manager.is_some() {
            self.group.confirm_lead().await
        } else if cluster.replicas.readers().has_current_catalog() {
            Ok(())
        } else {
            Err(Error::unavailable("this node's catalog may be out of date"))
        }
    }

    /// Ends the term: its sessions, its tasks, and the requests that wait for an
    /// outcome. Acknowledged writes are already in the log.
    pub async fn end(&self) {
        let id = self.group.log.cluster_id();
        self.node_services.leading.send_if_modified(|all| {
            let is_own = all
                .get(&id)
                .is_some_and(|services| std::ptr::eq(services.as_ptr(), self));
            is_own && all.remove(&id).is_some()
        });
        self.group.end().await;
        if let Some(cluster) = self.cluster.opened() {
            cluster.replicas.acks.abandon();
        }
    }
}
