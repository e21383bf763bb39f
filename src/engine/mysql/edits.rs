//! Notices that another program has written to a replica's tables.
//!
//! Triggers on each table leave a mark, which becomes visible with the edit. No entry is applied
//! and no row is returned while there is one.
//!
//! Not handled: TRUNCATE, which fires no trigger, and users who may not create triggers. These
//! are left to the hashes.

use std::sync::atomic::Ordering;

use super::errors::{DENIED, is_among};
use super::session::Session;
use crate::engine::server::connection::Result;
use crate::types::name::quote;

/// Tells the triggers that the session is pyql's writer.
pub(super) const AS_WRITER: &str = "SET @pyql_writer = true";

/// Removes the marks.
pub(super) const FORGET: &str = "DELETE FROM _pyql_edits";

/// Adds the triggers to a table whose oid is `id`.
pub(super) async fn watch(session: &mut Session, table: &str, id: u32) -> Result<()> {
    let (number, table) = (session.runtime.random_u64(), quote(table));
    // Each session has its own mark, so that editors never wait for each other.
    let triggers = ["insert", "update", "delete"].map(|event| {
        format!(
            "CREATE TRIGGER _pyql_{event}_{number:016x} AFTER {event} ON {table} FOR EACH ROW \
         IF @pyql_writer IS NULL THEN \
         INSERT IGNORE INTO _pyql_edits (editor, table_id) VALUES (connection_id(), {id}); END IF"
        )
    });
    for trigger in triggers {
        match session.run(&trigger).await {
            Err(error) if is_among(&error, &DENIED) => {
                let has_warned = &session.config.shared.has_warned_of_triggers;
                if !has_warned.swap(true, Ordering::Relaxed) {
                    tracing::warn!(
                        %error,
                        "without triggers, only the hashes find rows that other programs change"
                    );
                }
                break;
            }
            created => created?,
        }
    }
    Ok(())
}
