//! Delivers committed entries to one replica, in log order.
//!
//! Only one delivery of entries is in progress at a time, except to a [distant mirror](super::overlap).
//! Repeating one is harmless, because the replica then returns the stored outcomes. A replica is taken
//! out of sync if it does not respond, keeps failing, is much slower than the others or returns with
//! other data.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use pyql_base::error::SqlState;
use pyql_base::runtime::{Instant, Scaled};
use pyql_catalog::{Replica, ReplicaLocation, ReplicaState};
use pyql_endpoint::{Apply, ApplyResult, DeliveryContent, Fault, QueryMode, ReplicaPosition};
use pyql_engine::{blames_values, reports_bad_storage};
use pyql_types::id::{Index, TransactionId};
use pyql_types::write::Failure;

use super::blocked::is_at_schema_change;
use super::incarnation::IncarnationCheck;
use super::lag::LagDetector;
use super::lease::LeadershipProof;
use super::position::PositionCheck;
use super::repair::Repair;
use super::request::DeliveryBuilder;
use super::skip::{FailureScope, Skipper};
use super::source_first::SourceFirst;
use super::{ReplicaHandle, ReplicaStatus, Replicas};

/// The interval at which an idle replica gets a delivery without entries, which
/// renews its lease.
pub(super) const TICK: Scaled = Scaled::from_millis(100);

/// The initial interval at which the replicas of an idle data cluster are checked.
const IDLE_CLUSTER_TICK: Duration = Duration::from_secs(2);

/// The time within which a replica that is applying a delivery must respond.
pub(super) const SILENT_MAX: Scaled = Scaled::from_millis(500);

/// The time after which a replica that does not respond is taken out, even if
/// no other replica is faster. If none responds, their disk is probably busy,
/// and repairs would only make that worse.
const SILENT_TOGETHER_MAX: Scaled = Scaled::from_secs(10);

/// The number of tries for a failing delivery. The pause in between starts at
/// [`RETRY_WAIT`] and doubles.
const TRIES_MAX: u32 = 5;
const RETRY_WAIT: Duration = Duration::from_millis(20);

/// The interval at which a delivery to the last in-sync replica is tried again,
/// without a limit.
const STALLED_WAIT: Duration = Duration::from_millis(500);

/// The task that serves one replica on the leader. It alone delivers new entries to the replica and
/// repairs it, so these never overlap.
pub(super) struct Sender {
    pub(super) replicas: Arc<Replicas>,
    pub(super) handle: Arc<ReplicaHandle>,
}

impl Sender {
    /// Delivers to and repairs one replica until the data cluster is dropped or
    /// the node stops.
    pub(super) async fn run(self) {
        let Self { replicas, handle } = &self;
        let mut applied = replicas.log.applied();
        let mut appended = replicas.log.appended();
        let stopped = replicas.stopped().clone();
        let mut last = replicas.definition();

        if handle.endpoint.queries() == QueryMode::Run {
            // It would ask for its lease before the first proof, and get it a tick later.
            stopped.run_until_cancelled(replicas.confirm_lead()).await;
        }
        replicas.deciding_source.recall(replicas).await;

        while !stopped.is_cancelled() {
            let busy = self.step().await;
            // The data cluster may have been dropped.
            last = replicas.definition().or(last);
            if replicas.replica(handle.id).is_none() {
                let sequence_values = replicas.final_sequences(last.as_deref());
                return replicas.remove(handle, sequence_values).await;
            }
            if busy {
                continue;
            }

            // An idle data cluster needs no leases, so its replicas are only checked now and then.
            if replicas.idle.is_idle() {
                let pause = replicas.idle.pause(IDLE_CLUSTER_TICK, &replicas.runtime);
                stopped.run_until_cancelled(pause).await;
                if !replicas.idle.is_idle() {
                    // Nobody has proven the leadership meanwhile, and a lease needs that.
                    stopped.run_until_cancelled(replicas.confirm_lead()).await;
                }
                // A lease that was asked for so long ago would be over.
                handle.update(|status| status.lease_request = None);
                continue;
            }

            let changed = async {
                let changed = applied.changed().await;
                changed.is_ok()
            };
            // Wait for a committed entry, a new stable index or the next lease renewal. Speculation
            // runs meanwhile, and never ends the wait.
            tokio::select! {
                biased;
                () = stopped.cancelled() => return,
                changed = changed => if !changed { return },
                () = self.speculate_on_next(&mut appended) => {}
                () = self.stable_index_advanced() => {}
                () = replicas.runtime.sleep(TICK.get()) => {}
            }
        }
    }

