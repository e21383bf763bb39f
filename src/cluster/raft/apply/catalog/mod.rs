//! The state machine of the system group: commands that change nodes, users and the directory.

mod members;
mod nodes;
mod revocations;
mod roles;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use pyql_base::error::{Error, Result, SqlState};
use pyql_catalog::joins::Joins;
use pyql_catalog::role_graph::RoleGraph;
use pyql_catalog::{Catalog, Cluster, SYSTEM_CLUSTER, User, UserKind};
use pyql_types::id::{ClusterId, Index, UserId};
use serde::{Deserialize, Serialize};

use self::revocations::Revocations;
pub(super) use crate::catalog_command::no_cluster;
use crate::command::{Answer, CatalogChange, CatalogCommand, CheckedCommand, Condition};

/// The number of answers that are kept for changes that may be repeated. A sender repeats a change
/// for some seconds.
const ANSWERS_MAX: usize = 4096;

/// The state of the system group. It stays empty in other groups.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(super) struct CatalogMachine {
    pub(super) catalog: Arc<Catalog>,
    /// The answers to the last changes that had an id, the oldest first.
    answers: VecDeque<(u64, Answer)>,
    /// The index of the last [`CatalogCommand::BarChanges`].
    barred_at: Index,
    #[serde(default, skip_serializing_if = "Revocations::is_empty")]
    revocations: Revocations,
}

/// Returns the catalog as it would be after commands, or the error with which the log would refuse
/// them.
pub fn preview<'a>(
    catalog: Arc<Catalog>,
    commands: impl IntoIterator<Item = &'a CatalogCommand>,
) -> Result<Arc<Catalog>> {
    let mut machine = CatalogMachine {
        catalog,
        ..CatalogMachine::default()
    };
    for command in commands {
        machine.run(Index(0), command)?;
    }
    Ok(machine.catalog)
}

/// Like [`preview`], but also checks the conditions. The guests and names of data clusters are
/// updated only after the last command, since a transaction can have many commands.
pub fn preview_checked<'a>(
    catalog: Arc<Catalog>,
    commands: impl IntoIterator<Item = &'a CheckedCommand>,
) -> Result<Arc<Catalog>> {
    let mut machine = CatalogMachine {
        catalog,
        ..CatalogMachine::default()
    };
    for checked in commands {
        Condition::check_all(&checked.conditions, &machine.catalog)?;
        machine.change(Index(0), &checked.command)?;
    }
    machine.update_derived();
    Ok(machine.catalog)
}

impl CatalogMachine {
    pub(super) fn apply(&mut self, index: Index, change: &CatalogChange) -> Answer {
        let mut answers = self.answers.iter().rev();
        if let Some((_, answer)) = change
            .id
            .and_then(|id| answers.find(|answer| answer.0 == id))
        {
            return answer.clone();
        }
        let answer = self.refusal(change).unwrap_or_else(|| {
            let result = self.run(index, &change.command);
            result.unwrap_or_else(|error| Answer::refuse(&error))
        });
        self.answers
            .extend(change.id.map(|id| (id, answer.clone())));
        if self.answers.len() > ANSWERS_MAX {
            self.answers.pop_front();
        }
        answer
    }

    /// The answer to a change that is outdated, or whose conditions no longer hold.
    fn refusal(&self, change: &CatalogChange) -> Option<Answer> {
        #[cfg(debug_assertions)]
        if pyql_base::runtime::Rule::CheckedRights.is_off() {
            return None;
        }
        let is_barred = change.checked_at.is_some_and(|at| {
            at < self.barred_at || self.revocations.overtake(&change.command, at)
        });
        if is_barred || change.is_outdated_in(&self.catalog) {
            let message = "could not serialize access due to a concurrent change of roles";
            return Some(Answer {
                is_outdated: true,
                ..Answer::refuse(&Error::new(SqlState::SERIALIZATION_FAILURE, message))
            });
        }
        let broken = Condition::check_all(&change.conditions, &self.catalog).err();
        broken.map(|error| Answer::refuse(&error))
    }

    fn run(&mut self, index: Index, command: &CatalogCommand) -> Result<Answer> {
        if let CatalogCommand::AllocateReplica { cluster, joined } = command {
            return Ok(Answer {
                allocated: Some(self.allocate_replica(*cluster, *joined)?),
                ..Answer::default()
            });
        }
        self.change(index, command)?;
        if command.may_revoke() {
            Arc::make_mut(&mut self.catalog).revoked_at = index;
            self.revocations.note(index, command, &self.catalog);
            if matches!(command, CatalogCommand::BarChanges) {
                self.barred_at = index;
            }
        }
        if command.concerns_clients() {
            Arc::make_mut(&mut self.catalog).defined_at = index;
            self.update_derived();
        }
        Ok(Answer::default())
    }

    /// Updates the parts of the catalog that follow from users and data clusters.
    fn update_derived(&mut self) {
        let mut graph = RoleGraph::new(&self.catalog.users, true);
        self.admit_guests(&mut graph);
        let catalog = Arc::make_mut(&mut self.catalog);
        catalog.forget_defaults();
        catalog.bind_names(&mut graph);
    }

