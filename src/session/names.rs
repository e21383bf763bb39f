//! Keeps the names of data clusters usable after access was granted; see [`NameBinding`].
//!
//! [`NameBinding`]: pyql_catalog::NameBinding

use pyql_auth::rights::is_admin;
use pyql_base::error::{Result, SqlState};
use pyql_catalog::actor::memberships;
use pyql_catalog::group::FORMAT_BUDGETS;
use pyql_catalog::{Catalog, Cluster, User};
use pyql_log::command::Command;
use pyql_types::id::{ClusterId, UserId};

use super::Session;

impl Session {
    /// Called when roles were given access to a data cluster. If an admin has given it, the plain
    /// name comes to mean this data cluster for those who cannot connect by that name now.
    /// Otherwise the grantor is told which name they must use.
    pub(super) async fn offer_name(&mut self, id: ClusterId, grantees: &[UserId]) -> Result<()> {
        let catalog = self.catalog();
        let Some(cluster) = catalog.cluster(id) else {
            return Ok(());
        };
        let is_grantee = |user: &User| {
            let mut roles = memberships(&catalog.users, user.id, true).into_iter();
            cluster.admits(user.id) && roles.any(|role| grantees.contains(&role))
        };
        let may_rebind = self.need_admin().is_ok() && catalog.all_nodes_know(FORMAT_BUDGETS);
        let mut users = Vec::new();
        for user in catalog.users.values().filter(|user| is_grantee(user)) {
            let named = catalog.clusters_named(&cluster.name, user);
            if named.iter().any(|other| other.id == id) {
                continue;
            }
            if may_rebind && !catalog.connects_by(&cluster.name, user) {
                users.push(user.id);
            } else {
                self.warning(SqlState::WARNING, &other_name(&catalog, cluster, user));
            }
        }
        self.bind_name(id, users).await
    }

    /// Called when a data cluster was created. If an admin has created it, the name means it for
    /// that admin, and for the other admins unless it means an existing one to them.
    pub(super) async fn reuse_name(&mut self, id: ClusterId) -> Result<()> {
        let catalog = self.catalog();
        let may_rebind = self.need_admin().is_ok() && catalog.all_nodes_know(FORMAT_BUDGETS);
        let Some(cluster) = catalog.cluster(id).filter(|_| may_rebind) else {
            return Ok(());
        };
        let admins = catalog.users.values().filter(|user| is_admin(user));
        let without = admins.filter(|user| {
            let named = catalog.clusters_named(&cluster.name, user);
            named.is_empty() || user.id == self.user.id && named.iter().all(|other| other.id != id)
        });
        self.bind_name(id, without.map(|user| user.id).collect())
            .await
    }

    async fn bind_name(&mut self, cluster: ClusterId, users: Vec<UserId>) -> Result<()> {
        if users.is_empty() {
            return Ok(());
        }
        self.change_roles(Command::BindName { cluster, users })
            .await
    }
}

fn other_name(catalog: &Catalog, cluster: &Cluster, user: &User) -> String {
    format!(
        "role \"{}\" must connect to \"{}\", since it knows \"{}\" as another database",
        user.name,
        catalog.name_for(cluster, user),
        cluster.name
    )
}
