//! The settings with which sessions start, by ALTER DATABASE and ALTER ROLE.

use std::sync::Arc;
use std::time::Duration;

use pyql_base::error::{Error, Result, SqlState};
use pyql_macros::Msgpack;
use pyql_types::id::{ClusterId, UserId};
use serde::{Deserialize, Serialize};

use super::Catalog;

/// The scope of default settings: the sessions of a user in a data cluster. `None` stands for all.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize, Msgpack)]
pub struct DefaultScope {
    /// The data cluster of `ALTER DATABASE` or `IN DATABASE`.
    pub cluster: Option<ClusterId>,
    /// The user of `ALTER ROLE`.
    pub user: Option<UserId>,
}

/// The default settings of one scope: a row of `pg_db_role_setting`.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Msgpack)]
pub struct Defaults {
    /// The sessions that start with these settings.
    pub of: DefaultScope,
    /// Names and values, in the order in which they were first set.
    pub settings: Vec<(String, String)>,
}

/// What `ALTER DATABASE` or `ALTER ROLE` does to default settings.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Msgpack)]
pub enum DefaultChange {
    /// `SET name = value`.
    Set(String, String),
    /// `RESET name`.
    Reset(String),
    /// `RESET ALL`.
    ResetAll,
}

/// The maximum number of default settings for one combination of user and data cluster.
const SETTINGS_MAX: usize = 100;

/// The setting of a database that limits by how much a mirror may keep delaying writes. Sessions
/// cannot change it, and its stored value is a number of milliseconds.
pub const MAX_MIRROR_DELAY: &str = "pyql.max_mirror_delay";

impl Catalog {
    /// The value of [`MAX_MIRROR_DELAY`] in a data cluster; `None` without a limit.
    pub fn mirror_delay_max(&self, cluster: ClusterId) -> Option<Duration> {
        let settings = self.defaults_of(DefaultScope {
            cluster: Some(cluster),
            user: None,
        });
        let (_, millis) = settings.iter().find(|(name, _)| name == MAX_MIRROR_DELAY)?;
        let limit = Duration::from_millis(millis.parse().ok()?);
        (!limit.is_zero()).then_some(limit)
    }

    /// The names and values that are set for exactly this scope.
    pub fn defaults_of(&self, of: DefaultScope) -> &[(String, String)] {
        let found = self.defaults.iter().find(|defaults| defaults.of == of);
        found.map_or(&[], |defaults| &defaults.settings)
    }

    /// The settings for a session. Later ones override earlier ones.
    pub fn defaults_for(
        &self,
        cluster: ClusterId,
        user: UserId,
    ) -> impl Iterator<Item = &(String, String)> {
        let cluster = Some(cluster);
        let user = Some(user);
        let all = [(None, None), (cluster, None), (None, user), (cluster, user)];
        all.into_iter()
            .flat_map(|(cluster, user)| self.defaults_of(DefaultScope { cluster, user }))
    }

    /// Applies `SET` or `RESET` to a scope. Fails if the scope would have too many settings.
    pub fn change_defaults(&mut self, of: DefaultScope, change: &DefaultChange) -> Result<()> {
        let mut settings = self.defaults_of(of).to_vec();
        match change {
            DefaultChange::Set(name, value) => {
                match settings.iter_mut().find(|setting| setting.0 == *name) {
                    Some(known) => known.1.clone_from(value),
                    None => settings.push((name.clone(), value.clone())),
                }
            }
            DefaultChange::Reset(name) => settings.retain(|setting| setting.0 != *name),
            DefaultChange::ResetAll => settings.clear(),
        }
        if settings.len() > SETTINGS_MAX {
            let message = format!("a role or database has at most {SETTINGS_MAX} settings");
            return Err(Error::new(SqlState::CONFIGURATION_LIMIT_EXCEEDED, message));
        }
        let all = Arc::make_mut(&mut self.defaults);
        all.retain(|defaults| defaults.of != of);
        all.extend((!settings.is_empty()).then_some(Defaults { of, settings }));
        // Filled system relations, such as `pg_roles`, are kept while the users have the same
        // address.
        self.users = Arc::new((*self.users).clone());
        Ok(())
    }

    /// Removes the settings of users and data clusters that no longer exist.
    pub fn forget_defaults(&mut self) {
        let users = &self.users;
        let clusters = &self.clusters;
        Arc::make_mut(&mut self.defaults).retain(|defaults| {
            defaults.of.user.is_none_or(|id| users.contains_key(&id))
                && defaults
                    .of
                    .cluster
                    .is_none_or(|id| clusters.contains_key(&id))
        });
    }
}
