//! The members of a group: who receives the log, and who votes.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use openraft::async_runtime::WatchReceiver;
use openraft::{ChangeMembers, EmptyNode};
use pyql_base::error::{Error, Result};
use pyql_base::invariant;
use pyql_base::runtime::{Instant, Scaled};
use pyql_catalog::placement::{MemberId, MemberRole, has_majority};
use pyql_types::id::NodeId;

use super::Log;
use super::message::{Question, ShortAnswer};
use super::raft::{LogId, Membership, member_of, only_voters, raft_id};

/// A learner is promoted once it needs less than this time to receive the entries that were added
/// since the previous check.
const CAUGHT_UP_MAX: Scaled = Scaled::from_secs(1);

/// Another member, as the leader sees it.
#[derive(Clone, Copy, Debug)]
pub struct Follower {
    /// The number of log entries that the follower lacks, if it has reported its position.
    pub behind: Option<u64>,
    /// When its node last answered.
    pub answered: Option<Instant>,
}

impl Log {
    fn membership(&self) -> Arc<Membership> {
        self.raft
            .server_metrics()
            .borrow_watched()
            .membership_config
            .clone()
    }

    /// The voters and the learners, according to the last entry of the log.
    pub fn members(&self) -> BTreeMap<MemberId, MemberRole> {
        let stored = self.membership();
        let learners = stored.membership().non_write_voter_ids();
        let learners = learners.map(|id| (member_of(id), MemberRole::ReadReplica));
        let voters = stored
            .voter_ids()
            .map(|id| (member_of(id), MemberRole::Voter));
        learners.chain(voters).collect()
    }

    /// Whether the last change of the members is complete and committed.
    pub fn has_settled_members(&self) -> bool {
        let stored = self.membership();
        let changed_at = stored.log_id().map_or(0, |log_id| log_id.index);
        stored.membership().get_joint_config().len() == 1
            && changed_at <= self.with_state(|state| state.applied.0)
    }

    /// The nodes of the voters.
    pub fn voters(&self) -> BTreeSet<NodeId> {
        self.voting_members()
            .iter()
            .map(|member| member.node)
            .collect()
    }

    pub(super) fn voting_members(&self) -> Vec<MemberId> {
        self.membership().voter_ids().map(member_of).collect()
    }

    pub(super) fn is_voter(&self) -> bool {
        self.voting_members().contains(&self.member)
    }

    /// The sets of voters of which a decision needs a majority: two while the voters change.
    pub fn quorum_sets(&self) -> Vec<BTreeSet<MemberId>> {
        let stored = self.membership();
        let sets = stored.membership().get_joint_config().iter();
        sets.map(|set| set.iter().copied().map(member_of).collect())
            .collect()
    }

    pub(super) fn voter_sets(&self) -> Vec<BTreeSet<NodeId>> {
        let sets = self.quorum_sets().into_iter();
        sets.map(|set| set.iter().map(|member| member.node).collect())
            .collect()
    }

    /// The members to which this one sends the log; none unless it leads.
    pub fn followers(&self) -> BTreeMap<MemberId, Follower> {
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow_watched();
        let end = metrics.last_log_index.unwrap_or_default();
        let follower = |(id, reached): (&u64, &Option<LogId>)| {
            let member = member_of(*id);
            let follower = Follower {
                behind: reached.map(|reached| end.saturating_sub(reached.index)),
                answered: self.node.neighbours.last_answer(member.node),
            };
            (member, follower)
        };
        let replication = metrics.replication.iter().flatten().map(follower);
        replication.filter(|(id, _)| *id != self.member).collect()
    }

    /// Forms a new system group of these nodes. Each must have been opened with
    /// the same group id. Called once, on one of them.
    pub async fn form(&self, nodes: impl IntoIterator<Item = NodeId>) -> Result<()> {
        let members = only_voters(nodes.into_iter().map(MemberId::of_system));
        let formed = self.raft.initialize(members).await;
        formed.map_err(|error| {
            Error::unavailable(format!("the Raft group could not be formed: {error}"))
        })
    }

