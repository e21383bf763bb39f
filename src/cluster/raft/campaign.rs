//! Watches the leader of a group, and decides when this member campaigns and when it is cut off.
//!
//! openraft's own elections and heartbeats are off. A follower trusts its leader as long as that
//! node answers and keeps its [mark](super::neighbours::NodeMark), so an idle group sends nothing.
//! Otherwise it asks the voters. It campaigns only if none of them leads, and if a majority hears no
//! leader either and would vote for it (the pre-vote of Raft, section 9.6 of Ongaro's dissertation).
//! So a node that has lost its connections does not disturb the others when it returns, and members
//! that cannot win do not take turns at holding up the one that can.
//!
//! A leader cannot continue its term after a restart, since it may have sent entries that its own
//! disk has lost. It campaigns at once instead, if the pre-vote shows that nobody has replaced it.

use std::collections::BTreeMap;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures::future::{OptionFuture, join_all};
use openraft::raft::TransferLeaderRequest;
use pyql_base::error::{Error, Result};
use pyql_base::runtime::{Instant, Scaled};
use pyql_catalog::placement::MemberId;
use pyql_types::id::{NodeId, Term};

use super::Log;
use super::connectivity::lacks_majority;
use super::election::{PreVote, ProofId, SUPPORT, is_incumbent};
use super::message::Pulse;
use super::neighbours::NodeMark;
use super::raft::raft_id;

/// The maximum random delay of a campaign, which makes split votes rare. It is also the minimum
/// pause between two campaigns.
const SPREAD: Scaled = Scaled::from_millis(150);

/// The timeout for the other voters to answer a poll, and the interval of polls.
const POLL_MAX: Scaled = Scaled::from_millis(200);

/// The time for which others must hear a leader that this node cannot reach before it counts as
/// cut off. This also happens briefly during an election.
const UNREACHABLE_MAX: Scaled = Scaled::from_millis(200);

/// The time without a leader after which even a retired member campaigns. Its log may be longer than
/// those of all others, which then cannot win until it has led and replicated its entries.
const VACANCY_MAX: Scaled = Scaled::from_secs(3);

/// The interval at which a candidate checks whether openraft still runs.
const CAMPAIGN_CHECK_EVERY: Duration = Duration::from_millis(200);

/// The interval at which a restarted leader polls at first, while the other members are being opened.
const RESUME_POLL: Duration = Duration::from_millis(10);

/// The timeout for a follower to catch up with its leader on request.
const CATCH_UP_MAX: Scaled = Scaled::from_secs(5);

/// The answers of the other voters. One that does not answer is missing.
type Poll = BTreeMap<NodeId, (Pulse, PreVote)>;

struct Watcher {
    log: Log,
    /// The term of the leader that has said that it leads, and the mark that its node had.
    trusted: Option<(Term, NodeMark)>,
    /// When this member campaigns, unless it finds a leader before.
    campaign_at: Option<Instant>,
    /// Since when it has found no leader.
    vacant_since: Option<Instant>,
    unreachable_since: Option<Instant>,
    /// Whether the group has had a leader since this member was opened.
    has_found_leader: bool,
    /// On the leader, the marks that the nodes of the other members had at its last tick.
    marks: Vec<Option<NodeMark>>,
}

impl Log {
    /// Starts the task that watches the group.
    pub(super) fn watch_group(&self) {
        let watcher = Watcher {
            log: self.clone(),
            trusted: None,
            campaign_at: None,
            vacant_since: None,
            unreachable_since: None,
            has_found_leader: false,
            marks: Vec::new(),
        };
        let stop = self.tasks.token().clone();
        self.tasks.spawn("log-elections", async move {
            stop.run_until_cancelled(watcher.run()).await;
        });
    }

    /// Starts an election, unless this member supports a leader. In a leadership transfer, that
    /// leader has `released` its proofs.
    pub(super) async fn campaign(&self, released: Option<ProofId>) {
        let store = self.machine.store();
        let id = raft_id(self.member);
        let last = store.last();
        let Some(voting) = self.election.begin_voting(released, is_incumbent(id, last)) else {
            return;
        };
        let mut stored = store.watch_vote();
        // To openraft, a member that has abandoned its term still leads. It lets a leader campaign
        // only through a transfer to itself.
        let abandoned = *self.election.abandoned.borrow();
        let predecessor = store.vote().filter(|vote| {
            released.is_some()
                || vote.leader_id.node_id == id && abandoned == Some(Term(vote.leader_id.term))
        });
        // These fail only if the group has been shut down, or the transfer is outdated.
        match predecessor {
            Some(leader) => {
                let request = TransferLeaderRequest::new(leader, id, None);
                drop(self.raft.handle_transfer_leader(request).await);
            }
            None => drop(self.raft.trigger().elect(false).await),
        }
        // No proof may be confirmed until the new vote is stored, however long that takes.
        while let Ok(vote) = self.raft.with_raft_state(|state| *state.vote_ref()).await
            && vote.leader_id.term > store.vote().map_or(0, |vote| vote.leader_id.term)
        {
            let _ = self
                .runtime
                .timeout(CAMPAIGN_CHECK_EVERY, stored.changed())
                .await;
        }
        voting.stored();
    }

