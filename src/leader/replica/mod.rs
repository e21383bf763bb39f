//! Keeps the replicas of one data cluster in sync and counts their votes.
//!
//! There is one task for each replica. It delivers committed entries in log
//! order, grants leases, and repairs the replica when it is out of sync. The
//! [`tally`] compares the outcomes that the replicas report. A write is
//! answered once every in-sync replica has applied it and they agree. A failure
//! of a replica leads to a command in the log, not to an error for the client.

mod agreed;
mod ahead_of_log;
mod compare;
pub(crate) mod deliver;
pub mod floor;
mod grant;
mod incarnation;
mod kept;
pub mod lease;
mod operator;
mod outcome;
mod progress;
pub(crate) mod repair;
mod rest;
pub(crate) mod tally;
mod verify;
mod void;
mod warnings;

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};

use arc_swap::ArcSwap;
use parking_lot::Mutex;
use pyql_base::metrics::Metrics;
use pyql_base::runtime::{Instant, Runtime, TaskSet};
use pyql_catalog::{Cluster, Counters, Replica, ReplicaState, Settled};
use pyql_endpoint::shared_index::SharedIndex;
use pyql_endpoint::{Endpoint, Position, Queries, Stamp};
use pyql_log::Log;
use pyql_log::command::Command;
use pyql_types::id::{ClusterId, Incarnation, Index, ReplicaId, TransactionId};
use pyql_types::write::Outcome;
use tokio::sync::{oneshot, watch};
use tokio_util::sync::CancellationToken;

use super::recurring::Recurring;

use agreed::Agreed;
use lease::Leadership;
pub use outcome::{Effect, Stored};
pub use progress::{Pace, Progress};
use tally::{Tally, Voter};

/// All replicas of one data cluster, on the node that leads.
pub struct Replicas {
    pub runtime: Runtime,
    /// The time at which this object was created.
    opened: Instant,
    pub log: Arc<Log>,
    pub cluster: ClusterId,
    /// `None` on a node that follows, which only reads its own replicas.
    leadership: Option<Arc<Leadership>>,
    pub metrics: Arc<Metrics>,
    /// Replaced as a whole when a replica is added, since every read uses it.
    members: ArcSwap<BTreeMap<ReplicaId, Arc<Member>>>,
    tally: Mutex<Tally>,
    waiters: Mutex<HashMap<TransactionId, Waiter>>,
    stable: SharedIndex,
    settled: Mutex<Option<Settled>>,
    agreed: Mutex<Agreed>,
    /// Held from the decision to void a transaction, or to put a replica back in sync, until
    /// the log has it. Each of the two depends on the other.
    deciding: tokio::sync::Mutex<()>,
    /// The comparison of the replicas in the background.
    pub comparison: Recurring,
    pub rest: rest::Rest,
    /// Whether the last in-sync replica fails. No new write may enter the log
    /// then.
    stalled: watch::Sender<bool>,
    /// The index that idle replicas must reach, so that the log before it can be removed.
    to_pass: AtomicU64,
    /// The error of the last in-sync replica.
    stall_reason: Mutex<Option<String>>,
    /// What an operator can do if the data cluster is lost.
    advice: Mutex<Option<String>>,
    tasks: TaskSet,
}

/// A client's request that waits for the outcome of a transaction, and since
/// when.
struct Waiter {
    since: Instant,
    answer: oneshot::Sender<Decided>,
}

/// The index of the entry that contains a transaction, and the transaction's
/// outcome.
pub type Decided = (Index, Outcome);

/// One replica with its endpoint and its state.
pub struct Member {
    pub id: ReplicaId,
    pub endpoint: Arc<dyn Endpoint>,
    /// The number of reads in progress, used to find the least busy replica.
    pub in_flight: AtomicUsize,
    /// Whether its rows are damaged. It will be taken out of sync, and reads use
    /// other replicas.
    pub damaged: AtomicBool,
    status: Mutex<Status>,
    warnings: warnings::Warnings,
    /// The incarnation in `status`, which every read needs; 0 while it is
    /// unknown.
    incarnation: AtomicU64,
    /// Whether the leader delivers to it from another node, so that nothing is
    /// known of it here.
    is_followed: bool,
}

