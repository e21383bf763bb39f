//! Works around a fault in MariaDB's cache of open tables, seen in 10.11.19.
//!
//! A session that opens a table parses its triggers. If KILL or a timeout interrupts that, the
//! server caches the table with a syntax error, and reports this to every later writer. Any reader
//! can cause it, pyql's own too.
//!
//! FLUSH TABLES would help, but needs a global privilege. ENABLE KEYS, which changes nothing in
//! InnoDB, also closes the table.

use pyql_db_server::connection::Result;
use pyql_types::name::quote;

use super::errors::{LOCKED, is_among};
use super::session::Session;
use super::switch::end_snapshots;
use super::trigger_error::may_concern;

/// The triggers of pyql's tables, which are those with a trigger of pyql, and the table of each.
const TRIGGERS: &str = "WITH found AS (
        SELECT trigger_name AS name, event_object_table AS of_table
        FROM information_schema.triggers WHERE event_object_schema = database())
    SELECT name, of_table FROM found
    WHERE BINARY of_table IN (SELECT of_table FROM found WHERE left(name, 6) = '_pyql_') ORDER BY 2";

/// Closes those of pyql's tables that may have the trigger that the server last failed to parse.
/// It skips a table that is in use, since its readers would queue behind a waiting ALTER.
pub(super) async fn evict_broken(session: &mut Session) -> Result<()> {
    let shared = session.config.shared.clone();
    let message = shared.trigger_error.lock().take_due(session.runtime.now());
    if !session.is_mariadb {
        return Ok(());
    }
    let Some(message) = message else {
        return Ok(());
    };
    let mut suspects = session.fetch(TRIGGERS).await?;
    suspects.retain(|row| may_concern(&message, &row.string(0)));
    let mut tables: Vec<_> = suspects.iter().map(|row| quote(&row.string(1))).collect();
    tables.dedup();
    if tables.is_empty() {
        return Ok(());
    }
    let _exclusive = shared.tables.write().await;
    end_snapshots(session).await?;
    let mut in_use = Vec::new();
    for table in &tables {
        let sql = format!("ALTER TABLE {table} NOWAIT ENABLE KEYS");
        match session.run(&sql).await {
            Err(error) if is_among(&error, &LOCKED) => in_use.push(table),
            other => other?,
        }
    }
    tracing::warn!(
        tables = tables.len(),
        ?in_use,
        "the server has cached a broken trigger (error 1064); tables are opened again unless in use"
    );
    Ok(())
}
