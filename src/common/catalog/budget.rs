//! Limits on the number and size of data clusters, which every node has to store.

use std::sync::Arc;

use pyql_base::error::{Error, Result, SqlState};
use pyql_macros::Msgpack;
use pyql_types::id::UserId;
use serde::{Deserialize, Serialize};

use super::account::lineage;
use super::{Catalog, Cluster, Node, User, UserKind};

/// A kind of limit, either for the whole cluster or for the data clusters of one owner.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, Msgpack)]
pub enum Limit {
    /// The number of data clusters in the whole cluster.
    Databases,
    /// The number of data clusters of one owner.
    DatabasesPerUser,
    /// The encoded size of schemas.
    DefinitionBytes,
    /// The encoded size of the schemas of one owner.
    DefinitionBytesPerUser,
    /// The size of one replica of each data cluster.
    StorageBytesPerUser,
    /// The [estimated size](super::footprint) of roles, their privileges on data clusters and their
    /// settings.
    CatalogBytes,
    /// The part of [`Limit::CatalogBytes`] that is charged to one user.
    CatalogBytesPerUser,
}

/// The value that an admin has given a limit.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Msgpack)]
pub struct Setting {
    /// The limit that is set.
    pub limit: Limit,
    /// The user to whom the value applies; `None` for the whole cluster, or for the default of all
    /// users.
    pub user: Option<UserId>,
    /// The maximum: a count or bytes, depending on the limit.
    pub value: u64,
}

impl Limit {
    /// Every kind of limit.
    pub const ALL: [Limit; 7] = [
        Limit::Databases,
        Limit::DatabasesPerUser,
        Limit::DefinitionBytes,
        Limit::DefinitionBytesPerUser,
        Limit::StorageBytesPerUser,
        Limit::CatalogBytes,
        Limit::CatalogBytesPerUser,
    ];

    /// The name of the limit in `pyql.limits` and for `pyql.set_limit`.
    pub fn name(self) -> &'static str {
        match self {
            Limit::Databases => "databases",
            Limit::DatabasesPerUser => "databases_per_user",
            Limit::DefinitionBytes => "definition_bytes",
            Limit::DefinitionBytesPerUser => "definition_bytes_per_user",
            Limit::StorageBytesPerUser => "storage_bytes_per_user",
            Limit::CatalogBytes => "catalog_bytes",
            Limit::CatalogBytesPerUser => "catalog_bytes_per_user",
        }
    }

    /// Whether the limit applies to each user separately.
    pub fn is_per_user(self) -> bool {
        !matches!(
            self,
            Limit::Databases | Limit::DefinitionBytes | Limit::CatalogBytes
        )
    }
}

/// The memory that is planned for each replica: an empty one takes about a third of it.
const REPLICA_BYTES: u64 = 4 << 20;

/// The number of data clusters that is allowed however little memory there is.
const DATABASES_MIN: u64 = 16;

/// Definitions get the memory divided by this number. A node has up to about ten copies of them:
/// in recent versions of the catalog, in its replicas and in a snapshot of the log.
const DEFINITIONS_PART: u64 = 16;

/// The bounds of the memory for definitions, which must fit into a snapshot for another node.
const DEFINITION_BYTES_MIN: u64 = 8 << 20;
const DEFINITION_BYTES_MAX: u64 = 256 << 20;

/// The default limits of one user are the group's limits divided by this number.
const USER_PART: u64 = 4;

/// The default size of the catalog, and of one user's part. Every node goes through the catalog at
/// each change of users, so these bound time rather than memory, and do not grow with the nodes.
const CATALOG_BYTES: u64 = 32 << 20;
const CATALOG_BYTES_PER_USER: u64 = 2 << 20;

impl Catalog {
    /// The user whose quota a role uses: its [account](super::account), unless an admin has set the
    /// limit by name for the role or for one of its creators.
    pub fn quota_holder(&self, limit: Limit, role: UserId) -> UserId {
        let has_own = |user| {
            let mut settings = self.limits.iter();
            settings.any(|setting| setting.limit == limit && setting.user == Some(user))
        };
        let lineage = lineage(&self.users, role);
        let holder =
            lineage.reduce(|holder, creator| if has_own(holder) { holder } else { creator });
        holder.unwrap_or(role)
    }

