//! Many byte streams over one connection.
//!
//! The leader answers all writes of a log entry at the same time. With a connection for each
//! session, each answer would cost a TLS record and two system calls; here they share them.
//!
//! A frame has a kind (1 byte), the number of its stream (8) and a length (4), with the most
//! significant bytes first. Only the end that has connected opens streams. Each has a window as
//! in HTTP/2 (RFC 9113, section 5.2), so one that is not read never delays the others.
//!
//! Both ends send a frame at least once in a second, and end a connection that falls silent. A
//! network may drop the packets of one connection only, which the calls of the log would not show.

mod stream;

use std::collections::HashMap;
use std::future::poll_fn;
use std::io;
use std::sync::Arc;
use std::task::{Poll, Waker};
use std::time::Duration;

use bytes::{Buf, BufMut, BytesMut};
use parking_lot::Mutex;
use pyql_base::runtime::{Runtime, Scaled};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};

pub use stream::{ReadAcknowledgement, Stream};

/// The number of bytes of a stream that may be sent but not yet read.
const WINDOW_BYTES: usize = 256 << 10;
/// The maximum length of a frame's data.
const FRAME_BYTES_MAX: usize = 32 << 10;
const HEADER_BYTES: usize = 13;
/// A connection with more streams is closed. Nodes have fewer sessions.
const STREAMS_MAX: usize = 1 << 20;
/// The timeout for the last bytes to arrive after all streams have ended.
const LINGER_MAX: Duration = Duration::from_secs(2);

const PING_EVERY: Scaled = Scaled::from_secs(1);

const PING: u8 = b'P';
const OPEN: u8 = b'O';
/// A frame with data. Only this kind is followed by as many bytes as its length says.
const DATA: u8 = b'D';
/// A frame that acknowledges that as many bytes as its length says were read.
const READ: u8 = b'R';
/// A frame that asks for an acknowledgement once all bytes are read.
const ASK: u8 = b'A';
/// A frame that ends the sender's direction of a stream.
const END: u8 = b'E';
/// A frame that closes a stream in both directions.
const CLOSE: u8 = b'C';

/// Whether an end of a connection opens streams or accepts them.
#[derive(Clone, Copy)]
pub enum Side {
    /// The end that has connected: the node of the client.
    Opens,
    /// The end that was connected to, which runs the sessions.
    Accepts,
}

impl Side {
    /// The number of pings without any frame in return after which this end closes the connection.
    /// The client's node does so first, before the leader releases the client's locks.
    fn silent_pings_max(self) -> u32 {
        match self {
            Side::Opens => 6,
            Side::Accepts => 10,
        }
    }
}

/// One end of a connection. Nothing is sent or received without [`Multiplexer::run`].
#[derive(Clone, Default)]
pub struct Multiplexer(Arc<Mutex<ConnectionState>>);

#[derive(Default)]
struct ConnectionState {
    streams: HashMap<u64, StreamState>,
    last: u64,
    /// The frames to send: at most a window for each stream.
    out: Vec<u8>,
    sender: Option<Waker>,
    closer: Option<Waker>,
    ends_when_unused: bool,
    has_ended: bool,
    /// The number of pings that were sent since bytes last arrived.
    silent_pings: u32,
}

/// The state of a stream.
#[derive(Default)]
struct StreamState {
    received: BytesMut,
    /// The number of bytes that were read here but not acknowledged yet.
    read: usize,
    /// The number of bytes that were written here but not acknowledged yet.
    unread: usize,
    /// Whether the other end waits to hear that all its bytes are read.
    is_asked: bool,
    /// Whether the other end has stopped writing, and whether it has closed the stream.
    has_ended: bool,
    has_closed: bool,
    reader: Option<Waker>,
    writer: Option<Waker>,
}

impl Multiplexer {
    /// Opens a stream, unless the connection has ended.
    pub fn open(&self) -> Option<Stream> {
        let mut state = self.0.lock();
        if state.has_ended || state.is_done() {
            return None;
        }
        let number = state.last + 1;
        state.last = number;
        state.streams.insert(number, StreamState::default());
        state.put(OPEN, number, 0).into_iter().for_each(Waker::wake);
        Some(Stream::new(self.clone(), number))
    }

    /// Lets the connection end with its last stream.
    pub fn end_when_unused(&self) {
        let mut state = self.0.lock();
        state.ends_when_unused = true;
        state.wake_if_done();
    }

    /// Carries the frames until the connection ends, and with it all streams. `accept` gets those
    /// that the other end opens.
    pub async fn run(
        &self,
        connection: impl AsyncRead + AsyncWrite,
        side: Side,
        accept: impl FnMut(Stream),
    ) {
        let _closing = ClosesAll(self);
        let (from, to) = tokio::io::split(connection);
        let sending = async {
            // What has arrived is still read. That fails, too, or finds the end.
            let _ = self.send(to).await;
            std::future::pending().await
        };
        tokio::select! {
            biased;
            received = self.receive(from, accept) => if let Err(error) = received {
                tracing::debug!(%error, "a connection for sessions has ended");
            },
            () = sending => {}
            () = self.linger() => {}
            () = self.ping(side) => tracing::warn!("a connection for sessions has fallen silent"),
        }
    }

    /// Completes when the other end is silent. Pings are counted, not the time, so that an end
    /// that was paused does not blame the other.
    async fn ping(&self, side: Side) {
        loop {
            Runtime::current().sleep(PING_EVERY.get()).await;
            let mut state = self.0.lock();
            state.silent_pings += 1;
            if state.silent_pings > side.silent_pings_max() {
                return;
            }
            state.put(PING, 0, 0).into_iter().for_each(Waker::wake);
        }
    }

