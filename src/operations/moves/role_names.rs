//! Maps the roles of pyql to the roles of a PostgreSQL source, which then get their privileges.

use pyql_catalog::EngineKind;
use pyql_catalog::role::is_predefined;
use pyql_catalog::source::Phase;
use pyql_types::id::UserId;

use crate::failure::{Failure, Result};
use crate::migration::Migration;

/// The maximum number of roles that have a name in a source.
const NAMES_MAX: usize = 2000;

impl Migration {
    /// Carries out `pyql.map_role`. The source refuses the entry unless it has the role, and can
    /// make the grants that have waited for it.
    pub(crate) async fn map_role(&self, role: UserId, name: String) -> Result<Vec<String>> {
        let source = self.site.source()?;
        let agent = self.agent()?;
        let catalog = self.site.cluster.log.node.catalog();
        let mut names = source.carried.role_names.clone();
        names.retain(|id, _| catalog.users.contains_key(id));
        let refusal = match source.role_name(role) {
            _ if agent.0.engine() != EngineKind::Postgres => "only a PostgreSQL source has roles",
            _ if source.phase != Phase::Serving => "roles can be mapped after the cutover",
            _ if self.site.schema()?.is_shared() => {
                "roles cannot be mapped while the database has tables that its source has not brought"
            }
            Some(known) if known == name => return Ok(Vec::new()),
            _ if is_predefined(role) => "a predefined role has the same name in the source",
            Some(_) => "the role is mapped already",
            None if names.values().any(|taken| *taken == name) => {
                "another role is mapped to that role of the source"
            }
            None if names.len() >= NAMES_MAX => "too many roles are mapped",
            None => {
                names.insert(role, name);
                let mapped = self.site.update(|source| source.carried.role_names = names);
                return mapped.await.and(Ok(Vec::new()));
            }
        };
        Err(Failure::refused(refusal))
    }
}
