//! Notices that the log lacks writes which an external replica has, as its later index or term shows:
//! all nodes were started from older copies of their directories, a clone has written to the replica, or
//! `pyql recover` has continued from a node that was behind.
//!
//! These writes were acknowledged, and exist nowhere else. So that replica is neither written nor read,
//! and the data cluster stops, until an operator acts. The log records this, since later entries reuse
//! the lost indexes. Only a recovery from an embedded replica goes on, as its operator has ordered.

use std::collections::BTreeSet;
use std::time::Duration;

use parking_lot::Mutex;
use pyql_base::error::Error;
use pyql_base::runtime::Scaled;
use pyql_catalog::group::Format;
use pyql_catalog::{ClusterState, Replica, ReplicaState, Soundness};
use pyql_endpoint::{Fault, ReplicaPosition};
use pyql_raft::command::Command;
use pyql_types::id::{Index, ReplicaId, Term};

use super::Replicas;
use super::deliver::{Sender, TICK};

const AHEAD: &str = "it has writes that pyql's log lacks";

const STOPPED: &str = "an external replica has writes that pyql's log lacks";

const ADVICE: &str = "Your databases have later writes than pyql's log, which is an older copy, or was recovered from a node that was behind. \
    Do not restore them. `pyql doctor` says how to continue.";

/// How long the first leader after a start waits for silent external replicas, before it serves.
const FIRST_ANSWERS_MAX: Scaled = Scaled::from_secs(5);

const FIRST_ANSWERS_POLL: Duration = Duration::from_millis(2);

/// What a leader has done to find out whether its log has gone back.
#[derive(Default)]
pub(super) struct HistoryCheck {
    /// The replicas that have told their position, or have failed to.
    answered: Mutex<BTreeSet<ReplicaId>>,
    /// Whether reads and writes fail because it has.
    has_stopped: Mutex<bool>,
}

/// Whether the log has recorded a replica that stops the data cluster.
pub(super) fn is_stopped(cluster: &ClusterState) -> bool {
    let mut all = cluster.replicas.values();
    all.any(|replica| stops(cluster, replica, None))
}

/// Whether a replica stops the data cluster. `found` is what this leader has yet to log about it.
fn stops(cluster: &ClusterState, replica: &Replica, found: Option<Index>) -> bool {
    let logged = match replica.soundness {
        Soundness::Ahead(end) => Some(end),
        _ => None,
    };
    logged.or(found).is_some_and(|end| {
        let is_given_up =
            cluster.epoch.is_some_and(|epoch| epoch.after == end) && has_embedded(cluster);
        !is_given_up && !replica.state.is_departing()
    })
}

fn has_embedded(cluster: &ClusterState) -> bool {
    let mut in_sync = cluster.in_sync();
    in_sync.any(|replica| !replica.location.is_remote())
}

/// Whether a replica is held if it is ahead. A replica that the log has never seen may well be: it comes
/// back after its removal. It is then copied, and so is a mirror after a recovery from an embedded replica.
fn is_guarded(cluster: &ClusterState, replica: &Replica) -> bool {
    let is_recovered = cluster.epoch.is_some() && replica.state != ReplicaState::New;
    let is_needed = cluster.schema.is_source(replica.endpoint) || !has_embedded(cluster);
    replica.location.is_remote() && (replica.incarnation.is_some() || is_recovered && is_needed)
}

impl Replicas {
    /// After a start, waits until the external replicas have shown that the log has not gone back.
    /// If it has, writes are refused from then on.
    pub(crate) async fn await_first_answers(&self) {
        if !self.leads() {
            return;
        }
        let deadline = self.opened + FIRST_ANSWERS_MAX.get();
        while self.log.is_resumed() && self.lacks_first_answer() && self.runtime.now() < deadline {
            self.runtime.sleep(FIRST_ANSWERS_POLL).await;
        }
        self.stop_if_behind(None);
    }

