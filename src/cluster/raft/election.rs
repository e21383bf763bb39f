//! The promises of one member that keep two nodes from acting as leaders at the same time.
//!
//! A leader proves that it leads by asking a majority (ReadIndex; section 6.4 of Ongaro's
//! dissertation). A voter that confirms a proof *supports* that leader: for [`SUPPORT`] it neither
//! votes nor campaigns. So nobody else is elected while a proof is younger than [`PROOF_AGE_MAX`].
//! A leader that transfers its leadership waits until its proofs are that old, and then releases the voters
//! from their support of these proofs.
//!
//! Support does not bind against an *incumbent*: a candidate that has itself appended the last entry
//! of its log, such as a leader that wakes from hibernation. By Raft's Leader Completeness it can
//! only win if no leader since has committed an entry, and a leader completes no proof before that.
//!
//! When a member campaigns is decided in [`super::campaign`].

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use pyql_base::runtime::{Instant, Runtime, Scaled};
use pyql_types::id::{Boot, Term};
use serde::{Deserialize, Serialize};
use tokio::sync::{Notify, watch};

use super::raft::{LogId, Vote};
use super::store::Store;

/// The time for which a proof of leadership is valid.
pub const PROOF_AGE_MAX: Scaled = Scaled::from_millis(150);

/// The time after confirming a proof for which a voter takes part in no election.
pub(super) const SUPPORT: Scaled = Scaled::from_millis(450);

/// The time for which a candidate starts no election after a member with a longer log has refused
/// its vote. It allows that member two attempts. Otherwise the candidate would keep the highest
/// term, vote for itself, and let nobody win. With a [`PreVote`] this is rare.
const YIELD_FOR: Scaled = Scaled::from_millis(800);

/// After a member has stored a vote, the election gets this multiple of the time that this took, but
/// at most [`ELECTING_MAX`]. Up to two more writes follow each other before it has a winner: the
/// votes of the others, and the result.
const ELECTING_WRITES: u32 = 3;
const ELECTING_MAX: Scaled = Scaled::from_secs(3);

/// Identifies a proof of leadership. The numbers of one boot increase.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct ProofId {
    boot: Boot,
    number: u64,
}

/// Tells whom a member would vote for once it hears no leader. The default excludes nobody.
#[derive(Clone, Copy, Default, Serialize, Deserialize)]
pub(super) struct PreVote {
    /// A candidate's log must reach at least this far.
    pub(super) last_entry: Option<LogId>,
    /// Whether an election may still succeed, which another election would interrupt.
    pub(super) is_electing: bool,
}

/// A member's part in the elections of its group.
pub(super) struct ElectionState {
    runtime: Runtime,
    store: Store,
    /// A random number for this opening of the member.
    boot: Boot,
    promises: Mutex<Promises>,
    /// The number of the last proof that this member has begun.
    last_proof: AtomicU64,
    /// Whether this member leads, but transfers its leadership.
    pub(super) is_resigned: AtomicBool,
    /// Whether this member knows a leader that has said that it leads.
    pub(super) follows: AtomicBool,
    /// The vote of the latest leader that has called this member while its disk was slow.
    pub(super) announced: watch::Sender<Option<Vote>>,
    /// The last term that this member has closed for a transfer, which is over or has failed.
    pub(super) abandoned: watch::Sender<Option<Term>>,
    /// What the task that watches the group is to do next.
    pub(super) requests: WatchRequests,
}

#[derive(Default)]
struct Promises {
    /// When this member last confirmed a proof, or may have before it was opened.
    supported: Option<Instant>,
    /// The latest proof of the leader that it last supported.
    proof: Option<ProofId>,
    /// When it last supported any other leader.
    earlier_support: Option<Instant>,
    /// The last time at which a member that has voted for this one confirmed a proof.
    inherited: Option<Instant>,
    /// The number of votes and campaigns that may be about to change the stored vote.
    voting: u32,
    /// Until when the last election in which it took part may still succeed.
    electing_until: Option<Instant>,
    /// When it last granted a vote.
    voted: Option<Instant>,
    /// Until when it leaves the leadership to another member, and does not campaign.
    yields_until: Option<Instant>,
    /// The proofs that were released for the last transfer from or to this member.
    released: Option<ProofId>,
    /// A later vote of another member, which openraft has not heard of yet.
    later_vote: Option<Vote>,
}

