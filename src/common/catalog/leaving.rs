//! What stays behind in pyql when an external replica is released.

use std::collections::BTreeSet;

use pyql_types::id::{ClusterId, UserId};

use super::privilege::Role;
use super::role::is_predefined;
use super::schema::Schema;
use super::source::Source;
use super::{Catalog, Cluster, User, UserKind};

/// What a release says in place of [`Catalog::only_in_pyql`] if it has no log to look at.
pub const NOT_CARRIED: &str = "roles, passwords and settings that you have changed through pyql are not carried, and grants reach only a PostgreSQL source";

impl Schema {
    /// The first source that has not been released.
    pub fn first_source(&self) -> Option<&Source> {
        let mut sources = self.sources().map(|source| &**source);
        sources.find(|source| self.is_source(source.database))
    }
}

impl Catalog {
    /// Names the roles, passwords, settings and privileges that a released database does not get.
    /// pyql never changes the roles of a server. Every way of leaving reports these.
    ///
    /// `source` is set if the database is a source, which has what was imported from it.
    /// `has_password` tells whether the database is known to have a user's password.
    pub fn only_in_pyql(
        &self,
        cluster: ClusterId,
        schema: &Schema,
        source: Option<&Source>,
        has_password: impl Fn(&User) -> bool,
    ) -> Vec<String> {
        let Some(entry) = self.cluster(cluster) else {
            return Vec::new();
        };
        let mut notes = Vec::new();
        for user in self.roles_of(entry, schema) {
            let name = &user.name;
            let is_imported = source.is_some_and(|source| {
                source.carried.roles.contains_key(&user.id) || source.role_name(user.id).is_some()
            });
            let has_own_password = user.verifier.is_some() && !has_password(user);
            if !is_imported && user.id != entry.owner {
                let password = if has_own_password {
                    ", with its password"
                } else {
                    ""
                };
                let mut named = schema.named_roles();
                let privileges = if named.any(|role| role == Role::User(user.id)) {
                    ", and repeat its grants, policies and ownerships there"
                } else {
                    ""
                };
                notes.push(format!(
                    "role {name} exists only in pyql{password}: create it in the database{privileges}"
                ));
            } else if has_own_password {
                notes.push(format!(
                    "the password that role {name} has in pyql is not carried: the database keeps its own password"
                ));
            }
        }
        notes.extend(self.settings_left_out(cluster, source));

        let mut privileges = schema.privileges.values();
        let has_grants = privileges.any(|privileges| {
            privileges.owner.is_some()
                || privileges.grants.is_some()
                || !privileges.columns.is_empty()
        });
        let general = match source.map(|source| &source.carried) {
            None if has_grants => {
                "roles, owners and grants are left out: pg_dump --schema-only shows them"
            }
            Some(carried) if carried.role_names.is_empty() && has_grants => {
                "owners, grants and settings that you have changed through pyql are not carried: repeat these changes in the database"
            }
            Some(carried) if carried.role_names.len() > 1 || !carried.settings.is_empty() => {
                "role memberships, privileges on the database itself and settings that you have changed through pyql are not carried: repeat these changes in the database"
            }
            _ => return notes,
        };
        notes.push(general.to_owned());
        notes
    }

    /// The roles that have to do with a data cluster, sorted by name. Admins belong to pyql itself.
    fn roles_of(&self, cluster: &Cluster, schema: &Schema) -> Vec<&User> {
        let named = schema.named_roles().filter_map(|role| match role {
            Role::User(id) => Some(id),
            Role::Public | Role::Owner | Role::DatabaseOwner => None,
        });
        let mut related: BTreeSet<UserId> = named.chain([cluster.owner]).collect();
        related.extend(&cluster.access);
        related.extend(&cluster.guests);
        related.extend(cluster.granted.keys());
        for source in schema.sources() {
            related.extend(source.carried.roles.keys());
        }
        let is_related = |user: &User| {
            let options = &user.options;
            self.clusters.len() == 1
                || related.contains(&user.id)
                || options.creator.is_some_and(|id| related.contains(&id))
                || options.member_of.keys().any(|id| related.contains(id))
        };
        let users = self.users.values().map(|user| &**user);
        let mut roles: Vec<&User> = users
            .filter(|user| user.kind == UserKind::User && !is_predefined(user.id))
            .filter(|user| is_related(user))
            .collect();
        roles.sort_by(|one, other| one.name.cmp(&other.name));
        roles
    }

    fn settings_left_out(&self, cluster: ClusterId, source: Option<&Source>) -> Vec<String> {
        let imported = source.map_or(&[][..], |source| &source.carried.settings[..]);
        let mut notes = Vec::new();
        for defaults in self.defaults.iter() {
            if defaults.of.cluster != Some(cluster) {
                continue;
            }
            let user = defaults.of.user.and_then(|id| self.users.get(&id));
            let of = user.map_or("the database".to_owned(), |user| {
                format!("role {}", user.name)
            });
            for (name, _) in defaults.settings.iter() {
                let is_imported = imported
                    .iter()
                    .any(|setting| setting.0 == defaults.of.user && setting.1 == *name);
                if !is_imported {
                    notes.push(format!(
                        "setting {name} of {of} is left out: set it in the database, as pg_db_role_setting shows it"
                    ));
                }
            }
        }
        notes
    }
}