    /// Does the next step for the replica's state. Returns `true` if there may
    /// be more to do.
    async fn step(&self) -> bool {
        let replicas = &self.replicas;
        let Some(replica) = replicas.replica(self.handle.id) else {
            return false;
        };
        // A deposed leader must not deliver to or repair the replicas of its successor.
        if replicas.log.check_leading().is_err() {
            return false;
        }
        let is_ahead = self.handle.status.lock().ahead_of.is_some();
        match replica.state {
            _ if is_ahead => Box::pin(self.hold_ahead(&replica)).await,
            ReplicaState::InSync => self.keep_in_sync(&replica).await,
            // A quarantined replica waits for an operator. A followed source sends changes instead
            // of receiving them.
            ReplicaState::Quarantined | ReplicaState::Followed => false,
            // The replica is about to be removed, and a repair would put it back in sync.
            _ if replicas
                .log
                .with_cluster(|cluster| cluster.is_retiring(&replica.location))
                == Some(true) =>
            {
                false
            }
            _ => self.repair().step(&replica).await,
        }
    }

    async fn keep_in_sync(&self, replica: &Replica) -> bool {
        let position = match self.known_position().await {
            Ok(position) => position,
            Err(fault) => {
                // A replica that was only away may still replay the log.
                let copy = !fault.is_absence();
                return self.fail_permanently(fault.to_string(), copy).await;
            }
        };
        // If all replicas are damaged, each may still have pages that the others lack.
        if position.is_damaged && self.replicas.readers().has_intact() {
            self.handle.damaged.store(true, Ordering::Relaxed);
            return self.fail_permanently(DAMAGED.to_owned(), true).await;
        }
        // The database was reopened since the log put it in sync, and may have lost writes.
        if replica.incarnation != Some(position.incarnation) {
            return self.incarnation_check().run(&position).await;
        }
        self.replicas.leases().outwait_earlier_agent(replica).await;
        if self.source_first().is_held(position.applied) {
            self.speculate_on_held(&position).await;
            self.source_first()
                .await_turn(position.applied, TICK.get())
                .await;
        }
        let more = self.deliver(&position, replica).await;
        // A delivery that failed for good has cleared the position.
        if self.handle.status().position.is_some() {
            self.set_recovered();
            if self.lag().lags() {
                return self.fail_permanently(LAGS.to_owned(), false).await;
            }
        }
        more
    }

    /// Logs that a replica is in sync in its current incarnation.
    pub(super) async fn log_in_sync(&self, position: &ReplicaPosition) -> bool {
        let handle = &self.handle;
        let incarnation = Some(position.incarnation);
        let state = ReplicaState::InSync;
        let is_uncompared = handle.status().row_check == super::RowCheck::Deferred
            || self
                .replicas
                .replica(handle.id)
                .is_some_and(|replica| replica.is_uncompared());
        let reason = is_uncompared.then(|| Replica::UNCOMPARED.to_owned());
        let logged = self
            .replicas
            .in_sync_set()
            .log_state(handle.id, state, incarnation, false, reason)
            .await;
        if logged {
            handle.damaged.store(false, Ordering::Relaxed);
            handle.update(|status| {
                status.last_synced_incarnation = incarnation;
                status.lost = false;
                (status.ahead, status.is_given_up) = (false, false);
                status.awaits_unlogged_since = None;
                status.progressed_at = Some(self.replicas.runtime.now());
            });
        }
        logged
    }

