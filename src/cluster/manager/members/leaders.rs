//! Finds the leader of a group for the clients of this node, whether or not it has a member.
//!
//! A member knows its leader. Any other node asks the members that the directory lists, and keeps
//! the answer as a hint. A wrong hint is harmless: a node that does not lead refuses the client.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures::future::{OptionFuture, join_all};
use parking_lot::Mutex;
use pyql_base::error::{Error, Result};
use pyql_base::runtime::Scaled;
use pyql_catalog::placement::majority_of;
use pyql_catalog::{Catalog, ReplicaLocation};
use pyql_raft::{DEMAND_FOR, DamageSummary, LocalNode, LogPosition};
use pyql_transaction::error::dropped;
use pyql_types::id::{ClusterId, Index, NodeId};

use super::Groups;
use super::serving::{NodeRole, Serving};
use crate::{GroupId, GroupServices};

/// The maximum time that a client waits until a leader is elected.
const LEADER_WAIT: Scaled = Scaled::from_secs(5);

/// The first and the longest pause between two searches. The first one opens closed members.
const SEEK_SOON: Duration = Duration::from_millis(4);
const SEEK_EVERY: Duration = Duration::from_millis(50);

/// The time for which another node's client waits for a hibernating data cluster to be led here.
const OPENING_MAX: Scaled = Scaled::from_millis(500);

/// The interval at which the hints of connected clients are renewed.
const RENEW_EVERY: Duration = Duration::from_secs(5);

/// The interval at which a read that waits for another node checks whether that node is alive.
const READER_CHECK_EVERY: Duration = Duration::from_millis(100);

/// Where the transactions of a group run.
pub enum Leader {
    /// This node leads, so sessions run on these services.
    Here(Arc<GroupServices>),
    /// Another node leads, so requests are forwarded to that node.
    There(NodeId),
}

/// The [`LeaderFinder`]s of a node.
pub struct Leaders {
    /// The members that this node has in the system group and in data clusters.
    pub groups: Arc<Groups>,
    finders: Mutex<BTreeMap<GroupId, Arc<LeaderFinder>>>,
}

/// Finds the leader of one group.
pub struct LeaderFinder {
    groups: Arc<Groups>,
    /// The data cluster whose leader is wanted; `None` for the system group.
    pub group: GroupId,
    hint: Mutex<Hint>,
    /// Held during a search, so that the clients that wait share its result.
    seeking: tokio::sync::Mutex<()>,
}

/// The last answer of a leader.
#[derive(Clone, Copy, Default)]
struct Hint {
    /// `None` once that node has refused a client.
    leader: Option<NodeId>,
    position: LogPosition,
}

impl Leaders {
    /// Starts the tasks that renew the hints, and keep data clusters with clients from hibernating.
    pub fn start(groups: &Arc<Groups>) -> Arc<Leaders> {
        let leaders = Arc::new(Leaders {
            groups: groups.clone(),
            finders: Mutex::default(),
        });
        groups.spawn("renew hints", |_| leaders.clone().renew_hints());
        groups.spawn("renew demand", |_| leaders.clone().renew_demand());
        leaders
    }

    /// Returns the finder for a data cluster, which may be the system cluster. `None` also stands
    /// for that. The node's member is opened, and stays open as long as the finder is kept.
    pub fn of(&self, cluster: Option<ClusterId>) -> Arc<LeaderFinder> {
        let system = self
            .groups
            .parts()
            .logs
            .node
            .with_catalog(|catalog| catalog.system_cluster);
        let group = cluster.filter(|id| Some(*id) != system);
        let new = || {
            let finder = LeaderFinder {
                groups: self.groups.clone(),
                group,
                hint: Mutex::default(),
                seeking: tokio::sync::Mutex::new(()),
            };
            finder.note_demand();
            finder
        };
        self.finders
            .lock()
            .entry(group)
            .or_insert_with(|| Arc::new(new()))
            .clone()
    }

    /// Keeps the data clusters open that have clients on this node, and forgets the other finders.
    async fn renew_demand(self: Arc<Self>) {
        let parts = self.groups.parts();
        loop {
            parts.runtime.tick(DEMAND_FOR / 2).await;
            let used = self.groups.node_services.sessions.databases();
            for cluster in parts
                .all_led()
                .iter()
                .filter(|cluster| used.contains(&cluster.id.oid()))
            {
                parts.logs.demand.note(cluster.id);
            }
            let mut finders = self.finders.lock();
            finders.retain(|_, finder| Arc::strong_count(finder) > 1);
            finders.values().for_each(|finder| finder.note_demand());
        }
    }

    /// Keeps the positions of the hints recent: a log remembers requests only for a while.
    async fn renew_hints(self: Arc<Self>) {
        loop {
            self.groups.parts().runtime.sleep(RENEW_EVERY).await;
            let finders: Vec<_> = self.finders.lock().values().cloned().collect();
            let foreign = finders.iter().filter(|finder| finder.member().is_none());
            join_all(foreign.map(|finder| finder.seek())).await;
        }
    }
}

