//! Shows a session's [term](pyql_db_server::term) as the second key of a shared advisory lock.

use pyql_db_server::connection::Result;
use pyql_db_server::term::MarkedSession;
use pyql_engine::StorageError;
use pyql_macros::boxed_async;
use pyql_types::id::Term;

use crate::errors::RowFields;
use crate::session::Session;

/// The first key of the lock.
const LOCK_CLASS: i32 = i32::from_be_bytes(*b"pyqt");

#[boxed_async]
impl MarkedSession for Session {
    async fn mark(&mut self, term: Term) -> Result<()> {
        let too_high = |_| StorageError::failed(format!("term {term} does not fit into a lock"));
        let key = i32::try_from(term.0).map_err(too_high)?;
        self.run(&format!(
            "SELECT pg_advisory_lock_shared({LOCK_CLASS}, {key})"
        ))
        .await
    }

    async fn end_lower_terms(&mut self, term: Term) -> Result<Vec<Term>> {
        // Any user can take such a lock, so only the sessions of pyql's user count.
        let sql = format!(
            "WITH marks AS MATERIALIZED (SELECT pid, objid::int8 AS term FROM pg_locks JOIN pg_stat_activity USING (pid) \
             WHERE locktype = 'advisory' AND classid = {LOCK_CLASS} AND objsubid = 2 \
             AND datname = current_database() AND usename = session_user) \
             SELECT term, CASE WHEN term < {term} THEN pg_terminate_backend(pid) END FROM marks"
        );
        let rows = self.fetch(&sql, Vec::new()).await?;
        rows.iter()
            .map(|row| Ok(Term(row.field::<i64>(0)?.cast_unsigned())))
            .collect()
    }
}
