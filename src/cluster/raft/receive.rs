//! Answers the [calls](super::message) of other nodes.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use openraft::raft::{AppendEntriesRequest, AppendError, VoteRequest};
use pyql_base::runtime::Scaled;

use super::election::{PreVote, ProofId, is_incumbent};
use super::health::SLOW_DISK;
use super::logs::Logs;
use super::message::{AppendAnswer, Envelope, Question, Reply, Request, Response, ShortAnswer};
use super::raft::{Group, Vote};
use super::{Log, codec};

/// The time for which a call waits for its member, which this node may be about to create.
const CREATION_MAX: Scaled = Scaled::from_millis(500);

/// The time for which entries wait for the entries before them, whose call they have overtaken.
const OVERTAKEN_MAX: Duration = Duration::from_millis(10);

impl Logs {
    /// Handles a call from another node, received through its [`Transport`](crate::Transport).
    /// `None` if the bytes are not a valid call.
    pub fn receive<'a>(&'a self, body: &'a [u8]) -> BoxFuture<'a, Option<Vec<u8>>> {
        Box::pin(async move {
            let envelope: Envelope = codec::decode(body)
                .inspect_err(
                    |error| tracing::warn!(%error, "a call from another node cannot be read"),
                )
                .ok()?;
            let node = &self.node;
            let is_member = envelope.group == node.group() && envelope.target == node.id();
            // A rolled-back node has forgotten its promises, so it must neither count nor be
            // counted.
            let is_for_this_node = is_member
                && node.witness.hear(envelope.sender.0, envelope.report)
                && envelope.boot.is_none_or(|known| known == node.boot);
            let is_poll =
                matches!(&envelope.request, Request::Questions(questions) if questions.is_empty());
            let mut pre_votes = BTreeMap::new();
            let response = if is_for_this_node {
                node.neighbours.note_call(envelope.sender);
                pre_votes = self.pre_votes(&envelope.request);
                self.answer(envelope.request)
                    .await
                    .unwrap_or(Response::Declined)
            } else {
                Response::Misdirected
            };
            let reply = Reply {
                mark: node.mark(),
                clock: matches!(response, Response::Answers(_)).then(|| node.clock.report()),
                response,
                has_full_disk: node.has_full_disk(node.id()),
                // A refusal has the report too, since that is how a node learns that it is rolled
                // back.
                report: is_member.then(|| node.witness.report_for(envelope.sender.0)),
                pre_votes,
                health: (is_for_this_node && is_poll).then(|| node.health_report(envelope.sender)),
            };
            codec::encode(&reply).ok()
        })
    }

    async fn answer(&self, request: Request) -> Option<Response> {
        Some(match request {
            Request::Append(number, request) => {
                self.addressed(number, request.vote)
                    .await?
                    .append(request)
                    .await?
            }
            Request::Vote(number, request, released) => {
                self.addressed(number, request.vote)
                    .await?
                    .vote(request, released)
                    .await?
            }
            Request::Snapshot(number, chunk) => {
                self.addressed(number, chunk.vote)
                    .await?
                    .receive_chunk(chunk)
                    .await?
            }
            Request::Questions(questions) => {
                let answer = |(number, question)| self.member(number)?.answer(question);
                Response::Answers(questions.into_iter().map(answer).collect())
            }
        })
    }

    fn pre_votes(&self, request: &Request) -> BTreeMap<u64, PreVote> {
        let Request::Questions(questions) = request else {
            return BTreeMap::new();
        };
        questions
            .iter()
            .filter(|(_, question)| matches!(question, Question::Pulse))
            .filter_map(|(number, _)| Some((*number, self.member(*number)?.election.pre_vote())))
            .collect()
    }

    /// Returns an open member. One that is closed is opened for the next call.
    fn member(&self, number: u64) -> Option<Arc<Log>> {
        match number {
            // The number 0 is the member of the system group, which is always open.
            0 => Some(self.system.clone()),
            _ if self.node.witness.is_barred(number) => None,
            _ => {
                let open = self.open.borrow().by_number.get(&number).cloned();
                if open.is_none() {
                    self.demand.note(self.node.file.cluster_of(number)?);
                }
                open
            }
        }
    }

