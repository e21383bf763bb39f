//! SQL statements for users, and the check of a session's access rights.

use std::sync::Arc;

use pyql_auth::password;
use pyql_auth::password::random_verifier;
use pyql_auth::password::{MAX_ITERATIONS, PasswordForm};
use pyql_auth::rights::is_admin;
use pyql_base::error::{Error, Result, SqlState};
use pyql_catalog::actor::{Actor, Roles};
use pyql_catalog::privilege::Role;
use pyql_catalog::role::{Attributes, Granted, PREDEFINED, RoleChange, RoleOptions};
use pyql_catalog::schema::Schema;
use pyql_catalog::{ScramVerifier, User, UserKind};
use pyql_dispatch::Dispatch;
use pyql_leader::refused::no_access;
use pyql_log::command::Command;
use pyql_parser::admin::{NewPassword, UserOptions};
use pyql_types::id::UserId;

use super::Session;
use super::variables::AUTHORIZATION;

impl Session {
    /// Fails if the session's user was dropped or has lost access to the data
    /// cluster. Called before every statement, and for open portals before more
    /// rows are returned.
    pub fn check_access(&mut self) -> Result<()> {
        if let Some(error) = &self.block.revoked {
            return Err(error.clone());
        }
        self.refresh_draft()?;
        let changed = self.cluster.log.with_state(|state| {
            let catalog = self
                .block
                .draft
                .as_ref()
                .map_or(&state.catalog, |it| &it.catalog);
            let Some(user) = catalog.users.get(&self.user.id) else {
                let message = format!("role \"{}\" does not exist", self.user.name);
                return Err(Error::new(
                    SqlState::INVALID_AUTHORIZATION_SPECIFICATION,
                    message,
                ));
            };
            let cluster = catalog.cluster(self.cluster.id).map(|it| &**it);
            match cluster {
                Some(cluster) if !cluster.admits(self.user.id) => Err(no_access(&cluster.name)),
                // If the data cluster was dropped, accessing its tables returns
                // a more specific error.
                _ if self.actor.roles.is_current(catalog, cluster)
                    && Arc::ptr_eq(user, &self.user) =>
                {
                    Ok(None)
                }
                _ => Ok(Some((
                    user.clone(),
                    Roles::of(catalog, self.cluster.id, user.id),
                ))),
            }
        })?;
        if let Some((user, roles)) = changed {
            if !Arc::ptr_eq(&user, &self.user) {
                self.take_user(user);
            }
            self.choose_actor(&roles);
        }
        Ok(())
    }

    /// Whether the session may hold locks.
    pub fn may_hold_locks(&self) -> bool {
        self.block.transaction.is_some() || self.effects.has_locked()
    }

    /// Rolls the open transaction back if the user has lost access. Called while
    /// the client is idle, so that others do not wait for its locks. Fails if the
    /// session must end, because it may have advisory locks.
    pub fn release_if_revoked(&mut self) -> Result<()> {
        // A transaction that was lost with its leader says nothing about the user's rights.
        let lost = self.block.revoked.take();
        let access = self.check_access();
        self.block.revoked = lost;
        let Err(error) = access else {
            return Ok(());
        };
        if self.effects.has_locked() {
            return Err(error);
        }
        if let Some(transaction) = self.block.transaction.take() {
            transaction.rollback();
            self.block.revoked = Some(error);
        }
        Ok(())
    }

    /// Updates the session's copy of the user, whose rights may have changed.
    fn take_user(&mut self, user: Arc<User>) {
        self.variables.know_user(&user);
        self.user = user;
        self.settings_changed();
    }

    pub(super) async fn create_user(&mut self, name: &str, given: &UserOptions) -> Result<()> {
        self.need_admin()?;
        let verifier = match &given.password {
            Some(password) => self.verifier(password).await?,
            None => None,
        };
        let mut options = RoleOptions::default().with(given.attributes);
        self.ensure_predefined(&given.member_of).await?;
        let roles = self.roles(&given.member_of)?;
        options
            .member_of
            .extend(roles.into_iter().map(|it| (it, false)));
        let kind = kind(given.admin == Some(true));
        let id = UserId(self.dispatch.runtime().random_uuid());
        let command = self.dispatch.manager()?.admin.role_creation(
            id,
            (name, None),
            kind,
            verifier,
            options,
        )?;
        self.change_roles(command).await
    }

