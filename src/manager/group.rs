//! The Raft group as this node takes part in it: as its leader for one term, or as a follower.

use std::sync::Arc;
use std::time::Duration;

use pyql_base::error::{Error, Result};
use pyql_base::metrics::Metrics;
use pyql_base::runtime::{Runtime, TaskSet};
use pyql_catalog::Catalog;
use pyql_host::Host;
use pyql_leader::cluster::{ScratchSpace, TransactionIds};
use pyql_leader::replica::lease::LeadershipProof;
use pyql_log::Log;
use pyql_log::command::Command;
use pyql_peer::Peers;
use pyql_system::work::QuorumView;
use pyql_types::id::{Index, NodeId};
use pyql_types::idempotency::Relayed;
use tokio_util::sync::CancellationToken;

use super::retention::LogRetention;

/// The maximum time for ending tasks at the end of a term.
const END_MAX: Duration = Duration::from_secs(5);

/// The maximum time for ending tasks if the node no longer leads, so that they can achieve nothing.
const DEPOSED_END_MAX: Duration = Duration::from_millis(100);

/// The components of a node that outlive terms.
pub struct NodeParts {
    pub runtime: Runtime,
    pub log: Arc<Log>,
    /// The replicas in this process.
    pub host: Arc<Host>,
    /// The other nodes; `None` if this one works alone.
    pub peers: Option<Arc<Peers>>,
    pub space: Arc<ScratchSpace>,
    pub log_retention: LogRetention,
    pub metrics: Arc<Metrics>,
    /// The source of transaction ids. The log detects duplicates by id, so ids are not reused in
    /// another term.
    pub ids: Arc<TransactionIds>,
    /// Cancelled when the node begins to stop: it takes no more clients.
    pub shutdown: CancellationToken,
    /// Cancelled when the node also stops its work for other nodes.
    pub stopped: CancellationToken,
}

/// The log of the group, and the lifetime of the work that this node does in one role. A node that
/// is elected again gets a new one.
pub struct GroupHandle {
    pub node: NodeId,
    pub runtime: Runtime,
    /// The log. On the leader, proposals through it are refused after a later fencing entry.
    pub log: Arc<Log>,
    pub parts: Arc<NodeParts>,
    /// The proof of leadership; `None` on a follower.
    pub(super) leadership: Option<Arc<LeadershipProof>>,
    pub(super) tasks: TaskSet,
    /// Cancelled when the term or the node ends. Sessions then end as well.
    ended: CancellationToken,
    /// Asks all sessions to leave after their transaction. A child of `ended`.
    pub(super) leaving: CancellationToken,
    /// Asks the sessions of this node's own clients to leave. A child of `leaving`.
    draining: CancellationToken,
}

impl GroupHandle {
    /// Logs the fencing entry of a node that was elected, and starts to prove its leadership.
    pub async fn lead(parts: &Arc<NodeParts>) -> Result<Arc<GroupHandle>> {
        let node = parts.log.node();
        let boot = parts.log.boot();
        parts.log.confirm_election().await?;
        let opened = parts.log.propose(Command::Fence { node, boot }).await?;
        let log = Arc::new(parts.log.under(opened.index));
        if log.own_term() > opened.term {
            return Err(Error::unavailable("this node no longer leads"));
        }
        let leadership = LeadershipProof::new(parts.runtime.clone(), opened.index);
        let group = GroupHandle::new(parts, log.clone(), Some(leadership.clone()));
        group.spawn(
            "prove leadership",
            async move { leadership.prove(log).await },
        );
        Ok(group)
    }

    /// Returns the handle of a node that does not lead.
    pub fn follow(parts: &Arc<NodeParts>) -> Arc<GroupHandle> {
        GroupHandle::new(parts, parts.log.clone(), None)
    }

    fn new(
        parts: &Arc<NodeParts>,
        log: Arc<Log>,
        leadership: Option<Arc<LeadershipProof>>,
    ) -> Arc<GroupHandle> {
        let ended = parts.stopped.child_token();
        let leaving = ended.child_token();
        Arc::new(GroupHandle {
            node: log.node(),
            runtime: parts.runtime.clone(),
            log,
            parts: parts.clone(),
            leadership,
            tasks: TaskSet::new(&parts.runtime),
            draining: leaving.child_token(),
            leaving,
            ended,
        })
    }

