//! Imports tables while the data cluster serves others: those of another database, or more of a source.
//!
//! The database first gets in sync as a source whose tables are all [managed](pyql_catalog::adoption).
//! Its own tables are then defined as hidden tables, fenced and copied, and one log entry adopts them.
//! Until that entry they are managed tables in their own database, too, so all replicas stay equal.
//! An import that is interrupted begins again.

mod admission;
mod definitions;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use pyql_catalog::adoption::Arrival;
use pyql_catalog::schema::Schema;
use pyql_catalog::source::{CutoverOptions, ImportedObject};
use pyql_catalog::{EngineKind, ReplicaState};
use pyql_engine::source::message::{SnapshotRequest, SourceError, SwitchStep};
use pyql_introspection::definitions::{Definitions, Object, Report};

pub(crate) use self::definitions::keep_order;
use crate::attachment::RELEASE_MAX;
use crate::cutover::check_report;
use crate::define::{self, row_tables};
use crate::failure::{Failure, Result};
use crate::migration::Migration;
use crate::work::ImportTransaction;
use crate::{carry, counters, load};

/// The number of failed attempts to fill the database after which its import is given up.
const COPIES_MAX: u32 = 4;

/// What the steps of one attempt share.
struct Attempt {
    arrival: Arrival,
    definitions: Definitions,
    report: Report,
    /// What was created before the rows.
    imported: BTreeMap<String, ImportedObject>,
    last_key: i64,
}

fn arriving(schema: &Schema) -> Arc<Schema> {
    Arc::new(schema.with_relations(&|oid| schema.is_internal(oid)))
}

impl Migration {
    /// Imports the tables that the source is bringing. Returns `false` while it is not in sync.
    pub(crate) async fn arrive(&mut self) -> Result<bool> {
        let source = self.site.source()?;
        let state = self.replica_state(&source)?;
        if state != Some(ReplicaState::InSync) {
            let status = self.handle()?.status();
            if state == Some(ReplicaState::Quarantined) || status.failed_copies >= COPIES_MAX {
                let reason = status.private_reason.unwrap_or_default();
                return Err(Failure::refused(format!(
                    "the database does not get in sync: {reason}"
                )));
            }
            self.show_activity(Some("waiting for the replica"));
            return Ok(false);
        }
        let Some(arrival) = self.undo_arrival(true).await? else {
            return Ok(true);
        };
        self.show_activity(Some("reading definitions"));
        let definitions = self
            .examine_new(&self.agent()?, source.database, &arrival.tables)
            .await?;
        let mut attempt = Attempt {
            report: definitions.report.clone(),
            arrival,
            definitions,
            imported: BTreeMap::new(),
            last_key: 0,
        };
        Box::pin(self.define_hidden(&mut attempt)).await?;
        attempt.last_key = Box::pin(self.copy_arriving(&attempt.definitions)).await?;
        self.show_activity(Some("creating indexes and constraints"));
        Box::pin(self.adopt_arriving(&mut attempt)).await?;
        self.show_report(attempt.report);
        self.show_activity(None);
        Ok(true)
    }

