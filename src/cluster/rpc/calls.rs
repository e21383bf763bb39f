//! Calls between nodes. A connection carries one at a time, so a large one delays no other.
//!
//! A call and its answer are one frame each: a code (1 byte), the sender's [`timeout_scale`] (1), a
//! length (4, the most significant first), and as many bytes. The code of a call is its [`Service`].
//! A caller that stops waiting closes the connection, which cancels the call.
//!
//! Each write of a client takes several calls. So the caller's task uses the socket itself, where an
//! HTTP client would switch to another task and back.

use std::io;

use bytes::{Buf, Bytes};
use pyql_base::runtime::timeout_scale;
use pyql_types::id::NodeId;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};

use super::pool::ConnectionPool;

/// The maximum size of a call or an answer. Log entries and parts of copies are the largest.
pub const FRAME_BYTES_MAX: usize = 64 << 20;

/// The codes of answers. A caller takes a code that it does not know for [`INVALID`].
const ANSWERED: u8 = 0;
const INVALID: u8 = 1;
const REMOVED: u8 = 2;
const FAILED: u8 = 3;

/// The part of a node that answers a call.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Service {
    /// Raft's messages.
    Log = 1,
    /// Calls to the node's replicas.
    Replica = 2,
    /// Leases on the catalog, and its changes.
    Catalog = 3,
    /// A node tells another one about itself. The answer is a [`Roster`](crate::Roster).
    Roster = 4,
    /// A former leader asks the present one for the outcome of a transaction.
    Outcome = 5,
    /// A node asks another about its sessions and the data clusters that it leads.
    Report = 6,
    /// A leader has a call passed on to an agent that it cannot reach.
    Indirect = 7,
    /// A node asks whether another one runs a backup or a restore.
    Jobs = 8,
    /// A session has the leader of a template clone it.
    Clones = 9,
    /// A follower asks the leader to answer once the last writes are stable.
    Stable = 10,
    /// A proxy that leads asks another which database servers that one reaches.
    Reach = 11,
}

impl Service {
    const ALL: [Service; 11] = [
        Service::Log,
        Service::Replica,
        Service::Catalog,
        Service::Roster,
        Service::Outcome,
        Service::Report,
        Service::Indirect,
        Service::Jobs,
        Service::Clones,
        Service::Stable,
        Service::Reach,
    ];
}

/// Why a node does not answer a call.
#[derive(Debug, PartialEq, thiserror::Error)]
pub enum CallRefusal {
    /// The service is unknown, the call is malformed, or the answer is too large.
    #[error("the other node cannot answer this call")]
    Invalid,
    /// The caller was removed from the cluster.
    #[error("this node was removed from its cluster")]
    Removed,
    /// The service has failed. Has the cause, in the service's own encoding.
    #[error("the call has failed on the other node")]
    Failed(Vec<u8>),
}

impl CallRefusal {
    /// The refusal with which a call has failed; `None` if the other node has not answered.
    pub fn of(error: &io::Error) -> Option<&CallRefusal> {
        error.get_ref()?.downcast_ref()
    }
}

/// Whether a call has failed because the other node knows that this one was removed.
pub fn says_removed(error: &io::Error) -> bool {
    CallRefusal::of(error) == Some(&CallRefusal::Removed)
}

/// The end of a connection at which calls arrive.
pub struct IncomingCalls<S>(pub S);

impl<S: AsyncRead + AsyncWrite + Unpin> IncomingCalls<S> {
    /// Waits for the next call. Refuses those for an unknown service, and those of a node with
    /// another [`timeout_scale`], since the two would disagree on when leases end.
    pub async fn next(&mut self) -> io::Result<(Service, Vec<u8>)> {
        loop {
            let call = read_frame(&mut self.0).await?;
            match Service::ALL
                .into_iter()
                .find(|service| *service as u8 == call.code)
            {
                Some(service) if call.has_same_scale => return Ok((service, call.bytes)),
                _ => write_frame(&mut self.0, INVALID, &[]).await?,
            }
        }
    }

    /// Sends the result of `answering`. Drops that and fails if the caller leaves first.
    pub async fn answer(
        &mut self,
        answering: impl Future<Output = Result<Bytes, CallRefusal>>,
    ) -> io::Result<()> {
        let answer = tokio::select! {
            biased;
            answer = answering => answer,
            _ = self.0.read_u8() => return Err(io::ErrorKind::ConnectionAborted.into()),
        };
        let (code, bytes) = match answer {
            Ok(bytes) if bytes.len() > FRAME_BYTES_MAX => {
                tracing::warn!(bytes = bytes.len(), "an answer for a node is too large");
                (INVALID, Bytes::new())
            }
            Ok(bytes) => (ANSWERED, bytes),
            Err(CallRefusal::Invalid) => (INVALID, Bytes::new()),
            Err(CallRefusal::Removed) => (REMOVED, Bytes::new()),
            Err(CallRefusal::Failed(cause)) => (FAILED, cause.into()),
        };
        write_frame(&mut self.0, code, &bytes).await
    }
}

