//! The facts about the catalog on which a command relies.
//!
//! A command is built from one version of the catalog, and applied to a later version. The state
//! machine refuses the command unless its conditions still hold.

use pyql_base::error::{Error, Result, SqlState};
use pyql_catalog::actor::memberships;
use pyql_catalog::defaults::DefaultScope;
use pyql_catalog::placement::Placement;
use pyql_catalog::{Catalog, UserKind};
use pyql_macros::Msgpack;
use pyql_types::id::{ClusterId, NodeId, UserId};
use serde::{Deserialize, Serialize};

/// A fact that the sender of a command has read.
///
/// A condition about the object of a command holds if the object was dropped, so that the command
/// fails with its usual error for a missing object.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Msgpack)]
pub enum Condition {
    /// A user on whose behalf the command runs still has a privilege.
    Has(UserId, Authority),
    /// The roles that the command stores still exist.
    RolesExist(Vec<UserId>),
    /// The role has not been renamed.
    RoleName(UserId, String),
    /// The data cluster has not been renamed.
    ClusterName(ClusterId, String),
    /// The data cluster still belongs to this role.
    Owner(ClusterId, UserId),
    /// The data cluster is still shared with exactly these users.
    Access(ClusterId, Vec<UserId>),
    /// The data cluster still has this placement.
    Placement(ClusterId, Placement),
    /// The node that is to lead a data cluster next.
    Successor(ClusterId, Option<NodeId>),
    /// The setting with this name has no default.
    NoDefault(DefaultScope, String),
}

/// A privilege that lets a user change the catalog.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Msgpack)]
pub enum Authority {
    /// Being an admin, which permits every change.
    Admin,
    /// What every user may do until it is dropped.
    User,
    /// The attribute CREATEDB.
    CreateDatabases,
    /// The attribute CREATEROLE.
    CreateRoles,
    /// Membership in this role, as SET ROLE requires.
    SetRole(UserId),
    /// The privilege to alter or drop this role.
    ManageRole(UserId),
    /// The privilege to grant each of these roles to others.
    GrantRoles(Vec<UserId>),
}

impl Condition {
    pub(super) fn holds(&self, catalog: &Catalog) -> bool {
        let cluster = |id: &ClusterId| catalog.cluster(*id);
        match self {
            Condition::Has(user, authority) => authority.is_held_by(*user, catalog),
            Condition::RolesExist(ids) => ids.iter().all(|id| catalog.users.contains_key(id)),
            Condition::RoleName(id, name) => {
                catalog.users.get(id).is_none_or(|user| user.name == *name)
            }
            Condition::ClusterName(id, name) => {
                cluster(id).is_none_or(|cluster| cluster.name == *name)
            }
            Condition::Owner(id, owner) => {
                cluster(id).is_none_or(|cluster| cluster.owner == *owner)
            }
            Condition::Access(id, access) => {
                cluster(id).is_none_or(|cluster| cluster.access == *access)
            }
            Condition::Placement(id, read) => {
                cluster(id).is_none_or(|cluster| cluster.placement == *read)
            }
            Condition::Successor(id, node) => {
                cluster(id).is_none_or(|cluster| cluster.group.successor == *node)
            }
            Condition::NoDefault(of, name) => catalog
                .defaults_of(*of)
                .iter()
                .all(|setting| setting.0 != *name),
        }
    }

    /// Fails with 40001 unless all conditions hold.
    pub fn check_all(conditions: &[Condition], catalog: &Catalog) -> Result<()> {
        let Some(broken) = conditions
            .iter()
            .find(|condition| !condition.holds(catalog))
        else {
            return Ok(());
        };
        let subject = broken.subject(catalog);
        let message = format!(
            "could not serialize access due to a concurrent change of {subject}: run the transaction again"
        );
        Err(Error::new(SqlState::SERIALIZATION_FAILURE, message))
    }

    fn subject(&self, catalog: &Catalog) -> String {
        let of_cluster = |part: &str, id: &ClusterId| {
            let name = catalog.cluster(*id).map_or("", |cluster| &cluster.name);
            format!("the {part} of database \"{name}\"")
        };
        match self {
            Condition::Has(id, _) => match catalog.users.get(id) {
                Some(user) => format!("the privileges of role \"{}\"", user.name),
                None => "the session's role, which was dropped".to_owned(),
            },
            Condition::RolesExist(_) => "a named role, which was dropped".to_owned(),
            Condition::RoleName(_, name) => format!("the name of role \"{name}\""),
            Condition::ClusterName(_, name) => format!("the name of database \"{name}\""),
            Condition::Owner(id, _) => of_cluster("owner", id),
            Condition::Access(id, _) => of_cluster("sharing", id),
            Condition::Placement(id, _) => of_cluster("placement", id),
            Condition::Successor(id, _) => of_cluster("next leader", id),
            Condition::NoDefault(_, name) => format!("the default of {name}"),
        }
    }
}

impl Authority {
    fn is_held_by(&self, user: UserId, catalog: &Catalog) -> bool {
        let users = &catalog.users;
        users.get(&user).is_some_and(|user| match self {
            Authority::Admin => user.kind == UserKind::Admin,
            Authority::User => true,
            Authority::CreateDatabases => user.check_creates_databases().is_ok(),
            Authority::CreateRoles => user.creates_roles(),
            Authority::SetRole(role) => memberships(users, user.id, false).contains(role),
            Authority::ManageRole(role) => {
                users.get(role).is_none_or(|role| user.manages(role, users))
            }
            Authority::GrantRoles(roles) => {
                let grantable = user.grantable(roles, users);
                let mut existing = roles.iter().filter(|role| users.contains_key(role));
                existing.all(|role| grantable.contains(role))
            }
        })
    }
}
