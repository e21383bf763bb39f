//! Finds the direct and indirect members of roles.
//!
//! The catalog stores the roles of each member. Asking every user for its roles takes quadratic time
//! when roles are nested, so this index stores the opposite direction.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use pyql_types::id::UserId;

use super::User;

/// The members of each role. A search takes time in proportion to the memberships that it follows.
pub struct RoleGraph {
    /// The sorted ids of all users. The other fields use these positions.
    ids: Vec<UserId>,
    members: Vec<Vec<usize>>,
    /// For each user, the number of the last search that has found it.
    found_in: Vec<u64>,
    search: u64,
}

impl RoleGraph {
    /// With `inherited`, the graph leaves out the memberships of users with NOINHERIT.
    pub fn new(users: &BTreeMap<UserId, Arc<User>>, inherited: bool) -> RoleGraph {
        let counts = |user: &&Arc<User>| !(inherited && user.options.no_inherit);
        let memberships = users.values().filter(counts).flat_map(|user| {
            let roles = user.options.member_of.keys();
            roles.map(|role| [*role, user.id])
        });
        let ids: Vec<_> = users.keys().copied().collect();
        let mut members = vec![Vec::new(); ids.len()];
        for pair in memberships {
            if let [Ok(role), Ok(member)] = pair.map(|id| ids.binary_search(&id)) {
                members[role].push(member);
            }
        }
        RoleGraph {
            found_in: vec![0; ids.len()],
            search: 1,
            ids,
            members,
        }
    }

    /// Returns the direct and indirect members of any of these roles.
    pub fn members(&mut self, roles: impl IntoIterator<Item = UserId>) -> BTreeSet<UserId> {
        self.begin_search();
        self.more_members(roles).into_iter().collect()
    }

    pub(super) fn begin_search(&mut self) {
        self.search += 1;
    }

    /// Returns the members of these roles that the current search has not found yet.
    pub(super) fn more_members(&mut self, roles: impl IntoIterator<Item = UserId>) -> Vec<UserId> {
        let position = |id| self.ids.binary_search(&id).ok();
        let mut pending: Vec<_> = roles.into_iter().filter_map(position).collect();
        let mut found = Vec::new();
        while let Some(role) = pending.pop() {
            for &member in &self.members[role] {
                if self.found_in[member] != self.search {
                    self.found_in[member] = self.search;
                    found.push(self.ids[member]);
                    pending.push(member);
                }
            }
        }
        found
    }
}
