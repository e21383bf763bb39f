//! Commands that change the members and the replicas of a data cluster.

use std::sync::Arc;

use pyql_base::error::{Error, Result, SqlState};
use pyql_catalog::group::Epoch;
use pyql_catalog::placement::Assignment;
use pyql_catalog::{ClusterState, Replica, ReplicaLocation, ReplicaState, Soundness};
use pyql_types::id::{ClusterId, Index, NodeId, ReplicaId};

use super::CommandMachine;
use super::catalog::no_cluster;
use crate::command::Command;

/// The number of divergences that are stored for a replica. Three within an hour quarantine it.
const DIVERGENCES_STORED: usize = 8;

/// The id, the endpoint's uuid and the node of an embedded replica.
type EmbeddedReplica = (ReplicaId, uuid::Uuid, NodeId);

impl CommandMachine {
    pub(super) fn change_replicas(&mut self, index: Index, command: &Command) -> Result<()> {
        match command {
            Command::Found {
                cluster,
                replicas,
                assignment,
            } => self.found(ClusterState::empty(*cluster, index), replicas, assignment)?,
            Command::Assign(assignment) => {
                let cluster = Arc::make_mut(self.cluster.as_mut().ok_or_else(no_cluster)?);
                if cluster.assignment.version < assignment.version {
                    cluster.assignment = assignment.clone();
                }
            }
            Command::Recover { assignment, source } => self.recover(index, assignment, *source)?,
            Command::Replica { .. } => self.replica(index, command)?,
            Command::AddReplica {
                cluster,
                id,
                endpoint,
                location,
                is_imported,
            } => {
                let mut new = empty_replica(*id, *endpoint, location, index);
                let schema = &self.cluster(*cluster)?.schema;
                new.state = if schema.is_source(*endpoint) && !schema.is_shared() {
                    ReplicaState::Followed
                } else {
                    ReplicaState::New
                };
                if *is_imported {
                    new.weight = 0;
                }
                self.add_replica(*cluster, new)?;
            }
            Command::Adopt {
                cluster,
                replica,
                is_alone,
            } => self.adopt(index, *cluster, *replica, *is_alone)?,
            Command::SetWeight {
                cluster,
                replica,
                weight,
            } => self.set_weight(*cluster, *replica, *weight)?,
            Command::Promote { cluster, replica } => self.promote(*cluster, *replica)?,
            Command::RemoveReplica { cluster, replica } => {
                self.remove_replica(*cluster, *replica)?;
            }
            Command::SetEmbedded { cluster, embedded } => {
                let cluster = self.cluster_mut(*cluster).ok_or_else(no_cluster)?;
                cluster.no_embedded = !embedded;
            }
            Command::SaveDefinitions {
                cluster,
                definitions,
            } => {
                let cluster = self.cluster_mut(*cluster).ok_or_else(no_cluster)?;
                let stored = &mut cluster.source_definitions;
                if stored
                    .as_ref()
                    .is_none_or(|own| own.version < definitions.version)
                {
                    *stored = Some(definitions.clone());
                }
            }
            _ => return Err(Error::internal("the command changes no replica")),
        }
        self.note_definition(index);
        Ok(())
    }

    fn found(
        &mut self,
        mut cluster: ClusterState,
        replicas: &[EmbeddedReplica],
        assignment: &Assignment,
    ) -> Result<()> {
        if self.cluster.is_some() || replicas.is_empty() {
            return Err(Error::internal(
                "a database is created once, with a replica",
            ));
        }
        for (id, endpoint, node) in replicas {
            let location = ReplicaLocation::Embedded(*node);
            let replica = empty_replica(*id, *endpoint, &location, cluster.created_at);
            cluster.replicas.insert(*id, replica);
            cluster.next_replica = cluster.next_replica.max(id.0.saturating_add(1));
        }
        cluster.assignment = assignment.clone();
        self.cluster = Some(Arc::new(cluster));
        Ok(())
    }

