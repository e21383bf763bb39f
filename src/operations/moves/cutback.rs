//! Moves the writes from the data cluster back to the source.
//!
//! The data cluster closes for writes, and the source confirms that it has all of them. The cutback is
//! decided when the log ends the source's replica. Its write fence opens after that.

use pyql_catalog::schema::Schema;
use pyql_catalog::source::Phase;
use pyql_catalog::{EngineKind, ReplicaState};
use pyql_engine::ownership::{Conflict, ObjectName};
use pyql_engine::source::message::{Position, SourceError, SourceRequest, SwitchStep};

use crate::failure::{Failure, Result};
use crate::migration::Migration;
use crate::work::ImportTransaction;
use crate::{counters, define};

const MISSED_CHANGES: &str = "the source has missed schema changes. Its table pyql.pending lists what it still lacks, \
    and a table that could not be altered is now in its schema pyql_kept";

impl Migration {
    /// With `discards`, the source need not be in sync, and all its rows are imported again.
    pub(crate) async fn cut_back(&mut self, discards: bool) -> Result<Vec<String>> {
        self.site.expect_whole("a cutback").await?;
        if !discards {
            self.await_sync().await?;
        }
        self.check_cutback(discards)?;
        let agent = self.agent()?;
        let schema = self.site.schema()?;
        let chosen = self.tables_to_follow(&schema, discards).await?;
        // Schema changes through pyql have changed both sides alike.
        let mut scope = self.site.scope(&chosen, schema.clone())?;
        scope.skips_stream = false;
        let definitions = agent.examine(scope).await?;
        let has_stream = definitions.report.stream_obstacles.is_empty();
        self.site.update(|source| source.number += 1).await?;
        let number = self.site.source()?.number;
        if has_stream {
            agent
                .switch(number, SwitchStep::StartCapture(schema.clone()))
                .await?;
        }
        let began = self.now();
        let mut work = ImportTransaction::begin(&self.site).await?;
        if work.schema().version.0 != schema.version.0 + 1 {
            return Err(
                SourceError::Busy("the schema has changed during the cutback".to_owned()).into(),
            );
        }
        let source = work.source_mut();
        (source.phase, source.has_stream, source.chosen) = (Phase::CuttingBack, has_stream, chosen);
        source.imported = define::remembered(&definitions);
        work.commit().await?;
        let decided = self.decide_cutback(discards).await;
        self.end_cutback(decided.clone().ok()).await?;
        decided?;
        let mut notices = vec![format!(
            "the source accepts the writes; they were refused for {:.2} s",
            self.now().since(began).as_secs_f64()
        )];
        if !has_stream {
            notices.push("its changes cannot be followed, so the pyql database shows no tables until the next cutover".to_owned());
        }
        Ok(notices)
    }

    /// Updates the list of `--tables` with the tables that were created, renamed or dropped through
    /// pyql. Fails if that would add a table of the source's owner. With `discards`, changes that the
    /// source has missed do not count.
    async fn tables_to_follow(&self, schema: &Schema, discards: bool) -> Result<Vec<String>> {
        let chosen = self.site.source()?.chosen.clone();
        let tables: Vec<_> = schema
            .tables
            .values()
            .filter(|table| !schema.views.contains_key(&table.id))
            .collect();
        // An empty list means all tables of the source, so a list must not become empty.
        if chosen.is_empty() || tables.is_empty() {
            return Ok(chosen);
        }
        let mut names: Vec<_> = tables
            .iter()
            .map(|table| table.flat_name().into_owned())
            .collect();
        let mut added = Vec::new();
        let mut removed = Vec::new();
        for (table, name) in tables.iter().zip(&names) {
            if !chosen.contains(name) {
                added.push((
                    name.clone(),
                    ObjectName::relation(table.namespace, &table.name),
                ));
            }
        }
        let handle = self.handle()?;
        let has_schemas = handle.endpoint.engine() == EngineKind::Postgres;
        for name in chosen.iter().filter(|name| !names.contains(name)) {
            removed.push((name.clone(), ObjectName::flat(name)));
            // Any dot of a flat name can end the name of a schema.
            if has_schemas {
                for (dot, _) in name.match_indices('.') {
                    let object = ObjectName {
                        schema: name[..dot].to_owned(),
                        ..ObjectName::flat(&name[dot + 1..])
                    };
                    removed.push((name.clone(), object));
                }
            }
        }
        let asked: Vec<_> = added
            .iter()
            .chain(&removed)
            .map(|entry| entry.1.clone())
            .collect();
        let Some(found) = handle.endpoint.inventory(asked).await else {
            return Ok(names);
        };
        for (name, object) in added {
            if found.check_table(&object).is_err() {
                return Err(Failure::refused(Conflict::Taken(object).to_string()));
            }
            if discards && found.mark(&object).is_none() {
                names.retain(|other| *other != name);
            }
        }
        removed.retain(|entry| discards && found.owns(&entry.1));
        names.extend(removed.into_iter().map(|entry| entry.0));
        Ok(if names.is_empty() { chosen } else { names })
    }

