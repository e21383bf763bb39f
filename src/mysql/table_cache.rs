//! Works around a fault in MariaDB's cache of open tables, seen in 10.11.19.
//!
//! A session that opens a table parses its triggers. If KILL or a time limit interrupts that, the
//! server caches the table with a syntax error, and reports this to every later writer. Any reader
//! can cause it, pyql's own too.
//!
//! FLUSH TABLES would help, but needs a global privilege. ENABLE KEYS, which changes nothing in
//! InnoDB, also closes the table.

use pyql_db_server::connection::Result;
use pyql_types::name::quote;

use super::session::Session;
use super::switch::end_snapshots;

/// The names of pyql's triggers and their tables.
const TRIGGERS: &str = "SELECT trigger_name, event_object_table FROM information_schema.triggers \
    WHERE event_object_schema = database() AND left(trigger_name, 6) = '_pyql_' ORDER BY 2";

/// Closes the table whose trigger the server has last failed to parse, if there is one. Unless the
/// error has named one of pyql's triggers, it closes all tables that have such.
pub(super) async fn evict_broken(session: &mut Session) -> Result<()> {
    let shared = session.config.shared.clone();
    let Some(error) = shared.trigger_error.lock().take() else {
        return Ok(());
    };
    let triggers = session.fetch(TRIGGERS).await?;
    let named = triggers.iter().find(|it| error.contains(&it.string(0)));
    let suspects = named.map_or(&triggers[..], std::slice::from_ref);
    let mut tables = Vec::from_iter(suspects.iter().map(|it| quote(&it.string(1))));
    tables.dedup();
    tracing::warn!(
        tables = tables.len(),
        "the server has cached a broken trigger (error 1064); tables are opened again"
    );
    let _exclusive = shared.tables.write().await;
    end_snapshots(session).await?;
    for table in tables {
        let sql = format!("ALTER TABLE {table} ENABLE KEYS");
        session.run(&sql).await?;
    }
    Ok(())
}
