//! The parts of a catalog that are archived, and that are restored.

use std::collections::BTreeSet;
use std::sync::Arc;

use pyql_catalog::actor::memberships;
use pyql_catalog::placement::GroupRecord;
use pyql_catalog::{Catalog, Cluster};
use pyql_manager::restoring::is_restoring;
use pyql_types::id::UserId;

/// A catalog without what concerns only the nodes of its group, such as members and tokens.
pub(crate) fn archived(catalog: &Catalog) -> Catalog {
    let clusters = catalog
        .clusters
        .values()
        .filter(|cluster| !is_restoring(&cluster.name));
    let bare = |cluster: &Arc<Cluster>| {
        let group = GroupRecord::default();
        (
            cluster.id,
            Arc::new(Cluster {
                group,
                ..Cluster::clone(cluster)
            }),
        )
    };
    Catalog {
        users: catalog.users.clone(),
        clusters: clusters.map(bare).collect(),
        defaults: catalog.defaults.clone(),
        names: catalog.names.clone(),
        limits: catalog.limits.clone(),
        default_voters: catalog.default_voters,
        ..Catalog::default()
    }
}

/// All roles, limits and settings, without the data clusters.
pub fn without_clusters(catalog: &Catalog) -> Catalog {
    Catalog {
        clusters: Default::default(),
        ..catalog.clone()
    }
}

/// Some roles with their settings, and those of which they are members.
pub fn of_roles(catalog: &Catalog, roles: impl IntoIterator<Item = UserId>) -> Catalog {
    let principals = roles.into_iter().filter_map(|role| catalog.principal(role));
    let ids: BTreeSet<_> = principals
        .flat_map(|principal| memberships(&catalog.users, principal.id, false))
        .collect();
    let users = catalog
        .users
        .iter()
        .filter(|(id, user)| ids.contains(&user.parent.unwrap_or(**id)));
    let defaults = catalog
        .defaults
        .iter()
        .filter(|defaults| defaults.of.user.is_some_and(|user| ids.contains(&user)));
    Catalog {
        users: Arc::new(users.map(|(id, user)| (*id, user.clone())).collect()),
        defaults: Arc::new(defaults.cloned().collect()),
        ..Catalog::default()
    }
}

/// A data cluster with all roles that may connect to it or have settings in it. It may have been
/// renamed since it was in the catalog.
pub fn of_cluster(catalog: &Catalog, cluster: &Arc<Cluster>) -> Catalog {
    let names = catalog
        .names
        .iter()
        .filter(|name| name.owner == cluster.owner && name.name == cluster.name);
    let defaults = catalog
        .defaults
        .iter()
        .filter(|defaults| defaults.of.cluster == Some(cluster.id));
    let roles = (cluster
        .access
        .iter()
        .chain(cluster.granted.keys())
        .chain(&cluster.guests))
    .chain(names.clone().flat_map(|entry| &entry.users))
    .chain(defaults.filter_map(|defaults| defaults.of.user.as_ref()))
    .chain([&cluster.owner]);
    Catalog {
        clusters: [(cluster.id, cluster.clone())].into(),
        names: Arc::new(names.cloned().collect()),
        ..of_roles(catalog, roles.copied())
    }
}