pub(super) async fn call(
    pool: &ConnectionPool,
    node: NodeId,
    service: Service,
    bytes: Vec<u8>,
) -> io::Result<Vec<u8>> {
    let silent =
        |kind, error| io::Error::new(kind, format!("node {node} does not answer: {error}"));
    let taken = pool.take(node).await;
    let mut connection = taken.map_err(|error| silent(io::ErrorKind::NotConnected, error))?;
    // A part of a frame has no effect.
    let written = write_frame(&mut connection, service as u8, &bytes).await;
    written.map_err(|error| silent(io::ErrorKind::NotConnected, error))?;
    drop(bytes);
    let answer = read_frame(&mut connection)
        .await
        .map_err(|error| silent(io::ErrorKind::Other, error))?;
    pool.put(node, connection);
    if !answer.has_same_scale {
        let message = format!("node {node} has another --timeout-scale");
        return Err(io::Error::new(io::ErrorKind::NotConnected, message));
    }
    match answer.code {
        ANSWERED => Ok(answer.bytes),
        REMOVED => Err(io::Error::other(CallRefusal::Removed)),
        FAILED => Err(io::Error::other(CallRefusal::Failed(answer.bytes))),
        _ => Err(io::Error::other(CallRefusal::Invalid)),
    }
}

struct CallFrame {
    code: u8,
    has_same_scale: bool,
    bytes: Vec<u8>,
}

async fn read_frame(from: &mut (impl AsyncRead + Unpin)) -> io::Result<CallFrame> {
    let mut header = [0; 6];
    // The message of rustls would speak of its own protocol.
    from.read_exact(&mut header)
        .await
        .map_err(|error| match error.kind() {
            kind @ io::ErrorKind::UnexpectedEof => io::Error::new(kind, "the connection has ended"),
            _ => error,
        })?;
    let [code, scale, length @ ..] = header;
    let mut bytes = vec![0; checked_length(u32::from_be_bytes(length) as usize)?];
    from.read_exact(&mut bytes).await?;
    Ok(CallFrame {
        code,
        has_same_scale: u32::from(scale) == timeout_scale(),
        bytes,
    })
}

async fn write_frame(to: &mut (impl AsyncWrite + Unpin), code: u8, bytes: &[u8]) -> io::Result<()> {
    let mut header = [code, timeout_scale() as u8, 0, 0, 0, 0];
    header[2..].copy_from_slice(&(checked_length(bytes.len())? as u32).to_be_bytes());
    to.write_all_buf(&mut Buf::chain(&header[..], bytes))
        .await?;
    to.flush().await
}

fn checked_length(length: usize) -> io::Result<usize> {
    if length > FRAME_BYTES_MAX {
        let message = format!("a call or its answer has more than {FRAME_BYTES_MAX} bytes");
        return Err(io::Error::new(io::ErrorKind::InvalidData, message));
    }
    Ok(length)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn calls_that_this_node_cannot_understand_are_refused() {
        let (mut caller, called) = tokio::io::duplex(64);
        let mut incoming = IncomingCalls(called);
        let unknown_service = [99, 1, 0, 0, 0, 0];
        let other_scale = [1, 2, 0, 0, 0, 0];
        let too_long = [1, 1, 4, 0, 0, 1];
        let calls = [unknown_service, other_scale, too_long].concat();
        caller.write_all(&calls).await.unwrap();
        let error = incoming.next().await.unwrap_err();
        assert_eq!(error.kind(), io::ErrorKind::InvalidData);
        for _ in 0..2 {
            assert_eq!(read_frame(&mut caller).await.unwrap().code, INVALID);
        }
    }

    #[tokio::test]
    async fn a_call_ends_when_its_caller_leaves() {
        let (mut caller, called) = tokio::io::duplex(64);
        let mut incoming = IncomingCalls(called);
        write_frame(&mut caller, Service::Log as u8, &[7])
            .await
            .unwrap();
        drop(caller);
        assert_eq!(incoming.next().await.unwrap(), (Service::Log, vec![7]));
        assert!(incoming.answer(std::future::pending()).await.is_err());
    }
}