    /// ALTER ROLE. Users other than admins can only change their own password.
    pub(super) async fn alter_user(&mut self, name: &str, given: &UserOptions) -> Result<()> {
        let id = self
            .role(name)
            .or_else(|error| self.need_admin().and(Err(error)))?;
        self.need_admin_unless(id)?;
        if given.admin.is_some() || given.attributes != Attributes::default() {
            self.need_admin()?;
        }
        let verifier = match &given.password {
            Some(password) => Some(self.verifier(password).await?),
            None => None,
        };
        let kind = given.admin.map(kind);
        let command =
            self.dispatch
                .manager()?
                .admin
                .user_change(id, verifier, kind, given.attributes)?;
        self.change_roles(command).await
    }

    /// Drops one user after the other.
    pub(super) async fn drop_users(&mut self, names: &[String], if_exists: bool) -> Result<()> {
        self.need_admin()?;
        let mut ids = Vec::new();
        for name in names {
            match self.user_id(name) {
                Ok(id) if id == self.user.id || id == self.current_user()?.id => {
                    let message = "current user cannot be dropped";
                    return Err(Error::new(SqlState::OBJECT_IN_USE, message));
                }
                Ok(id) if ids.contains(&id) => {}
                Ok(id) => ids.push(id),
                Err(_) if if_exists => {
                    self.notice(format!("role \"{name}\" does not exist, skipping"));
                }
                Err(error) => return Err(error),
            }
        }
        for (at, &id) in ids.iter().enumerate() {
            if self.in_block() {
                self.drop_user_at_commit(id).await?;
                continue;
            }
            // The request counts as done with its last step.
            let request = self.relayed.filter(|_| at + 1 == ids.len());
            self.dispatch
                .clusters
                .agree_everywhere(Command::DropUser { id }, request)
                .await?;
        }
        Ok(())
    }

    /// The user is dropped before the transaction's other changes are logged, so neither the schema
    /// before them nor the one after them may name it.
    async fn drop_user_at_commit(&mut self, id: UserId) -> Result<()> {
        let names_it = |schema: &Schema| schema.named_roles().any(|it| it == Role::User(id));
        if names_it(&*self.schema()?) {
            let catalog = self.catalog();
            let name = catalog.users.get(&id).map_or("", |it| &it.name);
            let message =
                format!("role \"{name}\" cannot be dropped because some objects depend on it");
            return Err(Error::new(SqlState::DEPENDENT_OBJECTS_STILL_EXIST, message));
        }
        if names_it(&self.definition()?.schema) {
            let message = "DROP ROLE cannot run in the transaction that removes the role's objects or privileges";
            return Err(Error::new(SqlState::ACTIVE_SQL_TRANSACTION, message).hint("Commit first."));
        }
        self.change_roles(Command::DropUser { id }).await
    }

    pub(super) async fn grant_roles(
        &mut self,
        roles: &[String],
        members: &[String],
        is_option: bool,
        is_revoke: bool,
    ) -> Result<()> {
        self.ensure_predefined(roles).await?;
        let roles = self.roles(roles)?;
        let grantees = self.roles(members)?;
        let catalog = self.catalog();
        let found =
            |ids: &[UserId]| Vec::from_iter(ids.iter().filter_map(|it| catalog.users.get(it)));
        for role in found(&roles) {
            if !self.actor.administers(role) {
                let message = format!("must have admin option on role \"{}\"", role.name);
                return Err(Error::new(SqlState::INSUFFICIENT_PRIVILEGE, message));
            }
            self.check_authors(|author| {
                Actor::new(&self.actor.roles, Role::User(author.id), true).administers(role)
            })?;
            for member in found(&grantees) {
                let text = |verb| {
                    format!(
                        "role \"{}\" is {verb} a member of role \"{}\"",
                        member.name, role.name
                    )
                };
                match (member.options.member_of.get(&role.id), is_revoke) {
                    (None, true) => self.warning(SqlState::WARNING, &text("not")),
                    (Some(option), false) if *option || !is_option => self.notice(text("already")),
                    _ => {}
                }
            }
        }
        let change = RoleChange {
            granted: Granted::Roles(roles, is_option),
            grantees,
            is_revoke,
        };
        self.change_roles(self.dispatch.manager()?.admin.role_change(change)?)
            .await
    }

