//! Applies grants of roles, and of privileges on data clusters.

use std::collections::BTreeSet;
use std::sync::Arc;

use pyql_base::error::{Error, Result, SqlState};
use pyql_catalog::actor::memberships;
use pyql_catalog::privilege::Privileges;
use pyql_catalog::role::{Granted, RoleChange};
use pyql_types::id::{ClusterId, UserId};

use super::{CatalogMachine, no_cluster};

impl CatalogMachine {
    pub(super) fn change_roles(&mut self, change: &RoleChange) -> Result<()> {
        self.expect_users(&change.grantees)?;
        match &change.granted {
            Granted::Roles(roles, option) => self.change_memberships(roles, *option, change),
            Granted::OnCluster(id, privileges) => self.grant_on(*id, *privileges, change),
        }
    }

    pub(super) fn expect_users(&self, ids: &[UserId]) -> Result<()> {
        match ids.iter().find(|it| !self.catalog.users.contains_key(it)) {
            Some(id) => {
                let message = format!("role {id} does not exist");
                Err(Error::new(SqlState::UNDEFINED_OBJECT, message))
            }
            None => Ok(()),
        }
    }

    fn change_memberships(
        &mut self,
        roles: &[UserId],
        option: bool,
        change: &RoleChange,
    ) -> Result<()> {
        self.expect_users(roles)?;
        let mut users = (*self.catalog.users).clone();
        for (role, member) in roles
            .iter()
            .flat_map(|role| change.grantees.iter().map(move |it| (role, it)))
        {
            if !change.is_revoke && memberships(&users, *role, false).contains(member) {
                let [role, member] = [role, member].map(|it| &users[it].name);
                let message = format!("role \"{role}\" is a member of role \"{member}\"");
                return Err(Error::new(SqlState::INVALID_GRANT_OPERATION, message));
            }
            let Some(member) = users.get_mut(member).map(Arc::make_mut) else {
                continue;
            };
            let own = &mut member.options.member_of;
            match (change.is_revoke, option) {
                (false, _) => *own.entry(*role).or_default() |= option,
                (true, true) => own.get_mut(role).into_iter().for_each(|it| *it = false),
                (true, false) => drop(own.remove(role)),
            }
        }
        Arc::make_mut(&mut self.catalog).users = Arc::new(users);
        Ok(())
    }

    fn grant_on(
        &mut self,
        id: ClusterId,
        privileges: Privileges,
        change: &RoleChange,
    ) -> Result<()> {
        let cluster = self.cluster_mut(id).ok_or_else(no_cluster)?;
        for user in &change.grantees {
            let own = cluster.granted.entry(*user).or_default();
            *own = if change.is_revoke {
                *own - privileges
            } else {
                *own | privileges
            };
            if change.is_revoke && privileges.contains(Privileges::CONNECT) {
                cluster.access.retain(|it| it != user);
            }
        }
        let owner = cluster.owner;
        cluster
            .granted
            .retain(|user, it| !it.is_empty() && *user != owner);
        Ok(())
    }

    /// Removes the memberships in a user who was dropped, and its privileges on data clusters.
    pub(super) fn forget_role(&mut self, id: UserId) {
        let catalog = Arc::make_mut(&mut self.catalog);
        for user in Arc::make_mut(&mut catalog.users).values_mut() {
            if user.options.member_of.contains_key(&id) {
                Arc::make_mut(user).options.member_of.remove(&id);
            }
        }
        for cluster in catalog.clusters.values_mut() {
            if cluster.granted.contains_key(&id) {
                Arc::make_mut(cluster).granted.remove(&id);
            }
        }
    }

    /// Computes [`pyql_catalog::Cluster::guests`] again.
    pub(super) fn admit_guests(&mut self) {
        let users = self.catalog.users.clone();
        let members = users.values().filter(|it| !it.options.member_of.is_empty());
        let members: Vec<_> = members.map(|it| memberships(&users, it.id, true)).collect();
        let mut changed = Vec::new();
        for cluster in self.catalog.clusters.values() {
            let granted = cluster.granted.iter();
            let granted = granted.filter(|it| it.1.contains(Privileges::CONNECT));
            let direct: BTreeSet<UserId> = granted.map(|it| *it.0).collect();
            let connects = |it: &UserId| direct.contains(it) || cluster.is_shared_with(*it);
            let heirs = members.iter().filter(|it| it[1..].iter().any(connects));
            let guests: BTreeSet<_> = heirs.map(|it| it[0]).chain(direct.clone()).collect();
            if guests != cluster.guests {
                changed.push((cluster.id, guests));
            }
        }
        for (id, guests) in changed {
            if let Some(cluster) = self.cluster_mut(id) {
                cluster.guests = guests;
            }
        }
    }
}
