//! What a server and its user need for a database to be a replica.
//!
//! Privileges may come from roles and patterns, so they are not looked up but tried, on a table
//! that does not exist. The server checks them before it looks for the table.

use pyql_db_server::connection::Result;
use pyql_engine::{ErrorCode, Reason, StorageError};
use pyql_introspection::advice_with_statement;

use super::errors::{DENIED, is_among};
use super::session::Session;

/// The condition for each unsuitable setting, and what to say about it.
const SETTINGS: [(&str, &str); 4] = [
    (
        "@@max_allowed_packet < 16777216",
        "max_allowed_packet is below 16 MiB. Run: SET GLOBAL max_allowed_packet = 67108864;",
    ),
    (
        "@@log_bin AND @@binlog_format = 'STATEMENT'",
        "binlog_format is STATEMENT. Run: SET GLOBAL binlog_format = 'ROW';",
    ),
    (
        "CAST(@@read_only AS CHAR) NOT IN ('0', 'OFF')",
        "the server is read-only. Run: SET GLOBAL read_only = OFF;",
    ),
    (
        "@@innodb_page_size < 16384",
        "innodb_page_size is below 16 KiB. Move the database to a server with the default.",
    ),
];

/// Each privilege, and a statement that needs it.
const PRIVILEGES: [(&str, &str); 9] = [
    ("SELECT", "SELECT 1 FROM _pyql_none"),
    ("INSERT", "INSERT INTO _pyql_none VALUES (1)"),
    ("UPDATE", "UPDATE _pyql_none SET a = 1"),
    ("DELETE", "DELETE FROM _pyql_none"),
    ("CREATE", "CREATE TABLE _pyql_never LIKE _pyql_none"),
    ("DROP", "TRUNCATE TABLE _pyql_none"),
    ("ALTER", "ALTER TABLE _pyql_none DROP COLUMN a"),
    ("INDEX", "DROP INDEX a ON _pyql_none"),
    ("LOCK TABLES", "LOCK TABLES _pyql_none READ"),
];

const TRIGGER: &str = "CREATE TRIGGER _pyql_never AFTER INSERT ON _pyql_none FOR EACH ROW DO 1";

/// Checks the server. Fails with a line for each unsuitable setting, or else for the missing
/// privileges.
pub(super) async fn check(session: &mut Session) -> Result<()> {
    let mut unmet = Vec::new();
    let mut missing = Vec::new();
    for (condition, text) in SETTINGS {
        if session.value(&format!("SELECT {condition}")).await? == Some(1) {
            unmet.push(text.to_owned());
        }
    }
    // A read-only server refuses the statements before it looks at privileges.
    if !unmet.is_empty() {
        return Err(StorageError::failed(unmet.join("\n")));
    }
    for (privilege, sql) in PRIVILEGES {
        if is_denied(session, sql).await? {
            missing.push(privilege);
        }
    }
    if missing.is_empty() {
        return Ok(());
    }
    let grant = grant(session, &missing.join(", ")).await?;
    let message = advice_with_statement("its user lacks privileges.", &grant);
    Err(StorageError::failed(Reason::new(
        message,
        ErrorCode::MissingPrivilege,
    )))
}

/// Whether the user may create the triggers that refuse the writes of other programs.
pub async fn can_create_fence(session: &mut Session) -> Result<bool> {
    Ok(!is_denied(session, TRIGGER).await?)
}

pub(crate) async fn is_denied(session: &mut Session, sql: &str) -> Result<bool> {
    match session.run(sql).await {
        Err(error) if session.is_closed() => Err(error),
        Err(error) => Ok(is_among(&error, &DENIED)),
        Ok(()) => Ok(false),
    }
}

async fn grant(session: &mut Session, privileges: &str) -> Result<String> {
    let account: String = session
        .value("SELECT current_user()")
        .await?
        .unwrap_or_default();
    let (user, host) = account.rsplit_once('@').unwrap_or_default();
    let [database, user, host] =
        [session.config.database(), user, host].map(|name| name.replace('`', "``"));
    Ok(format!(
        "GRANT {privileges} ON `{database}`.* TO `{user}`@`{host}`"
    ))
}
