//! Repairs replicas that are out of sync, while reads and writes continue.
//!
//! If the replica's database contains a correct prefix of the log, the replica
//! replays the rest. Otherwise it is copied from an in-sync replica. Before it
//! becomes in sync, its running checksum is compared with that of the others at the
//! same index. If it was copied, all of its rows are compared too. For a large copy of pages with
//! checksums, that follows once it is in sync, and until then it counts towards no majority.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use pyql_base::runtime::Scaled;
use pyql_catalog::schema::Schema;
use pyql_catalog::{EngineKind, Replica, ReplicaState};
use pyql_endpoint::{CopySource, CopyStream, Fault, ReplicaPosition};
use pyql_engine::source::message::SourceRequest;
use pyql_types::id::Index;

use super::deliver::Sender;
use super::progress::RepairPhase;
use super::{ReplicaHandle, Replicas, RowCheck};

/// The pause after a failed repair.
const REPAIR_RETRY: Duration = Duration::from_millis(500);

/// The number of missing entries with which a replica may become in sync.
/// Writes then wait until it has applied them.
const NEAR_ENTRIES: u64 = 8;

/// So may one that has just applied all entries within this time, however many have followed. Under
/// steady writes a replica with slow deliveries never comes nearer.
const NEAR_TIME: Scaled = Scaled::from_secs(1);

/// A replica without any rows that lacks more entries than this is copied, because
/// replaying a large transaction takes longer.
const NEW_ENTRIES_MAX: u64 = 64;

/// The rows of a smaller copy are always compared first, which takes a moment.
const DEFERRED_BYTES_MIN: u64 = 8 << 20;

/// The number of failures after which a copy goes through a file, for which neither server waits
/// for the other.
const DIRECT_COPIES_MAX: u32 = 3;

/// The time for which the comparisons of a replica's rows may fail without getting further; then it
/// is copied again.
const ROW_CHECK_MAX: Duration = Duration::from_secs(3600);

/// The pause before the next repair doubles after each copy that failed or had wrong
/// rows, at most this many times.
const DOUBLINGS_MAX: u32 = 7;

/// The number of failures after which the managed tables of a source are left to its owner, too.
const MANAGED_COPIES_MAX: u32 = 6;

/// What the owner of a source can do if only a copy could repair it.
const ADVICE: &str = "The source stays as it is until CALL pyql.repair_source() overwrites the rows that differ and refills lost tables in all quarantined sources, \
    or CALL pyql.remove(endpoint) gives it back with its rows. A row that it refuses must first be changed in the pyql database";

/// Brings one replica back in sync.
#[derive(Clone, Copy)]
pub(super) struct Repair<'a> {
    pub(super) sender: &'a Sender,
    pub(super) replicas: &'a Arc<Replicas>,
    pub(super) handle: &'a Arc<ReplicaHandle>,
}

