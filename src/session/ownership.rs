//! Statements that change who owns and who shares databases, and their names.

use std::sync::Arc;

use super::Session;
use crate::catalog::{Catalog, Cluster};
use crate::error::{Error, Result, SqlState};
use crate::leader::refused::ambiguous;
use crate::plan::function::names;
use crate::types::id::{ClusterId, UserId};

/// The role that stands for all users.
const PUBLIC: &str = "public";

impl Session {
    /// Returns the data cluster that a name means. Fails with 42501 if the
    /// session's user may not drop and share it.
    pub(super) fn administered<'a>(
        &self,
        catalog: &'a Catalog,
        name: &str,
    ) -> Result<Option<&'a Arc<Cluster>>> {
        match catalog.clusters_named(name, &self.user).as_slice() {
            [] => Ok(None),
            [only] if only.is_administered_by(&self.user) => Ok(Some(*only)),
            [_] => Err(not_owner(name)),
            _ => Err(ambiguous(name)),
        }
    }

    fn existing<'a>(&self, catalog: &'a Catalog, name: &str) -> Result<&'a Arc<Cluster>> {
        self.administered(catalog, name)?.ok_or_else(|| {
            let message = format!("database \"{name}\" does not exist");
            Error::new(SqlState::INVALID_CATALOG_NAME, message)
        })
    }

    /// Returns the user that a role specification names, which can be
    /// CURRENT_USER.
    fn role(&self, name: &str) -> Result<UserId> {
        match name {
            "current_user" | "current_role" | "session_user" => Ok(self.user.id),
            name => self.user_id(name),
        }
    }

    pub(super) async fn grant(
        &mut self,
        database: &str,
        users: &[String],
        revoke: bool,
    ) -> Result<()> {
        let catalog = self.dispatch.catalog();
        let cluster = self.existing(&catalog, database)?;
        let mut access = cluster.access.clone();
        for name in users {
            if name == PUBLIC && revoke {
                // Access is granted to single users only.
                continue;
            }
            if name == PUBLIC {
                return Err(Error::unsupported("GRANT to PUBLIC"));
            }
            let user = self.role(name)?;
            access.retain(|other| *other != user);
            if !revoke && user != cluster.owner {
                access.push(user);
            }
        }
        self.dispatch
            .set_access(cluster.id, access, self.relayed)
            .await
    }

    /// GRANT or REVOKE on tables and schemas. It succeeds if it changes
    /// nothing: access to the database includes all privileges on its objects.
    pub(super) fn grant_on_objects(
        &mut self,
        schemas: &[String],
        relations: &[String],
        users: &[String],
        revoke: bool,
    ) -> Result<()> {
        let schema = self.schema()?;
        let context = self.context(&schema);
        if let Some(name) = schemas
            .iter()
            .find(|it| schema.namespace_named(it).is_none())
        {
            let message = format!("schema \"{name}\" does not exist");
            return Err(Error::new(SqlState::INVALID_SCHEMA_NAME, message));
        }
        for relation in relations {
            if names::relation_oid(relation, &context)?.is_none() {
                return Err(names::unknown_relation(relation));
            }
        }
        let catalog = self.dispatch.catalog();
        let cluster = catalog.cluster(self.cluster.id);
        for name in users {
            let has_access = match name.as_str() {
                // Whoever can connect may use all schemas already.
                PUBLIC if relations.is_empty() => continue,
                PUBLIC => false,
                name => {
                    let user = self.role(name)?;
                    cluster.is_some_and(|cluster| cluster.admits(user))
                }
            };
            if has_access == revoke {
                let verb = if revoke { "REVOKE" } else { "GRANT" };
                let what = format!("{verb} other than CONNECT ON DATABASE");
                return Err(Error::unsupported(what)
                    .hint("Access to a database includes all privileges on its tables."));
            }
        }
        Ok(())
    }

    pub(super) async fn rename_user(&mut self, name: &str, to: &str) -> Result<()> {
        self.need_admin()?;
        let user = self.user_id(name)?;
        if user == self.user.id {
            return Err(Error::new(
                SqlState::FEATURE_NOT_SUPPORTED,
                "session user cannot be renamed",
            ));
        }
        self.dispatch.rename_user(user, to, self.relayed).await
    }

    /// Renames a data cluster to which nobody is connected, as in PostgreSQL.
    pub(super) async fn rename_database(&mut self, name: &str, to: &str) -> Result<()> {
        let catalog = self.dispatch.catalog();
        let id = self.existing(&catalog, name)?.id;
        if id == self.cluster.id {
            return Err(Error::new(
                SqlState::FEATURE_NOT_SUPPORTED,
                "current database cannot be renamed",
            ));
        }
        let sessions = self.dispatch.presences().views();
        if sessions.iter().any(|other| other.database == id.oid()) {
            let message = format!("database \"{name}\" is being accessed by other users");
            return Err(Error::new(SqlState::OBJECT_IN_USE, message));
        }
        self.dispatch.rename_cluster(id, to, self.relayed).await
    }

    pub(super) async fn set_database_owner(&mut self, name: &str, owner: &str) -> Result<()> {
        let catalog = self.dispatch.catalog();
        let cluster = self.existing(&catalog, name)?;
        let owner = self.role(owner)?;
        if owner != cluster.owner {
            self.need_admin()?;
            self.dispatch
                .set_owner(vec![cluster.id], owner, self.relayed)
                .await?;
        }
        Ok(())
    }

    /// REASSIGN OWNED: gives all data clusters of these users to another one.
    pub(super) async fn reassign_owned(&mut self, users: &[String], to: &str) -> Result<()> {
        self.need_admin()?;
        let owner = self.role(to)?;
        let from = users.iter().map(|name| self.role(name));
        let from = from.collect::<Result<Vec<_>>>()?;
        let catalog = self.dispatch.catalog();
        let owned = catalog.clusters.values();
        let owned = owned.filter(|cluster| cluster.owner != owner && from.contains(&cluster.owner));
        let owned: Vec<ClusterId> = owned.map(|cluster| cluster.id).collect();
        if !owned.is_empty() {
            self.dispatch.set_owner(owned, owner, self.relayed).await?;
        }
        Ok(())
    }

    /// DROP OWNED: takes the access to all data clusters away from these users.
    /// As in PostgreSQL, their own data clusters remain.
    pub(super) async fn drop_owned(&mut self, users: &[String]) -> Result<()> {
        self.need_admin()?;
        let users = users.iter().map(|name| self.role(name));
        let users = users.collect::<Result<Vec<_>>>()?;
        let catalog = self.dispatch.catalog();
        let current = catalog.cluster(self.cluster.id);
        if current.is_some_and(|cluster| users.contains(&cluster.owner)) {
            return Err(
                Error::unsupported("DROP OWNED by the owner of the database")
                    .hint("Drop the tables, or run it in the database pyql."),
            );
        }
        self.dispatch.note_request(self.relayed).await?;
        for cluster in catalog.clusters.values() {
            let mut access = cluster.access.clone();
            access.retain(|user| !users.contains(user));
            if access.len() < cluster.access.len() {
                self.dispatch.set_access(cluster.id, access, None).await?;
            }
        }
        Ok(())
    }
}

/// The error when the user neither owns the data cluster nor is an admin.
pub(super) fn not_owner(database: &str) -> Error {
    let message = format!("must be owner of database {database}");
    Error::new(SqlState::INSUFFICIENT_PRIVILEGE, message)
}
