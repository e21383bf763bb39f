//! Replaces the contents of a data cluster by one transaction.
//!
//! Its rows enter the log as chunks, while clients go on with the old tables. Only the last
//! entry, which drops these and creates the new ones, makes writers wait.

use std::sync::Arc;

use parking_lot::Mutex;
use pyql_base::error::{Error, Result};
use pyql_binder::constant_context;
use pyql_catalog::collation::Definition;
use pyql_catalog::defaults::DefaultScope;
use pyql_catalog::schema::{Schema, Table};
use pyql_catalog::{ClusterState, ReplicaState, SequenceValue};
use pyql_manager::budget;
use pyql_manager::restoring::{drop_unfinished, restoring_name};
use pyql_plan::constraints::entry_size::EntryLimit;
use pyql_raft::command::CatalogCommand;
use pyql_replication::cluster::DataCluster;
use pyql_sqlite::violations::Violation;
use pyql_types::Row;
use pyql_types::id::{ClusterId, ObjectId};

use super::changes::{after_rows, before_rows, removal};
use super::check::rules_of;
use super::chunks::ChunkWriter;
use super::format::Definitions;
use super::job::{Job, no_job};
use super::message::{Approval, Restore};
use super::privileges::{RestoreTarget, access_notes, with_own_roles};
use super::renumber::Renumbering;
use super::row_source::RowSource;
use super::rows::{failed, key_of};
use super::transaction::{Content, RestoreTransaction, changed_meanwhile};
use super::{in_place, violations};

/// The checked contents of a restore.
pub(super) struct StagedRestore {
    /// `None` once the rows of a clone are logged.
    pub(super) source: Arc<Mutex<Option<RowSource>>>,
    pub(super) definitions: Definitions,
    /// The constraints that the rows violate.
    pub(super) violations: Vec<Violation>,
    pub(super) rows: u64,
    /// The size of the file, with its indexes.
    pub(super) bytes: u64,
}

impl StagedRestore {
    /// Searches the rows for violations, unless `is_checked` says that pyql has written them all.
    pub(super) fn new(
        mut source: RowSource,
        definitions: Definitions,
        is_checked: bool,
    ) -> Result<StagedRestore> {
        Ok(StagedRestore {
            violations: if is_checked {
                Vec::new()
            } else {
                violations::find(&mut source, &definitions.schema)?
            },
            rows: source.reader.count(&definitions.schema).map_err(failed)?,
            bytes: source.reader.bytes().map_err(failed)?,
            source: Arc::new(Mutex::new(Some(source))),
            definitions,
        })
    }
}

/// Loads the contents into the data cluster that is to have them. A new one gets its name last.
/// Without an `approval` it only makes the checks of a restore [in place](in_place).
pub(super) async fn load(
    job: &Job,
    restore: &Restore,
    staged: &StagedRestore,
    approval: Option<&Approval>,
) -> Result<()> {
    let services = &job.services;
    let catalog = services.catalog();
    let user = job.user()?;
    let target = RestoreTarget::find(&catalog, &user, restore)?;
    let (mut schema, mut notes) = with_own_roles(
        &staged.definitions,
        &catalog,
        (&user, target.owner()),
        restore,
    )?;
    let existing = match &target {
        RestoreTarget::Existing { id, .. } => services.group.parts.led(*id),
        RestoreTarget::New { .. } => None,
    };
    if let Some(cluster) = existing
        && cluster.definition()?.schema.source.is_some()
    {
        let request = in_place::Request {
            job,
            restore: (restore, &target),
            staged,
            approval,
        };
        notes.extend(Box::pin(request.run(cluster, schema)).await?);
        job.update(|progress| progress.notes = notes);
        return Ok(());
    }
    if approval.is_none() {
        return Ok(());
    }
    notes.extend(violations::relax(&mut schema, &staged.violations));
    match &target {
        RestoreTarget::Existing { id, .. } => {
            let cluster = services.group.parts.led(*id).ok_or_else(no_job)?;
            let requested = Some((restore, &target));
            Box::pin(replace(job, requested, cluster.clone(), (staged, &schema))).await?;
            notes.extend(
                cluster
                    .definition()
                    .iter()
                    .flat_map(|definition| replica_notes(definition)),
            );
        }
        RestoreTarget::New { name, .. } => {
            let contents = (staged, &schema);
            notes.extend(Box::pin(create(job, (restore, &target), name, contents)).await?);
            notes.extend(access_notes(&staged.definitions, name));
        }
    }
    tracing::info!(
        database = restore.cluster,
        user = user.name,
        "restored from a backup"
    );
    job.update(|progress| progress.notes = notes);
    Ok(())
}

