//! The steps of a release on the leader of a data cluster.

use std::time::Duration;

use futures::future::BoxFuture;
use pyql_base::error::{Kind, Result as ErrorResult};
use pyql_catalog::consent::{Consent, MISSING_WRITES};
use pyql_catalog::permit::Permit;
use pyql_catalog::source::Phase;
use pyql_catalog::{ClusterState, ReplicaState, User};
use pyql_engine::release::Losses;
use pyql_engine::source::message::SourceRequest;
use pyql_manager::admin::CatalogAdmin;
use pyql_types::id::{Index, ReplicaId};

use super::departure::{Leaver, Presence};
use super::scope::MUST_DROP;
use super::{Exit, Rehearsed, Scope, Stopped, leave, try_leaving};
use crate::agent::Agent;
use crate::attachment::{Parting, handed_over};
use crate::cutover::refuse_unaccepted;
use crate::failure::{Failure, Result, refuse_any};
use crate::losses::{known_losses, left_out_of_source};
use crate::migration::Migration;

/// The time that a replica gets to come into sync before a release, the time that a mirror gets to apply
/// the writes that it has missed during its rehearsal, and the interval of looks.
const SYNC_MAX: Duration = Duration::from_secs(15);
const CATCH_UP_MAX: Duration = Duration::from_secs(600);
const SYNC_POLL: Duration = Duration::from_millis(20);

/// The nodes no longer know the databases that a forced release has not reached.
const NOTHING_LEFT: &str = "nothing is left to release. A database whose agent was down needs `pyql release --force --db URL`";

const UNFENCE: &str = "stop its agent, and run `pyql release --force --db URL`";

struct ClusterExit<'a> {
    migration: &'a mut Migration,
    scope: Scope,
    consent: &'a Consent,
    leavers: Vec<Leaver>,
    /// The last write before the last rehearsal began.
    rehearsed_at: Index,
    halt: Halt,
    /// What the last rehearsal has to say beside the losses.
    forecast: Vec<String>,
    /// What the release has to say.
    report: Vec<String>,
}

/// How the deliveries were stopped, beside the states of the replicas.
enum Halt {
    None,
    /// The only leaver is a source, which had all acknowledged writes or not.
    Parted {
        parting: Box<Parting>,
        has_all_writes: bool,
    },
    /// The data cluster is closed for writes as for a cutback, which the driver undoes unless the source
    /// is released.
    CuttingBack,
    /// The data cluster has no source, and is closed as if it were handed over.
    HandedOver,
}

