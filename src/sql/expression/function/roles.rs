//! Converts between roles, their names and their oids.

use pyql_base::error::{Error, Result, SqlState};
use pyql_catalog::actor::Roles;
use pyql_catalog::privilege::Role;
use pyql_catalog::role::{PREDEFINED, predefined_named};
use pyql_types::id::UserId;
use pyql_types::name::quote;

use super::names::{DATABASE_OWNER_NAME, DATABASE_OWNER_ROLE};
use crate::context::Context;

/// The role that owns everything in most dumps of PostgreSQL. Unless an admin has created a user
/// with this name, it stands for the owner of the data cluster.
pub const USUAL_OWNER: &str = "postgres";

/// Finds a role other than PUBLIC by its name.
pub fn named(name: &str, context: &Context) -> Result<Role> {
    match context.catalog.user_named(name) {
        Some(user) => Ok(Role::User(user.id)),
        None if name == DATABASE_OWNER_NAME => Ok(Role::DatabaseOwner),
        None => predefined_named(name)
            .map(Role::User)
            .ok_or_else(|| unknown(name)),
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
        USUAL_OWNER => {
            // A stranger who has this name must not get the objects of a dump.
            let user = context.catalog.user_named(name).map(|user| user.id);
            let user = user.filter(|user| is_trusted(*user, context));
            Ok(Role::User(user.unwrap_or(context.actor.roles.owner)))
        }
        name => named(name, context),
    }
}

/// Like [`specified`], for a role that is to get an object or a privilege. Fails with 42501 if a
/// stranger has chosen the name, since the statement may come from a dump that means another role.
pub fn recipient(name: &str, context: &Context) -> Result<Role> {
    match specified(name, context)? {
        // A predefined role.
        role @ Role::User(id) if !context.catalog.users.contains_key(&id) => Ok(role),
        Role::User(id) if !is_trusted(id, context) => {
            let creator = context.catalog.describe_creator(id);
            let message =
                format!("permission denied to give objects or privileges away: {creator}");
            let database = quote(&context.database);
            let role = quote(name);
            Err(Error::new(SqlState::INSUFFICIENT_PRIVILEGE, message).hint(format!(
                "If you mean this role, first run GRANT CONNECT ON DATABASE {database} TO {role}."
            )))
        }
        role => Ok(role),
    }
}

fn is_trusted(role: UserId, context: &Context) -> bool {
    let Context { catalog, actor, .. } = context;
    let mut own = actor.user.iter();
    actor.is_system()
        || own.any(|user| catalog.trusts_name(user.id, role))
        || actor.roles.trusts_name(catalog, role)
}

/// The value of `session_user`, which `SET ROLE` does not change.
pub fn session_user(context: &Context) -> String {
    let name = context.variables.get("session_authorization");
    name.unwrap_or_else(|| context.actor.name.to_string())
}

/// Finds a role by its oid.
pub fn with_oid(oid: i64, roles: &Roles) -> Option<Role> {
    let users = roles.users.keys().map(|id| Role::User(*id));
    let mut all = users
        .chain(PREDEFINED.map(|predefined| Role::User(predefined.1)))
        .chain([Role::DatabaseOwner]);
    all.find(|role| i64::from(self::oid(*role)) == oid)
}

/// The oid of a role; 0 for PUBLIC.
pub fn oid(role: Role) -> u32 {
    match role {
        Role::Public | Role::Owner => 0,
        Role::DatabaseOwner => DATABASE_OWNER_ROLE,
        Role::User(id) => id.oid(),
    }
}

/// The error `undefined_object` (42704) for a role.
pub fn unknown(name: &str) -> Error {
    let message = format!("role \"{name}\" does not exist");
    Error::new(SqlState::UNDEFINED_OBJECT, message)
}
