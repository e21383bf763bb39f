//! Follows what other programs change in the catalog of a source that is a replica, while clients go on.
//!
//! The agent lists the [parts](pyql_introspection::parts) that differ from the last state seen. One ordinary schema entry
//! makes the same changes, with the rows of new partitions, so that mirrors and backups replay it. The
//! source only records that entry. A change that cannot be imported stays news, and keeps its object
//! from being used.

mod columns;
mod redefine;
mod selection;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use pyql_catalog::group::Format;
use pyql_catalog::schema::Schema;
use pyql_catalog::source::{Source, Unimported};
use pyql_catalog::{EngineKind, ReplicaState};
use pyql_engine::source::message::{DirectChanges, Followed, SourceError, SourceRequest};
use pyql_introspection::access::Target;
use pyql_introspection::definitions::Definitions;
use pyql_introspection::parts::{PartChange, PartKind};
use pyql_source::layout::stores_rows;
use pyql_types::id::TableId;

use crate::agent::Agent;
use crate::define::is_of_definition;
use crate::failure::{Failure, Result};
use crate::migration::Migration;
use crate::work::ImportTransaction;
use crate::{carry, counters, load};

/// The timeout for the list of changes, during which orders wait.
const ANSWER_MAX: Duration = Duration::from_secs(10);

/// Why changes cannot be imported, by the ids of their parts.
pub(crate) type Refusals = BTreeMap<String, String>;

/// The changes that one log entry is to follow.
struct Attempt<'a> {
    agent: &'a Agent,
    /// All changes that the agent has listed.
    found: &'a DirectChanges,
    /// Those that concern the data cluster.
    selected: Vec<&'a PartChange>,
    definitions: Definitions,
    refusals: Refusals,
    /// The objects that other changes keep from being used.
    unimported: BTreeMap<u32, Unimported>,
}

impl Attempt<'_> {
    /// Blames the changes that bring rows for a failure of the whole entry, so that the others are followed.
    fn refuse_rows(&self, failure: Failure) -> Result<Refusals> {
        let mut refusals = Refusals::new();
        for part in self.selected.iter().filter_map(|change| change.after()) {
            let has_rows = matches!(
                part.kind,
                PartKind::Table(_) | PartKind::Column { .. } | PartKind::Rows
            );
            if has_rows && !self.refusals.contains_key(&part.id) {
                refusals.insert(part.id.clone(), failure.reason());
            }
        }
        if refusals.is_empty() {
            Err(failure)
        } else {
            Ok(refusals)
        }
    }
}

impl Migration {
    /// Follows the direct changes, unless they are those that were `attempted` last. Returns whether
    /// roles were among them.
    pub(crate) async fn follow_drift(&self, attempted: &mut Option<DirectChanges>) -> Result<bool> {
        let source = self.site.source()?;
        let agent = self.agent()?;
        if agent.0.engine() != EngineKind::Postgres
            || self.replica_state(&source)? != Some(ReplicaState::InSync)
            || source.share.arrival.is_some()
            || agent
                .0
                .agent()
                .is_none_or(|link| link.format() < Format::V0_7)
            || self.site.cluster.log.node.catalog().common_format() < Format::V0_7
        {
            return Ok(false);
        }
        let runtime = &self.site.cluster.runtime;
        let asked = runtime.timeout(ANSWER_MAX, agent.direct_changes()).await;
        let silent = |_| SourceError::Failed("it does not list its changes".to_owned());
        let found = asked.map_err(silent)??;
        if found.changes.is_empty() && source.carried.unimported.is_empty()
            || attempted.as_ref() == Some(&found)
        {
            return Ok(false);
        }
        *attempted = None;
        if let Err(failure) = Box::pin(self.follow_changes(&agent, &found, BTreeMap::new())).await {
            // Definitions cannot be read while a table is locked. That must not delay a REVOKE.
            let mut revocations = found.clone();
            revocations.changes.retain(selection::only_revokes);
            if !revocations.changes.is_empty() {
                let unimported = source.carried.unimported.clone();
                Box::pin(self.follow_changes(&agent, &revocations, unimported)).await?;
            }
            return Err(failure);
        }
        let is_role = |change: &PartChange| matches!(change.part().kind, PartKind::Role(_));
        let has_roles = found.changes.iter().any(is_role);
        // What cannot be imported is listed again and again.
        *attempted = Some(found);
        Ok(has_roles)
    }

