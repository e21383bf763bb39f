//! The names by which users find data clusters.
//!
//! Names are unique among the data clusters of one owner. Two users can own data clusters of the
//! same name; `owner/name` names exactly one of them. A plain name is *bound* for each user to the
//! owner of the first data cluster that the user could see under it. It stays bound when that is
//! renamed or dropped, so that nobody can take over the name by granting access to their own.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use pyql_base::error::{Error, Result, SqlState};
use pyql_types::id::{ClusterId, UserId};

use super::role_graph::RoleGraph;
use super::{Catalog, Cluster, NameBinding, SYSTEM_NAMES, User, UserKind};

/// For each owner, the number of names that stay bound after their data clusters are gone.
const RETIRED_NAMES_MAX: usize = 100;

/// The result of binding a data cluster's unqualified name for users who were granted access to
/// it.
pub struct NameOffer<'a> {
    /// The users for whom the name is to be bound to the data cluster.
    pub bound: Vec<UserId>,
    /// The users for whom the name continues to resolve to another data cluster.
    pub refused: Vec<&'a User>,
}

impl Catalog {
    /// Returns the data clusters that a name can mean for a user: the user's own, else the one to
    /// whose owner the name is bound, or the one that `owner/name` names. Users other than admins
    /// find only data clusters to which they have access.
    pub fn clusters_named(&self, name: &str, user: &User) -> Vec<&Arc<Cluster>> {
        let of_owner = |owner: Option<UserId>, name: &str| -> Vec<_> {
            let named = self
                .clusters
                .values()
                .filter(|cluster| cluster.name == name);
            let owned = named.filter(|cluster| owner.is_none_or(|owner| cluster.owner == owner));
            owned
                .filter(|cluster| cluster.is_visible_to(user))
                .collect()
        };
        if let Some((owner, name)) = name.split_once('/') {
            let owner = self.user_named(owner);
            return owner.map_or_else(Vec::new, |owner| of_owner(Some(owner.id), name));
        }
        let own = of_owner(Some(user.id), name);
        let bound = self.bound_owner(name, user.id);
        if !own.is_empty() || bound.is_none() && SYSTEM_NAMES.contains(&name) {
            return own;
        }
        of_owner(bound, name)
    }

    /// Fails with 42501 if a name without an owner has selected a data cluster that is not the
    /// user's. A join or a restore needs this: anybody may have created a data cluster of that
    /// name, to receive the rows.
    pub fn require_named_owner(&self, name: &str, cluster: &Cluster, user: UserId) -> Result<()> {
        if cluster.owner == user || name.contains('/') {
            return Ok(());
        }
        // The REST API would leave a hint out.
        let message = format!(
            "database \"{name}\" belongs to another user; if you mean that database, name it {}",
            self.qualified_name(cluster)
        );
        Err(Error::new(SqlState::INSUFFICIENT_PRIVILEGE, message))
    }

    fn bound_owner(&self, name: &str, user: UserId) -> Option<UserId> {
        let mut bindings = self.names.iter();
        let found = bindings.find(|binding| binding.name == name && binding.users.contains(&user));
        found.map(|binding| binding.owner)
    }

    /// Binds the names of the data clusters that have become visible to users, and removes the
    /// oldest bindings of dropped ones. Called after each change of users or data clusters.
    /// `graph` has the inherited memberships.
    pub fn bind_names(&mut self, graph: &mut RoleGraph) {
        let mut clusters: Vec<_> = self.clusters.values().cloned().collect();
        clusters.sort_by_key(|cluster| cluster.created_at);
        let users = self.users.clone();
        let admins = users.values().filter(|user| user.kind == UserKind::Admin);
        let admins: Vec<UserId> = admins.map(|user| user.id).collect();
        // The names of the system's database work for everybody, so only an admin may take them.
        clusters.retain(|cluster| {
            !SYSTEM_NAMES.contains(&&*cluster.name) || admins.contains(&cluster.owner)
        });
        let mut bindings = BindingIndex::new(Arc::make_mut(&mut self.names));
        bindings.inherit(graph);
        for cluster in &clusters {
            let admitted = cluster.access.iter().chain(&cluster.guests).copied();
            bindings.bind(cluster, admitted.chain([cluster.owner]));
        }
        for cluster in &clusters {
            bindings.bind(cluster, admins.iter().copied());
        }
        self.forget_retired_names();
    }

