//! Stores the differing rows of a replica that has diverged before it is overwritten by a copy, so
//! that the operator can check them: the other replicas may have been wrong.

use std::collections::HashSet;

use pyql_base::error::Result;
use pyql_catalog::change::SchemaChange;
use pyql_catalog::schema::{Schema, Table};
use pyql_endpoint::delivery::{DELIVERY_BYTES_MAX, content};
use pyql_endpoint::{DeliveryContent, Fault};
use pyql_engine::source::message::accepts_direct_writes;
use pyql_raft::command::SchemaEntry;
use pyql_types::Value;
use pyql_types::difference::ChangedKeys;
use pyql_types::encode::encode_key;
use pyql_types::id::{Index, TableId};
use pyql_types::write::Write;

use super::repair::Repair;

/// The maximum number of keys that are collected for one table. With more, the
/// whole table is treated as written.
const KEYS_MAX: usize = 200_000;

impl Repair<'_> {
    /// The keys of the rows in which the replica may differ from a copy at `index` without a fault.
    /// `None` if its differing rows are not to be stored.
    pub(super) async fn excused_keys(self, index: Index, schema: &Schema) -> Option<ChangedKeys> {
        let Self {
            replicas, handle, ..
        } = self;
        if !handle.status().save_differences {
            return None;
        }
        let found = async {
            let position = handle.endpoint.position().await?;
            let mut stands = position.applied;
            if replicas
                .definition()
                .is_none_or(|definition| stands <= definition.created_at)
            {
                // A new file has no rows.
                return Ok(None);
            }
            if handle.status().ahead {
                // After the end of the log that was found at the start, the
                // replica has applied other entries than the log contains.
                stands = stands.min(self.sender.positions().common_end(&position));
            }
            let written = self.written_between(stands, index, schema).await;
            written
                .map(Some)
                .map_err(|error| Fault::Failed(error.to_string()))
        };
        found.await.unwrap_or_else(|fault| {
            self.report_saved(Err(fault));
            None
        })
    }

    /// Logs how many differing rows were stored. A failure does not stop the repair.
    pub(super) fn report_saved(self, saved: std::result::Result<u64, Fault>) {
        let Self {
            replicas, handle, ..
        } = self;
        match saved {
            Ok(0) => {}
            Ok(rows) => {
                tracing::warn!(database = replicas.log.database(), replica = %handle.id, rows, "differing rows are kept");
            }
            Err(fault) => {
                replicas.warn(handle, "differing rows are not kept", &fault.to_string());
            }
        }
    }

    /// The keys of the rows that were written after an index and up to that of
    /// a copy with this schema.
    pub(super) async fn written_between(
        self,
        after: Index,
        index: Index,
        schema: &Schema,
    ) -> Result<ChangedKeys> {
        let replicas = self.replicas;
        let mut written = ChangedKeys::default();
        if after.0 + 1 < replicas.log.first_index().0 && after < index {
            written.everything = true;
            return Ok(written);
        }
        let mut upto = after;
        while upto < index {
            let from = Index(upto.0 + 1);
            let read = replicas.log.entries(from, DELIVERY_BYTES_MAX).await?;
            if read.is_empty() {
                break;
            }
            for entry in read.iter().filter(|entry| entry.index <= index) {
                match content(&replicas.log, replicas.cluster, entry) {
                    Some(DeliveryContent::Batch(batch)) => {
                        let writes = batch
                            .transactions
                            .iter()
                            .flat_map(|transaction| &transaction.writes);
                        writes.for_each(|write| note(write, schema, &mut written));
                    }
                    // The rows that were changed directly in the source are those to save.
                    Some(DeliveryContent::Schema(schema_entry))
                        if accepts_direct_writes(&schema_entry.changes) => {}
                    Some(DeliveryContent::Schema(entry)) if keeps_rows(&entry) => {}
                    // A schema change or a transaction in chunks may have
                    // written any row.
                    Some(_) => written.everything = true,
                    None => {}
                }
            }
            upto = read.last().map_or(index, |entry| entry.index);
        }
        Ok(written)
    }
}

/// Whether an entry only changes comments or privileges, as when a source's definitions are saved.
fn keeps_rows(entry: &SchemaEntry) -> bool {
    let is_harmless = |change: &SchemaChange| {
        matches!(
            change,
            SchemaChange::Comment { .. } | SchemaChange::Privileges(_)
        )
    };
    entry.all_writes().next().is_none() && entry.all_changes().iter().all(is_harmless)
}

fn note(write: &Write, schema: &Schema, written: &mut ChangedKeys) {
    let (id, keys) = match write {
        Write::EndOfStatement => return,
        Write::Truncate { tables } => {
            written.tables.extend(tables.iter().map(|id| (*id, None)));
            return;
        }
        Write::Insert { table, .. }
        | Write::Update { table, .. }
        | Write::Delete { table, .. }
        | Write::Rows { table, .. } => (*table, schema.table(*table)),
    };
    let keys = keys.and_then(|table| keys_of(write, table));
    add(id, keys, written);
}

/// The keys of the rows that a write inserts, changes or deletes; `None` if
/// they are not known.
fn keys_of(write: &Write, table: &Table) -> Option<Vec<Vec<u8>>> {
    let positions = table.key_positions();
    let of_row = |row: &Vec<Value>| {
        let values: Option<Vec<Value>> = positions.iter().map(|at| row.get(*at).cloned()).collect();
        values.map(|values| encode_key(&values))
    };
    match write {
        Write::Insert { rows, .. } => rows.iter().map(of_row).collect(),
        Write::Update { key, set, .. } => {
            let moves = set
                .iter()
                .any(|assignment| positions.contains(&usize::from(assignment.column)));
            (!moves).then(|| vec![encode_key(key)])
        }
        Write::Delete { key, .. } => Some(vec![encode_key(key)]),
        Write::Rows { changes, .. } => {
            let befores = changes.iter().map(|change| Some(encode_key(&change.key)));
            let afters = changes.iter().filter_map(|change| change.after.as_ref());
            befores.chain(afters.map(of_row)).collect()
        }
        Write::Truncate { .. } | Write::EndOfStatement => None,
    }
}

fn add(table: TableId, keys: Option<Vec<Vec<u8>>>, written: &mut ChangedKeys) {
    let known = written.tables.entry(table);
    let known = known.or_insert_with(|| Some(HashSet::new()));
    match (keys, known.as_mut()) {
        (Some(keys), Some(all)) if all.len() + keys.len() <= KEYS_MAX => all.extend(keys),
        _ => *known = None,
    }
}