    /// Creates the predefined roles among these, which only an admin can be the first to grant.
    async fn ensure_predefined(&mut self, names: &[String]) -> Result<()> {
        for name in names.iter().filter(|it| it.starts_with("pg_")) {
            match PREDEFINED.into_iter().find(|it| it.0 == name) {
                _ if self.need_admin().is_err() => {}
                Some((name, id)) => {
                    self.dispatch
                        .manager()?
                        .admin
                        .ensure_predefined(name, id)
                        .await?
                }
                None if self.user_id(name).is_ok() => {}
                None => return Err(Error::unsupported(format!("the predefined role {name}"))),
            }
        }
        Ok(())
    }

    /// Creates the SCRAM verifier of a password. Returns `None` if the user is
    /// not to have a password.
    async fn verifier(&mut self, password: &NewPassword) -> Result<Option<ScramVerifier>> {
        let NewPassword::Text(text) = password else {
            return Ok(None);
        };
        let verifier = match password::password_form(text) {
            PasswordForm::Plain if !text.is_empty() => {
                return Ok(Some(random_verifier(text, self.dispatch.runtime())));
            }
            PasswordForm::Plain => None,
            PasswordForm::Verifier(verifier) => not_of_nothing(&self.dispatch, verifier).await?,
            PasswordForm::Md5 => {
                return Err(Error::unsupported("a password encrypted with MD5").hint(
                    "Give the password itself, or a verifier for SCRAM-SHA-256 as psql's \\password makes it.",
                ));
            }
        };
        if verifier.is_none() {
            let message = "empty string is not a valid password, clearing password";
            self.notice(message.to_owned());
        }
        Ok(verifier)
    }

    pub(super) fn need_admin(&self) -> Result<()> {
        match self.actor.user.as_ref().map(|it| it.kind) {
            Some(UserKind::Admin) if self.definer.is_none() => self.check_authors(is_admin),
            _ => Err(Error::new(
                SqlState::INSUFFICIENT_PRIVILEGE,
                "permission denied: only an admin may",
            )),
        }
    }

    /// The same unless the statement concerns the current user.
    pub(super) fn need_admin_unless(&self, user: UserId) -> Result<()> {
        if self.actor.user.as_ref().is_some_and(|it| it.id == user) {
            self.check_authors(|author| author.id == user || is_admin(author))
        } else {
            self.need_admin()
        }
    }

    /// Returns the user that a role specification names, which can be CURRENT_USER.
    pub(super) fn role(&self, name: &str) -> Result<UserId> {
        match name {
            "current_user" | "current_role" => Ok(self.current_user()?.id),
            "session_user" => self.user_id(&self.variables.get(AUTHORIZATION)?),
            name => self.user_id(name),
        }
    }

    pub(super) fn roles(&self, names: &[String]) -> Result<Vec<UserId>> {
        names.iter().map(|it| self.role(it)).collect()
    }

    /// Fails if the session has a role that it may no longer have.
    pub(super) fn current_user(&self) -> Result<&Arc<User>> {
        self.actor.user.as_ref().ok_or_else(|| {
            let message = format!("permission denied to set role \"{}\"", self.actor.name);
            Error::new(SqlState::INSUFFICIENT_PRIVILEGE, message)
        })
    }

    pub(super) fn user_id(&self, name: &str) -> Result<UserId> {
        let catalog = self.catalog();
        catalog.user_named(name).map(|user| user.id).ok_or_else(|| {
            Error::new(
                SqlState::UNDEFINED_OBJECT,
                format!("role \"{name}\" does not exist"),
            )
        })
    }
}

/// Checks a verifier that a client has created. Returns `None` if its password
/// is empty.
async fn not_of_nothing(
    dispatch: &Dispatch,
    verifier: ScramVerifier,
) -> Result<Option<ScramVerifier>> {
    if !(1..=MAX_ITERATIONS).contains(&verifier.iterations) {
        let message =
            format!("the iterations of a SCRAM verifier must be between 1 and {MAX_ITERATIONS}");
        return Err(Error::new(SqlState::INVALID_PARAMETER_VALUE, message));
    }
    let check = move || {
        if password::check("", &verifier) {
            None
        } else {
            Some(verifier)
        }
    };
    Ok(dispatch.runtime().blocking(check).await)
}

fn kind(admin: bool) -> UserKind {
    if admin {
        UserKind::Admin
    } else {
        UserKind::User
    }
}