impl LeaderFinder {
    /// The services of the group, if this node leads it.
    pub fn leading(&self) -> Option<Arc<GroupServices>> {
        self.groups.leading_for_client(self.group)
    }

    /// Like [`LeaderFinder::leading`], but waits briefly if the data cluster is being opened.
    pub async fn leading_once_open(&self) -> Option<Arc<GroupServices>> {
        let leading = self.leading();
        if leading.is_some() || !self.hibernates() {
            return leading;
        }
        drop(
            self.groups
                .parts()
                .runtime
                .timeout(OPENING_MAX.get(), self.find())
                .await,
        );
        self.leading()
    }

    /// The services for follower reads, if this node has a member. A member without a replica
    /// leaves reads to the members that have one.
    pub fn following(&self) -> Option<Arc<GroupServices>> {
        let serving = self.groups.serving(self.group)?;
        let here = ReplicaLocation::Embedded(self.node().id());
        let can_read = serving.log.with_cluster(|cluster| {
            cluster
                .replicas
                .values()
                .any(|replica| replica.location == here)
                || cluster
                    .in_sync()
                    .all(|replica| replica.location.is_remote())
        })?;
        can_read.then(|| serving.following().clone())
    }

    /// The nodes over which this node spreads reads while it has no replica, including the leader.
    pub fn readers(&self) -> Vec<NodeId> {
        let node = self.node();
        let catalog = node.catalog();
        let cluster = self.group.and_then(|id| catalog.cluster(id));
        let Some(cluster) = cluster else {
            return Vec::new();
        };
        let mut nodes: Vec<_> = cluster
            .group
            .assignment
            .members
            .keys()
            .map(|member| member.node)
            .collect();
        nodes.retain(|reader| *reader != node.id() && !node.neighbours.is_quiet(*reader));
        let keeps_rows = |id: &NodeId| catalog.nodes.get(id).is_some_and(|node| node.replicas > 0);
        if nodes.iter().any(keeps_rows) {
            nodes.retain(keeps_rows);
        }
        nodes
    }

    /// Completes when one of the [`LeaderFinder::readers`] has stopped answering.
    pub async fn reader_lost(&self, reader: NodeId) {
        while !self.node().neighbours.is_quiet(reader) {
            self.groups.parts().runtime.sleep(READER_CHECK_EVERY).await;
        }
    }

    /// Returns the leader as soon as there is one. Fails with 57P04 if the data cluster was dropped,
    /// and with 57P03 if this node is cut off or none is elected in time.
    pub async fn find(&self) -> Result<Leader> {
        if let Some(services) = self.leading() {
            return Ok(Leader::Here(services));
        }
        let found = self
            .groups
            .parts()
            .runtime
            .timeout(LEADER_WAIT.get(), Box::pin(self.search()));
        found.await.unwrap_or_else(|_| {
            if let Some(damage) = self.damage() {
                return Err(damage.error());
            }
            Err(Error::unavailable(match self.group {
                None => "no leader is known: most of the nodes must run and reach each other",
                Some(_) => {
                    "no leader is known: most of the database's nodes must run and reach each other"
                }
            }))
        })
    }

    /// Like [`LeaderFinder::find`], but returns the node, which may be this one.
    pub async fn find_node(&self) -> Result<NodeId> {
        Ok(match self.find().await? {
            Leader::Here(services) => services.node(),
            Leader::There(node) => node,
        })
    }

    /// Notes that a node has not accepted a client as the leader.
    pub fn refused(&self, node: NodeId) {
        self.hint.lock().leader.take_if(|leader| *leader == node);
        if let Some(member) = self.member() {
            member.log.suspect_leader();
        }
    }

    /// A position that the log of the group has reached.
    pub fn position(&self) -> LogPosition {
        // A hint may be from before a recovery, and so beyond the end of the log.
        if let Some(member) = self.member() {
            return member.log.position();
        }
        let hinted = self.hint.lock().position;
        let own = self
            .groups
            .serving(self.group)
            .map(|serving| serving.log.position());
        own.filter(|position| position.applied >= hinted.applied)
            .unwrap_or(hinted)
    }

    /// Completes when there is a later leader than `leader`, or this node has lost it. A connection
    /// to a node that is lost may stay open.
    pub async fn replaced(&self, leader: NodeId) {
        let member = self.member();
        let node = self.node();
        let mut applied = node.catalog_applied();
        let mut neighbours = node.neighbours.changes();
        let fenced = self
            .position()
            .fencing_entry
            .map_or(Index(0), |entry| entry.index);
        let known = self
            .reported()
            .map_or(fenced, |(index, _)| index.max(fenced));
        let is_later = |(index, reported)| index > known && reported != Some(leader);
        let is_lost = |_: &()| member.is_none() && node.neighbours.is_missing(leader);
        tokio::select! {
            biased;
            Some(()) = OptionFuture::from(member.as_ref().map(|member| member.replaced(leader, self.hibernates()))) => {}
            true = async { applied.wait_for(|_| self.reported().is_some_and(is_later)).await.is_ok() } => {}
            true = async { neighbours.wait_for(is_lost).await.is_ok() } => {}
            else => std::future::pending().await,
        }
        self.hint.lock().leader.take_if(|hinted| *hinted == leader);
    }

