//! Commands that change nodes, users, data clusters and replicas.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use pyql_base::error::{Error, Result, SqlState};
use pyql_catalog::joins::Joins;
use pyql_catalog::schema::Schema;
use pyql_catalog::{
    Cluster, Replica, ReplicaLocation, ReplicaState, SYSTEM_CLUSTER, User, UserKind,
};
use pyql_types::id::{ClusterId, Index, ReplicaId, UserId};

use super::{CommandMachine, no_cluster};
use crate::command::{Answer, Command};

/// The number of divergences that are stored for a replica. Three within an hour quarantine it.
const DIVERGENCES_STORED: usize = 8;

impl CommandMachine {
    pub(super) fn directory(&mut self, index: Index, command: &Command) -> Result<Answer> {
        self.change_directory(index, command)?;
        self.note_definition(index);
        if !matches!(command, Command::Replica { .. }) {
            self.admit_guests();
            let catalog = Arc::make_mut(&mut self.catalog);
            catalog.forget_defaults();
            catalog.bind_names();
        }
        Ok(Answer::default())
    }

    /// Records that an entry has changed more of the catalog than the positions of writes.
    pub(super) fn note_definition(&mut self, index: Index) {
        Arc::make_mut(&mut self.catalog).defined_at = index;
    }

    fn change_directory(&mut self, index: Index, command: &Command) -> Result<()> {
        match command {
            Command::Replica { .. } => self.replica(index, command)?,
            Command::AddNode { .. } => self.add_node(index, command)?,
            Command::DismissNode(id) => self.dismiss_node(*id),
            Command::RemoveNode(id) => self.remove_node(*id)?,
            Command::Recover { survivor, sources } => self.recover(index, *survivor, sources)?,
            Command::AddReplica {
                cluster,
                endpoint,
                location,
                is_imported,
            } => self.add_replica(index, *cluster, *endpoint, location, *is_imported)?,
            Command::SetWeight {
                cluster,
                replica,
                weight,
            } => self.set_weight(*cluster, *replica, *weight)?,
            Command::RemoveReplica { cluster, replica } => {
                self.remove_replica(*cluster, *replica)?;
            }
            Command::SetEmbedded { cluster, embedded } => {
                let cluster = self.cluster_mut(*cluster).ok_or_else(no_cluster)?;
                cluster.no_embedded = !embedded;
            }
            Command::SetTokenKey(key) => {
                Arc::make_mut(&mut self.catalog).token_key = Some(key.clone());
            }
            Command::SetSystemCluster(id) => {
                Arc::make_mut(&mut self.catalog).system_cluster = Some(*id);
            }
            Command::CreateUser { .. } => self.create_user(command)?,
            Command::AlterUser { .. } => self.alter_user(command)?,
            Command::Joins(change) => self.joins_mut().change(change)?,
            Command::Roles(change) => self.change_roles(change)?,
            Command::Defaults(of, change) => {
                Arc::make_mut(&mut self.catalog).change_defaults(*of, change)?;
            }
            Command::DropUser { id } => self.drop_user(*id)?,
            Command::CreateCluster { .. } => self.create_cluster(index, command)?,
            Command::DropCluster { id } => {
                let catalog = Arc::make_mut(&mut self.catalog);
                catalog.clusters.remove(id).ok_or_else(no_cluster)?;
            }
            Command::SetAccess { cluster, access } => {
                let cluster = self.cluster_mut(*cluster).ok_or_else(no_cluster)?;
                cluster.access = access.clone();
            }
            Command::RenameUser { id, name } => self.rename_user(*id, name)?,
            Command::RenameCluster { id, name } => self.rename_cluster(*id, name)?,
            Command::SetOwner { clusters, owner } => self.set_owner(clusters, *owner)?,
            Command::BindName { cluster, users } => {
                Arc::make_mut(&mut self.catalog).rebind_name(*cluster, users);
            }
            Command::SetLimit { limit, user, value } => {
                Arc::make_mut(&mut self.catalog).set_limit(*limit, *user, *value);
            }
            other => {
                let message = format!("{other:?} does not change the catalog");
                return Err(Error::internal(message));
            }
        }
        Ok(())
    }

