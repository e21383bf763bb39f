//! The data clusters that are open on this node.
//!
//! All that belongs to one of them is in its [`DataCluster`]. The leader opens all of them, and a
//! follower those that its clients read.

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use dashmap::DashMap;
use futures::future::BoxFuture;
use pyql_base::error::{Error, Result, SqlState};
use pyql_catalog::budget::Limit;
use pyql_catalog::{Cluster, Replica, ReplicaLocation, SYSTEM_NAMES, User};
use pyql_leader::cluster::DataCluster;
use pyql_leader::refused::{ambiguous, no_access};
use pyql_leader::replica::Replicas;
use pyql_leader::replica::lease::LEASE_MAX;
use pyql_leader::storage::StorageAllowance;
use pyql_leader::{logged_locks, two_phase};
use pyql_log::command::Command;
use pyql_types::id::{ClusterId, ReplicaId};
use pyql_types::idempotency::Relayed;

use super::endpoints::{followed_endpoint, open_endpoint};
use super::group::GroupHandle;

/// The interval between checks whether all nodes have applied a change of privileges.
const KNOWN_LOOK: Duration = Duration::from_millis(10);

/// The data clusters that this node has opened, as leader or as follower.
pub struct OpenClusters {
    pub(super) group: Arc<GroupHandle>,
    pub(super) by_id: DashMap<ClusterId, Arc<DataCluster>>,
    /// The system cluster. It is created when a client first uses it.
    system_cluster: OnceLock<Arc<DataCluster>>,
    /// Held while data clusters are opened, so that each replica's file is opened only once.
    opening: tokio::sync::Mutex<()>,
}

impl OpenClusters {
    pub fn new(group: Arc<GroupHandle>) -> Arc<OpenClusters> {
        Arc::new(OpenClusters {
            group,
            by_id: DashMap::new(),
            system_cluster: OnceLock::new(),
            opening: tokio::sync::Mutex::new(()),
        })
    }

    /// Returns the data cluster if this node serves it.
    pub fn get(&self, id: ClusterId) -> Result<Arc<DataCluster>> {
        let served = self.by_id.get(&id).map(|cluster| cluster.clone());
        served.ok_or_else(|| Error::unavailable("the data cluster is not served here yet"))
    }

    /// Returns all data clusters that are served.
    pub fn all(&self) -> Vec<Arc<DataCluster>> {
        let mut all: Vec<_> = self.by_id.iter().map(|entry| entry.clone()).collect();
        all.sort_by_key(|it| it.id);
        all
    }

    /// Returns the data cluster to which a name resolves for a user. Fails with 3D000 if there is
    /// none or several, and with 42501 if an admin sees it but has no access. `pyql` is the system
    /// cluster, and so are `postgres` and `template1`, to which PostgreSQL's own programs connect
    /// by default.
    pub fn named(&self, name: &str, user: &User) -> Result<Arc<DataCluster>> {
        let catalog = self.group.catalog();
        match catalog.clusters_named(name, user).as_slice() {
            [] => {}
            [found] if found.admits(user.id) => return self.get(found.id),
            [_] => {
                let statement = format!("GRANT SHARE ON DATABASE \"{name}\" TO \"{}\"", user.name);
                let hint = format!("An admin can run {statement} in the database pyql.");
                return Err(no_access(name).hint(hint));
            }
            _ => return Err(ambiguous(name)),
        }
        let system = SYSTEM_NAMES.contains(&name);
        match catalog.system_definition().filter(|_| system) {
            Some(definition) => Ok(self.system_cluster(definition)),
            None => Err(Error::new(
                SqlState::INVALID_CATALOG_NAME,
                format!("database \"{name}\" does not exist"),
            )),
        }
    }