    /// Fails with 57P03 if the log has gone back, or if no replica has answered yet that could show it.
    /// This guards what a client learns from the log alone, such as a sequence's next value.
    pub async fn confirm_history(&self) -> Result<(), Error> {
        if self.runtime.now() < self.opened + FIRST_ANSWERS_MAX.get() {
            self.await_first_answers().await;
        }
        let has_report = || {
            let mut all = self.handles().into_iter();
            all.any(|handle| handle.last_reported().is_some())
        };
        let has_stopped = *self.history.has_stopped.lock();
        if has_stopped || self.health.is_stalled() && !has_report() {
            let refused = "no replica of the database can take writes";
            return Err(self.health.unavailable(refused));
        }
        Ok(())
    }

    fn lacks_first_answer(&self) -> bool {
        let Some(cluster) = self.definition() else {
            return false;
        };
        let answered = self.history.answered.lock();
        cluster.replicas.values().any(|replica| {
            let is_asked = matches!(
                replica.state,
                ReplicaState::InSync
                    | ReplicaState::OutOfSync
                    | ReplicaState::CatchingUp
                    | ReplicaState::Copying
            );
            is_asked && is_guarded(&cluster, replica) && !answered.contains(&replica.id)
        })
    }

    /// Makes reads and writes fail for as long as a replica stops the data cluster. Returns whether a
    /// replica other than `except` does.
    fn stop_if_behind(&self, except: Option<ReplicaId>) -> bool {
        let mut has_stopped = self.history.has_stopped.lock();
        let Some(cluster) = self.definition() else {
            return false;
        };
        let found = |id| self.handle(id)?.status().rows.ahead_of();
        let all = cluster.replicas.values();
        let ahead = all.filter(|replica| stops(&cluster, replica, found(replica.id)));
        let ahead: Vec<_> = ahead.map(|replica| replica.id).collect();
        let was_stopped = std::mem::replace(&mut *has_stopped, !ahead.is_empty());
        if *has_stopped {
            self.health.set_lost(ADVICE.to_owned());
            self.health.set_stall_reason(STOPPED.to_owned());
            self.health.set_stalled(true, &self.log);
            self.acks.give_up_waiting(self.runtime.now());
        } else if was_stopped {
            self.health.set_stalled(false, &self.log);
        }
        ahead.into_iter().any(|id| Some(id) != except)
    }
}

impl Sender {
    /// Completes when the silence of the replica no longer holds up the first leader after a start.
    pub(super) async fn outwait_first_answer(&self) {
        let Self { replicas, handle } = self;
        let has_answered = replicas.history.answered.lock().contains(&handle.id);
        if replicas.log.is_resumed() && !has_answered && self.is_guarded() {
            let waited = replicas.runtime.now().since(replicas.opened);
            let left = FIRST_ANSWERS_MAX.get().saturating_sub(waited);
            replicas.runtime.sleep(left).await;
        }
    }

    /// Passes a replica's answer on, unless it shows that the log has gone back. Waits while another
    /// replica may show that, or has shown it. Meanwhile this replica has no position, and so gets no
    /// delivery, lease or read.
    pub(super) async fn unless_ahead(
        &self,
        answer: Result<ReplicaPosition, Fault>,
    ) -> Result<ReplicaPosition, Fault> {
        let Self { replicas, handle } = self;
        let checked = self.check_history(answer).await;
        replicas.history.answered.lock().insert(handle.id);
        let position = checked?;
        replicas.await_first_answers().await;
        while replicas.stop_if_behind(Some(handle.id)) {
            let has_ended =
                replicas.stopped().is_cancelled() || replicas.log.check_leading().is_err();
            let replica = replicas.replica(handle.id);
            if has_ended || replica.is_none_or(|replica| replica.state.is_departing()) {
                return Err(Fault::Unreachable(STOPPED.to_owned()));
            }
            replicas.runtime.sleep(TICK.get()).await;
        }
        Ok(position)
    }

    /// Makes the next step ask the replica again, and so wait, if the data cluster has stopped.
    pub(super) fn forget_position_if_stopped(&self) {
        let definition = self.replicas.definition();
        if definition.is_some_and(|cluster| is_stopped(&cluster))
            && self.replicas.stop_if_behind(Some(self.handle.id))
        {
            self.handle
                .update(|status| status.deliveries.forget_position());
        }
    }

