//! Tracks the protocol state of a session that this node relays to the leader.

use bytes::BytesMut;
use pyql_base::error::{Error, SqlState};
use pyql_session::SessionState;
use pyql_types::id::Index;
use pyql_types::signal::Turn;

use super::ahead::HeldAnswer;
use super::frames::{FrameScanner, MessagePart};
use super::journal::{ResumeJournal, UnansweredRequests};
use crate::error::too_many_clients;
use crate::frame::HEADER_BYTES;
use crate::introduction::{
    AHEAD, FORWARDED_STATE, ResumePoint, Resumption, SESSION_UPDATE, SessionUpdate,
};

/// The size from which on no more notifications are read during a block on this node.
const NOTIFICATION_BYTES_MAX: usize = 256 << 10;

/// The message ReadyForQuery outside of a transaction block.
const READY_AND_IDLE: &[u8] = b"Z\0\0\0\x05I";

/// Longer messages from the leader are not inspected.
const ANSWER_BYTES_MAX: usize = 4 << 20;

/// A larger buffer for an inspected message is not reused.
const KEPT_BYTES_MAX: usize = 256;

/// The side that has closed a relayed session. As an `Option`, `None` stands for the client.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum ClosedBy {
    Leader,
    Here,
    /// This node, which has no room for another session.
    Full,
}

/// The protocol state of a relayed session, as derived from the messages in both directions.
#[derive(Default)]
pub(super) struct Conversation {
    from_client: FrameScanner,
    from_leader: FrameScanner,
    /// The leader's message that is being received, if it has to be inspected.
    answered: Vec<u8>,
    /// The number of requests that end with ReadyForQuery, and the number of ReadyForQuery
    /// messages. The first such message ends the startup phase, which is no request.
    requests: u64,
    ready: u64,
    /// Whether the client has sent messages after its last complete request.
    is_open: bool,
    /// The transaction status in the last ReadyForQuery.
    status: u8,
    /// Whether the last message was an error: before the leader closes a session,
    /// it says why.
    explained: bool,
    /// The state of the session. `None` if the leader answers all reads.
    pub(super) state: Option<SessionState>,
    /// Whether the leader has sent a new state since this was last reset.
    pub(super) has_new_state: bool,
    /// The stable index, if the leader has sent it since it was last taken.
    pub(super) stable: Option<Index>,
    /// The process id and the secret with which the client cancels statements.
    pub(super) cancel_key: Option<(i32, Vec<u8>)>,
    pub(super) journal: ResumeJournal,
    /// The resume point that the leader has sent for the request that is about to end.
    progress: Option<ResumePoint>,
    /// Whether the client may have ended a COPY FROM since all its requests were answered.
    may_have_ended_copy: bool,
    /// Whether the only unanswered statement is a COPY FROM whose last rows are still to come.
    awaits_rows: bool,
    /// Whether the client has sent Terminate.
    has_left: bool,
    pub(super) notified_upto: Option<Turn>,
    /// The last provisional answer that the leader has sent during this request.
    ahead: Option<HeldAnswer>,
    /// Whether the client has sent a message that only nodes may send.
    pub(super) has_forged: bool,
    /// Whether the client is in a transaction block that began on this node. The leader has not
    /// always known that, so its notifications wait in `notifications` until the block ends.
    pub(super) holds_notifications: bool,
    pub(super) notifications: Vec<u8>,
}

impl Conversation {
    /// The conversation of a session that was served by this node so far.
    pub(super) fn after(
        state: SessionState,
        status: u8,
        cancel_key: (i32, Vec<u8>),
        progress: ResumePoint,
    ) -> Conversation {
        let mut conversation = Conversation {
            state: Some(state),
            status,
            cancel_key: Some(cancel_key),
            ready: 1,
            ..Conversation::default()
        };
        conversation.journal.note_ready(Some(progress));
        conversation
    }