    /// Returns a data cluster for reads on a follower, if this node has a replica of it or a
    /// database has joined it.
    ///
    /// The leader delivers to these replicas and grants them leases. While they have one, they
    /// contain all acknowledged writes.
    pub fn followed(&self, id: ClusterId) -> Option<Arc<DataCluster>> {
        let catalog = self.group.catalog();
        let definition = catalog.cluster(id)?;
        let here = ReplicaLocation::Embedded(self.group.node);
        let mut locations = definition.replicas.values().map(|it| &it.location);
        if !locations.any(|it| *it == here || it.is_remote()) {
            return None;
        }
        let cluster = self.get(id).unwrap_or_else(|_| {
            self.by_id.retain(|id, _| catalog.clusters.contains_key(id));
            let open = || self.data_cluster(definition, self.replicas(id));
            self.by_id.entry(id).or_insert_with(open).clone()
        });
        self.follow_replicas(&cluster);
        Some(cluster)
    }

    /// On a follower, opens the endpoints of new replicas and closes those of removed ones.
    pub fn follow_replicas(&self, cluster: &DataCluster) {
        let open = |replica: &Replica| followed_endpoint(&self.group, cluster.id, replica);
        cluster.replicas.follow(open);
    }

    /// Removes a replica from its data cluster. Its lease ends first, because writes no longer
    /// wait for it, and a node that has not heard of the removal may still read it.
    pub(super) async fn remove_replica(
        &self,
        cluster: ClusterId,
        replica: ReplicaId,
    ) -> Result<()> {
        let replicas = self.get(cluster).ok().map(|it| it.replicas.clone());
        let _withheld = match replicas {
            Some(replicas) => replicas.withhold_lease(replica).await,
            None => None,
        };
        let command = Command::RemoveReplica { cluster, replica };
        self.group.agree(command).await
    }

