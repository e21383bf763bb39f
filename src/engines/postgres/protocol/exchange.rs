//! Matches the server's messages with the requests that they answer.
//!
//! Whoever waits for an answer reads the socket, so a query needs no other task. The server answers in
//! order, and ends each answer with ReadyForQuery. Messages for an earlier request go into its inbox.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::task::{Context, Poll, Wake, Waker, ready};

use bytes::BytesMut;
use parking_lot::Mutex;
use postgres_protocol::message::backend::{
    ERROR_RESPONSE_TAG, Message, NOTICE_RESPONSE_TAG, NOTIFICATION_RESPONSE_TAG,
    PARAMETER_STATUS_TAG, READY_FOR_QUERY_TAG,
};
use postgres_protocol::message::frontend;

use super::wire::{Frame, Wire};
use super::{ClientError, Result, ServerError, Severity};

/// The maximum size of the messages that wait in inboxes while more are read.
const UNREAD_BYTES_MAX: usize = 256 << 20;

/// The maximum number of notices that are kept.
const NOTICES_MAX: usize = 5000;

/// Numbers the requests of a connection.
pub(super) type RequestId = u64;

/// The state of a connection, which its answers share.
pub(super) struct Exchange {
    /// After the end of the connection, the cause.
    wire: Result<Wire>,
    /// The request that the server is answering; `next_id` if there is none.
    answering: RequestId,
    next_id: RequestId,
    /// A request without an inbox is abandoned.
    inboxes: BTreeMap<RequestId, VecDeque<Frame>>,
    unread_bytes: usize,
    waiters: Arc<Waiters>,
    /// Wakes `waiters`.
    waker: Waker,
    /// Wakes the task that polls [`Exchange::poll_abandoned`].
    cleaner: Waker,
    /// `None` unless somebody has asked for them.
    pub(super) notices: Option<Vec<ServerError>>,
}

/// The tasks that wait for the socket, which itself remembers only one waker.
#[derive(Default)]
struct Waiters(Mutex<Vec<Waker>>);

impl Waiters {
    fn add(&self, waker: &Waker) {
        let mut wakers = self.0.lock();
        if !wakers.iter().any(|known| known.will_wake(waker)) {
            wakers.push(waker.clone());
        }
    }
}

impl Wake for Waiters {
    fn wake(self: Arc<Self>) {
        let wakers = std::mem::take(&mut *self.0.lock());
        wakers.into_iter().for_each(Waker::wake);
    }
}

impl Exchange {
    pub(super) fn new(wire: Wire) -> Exchange {
        let waiters = Arc::<Waiters>::default();
        Exchange {
            wire: Ok(wire),
            answering: 0,
            next_id: 0,
            inboxes: BTreeMap::new(),
            unread_bytes: 0,
            waker: waiters.clone().into(),
            waiters,
            cleaner: Waker::noop().clone(),
            notices: None,
        }
    }

    /// Queues messages that get no ReadyForQuery of their own.
    pub(super) fn send(&mut self, messages: BytesMut) {
        if let Ok(wire) = &mut self.wire {
            wire.send(messages);
        }
    }

    /// Queues messages that get one ReadyForQuery.
    pub(super) fn request(&mut self, messages: BytesMut) -> RequestId {
        self.send(messages);
        let id = self.next_id;
        self.next_id += 1;
        self.inboxes.insert(id, VecDeque::new());
        id
    }

    /// Discards what is left of an answer.
    pub(super) fn abandon(&mut self, id: RequestId) {
        let unread = self.inboxes.remove(&id).unwrap_or_default();
        self.unread_bytes -= unread.iter().map(Frame::size).sum::<usize>();
        self.wake_cleaner();
    }

    fn answers_nobody(&self) -> bool {
        self.wire.is_ok()
            && self.answering < self.next_id
            && !self.inboxes.contains_key(&self.answering)
    }

    fn wake_cleaner(&self) {
        if self.answers_nobody() {
            self.cleaner.wake_by_ref();
        }
    }

    /// Sends abandoned requests, and discards their answers. Otherwise the server would wait for this
    /// end while it holds locks.
    pub(super) fn poll_abandoned(&mut self, context: &mut Context<'_>) -> Poll<()> {
        self.cleaner.clone_from(context.waker());
        while self.answers_nobody() {
            ready!(self.poll_message(context));
        }
        Poll::Pending
    }

