//! Lets statements that are sent together share one Sync message.
//!
//! The driver ends each statement with Sync, for which the server sends a packet. That packet and
//! the wake-ups around it cost more than a short statement. So a layer below the driver removes all
//! but the last Sync of such a *pipeline*, and adds the ReadyForQuery messages that the driver expects.
//!
//! The client of pgwire 0.45 could send such a pipeline itself, but cannot take the driver's place. It
//! lacks SCRAM with channel binding, tries only the first host of a URL, ignores `target_session_attrs`,
//! and hides its socket, so that TCP keep-alive cannot be set. It also leaves prepared statements, rows
//! and abandoned requests to its caller.
//!
//! Source: PostgreSQL's documentation, "Message Flow", section "Pipelining".

use std::collections::VecDeque;
use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::task::{Context, Poll, ready};

use bytes::{Buf, BytesMut};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio_postgres::tls::{ChannelBinding, TlsStream};

/// The size of a message's tag and length.
const HEADER_BYTES: usize = 5;

const SYNC: &[u8] = b"S\0\0\0\x04";

/// The driver ignores the transaction status.
const READY_FOR_QUERY: &[u8] = b"Z\0\0\0\x05T";

/// Closes the unnamed portal. The answer shows where the answers to a pipeline begin, since the
/// driver's own Close is always followed by Sync.
const MARK: &[u8] = b"C\0\0\0\x06P\0";

/// A larger write is passed on as it is, instead of being copied.
const PIPELINE_BYTES_MAX: usize = 32 << 10;

/// A connection with or without TLS.
pub(super) trait Socket: AsyncRead + AsyncWrite + Send + Unpin {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin> Socket for T {}

/// Counts the scopes in which a connection may form pipelines.
#[derive(Clone, Default)]
pub(super) struct Pipelining(Arc<AtomicUsize>);

/// Allows pipelines until it is dropped.
pub(super) struct PipelineScope(Arc<AtomicUsize>);

impl Pipelining {
    /// The caller must work with and without a pipeline. In a pipeline, statements share their implicit
    /// transaction, and those after an error fail without being run, even COMMIT.
    pub(super) fn allow(&self) -> PipelineScope {
        self.0.fetch_add(1, Ordering::Release);
        PipelineScope(self.0.clone())
    }
}

impl Drop for PipelineScope {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::Release);
    }
}

/// Rewrites the messages of one connection.
#[derive(Default)]
struct Rewriter {
    /// The number of removed Syncs for each pipeline whose answers have not begun.
    pipelines: VecDeque<usize>,
    /// The number of ReadyForQuery messages that are still to be added to the current answers.
    owed: usize,
    follows_close: bool,
    /// The received part of the next header.
    header: Vec<u8>,
    /// The tag of the message that is being received, and the number of its missing bytes.
    body: Option<(u8, usize)>,
}

/// The tag of a message, and the size of its body.
fn parse_header(bytes: &[u8]) -> Option<(u8, usize)> {
    let [tag, length @ ..] = *bytes.first_chunk::<HEADER_BYTES>()?;
    Some((tag, (u32::from_be_bytes(length) as usize).saturating_sub(4)))
}

/// Splits off a request that executes a statement, and returns it without its Sync.
fn split_execution<'a>(bytes: &mut &'a [u8]) -> Option<&'a [u8]> {
    let all = *bytes;
    let mut end = 0;
    loop {
        let (tag, size) = parse_header(all.get(end..)?)?;
        end += HEADER_BYTES + size;
        match tag {
            b'P' | b'B' | b'D' => {}
            b'E' => break,
            _ => return None,
        }
    }
    *bytes = all.get(end..)?.strip_prefix(SYNC)?;
    all.get(..end)
}

impl Rewriter {
    /// Writes requests as a pipeline. Returns `false` unless they are several executions.
    fn join(&mut self, mut requests: &[u8], out: &mut BytesMut) -> bool {
        let executions: Vec<_> = std::iter::from_fn(|| split_execution(&mut requests)).collect();
        if executions.len() < 2 || !requests.is_empty() {
            return false;
        }
        self.pipelines.push_back(executions.len() - 1);
        for part in [MARK].into_iter().chain(executions).chain([SYNC]) {
            out.extend_from_slice(part);
        }
        true
    }

    /// Passes on received bytes, which may end anywhere in a message.
    fn receive(&mut self, mut bytes: &[u8], out: &mut BytesMut) {
        while !bytes.is_empty() {
            if self.body.is_none() {
                let (part, rest) =
                    bytes.split_at(bytes.len().min(HEADER_BYTES - self.header.len()));
                self.header.extend_from_slice(part);
                bytes = rest;
                self.begin_message(out);
            }
            let Some((tag, missing)) = self.body.take() else {
                return;
            };
            let (part, rest) = bytes.split_at(bytes.len().min(missing));
            out.extend_from_slice(part);
            bytes = rest;
            if part.len() < missing {
                self.body = Some((tag, missing - part.len()));
            } else {
                self.end_message(tag, out);
            }
        }
    }

    fn begin_message(&mut self, out: &mut BytesMut) {
        self.body = parse_header(&self.header);
        let Some((tag, _)) = self.body else { return };
        // The driver does not look at CloseComplete.
        if tag != b'3' {
            out.extend_from_slice(&self.header);
        }
        self.header.clear();
    }