    fn hibernates(&self) -> bool {
        let is_closed = |catalog: &Catalog| catalog.cluster(self.group?)?.group.closure().map(drop);
        self.node()
            .with_catalog(|catalog| is_closed(catalog))
            .is_some()
    }

    fn damage(&self) -> Option<DamageSummary> {
        self.node().damage_summary(self.group?)
    }

    fn note_demand(&self) {
        if let Some(cluster) = self.group {
            self.groups.parts().logs.demand.note(cluster);
        }
    }

    fn node(&self) -> &LocalNode {
        &self.groups.parts().logs.node
    }

    /// The fencing index and the leader in the directory.
    fn reported(&self) -> Option<(Index, Option<NodeId>)> {
        self.node().with_catalog(|catalog| {
            let report = &catalog.cluster(self.group?)?.group.report;
            Some((report.fencing_index, report.leader))
        })
    }

    /// This node's member, unless it is new or about to leave, and so may not hear of the leader.
    fn member(&self) -> Option<Arc<Serving>> {
        let serving = self.groups.serving(self.group)?;
        let Some(cluster) = self.group else {
            return Some(serving);
        };
        let member = serving.log.member();
        let is_assigned = self.node().with_catalog(|catalog| {
            catalog
                .cluster(cluster)
                .is_some_and(|cluster| cluster.group.assignment.members.contains_key(&member))
        });
        (is_assigned && serving.log.members().contains_key(&member)).then_some(serving)
    }

    async fn search(&self) -> Result<Leader> {
        let runtime = &self.groups.parts().runtime;
        let mut pause = SEEK_SOON;
        loop {
            if let Some(services) = self.leading() {
                return Ok(Leader::Here(services));
            }
            if self.group.is_some() && self.reported().is_none() {
                // This node may not have heard of the data cluster yet.
                self.node().lease.confirm().await?;
                self.reported().ok_or_else(dropped)?;
            }
            let Some(member) = self.member() else {
                match self.hinted().await? {
                    Some(leader) => return Ok(Leader::There(leader)),
                    None => runtime.sleep(pause).await,
                }
                pause = SEEK_EVERY.min(pause * 2);
                continue;
            };
            let mut role = member.role.subscribe();
            member.log.connectivity().borrow().check()?;
            match &*role.borrow_and_update() {
                NodeRole::Leads(services) => return Ok(Leader::Here(services.clone())),
                NodeRole::Follows(leader) => return Ok(Leader::There(*leader)),
                NodeRole::Unknown | NodeRole::Failed(_) | NodeRole::CutOff(_) => {}
            }
            drop(runtime.timeout(SEEK_EVERY, role.changed()).await);
        }
    }

    /// Returns the leader according to the hint or else to the members. Fails with 57P03 if most
    /// voters are missing.
    async fn hinted(&self) -> Result<Option<NodeId>> {
        let neighbours = &self.node().neighbours;
        let hinted = || {
            self.hint
                .lock()
                .leader
                .filter(|leader| !neighbours.is_quiet(*leader))
        };
        if hinted().is_none() {
            let _alone = self.seeking.lock().await;
            if hinted().is_none() {
                self.seek().await;
            }
        }
        // The member of this node may have opened again, and be about to withdraw its report.
        if hinted().is_none()
            && self.member().is_none()
            && let Some(damage) = self.damage().filter(|damage| damage.is_stopped)
        {
            return Err(damage.error());
        }
        let voters = self.node().with_catalog(|catalog| {
            let group = &catalog.cluster(self.group?)?.group;
            (!group.is_moving()).then(|| group.assignment.voters())
        });
        let has_no_member =
            |catalog: &Catalog| Some(catalog.cluster(self.group?)?.group.members().count() == 0);
        if self.node().with_catalog(|catalog| has_no_member(catalog)) == Some(true) {
            let error = Error::unavailable("the nodes of the database were given up in a recovery");
            return Err(error.hint("Drop it, and restore it from a backup."));
        }
        let voters = match voters {
            Some(voters) if hinted().is_none() => voters,
            _ => Default::default(),
        };
        let reached = voters
            .iter()
            .filter(|voter| !neighbours.is_missing(**voter))
            .count();
        if !voters.is_empty() && reached < majority_of(voters.len()) {
            let own = self.node().id();
            let all = voters.len();
            return Err(Error::unavailable(format!(
                "the database has no quorum: node {own} reaches {reached} of its {all} voters, which is no majority"
            )));
        }
        Ok(hinted())
    }

    async fn seek(&self) {
        let Some(cluster) = self.group else { return };
        if let Some((leader, position)) = self.groups.parts().logs.seek_leader(cluster).await {
            let leader = Some(leader);
            *self.hint.lock() = Hint { leader, position };
        }
    }
}
