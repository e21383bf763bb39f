//! Decides when this node starts an election.
//!
//! openraft itself would start one when its main task has not processed a message
//! of the leader for a while. That task waits for each write of the log, on the
//! leader and here, so a slow disk would replace a leader that works. Instead, a
//! node that hears nothing asks the others. It starts an election only if the
//! leader does not answer, and if enough nodes hear no leader either (the
//! pre-vote of Raft, section 9.6 of Ongaro's dissertation). So a node that has
//! lost its connections does not disturb the others when it returns.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures::future::{BoxFuture, join_all};
use openraft::Raft;
use parking_lot::Mutex;
use pyql_base::error::{Error, Result};
use pyql_base::runtime::{Instant, Runtime, TaskSet};
use pyql_types::id::NodeId;
use tokio::sync::watch;

use super::leadership::{ELECTION, Leadership};
use super::raft::Group;

/// The time after a leader's last message for which a node assumes that it is alive. openraft
/// refuses votes for the same time.
const HEARD_MAX: Duration = ELECTION.1;

/// The maximum random delay added to the election timeout, which makes split votes rare. It is
/// also the minimum pause between two elections.
const SPREAD: Duration = Duration::from_millis(150);

/// The time for which a candidate starts no election after a node with a longer log has refused
/// its vote. It allows that node two attempts. Otherwise the candidate would keep the highest
/// term, vote for itself, and let nobody win.
const YIELD_FOR: Duration = Duration::from_millis(800);

/// The time limit for the other voters to answer a pre-vote.
const ANSWER_MAX: Duration = Duration::from_millis(200);

/// A leader that answers but sends no message for this time is replaced. Its log
/// may have to wait for its disk.
const STUCK_MAX: Duration = Duration::from_secs(5);

/// The time without a call from the leader after which the leader ends the sessions of this node's
/// clients.
const UNREACHED_MAX: Duration = Duration::from_secs(2);

/// A node's answer to the question whether there is a live leader.
#[derive(Clone, Copy, Debug, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub(super) enum Pulse {
    Leads,
    HearsLeader,
    HearsNone,
}

/// The recent messages from leaders and candidates, which determine when this node starts an
/// election.
pub(super) struct ElectionState {
    runtime: Runtime,
    leadership: watch::Receiver<Leadership>,
    last: Mutex<Instant>,
    /// Whether this node leads but wants another one to be elected.
    resigned: AtomicBool,
    is_cut_off: AtomicBool,
    /// Whether this node is about to stop, and so starts no election.
    is_retired: AtomicBool,
    has_full_disk: AtomicBool,
    /// The last time at which a leader may have had the support of this node, or of one that
    /// has voted for it since.
    supported: Mutex<Instant>,
    /// When the leader last called this node. It polls for the [`Pulse`] even while a disk is
    /// slow.
    asked: Mutex<Option<Instant>>,
    /// When a node with a longer log last refused its vote.
    outrun: Mutex<Option<Instant>>,
}

impl ElectionState {
    pub(super) fn new(
        runtime: &Runtime,
        leadership: watch::Receiver<Leadership>,
    ) -> Arc<ElectionState> {
        Arc::new(ElectionState {
            runtime: runtime.clone(),
            leadership,
            last: Mutex::new(runtime.now()),
            resigned: AtomicBool::new(false),
            is_cut_off: AtomicBool::new(false),
            is_retired: AtomicBool::new(false),
            has_full_disk: AtomicBool::new(false),
            supported: Mutex::new(runtime.now()),
            asked: Mutex::default(),
            outrun: Mutex::default(),
        })
    }

    /// Records a message from a current leader, or a vote that this node has granted.
    pub(super) fn heard(&self, term: u64) {
        if term >= self.leadership.borrow().term.0 {
            *self.last.lock() = self.runtime.now();
        }
    }

    /// Notes a call of another node.
    pub(super) fn called_by(&self, node: NodeId) {
        if self.leadership.borrow().leader == Some(node) {
            *self.asked.lock() = Some(self.runtime.now());
        }
    }

    /// Whether the leader reaches this node, as opposed to only answering it.
    pub(super) fn is_reached(&self) -> bool {
        let asked = *self.asked.lock();
        asked.is_some_and(|at| self.runtime.now().since(at) < UNREACHED_MAX)
    }

    /// Notes that a node has refused its vote because its log is longer.
    pub(super) fn note_longer_log(&self) {
        *self.outrun.lock() = Some(self.runtime.now());
    }

