//! Sends [calls](super::message) to other nodes, over any transport of bytes.
//!
//! The short questions of all groups to one node travel together.

use std::collections::BTreeMap;
use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use pyql_base::runtime::{Scaled, TaskSet};
use pyql_catalog::placement::MemberId;
use pyql_types::id::NodeId;
use tokio::sync::oneshot;

use super::codec;
use super::election::PreVote;
use super::local::LocalNode;
use super::message::{Envelope, Pulse, Question, Reply, Request, Response, ShortAnswer};

/// The timeout for a short call to be answered.
const CALL_MAX: Scaled = Scaled::from_secs(3);

/// A link probe fails if its answer takes longer than this, plus the time for its bytes. A leader
/// could not renew the leases of replicas over such a link.
const PROBE_MAX: Scaled = Scaled::from_millis(200);

/// The transfer rate (1 Mbit/s) from which the additional timeout for large calls is computed.
const BYTES_PER_MILLISECOND_MIN: u64 = 125;

/// Sends the bytes of a call to a node and returns those of its answer. The
/// receiving node passes them to `Logs::receive`.
pub type Transport = Arc<dyn Fn(Call) -> PendingAnswer + Send + Sync>;

/// The pending answer to a call.
pub type PendingAnswer = Pin<Box<dyn Future<Output = std::io::Result<Vec<u8>>> + Send>>;

/// One call to a node.
#[derive(Clone, Debug)]
pub struct Call {
    /// The transport resolves this id to an address.
    pub target: NodeId,
    /// The encoded request, which the transport passes on unchanged.
    pub body: Vec<u8>,
    /// Whether the call carries entries of a data cluster.
    pub is_for_commit: bool,
}

/// The transport for a group with a single node.
pub fn no_transport() -> Transport {
    Arc::new(|call: Call| {
        let error = std::io::Error::other(format!("node {} cannot be reached", call.target));
        Box::pin(std::future::ready(Err(error)))
    })
}

/// The connections of this node to all others.
pub(super) struct Network {
    pub(super) node: Arc<LocalNode>,
    transport: Transport,
    /// The questions that the next call to each node takes along. That call begins at once.
    questions: Mutex<BTreeMap<NodeId, Vec<QueuedQuestion>>>,
    pub(super) tasks: TaskSet,
}

type QueuedQuestion = ((u64, Question), oneshot::Sender<(ShortAnswer, PreVote)>);

impl Network {
    pub(super) fn new(node: &Arc<LocalNode>, transport: Transport) -> Arc<Network> {
        Arc::new(Network {
            tasks: TaskSet::new(&node.runtime),
            node: node.clone(),
            transport,
            questions: Mutex::default(),
        })
    }

    /// Asks a member a short question. `None` if it does not answer.
    pub(super) async fn ask(
        self: &Arc<Self>,
        of: MemberId,
        question: Question,
    ) -> Option<ShortAnswer> {
        Some(self.enqueue(of, question).await?.0)
    }

    /// Asks a voter whether it hears a leader, and whom it would vote for.
    pub(super) async fn poll(self: &Arc<Self>, voter: MemberId) -> Option<(Pulse, PreVote)> {
        match self.enqueue(voter, Question::Pulse).await? {
            (ShortAnswer::Pulse(pulse), pre_vote) => Some((pulse, pre_vote)),
            _ => None,
        }
    }

    async fn enqueue(
        self: &Arc<Self>,
        of: MemberId,
        question: Question,
    ) -> Option<(ShortAnswer, PreVote)> {
        if self.node.neighbours.is_missing(of.node) {
            return None;
        }
        let (sender, answer) = oneshot::channel();
        let is_first = {
            let mut questions = self.questions.lock();
            let queue = questions.entry(of.node).or_default();
            queue.push(((of.number, question), sender));
            queue.len() == 1
        };
        // Later questions join the queue until the task runs, and so share its call.
        if is_first {
            let network = self.clone();
            self.spawn(async move { network.send_questions(of.node).await });
        }
        answer.await.ok()
    }