    /// The value of a limit for the data clusters of an owner; `None` if there is no limit.
    /// `disk` is the size of this node's disk in bytes. Admins have only the limits of the group
    /// and those that were set for them by name.
    pub fn limit(&self, limit: Limit, owner: UserId, disk: Option<u64>) -> Option<u64> {
        let owner = self.quota_holder(limit, owner);
        let set_for = |user| {
            let mut settings = self.limits.iter();
            let found = settings.find(|setting| setting.limit == limit && setting.user == user);
            found.map(|setting| setting.value)
        };
        let user = self.users.get(&owner);
        let is_admin = user.is_some_and(|user| user.kind == UserKind::Admin);
        if limit.is_per_user() && (is_admin || set_for(Some(owner)).is_some()) {
            return set_for(Some(owner));
        }
        let nodes = self.nodes.values().filter(|node| node.memory > 0);
        let share = |total| Some(self.limit(total, owner, disk)?.div_ceil(USER_PART));
        set_for(None).or_else(|| match limit {
            Limit::Databases => {
                let fitting = nodes.filter_map(Node::members_max);
                // Further nodes take a share of the data clusters.
                let copies = u64::from(self.default_placement().voters);
                let nodes = (self.nodes.len() as u64).max(copies);
                Some((fitting.min()? * nodes / copies).max(DATABASES_MIN))
            }
            Limit::DefinitionBytes => {
                let bytes = nodes.map(|node| node.memory).min()? / DEFINITIONS_PART;
                Some(bytes.clamp(DEFINITION_BYTES_MIN, DEFINITION_BYTES_MAX))
            }
            Limit::CatalogBytes => Some(CATALOG_BYTES),
            Limit::CatalogBytesPerUser => Some(CATALOG_BYTES_PER_USER),
            Limit::DatabasesPerUser => share(Limit::Databases),
            Limit::DefinitionBytesPerUser => share(Limit::DefinitionBytes),
            Limit::StorageBytesPerUser => {
                let copies = nodes.map(|node| node.replicas.max(1)).max()?;
                Some(disk? / 2 / u64::from(copies))
            }
        })
    }

    /// The data clusters that count towards a limit for an owner.
    pub fn counted(&self, limit: Limit, owner: UserId) -> impl Iterator<Item = &Arc<Cluster>> {
        let holder = self.quota_holder(limit, owner);
        let clusters = self.clusters.values();
        clusters.filter(move |cluster| {
            !limit.is_per_user() || self.quota_holder(limit, cluster.owner) == holder
        })
    }

    /// Sets a limit for `user`, or for everyone. A `value` of `None` restores the default.
    pub fn set_limit(&mut self, limit: Limit, user: Option<UserId>, value: Option<u64>) {
        let settings = Arc::make_mut(&mut self.limits);
        settings.retain(|setting| setting.limit != limit || setting.user != user);
        settings.extend(value.map(|value| Setting { limit, user, value }));
    }

    /// Removes the limits of a user who is dropped.
    pub fn forget_limits(&mut self, user: UserId) {
        Arc::make_mut(&mut self.limits).retain(|setting| setting.user != Some(user));
    }
}

impl Limit {
    /// The error 53400 for a change that would exceed this value of the limit.
    pub fn exceeded(self, value: u64) -> Error {
        let name = self.name();
        let message = format!("the limit {name} ({value}) would be exceeded");
        Error::new(SqlState::CONFIGURATION_LIMIT_EXCEEDED, message).hint(format!(
            "See pyql.limits. Drop or delete something, or ask an admin to CALL pyql.set_limit('{name}', …)."
        ))
    }
}

impl Node {
    /// The number of data clusters for which the node has memory; `None` if that is not known.
    pub fn members_max(&self) -> Option<u64> {
        let fitting = self.memory / REPLICA_BYTES / u64::from(self.replicas.max(1));
        (self.memory > 0).then_some(fitting)
    }
}

impl User {
    /// Fails with 42501 if the user has NOCREATEDB and is no admin.
    pub fn check_creates_databases(&self) -> Result<()> {
        if self.options.no_createdb && self.kind != UserKind::Admin {
            let message = "permission denied to create or rename a database";
            return Err(Error::new(SqlState::INSUFFICIENT_PRIVILEGE, message));
        }
        Ok(())
    }
}
