//! The address of a database, and how its connections are protected.

use std::sync::Arc;

use pyql_base::error::Result;
use pyql_catalog::server_objects::Approvals;
use pyql_source::large_entries::LargeEntries;
use pyql_source::shard::Shard;
use pyql_types::id::Term;

use crate::address::{Address, FormerLocation};
use crate::source::layouts::KnownColumns;

/// The address of a database, with user and password.
#[derive(Clone)]
pub struct Config {
    pub(super) address: Address,
    /// The part of a source that connections work with.
    pub shard: Shard,
    /// The [term](pyql_db_server::term) with which each session claims the database, if any.
    pub term: Option<Term>,
    /// Whether a mirror gets the functions of the data cluster's owner. The server runs them with the
    /// privileges of this user, for checks, indexes and generated columns.
    pub trusts_functions: bool,
    /// What clients may run in the server.
    pub approvals: Arc<Approvals>,
    /// What all connections have read, and need not read again unless it changes.
    pub(super) large_entries: Arc<LargeEntries>,
    pub(super) columns: Arc<KnownColumns>,
}

impl Config {
    /// Parses `postgres://user:password@host:5432/name?parameters`. As in libpq, a service file, the
    /// variables `PG…` and files in the home directory stand in for what it lacks. Fails with 22023.
    pub fn parse(url: &str) -> Result<Config> {
        Ok(Config {
            address: Address::parse(url, &|name| std::env::var(name).ok())?,
            shard: Shard::FIRST,
            term: None,
            trusts_functions: false,
            approvals: Arc::default(),
            large_entries: Arc::default(),
            columns: Arc::default(),
        })
    }

    /// What 0.6.0 took a URL for; `None` unless both versions accept it.
    pub fn former_location(url: &str) -> Option<FormerLocation> {
        FormerLocation::of(url, &Config::parse(url).ok()?.address)
    }

    /// The role that logs in.
    pub fn user(&self) -> &str {
        &self.address.user
    }

    /// The name of the database.
    pub fn database(&self) -> &str {
        &self.address.database
    }

    /// The given password, or else the first that the password file has now for one of the hosts.
    pub fn password(&self) -> Option<Vec<u8>> {
        let mut hosts = self.address.hosts.iter();
        hosts.find_map(|host| self.address.password(host))
    }

    /// Whether only `PGPASSWORD` or `~/.pgpass` can supply a password, which the server may never ask for.
    pub fn is_password_implicit(&self) -> bool {
        self.address.is_password_implicit
    }

    /// Names the hosts and the database in a form that stays the same in all versions.
    pub fn stored_location(&self) -> String {
        format!("{} {}", self.address.stored_hosts, self.database())
    }
}
