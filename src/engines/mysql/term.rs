//! Shows a session's [term](pyql_db_server::term) in named locks.
//!
//! A server cannot list such locks, and only tells who holds the lock with a given name. So a session
//! holds one lock for each bit that is set in its term, with its own id in the name.

use pyql_db_server::connection::Result;
use pyql_db_server::term::MarkedSession;
use pyql_engine::StorageError;
use pyql_macros::boxed_async;
use pyql_types::id::Term;

use crate::errors::error_number;
use crate::session::{NO_SUCH_SESSION, Session};

/// The end of the name of the lock that a session takes last, so that its term is never read in part.
const COMPLETE: &str = "all";

/// The SQL for the name of a lock of the session whose id is the SQL expression `id`.
fn lock_name(id: &str, part: impl std::fmt::Display) -> String {
    format!("concat('pyql term ', {id}, ' {part}')")
}

#[boxed_async]
impl MarkedSession for Session {
    async fn mark(&mut self, term: Term) -> Result<()> {
        let take = |part: &str| format!("get_lock({}, 0)", lock_name("connection_id()", part));
        let bits = (0..u64::BITS).filter(|bit| term.0 >> bit & 1 == 1);
        let mut locks: Vec<_> = bits.map(|bit| take(&bit.to_string())).collect();
        locks.push(take(COMPLETE));
        // AND evaluates from the left, and stops at the first lock that is not granted.
        if self
            .value(&format!("SELECT {}", locks.join(" AND ")))
            .await?
            != Some(1)
        {
            return Err(StorageError::failed(
                "another program holds a lock whose name begins with \"pyql term\"",
            ));
        }
        Ok(())
    }

    async fn end_lower_terms(&mut self, term: Term) -> Result<Vec<Term>> {
        let holds = |part: &str| format!("(is_used_lock({}) <=> id)", lock_name("id", part));
        let bits: Vec<_> = (0..u64::BITS)
            .map(|bit| format!("({} << {bit})", holds(&bit.to_string())))
            .collect();
        // Any user can take such locks, so only the sessions of pyql's user count.
        let sql = format!(
            "SELECT id, {} FROM information_schema.processlist \
             WHERE db = database() AND user = (SELECT user FROM information_schema.processlist WHERE id = connection_id()) AND {}",
            bits.join(" | "),
            holds(COMPLETE)
        );
        let mut terms = Vec::new();
        for row in self.fetch(&sql).await? {
            let found = Term(row.parsed(1)?);
            if found < term {
                let id: u64 = row.parsed(0)?;
                match self.run(&format!("KILL {id}")).await {
                    Err(error) if error_number(&error) != Some(NO_SUCH_SESSION) => {
                        return Err(error);
                    }
                    _ => {}
                }
            }
            terms.push(found);
        }
        Ok(terms)
    }
}