/// What this node knows of a replica.
#[derive(Clone, Debug, Default)]
pub struct Status {
    /// `None` until the replica has reported it.
    pub position: Option<Position>,
    /// The time at which its applied index last changed.
    pub progressed_at: Option<Instant>,
    /// Its latest request for a lease.
    pub lease_request: Option<Stamp>,
    /// The time at which the last lease was granted.
    pub lease_granted_at: Option<Instant>,
    /// Set while it is being taken out of sync. Until that is done, it may
    /// still answer reads.
    pub leaving: Option<Leaving>,
    /// Whether it must be copied, because its data may be wrong.
    pub must_copy: bool,
    /// Whether to store its differing rows before it is copied, because it lost
    /// a vote.
    pub keep_differences: bool,
    /// The progress of a repair, for status displays.
    pub progress: Option<Progress>,
    /// The last applied index that it reported.
    pub last_reported: Option<Index>,
    /// The stable index of the last delivery.
    pub told_stable: Index,
    /// How far this node had applied the log when it granted the last lease that the
    /// replica has received.
    pub log_at_grant: Index,
    /// The incarnation and the applied index up to which it has reported outcomes.
    pub heard: Option<(Incarnation, Index)>,
    /// The incarnation in which it was last in sync while this node led.
    pub last_synced_incarnation: Option<Incarnation>,
    /// The index of a copy in progress, which needs the log entries after it.
    pub copying_after: Option<Index>,
    /// A transaction that it cannot apply.
    pub poisoned: Option<(Index, TransactionId)>,
    /// The applied index at which it last refused a delivery, and how often.
    pub refusals: (Index, u32),
    /// Whether it has applied entries that the log does not contain.
    pub ahead: bool,
    /// Whether it is the last replica in sync and lacks entries that were deleted
    /// from the log.
    pub lost: bool,
    /// The source of its last copy.
    pub copied_from: Option<ReplicaId>,
    /// The comparison of its rows before it becomes in sync.
    pub row_check: RowCheck,
    /// The number of successive copies that failed or had wrong rows.
    pub failed_copies: u32,
}

/// The comparison of a replica's rows with those of the replicas in sync.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum RowCheck {
    /// Not needed: it was in sync under this leader and has replayed the log.
    #[default]
    Unneeded,
    /// Needed: it was copied, or was not in sync under this leader.
    Due,
    UnderWay,
    Equal,
    /// The rows are wrong or cannot be compared, with the reason.
    Different(String),
}

/// The lease of a replica that is being taken out of sync.
#[derive(Clone, Copy, Debug)]
pub enum Leaving {
    /// The lease may still be valid, for an unknown time.
    Held,
    /// The lease has expired from this time on.
    Until(Instant),
}

impl Member {
    pub fn status(&self) -> Status {
        self.status.lock().clone()
    }

    pub fn update<T>(&self, change: impl FnOnce(&mut Status) -> T) -> T {
        let mut status = self.status.lock();
        let changed = change(&mut status);
        let incarnation = status.position.as_ref().map_or(0, |it| it.incarnation.0);
        self.incarnation.store(incarnation, Ordering::Release);
        changed
    }

    pub fn applied(&self) -> Index {
        self.status
            .lock()
            .position
            .as_ref()
            .map_or(Index(0), |position| position.applied)
    }

    pub fn incarnation(&self) -> Option<Incarnation> {
        if self.is_followed {
            return self.endpoint.incarnation();
        }
        match self.incarnation.load(Ordering::Acquire) {
            0 => None,
            known => Some(Incarnation(known)),
        }
    }
}

