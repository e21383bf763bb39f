//! Replaces the contents of a data cluster by one transaction.
//!
//! Its rows enter the log as chunks, while clients go on with the old tables. Only the last
//! entry, which drops these and creates the new ones, makes writers wait.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use pyql_base::error::{Error, Result, SqlState};
use pyql_binder::constant_context;
use pyql_catalog::change::SchemaStep;
use pyql_catalog::collation::Definition;
use pyql_catalog::defaults::DefaultScope;
use pyql_catalog::schema::{Schema, Table};
use pyql_catalog::{ClusterState, EngineKind, ReplicaState, SequenceValue};
use pyql_manager::budget;
use pyql_manager::restoring::{drop_unfinished, restoring_name};
use pyql_parser::command::Isolation;
use pyql_raft::command::{CatalogCommand, ChunkList, SchemaEntry};
use pyql_replication::cluster::DataCluster;
use pyql_replication::transaction::{OpenTransaction, ReadState, WaitLimits};
use pyql_transaction::chunks::{ENTRY_BYTES_MAX, abandon, log_restored_chunk};
use pyql_transaction::commit::{CommitContent, CommitRequest};
use pyql_transaction::lock::{Contended, LockKey, Mode};
use pyql_types::Row;
use pyql_types::id::{ClusterId, ObjectId};
use pyql_types::value::estimated_bytes;
use pyql_types::write::Write;

use super::changes::{after_rows, before_rows, removal};
use super::check::rules_of;
use super::format::Definitions;
use super::job::{Job, no_job};
use super::message::Restore;
use super::privileges::{RestoreTarget, access_notes, with_own_roles};
use super::renumber::Renumbering;
use super::row_source::RowSource;
use super::rows::{failed, key_of};

/// The timeout for waiting for a transaction that uses the old tables.
const LOCK_TIMEOUT: Duration = Duration::from_secs(60);

/// The checked contents of a restore.
pub(super) struct StagedRestore {
    /// `None` once the rows of a clone are logged.
    source: Arc<Mutex<Option<RowSource>>>,
    definitions: Definitions,
    rows: u64,
    /// The size of the file, with its indexes.
    pub(super) bytes: u64,
}

impl StagedRestore {
    pub(super) fn new(source: RowSource, definitions: Definitions) -> Result<StagedRestore> {
        Ok(StagedRestore {
            rows: source.reader.count(&definitions.schema).map_err(failed)?,
            bytes: source.reader.bytes().map_err(failed)?,
            source: Arc::new(Mutex::new(Some(source))),
            definitions,
        })
    }
}

