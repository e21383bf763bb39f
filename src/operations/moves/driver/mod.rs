//! The task of a term that works with the source: it takes orders, and between them does the next step
//! of the phase that the log has.

mod sources;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use pyql_base::error::{Error, SqlState};
use pyql_base::runtime::Instant;
use pyql_catalog::consent::Consent;
use pyql_catalog::source::{CutoverOptions, Phase, Source};
use pyql_catalog::{ReplicaState, SequenceValue};
use pyql_engine::source::message::{Counter, SourceError};
use pyql_manager::source::{Order, Reply};
use pyql_manager::{GroupHandle, GroupServices};
use pyql_replication::{originals, source_definitions};
use pyql_types::id::SchemaVersion;
use tokio::sync::mpsc;

use crate::define::row_tables;
use crate::failure::{Failure, Result};
use crate::import::is_fenced;
use crate::migration::Migration;
use crate::native::has_only_postgres;
use crate::work::{ImportTransaction, MoveContext, Statements};

/// The pause after a failure. It doubles with each failure, up to the second value; and for one
/// that will recur or that repeats an import, up to the third.
const RETRY_PAUSE: Duration = Duration::from_millis(50);
const RETRY_PAUSE_MAX: Duration = Duration::from_secs(2);
const STOPPED_PAUSE_MAX: Duration = Duration::from_secs(60);

/// The number of successive failures after which an automatic cutover is given up, unless the source
/// is only unreachable.
const AUTOMATIC_FAILURES_MAX: u32 = 8;

/// The number of further failures after which it is given up all the same, if the source answers a
/// trivial request after each. An error such as a missing privilege does not tell that it will recur.
const ANSWERED_FAILURES_MAX: u32 = 3;

/// The number of times that an order is begun again because definitions have changed.
const REPEATS_MAX: u32 = 8;

/// The interval at which a source that is a replica gets the positions of sequences.
const COUNTERS_PAUSE: Duration = Duration::from_secs(2);

/// The interval at which unchanged replicas that did not qualify for native mode are examined again.
const EXAMINE_EVERY: Duration = Duration::from_secs(60);

/// The interval at which the lag is shown anew, also while a step is stuck.
const LAG_PAUSE: Duration = Duration::from_millis(250);

/// Starts the driver of a data cluster's term, unless it has one.
pub(crate) fn start(services: &GroupServices) {
    let (Ok(manager), Ok(site)) = (services.manager(), MoveContext::of(services)) else {
        return;
    };
    if let Some(orders) = manager.source.take_orders() {
        let driver = Driver {
            migration: Migration::new(site, manager.clone()),
            group: services.group.clone(),
            failures: 0,
            answered_failures: 0,
            awaiting: Vec::new(),
            verifying: Arc::default(),
            told_counters: BTreeMap::new(),
            drift: BTreeMap::new(),
            acceptance: None,
            was_stalled: false,
            examined: None,
            logins_asked: None,
            logins_failure: None,
            originals_saved: None,
        };
        services
            .group
            .spawn("migrate", Box::pin(driver.run(orders)));
    }
}

struct Driver {
    migration: Migration,
    group: Arc<GroupHandle>,
    /// The number of successive steps that have failed.
    failures: u32,
    /// See [`ANSWERED_FAILURES_MAX`].
    answered_failures: u32,
    /// The callers that wait for an import or an automatic cutover.
    awaiting: Vec<Reply>,
    /// Shared with a verification that runs.
    verifying: Arc<()>,
    told_counters: BTreeMap<uuid::Uuid, Vec<(Counter, SequenceValue)>>,
    drift: BTreeMap<uuid::Uuid, sources::Drift>,
    /// How the last attempt to accept direct changes of the source has ended; `None` before the first.
    acceptance: Option<Result<()>>,
    /// Whether the only replica has failed at the last look.
    was_stalled: bool,
    /// When the replicas were last examined for native mode, and how many there were.
    examined: Option<(Instant, usize)>,
    /// When the source was last asked for its logins.
    logins_asked: Option<Instant>,
    /// Why the last attempt to follow them has failed.
    logins_failure: Option<Failure>,
    /// The schema for which the source was last asked for the definitions of its tables.
    originals_saved: Option<SchemaVersion>,
}