impl Replicas {
    pub fn new(
        runtime: Runtime,
        log: Arc<Log>,
        cluster: ClusterId,
        leadership: Option<Arc<Leadership>>,
        metrics: Arc<Metrics>,
        tasks: TaskSet,
    ) -> Arc<Replicas> {
        Arc::new(Replicas {
            opened: runtime.now(),
            runtime,
            log,
            cluster,
            leadership,
            metrics,
            members: ArcSwap::default(),
            tally: Mutex::default(),
            waiters: Mutex::default(),
            stable: SharedIndex::new(Index(0)),
            settled: Mutex::default(),
            agreed: Mutex::default(),
            deciding: tokio::sync::Mutex::default(),
            comparison: Recurring::default(),
            rest: rest::Rest::default(),
            stalled: watch::Sender::new(false),
            to_pass: 0.into(),
            stall_reason: Mutex::default(),
            advice: Mutex::default(),
            tasks,
        })
    }

    /// Adds a replica's endpoint and starts its task.
    pub fn add(self: &Arc<Self>, id: ReplicaId, endpoint: Arc<dyn Endpoint>) {
        let replicas = self.clone();
        let member = self.insert(id, endpoint, false);
        self.tasks
            .spawn("deliver", async move { replicas.serve(member).await });
    }

    /// Adds a replica of this node, to which the leader delivers from another node. It
    /// only answers reads.
    pub fn follow(&self, id: ReplicaId, endpoint: Arc<dyn Endpoint>) {
        self.insert(id, endpoint, true);
    }

    /// Whether some node may answer reads of its clients without knowing this entry of
    /// the log.
    pub fn may_read_without(&self, index: Index) -> bool {
        let members = self.members.load();
        let now = self.runtime.now();
        members.values().any(|member| {
            let status = member.status.lock();
            let granted = status.lease_granted_at;
            let has_lease = granted.is_some_and(|at| now.since(at) <= lease::LEASE_MAX)
                || self.may_have_earlier_lease(now);
            has_lease
                && status.log_at_grant < index
                && member.endpoint.queries() == Queries::OnItsNode
        })
    }

    /// Whether this node knows as much as the leader did when it granted the last
    /// leases to the replicas here.
    pub fn is_informed(&self) -> bool {
        let applied = self.log.with_state(|state| state.applied);
        let members = self.members.load();
        let mut granted = members.values().map(|it| it.endpoint.log_at_grant());
        granted.all(|log| log <= applied)
    }

    /// Whether this node leads. Otherwise it only reads, on its own replicas.
    pub fn leads(&self) -> bool {
        self.leadership.is_some()
    }

    fn insert(&self, id: ReplicaId, endpoint: Arc<dyn Endpoint>, is_followed: bool) -> Arc<Member> {
        let member = Arc::new(Member {
            id,
            endpoint,
            in_flight: AtomicUsize::new(0),
            damaged: AtomicBool::new(false),
            status: Mutex::default(),
            warnings: warnings::Warnings::default(),
            incarnation: AtomicU64::new(0),
            is_followed,
        });
        self.members.rcu(|members| {
            let mut members = BTreeMap::clone(members);
            members.insert(id, member.clone());
            members
        });
        member
    }

    pub fn members(&self) -> Vec<Arc<Member>> {
        self.members.load().values().cloned().collect()
    }

    pub fn member(&self, id: ReplicaId) -> Option<Arc<Member>> {
        self.members.load().get(&id).cloned()
    }

    /// Whether queries are sent to this replica when it is in sync.
    pub fn answers_queries(&self, definition: &Cluster, member: &Member) -> bool {
        let runs = |id: ReplicaId| {
            let members = self.members.load();
            let other = members.get(&id);
            other.is_some_and(|other| other.endpoint.queries() == Queries::Run)
        };
        match member.endpoint.queries() {
            Queries::Run => true,
            Queries::FetchRows => !definition.in_sync().any(|replica| runs(replica.id)),
            Queries::OnItsNode | Queries::Refuse => false,
        }
    }

