//! Notices and warnings for the client.

use pyql_base::error::SqlState;

use super::Session;
use super::reply::Notice;

impl Session {
    pub(super) fn notice(&mut self, message: String) {
        if let Some(state) = warning_state(&message) {
            return self.warning(state, &message);
        }
        if matches!(self.least_message().as_str(), "warning" | "error") {
            return;
        }
        self.notices
            .push(Notice::new("NOTICE", notice_state(&message), message));
    }

    /// Returns `client_min_messages`. Less severe messages are not sent.
    pub(super) fn least_message(&self) -> String {
        self.variables
            .get("client_min_messages")
            .unwrap_or_default()
    }

    pub(super) fn warning(&mut self, state: SqlState, message: &str) {
        if self.least_message() == "error" {
            return;
        }
        self.notices
            .push(Notice::new("WARNING", state, message.to_owned()));
    }
}

/// Returns the SQLSTATE of a notice. As in PostgreSQL, notices about an object
/// that already exists have the state of the corresponding error. All others
/// have the state of success.
fn notice_state(message: &str) -> SqlState {
    let Some(what) = message.strip_suffix(" already exists, skipping") else {
        return SqlState::SUCCESS;
    };
    match what.split(' ').next() {
        Some("relation") => SqlState::DUPLICATE_TABLE,
        Some("column") => SqlState::DUPLICATE_COLUMN,
        Some("extension") => SqlState::DUPLICATE_OBJECT,
        Some("schema") => SqlState::DUPLICATE_SCHEMA,
        _ => SqlState::SUCCESS,
    }
}

/// The state of a statement's notice that is a warning, since GRANT or REVOKE has done less
/// than it says.
fn warning_state(message: &str) -> Option<SqlState> {
    let rest = message.strip_prefix("no privileges ");
    let rest = rest.or_else(|| message.strip_prefix("not all privileges "))?;
    Some(if rest.starts_with("were granted") {
        SqlState::PRIVILEGE_NOT_GRANTED
    } else {
        SqlState::PRIVILEGE_NOT_REVOKED
    })
}