impl Driver {
    async fn run(mut self, mut orders: mpsc::Receiver<(Order, Reply)>) {
        let manager = self.migration.manager.clone();
        let runtime = self.migration.site.cluster.runtime.clone();
        loop {
            let interrupted = manager.source.interruption.notified();
            let mut showing = std::pin::pin!(self.show_lag());
            let pause = if !orders.is_empty() {
                None
            } else {
                tokio::select! {
                    biased;
                    () = interrupted => None,
                    () = &mut showing => None,
                    pause = Box::pin(self.step_or_recover()) => pause,
                }
            };
            let received = match pause {
                Some(Duration::ZERO) => orders.try_recv().ok(),
                Some(pause) => tokio::select! {
                    biased;
                    () = &mut showing => None,
                    received = runtime.timeout(pause, orders.recv()) => received.ok().flatten(),
                },
                None => orders.recv().await,
            };
            if let Some((order, reply)) = received.filter(|(_, reply)| !reply.is_closed()) {
                tokio::select! {
                    biased;
                    () = &mut showing => {}
                    () = Box::pin(self.take(order, reply)) => {}
                }
            }
        }
    }

    /// Keeps the lag in the status up to date, for as long as it is polled.
    fn show_lag(&self) -> impl Future<Output = ()> + use<> {
        let Migration {
            site, manager, lag, ..
        } = &self.migration;
        let site = site.clone();
        let manager = manager.clone();
        let lag = lag.clone();
        async move {
            let runtime = &site.cluster.runtime;
            loop {
                let is_followed = site
                    .source()
                    .is_ok_and(|source| source.phase == Phase::Following);
                let seconds = lag.lock().seconds(runtime.now());
                manager.source.status.lock().lag_seconds = if is_followed { seconds } else { None };
                runtime.sleep(LAG_PAUSE).await;
            }
        }
    }

    /// Returns the pause before the next step; `None` if there is none before an order.
    async fn step_or_recover(&mut self) -> Option<Duration> {
        let adjusted = self.keep_native_mode().await;
        if let Err(failure) = &adjusted {
            tracing::debug!(reason = failure.reason(), "native mode was not changed");
        }
        let Ok(source) = self.migration.site.source() else {
            return adjusted.is_err().then_some(RETRY_PAUSE_MAX);
        };
        let stepped = self.step(&source).await;
        self.migration.lag.lock().is_failing = stepped.is_err();
        match stepped {
            Ok(pause) => {
                if std::mem::take(&mut self.failures) > 0 {
                    self.show_error(None);
                }
                pause
            }
            Err(failure) => Some(self.recover(&source, failure).await),
        }
    }

    async fn step(&mut self, source: &Source) -> Result<Option<Duration>> {
        if !source.share.is_whole() {
            if source.phase == Phase::CuttingBack && self.migration.replica_state(source)?.is_some()
            {
                // A release has failed before it was decided.
                self.migration.end_cutback(None).await?;
            }
            return Box::pin(self.step_shared()).await.map(Some);
        }
        let migration = &mut self.migration;
        let state = migration.replica_state(source)?;
        match (source.phase, state, source.automatic) {
            (Phase::HandedOver, None, _) => return Ok(None),
            (Phase::HandedOver, ..) => migration.end_release().await?,
            (_, None, _) => migration.forget_source().await?,
            (Phase::Serving, ..) => {
                self.answer_awaiting(&Ok(()));
                Box::pin(self.accept_direct_changes()).await?;
                self.serve(source).await?;
                return Ok(Some(COUNTERS_PAUSE));
            }
            (Phase::CuttingBack, ..) => migration.end_cutback(None).await?,
            (Phase::CuttingOver, ..) => migration.end_cutover().await?,
            (_, Some(state), _) if state != ReplicaState::Followed => {
                migration.end_cutover().await?
            }
            (Phase::Standby, ..) => return migration.settle().await.map(|()| None),
            (Phase::Importing, _, Some(options)) if is_fenced(source) => {
                migration.cut_over_fenced(options).await?
            }
            (Phase::Importing, ..) => migration.import().await?,
            (Phase::Following, _, automatic) => {
                migration.settle().await?;
                match automatic {
                    Some(options) => drop(migration.cut_over(options, None).await?),
                    None if migration.known.is_none() => migration.import().await?,
                    None if !self.awaiting.is_empty() => self.answer_awaiting(&Ok(())),
                    None => migration.follow().await?,
                }
            }
        }
        Ok(Some(Duration::ZERO))
    }

