//! Moves the writes from the source to the data cluster.
//!
//! The source's write fence is closed under a new number, and the stream is followed to its end.
//! The cutover is decided when the log puts the source's replica in sync. Whoever finds one
//! unfinished completes it if that has happened, and otherwise opens the write fence again under a
//! higher number.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures::future::try_join;
use pyql_catalog::ReplicaState;
use pyql_catalog::consent::{
    Consent, DIFFERENT_VIEWS, Finding, MISSING_OBJECTS, SOURCE_RULES, flags_for, names_for,
};
use pyql_catalog::schema::Schema;
use pyql_catalog::source::{CutoverOptions, Phase};
use pyql_engine::source::message::{SnapshotRequest, SourceError, SwitchStep};
use pyql_introspection::definitions::Report;

use crate::agent::Agent;
use crate::define::row_tables;
use crate::failure::{Failure, Result, refuse_any};
use crate::migration::Migration;
use crate::verify::{Compared, unstreamed};
use crate::work::ImportTransaction;
use crate::{carry, counters, load};

/// The write fence is only closed once catching up takes less than this. Each failed attempt allows
/// [`NEAR_STEP`] more, since a distant source or busy nodes never get that near.
const NEAR: Duration = Duration::from_millis(250);
const NEAR_STEP: Duration = Duration::from_millis(100);

/// The number of times that the stream is followed to a marker, to get that near.
const APPROACHES_MAX: u32 = 20;

/// The timeout for closing the write fence, and for following the stream to its end. Tables and large
/// objects that have to be copied again take their own time.
const CLOSED_MAX: Duration = Duration::from_secs(15);

/// The timeout for the replicas to report that they have all writes, and the interval of looks.
const APPLIED_MAX: Duration = Duration::from_secs(10);
const APPLIED_POLL: Duration = Duration::from_millis(2);

/// The timeout for opening the source as a replica, and the time from which a failed call has timed out.
const OPENING_MAX: Duration = Duration::from_secs(120);
const TIMEOUT_MIN: Duration = Duration::from_secs(1);

/// Fails if a report rules out a cutover, or has findings that the owner's order does not accept.
pub(crate) fn check_consent(report: &Report, consent: &Consent) -> Result<()> {
    refuse_cutover(report, &consent.missing(report.findings()))
}

/// Like [`check_consent`], for the later steps of an automatic cutover, whose order was checked when
/// it was given. The import itself can find more to set aside.
pub(crate) fn check_report(report: &Report, options: CutoverOptions) -> Result<()> {
    let unaccepted = if options.sets_aside {
        Vec::new()
    } else {
        report.set_aside_findings()
    };
    refuse_cutover(report, &unaccepted)
}

fn refuse_cutover(report: &Report, unaccepted: &[Finding]) -> Result<()> {
    refuse_any(
        "there can be no cutover",
        report.refusals.iter().chain(&report.cutover_obstacles),
    )?;
    refuse_unaccepted("a cutover", unaccepted)
}

/// Fails if there are findings, and names the flags with which a step accepts them.
pub(crate) fn refuse_unaccepted(step: &str, unaccepted: &[Finding]) -> Result<()> {
    let title = format!(
        "{step} needs {}, or in SQL accept => '{{{}}}', because of these",
        flags_for(unaccepted),
        names_for(unaccepted).join(",")
    );
    // The error may not have room for all, and these two names do not tell the object.
    let mut sorted: Vec<_> = unaccepted.iter().collect();
    sorted.sort_by_key(|finding| [SOURCE_RULES, MISSING_OBJECTS].contains(&finding.kind()));
    let lines: Vec<_> = sorted.into_iter().map(Finding::to_string).collect();
    refuse_any(&title, lines.iter())
}

/// Fails if an automatic cutover would take the source away from programs that write to it.
fn check_unattended(work: &ImportTransaction) -> Result<()> {
    if work.source.automatic.is_some() && work.progress.has_followed {
        return Err(Failure::refused(
            "other programs write to the source, so it is only followed. Stop them or let them retry, and CALL pyql.cutover()",
        ));
    }
    Ok(())
}

/// Whether no table was added, copied again or given more columns.
fn has_same_tables(before: &Schema, after: &Schema) -> bool {
    row_tables(after).into_iter().all(|id| {
        let [old, new] =
            [before, after].map(|schema| schema.table(id).map(|table| table.columns.len()));
        old == new
    })
}

