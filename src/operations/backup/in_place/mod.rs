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

use std::collections::BTreeMap;
use std::sync::Arc;

use pyql_base::error::{Error, Result, SqlState};
use pyql_catalog::EngineKind;
use pyql_catalog::change::SchemaChange;
use pyql_catalog::consent::{Consent, Finding, flags_for};
use pyql_catalog::schema::{Schema, Table};
use pyql_catalog::server_objects::ServerObjects;
use pyql_catalog::source::Source;
use pyql_engine::source::message::{SourceAnswer, SourceError, SourceRequest};
use pyql_replication::cluster::DataCluster;
use pyql_replication::originals;
use pyql_replication::replica::ReplicaHandle;
use pyql_sqlite::violations::Violation;
use pyql_types::id::TableId;

use self::matching::Matching;
use self::rows::{Comparison, Gain};
use super::check::checked;
use super::job::Job;
use super::load::{StagedRestore, declared_locale, growth, lagging_notes, sequence_values};
use super::message::{Approval, Restore};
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
    pub(super) approval: Option<&'a Approval>,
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
        notes.extend(keep_extension_versions(&old, &mut wanted));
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
        let mut found =
            Box::pin(prepare(&cluster, &matching, &mut steps, (&source, &handle))).await?;
        let growth = growth(job, &cluster, self.staged).await?;
        notes.extend(findings::notes(&matching, &job.services.catalog()));
        let inexact = inexact_storage(&cluster, &matching);
        let Some(approval) = self.approval else {
            if !inexact.is_empty() {
                let comparison = Comparison::open(self, &cluster, &matching).await?;
                found.extend(applying(&comparison, inexact).await?);
            }
            job.update(|progress| progress.findings = found);
            return Ok(notes);
        };
        require(approval, found)?;

        // Only now is it certain which rows the restore overwrites.
        transaction.lock_tables().await?;
        let now = cluster.log.node.clock.now();
        require(approval, unsaved_writes(&cluster, approval)?)?;
        let comparison = Comparison::open(self, &cluster, &matching).await?;
        require(approval, applying(&comparison, inexact).await?)?;
        let mut chunks = transaction.begin_chunks();
        let changed = Box::pin(comparison.log(&mut chunks)).await;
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
        job.update(|progress| progress.replaced_at = Some(now));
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

/// Leaves each extension of the server at the version that it has. PostgreSQL cannot downgrade an
/// extension, and a new server may lack the version of the backup. Returns the notes.
fn keep_extension_versions(old: &Schema, wanted: &mut Schema) -> Vec<String> {
    let mut notes = Vec::new();
    for (name, extension) in &mut wanted.extensions {
        let present = old.extensions.get(name).and_then(|own| own.server.as_ref());
        let (Some(present), Some(saved)) = (present, &mut extension.server) else {
            continue;
        };
        // The schema has an object for each type.
        if present.version == saved.version || present.types != saved.types {
            continue;
        }
        notes.push(format!(
            "extension {name} keeps its version {}, although the backup has version {}",
            present.version, saved.version
        ));
        let configuration = saved.configuration.clone();
        *saved = Arc::new(ServerObjects {
            configuration,
            ..ServerObjects::clone(present)
        });
    }
    notes
}

/// Fails unless the owner has accepted the findings.
fn require(approval: &Approval, findings: Vec<Finding>) -> Result<()> {
    let missing = Consent::new(approval.accepted.clone()).missing(findings);
    let Some(first) = missing.first() else {
        return Ok(());
    };
    let message = "the restore needs your consent, and nothing was changed";
    let hint = format!("To accept what it changes, add: {}", flags_for(&missing));
    let error = Error::new(SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE, message);
    Err(error.detail(first.text.clone()).hint(hint))
}

/// The finding for writes that the backup of the present state has missed.
fn unsaved_writes(cluster: &DataCluster, approval: &Approval) -> Result<Vec<Finding>> {
    let last_write = cluster.definition()?.last_write;
    if approval.saved.is_none_or(|saved| last_write <= saved) {
        return Ok(Vec::new());
    }
    let text = "clients have written since the backup of the present state, so no backup has these writes. \
        Stop your application, and restore again";
    Ok(vec![Finding::new("unsaved-writes", "", text.to_owned())])
}

/// For each table, what a SQLite source could not get back exactly if the restore writes that much.
type Inexact = BTreeMap<TableId, Vec<(Gain, Finding)>>;