    /// The position that was last reported. If there is none, asks the replica.
    pub(super) async fn known_position(&self) -> Result<ReplicaPosition, Fault> {
        let Self { replicas, handle } = self;
        if let Some(position) = handle.status().position {
            return Ok(position);
        }

        // Writes wait for this replica, so do not spend another timeout on a node that is known to
        // be silent.
        if let Some(ReplicaLocation::Embedded(node)) =
            replicas.replica(handle.id).map(|replica| replica.location)
            && replicas.log.node.neighbours.is_quiet(node)
        {
            return Err(Fault::Unreachable(format!("node {node} does not answer")));
        }

        // A distant database has more time if no write waits for it, or nothing could replace it.
        let is_awaited = replicas.replica(handle.id).is_none_or(|replica| {
            replica.state == ReplicaState::InSync || !replica.location.is_remote()
        });
        let silence = async {
            if handle.endpoint.queries() == QueryMode::Run
                || is_awaited && self.positions().has_other_in_sync()
            {
                self.lag().await_silence_timeout().await;
            } else {
                replicas.runtime.sleep(SILENT_TOGETHER_MAX.get()).await;
            }
        };
        let position = tokio::select! {
            biased;
            position = handle.endpoint.position() => position.map_err(|fault| match fault {
                // A lock says nothing about the rows, so it must not cause a copy.
                Fault::Locked { message, .. } => Fault::Unreachable(message),
                other => other,
            }),
            () = silence => return Err(Fault::Unreachable("it is silent".to_owned())),
        };
        let position = self.unless_ahead(position).await?;

        // It has lost what made it a source, and the log from its beginning would replace its tables.
        if position.applied == Index(0) && replicas.is_source(handle.id) {
            return Err(Fault::Tampered(
                "the database was released or replaced; remove it".to_owned(),
            ));
        }
        self.positions().search_adoption(&position).await?;
        self.incarnation_check().note_if_ahead(&position);

        // The answer to the first delivery may be lost, too.
        handle.update(|status| {
            *status
                .heard
                .get_or_insert((position.incarnation, position.applied))
        });
        self.note_position(position.clone());
        Ok(position)
    }

    pub(super) fn note_position(&self, position: ReplicaPosition) {
        let Self { replicas, handle } = self;
        let now = replicas.runtime.now();
        let replica = replicas.replica(handle.id);
        // The results of an incarnation that is not in the log are not compared yet.
        if replica.is_some_and(|replica| replica.incarnation == Some(position.incarnation)) {
            replicas.acks.with_results(|results| {
                results.report_checksum(handle.id, position.applied, position.checksum)
            });
        }
        handle.update(|status| {
            if status.last_reported != Some(position.applied) {
                status.progressed_at = Some(now);
            }
            status.last_reported = Some(position.applied);
            status.position = Some(position);
        });
        if self.source_first().is_first() {
            replicas.source_progress.moved.notify_waiters();
        }
    }

    /// Sends the entries that the replica lacks, or only a lease. Returns
    /// `true` if it lacks more.
    pub(super) async fn deliver(&self, position: &ReplicaPosition, replica: &Replica) -> bool {
        let replicas = &self.replicas;
        let source = self.source_first().source();
        let held_since = if replica.state == ReplicaState::InSync {
            source.map(|source| source.1)
        } else {
            None
        };

        let logged = *replicas.log.applied().borrow();
        let (request, more) = match self.deliveries().build(position, replica).await {
            Ok(prepared) => prepared,
            // The missing entries were compacted away, so only a copy can help.
            Err(error) if !self.positions().log_covers(position) => {
                return self.fail_permanently(error.to_string(), true).await;
            }
            // An invariant is violated. Writes must not wait for a replica that gets no delivery.
            Err(error) if error.state() == SqlState::INTERNAL_ERROR => {
                return self.fail_permanently(error.to_string(), false).await;
            }
            // The fault is in our own log. The replica keeps its state, and the next step tries
            // again.
            Err(error) => {
                tracing::error!(database = replicas.log.database(), %error, "entries cannot be read");
                return false;
            }
        };

        // This must follow the request, so that it covers all skip commands in the request.
        if replica.state != ReplicaState::InSync && self.positions().may_contain_skipped(position) {
            return self.fail_permanently(SKIPPED.to_owned(), true).await;
        }

        // A reimport has no rows in the log, so only a copy can bring the changes to this replica.
        if request
            .entries
            .iter()
            .any(|entry| entry.accepts_direct_writes())
            && !replicas.is_source(replica.id)
        {
            return self.fail_permanently(OUTDATED.to_owned(), true).await;
        }

        // This attempt may succeed, so other senders must not count the earlier failure towards a
        // skip.
        self.handle.update(|status| {
            status.poisoned = None;
            status
                .held_since
                .take_if(|since| Some(*since) != held_since);
        });

        let replayed_to =
            (replica.state != ReplicaState::InSync).then_some((request.incarnation, request.upto));
        self.deliver_with_retries(request, more, |status| {
            status.held_since = held_since;
            (status.replayed_to, status.skips_known) = (replayed_to, logged);
        })
        .await
    }

