//! Sends openraft's messages to one node.
//!
//! openraft gives each message with entries the time of one heartbeat. Entries may
//! take longer on a slow network, or if a node is busy, and would be sent again and
//! again. So they are sent once, and their answer is awaited over several
//! attempts. Meanwhile the node receives heartbeats, and openraft is told that it
//! has accepted none of the entries yet.

use std::time::Duration;

use openraft::BasicNode;
use openraft::error::{Infallible, InstallSnapshotError};
use openraft::network::{Backoff, RPCOption, RaftNetwork, RaftNetworkFactory};
use openraft::raft::{
    AppendEntriesRequest, AppendEntriesResponse, InstallSnapshotRequest, InstallSnapshotResponse,
    VoteRequest, VoteResponse,
};
use pyql_base::runtime::Runtime;

use super::network::{
    Connection, Failure, Network, PendingResponse, Request, Response, SnapshotChunk,
};
use super::raft::{Group, LogId};

/// The pause before the next call to a node that could not be reached. It is
/// short, so that the node hears from its leader again before it starts an
/// election.
const RETRY_PAUSE: Duration = Duration::from_millis(100);

pub(super) struct Sender {
    connection: Connection,
    /// Entries whose answer has not arrived.
    sent: Option<InFlightEntries>,
}

struct InFlightEntries {
    before: Option<LogId>,
    last: Option<LogId>,
    answer: PendingResponse,
}

impl RaftNetworkFactory<Group> for Network {
    type Network = Sender;

    async fn new_client(&mut self, target: u64, node: &BasicNode) -> Sender {
        Sender::new(self.connection(target, node.addr.clone()))
    }
}

type Appended = Result<AppendEntriesResponse<u64>, Failure<Infallible>>;

impl Sender {
    pub(super) fn new(connection: Connection) -> Sender {
        Sender {
            connection,
            sent: None,
        }
    }

    async fn append(&self, request: AppendEntriesRequest<Group>) -> Appended {
        let answer = self.connection.call(Request::Append(request)).await?;
        self.appended(answer)
    }

    #[allow(clippy::result_large_err)] // openraft's error
    fn appended(&self, answer: Response) -> Appended {
        match answer {
            Response::Append(result) => result.map_err(|error| self.connection.remote(error)),
            _ => Err(self.mismatch()),
        }
    }

    fn mismatch<E: std::error::Error>(&self) -> Failure<E> {
        let text = "the answer does not match the request";
        self.connection.unexpected(text).into()
    }
}

impl RaftNetwork<Group> for Sender {
    fn backoff(&self) -> Backoff {
        Backoff::new(std::iter::repeat(RETRY_PAUSE))
    }

    async fn append_entries(
        &mut self,
        request: AppendEntriesRequest<Group>,
        option: RPCOption,
    ) -> Appended {
        let Some(end) = request.entries.last().map(|entry| entry.log_id) else {
            return self.append(request).await;
        };
        let before = request.prev_log_id;
        let mut heartbeat = AppendEntriesRequest {
            vote: request.vote,
            prev_log_id: before,
            leader_commit: request.leader_commit,
            entries: Vec::new(),
        };
        // openraft may drop this future, so what was sent stays in `self`.
        let earlier = self.sent.take().filter(|sent| sent.before == before);
        let is_new = earlier.is_none();
        let sent = self.sent.insert(match earlier {
            Some(sent) => sent,
            None => InFlightEntries {
                before,
                last: Some(end),
                answer: self.connection.send(Request::Append(request))?,
            },
        });
        let last = sent.last.min(Some(end));
        let waiting = Runtime::current().timeout(option.hard_ttl() / 2, &mut sent.answer);
        let accepted = match waiting.await {
            Ok(answer) => {
                self.sent = None;
                let answer = self.appended(self.connection.received(answer)?)?;
                if is_new || answer != AppendEntriesResponse::Success {
                    return Ok(answer);
                }
                last
            }
            Err(_) => before,
        };
        // openraft concludes from an answer that the node has heard from its leader
        // since this attempt began.
        heartbeat.prev_log_id = accepted;
        match (self.append(heartbeat).await?, accepted) {
            // openraft does not expect this answer, and tries again after an error.
            (AppendEntriesResponse::Success, None) => {
                let text = "it has not received the first entries yet";
                Err(self.connection.unexpected(text).into())
            }
            (AppendEntriesResponse::Success, accepted) => {
                Ok(AppendEntriesResponse::PartialSuccess(accepted))
            }
            (other, _) => Ok(other),
        }
    }

    async fn vote(
        &mut self,
        request: VoteRequest<u64>,
        _option: RPCOption,
    ) -> Result<VoteResponse<u64>, Failure<Infallible>> {
        let own_log = request.last_log_id;
        let response = self.connection.call(Request::Vote(request)).await?;
        if matches!(&response, Response::Vote(Ok(vote)) if vote.last_log_id > own_log) {
            self.connection.hearing().note_longer_log();
        }
        match response {
            Response::Vote(result) => result.map_err(|error| self.connection.remote(error)),
            _ => Err(self.mismatch()),
        }
    }

    async fn install_snapshot(
        &mut self,
        request: InstallSnapshotRequest<Group>,
        _option: RPCOption,
    ) -> Result<InstallSnapshotResponse<u64>, Failure<InstallSnapshotError>> {
        let chunk = SnapshotChunk {
            vote: request.vote,
            meta: request.meta,
            offset: request.offset,
            data: request.data,
            done: request.done,
        };
        match self.connection.call(Request::Snapshot(chunk)).await? {
            Response::Snapshot(result) => result.map_err(|error| self.connection.remote(error)),
            _ => Err(self.mismatch()),
        }
    }
}