    /// Waits until this member has applied all entries that its leader has applied now. Fails with
    /// 57P03 if no leader answers.
    pub async fn catch_up(&self) -> Result<()> {
        let caught_up = async {
            while self.try_to_catch_up().await.is_none() {
                self.runtime.sleep(POLL_MAX.get()).await;
            }
        };
        let caught_up = self.runtime.timeout(CATCH_UP_MAX.get(), caught_up).await;
        caught_up.map_err(|_| Error::unavailable("the leader cannot be reached"))
    }

    async fn try_to_catch_up(&self) -> Option<()> {
        if self.is_leader() {
            return self.prove_leadership().await.ok().map(drop);
        }
        let leader = self
            .members()
            .into_keys()
            .find(|member| Some(member.node) == self.leader())?;
        let (Pulse::Leads(position), _) = self.network.poll(leader).await? else {
            return None;
        };
        self.applied()
            .wait_for(|applied| *applied >= position.applied)
            .await
            .ok()
            .map(drop)
    }

    /// Whether this member leaves the next term to others, because its node is about to stop.
    pub fn is_retired(&self) -> bool {
        let condition = &self.node.condition;
        condition.is_retired.load(Ordering::Relaxed)
            || self.cluster_id.is_none() && condition.is_retired_from_system.load(Ordering::Relaxed)
    }

    /// This member's view of the leader.
    pub(super) fn pulse(&self) -> Pulse {
        let leadership = self.leadership();
        let follows = self.election.follows.load(Ordering::Acquire);
        match leadership.leader {
            // A leader that has resigned or is cut off hides its role, so that the others campaign.
            _ if leadership.leads && self.check_willing().is_ok() => Pulse::Leads(self.position()),
            // It would refuse a vote now, or has just granted one to a candidate that needs time.
            _ if self.election.silence() < SUPPORT.get() => Pulse::Supports,
            Some(leader) if follows && !self.node.neighbours.is_quiet(leader) => {
                Pulse::Reaches(leader)
            }
            _ => Pulse::HearsNone,
        }
    }
}

impl Watcher {
    async fn run(mut self) {
        let log = self.log.clone();
        let mut neighbours = log.node.neighbours.changes();
        loop {
            let pause = self.tick().await.map(|pause| log.runtime.sleep(pause));
            tokio::select! {
                biased;
                () = log.election.requests.wake.notified() => {}
                _ = neighbours.changed() => {}
                Some(()) = OptionFuture::from(pause) => {}
            }
        }
    }

    /// Checks that the leader is alive, and starts an election if it is not. Returns the time until
    /// the next tick; `None` if only an event requires one.
    async fn tick(&mut self) -> Option<Duration> {
        let log = self.log.clone();
        let node = &log.node;
        let requests = &log.election.requests;
        let minority = lacks_majority(node.id(), &log.voter_sets(), |voter| {
            node.neighbours.is_missing(voter)
        });
        let leadership = log.leadership();
        // A leader has nobody to watch. It only reports whether it still reaches a majority.
        if leadership.leads {
            self.has_found_leader = true;
            self.trust(None);
            self.publish_connectivity(minority);
            self.inform_followers().await;
            return None;
        }
        self.marks.clear();
        // A leadership transfer skips the pre-vote, which the voters would refuse while they
        // support the old leader.
        if requests.take_over.swap(false, Ordering::AcqRel) {
            log.campaign(log.election.released()).await;
            self.campaign_at = Some(log.runtime.now() + SPREAD.get());
            return Some(SPREAD.get());
        }
        let mark = leadership
            .leader
            .and_then(|leader| node.neighbours.mark(leader));
        let current = mark.map(|mark| (leadership.term, mark));
        let is_suspected = requests.suspects.swap(false, Ordering::AcqRel);
        let is_trusted = current.is_some() && current == self.trusted && !is_suspected;
        // An unchanged mark means that the leader's node has neither restarted nor resigned, so no
        // poll is needed. A member that has not received its membership yet has nobody to poll.
        if is_trusted && minority.is_none() || log.voters().is_empty() {
            self.publish_connectivity(None);
            return None;
        }
        let poll = self.poll().await;
        let found = poll
            .iter()
            .find_map(|(node, (pulse, _))| matches!(pulse, Pulse::Leads(_)).then_some(*node));
        self.has_found_leader |= found.is_some();
        // `current` describes the leader that this member knew before the poll. Another leader is
        // trusted only once its own messages have arrived.
        let is_known = found.is_some() && found == leadership.leader;
        self.trust(if is_known { current } else { None });
        let unreachable = self.unreachable_leader(leadership.leader, &poll);
        // A leader says that it leads only while it reaches a majority. So a follower that hears
        // this can serve, even if it reaches no majority itself.
        let cut_off = if is_known {
            unreachable
        } else {
            minority.clone().or(unreachable)
        };
        self.publish_connectivity(cut_off);
        if found.is_none() {
            return Some(match self.resume(&poll).await {
                Some(pause) => pause,
                None => self.consider_campaign(&poll).await,
            });
        }
        (self.campaign_at, self.vacant_since) = (None, None);
        // In both cases only the next poll can show whether the leader is still there.
        (self.trusted.is_none() || minority.is_some()).then_some(POLL_MAX.get())
    }

