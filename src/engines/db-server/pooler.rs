//! Detects a pooler that runs the statements of several connections in the same sessions of the
//! server. Locks, settings and prepared statements must stay with their connection.
//!
//! Two connections ask the server which session they have, which leaves nothing behind. Each asks
//! twice in a row. A pool that rotates its sessions then gives a connection two of them, and one
//! that prefers the session used last gives both connections the same.
//!
//! Not handled: a pooler that keeps a session for a connection until it runs short of them.

use std::collections::BTreeSet;
use std::time::Duration;

use pyql_base::error::{Error, SqlState};
use pyql_engine::StorageError;

/// The timeout for opening one connection, and for one question. A distant server needs longer for all.
pub const PROBE_MAX: Duration = Duration::from_secs(10);

/// The message if [`PROBE_MAX`] has passed.
pub const PROBE_TIMED_OUT: &str =
    "the database does not answer, or a pooler in front of it has no two sessions free";

/// The number of questions. Three suffice for an idle pool; the others are for one that chooses at
/// random or has other clients.
const QUESTIONS: usize = 24;

const SHARED: &str = "the database is behind a pooler that shares sessions between connections, \
    as in transaction mode, but pyql agent needs its own for locks, settings and prepared statements";

const REMEDY: &str = "Connect to the server itself, or let the pooler keep sessions: \
    pool_mode = session in PgBouncer, fast_forward = 1 for the user in ProxySQL.";

/// The server's sessions that have answered each of the two connections.
#[derive(Default)]
pub struct SessionsSeen([BTreeSet<String>; 2]);

/// The connection, 0 or 1, that asks each question.
pub fn turns() -> impl Iterator<Item = usize> {
    (0..QUESTIONS).map(|question| question / 2 % 2)
}

impl SessionsSeen {
    /// Records the answer to a connection from [`turns`].
    pub fn add(&mut self, connection: usize, session: String) {
        self.0[connection].insert(session);
    }

    /// Whether a connection has changed its session, or has had that of the other.
    pub(crate) fn are_shared(&self) -> bool {
        let [first, second] = &self.0;
        first.len() > 1 || second.len() > 1 || first == second
    }

    /// Fails with 0A000 if the sessions are shared.
    pub fn check_at_start(&self) -> Result<(), Error> {
        if self.are_shared() {
            return Err(Error::new(SqlState::FEATURE_NOT_SUPPORTED, SHARED).hint(REMEDY));
        }
        Ok(())
    }

    /// Like [`SessionsSeen::check_at_start`], with the remedy in the message.
    pub fn check(&self) -> Result<(), StorageError> {
        if self.are_shared() {
            return Err(StorageError::failed(format!("{SHARED}. {REMEDY}")));
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// `pool` chooses the session from the number of the question and the connection.
    fn is_found(pool: impl Fn(usize, usize) -> usize) -> bool {
        let mut seen = SessionsSeen::default();
        for (question, connection) in turns().enumerate() {
            seen.add(connection, pool(question, connection).to_string());
        }
        seen.are_shared()
    }

    #[test]
    fn shared_sessions_are_detected() {
        assert!(!is_found(|_, connection| connection));
        for size in 1..100 {
            assert!(is_found(|question, _| question % size), "{size} in turn");
        }
    }
}
