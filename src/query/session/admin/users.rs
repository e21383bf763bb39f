//! Statements that create, change and drop users and roles.

use pyql_auth::password;
use pyql_auth::password::{MAX_ITERATIONS, PasswordForm, SCRAM_ITERATIONS};
use pyql_base::error::{Error, Result, SqlState};
use pyql_catalog::privilege::Role;
use pyql_catalog::role::{Attributes, Granted, PREDEFINED, RoleChange, RoleOptions};
use pyql_catalog::schema::Schema;
use pyql_catalog::{Catalog, SYSTEM_CLUSTER, ScramVerifier, User, UserKind};
use pyql_expression::function::roles::USUAL_OWNER;
use pyql_manager::GroupServices;
use pyql_parser::admin::{NewPassword, UserOptions};
use pyql_raft::check_bounds;
use pyql_raft::command::CatalogCommand;
use pyql_types::Type;
use pyql_types::datetime::parse::timestamptz;
use pyql_types::id::UserId;

use super::Administration;
use crate::transaction::role_changes;

/// The roles that dumps name as the owners of PostgreSQL's and of pyql's own objects.
const NAMES_FOR_ADMINS: [&str; 2] = [USUAL_OWNER, SYSTEM_CLUSTER];

impl Administration<'_> {
    pub(super) async fn create_user(&mut self, name: &str, given: &UserOptions) -> Result<()> {
        self.need_right("create role", User::creates_roles)?;
        self.check_may_name_role(name)?;
        let mut options = RoleOptions::default().with(self.attributes(given)?);
        if self.need_admin().is_err() {
            let creator = self.env.identity.current_user()?;
            options.creator = Some(creator.id);
            options.no_createdb |= creator.options.no_createdb;
        }
        let verifier = match &given.password {
            Some(password) => self.verifier(password).await?,
            None => None,
        };
        self.ensure_predefined(&given.member_of).await?;
        let roles = self.roles(&given.member_of)?;
        self.need_admin_option(&roles)?;
        options
            .member_of
            .extend(roles.into_iter().map(|role| (role, false)));
        let kind = kind(given.admin == Some(true));
        let id = UserId(self.admin.new_id());
        let command = self
            .admin
            .role_creation(id, (name, None), kind, verifier, options)?;
        self.change_roles(command).await
    }

    /// Returns the attributes that a statement gives a role. Fails with 42501 for those that the
    /// user may not give.
    fn attributes(&self, given: &UserOptions) -> Result<Attributes> {
        let attributes = given.attributes;
        if given.admin == Some(true) || attributes.bypass_row_security == Some(true) {
            self.need_admin()?;
        }
        if attributes.createdb == Some(true) {
            self.need_right("grant CREATEDB", |user| {
                user.check_creates_databases().is_ok()
            })?;
        }
        let io = self.env.io_for(&[Type::TIMESTAMPTZ]);
        let valid_until = given.valid_until.as_ref();
        Ok(Attributes {
            valid_until: valid_until.map(|text| timestamptz(text, io)).transpose()?,
            ..attributes
        })
    }

    /// Fails with 42939 if only an admin may give a role this name.
    pub(super) fn check_may_name_role(&self, name: &str) -> Result<()> {
        if NAMES_FOR_ADMINS.contains(&name) && self.need_admin().is_err() {
            let message = format!("role name \"{name}\" is reserved");
            return Err(Error::new(SqlState::RESERVED_NAME, message)
                .detail("The dumps of other users give objects to a role of this name.")
                .hint("Choose another name, or ask an admin to create the role."));
        }
        Ok(())
    }

    /// Fails with 42501 unless the current role and all authors may grant these roles.
    fn need_admin_option(&self, roles: &[UserId]) -> Result<()> {
        // An option that was granted while the statement ran would not become a condition of the
        // command, which could then commit after a REVOKE.
        self.need_admin_option_in(&self.seen, roles)?;
        // This covers the roles that are newer than the statement.
        self.need_admin_option_in(&self.env.catalog(), roles)
    }

    fn need_admin_option_in(&self, catalog: &Catalog, roles: &[UserId]) -> Result<()> {
        let users = &catalog.users;
        let lacking = |user: Option<&User>| {
            let grantable = user
                .map(|user| user.grantable(roles, users))
                .unwrap_or_default();
            let mut others = roles.iter().filter(|role| !grantable.contains(role));
            others.find_map(|id| users.get(id))
        };
        if let Some(role) = lacking(self.env.identity.actor().user.as_deref()) {
            let message = format!("permission denied to grant role \"{}\"", role.name);
            return Err(Error::new(SqlState::INSUFFICIENT_PRIVILEGE, message));
        }
        self.check_authors(|author| lacking(Some(author)).is_none())
    }

    /// Runs ALTER ROLE. Users can change their own password, and the roles that they manage.
    pub(super) async fn alter_user(&mut self, name: &str, given: &UserOptions) -> Result<()> {
        let id = self.role(name).or_else(|error| {
            self.need_right("alter role", User::creates_roles)
                .and(Err(error))
        })?;
        self.need_manager_unless(id)?;
        let attributes = self.attributes(given)?;
        if given.admin.is_some() || !attributes.is_empty() {
            self.need_manager("alter", id)?;
        }
        let verifier = match &given.password {
            Some(password) => Some(self.verifier(password).await?),
            None => None,
        };
        let schema = self.env.schema()?;
        if verifier.is_some()
            && schema
                .sources()
                .any(|source| source.carried.passwords.contains_key(&id))
        {
            let message = format!(
                "the password of role \"{name}\" changes only in pyql, until it changes on the server: change it directly on the server instead"
            );
            self.env.warning(SqlState::WARNING, &message);
        }
        let kind = given.admin.map(kind);
        let command = CatalogCommand::AlterUser {
            id,
            without_password: verifier == Some(None),
            verifier: verifier.flatten(),
            kind,
            attributes,
        };
        self.change_roles(command).await
    }

    /// Drops one user after the other.
    pub(super) async fn drop_users(&mut self, names: &[String], if_exists: bool) -> Result<()> {
        self.need_right("drop role", User::creates_roles)?;
        let mut ids = Vec::new();
        for name in names {
            match self.user_id(name) {
                Ok(id)
                    if id == self.env.identity.user().id
                        || id == self.env.identity.current_user()?.id =>
                {
                    let message = "current user cannot be dropped";
                    return Err(Error::new(SqlState::OBJECT_IN_USE, message));
                }
                Ok(id) if ids.contains(&id) => {}
                Ok(id) => {
                    self.need_manager("drop", id)?;
                    ids.push(id);
                }
                Err(_) if if_exists => {
                    self.env
                        .notice(format!("role \"{name}\" does not exist, skipping"));
                }
                Err(error) => return Err(error),
            }
        }
        for (at, &id) in ids.iter().enumerate() {
            if self.env.block.is_open() {
                self.drop_user_at_commit(id).await?;
                continue;
            }
            self.check_unnamed(id).await?;
            // The request counts as done with its last step.
            let command = CatalogCommand::DropUser { id };
            if at + 1 == ids.len() {
                self.admin.change(command).await?;
            } else {
                self.admin.prepare(command).await?;
            }
        }
        Ok(())
    }

    /// Drops a user when the transaction commits. That happens before the transaction's other
    /// changes are logged, so neither the schema before them nor the one after them may name it.
    async fn drop_user_at_commit(&mut self, id: UserId) -> Result<()> {
        let names_it = |schema: &Schema| schema.named_roles().any(|role| role == Role::User(id));
        if names_it(&*self.env.schema()?) {
            let catalog = self.env.catalog();
            let name = catalog.users.get(&id).map_or("", |user| &user.name);
            let message =
                format!("role \"{name}\" cannot be dropped because some objects depend on it");
            return Err(Error::new(SqlState::DEPENDENT_OBJECTS_STILL_EXIST, message));
        }
        if names_it(&self.env.database.definition()?.schema) {
            let message = "DROP ROLE cannot run in the transaction that removes the role's objects or privileges";
            return Err(Error::new(SqlState::ACTIVE_SQL_TRANSACTION, message).hint("Commit first."));
        }
        self.check_unnamed(id).await?;
        self.change_roles(CatalogCommand::DropUser { id }).await
    }

    async fn check_unnamed(&mut self, id: UserId) -> Result<()> {
        for message in role_changes::check_unnamed(&self.env.services, id).await? {
            self.env.warning(SqlState::WARNING, &message);
        }
        Ok(())
    }

    pub(super) async fn grant_roles(
        &mut self,
        roles: &[String],
        members: &[String],
        (is_option, inherits): (bool, Option<bool>),
        is_revoke: bool,
    ) -> Result<()> {
        self.ensure_predefined(roles).await?;
        let roles = self.roles(roles)?;
        let grantees = self.roles(members)?;
        self.need_admin_option(&roles)?;
        let command = CatalogCommand::Roles(RoleChange {
            granted: Granted::Roles(roles.clone(), is_option),
            grantees: grantees.clone(),
            is_revoke,
        });
        // Each pair of a role and a member can cause a notice.
        check_bounds(&command)?;
        if !is_revoke {
            self.warn_of_strangers(&grantees);
        }
        let catalog = self.env.catalog();
        let found = |ids: &[UserId]| {
            ids.iter()
                .filter_map(|id| catalog.users.get(id))
                .collect::<Vec<_>>()
        };
        if found(&grantees)
            .iter()
            .any(|grantee| inherits == Some(grantee.options.no_inherit))
        {
            return Err(Error::unsupported(
                "an INHERIT option that differs from the member's attribute",
            ));
        }
        for role in found(&roles) {
            for member in found(&grantees) {
                let text = |verb| {
                    format!(
                        "role \"{}\" is {verb} a member of role \"{}\"",
                        member.name, role.name
                    )
                };
                match (member.options.member_of.get(&role.id), is_revoke) {
                    (None, true) => self.env.warning(SqlState::WARNING, &text("not")),
                    (Some(option), false) if *option || !is_option => {
                        self.env.notice(text("already"))
                    }
                    _ => {}
                }
            }
        }
        self.change_roles(command).await
    }

    /// Creates the predefined roles among `names` that do not exist yet. Only an admin may do so.
    async fn ensure_predefined(&mut self, names: &[String]) -> Result<()> {
        for name in names.iter().filter(|name| name.starts_with("pg_")) {
            match PREDEFINED.into_iter().find(|role| role.0 == name) {
                _ if self.need_admin().is_err() => {}
                Some((name, id)) => self.admin.ensure_predefined(name, id).await?,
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
                return Ok(Some(password::random_verifier(
                    text,
                    self.env.services.runtime(),
                )));
            }
            PasswordForm::Plain => None,
            PasswordForm::Verifier(verifier) => unless_empty(&self.env.services, verifier).await?,
            PasswordForm::Md5 => {
                return Err(Error::unsupported("a password encrypted with MD5").hint(
                    "Give the password itself, or a verifier for SCRAM-SHA-256 as psql's \\password makes it.",
                ));
            }
        };
        if verifier.is_none() {
            let message = "empty string is not a valid password, clearing password";
            self.env.notice(message.to_owned());
        }
        Ok(verifier)
    }
}

/// Checks a verifier that a client has created. Returns `None` if its password
/// is empty. A slow verifier is not tried, since one user's sessions could take all threads that way.
async fn unless_empty(
    services: &GroupServices,
    verifier: ScramVerifier,
) -> Result<Option<ScramVerifier>> {
    if !(1..=MAX_ITERATIONS).contains(&verifier.iterations) {
        let message =
            format!("the iterations of a SCRAM verifier must be between 1 and {MAX_ITERATIONS}");
        return Err(Error::new(SqlState::INVALID_PARAMETER_VALUE, message));
    }
    let check = move || {
        if verifier.iterations <= SCRAM_ITERATIONS && password::check("", &verifier) {
            None
        } else {
            Some(verifier)
        }
    };
    Ok(services.runtime().blocking(check).await)
}

fn kind(admin: bool) -> UserKind {
    if admin {
        UserKind::Admin
    } else {
        UserKind::User
    }
}