    /// Makes native mode follow the kinds of the replicas.
    async fn keep_native_mode(&mut self) -> Result<()> {
        let definition = self.migration.site.cluster.definition()?;
        let now = self.migration.now();
        let replicas = definition.replicas.len();
        let mode = &definition.schema.native;
        let is_due = if has_only_postgres(&definition) {
            let is_outdated =
                |(at, count): (Instant, usize)| count != replicas || now.since(at) >= EXAMINE_EVERY;
            let serves = definition
                .schema
                .source
                .as_ref()
                .is_some_and(|source| source.phase == Phase::Serving);
            serves && mode.is_undecided() && self.examined.is_none_or(is_outdated)
        } else {
            mode.is_on()
        };
        if is_due {
            let mut statements = Statements::begin(&self.migration.site)?;
            Box::pin(self.migration.adjust_native_mode(&mut statements)).await?;
            statements.commit().await?;
            self.examined = Some((now, replicas));
        }
        Ok(())
    }

    async fn serve(&mut self, source: &Source) -> Result<()> {
        self.migration.settle().await?;
        self.follow_logins().await;
        self.save_originals().await?;
        source_definitions::save(&self.migration.site.cluster).await;
        let changed = self.tend(source).await?;
        let refusal = self.acceptance.clone().and_then(Result::err);
        self.show_error(refusal.or(changed).or(self.logins_failure.clone()).as_ref());
        Ok(())
    }

    /// Logs the source's own definitions that a backup or a schema change has failed to log.
    async fn save_originals(&mut self) -> Result<()> {
        let site = &self.migration.site;
        let schema = site.schema()?;
        let is_backed_up =
            self.group.parts.log_retention.is_archived || !schema.originals.is_empty();
        if is_backed_up
            && self.originals_saved != Some(schema.version)
            && originals::save(&site.cluster, originals::BRIEF_WAIT).await
        {
            self.originals_saved = Some(schema.version);
        }
        Ok(())
    }

    /// Looks for direct changes if the only replica fails, or if an earlier attempt was interrupted.
    async fn accept_direct_changes(&mut self) -> Result<()> {
        let cluster = &self.migration.site.cluster;
        let is_stalled = cluster.replicas.health.is_stalled();
        let is_open = match &self.acceptance {
            None => true,
            Some(ended) => ended
                .as_ref()
                .is_err_and(|error| !error.is_lasting() || self.was_stalled),
        };
        self.was_stalled = is_stalled;
        let Some(source) = self.migration.sole_source()? else {
            self.acceptance.take_if(|_| is_open);
            return Ok(());
        };
        let sole = self.migration.of(source);
        sole.rule_out_restore().await?;
        if is_stalled || is_open {
            self.acceptance = Some(match self.accept_in(source, None).await {
                // The agent may still be starting, so no error is shown. The next step asks again.
                Err(Failure::Source(SourceError::Failed(_)))
                    if self.acceptance.is_none() && !is_stalled =>
                {
                    return Ok(());
                }
                ended => ended,
            });
        }
        Ok(())
    }

    async fn accept_in(&mut self, source: uuid::Uuid, named: Option<&[String]>) -> Result<()> {
        let schema = self.migration.site.schema()?;
        if schema.is_shared() && schema.arriving_source().is_none() {
            self.migration.manager.source.report_on(source);
        }
        let mut migration = self.migration.of(source);
        Box::pin(migration.accept_direct_changes(named)).await
    }

    /// Carries out `pyql.reimport` while the data cluster serves.
    async fn reimport_in_place(&mut self, tables: &[String]) -> Result<Vec<String>> {
        let Some(source) = self.migration.sole_source()? else {
            self.migration
                .site
                .expect_whole("a new import beside other replicas")
                .await?;
            return Err(Failure::refused(
                "the source is not followed now, and other replicas are in sync. To take its tables, CALL pyql.cutback(discard => true)",
            ));
        };
        self.acceptance = None;
        self.accept_in(source, Some(tables)).await?;
        self.show_error(None);
        Ok(Vec::new())
    }

    /// Prepares the next attempt after a failed step, and returns the pause before it.
    async fn recover(&mut self, source: &Source, failure: Failure) -> Duration {
        let failure = self.migration.drop_violated(failure).await;
        self.failures += 1;
        self.migration.follower = None;
        self.migration.show_activity(None);
        let may_give_up = source.automatic.is_some() && self.failures >= AUTOMATIC_FAILURES_MAX;
        let is_unclear = matches!(failure, Failure::Source(SourceError::Failed(_)));
        if may_give_up && is_unclear && self.source_answers().await {
            self.answered_failures += 1;
        } else {
            self.answered_failures = 0;
        }
        let failure = if self.answered_failures >= ANSWERED_FAILURES_MAX {
            Failure::refused(failure.reason())
        } else {
            failure
        };
        let is_unreachable = matches!(failure, Failure::Source(SourceError::Failed(_)))
            || matches!(failure, Failure::Cluster(_));
        let gives_up = source.automatic.is_some()
            && (source.phase == Phase::Following || is_fenced(source) || !self.awaiting.is_empty())
            && (failure.is_lasting() || self.failures >= AUTOMATIC_FAILURES_MAX && !is_unreachable);
        if !gives_up {
            self.show_error(Some(&failure));
            if failure.is_lasting() {
                self.answer_awaiting(&Err(failure.clone()));
            }
        }
        let prepared = if gives_up {
            self.give_up_cutover(&failure).await
        } else {
            self.take_note(&failure).await
        };
        if let Err(failure) = prepared {
            tracing::debug!(
                reason = failure.reason(),
                "the next step with the source is not prepared"
            );
        }
        let limit = if failure.is_lasting()
            || matches!(failure, Failure::Source(SourceError::Outdated(..)))
        {
            STOPPED_PAUSE_MAX
        } else {
            RETRY_PAUSE_MAX
        };
        (RETRY_PAUSE * (1 << self.failures.min(12))).min(limit)
    }