#[derive(Default)]
pub(super) struct WatchRequests {
    pub(super) wake: Notify,
    /// Somebody has not reached the leader.
    pub(super) suspects: AtomicBool,
    /// A follower may not know what is committed.
    pub(super) heartbeat: AtomicBool,
    /// The leader has transferred its leadership to this member.
    pub(super) take_over: AtomicBool,
}

/// Keeps a member from confirming proofs until it is dropped.
pub(super) struct Voting<'a> {
    election: &'a ElectionState,
    began: Instant,
}

impl WatchRequests {
    pub(super) fn ask(&self, request: &AtomicBool) {
        request.store(true, Ordering::Release);
        self.wake.notify_one();
    }
}

impl ElectionState {
    /// `supported` is the last time at which the member may have confirmed a proof.
    pub(super) fn new(
        runtime: &Runtime,
        store: &Store,
        supported: Option<Instant>,
    ) -> ElectionState {
        ElectionState {
            runtime: runtime.clone(),
            store: store.clone(),
            boot: Boot(runtime.random_u64()),
            promises: Mutex::new(Promises {
                supported,
                ..Promises::default()
            }),
            last_proof: AtomicU64::new(0),
            is_resigned: AtomicBool::new(false),
            follows: AtomicBool::new(false),
            announced: watch::Sender::default(),
            abandoned: watch::Sender::default(),
            requests: WatchRequests::default(),
        }
    }

    pub(super) fn new_proof(&self) -> ProofId {
        let number = self.last_proof.fetch_add(1, Ordering::AcqRel) + 1;
        let boot = self.boot;
        ProofId { boot, number }
    }

    /// Supports the leader with this vote. Fails, with the own vote, if this member has voted for
    /// a later one or may be about to.
    pub(super) fn confirm(&self, leader: Vote, proof: ProofId) -> Result<(), Option<Vote>> {
        let mut promises = self.promises.lock();
        let own = self.store.vote();
        // A vote that is on its way to the disk is not in `own` yet, but may elect another leader.
        if promises.voting > 0 || own.is_some_and(|vote| vote.leader_id > leader.leader_id) {
            return Err(own);
        }
        promises.proof = match promises.proof {
            // Proofs can overtake each other. Keep the highest, so that a release must cover them
            // all.
            Some(known) if known.boot == proof.boot && known.number > proof.number => Some(known),
            Some(known) if known.boot == proof.boot => Some(proof),
            // A delayed proof must not hide the support of another leader.
            _ => {
                promises.earlier_support = promises.supported;
                Some(proof)
            }
        };
        promises.supported = Some(self.runtime.now());
        // There is a leader, so the last election is over.
        (promises.yields_until, promises.electing_until) = (None, None);
        Ok(())
    }

