//! The steps and orders that concern each source of a data cluster.

use std::sync::Arc;
use std::time::Duration;

use pyql_base::error::{Error, SqlState};
use pyql_catalog::consent::Consent;
use pyql_catalog::source::{Phase, Source};
use pyql_catalog::{EngineKind, ReplicaState};
use pyql_engine::source::message::{SourceError, SwitchStep};
use pyql_manager::source::{Order, Reply};
use uuid::Uuid;

use super::{AUTOMATIC_FAILURES_MAX, COUNTERS_PAUSE, Driver};
use crate::carry::{follow_logins, follow_revoked_logins};
use crate::counters;
use crate::failure::{Failure, Result};
use crate::leaving::Scope;
use crate::migration::Migration;
use crate::verify::Comparison;

/// The interval at which an arrival looks whether its source is in sync.
const ARRIVAL_POLL: Duration = Duration::from_millis(100);

/// The interval at which a source is asked for its logins.
const LOGINS_PAUSE: Duration = Duration::from_secs(5);

impl Driver {
    fn sources(&self) -> Result<Vec<Arc<Source>>> {
        Ok(self.migration.site.schema()?.sources().cloned().collect())
    }

    /// The step of a data cluster whose objects do not all come from one source.
    pub(super) async fn step_shared(&mut self) -> Result<Duration> {
        Box::pin(self.accept_direct_changes()).await?;
        let mut changed = None;
        for source in self.sources()? {
            changed = changed.or(self.follow_drift(&source).await);
        }
        self.follow_logins().await;
        let sources = self.sources()?;
        self.told_counters
            .retain(|id, _| sources.iter().any(|source| source.database == *id));
        let refusal = self.acceptance.clone().and_then(Result::err);
        let changed = refusal.or(self.logins_failure.clone()).or(changed);
        for source in &sources {
            if self.migration.replica_state(source)?.is_none() {
                if source.share.arrival.is_some() {
                    // Its agent then asks again.
                    self.answer_awaiting(&Err(
                        Error::unavailable("the join was interrupted").into()
                    ));
                }
                let mut other = self.migration.of(source.database);
                Box::pin(self.migration_of(&mut other)?.forget_source()).await?;
                return Ok(Duration::ZERO);
            }
            // One that does not answer must not hold up the others.
            let _ = self.tend(source).await;
        }
        let Some(source) = sources.iter().find(|source| source.share.arrival.is_some()) else {
            self.show_error(changed.as_ref());
            self.answer_awaiting(&Ok(()));
            return Ok(COUNTERS_PAUSE);
        };
        self.migration.manager.source.report_on(source.database);
        let mut migration = self.migration.of(source.database);
        let failure = match Box::pin(migration.arrive()).await {
            Ok(true) => {
                self.answer_awaiting(&Ok(()));
                return Ok(Duration::ZERO);
            }
            Ok(false) => return Ok(ARRIVAL_POLL),
            Err(failure) => failure,
        };
        if !failure.is_lasting()
            && (self.failures < AUTOMATIC_FAILURES_MAX || matches!(failure, Failure::Cluster(_)))
        {
            return Err(failure);
        }
        self.show_error(Some(&failure));
        let given_up = Box::pin(migration.give_up_arrival()).await;
        self.answer_awaiting(&Err(match failure {
            Failure::Source(SourceError::Failed(reason)) => Failure::refused(reason),
            other => other,
        }));
        given_up.map(|()| Duration::ZERO)
    }

    /// Keeps the sequences of a PostgreSQL source near those of the data cluster, in case that is lost.
    /// The other engines raise their counters with the rows.
    pub(super) async fn tend(&mut self, source: &Source) -> Result<()> {
        let migration = self.migration.of(source.database);
        if migration.replica_state(source)? != Some(ReplicaState::InSync) {
            self.told_counters.remove(&source.database);
            Box::pin(migration.refill_if_allowed()).await?;
            return Ok(());
        }
        migration.manager.joins.list_replicas_in_source().await?;
        if let Err(failure) = Box::pin(migration.note_published()).await {
            tracing::debug!(reason = failure.reason(), "publications were not read");
        }
        let agent = migration.agent()?;
        let schema = migration.site.adopted()?;
        let counters = counters::for_source(&migration.site.cluster, &schema);
        let told = self.told_counters.entry(source.database).or_default();
        if agent.0.engine() == EngineKind::Postgres && counters != *told {
            agent
                .switch(source.number, SwitchStep::SetCounters(counters.clone()))
                .await?;
            *told = counters;
        }
        Ok(())
    }

    /// Follows the direct changes of a source's catalog. Returns what the operator has to know of them.
    pub(super) async fn follow_drift(&mut self, source: &Source) -> Option<Failure> {
        let migration = self.migration.of(source.database);
        let attempted = self.drift.entry(source.database).or_default();
        let followed = Box::pin(migration.follow_drift(attempted)).await;
        let source = migration.site.source().ok()?;
        match followed {
            Ok(true) => self.logins_asked = None,
            Ok(false) => {}
            Err(failure) if failure.is_lasting() => {
                let reason = failure.reason();
                return Some(Failure::refused(format!(
                    "the direct changes of the source are not followed: {reason}"
                )));
            }
            Err(failure) => tracing::debug!(
                reason = failure.reason(),
                "the direct changes of the source were not followed"
            ),
        }
        let unimported = source.carried.unimported.values().next();
        unimported.map(|change| Failure::refused(change.reason.clone()))
    }

