//! Finds the account to which the resources of a role are charged.
//!
//! A user with CREATEROLE can create any number of roles, so quotas for each role would limit
//! nothing. Such a user and all roles that descend from it form one *account* and share its quotas.

use std::collections::BTreeMap;
use std::sync::Arc;

use pyql_base::limits::QuotaUser;
use pyql_types::id::UserId;

use super::{Catalog, User, UserKind};

/// Returns the user who has created a role, directly or through other roles, and who was not
/// created with CREATEROLE itself. An admin and an unknown id are their own accounts.
pub fn account_of(users: &BTreeMap<UserId, Arc<User>>, user: UserId) -> UserId {
    lineage(users, user).last().unwrap_or(user)
}

/// Returns a role, its creator, the creator of that role, and so on. Admins do not count as
/// creators, since they have no quotas that they could pass on.
pub fn lineage(users: &BTreeMap<UserId, Arc<User>>, user: UserId) -> impl Iterator<Item = UserId> {
    let is_admin = |id: &UserId| {
        users
            .get(id)
            .is_some_and(|user| user.kind == UserKind::Admin)
    };
    let next = move |id: &UserId| {
        let user = users.get(id).filter(|user| user.kind != UserKind::Admin)?;
        let creator = user.options.charged_to.or(user.options.creator);
        user.parent.or(creator.filter(|creator| !is_admin(creator)))
    };
    // A restored catalog is input from outside, and could have a cycle of creators.
    std::iter::successors(Some(user), next).take(users.len() + 1)
}

impl Catalog {
    /// See [`account_of`].
    pub fn account_of(&self, user: UserId) -> UserId {
        account_of(&self.users, user)
    }

    /// The user as whom a role takes connections, memory, threads and temporary space of a node.
    pub fn quota_user(&self, user: &User) -> QuotaUser {
        QuotaUser {
            key: self.account_of(user.id).to_string().into(),
            is_admin: user.kind == UserKind::Admin,
        }
    }

    /// The next role in the [`lineage`] of a role; `None` if an admin has created the role.
    pub fn creator_of(&self, role: UserId) -> Option<UserId> {
        lineage(&self.users, role).nth(1)
    }

    /// Whether the name of `role` was chosen by somebody whom `user` has to trust anyway: by an
    /// admin, by a creator of the user, or by the user and the roles that descend from it.
    ///
    /// Anybody else may have picked the name to receive what a dump or a script grants to it.
    pub fn trusts_name(&self, user: UserId, role: UserId) -> bool {
        self.creator_of(role).is_none_or(|creator| {
            lineage(&self.users, user).any(|ancestor| ancestor == creator)
                || lineage(&self.users, role).any(|ancestor| ancestor == user)
        })
    }

    /// Tells a user who does not [trust the name](Catalog::trusts_name) of a role who has chosen it.
    pub fn describe_creator(&self, role: UserId) -> String {
        let describe = |id: Option<UserId>| match id.and_then(|id| self.users.get(&id)) {
            Some(user) => format!("role \"{}\"", user.name),
            None => "a role that was dropped".to_owned(),
        };
        let creator = describe(self.creator_of(role));
        let role = describe(Some(role));
        format!("{role} was created by {creator}, not by an admin")
    }
}