    async fn send_questions(&self, target: NodeId) {
        let queued = self.questions.lock().remove(&target).unwrap_or_default();
        let questions = queued.iter().map(|(question, _)| *question).collect();
        if let Some(reply) = self
            .exchange(target, Request::Questions(questions), 0)
            .await
            && let Response::Answers(answers) = reply.response
        {
            for (((number, _), sender), answer) in queued.into_iter().zip(answers) {
                let pre_vote = reply.pre_votes.get(&number).copied().unwrap_or_default();
                // Whoever has asked may have stopped waiting.
                let _ = answer.map(|answer| sender.send((answer, pre_vote)));
            }
        }
    }

    /// Runs calls in the background until they end or the node stops.
    pub(super) fn spawn(&self, calls: impl Future<Output = ()> + Send + 'static) {
        let stop = self.tasks.token().clone();
        self.tasks.spawn("log-call", async move {
            stop.run_until_cancelled(calls).await;
        });
    }

    /// Returns the response of a node; `None` if there is none in time, the call is refused, or
    /// this node stops.
    pub(super) async fn call(&self, target: NodeId, request: Request) -> Option<Response> {
        let reply = self.exchange(target, request, 0);
        Some(
            self.tasks
                .token()
                .run_until_cancelled(reply)
                .await??
                .response,
        )
    }

    /// Asks a node in the background whether it is alive and healthy, and probes the link if that
    /// is due. The timeout of calls limits their number.
    pub(super) fn poll_node(self: &Arc<Self>, target: NodeId) {
        let network = self.clone();
        self.spawn(async move {
            let LocalNode {
                neighbours,
                runtime,
                ..
            } = &*network.node;
            let padding = neighbours.with_probe(target, |probe| probe.due_padding());
            let bytes = padding.unwrap_or(0);
            let deadline = runtime.now() + PROBE_MAX.get() + transfer_time(bytes);
            let poll = Request::Questions(Vec::new());
            if let Some(reply) = network.exchange(target, poll, bytes).await {
                neighbours.note_health(target, reply.health);
                if padding.is_some() {
                    let is_timely = runtime.now() <= deadline;
                    neighbours.with_probe(target, |probe| probe.note_answer(bytes, is_timely));
                }
            }
        });
    }

    async fn exchange(&self, target: NodeId, request: Request, padding: usize) -> Option<Reply> {
        let node = &self.node;
        let is_for_commit =
            matches!(&request, Request::Append(1.., append) if !append.entries.is_empty());
        let body = codec::encode(&Envelope {
            group: node.group(),
            sender: node.id(),
            target,
            boot: node.neighbours.boot(target),
            request,
            report: Some(node.witness.report_for(target.0)),
            padding: vec![0; padding],
        });
        let body = body.ok()?;
        let bytes = body.len();
        let limit = CALL_MAX.get() + transfer_time(bytes);
        let sent = node.runtime.now();
        let answer = (self.transport)(Call {
            target,
            body,
            is_for_commit,
        });
        let answer = node.runtime.timeout(limit, answer).await;
        // The next probe is as large as the lost call, to find out whether its size was the cause.
        if padding == 0 && !matches!(answer, Ok(Ok(_))) {
            node.neighbours
                .with_probe(target, |probe| probe.note_lost_call(bytes));
        }
        let answer = answer
            .ok()?
            .inspect_err(|error| node.neighbours.note_failure(target, error));
        let reply: Reply = codec::decode(&answer.ok()?).ok()?;
        if let Some(report) = reply.clock {
            node.clock.hear(target, report, sent);
        }
        let is_accepted = node.witness.hear(target.0, reply.report)
            && !matches!(reply.response, Response::Misdirected);
        node.neighbours
            .note_answer(target, reply.mark, reply.has_full_disk, is_accepted);
        is_accepted.then_some(reply)
    }
}

fn transfer_time(bytes: usize) -> Duration {
    Duration::from_millis(bytes as u64 / BYTES_PER_MILLISECOND_MIN)
}