    /// Waits for the next message of an answer.
    pub(super) fn poll_answer(
        &mut self,
        id: RequestId,
        context: &mut Context<'_>,
    ) -> Poll<Result<Frame>> {
        loop {
            if let Some(frame) = self.inboxes.get_mut(&id).and_then(VecDeque::pop_front) {
                self.unread_bytes -= frame.size();
                return Poll::Ready(Ok(frame));
            }
            if let Err(error) = &self.wire {
                return Poll::Ready(Err(error.clone()));
            }
            ready!(self.poll_message(context));
        }
    }

    /// Is ready when all requests have left, or the connection has ended. Reads meanwhile.
    pub(super) fn poll_flush(&mut self, context: &mut Context<'_>) -> Poll<()> {
        while let Ok(wire) = &mut self.wire {
            self.waiters.add(context.waker());
            let mut shared = Context::from_waker(&self.waker);
            if wire.poll_flush(&mut shared).is_ready() {
                break;
            }
            ready!(self.poll_message(context));
        }
        Poll::Ready(())
    }

    /// Whether the connection has ended. Nobody reads an idle connection, so this does.
    pub(super) fn is_closed(&mut self) -> bool {
        let mut context = Context::from_waker(Waker::noop());
        while self.wire.is_ok()
            && self.answering == self.next_id
            && self.poll_message(&mut context).is_ready()
        {}
        self.wire.is_err()
    }

    /// Receives and delivers one message, or ends the connection.
    fn poll_message(&mut self, context: &mut Context<'_>) -> Poll<()> {
        let Ok(wire) = &mut self.wire else {
            return Poll::Ready(());
        };
        let received = match wire.take_frame().transpose() {
            Some(buffered) => buffered,
            None => {
                self.waiters.add(context.waker());
                ready!(wire.poll_receive(&mut Context::from_waker(&self.waker)))
            }
        };
        if let Err(error) = received.and_then(|frame| self.deliver(frame)) {
            tracing::debug!(%error, "a connection to PostgreSQL has ended");
            self.close(error);
        }
        Poll::Ready(())
    }

    /// Fails if the connection cannot go on.
    fn deliver(&mut self, frame: Frame) -> Result<()> {
        let tag = frame.tag;
        let outcome = match tag {
            // These can come at any time.
            NOTICE_RESPONSE_TAG => return self.note(frame),
            NOTIFICATION_RESPONSE_TAG | PARAMETER_STATUS_TAG => return Ok(()),
            ERROR_RESPONSE_TAG => refuse_fatal(frame.clone()),
            _ => Ok(()),
        };
        if self.answering == self.next_id {
            return outcome.and(Err(ClientError::unexpected()));
        }
        if let Some(inbox) = self.inboxes.get_mut(&self.answering) {
            if self.unread_bytes > UNREAD_BYTES_MAX {
                return Err(ClientError::of_message("too many answers are unread"));
            }
            self.unread_bytes += frame.size();
            inbox.push_back(frame);
        }
        if tag == READY_FOR_QUERY_TAG {
            self.answering += 1;
            self.wake_cleaner();
        }
        outcome
    }

    fn note(&mut self, frame: Frame) -> Result<()> {
        if let Some(notices) = &mut self.notices
            && notices.len() < NOTICES_MAX
            && let Message::NoticeResponse(body) = frame.parse()?
        {
            notices.push(ServerError::read(body.fields())?);
        }
        Ok(())
    }

    /// Closes the socket. What is not answered yet fails with `cause`.
    pub(super) fn close(&mut self, cause: ClientError) {
        let Ok(wire) = &mut self.wire else { return };
        // The server would log a session that ends without its last message.
        if !wire.has_unsent() {
            let mut last = BytesMut::new();
            frontend::terminate(&mut last);
            wire.send(last);
            let _ = wire.poll_flush(&mut Context::from_waker(Waker::noop()));
        }
        self.wire = Err(cause);
        self.waker.wake_by_ref();
    }
}

/// Fails if an ErrorResponse ends the session. Its SQLSTATE belongs only to the current request.
fn refuse_fatal(frame: Frame) -> Result<()> {
    if let Message::ErrorResponse(body) = frame.parse()?
        && let error = ServerError::read(body.fields())?
        && error.severity == Severity::Fatal
    {
        let cause = format!("the server has closed the connection: {}", error.message);
        return Err(ClientError::Network(cause));
    }
    Ok(())
}