impl Migration {
    /// Releases the replicas of a scope, and returns notes for the owner. It can be repeated after any failure.
    pub(crate) fn leave<'a>(
        &'a mut self,
        scope: Scope,
        consent: &'a Consent,
    ) -> BoxFuture<'a, Result<Vec<String>>> {
        Box::pin(async move {
            let definition = self.site.cluster.definition()?;
            let replicas = scope.replicas(&definition);
            if matches!(scope, Scope::All(_)) && replicas.as_ref().is_ok_and(Vec::is_empty) {
                return nothing_to_release(&definition);
            }
            scope.check_start(&definition)?;
            let mut leavers = Vec::new();
            for replica in replicas? {
                let leaver = self.find_leaver(replica).await?;
                check_presence(&scope, &leaver)?;
                leavers.push(leaver);
            }
            let is_dry_run = scope.is_dry_run();
            let mut exit = ClusterExit {
                migration: self,
                scope,
                consent,
                leavers,
                rehearsed_at: definition.last_write,
                halt: Halt::None,
                forecast: Vec::new(),
                report: Vec::new(),
            };
            let rehearsed = if is_dry_run {
                try_leaving(&mut exit, consent).await?
            } else {
                leave(&mut exit, consent).await?
            };
            let mut notes = exit.forecast;
            for database in &rehearsed {
                notes.extend(database.notes());
                notes.extend(is_dry_run.then(|| format!("{} would be released", database.name)));
            }
            notes.append(&mut exit.report);
            Ok(notes)
        })
    }

    /// Waits for a replica that is catching up. Returns whether it has all acknowledged writes.
    async fn await_current(&self, id: ReplicaId, limit: Duration) -> Result<bool> {
        let cluster = &self.site.cluster;
        let deadline = self.now() + limit;
        loop {
            let definition = cluster.definition()?;
            let replica = definition.replicas.get(&id);
            match replica.map(|replica| cluster.replicas.shown_state(&definition, replica)) {
                Some(ReplicaState::InSync | ReplicaState::Followed) => return Ok(true),
                Some(
                    ReplicaState::OutOfSync | ReplicaState::Copying | ReplicaState::CatchingUp,
                ) if self.now() < deadline => cluster.runtime.sleep(SYNC_POLL).await,
                _ => return Ok(false),
            }
        }
    }

    /// Whether a replica has all acknowledged writes, or gets them soon.
    async fn is_current(&self, leaver: &Leaver) -> Result<bool> {
        match self.state_of(leaver.replica.id) {
            // That was settled when its release was decided.
            Some(ReplicaState::Released) => Ok(true),
            // Without its agent, only the log can tell.
            state if leaver.is_away() => Ok(state.is_some_and(|state| !may_lack_writes(state))),
            _ => self.await_current(leaver.replica.id, SYNC_MAX).await,
        }
    }

    /// Adds what the mirrors lack of a source that has all writes, by the catalogs of their servers.
    async fn compare_with_source(&self, all: &mut [Rehearsed]) -> Result<()> {
        let has_catalog = all.iter().any(|database| database.losses.catalog.is_some());
        let (true, Ok(source)) = (has_catalog, self.site.source()) else {
            return Ok(());
        };
        let state = self.replica_state(&source)?;
        if source.phase == Phase::HandedOver || state.is_none_or(ReplicaState::needs_repair) {
            return Ok(());
        }
        let listed = self.agent()?.list_catalog().await;
        for database in all.iter_mut().filter(|database| !database.is_source) {
            match &listed {
                Ok(catalog) => database.losses.compare_with_source(catalog),
                Err(failure) => database.losses.note(format!(
                    "the definitions were not compared with the source's: {}",
                    failure.reason()
                )),
            }
        }
        Ok(())
    }

    fn agent_of(&self, leaver: &Leaver) -> Result<Agent> {
        let handle = self.site.cluster.replicas.handle(leaver.replica.id);
        let handle = handle.ok_or_else(|| Failure::refused("the replica was just removed"))?;
        Ok(Agent(handle.endpoint.clone()))
    }
}

/// Whether a replica that a command finds in this state may lack acknowledged writes. An earlier command
/// has stopped the deliveries to a leaving one.
fn may_lack_writes(state: ReplicaState) -> bool {
    state.needs_repair() || state == ReplicaState::Leaving
}

fn nothing_to_release(definition: &ClusterState) -> Result<Vec<String>> {
    match &definition.schema.source {
        Some(source) if source.phase == Phase::HandedOver => Ok(vec![NOTHING_LEFT.to_owned()]),
        _ => Err(Failure::refused(
            "the database has no source and no mirror, so there is nothing to release",
        )),
    }
}

/// Fails if the owner counts on a database that could not be released.
fn check_presence(scope: &Scope, leaver: &Leaver) -> Result<()> {
    let advice = match scope {
        Scope::HandOver(_) => "Start it",
        Scope::All(options) if !options.force => {
            "Start it, or add --force to release the other databases"
        }
        _ => return Ok(()),
    };
    let Presence::Away(reason) = &leaver.presence else {
        return Ok(());
    };
    Err(Failure::refused(format!(
        "the agent of replica {} does not answer: {reason}. {advice}",
        leaver.replica.id
    )))
}