    async fn define_hidden(&self, attempt: &mut Attempt) -> Result<()> {
        let mut work = ImportTransaction::begin(&self.site).await?;
        let before = work.schema();
        let arrival = &mut attempt.arrival;
        arrival.oids = (before.next_object, u32::MAX);
        let source = work.source_mut();
        source.number += 1;
        (source.share.arrival, source.share.is_defining) = (Some(arrival.clone()), true);
        work.store_source().await?;
        // From here on, the transaction keeps others from changing the schema.
        definitions::keep_new(
            &work.statements,
            work.source.database,
            &mut attempt.definitions,
        )?;
        carry::keep_new(&work, &mut attempt.definitions, &mut attempt.report);
        let found = &attempt.definitions;
        check_report(&found.forecast(), options(arrival))?;
        if found
            .all()
            .any(|definition| definition.identity() == Object::Extension("citext"))
        {
            define::adopt_citext(&mut work, found).await?;
        }
        let earlier = std::mem::take(&mut work.source_mut().imported);
        work = define::create(work, &found.before_rows, &mut attempt.report).await?;
        define::expect_tables(&work, found, &attempt.report)?;
        crate::omitted::record(&mut work, found);
        // SQLite's NOCASE knows only the letters of ASCII, so an ASCII-only citext does not alter it.
        if self.agent()?.0.engine() != EngineKind::Sqlite {
            let altered = define::altered_citext(&work.schema(), before.next_object, found);
            attempt.report.set_aside.extend(altered);
        }
        attempt.imported = std::mem::replace(&mut work.source_mut().imported, earlier);
        let created = found
            .before_rows
            .iter()
            .rev()
            .filter(|row| !row.is_property && attempt.imported.contains_key(&row.object));
        arrival.undo = created.map(|definition| definition.drop.clone()).collect();
        let locale = found.locale.clone().or(self.site.declared_locale()?);
        arrival
            .undo
            .extend(keep_order(&mut work.statements, &before, locale.as_deref()).await?);
        arrival.oids.1 = work.schema().next_object;
        let share = &mut work.source_mut().share;
        (share.arrival, share.is_defining) = (Some(arrival.clone()), false);
        self.commit_new_names(work, &before).await
    }

    /// Returns the last hidden key that a row has got.
    async fn copy_arriving(&self, definitions: &Definitions) -> Result<i64> {
        let agent = self.agent()?;
        let mut work = ImportTransaction::begin(&self.site).await?;
        self.show_activity(Some("closing the guard"));
        agent
            .switch(work.source.number, SwitchStep::FenceArriving(work.schema()))
            .await?;
        let schema = arriving(&work.schema());
        work.progress.unloaded = row_tables(&schema);
        let request = SnapshotRequest {
            schema,
            fingerprint: Some(definitions.fingerprint),
            has_position: false,
        };
        let snapshot = agent.snapshot(request).await?;
        let loaded = load::load(work, &snapshot, definitions, &self.manager.source).await;
        snapshot.close().await;
        let last_key = loaded?.progress.last_key;
        Ok(last_key)
    }

    async fn adopt_arriving(&self, attempt: &mut Attempt) -> Result<()> {
        let agent = self.agent()?;
        let found = &attempt.definitions;
        self.expect_unchanged(attempt).await?;
        let mut work = ImportTransaction::begin(&self.site).await?;
        let before = work.schema();
        if self.replica_state(&work.source)? != Some(ReplicaState::InSync) {
            return Err(SourceError::Failed("it is not in sync".to_owned()).into());
        }
        let source = work.source_mut();
        if source.share.adopted.is_some() || !source.chosen.is_empty() {
            let own = definitions::own_tables(&before, source.database);
            let all = [&source.chosen[..], &own, &attempt.arrival.tables].concat();
            source.chosen = all
                .into_iter()
                .collect::<BTreeSet<_>>()
                .into_iter()
                .collect();
        }
        source.imported.append(&mut attempt.imported);
        source.share.arrival = None;
        source.share.adopt(attempt.arrival.oids);
        let mut share = source.share.clone();
        source.share.adopt((before.next_object, u32::MAX));
        source.share.is_defining = true;
        work.store_source().await?;
        work = Box::pin(carry::complete_more(
            work,
            (&self.site, &agent),
            found,
            &mut attempt.report,
        ))
        .await?;
        define::expect_outlines(&work, found, &attempt.report)?;
        check_report(&attempt.report, options(&attempt.arrival))?;
        work.progress.last_key = attempt.last_key;
        counters::take_for(&mut work, &agent, &arriving(&before)).await?;
        share.adopt((before.next_object, work.schema().next_object));
        work.source_mut().share = share;
        self.commit_new_names(work, &before).await
    }