    /// Each round that meets changes which cannot be imported is undone, and the next leaves them out.
    async fn follow_changes(
        &self,
        agent: &Agent,
        found: &DirectChanges,
        unimported: BTreeMap<u32, Unimported>,
    ) -> Result<()> {
        let work = self.begin_at(found).await?;
        let selected = selection::select(&work, &found.changes);
        if selected.is_empty() && work.source.carried.unimported == unimported {
            return note_followed(agent, found.clone(), None).await;
        }
        let mut definitions = Definitions::default();
        if let Some(tables) = selection::tables_to_examine(&work, &selected) {
            let known = Schema::clone(&*self.site.adopted()?);
            definitions = self
                .examine_own(agent, work.source.database, &tables, known)
                .await?;
        }
        drop(work);
        let mut attempt = Attempt {
            agent,
            found,
            selected,
            definitions,
            refusals: Refusals::new(),
            unimported,
        };
        loop {
            let refusals = match Box::pin(self.attempt(&attempt)).await {
                Err(failure) if is_of_definition(&failure) => attempt.refuse_rows(failure)?,
                attempted => attempted?,
            };
            if refusals.is_empty() {
                return Ok(());
            }
            attempt.refusals.extend(refusals);
        }
    }

    /// Begins a transaction in the schema for which the changes were listed.
    async fn begin_at(&self, found: &DirectChanges) -> Result<ImportTransaction> {
        let work = ImportTransaction::begin(&self.site).await?;
        if work.schema().version != found.schema {
            return Err(SourceError::Busy("the schema has changed meanwhile".to_owned()).into());
        }
        Ok(work)
    }

    /// Logs the changes that are not refused yet, or else returns more refusals.
    async fn attempt(&self, attempt: &Attempt<'_>) -> Result<Refusals> {
        let agent = attempt.agent;
        let definitions = &attempt.definitions;
        let is_refused = |change: &PartChange| attempt.refusals.contains_key(&change.part().id);
        let mut open = attempt.selected.clone();
        open.retain(|change| !is_refused(change));
        let mut work = self.begin_at(attempt.found).await?;
        let before = work.schema();
        let earlier = work.source.clone();
        let roles = carry::follow_roles(&mut work, (&self.site, agent), &open, definitions).await?;

        // This first change marks the entry, and makes the new objects the source's.
        let source = work.source_mut();
        source.carried.followed = Some(earlier.carried.followed.unwrap_or(0) + 1);
        source.share.adopt((before.next_object, u32::MAX));
        work.store_source().await?;
        work.source_mut().carried.unimported = unimported(&work, attempt);
        work.statements.skips_checks = true;

        let mut refusals = Refusals::new();
        let all: Vec<_> = attempt.found.changes.iter().collect();
        let unfilled = Box::pin(columns::add(
            &mut work,
            [&open, &all],
            definitions,
            &mut refusals,
        ))
        .await?;
        refusals.extend(carry::follow_access(&mut work, &roles, &open).await?);
        let redefining =
            redefine::follow(&mut work, &roles, &open, definitions, before.next_object);
        refusals.extend(Box::pin(redefining).await?);
        if !refusals.is_empty() {
            return Ok(refusals);
        }
        let mut seen = attempt.found.clone();
        seen.changes.retain(|change| !is_refused(change));
        let refreshed = selection::refreshed(&work, &open);
        if refreshed.is_empty() && changes_nothing(&work, &before, &earlier) {
            drop(work);
            note_followed(agent, seen, None).await?;
            return Ok(refusals);
        }

        let changed = (&*before, &refreshed);
        work.progress.unloaded = unfilled.tables;
        work = Box::pin(self.bring_rows(work, attempt, seen, changed)).await?;
        for sql in &unfilled.later {
            work.statements.define(sql).await?;
        }
        let mut share = earlier.share.clone();
        share.adopt((before.next_object, work.schema().next_object));
        work.source_mut().share = share;
        work.commit().await?;
        self.log_followed(&attempt.selected);
        Ok(refusals)
    }

    fn log_followed(&self, changes: &[&PartChange]) {
        tracing::info!(
            database = self.site.cluster.log.database(),
            changes = changes.len(),
            first = changes.first().map(|change| change.part().object.as_str()),
            "followed the source's catalog"
        );
    }