    /// Follows the passwords of the first source, if that is due.
    pub(super) async fn follow_logins(&mut self) {
        let migration = &self.migration;
        let now = migration.now();
        if self
            .logins_asked
            .is_some_and(|asked| now.since(asked) < LOGINS_PAUSE)
        {
            return;
        }
        let (Ok(source), Ok(agent)) = (migration.site.source(), migration.agent()) else {
            return;
        };
        let state = migration.replica_state(&source);
        let is_in_sync = matches!(state, Ok(Some(ReplicaState::InSync)));
        if !is_in_sync && source.carried.passwords.is_empty() {
            return;
        }
        self.logins_asked = Some(now);
        let followed = if is_in_sync {
            Box::pin(follow_logins(&migration.site, &agent, &source)).await
        } else {
            Box::pin(follow_revoked_logins(&migration.site, &agent, &source)).await
        };
        self.logins_failure = followed.err().map(|failure| {
            let reason = failure.reason();
            Failure::refused(format!(
                "the roles and passwords of the source are not followed: {reason}"
            ))
        });
    }

    /// Gives a source back; with `None`, the only source.
    pub(super) async fn remove_source(
        &mut self,
        database: Option<Uuid>,
        consent: &Consent,
    ) -> Result<Vec<String>> {
        let sources = self.sources()?;
        let first = self.migration.site.source()?.database;
        if database.is_none() && sources.len() > 1 {
            return Err(Failure::refused(
                "the pyql database has several sources: name one with CALL pyql.remove(endpoint)",
            ));
        }
        let mut other = self.migration.of(database.unwrap_or(first));
        let source = other.site.source()?;
        if source.phase == Phase::HandedOver {
            return Err(Failure::refused(format!(
                "the database was handed over to {}, so there is no source to remove. \
                 `pyql move reopen` lets pyql accept writes again, although that database may accept writes too",
                source.location
            )));
        }
        let migration = self.migration_of(&mut other)?;
        let notes = migration
            .leave(Scope::Source(source.database), consent)
            .await?;
        self.end_arrival_of(&source);
        Ok(notes)
    }

    /// See [`Order::UndoJoin`].
    pub(super) async fn undo_join(&mut self, database: Uuid) -> Result<Vec<String>> {
        let mut other = self.migration.of(database);
        let source = other.site.source()?;
        // The join may have succeeded at the last moment.
        if source.phase == Phase::Serving && !source.is_joining() {
            return self
                .remove_source(Some(database), &Consent::default())
                .await;
        }
        Box::pin(self.migration_of(&mut other)?.undo_join()).await?;
        self.end_arrival_of(&source);
        Ok(Vec::new())
    }

    /// Returns the driver's own steps if `other` is for the first source, since they know its stream.
    fn migration_of<'a>(&'a mut self, other: &'a mut Migration) -> Result<&'a mut Migration> {
        let is_first = other.site.database == Some(self.migration.site.source()?.database);
        Ok(if is_first { &mut self.migration } else { other })
    }

    /// Answers those who wait for the tables of a source that is gone.
    fn end_arrival_of(&mut self, source: &Source) {
        if source.share.arrival.is_some() {
            self.answer_awaiting(&Err(Failure::refused(
                "the source was removed during its import",
            )));
        }
    }

    /// Repairs the only source. Of several, repairs those that are quarantined or were found to differ.
    pub(super) async fn repair_sources(&mut self) -> Result<Vec<String>> {
        let mut sources = self.sources()?;
        if sources.len() < 2 {
            return self.migration.repair_source().await;
        }
        sources.retain(|source| {
            let differs = source
                .verification
                .as_ref()
                .is_some_and(|verification| verification.unequal().next().is_some());
            differs
                || matches!(
                    self.migration.replica_state(source),
                    Ok(Some(ReplicaState::Quarantined))
                )
        });
        if sources.is_empty() {
            return Err(Failure::refused(
                "no source is quarantined, or differed at the last CALL pyql.verify()",
            ));
        }
        let mut results = Vec::new();
        for source in sources {
            results.push(self.migration.of(source.database).repair_source().await);
        }
        Ok(results.into_iter().collect::<Result<Vec<_>>>()?.concat())
    }

    async fn open_comparisons(&mut self) -> Result<Vec<(Uuid, Comparison)>> {
        if Arc::strong_count(&self.verifying) > 1 {
            return Err(Error::new(SqlState::OBJECT_IN_USE, "a verification is running").into());
        }
        let first = self.migration.site.source()?;
        if first.phase != Phase::Serving {
            let opened = self
                .while_following(|migration| Box::pin(migration.open_comparison()))
                .await?;
            return Ok(vec![(first.database, opened)]);
        }
        let mut all = Vec::new();
        for source in self.sources()? {
            all.push((
                source.database,
                self.migration.of(source.database).open_comparison().await?,
            ));
        }
        Ok(all)
    }

    /// Opens the snapshots, and compares them in a task of its own.
    pub(super) async fn verify(&mut self, mut reply: Reply) {
        let comparisons = match self.open_comparisons().await {
            Ok(comparisons) => comparisons,
            Err(failure) => return drop(reply.send(Err(failure.into_error()))),
        };
        let manager = self.migration.manager.clone();
        let running = self.verifying.clone();
        self.group.spawn("verify the source", async move {
            let mut results = Vec::new();
            for (database, comparison) in comparisons {
                let compared = tokio::select! {
                    biased;
                    () = reply.closed() => return,
                    compared = Box::pin(comparison.run()) => compared,
                };
                results.push(match compared {
                    Ok(compared) => {
                        let recorded = manager
                            .source
                            .order(Order::Record(database, compared.record()))
                            .await;
                        recorded.and(compared.verdict(false).map_err(Failure::into_error))
                    }
                    Err(failure) => Err(failure.into_error()),
                });
            }
            drop(running);
            let notices: std::result::Result<Vec<_>, Error> = results.into_iter().collect();
            let _ = reply.send(notices.map(|notices| notices.concat()));
        });
    }
}