    fn trust(&mut self, leader: Option<(Term, NodeMark)>) {
        self.trusted = leader;
        self.log
            .election
            .follows
            .store(leader.is_some(), Ordering::Release);
    }

    /// Tells the followers what is committed, if one of them may have missed that.
    async fn inform_followers(&mut self) {
        let log = &self.log;
        let members = log.members().into_keys();
        let marks = members
            .map(|member| log.node.neighbours.mark(member.node))
            .collect();
        // A node that has restarted or was unreachable may lack the commit index, and no periodic
        // heartbeat would bring it.
        let has_changed = std::mem::replace(&mut self.marks, marks) != self.marks;
        (self.campaign_at, self.vacant_since) = (None, None);
        if log
            .election
            .requests
            .heartbeat
            .swap(false, Ordering::AcqRel)
            || has_changed
        {
            // This fails only if the group has been shut down.
            let _ = log.raft.trigger().heartbeat().await;
        }
    }

    async fn poll(&self) -> Poll {
        let log = &self.log;
        let ask = async |voter: MemberId| {
            let answer = log.runtime.timeout(POLL_MAX.get(), log.network.poll(voter));
            Some((voter.node, answer.await.ok()??))
        };
        let mut others = log.voting_members();
        // Waiting for a quiet node would delay each poll by the whole timeout.
        others.retain(|member| {
            member.node != log.node() && !log.node.neighbours.is_quiet(member.node)
        });
        join_all(others.into_iter().map(ask))
            .await
            .into_iter()
            .flatten()
            .collect()
    }

    /// Campaigns without delay if this member was the last leader, and a majority knows no later
    /// one. Returns the time until the next tick; `None` if the usual rules apply.
    async fn resume(&mut self, poll: &Poll) -> Option<Duration> {
        let log = &self.log;
        let own = log.election.pre_vote();
        let leader = own.last_entry?.leader_id;
        let is_able = leader.node_id == raft_id(log.member)
            && log.machine.store().vote()?.leader_id == leader
            && log.is_voter()
            && !own.is_electing
            && !log.is_retired()
            && !log.is_stuck()
            && !log.node.witness.is_barred(log.member.number);
        if !is_able {
            return None;
        }
        let is_in_favour = |(pulse, other): &(Pulse, PreVote)| {
            let has_other_leader = matches!(pulse, Pulse::Reaches(leader) if *leader != log.node());
            !has_other_leader && !other.is_electing && other.last_entry <= own.last_entry
        };
        let is_against = |voter| voter != log.node() && !poll.get(&voter).is_some_and(is_in_favour);
        if lacks_majority(log.node(), &log.voter_sets(), is_against).is_none() {
            log.campaign(None).await;
            self.campaign_at = Some(log.runtime.now() + SPREAD.get());
            return Some(SPREAD.get());
        }
        let now = log.runtime.now();
        (now.since(*self.vacant_since.get_or_insert(now)) < SUPPORT.get()).then_some(RESUME_POLL)
    }

