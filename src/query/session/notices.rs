//! Notices and warnings for the client.

use pyql_base::error::{Error, ErrorFields, Result, StatementNotice};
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
    pub(crate) fn notice(&mut self, variables: &SessionVariables, notice: StatementNotice) {
        let notice = match notice {
            StatementNotice::Warning(state, message) => Notice::new("WARNING", state, message),
            notice => Notice::new("NOTICE", notice.state(), notice.to_string()),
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
        let ErrorFields {
            message,
            detail,
            hint,
            ..
        } = raised.report();
        let texts = detail.iter().chain(hint).chain([message]);
        self.raised_bytes += size_of::<Notice>() + texts.map(String::len).sum::<usize>();
        limits.check_collected(self.raised_bytes)?;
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