    async fn source_answers(&mut self) -> bool {
        match self.migration.agent() {
            Ok(agent) => agent.counters(Vec::new()).await.is_ok(),
            Err(_) => false,
        }
    }

    /// Makes the next steps fix what a failure says about the source.
    async fn take_note(&mut self, failure: &Failure) -> Result<()> {
        let migration = &mut self.migration;
        match failure {
            Failure::Source(SourceError::Outdated(tables, _)) => {
                migration.doubts.tables.extend(tables);
                migration.known = None;
                Ok(())
            }
            Failure::Source(SourceError::Lost(reason)) => {
                tracing::error!(
                    database = migration.site.cluster.log.database(),
                    "{reason}: all tables of the source are imported again"
                );
                self.begin_again().await
            }
            _ => Ok(()),
        }
    }

    /// Hides all tables, and has them imported again.
    async fn begin_again(&mut self) -> Result<()> {
        let mut work = ImportTransaction::begin(&self.migration.site).await?;
        if matches!(work.source.phase, Phase::Importing | Phase::Following) {
            work.progress.position = None;
            let source = work.source_mut();
            (source.phase, source.number) = (Phase::Importing, source.number + 1);
            (self.migration.known, self.migration.follower) = (None, None);
        }
        work.commit().await
    }

    /// Leaves the writes to the source after an automatic cutover has failed.
    async fn give_up_cutover(&mut self, failure: &Failure) -> Result<()> {
        let mut work = ImportTransaction::begin(&self.migration.site).await?;
        if self.migration.replica_state(&work.source)? != Some(ReplicaState::Followed)
            || work.source.phase == Phase::CuttingOver
        {
            return Ok(());
        }
        if work.source.phase == Phase::Importing {
            work.progress.position = None;
            let source = work.source_mut();
            (source.phase, source.number) = (Phase::Standby, source.number + 1);
        }
        work.source_mut().automatic = None;
        // It is shown until the next order, and before a join sees that there will be no cutover.
        self.show_error(Some(failure));
        self.migration.manager.source.status.lock().is_stopped = true;
        self.failures = 0;
        work.commit().await?;
        self.answer_awaiting(&Err(failure.clone()));
        self.migration.settle().await
    }

    fn answer_awaiting(&mut self, result: &Result<()>) {
        for reply in self.awaiting.drain(..) {
            let _ = reply.send(
                result
                    .clone()
                    .map(|()| Vec::new())
                    .map_err(Failure::into_error),
            );
        }
    }

    fn show_error(&self, failure: Option<&Failure>) {
        let reason = failure.map(Failure::reason);
        let mut status = self.migration.manager.source.status.lock();
        if reason != status.error
            && let Some(reason) = &reason
        {
            tracing::warn!(
                database = self.migration.site.cluster.log.database(),
                reason,
                "a step with the source has failed"
            );
        }
        (status.error, status.is_stopped) = (reason, failure.is_some_and(Failure::is_lasting));
    }

    fn is_serving(&self) -> bool {
        let source = self.migration.site.source();
        source.is_ok_and(|source| source.phase == Phase::Serving)
    }

