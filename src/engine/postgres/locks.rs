//! Names the sessions of other programs that are in the way of the writer.

use super::session::Session;
use crate::engine::sqlite::StorageError;

/// The sessions with locks on a replica's tables, the oldest transaction first. Their
/// statements are left out, since these may contain secrets.
const HOLDERS: &str = "
SELECT format('process %s (user %s, %s) on %s', a.pid, a.usename, coalesce(a.state, 'state unknown'),
    string_agg(DISTINCT l.relation::regclass::text, ', '))
FROM pg_locks AS l
JOIN pg_stat_activity AS a ON a.pid = l.pid AND a.datname = current_database()
JOIN pg_trigger AS t ON t.tgrelid = l.relation AND t.tgname = '_pyql_edit'
WHERE l.granted AND a.pid <> pg_backend_pid()
GROUP BY a.pid, a.usename, a.state, a.xact_start ORDER BY a.xact_start LIMIT 3";

/// Adds the holders of locks to an error that a lock has caused. The session must have
/// ended its failed transaction.
pub(super) async fn name_holders(session: &mut Session, error: &mut StorageError) {
    if let StorageError::Locked { message, .. } = error
        && let Ok(rows) = session.fetch(HOLDERS, Vec::new()).await
        && !rows.is_empty()
    {
        let holders: Vec<&str> = rows.iter().filter_map(|row| row.try_get(0).ok()).collect();
        *message = format!("other sessions hold locks: {}", holders.join("; "));
    }
}
