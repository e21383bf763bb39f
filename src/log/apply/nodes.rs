//! Commands that add and remove nodes.

use std::sync::Arc;

use pyql_base::error::{Error, Result, SqlState};
use pyql_catalog::group::{Epoch, SKIPPED_IDS};
use pyql_catalog::{Node, ReplicaLocation, ReplicaState};
use pyql_types::id::{ClusterId, Index, NodeId};

use super::CommandMachine;
use crate::command::Command;

impl CommandMachine {
    pub(super) fn add_node(&mut self, index: Index, command: &Command) -> Result<()> {
        let Command::AddNode {
            id,
            name,
            address,
            peer,
            replicas,
            memory,
            version,
        } = command
        else {
            return Ok(());
        };
        let id = *id;
        let taken = |node: &Node| (node.id == id) != (node.name == *name);
        if self.catalog.nodes.values().any(taken) || self.catalog.was_removed(id) {
            return Err(Error::new(
                SqlState::DUPLICATE_OBJECT,
                format!("node {id} or node name \"{name}\" is already in use"),
            ));
        }
        let nodes = &mut Arc::make_mut(&mut self.catalog).nodes;
        if let Some(new) = peer.as_ref().filter(|_| !nodes.contains_key(&id)) {
            let same = nodes
                .values_mut()
                .filter(|it| it.peer.as_ref().is_some_and(|it| it.address == new.address));
            same.for_each(|it| it.successor = Some(id));
        }
        let is_leaving = nodes.get(&id).is_some_and(|node| node.is_leaving);
        let boot = nodes.get(&id).and_then(|node| node.boot);
        nodes.insert(
            id,
            Node {
                id,
                name: name.clone(),
                address: address.clone(),
                peer: peer.clone(),
                replicas: *replicas,
                memory: *memory,
                since: index,
                boot,
                version: version.clone(),
                is_leaving,
                successor: None,
            },
        );
        Ok(())
    }

    pub(super) fn check_stays(&self, location: &ReplicaLocation) -> Result<()> {
        if self.catalog.is_leaving(location) {
            Err(refused(
                "the node of the replica is being removed".to_owned(),
            ))
        } else {
            Ok(())
        }
    }

    pub(super) fn dismiss_node(&mut self, id: NodeId) {
        if let Some(node) = Arc::make_mut(&mut self.catalog).nodes.get_mut(&id) {
            node.is_leaving = true;
        }
    }

    pub(super) fn remove_node(&mut self, id: NodeId) -> Result<()> {
        let location = ReplicaLocation::Embedded(id);
        if self
            .catalog
            .clusters
            .values()
            .flat_map(|it| it.in_sync())
            .any(|it| it.location == location)
        {
            return Err(refused(format!("node {id} still has a replica in sync")));
        }
        self.forget_nodes(|it| it == id);
        Ok(())
    }

    fn forget_nodes(&mut self, is_gone: impl Fn(NodeId) -> bool) {
        let gone = self
            .catalog
            .reachable()
            .into_iter()
            .filter(|it| is_gone(it.id));
        let catalog = Arc::make_mut(&mut self.catalog);
        Arc::make_mut(&mut catalog.removed).extend(gone);
        catalog.nodes.retain(|id, _| !is_gone(*id));
        for cluster in catalog.clusters.values_mut().map(Arc::make_mut) {
            cluster.replicas.retain(
                |_, it| !matches!(it.location, ReplicaLocation::Embedded(node) if is_gone(node)),
            );
        }
    }

    pub(super) fn recover(
        &mut self,
        index: Index,
        survivor: NodeId,
        sources: &[(ClusterId, uuid::Uuid)],
    ) -> Result<()> {
        self.forget_nodes(|it| it != survivor);
        let catalog = Arc::make_mut(&mut self.catalog);
        catalog.epoch = Some(Epoch {
            number: catalog.epoch.map_or(1, |it| it.number + 1),
            after: Index(index.0.saturating_sub(1)),
            term: self.term,
            last_node: NodeId(catalog.last_node().0 + SKIPPED_IDS),
        });
        catalog
            .nodes
            .values_mut()
            .for_each(|it| it.is_leaving = false);
        for (cluster, endpoint) in sources {
            self.add_replica(
                index,
                *cluster,
                *endpoint,
                &ReplicaLocation::Embedded(survivor),
                false,
            )?;
        }
        for cluster in Arc::make_mut(&mut self.catalog)
            .clusters
            .values_mut()
            .map(Arc::make_mut)
        {
            let source = sources
                .iter()
                .find(|(id, _)| *id == cluster.id)
                .map(|(_, it)| *it);
            for replica in cluster.replicas.values_mut() {
                // Each is checked before it counts again.
                (replica.incarnation, replica.since) = (None, index);
                if source == Some(replica.endpoint) {
                    (replica.state, replica.reason) = (ReplicaState::InSync, None);
                } else if source.is_some() && replica.state != ReplicaState::Quarantined {
                    replica.state = ReplicaState::OutOfSync;
                    replica.reason = Some("the group was recovered".to_owned());
                }
            }
        }
        Ok(())
    }
}

fn refused(message: String) -> Error {
    Error::new(SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE, message)
}
