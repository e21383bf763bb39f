//! Restores what a backup of a data cluster lacks: roles, limits, access and placement.
//!
//! Each step can be repeated. Roles that exist are never changed.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use pyql_base::error::{Error, Result, SqlState};
use pyql_catalog::archive::ArchiveChange;
use pyql_catalog::defaults::DefaultScope;
use pyql_catalog::role::{Granted, RoleChange, RoleOptions};
use pyql_catalog::{Catalog, Cluster, User, UserKind};
use pyql_macros::Msgpack;
use pyql_manager::GroupServices;
use pyql_manager::admin::CatalogAdmin;
use pyql_raft::command::CatalogCommand;
use pyql_types::id::{ClusterId, UserId};
use serde::{Deserialize, Serialize};
use uuid::Uuid;
use xxhash_rust::xxh3::xxh3_64;

use super::DefaultCheck;
use super::message::ExistingDatabase;

/// The maximum number of notes.
const NOTES_MAX: usize = 100;

/// The bytes that a role keeps of its name if that is taken, so that a suffix fits an identifier.
const NAME_STEM_BYTES: usize = 54;

/// A part of an earlier catalog that is to be restored.
#[derive(Serialize, Deserialize, Msgpack)]
pub struct CatalogRestore {
    /// The group that had it.
    pub group: Uuid,
    /// Its data clusters must exist again under their [`interim_name`]s, and get their own last.
    pub catalog: Catalog,
    /// Which part of the catalog this request restores.
    pub step: RestoreStep,
}

/// What is restored of a catalog.
#[derive(Clone, Copy, PartialEq, Eq, Serialize, Deserialize, Msgpack)]
pub enum RestoreStep {
    /// All, but limits are only raised, since data are still to come that may exceed them.
    Definitions,
    /// Only the limits, also lower ones.
    Limits,
}

/// The name under which a data cluster has its contents, but not yet its access and placement. So
/// one that has its own name is complete.
pub fn interim_name(old: &Cluster) -> String {
    let hash = xxh3_64(format!("{} {}", old.id, old.name).as_bytes());
    format!("_pyql_incomplete_{hash:016x}")
}

/// What a client must know of a group before it restores into it.
#[derive(Serialize, Deserialize, Msgpack)]
pub struct GroupDirectory {
    /// The id of the cluster that answers.
    pub group: Uuid,
    /// The data clusters as `owner/name`.
    pub clusters: BTreeSet<String>,
    /// The names of the roles.
    pub roles: BTreeMap<UserId, String>,
    /// More about `clusters`.
    pub databases: Vec<ExistingDatabase>,
    /// The cluster time, in microseconds since 1970.
    pub time: Option<i64>,
    /// Whether the node that answers writes an archive.
    pub is_archived: bool,
    /// The roles that users with CREATEROLE have created.
    pub created_by_users: BTreeSet<UserId>,
    /// The names that no new database can get, because the node is a proxy for databases of these names.
    #[serde(default)]
    pub proxied_names: Vec<String>,
}

impl GroupDirectory {
    /// Describes the cluster from this node's catalog.
    pub fn of(services: &GroupServices) -> GroupDirectory {
        let catalog = services.catalog();
        let roles = catalog
            .users
            .values()
            .filter(|user| user.kind != UserKind::Service);
        let ids = roles.clone().map(|role| role.id);
        let databases = catalog.clusters.values();
        GroupDirectory {
            databases: databases
                .map(|cluster| ExistingDatabase::of(services, &catalog, cluster))
                .collect(),
            proxied_names: services.group.parts.proxied.all().into_keys().collect(),
            is_archived: services.group.parts.log_retention.is_archived,
            time: Some(services.group.log.node.clock.now()),
            created_by_users: ids.filter(|id| catalog.creator_of(*id).is_some()).collect(),
            roles: roles.map(|role| (role.id, role.name.clone())).collect(),
            group: services.group.log.node.group(),
            clusters: catalog
                .clusters
                .values()
                .map(|cluster| catalog.qualified_name(cluster))
                .collect(),
        }
    }

    /// Gives the roles of an earlier catalog of a group the names that they have here, or are to get.
    ///
    /// A role of another group stands for the one with its name here. But a role that has only taken
    /// over the name of a dropped or renamed one must not get that one's data, and neither must a role
    /// whose name a user with CREATEROLE has chosen.
    pub fn rename_roles(&self, group: Uuid, old: &mut Catalog) {
        let by_name: BTreeMap<_, _> = self.roles.iter().map(|(id, name)| (name, id)).collect();
        let before = old.users.clone();
        let is_stranger = |id: &&UserId| {
            group == self.group || before.contains_key(id) || self.created_by_users.contains(id)
        };
        let users = Arc::make_mut(&mut old.users).values_mut();
        for user in users.filter(|user| user.kind != UserKind::Service) {
            let name = match self.roles.get(&user.id) {
                Some(name) => name.clone(),
                None if by_name.get(&user.name).is_some_and(is_stranger) => {
                    let stem = &user.name[..user.name.floor_char_boundary(NAME_STEM_BYTES)];
                    format!("{stem}_{:08x}", user.id.0.as_fields().0)
                }
                None => continue,
            };
            Arc::make_mut(user).name = name;
        }
    }
}

