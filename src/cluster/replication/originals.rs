//! Logs the [definitions](pyql_catalog::original) that tables have in a MySQL or SQLite source.
//!
//! The first backup logs all of them. From then on each schema change logs those that it has changed,
//! so that a point-in-time recovery has them too. The task of the source makes up for failures.

use std::sync::Arc;
use std::time::Duration;

use pyql_base::error::{Error, Result};
use pyql_catalog::EngineKind;
use pyql_catalog::change::{Remark, SchemaChange};
use pyql_catalog::schema::{CommentTarget, Schema};
use pyql_engine::source::message::{SourceAnswer, SourceRequest};
use pyql_parser::command::Isolation;
use pyql_raft::command::SchemaEntry;
use pyql_transaction::commit::{CommitContent, CommitRequest};
use pyql_transaction::lock::{Contended, LockKey, Mode};
use pyql_types::id::ObjectId;

use crate::cluster::DataCluster;
use crate::replica::ReplicaHandle;
use crate::transaction::{OpenTransaction, ReadState, WaitLimits};

/// How long a client's schema change waits for the next one, which logs the originals itself.
pub const BRIEF_WAIT: Duration = Duration::from_millis(200);

/// How long a backup waits for a schema change.
pub const BACKUP_WAIT: Duration = Duration::from_secs(5);

/// The timeout for the source's answer, during which schema changes wait.
const ANSWER_MAX: Duration = Duration::from_secs(10);

/// The maximum size of the definitions in a schema, which must fit into a backup with all others.
pub(crate) const BYTES_MAX: usize = 2 << 20;

/// Logs the originals that the schema lacks, and returns whether the source has answered. While a
/// table lacks its original, a restore asks before it creates the table from its translation.
pub async fn save(cluster: &Arc<DataCluster>, lock_timeout: Duration) -> bool {
    let saved = Box::pin(try_save(cluster, lock_timeout)).await;
    saved.unwrap_or_else(|error| {
        tracing::debug!(
            database = cluster.log.database(),
            %error,
            "the source's own definitions of its tables were not saved yet"
        );
        false
    })
}

/// The source, if it is in sync and has definitions that pyql's schema does not describe exactly.
pub(crate) fn source_to_ask(cluster: &DataCluster, schema: &Schema) -> Option<Arc<ReplicaHandle>> {
    let source = cluster
        .replicas
        .source_in(schema.source.as_ref()?.database)?;
    let mut in_sync = cluster.replicas.handles_in_sync().into_iter();
    let can_answer = source.endpoint.engine() != EngineKind::Postgres
        && in_sync.any(|handle| handle.id == source.id)
        && !cluster.replicas.health.is_stalled();
    can_answer.then_some(source)
}

/// The source that can be asked, with the tables that lack their originals. A backup of several
/// sources cannot be restored into them, and so needs none.
fn due(cluster: &DataCluster, schema: &Schema) -> Option<(Arc<ReplicaHandle>, Schema)> {
    let source = source_to_ask(cluster, schema)?;
    if schema.is_closed() || schema.is_shared() {
        return None;
    }
    let mut lacking = Schema::empty();
    lacking.version = schema.version;
    let tables = schema.tables.iter();
    lacking.tables = tables
        .filter(|(id, _)| !schema.originals.contains_key(id) && !schema.views.contains_key(id))
        .map(|(id, table)| (*id, table.clone()))
        .collect();
    (!lacking.tables.is_empty()).then_some((source, lacking))
}

async fn try_save(cluster: &Arc<DataCluster>, lock_timeout: Duration) -> Result<bool> {
    if due(cluster, &cluster.definition()?.schema).is_none() {
        return Ok(false);
    }
    let transaction = OpenTransaction::new(cluster.clone(), Isolation::ReadCommitted, false);
    let limits = WaitLimits {
        cancel: cluster.tasks.token().clone(),
        lock_timeout: Some(lock_timeout),
        session: cluster.locks.new_owner(),
    };
    let key = LockKey::schema();
    let locked = transaction.lock(
        key,
        Mode::Update,
        ReadState::Fresh,
        Contended::Wait,
        &limits,
    );
    locked.await?;
    let schema = cluster.definition()?.schema.clone();
    let Some((source, lacking)) = due(cluster, &schema) else {
        return Ok(false);
    };
    let changes = read(cluster, &source, &schema, Arc::new(lacking)).await?;
    if changes.is_empty() {
        return Ok(true);
    }
    let entry = SchemaEntry {
        cluster: cluster.id,
        id: cluster.ids.next(),
        before: schema.version,
        changes,
        writes: Vec::new(),
        then: Vec::new(),
        chunks: None,
        sequence_values: Vec::new(),
        settled: None,
        idempotency_records: Vec::new(),
    };
    let order = CommitRequest {
        id: entry.id,
        content: CommitContent::Schema {
            entry: Box::new(entry),
            tables_in_chunks: Default::default(),
        },
        growth: 0,
        user: None,
        schema,
        read: None,
        sequence_values: Vec::new(),
        idempotency_record: None,
    };
    transaction.commit_order(order, &limits.cancel).await?;
    Ok(true)
}

/// Asks the source, and returns the changes that record its answer.
async fn read(
    cluster: &DataCluster,
    source: &ReplicaHandle,
    schema: &Schema,
    lacking: Arc<Schema>,
) -> Result<Vec<SchemaChange>> {
    let request = SourceRequest::Originals(lacking.clone());
    let SourceAnswer::Originals(originals) = ask(cluster, source, request).await? else {
        return Err(unanswered());
    };
    let size = |texts: &[String]| texts.iter().map(String::len).sum::<usize>();
    let known = schema.originals.values();
    let mut bytes: usize = known.map(|original| size(&original.statements)).sum();
    let mut changes = Vec::new();
    for (id, original) in originals {
        bytes += size(&original.statements) + size(&original.lacking_triggers);
        if bytes <= BYTES_MAX && lacking.tables.contains_key(&id) {
            changes.push(SchemaChange::Comment {
                on: CommentTarget::Relation(ObjectId(id.0)),
                remark: Remark::Original(original),
            });
        }
    }
    Ok(changes)
}

/// Sends a request for definitions to the source, and waits at most [`ANSWER_MAX`].
pub(crate) async fn ask(
    cluster: &DataCluster,
    source: &ReplicaHandle,
    request: SourceRequest,
) -> Result<SourceAnswer> {
    let asked = source.endpoint.ask_source(request);
    let answer = cluster.runtime.timeout(ANSWER_MAX, asked).await;
    let answer = answer.map_err(|_| unanswered())?;
    answer.map_err(|error| Error::unavailable(error.reason().to_owned()))
}

pub(crate) fn unanswered() -> Error {
    Error::unavailable("the source does not answer")
}
