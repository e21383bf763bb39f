//! Transfers the leadership of a group to another voter (section 3.10 of Ongaro's dissertation).
//!
//! This module ends the leader's proofs and chooses the successor. openraft then closes the log to
//! new entries for the rest of the term, and has the successor campaign.

use std::sync::atomic::Ordering;

use pyql_base::runtime::Scaled;
use pyql_catalog::placement::{MemberId, has_majority};
use pyql_types::id::{NodeId, Term};

use super::Log;
use super::election::PROOF_AGE_MAX;
use super::health::{GroupKind, Weakness};
use super::raft::raft_id;

/// The time for the chosen voter to take over. After that, any voter may campaign.
const SUCCESSOR_MAX: Scaled = Scaled::from_secs(1);

/// The timeout for another node to be elected when this one transfers its leadership.
const TRANSFER_MAX: Scaled = Scaled::from_secs(5);

impl Log {
    /// Lets another voter be elected, if there is one: if possible the `preferred` one. Until
    /// then, or until [`TRANSFER_MAX`] has passed, this member accepts no commands.
    pub async fn transfer_leadership(&self, preferred: Option<NodeId>) {
        if !self.is_leader() || self.voters().len() < 2 {
            return;
        }
        let mut leadership = self.watch_leadership();
        let term = self.term();
        self.election.is_resigned.store(true, Ordering::SeqCst);
        let mut resigned = Resigned {
            log: self,
            closed_term: None,
        };
        let offer = async {
            let offered = async {
                if let Some(successor) = self.prepare_transfer(preferred).await {
                    resigned.closed_term = Some(term);
                    // This fails only if the group has been shut down.
                    let _ = self
                        .raft
                        .trigger()
                        .transfer_leader(raft_id(successor))
                        .await;
                    std::future::pending().await
                }
            };
            let _ = self.runtime.timeout(SUCCESSOR_MAX.get(), offered).await;
            // The chosen voter has not taken over. Make all followers poll, so that any of them
            // campaigns.
            self.node.note_resignation();
            self.runtime
                .sleep(TRANSFER_MAX.get() - SUCCESSOR_MAX.get())
                .await;
        };
        tokio::select! {
            biased;
            _ = leadership.wait_for(|now| !now.leads || now.term != term) => {}
            _ = self.cut_off() => {}
            () = offer => tracing::warn!("no other node was elected"),
        }
        if resigned.closed_term.is_some() {
            drop(resigned);
            drop(
                leadership
                    .wait_for(|now| !now.leads || now.term != term)
                    .await,
            );
        }
    }

    /// Releases this leader's proofs, and returns a voter that is ready to take over.
    async fn prepare_transfer(&self, preferred: Option<NodeId>) -> Option<MemberId> {
        // This id is above those of all proofs so far, and later proofs fail because of the
        // resignation. The voters may be released only when the last proof has expired.
        let released = self.election.new_proof();
        let valid = PROOF_AGE_MAX.with_drift().get();
        #[cfg(debug_assertions)]
        let valid = valid * u32::from(!pyql_base::runtime::Rule::ProofsEndBeforeTransfer.is_off());
        self.runtime
            .sleep(valid.saturating_sub(self.election.since_support()))
            .await;
        self.election.release(released);
        // The successor needs the whole log first, or voters with longer logs would refuse it.
        let successor = self.successor(preferred)?;
        self.caught_up(successor).await.ok().map(|()| successor)
    }

    /// The voter that can best take over. Among equal ones it is random, so that the groups of a
    /// node that stops spread over the others.
    fn successor(&self, preferred: Option<NodeId>) -> Option<MemberId> {
        let voters = self.voting_members();
        let mut followers = self.followers();
        followers.retain(|member, _| {
            voters.contains(member) && self.node.neighbours.answers(member.node)
        });
        let best = followers.into_iter().min_by_key(|(member, follower)| {
            let is_other = Some(member.node) != preferred;
            let is_full = self.node.has_full_disk(member.node);
            let behind = follower.behind.unwrap_or(u64::MAX);
            let is_impaired = self.node.is_impaired(member.node);
            (
                is_full,
                is_other,
                is_impaired,
                behind,
                self.runtime.random_u64(),
            )
        });
        best.map(|(member, _)| member)
    }

    /// The voters whose nodes have been healthier than this node for a while, and which could lead
    /// better. The best comes first, and each has the reason.
    pub fn healthier_voters(&self) -> Vec<(NodeId, Weakness)> {
        if self.node.weakness_of(self.node()).is_none() {
            return Vec::new();
        }
        let mut voters: Vec<_> = self.voters().into_iter().collect();
        // The groups of this node spread over equally good voters.
        voters.sort_by_cached_key(|_| self.runtime.random_u64());
        let health = self.node.condition.health.lock();
        health.better_voters(self.node(), &voters, self.kind())
    }

    /// Records that this node gives up the leadership because of a weakness, so that the balancer
    /// does not return it.
    pub fn note_stepping_down(&self, successor: NodeId, weakness: Weakness) {
        let database = self.database();
        tracing::warn!(database, %successor, "this node transfers its leadership: {weakness}");
        self.node.condition.health.lock().begin_probation();
        self.note_transfer();
    }

    /// Records that this node gives up the leadership to escape a fault. If the fault follows the
    /// leadership, each later leader waits longer before it tries a node again.
    pub fn note_transfer(&self) {
        self.node.condition.health.lock().note_transfer();
    }

    /// Whether a node has [given up](Log::note_transfer) a leadership too recently to get it back.
    pub fn holds_back(&self, node: NodeId) -> bool {
        self.node.condition.health.lock().holds_back(node)
    }

    /// Whether another node would transfer the leadership back to this node.
    pub fn is_healthier_than(&self, node: NodeId) -> bool {
        self.node
            .condition
            .health
            .lock()
            .is_worse(node, self.kind())
    }

    /// Whether the health of a node allows it to serve any client as the leader, however slowly.
    pub fn can_be_led_by(&self, node: NodeId) -> bool {
        let voters = self.voters();
        self.node
            .with_health(node, |health| health.can_serve(&voters, self.kind()))
            != Some(false)
    }

    fn kind(&self) -> GroupKind {
        self.cluster_id
            .map_or(GroupKind::System, |_| GroupKind::Data)
    }

    /// Whether the other voters that answer and are not damaged are a majority.
    pub fn is_dispensable(&self) -> bool {
        let answers = |node: NodeId| node != self.node() && !self.node.neighbours.is_quiet(node);
        let damaged = self.damaged_others();
        let is_intact = |node: NodeId| damaged.iter().all(|member| member.node != node);
        has_majority(&self.voters(), |voter| answers(voter) && is_intact(voter))
    }
}

/// Withdraws the member's resignation when dropped, so that it may lead again.
struct Resigned<'a> {
    log: &'a Log,
    /// The term in which openraft accepts no more entries. The member needs a new election then.
    closed_term: Option<Term>,
}

impl Drop for Resigned<'_> {
    fn drop(&mut self) {
        let election = &self.log.election;
        if self.closed_term.is_some() {
            election.abandoned.send_replace(self.closed_term);
        }
        election.is_resigned.store(false, Ordering::SeqCst);
    }
}
