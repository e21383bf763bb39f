//! Commands that change the members and the replicas of a data cluster.

use std::sync::Arc;

use pyql_base::error::{Error, Result, SqlState};
use pyql_catalog::group::Epoch;
use pyql_catalog::life::{Decision, Departure, Event, Life, Refusal, Survivor};
use pyql_catalog::original::SourceDefinitions;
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
                new.state = ReplicaState::at_join(schema, *endpoint);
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
            Command::Depart {
                cluster,
                replica,
                step,
            } => self.depart(index, *cluster, *replica, *step)?,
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
            } => self.save_definitions(*cluster, definitions)?,
            _ => self.change_permits(command)?,
        }
        self.end_outdated_permits(command);
        self.note_definition(index);
        Ok(())
    }

    fn save_definitions(&mut self, cluster: ClusterId, new: &Arc<SourceDefinitions>) -> Result<()> {
        let cluster = self.cluster_mut(cluster).ok_or_else(no_cluster)?;
        let stored = &mut cluster.source_definitions;
        if stored.as_ref().is_none_or(|old| old.version < new.version) {
            *stored = Some(new.clone());
        }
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
        cluster.absent.clear();
        let mut replicas = std::mem::take(&mut cluster.replicas);
        replicas.retain(|_, replica| !cluster.is_retiring(&replica.location));
        if let Some((id, endpoint, node)) = source {
            let new = || empty_replica(id, endpoint, &ReplicaLocation::Embedded(node), index);
            replicas.entry(id).or_insert_with(new);
            cluster.next_replica = cluster.next_replica.max(id.0.saturating_add(1));
        }
        for replica in replicas.values_mut() {
            let survivor = match source {
                Some((id, ..)) if id == replica.id => Survivor::This,
                Some(_) => Survivor::Other,
                None => Survivor::None,
            };
            let around = cluster.surroundings(replica);
            if let Ok(Some(life)) = replica.life().after(Event::Recover(survivor), around) {
                (replica.state, replica.soundness) = (life.state, life.soundness);
            }
            (replica.incarnation, replica.since) = (None, index);
            match (survivor, replica.state) {
                (Survivor::This, _) => replica.reason = None,
                (Survivor::Other, ReplicaState::OutOfSync) => {
                    replica.reason = Some("the group was recovered".to_owned());
                }
                _ => {}
            }
        }
        cluster.replicas = replicas;
        Ok(())
    }

    /// The state of a replica after an event; `None` if the event removes it. Changes nothing.
    fn life_after(&self, cluster: ClusterId, id: ReplicaId, event: Event) -> Result<Option<Life>> {
        let cluster = self.cluster(cluster)?;
        let replica = cluster.replicas.get(&id).ok_or_else(|| no_replica(id))?;
        let next = replica.life().after(event, cluster.surroundings(replica));
        next.map_err(|refusal| refusal.error(id))
    }

    /// Applies an event that the replica outlives. Returns its former state, and the replica.
    fn advance(
        &mut self,
        index: Index,
        cluster: ClusterId,
        id: ReplicaId,
        event: Event,
    ) -> Result<(ReplicaState, &mut Replica)> {
        let life = self.life_after(cluster, id, event)?;
        let cluster = self.cluster_mut(cluster).ok_or_else(no_cluster)?;
        let found = life.zip(cluster.replicas.get_mut(&id));
        let (life, replica) = found.ok_or_else(|| no_replica(id))?;
        let former = std::mem::replace(&mut replica.state, life.state);
        replica.soundness = life.soundness;
        if former != life.state {
            replica.since = index;
        }
        Ok((former, replica))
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
        let decision = Decision::logged_as(*state, incarnation.is_some())
            .ok_or_else(|| Error::internal("a departure has a command of its own"))?;
        let event = Event::Decide(decision, soundness.decoded(*state, reason.as_deref()));
        let (former, changed) = self.advance(index, *cluster, *replica, event)?;
        if incarnation.is_some() && *incarnation != changed.incarnation {
            changed.since = index;
        }
        if former == ReplicaState::Quarantined && decision == Decision::TakeOut {
            // An operator has started a repair: earlier divergences no longer
            // count.
            changed.diverged_at.clear();
        }
        changed.incarnation = incarnation.or(changed.incarnation);
        changed.reason = reason.clone();
        if let Some(at) = diverged_at {
            changed.diverged_at.push(*at);
            let surplus = changed.diverged_at.len().saturating_sub(DIVERGENCES_STORED);
            changed.diverged_at.drain(..surplus);
        }
        // The leader has reached the replica, and may send it later entries.
        if incarnation.is_some() || matches!(state, ReplicaState::Copying | ReplicaState::Followed)
        {
            self.set_absence(*cluster, *replica, None)?;
        }
        Ok(())
    }

    pub(super) fn set_absence(
        &mut self,
        cluster: ClusterId,
        id: ReplicaId,
        last: Option<Index>,
    ) -> Result<()> {
        let cluster = self.cluster_mut(cluster).ok_or_else(no_cluster)?;
        let replicas = &cluster.replicas;
        let is_kept = |other: &ReplicaId| *other != id && replicas.contains_key(other);
        cluster.absent.retain(|other, _| is_kept(other));
        // A followed source gets its next position from its cutover.
        let is_fed = |replica: &Replica| replica.state != ReplicaState::Followed;
        if let Some(last) = last
            && replicas.get(&id).is_some_and(is_fed)
        {
            cluster.absent.insert(id, last);
        }
        Ok(())
    }

    /// Adds an empty replica, or updates the location of the one that the endpoint has.
    fn add_replica(&mut self, cluster: ClusterId, new: Replica) -> Result<()> {
        if self.cluster(cluster)?.is_retiring(&new.location) {
            return Err(Refusal::Retiring.error(new.id));
        }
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
        let (_, replica) = self.advance(index, cluster, id, Event::Adopt)?;
        (replica.incarnation, replica.reason) = (None, None);
        replica.diverged_at.clear();
        if is_alone && let Some(cluster) = self.cluster_mut(cluster) {
            cluster.replicas.retain(|other, _| *other == id);
            cluster.no_embedded = true;
        }
        Ok(())
    }

    fn depart(
        &mut self,
        index: Index,
        cluster: ClusterId,
        id: ReplicaId,
        step: Departure,
    ) -> Result<()> {
        let (former, replica) = self.advance(index, cluster, id, Event::Depart(step))?;
        if former != replica.state {
            let stays = step == Departure::Stay;
            replica.reason = stays.then(|| "its release was called off".to_owned());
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
        self.life_after(cluster, id, Event::Remove)?;
        if let Some(cluster) = self.cluster_mut(cluster) {
            cluster.replicas.remove(&id);
            cluster.promoted.take_if(|promoted| *promoted == id);
        }
        Ok(())
    }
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
