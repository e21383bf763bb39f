//! Begins and ends the data cluster's relation to a source, and leaves its tables to a replica for good.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use pyql_base::error::{Error, SqlState};
use pyql_catalog::adoption::Share;
use pyql_catalog::change::SchemaChange;
use pyql_catalog::consent::Consent;
use pyql_catalog::schema::Schema;
use pyql_catalog::source::{Carried, Phase, RoleOrigin, Source};
use pyql_catalog::{Replica, ReplicaState, source_limits};
use pyql_endpoint::message::room_needed;
use pyql_engine::source::message::{SourceError, SourceRequest};
use pyql_introspection::definitions::{Definitions, Report};
use pyql_manager::joining::known_replica;
use pyql_manager::source::Attachment;
use pyql_replication::replica::ReplicaHandle;

use crate::agent::Agent;
use crate::cutover::{check_consent, refuse_unaccepted};
use crate::failure::{Failure, Result, refuse_any};
use crate::migration::Migration;
use crate::work::{ImportTransaction, Statements};
use crate::{arrival, counters, define, losses, omitted};

/// The timeout for taking the last changes of a source that is removed.
const LAST_CHANGES_MAX: Duration = Duration::from_secs(10);

/// The time for which a removal waits until the database is given back, and the interval of looks.
pub(crate) const RELEASE_MAX: Duration = Duration::from_secs(60);
const RELEASE_POLL: Duration = Duration::from_millis(50);

/// The same time for a mirror whose agent has just answered, and may have to copy all rows.
pub(crate) const CONVERSION_MAX: Duration = Duration::from_secs(6 * 3600);

/// The notice for a database whose agent has not confirmed the release.
const NOT_GIVEN_BACK: &str =
    "the database was not given back yet: stop its agent, and run `pyql release --force --db URL`";

/// The advice after a hand-over whose outcome is unknown.
const FINISH: &str = "If the database still refuses writes, stop its agent, and run `pyql release --force --db URL`. \
     To go on with pyql instead, run `pyql move reopen`";

/// What the removal of a source has to report.
pub(crate) struct Detached {
    pub(crate) notices: Vec<String>,
    /// Whether the agent has confirmed the release, or had nothing to release.
    pub(crate) is_released: bool,
}

impl Detached {
    /// All notices, also for a database that may still refuse direct writes.
    pub(crate) fn into_notices(mut self) -> Vec<String> {
        if !self.is_released {
            self.notices.push(NOT_GIVEN_BACK.to_owned());
        }
        self.notices
    }
}

/// The state of a data cluster that has left its tables to a database for good.
pub(crate) fn handed_over(database: uuid::Uuid, location: String) -> Source {
    Source {
        database,
        phase: Phase::HandedOver,
        number: 0,
        location,
        has_stream: false,
        chosen: Vec::new(),
        automatic: None,
        imported: BTreeMap::new(),
        progress_table: None,
        verification: None,
        is_restoring: false,
        carried: Carried::default(),
        share: Share::default(),
    }
}

/// Fails with 0A000 if a report rules out the import.
pub(crate) fn check_refusals(report: &Report) -> Result<()> {
    refuse_any("the database cannot be imported", report.refusals.iter()).map_err(|error| {
        let advice = "`pyql agent --tables` can import the other tables.";
        let message = format!("{}\n{advice}", error.reason());
        Error::new(SqlState::FEATURE_NOT_SUPPORTED, message).into()
    })
}

impl Migration {
    /// Begins an import. Fails if the steps that were asked for would. Returns
    /// whether the caller has to wait for tables that are added to others.
    pub(crate) async fn attach(&mut self, attachment: Attachment) -> Result<bool> {
        let schema = self.site.schema()?;
        if schema.source.is_some()
            || !schema.tables.is_empty()
            || attachment.found.cluster.is_some()
            || known_replica(&*self.site.cluster.definition()?, attachment.found.database).is_some()
        {
            if schema
                .source
                .as_ref()
                .is_some_and(|source| source.share.is_whole() && source.phase == Phase::Serving)
            {
                self.settle().await?;
            }
            return Box::pin(self.admit_tables(&attachment)).await;
        }
        self.attach_first(attachment).await.map(|()| false)
    }