    /// Sends a delivery, and calls `on_success` if the replica has taken it. Returns like
    /// [`Self::deliver`].
    async fn deliver_with_retries(
        &self,
        mut request: Apply,
        more: bool,
        on_success: impl FnOnce(&mut ReplicaStatus),
    ) -> bool {
        let replicas = &self.replicas;
        // Repeating a delivery is harmless, and much cheaper than a repair.
        let mut wait = RETRY_WAIT;
        let began = replicas.runtime.now();
        for attempt in 1.. {
            let answer = if attempt == 1 && request.may_overlap {
                Box::pin(self.attempt_with_successors(&mut request)).await
            } else {
                self.attempt(&request).await
            };
            let request = &request;
            match answer {
                // A write has superseded this renewal, and is delivered at once.
                Ok(None) => return true,
                Ok(Some(applied)) => {
                    // Its first request for a lease is answered at once.
                    let has_asked = self.handle.update(|status| status.lease_request.is_some());
                    self.accept(request, applied);
                    self.handle.update(on_success);
                    return more || !has_asked && !replicas.idle.is_idle();
                }
                Err(fault) => {
                    // Each try may take long, for example to wait for a lock.
                    let last =
                        attempt >= TRIES_MAX || self.lag().too_slow(request, began).is_some();
                    if !self.is_transient(&fault) || last {
                        return self.handle_fault(request, fault).await;
                    }
                    replicas.runtime.sleep(wait).await;
                    wait *= 2;
                }
            }
        }
        false
    }

    /// Sends a delivery once. Fails if the replica does not respond or is too
    /// slow. `None` if it was [superseded](super::renewal).
    pub(super) async fn attempt(&self, request: &Apply) -> Result<Option<ApplyResult>, Fault> {
        let replicas = &self.replicas;
        let began = replicas.runtime.now();
        // An abandoned attempt may still arrive after a later one. The number lets the replica
        // refuse it.
        let numbered = Apply {
            attempt: replicas.leadership().map(LeadershipProof::next_attempt),
            ..request.clone()
        };
        let applied = tokio::select! {
            biased;
            applied = self.send(numbered) => applied,
            fault = self.watch_delivery(request, began) => return Err(fault),
        };
        // Renewals are always quick, and would hide that a replica is slow.
        if !request.entries.is_empty() {
            let took = replicas.runtime.now().since(began);
            replicas.metrics.applied(self.handle.id.0, took);
            if applied.is_ok() {
                self.lag().note_duration(took);
                if self.source_first().holds_others() {
                    self.source_first().note_duration(last_entry(request), took);
                }
            }
        }
        applied
    }

    /// Renews the lease while a delivery is applied. Completes if the replica does not
    /// respond or is too slow.
    async fn watch_delivery(&self, request: &Apply, began: Instant) -> Fault {
        let replicas = &self.replicas;
        let mut heard = began;
        loop {
            replicas.runtime.sleep(TICK.get()).await;
            let silence = self.lag().silence(&mut heard).await;
            let elapsed = replicas.runtime.now().since(began);
            // A large entry may take long to apply, so silence counts and not the duration. The
            // short timeout applies only if writes wait for this replica.
            if silence.min(elapsed) >= SILENT_TOGETHER_MAX.get()
                || elapsed >= SILENT_MAX.get()
                    && silence >= self.lag().silence_timeout()
                    && self.lag().delays_writes(last_entry(request))
            {
                return Fault::Abandoned(SILENT.to_owned());
            }
            if let Some(message) = self.handle.distance.blocked_since(began) {
                if self.source_first().has_others() {
                    return Fault::Abandoned(message);
                }
                replicas.note_trouble(&self.handle, message);
            }
            // With a lease, a silent server would keep reads waiting.
            if !self.handle.distance.is_silent() {
                self.renew_lease().await;
            }
            if let Some(reason) = self.lag().too_slow(request, began) {
                return Fault::Abandoned(reason.to_owned());
            }
        }
    }

    /// Renews the lease of a replica that is applying a delivery. This is safe
    /// because it has already applied every acknowledged write.
    pub(super) async fn renew_lease(&self) {
        let Self { replicas, handle } = self;
        let applied = *replicas.log.applied().borrow();
        let grant = replicas.leases().grant(handle, applied);
        let renewed = replicas
            .runtime
            .timeout(SILENT_MAX.get(), handle.endpoint.renew(grant))
            .await;
        if let Ok(Ok(asks)) = renewed {
            handle.update(|status| status.lease_request = Some(asks));
        }
    }