impl Migration {
    /// Cuts over from a source that is followed. An automatic cutover has no `consent` of its own.
    /// Returns notices.
    pub(crate) async fn cut_over(
        &mut self,
        options: CutoverOptions,
        consent: Option<Consent>,
    ) -> Result<Vec<String>> {
        let check = |report: &Report| match &consent {
            Some(consent) => check_consent(report, consent),
            None => check_report(report, options),
        };
        // This also tries the constraints that are missing, and the privileges.
        self.import().await?;
        check(&self.report)?;
        let source = self.site.source()?;
        check_unattended(&ImportTransaction::begin(&self.site).await?)?;
        let compared = Box::pin(self.verify_while_following()).await?;
        let accepts_views = match &consent {
            Some(consent) => consent.accepts(DIFFERENT_VIEWS),
            None => options.accepts_views.unwrap_or(options.sets_aside),
        };
        let mut notices = compared.verdict(accepts_views)?;
        check(&self.report)?;
        self.show_activity(Some("preparing the cutover"));
        Box::pin(self.note_published()).await?;
        let agent = self.agent()?;
        self.approach(&agent, source.number).await?;
        let began = self.now();
        self.site
            .update(|source| {
                (source.phase, source.number) = (Phase::CuttingOver, source.number + 1)
            })
            .await?;
        let closed = Box::pin(self.close_source(&agent)).await;
        self.end_cutover().await?;
        closed?;
        notices.push(format!(
            "pyql accepts the writes; they were refused for {:.2} s",
            self.now().since(began).as_secs_f64()
        ));
        self.settle().await?;
        Ok(notices)
    }

    /// Compares all rows, and records the result.
    async fn verify_while_following(&mut self) -> Result<Compared> {
        self.show_activity(Some("verifying"));
        self.catch_up_fully().await?;
        let comparison = self.open_comparison().await?;
        let snapshot = comparison.source.clone();
        let is_done = AtomicBool::new(false);
        let comparing = async {
            let compared = comparison.run().await;
            is_done.store(true, Ordering::Relaxed);
            // Its failure must not interrupt a commit of the stream.
            Result::Ok(compared)
        };
        let before = self.site.schema()?;
        let following = async {
            while !is_done.load(Ordering::Relaxed) {
                self.follow().await?;
                if self.known.is_none() {
                    self.import().await?;
                }
            }
            Result::Ok(())
        };
        let compared = try_join(comparing, following)
            .await
            .and_then(|results| results.0);
        if compared.is_err() {
            snapshot.close().await;
        }
        let after = self.site.schema()?;
        let is_disturbed = compared.is_err() && after.version != before.version;
        if is_disturbed || !has_same_tables(&before, &after) {
            let reason = "the source's tables have changed during the verification";
            return Err(SourceError::Outdated(Vec::new(), reason.to_owned()).into());
        }
        let compared = compared?;
        self.site
            .update(|source| source.verification = Some(compared.record()))
            .await?;
        Ok(compared)
    }

    /// Does all that is possible while the source is written.
    async fn approach(&mut self, agent: &Agent, number: u64) -> Result<()> {
        let schema = self.site.schema()?;
        agent
            .switch(number, SwitchStep::InstallFence(schema.clone()))
            .await?;
        self.catch_up().await?;
        load::send_keyless(&self.site, agent, load::keyless_tables(&schema).collect()).await?;
        self.follower
            .iter_mut()
            .for_each(|follower| follower.keyless = Some(Vec::new()));
        for attempt in 0..APPROACHES_MAX {
            let began = self.now();
            self.catch_up().await?;
            self.send_keyless_changes(agent, number).await?;
            if self.now().since(began) < NEAR + NEAR_STEP * attempt {
                return Ok(());
            }
        }
        Err(SourceError::Busy("pyql is too far behind the source".to_owned()).into())
    }

    async fn send_keyless_changes(&mut self, agent: &Agent, number: u64) -> Result<()> {
        let changes = self
            .follower
            .as_mut()
            .and_then(|follower| follower.keyless.as_mut())
            .map(std::mem::take);
        let changes = changes
            .ok_or_else(|| SourceError::Failed("the change stream was interrupted".to_owned()))?;
        load::send_changes(agent, number, changes).await
    }

    async fn close_source(&mut self, agent: &Agent) -> Result<()> {
        let source = self.site.source()?;
        let runtime = self.site.cluster.runtime.clone();
        let too_long = |_| SourceError::Busy("the cutover has taken too long".to_owned());
        let closing = agent.switch(source.number, SwitchStep::CloseFence);
        runtime
            .timeout(CLOSED_MAX, closing)
            .await
            .map_err(too_long)??;
        if let Some(known) = &self.known {
            carry::stage_large_objects(&self.site, agent, self.site.schema()?, known).await?;
        }
        let drained = runtime.timeout(CLOSED_MAX, async {
            self.catch_up().await?;
            self.send_keyless_changes(agent, source.number).await?;
            agent.poll().await
        });
        let polled = drained.await.map_err(too_long)??;
        let known = self
            .known
            .clone()
            .filter(|definitions| definitions.fingerprint == polled.fingerprint);
        let known = known.ok_or_else(|| {
            SourceError::Outdated(
                Vec::new(),
                "the source's definitions have changed during the cutover".to_owned(),
            )
        })?;
        let mut work = ImportTransaction::begin(&self.site).await?;
        check_unattended(&work)?;
        let schema = work.schema();
        let again = unstreamed(&schema, &known);
        if !again.is_empty() {
            let snapshot = agent
                .snapshot(SnapshotRequest {
                    schema: schema.clone(),
                    fingerprint: None,
                    has_position: false,
                })
                .await?;
            work.statements
                .executor()
                .truncate(&again.clone().into_iter().collect::<Vec<_>>())
                .await?;
            work.progress.unloaded.clone_from(&again);
            work = load::load(work, &snapshot, &known, &self.manager.source).await?;
            snapshot.close().await;
        }
        counters::take_from_source(&mut work, agent).await?;
        work.commit().await?;
        load::send_keyless(
            &self.site,
            agent,
            load::keyless_tables(&schema)
                .filter(|table| again.contains(table))
                .collect(),
        )
        .await?;
        self.adopt(agent, false).await
    }

