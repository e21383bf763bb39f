//! Statements that change the owner, the sharing and the name of databases.

use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use pyql_base::error::{Error, Result, SqlState};
use pyql_catalog::collation::Definition;
use pyql_catalog::leaving::NOT_CARRIED;
use pyql_catalog::privilege::Privileges;
use pyql_catalog::role::{Granted, RoleChange, Sharing};
use pyql_catalog::schema::Schema;
use pyql_catalog::{Catalog, Cluster, User};
use pyql_expression::binding::Binding;
use pyql_expression::monitor::Interrupt;
use pyql_manager::admin::check_user_name;
use pyql_parser::admin::AdminStatement;
use pyql_parser::parse::Parsed;
use pyql_parser::syntax::{self, PrivilegeStatement};
use pyql_plan::statement::{SchemaStatement, Statement};
use pyql_raft::command::CatalogCommand;
use pyql_transaction::error::ambiguous;
use pyql_types::id::{ClusterId, UserId};

use super::Administration;
use crate::environment::Environment;

/// The role that stands for all users.
const PUBLIC: &str = "public";

/// The time for which DROP DATABASE and RENAME wait for sessions that are just ending, as in
/// PostgreSQL, and the interval at which they look.
const SESSIONS_END_MAX: Duration = Duration::from_secs(5);
const SESSIONS_POLL: Duration = Duration::from_millis(100);