    async fn attach_first(&mut self, attachment: Attachment) -> Result<()> {
        let Attachment {
            applicant,
            admin,
            found,
            imports_empty,
            chosen,
            automatic,
            consent,
        } = attachment;
        let agent = Agent(Arc::new(self.manager.joins.connect(&applicant, &found)?));
        let copies_nothing = automatic.is_some_and(|options| options.copies_nothing);
        let mut scope = self.site.scope(&chosen, Arc::new(Schema::empty()))?;
        scope.lacks_embedded |= copies_nothing;
        scope.skips_stream = copies_nothing;
        let definitions = agent.examine(scope).await?;
        let report = &definitions.forecast();
        if !imports_empty && definitions.tables.is_empty() && report.refusals.is_empty() {
            return Ok(());
        }
        check_refusals(report)?;
        match automatic {
            Some(_) => check_consent(report, &consent)?,
            None => refuse_any(
                "the database's changes cannot be followed",
                report.stream_obstacles.iter(),
            )?,
        }
        if !copies_nothing {
            self.check_room(&definitions)?;
        }
        let source = Source {
            database: found.database,
            phase: Phase::Importing,
            number: 0,
            location: found.location.clone(),
            has_stream: report.stream_obstacles.is_empty(),
            chosen,
            automatic,
            imported: BTreeMap::new(),
            progress_table: None,
            verification: None,
            is_restoring: false,
            carried: Carried {
                admin,
                role_origin: self.role_origin(),
                ..Carried::default()
            },
            share: Share::default(),
        };
        self.reset();
        self.set_source(Some(source)).await?;
        Ok(self
            .manager
            .joins
            .add_agent(&*self.site.cluster.definition()?, &applicant, &found)
            .await?)
    }

    /// The origin that a proxy has chosen for the roles of its source.
    fn role_origin(&self) -> Option<RoleOrigin> {
        let group = &self.site.group;
        group.parts.proxied.get(self.site.cluster.id)?.role_origin
    }

    /// Fails with 54000 if the leader's disk cannot take the tables.
    pub(crate) fn check_room(&self, definitions: &Definitions) -> Result<()> {
        let needed = room_needed(definitions.tables.iter().map(|table| &table.bytes));
        match self.site.cluster.log.node.disk_bytes() {
            Some([free, _]) if free < needed => {
                let message = format!(
                    "the tables need about {} MiB on each node, and the leader has {} MiB free: add disk space, import fewer tables, \
                     or join with --no-embedded",
                    needed >> 20,
                    free >> 20
                );
                Err(Error::new(SqlState::PROGRAM_LIMIT_EXCEEDED, message).into())
            }
            _ => Ok(()),
        }
    }

    pub(crate) async fn set_source(&self, source: Option<Source>) -> Result<()> {
        let mut statements = Statements::begin(&self.site)?;
        statements
            .change(vec![SchemaChange::Source(source.map(Arc::new))])
            .await?;
        statements.commit().await
    }

    fn reset(&mut self) {
        *self = Migration::new(self.site.clone(), self.manager.clone());
        *self.manager.source.status.lock() = Default::default();
        *self.manager.source.subject.lock() = None;
    }