    /// The in-sync replica that runs queries and has the fewest reads in flight, the
    /// first of several.
    pub fn least_busy(&self, definition: &Cluster) -> Option<Arc<Member>> {
        let members = self.members.load();
        let in_sync = definition.in_sync();
        let served = in_sync.filter_map(|replica| members.get(&replica.id));
        served
            .filter(|member| member.endpoint.queries() == Queries::Run)
            .min_by_key(|member| member.in_flight.load(Ordering::Relaxed))
            .cloned()
    }

    /// The current definition of the data cluster in the log; `None` if it was
    /// dropped.
    pub fn definition(&self) -> Option<Arc<Cluster>> {
        self.log
            .with_state(|it| it.catalog.cluster(self.cluster).cloned())
    }

    pub fn replica(&self, id: ReplicaId) -> Option<Replica> {
        self.definition()?.replicas.get(&id).cloned()
    }

    /// The index up to which all in-sync replicas have applied the log.
    pub fn stable(&self) -> Index {
        self.stable.get()
    }

    /// The index that a replica must have applied for a write to be evaluated on it. Writes of
    /// earlier leaders have no claims here, and may not be stable yet.
    pub fn unclaimed(&self) -> Index {
        #[cfg(any(test, feature = "testing"))]
        if pyql_base::runtime::Rule::Unclaimed.is_off() {
            return self.stable();
        }
        self.stable().max(self.log.opening().unwrap_or_default())
    }

    /// Tells the replicas how far all of them have applied the log.
    pub fn learn_stable(&self, stable: Index) {
        let members = self.members.load();
        let endpoints = members.values().map(|member| &member.endpoint);
        endpoints.for_each(|endpoint| endpoint.stable_at(stable));
    }

    pub fn stable_watch(&self) -> watch::Receiver<Index> {
        self.stable.subscribe()
    }

    /// The index and chain hash on which the in-sync replicas last agreed. The
    /// next log entry contains them.
    pub fn settled(&self) -> Option<Settled> {
        *self.settled.lock()
    }

    pub fn is_stalled(&self) -> bool {
        *self.stalled.borrow()
    }

    /// Returns a receiver that follows whether the last in-sync replica fails.
    pub fn stalled_watch(&self) -> watch::Receiver<bool> {
        self.stalled.subscribe()
    }

    pub(crate) fn set_stalled(&self, stalled: bool) {
        if !stalled {
            *self.advice.lock() = None;
            *self.stall_reason.lock() = None;
        }
        if self.stalled.send_replace(stalled) != stalled {
            tracing::warn!(cluster = %self.cluster, stalled, "last in-sync replica");
        }
    }

    /// Registers a request for the outcome of a transaction. Must be called
    /// before the transaction is proposed.
    pub fn expect(&self, id: TransactionId, since: Instant) -> oneshot::Receiver<Decided> {
        let (answer, receiver) = oneshot::channel();
        let earlier = self.waiters.lock().insert(id, Waiter { since, answer });
        debug_assert!(earlier.is_none(), "transaction {id:?} is submitted twice");
        receiver
    }

    /// Removes the request for a transaction that did not enter the log.
    pub fn forget(&self, id: TransactionId) {
        self.waiters.lock().remove(&id);
    }

    /// Sends the outcome of a transaction to the request that waits for it.
    pub fn answer(&self, index: Index, outcome: Outcome) {
        if let Some(waiter) = self.waiters.lock().remove(&outcome.id) {
            let _ = waiter.answer.send((index, outcome));
        }
    }

    /// Ends requests that have waited too long while the last in-sync replica
    /// fails. Their clients are told that the outcome is unknown, because the
    /// transactions are in the log. Writes that were not in the log were
    /// refused at once.
    pub(crate) fn give_up_waiting(&self) {
        let now = self.runtime.now();
        let mut waiters = self.waiters.lock();
        waiters.retain(|_, waiter| now.since(waiter.since) < STALLED_ANSWER_MAX);
    }

