//! The byte stream of a client's connection.
//!
//! Responses are collected in `out`. They are written at once when the protocol
//! requires it (Sync, Flush, the end of a simple query) or when they exceed
//! [`FLUSH_SIZE`]. The size of buffers depends on the bytes that were received,
//! never on the length that a client announces.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use bytes::{Buf, Bytes, BytesMut};
use pyql_base::error::{Error, SqlState};
use pyql_base::limits::NodeLimits;
use pyql_rpc::multiplex::ReadAcknowledgement;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio_util::sync::CancellationToken;

use super::client_socket::ClientSocket;
use super::error::Stop;
use super::introduction::FORWARDED_STATE;

/// The size from which on responses are written. It is about the size of a
/// socket buffer.
pub(super) const FLUSH_SIZE: usize = 64 * 1024;

/// The buffer space that is allocated for reading: for the beginning of a request, which
/// is all that an idle client needs, and for more.
const FIRST_READ_SIZE: usize = 1280;
const READ_SIZE: usize = 16 * 1024;

/// Longer messages are accepted only if the process has enough memory.
const LARGE_MESSAGE: usize = 1 << 20;

/// The minimum free space in the buffer before a read.
const MIN_READ_SIZE: usize = 1024;

/// Larger buffers are freed when they are empty, so that idle clients use
/// little memory.
const KEEP_SIZE: usize = 4 * 1024;

/// The maximum number of bytes that are read ahead while a statement runs.
const LOOKAHEAD_SIZE: usize = 256 * 1024;

/// The time, and the number of bytes, for which the client's remaining messages
/// are read after the last response.
const LINGER_MAX: Duration = Duration::from_secs(1);
const LINGER_BYTES: usize = 4 << 20;

/// The time for a client whose session is terminated to read its responses.
const LAST_WRITE_MAX: Duration = Duration::from_millis(200);

/// The maximum length of messages that contain data. This is PostgreSQL's limit
/// for a value.
const MAX_LARGE_MESSAGE: usize = 0x3fff_ffff - 1;

/// The maximum length of other messages, as in PostgreSQL.
const MAX_SMALL_MESSAGE: usize = 10_000;

/// The maximum length of authentication messages, as in PostgreSQL.
const MAX_AUTHENTICATION_MESSAGE: usize = 65_535;

/// The maximum length of a startup message, as in PostgreSQL.
const MAX_STARTUP_PACKET: usize = 10_000;

pub(super) trait Socket: AsyncRead + AsyncWrite + Send + Unpin {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin> Socket for T {}

/// A plain or encrypted stream. The cost of the dynamic call is negligible
/// compared to the system call.
pub(super) type Stream = Box<dyn Socket>;

pub(super) struct Wire {
    /// Marks the [`ClientSocket`] as closed. It must be dropped before the stream.
    client: Option<ClosedOnDrop>,
    stream: Stream,
    input: BytesMut,
    pub(super) out: Vec<u8>,
    /// Set after authentication, when all messages are allowed. The limits
    /// determine whether there is memory for large ones.
    open: Option<Arc<NodeLimits>>,
    /// The number of bytes of all messages that were returned.
    taken: usize,
    /// The number of times that responses were written.
    sent: usize,
    is_abandoned: bool,
    /// Cancelled when another session terminates this one. Writes then no longer wait.
    pub(super) terminated: CancellationToken,
    /// Confirms delivery of provisional answers; `None` unless the stream leads to a node that
    /// accepts them.
    pub(super) delivery: Option<ReadAcknowledgement>,
}

/// Shorter message bodies are copied, which is cheaper than sharing the buffer.
const SHORT_BODY: usize = 128;

/// A message from the client.
#[derive(Debug)]
pub(super) struct Frame {
    pub(super) tag: u8,
    pub(super) body: Body,
}

/// The body of a message.
#[derive(Debug)]
pub(super) enum Body {
    Short { bytes: [u8; SHORT_BODY], length: u8 },
    Long(Bytes),
}

impl Body {
    /// Takes a body of this length from the start of the buffer.
    fn take(input: &mut BytesMut, length: usize) -> Body {
        match u8::try_from(length) {
            Ok(short) if length <= SHORT_BODY => {
                let mut bytes = [0; SHORT_BODY];
                bytes[..length].copy_from_slice(&input[..length]);
                input.advance(length);
                Body::Short {
                    bytes,
                    length: short,
                }
            }
            _ => Body::Long(input.split_to(length).freeze()),
        }
    }
}

impl std::ops::Deref for Body {
    type Target = [u8];