    fn joins_mut(&mut self) -> &mut Joins {
        Arc::make_mut(&mut Arc::make_mut(&mut self.catalog).joins)
    }

    fn replica(&mut self, index: Index, command: &Command) -> Result<()> {
        let Command::Replica {
            cluster,
            replica,
            state,
            incarnation,
            diverged_at,
            reason,
        } = command
        else {
            return Ok(());
        };
        let cluster = self.cluster(*cluster)?;
        let known = cluster.replicas.get(replica);
        let known = known.ok_or_else(|| no_replica(*replica))?;
        let leaves = known.state == ReplicaState::InSync && *state != ReplicaState::InSync;
        if leaves && cluster.in_sync().count() == 1 {
            return Err(last_in_sync(*replica));
        }
        if known.state != ReplicaState::InSync && *state == ReplicaState::InSync {
            self.check_stays(&known.location)?;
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
        changed.incarnation = incarnation.or(changed.incarnation);
        changed.reason = reason.clone();
        if let Some(at) = diverged_at {
            changed.diverged_at.push(*at);
            let surplus = changed.diverged_at.len().saturating_sub(DIVERGENCES_STORED);
            changed.diverged_at.drain(..surplus);
        }
        Ok(())
    }

    pub(super) fn add_replica(
        &mut self,
        index: Index,
        cluster: ClusterId,
        endpoint: uuid::Uuid,
        location: &ReplicaLocation,
        is_imported: bool,
    ) -> Result<()> {
        self.check_stays(location)?;
        let known = |it: &Replica| it.endpoint == endpoint;
        let mut clusters = self.catalog.clusters.values();
        let of_other = clusters.find(|it| it.id != cluster && it.replicas.values().any(known));
        if let Some(other) = of_other {
            let message = format!(
                "endpoint {endpoint} has a replica of data cluster \"{}\"",
                other.name
            );
            return Err(Error::new(SqlState::DUPLICATE_OBJECT, message));
        }
        let id = self.cluster(cluster)?.id;
        let replicas = self.cluster_mut(id).map(|it| &mut it.replicas);
        let mut replicas = replicas.into_iter().flat_map(BTreeMap::values_mut);
        if let Some(replica) = replicas.find(|it| known(it)) {
            replica.location = location.clone();
            return Ok(());
        }
        let catalog = Arc::make_mut(&mut self.catalog);
        let id = ReplicaId(catalog.next_replica);
        catalog.next_replica += 1;
        let mut replica = empty_replica(id, endpoint, location, index);
        replica.state = ReplicaState::New;
        if is_imported {
            replica.weight = 0;
        }
        if let Some(cluster) = self.cluster_mut(cluster) {
            cluster.replicas.insert(id, replica);
        }
        Ok(())
    }

    fn set_weight(&mut self, cluster: ClusterId, id: ReplicaId, weight: u32) -> Result<()> {
        let cluster = self.cluster_mut(cluster).ok_or_else(no_cluster)?;
        let replica = cluster.replicas.get_mut(&id);
        replica.ok_or_else(|| no_replica(id))?.weight = weight;
        Ok(())
    }

    fn remove_replica(&mut self, cluster: ClusterId, id: ReplicaId) -> Result<()> {
        let replicas = &self.cluster(cluster)?.replicas;
        let replica = replicas.get(&id).ok_or_else(|| no_replica(id))?;
        let mut in_sync = replicas
            .values()
            .filter(|it| it.state == ReplicaState::InSync);
        if replica.state == ReplicaState::InSync && in_sync.nth(1).is_none() {
            return Err(last_in_sync(id));
        }
        if let Some(cluster) = self.cluster_mut(cluster) {
            cluster.replicas.remove(&id);
        }
        Ok(())
    }

    fn create_user(&mut self, command: &Command) -> Result<()> {
        let Command::CreateUser {
            id,
            service,
            name,
            email,
            kind,
            verifier,
            options,
        } = command
        else {
            return Ok(());
        };
        let users = &self.catalog.users;
        let duplicate = |message: String| Err(Error::new(SqlState::DUPLICATE_OBJECT, message));
        if self.catalog.user_named(name).is_some() {
            return duplicate(format!("role \"{name}\" already exists"));
        }
        if let Some(email) = email
            && users
                .values()
                .any(|user| user.email.as_ref() == Some(email))
        {
            return duplicate(format!("a role with email \"{email}\" already exists"));
        }
        if users.contains_key(id) || users.contains_key(service) || id == service {
            return duplicate(format!("role {id} already exists"));
        }
        self.expect_users(&Vec::from_iter(options.member_of.keys().copied()))?;
        let user = User {
            id: *id,
            name: name.clone(),
            email: email.clone(),
            kind: *kind,
            parent: None,
            verifier: verifier.clone(),
            options: options.clone(),
        };
        let account = User {
            id: *service,
            name: String::new(),
            email: None,
            kind: UserKind::Service,
            parent: Some(*id),
            verifier: None,
            options: Default::default(),
        };
        let users = Arc::make_mut(&mut Arc::make_mut(&mut self.catalog).users);
        users.insert(*id, Arc::new(user));
        users.insert(*service, Arc::new(account));
        Ok(())
    }

    fn alter_user(&mut self, command: &Command) -> Result<()> {
        let Command::AlterUser {
            id,
            verifier,
            without_password,
            kind,
            attributes,
        } = command
        else {
            return Ok(());
        };
        if !self.catalog.users.contains_key(id) {
            return Err(no_user(*id));
        }
        let users = Arc::make_mut(&mut Arc::make_mut(&mut self.catalog).users);
        if let Some(user) = users.get_mut(id).map(Arc::make_mut) {
            if verifier.is_some() || *without_password {
                user.verifier.clone_from(verifier);
            }
            user.kind = kind.unwrap_or(user.kind);
            user.options = user.options.clone().with(*attributes);
        }
        if verifier.is_some() || *without_password {
            self.joins_mut().forget_tokens(*id);
        }
        Ok(())
    }

    fn rename_user(&mut self, id: UserId, name: &str) -> Result<()> {
        if !self.catalog.users.contains_key(&id) {
            return Err(no_user(id));
        }
        if self.catalog.user_named(name).is_some() {
            let message = format!("role \"{name}\" already exists");
            return Err(Error::new(SqlState::DUPLICATE_OBJECT, message));
        }
        let users = Arc::make_mut(&mut Arc::make_mut(&mut self.catalog).users);
        if let Some(user) = users.get_mut(&id).map(Arc::make_mut) {
            name.clone_into(&mut user.name);
        }
        Ok(())
    }

    fn rename_cluster(&mut self, id: ClusterId, name: &str) -> Result<()> {
        let owner = self.cluster(id)?.owner;
        self.refuse_duplicate(id, name, owner)?;
        let cluster = self.cluster_mut(id).ok_or_else(no_cluster)?;
        name.clone_into(&mut cluster.name);
        Ok(())
    }

    fn set_owner(&mut self, clusters: &[ClusterId], owner: UserId) -> Result<()> {
        if !self.catalog.users.contains_key(&owner) {
            return Err(no_user(owner));
        }
        let mut names = BTreeSet::new();
        for id in clusters {
            let name = self.cluster(*id)?.name.clone();
            self.refuse_duplicate(*id, &name, owner)?;
            if let Some(name) = names.replace(name) {
                return Err(duplicate_database(&name));
            }
        }
        for id in clusters {
            let old = self.cluster(*id)?.clone();
            Arc::make_mut(&mut self.catalog).move_name(&old.name, old.owner, owner);
            if let Some(cluster) = self.cluster_mut(*id) {
                cluster.owner = owner;
                cluster.access.retain(|user| *user != owner);
            }
        }
        Ok(())
    }

    /// Fails with 42P04 if another data cluster of the owner has this name.
    fn refuse_duplicate(&self, id: ClusterId, name: &str, owner: UserId) -> Result<()> {
        let same = |it: &Arc<Cluster>| it.id != id && it.owner == owner && it.name == name;
        if name == SYSTEM_CLUSTER || self.catalog.clusters.values().any(same) {
            Err(duplicate_database(name))
        } else {
            Ok(())
        }
    }

    fn drop_user(&mut self, id: UserId) -> Result<()> {
        let user = self.catalog.users.get(&id).ok_or_else(|| no_user(id))?;
        let mut gone = vec![id];
        let accounts = self.catalog.users.values();
        gone.extend(accounts.filter(|it| it.parent == Some(id)).map(|it| it.id));
        let mut clusters = self.catalog.clusters.values();
        if let Some(owned) = clusters.find(|cluster| gone.contains(&cluster.owner)) {
            return Err(Error::new(
                SqlState::DEPENDENT_OBJECTS_STILL_EXIST,
                format!(
                    "role \"{}\" cannot be dropped because some objects depend on it: owner of database {}",
                    user.name, owned.name
                ),
            ));
        }
        self.expect_unnamed(user)?;
        self.forget_role(id);
        Arc::make_mut(&mut self.catalog).forget_limits(id);
        self.joins_mut().forget_tokens(id);
        let shared: Vec<ClusterId> = self
            .catalog
            .clusters
            .values()
            .filter(|cluster| cluster.access.iter().any(|user| gone.contains(user)))
            .map(|cluster| cluster.id)
            .collect();
        for cluster in shared {
            if let Some(cluster) = self.cluster_mut(cluster) {
                cluster.access.retain(|user| !gone.contains(user));
            }
        }
        let users = Arc::make_mut(&mut Arc::make_mut(&mut self.catalog).users);
        users.retain(|id, _| !gone.contains(id));
        Ok(())
    }

    fn create_cluster(&mut self, index: Index, command: &Command) -> Result<()> {
        let Command::CreateCluster {
            id,
            name,
            owner,
            created,
            created_by,
            replicas,
        } = command
        else {
            return Ok(());
        };
        if !self.catalog.users.contains_key(owner) {
            return Err(no_user(*owner));
        }
        if self.catalog.clusters.contains_key(id) {
            return Err(duplicate_database(name));
        }
        self.refuse_duplicate(*id, name, *owner)?;
        if replicas.is_empty() {
            return Err(Error::internal("a data cluster needs a replica"));
        }
        let catalog = Arc::make_mut(&mut self.catalog);
        let mut known = BTreeMap::new();
        for (endpoint, location) in replicas {
            let id = ReplicaId(catalog.next_replica);
            catalog.next_replica += 1;
            known.insert(id, empty_replica(id, *endpoint, location, index));
        }
        let cluster = Cluster {
            id: *id,
            name: name.clone(),
            owner: *owner,
            access: Vec::new(),
            granted: BTreeMap::new(),
            guests: BTreeSet::new(),
            created: created.clone(),
            created_by: created_by.clone(),
            schema: Arc::new(Schema::empty()),
            sequence_values: Default::default(),
            replicas: known,
            no_embedded: false,
            settled: None,
            skips: BTreeMap::new(),
            skip_spans: Vec::new(),
            undo: None,
            skipped_versions: Vec::new(),
            created_at: index,
            last_write: index,
        };
        catalog.clusters.insert(*id, Arc::new(cluster));
        Ok(())
    }
}

/// A replica of a data cluster created by the entry at `index`. It is in sync,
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

fn duplicate_database(name: &str) -> Error {
    Error::new(
        SqlState::DUPLICATE_DATABASE,
        format!("database \"{name}\" already exists"),
    )
}

fn no_user(id: UserId) -> Error {
    Error::new(
        SqlState::UNDEFINED_OBJECT,
        format!("role {id} does not exist"),
    )
}
