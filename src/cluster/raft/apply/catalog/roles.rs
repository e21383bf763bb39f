//! Applies grants of roles, and of privileges on data clusters.

use std::collections::BTreeSet;
use std::sync::Arc;

use pyql_base::error::{Error, Result, SqlState};
use pyql_catalog::actor::memberships;
use pyql_catalog::privilege::Privileges;
use pyql_catalog::role::{Granted, RoleChange, Sharing};
use pyql_catalog::role_graph::RoleGraph;
use pyql_types::id::{ClusterId, UserId};

use super::{CatalogMachine, no_cluster};

impl CatalogMachine {
    pub(super) fn change_roles(&mut self, change: &RoleChange) -> Result<()> {
        let grantees = &distinct(&change.grantees);
        let is_revoke = change.is_revoke;
        self.expect_users(grantees)?;
        match &change.granted {
            Granted::Roles(roles, option) => {
                self.change_memberships(&distinct(roles), *option, grantees, is_revoke)
            }
            Granted::OnCluster(id, privileges) => {
                self.grant_on(*id, *privileges, grantees, is_revoke)
            }
        }
    }

    pub(super) fn expect_users(&self, ids: &[UserId]) -> Result<()> {
        match ids.iter().find(|id| !self.catalog.users.contains_key(id)) {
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
        grantees: &[UserId],
        is_revoke: bool,
    ) -> Result<()> {
        self.expect_users(roles)?;
        if !is_revoke {
            self.refuse_cycle(roles, grantees)?;
        }
        let users = Arc::make_mut(&mut Arc::make_mut(&mut self.catalog).users);
        for member in grantees {
            let Some(member) = users.get_mut(member).map(Arc::make_mut) else {
                continue;
            };
            let own = &mut member.options.member_of;
            for role in roles {
                match (is_revoke, option) {
                    (false, _) => *own.entry(*role).or_default() |= option,
                    (true, true) => own
                        .get_mut(role)
                        .into_iter()
                        .for_each(|has_option| *has_option = false),
                    (true, false) => drop(own.remove(role)),
                }
            }
        }
        Ok(())
    }

    /// Fails with 0LP01 if a role would become a member of itself. Each new membership leads from a
    /// grantee to a role, so a cycle needs an existing path from one of the roles to a grantee.
    fn refuse_cycle(&self, roles: &[UserId], grantees: &[UserId]) -> Result<()> {
        let users = &self.catalog.users;
        let mut members = RoleGraph::new(users, false).members(grantees.iter().copied());
        members.extend(grantees);
        let cycle = roles
            .iter()
            .find(|role| members.contains(role))
            .and_then(|role| {
                let reached: BTreeSet<_> = memberships(users, *role, false).into_iter().collect();
                Some([
                    role,
                    grantees.iter().find(|grantee| reached.contains(grantee))?,
                ])
            });
        let Some([role, member]) = cycle.map(|ids| ids.map(|id| &users[id].name)) else {
            return Ok(());
        };
        let message = format!("role \"{role}\" is a member of role \"{member}\"");
        Err(Error::new(SqlState::INVALID_GRANT_OPERATION, message))
    }

    fn grant_on(
        &mut self,
        id: ClusterId,
        privileges: Privileges,
        grantees: &[UserId],
        is_revoke: bool,
    ) -> Result<()> {
        let cluster = self.cluster_mut(id).ok_or_else(no_cluster)?;
        for user in grantees {
            let own = cluster.granted.entry(*user).or_default();
            *own = if is_revoke {
                *own - privileges
            } else {
                *own | privileges
            };
        }
        if is_revoke && privileges.contains(Privileges::CONNECT) {
            cluster.access = Sharing::Revoke.apply(&cluster.access, grantees, cluster.owner);
        }
        let owner = cluster.owner;
        cluster
            .granted
            .retain(|user, privileges| !privileges.is_empty() && *user != owner);
        Ok(())
    }

    /// Removes the memberships in a user who was dropped, and its privileges on data clusters.
    pub(super) fn forget_role(&mut self, id: UserId) {
        let catalog = Arc::make_mut(&mut self.catalog);
        // The roles that the user has created stay in its account, or they would get new quotas.
        let heir = catalog.creator_of(id);
        for user in Arc::make_mut(&mut catalog.users).values_mut() {
            if heir.is_some() && user.options.charged_to.or(user.options.creator) == Some(id) {
                Arc::make_mut(user).options.charged_to = heir;
            }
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
    pub(super) fn admit_guests(&mut self, graph: &mut RoleGraph) {
        let mut changed = Vec::new();
        for cluster in self.catalog.clusters.values() {
            let granted = cluster.granted.iter();
            let granted = granted.filter(|grant| grant.1.contains(Privileges::CONNECT));
            let direct = granted.map(|grant| *grant.0);
            let sharers = cluster.access.iter().copied().chain([cluster.owner]);
            let mut guests = graph.members(direct.clone().chain(sharers));
            guests.extend(direct);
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

/// Removes repetitions, so that a role that is named twice is changed once.
fn distinct(ids: &[UserId]) -> Vec<UserId> {
    let mut seen = BTreeSet::new();
    ids.iter().copied().filter(|id| seen.insert(*id)).collect()
}