    /// Whether a user can connect to any data cluster by a name.
    pub(crate) fn connects_by(&self, name: &str, user: &User) -> bool {
        let mut named = self.clusters_named(name, user).into_iter();
        named.any(|cluster| cluster.admits(user.id))
    }

    /// Decides who gets the plain name of a data cluster among `grantees` and their members. Only
    /// an admin's grant changes what a name means, and only for those who cannot connect by it
    /// now.
    pub fn offer_name(
        &self,
        cluster: &Cluster,
        grantees: &[UserId],
        by_admin: bool,
    ) -> NameOffer<'_> {
        let mut offered = RoleGraph::new(&self.users, true).members(grantees.iter().copied());
        offered.extend(grantees);
        let lacks_name = |user: &&User| {
            let is_named = |other: &&Arc<Cluster>| other.id == cluster.id;
            offered.contains(&user.id)
                && cluster.admits(user.id)
                && !self
                    .clusters_named(&cluster.name, user)
                    .iter()
                    .any(is_named)
        };
        let users = self.users.values().map(|user| &**user).filter(lacks_name);
        let (bound, refused): (Vec<&User>, Vec<&User>) =
            users.partition(|user| by_admin && !self.connects_by(&cluster.name, user));
        let bound = bound.iter().map(|user| user.id).collect();
        NameOffer { bound, refused }
    }

    /// Binds the name of a data cluster to it for these users, replacing their earlier bindings.
    pub fn rebind_name(&mut self, cluster: ClusterId, users: &[UserId]) {
        let Some(cluster) = self.cluster(cluster).cloned() else {
            return;
        };
        let users: BTreeSet<_> = users.iter().copied().collect();
        let names = Arc::make_mut(&mut self.names);
        for binding in names.iter_mut().filter(|name| name.name == cluster.name) {
            binding.users.retain(|user| !users.contains(user));
        }
        BindingIndex::new(names).bind(&cluster, users.into_iter());
    }

    /// Updates the bindings of a name after its data cluster has changed its owner.
    pub fn move_name(&mut self, name: &str, from: UserId, to: UserId) {
        let names = Arc::make_mut(&mut self.names).iter_mut();
        for binding in names.filter(|binding| binding.name == name && binding.owner == from) {
            binding.owner = to;
        }
    }

    fn forget_retired_names(&mut self) {
        let clusters = self.clusters.values();
        let live: BTreeSet<_> = clusters
            .map(|cluster| (cluster.owner, cluster.name.as_str()))
            .collect();
        // All owners that were dropped count as one.
        let mut retired = BTreeMap::<Option<UserId>, usize>::new();
        let names = Arc::make_mut(&mut self.names);
        names.reverse();
        names.retain_mut(|binding| {
            binding.users.retain(|user| self.users.contains_key(user));
            if binding.users.is_empty() {
                return false;
            }
            if live.contains(&(binding.owner, binding.name.as_str())) {
                return true;
            }
            let owner = self.users.get(&binding.owner).map(|owner| owner.id);
            let count = retired.entry(owner).or_default();
            *count += 1;
            *count <= RETIRED_NAMES_MAX
        });
        names.reverse();
    }

    /// Returns the name that `clusters_named` resolves to this data cluster:
    /// its own if that is unambiguous for the user, else `owner/name`.
    pub fn name_for(&self, cluster: &Cluster, user: &User) -> String {
        match self.clusters_named(&cluster.name, user).as_slice() {
            [] if !cluster.is_visible_to(user) || !self.clusters.contains_key(&cluster.id) => {
                cluster.name.clone()
            }
            [only] if only.id == cluster.id => cluster.name.clone(),
            _ => self.qualified_name(cluster),
        }
    }

    /// Returns a name for commands that are shown to operators: the data cluster's own if that can
    /// mean no other one for any user, else `owner/name`.
    pub fn unambiguous_name(&self, cluster: &Cluster) -> String {
        let is_other = |name: &str, owner| name == cluster.name && owner != cluster.owner;
        if SYSTEM_NAMES.contains(&cluster.name.as_str())
            || self
                .clusters
                .values()
                .any(|cluster| is_other(&cluster.name, cluster.owner))
            || self
                .names
                .iter()
                .any(|name| is_other(&name.name, name.owner))
        {
            return self.qualified_name(cluster);
        }
        cluster.name.clone()
    }

    /// Returns `owner/name`, which means the data cluster for everybody who sees it.
    pub fn qualified_name(&self, cluster: &Cluster) -> String {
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

/// The bindings with an index by name, so that binding all names takes one pass.
struct BindingIndex<'a> {
    bindings: &'a mut Vec<NameBinding>,
    by_name: BTreeMap<String, IndexedName>,
}