    async fn take(&mut self, order: Order, reply: Reply) {
        self.awaiting.retain(|sender| !sender.is_closed());
        let done = match order {
            Order::Attach(attachment) => match self.migration.attach(*attachment).await {
                Ok(true) => return self.awaiting.push(reply),
                attached => attached.map(|_| Vec::new()),
            },
            Order::Detach(database) => self.remove_source(database).await,
            Order::Reopen => Box::pin(self.migration.reopen()).await,
            Order::Release { database, consent } => {
                Box::pin(self.migration.release_to(database, &consent)).await
            }
            Order::ReleaseAll(options) => Box::pin(self.migration.release_all(&options)).await,
            Order::Cutback { discards } => {
                self.show_error(None);
                self.migration.cut_back(discards).await
            }
            Order::SetNativeMode(is_on) => self.migration.set_native_mode(is_on).await,
            Order::MapRole(role, name) => self.migration.map_role(role, name).await,
            Order::Repair => {
                self.told_counters.clear();
                self.repair_sources().await
            }
            Order::Record(database, verification) => {
                let site = self.migration.of(database).site;
                site.update(|source| source.verification = Some(verification))
                    .await
                    .and(Ok(Vec::new()))
            }
            Order::Reimport(tables) if self.is_serving() => self.reimport_in_place(&tables).await,
            Order::Reimport(tables) => match self.reimport(&tables).await {
                Ok(()) => return self.awaiting.push(reply),
                Err(failure) => Err(failure),
            },
            Order::Cutover(consent) => {
                let options = CutoverOptions::new(&consent);
                match self.migration.site.source().map(|source| source.phase) {
                    Ok(Phase::Standby) => match self.leave_standby(options, &consent).await {
                        Ok(()) => return self.awaiting.push(reply),
                        Err(failure) => Err(failure),
                    },
                    _ => {
                        self.while_following(|migration| {
                            Box::pin(migration.cut_over(options, Some(consent.clone())))
                        })
                        .await
                    }
                }
            }
            Order::CatchUp if self.is_serving() => Ok(Vec::new()),
            Order::CatchUp => {
                self.while_following(|migration| Box::pin(migration.catch_up_fully()))
                    .await
            }
            Order::Verify => return self.verify(reply).await,
        };
        self.migration.show_activity(None);
        let _ = reply.send(done.map_err(Failure::into_error));
    }

    /// Carries out an order that needs the present definitions of a source that is followed.
    async fn while_following<T>(
        &mut self,
        order: impl Fn(&mut Migration) -> BoxFuture<'_, Result<T>>,
    ) -> Result<T> {
        let mut repeats = 0;
        loop {
            let phase = self.migration.site.source()?.phase;
            if phase != Phase::Following {
                return Err(Failure::refused(format!(
                    "the source is not followed now: the pyql database is {}",
                    phase.name()
                )));
            }
            self.show_error(None);
            let done = async {
                self.migration.settle().await?;
                if self.migration.known.is_none() {
                    self.migration.import().await?;
                }
                order(&mut self.migration).await
            };
            let failure = match done.await {
                Ok(done) => return Ok(done),
                Err(failure) => self.migration.drop_violated(failure).await,
            };
            self.migration.follower = None;
            self.take_note(&failure).await?;
            repeats += 1;
            if repeats > REPEATS_MAX
                || !matches!(failure, Failure::Source(SourceError::Outdated(..)))
            {
                return Err(failure);
            }
        }
    }

    /// Starts the import and the automatic cutover of a source whose changes were not followed.
    async fn leave_standby(&mut self, options: CutoverOptions, consent: &Consent) -> Result<()> {
        let migration = &self.migration;
        let site = &migration.site;
        let scope = site.scope(&site.source()?.chosen, site.schema()?)?;
        let definitions = migration.agent()?.examine(scope).await?;
        crate::cutover::check_consent(&definitions.forecast(), consent)?;
        self.show_error(None);
        let has_stream = definitions.report.stream_obstacles.is_empty();
        let begin = |source: &mut Source| {
            (
                source.phase,
                source.number,
                source.automatic,
                source.has_stream,
            ) = (
                Phase::Importing,
                source.number + 1,
                Some(options),
                has_stream,
            )
        };
        migration.site.update(begin).await
    }

    async fn reimport(&mut self, names: &[String]) -> Result<()> {
        let phase = self.migration.site.source()?.phase;
        let schema = self.migration.site.schema()?;
        if !matches!(phase, Phase::Importing | Phase::Following) {
            return Err(Failure::refused(format!(
                "the source is not followed now: the pyql database is {}",
                phase.name()
            )));
        }
        if names.is_empty() {
            return self.begin_again().await;
        }
        let tables = row_tables(&schema);
        for name in names {
            let table = tables.iter().find(|id| {
                schema
                    .table(**id)
                    .is_some_and(|table| table.flat_name() == **name)
            });
            let unknown = || {
                Error::new(
                    SqlState::UNDEFINED_TABLE,
                    format!("table \"{name}\" was not imported"),
                )
            };
            self.migration
                .doubts
                .tables
                .insert(*table.ok_or_else(unknown)?);
        }
        self.migration.known = None;
        Ok(())
    }
}