    fn check_cutback(&self, discards: bool) -> Result<()> {
        let source = self.site.source()?;
        let cluster = &self.site.cluster;
        let refusal = if source.phase != Phase::Serving {
            "the pyql database does not accept the writes now"
        } else if !discards && self.replica_state(&source)? != Some(ReplicaState::InSync) {
            "the source is not in sync; pyql.source says why. If it is quarantined, repair it or discard what it lacks"
        } else if cluster
            .definition()?
            .in_sync()
            .all(|replica| replica.endpoint == source.database)
        {
            "the source is the only replica in sync. Add another, or give it back with `pyql release`"
        } else if cluster
            .log
            .with_signals(|signals| !signals.prepared.all().is_empty())
        {
            "there are prepared transactions"
        } else {
            return Ok(());
        };
        Err(Failure::refused(refusal))
    }

    /// Returns the position from which the source can be followed, unless its rows are unknown.
    async fn decide_cutback(&self, discards: bool) -> Result<Option<Position>> {
        let agent = self.agent()?;
        let source = self.site.source()?;
        let schema = self.site.schema()?;
        if self
            .site
            .cluster
            .log
            .with_signals(|signals| !signals.prepared.all().is_empty())
        {
            return Err(Failure::refused("there are prepared transactions"));
        }
        agent
            .switch(
                source.number,
                SwitchStep::SetCounters(counters::for_source(&self.site.cluster, &schema)),
            )
            .await?;
        let mut position = None;
        if !discards {
            let drained = agent.drain(source.number, &schema, source.has_stream).await;
            position = Some(drained.map_err(|failure| match failure {
                Failure::Source(SourceError::Lost(reason)) => {
                    Failure::refused(format!("the source is not in sync: {reason}"))
                }
                other => other,
            })?);
        }
        self.site
            .cluster
            .replicas
            .in_sync_set()
            .demote(&*self.handle()?)
            .await?;
        Ok(position)
    }

    /// Completes a cutback that is decided, and undoes any other. `decided` is the result of
    /// [`Migration::decide_cutback`], if this term knows it.
    pub(crate) async fn end_cutback(&mut self, decided: Option<Option<Position>>) -> Result<()> {
        let source = self.site.source()?;
        let schema = self.site.schema()?;
        if self.replica_state(&source)? != Some(ReplicaState::Followed) {
            return self
                .site
                .update(|source| source.phase = Phase::Serving)
                .await;
        }
        let position = match decided {
            Some(position) => position,
            None => match self
                .agent()?
                .drain(source.number, &schema, source.has_stream)
                .await
            {
                Err(Failure::Source(SourceError::Lost(_) | SourceError::Busy(_))) => None,
                drained => Some(drained?),
            },
        };
        let mut work = ImportTransaction::begin(&self.site).await?;
        work.create_progress_table().await?;
        work.progress.last_key = counters::last_hidden_key(&self.site.cluster, &schema);
        work.progress.position = if source.has_stream { position } else { None };
        work.source_mut().phase = match (source.has_stream, &work.progress.position) {
            (true, Some(_)) => Phase::Following,
            (true, None) => Phase::Importing,
            (false, _) => Phase::Standby,
        };
        work.commit().await?;
        (self.known, self.settled) = (None, None);
        self.settle().await
    }

    /// Has the rows in which the source differs overwritten, and waits a while for that. Returns notices.
    pub(crate) async fn repair_source(&self) -> Result<Vec<String>> {
        if self.site.source()?.phase != Phase::Serving {
            return Err(Failure::refused(
                "the source accepts the writes, so its rows are right; CALL pyql.reimport() takes them",
            ));
        }
        let handle = self.handle()?;
        let schema = self.site.schema()?;
        let mut notes = self.prepare_refill(true).await?.unwrap_or_default();
        // Without this check the repair could overwrite the owner's own tables.
        match handle
            .endpoint
            .ask_source(SourceRequest::CheckRepair(schema.clone()))
            .await
        {
            Err(SourceError::Failed(reason)) => {
                let message =
                    format!("the source's tables cannot be checked: {reason}. Start its agent");
                return Err(SourceError::Failed(message).into());
            }
            checked => drop(checked?),
        }
        // The log has the exact statements of missed schema changes. Without it, only PostgreSQL gets them.
        let position = handle.endpoint.position().await;
        if position.is_ok_and(|position| position.schema != schema.version) {
            self.site
                .cluster
                .replicas
                .in_sync_set()
                .request_repair(handle.id, false)
                .await?;
            if !self.await_sync().await? && handle.endpoint.engine() == EngineKind::Postgres {
                notes.push(MISSED_CHANGES.to_owned());
            }
        }
        handle.update(|status| status.may_overwrite = true);
        let requested = self
            .site
            .cluster
            .replicas
            .in_sync_set()
            .request_repair(handle.id, true)
            .await;
        requested.inspect_err(|_| handle.update(|status| status.may_overwrite = false))?;
        let is_in_sync = self.await_sync().await?;
        let source = self.site.source()?;
        if self.replica_state(&source)? == Some(ReplicaState::Quarantined) {
            // A comparison may have quarantined the source before any copy began.
            handle.update(|status| status.may_overwrite = false);
            return Err(Failure::refused(
                "the repair has failed, and the source is still quarantined; `pyql move` shows the reason",
            ));
        }
        let goes_on = "the source is not in sync yet; pyql.replicas shows its repair";
        notes.extend((!is_in_sync).then(|| goes_on.to_owned()));
        Ok(notes)
    }
}
