//! Communication between nodes: openraft's calls, encoded for any transport of
//! bytes.
//!
//! Every call names the group, the id of the target, and the boot of the target
//! if the sender knows it. A node refuses calls that are not for it: its
//! address may have belonged to another group or node, or the call may have
//! been sent before the node restarted. The refusal contains the current boot,
//! with which the sender continues.

use std::collections::HashMap;
use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use openraft::error::{
    InstallSnapshotError, NetworkError, RPCError, RaftError, RemoteError, Unreachable,
};
use openraft::raft::{
    AppendEntriesRequest, AppendEntriesResponse, InstallSnapshotRequest, InstallSnapshotResponse,
    VoteRequest, VoteResponse,
};
use openraft::{AnyError, BasicNode, Raft};
use parking_lot::Mutex;
use pyql_base::runtime::{Runtime, TaskSet};
use pyql_types::id::{Boot, NodeId};
use serde::{Deserialize, Serialize};
use tokio::sync::oneshot;

use super::codec;
use super::contact::Contacts;
use super::election::{ElectionState, Pulse};
use super::raft::{Group, SnapshotMeta, Vote};
use super::store::Identity;
use super::witness::{ProgressReport, Witness};

/// The time limit for a short call to be answered. It is longer than the time for
/// which openraft waits.
const CALL_MAX: Duration = Duration::from_secs(3);

/// The transfer rate (1 Mbit/s) from which the additional time limit for large calls is computed.
const BYTES_PER_MILLISECOND_MIN: u64 = 125;

/// Sends the bytes of a call to a node and returns those of its answer. The
/// receiving node passes them to `Log::receive`.
pub type Transport = Arc<dyn Fn(Call) -> PendingAnswer + Send + Sync>;

/// The pending answer to a call.
pub type PendingAnswer = Pin<Box<dyn Future<Output = std::io::Result<Vec<u8>>> + Send>>;

/// One call to a node.
#[derive(Clone, Debug)]
pub struct Call {
    pub target: NodeId,
    pub address: String,
    pub body: Vec<u8>,
}

/// The transport for a group with a single node.
pub fn no_transport() -> Transport {
    Arc::new(|call: Call| {
        let error = std::io::Error::other(format!("node {} cannot be reached", call.target));
        Box::pin(std::future::ready(Err(error)))
    })
}

#[derive(Serialize, Deserialize)]
struct Envelope {
    group: uuid::Uuid,
    sender: u64,
    target: u64,
    /// The target's boot; `None` until the sender knows it.
    boot: Option<Boot>,
    request: Request,
    report: Option<ProgressReport>,
}

#[derive(Serialize, Deserialize)]
pub(super) enum Request {
    Append(AppendEntriesRequest<Group>),
    Vote(VoteRequest<u64>),
    Snapshot(SnapshotChunk),
    /// Asks whether there is a leader.
    Pulse,
}

/// A part of a snapshot. openraft's own type would encode every byte as a
/// number.
#[derive(Serialize, Deserialize)]
pub(super) struct SnapshotChunk {
    pub(super) vote: Vote,
    pub(super) meta: SnapshotMeta,
    pub(super) offset: u64,
    #[serde(with = "serde_bytes")]
    pub(super) data: Vec<u8>,
    pub(super) done: bool,
}

#[derive(Serialize, Deserialize)]
struct Reply {
    /// The boot of the answering node.
    boot: Boot,
    response: Response,
    /// Sent with a vote: the time since the node last supported a leader.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    since_support: Option<Duration>,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    has_full_disk: bool,
    report: Option<ProgressReport>,
}

#[derive(Serialize, Deserialize)]
pub(super) enum Response {
    Append(Result<AppendEntriesResponse<u64>, RaftError<u64>>),
    Vote(Result<VoteResponse<u64>, RaftError<u64>>),
    Snapshot(Result<InstallSnapshotResponse<u64>, RaftError<u64, InstallSnapshotError>>),
    Pulse(Pulse),
    /// The call was for another node or for another boot of this one, or one of the two nodes is
    /// rolled back.
    Misdirected,
}

