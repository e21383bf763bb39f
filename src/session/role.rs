//! The role with whose rights the session's statements run: its user's, the one of SET ROLE, or
//! the owner's inside a function with SECURITY DEFINER.

use std::sync::Arc;

use pyql_auth::rights::is_admin;
use pyql_base::error::{Error, Result, SqlState};
use pyql_catalog::User;
use pyql_catalog::actor::{Actor, Roles};
use pyql_catalog::authors::Authors;
use pyql_catalog::privilege::Role;
use pyql_catalog::schema::Table;

use super::Session;
use super::variables::{AUTHORIZATION, OF_ADMINS, REPLICATION_ROLE, ROLE};

impl Session {
    /// Computes [`Session::actor`] from the settings. If these name a role that the user may not
    /// have (any more), the session has no rights until it chooses another.
    pub(super) fn choose_actor(&mut self, roles: &Arc<Roles>) {
        let filters_rows = self.variables.flag("row_security");
        let mut actor = match self.definer {
            _ if self.hiding.sees_all => {
                Actor::new(roles, Role::User(self.user.id), true).unlimited()
            }
            Some(owner) => Actor::new(roles, owner, filters_rows),
            None => self
                .authorized(roles, self.variables.other_authorization())
                .and_then(|it| taking(it, self.variables.role()))
                .unwrap_or_else(|_| Actor::nobody(roles, self.variables.role())),
        };
        actor.filters_rows = filters_rows;
        if actor.roles != self.actor.roles || actor.filters_rows != self.actor.filters_rows {
            self.plans.clear();
        }
        if actor != *self.actor || actor.name != self.actor.name {
            actor.login = Arc::from(self.user.name.as_str());
            self.actor = Arc::new(actor);
        }
        self.plans.choose_role(self.actor.role());
    }

    /// The session user, who is the one that has logged in unless a superuser has chosen another.
    fn authorized(&self, roles: &Arc<Roles>, other: Option<&str>) -> Result<Actor> {
        let own = Actor::new(roles, Role::User(self.user.id), true);
        match other.filter(|it| *it != &*own.name) {
            None => Ok(own),
            Some(name) if own.is_superuser => found(roles, name),
            Some(_) => Err(refused(
                "permission denied to set session authorization".to_owned(),
            )),
        }
    }

    /// Fails if a setting is about to get a role that the session may not have, or is one for
    /// admins that other users' stored code sets.
    pub(super) fn check_role(&self, setting: &str, value: Option<&str>) -> Result<()> {
        let roles = &self.actor.roles;
        match (setting, value) {
            (ROLE | AUTHORIZATION, _) if self.is_restricted => {
                self.check_unrestricted(&format!("set parameter \"{setting}\""))
            }
            (ROLE | AUTHORIZATION, _) if self.definer.is_some() => Err(refused(format!(
                "cannot set parameter \"{setting}\" within security-definer function"
            ))),
            (ROLE, Some(name)) if name != "none" => {
                let own = self.authorized(roles, self.variables.other_authorization())?;
                taking(own, name).map(drop)
            }
            _ if OF_ADMINS.contains(&setting) => self.check_authors(is_admin),
            (AUTHORIZATION, _) => self.authorized(roles, value).map(drop),
            (REPLICATION_ROLE, Some(_)) if !self.actor.is_database_owner() => Err(refused(
                format!("permission denied to set parameter \"{setting}\""),
            )),
            _ => Ok(()),
        }
    }

    /// Lets the following statements run as a role, or as the settings say. Returns the previous
    /// choice.
    pub(super) fn act_as(&mut self, role: Option<Role>) -> Option<Role> {
        let outside = std::mem::replace(&mut self.definer, role);
        if outside != role {
            self.choose_actor(&self.actor.roles.clone());
        }
        outside
    }

    /// Limits the following statements to the rights of further authors. Returns the previous
    /// ones, which the caller puts back.
    pub(super) fn add_authors(&mut self, authors: &Authors) -> Authors {
        let previous = self.authors.clone();
        self.authors.extend(authors.iter());
        previous
    }

    /// Fails with 42501 unless each author of the running code `may` do what it asks for.
    pub(super) fn check_authors(&self, may: impl Fn(&User) -> bool) -> Result<()> {
        self.dispatch.catalog().check_authors(&self.authors, may)
    }

    /// Removes the values of rows from the error of a constraint, unless the role could read them.
    pub(super) fn discreet(&self, error: Error) -> Error {
        let report = error.report();
        if report.detail.is_none() || !matches!(&error.state().class(), b"23" | b"44") {
            return error;
        }
        let Ok(schema) = self.schema() else {
            return error.without_detail();
        };
        let is_meant = |it: &&Arc<Table>| report.table.as_ref().is_none_or(|name| it.name == *name);
        let mut tables = schema.tables.values().filter(is_meant).flat_map(|table| {
            let keys = table.foreign_keys.iter();
            let violated = keys.filter(|it| report.constraint.as_ref() == Some(&it.name));
            violated.map(|it| it.parent).chain([table.id])
        });
        if tables.all(|it| self.actor.sees_all_of(&schema, it)) {
            error.clone()
        } else {
            error.clone().without_detail()
        }
    }
}

/// The role that a session user has after SET ROLE.
fn taking(own: Actor, name: &str) -> Result<Actor> {
    if name == "none" {
        return Ok(own);
    }
    let other = found(&own.roles, name)?;
    if other.user.iter().any(|it| own.is_member_of(it.id)) {
        Ok(other)
    } else {
        Err(refused(format!("permission denied to set role \"{name}\"")))
    }
}

fn found(roles: &Arc<Roles>, name: &str) -> Result<Actor> {
    let mut users = roles.users.values();
    let user = users.find(|it| it.name == name && it.parent.is_none());
    user.map(|it| Actor::new(roles, Role::User(it.id), true))
        .ok_or_else(|| {
            let message = format!("role \"{name}\" does not exist");
            Error::new(SqlState::INVALID_PARAMETER_VALUE, message)
        })
}

fn refused(message: String) -> Error {
    Error::new(SqlState::INSUFFICIENT_PRIVILEGE, message)
}
