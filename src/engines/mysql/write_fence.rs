//! Refuses the writes of other programs to a replica's tables, or notices them.
//!
//! Triggers on each table leave a mark, which becomes visible with the edit. No entry is applied
//! and no row is returned while there is one. A trigger on the table of marks makes the edit fail
//! instead, unless the owner has switched that off in `_pyql_guard`.
//!
//! Not handled: TRUNCATE, which fires no trigger, and users who may not create triggers. These
//! are left to the hashes.

use std::sync::atomic::Ordering;

use pyql_db_server::connection::Result;
use pyql_types::name::quote;

use super::column_types::Literal;
use super::errors::{DENIED, is_among};
use super::session::Session;

/// Tells the triggers that the session is pyql's writer.
pub(super) const AS_WRITER: &str = "SET @pyql_writer = true";

/// Deletes the marks that edits have left.
pub(super) const FORGET: &str = "DELETE FROM _pyql_edits";

/// The name and definition of the table with the owner's switch, and the location that the error
/// names.
pub(super) const FENCE: (&str, &str) = (
    "_pyql_guard",
    "id INT PRIMARY KEY, refuses BOOL NOT NULL, write_to TEXT CHARACTER SET utf8mb4",
);

/// The trigger that refuses edits. The text of an error has at most 128 characters.
const REFUSE: &str = "CREATE TRIGGER _pyql_refuse BEFORE INSERT ON _pyql_edits FOR EACH ROW BEGIN \
    DECLARE refusal VARCHAR(128) CHARACTER SET utf8mb4; \
    IF NOT EXISTS (SELECT 1 FROM _pyql_guard WHERE NOT refuses) THEN \
    SET refusal = concat(left(concat('this table is a replica: write to ', \
    coalesce((SELECT max(write_to) FROM _pyql_guard), 'the nodes of its pyql data cluster')), 96), '; pyql release frees it'); \
    SIGNAL SQLSTATE '25006' SET MESSAGE_TEXT = refusal; END IF; END";

/// Makes the triggers of all tables refuse writes, if the user may create triggers.
pub(super) async fn fence(session: &mut Session) -> Result<()> {
    let sql = "SELECT count(*) FROM information_schema.triggers \
               WHERE event_object_schema = database() AND event_object_table = '_pyql_edits'";
    if session.value(sql).await? != Some(0) {
        return Ok(());
    }
    session
        .run("INSERT IGNORE INTO _pyql_guard VALUES (0, true, NULL)")
        .await?;
    match session.run(REFUSE).await {
        Err(error) if is_among(&error, &DENIED) => Ok(()),
        created => created,
    }
}

/// Stores the location that the triggers name in their error.
pub async fn set_write_to(session: &mut Session, location: &str) -> Result<()> {
    let (name, columns) = FENCE;
    let location = Literal::text(location);
    let sql = format!(
        "CREATE TABLE IF NOT EXISTS {name} ({columns}) ENGINE = InnoDB; \
         INSERT INTO {name} VALUES (0, true, {location}) ON DUPLICATE KEY UPDATE write_to = {location}"
    );
    session.run(&sql).await
}

/// Adds the triggers to a table whose oid is `id`.
pub(super) async fn watch(session: &mut Session, table: &str, id: u32) -> Result<()> {
    let number = session.runtime.random_u64();
    let table = quote(table);
    // Each session has its own mark, so that editors never wait for each other.
    // An INSERT is refused before the server misses a default, of which replicas have none.
    let events = [
        ("BEFORE", "insert"),
        ("AFTER", "update"),
        ("AFTER", "delete"),
    ];
    let triggers = events.map(|(timing, event)| {
        format!(
            "CREATE TRIGGER _pyql_{event}_{number:016x} {timing} {event} ON {table} FOR EACH ROW \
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
