//! The attributes and memberships of roles, and their privileges on data clusters.

use std::collections::{BTreeMap, BTreeSet};

use pyql_macros::Msgpack;
use pyql_types::id::{ClusterId, UserId};
use serde::{Deserialize, Serialize};

use super::privilege::Privileges;

pub(crate) const READ_ALL: UserId = predefined(6181);
pub(crate) const WRITE_ALL: UserId = predefined(6182);
pub(crate) const MAINTAIN: UserId = predefined(6337);
pub(crate) const MONITOR: UserId = predefined(3373);
/// The roles of which `pg_monitor` is a member.
pub(crate) const OF_MONITOR: [UserId; 3] = [predefined(3374), READ_STATISTICS, predefined(3377)];
/// Its members see the sessions and statements of other users in the current data cluster.
pub const READ_STATISTICS: UserId = predefined(3375);
/// Its members may interrupt the sessions of other users than admins in the current data cluster.
pub const SIGNAL_BACKEND: UserId = predefined(4200);

/// The names and ids of the predefined roles. Each can always get privileges on objects, and
/// enters the catalog when it gets its first member.
pub const PREDEFINED: [(&str, UserId); 8] = [
    ("pg_maintain", MAINTAIN),
    ("pg_monitor", MONITOR),
    ("pg_read_all_data", READ_ALL),
    ("pg_read_all_settings", OF_MONITOR[0]),
    ("pg_read_all_stats", READ_STATISTICS),
    ("pg_signal_backend", SIGNAL_BACKEND),
    ("pg_stat_scan_tables", OF_MONITOR[2]),
    ("pg_write_all_data", WRITE_ALL),
];

const fn predefined(number: u128) -> UserId {
    UserId(uuid::Uuid::from_u128(number))
}

/// The id of the predefined role with this name.
pub fn predefined_named(name: &str) -> Option<UserId> {
    PREDEFINED
        .iter()
        .find(|entry| entry.0 == name)
        .map(|entry| entry.1)
}

/// Whether a role is predefined.
pub fn is_predefined(id: UserId) -> bool {
    PREDEFINED.iter().any(|entry| entry.1 == id)
}

/// The attributes and memberships of a role. By default it can log in and is a member of nothing.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, Msgpack)]
#[serde(default)]
pub struct RoleOptions {
    /// `NOLOGIN`: the role cannot start a session.
    pub no_login: bool,
    /// Whether the role has the privileges of its roles only after SET ROLE (NOINHERIT).
    pub no_inherit: bool,
    /// `BYPASSRLS`: row security policies do not apply to the role.
    pub bypasses_row_security: bool,
    /// `NOCREATEDB`: the role cannot create data clusters.
    pub no_createdb: bool,
    /// CREATEROLE: whether the role may create roles, and manage those that it has created.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub creates_roles: bool,
    /// The role that has created this one, unless that was an admin.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub creator: Option<UserId>,
    /// The role whose quotas this role shares since its creator was dropped.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub charged_to: Option<UserId>,
    /// When the password expires, in microseconds since 2000-01-01 UTC.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub valid_until: Option<i64>,
    /// The maximum number of sessions of PostgreSQL clients.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub connection_limit: Option<u32>,
    /// The roles of which this one is a member, each with whether it has ADMIN OPTION.
    pub member_of: BTreeMap<UserId, bool>,
}

/// The attributes that CREATE ROLE or ALTER ROLE specifies.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize, Msgpack)]
#[serde(default)]
pub struct Attributes {
    /// `LOGIN` or `NOLOGIN`. Here and below, `None` leaves the attribute unchanged.
    pub login: Option<bool>,
    /// `INHERIT` or `NOINHERIT`.
    pub inherit: Option<bool>,
    /// `BYPASSRLS` or `NOBYPASSRLS`.
    pub bypass_row_security: Option<bool>,
    /// `CREATEDB` or `NOCREATEDB`.
    pub createdb: Option<bool>,
    /// `CREATEROLE` or `NOCREATEROLE`.
    pub createrole: Option<bool>,
    /// `VALID UNTIL`, in microseconds since 2000-01-01 UTC.
    pub valid_until: Option<i64>,
    /// -1 stands for no limit.
    pub connection_limit: Option<i32>,
}

/// A GRANT or REVOKE that the catalog records, as opposed to the schema of a data cluster.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Msgpack)]
pub struct RoleChange {
    /// What is granted or revoked.
    pub granted: Granted,
    /// The roles after `TO` or `FROM`.
    pub grantees: Vec<UserId>,
    /// True for `REVOKE`, false for `GRANT`.
    pub is_revoke: bool,
}

/// What a [`RoleChange`] grants or revokes.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Msgpack)]
pub enum Granted {
    /// Roles, and whether ADMIN OPTION was specified.
    Roles(Vec<UserId>, bool),
    /// Privileges on a data cluster. Revoking CONNECT also ends the sharing of the data cluster.
    OnCluster(ClusterId, Privileges),
}

/// How a list of users changes the sharing of a data cluster.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize, Msgpack)]
pub enum Sharing {
    /// Shares the data cluster with these users too.
    Grant,
    /// Stops sharing the data cluster with these users.
    Revoke,
    /// Shares it with exactly these users, whoever shares it now.
    Replace,
}

impl Sharing {
    /// Returns who shares a data cluster after the change. The result never lists the `owner`.
    pub fn apply(self, before: &[UserId], users: &[UserId], owner: UserId) -> Vec<UserId> {
        let mut named: BTreeSet<_> = users.iter().collect();
        let mut after = Vec::new();
        if self != Sharing::Replace {
            after.extend(before.iter().filter(|role| !named.contains(role)));
        }
        if self != Sharing::Revoke {
            after.extend(
                users
                    .iter()
                    .filter(|user| named.remove(user) && **user != owner),
            );
        }
        after
    }
}

impl RoleOptions {
    /// Whether no attribute or membership differs from the default.
    pub fn is_default(&self) -> bool {
        *self == RoleOptions::default()
    }

    /// Overwrites the options that `attributes` specifies.
    pub fn with(mut self, attributes: Attributes) -> RoleOptions {
        self.no_login = attributes.login.map_or(self.no_login, |login| !login);
        self.no_inherit = attributes
            .inherit
            .map_or(self.no_inherit, |inherit| !inherit);
        self.no_createdb = attributes.createdb.map_or(self.no_createdb, |may| !may);
        let bypasses = attributes.bypass_row_security;
        self.bypasses_row_security = bypasses.unwrap_or(self.bypasses_row_security);
        self.creates_roles = attributes.createrole.unwrap_or(self.creates_roles);
        self.valid_until = attributes.valid_until.or(self.valid_until);
        if let Some(limit) = attributes.connection_limit {
            self.connection_limit = limit.try_into().ok();
        }
        self
    }

    /// Whether the password has expired at a time in microseconds since 2000-01-01 UTC.
    pub fn has_expired(&self, now: i64) -> bool {
        self.valid_until.is_some_and(|end| end < now)
    }
}

impl Attributes {
    /// Whether no attribute is specified.
    pub fn is_empty(&self) -> bool {
        *self == Attributes::default()
    }
}