impl Exit for ClusterExit<'_> {
    fn stops_clients(&self) -> bool {
        self.scope.closes()
    }

    fn stop_deliveries(&mut self) -> BoxFuture<'_, ErrorResult<Stopped>> {
        Box::pin(async move {
            let stopped = match self.scope {
                Scope::Mirror(_) => self.stop_leavers().await,
                Scope::Source(_) => self.part().await,
                Scope::HandOver(_) | Scope::All(_) | Scope::Drop => self.close().await,
            };
            stopped.map_err(Failure::into_error)
        })
    }

    fn rehearse(&mut self) -> BoxFuture<'_, ErrorResult<Vec<Rehearsed>>> {
        Box::pin(async move { self.rehearse_all().await.map_err(Failure::into_error) })
    }

    fn resume(&mut self) -> BoxFuture<'_, ErrorResult<()>> {
        Box::pin(async move { self.reopen().await.map_err(Failure::into_error) })
    }

    fn release(&mut self, permits: Vec<Permit>) -> BoxFuture<'_, ErrorResult<()>> {
        Box::pin(async move {
            let released = self.release_all(permits).await;
            if released.is_err() {
                // This does not undo a release that the log has decided.
                for leaver in &mut self.leavers {
                    let _ = self.migration.serve_again(leaver).await;
                }
            }
            released.map_err(Failure::into_error)
        })
    }
}