    fn deref(&self) -> &[u8] {
        match self {
            Body::Short { bytes, length } => &bytes[..usize::from(*length)],
            Body::Long(bytes) => bytes,
        }
    }
}

impl Wire {
    pub(super) fn new(stream: Stream) -> Wire {
        Wire {
            client: None,
            stream,
            input: BytesMut::new(),
            out: Vec::new(),
            open: None,
            taken: 0,
            sent: 0,
            is_abandoned: false,
            terminated: CancellationToken::new(),
            delivery: None,
        }
    }

    /// Allows all messages. Before this call, only authentication messages are
    /// allowed.
    pub(super) fn open(&mut self, limits: Arc<NodeLimits>) {
        self.open = Some(limits);
    }

    /// Keeps `client` informed about unprocessed messages until the connection
    /// ends.
    pub(super) fn watch(&mut self, client: ClientSocket) {
        self.client.get_or_insert_with(|| ClosedOnDrop(client));
    }

    /// Fails if the process has too little memory to encode a value of this size.
    pub(super) fn check_room(&self, bytes: usize) -> Result<(), Error> {
        match &self.open {
            Some(limits) if bytes > LARGE_MESSAGE => limits.check_available(bytes),
            _ => Ok(()),
        }
    }

    /// Fails if the client has already sent more bytes. Data from before a TLS
    /// handshake must never be treated as encrypted.
    pub(super) fn is_drained(&self) -> Result<(), Stop> {
        if self.input.is_empty() {
            return Ok(());
        }
        Err(protocol_fatal(
            "received unencrypted data after SSL request",
        ))
    }

    /// Returns the stream, the buffer with what was already received, and the termination token.
    pub(super) fn parts(&mut self) -> (&mut Stream, &mut BytesMut, &CancellationToken) {
        (&mut self.stream, &mut self.input, &self.terminated)
    }

    /// Returns what was received and not processed yet.
    pub(super) fn received(&self) -> &[u8] {
        &self.input
    }

    /// Returns the tags and bodies of the complete messages that were not processed yet.
    pub(super) fn received_messages(&self) -> impl Iterator<Item = (u8, &[u8])> {
        let mut rest = self.received();
        std::iter::from_fn(move || {
            let ([tag, length @ ..], after) = rest.split_first_chunk::<5>()?;
            let length = (u32::from_be_bytes(*length) as usize).checked_sub(4)?;
            let (body, after) = after.split_at_checked(length)?;
            rest = after;
            Some((*tag, body))
        })
    }

    /// Returns the number of bytes of all messages that were processed.
    pub(super) fn taken(&self) -> usize {
        self.taken
    }

    /// Returns the number of times that responses were written.
    pub(super) fn sent(&self) -> usize {
        self.sent
    }

    /// Discards this number of received bytes.
    pub(super) fn skip(&mut self, bytes: usize) {
        self.input.advance(bytes);
    }

    /// Takes back messages that were returned, to be processed again.
    pub(super) fn put_back(&mut self, messages: &[u8]) {
        let rest = std::mem::replace(&mut self.input, BytesMut::from(messages));
        self.input.extend_from_slice(&rest);
    }

    /// Returns the stream, for use under TLS.
    pub(super) fn into_stream(self) -> Stream {
        self.stream
    }