/// Loads the contents into the data cluster that is to have them. A new one gets its name last.
pub(super) async fn load(job: &Job, restore: &Restore, staged: &StagedRestore) -> Result<()> {
    let services = &job.services;
    let admin = &services.admin().on_behalf_of(vec![job.user]);
    let catalog = services.catalog();
    let user = job.user()?;
    let target = RestoreTarget::find(&catalog, &user, restore)?;
    let (schema, mut notes) = with_own_roles(
        &staged.definitions,
        &catalog,
        (&user, target.owner()),
        restore,
    )?;
    let replace = |cluster| {
        Box::pin(replace(
            job,
            Some((restore, &target)),
            cluster,
            (staged, &schema),
        ))
    };
    match &target {
        RestoreTarget::Existing { id, .. } => {
            let cluster = services.group.parts.led(*id).ok_or_else(no_job)?;
            replace(cluster.clone()).await?;
            notes.extend(
                cluster
                    .definition()
                    .iter()
                    .flat_map(|definition| replica_notes(definition)),
            );
        }
        RestoreTarget::New { name, owner } => {
            let hidden = restoring_name(services.runtime().random_u64());
            let filled = async {
                let id = admin
                    .create_unchecked(
                        &hidden,
                        *owner,
                        Some(services.node()),
                        declared_locale(&schema),
                    )
                    .await?;
                let first = services.node_services.first_term(id).await?;
                let _lead = first.group.pin_leadership();
                replace(first.cluster.get()?).await?;
                notes.extend(set_defaults(job, id, &staged.definitions).await?);
                admin.rename_cluster(id, name).await
            };
            let filled = filled.await;
            // If this fails too, its leader drops it.
            let _ = drop_unfinished(&services.group, &hidden).await;
            filled?;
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
    let behind = cluster
        .replicas
        .values()
        .filter(|replica| replica.state != ReplicaState::InSync);
    notes.extend(behind.map(|replica| {
        format!(
            "replica {} ({}) is not in sync, and gets the rows when it is repaired",
            replica.id,
            replica.location.engine().name()
        )
    }));
    notes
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
    let transaction = OpenTransaction::new(cluster.clone(), Isolation::ReadCommitted, false);
    let limits = WaitLimits {
        cancel: job.cancel.clone(),
        lock_timeout: Some(LOCK_TIMEOUT),
        session: cluster.locks.new_owner(),
    };
    let lock = |key| {
        transaction.lock(
            key,
            Mode::Update,
            ReadState::Fresh,
            Contended::Wait,
            &limits,
        )
    };
    job.begin("waiting for other transactions", "");
    lock(LockKey::schema()).await?;
    let old = cluster.definition()?.schema.clone();
    let ids = Renumbering::new(schema, &old)?;
    let mut entry = entry(&cluster, &old, &ids.schema(schema))?;
    let changes = entry.all_changes();
    let names = cluster.replicas.names();
    names.check_names(&old, &[], &changes).await?;
    let growth = growth(job, &cluster, staged).await?;
    let of = cluster.ids.next();
    let prepared = async {
        let chunks = Vec::new();
        let chunks = log_rows(job, &cluster, staged, &ids, ChunkList { of, chunks }).await?;
        // A restore can be tried again, but a clone must not keep its template's snapshot.
        if requested.is_none() {
            *staged.source.lock() = None;
        }
        job.begin("waiting for other transactions", "");
        for table in old.tables.keys() {
            lock(LockKey::table(*table)).await?;
        }
        job.confirm_client().await?;
        // Privileges and names may have changed in the meantime.
        if let Some((restore, target)) = requested
            && RestoreTarget::find(&job.services.catalog(), &*job.user()?, restore)? != *target
        {
            let message = "the data cluster was changed during the restore";
            return Err(Error::unavailable(message));
        }
        Ok(chunks)
    };
    match prepared.await {
        Ok(chunks) => entry.chunks = Some(chunks).filter(|list| !list.chunks.is_empty()),
        Err(error) => {
            abandon(&cluster.log, of).await;
            return Err(error);
        }
    }
    job.begin("applying on the replicas", "");
    // The log remembers ids only for a limited number of entries.
    entry.id = cluster.ids.next();
    let tables_in_chunks = schema.tables.keys().map(|id| ids.table(*id)).collect();
    let order = CommitRequest {
        id: entry.id,
        content: CommitContent::Schema {
            entry: Box::new(entry),
            tables_in_chunks,
        },
        growth,
        user: None,
        schema: old,
        read: None,
        sequence_values: sequence_values(&staged.definitions, &ids),
        idempotency_record: None,
    };
    transaction.commit_order(order, &job.cancel).await
}

/// The bytes that a restore adds to a data cluster. Fails with 53400 if its owner lacks the room.
async fn growth(job: &Job, cluster: &DataCluster, staged: &StagedRestore) -> Result<u64> {
    // The last measurement may be a second old.
    budget::measure_storage(&job.services.group.parts).await;
    let storage = &cluster.sequencer.storage;
    // The new tables take the pages of the old ones.
    let measured = storage.measured();
    let replaced = measured.file_bytes.saturating_sub(measured.free_bytes);
    let growth = staged.bytes.saturating_sub(replaced);
    storage.check(growth).map(|()| growth)
}

/// The entry that turns one schema into another, without its chunks.
fn entry(cluster: &DataCluster, old: &Schema, new: &Schema) -> Result<SchemaEntry> {
    if old.source.is_some() {
        let message = "cannot restore in place while the data cluster has a source";
        let hint = "Restore under another name, or remove the source with pyql.remove.";
        return Err(Error::new(SqlState::OBJECT_IN_USE, message).hint(hint));
    }
    let entry = SchemaEntry {
        cluster: cluster.id,
        id: cluster.ids.next(),
        before: old.version,
        changes: [removal(old), before_rows(new)].concat(),
        writes: Vec::new(),
        then: vec![SchemaStep {
            changes: after_rows(new),
            ..SchemaStep::default()
        }],
        chunks: None,
        sequence_values: Vec::new(),
        settled: None,
        idempotency_records: Vec::new(),
    };
    // Changes that do not apply are refused before any rows are loaded.
    old.apply(&entry.all_changes())?;
    Ok(entry)
}

fn sequence_values(definitions: &Definitions, ids: &Renumbering) -> Vec<(ObjectId, SequenceValue)> {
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

/// Logs all rows as chunks, and adds these to a list.
async fn log_rows(
    job: &Job,
    cluster: &DataCluster,
    staged: &StagedRestore,
    ids: &Renumbering,
    mut list: ChunkList,
) -> Result<ChunkList> {
    let told = job.begin("loading", "rows");
    let mut done = 0;
    let definition = cluster.definition()?;
    let has_entry_limit = definition
        .replicas
        .values()
        .any(|replica| replica.engine != EngineKind::Sqlite);
    let of = list.of;
    let log = |position: usize, writes: Vec<Write>| async move {
        log_restored_chunk(&cluster.log, cluster.id, (of, position), &writes).await
    };
    let mut writes = Vec::new();
    let mut bytes = 0;
    for table in staged.definitions.schema.tables.values() {
        let id = ids.table(table.id);
        let mut after = None;
        while let rows = page(job, staged, table, after.take(), has_entry_limit).await?
            && let Some(last) = rows.last()
        {
            (after, done) = (Some(key_of(table, last)), done + rows.len() as u64);
            for row in rows {
                let size = estimated_bytes(&row);
                if bytes > 0 && bytes + size > ENTRY_BYTES_MAX {
                    job.check_client()?;
                    let chunk = log(list.chunks.len(), std::mem::take(&mut writes)).await?;
                    list.chunks.push(chunk);
                    bytes = 0;
                }
                bytes += size;
                match writes.last_mut() {
                    Some(Write::Insert { table, rows }) if *table == id => rows.push(row),
                    _ => writes.push(Write::Insert {
                        table: id,
                        rows: vec![row],
                    }),
                }
            }
            told.set(done, staged.rows);
        }
    }
    if !writes.is_empty() {
        let chunk = log(list.chunks.len(), writes).await?;
        list.chunks.push(chunk);
    }
    if done != staged.rows {
        return Err(Error::internal(
            "not all rows that were counted can be read",
        ));
    }
    Ok(list)
}

/// Reads the rows after a key. Fails if a database of a replica could not index one.
async fn page(
    job: &Job,
    staged: &StagedRestore,
    table: &Arc<Table>,
    after: Option<Row>,
    has_entry_limit: bool,
) -> Result<Vec<Row>> {
    let source = staged.source.clone();
    let table = table.clone();
    let schema = staged.definitions.schema.clone();
    job.work(move || {
        let mut source = source.lock();
        let source = source.as_mut().ok_or_else(no_job)?;
        source.unpin_if_costly()?;
        let rows = source.rows(&table, after)?;
        if has_entry_limit && !rows.is_empty() {
            let context = Arc::new(constant_context(&schema));
            if let Some(rules) = rules_of(&table, &context, true)? {
                rows.iter().try_for_each(|row| rules.check_entries(row))?;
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