    /// Forgets a replica that is no longer in the catalog. If that is because the
    /// data cluster was dropped, all waiting requests end.
    async fn removed(self: &Arc<Self>, member: &Member, counters: Counters) {
        if self.definition().is_none() {
            self.abandon();
            return member.endpoint.release(counters).await;
        }
        self.members.rcu(|members| {
            let mut members = BTreeMap::clone(members);
            members.remove(&member.id);
            members
        });
        self.with_tally(|tally| tally.forget(member.id));
        // Writes no longer wait for it.
        self.decide_votes();
        member.endpoint.release(counters).await;
    }

    /// Ends all waiting requests, because the data cluster was dropped.
    pub fn abandon(&self) {
        self.waiters.lock().clear();
    }

    pub(crate) fn stopped(&self) -> &CancellationToken {
        self.tasks.token()
    }

    pub(crate) fn with_tally<T>(&self, act: impl FnOnce(&mut Tally) -> T) -> T {
        act(&mut self.tally.lock())
    }

    /// Counts the votes on all entries that can be decided: answers writes,
    /// raises the stable index, and starts to take out replicas that lost a
    /// vote.
    pub(crate) fn decide_votes(self: &Arc<Self>) {
        let Some(definition) = self.definition() else {
            return;
        };
        let (voters, hold) = self.voters(&definition);
        if voters.is_empty() {
            return;
        }
        // The lock is held until the answers are sent, so that they are sent in
        // log order.
        let mut tally = self.tally.lock();
        let decision = tally.decide(&voters, hold);
        if let Some((index, chain)) = decision.chain {
            *self.settled.lock() = Some(Settled { index, chain });
        }
        if decision.losers.is_empty() {
            let reached = voters.iter().map(|voter| voter.applied).chain(hold).min();
            let moved = self
                .stable
                .update(|stable| reached.map_or(stable, |reached| reached.max(stable)));
            if moved {
                // This must happen before the writes are answered, because
                // their clients may read at once.
                self.learn_stable(self.stable());
            }
            debug_assert!(
                decision
                    .settled
                    .iter()
                    .all(|(index, _)| *index <= self.stable()),
                "a write is answered before it is stable"
            );
        }
        if !decision.settled.is_empty() {
            let mut waiters = self.waiters.lock();
            for (index, outcomes) in decision.settled {
                for outcome in outcomes {
                    if let Some(waiter) = waiters.remove(&outcome.id) {
                        let _ = waiter.answer.send((index, outcome));
                    }
                }
            }
        }
        drop(tally);
        for loser in decision.losers {
            self.start_taking_out(loser, "its answer differs from the others'", true);
        }
    }

    /// The in-sync replicas, and the lowest applied index of replicas that are
    /// being taken out and may still have a lease.
    fn voters(&self, definition: &Cluster) -> (Vec<Voter>, Option<Index>) {
        let now = self.runtime.now();
        let members = self.members.load();
        let mut voters = Vec::with_capacity(members.len());
        let mut hold: Option<Index> = None;
        for (id, replica) in &definition.replicas {
            let Some(member) = members.get(id) else {
                continue;
            };
            let status = member.status.lock();
            let applied = status
                .position
                .as_ref()
                .map_or(Index(0), |position| position.applied);
            if replica.state == ReplicaState::InSync {
                voters.push(Voter::of(replica, applied));
            } else if status.leaving.map_or_else(
                // The earlier leader may have been lost while it waited for the end of the lease.
                || self.may_have_earlier_lease(now),
                |leaving| leaving.holds(now),
            ) {
                hold = Some(hold.map_or(applied, |hold| hold.min(applied)));
            }
        }
        (voters, hold)
    }

    /// Starts a task that takes a replica out of sync, unless there is one
    /// already.
    pub fn start_taking_out(self: &Arc<Self>, id: ReplicaId, reason: &str, vote: bool) {
        let Some(member) = self.member(id) else {
            return;
        };
        let first = member.update(|status| {
            status.must_copy |= vote;
            status.keep_differences |= vote;
            let first = status.leaving.is_none();
            status.leaving.get_or_insert(Leaving::Held);
            first
        });
        if first {
            let replicas = self.clone();
            let reason = reason.to_owned();
            self.tasks.spawn("take out", async move {
                replicas.take_out(&member, reason, vote).await;
            });
        }
    }

