//! Sends entries to one member, without waiting for the answers to earlier entries.
//!
//! Each request is a call of its own, so a request can overtake another. The member then waits
//! briefly for the earlier entries. If it reports a conflict all the same, the stream ends, and
//! openraft starts another after the acknowledged entries.
//!
//! A request without entries is an *announcement* of what is committed. Nobody waits for its answer,
//! so that it does not delay the next entries. After a write it is postponed, since the delivery
//! [tells the same](super::commit_notice).

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures::future::{BoxFuture, OptionFuture};
use futures::stream::{self, BoxStream, FuturesOrdered};
use futures::{Stream, StreamExt};
use openraft::EntryPayload;
use openraft::errors::RPCError;
use openraft::network::{NetStreamAppend, RPCOption};
use openraft::raft::{AppendEntriesRequest, AppendError, AppendResult};
use pyql_catalog::ReplicaLocation;

use super::command::Command;
use super::message::{AppendAnswer, Request, Response};
use super::raft::{Entry, Group, command, raft_id};
use super::sender::{RETRY_PAUSE, Sender, Senders, unreachable};

/// The maximum number of unanswered calls. Entries that have to wait share the next call.
const CALLS_MAX: usize = 4;

/// No call begins while the unanswered calls have this many bytes. It would overtake them, and take
/// bandwidth on which their timeouts count.
const CALL_BYTES_MAX: usize = 128 << 10;

/// The time for which entries wait for the commit of a demotion among them, before they are retried.
const DEMOTION_MAX: Duration = Duration::from_millis(50);

/// The time after which a member is told that a write is committed, in case its delivery has failed.
const POSTPONED_MAX: Duration = Duration::from_millis(50);

type Appended = Result<AppendResult<Group>, RPCError<Group>>;

struct AppendStream<'a> {
    sender: &'a Sender,
    /// `None` once no more requests are taken.
    requests: Option<BoxStream<'static, AppendEntriesRequest<Group>>>,
    /// The unanswered calls. Each returns its size too.
    calls: FuturesOrdered<BoxFuture<'a, (Appended, usize)>>,
    call_bytes: usize,
    /// Follows the answers to all calls, unless more entries take its place.
    announcement: Option<AppendEntriesRequest<Group>>,
    /// Whether openraft has had an answer from this stream.
    has_answered: bool,
}

impl NetStreamAppend<Group> for Sender {
    fn stream_append<'s, S>(
        &'s mut self,
        requests: S,
        _: RPCOption,
    ) -> BoxFuture<'s, Result<BoxStream<'s, Appended>, RPCError<Group>>>
    where
        S: Stream<Item = AppendEntriesRequest<Group>> + Send + Unpin + 'static,
    {
        let state = AppendStream {
            sender: self,
            requests: Some(requests.boxed()),
            calls: FuturesOrdered::new(),
            call_bytes: 0,
            announcement: None,
            has_answered: false,
        };
        let answers = stream::unfold(state, |mut state| async move {
            let answer = state.next_answer().await?;
            state.has_answered = true;
            Some((answer, state))
        });
        Box::pin(std::future::ready(Ok(answers.boxed())))
    }
}

impl AppendStream<'_> {
    async fn next_answer(&mut self) -> Option<Appended> {
        let sender = self.sender;
        loop {
            let is_idle = self.calls.is_empty();
            let has_ended = self.requests.is_none();
            let is_due =
                |announcement: &mut _| is_idle && (has_ended || !sender.is_delivered(announcement));
            if let Some(request) = self.announcement.take_if(is_due) {
                sender.announce(request);
            }
            let postponed = (is_idle && self.announcement.is_some())
                .then(|| sender.group.network.node.runtime.sleep(POSTPONED_MAX));
            let has_room = self.calls.len() < CALLS_MAX && self.call_bytes < CALL_BYTES_MAX;
            let request = if has_room {
                self.requests.as_mut().map(StreamExt::next)
            } else {
                None
            };
            tokio::select! {
                biased;
                Some((answer, bytes)) = self.calls.next() => {
                    self.call_bytes -= bytes;
                    return self.check_conflict(answer).await;
                }
                Some(request) = OptionFuture::from(request) => match request {
                    Some(request) => if let Some(answer) = self.begin(request) {
                        return Some(Ok(answer));
                    },
                    None => self.requests = None,
                },
                Some(()) = OptionFuture::from(postponed) => sender.announce(self.announcement.take()?),
                else => return None,
            }
        }
    }

    /// Takes a request, and returns its answer if that needs no call.
    fn begin(&mut self, request: AppendEntriesRequest<Group>) -> Option<AppendResult<Group>> {
        let sender = self.sender;
        // A proof or an announcement has met a later vote. This answer makes openraft step down.
        if let Some(later) = sender.group.election.vote_after(request.vote) {
            return Some(Err(AppendError::HigherVote(later)));
        }
        if request.entries.is_empty() {
            let before = self.announcement.insert(request).prev_log_id;
            // Only the first request of a stream needs an answer. It follows an entry that the
            // member has acknowledged, so nothing is claimed here.
            return (!self.has_answered && self.calls.is_empty()).then_some(Ok(before));
        }
        self.announcement = None;
        let bytes = request.entries.iter().map(command_bytes).sum();
        self.call_bytes += bytes;
        let call = async move { (sender.append(request).await, bytes) };
        self.calls.push_back(Box::pin(call));
        None
    }

    /// Keeps a conflict with an acknowledged entry from openraft, which has no remedy for that.
    async fn check_conflict(&mut self, answer: Appended) -> Option<Appended> {
        let acknowledged_end = &self.sender.acknowledged_end;
        match answer {
            Ok(Ok(Some(last))) => acknowledged_end.store(last.index + 1, Ordering::Relaxed),
            Ok(Err(AppendError::Conflict { log_id, .. }))
                if log_id.index < acknowledged_end.load(Ordering::Relaxed) =>
            {
                // Dropping a call would close its connection.
                while self.calls.next().await.is_some() {}
                // The first call has overtaken none, so the member has lost entries then.
                return (!self.has_answered).then(|| Err(unreachable()));
            }
            _ => {}
        }
        Some(answer)
    }
}

