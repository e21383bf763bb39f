//! Opens connections to another node on behalf of a client: for its session, or to cancel
//! a statement.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;

use bytes::BufMut;
use pyql_base::error::{Error, Result};
use pyql_base::msgpack;
use pyql_base::runtime::Scaled;
use pyql_parser::command::TransactionModes;
use pyql_rpc::{Peers, SessionStream};
use pyql_session::{CarriedBlock, ClientInfo, SessionState};
use pyql_types::Type;
use pyql_types::id::{ClusterId, Index, NodeId, UserId};
use pyql_types::signal::Turn;
use serde::{Deserialize, Serialize};
use serde_bytes::ByteBuf;
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use super::frame::put_message;

/// The type of the message with a [`SessionUpdate`], which the leader sends to the client's node
/// before ReadyForQuery. No client receives it.
pub(super) const SESSION_UPDATE: u8 = b'~';

/// The type of the message with a [`ProvisionalAnswer`]. No client receives it.
pub(super) const AHEAD: u8 = b'^';

/// The type of the message with a [`ForwardedState`], which the client's node sends to the leader. No
/// client may send it.
pub(super) const FORWARDED_STATE: u8 = b'>';

/// The timeout for the leader to accept a session.
const ACCEPT_MAX: Scaled = Scaled::from_secs(2);

/// The reply to an [`Introduction`] by which a node confirms that it leads.
pub(super) const LEADS: u8 = b'L';
pub(super) const DOES_NOT_LEAD: u8 = b'N';
/// The reply by which the leader accepts a [`Resumption`]. If it cannot resume the session, it
/// replies [`LEADS`].
pub(super) const RESUMES: u8 = b'R';
/// The reply to a resumption that only asks for an answer: the request was committed, and must now
/// be resent.
pub(super) const COMMITTED: u8 = b'C';
/// The reply to a resumption that only asks for an answer: the request has changed nothing.
pub(super) const NOT_COMMITTED: u8 = b'0';

/// The replies to a resumption that asks whether the transaction of a [`ProvisionalAnswer`] was
/// committed.
pub(super) const AHEAD_IS_TRUE: u8 = b'Y';
pub(super) const AHEAD_IS_FALSE: u8 = b'X';

/// The answer that a client is to get if the next transaction of its session is committed.
#[derive(Serialize, Deserialize)]
pub(super) struct ProvisionalAnswer {
    /// A log index before the entry of the transaction, and at or after the entries of the
    /// session's earlier ones.
    pub(super) after: Index,
    /// The responses that follow those already sent.
    #[serde(with = "serde_bytes")]
    pub(super) responses: Vec<u8>,
    /// [`SessionUpdate`] and ReadyForQuery, if the request ends with them.
    #[serde(with = "serde_bytes")]
    pub(super) end: Vec<u8>,
}

impl ProvisionalAnswer {
    pub(super) fn put(&self, out: &mut Vec<u8>) -> Result<()> {
        let body = msgpack::encode(self).map_err(|error| Error::internal(error.to_string()))?;
        put_message(out, AHEAD, |out| out.extend_from_slice(&body));
        Ok(())
    }
}

/// The leader's update to the client's node, with what that needs to answer reads and to resume
/// the session.
#[derive(Serialize, Deserialize)]
pub(super) struct SessionUpdate {
    /// The state of the session, if it has changed.
    pub(super) state: Option<SessionState>,
    /// The stable index. Without it, a read after a write would wait for the leader's next message
    /// to the replica.
    pub(super) stable: Index,
    /// The resume point after the request; `None` for an update between requests.
    pub(super) progress: Option<ResumePoint>,
    /// The position of the last notification that was sent.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) notified_upto: Option<Turn>,
}

impl SessionUpdate {
    /// Decodes the body of the message, in its full or its short form.
    pub(super) fn decode(body: &[u8]) -> Option<SessionUpdate> {
        let Ok((stable, answered, is_bound)) = msgpack::decode(body) else {
            return msgpack::decode(body).ok();
        };
        let progress = ResumePoint {
            answered,
            is_bound,
            modes: None,
            statements: Vec::new(),
        };
        Some(SessionUpdate {
            state: None,
            stable,
            progress: Some(progress),
            notified_upto: None,
        })
    }

    /// Appends the message. The usual one, which follows each write, is shortened to three values.
    pub(super) fn put(&self, out: &mut Vec<u8>) {
        put_message(out, SESSION_UPDATE, |out| {
            let written = match self {
                SessionUpdate {
                    state: None,
                    stable,
                    notified_upto: None,
                    progress:
                        Some(ResumePoint {
                            answered,
                            is_bound,
                            modes: None,
                            statements,
                        }),
                } if statements.is_empty() => msgpack::append(&(stable, answered, is_bound), out),
                _ => msgpack::append(self, out),
            };
            // The other node takes what it cannot read for the end of all news.
            drop(written);
        });
    }
}

/// The state that the client's node needs to resume the session after a request.
#[derive(Serialize, Deserialize)]
pub(super) struct ResumePoint {
    /// The number of bytes of all requests that are answered.
    pub(super) answered: u64,
    /// Whether the session has state that another leader cannot restore.
    pub(super) is_bound: bool,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) modes: Option<TransactionModes>,
    /// The prepared statements that have changed; `None` for those that were closed.
    pub(super) statements: Vec<(String, Option<StatementDescription>)>,
}

/// A prepared statement as its client knows it.
#[derive(Clone, Serialize, Deserialize)]
pub(super) struct StatementDescription {
    pub(super) sql: Arc<str>,
    pub(super) types: Vec<Option<Type>>,
    /// A hash of the names and types of the result columns.
    pub(super) columns: u64,
}