    /// The member that is to answer the call of a leader or candidate with this vote.
    async fn addressed(&self, number: u64, vote: Vote) -> Option<Arc<Log>> {
        let log = self.awaited(number).await;
        log.filter(|log| !log.is_of_earlier_epoch(vote))
            .inspect(|log| log.note_leader(vote))
    }

    async fn awaited(&self, number: u64) -> Option<Arc<Log>> {
        if let Some(log) = self.member(number) {
            return Some(log);
        }
        let mut open = self.open.subscribe();
        let created = async {
            open.wait_for(|open| open.by_number.contains_key(&number))
                .await
                .is_ok()
        };
        self.node
            .runtime
            .timeout(CREATION_MAX.get(), created)
            .await
            .ok()?;
        self.member(number)
    }
}

impl Log {
    /// Publishes a new leader at once if the disk is slow. openraft does so only after it has stored
    /// the leader's vote, and until then this node's clients would wait for the former leader.
    fn note_leader(&self, vote: Vote) {
        if vote.committed
            && self.machine.store().vote() != Some(vote)
            && self.node.disk_latency() >= SLOW_DISK.get()
        {
            self.election.announced.send_if_modified(|known| {
                let is_later = known.is_none_or(|known| vote > known);
                if is_later {
                    *known = Some(vote);
                }
                is_later
            });
        }
    }

    async fn append(&self, request: AppendEntriesRequest<Group>) -> Option<Response> {
        if let Some((before, last)) = request.prev_log_id.zip(self.machine.store().last())
            && last.leader_id == request.vote.leader_id
            && last.index < before.index
        {
            let mut appended = self.appended();
            let arrived = appended.wait_for(|appended| *appended >= before.index);
            drop(self.runtime.timeout(OVERTAKEN_MAX, arrived).await);
        }
        let answer = match self.raft.append_entries(request).await.ok()? {
            Ok(_) => AppendAnswer::Success,
            Err(AppendError::Conflict { .. }) => AppendAnswer::Conflict,
            Err(AppendError::HigherVote(vote)) => AppendAnswer::HigherVote(vote),
        };
        Some(Response::Append(Ok(answer)))
    }

    async fn vote(
        &self,
        mut request: VoteRequest<Group>,
        released: Option<ProofId>,
    ) -> Option<Response> {
        // While this member supports a leader, openraft must not even see the request: it could
        // grant the vote, and a second leader would exist while a proof is valid.
        let is_incumbent = is_incumbent(request.vote.leader_id.node_id, request.last_log_id);
        let voting = self.election.begin_voting(released, is_incumbent)?;
        // That check takes the place of openraft's endless lease, which only a transfer overrides.
        request.leadership_transfer_from = self.machine.store().vote();
        let answer = self.raft.vote(request).await.ok()?;
        let since_support = self.election.since_support();
        if answer.vote_granted {
            self.election.note_vote();
            voting.stored();
        }
        #[cfg(debug_assertions)]
        let since_support = if pyql_base::runtime::Rule::SupportInVotes.is_off() {
            Duration::from_secs(3600)
        } else {
            since_support
        };
        Some(Response::Vote(Ok(answer), since_support))
    }

    fn answer(&self, question: Question) -> Option<ShortAnswer> {
        let requests = &self.election.requests;
        match question {
            // Whoever asks may have restarted, and then does not know all that is committed.
            Question::Pulse if self.is_leader() => requests.ask(&requests.heartbeat),
            // A client cannot find the leader, so check it now instead of waiting for its node to
            // go quiet.
            Question::Seek if !self.is_leader() => self.suspect_leader(),
            Question::Pulse | Question::Seek => {}
            Question::OldestWork => return Some(ShortAnswer::OldestWork(*self.oldest_work.lock())),
            Question::Confirm(vote, _) if self.is_of_earlier_epoch(vote) => return None,
            Question::Confirm(vote, proof) => {
                self.note_leader(vote);
                let confirmed = self.election.confirm(vote, proof);
                return Some(confirmed.map_or_else(ShortAnswer::Refused, |()| ShortAnswer::Done));
            }
            // This node is about to stop, and would have to transfer the leadership again.
            Question::TakeOver(_) if self.is_retired() => {
                return None;
            }
            Question::TakeOver(released) => {
                self.election.take_over(released);
                return Some(ShortAnswer::Done);
            }
        }
        Some(ShortAnswer::Pulse(self.pulse()))
    }
}