impl ClusterExit<'_> {
    async fn stop_leavers(&mut self) -> Result<Stopped> {
        for leaver in &mut self.leavers {
            self.migration.stop_serving(leaver).await?;
        }
        Ok(Stopped::AfterWrites)
    }

    /// Takes from a source what only it has, and then stops the deliveries to it.
    async fn part(&mut self) -> Result<Stopped> {
        let source = self.migration.site.source()?;
        let mut has_all_writes = true;
        let is_served = source.phase == Phase::Serving && !source.is_joining();
        if is_served && let Some(leaver) = self.leavers.first() {
            has_all_writes = self.migration.is_current(leaver).await?;
        }
        let is_away = self.leavers.iter().any(Leaver::is_away);
        let parting = Box::pin(self.migration.prepare_parting(false, is_away)).await?;
        let replica = self.leavers.first().map(|leaver| leaver.replica.clone());
        if is_served
            && has_all_writes
            && let Some(replica) = replica
        {
            // A source that leaves and stays does not decide on the writes in between.
            let definition = self.migration.site.cluster.definition()?;
            let mut losses = left_out_of_source(&definition.schema, &replica);
            losses.extend(parting.losses.clone());
            refuse_unaccepted("the release", &self.consent.missing(losses.findings))?;

            // Only a replica in sync can begin to leave, so no acknowledged write gets past this.
            self.stop_leavers().await?;
            let state = self.migration.state_of(replica.id);
            has_all_writes = state.is_some_and(|state| !state.needs_repair());
        }
        self.halt = Halt::Parted {
            parting: Box::new(parting),
            has_all_writes,
        };
        Ok(Stopped::AfterWrites)
    }

    /// Closes the data cluster for writes, so that both sides never accept them at once. Once that entry
    /// is acknowledged, each replica that is still in sync has all writes.
    async fn close(&mut self) -> Result<Stopped> {
        let site = self.migration.site.clone();
        let cluster = &site.cluster;
        let applied = *cluster.log.applied().borrow();
        let definition = cluster.definition()?;
        let phase = definition.schema.source.as_ref().map(|source| source.phase);
        let first = self.leavers.first();
        let closed = first.map(|leaver| handed_over(leaver.replica.endpoint, leaver.name.clone()));
        let is_dropped = matches!(self.scope, Scope::Drop);
        let logged = match phase {
            // A data cluster whose last replica has failed takes no writes, and can still be dropped.
            _ if is_dropped && cluster.replicas.health.is_stalled() => Ok(()),
            None if closed.is_some() => {
                self.halt = Halt::HandedOver;
                self.migration.set_source(closed).await
            }
            Some(Phase::Serving) => {
                self.halt = Halt::CuttingBack;
                site.update(|source| source.phase = Phase::CuttingBack)
                    .await
            }
            _ => Ok(()),
        };
        match logged {
            Err(Failure::Cluster(error))
                if is_dropped
                    && matches!(error.kind(), Kind::Unavailable | Kind::OutcomeUnknown) =>
            {
                cluster.log.check_leading()?;
            }
            logged => logged?,
        }
        self.scope.check_closing(cluster)?;
        let now = cluster.definition()?;
        let was_idle =
            definition.last_write == self.rehearsed_at && now.last_write.0 <= applied.0 + 1;
        let has_kept_state = |leaver: &Leaver| {
            let state = |definition: &ClusterState| {
                let replica = definition.replicas.get(&leaver.replica.id);
                replica.map(|replica| replica.state)
            };
            state(&now) == state(&definition) && state(&now) == Some(leaver.replica.state)
        };
        Ok(if was_idle && self.leavers.iter().all(has_kept_state) {
            Stopped::Unchanged
        } else {
            Stopped::AfterWrites
        })
    }

    async fn reopen(&mut self) -> Result<()> {
        match std::mem::replace(&mut self.halt, Halt::None) {
            Halt::None | Halt::Parted { .. } => {}
            Halt::CuttingBack => {
                let site = &self.migration.site;
                site.update(|source| source.phase = Phase::Serving).await?;
            }
            Halt::HandedOver => self.migration.set_source(None).await?,
        }
        for leaver in &mut self.leavers {
            self.migration.serve_again(leaver).await?;
        }
        Ok(())
    }

    async fn rehearse_all(&mut self) -> Result<Vec<Rehearsed>> {
        let cluster = self.migration.site.cluster.clone();
        self.scope.check_closing(&cluster)?;
        let definition = cluster.definition()?;
        self.rehearsed_at = definition.last_write;
        self.forecast.clear();
        let mut all = Vec::new();
        for position in 0..self.leavers.len() {
            let endpoint = self.leavers[position].replica.endpoint;
            let is_source = definition.schema.is_source(endpoint);
            let mut losses = if is_source {
                left_out_of_source(&definition.schema, &self.leavers[position].replica)
            } else {
                self.rehearse_mirror(position, &definition).await?
            };
            losses.extend(self.missing_writes(position, &definition).await?);
            if let Halt::Parted { parting, .. } = &self.halt {
                losses.extend(parting.losses.clone());
            }
            all.push(Rehearsed {
                endpoint,
                name: self.leavers[position].name.clone(),
                is_source,
                losses,
            });
        }
        self.migration.compare_with_source(&mut all).await?;
        self.scope.check_closing(&cluster)?;
        self.note_what_stays(&definition, &all);
        Ok(all)
    }

    /// A mirror that cannot be released loses nothing, because it stays fenced.
    async fn rehearse_mirror(
        &mut self,
        position: usize,
        definition: &ClusterState,
    ) -> Result<Losses> {
        let leaver = &mut self.leavers[position];
        let id = leaver.replica.id;
        if leaver.is_away() || leaver.replica.state == ReplicaState::Released {
            return Ok(Losses::default());
        }
        let mut losses = known_losses(&definition.schema, leaver.replica.engine);
        if self.scope.is_dry_run() {
            // Writes would wait for a rehearsal.
            self.forecast.push(format!(
                "the release itself also tries out the tables of {}, and names what they would lack",
                leaver.name
            ));
            return Ok(losses);
        }
        let migration = &*self.migration;
        let was_in_sync = migration.state_of(id) == Some(ReplicaState::InSync);
        if self.scope.closes() {
            migration.show_activity(Some("rehearsing the release"));
        }
        match migration.agent_of(leaver)?.rehearse_release().await {
            Ok(rehearsed) => losses.extend(rehearsed),
            Err(failure) if self.scope.is_forced() || leaver.replica.state.needs_repair() => {
                leaver.presence = Presence::Away(failure.reason());
                return Ok(Losses::default());
            }
            Err(failure) => {
                return Err(Failure::refused(format!(
                    "nothing was changed, because the release of the mirror would fail: {}",
                    failure.reason()
                )));
            }
        }
        if was_in_sync && self.scope.closes() {
            migration.await_current(id, CATCH_UP_MAX).await?;
        }
        Ok(losses)
    }

    /// Says so if a database lacks acknowledged writes. That needs consent if the owner may take the
    /// database for complete.
    async fn missing_writes(
        &mut self,
        position: usize,
        definition: &ClusterState,
    ) -> Result<Losses> {
        let leaver = &self.leavers[position];
        let schema = &definition.schema;
        let source = schema.source_in(leaver.replica.endpoint);
        let is_counted_on = match (&self.scope, source) {
            (_, Some(source)) if source.phase != Phase::HandedOver => !source.is_joining(),
            (Scope::All(_) | Scope::HandOver(_), _) => true,
            (Scope::Drop, _) => !leaver.is_away() && schema.first_source().is_none(),
            (Scope::Mirror(_) | Scope::Source(_), _) => false,
        };
        let needs_consent = is_counted_on && !self.scope.is_forced();
        let has_all_writes = match self.halt {
            Halt::Parted { has_all_writes, .. } => has_all_writes,
            _ if needs_consent => self.migration.is_current(leaver).await?,
            _ => !may_lack_writes(leaver.replica.state),
        };
        let mut losses = Losses::default();
        let text = "acknowledged writes may be missing, because the database is not in sync";
        if !has_all_writes && needs_consent {
            let advice = "Wait until `pyql replicas list` shows it in sync";
            losses.add(MISSING_WRITES, "", format!("{text}. {advice}"));
        } else if !has_all_writes {
            losses.note(text.to_owned());
        }
        Ok(losses)
    }

    /// Names what exists only in pyql.
    fn note_what_stays(&mut self, definition: &ClusterState, all: &[Rehearsed]) {
        let schema = &definition.schema;
        let source = match self.scope {
            Scope::Source(endpoint) => schema.source_in(endpoint).map(|source| &**source),
            Scope::All(_) | Scope::Drop => schema.first_source(),
            Scope::Mirror(_) | Scope::HandOver(_) => None,
        };
        let catalog = self.migration.site.group.catalog();
        // The owner goes on with pyql after the removal of a mirror, and needs the password only there.
        let owner = catalog.cluster(definition.id).map(|entry| entry.owner);
        let goes_on = matches!(self.scope, Scope::Mirror(_));
        let is_owner = |user: &User| goes_on && Some(user.id) == owner;
        let roles = Rehearsed::roles(all);
        if !all.is_empty() && !source.is_some_and(|source| source.hides_all()) {
            let notes = catalog.only_in_pyql(definition.id, schema, source, &roles, is_owner);
            self.forecast.extend(notes);
        }
        if let Scope::All(options) = &self.scope {
            self.forecast.push(if !self.scope.drops(definition) {
                "the pyql database stays as a read-only copy: drop it once your application works without pyql".to_owned()
            } else if options.drops_database {
                MUST_DROP.to_owned()
            } else {
                format!("{MUST_DROP}. That needs --drop-database")
            });
        }
    }

    async fn release_all(&mut self, permits: Vec<Permit>) -> Result<()> {
        let definition = self.migration.site.cluster.definition()?;
        if self.scope.closes() {
            for leaver in &self.leavers {
                if !leaver.is_away() {
                    // An agent that misses this leaves only its endpoint id in a mirror.
                    let agent = self.migration.agent_of(leaver)?;
                    let _ = agent.tell(SourceRequest::LeaveNoTrace).await;
                }
            }
        }
        let confirmed = if self.scope.drops(&definition) {
            self.drop_cluster(&definition, &permits).await?
        } else {
            self.release_each(&definition, permits).await?
        };
        let mut fenced = Vec::new();
        for (leaver, is_confirmed) in self.leavers.iter().zip(confirmed) {
            let name = &leaver.name;
            if !is_confirmed {
                fenced.push(match &leaver.presence {
                    Presence::Away(reason) => format!("{name} was not given back: {reason}"),
                    _ => format!("{name} was not given back, and its agent's log says why"),
                });
            } else if self.scope.closes() {
                self.report.push(format!("{name} was released"));
            }
        }
        match self.scope {
            Scope::HandOver(_) => refuse_any(
                "pyql no longer accepts writes, but the agent has not confirmed the release. Repeat the command. \
                 To go on with pyql instead, run `pyql move reopen`",
                fenced.iter(),
            ),
            Scope::All(_) => refuse_any(
                &format!("these databases may still refuse direct writes. For each, {UNFENCE}"),
                fenced.iter(),
            ),
            Scope::Mirror(_) | Scope::Source(_) | Scope::Drop => {
                for line in fenced {
                    self.report.push(format!(
                        "{line}. To make it accept direct writes, {UNFENCE}"
                    ));
                }
                Ok(())
            }
        }
    }

    /// Returns for each leaver whether its agent has confirmed the release.
    async fn release_each(
        &mut self,
        definition: &ClusterState,
        permits: Vec<Permit>,
    ) -> Result<Vec<bool>> {
        let schema = &definition.schema;
        let first = schema.source.as_ref().map(|source| source.database);
        let mut confirmed = Vec::new();
        for (leaver, permit) in self.leavers.iter_mut().zip(permits) {
            let endpoint = leaver.replica.endpoint;
            let is_source = schema.is_source(endpoint);
            if leaver.is_away() && !is_source {
                // It may return as a mirror, unless the data cluster has ended.
                if self.scope.closes() {
                    self.migration.record_release(leaver).await?;
                }
                self.migration.forget(leaver).await?;
                confirmed.push(false);
            } else if is_source && self.scope.closes() {
                // The first source has the phase, so its release decides that of all others.
                let is_first = Some(endpoint) == first;
                let mut other = self.migration.of(endpoint);
                let migration = if is_first {
                    &mut *self.migration
                } else {
                    &mut other
                };
                let parting = Box::pin(migration.prepare_parting(is_first, leaver.is_away()));
                let parting = parting.await?;
                self.report.extend(parting.losses.lines().cloned());
                confirmed.push(migration.release(leaver, permit).await?);
                let notices = Box::pin(migration.end_parting(parting)).await?;
                self.report.extend(notices);
            } else {
                confirmed.push(self.migration.release(leaver, permit).await?);
            }
        }
        if let Halt::Parted { parting, .. } = std::mem::replace(&mut self.halt, Halt::None) {
            let notices = Box::pin(self.migration.end_parting(*parting)).await?;
            self.report.extend(notices);
        }
        Ok(confirmed)
    }

    /// The last replica cannot be removed, so all leave with the drop of the data cluster. Returns for
    /// each whether its agent has confirmed the release.
    async fn drop_cluster(
        &mut self,
        definition: &ClusterState,
        permits: &[Permit],
    ) -> Result<Vec<bool>> {
        for (leaver, permit) in self.leavers.iter_mut().zip(permits) {
            if !leaver.is_away() {
                self.migration.permit_release(leaver, permit)?;
            }
            self.migration.record_release(leaver).await?;
        }
        let admin = CatalogAdmin::new(&self.migration.site.group);
        admin.drop_cluster(definition.id).await?;
        let mut confirmed = Vec::new();
        for leaver in &self.leavers {
            confirmed.push(self.migration.await_release(leaver).await);
        }
        Ok(confirmed)
    }
}
