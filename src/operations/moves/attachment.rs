//! Begins and ends the data cluster's relation to a source.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use pyql_base::error::{Error, SqlState};
use pyql_catalog::adoption::Share;
use pyql_catalog::change::SchemaChange;
use pyql_catalog::schema::Schema;
use pyql_catalog::source::{Carried, Phase, RoleOrigin, Source};
use pyql_catalog::{ReplicaState, source_limits};
use pyql_endpoint::message::room_needed;
use pyql_engine::release::Losses;
use pyql_introspection::definitions::{Definitions, Report};
use pyql_manager::joining::known_replica;
use pyql_manager::source::Attachment;

use crate::agent::Agent;
use crate::cutover::check_consent;
use crate::failure::{Failure, Result, refuse_any};
use crate::migration::Migration;
use crate::work::{ImportTransaction, Statements};
use crate::{arrival, counters, define, omitted};

/// The timeout for taking the last changes of a source that is removed.
const LAST_CHANGES_MAX: Duration = Duration::from_secs(10);

/// What is prepared for the end of a source.
pub(crate) struct Parting {
    /// Has added the columns that only the source had.
    work: Option<ImportTransaction>,
    /// Whether the data cluster has got the last counters of a source that it follows.
    has_counters: bool,
    /// Whether the data cluster accepts no writes afterwards.
    closes: bool,
    notices: Vec<String>,
    /// What the data cluster cannot take from the source.
    pub(crate) losses: Losses,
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

    /// Takes from a source what the data cluster needs in order to go on without it. With `closes`, the
    /// data cluster will accept no writes. `is_away` says that the source's agent does not answer.
    pub(crate) async fn prepare_parting(&mut self, closes: bool, is_away: bool) -> Result<Parting> {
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
        }
        let is_current = has_counters
            || !is_away
                && source.phase == Phase::Serving
                && source.share.arrival.is_none()
                && self.replica_state(&source)? == Some(ReplicaState::InSync);
        let mut losses = Losses::default();
        let mut work = None;
        if is_current && !closes {
            work = self.copy_omitted(&mut notices, &mut losses).await?;
        } else if !closes && !source.hides_all() {
            losses = omitted::lost(&source, &*self.site.schema()?);
        }
        self.follower = None;
        Ok(Parting {
            work,
            has_counters,
            closes,
            notices,
            losses,
        })
    }

    /// Ends the state of a source that is released, and returns notices.
    pub(crate) async fn end_parting(&mut self, parting: Parting) -> Result<Vec<String>> {
        let work = match parting.work {
            Some(work) => work,
            None => ImportTransaction::begin(&self.site).await?,
        };
        self.end_source(work, parting.has_counters, parting.closes)
            .await?;
        Ok(parting.notices)
    }

    async fn take_last_changes(&mut self) -> Result<()> {
        if self.known.is_none() {
            self.import().await?;
        }
        self.catch_up().await?;
        self.take_counters().await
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

    /// Lets a data cluster accept writes again after a hand-over or a release, whatever their outcome was.
    pub(crate) async fn reopen(&mut self) -> Result<Vec<String>> {
        let source = self.site.schema()?.source.clone();
        let Some(source) = source.filter(|source| source.phase == Phase::HandedOver) else {
            return Err(Failure::refused("the database was not handed over"));
        };
        let definition = self.site.cluster.definition()?;
        // Its release has failed, and no later leader must complete it.
        if let Some(replica) = known_replica(&definition, source.database)
            && replica.state == ReplicaState::Released
        {
            self.manager.joins.remove_fenced(replica.id).await?;
        }
        self.forget_source().await?;
        Ok(vec![format!(
            "warning: pyql accepts writes again. If {} accepts writes too, the two differ from now on: use only one",
            source.location
        )])
    }
}