fn inexact_storage(cluster: &DataCluster, matching: &Matching) -> Inexact {
    let Matching { old, wanted, .. } = matching;
    let is_in_file = |table: &Table| {
        let engine = if old.is_shared() {
            let adopter = old.adopter(table.id.0);
            let handle = adopter.and_then(|database| cluster.replicas.source_in(database));
            handle.map(|handle| handle.endpoint.engine())
        } else {
            Some(matching.engine)
        };
        engine == Some(EngineKind::Sqlite) && !wanted.views.contains_key(&table.id)
    };
    let tables = wanted.tables.values().filter(|table| is_in_file(table));
    tables
        .map(|table| (table.id, findings::inexact_storage(matching, table)))
        .filter(|(_, found)| !found.is_empty())
        .collect()
}

/// The findings that apply to the rows which the restore writes.
async fn applying(comparison: &Comparison<'_>, inexact: Inexact) -> Result<Vec<Finding>> {
    let mut found = Vec::new();
    for (table, possible) in inexact {
        let gain = comparison.gain(table).await?;
        found.extend(
            possible
                .into_iter()
                .filter(|own| own.0 <= gain)
                .map(|own| own.1),
        );
    }
    Ok(found)
}

/// Completes the steps, and makes sure that the replicas can follow them. Returns the findings that do
/// not depend on rows.
async fn prepare(
    cluster: &DataCluster,
    matching: &Matching,
    steps: &mut [Vec<SchemaChange>; 2],
    (source, handle): (&Arc<Source>, &ReplicaHandle),
) -> Result<Vec<Finding>> {
    let Matching { old, engine, .. } = matching;
    let redefines = steps.iter().any(|changes| !changes.is_empty());
    if redefines {
        check_may_define(cluster, matching, handle)?;
        mark(steps, source, *engine);
        ask_replicas(cluster, old, handle, steps.concat()).await?;
    } else if *engine == EngineKind::Sqlite && !old.is_shared() {
        // The file may have to rebuild full-text indexes.
        mark(steps, source, *engine);
    } else {
        // An entry without any change would only be new to the replicas.
        steps[0].push(SchemaChange::Source(Some(source.clone())));
    }

    let mut found = findings::list(matching);
    if redefines && has_postgres_replica(cluster)? {
        found.extend(findings::code(matching));
    }

    let schemas = [old.clone(), Arc::new(old.apply(&steps.concat())?)];
    for source in old.sources().cloned().collect::<Vec<_>>() {
        let handle = cluster.replicas.source_in(source.database);
        let Some(handle) =
            handle.filter(|own| redefines || own.endpoint.engine() == EngineKind::Sqlite)
        else {
            continue;
        };
        if !is_in_sync(cluster, &handle) {
            let text = format!(
                "{} cannot be asked for its full-text indexes, which may return wrong rows after the restore. Rebuild them then",
                source.location
            );
            found.push(Finding::new("stale-index", "", text));
        } else if let SourceAnswer::Findings(losses) =
            ask(&handle, SourceRequest::RestoreLosses(schemas.clone())).await?
        {
            found.extend(losses);
        }
    }
    Ok(found)
}

fn has_postgres_replica(cluster: &DataCluster) -> Result<bool> {
    let definition = cluster.definition()?;
    let mut replicas = definition.replicas.values();
    Ok(replicas.any(|replica| replica.location.engine() == EngineKind::Postgres))
}

fn is_in_sync(cluster: &DataCluster, source: &ReplicaHandle) -> bool {
    let mut in_sync = cluster.replicas.handles_in_sync().into_iter();
    in_sync.any(|handle| handle.id == source.id)
}

fn serving_source(
    cluster: &DataCluster,
    schema: &Schema,
) -> Result<(Arc<Source>, Arc<ReplicaHandle>)> {
    let source = schema.source.clone().ok_or_else(changed_meanwhile)?;
    if schema.is_closed() || schema.arriving_source().is_some() {
        let message = format!(
            "cannot restore in place while the pyql database is {} with its source",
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
    let has_other_locale = declared_locale(&matching.present) != declared_locale(&matching.wanted);
    if matching.old.is_shared() {
        let reason = "not all objects come from one source";
        refuse(SqlState::FEATURE_NOT_SUPPORTED, reason, COPY_HINT)
    } else if !is_in_sync(cluster, source) {
        let hint = "pyql doctor says why. Restore again when the source is back.";
        refuse(not_now, "the source is not in sync", hint)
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
    ask(source, request).await.map(drop)
}

async fn ask(source: &ReplicaHandle, request: SourceRequest) -> Result<SourceAnswer> {
    match source.endpoint.ask_source(request).await {
        Ok(answer) => Ok(answer),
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