    pub(super) fn accept(&self, request: &Apply, applied: ApplyResult) {
        let Self { replicas, handle } = self;
        let last = request.entries.last().map(|entry| entry.index);
        let checksum = applied.position.checksum;

        // Reads on followers never reach the leader, but they need leases too.
        if !applied.is_unread {
            replicas.idle.note_use();
            handle.update(|status| status.read_at = Some(replicas.runtime.now()));
        }

        // The outcomes come as one list. Split it by entry, where skipped transactions have none.
        let mut outcomes = applied.outcomes.into_iter();
        let mut decidable = Vec::with_capacity(request.entries.len());
        for entry in &request.entries {
            let expected = match &entry.content {
                DeliveryContent::Batch(batch) | DeliveryContent::Chunked(batch, _) => {
                    let sent = batch.transactions.iter();
                    sent.filter(|t| !entry.skip.contains(&t.id)).count()
                }
                DeliveryContent::Schema(schema) | DeliveryContent::ChunkedSchema(schema, _) => {
                    usize::from(!entry.skip.contains(&schema.id))
                }
            };
            decidable.push((
                entry.index,
                outcomes.by_ref().take(expected).collect::<Vec<_>>(),
            ));
        }

        // A write is answered only when the reports of all in-sync replicas agree.
        replicas.acks.with_results(|results| {
            for (index, outcomes) in decidable {
                results.report(handle.id, index, outcomes);
            }
            // The replicas may stop at different indexes, but after the same
            // entries.
            if let Some(last) = last {
                results.report_checksum(handle.id, last, checksum);
            }
        });

        // The next delivery continues from what this one has told and heard.
        handle.update(|status| {
            status.lease_request = Some(applied.asks);
            status.told_stable = request.stable;
            status.readers = applied.readers;
            if applied.overlaps {
                status.overlap_streak = status.overlap_streak.saturating_add(1);
            } else if last.is_some() {
                status.overlap_streak = 0;
            }
            if let Some(grant) = request.grant {
                status.log_at_grant = grant.log;
            }
            status.heard = Some((applied.position.incarnation, applied.position.applied));
        });

        // This may have been the last replica for which some writes were waiting.
        self.note_position(applied.position);
        replicas.compare_results();
    }

    fn is_transient(&self, fault: &Fault) -> bool {
        match fault {
            Fault::Poisoned { refusal, .. } => refusal.is_none(),
            Fault::Failed(_) | Fault::Unreachable(_) | Fault::PairedElsewhere(_) => true,
            // Writes have already waited for a whole timeout.
            Fault::Abandoned(_) => false,
            Fault::WrongPosition(position) => {
                // Something else has moved the replica's position, so deliver
                // from there.
                self.handle.update(|status| status.heard = None);
                self.note_position(ReplicaPosition::clone(position));
                false
            }
            // The database has already waited.
            Fault::Locked { .. } => false,
            // The same request would be refused again.
            Fault::Incarnation(_) | Fault::StaleTerm(_) | Fault::Tampered(_) => false,
        }
    }

    async fn handle_fault(&self, request: &Apply, fault: Fault) -> bool {
        let handle = &self.handle;
        match fault {
            // The replica is healthy, and its state is now up to the new leader.
            Fault::StaleTerm(term) => {
                self.replicas
                    .warn(handle, "a later leader delivers", &format!("term {term}"));
                self.note_later_term(term).await;
                false
            }
            // The replica has lost nothing, so the next delivery starts from its real position.
            Fault::WrongPosition(position) if position.applied >= request.after => true,
            // The next step asks for the position again, and checks the new incarnation.
            Fault::Incarnation(_) => {
                handle.update(|status| status.position = None);
                true
            }
            Fault::Poisoned {
                index,
                transaction,
                message,
                refusal: Some(failure),
            } => {
                self.handle_refusal(request, (index, transaction), *failure, message)
                    .await
            }
            Fault::Locked { change, .. } if !is_at_schema_change(request, change) => {
                Box::pin(self.pass_lock(request, change)).await
                    || self.fail_permanently(fault.to_string(), false).await
            }
            Fault::Poisoned {
                index,
                transaction,
                ref message,
                refusal: None,
            }
            | Fault::Locked {
                change: Some((index, transaction)),
                ref message,
            } => {
                self.handle_failure(&fault, (index, transaction), message)
                    .await
            }
            Fault::Tampered(ref message) => {
                self.skipper().skip_if_refused_again(request, message).await;
                self.fail_permanently(fault.to_string(), true).await
            }
            // The replica went back within one incarnation, so its rows cannot be trusted.
            Fault::WrongPosition(_) => self.fail_permanently(fault.to_string(), true).await,
            // Nothing suggests wrong rows, so the replica may replay the log when it returns.
            Fault::Failed(_)
            | Fault::Abandoned(_)
            | Fault::Unreachable(_)
            | Fault::PairedElsewhere(_)
            | Fault::Locked { .. } => self.fail_permanently(fault.to_string(), false).await,
        }
    }

