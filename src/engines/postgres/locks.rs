//! Finds the sessions of other programs that block the writer.

use pyql_engine::StorageError;

use super::session::Session;
use crate::errors::RowFields;

/// The sessions with locks on a replica's tables, the oldest transaction first. Their
/// statements are left out, since these may contain secrets.
const HOLDERS: &str = "
SELECT pg_catalog.format('process %s (user %s, %s) on %s', a.pid, a.usename, coalesce(a.state, 'state unknown'),
    string_agg(DISTINCT l.relation::regclass::text, ', '))
FROM pg_locks AS l
JOIN pg_stat_activity AS a ON a.pid = l.pid AND a.datname = current_database()
JOIN pg_trigger AS t ON t.tgrelid = l.relation AND t.tgname = '_pyql_guard'
WHERE l.granted AND a.pid <> pg_backend_pid()
GROUP BY a.pid, a.usename, a.state, a.xact_start ORDER BY a.xact_start LIMIT 3";

/// Describes the sessions that hold locks on the replica's tables. The session must have ended its
/// failed transaction.
pub(super) async fn holders(session: &mut Session) -> Result<Vec<String>, StorageError> {
    let rows = session.fetch(HOLDERS, Vec::new()).await?;
    rows.iter().map(|row| row.field(0)).collect()
}
