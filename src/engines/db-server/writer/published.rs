//! Writes the transactions of [published](Schema::is_published) tables to their source.
//!
//! Subscribers must see each change, also a row that an outbox inserts and deletes at once. So the
//! log has such a transaction alone in its entry, with all its changes in their order. The source
//! commits the entry alone, and gets these changes instead of the net result.

use std::sync::Arc;

use pyql_catalog::change::SchemaChange;
use pyql_catalog::schema::{Schema, Table};
use pyql_engine::StorageError;
use pyql_engine::apply::{ApplyContent, ApplyEntry};
use pyql_engine::partial::TableChanges;
use pyql_types::write::{RowChange, Write};

use super::{OpenDelivery, Writer};
use crate::connection::table_of;

/// The number of successive updates or deletions up to which each is a statement, and so keeps its
/// place in their order.
const SINGLE_CHANGES_MAX: usize = 100;

/// Whether an entry without chunks changes a published table.
pub(super) fn may_publish(schema: &Schema, entry: &ApplyEntry<'_>) -> bool {
    let ApplyContent::Transactions { transactions, .. } = entry.content else {
        return false;
    };
    schema.has_published()
        && transactions
            .iter()
            .any(|transaction| schema.publishes(&transaction.writes))
}

/// Whether other tables may be published after an entry than before.
pub(super) fn changes_source(entry: &ApplyEntry<'_>) -> bool {
    let is_of_source = |change: &SchemaChange| matches!(change, SchemaChange::Source(_));
    matches!(entry.content, ApplyContent::Schema { changes, .. } if changes.iter().any(is_of_source))
}

/// Whether a write has its new rows. A point write changes one row, and is its own net result.
pub(super) fn has_rows(write: &Write) -> bool {
    !matches!(write, Write::Update { .. } | Write::Delete { .. })
}

fn table_changes(table: &Arc<Table>, rows: &[RowChange]) -> TableChanges {
    let mut changes = TableChanges::none(table);
    let key = table.key_positions();
    for change in rows {
        let keeps_key = change.after.as_ref().is_some_and(|row| {
            let values = key.iter().map(|position| row.get(*position));
            values.eq(change.key.iter().map(Some))
        });
        if change.before.is_some() && keeps_key {
            changes.updated.extend(change.after.clone());
            continue;
        }
        if change.before.is_some() {
            changes.removed.push(change.key.clone());
        }
        changes.added.extend(change.after.clone());
    }
    changes
}

impl Writer {
    /// Writes the published tables of a decided group change by change, if the group is one
    /// successful transaction that has its rows. Returns whether it is.
    pub(super) async fn write_in_order(
        &mut self,
        entries: &[ApplyEntry<'_>],
        run: &mut OpenDelivery,
    ) -> Result<bool, StorageError> {
        let [entry] = entries else {
            return Ok(false);
        };
        let ApplyContent::Transactions {
            transactions: [only],
            ..
        } = entry.content
        else {
            return Ok(false);
        };
        let outcome = run.outcomes.get(&entry.index).and_then(|all| all.last());
        if !outcome.is_some_and(|outcome| outcome.id == only.id && outcome.result.is_ok())
            || !only.writes.iter().all(has_rows)
        {
            return Ok(false);
        }
        self.write_published(&only.writes, run).await?;
        Ok(true)
    }

    /// Writes the changes of published tables in their order.
    pub(super) async fn write_published(
        &mut self,
        writes: &[Write],
        run: &mut OpenDelivery,
    ) -> Result<(), StorageError> {
        for write in writes {
            self.write_one(write, run).await?;
        }
        Ok(())
    }

    async fn write_one(
        &mut self,
        write: &Write,
        run: &mut OpenDelivery,
    ) -> Result<(), StorageError> {
        let schema = run.schema.clone();
        for id in write.tables().iter().filter(|id| schema.is_published(**id)) {
            let table = table_of(&schema, *id)?;
            match write {
                Write::Insert { rows, .. } => {
                    let changes = TableChanges {
                        added: rows.clone(),
                        ..TableChanges::none(table)
                    };
                    self.write_table(&changes, false, run).await?;
                }
                // Only an immediate write can react if one of these rows takes another's unique value.
                Write::Rows { changes, .. } if changes.len() > SINGLE_CHANGES_MAX => {
                    let changes = table_changes(table, changes);
                    self.write_table(&changes, true, run).await?;
                }
                Write::Rows { changes, .. } => {
                    for change in changes.chunks(1) {
                        let changes = table_changes(table, change);
                        self.write_table(&changes, false, run).await?;
                    }
                }
                Write::Truncate { .. } => {
                    let changes = TableChanges {
                        emptied: true,
                        ..TableChanges::none(table)
                    };
                    self.write_table(&changes, false, run).await?;
                }
                Write::Update { .. } | Write::Delete { .. } | Write::EndOfStatement => {}
            }
        }
        Ok(())
    }
}