    fn recover(
        &mut self,
        index: Index,
        assignment: &Assignment,
        source: Option<EmbeddedReplica>,
    ) -> Result<()> {
        let cluster = Arc::make_mut(self.cluster.as_mut().ok_or_else(no_cluster)?);
        cluster.epoch = Some(Epoch {
            number: cluster.epoch.map_or(1, |epoch| epoch.number + 1),
            after: Index(index.0.saturating_sub(1)),
            term: self.term,
        });
        cluster.assignment = assignment.clone();
        let mut replicas = std::mem::take(&mut cluster.replicas);
        replicas.retain(|_, replica| !cluster.is_retiring(&replica.location));
        if let Some((id, endpoint, node)) = source {
            let new = || empty_replica(id, endpoint, &ReplicaLocation::Embedded(node), index);
            replicas.entry(id).or_insert_with(new);
            cluster.next_replica = cluster.next_replica.max(id.0.saturating_add(1));
        }
        for replica in replicas.values_mut() {
            // Each is checked before it counts again.
            (replica.incarnation, replica.since) = (None, index);
            replica.soundness = Soundness::Unknown;
            if source.is_some_and(|(id, ..)| id == replica.id) {
                (replica.state, replica.reason) = (ReplicaState::InSync, None);
            } else if source.is_some()
                && !matches!(
                    replica.state,
                    ReplicaState::Quarantined | ReplicaState::Followed
                )
            {
                replica.state = ReplicaState::OutOfSync;
                replica.reason = Some("the group was recovered".to_owned());
            }
        }
        cluster.replicas = replicas;
        Ok(())
    }

    fn replica(&mut self, index: Index, command: &Command) -> Result<()> {
        let Command::Replica {
            cluster,
            replica,
            state,
            incarnation,
            diverged_at,
            reason,
            soundness,
        } = command
        else {
            return Ok(());
        };
        let cluster = self.cluster(*cluster)?;
        let known = cluster.replicas.get(replica);
        let known = known.ok_or_else(|| no_replica(*replica))?;
        // A decision about the replica may arrive after its cutback.
        if known.state == ReplicaState::Followed && *state != ReplicaState::Followed {
            return Err(Error::unavailable(
                "the replica is a source that is followed",
            ));
        }
        let leaves = known.state == ReplicaState::InSync && *state != ReplicaState::InSync;
        if leaves && cluster.in_sync().count() == 1 {
            return Err(last_in_sync(*replica));
        }
        if known.state != ReplicaState::InSync && *state == ReplicaState::InSync {
            // The end of a copy's comparison names no incarnation, and may arrive too late.
            if incarnation.is_none() {
                return Err(Error::unavailable("the replica is no longer in sync"));
            }
            check_stays(cluster, &known.location)?;
        }
        let id = cluster.id;
        let changed = self.cluster_mut(id);
        let Some(changed) = changed.and_then(|cluster| cluster.replicas.get_mut(replica)) else {
            return Ok(());
        };
        let is_new_incarnation = incarnation.is_some() && *incarnation != changed.incarnation;
        if changed.state != *state || is_new_incarnation {
            changed.since = index;
        }
        if changed.state == ReplicaState::Quarantined && *state == ReplicaState::OutOfSync {
            // An operator has started a repair: earlier divergences no longer
            // count.
            changed.diverged_at.clear();
        }
        changed.state = *state;
        changed.soundness = *soundness;
        changed.incarnation = incarnation.or(changed.incarnation);
        changed.reason = reason.clone();
        if let Some(at) = diverged_at {
            changed.diverged_at.push(*at);
            let surplus = changed.diverged_at.len().saturating_sub(DIVERGENCES_STORED);
            changed.diverged_at.drain(..surplus);
        }
        Ok(())
    }