    /// Returns what another leader needs, and the requests to send to it if they were kept. `None`
    /// if the session cannot be resumed and its client waits for nothing.
    pub(super) fn resumption(&mut self) -> Option<(Resumption, Option<BytesMut>)> {
        let is_waiting = self.may_have_run() && !self.explained;
        let journal = &mut self.journal;
        let (requests, only_answers) = match journal.rewind() {
            _ if self.has_left || self.from_leader.is_within() => return None,
            UnansweredRequests::ToRun(requests) => (Some(requests), false),
            _ if !is_waiting => return None,
            UnansweredRequests::ToAnswer(requests) => (Some(requests), true),
            UnansweredRequests::Lost => (None, true),
        };
        Some((self.resumption_with(only_answers)?, requests))
    }

    /// Takes the provisional answer of the lost leader, with the resumption that asks whether it
    /// was committed.
    pub(super) fn take_ahead(&mut self) -> Option<(HeldAnswer, Resumption)> {
        if matches!(self.from_leader.partial_tag(), Some(SESSION_UPDATE | AHEAD)) {
            (self.from_leader, self.answered) = Default::default();
        }
        let ahead = self.ahead.take()?;
        if self.explained {
            return None;
        }
        let question = Resumption {
            since: ahead.after,
            asks_about_ahead: true,
            ..self.resumption_with(true)?
        };
        Some((ahead, question))
    }

    /// Whether the client has received only a part of a message, so that no error can be sent to
    /// it.
    pub(super) fn is_cut_off(&self) -> bool {
        self.from_leader.is_within()
    }

    fn resumption_with(&self, only_answers: bool) -> Option<Resumption> {
        let journal = &self.journal;
        let mut state = self.state.clone()?;
        if only_answers {
            state.drop_signals();
        }
        Some(Resumption {
            state,
            only_answers,
            asks_about_ahead: false,
            status: self.status,
            cancel_key: self.cancel_key.clone()?,
            statements: journal.statements.clone(),
            unanswered: journal.answered..journal.sent,
            since: journal.since,
            modes: journal.modes,
            is_cancelled: false,
            notified_upto: self.notified_upto,
        })
    }

    /// Inspects bytes from the client before they are sent to the leader.
    pub(super) fn sent(&mut self, bytes: &[u8]) {
        let mut frames = std::mem::take(&mut self.from_client);
        frames.pass(bytes, |part| self.hear_client(bytes, &part));
        self.from_client = frames;
    }

    fn hear_client(&mut self, bytes: &[u8], part: &MessagePart) {
        // The other messages are those of the authentication.
        let is_request = part.tag != b'p';
        if is_request {
            self.journal
                .note_request(part.tag, &bytes[part.range.clone()]);
        }
        self.has_left |= part.tag == b'X';
        self.may_have_ended_copy |= matches!(part.tag, b'c' | b'f');
        self.awaits_rows &= part.tag == b'd';
        self.has_forged |= part.tag == FORWARDED_STATE;
        if !part.is_end {
            return;
        }
        self.requests += u64::from(matches!(part.tag, b'Q' | b'F' | b'S'));
        self.is_open = is_request && !matches!(part.tag, b'Q' | b'F' | b'S');
    }

    /// Removes and returns an incomplete message at the end of `bytes` that must wait for its
    /// rest.
    pub(super) fn hold_back(&self, bytes: &mut BytesMut) -> Vec<u8> {
        let passable = self.from_leader.passable(bytes);
        let held = bytes[passable..].to_vec();
        bytes.truncate(passable);
        held
    }

    /// Inspects bytes from the leader, and removes those that are not for the client.
    pub(super) fn received(&mut self, bytes: &mut BytesMut) {
        let mut frames = std::mem::take(&mut self.from_leader);
        let mut at = 0;
        let mut kept = 0;
        let mut block_end = None;
        while let Some(part) = frames.next(bytes, at) {
            at = part.range.end;
            if !self.note_leader_message(bytes, &part) {
                continue;
            }
            if self.holds_notifications && part.tag == b'A' {
                self.notifications.extend_from_slice(&bytes[part.range]);
            } else {
                if self.holds_notifications && bytes[part.range.clone()] == *READY_AND_IDLE {
                    self.holds_notifications = false;
                    block_end = Some(kept);
                }
                if kept < part.range.start {
                    bytes.copy_within(part.range.clone(), kept);
                }
                kept += part.range.len();
            }
        }
        self.from_leader = frames;
        bytes.truncate(kept);
        if let Some(at) = block_end
            && !self.notifications.is_empty()
        {
            let rest = bytes.split_off(at);
            bytes.extend_from_slice(&std::mem::take(&mut self.notifications));
            bytes.extend_from_slice(&rest);
        }
    }