#[derive(Default)]
struct IndexedName {
    /// The positions of the name's bindings, the oldest first.
    positions: Vec<usize>,
    /// The position of the oldest binding to each owner.
    by_owner: BTreeMap<UserId, usize>,
    /// The users in any of these bindings.
    bound: BTreeSet<UserId>,
}

impl<'a> BindingIndex<'a> {
    fn new(bindings: &'a mut Vec<NameBinding>) -> Self {
        let mut by_name = BTreeMap::<String, IndexedName>::new();
        for (position, binding) in bindings.iter().enumerate() {
            let name = by_name.entry(binding.name.clone()).or_default();
            name.positions.push(position);
            name.by_owner.entry(binding.owner).or_insert(position);
            name.bound.extend(&binding.users);
        }
        BindingIndex { bindings, by_name }
    }

    /// Gives users the oldest binding of their roles, for the names for which they have none.
    fn inherit(&mut self, graph: &mut RoleGraph) {
        for name in self.by_name.values_mut() {
            graph.begin_search();
            for position in &name.positions {
                let users = &mut self.bindings[*position].users;
                let members = graph.more_members(users.iter().copied());
                users.extend(
                    members
                        .into_iter()
                        .filter(|member| name.bound.insert(*member)),
                );
            }
        }
    }

    /// Binds the name of a data cluster for those of these users who have no binding for it.
    fn bind(&mut self, cluster: &Cluster, users: impl Iterator<Item = UserId>) {
        let name = self.by_name.entry(cluster.name.clone()).or_default();
        let users: BTreeSet<_> = users.filter(|user| name.bound.insert(*user)).collect();
        if let Some(position) = name.by_owner.get(&cluster.owner) {
            self.bindings[*position].users.extend(users);
        } else if !users.is_empty() {
            name.positions.push(self.bindings.len());
            name.by_owner.insert(cluster.owner, self.bindings.len());
            self.bindings.push(NameBinding {
                name: cluster.name.clone(),
                owner: cluster.owner,
                users,
            });
        }
    }
}

impl Cluster {
    /// Whether the user may connect to the data cluster or is an admin.
    pub fn is_visible_to(&self, user: &User) -> bool {
        self.admits(user.id) || self.is_administered_by(user)
    }

    /// Whether the user may connect to the data cluster.
    pub fn admits(&self, user: UserId) -> bool {
        self.is_shared_with(user) || self.guests.contains(&user)
    }

    /// Whether the user has the privileges of the data cluster's owner.
    pub fn is_shared_with(&self, user: UserId) -> bool {
        self.owner == user || self.access.contains(&user)
    }

    /// Whether the user may share, rename and drop the data cluster.
    pub fn is_administered_by(&self, user: &User) -> bool {
        self.owner == user.id || user.kind == UserKind::Admin
    }
}
