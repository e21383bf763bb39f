//! Derives the [conditions](Condition) of a command from the catalog against which it was checked.
//!
//! Callers do not list what they have read. Exhaustive matches say for each kind of command which
//! privileges can permit it, and which values it replaces. A command depends on nothing else, so a
//! user cannot make it fail by changing unrelated roles or data clusters.

use pyql_catalog::joins::JoinChange;
use pyql_catalog::role::Granted;
use pyql_catalog::{Catalog, Cluster, User, UserKind};
use pyql_types::id::{ClusterId, UserId};

use super::catalog_command::CatalogCommand;
use super::condition::{Authority, Condition};

/// A command that may be applied, however much later, as long as its conditions hold.
#[derive(Clone, Debug)]
pub struct CheckedCommand {
    /// What changes if the conditions hold.
    pub command: CatalogCommand,
    /// The privileges and values on which the command was based.
    pub conditions: Vec<Condition>,
}

impl CheckedCommand {
    /// `seen` is the catalog from which the command was built, and in which all `users` had the
    /// privileges for it. The first user is the one who has logged in.
    pub fn new(command: CatalogCommand, seen: &Catalog, users: &[UserId]) -> CheckedCommand {
        let mut conditions = Vec::new();
        for user in users.iter().filter_map(|id| seen.users.get(id)) {
            if user.kind == UserKind::Admin {
                conditions.push(Condition::Has(user.id, Authority::Admin));
                continue;
            }
            conditions.push(Condition::Has(user.id, Authority::User));
            conditions.extend(privileges(&command, user));
        }
        if let [login, others @ ..] = users
            && !Condition::Has(*login, Authority::Admin).holds(seen)
        {
            let roles = others.iter().map(|role| Authority::SetRole(*role));
            conditions.extend(roles.map(|authority| Condition::Has(*login, authority)));
        }
        // A privilege that the user did not have cannot have permitted the command.
        conditions.retain(|condition| condition.holds(seen));
        conditions.extend(values_read(&command, seen));
        CheckedCommand {
            command,
            conditions,
        }
    }
}

/// The privileges that can permit a command to a user who is no admin.
fn privileges(command: &CatalogCommand, user: &User) -> Vec<Condition> {
    use Authority as A;
    use CatalogCommand as C;
    let has = |authority| Condition::Has(user.id, authority);
    let owns = |cluster: &ClusterId| Condition::Owner(*cluster, user.id);
    match command {
        C::CreateUser { options, .. } => {
            let roles = A::GrantRoles(options.member_of.keys().copied().collect());
            vec![has(A::CreateRoles), has(A::CreateDatabases), has(roles)]
        }
        C::AlterUser { id, attributes, .. } if attributes.createdb == Some(true) => {
            vec![has(A::ManageRole(*id)), has(A::CreateDatabases)]
        }
        C::AlterUser { id, .. } | C::RenameUser { id, .. } | C::DropUser { id } => {
            vec![has(A::ManageRole(*id))]
        }
        C::Roles(change) => match &change.granted {
            Granted::Roles(roles, _) => vec![has(A::GrantRoles(roles.clone()))],
            Granted::OnCluster(cluster, _) => vec![owns(cluster)],
        },
        C::Defaults(of, _) => match of.user {
            Some(role) => vec![has(A::ManageRole(role))],
            None => of.cluster.iter().map(owns).collect(),
        },
        C::CreateCluster { .. } => vec![has(A::CreateDatabases)],
        C::RenameCluster { id, .. } => vec![owns(id), has(A::CreateDatabases)],
        C::DropCluster { id: cluster, .. }
        | C::Share { cluster, .. }
        | C::SetAccess { cluster, .. }
        | C::ChangePlacement { cluster, .. }
        | C::SetPlacement { cluster, .. } => vec![owns(cluster)],
        // Every user may send these, for its own tokens and requests.
        C::Joins(_) | C::ApiKeys(_) | C::Nothing => Vec::new(),
        // Only admins and nodes send these.
        C::AddNode { .. }
        | C::DismissNode(_)
        | C::RemoveNode(_)
        | C::Recover { .. }
        | C::SetTokenKey(_)
        | C::RotateKey(_)
        | C::SetSystemCluster(_)
        | C::BindName { .. }
        | C::SetLimit { .. }
        | C::SetOwner { .. }
        | C::Assign { .. }
        | C::RecoverCluster { .. }
        | C::MoveLeader { .. }
        | C::Report { .. }
        | C::AllocateReplica { .. }
        | C::ReleaseJoined { .. }
        | C::ForgetMembers { .. }
        | C::BarMembers(_)
        | C::ReportDamage { .. }
        | C::ReplaceMember { .. }
        | C::PauseBalancer(_)
        | C::Scale { .. }
        | C::SetDefaultVoters { .. }
        | C::Archive(_)
        | C::BarChanges => Vec::new(),
    }
}

