//! The beginning and end of this node's leadership, and proofs that it still leads.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures::StreamExt;
use futures::future::BoxFuture;
use futures::stream::FuturesUnordered;
use pyql_base::error::{Error, Result, SqlState};
use pyql_base::runtime::{Instant, Scaled};
use pyql_catalog::placement::{MemberId, has_majority};
use pyql_types::id::{Index, NodeId, Term};

use super::Log;
use super::command::Command;
use super::health::is_slower;
use super::leadership::FencedTerm;
use super::message::{Question, ShortAnswer};
use super::raft::raft_id;

/// The timeout for a proof of leadership.
const PROOF_LIMIT: Scaled = Scaled::from_secs(1);

/// The pause between two attempts to have an election confirmed.
const CONFIRM_RETRY: Duration = Duration::from_millis(10);

impl Log {
    /// Logs the fencing entry of a node that was elected, and returns a handle whose proposals are
    /// fenced by it. They have no effect after a later fencing entry, so a leader that was deposed
    /// and re-elected cannot complete its old transactions.
    pub async fn begin_term(&self) -> Result<Log> {
        // The proofs that follow are this term's own.
        let supported = self.runtime.now() - self.election.since_any_support();
        self.confirm_election().await?;
        let node = self.node();
        let boot = self.node.boot();
        let previous = self.state().fencing_entry;
        let opened = self.propose(Command::Fence { node, boot }).await?;
        let mut log = self.under(opened.index, supported);
        // This process has led before, and has added entries since it opened the log.
        if previous.is_some_and(|entry| (entry.node, entry.boot) == (node, boot)) {
            log.found_end = Index(opened.index.0.saturating_sub(1));
        }
        // The term has changed since the entry was logged, so another node may have led in between.
        if log.own_term() > opened.term {
            return Err(Error::unavailable("this node no longer leads"));
        }
        Ok(log)
    }

    pub(super) fn under(&self, fencing_index: Index, supported: Instant) -> Log {
        // Raft elects only nodes that have all committed entries.
        let is_alone = self.is_alone();
        let end_before = Index(fencing_index.0.saturating_sub(1));
        let fenced_term = FencedTerm {
            fencing_index,
            term: self.term(),
            cut_offs: self.connectivity.borrow().cut_offs,
            has_failed: AtomicBool::new(false),
            earlier_proofs_end: (!is_alone).then_some(supported),
        };
        Log {
            fenced_term: Some(Arc::new(fenced_term)),
            // A member that is alone keeps the end that it found on disk: no other leader can have
            // added entries since.
            found_end: if is_alone { self.found_end } else { end_before },
            ..self.clone()
        }
    }

    /// The index of the fencing entry that [`Log::begin_term`] has logged.
    pub fn fencing_index(&self) -> Option<Index> {
        self.fenced_term.as_ref().map(|term| term.fencing_index)
    }

    /// The term in which [`Log::begin_term`] was called. Unlike [`Log::term`], it does not change when
    /// another node is elected, so it is the term for calls to replicas.
    pub fn own_term(&self) -> Term {
        self.fenced_term
            .as_ref()
            .map_or_else(|| self.term(), |fenced_term| fenced_term.term)
    }

    /// A time after which no earlier leader has proven its leadership; `None` if there are no
    /// other nodes.
    ///
    /// A proof needs a majority, and so one of the nodes that have elected this one. Each of
    /// them has told with its vote when it last supported a leader.
    pub fn earlier_proofs_end(&self) -> Option<Instant> {
        #[cfg(debug_assertions)]
        if pyql_base::runtime::Rule::EarlierProofs.is_off() {
            return Some(self.runtime.now() - Duration::from_secs(3600));
        }
        self.fenced_term.as_ref()?.earlier_proofs_end
    }

    /// Fails with 57P03 if this node is known to have lost the leadership under which this handle
    /// proposes.
    pub fn check_leading(&self) -> Result<()> {
        self.check_willing()?;
        let cut_offs = self.connectivity.borrow().cut_offs;
        let now = self.leadership();
        let lasts = |term: &Arc<FencedTerm>| {
            now.leads
                && (term.term, term.cut_offs) == (now.term, cut_offs)
                && !term.has_failed.load(Ordering::Acquire)
        };
        if self.fenced_term.as_ref().is_none_or(lasts) {
            Ok(())
        } else {
            Err(Error::unavailable("this node no longer leads"))
        }
    }

    /// Fails with 57P03 while this member wants another one to lead, or is cut off.
    pub(super) fn check_willing(&self) -> Result<()> {
        if self.election.is_resigned.load(Ordering::SeqCst) || self.is_stuck() {
            return Err(Error::unavailable("another node is about to lead"));
        }
        self.connectivity.borrow().check()
    }

    /// Whether this node's disk hangs, while a majority of the voters can write without it.
    ///
    /// Such a leader has usually transferred its leadership by now. But the disk may also block the
    /// threads that would do so.
    pub fn is_stuck(&self) -> bool {
        let node = &self.node;
        let can_write = |voter: NodeId| {
            let latency = node.with_health(voter, |health| health.disk_latency);
            voter != node.id() && is_slower(node.file.write_time(), latency.unwrap_or_default())
        };
        node.condition.is_stuck.load(Ordering::Relaxed) && self.has_majority(can_write)
    }