/// Handles a call from another node; `None` if the bytes are not a valid call.
pub(super) async fn receive(
    raft: &Raft<Group>,
    (identity, boot): (Identity, Boot),
    hearing: &ElectionState,
    witness: &Witness,
    body: &[u8],
) -> Option<Vec<u8>> {
    let envelope: Envelope = match codec::decode(body) {
        Ok(envelope) => envelope,
        Err(error) => {
            tracing::warn!(%error, "a call from another node cannot be read");
            return None;
        }
    };
    let is_member = envelope.group == identity.group && envelope.target == identity.node;
    let is_for_this_node = is_member
        && witness.hear(envelope.sender, envelope.report)
        && envelope.boot.is_none_or(|known| known == boot);
    let response = if is_for_this_node {
        let response = answer(raft, hearing, envelope.request).await;
        hearing.called_by(NodeId(envelope.sender));
        response
    } else {
        Response::Misdirected
    };
    let since_support = matches!(response, Response::Vote(_)).then(|| hearing.since_support());
    #[cfg(any(test, feature = "testing"))]
    let since_support = if pyql_base::runtime::Rule::SupportInVotes.is_off() {
        Some(Duration::from_secs(3600))
    } else {
        since_support
    };
    codec::encode(&Reply {
        boot,
        response,
        since_support,
        has_full_disk: hearing.has_full_disk(),
        report: is_member.then(|| witness.report_for(envelope.sender)),
    })
    .ok()
}

async fn answer(raft: &Raft<Group>, hearing: &ElectionState, request: Request) -> Response {
    match request {
        Request::Append(request) => {
            hearing.heard(request.vote.leader_id.term);
            hearing.note_support(Duration::ZERO);
            Response::Append(raft.append_entries(request).await)
        }
        Request::Vote(request) => {
            let term = request.vote.leader_id.term;
            let answer = raft.vote(request).await;
            if answer.as_ref().is_ok_and(|answer| answer.vote_granted) {
                hearing.heard(term);
            }
            Response::Vote(answer)
        }
        Request::Pulse => Response::Pulse(hearing.pulse()),
        Request::Snapshot(chunk) => {
            let request = InstallSnapshotRequest {
                vote: chunk.vote,
                meta: chunk.meta,
                offset: chunk.offset,
                data: chunk.data,
                done: chunk.done,
            };
            Response::Snapshot(raft.install_snapshot(request).await)
        }
    }
}

/// The state that all connections to other nodes share.
#[derive(Clone)]
pub(super) struct Network {
    pub(super) identity: Identity,
    pub(super) transport: Transport,
    /// The last known boots of other nodes.
    pub(super) boots: Arc<Mutex<HashMap<u64, Boot>>>,
    pub(super) contacts: Arc<Contacts>,
    pub(super) hearing: Arc<ElectionState>,
    pub(super) witness: Arc<Witness>,
    pub(super) tasks: TaskSet,
}

impl Network {
    pub(super) fn connection(&self, target: u64, address: String) -> Connection {
        Connection {
            network: self.clone(),
            target,
            address,
        }
    }
}

/// A connection to one node.
#[derive(Clone)]
pub(super) struct Connection {
    network: Network,
    target: u64,
    address: String,
}

/// The reason why a call has no answer.
pub(super) enum NoAnswer {
    Unreachable(Unreachable),
    Network(NetworkError),
}

pub(super) type Failure<E> = RPCError<u64, BasicNode, RaftError<u64, E>>;

impl<E: std::error::Error> From<NoAnswer> for Failure<E> {
    fn from(reason: NoAnswer) -> Failure<E> {
        match reason {
            NoAnswer::Unreachable(error) => RPCError::Unreachable(error),
            NoAnswer::Network(error) => RPCError::Network(error),
        }
    }
}

/// The pending answer to a request. Dropping it does not cancel the call.
pub(super) type PendingResponse = oneshot::Receiver<Result<Response, NoAnswer>>;

impl Connection {
    /// Asks the node whether there is a leader. `None` if it does not answer.
    pub(super) async fn pulse(&self) -> Option<Pulse> {
        match self.call(Request::Pulse).await {
            Ok(Response::Pulse(pulse)) => Some(pulse),
            _ => None,
        }
    }