/// The role that stands for one of an earlier catalog: that with its id, or else with its name.
fn own_role(catalog: &Catalog, old: &User) -> Option<UserId> {
    let same = catalog
        .users
        .get(&old.id)
        .filter(|user| user.kind != UserKind::Service);
    same.or_else(|| catalog.user_named(&old.name))
        .map(|user| user.id)
}

impl CatalogRestore {
    /// Makes the changes through an admin, and returns notes on what differs from the old catalog.
    pub async fn run(
        &self,
        services: &GroupServices,
        admin: &CatalogAdmin,
        check_default: DefaultCheck,
    ) -> Result<Vec<String>> {
        let mut run = Run {
            old: &self.catalog,
            is_own_group: self.group == services.group.log.node.group(),
            services,
            admin,
            check_default,
            notes: Vec::new(),
        };
        match self.step {
            RestoreStep::Definitions => run.restore_definitions().await?,
            RestoreStep::Limits => run.set_limits(RestoreStep::Limits).await?,
        }
        // A disaster recovery shows that this cluster was founded on purpose.
        if !run.is_own_group && services.catalog().archive.other_cluster.is_some() {
            admin
                .change(CatalogCommand::Archive(ArchiveChange::SetOtherCluster(
                    None,
                )))
                .await?;
        }
        run.notes.truncate(NOTES_MAX);
        Ok(run.notes)
    }
}

struct Run<'a> {
    old: &'a Catalog,
    /// Whether this group had the old catalog, so that a missing role was dropped on purpose.
    is_own_group: bool,
    services: &'a GroupServices,
    admin: &'a CatalogAdmin,
    check_default: DefaultCheck,
    notes: Vec<String>,
}

