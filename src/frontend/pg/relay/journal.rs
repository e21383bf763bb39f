//! What a node keeps to resume a session at another leader: the prepared statements, and the
//! requests that are not answered.

use std::collections::BTreeMap;

use bytes::{Buf, BytesMut};

use crate::frontend::pg::introduction::{Described, Progress};
use crate::plan::statement::TransactionModes;
use crate::types::id::Index;

/// Unanswered requests of more bytes are not kept, nor the beginning of their answer.
const REQUEST_BYTES_MAX: usize = 1 << 20;

/// A larger buffer is freed when it is empty.
const IDLE_BYTES_MAX: usize = 4 << 10;

/// A session whose prepared statements have had more bytes is not resumed.
const STATEMENT_BYTES_MAX: usize = 4 << 20;

#[derive(Default)]
pub(super) struct Journal {
    /// The number of bytes of all requests that were sent, and of those that are answered.
    pub(super) sent: u64,
    pub(super) answered: u64,
    /// The last bytes that were sent. They are the unanswered ones, unless those are too many.
    requests: BytesMut,
    /// How far this node had applied the log before it sent those.
    pub(super) since: Index,
    /// The number of cancel requests that it had received then.
    pub(super) cancels: u64,
    pub(super) modes: Option<TransactionModes>,
    pub(super) statements: BTreeMap<String, Described>,
    statement_bytes: usize,
    /// Whether the leader's last news allow to resume the session.
    is_free: bool,
    /// Whether news were missed.
    is_incomplete: bool,
    /// What the client has got of the next answer. Another leader must begin with the same.
    begun: Vec<u8>,
    /// How many of these bytes the present leader has yet to send.
    due: usize,
    /// Whether the client has also got results, on which its later messages may depend.
    pub(super) has_results: bool,
}

impl Journal {
    pub(super) fn is_answered(&self) -> bool {
        self.answered == self.sent
    }

    pub(super) fn note_request(&mut self, bytes: &[u8]) {
        self.sent += bytes.len() as u64;
        match self.requests.len() + bytes.len() <= REQUEST_BYTES_MAX {
            true => self.requests.extend_from_slice(bytes),
            false => self.requests.clear(),
        }
    }

    /// Notes a part of a message for the client.
    pub(super) fn note_answer(&mut self, tag: u8, bytes: &[u8]) {
        self.has_results |= !b"123tTn".contains(&tag) || self.begun.len() > REQUEST_BYTES_MAX;
        if !self.has_results {
            self.begun.extend_from_slice(bytes);
        }
    }

    /// Notes that the messages since ReadyForQuery were notifications, whose turn is known.
    pub(super) fn note_notified(&mut self) {
        self.has_results = false;
    }

    /// Notes ReadyForQuery, and what the leader has told before it.
    pub(super) fn note_ready(&mut self, progress: Option<Progress>) {
        self.begun.clear();
        self.has_results = false;
        self.is_incomplete |= progress.is_none() || self.statement_bytes > STATEMENT_BYTES_MAX;
        self.answered = progress
            .as_ref()
            .map_or(self.sent, |it| it.answered.min(self.sent));
        let unanswered = (self.sent - self.answered) as usize;
        if unanswered == 0 && self.requests.len() > IDLE_BYTES_MAX {
            self.requests = BytesMut::new();
        }
        self.requests
            .advance(self.requests.len().saturating_sub(unanswered));
        let Some(progress) = progress.filter(|_| !self.is_incomplete) else {
            return self.statements.clear();
        };
        self.is_free = !progress.is_bound;
        self.modes = progress.modes;
        for (name, statement) in progress.statements {
            let bytes = |it: &Described| name.len() + it.sql.len();
            self.statement_bytes -= self.statements.remove(&name).as_ref().map_or(0, bytes);
            self.statement_bytes += statement.as_ref().map_or(0, bytes);
            self.statements.extend(statement.map(|it| (name, it)));
        }
    }

    /// Returns the requests to send again; `None` if the session cannot be resumed.
    pub(super) fn rewind(&mut self) -> Option<BytesMut> {
        let is_kept = self.requests.len() as u64 == self.sent - self.answered;
        self.due = self.begun.len();
        (is_kept && self.is_free && !self.is_incomplete && !self.has_results)
            .then(|| self.requests.clone())
    }

    /// Removes what the client has got already from the leader's bytes. Returns `false` if they
    /// differ, which ends the session.
    pub(super) fn skip_known(&mut self, bytes: &mut BytesMut) -> bool {
        let count = self.due.min(bytes.len());
        let is_same = self.begun[self.begun.len() - self.due..].starts_with(&bytes[..count]);
        bytes.advance(count);
        self.due -= count;
        self.is_incomplete |= !is_same;
        is_same
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn answered(answered: u64) -> Option<Progress> {
        Some(Progress {
            answered,
            is_bound: false,
            modes: None,
            statements: Vec::new(),
        })
    }

    #[test]
    fn requests_are_sent_again_until_the_client_has_results() {
        let mut journal = Journal::default();
        journal.note_request(b"onetwo");
        journal.note_ready(answered(3));
        journal.note_answer(b'1', b"parsed");
        assert_eq!(journal.rewind().as_deref(), Some(&b"two"[..]));
        let mut answer = BytesMut::from("parsedrow");
        assert!(journal.skip_known(&mut answer) && answer == "row");
        journal.note_answer(b'D', b"row");
        assert_eq!(journal.rewind(), None);
    }

    #[test]
    fn a_request_is_never_sent_again_in_part() {
        let mut journal = Journal::default();
        journal.note_ready(answered(0));
        journal.note_request(&vec![0; REQUEST_BYTES_MAX + 1]);
        journal.note_request(b"next");
        assert_eq!(journal.rewind(), None);
        journal.note_ready(answered(REQUEST_BYTES_MAX as u64 + 1));
        assert_eq!(journal.rewind().as_deref(), Some(&b"next"[..]));
    }
}
