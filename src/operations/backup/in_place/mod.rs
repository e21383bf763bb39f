//! Restores a data cluster that has a source, and with it the source and all mirrors.
//!
//! The source's tables are the user's own, and have more than pyql knows. So what is unchanged stays
//! (`matching`), and only the objects (`steps`) and the rows (`rows`) that differ are written. That is
//! one ordinary transaction: the source decides it first, it takes effect completely or not at all,
//! and the archive goes on across it.

mod findings;
mod matching;
mod order;
mod rows;
mod steps;

use std::sync::Arc;

use pyql_base::error::{Error, Result, SqlState};
use pyql_catalog::EngineKind;
use pyql_catalog::change::SchemaChange;
use pyql_catalog::consent::{Consent, flags_for};
use pyql_catalog::schema::Schema;
use pyql_catalog::source::Source;
use pyql_engine::source::message::{SourceError, SourceRequest};
use pyql_replication::cluster::DataCluster;
use pyql_replication::originals;
use pyql_replication::replica::ReplicaHandle;
use pyql_sqlite::violations::Violation;

use self::matching::Matching;
use super::check::checked;
use super::job::Job;
use super::load::{StagedRestore, declared_locale, growth, lagging_notes, sequence_values};
use super::message::Restore;
use super::privileges::RestoreTarget;
use super::transaction::{Content, RestoreTransaction, changed_meanwhile};
use super::violations;

/// What to do about a restore that the source cannot follow.
const COPY_HINT: &str = "Restore under another name, and copy what you need from there.";

/// A restore into a data cluster with a source.
pub(super) struct Request<'a> {
    pub(super) job: &'a Job,
    pub(super) restore: (&'a Restore, &'a RestoreTarget),
    pub(super) staged: &'a StagedRestore,
    /// `None` if only the checks are made.
    pub(super) consent: Option<&'a Consent>,
}

/// Whether a restore into a schema can destroy nothing.
pub(super) fn is_empty(schema: &Schema) -> bool {
    !schema.is_hidden()
        && schema.tables.is_empty()
        && schema.views.is_empty()
        && schema.routines.is_empty()
        && schema.sequences.is_empty()
}

impl Request<'_> {
    /// Gives the data cluster the schema `wanted` and the staged rows. Returns the notes.
    pub(super) async fn run(
        &self,
        cluster: Arc<DataCluster>,
        mut wanted: Schema,
    ) -> Result<Vec<String>> {
        let job = self.job;
        let transaction = RestoreTransaction::begin(job, &cluster).await?;
        let old = transaction.old.clone();
        let (source, handle) = serving_source(&cluster, &old)?;
        let engine = handle.endpoint.engine();
        job.begin("comparing", "");
        let mut notes = self.relax(&cluster, &old, &mut wanted)?;
        let own = old.clone();
        let system = job.services.system().schema().clone();
        let planned = job.work(move || {
            let present = own.without_imports();
            // The wanted schema has gone through this, which may spell expressions in another way.
            let present = checked(&present, &system).unwrap_or_else(|_| Arc::new(present));
            let matching = Matching::new(&own, present, &wanted, engine)?;
            let steps = steps::plan(&matching)?;
            Ok((matching, steps))
        });
        let (matching, mut steps) = planned.await?;
        if steps.iter().any(|changes| !changes.is_empty()) {
            check_may_define(&cluster, &matching, &handle)?;
            mark(&mut steps, &source, engine);
            ask_replicas(&cluster, &old, &handle, steps.concat()).await?;
        } else {
            // An entry without any change would only be new to the replicas.
            steps[0].push(SchemaChange::Source(Some(source.clone())));
        }
        let growth = growth(job, &cluster, self.staged).await?;
        notes.extend(findings::notes(&matching));
        let found = findings::list(&matching, &source);
        job.update(|progress| progress.findings.clone_from(&found));
        let Some(consent) = self.consent else {
            return Ok(notes);
        };
        let missing = consent.missing(found);
        if !missing.is_empty() {
            let message = "a restore of a database with a source needs your consent";
            let hint = format!("To accept what it changes, add: {}", flags_for(&missing));
            return Err(Error::new(SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE, message).hint(hint));
        }

        transaction.lock_tables().await?;
        let mut chunks = transaction.begin_chunks();
        let changed = Box::pin(rows::log(self, &cluster, &matching, &mut chunks)).await;
        let filled = changed.as_ref().map(drop).map_err(Error::clone);
        let chunks = transaction.end_chunks(chunks, filled, Some(self.restore));
        let chunks = chunks.await?;
        let tables = changed?;
        steps[1].extend(steps::refreshes(&matching, &tables));
        let content = Content {
            steps,
            chunks,
            tables,
            growth,
            sequence_values: sequence_values(&self.staged.definitions, &matching.ids),
        };
        transaction.commit(content).await?;
        tracing::info!(
            database = cluster.log.database(),
            "restored in place, with the source"
        );
        originals::save(&cluster, originals::BRIEF_WAIT).await;
        notes.extend(lagging_notes(&*cluster.definition()?));
        Ok(notes)
    }

    /// Weakens the violated constraints that the replicas could not have. Returns the notes.
    fn relax(
        &self,
        cluster: &DataCluster,
        old: &Schema,
        wanted: &mut Schema,
    ) -> Result<Vec<String>> {
        let definition = cluster.definition()?;
        let mut replicas = definition.replicas.values();
        // These have no side tables, and compute the keys of an index in their own way.
        let decide_keys = replicas.all(|replica| {
            old.is_source(replica.endpoint) || replica.location.engine() == EngineKind::Postgres
        });
        let needs_relaxing = |violation: &&Violation| {
            let Some(table) = wanted.table(violation.table) else {
                return false;
            };
            let id = violation.constraint;
            if table.indexes.iter().any(|index| index.id == id) {
                return !decide_keys;
            }
            // A constraint that stays has been violated by the same rows before.
            let present = matching::table_like(old, table);
            let name = matching::parts(table).find(|part| part.0 == id);
            let mut parts = present.into_iter().flat_map(|own| matching::parts(own));
            !parts.any(|part| Some(part.1) == name.map(|own| own.1))
        };
        let violated: Vec<_> = self
            .staged
            .violations
            .iter()
            .filter(needs_relaxing)
            .collect();
        Ok(violations::relax(wanted, violated))
    }
}