    /// Fails if the replica has more entries than any leader of this log can have sent to it. Keeps that
    /// limit in the log for as long as the replica is absent.
    async fn check_history(
        &self,
        answer: Result<ReplicaPosition, Fault>,
    ) -> Result<ReplicaPosition, Fault> {
        let Self { replicas, handle } = self;
        if !self.is_guarded() {
            return answer;
        }
        let absence = replicas.definition();
        let absence = absence.and_then(|cluster| cluster.absent.get(&handle.id).copied());
        // After the first report, a higher index comes from this leader's own deliveries. It can also
        // come from a copy whose answer was lost.
        let is_untouched =
            handle.last_reported().is_none() && handle.status().repairs.copied_from().is_none();
        match &answer {
            Ok(position) => {
                let first = is_untouched.then(|| self.positions().common_end(position));
                if let Some(end) = first.or(absence)
                    && position.applied > end
                    && self.note_ahead_of(end)
                {
                    return Err(Fault::Unreachable(AHEAD.to_owned()));
                }
            }
            Err(Fault::StaleTerm(term)) => self.note_later_term(*term).await,
            Err(_) => {}
        }
        let is_absent = answer.as_ref().is_err_and(Fault::is_absence);
        if is_absent && absence.is_none() {
            let last = if is_untouched {
                let logged = self.positions().logged_end();
                logged.unwrap_or(replicas.log.found_end())
            } else {
                *replicas.log.applied().borrow()
            };
            self.log_absence(Some(last)).await;
        } else if !is_absent && absence.is_some() && !self.log_absence(None).await {
            // Its next delivery would make it seem ahead. A mirror reports an edit only once.
            answer?;
            return Err(Fault::Unreachable("its return is not logged".to_owned()));
        }
        answer
    }

    /// Returns whether the log has taken it, which it does not beside a node of 0.6.0.
    async fn log_absence(&self, last: Option<Index>) -> bool {
        let log = &self.replicas.log;
        if log.node.catalog().require_format(Format::V0_7).is_err() {
            return false;
        }
        let command = Command::Absence {
            cluster: self.replicas.cluster,
            replica: self.handle.id,
            last,
        };
        let proposed = log.propose(command).await;
        proposed.is_ok_and(|proposed| proposed.answer.refused.is_none())
    }

    /// Finds out whether the leader of a later term is one that the log has forgotten. A successor
    /// would have been elected by a majority, which would no longer confirm this leader.
    pub(super) async fn note_later_term(&self, term: Term) {
        let log = &self.replicas.log;
        if self.is_guarded() && Box::pin(log.prove_leadership()).await.is_ok() && term > log.term()
        {
            let reported = self.handle.last_reported();
            self.note_ahead_of(reported.unwrap_or(log.found_end()));
        }
    }

    fn is_guarded(&self) -> bool {
        self.replicas.definition().is_some_and(|cluster| {
            let replica = cluster.replicas.get(&self.handle.id);
            replica.is_some_and(|replica| is_guarded(&cluster, replica))
        })
    }

    /// Returns whether the replica is held from now on. It is not if an operator has asked for its repair.
    fn note_ahead_of(&self, end: Index) -> bool {
        let Self { replicas, handle } = self;
        if !self.is_guarded() || !handle.update(|status| status.rows.hold_ahead_of(end)) {
            return false;
        }
        tracing::error!(database = replicas.log.database(), replica = %handle.id, "{AHEAD}. {ADVICE}");
        replicas.stop_if_behind(None);
        true
    }

    /// Quarantines a replica that is ahead of the log, unless it is the last in sync.
    pub(super) async fn hold_ahead(&self, replica: &Replica) -> bool {
        let replicas = &self.replicas;
        replicas.stop_if_behind(None);
        let in_sync = replicas.in_sync_set();
        match (replica.state, replica.soundness) {
            (ReplicaState::Followed | ReplicaState::Quarantined, _) => return false,
            (ReplicaState::InSync, Soundness::Ahead(_)) => {}
            (ReplicaState::InSync, _) => {
                in_sync.log_soundness(replica, Some(AHEAD.to_owned())).await;
            }
            _ => {
                in_sync.log_quarantined(replica.id, AHEAD.to_owned()).await;
            }
        }
        if replica.state != ReplicaState::InSync {
            return false;
        }
        self.fail_permanently(AHEAD.to_owned(), false).await
    }
}