    /// Removes the source. With `closes`, the data cluster accepts no writes afterwards.
    pub(crate) async fn detach(&mut self, closes: bool) -> Result<Detached> {
        let source = self.site.source()?;
        let mut notices = Vec::new();
        let mut has_counters = false;
        if source.phase == Phase::Following {
            let runtime = self.site.cluster.runtime.clone();
            has_counters = matches!(
                runtime
                    .timeout(LAST_CHANGES_MAX, Box::pin(self.take_last_changes()))
                    .await,
                Ok(Ok(()))
            );
            if !has_counters {
                notices.push("the pyql database may lack the source's last changes".to_owned());
            }
        } else if source.phase == Phase::Serving
            && !source
                .share
                .arrival
                .as_ref()
                .is_some_and(|arrival| arrival.is_joining)
            && !self.await_sync().await?
        {
            if self.replica_state(&source)? == Some(ReplicaState::CatchingUp) {
                return Err(SourceError::Busy(
                    "the source is still catching up, and would lack writes".to_owned(),
                )
                .into());
            }
            notices.push(
                "the source was not in sync, so it may lack writes of the pyql database".to_owned(),
            );
        }
        let is_current = has_counters
            || source.phase == Phase::Serving
                && source.share.arrival.is_none()
                && self.replica_state(&source)? == Some(ReplicaState::InSync);
        let mut work = None;
        if is_current && !closes {
            work = self.copy_omitted(&mut notices).await?;
        } else if !closes {
            notices.extend(omitted::lost(&source, &*self.site.schema()?));
        }
        self.follower = None;
        if !source.hides_all() {
            let catalog = self.site.cluster.log.node.catalog();
            let schema = self.site.schema()?;
            let cluster = self.site.cluster.id;
            notices.extend(catalog.only_in_pyql(cluster, &schema, Some(&*source), |_| false));
            if let Some(replica) = known_replica(&*self.site.cluster.definition()?, source.database)
            {
                notices.extend(losses::left_out_of_source(&schema, replica));
            }
        }
        let is_released = self.replica_state(&source)?.is_none()
            || self.give_back(source.database, RELEASE_MAX).await?;
        let work = match work {
            Some(work) => work,
            None => ImportTransaction::begin(&self.site).await?,
        };
        self.end_source(work, has_counters, closes).await?;
        Ok(Detached {
            notices,
            is_released,
        })
    }

    async fn take_last_changes(&mut self) -> Result<()> {
        if self.known.is_none() {
            self.import().await?;
        }
        self.catch_up().await?;
        self.take_counters().await
    }

    /// Removes the replica in a database, and waits until its agent has released the tables. Returns
    /// whether it has.
    pub(crate) async fn give_back(&self, database: uuid::Uuid, limit: Duration) -> Result<bool> {
        let cluster = &self.site.cluster;
        let definition = cluster.definition()?;
        let handle = known_replica(&definition, database)
            .and_then(|replica| cluster.replicas.handle(replica.id));
        self.manager
            .joins
            .remove_endpoint(&definition, database)
            .await?;
        Ok(match handle {
            Some(handle) => self.await_release(&handle, limit).await,
            None => false,
        })
    }

    /// Waits until the agent of a removed replica has answered. Returns whether it has released the tables.
    pub(crate) async fn await_release(&self, handle: &ReplicaHandle, limit: Duration) -> bool {
        let runtime = &self.site.cluster.runtime;
        let released = runtime.timeout(limit, async {
            loop {
                let released = handle.status().released;
                match released {
                    Some(is_released) => return is_released,
                    None => runtime.sleep(RELEASE_POLL).await,
                }
            }
        });
        released.await.unwrap_or(false)
    }

    /// Ends the state of a source that has no replica. Tables whose import is complete stay.
    pub(crate) async fn forget_source(&mut self) -> Result<()> {
        let work = ImportTransaction::begin(&self.site).await?;
        self.end_source(work, false, false).await
    }

    async fn end_source(
        &mut self,
        mut work: ImportTransaction,
        has_counters: bool,
        closes: bool,
    ) -> Result<()> {
        if work.source.hides_all() {
            define::drop_all(&mut work).await?;
        } else if !has_counters
            && matches!(work.source.phase, Phase::Following | Phase::CuttingOver)
        {
            counters::raise_past_rows(&mut work).await?;
        }
        work.drop_progress_table().await?;
        arrival::drop_hidden(&mut work).await?;
        // A source that leaves in this phase is being released, even if the leader has changed since.
        let closes = closes || work.source.phase == Phase::CuttingBack;
        let database = work.source.database;
        let closed = closes.then(|| handed_over(database, work.source.location.clone()));
        let schema = work.schema();
        let mut changes = vec![schema.source_change(database, closed.as_ref())];
        let tables = schema.tables.values();
        let adopted = tables.filter(|table| !closes && !schema.is_managed_in(database, table.id));
        changes.extend(adopted.flat_map(|table| source_limits::lifted(table)));
        work.statements.change(changes).await?;
        work.statements.commit().await?;
        self.reset();
        Ok(())
    }