    /// Whether more may be read from the leader while a block runs on this node. If not, the
    /// leader's limit for a listener that does not read applies.
    pub(super) fn has_room(&self) -> bool {
        self.notifications.len() < NOTIFICATION_BYTES_MAX
    }

    /// Inspects a part of a message from the leader. Returns whether it is for the client.
    fn note_leader_message(&mut self, bytes: &[u8], part: &MessagePart) -> bool {
        // A message may arrive in parts. Only those whose content is needed below are collected.
        let matters = matches!(part.tag, SESSION_UPDATE | AHEAD | b'K' | b'Z');
        if matters && self.answered.len() <= ANSWER_BYTES_MAX {
            self.answered.extend_from_slice(&bytes[part.range.clone()]);
        }
        let is_for_client = !matches!(part.tag, SESSION_UPDATE | AHEAD);

        // While the leader only waits for the rows of COPY FROM (`G`), it cannot have committed the
        // request.
        if part.tag != b'G' {
            self.awaits_rows = false;
        } else if !self.journal.has_results {
            self.awaits_rows = self.requests <= self.ready && !self.may_have_ended_copy;
        }

        // The journal notes what the client has received, so that a new leader's answer can
        // continue there.
        if is_for_client {
            let bytes = &bytes[part.range.clone()];
            self.journal.note_answer(part.tag, bytes);
            self.ahead
                .iter_mut()
                .for_each(|ahead| ahead.note_answer(bytes));
        }

        // The state changes only with a complete message.
        if !part.is_end {
            return is_for_client;
        }
        let mut message = std::mem::take(&mut self.answered);
        self.explained = part.tag == b'E';
        let has_progress = self.progress.is_some();
        if part.tag == b'Z' {
            self.journal.note_ready(self.progress.take());
            self.ahead = None;
        }
        match part.tag {
            SESSION_UPDATE => self.learn(SessionUpdate::decode(body(&message))),
            AHEAD => self.ahead = HeldAnswer::decode(body(&message)),
            b'K' => {
                let key = body(&message).split_first_chunk::<4>();
                self.cancel_key = key.map(|(id, secret)| (i32::from_be_bytes(*id), secret.into()));
            }
            b'Z' => {
                self.ready += 1;
                self.status = message.last().copied().unwrap_or_default();
                if has_progress && self.journal.is_answered() {
                    // Messages during COPY FROM begin no request.
                    (self.requests, self.is_open) = (self.ready - 1, false);
                    self.may_have_ended_copy = false;
                }
            }
            _ => {}
        }

        // The buffer is reused, unless one large message has made it grow.
        if message.capacity() <= KEPT_BYTES_MAX {
            message.clear();
            self.answered = message;
        }
        is_for_client
    }

    /// Applies a [`SessionUpdate`] from the leader. `None` stands for one that cannot be decoded.
    fn learn(&mut self, mut news: Option<SessionUpdate>) {
        self.progress = news.as_mut().and_then(|news| news.progress.take());
        self.notified_upto = news.as_ref().and_then(|news| news.notified_upto);
        if self.notified_upto.is_some() && self.progress.is_none() {
            self.journal.begin_answer();
        }
        self.stable = news.as_ref().map(|news| news.stable);
        if news.as_ref().is_none_or(|news| news.state.is_some()) {
            self.state = news.and_then(|news| news.state);
            self.has_new_state = true;
        }
    }

    pub(super) fn has_logged_in(&self) -> bool {
        self.ready > 0
    }

    /// Whether the client waits for the end of a request.
    pub(super) fn is_waiting(&self) -> bool {
        self.requests >= self.ready
    }

    /// Whether the leader has received messages that it has not answered.
    pub(super) fn may_have_run(&self) -> bool {
        self.ready > 0 && (self.is_waiting() || self.is_open)
    }

    pub(super) fn may_have_committed(&self) -> bool {
        self.may_have_run() && !self.awaits_rows
    }

    /// Whether nothing is under way and no transaction is open at the leader, so that the next
    /// request need not go there.
    pub(super) fn is_idle(&self) -> bool {
        let complete = !self.is_open && !self.from_client.is_within();
        complete && !self.is_waiting() && !self.from_leader.is_within() && self.status == b'I'
    }