    /// Returns the next message if it was received completely.
    pub(super) fn buffered(&mut self) -> Result<Option<Frame>, Stop> {
        let Some(header) = self.input.first_chunk::<5>() else {
            return Ok(None);
        };
        let [tag, length @ ..] = *header;
        let length = u32::from_be_bytes(length) as usize;
        let is_from_node = tag == FORWARDED_STATE && self.delivery.is_some();
        // Relays leave passwords out of their journals, so a late one would shift what they resend.
        let is_expected = self.open.is_some() != (tag == b'p');
        let limit = match limit(tag).or(is_from_node.then_some(MAX_LARGE_MESSAGE)) {
            Some(limit) if is_expected => limit,
            _ => {
                let message = format!("invalid frontend message type {tag}");
                return Err(protocol_fatal(message));
            }
        };
        if !(4..=limit).contains(&length) {
            return Err(protocol_fatal("invalid message length"));
        }
        if self.input.len() < 1 + length {
            if length > LARGE_MESSAGE
                && let Some(limits) = &self.open
            {
                let rest = 1 + length - self.input.len();
                limits.check_available(rest).map_err(Stop::Fatal)?;
            }
            return Ok(None);
        }
        self.input.advance(5);
        self.taken += 1 + length;
        let body = Body::take(&mut self.input, length - 4);
        self.inform_client_socket();
        Ok(Some(Frame { tag, body }))
    }

    /// Waits for the next packet of the startup phase, which has a length but
    /// no type.
    pub(super) async fn startup_packet(&mut self) -> Result<Bytes, Stop> {
        self.packet(MAX_STARTUP_PACKET).await
    }

    /// Waits for the next packet that has a length but no type, of at most `length_max` bytes.
    pub(super) async fn packet(&mut self, length_max: usize) -> Result<Bytes, Stop> {
        loop {
            if let Some(length) = self.input.first_chunk::<4>() {
                let length = u32::from_be_bytes(*length) as usize;
                if !(8..=length_max).contains(&length) {
                    return Err(protocol_fatal("invalid length of startup packet"));
                }
                if self.input.len() >= length {
                    self.input.advance(4);
                    return Ok(self.input.split_to(length - 4).freeze());
                }
            }
            self.fill().await?;
        }
    }

    /// Waits for more bytes. Dropping the future loses no data.
    pub(super) async fn fill(&mut self) -> Result<(), Stop> {
        make_room(&mut self.input);
        match self.stream.read_buf(&mut self.input).await? {
            0 => Err(Stop::Gone(io::ErrorKind::UnexpectedEof.into())),
            _ => {
                self.inform_client_socket();
                Ok(())
            }
        }
    }

    fn inform_client_socket(&self) {
        if let Some(ClosedOnDrop(client)) = &self.client {
            client.set_has_sent_more(!self.expects_nothing());
        }
    }

    /// Waits for the next message.
    pub(super) async fn frame(&mut self) -> Result<Frame, Stop> {
        loop {
            if let Some(frame) = self.buffered()? {
                return Ok(frame);
            }
            self.fill().await?;
        }
    }

    /// Whether the client has sent nothing after the running statement, except for Sync or Flush.
    pub(super) fn expects_nothing(&self) -> bool {
        let is_sync = |frame: &[u8]| matches!(frame, [b'S' | b'H', 0, 0, 0, 4]);
        self.input.chunks(5).all(is_sync)
    }

    /// Whether there is space for reading ahead while a statement runs.
    pub(super) fn has_room(&self) -> bool {
        self.input.len() < LOOKAHEAD_SIZE
    }

