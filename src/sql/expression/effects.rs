//! What functions can do to their session: locks, notifications and settings.

use std::net::SocketAddr;
use std::sync::Arc;

use pyql_base::error::Result;
use pyql_catalog::authors::Authors;
use pyql_types::settings::Settings;

use super::monitor::{Interrupt, Monitor};

/// The session of a statement, as its functions see it from any thread.
pub trait Effects: Send + Sync {
    /// Takes a lock if it is free. Otherwise returns `false`, or with `waits` an error,
    /// after which the session waits for the lock and evaluates the statement again.
    fn lock(&self, lock: AdvisoryLock, waits: bool) -> Result<bool>;
    /// Returns whether the session had the lock.
    fn unlock(&self, lock: AdvisoryLock) -> Result<bool>;
    /// `pg_advisory_unlock_all`: releases the session-level advisory locks.
    fn unlock_all(&self) -> Result<()>;
    /// `pg_notify`: queues a notification until the transaction commits.
    fn notify(&self, channel: &str, payload: &str) -> Result<()>;
    /// The channels on which the session listens.
    fn channels(&self) -> Vec<String>;
    /// Changes a setting and returns its new value.
    fn set(&self, name: &str, value: Option<&str>, is_local: bool) -> Result<String>;
    /// The value of a setting, if the statement has changed any.
    fn setting(&self, name: &str) -> Option<String>;
    /// The settings for reading and printing values, if the statement has changed them.
    fn changed_formats(&self) -> Option<Arc<Settings>>;
    /// The number of the transaction. With `assigns`, it gets one if it has none.
    fn transaction_number(&self, assigns: bool) -> Option<i64>;
    /// `pg_export_snapshot`: returns the name under which the snapshot is exported after the statement.
    fn export_snapshot(&self) -> Result<String>;
    /// Cancels or terminates a session after the statement has ended. Returns whether one with
    /// this process id exists. Fails with 42501 if the user lacks the privilege.
    fn interrupt(&self, process: i32, how: Interrupt, authors: &Authors) -> Result<bool>;
    /// Access to other sessions, locks and sizes on disk.
    fn monitor(&self) -> &dyn Monitor;
    /// The address of the client, and the one to which it has connected. A REST request has
    /// neither.
    fn addresses(&self) -> (Option<SocketAddr>, Option<SocketAddr>);
    /// The text of the client's statement that is running.
    fn statement(&self) -> Option<Arc<str>>;
    /// Fills a buffer with bytes that are suitable for keys.
    fn random_bytes(&self, bytes: &mut [u8]);
    /// The number of effects that the statement has had so far.
    fn mark(&self) -> usize;
    /// Rewinds to a mark before work is repeated, so that its effects do not count twice.
    fn rewind(&self, mark: usize);
}

/// The key and mode of `pg_advisory_lock` or a related function.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct AdvisoryLock {
    /// The number that the application has chosen.
    pub key: i64,
    /// Whether the key was given as two numbers. Such keys differ from all others.
    pub is_pair: bool,
    /// Whether the lock is shared rather than exclusive.
    pub is_shared: bool,
    /// Whether the lock is released at the end of the transaction instead of the session.
    pub is_of_transaction: bool,
}

impl AdvisoryLock {
    /// PostgreSQL's name of the lock's mode.
    pub fn mode_name(self) -> &'static str {
        if self.is_shared {
            "ShareLock"
        } else {
            "ExclusiveLock"
        }
    }
}