    /// Adds an empty replica, or updates the location of the one that the endpoint has.
    fn add_replica(&mut self, cluster: ClusterId, new: Replica) -> Result<()> {
        check_stays(self.cluster(cluster)?, &new.location)?;
        let cluster = self.cluster_mut(cluster).ok_or_else(no_cluster)?;
        let mut replicas = cluster.replicas.values_mut();
        if let Some(known) = replicas.find(|replica| replica.endpoint == new.endpoint) {
            known.location = new.location;
            return Ok(());
        }
        // Nodes delete the files of replicas with lower ids that the state does not have.
        if new.id.0 < cluster.next_replica {
            return Err(Error::unavailable("another replica was added meanwhile"));
        }
        cluster.next_replica = new.id.0.saturating_add(1);
        cluster.replicas.insert(new.id, new);
        Ok(())
    }

    fn adopt(
        &mut self,
        index: Index,
        cluster: ClusterId,
        id: ReplicaId,
        is_alone: bool,
    ) -> Result<()> {
        let cluster = self.cluster_mut(cluster).ok_or_else(no_cluster)?;
        let replica = cluster.replicas.get_mut(&id);
        let replica = replica.filter(|replica| replica.state == ReplicaState::Followed);
        let replica = replica.ok_or_else(|| no_replica(id))?;
        (replica.state, replica.since) = (ReplicaState::InSync, index);
        (replica.incarnation, replica.reason) = (None, None);
        replica.diverged_at.clear();
        if is_alone {
            cluster.replicas.retain(|other, _| *other == id);
            cluster.no_embedded = true;
        }
        Ok(())
    }

    fn set_weight(&mut self, cluster: ClusterId, id: ReplicaId, weight: u32) -> Result<()> {
        let cluster = self.cluster_mut(cluster).ok_or_else(no_cluster)?;
        let replica = cluster.replicas.get_mut(&id);
        replica.ok_or_else(|| no_replica(id))?.weight = weight;
        Ok(())
    }

    fn promote(&mut self, cluster: ClusterId, id: ReplicaId) -> Result<()> {
        let cluster = self.cluster_mut(cluster).ok_or_else(no_cluster)?;
        let replica = cluster.replicas.get(&id).ok_or_else(|| no_replica(id))?;
        cluster.promoted = (!cluster.schema.is_source(replica.endpoint)).then_some(id);
        Ok(())
    }

    fn remove_replica(&mut self, cluster: ClusterId, id: ReplicaId) -> Result<()> {
        let replicas = &self.cluster(cluster)?.replicas;
        let replica = replicas.get(&id).ok_or_else(|| no_replica(id))?;
        let mut in_sync = replicas
            .values()
            .filter(|replica| replica.state == ReplicaState::InSync);
        if replica.state == ReplicaState::InSync && in_sync.nth(1).is_none() {
            return Err(last_in_sync(id));
        }
        if let Some(cluster) = self.cluster_mut(cluster) {
            cluster.replicas.remove(&id);
            cluster.promoted.take_if(|promoted| *promoted == id);
        }
        Ok(())
    }
}

/// Fails with 55000 if the data cluster is leaving the node of a replica.
fn check_stays(cluster: &ClusterState, location: &ReplicaLocation) -> Result<()> {
    if cluster.is_retiring(location) {
        let message = "the database is leaving the node of the replica";
        return Err(Error::new(
            SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE,
            message,
        ));
    }
    Ok(())
}

/// A replica of a data cluster founded by the entry at `index`. It is in sync,
/// since both are empty.
fn empty_replica(
    id: ReplicaId,
    endpoint: uuid::Uuid,
    location: &ReplicaLocation,
    index: Index,
) -> Replica {
    Replica {
        id,
        endpoint,
        engine: location.engine(),
        location: location.clone(),
        state: ReplicaState::InSync,
        incarnation: None,
        since: index,
        diverged_at: Vec::new(),
        reason: None,
        weight: Replica::default_weight(),
        soundness: Soundness::Unknown,
    }
}

fn no_replica(id: ReplicaId) -> Error {
    let message = format!("replica {id} does not exist");
    Error::new(SqlState::UNDEFINED_OBJECT, message)
}

fn last_in_sync(id: ReplicaId) -> Error {
    Error::new(
        SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE,
        format!("replica {id} is the last one in sync"),
    )
}
