//! What a node keeps to resume a session at another leader: the prepared statements, and the
//! requests that are not answered.

use std::collections::BTreeMap;

use bytes::{Buf, BytesMut};
use pyql_base::limits::Reservation;
use pyql_parser::command::TransactionModes;
use pyql_types::id::Index;

use super::frames::FrameScanner;
use crate::introduction::{ResumePoint, StatementDescription};

/// The rows of a COPY are not kept once the unanswered requests have more bytes. Other messages
/// are, while the node has memory for sessions.
const COPY_BYTES_MAX: usize = 1 << 20;

/// The maximum size of a partial response that is kept for comparison after a failover.
const ANSWER_BYTES_MAX: usize = 256 << 10;

/// The type of the message CopyData.
const COPY_DATA: u8 = b'd';

/// A larger buffer is freed when it is empty.
const IDLE_BYTES_MAX: usize = 4 << 10;

/// A session whose prepared statements have had more bytes is not resumed.
const STATEMENT_BYTES_MAX: usize = 4 << 20;

/// If more prepared statements have changed, all count as changed.
const CHANGED_MAX: usize = 256;

#[derive(Default)]
pub(super) struct ResumeJournal {
    /// The number of bytes of all requests that were sent, and of those that are answered.
    pub(super) sent: u64,
    pub(super) answered: u64,
    /// The last bytes that were sent. They are the unanswered ones, unless those are too many.
    requests: BytesMut,
    /// Whether `requests` has all unanswered messages except for the rows of a COPY.
    lacks_rows: bool,
    /// The reservation that charges the journal to the memory of sessions.
    pub(super) memory: Option<Reservation>,
    /// The index up to which this node had applied the log before it sent the unanswered requests.
    pub(super) since: Index,
    /// The number of cancel requests that this node had received when it sent the unanswered
    /// requests.
    pub(super) cancels: u64,
    pub(super) modes: Option<TransactionModes>,
    pub(super) statements: BTreeMap<String, StatementDescription>,
    statement_bytes: usize,
    /// The names of the statements that have changed since they were last taken, up to a limit.
    changed: Vec<String>,
    /// Whether the leader's last update allows the session to be resumed.
    is_free: bool,
    /// Whether an update from the leader was missed.
    is_incomplete: bool,
    /// The part of the next response that the client has received. Another leader must begin with
    /// the same bytes.
    begun: Vec<u8>,
    /// How many bytes of `begun` the current leader has yet to send.
    due: usize,
    /// Whether the client has also received results, on which its later messages may depend.
    pub(super) has_results: bool,
    /// Whether the client has received more than `begun`.
    has_got_more: bool,
}

/// The unanswered requests of a session whose leader was lost.
#[derive(Debug, PartialEq)]
pub(super) enum UnansweredRequests {
    /// Another leader can run the requests and continue the session.
    ToRun(BytesMut),
    /// Another leader can only answer the first request, if that was committed.
    ToAnswer(BytesMut),
    /// Another leader can only tell whether the first request was committed.
    Lost,
}

impl ResumeJournal {
    pub(super) fn is_answered(&self) -> bool {
        self.answered == self.sent
    }

    /// Notes a part of a message for the leader.
    pub(super) fn note_request(&mut self, tag: u8, bytes: &[u8]) {
        let is_row = tag == COPY_DATA;
        if is_row && self.requests.len() + bytes.len() > COPY_BYTES_MAX && self.has_all() {
            self.drop_rows();
        }
        self.sent += bytes.len() as u64;
        if !(is_row && (self.lacks_rows || self.requests.len() > COPY_BYTES_MAX)) {
            self.requests.extend_from_slice(bytes);
        } else if !self.lacks_rows {
            self.drop_requests();
        }
        if !self.count_memory() {
            self.drop_requests();
            self.count_memory();
        }
    }

    fn has_all(&self) -> bool {
        self.requests.len() as u64 == self.sent - self.answered && !self.lacks_rows
    }

    fn drop_rows(&mut self) {
        let all = std::mem::take(&mut self.requests);
        FrameScanner::default().pass(&all, |part| {
            if part.tag != COPY_DATA {
                self.requests.extend_from_slice(&all[part.range]);
            }
        });
        self.lacks_rows = true;
    }

    fn drop_requests(&mut self) {
        (self.requests, self.lacks_rows) = (BytesMut::new(), false);
    }

    /// Updates the memory reservation. Returns whether the node has enough memory for the journal.
    fn count_memory(&mut self) -> bool {
        let bytes = self.requests.len() + self.begun.len() + self.statement_bytes;
        self.memory
            .as_mut()
            .is_none_or(|memory| memory.resize(bytes).is_ok())
    }

    /// Notes a part of a message for the client.
    pub(super) fn note_answer(&mut self, tag: u8, bytes: &[u8]) {
        self.has_got_more |= self.begun.len() + bytes.len() > ANSWER_BYTES_MAX;
        self.has_results |= !b"123tTnG".contains(&tag) || self.has_got_more;
        if !self.has_got_more {
            self.begun.extend_from_slice(bytes);
        }
    }

    /// Records that since ReadyForQuery the client has received only notifications whose position
    /// is known.
    pub(super) fn begin_answer(&mut self) {
        self.begun.clear();
        self.begun.shrink_to(IDLE_BYTES_MAX);
        (self.has_results, self.has_got_more) = (false, false);
    }

