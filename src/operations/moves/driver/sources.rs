//! The steps and orders that concern each source of a data cluster.

use std::sync::Arc;
use std::time::Duration;

use pyql_base::error::{Error, SqlState};
use pyql_base::runtime::Instant;
use pyql_catalog::source::{Phase, Source};
use pyql_catalog::{EngineKind, ReplicaState};
use pyql_engine::source::message::{SourceError, SwitchStep};
use pyql_manager::source::{Order, Reply};
use pyql_types::id::SchemaVersion;
use uuid::Uuid;

use super::{AUTOMATIC_FAILURES_MAX, COUNTERS_PAUSE, Driver};
use crate::carry::follow_logins;
use crate::counters;
use crate::failure::{Failure, Result};
use crate::verify::Comparison;

/// The interval at which an arrival looks whether its source is in sync.
const ARRIVAL_POLL: Duration = Duration::from_millis(100);

/// The interval at which a source is asked for its logins.
const LOGINS_PAUSE: Duration = Duration::from_secs(5);

/// The factor by which the pause after a search for direct changes is longer than the search.
const DRIFT_PAUSE_FACTOR: u32 = 50;

/// The result of the last search for direct changes of a source's definitions.
pub(super) struct Drift {
    found: Option<Failure>,
    schema: SchemaVersion,
    valid_until: Instant,
}

impl Driver {
    fn sources(&self) -> Result<Vec<Arc<Source>>> {
        Ok(self.migration.site.schema()?.sources().cloned().collect())
    }

    /// The step of a data cluster whose objects do not all come from one source.
    pub(super) async fn step_shared(&mut self) -> Result<Duration> {
        Box::pin(self.accept_direct_changes()).await?;
        self.follow_logins().await;
        let sources = self.sources()?;
        self.told_counters
            .retain(|id, _| sources.iter().any(|source| source.database == *id));
        let mut changed = self
            .acceptance
            .clone()
            .and_then(Result::err)
            .or(self.logins_failure.clone());
        for source in &sources {
            if self.migration.replica_state(source)?.is_none() {
                if source.share.arrival.is_some() {
                    // Its agent then asks again.
                    self.answer_awaiting(&Err(
                        Error::unavailable("the join was interrupted").into()
                    ));
                }
                self.remove_source(Some(source.database)).await?;
                return Ok(Duration::ZERO);
            }
            // One that does not answer must not hold up the others.
            changed = changed.or(self.tend(source).await.ok().flatten());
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
    /// The other engines raise their counters with the rows. Returns a report on definitions of other
    /// programs. The replica's own tables are then intact, so it stays in sync.
    pub(super) async fn tend(&mut self, source: &Source) -> Result<Option<Failure>> {
        let migration = self.migration.of(source.database);
        if migration.replica_state(source)? != Some(ReplicaState::InSync) {
            self.told_counters.remove(&source.database);
            Box::pin(migration.refill_if_allowed()).await?;
            return Ok(None);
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
        let has_only_tables = schema.partitioning.is_empty()
            && schema.views.is_empty()
            && schema.routines.is_empty()
            && schema.types.is_empty();
        if has_only_tables || agent.0.engine() != EngineKind::Postgres {
            return Ok(None);
        }
        let began = migration.now();
        self.drift
            .retain(|_, drift| drift.schema == schema.version && began < drift.valid_until);
        if let Some(known) = self.drift.get(&source.database) {
            return Ok(known.found.clone());
        }
        let found = agent.check_drift().await.err();
        let now = migration.now();
        let drift = Drift {
            found: found.clone(),
            schema: schema.version,
            valid_until: now + now.since(began) * DRIFT_PAUSE_FACTOR,
        };
        self.drift.insert(source.database, drift);
        Ok(found)
    }

    /// Follows the passwords of the first source, if that is due. While it is out of sync, the roles stay
    /// as they are, since its server may have gone back in time.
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
        if !matches!(
            migration.replica_state(&source),
            Ok(Some(ReplicaState::InSync))
        ) {
            return;
        }
        self.logins_asked = Some(now);
        let followed = Box::pin(follow_logins(&migration.site, &agent, &source)).await;
        self.logins_failure = followed.err().map(|failure| {
            let reason = failure.reason();
            Failure::refused(format!(
                "the roles and passwords of the source are not followed: {reason}"
            ))
        });
    }

    /// Gives a source back; with `None`, the only source.
    pub(super) async fn remove_source(&mut self, database: Option<Uuid>) -> Result<Vec<String>> {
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
        let migration = if source.database == first {
            &mut self.migration
        } else {
            &mut other
        };
        let detached = migration.detach(false).await;
        if source.share.arrival.is_some() {
            self.answer_awaiting(&Err(Failure::refused(
                "the source was removed during its import",
            )));
        }
        Ok(detached?.into_notices())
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