    /// Returns the catalog as this node has applied it.
    pub fn catalog(&self) -> Arc<Catalog> {
        self.log.state().catalog.clone()
    }

    /// Proposes a change of the catalog. If the log refuses it, returns the
    /// reason as an error.
    pub async fn agree(&self, command: Command) -> Result<()> {
        self.agree_for(command, None).await
    }

    /// Like [`GroupHandle::agree`]. The log keeps an idempotency record of a `request` from
    /// another node.
    pub async fn agree_for(&self, command: Command, request: Option<Relayed>) -> Result<()> {
        self.log.propose_for(command, request).await?.answer.check()
    }

    /// Logs an idempotency record for a request that is about to change the catalog in several
    /// steps.
    pub async fn note_request(&self, request: Option<Relayed>) -> Result<()> {
        match request {
            // The truncation index is never lowered, so this changes nothing.
            Some(_) => {
                self.agree_for(Command::TruncateLog(Index(0)), request)
                    .await
            }
            None => Ok(()),
        }
    }

    /// Checks with a majority of voters whether this node is still the leader.
    pub async fn prove_leadership(&self) -> Result<()> {
        self.log.prove_leadership().await.map(|_| ())
    }

    /// Like [`GroupHandle::prove_leadership`], but a recent proof is enough. Every answer from the
    /// catalog needs it, since a leader that wakes from a pause does not know its successor yet.
    /// Does nothing on a follower.
    pub async fn confirm_lead(&self) -> Result<()> {
        match &self.leadership {
            Some(leadership) => leadership.confirm(&self.log).await,
            None => Ok(()),
        }
    }

    /// Fails with 57P03 if this term is known to be over.
    pub fn check_term(&self) -> Result<()> {
        self.log.check_leading()
    }

    /// The index of the fencing entry with which this term began.
    pub fn fencing_index(&self) -> Option<Index> {
        self.log.fencing_index()
    }

    /// For how long another node has not answered, if it is missing.
    pub fn silence_of(&self, node: NodeId) -> Option<Duration> {
        self.log.missing().remove(&node)
    }

    /// The group as this node sees it, without asking anybody.
    pub fn quorum_view(&self) -> QuorumView {
        let voters = self.log.voters();
        let missing = self.log.missing();
        QuorumView {
            leader: self.log.leader(),
            term: self.log.term().0,
            voters: voters.len() as u64,
            reached: voters.keys().filter(|it| !missing.contains_key(it)).count() as u64,
            applied: self.log.with_state(|state| state.applied.0),
        }
    }

    /// Starts a task that is dropped when the term ends.
    pub fn spawn(&self, name: &'static str, work: impl Future<Output = ()> + Send + 'static) {
        let stop = self.tasks.token().clone();
        self.tasks.spawn(name, async move {
            stop.run_until_cancelled(work).await;
        });
    }

    /// Repeats some work at an interval, and never returns. An error that lasts is logged once.
    pub(super) async fn keep_trying<F>(&self, what: &str, interval: Duration, work: impl Fn() -> F)
    where
        F: Future<Output = Result<()>>,
    {
        let mut last_error = None;
        loop {
            self.runtime.sleep(interval).await;
            let error = work().await.err().map(|error| error.to_string());
            if error.is_some() && error != last_error {
                tracing::warn!(error, "cannot {what}");
            }
            last_error = error;
        }
    }

    /// The token that is cancelled when this term or the node ends.
    pub fn ended(&self) -> &CancellationToken {
        &self.ended
    }

    /// The token that asks sessions to leave after their transaction: those of this node's own
    /// clients, or those of all.
    pub fn leaving(&self, only_own: bool) -> &CancellationToken {
        if only_own {
            &self.draining
        } else {
            &self.leaving
        }
    }

    /// Lets open transactions finish, and another node be elected. Returns when the term has ended.
    pub async fn hand_over(&self) {
        self.leaving.cancel();
        self.ended.cancelled().await;
    }

    /// Ends the sessions and the tasks.
    pub async fn end(&self) {
        self.ended.cancel();
        let limit = self.check_term().map_or(DEPOSED_END_MAX, |()| END_MAX);
        self.tasks.shutdown(limit).await;
    }
}
