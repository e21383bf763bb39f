//! ALTER DATABASE and ALTER ROLE with SET or RESET.

use pyql_base::error::{Error, Result};
use pyql_catalog::defaults::{DefaultChange, DefaultScope, MAX_MIRROR_DELAY};
use pyql_manager::resolve_name;
use pyql_parser::admin::NewDefault;
use pyql_raft::command::{CatalogCommand, Condition};

use super::Administration;
use crate::settings::definitions::find;
use crate::settings::variables::{
    AUTHORIZATION, LOG_STATEMENT, ROLE, SLOW_STATEMENT, SessionVariables, only_for_database,
};

/// The settings that belong to one transaction, or depend on the privileges of the user.
const WITHOUT_DEFAULT: [&str; 8] = [
    ROLE,
    AUTHORIZATION,
    SLOW_STATEMENT,
    "pyql.request_id",
    "temp_file_limit",
    "transaction_deferrable",
    "transaction_isolation",
    "transaction_read_only",
];

/// Checks a default that does not come from a statement, and returns the change that sets it.
pub fn checked_default(name: &str, value: &str) -> Result<DefaultChange> {
    let name = usual_name(name);
    refuse_without_default(&name)?;
    let value = SessionVariables::default().default_value(&name, value)?;
    Ok(DefaultChange::Set(name, value))
}

/// Checks a default that comes from a source, and returns the usual spelling of its name. Fails for the
/// settings that need a privilege, and for pyql's own settings.
pub fn carried_default(name: &str, value: &str) -> Result<String> {
    let name = usual_name(name);
    if name.starts_with("pyql.")
        || [LOG_STATEMENT, "session_replication_role"].contains(&name.as_str())
    {
        return Err(Error::unsupported(format!("importing the setting {name}")));
    }
    checked_default(&name, value).map(|_| name)
}

fn usual_name(name: &str) -> String {
    find(name).map_or(name.to_ascii_lowercase(), |definition| {
        definition.name.to_owned()
    })
}

fn refuse_without_default(name: &str) -> Result<()> {
    if WITHOUT_DEFAULT.contains(&name) {
        Err(Error::unsupported(format!(
            "a default for the setting {name}"
        )))
    } else {
        Ok(())
    }
}

impl Administration<'_> {
    /// Returns the scope of a default: a database, a role, or both. Fails with 42501 unless the
    /// user may change its defaults.
    pub(super) fn sessions_named(
        &self,
        database: Option<&str>,
        role: Option<&str>,
    ) -> Result<DefaultScope> {
        let catalog = self.env.services.catalog();
        let role = role.filter(|name| *name != "all");
        let user = role.map(|name| self.role(name)).transpose()?;
        match (user, database) {
            (Some(user), _) => self.need_manager_unless(user)?,
            (None, None) => self.need_admin()?,
            (None, Some(_)) => {}
        }
        let cluster = database.map(|name| match user {
            Some(_) => resolve_name(&catalog, name, self.env.identity.user()),
            None => self.existing(&catalog, name).map(|cluster| cluster.id),
        });
        let cluster = cluster.transpose()?;
        if cluster.is_some_and(|id| catalog.cluster(id).is_none()) {
            return Err(Error::unsupported(
                "a setting for the system's own database",
            ));
        }
        Ok(DefaultScope { cluster, user })
    }

    /// Changes the default of a setting for some sessions. Without a name, it resets all settings.
    pub(super) async fn change_default(
        &mut self,
        of: DefaultScope,
        name: Option<&str>,
        value: &NewDefault,
    ) -> Result<()> {
        let change = match (name.map(usual_name), value) {
            (None, _) => DefaultChange::ResetAll,
            (Some(name), NewDefault::Reset) => DefaultChange::Reset(name),
            (Some(name), value) => {
                refuse_without_default(&name)?;
                let catalog = self.env.services.catalog();
                self.env.identity.check_setting(&catalog, &name, None)?;
                let value = match value {
                    NewDefault::Values(values) => SessionVariables::joined(&name, values)?,
                    _ => self.env.settings.variables().get(&name)?,
                };
                if name == MAX_MIRROR_DELAY && (of.cluster.is_none() || of.user.is_some()) {
                    return Err(only_for_database());
                }
                let value = self.env.settings.variables().default_value(&name, &value)?;
                DefaultChange::Set(name, value)
            }
        };
        let concerns_log = match &change {
            DefaultChange::Set(name, _) | DefaultChange::Reset(name) => name == LOG_STATEMENT,
            DefaultChange::ResetAll => {
                let catalog = self.env.catalog();
                let mut defaults = catalog.defaults_of(of).iter();
                defaults.any(|(name, _)| name == LOG_STATEMENT)
            }
        };
        if concerns_log {
            self.need_admin()?;
        }
        // An admin may turn the log on before the change is applied.
        let keeps_log = change == DefaultChange::ResetAll && self.need_admin().is_err();
        let condition = keeps_log.then(|| Condition::NoDefault(of, LOG_STATEMENT.to_owned()));
        self.change_roles_if(CatalogCommand::Defaults(of, change), condition)
            .await
    }
}