    /// Sends the log to a new member. It must have no state of an earlier membership.
    pub async fn add_learner(&self, member: MemberId) -> Result<()> {
        let new = [(raft_id(member), EmptyNode::new())];
        self.change(ChangeMembers::AddNodes(new.into())).await
    }

    /// Makes a learner a voter.
    pub async fn promote(&self, member: MemberId) -> Result<()> {
        self.change(ChangeMembers::AddVoterIds([raft_id(member)].into()))
            .await
    }

    /// Makes voters learners, in one joint change. The leader must transfer its leadership before it is demoted.
    pub async fn demote(&self, members: &[MemberId]) -> Result<()> {
        invariant!(!members.contains(&self.member), "a leader demotes itself")?;
        let ids = members.iter().copied().map(raft_id);
        self.change(ChangeMembers::RemoveVoters(ids.collect()))
            .await
    }

    /// Whether a majority of the voters that `stays` selects has answered this node's last call. A
    /// change of the voters cannot be taken back, so it must not rely on a node that was just lost.
    pub fn has_majority_among(&self, stays: impl Fn(NodeId) -> bool) -> bool {
        let rest: Vec<_> = self
            .voters()
            .into_iter()
            .filter(|voter| stays(*voter))
            .collect();
        has_majority(&rest, |voter| {
            voter == self.node() || self.node.neighbours.answers(voter)
        })
    }

    /// Records the age of this node's oldest transaction of the data cluster, which the removal of a
    /// member could end.
    pub fn note_oldest_work(&self, age: Duration) {
        *self.oldest_work.lock() = age;
    }

    /// The age of the oldest transaction that may have a snapshot at another member: one of its node
    /// or of this one. It is zero if that member does not answer.
    pub async fn oldest_work_at(&self, member: MemberId) -> Duration {
        match self.network.ask(member, Question::OldestWork).await {
            Some(ShortAnswer::OldestWork(age)) => age.max(*self.oldest_work.lock()),
            _ => Duration::ZERO,
        }
    }

    /// Stops sending the log to a member. Fails with 57P03 if the member still votes.
    pub async fn remove_learner(&self, member: MemberId) -> Result<()> {
        self.change(ChangeMembers::RemoveNodes([raft_id(member)].into()))
            .await
    }

    /// Completes a change of the voters. It has two steps, and its leader may have been lost
    /// between them.
    pub async fn complete_change(&self) -> Result<()> {
        match self.quorum_sets().len() {
            0 | 1 => Ok(()),
            _ => self.change(ChangeMembers::AddVoterIds([].into())).await,
        }
    }

    fn change(&self, change: ChangeMembers<u64, EmptyNode>) -> BoxFuture<'_, Result<()>> {
        Box::pin(async move {
            self.check_leading()?;
            self.wait_for_first_commit().await?;
            let changed = self.raft.change_membership(change, true).await;
            changed.map(|_| ()).map_err(|error| {
                Error::unavailable(format!(
                    "the members of the Raft group were not changed: {error}"
                ))
            })
        })
    }

    /// Waits until a member has nearly all entries. Otherwise it could delay writes for
    /// long once it is a voter. openraft does not wait, since it never considers a
    /// member to lag (see [`super::start::raft_config`]).
    pub async fn caught_up(&self, member: MemberId) -> Result<()> {
        let id = raft_id(member);
        loop {
            let began = self.runtime.now();
            let end = self.raft.metrics().borrow_watched().last_log_index;
            let has_reached = self.wait_for_metrics(|metrics| {
                let reached = metrics
                    .replication
                    .as_ref()
                    .and_then(|replication| replication.get(&id));
                let reached = reached.copied().flatten().map(|reached| reached.index);
                // Only a leader knows how far others are.
                metrics.replication.is_none() || reached >= end
            });
            if has_reached.await?.replication.is_none() {
                return Err(Error::unavailable("this node no longer leads"));
            }
            if self.runtime.now().since(began) < CAUGHT_UP_MAX.get() {
                return Ok(());
            }
        }
    }
}
