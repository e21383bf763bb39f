//! The roles that a server has for those of its data cluster.

use std::collections::BTreeMap;

use pyql_catalog::privilege::Role;
use pyql_catalog::role::PREDEFINED;
use pyql_catalog::schema::Schema;
use pyql_catalog::source::Source;
use pyql_db_server::connection::Result;
use pyql_types::id::UserId;
use pyql_types::name::quote;

use crate::source::connection::SourceConnection;

/// What a server says about its roles.
#[derive(Clone, Default)]
pub(crate) struct ServerRoles {
    /// The major version of the server.
    pub(super) version: i32,
    /// The name of the agent's role.
    own: String,
    /// Whether the agent's role is a superuser.
    pub(crate) is_superuser: bool,
    /// Whether the agent's role sees all rows of a table that forces row security.
    pub(crate) bypasses_row_security: bool,
    /// Each role, with whether the agent's role has its privileges.
    pub(super) held: BTreeMap<String, bool>,
    /// In a mirror, the names that its sources have had for the roles of the data cluster. A mirror
    /// without any gets no owners and no grants.
    pub(crate) of_mirror: Option<BTreeMap<UserId, String>>,
}

impl ServerRoles {
    pub(crate) async fn read(connection: &mut SourceConnection) -> Result<ServerRoles> {
        let sql = "SELECT rolname, pg_has_role(oid, 'USAGE'), rolname = current_user, rolsuper, rolbypassrls \
            FROM pg_catalog.pg_roles";
        let mut roles = ServerRoles {
            version: connection.session.version(),
            ..ServerRoles::default()
        };
        for [name, is_held, is_own, is_superuser, bypasses] in connection.texts(sql).await? {
            if is_own == "t" {
                roles.own.clone_from(&name);
                roles.is_superuser = is_superuser == "t";
                roles.bypasses_row_security = roles.is_superuser || bypasses == "t";
            }
            roles.held.insert(name, is_held == "t");
        }
        Ok(roles)
    }
}

/// Finds the server's roles by the names that a schema has for them.
#[derive(Clone, Copy)]
pub(super) struct RoleMap<'a> {
    source: Option<&'a Source>,
    pub(super) server: &'a ServerRoles,
}

impl<'a> RoleMap<'a> {
    /// The map of the source that has the object with this oid, or else of the first source.
    pub(super) fn of(oid: u32, schema: &'a Schema, server: &'a ServerRoles) -> RoleMap<'a> {
        let adopter = schema.adopter(oid).and_then(|id| schema.source_in(id));
        RoleMap {
            source: adopter.or(schema.source.as_ref()).map(|source| &**source),
            server,
        }
    }

    /// The role as statements name it; `None` if the server has no such role. The owner of an
    /// object has no fixed name.
    pub(super) fn name(self, role: Role) -> Option<String> {
        match role {
            Role::Public => Some("PUBLIC".to_owned()),
            _ => Some(quote(self.find(role)?.0)),
        }
    }

    /// The name of an object's owner. The agent's role owns the objects of the data cluster's owner.
    pub(super) fn owner(self, owner: Option<Role>) -> Option<String> {
        if let Some(names) = &self.server.of_mirror
            && (names.is_empty()
                || owner.is_some_and(|role| role != Role::DatabaseOwner && !self.is_held(role)))
        {
            return None;
        }
        let named = owner.and_then(|role| self.name(role));
        // PostgreSQL 13 has no `pg_database_owner`.
        let is_agents = matches!(owner, None | Some(Role::DatabaseOwner));
        named.or_else(|| is_agents.then(|| quote(&self.server.own)))
    }

    /// Whether the agent's role can do all that a role can.
    pub(super) fn is_held(self, role: Role) -> bool {
        self.find(role).is_some_and(|(_, is_held)| is_held)
    }

    fn find(self, role: Role) -> Option<(&'a str, bool)> {
        let name = match role {
            Role::User(id) => match &self.server.of_mirror {
                Some(names) => {
                    let predefined = PREDEFINED
                        .iter()
                        .find(|own| own.1 == id && !names.is_empty());
                    let mapped = names.get(&id).map(String::as_str);
                    mapped.or(predefined.map(|own| own.0))?
                }
                None => self.source?.role_name(id)?,
            },
            Role::DatabaseOwner => "pg_database_owner",
            Role::Public | Role::Owner => return None,
        };
        Some((name, *self.server.held.get(name)?))
    }
}
