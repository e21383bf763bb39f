//! Imports what the data cluster lacks of the source: everything at first, later the tables that have
//! changed.
//!
//! Each table comes from one snapshot, and takes only the changes after it. The tables that are loaded
//! already are first brought to the position of that snapshot. While clients see no tables, this commits
//! as it goes; otherwise it is one transaction.

use std::collections::BTreeSet;
use std::sync::Arc;

use pyql_catalog::EngineKind;
use pyql_catalog::schema::Schema;
use pyql_catalog::source::{Phase, Source};
use pyql_engine::source::message::{SnapshotRequest, SourceError, SourceRequest, SwitchStep};
use pyql_introspection::definitions::{Definitions, Report};

use crate::admit::admit;
use crate::agent::Agent;
use crate::define::{self, row_tables};
use crate::failure::{Failure, Result};
use crate::follow::Follower;
use crate::migration::Migration;
use crate::work::ImportTransaction;
use crate::{carry, counters, load, omitted, protection};

/// Whether a source's write fence is closed during its import, so that no stream is needed.
pub(crate) fn is_fenced(source: &Source) -> bool {
    !source.has_stream
        || source
            .automatic
            .is_some_and(|options| options.copies_nothing)
}

/// Refuses a first import that differs from the source. In a later phase clients read the tables
/// already, so the stream goes on, and only the cutover is refused.
fn compare(
    work: &ImportTransaction,
    phase: Phase,
    definitions: &Definitions,
    report: &mut Report,
) -> Result<()> {
    match define::expect_outlines(work, definitions, report) {
        Err(failure) if phase != Phase::Importing => {
            report.cutover_obstacles.push(failure.reason());
            Ok(())
        }
        compared => compared,
    }
}

impl Migration {
    pub(crate) async fn import(&mut self) -> Result<()> {
        let imported = Box::pin(self.import_all()).await;
        self.doubts.types |= matches!(&imported, Err(Failure::Source(SourceError::Outdated(tables, _))) if !tables.is_empty());
        imported
    }

    async fn import_all(&mut self) -> Result<()> {
        let agent = self.agent()?;
        let source = self.site.source()?;
        let earlier = self.known.take();
        let mut follower = self.follower.take();
        self.show_activity(Some("reading definitions"));
        if source.phase == Phase::Importing && source.number == 0 && source.imported.is_empty() {
            agent
                .tell(SourceRequest::Claim {
                    write_to: self.manager.joins.write_location()?,
                })
                .await?;
        }
        if self.site.progress().await?.position.is_none() {
            // The server may have lost a part of its log, and an owner may have opened the write
            // fence.
            agent.switch(source.number, SwitchStep::StopCapture).await?;
            agent.switch(source.number, SwitchStep::OpenFence).await?;
        }
        let known = if self.doubts.types {
            Arc::new(Schema::empty())
        } else {
            self.site.schema()?
        };
        let mut scope = self.site.scope(&source.chosen, known)?;
        scope.skips_stream |= scope.lacks_embedded && is_fenced(&source);
        let mut definitions = agent.examine(scope).await?;
        let mut report = definitions.report.clone();
        let work = ImportTransaction::begin(&self.site).await?;
        if !is_fenced(&source) {
            admit(&work, &mut definitions)?;
        }
        let mut work = self.define_tables(work, &definitions, &mut report).await?;
        let is_same = earlier.is_some_and(|earlier| earlier.fingerprint == definitions.fingerprint)
            && work.progress.unloaded.is_empty();
        if !is_same {
            follower = None;
        }
        // This does most of the work while the source still accepts writes.
        carry::stage_large_objects(&self.site, &agent, work.schema(), &definitions).await?;
        work = if is_fenced(&source) {
            self.copy_fenced(work, &agent, &definitions).await?
        } else {
            self.copy_streamed(work, &agent, &definitions, &mut follower)
                .await?
        };
        self.show_activity(Some("creating indexes and constraints"));
        work = work.checkpoint().await?;
        work = Box::pin(carry::complete(
            work,
            (&self.site, &agent),
            &definitions,
            &mut report,
        ))
        .await?;
        compare(&work, source.phase, &definitions, &mut report)?;
        counters::take_from_source(&mut work, &agent).await?;
        report.notes.extend(self.dropped.notes());
        self.show_report(report);
        if !is_fenced(&source) {
            work.source_mut().phase = Phase::Following;
        }
        work.commit().await?;
        if let Some(follower) = &mut follower {
            follower.mark_logged();
        }
        (self.known, self.follower) = (Some(Arc::new(definitions)), follower);
        (self.doubts.tables, self.doubts.types) = (BTreeSet::new(), false);
        self.show_activity(None);
        Ok(())
    }