    /// Whether Sync follows, possibly after messages that run nothing. The
    /// statement before it is then a transaction of its own.
    pub(super) async fn sync_follows(&mut self) -> Result<bool, Stop> {
        let mut at = 0;
        loop {
            while let Some(header) = self.input.get(at..at + 5) {
                match header[0] {
                    b'S' => return Ok(true),
                    b'C' => {}
                    _ => return Ok(false),
                }
                let length = u32::from_be_bytes([header[1], header[2], header[3], header[4]]);
                at += 1 + length as usize;
                if at > LOOKAHEAD_SIZE {
                    return Ok(false);
                }
            }
            self.fill().await?;
        }
    }

    /// Writes the collected responses. Waits until the client has read enough
    /// of them.
    pub(super) async fn flush(&mut self) -> Result<(), Stop> {
        if self.is_abandoned {
            return Err(Stop::Gone(io::ErrorKind::ConnectionAborted.into()));
        }
        if !self.out.is_empty() {
            let write = async {
                self.stream.write_all(&self.out).await?;
                self.stream.flush().await
            };
            unless_terminated(&self.terminated, write).await?;
            self.out.clear();
            self.sent += 1;
        }
        Ok(())
    }

    /// Waits until the client's node has read everything that was written.
    pub(super) async fn deliver(&mut self) -> Result<(), Stop> {
        match &self.delivery {
            Some(delivery) if !delivery.is_complete() => {
                Ok(unless_terminated(&self.terminated, delivery.complete()).await?)
            }
            _ => Ok(()),
        }
    }

    /// Writes the collected responses and closes the sending side. Under TLS
    /// this sends a close_notify alert, without which clients report a
    /// truncated connection.
    pub(super) async fn close(&mut self) -> Result<(), Stop> {
        self.flush().await?;
        Ok(self.stream.shutdown().await?)
    }

    /// Reads the client's remaining messages after the last response. If a
    /// socket is closed with unread data, the connection is reset and the
    /// response may be lost.
    pub(super) async fn linger(&mut self) {
        let rest = async {
            let mut read = 0;
            while read < LINGER_BYTES {
                self.input.clear();
                match self.stream.read_buf(&mut self.input).await {
                    Ok(0) | Err(_) => return,
                    Ok(bytes) => read += bytes,
                }
            }
        };
        // If the client stays connected without sending anything, the
        // connection is closed.
        let _ = tokio::time::timeout(LINGER_MAX, rest).await;
    }

    /// Lets every later write fail, including that of the collected responses.
    pub(super) fn abandon(&mut self) {
        self.is_abandoned = true;
    }