    fn change(&mut self, index: Index, command: &CatalogCommand) -> Result<()> {
        match command {
            CatalogCommand::AddNode { .. } => self.add_node(index, command)?,
            CatalogCommand::DismissNode(id) => self.dismiss_node(*id),
            CatalogCommand::RemoveNode(id) => self.remove_node(*id)?,
            CatalogCommand::Recover {
                survivor,
                kept,
                next_replica,
            } => self.recover(index, *survivor, kept, *next_replica),
            CatalogCommand::SetTokenKey(key) => {
                Arc::make_mut(&mut self.catalog).token_key = Some(key.clone());
            }
            CatalogCommand::RotateKey(step) => Arc::make_mut(&mut self.catalog).rotate_key(step)?,
            CatalogCommand::SetSystemCluster(id) => {
                Arc::make_mut(&mut self.catalog).system_cluster = Some(*id);
            }
            CatalogCommand::CreateUser { .. } => self.create_user(command)?,
            CatalogCommand::AlterUser { .. } => self.alter_user(command)?,
            CatalogCommand::Archive(change) => {
                Arc::make_mut(&mut self.catalog).archive.change(change)
            }
            CatalogCommand::Joins(change) => self.joins_mut().change(change)?,
            CatalogCommand::ApiKeys(change) => {
                Arc::make_mut(&mut self.catalog).change_api_keys(change)?;
            }
            CatalogCommand::Roles(change) => self.change_roles(change)?,
            CatalogCommand::Defaults(of, change) => {
                Arc::make_mut(&mut self.catalog).change_defaults(*of, change)?;
            }
            CatalogCommand::DropUser { id } => self.drop_user(*id)?,
            CatalogCommand::CreateCluster { .. } => self.create_cluster(index, command)?,
            CatalogCommand::DropCluster { id, at } => self.drop_cluster(*id, *at)?,
            CatalogCommand::Share {
                cluster,
                change,
                users,
            } => {
                self.expect_users(users)?;
                let cluster = self.cluster_mut(*cluster).ok_or_else(no_cluster)?;
                cluster.access = change.apply(&cluster.access, users, cluster.owner);
            }
            CatalogCommand::SetAccess { cluster, access } => {
                let cluster = self.cluster_mut(*cluster).ok_or_else(no_cluster)?;
                cluster.access = access.clone();
            }
            CatalogCommand::RenameUser { id, name } => self.rename_user(*id, name)?,
            CatalogCommand::RenameCluster { id, name } => self.rename_cluster(*id, name)?,
            CatalogCommand::SetOwner { clusters, owner } => self.set_owner(clusters, *owner)?,
            CatalogCommand::BindName { cluster, users } => {
                Arc::make_mut(&mut self.catalog).rebind_name(*cluster, users);
            }
            CatalogCommand::SetLimit { limit, user, value } => {
                Arc::make_mut(&mut self.catalog).set_limit(*limit, *user, *value);
            }
            _ => self.change_members(index, command)?,
        }
        Ok(())
    }

    fn cluster(&self, id: ClusterId) -> Result<&Arc<Cluster>> {
        self.catalog.cluster(id).ok_or_else(no_cluster)
    }

    /// Returns an entry of the directory for modification.
    fn cluster_mut(&mut self, id: ClusterId) -> Option<&mut Cluster> {
        let catalog = Arc::make_mut(&mut self.catalog);
        catalog.clusters.get_mut(&id).map(Arc::make_mut)
    }

    fn joins_mut(&mut self) -> &mut Joins {
        Arc::make_mut(&mut Arc::make_mut(&mut self.catalog).joins)
    }

    fn create_user(&mut self, command: &CatalogCommand) -> Result<()> {
        let CatalogCommand::CreateUser {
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
        self.expect_users(&options.member_of.keys().copied().collect::<Vec<_>>())?;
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

    fn alter_user(&mut self, command: &CatalogCommand) -> Result<()> {
        let CatalogCommand::AlterUser {
            id,
            verifier,
            without_password,
            kind,
            attributes,
        } = command
        else {
            return Ok(());
        };
        let user = self.catalog.users.get(id).ok_or_else(|| no_user(*id))?;
        let sets_password = verifier.is_some() || *without_password;
        // A source's login is sent with its verifier also if only an attribute has changed.
        if sets_password && user.verifier != *verifier {
            Arc::make_mut(&mut self.catalog).forget_api_keys(|key| key.user == *id);
        }
        let users = Arc::make_mut(&mut Arc::make_mut(&mut self.catalog).users);
        if let Some(user) = users.get_mut(id).map(Arc::make_mut) {
            if sets_password {
                user.verifier.clone_from(verifier);
            }
            user.kind = kind.unwrap_or(user.kind);
            user.options = user.options.clone().with(*attributes);
        }
        if sets_password {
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
        let same = |cluster: &Arc<Cluster>| {
            cluster.id != id && cluster.owner == owner && cluster.name == name
        };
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
        gone.extend(
            accounts
                .filter(|account| account.parent == Some(id))
                .map(|account| account.id),
        );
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
        self.forget_role(id);
        Arc::make_mut(&mut self.catalog).forget_limits(id);
        Arc::make_mut(&mut self.catalog).forget_api_keys(|key| key.user == id);
        self.joins_mut().forget_tokens(id);
        self.joins_mut().consents.retain(|used| used.user != id);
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

    fn create_cluster(&mut self, index: Index, command: &CatalogCommand) -> Result<()> {
        let CatalogCommand::CreateCluster {
            id,
            name,
            owner,
            created,
            created_by,
            founders,
            locale,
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
        let group = self.found_group(index, founders)?;
        let cluster = Cluster {
            id: *id,
            name: name.clone(),
            owner: *owner,
            access: Vec::new(),
            granted: BTreeMap::new(),
            guests: BTreeSet::new(),
            created: created.clone(),
            created_by: created_by.clone(),
            locale: locale.clone(),
            created_at: index,
            placement: self.catalog.default_placement(),
            group,
            joined: BTreeSet::new(),
        };
        let catalog = Arc::make_mut(&mut self.catalog);
        catalog.clusters.insert(*id, Arc::new(cluster));
        Ok(())
    }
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