    /// Decides whether the transaction or the replica fails, by whether the other replicas fail too.
    async fn handle_failure(
        &self,
        fault: &Fault,
        (index, transaction): (Index, TransactionId),
        message: &str,
    ) -> bool {
        let handle = &self.handle;
        let is_locked = matches!(fault, Fault::Locked { .. });
        match self.skipper().await_failure_scope(index, transaction).await {
            // A client may have been told that this write committed, so it must not be skipped.
            FailureScope::Everywhere if self.skipper().is_acknowledged(index, is_locked) => {
                if handle.endpoint.agent().is_none() {
                    self.replicas.health.set_way_out(UNSKIPPABLE.to_owned());
                }
                self.fail_permanently(fault.to_string(), false).await
            }
            // Otherwise this transaction would block all later writes.
            FailureScope::Everywhere => {
                let skipper = self.skipper();
                let failure = skipper.inapplicable(is_locked, message);
                skipper
                    .skip_if_failed_everywhere(index, transaction, failure)
                    .await
            }
            FailureScope::Unknown => true,
            FailureScope::Here => {
                // Something in the user's own database is in the way of the
                // transaction, and would be again. A copy would need the same locks.
                let replica = self.replicas.replica(handle.id);
                let copy =
                    !is_locked && replica.is_some_and(|replica| replica.location.is_remote());
                self.fail_permanently(fault.to_string(), copy).await
            }
        }
    }

    /// Decides whether the transaction or the replica fails, after a server has confirmed that it has
    /// rolled the transaction back and accepts other writes.
    async fn handle_refusal(
        &self,
        request: &Apply,
        (index, id): (Index, TransactionId),
        failure: Failure,
        message: String,
    ) -> bool {
        let skipper = self.skipper();
        let order = self.source_first();
        if reports_bad_storage(&failure) {
            let state = failure.sql_state();
            let what = format!("it has refused a write because of a full disk or damage ({state})");
            self.replicas.note_trouble(&self.handle, what);
        }

        // Another replica has got the decision meanwhile, and the next delivery follows it.
        let is_held = self.is_in_sync() && order.limit().is_some_and(|limit| limit < index);
        if is_held || request.decides && !order.mirror_decides(index) {
            return true;
        }

        // Any other mirror decides only together with the other replicas, when no source has gone before.
        if !request.decides && !self.replicas.is_source(self.handle.id) {
            return match skipper.await_failure_scope(index, id).await {
                FailureScope::Unknown => true,
                FailureScope::Everywhere if !skipper.is_acknowledged(index, false) => {
                    skipper.skip_if_failed_everywhere(index, id, failure).await
                }
                _ => self.fail_permanently(message, false).await,
            };
        }

        // The others decide instead. If they refuse too, the source catches up after their skip.
        if reports_bad_storage(&failure) && order.holds_others() {
            return self.fail_permanently(message, false).await;
        }

        // If it is too late to fail the transaction, a refused row needs a repair. Any other cause,
        // such as a lock or a revoked privilege, can go away, and then the source catches up.
        let is_lasting = blames_values(&failure);
        skipper.skip_refused(index, id, failure).await
            || request.decides
            || self.fail_permanently(message, is_lasting).await
    }

