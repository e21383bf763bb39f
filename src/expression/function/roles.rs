//! Converts between roles, their names and their oids.

use pyql_base::error::{Error, Result, SqlState};
use pyql_catalog::actor::Roles;
use pyql_catalog::privilege::Role;

use super::names::{DATABASE_OWNER_NAME, DATABASE_OWNER_ROLE};
use crate::context::Context;

/// The role that owns everything in most dumps of PostgreSQL. Unless a user has this name, it
/// stands for the owner of the data cluster.
const USUAL_OWNER: &str = "postgres";

/// Finds a role other than PUBLIC by its name.
pub fn named(name: &str, context: &Context) -> Result<Role> {
    match context.catalog.user_named(name) {
        Some(user) => Ok(Role::User(user.id)),
        None if name == DATABASE_OWNER_NAME => Ok(Role::DatabaseOwner),
        None => Err(unknown(name)),
    }
}

/// Finds the role that a statement names, which can be a keyword such as CURRENT_USER.
pub fn specified(name: &str, context: &Context) -> Result<Role> {
    match name {
        "current_user" | "current_role" => context
            .actor
            .role()
            .ok_or_else(|| unknown(&context.actor.name)),
        "session_user" => named(&session_user(context), context),
        USUAL_OWNER => Ok(named(name, context).unwrap_or(Role::User(context.actor.roles.owner))),
        name => named(name, context),
    }
}

pub fn session_user(context: &Context) -> String {
    let name = context.variables.get("session_authorization");
    name.unwrap_or_else(|| context.actor.name.to_string())
}

/// Finds a role by its oid.
pub fn with_oid(oid: i64, roles: &Roles) -> Option<Role> {
    let users = roles.users.keys().map(|it| Role::User(*it));
    let mut all = users.chain([Role::DatabaseOwner]);
    all.find(|it| i64::from(self::oid(*it)) == oid)
}

/// The oid of a role; 0 for PUBLIC.
pub fn oid(role: Role) -> u32 {
    match role {
        Role::Public | Role::Owner => 0,
        Role::DatabaseOwner => DATABASE_OWNER_ROLE,
        Role::User(id) => id.oid(),
    }
}

pub fn unknown(name: &str) -> Error {
    let message = format!("role \"{name}\" does not exist");
    Error::new(SqlState::UNDEFINED_OBJECT, message)
}
