//! Chooses which of several sources [decides first](super::source_first).
//!
//! A transaction belongs to the source that has adopted its tables. The sources take turns: the
//! sequencer passes the turn on only when all replicas have applied all writes. So the entries that
//! can still be refused always belong to one source, which a new leader finds at the end of the log.
//!
//! Not handled: if a transaction writes to two sources, only one of them can refuse it.

use std::collections::BTreeSet;

use parking_lot::Mutex;
use pyql_catalog::ClusterState;
use pyql_catalog::schema::Schema;
use pyql_endpoint::DeliveryContent;
use pyql_endpoint::delivery::delivery;
use pyql_raft::command::SchemaEntry;
use pyql_transaction::commit::CommitContent;
use pyql_types::id::{Index, TableId};
use pyql_types::write::Write;
use tokio::sync::OnceCell;
use uuid::Uuid;

use super::Replicas;

/// The number of entries that a new leader searches. The log is only a few writes ahead of the
/// replicas, but chunks and commands can lie between these writes.
const RECALLED_ENTRIES_MAX: usize = 64;

/// The source whose turn it is in this term.
#[derive(Default)]
pub(crate) struct DecidingSource {
    endpoint: Mutex<Option<Uuid>>,
    recalled: OnceCell<()>,
}

impl DecidingSource {
    /// The endpoint of the source, which may be out of sync; `None` without a source.
    pub(crate) fn current(&self, schema: &Schema) -> Option<Uuid> {
        let first = schema.source.as_ref()?.database;
        let chosen = *self.endpoint.lock();
        chosen
            .into_iter()
            .chain([first])
            .find(|endpoint| schema.is_source(*endpoint))
    }

    /// Passes the turn on. All in-sync replicas must have applied all writes.
    pub(crate) fn pass_to(&self, endpoint: Uuid) {
        *self.endpoint.lock() = Some(endpoint);
    }

    /// Continues the turn of the previous leader. This must precede all deliveries and proposals.
    pub(crate) async fn recall(&self, replicas: &Replicas) {
        let search = || {
            Box::pin(async move {
                if let Some(endpoint) = of_last_writes(replicas).await {
                    self.pass_to(endpoint);
                }
            })
        };
        self.recalled.get_or_init(search).await;
    }
}

/// Whether there are sources that must take turns.
pub(crate) fn has_several_sources(definition: &ClusterState) -> bool {
    definition.schema.sources().nth(1).is_some()
}

/// The source that decides about a transaction; `None` if no in-sync source has its tables.
pub(crate) fn source_of(definition: &ClusterState, content: &CommitContent) -> Option<Uuid> {
    let schema = &definition.schema;
    let adopters = match content {
        CommitContent::Writes(writes) => of_tables(schema, writes.iter().flat_map(Write::tables)),
        CommitContent::Chunked(completed) => of_tables(schema, &completed.tables),
        CommitContent::Schema {
            entry,
            tables_in_chunks,
        } => &of_changes(schema, entry) | &of_tables(schema, tables_in_chunks),
    };
    first_in_sync(definition, &adopters)
}

async fn of_last_writes(replicas: &Replicas) -> Option<Uuid> {
    let definition = replicas
        .definition()
        .filter(|definition| has_several_sources(definition))?;
    for index in (1..=definition.last_write.0)
        .rev()
        .take(RECALLED_ENTRIES_MAX)
    {
        let read = replicas.log.entries(Index(index), 1).await.ok()?;
        let entry = delivery(&replicas.log, replicas.cluster, read.into_iter().next()?);
        let adopters = match entry.map(|entry| entry.content) {
            None => continue,
            Some(DeliveryContent::Batch(batch) | DeliveryContent::Chunked(batch, _)) => {
                let writes = batch
                    .transactions
                    .iter()
                    .flat_map(|transaction| &transaction.writes);
                of_tables(&definition.schema, writes.flat_map(Write::tables))
            }
            Some(DeliveryContent::Schema(entry) | DeliveryContent::ChunkedSchema(entry, _)) => {
                // The change may have dropped its table.
                let undo = definition
                    .undo
                    .as_ref()
                    .filter(|undo| undo.index.0 == index);
                of_changes(undo.map_or(&definition.schema, |undo| &undo.schema), &entry)
            }
        };
        if let Some(endpoint) = first_in_sync(&definition, &adopters) {
            return Some(endpoint);
        }
    }
    None
}

fn of_tables<'a>(schema: &Schema, tables: impl IntoIterator<Item = &'a TableId>) -> BTreeSet<Uuid> {
    tables
        .into_iter()
        .filter_map(|table| schema.adopter(table.0))
        .collect()
}

fn of_changes(schema: &Schema, entry: &SchemaEntry) -> BTreeSet<Uuid> {
    let mut adopters = of_tables(schema, entry.all_writes().flat_map(Write::tables));
    for change in entry.all_changes() {
        adopters.extend(schema.adopter_of_change(&change));
    }
    adopters
}

fn first_in_sync(definition: &ClusterState, adopters: &BTreeSet<Uuid>) -> Option<Uuid> {
    let is_in_sync = |endpoint: Uuid| {
        definition
            .in_sync()
            .any(|replica| replica.endpoint == endpoint)
    };
    let mut sources = definition.schema.sources().map(|source| source.database);
    sources.find(|source| adopters.contains(source) && is_in_sync(*source))
}