    /// Campaigns if that is due and enough voters are in favour. Returns the time until the next
    /// tick.
    async fn consider_campaign(&mut self, poll: &Poll) -> Duration {
        let log = &self.log;
        let now = log.runtime.now();
        let random = log.runtime.random_u64() % SPREAD.get().as_micros() as u64;
        let random = Duration::from_micros(random);
        // A node that would refuse writes, or give up the leadership again, lets the others go first.
        let is_unfit =
            log.node.has_full_disk(log.node()) || log.node.weakness_of(log.node()).is_some();
        let delay = random + SUPPORT.get() * u32::from(is_unfit);
        let supported = SUPPORT.get().saturating_sub(log.election.silence());
        let vacancy = now.since(*self.vacant_since.get_or_insert(now));
        let due = *self.campaign_at.get_or_insert(now + supported + delay);
        // Keep polling while waiting, since a leader that appears cancels the campaign.
        if now < due {
            return due.since(now).min(POLL_MAX.get());
        }
        let own = log.election.pre_vote();
        let is_able = log.is_voter()
            && !own.is_electing
            && supported.is_zero()
            && !log.election.yields()
            && (!log.is_retired() || vacancy >= VACANCY_MAX.get())
            && !log.node.witness.is_barred(log.member.number);
        let is_in_favour = |(pulse, other): &(Pulse, PreVote)| match pulse {
            // A campaign would interrupt a running election, or fail because the voter's log is
            // more recent (section 5.4.1 of the Raft paper).
            _ if other.is_electing || other.last_entry > own.last_entry => false,
            Pulse::Leads(_) | Pulse::Supports => false,
            // A leader that has answered without saying that it leads has resigned.
            Pulse::Reaches(leader) => *leader == log.node() || poll.contains_key(leader),
            Pulse::HearsNone => true,
        };
        let is_against = |voter| voter != log.node() && !poll.get(&voter).is_some_and(is_in_favour);
        let can_win = lacks_majority(log.node(), &log.voter_sets(), is_against).is_none();
        // A hopeless campaign would only raise the term, which deposes any leader that hears of it.
        let pause = if is_able && can_win {
            log.campaign(None).await;
            SPREAD.get() + random
        } else {
            supported + SPREAD.get() / 3 + random
        };
        self.campaign_at = Some(log.runtime.now() + pause);
        pause.min(POLL_MAX.get())
    }

    /// Returns why this node is cut off if the others hear a leader that it cannot reach.
    fn unreachable_leader(&mut self, leader: Option<NodeId>, poll: &Poll) -> Option<String> {
        let log = &self.log;
        let lost = leader.filter(|leader| log.node.neighbours.is_missing(*leader));
        // During an election, it may be a candidate that they support.
        let hears = |(pulse, pre_vote): &(Pulse, PreVote)| {
            *pulse != Pulse::HearsNone && !pre_vote.is_electing
        };
        let is_cut_off =
            lost.is_some() && poll.values().any(hears) && !log.election.pre_vote().is_electing;
        let now = log.runtime.now();
        self.unreachable_since = is_cut_off.then_some(self.unreachable_since.unwrap_or(now));
        // Members that were just opened say that they support a leader, because they may have.
        let limit = UNREACHABLE_MAX.get() + SUPPORT.get() * u32::from(!self.has_found_leader);
        let lasts = self
            .unreachable_since
            .is_some_and(|since| now.since(since) >= limit);
        if !lasts {
            return None;
        }
        let own = log.node();
        lost.map(|leader| {
            format!("node {own} is not in quorum: it cannot reach the leader, node {leader}")
        })
    }

    /// Publishes whether this member is cut off.
    fn publish_connectivity(&self, reason: Option<String>) {
        let log = &self.log;
        let own = log.node();
        let reason = if log.node.removed().is_cancelled() {
            Some(format!("node {own} was removed from its cluster"))
        } else if log.node.witness.is_barred(log.member.number) {
            Some(format!(
                "node {own} is not in quorum: it was started from an older copy of its directory"
            ))
        } else {
            log.stopped_by_damage().or(reason)
        };
        log.connectivity.send_if_modified(|connectivity| {
            match (&connectivity.reason, &reason) {
                (None, Some(reason)) => {
                    tracing::warn!(database = log.database(), "{reason}");
                    // The count ends this member's fenced term, if it has one. The new mark makes
                    // its followers poll it, and so learn that they need another leader.
                    connectivity.cut_offs += 1;
                    connectivity.is_of_cluster = log.cluster_id.is_some();
                    log.node.note_resignation();
                }
                (Some(_), None) => tracing::warn!(
                    database = log.database(),
                    "node {own} reaches the others again"
                ),
                _ => {}
            }
            std::mem::replace(&mut connectivity.reason, reason) != connectivity.reason
        });
    }
}