    /// Records ReadyForQuery, and the resume point that the leader has sent before it.
    pub(super) fn note_ready(&mut self, progress: Option<ResumePoint>) {
        self.begin_answer();
        self.is_incomplete |= progress.is_none() || self.statement_bytes > STATEMENT_BYTES_MAX;
        self.answered = progress
            .as_ref()
            .map_or(self.sent, |progress| progress.answered.min(self.sent));
        let unanswered = (self.sent - self.answered) as usize;
        if self.lacks_rows || unanswered == 0 && self.requests.len() > IDLE_BYTES_MAX {
            self.drop_requests();
        }
        self.requests
            .advance(self.requests.len().saturating_sub(unanswered));
        self.count_memory();
        let progress = match progress {
            Some(progress) if !self.is_incomplete => progress,
            _ => return self.statements.clear(),
        };
        self.is_free = !progress.is_bound;
        self.modes = progress.modes;
        for (name, statement) in progress.statements {
            let bytes = |statement: &StatementDescription| name.len() + statement.sql.len();
            self.statement_bytes -= self.statements.remove(&name).as_ref().map_or(0, bytes);
            self.statement_bytes += statement.as_ref().map_or(0, bytes);
            if self.changed.len() < CHANGED_MAX {
                self.changed.push(name.clone());
            }
            self.statements
                .extend(statement.map(|statement| (name, statement)));
        }
    }

    /// Whether `statements` has all named statements that the leader has.
    pub(super) fn has_all_statements(&self) -> bool {
        !self.is_incomplete
    }

    /// Returns the names of the statements that the leader has prepared or closed since the last
    /// call. `None` if any may have changed.
    pub(super) fn take_changed(&mut self) -> Option<Vec<String>> {
        let changed = std::mem::take(&mut self.changed);
        (self.has_all_statements() && changed.len() < CHANGED_MAX).then_some(changed)
    }

    /// Whether the session is known to have no state that only its leader has, such as cursors.
    pub(super) fn is_free(&self) -> bool {
        self.is_free
    }

    /// Notes that no other leader can continue the session.
    pub(super) fn bind(&mut self) {
        self.is_free = false;
    }

    /// Whether another leader can run the unanswered requests.
    pub(super) fn can_run_again(&self) -> bool {
        self.has_all() && self.is_free && !self.is_incomplete && !self.has_results
    }

    /// Returns the requests to send again.
    pub(super) fn rewind(&mut self) -> UnansweredRequests {
        self.due = self.begun.len();
        if !(self.has_all() || self.lacks_rows) || self.is_incomplete || self.has_got_more {
            return UnansweredRequests::Lost;
        }
        if self.can_run_again() {
            UnansweredRequests::ToRun(self.requests.clone())
        } else {
            UnansweredRequests::ToAnswer(self.requests.clone())
        }
    }

    /// Removes the bytes that the client has already received from the leader's response. Returns
    /// `false` if they differ, which ends the session.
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

    fn answered(answered: u64) -> Option<ResumePoint> {
        Some(ResumePoint {
            answered,
            is_bound: false,
            modes: None,
            statements: Vec::new(),
        })
    }

    #[test]
    fn requests_run_again_until_the_client_has_results() {
        let mut journal = ResumeJournal::default();
        journal.note_request(b'Q', b"onetwo");
        journal.note_ready(answered(3));
        journal.note_answer(b'1', b"parsed");
        assert_eq!(journal.rewind(), UnansweredRequests::ToRun("two".into()));
        let mut answer = BytesMut::from("parsedrow");
        assert!(journal.skip_known(&mut answer) && answer == "row");
        journal.note_answer(b'D', b"row");
        assert_eq!(journal.rewind(), UnansweredRequests::ToAnswer("two".into()));
        journal.note_answer(b'D', &vec![0; ANSWER_BYTES_MAX]);
        assert_eq!(journal.rewind(), UnansweredRequests::Lost);
    }

    #[test]
    fn a_copy_without_its_rows_never_runs_again() {
        let query = b"Q\0\0\0\x05\0";
        let end = b"c\0\0\0\x04";
        let mut journal = ResumeJournal::default();
        journal.note_ready(answered(0));
        journal.note_request(b'Q', query);
        journal.note_answer(b'G', b"begin");
        journal.note_request(b'd', b"d\0\x20\0\x04");
        assert!(matches!(journal.rewind(), UnansweredRequests::ToRun(_)));
        journal.note_request(b'd', &vec![0; 2 * COPY_BYTES_MAX]);
        journal.note_request(b'c', end);
        let without_rows = [&query[..], end].concat();
        assert_eq!(
            journal.rewind(),
            UnansweredRequests::ToAnswer(without_rows[..].into())
        );
        // A request that was sent before the answer is not told apart from the COPY.
        let copied = journal.sent;
        journal.note_request(b'Q', query);
        journal.note_ready(answered(copied));
        assert_eq!(journal.rewind(), UnansweredRequests::Lost);
        journal.note_request(b'Q', b"next");
        journal.note_ready(answered(copied + query.len() as u64));
        assert_eq!(journal.rewind(), UnansweredRequests::ToRun("next".into()));
    }
}