    /// Opens new data clusters and replicas, and closes dropped data clusters. If
    /// one cannot be opened, the others are opened nevertheless.
    pub(super) fn refresh(&self) -> BoxFuture<'_, Result<()>> {
        Box::pin(async move {
            let _alone = self.opening.lock().await;
            let state = self.group.log.state();
            let mut opened = Ok(());
            // If the memory does not suffice for all, the oldest are served.
            let mut clusters = Vec::from_iter(&state.catalog.clusters);
            clusters.sort_by_key(|(_, definition)| definition.created_at);
            for (id, definition) in clusters {
                if Some(*id) == state.catalog.system_cluster {
                    continue;
                }
                let known = self.by_id.get(id).map(|known| known.clone());
                let done = match known {
                    Some(known) => {
                        known.note_engines(definition);
                        self.add_replicas(definition, &known.replicas).await
                    }
                    None => self.open_cluster(definition).await,
                };
                match done {
                    Ok(()) => {}
                    Err(error) if error.state() == SqlState::OUT_OF_MEMORY => opened = Err(error),
                    Err(error) => {
                        tracing::error!(cluster = %id, %error, "the data cluster cannot be opened");
                        opened = Err(error);
                    }
                }
            }
            self.by_id
                .retain(|id, _| state.catalog.clusters.contains_key(id));
            opened
        })
    }

    fn system_cluster(&self, definition: Cluster) -> Arc<DataCluster> {
        let make = || {
            let definition = Arc::new(definition);
            self.data_cluster(&definition, self.replicas(definition.id))
        };
        self.system_cluster.get_or_init(make).clone()
    }

    async fn open_cluster(&self, definition: &Arc<Cluster>) -> Result<()> {
        let replicas = self.replicas(definition.id);
        self.add_replicas(definition, &replicas).await?;
        replicas.verify_always();
        let cluster = self.data_cluster(definition, replicas);
        logged_locks::restore(&cluster);
        two_phase::restore(&cluster);
        let allowance = self.first_allowance(definition);
        cluster.sequencer.storage.allow(allowance);
        self.by_id.insert(definition.id, cluster);
        Ok(())
    }

    /// The storage allowance of a data cluster until it is measured: what the owner's other data
    /// clusters leave.
    fn first_allowance(&self, definition: &Cluster) -> Option<Arc<StorageAllowance>> {
        let catalog = self.group.catalog();
        let owner = definition.owner;
        let limit = self.group.log.limit(Limit::StorageBytesPerUser, owner)?;
        let mut others = catalog.counted(Limit::StorageBytesPerUser, owner);
        let shared =
            others.find_map(|other| self.get(other.id).ok()?.sequencer.storage.allowance());
        Some(shared.unwrap_or_else(|| StorageAllowance::new(limit, 0)))
    }

    /// Opens the endpoints of replicas that have none yet, all or none of them.
    async fn add_replicas(&self, definition: &Cluster, replicas: &Arc<Replicas>) -> Result<()> {
        let mut opened = Vec::new();
        for replica in definition.replicas.values() {
            match (replicas.member(replica.id), &replica.location) {
                (None, _) => opened.push((
                    replica.id,
                    open_endpoint(&self.group, definition, replica).await?,
                )),
                (Some(known), ReplicaLocation::Remote(agent)) => known.endpoint.moved_to(agent),
                (Some(_), ReplicaLocation::Embedded(_)) => {}
            }
        }
        for (id, endpoint) in opened {
            replicas.add(id, endpoint);
        }
        Ok(())
    }

    fn replicas(&self, cluster: ClusterId) -> Arc<Replicas> {
        Replicas::new(
            self.group.runtime.clone(),
            self.group.log.clone(),
            cluster,
            self.group.leadership.clone(),
            self.group.parts.metrics.clone(),
            self.group.tasks.clone(),
        )
    }

    fn data_cluster(&self, definition: &Arc<Cluster>, replicas: Arc<Replicas>) -> Arc<DataCluster> {
        DataCluster::new(
            replicas,
            definition,
            self.group.parts.ids.clone(),
            self.group.parts.space.clone(),
            self.group.parts.peers.clone(),
            self.group.tasks.clone(),
        )
    }

    /// Whether all in-sync replicas of a data cluster have answered.
    pub fn is_served(&self, id: ClusterId) -> bool {
        let Some(cluster) = self.by_id.get(&id) else {
            return false;
        };
        let Some(definition) = cluster.replicas.definition() else {
            return false;
        };
        // Replicas that are being repaired are not waited for.
        let ready = |replica: &Replica| {
            let member = cluster.replicas.member(replica.id);
            member.is_some_and(|member| {
                let status = member.status();
                if cluster.replicas.answers_queries(&definition, &member) {
                    status.lease_granted_at.is_some()
                } else {
                    status.position.is_some()
                }
            })
        };
        definition.in_sync().all(ready)
    }

    /// Whether at least one data cluster has a replica that can serve it. Also
    /// true if there are no data clusters.
    pub(super) fn serves_data(&self) -> bool {
        let mut stalled = self.by_id.iter().map(|it| it.replicas.is_stalled());
        self.by_id.is_empty() || stalled.any(|stalled| !stalled)
    }

    /// Changes users, their privileges or data clusters. Returns when all nodes know the change,
    /// or may no longer answer reads.
    pub async fn agree_everywhere(&self, command: Command, request: Option<Relayed>) -> Result<()> {
        self.group.agree_for(command, request).await?;
        self.spread_catalog().await;
        Ok(())
    }

    /// Waits until every node has applied this node's catalog or can no longer answer reads.
    pub async fn spread_catalog(&self) {
        self.spread_catalog_after(None).await;
    }

    /// Like [`OpenClusters::spread_catalog`], and also waits until the leases of a data cluster
    /// that was just dropped have ended.
    pub(super) async fn spread_catalog_after(&self, dropped: Option<&Replicas>) {
        let applied = self.group.log.with_state(|state| state.applied);
        let known = async {
            let is_unknown = || {
                let mut clusters = self.by_id.iter();
                clusters.any(|cluster| cluster.replicas.may_read_without(applied))
                    || dropped.is_some_and(|it| it.may_read_without(applied))
            };
            while is_unknown() {
                self.group.runtime.sleep(KNOWN_LOOK).await;
            }
        };
        // After that, all leases have ended that were granted before the change.
        let _ = self.group.runtime.timeout(LEASE_MAX, known).await;
    }

    /// Ends the requests that wait for an outcome, because the term is over.
    pub fn abandon_requests(&self) {
        for cluster in &self.by_id {
            cluster.replicas.abandon();
        }
    }
}