impl Run<'_> {
    fn role(&self, old: UserId) -> Result<UserId> {
        let user = self.old.principal(old);
        let found = user.and_then(|user| own_role(&self.services.catalog(), user));
        found.ok_or_else(|| {
            Error::new(
                SqlState::UNDEFINED_OBJECT,
                format!("role {old} does not exist"),
            )
        })
    }

    fn roles<'i>(&self, old: impl IntoIterator<Item = &'i UserId>) -> Result<Vec<UserId>> {
        old.into_iter().map(|id| self.role(*id)).collect()
    }

    async fn restore_definitions(&mut self) -> Result<()> {
        self.create_roles().await?;
        self.set_limits(RestoreStep::Definitions).await?;
        if let Some(voters) = self.old.default_voters {
            let command = CatalogCommand::SetDefaultVoters {
                voters,
                raises_existing: false,
            };
            self.admin.change(command).await?;
        }
        let everybody = DefaultScope {
            cluster: None,
            user: None,
        };
        self.set_defaults(everybody, everybody).await?;
        for cluster in self.old.clusters.values() {
            self.restore_access(cluster).await?;
        }
        Ok(())
    }

    /// Sets the limits, except those of roles that were dropped during the restore.
    async fn set_limits(&self, step: RestoreStep) -> Result<()> {
        let node = &self.services.group.log.node;
        for setting in self.old.limits.iter() {
            let Ok(user) = setting.user.map(|user| self.role(user)).transpose() else {
                continue;
            };
            let limit = setting.limit;
            let value = Some(setting.value);
            let current = node.limit(limit, user.unwrap_or(UserId(Uuid::nil())));
            if step == RestoreStep::Limits || current.is_some_and(|current| current < setting.value)
            {
                let command = CatalogCommand::SetLimit { limit, user, value };
                self.admin.change(command).await?;
            }
        }
        Ok(())
    }

    /// Creates the missing roles, each after those of which it is a member.
    async fn create_roles(&mut self) -> Result<()> {
        let users = self.old.users.values();
        let accounts: BTreeMap<_, _> = users
            .clone()
            .filter_map(|user| Some((user.parent?, user.id)))
            .collect();
        let mut waiting: Vec<_> = users
            .filter(|user| user.kind != UserKind::Service)
            .collect();
        let mut done = BTreeSet::new();
        while !waiting.is_empty() {
            let (ready, rest): (Vec<_>, _) = waiting.into_iter().partition(|user| {
                user.options
                    .member_of
                    .keys()
                    .all(|role| done.contains(role))
            });
            if ready.is_empty() {
                let message = "a role is a member of one that is not given, or of itself";
                return Err(Error::new(SqlState::INVALID_PARAMETER_VALUE, message));
            }
            for user in ready {
                self.create_role(user, accounts.get(&user.id).copied())
                    .await?;
                done.insert(user.id);
            }
            waiting = rest;
        }
        Ok(())
    }

    async fn create_role(&mut self, old: &User, account: Option<UserId>) -> Result<()> {
        let id = old.id;
        let name = &old.name;
        if let Some(own) = own_role(&self.services.catalog(), old) {
            if own != id {
                let note = format!("role {name} exists, and keeps its password and attributes");
                self.notes.push(note);
            }
            return Ok(());
        }
        let (kind, verifier, options) = if self.is_own_group {
            let note =
                format!("role {name} was dropped, and returns without login and memberships");
            self.notes.push(note);
            let options = RoleOptions {
                no_login: true,
                ..RoleOptions::default()
            };
            (UserKind::User, None, options)
        } else {
            let mut options = old.options.clone();
            let memberships = &old.options.member_of;
            let roles = self.roles(memberships.keys())?.into_iter();
            options.member_of = roles.zip(memberships.values().copied()).collect();
            (old.kind, old.verifier.clone(), options)
        };
        let command = CatalogCommand::CreateUser {
            id,
            service: account.unwrap_or_else(|| UserId(self.services.runtime().random_uuid())),
            name: name.clone(),
            email: if self.is_own_group {
                None
            } else {
                old.email.clone()
            },
            kind,
            verifier,
            options,
        };
        self.admin.change(command).await?;
        let sessions = DefaultScope {
            cluster: None,
            user: Some(id),
        };
        self.set_defaults(sessions, sessions).await
    }

    async fn set_defaults(&mut self, old: DefaultScope, own: DefaultScope) -> Result<()> {
        for (name, value) in self.old.defaults_of(old) {
            match (self.check_default)(name, value) {
                Ok(change) => {
                    self.admin
                        .change(CatalogCommand::Defaults(own, change))
                        .await?
                }
                Err(error) => {
                    let note = format!("the setting {name} is left out: {}", error.message());
                    self.notes.push(note);
                }
            }
        }
        Ok(())
    }

    fn cluster(&self, old: &Cluster) -> Result<ClusterId> {
        let catalog = self.services.catalog();
        let owner = self.role(old.owner)?;
        let named = |name: &str| {
            let mut clusters = catalog.clusters.values();
            clusters.find(|cluster| cluster.owner == owner && cluster.name == name)
        };
        // It has its own name if the request is repeated.
        let found = named(&interim_name(old)).or_else(|| named(&old.name));
        found.map(|cluster| cluster.id).ok_or_else(|| {
            let message = format!("database \"{}\" does not exist", old.name);
            Error::new(SqlState::INVALID_CATALOG_NAME, message)
        })
    }

    async fn restore_access(&mut self, old: &Cluster) -> Result<()> {
        let cluster = self.cluster(old)?;
        old.placement.check()?;
        let placement = old.placement.clone();
        let access = self.roles(&old.access)?;
        if self.is_own_group {
            let roles: BTreeSet<_> = old.access.iter().chain(old.granted.keys()).collect();
            let roles = roles
                .into_iter()
                .filter_map(|role| self.old.principal(*role));
            let note = |user: &Arc<User>| {
                format!(
                    "role {} has the access that it had at that point in time",
                    user.name
                )
            };
            self.notes
                .extend(roles.filter(|role| role.id != old.owner).map(note));
        }
        let mut commands = vec![
            CatalogCommand::SetPlacement { cluster, placement },
            CatalogCommand::SetAccess { cluster, access },
        ];
        for (role, privileges) in &old.granted {
            commands.push(CatalogCommand::Roles(RoleChange {
                granted: Granted::OnCluster(cluster, *privileges),
                grantees: vec![self.role(*role)?],
                is_revoke: false,
            }));
        }
        for command in commands {
            self.admin.change(command).await?;
        }
        for defaults in self
            .old
            .defaults
            .iter()
            .filter(|defaults| defaults.of.cluster == Some(old.id))
        {
            let user = defaults.of.user.map(|user| self.role(user)).transpose()?;
            let own = DefaultScope {
                cluster: Some(cluster),
                user,
            };
            self.set_defaults(defaults.of, own).await?;
        }
        self.admin.rename_cluster(cluster, &old.name).await?;
        let names = self.old.names.iter();
        for binding in names.filter(|entry| entry.owner == old.owner && entry.name == old.name) {
            let users = self.roles(&binding.users)?;
            self.admin
                .change(CatalogCommand::BindName { cluster, users })
                .await?;
        }
        Ok(())
    }
}