    fn end_message(&mut self, tag: u8, out: &mut BytesMut) {
        // Notices, notifications and changed settings can come at any time.
        if matches!(tag, b'N' | b'A' | b'S') {
            return;
        }
        if std::mem::replace(&mut self.follows_close, tag == b'3') && tag != b'Z' {
            self.owed = self.pipelines.pop_front().unwrap_or(0);
        }
        let added = match tag {
            // CommandComplete and EmptyQueryResponse end a statement.
            b'C' | b'I' => self.owed.min(1),
            // The server has skipped statements. The driver fails them for the lack of BindComplete.
            b'Z' => self.owed,
            _ => 0,
        };
        self.owed -= added;
        (0..added).for_each(|_| out.extend_from_slice(READY_FOR_QUERY));
    }
}

/// The stream that the driver uses.
pub(super) struct PipelineStream {
    socket: Box<dyn Socket>,
    /// The hash of the server's certificate, as in RFC 5929, section 4.1.
    certificate_hash: Option<Vec<u8>>,
    pipelining: Pipelining,
    rewriter: Rewriter,
    /// Whether the last write was partial, so that the next may begin within a message.
    is_within_request: bool,
    unsent: BytesMut,
    unread: BytesMut,
}

impl PipelineStream {
    pub(super) fn new(
        socket: Box<dyn Socket>,
        certificate_hash: Option<Vec<u8>>,
        pipelining: Pipelining,
    ) -> PipelineStream {
        PipelineStream {
            socket,
            certificate_hash,
            pipelining,
            rewriter: Rewriter::default(),
            is_within_request: false,
            unsent: BytesMut::new(),
            unread: BytesMut::new(),
        }
    }

    fn poll_unsent(&mut self, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        while !self.unsent.is_empty() {
            match ready!(Pin::new(&mut self.socket).poll_write(context, &self.unsent))? {
                0 => return Poll::Ready(Err(io::ErrorKind::WriteZero.into())),
                written => self.unsent.advance(written),
            }
        }
        Poll::Ready(Ok(()))
    }
}

impl TlsStream for PipelineStream {
    fn channel_binding(&self) -> ChannelBinding {
        let hash = self.certificate_hash.clone();
        hash.map_or_else(ChannelBinding::none, ChannelBinding::tls_server_end_point)
    }
}

impl AsyncRead for PipelineStream {
    fn poll_read(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let this = self.get_mut();
        let start = buffer.filled().len();
        while this.unread.is_empty() {
            ready!(Pin::new(&mut this.socket).poll_read(context, buffer))?;
            let received = &buffer.filled()[start..];
            if received.is_empty() {
                break;
            }
            this.rewriter.receive(received, &mut this.unread);
            buffer.set_filled(start);
        }
        let count = this.unread.len().min(buffer.remaining());
        buffer.put_slice(&this.unread[..count]);
        this.unread.advance(count);
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for PipelineStream {
    fn poll_write(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        let this = self.get_mut();
        ready!(this.poll_unsent(context))?;
        if this.pipelining.0.load(Ordering::Acquire) > 0
            && !this.is_within_request
            && bytes.len() <= PIPELINE_BYTES_MAX
            && this.rewriter.join(bytes, &mut this.unsent)
        {
            return Poll::Ready(Ok(bytes.len()));
        }
        let written = ready!(Pin::new(&mut this.socket).poll_write(context, bytes))?;
        this.is_within_request = written < bytes.len();
        Poll::Ready(Ok(written))
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        ready!(self.poll_unsent(context))?;
        Pin::new(&mut self.socket).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        ready!(self.poll_unsent(context))?;
        Pin::new(&mut self.socket).poll_shutdown(context)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A message for each tag. The bodies look like messages, too.
    fn messages(tags: &str) -> Vec<u8> {
        let message = |tag: u8| match tag {
            b'Z' => READY_FOR_QUERY.to_vec(),
            b'S' | b'1' | b'2' | b'3' => vec![tag, 0, 0, 0, 4],
            _ => vec![tag, 0, 0, 0, 9, b'3', 0, 0, 0, 4],
        };
        tags.bytes().flat_map(message).collect()
    }

    #[test]
    fn only_executions_share_a_sync() {
        let mut rewriter = Rewriter::default();
        let mut out = BytesMut::new();
        for tags in ["BES", "QBESBES", "PDSBES", "BESBESCS", "BESBE"] {
            assert!(!rewriter.join(&messages(tags), &mut out), "{tags}");
        }
        assert!(rewriter.join(&messages("PBDESBES"), &mut out));
        assert_eq!(out.to_vec(), [MARK.to_vec(), messages("PBDEBES")].concat());
    }

    #[test]
    fn each_statement_of_a_pipeline_gets_its_own_answer() {
        for (received, expected) in [
            ("32C2DDC2CZ2CZ", "2CZ2DDCZ2CZ2CZ"),
            ("CCZ3NZ3N12C2I2CZ", "CCZNZN12CZ2IZ2CZ"),
            ("32C2DEZ2CZ", "2CZ2DEZZ2CZ"),
            ("3EZ", "EZZZ"),
        ] {
            for size in 1..100 {
                let mut rewriter = Rewriter::default();
                let mut out = BytesMut::new();
                assert!(rewriter.join(&messages("BESBESBES"), &mut BytesMut::new()));
                for part in messages(received).chunks(size) {
                    rewriter.receive(part, &mut out);
                }
                assert_eq!(out.to_vec(), messages(expected), "{received} by {size}");
            }
        }
    }
}