/// The values from which a command may have been computed, or by which its object was selected.
fn values_read(command: &CatalogCommand, seen: &Catalog) -> Vec<Condition> {
    use CatalogCommand as C;
    let of = |ids: &[ClusterId], read: fn(&Cluster) -> Condition| {
        ids.iter()
            .filter_map(|id| Some(read(seen.cluster(*id)?)))
            .collect::<Vec<_>>()
    };
    match command {
        C::SetAccess { cluster, access } => {
            let mut read = of(&[*cluster], |cluster| {
                Condition::Access(cluster.id, cluster.access.clone())
            });
            read.push(Condition::RolesExist(access.clone()));
            read
        }
        C::SetPlacement { cluster, .. } => of(&[*cluster], |cluster| {
            Condition::Placement(cluster.id, cluster.placement.clone())
        }),
        C::SetOwner { clusters, .. } => of(clusters, |cluster| {
            Condition::Owner(cluster.id, cluster.owner)
        }),
        C::DropCluster { id, .. } | C::RenameCluster { id, .. } => of(&[*id], |cluster| {
            Condition::ClusterName(cluster.id, cluster.name.clone())
        }),
        C::DropUser { id } | C::RenameUser { id, .. } => {
            let user = seen.users.get(id);
            user.map(|user| Condition::RoleName(user.id, user.name.clone()))
                .into_iter()
                .collect()
        }
        C::SetLimit { user, .. } => vec![Condition::RolesExist(
            (*user).into_iter().collect::<Vec<_>>(),
        )],
        C::Joins(JoinChange::SetUsers(Some(users))) => {
            vec![Condition::RolesExist(users.iter().copied().collect())]
        }
        // These name only what changes, and the state machine combines it with the current value.
        C::CreateUser { .. }
        | C::AlterUser { .. }
        | C::Roles(_)
        | C::Joins(_)
        | C::ApiKeys(_)
        | C::Defaults(..)
        | C::CreateCluster { .. }
        | C::Share { .. }
        | C::BindName { .. }
        | C::ChangePlacement { .. }
        | C::MoveLeader { .. }
        | C::AllocateReplica { .. }
        | C::ReleaseJoined { .. }
        | C::ForgetMembers { .. }
        | C::DismissNode(_)
        | C::RemoveNode(_)
        | C::BarMembers(_)
        | C::ReportDamage { .. }
        | C::ReplaceMember { .. }
        | C::PauseBalancer(_)
        | C::SetDefaultVoters { .. }
        | C::Archive(_)
        | C::BarChanges
        | C::Nothing => Vec::new(),
        // These carry a version, which the state machine compares.
        C::Assign { .. }
        | C::Scale { .. }
        | C::RecoverCluster { .. }
        | C::Report { .. }
        | C::RotateKey(_) => Vec::new(),
        // These have a single writer: the leader of the system group, or a stopped node.
        C::AddNode { .. } | C::SetTokenKey(_) | C::SetSystemCluster(_) | C::Recover { .. } => {
            Vec::new()
        }
    }
}