fn serving_source(
    cluster: &DataCluster,
    schema: &Schema,
) -> Result<(Arc<Source>, Arc<ReplicaHandle>)> {
    let source = schema.source.clone().ok_or_else(changed_meanwhile)?;
    if schema.is_closed() || schema.arriving_source().is_some() {
        let message = format!(
            "cannot restore in place while the data cluster is {} with its source",
            if schema.is_closed() {
                source.phase.name()
            } else {
                "importing"
            }
        );
        let hint = "Restore after the cutover, or under another name.";
        return Err(Error::new(SqlState::OBJECT_IN_USE, message).hint(hint));
    }
    let handle = cluster.replicas.source_in(source.database);
    let handle = handle.ok_or_else(|| Error::unavailable("the source is not served yet"))?;
    Ok((source, handle))
}

/// Fails unless the source can be asked to change its definitions.
fn check_may_define(
    cluster: &DataCluster,
    matching: &Matching,
    source: &ReplicaHandle,
) -> Result<()> {
    let refuse = |state, reason: &str, hint: &str| {
        let message =
            format!("cannot restore in place: the definitions have changed, and {reason}");
        Err(Error::new(state, message).hint(hint.to_owned()))
    };
    let not_now = SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE;
    let mut in_sync = cluster.replicas.handles_in_sync().into_iter();
    let has_other_locale = declared_locale(&matching.present) != declared_locale(&matching.wanted);
    if matching.old.is_shared() {
        let reason = "not all objects come from one source";
        refuse(SqlState::FEATURE_NOT_SUPPORTED, reason, COPY_HINT)
    } else if !in_sync.any(|handle| handle.id == source.id) {
        let hint = "pyql doctor says why. Restore again when the source is back.";
        refuse(not_now, "the source is not in sync", hint)
    } else if !originals::is_upgraded(cluster) {
        let hint = "Finish the upgrade first.";
        refuse(not_now, "a node or an agent may still run 0.5.0", hint)
    } else if has_other_locale && matching.engine == EngineKind::Postgres {
        let hint =
            "Create the source's database with the locale of the database that was backed up.";
        refuse(
            not_now,
            "the source has another locale than the backup",
            hint,
        )
    } else {
        Ok(())
    }
}

/// Tells a MySQL or SQLite source that the changes are a restore's.
fn mark(steps: &mut [Vec<SchemaChange>; 2], source: &Arc<Source>, engine: EngineKind) {
    let restoring = Arc::new(Source {
        is_restoring: engine != EngineKind::Postgres,
        ..Source::clone(source)
    });
    steps[0].insert(0, SchemaChange::Source(Some(restoring)));
    steps[1].push(SchemaChange::Source(Some(source.clone())));
}

/// Fails if the source cannot make the changes, or if they touch an object of a replica's owner.
async fn ask_replicas(
    cluster: &DataCluster,
    old: &Arc<Schema>,
    source: &ReplicaHandle,
    changes: Vec<SchemaChange>,
) -> Result<()> {
    let names = cluster.replicas.names();
    names.check_names(old, &[], &changes).await?;
    let request = SourceRequest::Accept {
        schema: old.clone(),
        changes,
        has_written: false,
    };
    match source.endpoint.ask_source(request).await {
        Ok(_) => Ok(()),
        Err(SourceError::Refused(reason)) => {
            let reason = reason.trim_end_matches(',');
            let message = format!("cannot restore in place: the source cannot follow {reason}");
            Err(Error::new(SqlState::FEATURE_NOT_SUPPORTED, message).hint(COPY_HINT))
        }
        Err(other) => {
            let error =
                Error::unavailable("the source cannot be asked whether it can follow the restore");
            Err(error.detail(other.reason()))
        }
    }
}