    /// Logs that a replica is out of sync and waits until its lease has
    /// expired. Returns `false` if it is the last one, which stays in sync.
    pub async fn take_out(self: &Arc<Self>, member: &Member, reason: String, vote: bool) -> bool {
        let is_last = self.definition().is_none_or(|definition| {
            let mut in_sync = definition.in_sync();
            in_sync.all(|replica| replica.id == member.id)
        });
        if is_last {
            member.update(|status| status.leaving = None);
            member.damaged.store(false, Ordering::Relaxed);
            return false;
        }
        let barred = vote && self.loses_once_too_often(member.id);
        let state = if barred {
            ReplicaState::Barred
        } else {
            ReplicaState::OutOfSync
        };
        if barred {
            tracing::error!(cluster = %self.cluster, replica = %member.id, reason, "lost its third vote within an hour: it stays out until an operator has it repaired");
        } else {
            self.warn(member, "out of sync", &reason);
        }
        member.update(|status| status.leaving.get_or_insert(Leaving::Held).to_owned());
        let logged = self
            .log_state(member.id, state, None, vote, Some(reason))
            .await;
        if !logged {
            member.update(|status| status.leaving = None);
            member.damaged.store(false, Ordering::Relaxed);
            return false;
        }
        *self.metrics.taken_out.entry(member.id.0).or_default() += 1;
        let void = self.lease_void(member).await;
        member.update(|status| status.leaving = Some(Leaving::Until(void)));
        let now = self.runtime.now();
        if void > now {
            self.runtime.sleep(void.since(now)).await;
        }
        member.update(|status| status.leaving = None);
        self.decide_votes();
        true
    }

    /// Logs a failure of a replica, unless the same was logged a short while ago.
    fn warn(&self, member: &Member, message: &'static str, reason: &str) {
        if let Some(omitted) = member.warnings.admit(message, reason, self.runtime.now()) {
            tracing::warn!(cluster = %self.cluster, replica = %member.id, reason, omitted, "{message}");
        }
    }

    /// Proposes the new state of a replica to the log. Returns `false` if it is
    /// refused.
    pub(crate) async fn log_state(
        &self,
        replica: ReplicaId,
        state: ReplicaState,
        incarnation: Option<Incarnation>,
        lost_vote: bool,
        reason: Option<String>,
    ) -> bool {
        let lost_vote_at = lost_vote.then(|| self.runtime.unix_micros());
        let cluster = self.cluster;
        let command = Command::Replica {
            cluster,
            replica,
            state,
            incarnation,
            lost_vote_at,
            reason,
        };
        match self.log.propose(command).await {
            Ok(proposed) => match proposed.answer.refused {
                None => true,
                Some((_, message)) => {
                    tracing::warn!(%cluster, %replica, message, "state of a replica refused");
                    false
                }
            },
            Err(error) => {
                tracing::warn!(%cluster, %replica, %error, "state of a replica not logged");
                false
            }
        }
    }

    /// Whether another lost vote reaches the limit that bars a replica. The log
    /// stores the earlier lost votes, so that restarts and changes of
    /// leadership do not matter.
    fn loses_once_too_often(&self, replica: ReplicaId) -> bool {
        let now = self.runtime.unix_micros();
        let lost = self.replica(replica).map_or(0, |it| it.lost_votes(now));
        lost + 1 >= LOST_VOTES_MAX
    }
}

/// The time that a write in the log waits while the last in-sync replica fails.
/// Then its client gets error 08007.
const STALLED_ANSWER_MAX: std::time::Duration = std::time::Duration::from_secs(10);

/// The number of lost votes within an hour after which a replica
/// is barred until an operator starts a repair.
const LOST_VOTES_MAX: usize = 3;

impl Leaving {
    fn holds(self, now: Instant) -> bool {
        match self {
            Leaving::Held => true,
            Leaving::Until(void) => void > now,
        }
    }
}

#[cfg(test)]
mod tests;
