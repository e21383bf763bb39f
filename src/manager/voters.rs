//! Decides which nodes vote, and removes nodes.
//!
//! A removal begins with an entry of the log, so any later leader completes it: the node's
//! replicas are taken out and their leases end, it loses its vote, it leaves the catalog, and it
//! no longer receives the log.

use std::sync::Arc;
use std::time::Duration;

use futures::future::{BoxFuture, select_ok};
use pyql_base::error::{Error, Result, SqlState};
use pyql_catalog::ReplicaLocation;
use pyql_log::command::Command;
use pyql_types::id::NodeId;

use super::nodes::{NodeManager, VOTERS_MAX};

/// The interval at which the members of the log are compared with the catalog.
const LOOK_EVERY: Duration = Duration::from_millis(250);

/// The time for which one round of reconciliation waits for a learner to catch up.
const CATCH_UP_MAX: Duration = Duration::from_secs(2);

/// The time for which a client waits for a removal to finish, and the polling interval.
const REMOVAL_MAX: Duration = Duration::from_secs(10);
const REMOVAL_LOOK: Duration = Duration::from_millis(20);

impl NodeManager {
    /// Adds and removes voters as the catalog changes. Never returns.
    pub(super) async fn run(self: Arc<Self>) {
        let reconcile = || self.reconcile_voters();
        self.group
            .keep_trying("change voters", LOOK_EVERY, reconcile)
            .await;
    }

