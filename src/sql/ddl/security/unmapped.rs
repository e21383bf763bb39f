//! Warns of privileges that do not reach a PostgreSQL source, because it lacks their roles.

use std::collections::BTreeSet;

use pyql_base::error::{SqlState, StatementNotice};
use pyql_catalog::change::SchemaChange;
use pyql_catalog::object_privileges::{ObjectPrivileges, PrivilegeChange};
use pyql_catalog::privilege::Role;
use pyql_expression::function::string::quote_literal;

use crate::planner::DdlPlanner;

fn roles_of(privileges: &ObjectPrivileges) -> BTreeSet<Role> {
    privileges.holders().chain(privileges.owner).collect()
}

impl DdlPlanner<'_> {
    pub(crate) fn warn_of_unmapped_roles(&mut self) {
        let before = self.binding.schema;
        let mut unmapped = BTreeSet::new();
        for change in self.changes.iter().filter(|change| !change.is_temporary()) {
            let (source, roles) = match change {
                SchemaChange::Privileges(PrivilegeChange::Put(oid, new)) => {
                    let adopter = self.schema.adopter(*oid);
                    // An object's grants also wait for its owner.
                    let mut roles = &roles_of(new) - &roles_of(before.privileges_of(*oid));
                    roles.extend(new.owner);
                    (adopter.and_then(|id| before.source_in(id)), roles)
                }
                SchemaChange::Privileges(PrivilegeChange::Defaults(_, Some(new))) => (
                    before.source.as_ref(),
                    new.grants.roles().chain(new.owner).collect(),
                ),
                _ => continue,
            };
            // Other engines have no roles that pyql knows.
            let Some(source) = source.filter(|source| !source.carried.role_names.is_empty()) else {
                continue;
            };
            unmapped.extend(roles.into_iter().filter_map(|role| match role {
                Role::User(id) => source.role_name(id).is_none().then_some(id),
                Role::Public | Role::Owner | Role::DatabaseOwner => None,
            }));
        }
        let users = &self.binding.context.catalog.users;
        for user in unmapped.iter().filter_map(|id| users.get(id)) {
            let message = format!(
                "role \"{}\" is not mapped to a role of the source, so its grants, policies and ownerships stay in pyql until an admin runs CALL pyql.map_role({})",
                user.name,
                quote_literal(&user.name)
            );
            self.notices
                .push(StatementNotice::Warning(SqlState::WARNING, message));
        }
    }
}
