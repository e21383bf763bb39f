//! Sends openraft's messages to one member. Entries and snapshots have modules of their own:
//! [`super::append_stream`] and [`super::snapshot_chunks`].

use std::sync::Arc;
use std::sync::atomic::AtomicU64;

use openraft::EmptyNode;
use openraft::errors::{RPCError, Unreachable};
use openraft::network::{
    Backoff, NetBackoff, NetTransferLeader, NetVote, RPCOption, RaftNetworkFactory,
};
use openraft::raft::{TransferLeaderRequest, TransferLeaderResponse, VoteRequest, VoteResponse};
use pyql_base::runtime::Scaled;
use pyql_catalog::placement::MemberId;

use super::election::ElectionState;
use super::message::{Question, Request, Response};
use super::network::Network;
use super::raft::{Group, member_of};
use super::state_machine::StateMachine;

/// The pause before the next call to a member that could not be reached.
pub(super) const RETRY_PAUSE: Scaled = Scaled::from_millis(100);

/// Creates the senders of one group.
#[derive(Clone)]
pub(super) struct Senders {
    pub(super) network: Arc<Network>,
    pub(super) election: Arc<ElectionState>,
    pub(super) machine: StateMachine,
}

pub(super) struct Sender {
    pub(super) group: Senders,
    pub(super) target: MemberId,
    /// The index after the entries that the member has acknowledged.
    pub(super) acknowledged_end: AtomicU64,
    /// The number of announcements so far.
    pub(super) announcements: Arc<AtomicU64>,
}

impl RaftNetworkFactory<Group> for Senders {
    type Network = Sender;

    async fn new_client(&mut self, target: u64, _: &EmptyNode) -> Sender {
        Sender {
            group: self.clone(),
            target: member_of(target),
            acknowledged_end: AtomicU64::new(0),
            announcements: Arc::default(),
        }
    }
}

impl Sender {
    pub(super) async fn call(&self, request: Request) -> Option<Response> {
        self.group.network.call(self.target.node, request).await
    }
}

/// The error after which openraft pauses. After any other it would try again at once.
pub(super) fn unreachable() -> RPCError<Group> {
    RPCError::Unreachable(Unreachable::from_string("the member does not answer"))
}

impl NetBackoff<Group> for Sender {
    fn backoff(&self) -> Option<Backoff> {
        Some(Backoff::new(std::iter::repeat(RETRY_PAUSE.get())))
    }
}

impl NetVote<Group> for Sender {
    async fn vote(
        &mut self,
        request: VoteRequest<Group>,
        _: RPCOption,
    ) -> Result<VoteResponse<Group>, RPCError<Group>> {
        let election = &self.group.election;
        let own_log = request.last_log_id;
        let request = Request::Vote(self.target.number, request, election.released());
        let Some(Response::Vote(Ok(vote), since_support)) = self.call(request).await else {
            return Err(unreachable());
        };
        if vote.vote_granted {
            // If this member wins, it must outwait the leases that rest on the voter's support.
            election.inherit_support(since_support);
        } else if vote.last_log_id > own_log {
            election.note_longer_log();
        }
        Ok(vote)
    }
}

impl NetTransferLeader<Group> for Sender {
    /// Tells only the successor. Its requests for votes pass the release on to the other voters.
    async fn transfer_leader(
        &mut self,
        request: TransferLeaderRequest<Group>,
        _: RPCOption,
    ) -> Result<TransferLeaderResponse<Group>, RPCError<Group>> {
        let network = &self.group.network;
        if member_of(*request.to_node_id()) == self.target
            && let Some(question) = self.group.election.released().map(Question::TakeOver)
            && network.ask(self.target, question).await.is_none()
        {
            // Make all followers poll, so that any of them campaigns.
            network.node.note_resignation();
            return Err(unreachable());
        }
        Ok(Ok(()))
    }
}