    /// Announces the entry to the source, which fences the new tables. Then copies their rows, those of
    /// the unloaded tables and of refreshed views, and the positions of new sequences.
    async fn bring_rows(
        &self,
        mut work: ImportTransaction,
        attempt: &Attempt<'_>,
        seen: DirectChanges,
        (before, refreshed): (&Schema, &BTreeSet<TableId>),
    ) -> Result<ImportTransaction> {
        let schema = work.schema();
        let gained = Arc::new(schema.with_relations(&|oid| oid >= before.next_object));
        let given_up = Arc::new(before.with_relations(&|oid| {
            let table = before.table(TableId(oid));
            table.is_some_and(|table| schema.table_named(table.namespace, &table.name).is_none())
        }));
        note_followed(attempt.agent, seen, Some([gained.clone(), given_up])).await?;
        let mut tables: Vec<_> = work.progress.unloaded.iter().copied().collect();
        tables.retain(|id| schema.table(*id).is_some());
        if !tables.is_empty() {
            work.statements.executor().truncate(&tables).await?;
            // With the locks held, a source that is in sync has all writes to these tables.
            if self.replica_state(&work.source)? != Some(ReplicaState::InSync) {
                return Err(SourceError::Failed("it is not in sync".to_owned()).into());
            }
        }
        tables.extend(gained.tables.keys().filter(|id| stores_rows(&schema, **id)));
        work.progress.unloaded = tables.into_iter().collect();
        if !work.progress.unloaded.is_empty() {
            let unloaded =
                schema.with_relations(&|oid| work.progress.unloaded.contains(&TableId(oid)));
            // This snapshot leaves that of a verification open.
            let snapshot = attempt.agent.view_snapshot(Arc::new(unloaded)).await?;
            let link = &self.manager.source;
            let loaded = load::load(work, &snapshot, &attempt.definitions, link).await;
            snapshot.close().await;
            self.show_activity(None);
            work = loaded?;
        }
        let is_due = |id: TableId| refreshed.contains(&id) || id.0 >= before.next_object;
        carry::refresh_views(&mut work, attempt.agent, &attempt.definitions, is_due).await?;
        counters::take_for(&mut work, attempt.agent, &gained).await?;
        Ok(work)
    }
}

/// Whether an entry would have nothing but its mark, as if the data cluster had the changes already.
fn changes_nothing(work: &ImportTransaction, before: &Schema, earlier: &Source) -> bool {
    let mut carried = work.source.carried.clone();
    carried.followed = earlier.carried.followed;
    let mut after = Schema::clone(&work.schema());
    after.version = before.version;
    after.source.clone_from(&before.source);
    carried == earlier.carried && after == *before
}

async fn note_followed(
    agent: &Agent,
    changes: DirectChanges,
    tables: Option<[Arc<Schema>; 2]>,
) -> Result<()> {
    let followed = Followed { changes, tables };
    agent.tell(SourceRequest::NoteFollowed(followed)).await
}

/// The objects that the refused changes keep from being used. A view fails by itself if it reads one.
fn unimported(work: &ImportTransaction, attempt: &Attempt<'_>) -> BTreeMap<u32, Unimported> {
    let schema = work.schema();
    let mut all = attempt.unimported.clone();
    for change in &attempt.selected {
        let part = change.part();
        let Some(reason) = attempt.refusals.get(&part.id) else {
            continue;
        };
        let mut subjects = vec![&part.subject];
        subjects.extend(change.before().map(|old| &old.subject));
        if let PartKind::Table(parent) = &part.kind {
            subjects.extend(parent);
        }
        let mut oids = BTreeSet::new();
        for subject in subjects {
            oids.extend(carry::find(work, subject));
            if let Target::Other(object) = subject
                && let Ok(dropping) = work.statements.plan(&format!("DROP {object} CASCADE"))
            {
                let dependants = dropping.changes.iter();
                oids.extend(dependants.filter_map(|step| schema.subject_of(step)));
            }
        }
        let reason = format!(
            "{} was changed directly in the source, and pyql cannot import that: {reason}",
            part.object
        );
        let is_of_writes = matches!(part.kind, PartKind::Rule | PartKind::Enforced);
        let lacks_rows = matches!(
            part.kind,
            PartKind::Table(_) | PartKind::Column { .. } | PartKind::Property(_)
        );
        for oid in oids {
            let id = TableId(oid);
            let is_table = schema.table(id).is_some() && !schema.views.contains_key(&id);
            let mut reached = schema.ancestry(id);
            if !matches!(part.kind, PartKind::Table(_)) {
                reached.extend(schema.partition_tree(id));
            }
            for id in reached {
                let entry = all.entry(id.0).or_insert_with(|| Unimported {
                    reason: reason.clone(),
                    is_readable: true,
                });
                entry.is_readable &= is_of_writes || is_table && !lacks_rows;
            }
        }
    }
    all
}