/// Fills a new data cluster, and then gives it its name. Returns the notes.
async fn create(
    job: &Job,
    requested: (&Restore, &RestoreTarget),
    name: &str,
    (staged, schema): (&StagedRestore, &Schema),
) -> Result<Vec<String>> {
    let services = &job.services;
    let admin = services.admin().on_behalf_of(vec![job.user]);
    let hidden = restoring_name(services.runtime().random_u64());
    let filled = async {
        let node = Some(services.node());
        let created =
            admin.create_unchecked(&hidden, requested.1.owner(), node, declared_locale(schema));
        let id = created.await?;
        let first = services.node_services.first_term(id).await?;
        let _lead = first.group.pin_leadership();
        Box::pin(replace(
            job,
            Some(requested),
            first.cluster.get()?,
            (staged, schema),
        ))
        .await?;
        let notes = set_defaults(job, id, &staged.definitions).await?;
        admin.rename_cluster(id, name).await.map(|()| notes)
    };
    let filled = filled.await;
    // If this fails too, its leader drops it.
    let _ = drop_unfinished(&services.group, &hidden).await;
    filled
}

/// Returns the notes for the owner of external replicas after a restore in place.
fn replica_notes(cluster: &ClusterState) -> Vec<String> {
    let mut notes = Vec::new();
    if cluster
        .replicas
        .values()
        .any(|replica| replica.location.is_remote())
    {
        notes.push("the tables in external replicas are new: privileges, indexes and views that you had added there must be created again".to_owned());
    }
    notes.extend(lagging_notes(cluster));
    notes
}

/// Returns a note for each replica that gets a restore later.
pub(super) fn lagging_notes(cluster: &ClusterState) -> impl Iterator<Item = String> {
    let behind = cluster
        .replicas
        .values()
        .filter(|replica| replica.state != ReplicaState::InSync);
    behind.map(|replica| {
        format!(
            "replica {} ({}) is not in sync, and gets the rows when it is repaired",
            replica.id,
            replica.location.engine().name()
        )
    })
}

/// Restores the default settings, and returns notes on those that are left out.
async fn set_defaults(job: &Job, id: ClusterId, definitions: &Definitions) -> Result<Vec<String>> {
    let mut notes = Vec::new();
    let cluster = Some(id);
    for (name, value) in &definitions.settings {
        job.check_client()?;
        match (job.check_default)(name, value) {
            Ok(change) => {
                let sessions = DefaultScope {
                    cluster,
                    user: None,
                };
                let command = CatalogCommand::Defaults(sessions, change);
                job.services.admin().change(command).await?;
            }
            Err(error) => notes.push(format!(
                "the setting {name} is left out: {}",
                error.message()
            )),
        }
    }
    Ok(notes)
}

/// Replaces the contents, if the request of a restore still means the same target at the end.
pub(super) async fn replace(
    job: &Job,
    requested: Option<(&Restore, &RestoreTarget)>,
    cluster: Arc<DataCluster>,
    (staged, schema): (&StagedRestore, &Schema),
) -> Result<()> {
    let transaction = RestoreTransaction::begin(job, &cluster).await?;
    let old = transaction.old.clone();
    if old.source.is_some() {
        return Err(changed_meanwhile());
    }
    let ids = Renumbering::new(schema, &old)?;
    // Only a source can use them.
    let new = Schema {
        originals: Default::default(),
        ..ids.schema(schema)
    };
    let steps = [
        [removal(&old), before_rows(&new)].concat(),
        after_rows(&new),
    ];
    // Changes that do not apply are refused before any rows are loaded.
    let changes = steps.concat();
    old.apply(&changes)?;
    let names = cluster.replicas.names();
    names.check_names(&old, &[], &changes).await?;
    let growth = growth(job, &cluster, staged).await?;
    let mut chunks = transaction.begin_chunks();
    let filled = log_rows(job, &cluster, staged, &ids, &mut chunks).await;
    // A restore can be tried again, but a clone must not keep its template's snapshot.
    if requested.is_none() {
        *staged.source.lock() = None;
    }
    let content = Content {
        chunks: transaction.end_chunks(chunks, filled, requested).await?,
        steps,
        tables: new.tables.keys().copied().collect(),
        growth,
        sequence_values: sequence_values(&staged.definitions, &ids),
    };
    transaction.commit(content).await
}