    /// Returns the error for the client at the end of the session. `None` if the client has left,
    /// if the leader has sent one, or if a response was cut off.
    pub(super) fn error(&self, ended: ClosedBy) -> Option<Error> {
        let explained = ended == ClosedBy::Leader && self.explained;
        let may_have_committed = self.may_have_committed();
        if self.has_left && !self.is_waiting() {
            None
        } else if ended == ClosedBy::Full && !may_have_committed {
            Some(too_many_clients())
        } else if self.from_leader.is_within() || explained {
            None
        } else if ended == ClosedBy::Here && !may_have_committed {
            Some(Error::new(
                SqlState::ADMIN_SHUTDOWN,
                "terminating connection due to administrator command",
            ))
        } else if self.ready == 0 {
            Some(Error::unavailable("the leader was lost"))
        } else if may_have_committed {
            Some(
                Error::new(
                    SqlState::OUTCOME_UNKNOWN,
                    match ended {
                        ClosedBy::Leader => "the leader was lost while it ran the statement",
                        ClosedBy::Here => "the node has stopped while the statement ran",
                        ClosedBy::Full => "the node has too many clients to wait for the statement",
                    },
                )
                .detail("If the statement was a commit, or a write outside of a transaction block, it may have taken effect."),
            )
        } else {
            Some(Error::session_lost())
        }
    }
}