impl Sender {
    async fn append(&self, request: AppendEntriesRequest<Group>) -> Appended {
        let node = &self.group.network.node;
        // The polls of the node notice its return. Until then, entries would only pile up in calls.
        if node.neighbours.is_missing(self.target.node) {
            return Err(unreachable());
        }
        if let Some(index) = self.uncommitted_demotion(&request) {
            let mut applied = self.group.machine.applied();
            let committed = async { applied.wait_for(|applied| applied.0 >= index).await.is_ok() };
            if node.runtime.timeout(DEMOTION_MAX, committed).await != Ok(true) {
                return Err(unreachable());
            }
        }
        let before = request.prev_log_id;
        let last = request.last_log_id();
        let request = Request::Append(self.target.number, request);
        let Some(Response::Append(Ok(answer))) = self.call(request).await else {
            return Err(unreachable());
        };
        Ok(match answer {
            AppendAnswer::Success => Ok(last),
            AppendAnswer::HigherVote(vote) => Err(AppendError::HigherVote(vote)),
            AppendAnswer::Conflict => Err(AppendError::Conflict {
                log_id: before.ok_or_else(unreachable)?,
                hint: None,
            }),
        })
    }

    /// Tells the member what is committed. If that fails, a later heartbeat repeats it.
    ///
    /// Only the latest announcement asks for one. A heartbeat goes to all members, so with one for
    /// each failure the calls would multiply for as long as two members are overloaded.
    fn announce(&self, request: AppendEntriesRequest<Group>) {
        let Senders {
            network, election, ..
        } = self.group.clone();
        let target = self.target;
        // The return of a node causes a heartbeat.
        if network.node.neighbours.is_missing(target.node) {
            return;
        }
        let announcements = self.announcements.clone();
        let ordinal = announcements.fetch_add(1, Ordering::Relaxed) + 1;
        self.group.network.spawn(async move {
            match network
                .call(target.node, Request::Append(target.number, request))
                .await
            {
                Some(Response::Append(Ok(AppendAnswer::HigherVote(vote)))) => {
                    election.note_other_vote(vote);
                }
                // A member that is opened later asks the leader by itself.
                Some(_) => {}
                None => {
                    network.node.runtime.sleep(RETRY_PAUSE.get()).await;
                    if announcements.load(Ordering::Relaxed) == ordinal {
                        election.requests.ask(&election.requests.heartbeat);
                    }
                }
            }
        });
    }

    /// The index of the latest membership, if it is among the entries, is not committed, and gives
    /// the member no vote. Its commit does not need the member, and must come first.
    ///
    /// If the member alone had it, the others could still need its vote, which it would refuse for
    /// their shorter logs. Raft has it campaign then (section 4.2.2 of Ongaro's dissertation), but
    /// only voters campaign here.
    fn uncommitted_demotion(&self, request: &AppendEntriesRequest<Group>) -> Option<u64> {
        let latest = self.group.machine.store().last_membership();
        let latest = latest.filter(|log_id| Some(*log_id) > request.leader_commit)?;
        let entry = request
            .entries
            .iter()
            .find(|entry| entry.log_id == latest)?;
        let EntryPayload::Membership(members) = &entry.payload else {
            return None;
        };
        let votes = members
            .voter_ids()
            .any(|voter| voter == raft_id(self.target));
        (!votes).then_some(latest.index)
    }

    /// Whether an announcement is about a write that is delivered to a replica on the member's node.
    fn is_delivered(&self, announcement: &AppendEntriesRequest<Group>) -> bool {
        let machine = &self.group.machine;
        let committed = announcement.leader_commit;
        let entry =
            committed.and_then(|committed| machine.store().recent(committed.index, 0).pop());
        let command = entry.as_ref().and_then(command).map(Arc::as_ref);
        let there = ReplicaLocation::Embedded(self.target.node);
        matches!(command, Some(Command::Batch(_)))
            && machine.with_state(|state| {
                let mut in_sync = state.cluster.iter().flat_map(|cluster| cluster.in_sync());
                in_sync.any(|replica| replica.location == there)
            })
    }
}

fn command_bytes(entry: &Entry) -> usize {
    match &entry.payload {
        EntryPayload::Normal(proposal) => proposal.size(),
        EntryPayload::Blank | EntryPayload::Membership(_) => 0,
    }
}