    /// Fails if the arriving tables were altered during the copy.
    async fn expect_unchanged(&self, attempt: &Attempt) -> Result<()> {
        self.await_sync().await?;
        let agent = self.agent()?;
        let earlier = &attempt.definitions;
        if agent.poll().await?.fingerprint == earlier.fingerprint {
            return Ok(());
        }
        // Schema changes of the other tables alter the fingerprint, too.
        let now = self
            .examine_new(
                &agent,
                self.site.source()?.database,
                &attempt.arrival.tables,
            )
            .await?;
        let [old, new] = [earlier, &now].map(|definitions| {
            definitions
                .all()
                .map(|definition| definition.hash())
                .collect::<BTreeSet<_>>()
        });
        let is_arriving = |object: &str| {
            earlier
                .tables
                .iter()
                .any(|table| object.ends_with(&table.object))
        };
        let added = now.all().find(|definition| {
            !old.contains(&definition.hash()) && is_arriving(&definition.object)
        });
        match earlier
            .all()
            .find(|definition| !new.contains(&definition.hash()))
            .or(added)
        {
            Some(definition) => Err(SourceError::Outdated(
                Vec::new(),
                format!("{} has changed during the import", definition.object),
            )
            .into()),
            None => Ok(()),
        }
    }

    /// Commits unless the owner of another external replica uses one of the new names.
    async fn commit_new_names(&self, work: ImportTransaction, before: &Schema) -> Result<()> {
        let changes = work.statements.transaction.draft().changes().to_vec();
        self.site
            .cluster
            .replicas
            .names()
            .check_names(before, &[], &changes)
            .await?;
        work.commit().await
    }

    /// Frees the arriving tables from the write fence, and drops the hidden objects. Returns the
    /// arrival, which stays in the log if it `goes_on`.
    async fn undo_arrival(&self, goes_on: bool) -> Result<Option<Arrival>> {
        if self
            .site
            .source()?
            .share
            .arrival
            .as_ref()
            .is_some_and(|arrival| arrival.oids != (0, 0))
        {
            // After this entry, no earlier attempt can adopt the tables or fence them.
            self.site.update(|source| source.number += 1).await?;
            let step = SwitchStep::UnfenceArriving(self.site.schema()?);
            self.agent()?
                .switch(self.site.source()?.number, step)
                .await?;
        }
        let mut work = ImportTransaction::begin(&self.site).await?;
        drop_hidden(&mut work).await?;
        let arrival = work.source.share.arrival.clone();
        if !goes_on {
            work.source_mut().share.arrival = None;
        }
        work.commit().await?;
        Ok(arrival)
    }

    /// Leaves the arriving tables to their database, and all of it if it has only joined for them.
    pub(crate) async fn give_up_arrival(&mut self) -> Result<()> {
        let source = self.site.source()?;
        self.show_activity(None);
        if source
            .share
            .arrival
            .as_ref()
            .is_some_and(|arrival| arrival.is_joining)
        {
            self.give_back(source.database, RELEASE_MAX).await?;
            return self.forget_source().await;
        }
        self.undo_arrival(false).await.map(drop)
    }
}

/// Drops the objects of an unfinished import, and no others.
pub(crate) async fn drop_hidden(work: &mut ImportTransaction) -> Result<()> {
    let share = work.source.share.clone();
    let Some(arrival) = &share.arrival else {
        return Ok(());
    };
    for sql in &arrival.undo {
        // It may have gone with another object.
        let Ok(statement) = work.statements.plan(sql) else {
            continue;
        };
        let schema = work.schema();
        let is_hidden = statement
            .changes
            .iter()
            .filter_map(|change| schema.subject_of(change))
            .all(|oid| share.is_arriving(oid));
        if is_hidden {
            work.statements.run(&statement).await?;
        }
    }
    let is_clean = arriving(&work.schema()).tables.is_empty();
    pyql_base::invariant!(is_clean, "tables of an unfinished import are left")
        .map_err(pyql_base::error::Error::from)?;
    work.source_mut().share.arrival = Some(Arrival {
        oids: (0, 0),
        undo: Vec::new(),
        ..arrival.clone()
    });
    Ok(())
}

fn options(arrival: &Arrival) -> CutoverOptions {
    CutoverOptions {
        sets_aside: arrival.sets_aside,
        ..CutoverOptions::default()
    }
}
