//! Moves messages through a socket. All progress is kept in buffers, so a caller may stop at any time.

use std::future::poll_fn;
use std::io;
use std::pin::{Pin, pin};
use std::task::{Context, Poll, ready};

use bytes::{Buf, BytesMut};
use postgres_protocol::message::backend::{Header, Message};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite};

use super::{ClientError, Result};

/// The size of the largest message that PostgreSQL can build.
const MESSAGE_BYTES_MAX: usize = 1 << 30;

/// The size of the largest message of a server that has not admitted this client yet.
const LOGIN_BYTES_MAX: usize = 64 << 10;

/// A read has room for at least the first number of bytes, and gets the second if it has not.
const ROOM_BYTES_MIN: usize = 4 << 10;
const ROOM_BYTES: usize = 32 << 10;

/// A connection with or without TLS.
pub(super) trait Socket: AsyncRead + AsyncWrite + Send + Unpin {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin> Socket for T {}

/// A whole message of the server.
#[derive(Clone)]
pub(super) struct Frame {
    pub(super) tag: u8,
    bytes: BytesMut,
}

impl Frame {
    pub(super) fn size(&self) -> usize {
        self.bytes.len()
    }

    pub(super) fn parse(mut self) -> Result<Message> {
        let message = Message::parse(&mut self.bytes).map_err(ClientError::of_message)?;
        message.ok_or_else(ClientError::unexpected)
    }
}

pub(super) struct Wire {
    socket: Box<dyn Socket>,
    unsent: BytesMut,
    /// Whether TLS may still hold bytes that were written.
    needs_flush: bool,
    /// It is reported after what the server has sent, which may tell why it has closed the socket.
    write_failure: Option<io::Error>,
    received: BytesMut,
    message_bytes_max: usize,
}

impl Wire {
    pub(super) fn new(socket: Box<dyn Socket>) -> Wire {
        Wire {
            socket,
            unsent: BytesMut::new(),
            needs_flush: false,
            write_failure: None,
            received: BytesMut::new(),
            message_bytes_max: LOGIN_BYTES_MAX,
        }
    }

    /// Accepts messages of all sizes that PostgreSQL can send.
    pub(super) fn end_login(&mut self) {
        self.message_bytes_max = MESSAGE_BYTES_MAX;
    }

    /// Queues whole messages.
    pub(super) fn send(&mut self, messages: BytesMut) {
        self.unsent.unsplit(messages);
    }

    pub(super) fn has_unsent(&self) -> bool {
        !self.unsent.is_empty()
    }

    /// Is ready when the socket has taken all that was queued, or has failed.
    pub(super) fn poll_flush(&mut self, context: &mut Context<'_>) -> Poll<()> {
        if self.has_unsent() || self.needs_flush {
            let written = ready!(self.poll_write(context));
            self.write_failure = self.write_failure.take().or(written.err());
            self.unsent = BytesMut::new();
            self.needs_flush = false;
        }
        Poll::Ready(())
    }

    fn poll_write(&mut self, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.needs_flush = true;
        while self.has_unsent() {
            match ready!(Pin::new(&mut self.socket).poll_write(context, &self.unsent))? {
                0 => return Poll::Ready(Err(io::ErrorKind::WriteZero.into())),
                written => self.unsent.advance(written),
            }
        }
        Pin::new(&mut self.socket).poll_flush(context)
    }

    /// Returns the next message if all of it has arrived.
    pub(super) fn take_frame(&mut self) -> Result<Option<Frame>> {
        let Some(header) = Header::parse(&self.received).map_err(ClientError::of_message)? else {
            return Ok(None);
        };
        let length = header.len().unsigned_abs() as usize;
        if length > self.message_bytes_max {
            let cause = format!("the server has announced a message of {length} bytes");
            return Err(ClientError::Protocol(cause));
        }
        Ok((self.received.len() > length).then(|| Frame {
            tag: header.tag(),
            bytes: self.received.split_to(length + 1),
        }))
    }

    /// Waits for the next message, and writes meanwhile. A server reads no more while its answers are
    /// not read, so finishing a large write first could block both ends.
    pub(super) fn poll_receive(&mut self, context: &mut Context<'_>) -> Poll<Result<Frame>> {
        let _ = self.poll_flush(context);
        loop {
            if let Some(frame) = self.take_frame()? {
                return Poll::Ready(Ok(frame));
            }
            // The buffer grows with the bytes that arrive, and not with the length that is announced.
            if self.received.capacity() - self.received.len() < ROOM_BYTES_MIN {
                self.received.reserve(ROOM_BYTES);
            }
            let failure = match pin!(self.socket.read_buf(&mut self.received)).poll(context) {
                Poll::Ready(Ok(1..)) => continue,
                Poll::Ready(Ok(0)) => io::Error::other("the server has closed it"),
                Poll::Ready(Err(error)) => error,
                Poll::Pending => match self.write_failure.take() {
                    Some(error) => error,
                    None => return Poll::Pending,
                },
            };
            return Poll::Ready(Err(ClientError::of_socket(failure)));
        }
    }

    pub(super) async fn receive(&mut self) -> Result<Frame> {
        poll_fn(|context| self.poll_receive(context)).await
    }
}
