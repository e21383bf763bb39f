//! The moves of data clusters that users ask for. Each returns when the directory has it, with a
//! note for the client if there is more to say. `pyql.members` shows the progress.

use pyql_base::error::{Error, Result, SqlState};
use pyql_catalog::Cluster;
use pyql_catalog::placement::{Placement, PlacementChange};
use pyql_raft::command::CatalogCommand;
use pyql_types::id::NodeId;

use super::admin::CatalogAdmin;

impl CatalogAdmin {
    /// Changes the placement of a data cluster. Fails with 22023 if it is out of range, and with
    /// 55000 if no node has its labels or it has more voters than `--max-voters`.
    pub async fn set_placement(
        &self,
        cluster: &Cluster,
        change: &PlacementChange,
    ) -> Result<Option<String>> {
        let placement = cluster.placement.with(change)?;
        if placement.voters > cluster.placement.voters {
            self.check_voters(placement.voters)?;
        }
        let catalog = self.group.catalog();
        let admitted = catalog
            .nodes
            .values()
            .filter(|node| placement.admits(node))
            .count();
        if admitted == 0 {
            return Err(refused("no node has these labels".to_owned()));
        }
        let voters = placement.voters as usize;
        self.change(CatalogCommand::ChangePlacement {
            cluster: cluster.id,
            change: change.clone(),
        })
        .await?;
        Ok((admitted < voters)
            .then(|| format!("only {admitted} nodes qualify for the {voters} voters")))
    }

    /// Sets the voters of new data clusters. Fails like [`CatalogAdmin::set_placement`].
    pub async fn set_default_voters(
        &self,
        voters: i64,
        raises_existing: bool,
    ) -> Result<Option<String>> {
        let change = PlacementChange {
            voters: Some(voters),
            ..PlacementChange::default()
        };
        let voters = Placement::default().with(&change)?.voters;
        self.check_voters(voters)?;
        let command = CatalogCommand::SetDefaultVoters {
            voters,
            raises_existing,
        };
        self.change(command).await?;
        let catalog = self.group.catalog();
        let nodes = catalog.nodes.len();
        let mut notes = Vec::new();
        if nodes < voters as usize {
            notes.push(format!(
                "only {nodes} nodes qualify for the {voters} voters"
            ));
        }
        if catalog
            .clusters
            .values()
            .any(|cluster| cluster.placement.voters < voters)
        {
            let note =
                "existing databases keep fewer voters, unless you add the option \"existing\"";
            notes.push(note.to_owned());
        }
        Ok((!notes.is_empty()).then(|| notes.join("; ")))
    }

    fn check_voters(&self, voters: u32) -> Result<()> {
        let max = self.group.parts.scaling.max_voters;
        if voters <= max {
            return Ok(());
        }
        let message = format!(
            "a database cannot have {voters} voters: the cluster may shrink to {max} nodes"
        );
        Err(refused(message).hint("An admin can raise the autoscaler's minimum number of nodes, and --max-voters with it."))
    }

    /// Asks the leader of a data cluster to transfer leadership. Fails with 55000 if the node is no
    /// voter.
    pub async fn move_leader(&self, cluster: &Cluster, to: NodeId) -> Result<Option<String>> {
        self.check_node(to)?;
        // For the node that leads, this only withdraws an earlier request.
        let to = Some(to).filter(|node| cluster.group.report.leader != Some(*node));
        self.change(CatalogCommand::MoveLeader {
            cluster: cluster.id,
            to,
        })
        .await?;
        let delay = to.and_then(|node| {
            let weakness = self.group.log.node.weakness_of(node)?;
            let node = self.group.catalog().node_label(node);
            Some(format!(
                "the transfer may wait until {node} has recovered: {weakness}"
            ))
        });
        Ok(delay.or_else(|| self.balancer_note()))
    }

    /// Replaces the member on one node by one on another. Fails with 55000 if the first has none,
    /// or if the second has one or does not qualify.
    pub async fn move_replica(
        &self,
        cluster: &Cluster,
        from: NodeId,
        to: NodeId,
    ) -> Result<Option<String>> {
        self.check_node(from)?;
        self.check_node(to)?;
        let [origin, target] = [from, to].map(|id| self.group.catalog().node_label(id));
        let assignment = &cluster.group.assignment;
        let mut roles = assignment.roles();
        let role = roles.remove(&from);
        let role = role.ok_or_else(|| refused(format!("the database is not on {origin}")))?;
        if assignment.on(to).is_some() {
            return Err(refused(format!("the database is on {target} already")));
        }
        if !self
            .group
            .catalog()
            .nodes
            .get(&to)
            .is_some_and(|node| cluster.placement.admits(node))
        {
            return Err(refused(format!(
                "{target} is leaving, or lacks a label of the database"
            )));
        }
        roles.insert(to, role);
        let command = CatalogCommand::Assign {
            cluster: cluster.id,
            replaces: assignment.version,
            roles,
            reason: format!("an admin has moved it from {origin} to {target}"),
        };
        self.change(command).await.map(|()| self.balancer_note())
    }

    fn check_node(&self, id: NodeId) -> Result<()> {
        if self.group.catalog().nodes.contains_key(&id) {
            return Ok(());
        }
        Err(Error::new(
            SqlState::UNDEFINED_OBJECT,
            format!("node {id} does not exist"),
        ))
    }

    fn balancer_note(&self) -> Option<String> {
        let note = "the balancer may move it again, unless it is paused with pyql.pause_balancer()";
        (!self.group.catalog().is_balancer_paused).then(|| note.to_owned())
    }
}

fn refused(message: String) -> Error {
    Error::new(SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE, message)
}
