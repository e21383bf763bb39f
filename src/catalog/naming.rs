//! The names by which users find data clusters.
//!
//! Names are unique among the data clusters of one owner. Two users can own
//! data clusters of the same name; `owner/name` names exactly one of them.

use std::sync::Arc;

use super::{Catalog, Cluster, User};
use crate::types::id::UserId;

impl Catalog {
    /// Returns the data clusters that a name can mean for a user: the user's
    /// own, else those that others share with the user, else (for an admin)
    /// those of all users, else the one that `owner/name` names. Users other
    /// than admins find only data clusters to which they have access.
    pub fn clusters_named(&self, name: &str, user: &User) -> Vec<&Arc<Cluster>> {
        let named = |name: &str, wanted: &dyn Fn(&Cluster) -> bool| -> Vec<_> {
            let clusters = self.clusters.values();
            clusters.filter(|c| c.name == name && wanted(c)).collect()
        };
        let groups: [&dyn Fn(&Cluster) -> bool; 3] = [
            &|cluster| cluster.owner == user.id,
            &|cluster| cluster.admits(user.id),
            &|cluster| cluster.is_visible_to(user),
        ];
        for group in groups {
            let found = named(name, group);
            if !found.is_empty() {
                return found;
            }
        }
        let qualified = name.split_once('/');
        match qualified.and_then(|(owner, name)| Some((self.user_named(owner)?.id, name))) {
            Some((owner, name)) => named(name, &|c| c.owner == owner && c.is_visible_to(user)),
            None => Vec::new(),
        }
    }

    /// Returns the name that `clusters_named` resolves to this data cluster:
    /// its own if that is unambiguous for the user, else `owner/name`.
    pub fn name_for(&self, cluster: &Cluster, user: &User) -> String {
        match self.clusters_named(&cluster.name, user).as_slice() {
            [] => cluster.name.clone(),
            [only] if only.id == cluster.id => cluster.name.clone(),
            _ => self.qualified_name(cluster),
        }
    }

    fn qualified_name(&self, cluster: &Cluster) -> String {
        let owner = self.users.get(&cluster.owner);
        let owner = owner.map_or("?", |owner| owner.name.as_str());
        format!("{owner}/{}", cluster.name)
    }

    /// Returns the data cluster with this oid.
    pub fn cluster_with_oid(&self, oid: u32) -> Option<&Arc<Cluster>> {
        self.clusters
            .values()
            .find(|cluster| cluster.id.oid() == oid)
    }
}

impl Cluster {
    /// Whether the user may connect to the data cluster or is an admin.
    pub fn is_visible_to(&self, user: &User) -> bool {
        self.admits(user.id) || self.is_administered_by(user)
    }

    /// Whether the user may connect to it.
    pub fn admits(&self, user: UserId) -> bool {
        self.is_shared_with(user) || self.guests.contains(&user)
    }

    /// Whether the user has the privileges of its owner.
    pub fn is_shared_with(&self, user: UserId) -> bool {
        self.owner == user || self.access.contains(&user)
    }

    /// Whether the user may share, rename and drop the data cluster.
    pub fn is_administered_by(&self, user: &User) -> bool {
        self.owner == user.id || user.kind == super::UserKind::Admin
    }
}
