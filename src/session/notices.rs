//! Notices and warnings for the client.

use pyql_base::error::{Error, Report, Result, SqlState};
use pyql_base::limits::Limits;

use crate::reply::Notice;
use crate::settings::variables::SessionVariables;

/// The levels of messages from the least severe one. `INFO` is always sent.
const LEVELS: [&str; 6] = ["DEBUG", "LOG", "INFO", "NOTICE", "WARNING", "ERROR"];

/// The messages that are sent when the client's statement ends.
#[derive(Default)]
pub(crate) struct Notices {
    queue: Vec<Notice>,
    /// The size of the messages that scripts have raised, of which there can be any number.
    raised_bytes: usize,
}

impl Notices {
    /// Adds a notice of a statement, unless `client_min_messages` suppresses it.
    pub(crate) fn notice(&mut self, variables: &SessionVariables, message: String) {
        let notice = match warning_state(&message) {
            Some(state) => Notice::new("WARNING", state, message),
            None => Notice::new("NOTICE", notice_state(&message), message),
        };
        self.add(variables, notice);
    }

    /// Adds a message, unless `client_min_messages` suppresses it.
    pub(crate) fn add(&mut self, variables: &SessionVariables, notice: Notice) {
        if is_wanted(variables, notice.severity) {
            self.queue.push(notice);
        }
    }

    /// Adds the message of a RAISE. Fails if such messages exceed the statement's memory.
    pub(crate) fn raise(
        &mut self,
        variables: &SessionVariables,
        limits: &Limits,
        severity: &'static str,
        raised: &Error,
    ) -> Result<()> {
        if !is_wanted(variables, severity) {
            return Ok(());
        }
        let Report {
            message,
            detail,
            hint,
            ..
        } = raised.report();
        let texts = detail.iter().chain(hint).chain([message]);
        self.raised_bytes += size_of::<Notice>() + texts.map(String::len).sum::<usize>();
        limits.check_gathered(self.raised_bytes)?;
        self.queue.push(Notice {
            detail: detail.clone(),
            hint: hint.clone(),
            ..Notice::new(severity, raised.state(), message.clone())
        });
        Ok(())
    }

    /// Returns the position for [`Notices::rewind`].
    pub(crate) fn mark(&self) -> usize {
        self.queue.len()
    }

    pub(crate) fn rewind(&mut self, mark: usize) {
        self.queue.truncate(mark);
    }

    pub(crate) fn take(&mut self) -> Vec<Notice> {
        std::mem::take(self).queue
    }
}

/// Whether `client_min_messages` lets messages of this severity through.
fn is_wanted(variables: &SessionVariables, severity: &str) -> bool {
    let rank = |level: &str| {
        let level = level.to_uppercase();
        LEVELS.iter().position(|name| level.starts_with(name))
    };
    severity == "INFO" || rank(severity) >= rank(variables.raw("client_min_messages"))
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