    /// Begins to vote or to campaign; `None` while this member supports a leader. That support does
    /// not count if it is for proofs up to `released`, or if the candidate [`is_incumbent`].
    pub(super) fn begin_voting(
        &self,
        released: Option<ProofId>,
        is_incumbent: bool,
    ) -> Option<Voting<'_>> {
        let mut promises = self.promises.lock();
        let covers =
            |(own, last): (ProofId, ProofId)| own.boot == last.boot && own.number <= last.number;
        // A leader can release only its own proofs. Support for any other leader still binds.
        let binding = if promises.proof.zip(released).is_some_and(covers) {
            promises.earlier_support
        } else {
            promises.supported
        };
        let is_free = is_incumbent || self.since(binding) >= SUPPORT.get();
        #[cfg(debug_assertions)]
        let is_free = is_free || pyql_base::runtime::Rule::Support.is_off();
        promises.voting += u32::from(is_free);
        is_free.then(|| Voting {
            election: self,
            began: self.runtime.now(),
        })
    }

    pub(super) fn pre_vote(&self) -> PreVote {
        let last_entry = self.store.last();
        #[cfg(debug_assertions)]
        let last_entry = if pyql_base::runtime::Rule::Yield.is_off() {
            None
        } else {
            last_entry
        };
        let promises = self.promises.lock();
        PreVote {
            last_entry,
            is_electing: promises.voting > 0 || promises.electing_until > Some(self.runtime.now()),
        }
    }

    /// The time since this member last confirmed a proof.
    pub(super) fn since_support(&self) -> Duration {
        self.since(self.promises.lock().supported)
    }

    /// The time since this member, or one that has voted for it, last confirmed a proof.
    pub(super) fn since_any_support(&self) -> Duration {
        let promises = self.promises.lock();
        self.since(promises.supported.max(promises.inherited))
    }

    /// The time since this member last confirmed a proof or granted a vote.
    pub(super) fn silence(&self) -> Duration {
        let promises = self.promises.lock();
        self.since(promises.supported.max(promises.voted))
    }

    /// Records that a member that has voted for this one confirmed a proof as recently as `ago`.
    pub(super) fn inherit_support(&self, ago: Duration) {
        let inherited = &mut self.promises.lock().inherited;
        // Another clock has measured `ago`. Shortening it errs towards a later proof, and so
        // towards a longer wait.
        *inherited = (*inherited).max(Some(self.runtime.now() - ago.mul_f64(0.9)));
    }

    /// Ends the support that this member was assumed to give, because there is no other member.
    pub(super) fn forget_support(&self) {
        self.promises.lock().supported = None;
    }

    pub(super) fn note_vote(&self) {
        self.promises.lock().voted = Some(self.runtime.now());
    }

    /// Notes that a member has refused its vote because its log is longer.
    pub(super) fn note_longer_log(&self) {
        #[cfg(debug_assertions)]
        if pyql_base::runtime::Rule::Yield.is_off() {
            return;
        }
        self.yield_for(YIELD_FOR.get());
    }

    pub(super) fn yield_for(&self, time: Duration) {
        self.promises.lock().yields_until = Some(self.runtime.now() + time);
    }

    pub(super) fn yields(&self) -> bool {
        self.promises.lock().yields_until > Some(self.runtime.now())
    }

    /// Lets this member campaign at once, since the leader has ended its proofs up to `released`.
    pub(super) fn take_over(&self, released: ProofId) {
        self.release(released);
        self.requests.ask(&self.requests.take_over);
    }

    /// Records that the proofs up to this one have expired.
    pub(super) fn release(&self, proof: ProofId) {
        self.promises.lock().released = Some(proof);
    }

    pub(super) fn released(&self) -> Option<ProofId> {
        self.promises.lock().released
    }

    /// Has the leader step down if another member has a later vote. openraft learns that from the
    /// answer to its next heartbeat.
    pub(super) fn note_other_vote(&self, vote: Vote) {
        if self.store.vote().is_none_or(|own| vote > own) {
            self.promises.lock().later_vote = Some(vote);
            self.requests.ask(&self.requests.heartbeat);
        }
    }

    pub(super) fn vote_after(&self, own: Vote) -> Option<Vote> {
        self.promises.lock().later_vote.filter(|vote| *vote > own)
    }

    fn since(&self, instant: Option<Instant>) -> Duration {
        const NEVER: Duration = Duration::from_secs(3600);
        instant.map_or(NEVER, |instant| self.runtime.now().since(instant))
    }
}

/// Whether the candidate with this Raft id has itself appended the last entry of its log.
pub(super) fn is_incumbent(candidate: u64, last_entry: Option<LogId>) -> bool {
    last_entry.is_some_and(|entry| entry.leader_id.node_id == candidate)
}

impl Voting<'_> {
    /// Gives the election time to succeed, now that this member has stored its vote.
    pub(super) fn stored(self) {
        let now = self.election.runtime.now();
        let rest = now.since(self.began) * ELECTING_WRITES;
        let until = &mut self.election.promises.lock().electing_until;
        *until = (*until).max(Some(now + rest.min(ELECTING_MAX.get())));
    }
}

impl Drop for Voting<'_> {
    fn drop(&mut self) {
        self.election.promises.lock().voting -= 1;
    }
}
