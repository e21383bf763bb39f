//! Fences off the sessions of deposed leaders in the server itself.
//!
//! Among several proxies, each leader opens its own sessions, and an earlier leader may be frozen in
//! the middle of a transaction. So each session carries its leader's term as a fencing token
//! (Kleppmann, "Designing Data-Intensive Applications", 2017, chapter 8), in a lock that other
//! sessions can see. A session sets its mark before it looks at the other marks. Of two sessions, at
//! least one thus sees the other: the higher term ends the lower, and the lower gives up.
//!
//! The marks end with their sessions, so the [writer](crate::writer) also stores the term with the
//! position.

use std::time::Duration;

use pyql_base::runtime::Runtime;
use pyql_engine::StorageError;
use pyql_macros::boxed_async;
use pyql_types::id::Term;

use crate::connection::Result;

/// The timeout for the sessions of earlier leaders to end. A server first rolls their work back.
const END_MAX: Duration = Duration::from_secs(10);

/// The interval at which a new session looks whether those sessions have ended.
const END_POLL: Duration = Duration::from_millis(10);

/// A new session that can carry a term.
#[boxed_async]
pub trait MarkedSession: Send {
    /// Shows the term to other sessions, until this session ends.
    async fn mark(&mut self, term: Term) -> Result<()>;

    /// Tells the server to end the sessions with a lower term. Returns the terms of all marked sessions
    /// of this user in this database, also of those that are still ending.
    async fn end_lower_terms(&mut self, term: Term) -> Result<Vec<Term>>;
}

/// Marks a session, and waits until no session of an earlier leader is left. Fails if a later leader
/// has a session.
#[boxed_async]
pub async fn claim(session: &mut dyn MarkedSession, term: Term, runtime: &Runtime) -> Result<()> {
    session.mark(term).await?;
    let deadline = runtime.now() + END_MAX;
    loop {
        let found = session.end_lower_terms(term).await?;
        if found.iter().any(|other| *other > term) {
            return Err(deposed());
        }
        if found.iter().all(|other| *other == term) {
            return Ok(());
        }
        if runtime.now() >= deadline {
            let message = "the server is still ending the sessions of the previous leader";
            return Err(StorageError::failed(message));
        }
        runtime.sleep(END_POLL).await;
    }
}

pub(crate) fn deposed() -> StorageError {
    StorageError::failed("a later leader has taken over the database")
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Sees a session of term 1 for some more looks, as if its DDL were still running.
    struct BesideSlowSession {
        looks_left: usize,
    }

    #[boxed_async]
    impl MarkedSession for BesideSlowSession {
        async fn mark(&mut self, _term: Term) -> Result<()> {
            Ok(())
        }

        async fn end_lower_terms(&mut self, term: Term) -> Result<Vec<Term>> {
            let mut found = vec![term];
            if self.looks_left > 0 {
                self.looks_left -= 1;
                found.push(Term(1));
            }
            Ok(found)
        }
    }

    #[tokio::test]
    async fn claim_waits_until_earlier_sessions_have_ended() {
        let mut session = BesideSlowSession { looks_left: 3 };
        let runtime = Runtime::real();
        claim(&mut session, Term(2), &runtime).await.unwrap();
        assert_eq!(session.looks_left, 0);
    }
}