    /// Drops what is outdated, and creates the tables that need rows.
    async fn define_tables(
        &mut self,
        mut work: ImportTransaction,
        definitions: &Definitions,
        report: &mut Report,
    ) -> Result<ImportTransaction> {
        work.create_progress_table().await?;
        let before = work.schema();
        // A PostgreSQL source has the grants and policies itself.
        let restores = self.agent()?.0.engine() != EngineKind::Postgres;
        // After a commit in between, nothing would tell which tables had row security.
        work.is_indivisible = restores && protection::has_row_security(&before);
        define::adopt_locale(&mut work, &self.site, definitions).await?;
        define::adopt_citext(&mut work, definitions).await?;
        let mut stale = &self.doubts.tables | &work.progress.unloaded;
        if work.progress.position.is_none() {
            stale = row_tables(&work.schema());
        }
        define::drop_outdated(&mut work, definitions, stale).await?;
        let loaded = row_tables(&work.schema());
        if loaded.is_empty() {
            work.progress.position = None;
        }
        // If this is interrupted, it must be known that the new tables have no rows.
        let position = work.progress.position.take();
        work = define::create(work, &definitions.before_rows, report).await?;
        report
            .notes
            .extend(define::altered_citext(&work.schema(), 0, definitions));
        work.progress.position = position;
        work.progress.unloaded = &row_tables(&work.schema()) - &loaded;
        define::expect_tables(&work, definitions, report)?;
        if restores {
            for note in Box::pin(protection::restore(&mut work, &before)).await? {
                tracing::warn!(database = self.site.cluster.log.database(), "{note}");
                self.dropped.insert(note);
            }
        }
        work.is_indivisible = false;
        omitted::record(&mut work, definitions);
        if !work.progress.unloaded.is_empty()
            && work
                .source
                .verification
                .as_ref()
                .is_some_and(|verification| verification.unequal().next().is_some())
        {
            work.source_mut().verification = None;
        }
        work.checkpoint().await
    }

    async fn copy_streamed(
        &mut self,
        mut work: ImportTransaction,
        agent: &Agent,
        definitions: &Definitions,
        follower: &mut Option<Follower>,
    ) -> Result<ImportTransaction> {
        let mut snapshot = None;
        if !work.progress.unloaded.is_empty() || work.progress.position.is_none() {
            self.show_activity(Some("waiting for open transactions, to take a snapshot"));
            agent
                .switch(work.source.number, SwitchStep::StartCapture(work.schema()))
                .await?;
            let request = SnapshotRequest {
                schema: work.schema(),
                fingerprint: Some(definitions.fingerprint),
                has_position: true,
            };
            snapshot = Some(agent.snapshot(request).await?);
        }
        let until = match &snapshot {
            Some(snapshot) => snapshot.position.clone(),
            None => agent.marker().await?,
        };
        if work.progress.position.is_some() {
            self.show_activity(Some("catching up"));
            let mut open = match follower.take() {
                Some(open) => open,
                None => Follower::open(agent, &work, definitions).await?,
            };
            work = open.catch_up(work, &until).await?;
            open.check_snapshot(&until)?;
            *follower = snapshot.is_none().then_some(open);
        } else {
            work.progress.landmark = None;
            self.reset_lag();
        }
        if let Some(snapshot) = snapshot {
            work.progress.position = Some(until);
            work = load::load(work, &snapshot, definitions, &self.manager.source).await?;
            snapshot.close().await;
        }
        Ok(work)
    }

    /// Closes the write fence, and then copies the rows unless the source is to be the only
    /// replica.
    async fn copy_fenced(
        &mut self,
        mut work: ImportTransaction,
        agent: &Agent,
        definitions: &Definitions,
    ) -> Result<ImportTransaction> {
        let number = work.source.number;
        let automatic = work.source.automatic;
        let copies_nothing = automatic.is_some_and(|options| options.copies_nothing);
        // Behind the fence, only the rows that change from now on are then written. In SQLite, this
        // would compete with the application for the file's only write lock.
        if copies_nothing && agent.0.engine() != EngineKind::Sqlite {
            self.show_activity(Some("numbering the rows of tables without a key"));
            agent.number_keyless(number, work.schema()).await?;
        }
        self.show_activity(Some("closing the guard"));
        agent
            .switch(number, SwitchStep::InstallFence(work.schema()))
            .await?;
        agent.switch(number, SwitchStep::CloseFence).await?;
        carry::stage_large_objects(&self.site, agent, work.schema(), definitions).await?;
        let request = SnapshotRequest {
            schema: work.schema(),
            fingerprint: Some(definitions.fingerprint),
            has_position: false,
        };
        let snapshot = agent.snapshot(request).await?;
        if copies_nothing {
            work.progress.last_key = agent
                .number_keyless(number, work.schema())
                .await?
                .cast_signed();
        } else {
            work.progress.position = Some(snapshot.position.clone());
            work = load::load(work, &snapshot, definitions, &self.manager.source).await?;
        }
        snapshot.close().await;
        Ok(work)
    }
}