/// The bytes that a restore adds to a data cluster. Fails with 53400 if its owner lacks the room.
pub(super) async fn growth(
    job: &Job,
    cluster: &DataCluster,
    staged: &StagedRestore,
) -> Result<u64> {
    // The last measurement may be a second old.
    budget::measure_storage(&job.services.group.parts).await;
    let storage = &cluster.sequencer.storage;
    // The new tables take the pages of the old ones.
    let measured = storage.measured();
    let replaced = measured.file_bytes.saturating_sub(measured.free_bytes);
    let growth = staged.bytes.saturating_sub(replaced);
    storage.check(growth).map(|()| growth)
}

pub(super) fn sequence_values(
    definitions: &Definitions,
    ids: &Renumbering,
) -> Vec<(ObjectId, SequenceValue)> {
    let sequence_value = |id| definitions.sequence_values.get(id).copied();
    let sequences = definitions.schema.sequences.iter();
    sequences
        .map(|(id, sequence)| {
            (
                ids.object(*id),
                sequence_value(id).unwrap_or(SequenceValue::before_first(sequence)),
            )
        })
        .collect()
}

/// Logs all rows as chunks.
async fn log_rows(
    job: &Job,
    cluster: &DataCluster,
    staged: &StagedRestore,
    ids: &Renumbering,
    chunks: &mut ChunkWriter<'_>,
) -> Result<()> {
    let told = job.begin("loading", "rows");
    let mut done = 0;
    let definition = cluster.definition()?;
    let entry_limit = Arc::new(EntryLimit::default());
    entry_limit.set(definition.replicas.values().map(|replica| replica.engine));
    for table in staged.definitions.schema.tables.values() {
        let id = ids.table(table.id);
        let mut after = None;
        while let rows = page(job, staged, table, after.take(), entry_limit.clone()).await?
            && let Some(last) = rows.last()
        {
            (after, done) = (Some(key_of(table, last)), done + rows.len() as u64);
            for row in rows {
                chunks.insert(id, row).await?;
            }
            told.set(done, staged.rows);
        }
    }
    if done != staged.rows {
        return Err(Error::internal(
            "not all rows that were counted can be read",
        ));
    }
    Ok(())
}

/// Reads the rows after a key. Fails if a database of a replica could not index one.
async fn page(
    job: &Job,
    staged: &StagedRestore,
    table: &Arc<Table>,
    after: Option<Row>,
    entry_limit: Arc<EntryLimit>,
) -> Result<Vec<Row>> {
    let source = staged.source.clone();
    let table = table.clone();
    let schema = staged.definitions.schema.clone();
    job.work(move || {
        let mut source = source.lock();
        let source = source.as_mut().ok_or_else(no_job)?;
        source.unpin_if_costly()?;
        let rows = source.rows(&table, after)?;
        if entry_limit.applies() && !rows.is_empty() {
            let context = Arc::new(constant_context(&schema));
            if let Some(rules) = rules_of(&table, &context, &entry_limit)? {
                rows.iter()
                    .try_for_each(|row| rules.check_entries(row, &context))?;
            }
        }
        Ok(rows)
    })
    .await
}

/// The locale of a schema as CREATE DATABASE declares it: without an import's choice of `citext`.
pub(super) fn declared_locale(schema: &Schema) -> Option<Arc<Definition>> {
    let locale = Definition {
        has_ascii_citext: false,
        ..Definition::clone(schema.locale.as_ref()?)
    };
    let is_plain = Definition::of_libc("C", "C").is_ok_and(|c_locale| c_locale == locale);
    (!is_plain).then(|| Arc::new(locale))
}