    pub(super) async fn call(&self, request: Request) -> Result<Response, NoAnswer> {
        self.received(self.send(request)?.await)
    }

    /// Sends a request. If its sender stops waiting, it is still sent, and a
    /// connection that is being opened can be used by the next request. Otherwise a
    /// node that needs longer than the sender's time limit would never be reached.
    pub(super) fn send(&self, request: Request) -> Result<PendingResponse, NoAnswer> {
        let network = &self.network;
        let envelope = Envelope {
            group: network.identity.group,
            sender: network.identity.node,
            target: self.target,
            boot: network.boots.lock().get(&self.target).copied(),
            request,
            report: Some(network.witness.report_for(self.target)),
        };
        let body = codec::encode(&envelope);
        let body = body.map_err(|error| NoAnswer::Network(NetworkError::new(&error)))?;
        let limit = CALL_MAX + Duration::from_millis(body.len() as u64 / BYTES_PER_MILLISECOND_MIN);
        let (sender, receiver) = oneshot::channel();
        let connection = self.clone();
        network.tasks.spawn("log-call", async move {
            let stop = connection.network.tasks.token().clone();
            let asked = Runtime::current().timeout(limit, connection.ask(body));
            tokio::select! {
                biased;
                () = stop.cancelled() => {}
                answer = asked => {
                    let late = |_| Err(connection.unexpected("the answer took too long"));
                    // The sender may have stopped waiting.
                    let _ = sender.send(answer.unwrap_or_else(late));
                }
            }
        });
        Ok(receiver)
    }

    pub(super) fn hearing(&self) -> &ElectionState {
        &self.network.hearing
    }

    /// The answer to a request that was sent.
    pub(super) fn received(
        &self,
        answer: Result<Result<Response, NoAnswer>, oneshot::error::RecvError>,
    ) -> Result<Response, NoAnswer> {
        // After any other error, openraft would try again without a pause.
        let shut_down = || Unreachable::new(&AnyError::error("the log is shut down"));
        answer.unwrap_or_else(|_| Err(NoAnswer::Unreachable(shut_down())))
    }

    async fn ask(&self, body: Vec<u8>) -> Result<Response, NoAnswer> {
        let network = &self.network;
        let answer = (network.transport)(Call {
            target: NodeId(self.target),
            address: self.address.clone(),
            body,
        });
        let answer = match answer.await {
            Ok(answer) => answer,
            Err(error) => {
                if network.contacts.failed(self.target) {
                    tracing::warn!(node = self.target, %error, "a node cannot be reached");
                }
                return Err(NoAnswer::Unreachable(Unreachable::new(&error)));
            }
        };
        if network.contacts.answered(self.target) {
            tracing::warn!(node = self.target, "the node can be reached again");
        }
        let reply = codec::decode(&answer);
        let reply: Reply = reply.map_err(|error| NoAnswer::Network(NetworkError::new(&error)))?;
        network.boots.lock().insert(self.target, reply.boot);
        if !network.witness.hear(self.target, reply.report) {
            let reason = AnyError::error("one of the two nodes is rolled back");
            return Err(NoAnswer::Unreachable(Unreachable::new(&reason)));
        }
        network.contacts.note_disk(self.target, reply.has_full_disk);
        if matches!(&reply.response, Response::Vote(Ok(vote)) if vote.vote_granted) {
            network
                .hearing
                .note_support(reply.since_support.unwrap_or_default());
        }
        match reply.response {
            Response::Misdirected => Err(self.unexpected("the call was for another node")),
            response => Ok(response),
        }
    }

    pub(super) fn unexpected(&self, what: &str) -> NoAnswer {
        let message = format!("node {} at {}: {what}", self.target, self.address);
        NoAnswer::Network(NetworkError::from(AnyError::error(message)))
    }

    pub(super) fn remote<E: std::error::Error>(&self, error: RaftError<u64, E>) -> Failure<E> {
        RPCError::RemoteError(RemoteError::new(self.target, error))
    }
}