    /// Imports a source whose changes are not followed, with its write fence closed, and cuts over.
    pub(crate) async fn cut_over_fenced(&mut self, options: CutoverOptions) -> Result<()> {
        self.import().await?;
        check_report(&self.report, options)?;
        Box::pin(self.note_published()).await?;
        let agent = self.agent()?;
        let schema = self.site.schema()?;
        if !options.copies_nothing {
            load::send_keyless(&self.site, &agent, load::keyless_tables(&schema).collect()).await?;
        }
        if self
            .known
            .as_ref()
            .map(|definitions| definitions.fingerprint)
            != Some(agent.poll().await?.fingerprint)
        {
            return Err(SourceError::Outdated(
                Vec::new(),
                "the source's definitions have changed during the import".to_owned(),
            )
            .into());
        }
        // After an interruption from here on, the triggers must be back before definitions are read.
        let mut work = ImportTransaction::begin(&self.site).await?;
        work.progress.position = None;
        work.commit().await?;
        self.adopt(&agent, options.copies_nothing).await?;
        self.end_cutover().await?;
        self.settle().await
    }

    /// Makes the source a replica, which has the rows of the last write.
    async fn adopt(&self, agent: &Agent, is_alone: bool) -> Result<()> {
        let cluster = &self.site.cluster;
        agent
            .switch(
                self.site.source()?.number,
                SwitchStep::SetAside(self.site.schema()?),
            )
            .await?;
        let applied = cluster.runtime.timeout(APPLIED_MAX, async {
            loop {
                match cluster.replicas.end_of_writes() {
                    Some(end) => return end,
                    None => cluster.runtime.sleep(APPLIED_POLL).await,
                }
            }
        });
        let (applied, checksum) = applied.await.map_err(|_| {
            SourceError::Busy("the replicas have not applied all writes".to_owned())
        })?;
        agent
            .switch(
                self.site.source()?.number,
                SwitchStep::Adopt {
                    schema: self.site.schema()?,
                    applied,
                    checksum,
                },
            )
            .await?;
        // Writes will wait for the replica, and opening it takes longer than they may.
        let handle = self.handle()?;
        let runtime = &cluster.runtime;
        let deadline = runtime.now() + OPENING_MAX;
        loop {
            let asked = runtime.now();
            let Err(fault) = handle.endpoint.position().await else {
                break;
            };
            // The agent goes on opening a distant database after the call has timed out.
            let has_timed_out = fault.is_unreachable() && runtime.now().since(asked) >= TIMEOUT_MIN;
            if !has_timed_out || runtime.now() >= deadline {
                return Err(SourceError::Failed(fault.to_string()).into());
            }
        }
        Ok(cluster
            .replicas
            .in_sync_set()
            .adopt(&handle, applied, is_alone)
            .await?)
    }

    /// Completes a cutover that is decided, and undoes any other.
    pub(crate) async fn end_cutover(&mut self) -> Result<()> {
        self.show_activity(None);
        let source = self.site.source()?;
        if self.replica_state(&source)? == Some(ReplicaState::Followed) {
            self.follower
                .iter_mut()
                .for_each(|follower| follower.keyless = None);
            self.site
                .update(|source| {
                    (source.phase, source.number) = (Phase::Following, source.number + 1)
                })
                .await?;
            return self.settle().await;
        }
        self.follower = None;
        self.reset_lag();
        let mut work = ImportTransaction::begin(&self.site).await?;
        work.drop_progress_table().await?;
        Box::pin(self.adjust_native_mode(&mut work.statements)).await?;
        let source = work.source_mut();
        (source.phase, source.automatic) = (Phase::Serving, None);
        work.commit().await
    }

    /// Does what is left in the source after a phase was logged: it opens the write fence, or ends
    /// the capture.
    pub(crate) async fn settle(&mut self) -> Result<()> {
        let source = self.site.source()?;
        if self.settled != Some(source.number) {
            let agent = self.agent()?;
            if source.phase != Phase::Serving {
                agent.switch(source.number, SwitchStep::OpenFence).await?;
            }
            if source.phase != Phase::Following {
                agent.switch(source.number, SwitchStep::StopCapture).await?;
            }
            self.settled = Some(source.number);
        }
        Ok(())
    }
}