    /// Frees the memory of large messages.
    pub(super) fn shrink(&mut self) {
        if self.out.is_empty() && self.out.capacity() > KEEP_SIZE {
            self.out = Vec::new();
        }
        shrink(&mut self.input);
    }
}

/// Makes room in a buffer for the next read.
pub(super) fn make_room(input: &mut BytesMut) {
    if input.capacity() - input.len() < MIN_READ_SIZE {
        input.reserve(if input.is_empty() {
            FIRST_READ_SIZE
        } else {
            READ_SIZE
        });
    }
}

/// Grows the buffer after a read of this size, unless the read was small.
pub(super) fn grow_after(input: &mut BytesMut, read: usize) {
    if read >= MIN_READ_SIZE {
        input.reserve(READ_SIZE);
    }
}

/// Frees a large buffer that is empty.
pub(super) fn shrink(input: &mut BytesMut) {
    if input.is_empty() && input.try_reclaim(KEEP_SIZE + 1) {
        *input = BytesMut::new();
    }
}

/// Runs `work`, but abandons it if it has to wait and the session is terminated.
pub(super) async fn unless_terminated(
    terminated: &CancellationToken,
    work: impl Future<Output = io::Result<()>>,
) -> io::Result<()> {
    let too_late = async {
        terminated.cancelled().await;
        tokio::time::sleep(LAST_WRITE_MAX).await;
    };
    tokio::select! {
        biased;
        done = work => done,
        () = too_late => Err(io::ErrorKind::ConnectionAborted.into()),
    }
}

/// Tells a [`ClientSocket`] that its connection was closed.
struct ClosedOnDrop(ClientSocket);

impl Drop for ClosedOnDrop {
    fn drop(&mut self) {
        self.0.close();
    }
}

pub(super) fn protocol_fatal(message: impl Into<String>) -> Stop {
    Stop::Fatal(Error::new(SqlState::PROTOCOL_VIOLATION, message))
}

/// Returns the maximum length of a message with this type, or `None` if the
/// type is invalid.
fn limit(tag: u8) -> Option<usize> {
    match tag {
        b'Q' | b'P' | b'B' | b'F' | b'd' => Some(MAX_LARGE_MESSAGE),
        b'p' => Some(MAX_AUTHENTICATION_MESSAGE),
        b'C' | b'D' | b'E' | b'H' | b'S' | b'X' | b'c' | b'f' => Some(MAX_SMALL_MESSAGE),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn wire(bytes: &[u8]) -> Wire {
        let mut wire = Wire::new(Box::new(tokio::io::empty()));
        wire.input.extend_from_slice(bytes);
        wire.open(Arc::new(NodeLimits::new(None, std::path::Path::new("/"))));
        wire
    }

    fn message_of(stop: Stop) -> String {
        match stop {
            Stop::Fatal(error) => error.message().to_owned(),
            stop => panic!("not fatal: {stop:?}"),
        }
    }

    #[test]
    fn frames_come_whole_or_not_at_all() {
        let bytes = b"Q\0\0\0\x06x\0S\0\0\0\x04";
        for end in 0..7 {
            assert!(wire(&bytes[..end]).buffered().unwrap().is_none(), "{end}");
        }
        let mut wire = wire(bytes);
        let frame = wire.buffered().unwrap().unwrap();
        assert_eq!((frame.tag, &*frame.body), (b'Q', &b"x\0"[..]));
        assert_eq!(wire.buffered().unwrap().unwrap().tag, b'S');
        assert!(wire.buffered().unwrap().is_none());
    }

    #[test]
    fn invalid_frame_closes_the_connection() {
        let refused = |bytes: &[u8]| message_of(wire(bytes).buffered().unwrap_err());
        assert_eq!(refused(b"G\0\0\0\x04"), "invalid frontend message type 71");
        for bytes in [b"Q\0\0\0\x03", b"Q\xff\xff\xff\xff", b"S\0\0\xff\xff"] {
            assert_eq!(refused(bytes), "invalid message length");
        }
        let mut unknown = wire(b"Q\0\0\0\x06x\0");
        unknown.open = None;
        assert!(unknown.buffered().is_err());
    }

    #[tokio::test]
    async fn startup_packets_are_short() {
        let packet = |bytes: &'static [u8]| async move { wire(bytes).startup_packet().await };
        assert_eq!(
            &*packet(b"\0\0\0\x08\x04\xd2\x16\x2f").await.unwrap(),
            [4, 210, 22, 47]
        );
        for bytes in [&b"\0\0\0\x07"[..], b"GET / HTTP/1.1\r\n", b"\0\0\x27\x11"] {
            assert!(matches!(packet(bytes).await, Err(Stop::Fatal(_))));
        }
        assert!(matches!(packet(b"\0\0\0\x08").await, Err(Stop::Gone(_))));
    }

    #[tokio::test]
    async fn finds_the_sync_behind_a_statement() {
        for (bytes, expected) in [
            (&b"S\0\0\0\x04"[..], true),
            (b"C\0\0\0\x06S\0S\0\0\0\x04", true),
            (b"H\0\0\0\x04S\0\0\0\x04", false),
            (b"E\0\0\0\x09\0\0\0\0\0S\0\0\0\x04", false),
        ] {
            assert_eq!(wire(bytes).sync_follows().await.unwrap(), expected);
        }
        assert!(wire(b"S\0\0").sync_follows().await.is_err());
    }
}