    /// Takes the replica out of sync, or waits if it is the last one.
    pub(super) async fn fail_permanently(&self, reason: String, copy: bool) -> bool {
        let Self { replicas, handle } = self;
        // The position is forgotten, so that the next step asks the replica again.
        handle.update(|status| {
            status.must_copy |= copy;
            status.save_differences |= copy;
            status.position = None;
        });

        let state = replicas.replica(handle.id).map(|replica| replica.state);
        // The replica is being repaired. It begins again, unless that would overwrite a source
        // without its owner's consent.
        if state != Some(ReplicaState::InSync) {
            if state == Some(ReplicaState::CatchingUp) && copy && replicas.is_protected(handle) {
                self.repair().await_owner(&reason).await;
            } else if state == Some(ReplicaState::CatchingUp) {
                let out = ReplicaState::OutOfSync;
                replicas
                    .in_sync_set()
                    .log_state(handle.id, out, None, false, Some(reason))
                    .await;
            }
            replicas.runtime.sleep(STALLED_WAIT).await;
            return true;
        }

        // The fault may be in this node's network, and then another node keeps the replica in sync.
        if !copy
            && let Some(transfer) = replicas.transfer.get()
            && replicas
                .replica(handle.id)
                .is_some_and(|own| own.follows_leader())
            && transfer().await
        {
            return false;
        }

        // Once the replica is out, writes go on without it.
        if replicas
            .in_sync_set()
            .take_out(handle, reason.clone(), false)
            .await
        {
            return true;
        }
        if replicas.log.check_leading().is_err() {
            // It could not be taken out because the term is over.
            return false;
        }

        // The database of the last replica is the only one, so it is used as it
        // is.
        if !replicas.health.is_stalled() {
            tracing::error!(database = replicas.log.database(), replica = %handle.id, reason, "the last replica in sync fails");
        }
        replicas.health.set_stall_reason(reason);
        replicas.health.set_stalled(true, &replicas.log);
        replicas.acks.give_up_waiting(replicas.runtime.now());
        handle.update(|status| status.must_copy = false);
        replicas.runtime.sleep(STALLED_WAIT).await;
        true
    }

    pub(super) fn is_in_sync(&self) -> bool {
        let replica = self.replicas.replica(self.handle.id);
        replica.is_some_and(|replica| replica.state == ReplicaState::InSync)
    }

    fn set_recovered(&self) {
        let replicas = &self.replicas;
        if replicas.health.is_stalled() && self.is_in_sync() {
            replicas.health.set_stalled(false, &replicas.log);
        }
    }

    pub(super) fn deliveries(&self) -> DeliveryBuilder<'_> {
        DeliveryBuilder {
            sender: self,
            replicas: &self.replicas,
            handle: &self.handle,
        }
    }

    pub(super) fn lag(&self) -> LagDetector<'_> {
        LagDetector {
            replicas: &self.replicas,
            handle: &self.handle,
        }
    }

    pub(super) fn source_first(&self) -> SourceFirst<'_> {
        SourceFirst {
            replicas: &self.replicas,
            handle: &self.handle,
        }
    }

    pub(super) fn skipper(&self) -> Skipper<'_> {
        Skipper {
            sender: self,
            replicas: &self.replicas,
            handle: &self.handle,
        }
    }

    pub(super) fn incarnation_check(&self) -> IncarnationCheck<'_> {
        IncarnationCheck {
            sender: self,
            replicas: &self.replicas,
            handle: &self.handle,
        }
    }

    pub(super) fn positions(&self) -> PositionCheck<'_> {
        PositionCheck {
            replicas: &self.replicas,
            handle: &self.handle,
        }
    }

    pub(super) fn repair(&self) -> Repair<'_> {
        Repair {
            sender: self,
            replicas: &self.replicas,
            handle: &self.handle,
        }
    }
}

/// The index of the last entry in a delivery, which every replica that applies it reaches. The
/// delivery's range may extend further over entries without writes, which an idle replica
/// does not pass.
pub(super) fn last_entry(request: &Apply) -> Index {
    let last = request.entries.last();
    last.map_or(request.upto, |entry| entry.index)
}

const UNSKIPPABLE: &str = "No replica can apply a write that may have been acknowledged. Remove the \
    cause, or copy a replica's file into a new database with pyql restore --from FILE.";
const DAMAGED: &str = "its file has a wrong checksum";
const SILENT: &str = "it was silent for too long";
const LAGS: &str = "it is always much slower than the others";
const SKIPPED: &str = "it may have applied a transaction that was skipped";
const OUTDATED: &str = "it lacks changes that were made directly in the source";