    /// Closes the data cluster for writes, and makes the tables of a replica ordinary ones.
    pub(crate) async fn release_to(
        &mut self,
        database: uuid::Uuid,
        consent: &Consent,
    ) -> Result<Vec<String>> {
        let definition = self.site.cluster.definition()?;
        if let Some(earlier) = &definition.schema.source
            && earlier.phase == Phase::HandedOver
        {
            let location = &earlier.location;
            return Err(Failure::refused(format!(
                "the pyql database was already handed over to {location}. {FINISH}"
            )));
        }
        let joins = &self.manager.joins;
        let agent = joins.connect_to_replica(&definition, database)?;
        let mirror = self.check_hand_over(database)?;
        let described = agent
            .describe()
            .await
            .map_err(|fault| Error::unavailable(fault.to_string()))?;
        let rehearsed = self.site.cluster.definition()?.last_write;
        let losses = self.losses_of(&mirror).await?;
        refuse_unaccepted("a hand-over", &consent.missing(losses.findings.clone()))?;
        self.check_hand_over(database)?;
        let closed = handed_over(database, described.location);
        let mirrors = [&mirror];
        let mut later = self.close_for(closed, &mirrors, rehearsed, consent).await?;
        let losses = later.pop().unwrap_or(losses);
        let mut notes: Vec<_> = losses.lines().cloned().collect();
        let catalog = self.site.cluster.log.node.catalog();
        notes.extend(catalog.only_in_pyql(definition.id, &definition.schema, None, |_| false));
        self.end_release().await?;
        Ok(notes)
    }

    /// Lets a data cluster accept writes again after a hand-over or a release, whatever their outcome was.
    pub(crate) async fn reopen(&mut self) -> Result<Vec<String>> {
        let source = self.site.schema()?.source.clone();
        let Some(source) = source.filter(|source| source.phase == Phase::HandedOver) else {
            return Err(Failure::refused("the database was not handed over"));
        };
        let mut notices = self.detach(false).await?.into_notices();
        notices.push(format!(
            "warning: pyql accepts writes again. If {} accepts writes too, the two differ from now on: use only one",
            source.location
        ));
        Ok(notices)
    }

    /// Returns the mirror in a database, unless it cannot take over now.
    fn check_hand_over(&self, database: uuid::Uuid) -> Result<Replica> {
        let cluster = &self.site.cluster;
        let definition = cluster.definition()?;
        let mirror = definition.in_sync().find(|own| own.endpoint == database);
        let has_prepared = cluster
            .log
            .with_signals(|signals| !signals.prepared.all().is_empty());
        Err(Failure::refused(match mirror {
            _ if definition.schema.source.is_some() => {
                "the pyql database has a source: remove that first"
            }
            None => "the database is not in sync",
            Some(_) if definition.in_sync().count() < 2 => {
                "the database is the only replica in sync: give it back with `pyql release`"
            }
            Some(_) if has_prepared => "there are prepared transactions",
            Some(mirror) => return Ok(mirror.clone()),
        }))
    }

    /// Completes a release if the database has all writes, and otherwise undoes it.
    pub(crate) async fn end_release(&mut self) -> Result<()> {
        let source = self.site.source()?;
        let definition = self.site.cluster.definition()?;
        let handle = known_replica(&definition, source.database)
            .filter(|replica| replica.state == ReplicaState::InSync);
        let handle = handle.and_then(|replica| self.site.cluster.replicas.handle(replica.id));
        let position = match handle {
            Some(handle) => {
                let told = Agent(handle.endpoint.clone())
                    .tell(SourceRequest::LeaveNoTrace)
                    .await;
                let position = handle.endpoint.position().await;
                if told.is_ok() { position.ok() } else { None }
            }
            None => None,
        };
        if position.is_none_or(|position| position.applied < definition.last_write) {
            self.set_source(None).await?;
            return Err(Error::unavailable(
                "the database has not applied all writes; nothing has changed",
            )
            .into());
        }
        if !self.give_back(source.database, CONVERSION_MAX).await? {
            return Err(Failure::refused(format!(
                "pyql no longer accepts writes, but the agent has not confirmed the release. {FINISH}"
            )));
        }
        Ok(())
    }
}