impl Administration<'_> {
    /// Resolves the name of a data cluster. Fails with 42501 if the session's user may not drop
    /// and share it.
    pub(super) fn administered<'a>(
        &self,
        catalog: &'a Catalog,
        name: &str,
    ) -> Result<Option<&'a Arc<Cluster>>> {
        match catalog
            .clusters_named(name, self.env.identity.user())
            .as_slice()
        {
            [] => Ok(None),
            [only] if only.is_administered_by(self.env.identity.current_user()?) => {
                self.check_authors(|author| only.is_administered_by(author))?;
                Ok(Some(*only))
            }
            [_] => Err(not_owner(name)),
            _ => Err(ambiguous(name)),
        }
    }

    /// Returns a data cluster that the session's user administers. Fails with 3D000 if there is
    /// none.
    pub(super) fn existing<'a>(
        &self,
        catalog: &'a Catalog,
        name: &str,
    ) -> Result<&'a Arc<Cluster>> {
        self.administered(catalog, name)?.ok_or_else(|| {
            let message = format!("database \"{name}\" does not exist");
            Error::new(SqlState::INVALID_CATALOG_NAME, message)
        })
    }

    /// Runs GRANT or REVOKE … ON DATABASE, and makes the name work for new grantees. Without
    /// `privileges`, it starts or ends sharing the data cluster.
    pub(super) async fn grant(
        &mut self,
        database: &str,
        privileges: Option<Privileges>,
        users: &[String],
        is_revoke: bool,
    ) -> Result<()> {
        let catalog = self.env.catalog();
        let cluster = self.existing(&catalog, database)?;
        let has_connect =
            privileges.is_none_or(|privileges| privileges.contains(Privileges::CONNECT));
        if is_revoke
            && !has_connect
            && privileges.is_some_and(|privileges| privileges.contains(Privileges::TEMPORARY))
        {
            return Err(Error::unsupported("REVOKE TEMPORARY without CONNECT"));
        }
        // Whoever can connect may create temporary objects.
        let privileges = privileges.map(|privileges| privileges - Privileges::TEMPORARY);
        let (public, named): (Vec<_>, Vec<_>) =
            users.iter().cloned().partition(|user| user == PUBLIC);
        if !public.is_empty() && !is_revoke && privileges != Some(Privileges::NONE) {
            return Err(Error::unsupported("GRANT on a database to PUBLIC"));
        }
        let grantees = self.roles(&named)?;
        self.change_access(cluster, privileges, grantees.clone(), is_revoke)
            .await?;
        if is_revoke {
            return Ok(());
        }
        self.warn_of_strangers(&grantees);
        self.offer_name(cluster.id, &grantees).await
    }

    async fn change_access(
        &mut self,
        cluster: &Cluster,
        privileges: Option<Privileges>,
        mut users: Vec<UserId>,
        is_revoke: bool,
    ) -> Result<()> {
        users.retain(|user| *user != cluster.owner);
        if users.is_empty() {
            return Ok(());
        }
        if let Some(privileges) = privileges {
            let change = RoleChange {
                granted: Granted::OnCluster(cluster.id, privileges),
                grantees: users,
                is_revoke,
            };
            return self.change_roles(CatalogCommand::Roles(change)).await;
        }
        if self.env.block.is_open() {
            if users
                .iter()
                .all(|user| cluster.is_shared_with(*user) != is_revoke)
            {
                return Ok(());
            }
            let message = "the sharing of a database cannot change inside a transaction block";
            return Err(Error::new(SqlState::ACTIVE_SQL_TRANSACTION, message));
        }
        let command = CatalogCommand::Share {
            cluster: cluster.id,
            change: if is_revoke {
                Sharing::Revoke
            } else {
                Sharing::Grant
            },
            users,
        };
        self.admin.change(command).await
    }

    /// Returns the part of REASSIGN OWNED or DROP OWNED that concerns the objects in the session's
    /// data cluster, if there is any. Fails unless the whole statement may run.
    pub(crate) fn object_changes(&self, statement: &AdminStatement) -> Result<Option<Parsed>> {
        let statement = match statement {
            AdminStatement::ReassignOwned { users, owner } => {
                self.need_admin()?;
                self.role(owner)?;
                self.roles(users)?;
                PrivilegeStatement::Reassign(users.to_vec(), owner.clone())
            }
            AdminStatement::DropOwned { users, cascade } => {
                self.need_admin()?;
                let ids = self.roles(users)?;
                let catalog = self.env.services.catalog();
                let current = catalog.cluster(self.env.database.cluster().id);
                if current.is_some_and(|cluster| ids.contains(&cluster.owner)) {
                    return Err(
                        Error::unsupported("DROP OWNED by the owner of the database")
                            .hint("Drop the tables, or run it in the database pyql."),
                    );
                }
                PrivilegeStatement::DropOwned(users.to_vec(), *cascade)
            }
            _ => return Ok(None),
        };
        let names_roles = self.env.schema()?.named_roles().next().is_some();
        Ok(names_roles.then(|| Parsed {
            text: String::new(),
            statement: syntax::Statement::Privileges(Box::new(statement)),
        }))
    }

    pub(super) async fn rename_user(&mut self, name: &str, to: &str) -> Result<()> {
        self.need_right("rename role", User::creates_roles)?;
        let user = self.user_id(name)?;
        self.need_manager("rename", user)?;
        if user == self.env.identity.user().id {
            return Err(Error::new(
                SqlState::FEATURE_NOT_SUPPORTED,
                "session user cannot be renamed",
            ));
        }
        check_user_name(to)?;
        self.check_may_name_role(to)?;
        let id = user;
        let name = to.to_owned();
        self.change_roles(CatalogCommand::RenameUser { id, name })
            .await
    }

    /// A `template` has its name, and whether the statement sets the locale.
    pub(super) async fn create_database(
        &mut self,
        name: &str,
        owner: Option<&str>,
        locale: Option<Arc<Definition>>,
        template: Option<(&str, bool)>,
    ) -> Result<()> {
        let owner = self.role(owner.unwrap_or("current_user"))?;
        self.need_admin_unless(owner)?;
        self.env
            .identity
            .current_user()?
            .check_creates_databases()?;
        let id = match template {
            Some((template, sets_locale)) => {
                Box::pin(self.clone_database(name, owner, template, sets_locale.then_some(&locale)))
                    .await?
            }
            None => self.admin.create_cluster(name, owner, None, locale).await?,
        };
        self.warn_of_strangers(&[owner]);
        self.reuse_name(id).await
    }

    pub(super) async fn drop_database(
        &mut self,
        name: &str,
        if_exists: bool,
        force: bool,
    ) -> Result<()> {
        let catalog = self.env.services.catalog();
        let created = self.created_on_servers(&catalog, name);
        let found = match created {
            Some(_) => created,
            None => self.administered(&catalog, name)?,
        };
        let Some(found) = found else {
            if if_exists {
                self.env
                    .notice(format!("database \"{name}\" does not exist, skipping"));
                return Ok(());
            }
            let message = format!("database \"{name}\" does not exist");
            return Err(Error::new(SqlState::INVALID_CATALOG_NAME, message));
        };
        if found.id == self.env.database.cluster().id {
            let message = "cannot drop the currently open database";
            return Err(Error::new(SqlState::OBJECT_IN_USE, message));
        }
        if !force {
            self.await_no_sessions(found.id, name).await?;
        }
        self.check_nothing_prepared(found.id, name).await?;
        let proxied = &self.env.services.group.parts.proxied;
        let notes = if created.is_some() || proxied.has(found.id) && !found.joined.is_empty() {
            self.drop_on_servers(found, force).await?
        } else {
            if !force {
                self.check_sources_in_sync(found.id, name)?;
            }
            let left_behind = self.left_behind(&catalog, found.id);
            self.admin.drop_cluster(found.id).await?;
            left_behind
        };
        for note in notes {
            self.env.notice(note);
        }
        if force {
            self.terminate_statements(found.id).await;
        }
        Ok(())
    }

    /// Fails if a source may lack writes, whose only copy the drop would destroy.
    fn check_sources_in_sync(&self, id: ClusterId, name: &str) -> Result<()> {
        let log = self.env.services.group.parts.logs.get(id);
        let Some(state) = log.and_then(|log| log.cluster()) else {
            return Ok(());
        };
        let mut replicas = state.replicas.values();
        if replicas.any(|own| state.schema.is_source(own.endpoint) && own.state.needs_repair()) {
            let message = format!(
                "cannot drop database \"{name}\", because its source is not in sync and may lack writes"
            );
            return Err(Error::new(SqlState::OBJECT_IN_USE, message).hint(
                "Start the source and its agent, and wait for the repair. \
                 To give these writes up, run DROP DATABASE with the option FORCE.",
            ));
        }
        Ok(())
    }

    /// Lists what the external replicas of a data cluster do not get when its drop releases them.
    fn left_behind(&self, catalog: &Catalog, id: ClusterId) -> Vec<String> {
        if catalog
            .cluster(id)
            .is_none_or(|entry| entry.joined.is_empty())
        {
            return Vec::new();
        }
        let log = self.env.services.group.parts.logs.get(id);
        let Some(state) = log.and_then(|log| log.cluster()) else {
            return vec![NOT_CARRIED.to_owned()];
        };
        let schema = &state.schema;
        let mut notes = catalog.only_in_pyql(id, schema, schema.first_source(), |_| false);
        let replicas = state.replicas.values();
        let behind =
            replicas.filter(|replica| replica.location.is_remote() && replica.state.needs_repair());
        notes.extend(behind.map(|replica| {
            let name = replica
                .place()
                .map_or("an external replica", |place| &place.location);
            format!(
                "{name} was not in sync, so it may lack writes and still refuse direct ones: \
                 run `pyql release --force --db URL`"
            )
        }));
        notes
    }

    /// Ends the active sessions of a dropped data cluster. The others end at their next statement.
    async fn terminate_statements(&mut self, id: ClusterId) {
        let services = &self.env.services;
        services.gather().await;
        let sessions = services.registry().views_with_reads().into_iter();
        let active =
            sessions.filter(|session| session.database == id.oid() && session.activity.is_active);
        join_all(active.map(|view| async move {
            let process = i32::try_from(view.id).unwrap_or_default();
            if let Some(session) = services.registry().get(process) {
                (session.interrupt)(Interrupt::Terminate);
                services
                    .node_services
                    .interrupt_elsewhere(process, &session, Interrupt::Terminate)
                    .await;
            }
        }))
        .await;
    }

    /// Renames a data cluster to which nobody is connected, as in PostgreSQL.
    pub(super) async fn rename_database(&mut self, name: &str, to: &str) -> Result<()> {
        let catalog = self.env.services.catalog();
        let id = self.existing(&catalog, name)?.id;
        if id == self.env.database.cluster().id {
            return Err(Error::new(
                SqlState::FEATURE_NOT_SUPPORTED,
                "current database cannot be renamed",
            ));
        }
        if self.created_on_servers(&catalog, name).is_some() {
            let what = "renaming a database that was created through the proxy";
            return Err(Error::unsupported(what)
                .hint("Create a database of the new name with TEMPLATE, and drop this database."));
        }
        self.env
            .identity
            .current_user()?
            .check_creates_databases()?;
        self.await_no_sessions(id, name).await?;
        self.admin.rename_cluster(id, to).await
    }

    /// Fails with 55006 if the data cluster has prepared transactions, whose coordinator relies on
    /// being able to commit them. It waits for an election, but one without a majority can be dropped.
    async fn check_nothing_prepared(&mut self, id: ClusterId, name: &str) -> Result<()> {
        let services = &self.env.services;
        let deadline = services.runtime().now() + SESSIONS_END_MAX;
        let mut gathered = services.gather().await;
        while !gathered.clusters.contains_key(&id) && services.runtime().now() < deadline {
            services.runtime().sleep(SESSIONS_POLL).await;
            self.env.control.check_cancel()?;
            gathered = services.gather().await;
        }
        let report = gathered.clusters.get(&id);
        let detail = match report.map(|report| report.prepared_transactions) {
            None | Some(0) => return Ok(()),
            Some(1) => "There is 1 prepared transaction using the database.".to_owned(),
            Some(count) => format!("There are {count} prepared transactions using the database."),
        };
        let message = format!("database \"{name}\" is being used by prepared transactions");
        Err(Error::new(SqlState::OBJECT_IN_USE, message).detail(detail))
    }

    /// Fails with 55006 if a node that answers keeps a session of the data cluster.
    async fn await_no_sessions(&mut self, id: ClusterId, name: &str) -> Result<()> {
        let services = &self.env.services;
        let deadline = services.runtime().now() + SESSIONS_END_MAX;
        loop {
            services.gather().await;
            let sessions = services.registry().views_with_reads();
            let detail = match sessions
                .iter()
                .filter(|session| session.database == id.oid())
                .count()
            {
                0 => return Ok(()),
                1 => "There is 1 other session using the database.".to_owned(),
                count => format!("There are {count} other sessions using the database."),
            };
            if services.runtime().now() >= deadline {
                let message = format!("database \"{name}\" is being accessed by other users");
                return Err(Error::new(SqlState::OBJECT_IN_USE, message).detail(detail));
            }
            services.runtime().sleep(SESSIONS_POLL).await;
            self.env.control.check_cancel()?;
        }
    }

    pub(super) async fn set_database_owner(&mut self, name: &str, owner: &str) -> Result<()> {
        let catalog = self.env.services.catalog();
        let cluster = self.existing(&catalog, name)?;
        let owner = self.role(owner)?;
        if owner != cluster.owner {
            self.need_admin()?;
            self.warn_of_strangers(&[owner]);
            self.admin
                .change(CatalogCommand::SetOwner {
                    clusters: vec![cluster.id],
                    owner,
                })
                .await?;
        }
        Ok(())
    }

    /// Gives all data clusters of these users to another user, for REASSIGN OWNED.
    pub(super) async fn reassign_owned(&mut self, users: &[String], to: &str) -> Result<()> {
        self.need_admin()?;
        let owner = self.role(to)?;
        let from = self.roles(users)?;
        let catalog = self.env.services.catalog();
        let owned = catalog.clusters.values();
        let owned = owned.filter(|cluster| cluster.owner != owner && from.contains(&cluster.owner));
        let owned: Vec<ClusterId> = owned.map(|cluster| cluster.id).collect();
        if !owned.is_empty() {
            self.warn_of_strangers(&[owner]);
            self.admin
                .change(CatalogCommand::SetOwner {
                    clusters: owned,
                    owner,
                })
                .await?;
        }
        Ok(())
    }

    /// Takes the access to all data clusters away from these users, for DROP OWNED.
    /// As in PostgreSQL, their own data clusters remain.
    pub(super) async fn drop_owned(&mut self, names: &[String]) -> Result<()> {
        self.need_admin()?;
        let users = self.roles(names)?;
        let catalog = self.env.services.catalog();
        self.admin.note_request().await?;
        for cluster in catalog.clusters.values() {
            let has_access =
                |user| cluster.granted.contains_key(user) || cluster.access.contains(user);
            if users.iter().any(has_access) {
                // Revoking CONNECT also ends the sharing.
                let change = RoleChange {
                    granted: Granted::OnCluster(cluster.id, Privileges::OF_DATABASE),
                    grantees: users.clone(),
                    is_revoke: true,
                };
                let command = CatalogCommand::Roles(change);
                self.admin.prepare(command).await?;
            }
        }
        Ok(())
    }
}

/// Plans a statement of [`Administration::object_changes`] against a schema.
pub(crate) fn plan_object_changes(
    env: &Environment,
    schema: &Arc<Schema>,
    parsed: &Parsed,
) -> Result<SchemaStatement> {
    let context = env.context(schema);
    let binding = Binding {
        schema: &context.schema,
        system: &context.system,
        context: &context,
    };
    Ok(match pyql_planner::plan(parsed, &binding, &[])?.statement {
        Statement::Schema(statement) => statement,
        _ => SchemaStatement::default(),
    })
}

/// The error when the user neither owns the data cluster nor is an admin.
pub(super) fn not_owner(database: &str) -> Error {
    let message = format!("must be owner of database {database}");
    Error::new(SqlState::INSUFFICIENT_PRIVILEGE, message)
}