impl Repair<'_> {
    /// Does one step of a repair. Returns `true` if the next step may follow at
    /// once.
    pub(super) async fn step(self, replica: &Replica) -> bool {
        self.replicas.in_sync_set().log_doubt(replica.id).await;
        let may_overwrite = self.handle.status().may_overwrite;
        let step = match replica.state {
            ReplicaState::CatchingUp if !may_overwrite => self.catch_up(replica).await,
            _ => self.start_repair().await,
        };
        let fault = match step {
            Ok(more) => return more,
            Err(fault) => fault,
        };
        let is_up_to_owner = self.end_failed_repair(&fault, may_overwrite);
        if is_up_to_owner {
            self.await_owner(&fault.to_string()).await;
        } else {
            self.prepare_retry(&fault).await;
        }
        !is_up_to_owner
    }

    /// Records the failure of a repair, and pauses before the next.
    async fn prepare_retry(self, fault: &Fault) {
        let Self {
            replicas, handle, ..
        } = self;
        if !replicas.health.is_stalled() && !fault.is_absence() {
            replicas.warn(handle, "the repair of a replica failed", &fault.to_string());
        }
        // A replica with a new incarnation, or one that returns, may still
        // replay the log. After any other failure it must be copied.
        let copy = !fault.is_absence() && !matches!(fault, Fault::Incarnation(_));
        let failed_copies = handle.update(|status| {
            status.position = None;
            status.must_copy |= copy;
            if status.row_check == RowCheck::Deferred {
                status.row_check = RowCheck::Due;
            }
            if status.copying_after.take().is_some() && copy {
                status.failed_copies += 1;
            }
            status.failed_copies
        });
        let in_sync_set = replicas.in_sync_set();
        let reason = Replica::short_reason(fault.to_string());
        let state = replicas
            .replica(handle.id)
            .and_then(|replica| match replica.state {
                ReplicaState::Copying | ReplicaState::CatchingUp => Some(ReplicaState::OutOfSync),
                // Only the operator can help a mirror that cannot even be opened.
                ReplicaState::New
                    if replica.location.is_remote()
                        && !replicas.is_source(handle.id)
                        && replica.reason.as_ref() != Some(&reason) =>
                {
                    Some(ReplicaState::New)
                }
                _ => None,
            });
        if let Some(state) = state {
            in_sync_set
                .log_state(handle.id, state, None, false, Some(fault.to_string()))
                .await;
        }
        let doublings = failed_copies.min(DOUBLINGS_MAX);
        replicas
            .runtime
            .sleep(REPAIR_RETRY * (1 << doublings))
            .await;
    }

    /// Chooses between replaying the log and copying.
    async fn start_repair(self) -> Result<bool, Fault> {
        let Self {
            replicas, handle, ..
        } = self;
        // The task that takes the replica out is still waiting for the end of its lease.
        if handle.status().leaving.is_some() {
            replicas.runtime.sleep(Duration::from_millis(10)).await;
            return Ok(true);
        }
        handle.update(|status| (status.position, status.is_rebuilt) = (None, false));
        let position = if self.copies_managed() && handle.status().failed_copies > 0 {
            self.copy_managed().await?
        } else if replicas.is_protected(handle) {
            self.position_to_replay().await?
        } else {
            let position = self.position_after_any_copy().await?;
            // The permission also ends if there was nothing to copy from.
            handle.update(|status| status.may_overwrite = false);
            position
        };
        // Reports from before the repair must not count against the repaired replica.
        replicas
            .acks
            .with_results(|results| results.forget(handle.id));
        handle.update(|status| {
            // An earlier leader may have found wrong rows, and `must_copy` is not in the log.
            if status.last_synced_incarnation.is_none() && status.row_check != RowCheck::Deferred {
                status.row_check = RowCheck::Due;
            }
        });
        self.note_replayed(position.applied);
        let incarnation = Some(position.incarnation);
        Ok(replicas
            .in_sync_set()
            .log_state(
                handle.id,
                ReplicaState::CatchingUp,
                incarnation,
                false,
                replicas.in_sync_set().reason_of(handle.id),
            )
            .await)
    }

    /// Copies the replica if it must not replay the log, and returns its position.
    async fn position_after_any_copy(self) -> Result<ReplicaPosition, Fault> {
        Ok(match self.sender.known_position().await {
            Ok(position) if self.may_replay(&position) => {
                let is_rebuilt = position.checksum == 0 && self.handle.endpoint.agent().is_none();
                self.handle.update(|status| status.is_rebuilt = is_rebuilt);
                position
            }
            // An unreachable replica cannot take a copy, and may not need one when it returns.
            Err(fault) if fault.is_absence() => return Err(fault),
            Err(Fault::Tampered(_)) => {
                self.handle
                    .update(|status| (status.must_copy, status.save_differences) = (true, true));
                self.copy().await?
            }
            _ => self.copy().await?,
        })
    }

    /// Whether the replica can be repaired from the log. A replica that should be
    /// copied can be, too, if there is no source because the others are lost.
    fn may_replay(self, position: &ReplicaPosition) -> bool {
        // A source that was adopted without a copy has rows which are in no entry.
        let definition = self.replicas.definition();
        if position.checksum == 0
            && definition.is_some_and(|definition| {
                definition.no_embedded && definition.schema.source.is_some()
            })
        {
            return false;
        }
        let status = self.handle.status();
        let is_alone = self.sender.positions().others_are_lost();
        let must_copy = status.must_copy
            || status.may_overwrite
            || position.is_damaged && self.replicas.readers().has_intact();
        let trusted = !must_copy || !status.ahead && is_alone;
        let lacks_much = || {
            self.sender
                .positions()
                .entries_behind(position.applied, Index(u64::MAX))
                > NEW_ENTRIES_MAX
        };
        let copies = position.checksum == 0
            && lacks_much()
            && !is_alone
            && self.sender.positions().has_other_in_sync();
        trusted && self.sender.positions().can_replay(position) && !copies
    }

    pub(super) async fn copy(self) -> Result<ReplicaPosition, Fault> {
        let Self {
            replicas, handle, ..
        } = self;
        replicas.in_sync_set().log_doubt(handle.id).await;
        let definition = replicas.definition();
        let in_sync = definition.iter().flat_map(|cluster| cluster.in_sync());
        let status = handle.status();
        // After a failed copy, prefer another source, since the fault may lie there.
        let unlike = if status.failed_copies > 0 {
            status.copied_from
        } else {
            None
        };
        let source = in_sync
            .filter(|replica| replica.id != handle.id)
            .filter_map(|replica| Some((replica, replicas.handle(replica.id)?)))
            .max_by_key(|(replica, source)| {
                let damaged = source.damaged.load(Ordering::Relaxed) || source.has_damaged_page();
                let differs = Some(source.id) != unlike;
                // The files of embedded replicas are copied as they are, and come
                // from a node.
                let is_embedded = !replica.location.is_remote();
                (!damaged, differs, is_embedded, source.applied())
            });
        let (_, source) = source.ok_or_else(|| Fault::Failed("no replica to copy from".into()))?;
        if replicas.health.is_stalled() {
            return Err(Fault::Unreachable("the only source fails".to_owned()));
        }
        replicas
            .in_sync_set()
            .log_state(
                handle.id,
                ReplicaState::Copying,
                None,
                false,
                replicas.in_sync_set().reason_of(handle.id),
            )
            .await;
        tracing::info!(database = replicas.log.database(), replica = %handle.id, source = %source.id, "a replica is being copied");
        // The log must keep the entries after this index, which the copy will replay.
        let stood = source.applied();
        let is_file = source.endpoint.agent().is_none();
        handle.update(|status| {
            status.copying_after = Some(stood);
            status.copied_from = Some(source.id);
        });
        let copied = Box::pin(async {
            match self.copy_directly(&source, stood).await? {
                Some(position) => Ok((position, RowCheck::Due)),
                None => self.copy_by_file(&source, stood).await,
            }
        });
        let (position, row_check) = self.unless_stalled(copied).await?;
        self.sender.note_position(position.clone());
        handle.update(|status| {
            status.is_rebuilt = handle.endpoint.agent().is_none() && is_file;
            status.row_check = row_check;
            status.must_copy = false;
            status.may_overwrite = false;
            status.save_differences = false;
            status.copying_after = None;
        });
        let replica = replicas.replica(handle.id);
        if replica.is_some_and(|replica| replica.location.is_remote()) {
            Box::pin(replicas.log_all_sequences()).await;
        }
        Ok(position)
    }

    async fn copy_by_file(
        self,
        source: &ReplicaHandle,
        stood: Index,
    ) -> Result<(ReplicaPosition, RowCheck), Fault> {
        let told = self.begin_phase(RepairPhase::Copying, 0);
        let chunks = source.endpoint.copy_out(told.clone()).await?;
        self.check_origin(source, stood, chunks.index).await?;
        if let Some(written) = self.excused_keys(chunks.index, &chunks.schema).await {
            let endpoint = &self.handle.endpoint;
            self.report_saved(endpoint.save_differences(&chunks, written).await);
        }
        self.send_permission(chunks.index, &chunks.schema).await?;
        let (_, rows) = told.get();
        self.handle.update(|status| status.copied_rows = rows);
        let loaded = self.begin_phase(RepairPhase::Loading, rows);
        let row_check = self.row_check_for(source, &chunks);
        let position = self.handle.endpoint.copy_in(chunks, loaded.clone()).await?;
        loaded.set(rows, rows);
        Ok((position, row_check))
    }

    /// Decides whether the rows of a copy must be compared before the replica serves them.
    fn row_check_for(self, source: &ReplicaHandle, copy: &CopySource) -> RowCheck {
        let disk = self.replicas.runtime.disk();
        let compared = source.status().compared_incarnation;
        let may_wait = self.handle.endpoint.agent().is_none()
            && compared.is_some()
            && compared == source.incarnation()
            && !source.damaged.load(Ordering::Relaxed)
            && disk
                .length(copy.file.path())
                .is_ok_and(|length| length >= DEFERRED_BYTES_MIN)
            && copy.has_checksums(&self.replicas.runtime);
        if may_wait {
            RowCheck::Deferred
        } else {
            RowCheck::Due
        }
    }

    /// Fills or repairs a replica without using the disk, if both databases have their agents in this process.
    /// Returns `None` if the copy needs a file.
    async fn copy_directly(
        self,
        source: &ReplicaHandle,
        stood: Index,
    ) -> Result<Option<ReplicaPosition>, Fault> {
        let Self {
            replicas, handle, ..
        } = self;
        let runtime = &replicas.runtime;
        // A SQLite mirror is replaced by a file.
        let is_plain = handle.status().failed_copies < DIRECT_COPIES_MAX
            && (replicas.is_source(handle.id) || handle.endpoint.engine() != EngineKind::Sqlite);
        let (true, Some(from), Some(agent), Some(definition)) = (
            is_plain,
            source.endpoint.agent(),
            handle.endpoint.agent(),
            replicas.definition(),
        ) else {
            return Ok(None);
        };
        let Some((from, to)) = from.in_process().await.zip(agent.in_process().await) else {
            return Ok(None);
        };
        let progress = self.begin_phase(RepairPhase::Loading, 0);
        let opened = from.stream_out(definition.schema.clone(), progress.clone());
        let Some(CopyStream { mut rows, feed }) = opened.await? else {
            return Ok(None);
        };
        let index = rows.log_position().applied;
        self.check_origin(source, stood, index).await?;
        let stop = replicas.stopped().child_token();
        let _end = stop.clone().drop_guard();
        let _feeding = runtime.spawn_long("read a copy", async move {
            stop.run_until_cancelled(feed).await
        });
        let term = Some(replicas.log.own_term());
        let ended = |error: &dyn std::error::Error| Fault::Failed(error.to_string());
        let (_, total) = progress.get();

        if let Some(written) = self.excused_keys(index, &definition.schema).await {
            let compared = self.begin_phase(RepairPhase::Comparing, total);
            let to = to.clone();
            let saving = runtime.spawn_long("compare with a copy", async move {
                let saved = to.stream_differences(&mut *rows, written, term, compared);
                (saved.await, rows)
            });
            let saved;
            (saved, rows) = saving.await.map_err(|error| ended(&error))?;
            self.report_saved(saved);
            agent.reload_saved_rows().await?;
        }
        self.send_permission(index, &definition.schema).await?;

        handle.update(|status| status.copied_rows = total);
        let loaded = self.begin_phase(RepairPhase::Loading, total);
        let loading = runtime.spawn_long("load a copy", async move {
            to.stream_in(rows, term, loaded).await
        });
        loading.await.map_err(|error| ended(&error))?.map(Some)
    }

    /// Fails if a copy at `index` must not be used, above all if another program has changed its source.
    async fn check_origin(
        self,
        source: &ReplicaHandle,
        stood: Index,
        index: Index,
    ) -> Result<(), Fault> {
        let checked = source.endpoint.check().await;
        if let Err(Fault::Tampered(_)) = checked {
            source.update(|status| (status.must_copy, status.save_differences) = (true, true));
        }
        let there = if index >= stood {
            Ok(())
        } else {
            Err(Fault::Tampered("the source went back".to_owned()))
        };
        checked.and(there).and(self.still_leads().await)
    }

    /// Fails unless a majority confirms this leader. A deposed leader would mistake its
    /// successor's writes for damage, on a replica that the successor has not called since its
    /// restart.
    async fn still_leads(self) -> Result<(), Fault> {
        let confirmed = self.replicas.confirm_lead().await;
        confirmed.map_err(|error| Fault::Unreachable(error.to_string()))
    }

    /// Delivers the missing entries. Marks the replica as in sync once only a
    /// few are missing and its running checksum agrees.
    async fn catch_up(self, replica: &Replica) -> Result<bool, Fault> {
        let replicas = self.replicas;
        let position = self.sender.known_position().await?;
        if replica.incarnation != Some(position.incarnation) {
            return Err(Fault::Incarnation(position.incarnation));
        }
        let began = replicas.runtime.now();
        let more = self.sender.deliver(&position, replica).await;
        let is_quick = replicas.runtime.now().since(began) < NEAR_TIME.get();
        let Some(now) = self.handle.status().position else {
            return Ok(true);
        };
        self.note_replayed(now.applied);
        let target = *replicas.log.applied().borrow();
        let behind = self.sender.positions().entries_behind(now.applied, target);
        // One that waits for the others has not shown that it can apply anything.
        let has_moved = now.applied > position.applied;
        if more || behind > NEAR_ENTRIES && !is_quick || behind > 0 && !has_moved {
            return Ok(more || has_moved);
        }
        let succeeds = behind == 0 && self.sender.positions().may_replace_others(replica);
        match self
            .sender
            .positions()
            .checksum_agrees(&now)
            .or(succeeds.then_some(true))
        {
            Some(false) => Err(Fault::Tampered(
                "its running checksum differs from the others'".to_owned(),
            )),
            // No other replica was seen at the same index. That may change with
            // the next entry or delivery.
            None => Ok(false),
            // Every write would wait for this replica again.
            Some(true) if !succeeds && self.sender.lag().lags() => Ok(false),
            Some(true) if !succeeds && !self.rows_agree()? => Ok(false),
            Some(true) => Ok(self.put_back(&now).await),
        }
    }

    /// Logs that a replica which has caught up is in sync. Returns `false` if it is not.
    async fn put_back(self, position: &ReplicaPosition) -> bool {
        let Self {
            replicas, handle, ..
        } = self;
        let _deciding = replicas.deciding.lock().await;
        // Since the last delivery, a skip may have been logged, a source's direct changes accepted,
        // or a copy requested. The lock makes them wait until the replica is in sync.
        let back = !self.sender.positions().may_contain_skipped(position)
            && !handle.status().may_overwrite
            && (handle.status().row_check != RowCheck::Due || self.needs_no_comparison())
            && self.sender.log_in_sync(position).await;
        if back {
            // A failure is logged as a warning, so its end must be seen at that level, too.
            if replicas.metrics.taken_out.contains_key(&handle.id.0) {
                tracing::warn!(database = replicas.log.database(), replica = %handle.id, "a replica is in sync again");
            } else {
                tracing::info!(database = replicas.log.database(), replica = %handle.id, "a replica is in sync");
            }
            if handle.status().row_check == RowCheck::Deferred {
                replicas.verifier().start_urgent_round();
            }
            handle.update(|status| {
                status.progress = None;
                status.row_check = RowCheck::Unneeded;
                status.failed_copies = 0;
            });
        }
        back
    }

    /// Whether the replica may serve although a comparison is due, since no other replica can take part.
    fn needs_no_comparison(self) -> bool {
        let positions = self.sender.positions();
        let replica = self.replicas.replica(self.handle.id);
        positions.others_are_lost()
            || replica.is_some_and(|replica| positions.may_replace_others(&replica))
    }

    /// Whether the rows of a replica that has caught up are right, if they have to
    /// be compared. The comparison runs in a task, while deliveries continue.
    fn rows_agree(self) -> Result<bool, Fault> {
        let Self {
            replicas, handle, ..
        } = self;
        if self.sender.positions().others_are_lost() {
            return Ok(true);
        }
        let check = handle.update(|status| {
            let check = status.row_check.clone();
            if check == RowCheck::Due {
                status.row_check = RowCheck::UnderWay;
            }
            check
        });
        match check {
            RowCheck::Unneeded | RowCheck::Equal | RowCheck::Deferred => Ok(true),
            RowCheck::UnderWay => Ok(false),
            RowCheck::Due => {
                let sender = Sender {
                    replicas: replicas.clone(),
                    handle: handle.clone(),
                };
                let stop = replicas.stopped().clone();
                replicas.tasks.spawn("compare a copy", async move {
                    tokio::select! {
                        biased;
                        () = stop.cancelled() => {}
                        () = sender.repair().check_rows() => {}
                    }
                });
                Ok(false)
            }
            RowCheck::Different(reason) => {
                handle.update(|status| status.failed_copies += 1);
                Err(Fault::Tampered(reason))
            }
        }
    }

    /// Compares the rows of a replica that has caught up until there is a result.
    async fn check_rows(self) {
        let Self {
            replicas, handle, ..
        } = self;
        let incarnation = handle.incarnation();
        let mut deadline = replicas.runtime.now() + ROW_CHECK_MAX;
        let mut furthest = 0;
        let is_same = || {
            let replica = replicas.replica(handle.id);
            let catches_up = |replica: Replica| replica.state == ReplicaState::CatchingUp;
            replica.is_some_and(catches_up) && handle.incarnation() == incarnation
        };
        while is_same() {
            let progress = self.begin_phase(RepairPhase::Comparing, handle.status().copied_rows);
            let check = replicas
                .verifier()
                .check_copy(handle, progress.clone())
                .await;
            let (compared, _) = progress.get();
            // New rows alone must not count as progress.
            if compared > furthest + furthest / 8 {
                furthest = compared;
                deadline = replicas.runtime.now() + ROW_CHECK_MAX;
            }
            let late = replicas.runtime.now() >= deadline;
            let unknown = || "its rows cannot be compared with the others'".to_owned();
            let check = check.or(late.then(|| RowCheck::Different(unknown())));
            if let Some(check) = check
                && is_same()
            {
                return handle.update(|status| status.row_check = check);
            }
            replicas.runtime.sleep(REPAIR_RETRY).await;
        }
        // The repair broke off. If it continues, it needs another comparison.
        handle.update(|status| {
            if status.row_check == RowCheck::UnderWay {
                status.row_check = RowCheck::Due;
            }
        });
    }

    /// Tells a source what the copy at `index` may overwrite. Each copy needs this, because the agent
    /// may still have the permission of a repair that never reached it.
    async fn send_permission(self, index: Index, schema: &Schema) -> Result<(), Fault> {
        let agent = self.handle.endpoint.agent();
        let (Some(agent), true) = (agent, self.replicas.is_source(self.handle.id)) else {
            return Ok(());
        };
        let status = self.handle.status();
        let request = if status.may_overwrite {
            SourceRequest::AllowRepair
        } else if status.lacks_unlogged() {
            SourceRequest::AllowRefill(self.refilled_tables(index, schema).await?)
        } else {
            SourceRequest::ForbidRepair
        };
        let sent = agent.ask_source(request).await.map(drop);
        sent.map_err(|error| Fault::Failed(error.reason().to_owned()))
    }

    /// Ends the owner's permission for a copy, which has one attempt, if the failed step began with
    /// that permission. Returns whether the failure leaves a source to its owner.
    fn end_failed_repair(self, fault: &Fault, was_allowed: bool) -> bool {
        if was_allowed {
            self.handle.update(|status| status.may_overwrite = false);
        }
        self.replicas.is_source(self.handle.id)
            && (was_allowed || matches!(fault, Fault::Tampered(_)))
    }

    /// Returns the position from which a protected source replays the log. Fails with
    /// [`Fault::Tampered`] if only a copy could repair it.
    async fn position_to_replay(self) -> Result<ReplicaPosition, Fault> {
        let position = self.sender.known_position().await?;
        if self.handle.status().ahead || !self.sender.positions().can_replay(&position) {
            return Err(Fault::Tampered(
                "it cannot be repaired from the log".to_owned(),
            ));
        }
        if position.lacks_unlogged {
            return Box::pin(self.refill(position)).await;
        }
        self.handle.update(|status| {
            if std::mem::take(&mut status.must_copy) {
                status.row_check = RowCheck::Due;
            }
        });
        Ok(position)
    }

    /// Whether the replica is a source whose managed tables can be copied without its owner. Its agent
    /// only commits such a copy if the adopted tables have the same rows as the copy.
    fn copies_managed(self) -> bool {
        let definition = self.replicas.definition();
        self.replicas.is_protected(self.handle)
            && definition.is_some_and(|definition| definition.schema.is_shared())
    }

    async fn copy_managed(self) -> Result<ReplicaPosition, Fault> {
        match self.handle.endpoint.position().await {
            Err(fault) if fault.is_absence() => Err(fault),
            // The database is no source any more, and would take the copy as a mirror.
            Ok(position) if position.applied == Index(0) => {
                self.handle
                    .update(|status| status.failed_copies = MANAGED_COPIES_MAX);
                self.position_to_replay().await
            }
            _ => self.copy().await,
        }
    }

    /// Leaves a protected source alone until its owner decides which side is right, unless a copy of
    /// its managed tables has yet to be tried.
    pub(super) async fn await_owner(self, reason: &str) {
        let handle = self.handle;
        let _deciding = self.replicas.deciding.lock().await;
        let status = handle.status();
        // The owner has decided while the failed step ran.
        if status.may_overwrite {
            return;
        }
        if self.copies_managed()
            && status.copying_after.is_none()
            && status.failed_copies < MANAGED_COPIES_MAX
        {
            handle.update(|status| status.failed_copies += 1);
            let reason = Some(reason.to_owned());
            self.replicas
                .in_sync_set()
                .log_state(handle.id, ReplicaState::OutOfSync, None, false, reason)
                .await;
            return;
        }
        tracing::error!(database = self.replicas.log.database(), replica = %handle.id, "the source is out of sync: {reason}. {ADVICE}");
        handle.update(|status| {
            status.failed_copies = 0;
            (status.position, status.progress, status.copying_after) = (None, None, None)
        });
        let reason = Some(format!("{reason}. {ADVICE}"));
        self.replicas
            .in_sync_set()
            .log_state(handle.id, ReplicaState::Quarantined, None, false, reason)
            .await;
    }
}