    /// Removes a node for good. Returns a note for the client if that continues in the background.
    pub fn remove_node(&self, id: NodeId) -> BoxFuture<'_, Result<Option<String>>> {
        Box::pin(async move {
            self.dismiss(id).await?;
            if id == self.group.node {
                return Ok(Some(format!(
                    "node {id} hands the lead over, and is then removed"
                )));
            }
            let deadline = self.group.runtime.now() + REMOVAL_MAX;
            while !self.group.catalog().was_removed(id) {
                if self.group.runtime.now() >= deadline || self.group.leaving.is_cancelled() {
                    return Ok(Some(format!(
                        "the removal of node {id} has begun, and continues"
                    )));
                }
                self.group.runtime.sleep(REMOVAL_LOOK).await;
            }
            Ok(None)
        })
    }

    /// Begins the removal of a node, unless it has begun. Fails with 42704 if there never was such
    /// a node, and with 55000 if the group needs it.
    pub async fn dismiss(&self, id: NodeId) -> Result<()> {
        let _alone = self.admitting.lock().await;
        let catalog = self.group.catalog();
        let missing = self.group.log.missing();
        if catalog.is_leaving(&ReplicaLocation::Embedded(id)) {
            return Ok(());
        }
        if !catalog.nodes.contains_key(&id) {
            return Err(Error::new(
                SqlState::UNDEFINED_OBJECT,
                format!("node {id} does not exist"),
            ));
        }
        let stays = |location: &ReplicaLocation| {
            *location != ReplicaLocation::Embedded(id) && !catalog.is_leaving(location)
        };
        self.check_majority(id, |node| stays(&ReplicaLocation::Embedded(node)))?;
        let answers = |location: &ReplicaLocation| !matches!(location, ReplicaLocation::Embedded(node) if missing.contains_key(node));
        for cluster in catalog.clusters.values() {
            let has_one = cluster
                .in_sync()
                .any(|it| it.location == ReplicaLocation::Embedded(id));
            if has_one
                && !cluster
                    .in_sync()
                    .any(|it| stays(&it.location) && answers(&it.location))
            {
                let reason = format!(
                    "it has the last replica in sync of database \"{}\"",
                    cluster.name
                );
                return Err(needed(id, &reason));
            }
        }
        self.group.agree(Command::DismissNode(id)).await
    }

    /// Fails unless a majority of the remaining voters answers.
    fn check_majority(&self, id: NodeId, stays: impl Fn(NodeId) -> bool) -> Result<()> {
        let rest: Vec<_> = self
            .group
            .log
            .voters()
            .into_keys()
            .filter(|it| stays(*it))
            .collect();
        match (
            rest.iter()
                .filter(|it| !self.group.log.is_quiet(**it))
                .count(),
            rest.len(),
        ) {
            (_, 0) => Err(needed(id, "it is the last voter")),
            (reached, all) if reached > all / 2 => Ok(()),
            (reached, all) => {
                let reason = format!("{reached} of the other {all} voters would be no majority");
                Err(needed(id, &reason).hint("Start or remove the missing nodes first."))
            }
        }
    }

    /// Changes Raft's membership to match the nodes in the catalog.
    async fn reconcile_voters(&self) -> Result<()> {
        self.note_additions();
        self.group.log.complete_change().await?;
        self.group.log.readmit_rolled_back().await?;
        let catalog = self.group.catalog();
        let members = self.group.log.members();
        for id in members.iter().filter(|it| catalog.was_removed(**it)) {
            self.group.log.remove_learner(*id).await?;
        }
        for node in catalog
            .nodes
            .values()
            .filter(|it| !members.contains(&it.id))
        {
            if let Some(peer) = &node.peer {
                self.group.log.add_learner(node.id, &peer.address).await?;
            }
        }
        // A node that cannot be removed does not hold up the others.
        let mut removed = Ok(());
        for node in catalog.nodes.values() {
            if node.is_leaving {
                removed = removed.and(self.continue_removal(node.id).await);
            } else if node
                .successor
                .is_some_and(|it| self.is_replaced(node.id, it))
            {
                removed = removed.and(self.dismiss(node.id).await);
            }
        }
        self.promote_one().await.and(removed)
    }

    /// Whether a new node answers at the address of an old one, which is silent.
    fn is_replaced(&self, old: NodeId, new: NodeId) -> bool {
        let has_answered = self
            .group
            .log
            .followers()
            .get(&new)
            .is_some_and(|it| it.behind.is_some());
        has_answered && self.group.log.missing().contains_key(&old)
    }

    async fn continue_removal(&self, id: NodeId) -> Result<()> {
        self.check_majority(id, |it| it != id)?;
        let catalog = self.group.catalog();
        let location = ReplicaLocation::Embedded(id);
        if id == self.group.node {
            // The next leader has to read somewhere.
            if catalog
                .clusters
                .values()
                .all(|it| it.in_sync().any(|it| it.location != location))
            {
                self.group.leaving.cancel();
            }
            return Ok(());
        }
        let mut is_out = true;
        for cluster in catalog.clusters.values() {
            for replica in cluster
                .replicas
                .values()
                .filter(|it| it.location == location)
            {
                is_out &= self.clusters.get(cluster.id)?.replicas.withdraw(replica.id);
            }
        }
        if is_out {
            self.group.log.demote(id).await?;
            self.group.agree(Command::RemoveNode(id)).await?;
            tracing::warn!(node = %id, "a node was removed");
        }
        Ok(())
    }

    /// Promotes the learner that catches up first, if there are too few voters.
    async fn promote_one(&self) -> Result<()> {
        let catalog = self.group.catalog();
        let voters = self.group.log.voters();
        let mut waits = Vec::new();
        for node in catalog.nodes.values() {
            let id = node.id;
            if !node.is_leaving && !voters.contains_key(&id) && !self.group.log.is_quiet(id) {
                waits.push(Box::pin(async move {
                    self.group.log.caught_up(id).await.map(|()| id)
                }));
            }
        }
        if voters.len() >= VOTERS_MAX || waits.is_empty() {
            return Ok(());
        }
        let Ok(first) = self
            .group
            .runtime
            .timeout(CATCH_UP_MAX, select_ok(waits))
            .await
        else {
            return Ok(());
        };
        let (id, _) = first?;
        self.group.log.promote(id).await
    }
}

fn needed(id: NodeId, reason: &str) -> Error {
    Error::new(
        SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE,
        format!("node {id} cannot be removed: {reason}"),
    )
}
