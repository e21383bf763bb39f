//! Opens connections to another node on behalf of a client: for its session, or to cancel
//! a statement.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use bytes::BufMut;
use pyql_base::error::{Error, Result};
use pyql_base::msgpack;
use pyql_parser::command::TransactionModes;
use pyql_peer::{Peers, SessionStream};
use pyql_session::{Client, SessionState};
use pyql_types::Type;
use pyql_types::id::{Index, NodeId};
use pyql_types::signal::Turn;
use serde::{Deserialize, Serialize};
use serde_bytes::ByteBuf;
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use super::frame::put_message;

/// The type of the message in which the leader sends [`News`] of a session to the
/// client's node, before ReadyForQuery. No client receives it.
pub(super) const NEWS: u8 = b'~';

/// The type of the message with an [`Ahead`]. No client receives it.
pub(super) const AHEAD: u8 = b'^';

/// The time limit for the leader to accept a session.
const ACCEPT_MAX: Duration = Duration::from_secs(2);

/// What the leader answers to an introduction.
pub(super) const LEADS: u8 = b'L';
pub(super) const DOES_NOT_LEAD: u8 = b'N';
/// It has accepted a [`Resumption`]. One that cannot resume the session answers that it leads.
pub(super) const RESUMES: u8 = b'R';
/// It has found the request of a resumption that only asks for an answer committed, and expects it.
pub(super) const COMMITTED: u8 = b'C';
/// It has found that such a request has changed nothing.
pub(super) const NOT_COMMITTED: u8 = b'0';

/// The answers to a resumption that asks whether the transaction of an [`Ahead`] was committed.
pub(super) const AHEAD_IS_TRUE: u8 = b'Y';
pub(super) const AHEAD_IS_FALSE: u8 = b'X';

/// The answer that a client is to get if the next transaction of its session is committed.
#[derive(Serialize, Deserialize)]
pub(super) struct Ahead {
    /// The entry of that transaction comes after this one, and those of earlier ones do not.
    pub(super) after: Index,
    /// The messages that continue those which were sent.
    #[serde(with = "serde_bytes")]
    pub(super) responses: Vec<u8>,
    /// [`News`] and ReadyForQuery, if the request ends with them.
    #[serde(with = "serde_bytes")]
    pub(super) end: Vec<u8>,
}

impl Ahead {
    pub(super) fn put(&self, out: &mut Vec<u8>) -> Result<()> {
        let body = msgpack::encode(self).map_err(|it| Error::internal(it.to_string()))?;
        put_message(out, AHEAD, |out| out.extend_from_slice(&body));
        Ok(())
    }
}

/// What the client's node must know to answer the next read itself.
#[derive(Serialize, Deserialize)]
pub(super) struct News {
    /// The state of the session, if it has changed.
    pub(super) state: Option<SessionState>,
    /// The entry of the log up to which all replicas have applied it. Without this, a read
    /// after a write would wait for the leader's next message to the replica.
    pub(super) stable: Index,
    /// `None` between requests.
    pub(super) progress: Option<Progress>,
    /// Up to which turn the notifications were sent.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) heard: Option<Turn>,
}

impl News {
    /// Reads the body of the message in either form.
    pub(super) fn decode(body: &[u8]) -> Option<News> {
        let Ok((stable, answered, is_bound)) = msgpack::decode(body) else {
            return msgpack::decode(body).ok();
        };
        let progress = Progress {
            answered,
            is_bound,
            modes: None,
            statements: Vec::new(),
        };
        Some(News {
            state: None,
            stable,
            progress: Some(progress),
            heard: None,
        })
    }

    /// Appends the message. The usual one, which follows each write, is shortened to three values.
    pub(super) fn put(&self, out: &mut Vec<u8>) {
        put_message(out, NEWS, |out| {
            let written = match self {
                News {
                    state: None,
                    stable,
                    heard: None,
                    progress:
                        Some(Progress {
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

/// What the client's node must know to resume the session after a request.
#[derive(Serialize, Deserialize)]
pub(super) struct Progress {
    /// The number of bytes of all requests that are answered.
    pub(super) answered: u64,
    /// Whether the session has something that cannot be resumed.
    pub(super) is_bound: bool,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) modes: Option<TransactionModes>,
    /// The prepared statements that have changed; `None` for those that were closed.
    pub(super) statements: Vec<(String, Option<Described>)>,
}

/// A prepared statement as its client knows it.
#[derive(Clone, Serialize, Deserialize)]
pub(super) struct Described {
    pub(super) sql: Arc<str>,
    pub(super) types: Vec<Option<Type>>,
    /// A hash of the names and types of its columns.
    pub(super) columns: u64,
}

/// What a leader needs to continue a session. It replaces the startup message.
#[derive(Serialize, Deserialize)]
pub(super) struct Resumption {
    pub(super) state: SessionState,
    /// The transaction status in the last ReadyForQuery.
    pub(super) status: u8,
    pub(super) modes: Option<TransactionModes>,
    /// Whether the client has cancelled the unanswered request.
    pub(super) is_cancelled: bool,
    pub(super) cancel_key: (i32, Vec<u8>),
    pub(super) statements: BTreeMap<String, Described>,
    /// The bytes of the session's requests that were sent but not answered. They follow.
    pub(super) unanswered: std::ops::Range<u64>,
    /// How far the client's node had applied the log before it sent them.
    pub(super) since: Index,
    pub(super) heard: Option<Turn>,
    /// Whether they must not run again. The first one is then answered if it was committed, and the
    /// session ends.
    pub(super) only_answers: bool,
    /// Whether it only asks if the session has committed anything after `since`.
    pub(super) asks_about_ahead: bool,
}

/// What the leader must know about a client of another node.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct Introduction {
    /// The certificate (DER) that the client was shown. `None` without TLS.
    pub(super) certificate: Option<ByteBuf>,
    /// The client's node, if it answers reads itself.
    pub(super) reader: Option<NodeId>,
    /// Whether the connection is for a cancel request that concerns a read of the node
    /// that receives it.
    pub(super) cancels_read: bool,
    /// A random number that names the session at every leader.
    pub(super) session: Option<u64>,
    pub(super) resumes: bool,
    pub(super) client: Client,
}

impl Introduction {
    pub(super) fn decode(packet: &[u8]) -> Result<Introduction> {
        msgpack::decode(packet).map_err(|error| Error::internal(error.to_string()))
    }
}

/// Passes a cancel request on to another node: the leader, or the one that answers the
/// client's reads. Like any cancel request, it may fail without a message.
pub(super) async fn cancel(peers: &Peers, node: NodeId, cancels_read: bool, request: &[u8]) {
    let introduction = Introduction {
        cancels_read,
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
    let connected = tokio::time::timeout(ACCEPT_MAX, connected).await;
    connected.map_err(late)?
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn short_news_are_read_like_the_others() {
        let progress = Some(Progress {
            answered: 9,
            is_bound: true,
            modes: None,
            statements: Vec::new(),
        });
        let news = News {
            state: None,
            stable: Index(7),
            progress,
            heard: None,
        };
        let mut out = Vec::new();
        news.put(&mut out);
        let read = News::decode(&out[5..]).unwrap();
        let named = [news, read].map(|it| msgpack::encode(&it).unwrap());
        assert!(named[0] == named[1] && out.len() < named[0].len() / 2);
    }
}
