//! Keeps the names of data clusters usable after access was granted; see [`NameBinding`].
//!
//! [`NameBinding`]: pyql_catalog::NameBinding

use pyql_auth::account::is_admin;
use pyql_base::error::{Result, SqlState};
use pyql_catalog::{Catalog, Cluster, User};
use pyql_raft::command::CatalogCommand;
use pyql_types::id::{ClusterId, UserId};

use super::Administration;

impl Administration<'_> {
    /// Binds the name of a data cluster for roles that were granted access to it. The grantor gets
    /// a notice about those who must use another name.
    pub(super) async fn offer_name(&mut self, id: ClusterId, grantees: &[UserId]) -> Result<()> {
        let catalog = self.env.catalog();
        let Some(cluster) = catalog.cluster(id) else {
            return Ok(());
        };
        let offer = catalog.offer_name(cluster, grantees, self.need_admin().is_ok());
        for user in offer.refused {
            self.env
                .warning(SqlState::WARNING, &other_name(&catalog, cluster, user));
        }
        self.bind_name(id, offer.bound).await
    }

    /// Binds the name of a new data cluster. If an admin has created it, the name resolves to it
    /// for that admin, and for other admins unless it already resolves to an existing one.
    pub(super) async fn reuse_name(&mut self, id: ClusterId) -> Result<()> {
        let catalog = self.env.catalog();
        if self.need_admin().is_err() {
            return Ok(());
        }
        let Some(cluster) = catalog.cluster(id) else {
            return Ok(());
        };
        let admins = catalog.users.values().filter(|user| is_admin(user));
        let without = admins.filter(|user| {
            let named = catalog.clusters_named(&cluster.name, user);
            named.is_empty()
                || user.id == self.env.identity.user().id
                    && named.iter().all(|other| other.id != id)
        });
        self.bind_name(id, without.map(|user| user.id).collect())
            .await
    }

    async fn bind_name(&mut self, cluster: ClusterId, users: Vec<UserId>) -> Result<()> {
        if users.is_empty() {
            return Ok(());
        }
        self.change_roles(CatalogCommand::BindName { cluster, users })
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
