//! Notifications and advisory locks as the log carries them from one leader to the next.

use std::sync::Arc;

use pyql_macros::Msgpack;
use serde::{Deserialize, Serialize};

use super::id::Index;

/// The memory of a notification besides its texts.
const OVERHEAD_BYTES: usize = 128;

/// What a transaction tells other sessions.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Msgpack)]
pub enum Signal {
    /// The complete set of a session's session-level advisory locks, replacing the earlier one.
    Locks {
        /// The session that holds the locks.
        session: u64,
        /// The session's `pg_backend_pid()`.
        process: i32,
        /// The locks; empty if the session has released all.
        held: Vec<HeldLock>,
    },
    /// The notifications of the transaction; none if they are too large for the log.
    Notify(Turn, Vec<Arc<Notification>>),
}

/// An advisory lock, and how often it was taken.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, Msgpack)]
pub struct HeldLock {
    /// The number that the application has chosen.
    pub key: i64,
    /// Whether the key was given as two `int4` values.
    pub is_pair: bool,
    /// Whether the lock is shared rather than exclusive.
    pub is_shared: bool,
    /// The number of unlock calls that release the lock.
    pub count: u64,
}

/// The position of a transaction in the order of notifications: its leader's fencing index, and a
/// number that grows under that leader.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, Msgpack,
)]
pub struct Turn(pub Index, pub u64);

/// A message of `NOTIFY` or `pg_notify`.
#[derive(Debug, PartialEq, Eq, Hash, Serialize, Deserialize, Msgpack)]
pub struct Notification {
    /// The process id of the session that sent it.
    pub process: i32,
    /// The name that receivers pass to `LISTEN`.
    pub channel: String,
    /// The message; empty if none was given.
    pub payload: String,
}

impl Signal {
    /// The approximate size in bytes.
    pub fn bytes(&self) -> usize {
        match self {
            Signal::Locks { held, .. } => held.len() * OVERHEAD_BYTES,
            Signal::Notify(_, all) => Notification::bytes_of(all),
        }
    }
}

impl Notification {
    /// The approximate memory usage in bytes.
    pub fn bytes(&self) -> usize {
        OVERHEAD_BYTES + self.channel.len() + self.payload.len()
    }

    /// The total size of notifications, in bytes.
    pub fn bytes_of(all: &[Arc<Notification>]) -> usize {
        all.iter().map(|signal| signal.bytes()).sum()
    }
}