/// What the requests that the client's node has answered itself have left in the session. It
/// precedes the next request that goes to the leader, and has no response.
#[derive(Default, Serialize, Deserialize)]
pub(super) struct ForwardedState {
    /// The new custom settings. As in PostgreSQL, they exist until the session ends.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(super) defined: Vec<String>,
    pub(super) block: Option<CarriedBlock>,
    /// The names of the block's portals, which have returned all their rows, each with the number of
    /// open savepoints that are older.
    pub(super) portals: Vec<(String, usize)>,
    /// The prepared statements that have changed; `None` for those that were closed.
    pub(super) statements: Vec<(String, Option<StatementDescription>)>,
}

impl ForwardedState {
    pub(super) fn is_empty(&self) -> bool {
        self.block.is_none() && self.statements.is_empty() && self.defined.is_empty()
    }
}

/// The state that a leader needs to resume a session. It replaces the startup message.
#[derive(Clone, Serialize, Deserialize)]
pub(super) struct Resumption {
    pub(super) state: SessionState,
    /// The transaction status in the last ReadyForQuery.
    pub(super) status: u8,
    pub(super) modes: Option<TransactionModes>,
    /// Whether the client has cancelled the unanswered request.
    pub(super) is_cancelled: bool,
    pub(super) cancel_key: (i32, Vec<u8>),
    pub(super) statements: BTreeMap<String, StatementDescription>,
    /// The byte range of the session's requests that were sent but not answered. They follow this
    /// message.
    pub(super) unanswered: std::ops::Range<u64>,
    /// An index that the log had reached before the client's node sent the unanswered requests.
    pub(super) since: Index,
    pub(super) notified_upto: Option<Turn>,
    /// Whether the unanswered requests must not run again. The first one is then answered if it
    /// was committed, and the session ends.
    pub(super) only_answers: bool,
    /// Whether the node only asks if the session has committed anything after `since`.
    pub(super) asks_about_ahead: bool,
}

/// The first message of a relayed connection, which describes the client to the leader.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct Introduction {
    /// The certificate (DER) that the client was shown. `None` without TLS.
    pub(super) certificate: Option<ByteBuf>,
    /// The client's node, if it answers reads itself.
    pub(super) reader: Option<NodeId>,
    /// The data cluster whose leader is wanted; `None` for the system group.
    pub(super) group: Option<ClusterId>,
    /// Whether the connection is for a cancel request, which needs no leader.
    pub(super) cancels: bool,
    /// A random number that identifies the session at every leader.
    pub(super) session: Option<u64>,
    pub(super) resumes: bool,
    /// Whether the connection only brings the session's reads, which need no leader.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(super) only_reads: bool,
    /// The user whom the client's node has authenticated, before it woke the data cluster.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) authenticated: Option<UserId>,
    pub(super) client: ClientInfo,
}

impl Introduction {
    pub(super) fn decode(packet: &[u8]) -> Result<Introduction> {
        msgpack::decode(packet).map_err(|error| Error::internal(error.to_string()))
    }
}

/// Passes a cancel request on to another node. Like any cancel request, it may fail without a
/// message.
pub(super) async fn cancel(peers: &Peers, node: NodeId, request: &[u8]) {
    let introduction = Introduction {
        cancels: true,
        ..Introduction::default()
    };
    let sent = async {
        let mut stream = open(peers, node, &introduction, request).await?;
        // The node closes the connection when it is done.
        stream.read_to_end(&mut Vec::new()).await
    };
    if let Err(error) = sent.await {
        tracing::debug!(%error, "a cancel request was not passed on");
    }
}

/// Opens a session at the leader with the startup message of the client.
pub(super) async fn open(
    peers: &Peers,
    leader: NodeId,
    introduction: &Introduction,
    startup: &[u8],
) -> io::Result<SessionStream> {
    let (_, stream) = offer(peers, leader, introduction, startup).await?;
    Ok(stream)
}

/// Like [`open`], but also returns the byte with which the leader has accepted the session.
pub(super) async fn offer(
    peers: &Peers,
    leader: NodeId,
    introduction: &Introduction,
    startup: &[u8],
) -> io::Result<(u8, SessionStream)> {
    let connected = async {
        let mut stream = peers.connect(leader).await?;
        let introduction = msgpack::encode(introduction).map_err(io::Error::other)?;
        let mut out = Vec::with_capacity(introduction.len() + startup.len() + 8);
        for packet in [&introduction, startup] {
            out.put_u32(packet.len() as u32 + 4);
            out.extend_from_slice(packet);
        }
        stream.write_all(&out).await?;
        stream.flush().await?;
        match stream.read_u8().await? {
            answer @ (LEADS | RESUMES | COMMITTED | NOT_COMMITTED | AHEAD_IS_TRUE
            | AHEAD_IS_FALSE) => Ok((answer, stream)),
            _ => Err(io::Error::other("it does not lead")),
        }
    };
    let late = |_| io::Error::new(io::ErrorKind::TimedOut, "it does not answer");
    let connected = tokio::time::timeout(ACCEPT_MAX.get(), connected).await;
    connected.map_err(late)?
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn compact_session_updates_decode_like_full_updates() {
        let progress = Some(ResumePoint {
            answered: 9,
            is_bound: true,
            modes: None,
            statements: Vec::new(),
        });
        let news = SessionUpdate {
            state: None,
            stable: Index(7),
            progress,
            notified_upto: None,
        };
        let mut out = Vec::new();
        news.put(&mut out);
        let read = SessionUpdate::decode(&out[5..]).unwrap();
        let named = [news, read].map(|update| msgpack::encode(&update).unwrap());
        assert!(named[0] == named[1] && out.len() < named[0].len() / 2);
    }
}