    fn yields(&self) -> bool {
        let outrun = *self.outrun.lock();
        #[cfg(any(test, feature = "testing"))]
        let outrun = outrun.filter(|_| !pyql_base::runtime::Rule::Yield.is_off());
        outrun.is_some_and(|at| self.runtime.now().since(at) < YIELD_FOR)
    }

    fn silence(&self) -> Duration {
        self.runtime.now().since(*self.last.lock())
    }

    pub(super) fn resign(&self, resigned: bool) {
        self.resigned.store(resigned, Ordering::Relaxed);
    }

    pub(super) fn retire(&self) {
        self.is_retired.store(true, Ordering::Relaxed);
    }

    pub(super) fn set_cut_off(&self, is_cut_off: bool) {
        self.is_cut_off.store(is_cut_off, Ordering::Relaxed);
    }

    pub(super) fn set_full_disk(&self, is_full: bool) {
        self.has_full_disk.store(is_full, Ordering::Relaxed);
    }

    pub(super) fn has_full_disk(&self) -> bool {
        self.has_full_disk.load(Ordering::Relaxed)
    }

    pub(super) fn wants_to_lead(&self) -> bool {
        !self.resigned.load(Ordering::Relaxed) && !self.is_cut_off.load(Ordering::Relaxed)
    }

    /// Records that a leader may have had a node's support as recently as `ago`.
    pub(super) fn note_support(&self, ago: Duration) {
        let mut supported = self.supported.lock();
        *supported = (*supported).max(self.runtime.now() - ago.mul_f64(0.9));
    }

    pub(super) fn since_support(&self) -> Duration {
        let supported = *self.supported.lock();
        self.runtime.now().since(supported)
    }

    /// Fails with 57P03 while this node wants another one to lead.
    pub(super) fn check_resigned(&self) -> Result<()> {
        if self.resigned.load(Ordering::Relaxed) {
            Err(Error::unavailable("another node is about to lead"))
        } else {
            Ok(())
        }
    }

    /// Returns this node's view of the leader, without waiting for the log.
    pub(super) fn pulse(&self) -> Pulse {
        match self.leadership.borrow().leads {
            true if !self.wants_to_lead() => Pulse::HearsNone,
            true => Pulse::Leads,
            false if self.silence() < HEARD_MAX => Pulse::HearsLeader,
            false => Pulse::HearsNone,
        }
    }
}

/// The pre-vote answers of the other voters; `None` for a voter that does not answer.
pub(super) type Answers = Vec<BoxFuture<'static, Option<Pulse>>>;

/// Starts the task that starts elections. `ask` asks the other voters. It returns
/// `None` if this node is no voter.
pub(super) fn watch(
    raft: Raft<Group>,
    hearing: Arc<ElectionState>,
    ask: impl Fn() -> Option<Answers> + Send + Sync + 'static,
    tasks: &TaskSet,
) {
    let stop = tasks.token().clone();
    tasks.spawn("log-elections", async move {
        let runtime = hearing.runtime.clone();
        loop {
            let random = runtime.random_u64() % SPREAD.as_millis() as u64;
            let random = Duration::from_millis(random);
            // A node that would refuse writes lets the others go first.
            let patience = HEARD_MAX * (1 + u32::from(hearing.has_full_disk())) + random;
            let wait = patience.saturating_sub(hearing.silence());
            let wait = if wait.is_zero() {
                SPREAD / 3 + random
            } else {
                wait
            };
            tokio::select! {
                biased;
                () = stop.cancelled() => return,
                () = runtime.sleep(wait) => {}
            }
            if hearing.leadership.borrow().leads || hearing.silence() < patience || hearing.yields()
            {
                continue;
            }
            let Some(answers) = ask().filter(|_| !hearing.is_retired.load(Ordering::Relaxed))
            else {
                continue;
            };
            if should_elect(&hearing, answers).await {
                if raft.trigger().elect().await.is_err() {
                    return;
                }
                runtime.sleep(SPREAD).await;
            }
        }
    });
}

async fn should_elect(hearing: &ElectionState, answers: Answers) -> bool {
    let asked = answers.into_iter().map(|answer| async {
        let answer = hearing.runtime.timeout(ANSWER_MAX, answer).await;
        answer.ok().flatten()
    });
    let answers = join_all(asked).await;
    // While this node waited for a silent one, another one may have been elected.
    if hearing.pulse() != Pulse::HearsNone {
        return false;
    }
    let is_stuck = hearing.silence() >= STUCK_MAX;
    if answers.contains(&Some(Pulse::Leads)) && !is_stuck {
        return false;
    }
    let in_favour = answers.iter().filter(|it| **it == Some(Pulse::HearsNone));
    let voters = answers.len() + 1;
    1 + in_favour.count() > voters / 2
}