/// The body of a message, without its type and length.
fn body(message: &[u8]) -> &[u8] {
    message.get(HEADER_BYTES..).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    const READY: &[u8] = b"Z\0\0\0\x05I";
    const QUERY: &[u8] = b"Q\0\0\0\x09ABCD\0";
    const SYNC: &[u8] = b"S\0\0\0\x04";
    const PARSE: &[u8] = b"P\0\0\0\x0cs\0new\0\0\0";
    const PARSED: &[u8] = b"1\0\0\0\x04";
    const ERROR: &[u8] = b"E\0\0\0\x05\0";

    fn state(conversation: &Conversation, ended: ClosedBy) -> Option<SqlState> {
        conversation.error(ended).map(|error| error.state())
    }

    /// Receives messages in parts of `size` bytes. Returns the bytes to pass on to the client.
    fn receive(conversation: &mut Conversation, size: usize, messages: &[&[u8]]) -> Vec<u8> {
        let mut passed = Vec::new();
        for part in messages.concat().chunks(size) {
            let mut bytes = BytesMut::from(part);
            conversation.received(&mut bytes);
            passed.extend_from_slice(&bytes);
        }
        passed
    }

    #[test]
    fn a_lost_leader_is_explained_by_what_was_running() {
        let mut conversation = Conversation::default();
        let told = |conversation: &Conversation| state(conversation, ClosedBy::Leader);
        receive(&mut conversation, 9, &[b"R\0\0\0\x08\0\0\0\0"]);
        assert_eq!(told(&conversation), Some(SqlState::CANNOT_CONNECT_NOW));
        receive(&mut conversation, 9, &[READY]);
        assert_eq!(told(&conversation), Some(SqlState::ADMIN_SHUTDOWN));
        // Two requests at once: the first answer does not end the second.
        conversation.sent(&[QUERY, QUERY].concat());
        receive(&mut conversation, 9, &[READY]);
        assert_eq!(told(&conversation), Some(SqlState::OUTCOME_UNKNOWN));
        receive(&mut conversation, 9, &[&READY[..3]]);
        assert_eq!(told(&conversation), None, "a message was cut off");
        receive(&mut conversation, 9, &[&READY[3..]]);
        let here = state(&conversation, ClosedBy::Here);
        assert_eq!(here, Some(SqlState::ADMIN_SHUTDOWN));
        receive(&mut conversation, 9, &[ERROR]);
        assert_eq!(told(&conversation), None, "the leader has said why");
    }

    #[test]
    fn a_statement_that_was_sent_with_the_login_may_have_run() {
        let mut conversation = Conversation::default();
        receive(&mut conversation, 9, &[READY]);
        let told = |conversation: &Conversation| state(conversation, ClosedBy::Full);
        assert_eq!(told(&conversation), Some(SqlState::TOO_MANY_CONNECTIONS));
        conversation.sent(QUERY);
        assert_eq!(told(&conversation), Some(SqlState::OUTCOME_UNKNOWN));
    }

    #[test]
    fn a_copy_that_lacks_its_end_has_had_no_effect() {
        let copy_in: &[u8] = b"G\0\0\0\x07\0\0\0";
        let rows: &[u8] = b"d\0\0\0\x05x";
        let end: &[u8] = b"c\0\0\0\x04";
        let committed = b"C\0\0\0\x0bCOMMIT\0";
        for (before, answer, after, expected) in [
            (&[QUERY][..], &[copy_in][..], rows, SqlState::ADMIN_SHUTDOWN),
            (&[QUERY], &[copy_in], end, SqlState::OUTCOME_UNKNOWN),
            (
                &[QUERY, rows, end],
                &[copy_in],
                b"",
                SqlState::OUTCOME_UNKNOWN,
            ),
            (&[QUERY, QUERY], &[copy_in], rows, SqlState::OUTCOME_UNKNOWN),
            (
                &[QUERY],
                &[committed, copy_in],
                rows,
                SqlState::OUTCOME_UNKNOWN,
            ),
        ] {
            let mut conversation = Conversation::default();
            receive(&mut conversation, 9, &[READY]);
            conversation.sent(&before.concat());
            receive(&mut conversation, 3, answer);
            conversation.sent(after);
            assert_eq!(
                state(&conversation, ClosedBy::Leader),
                Some(expected),
                "{before:?} {answer:?} {after:?}"
            );
        }
    }

    #[test]
    fn it_is_idle_between_requests_outside_of_transactions() {
        let mut conversation = Conversation::default();
        assert!(!conversation.is_idle());
        conversation.sent(b"p\0\0\0\x05\0");
        receive(&mut conversation, 9, &[READY]);
        assert!(conversation.is_idle());
        for (sent, answered, is_idle) in [
            (&QUERY[..2], &b""[..], false),
            (&QUERY[2..], b"", false),
            (b"", b"Z\0\0\0\x05T", false),
            (QUERY, READY, true),
            (PARSE, b"", false),
            (b"H\0\0\0\x04", PARSED, false),
            (SYNC, READY, true),
        ] {
            conversation.sent(sent);
            receive(&mut conversation, 9, &[answered]);
            assert_eq!(conversation.is_idle(), is_idle, "{sent:?}, {answered:?}");
        }
    }

    #[test]
    fn notifications_wait_for_the_end_of_a_block_that_began_here() {
        let first: &[u8] = b"A\0\0\0\x051";
        let second: &[u8] = b"A\0\0\0\x052";
        let in_block = b"Z\0\0\0\x05T";
        let mut conversation = Conversation::default();
        receive(&mut conversation, 99, &[READY]);
        conversation.holds_notifications = true;
        assert_eq!(receive(&mut conversation, 99, &[first, in_block]), in_block);
        let passed = receive(&mut conversation, 99, &[PARSED, second, READY, first]);
        assert_eq!(passed, [PARSED, first, second, READY, first].concat());
    }

    #[test]
    fn client_cannot_forge_a_forwarded_transaction() {
        let mut conversation = Conversation::default();
        conversation.sent(&[b'Q', 0, 0, 0, 5, FORWARDED_STATE]);
        assert!(!conversation.has_forged);
        conversation.sent(&[FORWARDED_STATE]);
        assert!(conversation.has_forged);
    }

    #[test]
    fn messages_between_the_nodes_are_taken_out() {
        let state = [SESSION_UPDATE, 0, 0, 0, 7, b'x', b'y', b'z'];
        for size in 1..20 {
            let mut conversation = Conversation::default();
            let passed = receive(&mut conversation, size, &[PARSED, &state, READY]);
            assert_eq!(passed, [PARSED, READY].concat(), "parts of {size} bytes");
            assert!(conversation.has_new_state && conversation.state.is_none());
            let mut buffer = BytesMut::with_capacity(1000);
            buffer.extend_from_slice(&[&state, READY].concat());
            conversation.received(&mut buffer);
            assert!(buffer.capacity() >= 1000, "the next read is not limited");
        }
    }
}