    /// Ends the fenced term after a failed proposal, which may precede the news of another leader.
    pub(super) fn end_fenced_term(&self) {
        if let Some(fenced_term) = &self.fenced_term {
            fenced_term.has_failed.store(true, Ordering::Release);
        }
    }

    /// Confirms with a majority that this node is the leader. Returns a time at which it was; it
    /// has applied all entries that any node had applied by then.
    pub fn prove_leadership(&self) -> BoxFuture<'_, Result<Instant>> {
        Box::pin(async move {
            let asked = self.runtime.now();
            let store = self.machine.store();
            // Without a fencing entry, any entry of the log may have been committed.
            let committed = match &self.fenced_term {
                // No node applies an entry before it is on this disk, so a proof waits for no sync.
                Some(_) => store
                    .committed()
                    .map_or(0, |committed| committed.index.min(store.durable())),
                None => store.end().saturating_sub(1),
            };
            let proof = async {
                self.ask_majority().await?;
                // ReadIndex: the caller reads the state next, which must include all earlier
                // commits.
                drop(
                    self.applied()
                        .wait_for(|applied| applied.0 >= committed)
                        .await,
                );
                Ok(asked)
            };
            let late = |_| Err(Error::unavailable("no majority of the nodes responds"));
            tokio::select! {
                biased;
                proven = self.runtime.timeout(PROOF_LIMIT.get(), proof) => proven.unwrap_or_else(late),
                error = self.cut_off() => Err(error),
            }
        })
    }

    /// Waits until a majority accepts this node as the leader.
    pub(super) async fn confirm_election(&self) -> Result<()> {
        while !matches!(
            self.runtime
                .timeout(PROOF_LIMIT.get(), self.ask_majority())
                .await,
            Ok(Ok(()))
        ) {
            self.check_leading()?;
            if !self.is_leader() {
                return Err(Error::unavailable("this node no longer leads"));
            }
            self.runtime.sleep(CONFIRM_RETRY).await;
        }
        Ok(())
    }

    /// Fails unless a majority of the voters supports this member as the leader.
    async fn ask_majority(&self) -> Result<()> {
        let unconfirmed =
            || Error::unavailable("no majority of the nodes confirms that this one leads");
        // A proof that begins after a resignation must fail, or else be among those released.
        let proof = self.election.new_proof();
        let vote = self.machine.store().vote();
        self.check_leading()?;
        let now = self.leadership();
        let own = (now.term.0, raft_id(self.member));
        // The published leadership can lag behind the stored vote. Ask only if both name this
        // member in the same term.
        let vote =
            vote.filter(|vote| now.leads && (vote.leader_id.term, vote.leader_id.node_id) == own);
        let vote = vote.ok_or_else(unconfirmed)?;
        self.election
            .confirm(vote, proof)
            .map_err(|_| unconfirmed())?;
        let sets = self.quorum_sets();
        let question = Question::Confirm(vote, proof);
        let ask = async |voter: MemberId| (voter, self.network.ask(voter, question).await);
        let others = self
            .voting_members()
            .into_iter()
            .filter(|member| *member != self.member);
        let mut answers: FuturesUnordered<_> = others.map(ask).collect();
        let mut supporters = BTreeSet::from([self.member]);
        // During a joint change, the old and the new voters each need a majority.
        while !sets
            .iter()
            .all(|set| has_majority(set, |voter| supporters.contains(&voter)))
        {
            match answers.next().await.ok_or_else(unconfirmed)? {
                (voter, Some(ShortAnswer::Done)) => drop(supporters.insert(voter)),
                // Without heartbeats, this may be the only way in which an idle leader learns of a
                // later term.
                (_, Some(ShortAnswer::Refused(Some(other)))) => {
                    self.election.note_other_vote(other)
                }
                _ => {}
            }
        }
        Ok(())
    }

    /// Whether the disk of this node is full, and the others could accept writes without it.
    pub fn is_unable_to_write(&self) -> bool {
        self.node.has_full_disk(self.node())
            && self.has_majority(|voter| !self.node.has_full_disk(voter))
    }

    /// Fails with 53100 if every majority includes a node with a full disk. Writes would exhaust
    /// the reserves of these nodes, which would then stop, and reads would fail too.
    pub(super) fn check_other_disks(&self) -> Result<()> {
        let neighbours = &self.node.neighbours;
        // The last condition leaves the error to other checks if the cause is missing nodes or this
        // node's own disk.
        if !neighbours.is_any_disk_full()
            || self.has_majority(|voter| !self.node.has_full_disk(voter))
            || !self.has_majority(|voter| voter != self.node() || !self.node.has_full_disk(voter))
        {
            return Ok(());
        }
        let full = self
            .voters()
            .into_iter()
            .filter(|voter| neighbours.has_full_disk(*voter));
        let full: Vec<_> = full.map(|node| node.0).collect();
        Err(Error::new(
            SqlState::DISK_FULL,
            format!("the disks of the nodes {full:?} are full"),
        )
        .hint("Nothing was written. Writes are accepted again when there is free space."))
    }

    /// Whether a majority of the voters is not missing and has a property.
    fn has_majority(&self, has: impl Fn(NodeId) -> bool) -> bool {
        has_majority(&self.voters(), |voter| {
            !self.node.neighbours.is_missing(voter) && has(voter)
        })
    }
}
