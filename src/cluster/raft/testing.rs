//! Sets logs up for the tests of this crate and others.

use std::sync::Arc;
use std::time::Duration;

use pyql_base::error::{Error, Result};
use pyql_catalog::UserKind;
use pyql_catalog::group::Version;
use pyql_types::id::{ClusterId, NodeId, ReplicaId, UserId};
use uuid::Uuid;

use super::command::{CatalogCommand, Command};
use super::{Log, Logs};

/// Registers a node of the current version that keeps one replica of each data cluster.
pub fn add_node(id: u64, name: &str, address: &str) -> CatalogCommand {
    CatalogCommand::AddNode {
        id: NodeId(id),
        name: name.to_owned(),
        address: address.to_owned(),
        peer: None,
        memory: 0,
        replicas: 1,
        version: Version::current(),
        zone: None,
        labels: Default::default(),
    }
}

/// Creates a user whose service account has an id that is higher by 1000.
pub fn create_user(id: u128, name: &str, email: Option<&str>) -> CatalogCommand {
    CatalogCommand::CreateUser {
        id: UserId(Uuid::from_u128(id)),
        service: UserId(Uuid::from_u128(id + 1000)),
        name: name.to_owned(),
        email: email.map(str::to_owned),
        kind: UserKind::User,
        verifier: None,
        options: Default::default(),
    }
}

/// Creates a data cluster on nodes, each with its number of replicas.
pub fn create_cluster(
    id: ClusterId,
    name: &str,
    owner: UserId,
    founders: &[(u64, u32)],
) -> CatalogCommand {
    CatalogCommand::CreateCluster {
        id,
        name: name.to_owned(),
        owner,
        created: "2026-01-01".to_owned(),
        created_by: "one".to_owned(),
        locale: None,
        founders: founders
            .iter()
            .map(|(node, count)| (NodeId(*node), *count))
            .collect(),
    }
}

impl Logs {
    /// Founds a data cluster with this many replicas on the only node, or opens it again, and
    /// returns its log once this node leads. The node's lease on the catalog never ends.
    pub async fn lead_cluster(&self, id: ClusterId, replicas: u32) -> Result<Arc<Log>> {
        let owner = UserId(Uuid::from_u128(1));
        if self.node.catalog().cluster(id).is_none() {
            let cluster = create_cluster(id, "company", owner, &[(1, replicas)]);
            for command in [
                add_node(1, "one", "a:1"),
                create_user(1, "owner", None),
                cluster,
            ] {
                self.system.propose(command.into()).await?.answer.check()?;
            }
        }
        self.node
            .lease
            .extend(self.node.runtime.now() + Duration::from_secs(86_400));
        let group = self.node.catalog().clusters[&id].group.clone();
        let founder = &group.founders[0];
        let log = self
            .open_member(id, founder.member.number, &group.founders)
            .await?;
        let log = log.ok_or_else(|| Error::internal("the member was deleted"))?;
        drop(
            log.watch_leadership()
                .wait_for(|leadership| leadership.leads)
                .await,
        );
        log.confirm_election().await?;
        let placed = |id: &ReplicaId| (*id, Uuid::from_u128(10 + u128::from(id.0)), NodeId(1));
        // A second one is refused, but applies the entries of earlier terms.
        log.propose(Command::Found {
            cluster: id,
            replicas: founder.replicas.iter().map(placed).collect(),
            assignment: group.assignment.clone(),
        })
        .await?;
        Ok(log)
    }
}
