//! One of the streams of a connection, which behaves like a socket.

use std::future::poll_fn;
use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, Waker, ready};

use bytes::{Buf, BytesMut};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::task::coop::poll_proceed;

use super::{ASK, CLOSE, DATA, END, FRAME_BYTES_MAX, Multiplexer, WINDOW_BYTES};

/// The capacity above which an empty buffer is freed.
const IDLE_BYTES_MAX: usize = 4 << 10;

/// One byte stream of a multiplexed connection. Written bytes are sent even if it is dropped.
pub struct Stream {
    connection: Multiplexer,
    number: u64,
}

/// Tells whether the other end has read what was written to a [`Stream`].
pub struct ReadAcknowledgement {
    connection: Multiplexer,
    number: u64,
}

impl ReadAcknowledgement {
    /// Whether it is known that all bytes were read. Each write of the other end tells what it has
    /// read before.
    pub fn is_complete(&self) -> bool {
        let state = self.connection.0.lock();
        let own = state.streams.get(&self.number);
        own.is_some_and(|stream| stream.unread == 0)
    }

    /// Waits until all bytes are read. Fails if the stream is closed first.
    pub async fn complete(&self) -> io::Result<()> {
        let sender = self.connection.0.lock().put(ASK, self.number, 0);
        sender.into_iter().for_each(Waker::wake);
        poll_fn(|context| {
            let mut state = self.connection.0.lock();
            match state.streams.get_mut(&self.number) {
                Some(own) if own.unread == 0 => Poll::Ready(Ok(())),
                Some(own) if !own.has_closed => {
                    own.writer = Some(context.waker().clone());
                    Poll::Pending
                }
                _ => Poll::Ready(Err(io::ErrorKind::BrokenPipe.into())),
            }
        })
        .await
    }
}

impl Stream {
    pub(super) fn new(connection: Multiplexer, number: u64) -> Stream {
        Stream { connection, number }
    }

    /// Returns a function with which any thread can check whether the next read would return end
    /// of file.
    pub fn watch_end(&self) -> impl Fn() -> bool + Send + Sync + use<> {
        let connection = self.connection.clone();
        let number = self.number;
        move || {
            connection
                .0
                .lock()
                .streams
                .get(&number)
                .is_some_and(|stream| stream.has_ended && stream.received.is_empty())
        }
    }

    /// Returns a handle that tells when the other end has read what was written.
    pub fn delivery(&self) -> ReadAcknowledgement {
        ReadAcknowledgement {
            connection: self.connection.clone(),
            number: self.number,
        }
    }

    fn send(&self, kind: u8, length: usize) {
        let sender = self.connection.0.lock().put(kind, self.number, length);
        sender.into_iter().for_each(Waker::wake);
    }
}

impl AsyncRead for Stream {
    fn poll_read(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        to: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let turn = ready!(poll_proceed(context));
        let mut state = self.connection.0.lock();
        let own = state
            .streams
            .get_mut(&self.number)
            .ok_or(io::ErrorKind::NotConnected)?;
        if own.received.is_empty() && !own.has_ended {
            own.reader = Some(context.waker().clone());
            return Poll::Pending;
        }
        turn.made_progress();
        let count = own.received.len().min(to.remaining());
        to.put_slice(&own.received[..count]);
        own.received.advance(count);
        if own.received.is_empty() && own.received.try_reclaim(IDLE_BYTES_MAX) {
            own.received = BytesMut::new();
        }
        own.read += count;
        if own.read >= WINDOW_BYTES / 2 || own.is_asked && own.received.is_empty() {
            let sender = state.tell_read(self.number);
            drop(state);
            sender.into_iter().for_each(Waker::wake);
        }
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for Stream {
    fn poll_write(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        let turn = ready!(poll_proceed(context));
        let mut state = self.connection.0.lock();
        let own = state
            .streams
            .get_mut(&self.number)
            .filter(|stream| !stream.has_closed)
            .ok_or(io::ErrorKind::BrokenPipe)?;
        if own.unread == WINDOW_BYTES {
            own.writer = Some(context.waker().clone());
            return Poll::Pending;
        }
        turn.made_progress();
        let count = bytes
            .len()
            .min(FRAME_BYTES_MAX)
            .min(WINDOW_BYTES - own.unread);
        own.unread += count;
        let sender = state.tell_read(self.number);
        let sender = state.put(DATA, self.number, count).or(sender);
        state.out.extend_from_slice(&bytes[..count]);
        drop(state);
        sender.into_iter().for_each(Waker::wake);
        Poll::Ready(Ok(count))
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.send(END, 0);
        Poll::Ready(Ok(()))
    }
}

impl Drop for Stream {
    fn drop(&mut self) {
        self.send(CLOSE, 0);
        let mut state = self.connection.0.lock();
        state.streams.remove(&self.number);
        state.wake_if_done();
    }
}