    async fn linger(&self) {
        poll_fn(|context| {
            let mut state = self.0.lock();
            state.closer = Some(context.waker().clone());
            if state.is_done() {
                Poll::Ready(())
            } else {
                Poll::Pending
            }
        })
        .await;
        Runtime::current().sleep(LINGER_MAX).await;
    }

    async fn send(&self, mut to: impl AsyncWrite + Unpin) -> io::Result<()> {
        let mut frames = Vec::new();
        loop {
            poll_fn(|context| {
                let mut state = self.0.lock();
                if !state.out.is_empty() || state.is_done() {
                    return Poll::Ready(());
                }
                state.sender = Some(context.waker().clone());
                Poll::Pending
            })
            .await;
            // Other tasks that are about to write go first.
            tokio::task::yield_now().await;
            std::mem::swap(&mut frames, &mut self.0.lock().out);
            if frames.is_empty() {
                return to.shutdown().await;
            }
            to.write_all(&frames).await?;
            to.flush().await?;
            frames.clear();
            frames.shrink_to(WINDOW_BYTES);
        }
    }

    async fn receive(
        &self,
        mut from: impl AsyncRead + Unpin,
        mut accept: impl FnMut(Stream),
    ) -> io::Result<()> {
        let mut input = BytesMut::new();
        let mut woken = Vec::new();
        let mut opened = Vec::new();
        loop {
            input.reserve(FRAME_BYTES_MAX);
            if from.read_buf(&mut input).await? == 0 {
                return Ok(());
            }
            let taken = self
                .0
                .lock()
                .take_frames(&mut input, &mut woken, &mut opened);
            woken.drain(..).for_each(Waker::wake);
            taken?;
            for number in opened.drain(..) {
                accept(Stream::new(self.clone(), number));
            }
        }
    }
}

impl ConnectionState {
    fn is_done(&self) -> bool {
        self.ends_when_unused && self.streams.is_empty()
    }

    fn wake_if_done(&mut self) {
        if self.is_done() {
            self.sender
                .take()
                .into_iter()
                .chain(self.closer.take())
                .for_each(Waker::wake);
        }
    }

    /// Appends the header of a frame. Returns the task to wake.
    #[must_use]
    fn put(&mut self, kind: u8, number: u64, length: usize) -> Option<Waker> {
        self.out.put_u8(kind);
        self.out.put_u64(number);
        self.out.put_u32(length as u32);
        self.sender.take()
    }

    /// Tells the other end how many bytes of a stream were read. Returns the task to wake.
    #[must_use]
    fn tell_read(&mut self, number: u64) -> Option<Waker> {
        let own = self.streams.get_mut(&number)?;
        own.is_asked &= !own.received.is_empty();
        let read = Some(std::mem::take(&mut own.read)).filter(|bytes| *bytes > 0)?;
        self.put(READ, number, read)
    }

    /// Takes the complete frames from the input.
    fn take_frames(
        &mut self,
        input: &mut BytesMut,
        woken: &mut Vec<Waker>,
        opened: &mut Vec<u64>,
    ) -> io::Result<()> {
        self.silent_pings = 0;
        while let Some((mut header, rest)) = input.split_at_checked(HEADER_BYTES) {
            let kind = header.get_u8();
            let number = header.get_u64();
            let length = header.get_u32() as usize;
            if length > WINDOW_BYTES {
                return Err(io::ErrorKind::InvalidData.into());
            }
            let Some(data) = rest.get(..if kind == DATA { length } else { 0 }) else {
                break;
            };
            let is_new = number > self.last && self.streams.len() < STREAMS_MAX;
            match (kind, self.streams.get_mut(&number)) {
                (OPEN, None) if is_new => {
                    self.last = number;
                    self.streams.insert(number, StreamState::default());
                    opened.push(number);
                }
                (DATA, Some(stream)) if stream.received.len() + length <= WINDOW_BYTES => {
                    stream.received.extend_from_slice(data);
                    woken.extend(stream.reader.take());
                }
                (READ, Some(stream)) if length <= stream.unread => {
                    stream.unread -= length;
                    woken.extend(stream.writer.take());
                }
                (ASK, Some(stream)) => {
                    stream.is_asked = true;
                    woken.extend(self.tell_read(number));
                }
                (END, Some(stream)) => {
                    stream.has_ended = true;
                    woken.extend(stream.reader.take());
                }
                (CLOSE, Some(stream)) => woken.extend(stream.close()),
                (PING, _) => {}
                // It was closed here.
                (DATA | READ | ASK | END | CLOSE, None) => {}
                _ => return Err(io::ErrorKind::InvalidData.into()),
            }
            input.advance(HEADER_BYTES + data.len());
        }
        Ok(())
    }
}

impl StreamState {
    fn close(&mut self) -> impl Iterator<Item = Waker> + use<> {
        (self.has_ended, self.has_closed) = (true, true);
        self.reader.take().into_iter().chain(self.writer.take())
    }
}

/// Closes all streams when it is dropped.
struct ClosesAll<'a>(&'a Multiplexer);

impl Drop for ClosesAll<'_> {
    fn drop(&mut self) {
        let mut state = self.0.0.lock();
        (state.has_ended, state.out) = (true, Vec::new());
        state
            .streams
            .values_mut()
            .flat_map(StreamState::close)
            .for_each(Waker::wake);
    }
}

#[cfg(test)]
mod tests;
