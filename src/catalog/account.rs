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
    let charged_to = |id: &UserId| {
        let user = users.get(id).filter(|it| it.kind != UserKind::Admin)?;
        user.parent.or(user.options.creator)
    };
    // A restored catalog is input from outside, and could have a cycle of creators.
    let creators = std::iter::successors(Some(user), charged_to).take(users.len() + 1);
    creators.last().unwrap_or(user)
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
}
